//! Collects per-mount NFS statistics: bytes, events, transports and operations.

use std::collections::{BTreeMap, BTreeSet};

use super::{CollectError, UnixCollector};
use crate::{
    files::count,
    page::{ExpositionWriter, Labels},
};

/// The fields of the line `bytes:`.
const BYTES: [&str; 8] = [
    "read_bytes",
    "write_bytes",
    "direct_read_bytes",
    "direct_write_bytes",
    "total_read_bytes",
    "total_write_bytes",
    "read_pages",
    "write_pages",
];

/// The fields of the line `events:`. `node_exporter` omits the congestion waits.
const EVENTS: [&str; 27] = [
    "inode_revalidate",
    "dnode_revalidate",
    "data_invalidate",
    "attribute_invalidate",
    "vfs_open",
    "vfs_lookup",
    "vfs_access",
    "vfs_update_page",
    "vfs_read_page",
    "vfs_read_pages",
    "vfs_write_page",
    "vfs_write_pages",
    "vfs_getdents",
    "vfs_setattr",
    "vfs_flush",
    "vfs_fsync",
    "vfs_lock",
    "vfs_file_release",
    "",
    "truncation",
    "write_extension",
    "silly_rename",
    "short_read",
    "short_write",
    "jukebox_delay",
    "pnfs_read",
    "pnfs_write",
];

/// The fields of an operation's line and their divisors.
const OPERATIONS: [(&str, f64); 8] = [
    ("requests", 1.0),
    ("transmissions", 1.0),
    ("major_timeouts", 1.0),
    ("sent_bytes", 1.0),
    ("received_bytes", 1.0),
    ("queue_time_seconds", 1000.0),
    ("response_time_seconds", 1000.0),
    ("request_time_seconds", 1000.0),
];

/// Combines the values of two connections.
type Merge = fn(u64, u64) -> u64;

/// Transport metrics and their positions in the line of a TCP transport.
const TRANSPORT: [(&str, usize, Merge); 10] = [
    ("bind_total", 1, u64::wrapping_add),
    ("connect_total", 2, u64::wrapping_add),
    ("idle_time_seconds", 4, u64::min),
    ("sends_total", 5, u64::wrapping_add),
    ("receives_total", 6, u64::wrapping_add),
    ("bad_transaction_ids_total", 7, u64::wrapping_add),
    ("backlog_queue_total", 9, u64::wrapping_add),
    ("maximum_rpc_slots", 10, u64::max),
    ("sending_queue_total", 11, u64::wrapping_add),
    ("pending_queue_total", 12, u64::wrapping_add),
];

/// Counters wrap here, so that an `f64` still represents every increment.
const EXACT: u64 = 1 << 53;

pub(super) fn collect_mountstats(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let read = |file| unix.options.paths.proc(file).map_err(CollectError::failed);
    let statistics = read("self/mountstats")?;
    let mounts = read("self/mountinfo")?;

    let addresses: BTreeMap<_, _> = mounts.lines().filter_map(server_address).collect();
    let mut seen = BTreeSet::new();

    for block in statistics.split("\ndevice ") {
        let (head, body) = block.split_once('\n').unwrap_or((block, ""));
        let head: Vec<&str> = head.trim_start_matches("device ").split(' ').collect();
        let [
            export,
            "mounted",
            "on",
            point,
            "with",
            "fstype",
            "nfs" | "nfs4",
            ..,
        ] = head[..]
        else {
            continue;
        };
        let address = addresses.get(&(export, point)).copied().unwrap_or_default();
        let transports: Vec<_> = body.lines().filter_map(parse_transport).collect();
        // An export that is mounted several times has the same counters at each mount point.
        if let Some(&(protocol, _)) = transports.first()
            && seen.insert((export, protocol, address))
        {
            let labels = [
                ("export", export),
                ("protocol", protocol),
                ("mountaddr", address),
            ];
            write_mount(page, &labels, body);
            write_transports(page, &labels, &transports);
        }
    }
    Ok(())
}

/// Parses the export, mount point and server address from a `mountinfo` line.
fn server_address(line: &str) -> Option<((&str, &str), &str)> {
    let (mount, system) = line.split_once(" - ")?;
    let mut fields = system.split(' ').skip(1);
    let export = fields.next()?;
    let options = fields.next()?;
    let address = options
        .split(',')
        .find_map(|option| option.strip_prefix("addr="))?;
    Some(((export, mount.split(' ').nth(4)?), address))
}

fn parse_numbers(text: &str) -> impl Iterator<Item = u64> {
    text.split_ascii_whitespace()
        .map_while(|field| field.parse().ok())
}

/// Parses an `xprt:` line into its protocol and its values, aligned to the TCP layout.
fn parse_transport(line: &str) -> Option<(&str, Vec<u64>)> {
    let (protocol, values) = line.trim().strip_prefix("xprt:")?.trim().split_once(' ')?;
    let mut values: Vec<u64> = parse_numbers(values).collect();
    match protocol {
        // UDP is connectionless and lacks the three connection fields.
        "udp" if values.len() >= 2 => drop(values.splice(2..2, [0; 3])),
        // The remaining fields are specific to RDMA.
        "rdma" => values.truncate(10),
        _ => {}
    }
    Some((protocol, values))
}

