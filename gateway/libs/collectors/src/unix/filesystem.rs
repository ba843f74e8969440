//! File systems: how large, how full, and which do not answer.

use std::collections::HashSet;

use rustix::fs::StatVfs;

use super::{Fault, Unix};
use crate::{
    files::count,
    mounts::{Mount, mounts},
    page::{Labels, Page},
};

pub(super) fn filesystem(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let options = &unix.options;
    let mut seen = HashSet::new();
    let chosen = mounts(&options.paths)?
        .into_iter()
        .filter(|mount| options.mount_points.takes(&mount.point))
        .filter(|mount| options.filesystem_types.takes(&mount.kind))
        .filter(|mount| {
            seen.insert((
                mount.device.clone(),
                mount.point.clone(),
                mount.kind.clone(),
            ))
        });
    for (mount, size) in unix.mounts.sizes(chosen, options.mount_timeout) {
        show(page, &mount, size.as_ref().map_err(|error| &**error));
    }
    Ok(())
}

fn show(page: &mut Page, mount: &Mount, answer: Result<&StatVfs, &str>) {
    let labels = [
        ("device", &*mount.device),
        ("mountpoint", &*mount.point),
        ("fstype", &*mount.kind),
        ("device_error", answer.err().unwrap_or_default()),
    ];
    let mut gauge = |name, help, labels: Labels, value| page.gauge(name, help, labels, value);
    let failed = f64::from(u8::from(answer.is_err()));
    gauge(
        "node_filesystem_device_error",
        "Whether a file system could not be asked.",
        &labels,
        failed,
    );
    let read_only = f64::from(u8::from(mount.is_read_only));
    gauge(
        "node_filesystem_readonly",
        "Whether a file system is mounted for reading alone.",
        &labels,
        read_only,
    );
    let Ok(answer) = answer else {
        return;
    };
    let bytes = |blocks: u64| count(blocks) * count(answer.f_frsize);
    for (name, help, value) in [
        (
            "node_filesystem_size_bytes",
            "Bytes that a file system has.",
            bytes(answer.f_blocks),
        ),
        (
            "node_filesystem_free_bytes",
            "Bytes that are free.",
            bytes(answer.f_bfree),
        ),
        (
            "node_filesystem_avail_bytes",
            "Bytes that are free for users.",
            bytes(answer.f_bavail),
        ),
        (
            "node_filesystem_files",
            "Files that a file system may have.",
            count(answer.f_files),
        ),
        (
            "node_filesystem_files_free",
            "Files that may still be made.",
            count(answer.f_ffree),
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
        "Where a file system is mounted.",
        &labels,
        1.0,
    );
}
