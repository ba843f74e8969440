//! Collects memory usage and pressure metrics.

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, list_subdirectories, parse_number},
    page::ExpositionWriter,
};

pub(super) fn collect_meminfo(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("meminfo")?.lines() {
        if let Some((name, value)) = parse_field(line) {
            let name = format!("node_memory_{name}");
            page.gauge(&name, "A field of /proc/meminfo.", &[], value);
        }
    }
    Ok(())
}

/// Parses a line such as `Active(anon):  20 kB` into a name and a value.
fn parse_field(line: &str) -> Option<(String, f64)> {
    let (name, value) = line.split_once(':')?;
    let mut name = name.trim().replace('(', "_").replace(')', "");
    let mut value = value.split_ascii_whitespace();
    let mut amount = parse_number(value.next()?)?;
    if value.next() == Some("kB") {
        amount *= 1024.0;
        name.push_str("_bytes");
    }
    Some((name, amount))
}

pub(super) fn collect_numa(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for node in unix.options.paths.sys("devices/system/node")? {
        let Some(node_number) = node
            .strip_name_prefix("node")
            .filter(|rest| rest.parse::<u32>().is_ok())
        else {
            continue;
        };
        let labels = [("node", node_number)];
        for line in node.text("meminfo").unwrap_or_default().lines() {
            // "Node 0 MemTotal:  100 kB"
            let line = line.splitn(3, ' ').nth(2).unwrap_or_default();
            if let Some((name, value)) = parse_field(line) {
                // `node_exporter` omits the unit suffix for these metrics.
                let name = format!("node_memory_numa_{}", name.trim_end_matches("_bytes"));
                page.gauge(&name, "A field of the NUMA node's meminfo.", &labels, value);
            }
        }

        for line in node.text("numastat").unwrap_or_default().lines() {
            if let Some((name, value)) = line.split_once(' ')
                && let Some(value) = parse_number(value)
            {
                let name = format!("node_memory_numa_{name}_total");
                page.counter(
                    &name,
                    "A field of the NUMA node's numastat.",
                    &labels,
                    value,
                );
            }
        }
    }
    Ok(())
}

pub(super) fn collect_vmstat(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("vmstat")?.lines() {
        if let Some((name, value)) = line.split_once(' ')
            && unix.options.vmstat_fields.matches(name)
            && let Some(value) = parse_number(value)
        {
            let name = format!("node_vmstat_{name}");
            page.untyped(&name, "A field of /proc/vmstat.", &[], value);
        }
    }
    Ok(())
}

/// The file under `/proc/pressure`, the line, the metric name and the help text.
const PRESSURES: [(&str, &str, &str, &str); 6] = [
    (
        "cpu",
        "some",
        "node_pressure_cpu_waiting_seconds_total",
        "Time during which some tasks waited for a CPU, in seconds.",
    ),
    (
        "io",
        "some",
        "node_pressure_io_waiting_seconds_total",
        "Time during which some tasks waited for I/O, in seconds.",
    ),
    (
        "io",
        "full",
        "node_pressure_io_stalled_seconds_total",
        "Time during which all non-idle tasks waited for I/O, in seconds.",
    ),
    (
        "memory",
        "some",
        "node_pressure_memory_waiting_seconds_total",
        "Time during which some tasks waited for memory, in seconds.",
    ),
    (
        "memory",
        "full",
        "node_pressure_memory_stalled_seconds_total",
        "Time during which all non-idle tasks waited for memory, in seconds.",
    ),
    (
        "irq",
        "full",
        "node_pressure_irq_stalled_seconds_total",
        "Time during which interrupts stalled all non-idle tasks, in seconds.",
    ),
];

pub(super) fn collect_pressure(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut has_data = false;
    for (file, kind, name, help) in PRESSURES {
        // Unreadable if the kernel was booted without PSI.
        let Ok(text) = unix.options.paths.proc(&format!("pressure/{file}")) else {
            continue;
        };
        let line = text.lines().find_map(|line| line.strip_prefix(kind));
        let total = line
            .and_then(|line| line.split_once("total="))
            .map(|(_, total)| total);
        if let Some(microseconds) = total.and_then(parse_number) {
            page.counter(name, help, &[], microseconds / 1e6);
            has_data = true;
        }
    }
    if has_data {
        Ok(())
    } else {
        Err(CollectError::NoData)
    }
}

pub(super) fn collect_buddyinfo(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for line in unix.options.paths.proc("buddyinfo")?.lines() {
        // "Node 0, zone   Normal   4381 1093 185"
        let Some((node, rest)) = line
            .strip_prefix("Node ")
            .and_then(|line| line.split_once(", zone"))
        else {
            continue;
        };
        let mut fields = rest.split_ascii_whitespace();
        let zone = fields.next().unwrap_or_default();
        for (size, blocks) in fields.enumerate() {
            let size = size.to_string();
            let labels = [("node", node), ("zone", zone), ("size", &*size)];
            let help = "Number of free blocks of 2^size pages.";
            page.gauge(
                "node_buddyinfo_blocks",
                help,
                &labels,
                parse_number(blocks).unwrap_or_default(),
            );
        }
    }
    Ok(())
}

/// The files of kernel samepage merging, their metrics, and whether they are counters.
const KSM: [(&str, &str, bool); 10] = [
    ("full_scans", "node_ksmd_full_scans_total", true),
    ("general_profit", "node_ksmd_general_profit_bytes", false),
    ("merge_across_nodes", "node_ksmd_merge_across_nodes", false),
    ("pages_shared", "node_ksmd_pages_shared", false),
    ("pages_sharing", "node_ksmd_pages_sharing", false),
    ("pages_to_scan", "node_ksmd_pages_to_scan", false),
    ("pages_unshared", "node_ksmd_pages_unshared", false),
    ("pages_volatile", "node_ksmd_pages_volatile", false),
    ("run", "node_ksmd_run", false),
    ("sleep_millisecs", "node_ksmd_sleep_seconds", false),
];

pub(super) fn collect_ksmd(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let path = unix.options.paths.sys.join("kernel/mm/ksm");
    list_subdirectories(&path)?;
    let ksm = SysfsDirectory::new(path);
    for (file, name, is_counter) in KSM {
        let Some(value) = ksm.number(file) else {
            continue;
        };
        let help = "A field of /sys/kernel/mm/ksm.";
        match (file, is_counter) {
            ("sleep_millisecs", _) => page.gauge(name, help, &[], value / 1000.0),
            (_, true) => page.counter(name, help, &[], value),
            (_, false) => page.gauge(name, help, &[], value),
        }
    }
    Ok(())
}
