//! Collects traffic statistics and settings of network devices.

use std::net::IpAddr;

use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

/// The fields of a `/proc/net/dev` line, in order. Some are sums of counters that netlink reports
/// separately.
const FIELDS: [&str; 16] = [
    "receive_bytes",
    "receive_packets",
    "receive_errs",
    "receive_drop",
    "receive_fifo",
    "receive_frame",
    "receive_compressed",
    "receive_multicast",
    "transmit_bytes",
    "transmit_packets",
    "transmit_errs",
    "transmit_drop",
    "transmit_fifo",
    "transmit_colls",
    "transmit_carrier",
    "transmit_compressed",
];

pub(super) fn collect_netdev(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("net/dev")?.lines() {
        let Some((device, values)) = line.rsplit_once(':') else {
            continue;
        };
        let device = device.trim();
        if !unix.options.netdev.matches(device) {
            continue;
        }
        let mut write_metrics = |field: &str, value: f64| {
            let name = format!("node_network_{field}_total");
            let help = "A network device statistic from /proc/net/dev.";
            page.counter(&name, help, &[("device", device)], value);
        };
        for (field, value) in FIELDS.iter().zip(values.split_ascii_whitespace()) {
            write_metrics(field, parse_number(value).unwrap_or_default());
        }
        let class = unix.options.paths.sys.join("class/net").join(device);
        if let Some(value) = SysfsDirectory::new(class).number("statistics/rx_nohandler") {
            write_metrics("receive_nohandler", value);
        }
    }
    if unix.options.netdev_address_info {
        write_addresses(page)?;
    }
    Ok(())
}

/// As in node_exporter, the device filter does not apply to addresses.
fn write_addresses(page: &mut ExpositionWriter) -> Result<(), CollectError> {
    let ip = |address: Option<SockaddrStorage>| {
        let address = address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    };
    for interface in getifaddrs().map_err(|error| CollectError::at("getifaddrs", &error))? {
        let (Some(address), Some(netmask)) = (ip(interface.address), ip(interface.netmask)) else {
            continue;
        };
        let prefix_length = match netmask {
            IpAddr::V4(mask) => mask.to_bits().count_ones(),
            IpAddr::V6(mask) => mask.to_bits().count_ones(),
        };
        // An alias such as `eth0:1` belongs to the device `eth0`.
        let device = interface
            .interface_name
            .split(':')
            .next()
            .unwrap_or_default();
        page.info(
            "node_network_address_info",
            "IP address assigned to a network device.",
            &[
                ("device", device),
                ("address", &address.to_string()),
                ("netmask", &prefix_length.to_string()),
                ("scope", address_scope(address)),
            ],
        );
    }
    Ok(())
}

/// node_exporter reports loopback addresses as link-local.
fn address_scope(address: IpAddr) -> &'static str {
    match address {
        _ if address.is_loopback() => "link-local",
        IpAddr::V4(v4) if v4.is_link_local() => "link-local",
        IpAddr::V6(v6) if v6.is_unicast_link_local() => "link-local",
        _ if address.is_multicast() || address.is_unspecified() => "",
        _ => "global",
    }
}

/// A device's sysfs files and their metric names.
const PROPERTIES: [(&str, &str); 16] = [
    ("addr_assign_type", "address_assign_type"),
    ("carrier", "carrier"),
    ("carrier_changes", "carrier_changes_total"),
    ("carrier_up_count", "carrier_up_changes_total"),
    ("carrier_down_count", "carrier_down_changes_total"),
    ("dev_id", "device_id"),
    ("dormant", "dormant"),
    ("flags", "flags"),
    ("ifindex", "iface_id"),
    ("iflink", "iface_link"),
    ("link_mode", "iface_link_mode"),
    ("mtu", "mtu_bytes"),
    ("name_assign_type", "name_assign_type"),
    ("netdev_group", "net_dev_group"),
    ("tx_queue_len", "transmit_queue_length"),
    ("type", "protocol_type"),
];

/// `IFF_UP`: the device is administratively up.
const IS_UP: u64 = 1;

pub(super) fn collect_netclass(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for device in unix.options.paths.sys("class/net")? {
        let name = &*device.name;
        if !unix.options.netclass.matches(name) {
            continue;
        }
        let labels = [("device", name)];
        let get = |file: &str| device.text(file).unwrap_or_default();

        let state = get("operstate");
        let is_up = f64::from(u8::from(state == "up"));
        page.gauge(
            "node_network_up",
            "Whether the device's operational state is up.",
            &labels,
            is_up,
        );

        let flags = get("flags");
        let flags = u64::from_str_radix(flags.trim_start_matches("0x"), 16).unwrap_or_default();
        let info = [
            ("device", name.to_owned()),
            ("address", get("address")),
            ("broadcast", get("broadcast")),
            ("duplex", get("duplex")),
            ("operstate", state),
            (
                "adminstate",
                if flags & IS_UP == 0 { "down" } else { "up" }.to_owned(),
            ),
            ("ifalias", get("ifalias")),
        ];
        let info = info.each_ref().map(|(name, value)| (*name, &**value));
        page.info(
            "node_network_info",
            "Address and state of the network device.",
            &info,
        );

        for (file, property) in PROPERTIES {
            let Some(value) = device.number(file) else {
                continue;
            };
            let name = format!("node_network_{property}");
            let help = "A network device attribute from sysfs.";
            if property.ends_with("_total") {
                page.counter(&name, help, &labels, value)
            } else {
                page.gauge(&name, help, &labels, value)
            }
        }
        if let Some(speed) = device.number("speed")
            && (speed >= 0.0 || !unix.options.netclass_ignore_invalid_speed)
        {
            let help = "Link speed in bytes per second.";
            page.gauge("node_network_speed_bytes", help, &labels, speed * 1e6 / 8.0);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{UnixOptions, testing::collect_with};

    #[test]
    fn address_info_is_opt_in() {
        let loopback = r#"node_network_address_info{device="lo",address="127.0.0.1",netmask="8",scope="link-local"} 1"#;
        for netdev_address_info in [false, true] {
            let text = collect_with(
                collect_netdev,
                UnixOptions {
                    netdev_address_info,
                    ..UnixOptions::default()
                },
            );
            assert_eq!(text.contains(loopback), netdev_address_info, "{text}");
        }
    }

    #[test]
    fn address_scopes() {
        for (address, expected) in [
            ("10.0.0.1", "global"),
            ("fd00::2", "global"),
            ("169.254.0.1", "link-local"),
            ("fe80::1", "link-local"),
        ] {
            assert_eq!(
                address_scope(address.parse().unwrap()),
                expected,
                "{address}"
            );
        }
    }
}
