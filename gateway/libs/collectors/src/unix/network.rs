//! Collects network protocol and connection statistics.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, count, page_size, parse_number},
    page::ExpositionWriter,
};

pub(super) fn collect_arp(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("net/arp")?;
    let mut entries: BTreeMap<&str, f64> = BTreeMap::new();
    let devices = text.lines().skip(1);
    for device in devices.filter_map(|line| line.split_ascii_whitespace().nth(5)) {
        *entries.entry(device).or_default() += 1.0;
    }
    entries.retain(|device, _| unix.options.arp.matches(device));
    for (device, entries) in entries {
        let help = "Number of ARP entries of the device.";
        page.gauge("node_arp_entries", help, &[("device", device)], entries);
    }
    Ok(())
}

pub(super) fn collect_bonding(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let class = SysfsDirectory::new(unix.options.paths.sys.join("class/net"));
    let masters = class.text("bonding_masters").ok_or(CollectError::NoData)?;
    for master in masters.split_ascii_whitespace() {
        let directory = SysfsDirectory::new(class.path.join(master));
        let slaves = directory.text("bonding/slaves").unwrap_or_default();
        let is_up = |slave: &&str| {
            // Older kernels use a different prefix.
            let status =
                |prefix| directory.text(&format!("{prefix}_{slave}/bonding_slave/mii_status"));
            status("lower").or_else(|| status("slave")).as_deref() == Some("up")
        };
        let slaves: Vec<&str> = slaves.split_ascii_whitespace().collect();
        let active = slaves.iter().filter(|slave| is_up(slave)).count();
        let labels = [("master", master)];
        let help = "Number of devices in the bond.";
        page.gauge(
            "node_bonding_slaves",
            help,
            &labels,
            count(slaves.len() as u64),
        );
        let help = "Number of devices in the bond whose link is up.";
        page.gauge("node_bonding_active", help, &labels, count(active as u64));
    }
    Ok(())
}

/// The exposed columns of `/proc/net/stat/nf_conntrack`.
const CONNTRACK: [&str; 8] = [
    "found",
    "invalid",
    "ignore",
    "insert",
    "insert_failed",
    "drop",
    "early_drop",
    "search_restart",
];

pub(super) fn collect_conntrack(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for (file, name, help) in [
        (
            "count",
            "node_nf_conntrack_entries",
            "Number of tracked connections.",
        ),
        (
            "max",
            "node_nf_conntrack_entries_limit",
            "Maximum number of tracked connections.",
        ),
    ] {
        let text = unix
            .options
            .paths
            .proc(&format!("sys/net/netfilter/nf_conntrack_{file}"))?;
        page.gauge(
            name,
            help,
            &[],
            parse_number(text.trim()).unwrap_or_default(),
        );
    }

    let text = unix.options.paths.proc("net/stat/nf_conntrack")?;
    let mut lines = text.lines().map(|line| line.split_ascii_whitespace());
    let names: Vec<&str> = lines.next().into_iter().flatten().collect();
    let mut sums = vec![0; names.len()];
    for line in lines {
        // One line per CPU.
        for (sum, value) in sums.iter_mut().zip(line) {
            *sum += u64::from_str_radix(value, 16).unwrap_or_default();
        }
    }
    for (name, sum) in names.iter().zip(sums) {
        if CONNTRACK.contains(name) {
            let name = format!("node_nf_conntrack_stat_{name}");
            page.gauge(&name, "A connection tracking statistic.", &[], count(sum));
        }
    }
    Ok(())
}

pub(super) fn collect_netstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut write_metrics = |protocol: &str, field: &str, value: &str| {
        let field = format!("{protocol}_{field}");
        if unix.options.netstat_fields.matches(&field)
            && let Some(value) = parse_number(value)
        {
            let name = format!("node_netstat_{field}");
            page.untyped(&name, "A network protocol statistic.", &[], value);
        }
    };

    for file in ["net/netstat", "net/snmp"] {
        let text = unix.options.paths.proc(file)?;
        let lines: Vec<&str> = text.lines().collect();
        // Each line of names is followed by a line of values.
        for pair in lines.chunks_exact(2) {
            let names = pair[0].split_ascii_whitespace();
            let values = pair[1].split_ascii_whitespace();
            let protocol = pair[0].split(':').next().unwrap_or_default();
            for (name, value) in names.zip(values).skip(1) {
                write_metrics(protocol, name, value);
            }
        }
    }

    // Missing if IPv6 is disabled.
    let text = unix.options.paths.proc("net/snmp6").unwrap_or_default();
    for line in text.lines() {
        let mut fields = line.split_ascii_whitespace();
        if let (Some(name), Some(value)) = (fields.next(), fields.next())
            && let Some(end) = name.find('6').map(|at| at + 1)
        {
            write_metrics(&name[..end], &name[end..], value);
        }
    }
    Ok(())
}

