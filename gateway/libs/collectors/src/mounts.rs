//! Lists the host's mounts and queries their sizes.
//!
//! A call on the mount of an unreachable server can block for hours, so calls run on a separate
//! thread. When one times out, a new thread continues with the other mounts, and the stuck mount is
//! skipped until its call returns.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::{
    fs::{StatVfs, statvfs},
    io::Errno,
};
use tokio::time::Instant;

use crate::files::HostPaths;

/// The statistics of a file system, or the error text.
pub type Size = Result<StatVfs, StatError>;

/// The size of a mount is unavailable. The messages are node_exporter's `device_error` values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatError {
    #[error("mountpoint timeout")]
    Timeout,
    #[error("{}", go_error_text(*.0))]
    Os(#[source] Errno),
}

/// Mount points with a pending call, and when it started.
#[derive(Clone, Debug, Default)]
pub struct PendingMounts {
    pending: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl PendingMounts {
    /// Queries each mount, with `timeout` per mount. Mounts that are already stuck come first in
    /// the result.
    pub fn sizes(
        &self,
        mounts: impl Iterator<Item = MountInfo>,
        timeout: Duration,
    ) -> Vec<(MountInfo, Size)> {
        let (stuck, free): (Vec<_>, Vec<_>) =
            mounts.partition(|mount| self.is_stuck(&mount.point, timeout));
        let mut sizes: Vec<_> = stuck
            .into_iter()
            .map(|mount| (mount, Err(StatError::Timeout)))
            .collect();
        let mut remaining = free.into_iter();
        while !remaining.as_slice().is_empty() {
            let results = self.spawn_statvfs(remaining.as_slice());
            for mount in remaining.by_ref() {
                let result = results.recv_timeout(timeout);
                let is_late = result.is_err();
                sizes.push((mount, result.unwrap_or(Err(StatError::Timeout))));
                if is_late {
                    // The thread is stuck, so continue on a new one.
                    break;
                }
            }
        }
        sizes
    }

    /// Queries the mounts in order on a new thread.
    fn spawn_statvfs(&self, mounts: &[MountInfo]) -> mpsc::Receiver<Size> {
        let (sender, receiver) = mpsc::channel();
        let calls = self.clone();
        let paths = mounts.iter();
        let paths = paths.map(|mount| (mount.point.clone(), mount.local_path.clone()));
        let paths: Vec<_> = paths.collect();
        thread::spawn(move || {
            for (point, local_path) in paths {
                calls.with_pending(|pending| pending.insert(point.clone(), Instant::now()));
                let result = statvfs(local_path);
                calls.with_pending(|pending| pending.remove(&point));
                // The receiver is gone if this call timed out.
                if sender.send(result.map_err(StatError::Os)).is_err() {
                    return;
                }
            }
        });
        receiver
    }

    fn with_pending<T>(&self, action: impl FnOnce(&mut BTreeMap<String, Instant>) -> T) -> T {
        action(&mut self.pending.lock())
    }

    fn is_stuck(&self, point: &str, timeout: Duration) -> bool {
        self.with_pending(|pending| {
            pending
                .get(point)
                .is_some_and(|since| since.elapsed() >= timeout)
        })
    }
}

/// Formats an error number as Go does, because dashboards filter on the `device_error` label.
fn go_error_text(errno: Errno) -> String {
    let text = errno.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let (first, rest) = text.split_at_checked(1).unwrap_or_default();
    first.to_lowercase() + rest
}

/// A line of `/proc/1/mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MountInfo {
    pub device: String,
    /// The mount point as the host sees it.
    pub point: String,
    /// The mount point as this process sees it, which need not be valid UTF-8.
    pub local_path: PathBuf,
    pub kind: String,
    pub major: String,
    pub minor: String,
    pub is_read_only: bool,
    /// Whether only a part of a disk's file system is mounted, other than a Btrfs subvolume.
    pub is_bind: bool,
}

