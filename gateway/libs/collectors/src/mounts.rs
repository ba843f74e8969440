//! The machine's file systems, and how large they are.
//!
//! A server that is gone can hold a call on its mount for hours. So the calls are made in a thread of their
//! own; when one takes too long its mount has no answer, another thread goes on with the rest, and the
//! mount is left alone until the call has come back.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use rustix::{
    fs::{StatVfs, statvfs},
    io::Errno,
};
use tokio::time::Instant;

use crate::files::Paths;

/// What the node exporter says of a mount that does not answer.
const TIMED_OUT: &str = "mountpoint timeout";

/// How large a file system is, or why nobody knows.
pub(crate) type Size = Result<StatVfs, String>;

/// Mount points on which a call is held, and since when.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mounts {
    asked: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Mounts {
    /// Asks how large these are, which may take `timeout` for each. Those that have not answered before come first.
    pub(crate) fn sizes(
        &self,
        mounts: impl Iterator<Item = Mount>,
        timeout: Duration,
    ) -> Vec<(Mount, Size)> {
        let late = || Err(TIMED_OUT.to_owned());
        let (stuck, free): (Vec<_>, Vec<_>) =
            mounts.partition(|mount| self.is_stuck(&mount.point, timeout));
        let mut found: Vec<_> = stuck.into_iter().map(|mount| (mount, late())).collect();
        let mut left = free.into_iter();
        while !left.as_slice().is_empty() {
            let answers = self.ask(left.as_slice());
            for mount in left.by_ref() {
                let answer = answers.recv_timeout(timeout);
                let is_late = answer.is_err();
                found.push((mount, answer.unwrap_or_else(|_| late())));
                if is_late {
                    // Its thread is held; another one goes on behind it.
                    break;
                }
            }
        }
        found
    }

    /// Asks for these, one after the other, in a thread of its own.
    fn ask(&self, mounts: &[Mount]) -> mpsc::Receiver<Size> {
        let (sender, receiver) = mpsc::channel();
        let calls = self.clone();
        let places = mounts.iter();
        let places = places.map(|mount| (mount.point.clone(), mount.folder.clone()));
        let places: Vec<_> = places.collect();
        thread::spawn(move || {
            for (point, folder) in places {
                calls.asked(|asked| asked.insert(point.clone(), Instant::now()));
                let answer = statvfs(folder);
                calls.asked(|asked| asked.remove(&point));
                // Nobody waits any longer if this was the one that took too long.
                if sender.send(answer.map_err(go_error_text)).is_err() {
                    return;
                }
            }
        });
        receiver
    }

    fn asked<T>(&self, action: impl FnOnce(&mut BTreeMap<String, Instant>) -> T) -> T {
        action(&mut self.asked.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn is_stuck(&self, point: &str, timeout: Duration) -> bool {
        self.asked(|asked| {
            asked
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
pub(crate) struct Mount {
    pub(crate) device: String,
    /// As the machine itself sees it.
    pub(crate) point: String,
    /// Where that is from here. Names of folders can have any bytes.
    pub(crate) folder: PathBuf,
    pub(crate) kind: String,
    pub(crate) major: String,
    pub(crate) minor: String,
    pub(crate) is_read_only: bool,
}

/// What is mounted where.
pub(crate) fn mounts(paths: &Paths) -> io::Result<Vec<Mount>> {
    // Of the first process: this one may be in a container, or may not see all.
    let read = |process: &str| fs::read(paths.proc.join(process).join("mountinfo"));
    let text = read("1").or_else(|_| read("self"))?;
    let lines = text.split(|byte| *byte == b'\n');
    Ok(lines.filter_map(|line| mount(line, paths)).collect())
}

/// A mount by its line: `36 35 98:0 /root /mount ro,noatime master:1 - ext3 /dev/root rw`.
fn mount(line: &[u8], paths: &Paths) -> Option<Mount> {
    let text = String::from_utf8_lossy(line);
    let (place, source) = text.split_once(" - ")?;
    let mut place = place.split(' ').skip(2);
    let (major, minor) = place.next()?.split_once(':')?;
    let options = place.nth(2)?;
    let mut source = source.split(' ');
    let (kind, device) = (source.next()?, source.next()?);
    let of_all = source.next().unwrap_or_default();
    let is = |option: &str| {
        options
            .split(',')
            .chain(of_all.split(','))
            .any(|set| set == option)
    };
    let whole = unescape(line.split(|byte| *byte == b' ').nth(4)?);
    let root = paths.root.to_string_lossy();
    // Of another root: a container's own mounts are left as they are.
    let point = match whole.strip_prefix(root.trim_end_matches('/').as_bytes()) {
        Some(b"") => &b"/"[..],
        Some(rest) if rest.starts_with(b"/") => rest,
        _ => &whole[..],
    };
    let below = point.strip_prefix(b"/").unwrap_or(point);
    let plain = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Some(Mount {
        device: plain(&unescape(device.as_bytes())),
        point: plain(point),
        folder: paths.root.join(OsStr::from_bytes(below)),
        kind: kind.to_owned(),
        major: major.to_owned(),
        minor: minor.to_owned(),
        is_read_only: is("ro") || is("emergency_ro"),
    })
}

/// White space, backslashes and some others stand there as octal numbers.
fn unescape(text: &[u8]) -> Vec<u8> {
    let (mut plain, mut rest) = (Vec::with_capacity(text.len()), text);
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
    fn a_mount_is_seen_as_the_machine_sees_it() {
        let line =
            r"36 35 98:1 / /host/root/my\040disk rw,noatime shared:1 - ext4 /dev/sdb1 ro,errors=x";
        let paths = Paths {
            root: "/host/root".into(),
            ..Paths::default()
        };
        let mount = super::mount(line.as_bytes(), &paths).unwrap();
        assert_eq!(mount.point, "/my disk");
        assert_eq!(mount.folder, Path::new("/host/root/my disk"));
        assert_eq!((&*mount.device, &*mount.kind), ("/dev/sdb1", "ext4"));
        assert_eq!((&*mount.major, &*mount.minor), ("98", "1"));
        assert!(mount.is_read_only);
        // A name need not be text.
        let line = b"36 35 98:1 / /a\xff\\134b rw - ext4 /dev/sdb1 rw";
        let mount = super::mount(line, &Paths::default()).unwrap();
        assert_eq!(mount.folder.as_os_str().as_bytes(), b"/a\xff\\b");
        assert_eq!(mount.point, "/a\u{fffd}\\b");
    }

    #[test]
    fn device_errors_use_go_wording() {
        assert_eq!(go_error_text(Errno::NOENT), "no such file or directory");
        assert_eq!(go_error_text(Errno::ACCESS), "permission denied");
    }
}