pub(super) fn collect_sockstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let page_size = page_size();
    for file in ["net/sockstat", "net/sockstat6"] {
        // Each file is missing if its protocol is disabled.
        let text = unix.options.paths.proc(file).unwrap_or_default();
        for line in text.lines() {
            let Some((protocol, fields)) = line.split_once(':') else {
                continue;
            };
            let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
            for pair in fields.chunks_exact(2) {
                let Some(value) = parse_number(pair[1]) else {
                    continue;
                };
                if protocol == "sockets" {
                    page.gauge(
                        "node_sockstat_sockets_used",
                        "Number of sockets in use.",
                        &[],
                        value,
                    );
                    continue;
                }

                let name = format!("node_sockstat_{protocol}_{}", pair[0]);
                let help = "A socket statistic of the protocol.";
                page.gauge(&name, help, &[], value);

                if pair[0] == "mem" {
                    page.gauge(
                        &format!("{name}_bytes"),
                        "Memory used by the protocol's sockets in bytes.",
                        &[],
                        value * page_size,
                    );
                }
            }
        }
    }
    Ok(())
}

/// The exposed columns of `/proc/net/softnet_stat`, by position.
const SOFTNET: [(usize, &str, &str); 6] = [
    (0, "processed_total", "Number of packets processed."),
    (
        1,
        "dropped_total",
        "Number of packets dropped because the backlog was full.",
    ),
    (
        2,
        "times_squeezed_total",
        "Number of times packet processing ran out of budget.",
    ),
    (
        8,
        "cpu_collision_total",
        "Number of collisions on a device's transmit lock.",
    ),
    (
        9,
        "received_rps_total",
        "Number of times the CPU was woken by another to process packets.",
    ),
    (
        10,
        "flow_limit_count_total",
        "Number of times the flow limit was reached.",
    ),
];

pub(super) fn collect_softnet(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("net/softnet_stat")?;
    for (index, line) in text.lines().enumerate() {
        let hexadecimal = |text| u64::from_str_radix(text, 16).unwrap_or_default();
        let columns: Vec<u64> = line.split_ascii_whitespace().map(hexadecimal).collect();
        // Newer kernels omit offline CPUs and add a column with the CPU number.
        let cpu = columns.get(12).copied().unwrap_or(index as u64).to_string();
        let labels = [("cpu", &*cpu)];
        for (column, name, help) in SOFTNET {
            let value = columns.get(column).copied().unwrap_or_default();
            page.counter(&format!("node_softnet_{name}"), help, &labels, count(value));
        }
        let backlog = columns.get(11).copied().unwrap_or_default();
        page.gauge(
            "node_softnet_backlog_len",
            "Number of packets in the backlog.",
            &labels,
            count(backlog),
        );
    }
    Ok(())
}

/// Returns the state, send queue and receive queue of each socket in a file such as
/// `/proc/net/udp`.
fn parse_sockets(text: &str) -> impl Iterator<Item = (u64, u64, u64)> {
    text.lines().skip(1).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(3);
        let hexadecimal = |text| u64::from_str_radix(text, 16).ok();
        let state = hexadecimal(fields.next()?)?;
        let (send, receive) = fields.next()?.split_once(':')?;
        Some((state, hexadecimal(send)?, hexadecimal(receive)?))
    })
}

pub(super) fn collect_udp_queues(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut has_data = false;
    for (file, ip) in [("net/udp", "v4"), ("net/udp6", "v6")] {
        let Ok(text) = unix.options.paths.proc(file) else {
            continue;
        };
        has_data = true;

        let mut sent = 0;
        let mut received = 0;
        for (_, send, receive) in parse_sockets(&text) {
            sent += send;
            received += receive;
        }

        for (queue, bytes) in [("tx", sent), ("rx", received)] {
            let labels = [("queue", queue), ("ip", ip)];
            page.gauge(
                "node_udp_queues",
                "Number of bytes queued in UDP sockets.",
                &labels,
                count(bytes),
            );
        }
    }
    if has_data {
        Ok(())
    } else {
        Err(CollectError::NoData)
    }
}

/// TCP states, numbered from 1.
const STATES: [&str; 12] = [
    "established",
    "syn_sent",
    "syn_recv",
    "fin_wait1",
    "fin_wait2",
    "time_wait",
    "close",
    "close_wait",
    "last_ack",
    "listen",
    "closing",
    "new_syn_recv",
];

