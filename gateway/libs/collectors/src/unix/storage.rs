//! Collects storage metrics: MD arrays, Btrfs, NVMe, tapes, Fibre Channel and InfiniBand.

use std::collections::BTreeMap;

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, count, parse_number},
    page::ExpositionWriter,
};

/// The `state` label values and the corresponding words in `mdstat`.
const ARRAY_STATES: [(&str, &str); 5] = [
    ("active", "active"),
    ("inactive", "inactive"),
    ("recovering", "recovery"),
    ("resync", "resync"),
    ("check", "check"),
];

pub(super) fn collect_mdadm(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix.options.paths.proc("mdstat")?;
    let mut lines = text.lines().peekable();
    while let Some(head) = lines.next() {
        let Some((device, about)) = head.split_once(" : ") else {
            continue;
        };
        if device.starts_with(' ')
            || device.starts_with("Personalities")
            || device.starts_with("unused")
        {
            continue;
        }
        let mut details = Vec::new();
        while let Some(line) = lines.next_if(|line| line.starts_with(' ')) {
            details.push(line.trim());
        }
        write_array(page, device.trim(), about, &details);
    }

    for array in unix.options.paths.sys("block").unwrap_or_default() {
        let array_state = SysfsDirectory::new(array.path.join("md"));
        let labels = [("device", &*array.name)];
        if let Some(degraded) = array_state.number("degraded") {
            page.gauge(
                "node_md_degraded",
                "Number of disks missing from the array.",
                &labels,
                degraded,
            );
        } else if array_state.path.is_dir() {
            // RAID levels without redundancy have no such file.
            page.gauge(
                "node_md_degraded",
                "Number of disks missing from the array.",
                &labels,
                0.0,
            );
        }
        // The value reads "4 (3)" while the array grows.
        let disks = array_state.text("raid_disks");
        if let Some(disks) = disks
            .as_deref()
            .and_then(|text| parse_number(text.split(' ').next()?))
        {
            page.gauge(
                "node_md_raid_disks",
                "Configured number of disks in the array.",
                &labels,
                disks,
            );
        }
    }
    Ok(())
}

fn write_array(page: &mut ExpositionWriter, device: &str, about: &str, details: &[&str]) {
    let id_label = ("device", device);
    let status = details.first().copied().unwrap_or_default();
    let blocks = status
        .split(' ')
        .next()
        .and_then(parse_number)
        .unwrap_or_default();
    let is_striped = about.contains("raid0") || about.contains("linear");
    let is_active = !about.starts_with("inactive");

    // "[4/3]" means four disks are required and three are active.
    let disks = status
        .split('[')
        .filter_map(|part| part.split(']').next()?.split_once('/'));
    let disks = disks
        .filter_map(|(all, active)| Some((parse_number(all)?, parse_number(active)?)))
        .next();
    let (required, active) = match disks {
        _ if is_striped => {
            let disks = count(about.matches('[').count() as u64);
            (disks, disks)
        }
        Some(disks) if is_active => disks,
        _ => (0.0, 0.0),
    };
    page.gauge(
        "node_md_disks_required",
        "Number of disks the array requires.",
        &[id_label],
        required,
    );

    let marked = |mark: &str| count(about.matches(mark).count() as u64);
    for (state, disks) in [
        ("active", active),
        ("failed", marked("(F)")),
        ("spare", marked("(S)")),
    ] {
        page.gauge(
            "node_md_disks",
            "Number of disks in the array by state.",
            &[id_label, ("state", state)],
            disks,
        );
    }

    // "[=>...]  recovery =  8.5% (16775552/195310144) finish=17.0min"
    let works = |word: &str| details.iter().skip(1).find(|line| line.contains(word));
    let work = ["recovery", "reshape", "check", "resync"]
        .into_iter()
        .find_map(|word| Some((word, works(word)?)));
    let synced = match work {
        None => blocks,
        Some((_, line)) => {
            let done = line
                .split('(')
                .nth(1)
                .and_then(|rest| rest.split('/').next());
            done.and_then(parse_number).unwrap_or_default()
        }
    };
    let state = match work {
        Some((word, _)) => word,
        None => about.split(' ').next().unwrap_or_default(),
    };
    for (name, word) in ARRAY_STATES {
        let labels = [id_label, ("state", name)];
        page.gauge(
            "node_md_state",
            "Whether the array is in this state.",
            &labels,
            f64::from(u8::from(word == state)),
        );
    }

    page.gauge(
        "node_md_blocks",
        "Number of blocks in the array.",
        &[id_label],
        blocks,
    );
    page.gauge(
        "node_md_blocks_synced",
        "Number of synchronized blocks in the array.",
        &[id_label],
        synced,
    );
}

