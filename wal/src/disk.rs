//! The file system: how much room it has left, and that it keeps a name.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::options::{MEMTABLE_BYTES_MIN, Options};

/// How old an answer of the file system may be. Writing at 1 GB/s uses up a third of the default
/// reserve in that time, and what the log itself writes is counted at once.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The part of a small file system that stays free.
const RESERVE_PART: u64 = 4;

/// As many memtables fit into the reserve, as with the defaults.
const MEMTABLES_IN_RESERVE: u64 = 4;

impl Options {
    /// The same settings for the file system that `path` is on: of one of some hundred megabytes the
    /// default reserve would leave nothing.
    #[must_use]
    pub fn on_its_disk(self) -> Self {
        match size(&self.path) {
            Some(size) => self.on_disk_of(size),
            None => self,
        }
    }

    /// What is left of the reserve beside the segments, which take their part at the start.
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

pub(crate) struct Space {
    path: PathBuf,
    reserve: u64,
    looked: Option<Instant>,
    free: u64,
}

impl Space {
    pub(crate) fn new(options: &Options) -> Self {
        let (path, reserve) = (options.path.clone(), options.free_bytes_min());
        Self {
            path,
            reserve,
            looked: None,
            free: 0,
        }
    }

    /// Whether less than the reserve is free. A file system that does not say counts as roomy: the
    /// write will tell.
    pub(crate) fn is_full(&mut self) -> bool {
        if self
            .looked
            .is_none_or(|looked| looked.elapsed() >= LOOK_AGAIN)
        {
            self.looked = Some(Instant::now());
            self.free = free(&self.path).unwrap_or(u64::MAX);
        }
        self.free < self.reserve
    }

    /// Bytes that were free at the last look.
    pub(crate) fn free(&self) -> u64 {
        self.free
    }

    /// Bytes that were free above the reserve at the last check.
    pub(crate) fn available(&self) -> u64 {
        self.free.saturating_sub(self.reserve)
    }

    /// Counts what was written since the last look.
    pub(crate) fn wrote(&mut self, bytes: u64) {
        self.free = self.free.saturating_sub(bytes);
    }
}

/// Makes the names in a directory durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Bytes that are free beyond the reserve, if the file system says so.
pub(crate) fn room(options: &Options) -> Option<u64> {
    free(&options.path).map(|free| free.saturating_sub(options.free_bytes_min()))
}

/// Bytes that are free in the file system that holds this path, if it says so.
pub(crate) fn free(path: &Path) -> Option<u64> {
    match rustix::fs::statvfs(path) {
        Ok(stat) => Some(stat.f_bavail.saturating_mul(stat.f_frsize)),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot ask for free space");
            None
        }
    }
}

/// Bytes of the file system that holds this path, if it says so. The path itself need not be there yet.
fn size(path: &Path) -> Option<u64> {
    let mut places = path.ancestors().chain([Path::new(".")]);
    let stat = places.find_map(|place| rustix::fs::statvfs(place).ok())?;
    Some(stat.f_blocks.saturating_mul(stat.f_frsize)).filter(|size| *size > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_is_not_all_reserve() {
        for (size, reserve, memtable) in [
            (64 << 30, 256 << 20, 64 << 20),
            (256 << 20, 64 << 20, 16 << 20),
            (32 << 20, 8 << 20, MEMTABLE_BYTES_MIN),
        ] {
            let options = Options::new("x").on_disk_of(size);
            let found = (options.disk_reserve_bytes, options.memtable_bytes);
            assert_eq!(found, (reserve, memtable), "{size}");
        }
        assert!(size("not/there/yet".as_ref()).is_some());
    }
}