/// Lists the host's mounts.
pub fn mounts(paths: &HostPaths) -> io::Result<Vec<MountInfo>> {
    // Prefer PID 1, because this process may have its own mount namespace.
    let read = |process: &str| fs::read(paths.proc.join(process).join("mountinfo"));
    let text = read("1").or_else(|_| read("self"))?;
    let lines = text.split(|byte| *byte == b'\n');
    Ok(lines.filter_map(|line| parse_mount(line, paths)).collect())
}

/// Parses a line such as `36 35 98:0 /root /mount ro,noatime master:1 - ext3 /dev/root rw`.
fn parse_mount(line: &[u8], paths: &HostPaths) -> Option<MountInfo> {
    let text = String::from_utf8_lossy(line);
    let (fields, source) = text.split_once(" - ")?;
    let mut fields = fields.split(' ').skip(2);
    let (major, minor) = fields.next()?.split_once(':')?;
    let subtree = fields.next()?;
    let options = fields.nth(1)?;
    let mut source = source.split(' ');
    let kind = source.next()?;
    let device = source.next()?;
    let superblock_options = source.next().unwrap_or_default();
    let has_option = |option: &str| {
        options
            .split(',')
            .chain(superblock_options.split(','))
            .any(|set| set == option)
    };

    let whole = unescape_octal(line.split(|byte| *byte == b' ').nth(4)?);
    let root = paths.root.to_string_lossy();
    // Strip the rootfs prefix. A container's own mounts do not have it.
    let point = match whole.strip_prefix(root.trim_end_matches('/').as_bytes()) {
        Some(b"") => &b"/"[..],
        Some(rest) if rest.starts_with(b"/") => rest,
        _ => &whole[..],
    };
    let below = point.strip_prefix(b"/").unwrap_or(point);
    let plain = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    Some(MountInfo {
        device: plain(&unescape_octal(device.as_bytes())),
        point: plain(point),
        local_path: paths.root.join(OsStr::from_bytes(below)),
        kind: kind.to_owned(),
        major: major.to_owned(),
        minor: minor.to_owned(),
        is_read_only: has_option("ro") || has_option("emergency_ro"),
        is_bind: device.starts_with('/')
            && subtree != "/"
            && !has_option(&format!("subvol={subtree}")),
    })
}

/// Decodes the octal escapes used for whitespace, backslashes and some other characters.
fn unescape_octal(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, behind)) = rest.split_first() {
        let digits = behind.get(..3).filter(|_| *first == b'\\');
        let number = digits.and_then(|digits| {
            let digits = std::str::from_utf8(digits).ok()?;
            u8::from_str_radix(digits, 8).ok()
        });
        plain.push(number.unwrap_or(*first));
        rest = match number {
            Some(_) => &behind[3..],
            None => behind,
        };
    }
    plain
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn mount_point_is_relative_to_rootfs() {
        let line =
            r"36 35 98:1 / /host/root/my\040disk rw,noatime shared:1 - ext4 /dev/sdb1 ro,errors=x";
        let paths = HostPaths {
            root: "/host/root".into(),
            ..HostPaths::default()
        };
        let mount = super::parse_mount(line.as_bytes(), &paths).unwrap();
        assert_eq!(mount.point, "/my disk");
        assert_eq!(mount.local_path, Path::new("/host/root/my disk"));
        assert_eq!((&*mount.device, &*mount.kind), ("/dev/sdb1", "ext4"));
        assert_eq!((&*mount.major, &*mount.minor), ("98", "1"));
        assert!(mount.is_read_only);
        // A path need not be valid UTF-8.
        let line = b"36 35 98:1 / /a\xff\\134b rw - ext4 /dev/sdb1 rw";
        let mount = super::parse_mount(line, &HostPaths::default()).unwrap();
        assert_eq!(mount.local_path.as_os_str().as_bytes(), b"/a\xff\\b");
        assert_eq!(mount.point, "/a\u{fffd}\\b");
    }

    #[test]
    fn device_errors_use_go_wording() {
        assert_eq!(go_error_text(Errno::NOENT), "no such file or directory");
        assert_eq!(go_error_text(Errno::ACCESS), "permission denied");
    }
}