pub(super) fn collect_btrfs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for system in unix.options.paths.sys("fs/btrfs")? {
        // Skip the "features" directory, which also has a "metadata_uuid" file.
        let uuid = system.text("metadata_uuid");
        let Some(uuid) = uuid.filter(|_| system.name.contains('-')) else {
            continue;
        };
        let id_label = ("uuid", &*uuid);
        let label = system.text("label").unwrap_or_default();
        page.info(
            "node_btrfs_info",
            "Label of the Btrfs filesystem.",
            &[id_label, ("label", &*label)],
        );

        if let Some(size) = system.number("allocation/global_rsv_size") {
            page.gauge(
                "node_btrfs_global_rsv_size_bytes",
                "Size of the global reserve in bytes.",
                &[id_label],
                size,
            );
        }

        let devices = system.subdirectories("devices");
        for device in &devices {
            // In 512-byte sectors.
            let size = device.number("size").unwrap_or_default() * 512.0;
            let labels = [id_label, ("device", &*device.name)];
            page.gauge(
                "node_btrfs_device_size_bytes",
                "Size of the device in bytes.",
                &labels,
                size,
            );
        }

        for group in ["data", "metadata", "system"] {
            let directory = SysfsDirectory::new(system.path.join("allocation").join(group));
            let labels = [id_label, ("block_group_type", group)];
            if let Some(reserved) = directory.number("bytes_reserved") {
                page.gauge(
                    "node_btrfs_reserved_bytes",
                    "Reserved space in bytes.",
                    &labels,
                    reserved,
                );
            }
            for layout in directory.subdirectories("") {
                let labels = [
                    id_label,
                    ("block_group_type", group),
                    ("mode", &*layout.name),
                ];
                for (file, name, help) in [
                    (
                        "used_bytes",
                        "node_btrfs_used_bytes",
                        "Used space in bytes.",
                    ),
                    (
                        "total_bytes",
                        "node_btrfs_size_bytes",
                        "Allocated space in bytes.",
                    ),
                ] {
                    page.gauge(name, help, &labels, layout.number(file).unwrap_or_default());
                }
                let ratio = redundancy_ratio(&layout.name, count(devices.len() as u64));
                page.gauge(
                    "node_btrfs_allocation_ratio",
                    "Ratio of raw disk space to usable space.",
                    &labels,
                    ratio,
                );
            }
        }

        let commits = system.text("commit_stats").unwrap_or_default();
        for line in commits.lines() {
            let Some((key, value)) = line.split_once(' ') else {
                continue;
            };
            let value = parse_number(value.trim()).unwrap_or_default();
            let labels = [id_label];
            match key {
                "commits" => page.counter(
                    "node_btrfs_commits_total",
                    "Number of commits.",
                    &labels,
                    value,
                ),
                "last_commit_ms" => page.gauge(
                    "node_btrfs_last_commit_seconds",
                    "Duration of the last commit in seconds.",
                    &labels,
                    value / 1e3,
                ),
                "max_commit_ms" => page.gauge(
                    "node_btrfs_max_commit_seconds",
                    "Duration of the slowest commit in seconds.",
                    &labels,
                    value / 1e3,
                ),
                "total_commit_ms" => page.counter(
                    "node_btrfs_commit_seconds_total",
                    "Total duration of all commits in seconds.",
                    &labels,
                    value / 1e3,
                ),
                _ => {}
            }
        }
    }
    Ok(())
}

/// Returns the ratio of raw to usable space for a RAID profile.
fn redundancy_ratio(layout: &str, devices: f64) -> f64 {
    match layout {
        "dup" | "raid1" | "raid10" => 2.0,
        "raid1c3" => 3.0,
        "raid1c4" => 4.0,
        "raid5" => devices / (devices - 1.0),
        "raid6" => devices / (devices - 2.0),
        _ => 1.0,
    }
}