pub(super) fn collect_tcpstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    let text = unix.options.paths.proc("net/tcp")?;
    let text_v6 = unix.options.paths.proc("net/tcp6").unwrap_or_default();
    for (state, sent, received) in parse_sockets(&text).chain(parse_sockets(&text_v6)) {
        let state = usize::try_from(state)
            .ok()
            .and_then(|state| state.checked_sub(1));
        if let Some(state) = state.and_then(|state| STATES.get(state)) {
            *sums.entry(state).or_default() += 1;
        }
        *sums.entry("rx_queued_bytes").or_default() += received;
        *sums.entry("tx_queued_bytes").or_default() += sent;
    }
    for (state, sum) in sums {
        let help = "Number of TCP connections by state.";
        page.gauge(
            "node_tcp_connection_states",
            help,
            &[("state", state)],
            count(sum),
        );
    }
    Ok(())
}

/// Columns of `/proc/net/ip_vs_stats`, in their order.
const IPVS: [(&str, &str); 5] = [
    ("connections_total", "Number of connections."),
    ("incoming_packets_total", "Number of packets received."),
    ("outgoing_packets_total", "Number of packets sent."),
    ("incoming_bytes_total", "Number of bytes received."),
    ("outgoing_bytes_total", "Number of bytes sent."),
];

pub(super) fn collect_ipvs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("net/ip_vs_stats")?;
    let values = text
        .lines()
        .nth(2)
        .unwrap_or_default()
        .split_ascii_whitespace();
    for ((name, help), value) in IPVS.iter().zip(values) {
        let value = u64::from_str_radix(value, 16).unwrap_or_default();
        page.counter(&format!("node_ipvs_{name}"), help, &[], count(value));
    }

    let text = unix.options.paths.proc("net/ip_vs")?;
    let mut service = IpvsService::default();
    let mut sums: BTreeMap<Vec<(&str, String)>, [f64; 3]> = BTreeMap::new();
    for line in text.lines() {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        match *fields.as_slice() {
            [protocol @ ("TCP" | "UDP" | "SCTP"), endpoint, ..] => {
                service = IpvsService::parse(protocol, endpoint);
            }
            ["FWM", mark, ..] => {
                service = IpvsService {
                    protocol: "FWM".to_owned(),
                    mark: mark.to_owned(),
                    port: "0".to_owned(),
                    ..IpvsService::default()
                };
            }
            ["->", endpoint, _, weight, active, inactive] if !endpoint.starts_with("Remote") => {
                let remote = IpvsService::parse("", endpoint);
                let label = |name: &String| {
                    let (name, value) = match name.as_str() {
                        "local_address" => ("local_address", &service.address),
                        "local_port" => ("local_port", &service.port),
                        "remote_address" => ("remote_address", &remote.address),
                        "remote_port" => ("remote_port", &remote.port),
                        "proto" => ("proto", &service.protocol),
                        _ => ("local_mark", &service.mark),
                    };
                    (name, value.clone())
                };
                let labels = unix.options.ipvs_labels.iter().map(label).collect();
                let sum = sums.entry(labels).or_default();
                for (sum, value) in sum.iter_mut().zip([active, inactive, weight]) {
                    *sum += parse_number(value).unwrap_or_default();
                }
            }
            _ => {}
        }
    }

    for (labels, values) in sums {
        let labels: Vec<_> = labels
            .iter()
            .map(|(name, value)| (*name, &**value))
            .collect();
        for ((name, help), value) in [
            (
                "node_ipvs_backend_connections_active",
                "Number of active connections to the backend.",
            ),
            (
                "node_ipvs_backend_connections_inactive",
                "Number of inactive connections to the backend.",
            ),
            ("node_ipvs_backend_weight", "Weight of the backend."),
        ]
        .into_iter()
        .zip(values)
        {
            page.gauge(name, help, &labels, value);
        }
    }
    Ok(())
}

/// An IPVS virtual service or backend.
#[derive(Clone, Debug, Default)]
struct IpvsService {
    protocol: String,
    address: String,
    port: String,
    mark: String,
}

impl IpvsService {
    /// Parses an address such as `C0A80016:0CEA` or `[26200000000000000000000000000001]:0050`.
    fn parse(protocol: &str, endpoint: &str) -> Self {
        let (address, port) = endpoint.rsplit_once(':').unwrap_or((endpoint, "0"));
        let address = match address.strip_prefix('[') {
            Some(address) => parse_ipv6(address.trim_end_matches(']')),
            None => u32::from_str_radix(address, 16)
                .ok()
                .map(|bits| IpAddr::from(Ipv4Addr::from_bits(bits))),
        };
        Self {
            protocol: protocol.to_owned(),
            address: address
                .map(|address| address.to_string())
                .unwrap_or_default(),
            port: u16::from_str_radix(port, 16)
                .unwrap_or_default()
                .to_string(),
            mark: String::new(),
        }
    }
}

fn parse_ipv6(text: &str) -> Option<IpAddr> {
    let plain = text.replace(':', "");
    match u128::from_str_radix(&plain, 16) {
        Ok(bits) if plain.len() == 32 => Some(Ipv6Addr::from_bits(bits).into()),
        _ => text.parse().ok(),
    }
}
