//! The file system's free space, and the reserve that the WAL leaves on it.

use std::path::{Path, PathBuf};

use crate::options::{MEMTABLE_BYTES_MIN, Options};

/// On a small file system, the reserve is the size divided by this.
const RESERVE_PART: u64 = 4;

/// The reserve holds this many write buffers, as it does with the defaults.
const MEMTABLES_IN_RESERVE: u64 = 4;

impl Options {
    /// Scales the reserve to the file system of `path`. On one of a few hundred megabytes, the
    /// default reserve would leave no space.
    #[must_use]
    pub fn on_its_disk(self) -> Self {
        match read_disk_size(&self.path) {
            Some(size) => self.on_disk_of(size),
            None => self,
        }
    }

    /// The reserve minus the segments, which are allocated at the start.
    fn free_bytes_min(&self) -> u64 {
        self.disk_reserve_bytes
            .saturating_sub(self.memtable_bytes as u64)
    }

    fn on_disk_of(mut self, size: u64) -> Self {
        self.disk_reserve_bytes = self.disk_reserve_bytes.min(size / RESERVE_PART);
        let memtable = usize::try_from(self.disk_reserve_bytes / MEMTABLES_IN_RESERVE);
        let memtable = memtable.unwrap_or(usize::MAX).max(MEMTABLE_BYTES_MIN);
        self.memtable_bytes = self.memtable_bytes.min(memtable);
        self
    }
}

/// The size of a file system, and the bytes that are available to unprivileged users.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskUsage {
    pub(crate) size: u64,
    pub(crate) free: u64,
}

pub(crate) struct DiskSpace {
    path: PathBuf,
    reserve: u64,
    size: Option<u64>,
    free: u64,
}

impl DiskSpace {
    pub(crate) fn new(options: &Options) -> Self {
        let path = options.path.clone();
        let reserve = options.free_bytes_min();
        Self {
            path,
            reserve,
            size: None,
            free: 0,
        }
    }

    /// Whether less than the reserve is free. If free space is unknown, the write itself reports a
    /// full disk.
    pub(crate) fn is_full(&self) -> bool {
        self.free < self.reserve
    }

    pub(crate) fn refresh(&mut self) {
        let usage = read_usage(&self.path);
        self.size = usage.map(|usage| usage.size);
        self.free = usage.map_or(u64::MAX, |usage| usage.free);
    }

    /// Counts a running compaction's output as free until the next check, unless the disk is fuller
    /// than a compaction may make it.
    pub(crate) fn count_as_free(&mut self, bytes: u64, options: &Options) {
        let compaction_reserve = options.compaction_reserve_bytes();
        if self.free >= self.reserve.saturating_sub(compaction_reserve) {
            self.free = self.free.saturating_add(bytes);
        }
    }

    /// Bytes that were free at the last check.
    pub(crate) fn free(&self) -> u64 {
        self.free
    }

    /// The usage at the last check, if known.
    pub(crate) fn usage(&self) -> Option<DiskUsage> {
        let free = self.free;
        self.size.map(|size| DiskUsage { size, free })
    }

    /// Bytes that were free above the reserve at the last check.
    pub(crate) fn available(&self) -> u64 {
        self.free.saturating_sub(self.reserve)
    }

    /// Subtracts bytes written since the last check.
    pub(crate) fn wrote(&mut self, bytes: u64) {
        self.free = self.free.saturating_sub(bytes);
    }
}

/// Free bytes above the reserve, if known.
pub(crate) fn usable_bytes(options: &Options) -> Option<u64> {
    read_usage(&options.path).map(|usage| usage.free.saturating_sub(options.free_bytes_min()))
}

/// The usage of the file system of `path`, if known.
pub(crate) fn read_usage(path: &Path) -> Option<DiskUsage> {
    match rustix::fs::statvfs(path) {
        Ok(stat) => Some(DiskUsage {
            size: stat.f_blocks.saturating_mul(stat.f_frsize),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
        }),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to query free disk space");
            None
        }
    }
}

/// The size of the file system of `path`, if known. The path need not exist yet.
fn read_disk_size(path: &Path) -> Option<u64> {
    let mut directories = path.ancestors().chain([Path::new(".")]);
    let stat = directories.find_map(|directory| rustix::fs::statvfs(directory).ok())?;
    Some(stat.f_blocks.saturating_mul(stat.f_frsize)).filter(|size| *size > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_scales_down_on_a_small_disk() {
        for (size, reserve, memtable) in [
            (64 << 30, 256 << 20, 64 << 20),
            (256 << 20, 64 << 20, 16 << 20),
            (32 << 20, 8 << 20, MEMTABLE_BYTES_MIN),
        ] {
            let options = Options::new("x").on_disk_of(size);
            let found = (options.disk_reserve_bytes, options.memtable_bytes);
            assert_eq!(found, (reserve, memtable), "{size}");
        }
        assert!(read_disk_size("not/there/yet".as_ref()).is_some());
    }
}