pub(super) fn collect_nvme(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for device in unix.options.paths.sys("class/nvme")? {
        let get = |file: &str| device.text(file).unwrap_or_default();
        let id_label = ("device", &*device.name);
        let about = [
            ("firmware_revision", get("firmware_rev")),
            ("model", get("model")),
            ("serial", get("serial")),
            ("state", get("state")),
            ("cntlid", get("cntlid")),
        ];
        let labels: Vec<_> = std::iter::once(id_label)
            .chain(about.iter().map(|(name, value)| (*name, &**value)))
            .collect();
        page.info(
            "node_nvme_info",
            "Identity and state of the NVMe device.",
            &labels,
        );
        for namespace in device.subdirectories("") {
            // Either "nvme0c0n1", a path to a namespace, or "nvme0n1".
            let path = namespace
                .strip_name_prefix("nvme")
                .and_then(|name| name.split_once('n'));
            let Some((_, id)) = path.filter(|(_, id)| id.parse::<u32>().is_ok()) else {
                continue;
            };
            let state = namespace
                .text("ana_state")
                .unwrap_or_else(|| "unknown".to_owned());
            let labels = [id_label, ("nsid", id)];
            let info = [id_label, ("nsid", id), ("ana_state", &*state)];
            page.info(
                "node_nvme_namespace_info",
                "ANA state of the namespace.",
                &info,
            );

            let block = namespace
                .number("queue/logical_block_size")
                .unwrap_or_default();
            let bytes = |file: &str| namespace.number(file).unwrap_or_default() * block;
            for (name, help, value) in [
                (
                    "capacity_bytes",
                    "Capacity of the namespace in bytes.",
                    bytes("size"),
                ),
                (
                    "size_bytes",
                    "Size of the namespace in bytes.",
                    bytes("size"),
                ),
                (
                    "used_bytes",
                    "Used space of the namespace in bytes.",
                    bytes("nuse"),
                ),
                (
                    "logical_block_size_bytes",
                    "Logical block size in bytes.",
                    block,
                ),
            ] {
                page.gauge(&format!("node_nvme_namespace_{name}"), help, &labels, value);
            }
        }
    }
    Ok(())
}

/// A tape drive's files, their metric names, and their divisors.
const TAPE: [(&str, &str, f64); 9] = [
    ("io_ns", "io_time_seconds_total", 1e9),
    ("other_cnt", "io_others_total", 1.0),
    ("read_byte_cnt", "read_bytes_total", 1.0),
    ("read_cnt", "reads_completed_total", 1.0),
    ("read_ns", "read_time_seconds_total", 1e9),
    ("resid_cnt", "residual_total", 1.0),
    ("write_byte_cnt", "written_bytes_total", 1.0),
    ("write_cnt", "writes_completed_total", 1.0),
    ("write_ns", "write_time_seconds_total", 1e9),
];

pub(super) fn collect_tapestats(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for tape in unix.options.paths.sys("class/scsi_tape")? {
        // "nst0" and "st0a" are the same drive in other modes.
        let is_plain = tape
            .strip_name_prefix("st")
            .is_some_and(|number| number.parse::<u32>().is_ok());
        if !is_plain || !unix.options.tapes.matches(&tape.name) {
            continue;
        }

        let labels = [("device", &*tape.name)];
        let stats = SysfsDirectory::new(tape.path.join("stats"));
        for (file, name, unit) in TAPE {
            if let Some(value) = stats.number(file) {
                let name = format!("node_tape_{name}");
                page.counter(
                    &name,
                    "A tape drive statistic from sysfs.",
                    &labels,
                    value / unit,
                );
            }
        }

        if let Some(value) = stats.number("in_flight") {
            page.gauge(
                "node_tape_io_now",
                "Number of I/O requests in flight.",
                &labels,
                value,
            );
        }
    }
    Ok(())
}

/// A Fibre Channel host's files and their metric names.
const FIBRE_CHANNEL: [(&str, &str); 14] = [
    ("dumped_frames", "dumped_frames_total"),
    ("error_frames", "error_frames_total"),
    ("fcp_packet_aborts", "fcp_packet_aborts_total"),
    ("invalid_crc_count", "invalid_crc_total"),
    ("invalid_tx_word_count", "invalid_tx_words_total"),
    ("link_failure_count", "link_failure_total"),
    ("loss_of_signal_count", "loss_of_signal_total"),
    ("loss_of_sync_count", "loss_of_sync_total"),
    ("nos_count", "nos_total"),
    ("rx_frames", "rx_frames_total"),
    ("rx_words", "rx_words_total"),
    ("seconds_since_last_reset", "seconds_since_last_reset_total"),
    ("tx_frames", "tx_frames_total"),
    ("tx_words", "tx_words_total"),
];

const FIBRE_CHANNEL_INFO: [&str; 10] = [
    "speed",
    "port_state",
    "port_type",
    "port_id",
    "port_name",
    "fabric_name",
    "symbolic_name",
    "supported_classes",
    "supported_speeds",
    "dev_loss_tmo",
];

