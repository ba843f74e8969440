//! Reads a container's network counters through the procfs entry of its first process.

use std::fs;

use super::{CgroupLabels, group::Cgroup, process_directory};
use crate::{
    files::{HostPaths, parse_number},
    page::ExpositionWriter,
};

/// Columns of `/proc/<pid>/net/dev`, and their metric names.
const COLUMNS: [(usize, &str); 8] = [
    (0, "receive_bytes_total"),
    (1, "receive_packets_total"),
    (2, "receive_errors_total"),
    (3, "receive_packets_dropped_total"),
    (8, "transmit_bytes_total"),
    (9, "transmit_packets_total"),
    (10, "transmit_errors_total"),
    (11, "transmit_packets_dropped_total"),
];

/// Writes the device counters of a cgroup with its own network namespace, or of the host for the
/// root cgroup.
pub(super) fn write_metrics(
    paths: &HostPaths,
    group: &Cgroup,
    page: &mut ExpositionWriter,
    labels: &CgroupLabels,
) {
    let namespace_of =
        |pid: &str| fs::read_link(process_directory(paths, pid).path.join("ns/net")).ok();
    let machines = namespace_of("1");
    let pid = if group.is_root() {
        "1".to_owned()
    } else {
        match group.first_process() {
            Some(pid) if namespace_of(&pid).is_some_and(|own| Some(own) != machines) => pid,
            _ => return,
        }
    };

    let text = process_directory(paths, &pid)
        .text("net/dev")
        .unwrap_or_default();
    for line in text.lines() {
        let Some((device, values)) = line.rsplit_once(':') else {
            continue;
        };
        let device = device.trim();
        // Skip loopback traffic.
        if device == "lo" {
            continue;
        }
        let values: Vec<&str> = values.split_ascii_whitespace().collect();
        for (column, name) in COLUMNS {
            let value = values
                .get(column)
                .copied()
                .and_then(parse_number)
                .unwrap_or_default();
            let name = format!("container_network_{name}");
            let help = "Network device counter of the container.";
            page.counter(&name, help, &labels.with(&[("interface", device)]), value);
        }
    }
}
