//! Collects disk I/O statistics and device information.

use std::collections::HashMap;

use protos::prometheus::MetricKind::{self, Counter, Gauge};

use super::{CollectError, UnixCollector};
use crate::{
    files::{self, SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

/// The kernel counts in 512-byte sectors regardless of the disk's sector size.
const SECTOR: f64 = 512.0;

/// A millisecond in seconds.
const TICK: f64 = 1e-3;

/// The fields of `/proc/diskstats` after the device name, in order. Older kernels have fewer.
const FIELDS: [(&str, MetricKind, f64, &str); 17] = [
    (
        "reads_completed_total",
        Counter,
        1.0,
        "Number of completed reads.",
    ),
    (
        "reads_merged_total",
        Counter,
        1.0,
        "Number of reads merged into adjacent reads.",
    ),
    ("read_bytes_total", Counter, SECTOR, "Number of bytes read."),
    (
        "read_time_seconds_total",
        Counter,
        TICK,
        "Total time spent on reads in seconds.",
    ),
    (
        "writes_completed_total",
        Counter,
        1.0,
        "Number of completed writes.",
    ),
    (
        "writes_merged_total",
        Counter,
        1.0,
        "Number of writes merged into adjacent writes.",
    ),
    (
        "written_bytes_total",
        Counter,
        SECTOR,
        "Number of bytes written.",
    ),
    (
        "write_time_seconds_total",
        Counter,
        TICK,
        "Total time spent on writes in seconds.",
    ),
    ("io_now", Gauge, 1.0, "Number of I/O requests in flight."),
    (
        "io_time_seconds_total",
        Counter,
        TICK,
        "Time during which I/O was in flight, in seconds.",
    ),
    (
        "io_time_weighted_seconds_total",
        Counter,
        TICK,
        "Time spent on I/O, weighted by the number of requests in flight, in seconds.",
    ),
    (
        "discards_completed_total",
        Counter,
        1.0,
        "Number of completed discards.",
    ),
    (
        "discards_merged_total",
        Counter,
        1.0,
        "Number of discards merged into adjacent discards.",
    ),
    (
        "discarded_sectors_total",
        Counter,
        1.0,
        "Number of sectors discarded.",
    ),
    (
        "discard_time_seconds_total",
        Counter,
        TICK,
        "Total time spent on discards in seconds.",
    ),
    (
        "flush_requests_total",
        Counter,
        1.0,
        "Number of completed flush requests.",
    ),
    (
        "flush_requests_time_seconds_total",
        Counter,
        TICK,
        "Total time spent on flush requests in seconds.",
    ),
];

/// The udev properties of ATA disks and their metrics.
const ATA: [(&str, &str, &str); 3] = [
    (
        "ID_ATA_WRITE_CACHE",
        "node_disk_ata_write_cache",
        "Whether the disk has a write cache.",
    ),
    (
        "ID_ATA_WRITE_CACHE_ENABLED",
        "node_disk_ata_write_cache_enabled",
        "Whether the disk's write cache is enabled.",
    ),
    (
        "ID_ATA_ROTATION_RATE_RPM",
        "node_disk_ata_rotation_rate_rpm",
        "Rotation rate of the disk in RPM, or 0 for an SSD.",
    ),
];

pub(super) fn collect_diskstats(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let options = &unix.options;
    for line in options.paths.proc("diskstats")?.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (Some(major), Some(minor), Some(device)) =
            (fields.next(), fields.next(), fields.next())
        else {
            continue;
        };
        if !options.disks.matches(device) {
            continue;
        }

        let known = files::read_text(&options.paths.udev.join(format!("b{major}:{minor}")));
        let known = parse_properties(known.as_deref().unwrap_or_default());
        write_info(unix, page, device, [major, minor], &known);
        for ((name, kind, unit, help), value) in FIELDS.iter().zip(fields) {
            let name = format!("node_disk_{name}");
            let value = parse_number(value).unwrap_or_default() * unit;
            page.sample(&name, help, *kind, &[("device", device)], value);
        }
        if known.contains_key("ID_ATA") {
            for (property, name, help) in ATA {
                if let Some(value) = known.get(property).copied().and_then(parse_number) {
                    page.gauge(name, help, &[("device", device)], value);
                }
            }
        }
    }
    Ok(())
}

fn write_info(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
    device: &str,
    [major, minor]: [&str; 2],
    known: &HashMap<&str, &str>,
) {
    let get = |name: &str| known.get(name).copied().unwrap_or_default();
    // Prefer the serial number that is printed on the disk.
    let serials = ["SCSI_IDENT_SERIAL", "ID_SERIAL_SHORT", "ID_SERIAL"].map(get);
    let serial = serials.into_iter().find(|serial| !serial.is_empty());
    let block = SysfsDirectory::new(unix.options.paths.sys.join("block").join(device));
    let rotates = block
        .text("queue/rotational")
        .is_some_and(|text| text == "1");
    let labels = [
        ("device", device),
        ("major", major),
        ("minor", minor),
        ("path", get("ID_PATH")),
        ("wwn", get("ID_WWN")),
        ("model", get("ID_MODEL")),
        ("serial", serial.unwrap_or_default()),
        ("revision", get("ID_REVISION")),
        ("rotational", if rotates { "1" } else { "0" }),
    ];
    page.info(
        "node_disk_info",
        "Identifying information about the block device.",
        &labels,
    );

    if !get("ID_FS_TYPE").is_empty() {
        let labels = [
            ("device", device),
            ("type", get("ID_FS_TYPE")),
            ("usage", get("ID_FS_USAGE")),
            ("uuid", get("ID_FS_UUID")),
            ("version", get("ID_FS_VERSION")),
        ];
        page.info(
            "node_disk_filesystem_info",
            "Information about the filesystem on the block device.",
            &labels,
        );
    }

    if !get("DM_NAME").is_empty() {
        let labels = [
            ("device", device),
            ("name", get("DM_NAME")),
            ("uuid", get("DM_UUID")),
            ("vg_name", get("DM_VG_NAME")),
            ("lv_name", get("DM_LV_NAME")),
            ("lv_layer", get("DM_LV_LAYER")),
        ];
        page.info(
            "node_disk_device_mapper_info",
            "Device mapper names of the block device.",
            &labels,
        );
    }
}

/// Parses the properties in a udev database file, such as `E:ID_MODEL=SAMSUNG`.
fn parse_properties(text: &str) -> HashMap<&str, &str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("E:"));
    lines.filter_map(|line| line.split_once('=')).collect()
}
