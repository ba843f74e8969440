//! The `disk` and `filesystem` scrapers.

use std::{
    collections::{BTreeMap, HashSet},
    fs,
    io::ErrorKind,
    path::Path,
    time::Duration,
};

use collectors::mounts::{MountInfo, PendingMounts, Size, StatError, mounts};
use engine::{graph::ErrorContext, relabel::PatternError};

use super::{
    ReadSubsystem,
    filter::{FilterArguments, NameFilter, NameListBlock},
    procfs::{Columns, ReadError},
};
use crate::polling::scrape::ScrapedResource;

/// The unit of `/proc/diskstats`, whatever the device's sector size is.
const SECTOR_BYTES: f64 = 512.0;

/// Time after which a mount counts as stuck, as in `prometheus.exporter.unix`.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of the `filesystem` scraper.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct FilesystemBlock {
    /// Includes file systems without a block device, such as `tmpfs` and `nfs`.
    #[attr(default = false)]
    include_virtual_filesystems: bool,
    /// Includes bind mounts, which repeat the usage of another mount.
    #[attr(default = true)]
    include_bind_mounts: bool,
    /// Replaces `/dev/mapper/NAME` and `/dev/root` with the kernel's device name, before filtering.
    #[attr(default = false)]
    resolve_device_names: bool,
    /// The devices to keep.
    #[block]
    include_devices: Option<NameListBlock>,
    /// The devices to skip.
    #[block]
    exclude_devices: Option<NameListBlock>,
    /// The file system types to keep.
    #[block]
    include_fs_types: Option<NameListBlock>,
    /// The file system types to skip.
    #[block]
    exclude_fs_types: Option<NameListBlock>,
    /// The mount points to keep, without `root_path`.
    #[block]
    include_mount_points: Option<NameListBlock>,
    /// The mount points to skip, without `root_path`.
    #[block]
    exclude_mount_points: Option<NameListBlock>,
}

pub(super) fn disk_reader(filter: &FilterArguments) -> Result<ReadSubsystem, PatternError> {
    let filter = filter.compile()?;
    Ok(Box::new(move |files, scrape| {
        let resource = scrape.resource(&[]);
        for row in files.read("diskstats")?.lines().map(Columns::new) {
            let is_used = row.float(3) + row.float(7) > 0.0;
            if is_used && filter.keeps(row.text(2)) {
                let device = [("device", row.text(2))];
                resource.record_group("disk", &device, |key| row.field(key));
                resource.record_group("disk_sectors", &device, |key| {
                    row.scaled_field(key, |sectors| sectors * SECTOR_BYTES)
                });
                resource.record_group("disk_milliseconds", &device, |key| {
                    row.scaled_field(key, |time| time / 1000.0)
                });
            }
        }
        Ok(())
    }))
}

pub(super) fn filesystem_reader(block: &FilesystemBlock) -> Result<ReadSubsystem, PatternError> {
    let devices = NameFilter::new(
        block.include_devices.as_ref(),
        block.exclude_devices.as_ref(),
    )?;
    let types = NameFilter::new(
        block.include_fs_types.as_ref(),
        block.exclude_fs_types.as_ref(),
    )?;
    let points = NameFilter::new(
        block.include_mount_points.as_ref(),
        block.exclude_mount_points.as_ref(),
    )?;
    let includes_virtual = block.include_virtual_filesystems;
    let includes_binds = block.include_bind_mounts;
    let resolves_devices = block.resolve_device_names;
    let pending = PendingMounts::default();

    Ok(Box::new(move |files, scrape| {
        let known = files.read("filesystems")?;
        // The kernel marks ZFS as `nodev` although it is on disks.
        let physical: HashSet<_> = known
            .lines()
            .filter(|line| !line.starts_with("nodev"))
            .map(str::trim)
            .chain(["zfs"])
            .collect();

        let path = files.paths.proc.join("1/mountinfo");
        let mut all = mounts(&files.paths).map_err(|source| ReadError { path, source })?;
        all.retain(|mount| includes_binds || !mount.is_bind);
        for mount in &mut all {
            if resolves_devices && let Some(device) = resolve_device(mount, &files.paths.root) {
                mount.device = device;
            }
        }

        // A later mount hides an earlier one at the same path.
        let visible: BTreeMap<_, _> = all
            .into_iter()
            .map(|mount| (mount.point.clone(), mount))
            .collect();
        let selected = visible.into_values().filter(|mount| {
            (includes_virtual || physical.contains(mount.kind.as_str()))
                && devices.keeps(&mount.device)
                && types.keeps(&mount.kind)
                && points.keeps(&mount.point)
        });

        let sizes = pending.sizes(selected, MOUNT_TIMEOUT.min(scrape.timeout / 2));
        let mut resource = ScrapedResource::new(&scrape.catalog, &[]);
        for (mount, size) in sizes {
            let result = record_mount(&mount, size, &mut resource);
            scrape.errors.extend(
                result
                    .with_context(|| format!("failed to read the usage of {}", mount.point))
                    .err(),
            );
        }
        scrape.resources.push(resource);
        Ok(())
    }))
}

/// As in the Collector, the name of a mapped device includes `root`.
fn resolve_device(mount: &MountInfo, root: &Path) -> Option<String> {
    if mount.device == "/dev/root" {
        let link = root.join(format!("sys/dev/block/{}:{}", mount.major, mount.minor));
        return Some(format!(
            "/dev/{}",
            fs::read_link(link).ok()?.file_name()?.display()
        ));
    }
    let name = mount.device.strip_prefix("/dev/mapper/")?;
    let path = root.join("dev/mapper").join(name).canonicalize().ok()?;
    Some(path.display().to_string())
}

fn record_mount(
    mount: &MountInfo,
    size: Size,
    resource: &mut ScrapedResource,
) -> Result<(), StatError> {
    let size = match size {
        // A mount on a parent directory hides this one, or it was just unmounted.
        Err(StatError::Os(errno)) if errno.kind() == ErrorKind::NotFound => return Ok(()),
        size => size?,
    };

    let identity = [
        ("device", mount.device.as_str()),
        ("mode", if mount.is_read_only { "ro" } else { "rw" }),
        ("mountpoint", mount.point.as_str()),
        ("type", mount.kind.as_str()),
    ];
    let in_state = |state: &'static str| {
        identity
            .into_iter()
            .chain([("state", state)])
            .collect::<Vec<_>>()
    };

    let used = size.f_blocks.saturating_sub(size.f_bfree);
    let free = size.f_bavail;
    for (state, blocks) in [
        ("used", used),
        ("free", free),
        ("reserved", size.f_bfree.saturating_sub(free)),
    ] {
        resource.record(
            "system.filesystem.usage",
            blocks.saturating_mul(size.f_frsize),
            &in_state(state),
        );
    }
    for (state, inodes) in [
        ("used", size.f_files.saturating_sub(size.f_ffree)),
        ("free", size.f_ffree),
    ] {
        resource.record("system.filesystem.inodes.usage", inodes, &in_state(state));
    }

    resource.record(
        "system.filesystem.utilization",
        used as f64 / (used as f64 + free as f64),
        &identity,
    );
    Ok(())
}
