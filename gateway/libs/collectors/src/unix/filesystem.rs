//! Collects the size and usage of mounted filesystems.

use std::collections::HashSet;

use rustix::fs::StatVfs;

use super::{CollectError, UnixCollector};
use crate::{
    files::count,
    mounts::{MountInfo, mounts},
    page::{ExpositionWriter, Labels},
};

pub(super) fn collect_filesystem(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let options = &unix.options;
    let mut seen = HashSet::new();
    let chosen = mounts(&options.paths)?
        .into_iter()
        .filter(|mount| options.mount_points.matches(&mount.point))
        .filter(|mount| options.filesystem_types.matches(&mount.kind))
        .filter(|mount| {
            seen.insert((
                mount.device.clone(),
                mount.point.clone(),
                mount.kind.clone(),
            ))
        });
    for (mount, size) in unix.mounts.sizes(chosen, options.mount_timeout) {
        let size = size.map_err(|error| error.to_string());
        write_metrics(page, &mount, size.as_ref().map_err(String::as_str));
    }
    Ok(())
}

fn write_metrics(page: &mut ExpositionWriter, mount: &MountInfo, stats: Result<&StatVfs, &str>) {
    let labels = [
        ("device", &*mount.device),
        ("mountpoint", &*mount.point),
        ("fstype", &*mount.kind),
        ("device_error", stats.err().unwrap_or_default()),
    ];
    let mut gauge = |name, help, labels: Labels, value| page.gauge(name, help, labels, value);
    let failed = f64::from(u8::from(stats.is_err()));
    gauge(
        "node_filesystem_device_error",
        "Whether reading the filesystem's statistics failed.",
        &labels,
        failed,
    );
    let read_only = f64::from(u8::from(mount.is_read_only));
    gauge(
        "node_filesystem_readonly",
        "Whether the filesystem is mounted read-only.",
        &labels,
        read_only,
    );

    let Ok(stats) = stats else {
        return;
    };
    let bytes = |blocks: u64| count(blocks) * count(stats.f_frsize);
    for (name, help, value) in [
        (
            "node_filesystem_size_bytes",
            "Total size of the filesystem in bytes.",
            bytes(stats.f_blocks),
        ),
        (
            "node_filesystem_free_bytes",
            "Free space in bytes, including space reserved for root.",
            bytes(stats.f_bfree),
        ),
        (
            "node_filesystem_avail_bytes",
            "Space available to unprivileged users in bytes.",
            bytes(stats.f_bavail),
        ),
        (
            "node_filesystem_files",
            "Total number of inodes.",
            count(stats.f_files),
        ),
        (
            "node_filesystem_files_free",
            "Number of free inodes.",
            count(stats.f_ffree),
        ),
    ] {
        gauge(name, help, &labels, value);
    }

    let labels = [
        ("device", &*mount.device),
        ("major", &*mount.major),
        ("minor", &*mount.minor),
        ("mountpoint", &*mount.point),
    ];
    gauge(
        "node_filesystem_mount_info",
        "Device numbers of the mounted filesystem.",
        &labels,
        1.0,
    );
}