pub(super) fn collect_fibrechannel(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for host in unix.options.paths.sys("class/fc_host")? {
        let id_label = ("fc_host", &*host.name);
        let texts = FIBRE_CHANNEL_INFO.map(|file| {
            let text = host.text(file).unwrap_or_default();
            (file, text.trim_start_matches("0x").to_owned())
        });
        let labels: Vec<_> = std::iter::once(id_label)
            .chain(texts.iter().map(|(name, text)| (*name, &**text)))
            .collect();
        page.info(
            "node_fibrechannel_info",
            "Identity and port state of the Fibre Channel host.",
            &labels,
        );

        for (file, name) in FIBRE_CHANNEL {
            // All bits set means that the hardware lacks the counter.
            let value = host.text(&format!("statistics/{file}"));
            if let Some(value) = value.filter(|text| text != "0xffffffffffffffff")
                && let Some(value) = parse_number(&value)
            {
                let name = format!("node_fibrechannel_{name}");
                page.counter(
                    &name,
                    "A Fibre Channel host statistic from sysfs.",
                    &[id_label],
                    value,
                );
            }
        }
    }
    Ok(())
}

/// An InfiniBand port's files and their metric names.
const INFINIBAND: &[(&str, &str)] = &[
    (
        "counters/excessive_buffer_overrun_errors",
        "excessive_buffer_overrun_errors_total",
    ),
    ("counters/link_downed", "link_downed_total"),
    ("counters/link_error_recovery", "link_error_recovery_total"),
    (
        "counters/local_link_integrity_errors",
        "local_link_integrity_errors_total",
    ),
    (
        "counters/multicast_rcv_packets",
        "multicast_packets_received_total",
    ),
    (
        "counters/multicast_xmit_packets",
        "multicast_packets_transmitted_total",
    ),
    (
        "counters/port_rcv_constraint_errors",
        "port_constraint_errors_received_total",
    ),
    ("counters/port_rcv_data", "port_data_received_bytes_total"),
    ("counters/port_rcv_discards", "port_discards_received_total"),
    ("counters/port_rcv_errors", "port_errors_received_total"),
    ("counters/port_rcv_packets", "port_packets_received_total"),
    (
        "counters/port_rcv_remote_physical_errors",
        "port_receive_remote_physical_errors_total",
    ),
    (
        "counters/port_rcv_switch_relay_errors",
        "port_receive_switch_relay_errors_total",
    ),
    (
        "counters/port_xmit_constraint_errors",
        "port_constraint_errors_transmitted_total",
    ),
    (
        "counters/port_xmit_data",
        "port_data_transmitted_bytes_total",
    ),
    (
        "counters/port_xmit_discards",
        "port_discards_transmitted_total",
    ),
    (
        "counters/port_xmit_packets",
        "port_packets_transmitted_total",
    ),
    ("counters/port_xmit_wait", "port_transmit_wait_total"),
    ("counters/symbol_error", "symbol_error_total"),
    (
        "counters/unicast_rcv_packets",
        "unicast_packets_received_total",
    ),
    (
        "counters/unicast_xmit_packets",
        "unicast_packets_transmitted_total",
    ),
    ("counters/VL15_dropped", "vl15_dropped_total"),
    (
        "counters_ext/port_multicast_rcv_packets",
        "legacy_multicast_packets_received_total",
    ),
    (
        "counters_ext/port_multicast_xmit_packets",
        "legacy_multicast_packets_transmitted_total",
    ),
    (
        "counters_ext/port_rcv_data_64",
        "legacy_data_received_bytes_total",
    ),
    (
        "counters_ext/port_rcv_packets_64",
        "legacy_packets_received_total",
    ),
    (
        "counters_ext/port_unicast_rcv_packets",
        "legacy_unicast_packets_received_total",
    ),
    (
        "counters_ext/port_unicast_xmit_packets",
        "legacy_unicast_packets_transmitted_total",
    ),
    (
        "counters_ext/port_xmit_data_64",
        "legacy_data_transmitted_bytes_total",
    ),
    (
        "counters_ext/port_xmit_packets_64",
        "legacy_packets_transmitted_total",
    ),
    (
        "hw_counters/duplicate_request",
        "duplicate_requests_packets_total",
    ),
    (
        "hw_counters/implied_nak_seq_err",
        "implied_nak_seq_errors_total",
    ),
    (
        "hw_counters/local_ack_timeout_err",
        "local_ack_timeout_errors_total",
    ),
    ("hw_counters/np_cnp_sent", "np_cnp_packets_sent_total"),
    (
        "hw_counters/np_ecn_marked_roce_packets",
        "np_ecn_marked_roce_packets_received_total",
    ),
    ("hw_counters/out_of_buffer", "out_of_buffer_drops_total"),
    (
        "hw_counters/out_of_sequence",
        "out_of_sequence_packets_received_total",
    ),
    ("hw_counters/packet_seq_err", "packet_sequence_errors_total"),
    ("hw_counters/req_cqe_error", "req_cqes_errors_total"),
    (
        "hw_counters/req_cqe_flush_error",
        "req_cqes_flush_errors_total",
    ),
    (
        "hw_counters/req_remote_access_errors",
        "req_remote_access_errors_total",
    ),
    (
        "hw_counters/req_remote_invalid_request",
        "req_remote_invalid_request_errors_total",
    ),
    ("hw_counters/resp_cqe_error", "resp_cqes_errors_total"),
    (
        "hw_counters/resp_cqe_flush_error",
        "resp_cqes_flush_errors_total",
    ),
    (
        "hw_counters/resp_local_length_error",
        "resp_local_length_errors_total",
    ),
    (
        "hw_counters/resp_remote_access_errors",
        "resp_remote_access_errors_total",
    ),
    (
        "hw_counters/rnr_nak_retry_err",
        "rnr_nak_retry_packets_received_total",
    ),
    ("hw_counters/roce_adp_retrans", "roce_adp_retransmits_total"),
    (
        "hw_counters/roce_adp_retrans_to",
        "roce_adp_retransmits_timeout_total",
    ),
    (
        "hw_counters/roce_slow_restart",
        "roce_slow_restart_used_total",
    ),
    (
        "hw_counters/roce_slow_restart_cnps",
        "roce_slow_restart_cnps_total",
    ),
    (
        "hw_counters/roce_slow_restart_trans",
        "roce_slow_restart_total",
    ),
    ("hw_counters/rp_cnp_handled", "rp_cnp_packets_handled_total"),
    (
        "hw_counters/rp_cnp_ignored",
        "rp_cnp_ignored_packets_received_total",
    ),
    ("hw_counters/rx_atomic_requests", "rx_atomic_requests_total"),
    (
        "hw_counters/rx_dct_connect",
        "rx_dct_connect_requests_total",
    ),
    (
        "hw_counters/rx_icrc_encapsulated",
        "rx_icrc_encapsulated_errors_total",
    ),
    ("hw_counters/rx_read_requests", "rx_read_requests_total"),
    ("hw_counters/rx_write_requests", "rx_write_requests_total"),
];

