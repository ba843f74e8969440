//! Usage of the host's file systems, which cAdvisor attributes to the root cgroup.

use std::{collections::BTreeMap, time::Duration};

use super::CgroupLabels;
use crate::{
    files::{HostPaths, count},
    mounts::{MountInfo, PendingMounts, mounts},
    page::ExpositionWriter,
};

/// Timeout for querying a file system.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Disk-backed and memory-backed file system types, in addition to those that start with "ext".
const KINDS: [&str; 17] = [
    "btrfs", "exfat", "f2fs", "fat", "hfs", "hfsplus", "iso9660", "jfs", "msdos", "ntfs",
    "reiserfs", "squashfs", "tmpfs", "udf", "vfat", "xfs", "zfs",
];

pub(super) fn write_metrics(
    paths: &HostPaths,
    calls: &PendingMounts,
    page: &mut ExpositionWriter,
    labels: &CgroupLabels,
) {
    let mut chosen: BTreeMap<String, MountInfo> = BTreeMap::new();
    for mut mount in mounts(paths).unwrap_or_default() {
        if mount.kind == "tmpfs" {
            // All tmpfs mounts have the same device name.
            mount.device = mount.point.clone();
        }
        if mount.kind.starts_with("ext") || KINDS.contains(&&*mount.kind) {
            chosen.entry(mount.device.clone()).or_insert(mount);
        }
    }
    for (mount, size) in calls.sizes(chosen.into_values(), TIMEOUT) {
        let Ok(size) = size else { continue };
        let labels = labels.with(&[("device", &*mount.device)]);
        let bytes = |blocks: u64| count(blocks) * count(size.f_frsize);
        for (name, value) in [
            ("limit_bytes", bytes(size.f_blocks)),
            (
                "usage_bytes",
                bytes(size.f_blocks.saturating_sub(size.f_bfree)),
            ),
            ("inodes_total", count(size.f_files)),
            ("inodes_free", count(size.f_ffree)),
        ] {
            let help = "Capacity or usage of a file system.";
            page.gauge(&format!("container_fs_{name}"), help, &labels, value);
        }
    }
}