/// With `nconnect` a mount has several transports, which are combined.
fn write_transports(page: &mut ExpositionWriter, labels: Labels, transports: &[(&str, Vec<u64>)]) {
    for (part, index, merge) in TRANSPORT {
        let values = transports
            .iter()
            .filter_map(|(_, values)| values.get(index).copied());
        let value = count(values.reduce(merge).unwrap_or_default() % EXACT);
        let name = format!("node_mountstats_nfs_transport_{part}");
        page.by_name(
            &name,
            "A transport statistic of the NFS mount.",
            labels,
            value,
        );
    }
}

fn write_mount(page: &mut ExpositionWriter, labels: Labels, body: &str) {
    let (general, operations) = body.split_once("per-op statistics").unwrap_or((body, ""));
    for (key, values) in general
        .lines()
        .filter_map(|line| line.trim().split_once(':'))
    {
        let (prefix, parts): (&str, &[&str]) = match key {
            "age" => ("", &["age_seconds"]),
            "bytes" => ("", &BYTES),
            "events" => ("event_", &EVENTS),
            _ => continue,
        };
        for (part, value) in parts.iter().zip(parse_numbers(values)) {
            if !part.is_empty() {
                let name = format!("node_mountstats_nfs_{prefix}{part}_total");
                page.counter(&name, "A statistic of the NFS mount.", labels, count(value));
            }
        }
    }
    for (operation, values) in operations
        .lines()
        .filter_map(|line| line.trim().split_once(':'))
    {
        let labels = [labels, &[("operation", operation)]].concat();
        for ((part, units), value) in OPERATIONS.into_iter().zip(parse_numbers(values)) {
            let name = format!("node_mountstats_nfs_operations_{part}_total");
            let help = "A per-operation statistic of the NFS mount.";
            page.counter(&name, help, &labels, count(value % EXACT) / units);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    fn format_mount(point: &str, transports: &str) -> String {
        let events: Vec<String> = (1..=27).map(|event| event.to_string()).collect();
        format!(
            "device s:/a mounted on {point} with fstype nfs4 statvers=1.1\n\tage:\t60\n\tevents:\t{}\n\
             \tbytes:\t1 2 3 4 5 6 7 8\n{transports}\tper-op statistics\n\t  READ: 1 2 3 4 5 6 1500 8 9\n\n",
            events.join(" ")
        )
    }

    fn scrape_page(statistics: &str) -> String {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 / /x rw shared:1 - nfs4 s:/a rw,clientaddr=c,addr=h\n\
                      3 1 0:9 / /y rw - nfs4 s:/a rw,addr=h\n";
        let text = collect_from_files(
            collect_mountstats,
            &[
                ("proc/self/mountstats", statistics),
                ("proc/self/mountinfo", mounts),
            ],
        );
        text.replace("node_mountstats_nfs_", "")
            .replace(r#"export="s:/a","#, "")
    }

    #[test]
    fn merges_mounts_and_connections_of_an_export() {
        let two = "\txprt:\ttcp 700 1 2 0 9 100 99 0 5 6 4 7 8\n\txprt:\ttcp 701 1 3 0 2 50 49 0 5 6 16 7 8\n";
        let root = "device /dev/a mounted on / with fstype ext4\n";
        assert_lines(
            &scrape_page(&format!(
                "{root}{}{}",
                format_mount("/x", two),
                format_mount("/y", two)
            )),
            &[
                r#"age_seconds_total{protocol="tcp",mountaddr="h"} 60"#,
                r#"total_write_bytes_total{protocol="tcp",mountaddr="h"} 6"#,
                r#"event_truncation_total{protocol="tcp",mountaddr="h"} 20"#,
                r#"transport_sends_total{protocol="tcp",mountaddr="h"} 150"#,
                r#"transport_idle_time_seconds{protocol="tcp",mountaddr="h"} 2"#,
                r#"transport_maximum_rpc_slots{protocol="tcp",mountaddr="h"} 16"#,
                r#"operations_response_time_seconds_total{protocol="tcp",mountaddr="h",operation="READ"} 1.5"#,
            ],
        );
    }

    #[test]
    fn udp_has_no_connections() {
        assert_lines(
            &scrape_page(&format_mount(
                "/x",
                "\txprt:\tudp 700 1 40 39 2 5 6 4 7 8\n",
            )),
            &[
                r#"transport_connect_total{protocol="udp",mountaddr="h"} 0"#,
                r#"transport_sends_total{protocol="udp",mountaddr="h"} 40"#,
                r#"transport_pending_queue_total{protocol="udp",mountaddr="h"} 8"#,
            ],
        );
    }
}