pub(super) fn collect_infiniband(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for device in unix.options.paths.sys("class/infiniband")? {
        let id_label = ("device", &*device.name);
        let get = |file: &str| device.text(file).unwrap_or_default();
        let board = get("board_id");
        let firmware = get("fw_ver");
        let kind = get("hca_type");
        let labels = [
            id_label,
            ("board_id", &*board),
            ("firmware_version", &*firmware),
            ("hca_type", &*kind),
        ];
        page.info(
            "node_infiniband_info",
            "Identifying information about the InfiniBand device.",
            &labels,
        );
        for port in device.subdirectories("ports") {
            let labels = [id_label, ("port", &*port.name)];
            // "4: ACTIVE"
            let state = |file| {
                port.text(file)
                    .and_then(|text| parse_number(text.split(':').next()?))
            };
            for (file, name, help) in [
                (
                    "state",
                    "node_infiniband_state_id",
                    "Logical state of the port.",
                ),
                (
                    "phys_state",
                    "node_infiniband_physical_state_id",
                    "Physical state of the port.",
                ),
            ] {
                if let Some(state) = state(file) {
                    page.gauge(name, help, &labels, state);
                }
            }

            // "40 Gb/sec (4X QDR)"
            let rate = port
                .text("rate")
                .and_then(|text| parse_number(text.split(' ').next()?));
            if let Some(gigabits) = rate {
                let help = "Link rate of the port in bytes per second.";
                page.gauge(
                    "node_infiniband_rate_bytes_per_second",
                    help,
                    &labels,
                    gigabits * 125e6,
                );
            }

            let mut values = BTreeMap::new();
            for (file, name) in INFINIBAND {
                if let Some(value) = port.number(file) {
                    // Data is counted in four-byte words.
                    let unit = if file.contains("_data") { 4.0 } else { 1.0 };
                    values.insert(name, value * unit);
                }
            }
            for (name, value) in values {
                let name = format!("node_infiniband_{name}");
                page.counter(
                    &name,
                    "An InfiniBand port statistic from sysfs.",
                    &labels,
                    value,
                );
            }

            if let Some(milliseconds) = port.number("hw_counters/lifespan") {
                let help = "Maximum age of the cached hardware counters in seconds.";
                page.gauge(
                    "node_infiniband_lifespan_seconds",
                    help,
                    &labels,
                    milliseconds / 1000.0,
                );
            }
        }
    }
    Ok(())
}
