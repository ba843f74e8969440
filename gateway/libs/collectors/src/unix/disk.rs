//! Disks: what they read and write, and what they are.

use std::collections::HashMap;

use protos::prometheus::MetricKind::{self, Counter, Gauge};

use super::{Fault, Unix};
use crate::{
    files::{self, Folder, number},
    page::Page,
};

/// Bytes of a sector, whatever the disk's own are.
const SECTOR: f64 = 512.0;

/// A millisecond in seconds.
const TICK: f64 = 1e-3;

/// The fields of `/proc/diskstats` behind a device's name, in their order. Older kernels have fewer.
const FIELDS: [(&str, MetricKind, f64, &str); 17] = [
    (
        "reads_completed_total",
        Counter,
        1.0,
        "Reads that were completed.",
    ),
    (
        "reads_merged_total",
        Counter,
        1.0,
        "Reads that were made part of others.",
    ),
    ("read_bytes_total", Counter, SECTOR, "Bytes that were read."),
    (
        "read_time_seconds_total",
        Counter,
        TICK,
        "Seconds that all reads took together.",
    ),
    (
        "writes_completed_total",
        Counter,
        1.0,
        "Writes that were completed.",
    ),
    (
        "writes_merged_total",
        Counter,
        1.0,
        "Writes that were made part of others.",
    ),
    (
        "written_bytes_total",
        Counter,
        SECTOR,
        "Bytes that were written.",
    ),
    (
        "write_time_seconds_total",
        Counter,
        TICK,
        "Seconds that all writes took together.",
    ),
    ("io_now", Gauge, 1.0, "Requests that are under way."),
    (
        "io_time_seconds_total",
        Counter,
        TICK,
        "Seconds in which requests were under way.",
    ),
    (
        "io_time_weighted_seconds_total",
        Counter,
        TICK,
        "Seconds that all requests took together.",
    ),
    (
        "discards_completed_total",
        Counter,
        1.0,
        "Discards that were completed.",
    ),
    (
        "discards_merged_total",
        Counter,
        1.0,
        "Discards that were made part of others.",
    ),
    (
        "discarded_sectors_total",
        Counter,
        1.0,
        "Sectors that were discarded.",
    ),
    (
        "discard_time_seconds_total",
        Counter,
        TICK,
        "Seconds that all discards took together.",
    ),
    (
        "flush_requests_total",
        Counter,
        1.0,
        "Flushes that were completed.",
    ),
    (
        "flush_requests_time_seconds_total",
        Counter,
        TICK,
        "Seconds that all flushes took together.",
    ),
];

/// What udev knows of disks that speak ATA.
const ATA: [(&str, &str, &str); 3] = [
    (
        "ID_ATA_WRITE_CACHE",
        "node_disk_ata_write_cache",
        "Whether a disk has a write cache.",
    ),
    (
        "ID_ATA_WRITE_CACHE_ENABLED",
        "node_disk_ata_write_cache_enabled",
        "Whether a disk uses its write cache.",
    ),
    (
        "ID_ATA_ROTATION_RATE_RPM",
        "node_disk_ata_rotation_rate_rpm",
        "Turns of a disk in a minute; none of an SSD.",
    ),
];

pub(super) fn diskstats(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let options = &unix.options;
    for line in options.paths.proc("diskstats")?.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (Some(major), Some(minor), Some(device)) =
            (fields.next(), fields.next(), fields.next())
        else {
            continue;
        };
        if !options.disks.takes(device) {
            continue;
        }
        let known = files::text(&options.paths.udev.join(format!("b{major}:{minor}")));
        let known = properties(known.as_deref().unwrap_or_default());
        info(unix, page, device, [major, minor], &known);
        for ((name, kind, unit, help), value) in FIELDS.iter().zip(fields) {
            let name = format!("node_disk_{name}");
            let value = number(value).unwrap_or_default() * unit;
            page.sample(&name, help, *kind, &[("device", device)], value);
        }
        if known.contains_key("ID_ATA") {
            for (property, name, help) in ATA {
                if let Some(value) = known.get(property).copied().and_then(number) {
                    page.gauge(name, help, &[("device", device)], value);
                }
            }
        }
    }
    Ok(())
}

fn info(
    unix: &Unix,
    page: &mut Page,
    device: &str,
    [major, minor]: [&str; 2],
    known: &HashMap<&str, &str>,
) {
    let get = |name: &str| known.get(name).copied().unwrap_or_default();
    // The number on the disk's label, where there is one.
    let serials = ["SCSI_IDENT_SERIAL", "ID_SERIAL_SHORT", "ID_SERIAL"].map(get);
    let serial = serials.into_iter().find(|serial| !serial.is_empty());
    let block = Folder::new(unix.options.paths.sys.join("block").join(device));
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
    page.info("node_disk_info", "What a disk is.", &labels);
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
            "The file system on a disk.",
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
            "What the device mapper calls a disk.",
            &labels,
        );
    }
}

/// The properties in a file of udev's: lines such as `E:ID_MODEL=SAMSUNG`.
fn properties(text: &str) -> HashMap<&str, &str> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("E:"));
    lines.filter_map(|line| line.split_once('=')).collect()
}
