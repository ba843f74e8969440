//! The read watermark: how far each queue's records have been dispatched, stored outside RocksDB.
//!
//! A dispatched record may have reached its destination, so it may be a duplicate after a crash.
//! The metadata has the same position, but is written up to a few milliseconds later, which a fast
//! request can beat. This file is written before the record is sent, so it survives a kill. It is
//! fsynced with the high watermark, so after a power cut it may be half a second behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

/// The size of a queue's slot: the sequence number (8), zeros (4), and a checksum over these and
/// the queue's ID (4).
const BYTES: usize = 16;

/// The name of the file in the WAL directory.
const FILE: &str = "handed";

#[derive(Debug)]
pub(crate) struct ReadWatermark {
    file: RwLock<File>,
    /// Whether there are writes that have not been fsynced.
    moved: AtomicBool,
    /// Whether a failure has been logged.
    failed: AtomicBool,
}

impl ReadWatermark {
    pub(crate) fn open(log: &Path) -> io::Result<Self> {
        Ok(Self {
            file: RwLock::new(open(log)?),
            moved: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        })
    }

    /// Reopens the file in this directory, which may have been remounted.
    pub(crate) fn move_to(&self, log: &Path) -> io::Result<()> {
        let file = open(log)?;
        *self.file.write().unwrap_or_else(PoisonError::into_inner) = file;
        self.failed.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn file(&self) -> RwLockReadGuard<'_, File> {
        self.file.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sequence number below which a queue's records may have been dispatched; 0 if unknown.
    pub(crate) fn of(&self, queue: u32) -> u64 {
        let mut place = [0; BYTES];
        if self.file().read_exact_at(&mut place, at(queue)).is_err() {
            return 0;
        }
        let mut sequence = [0; 8];
        sequence.copy_from_slice(&place[..8]);
        let sequence = u64::from_le_bytes(sequence);
        if encode(queue, sequence) == place {
            sequence
        } else {
            0
        }
    }

    /// Records that a queue's records below `sequence` have been dispatched. Blocks if the disk
    /// stalls.
    pub(crate) fn record(&self, queue: u32, sequence: u64) {
        let written = self
            .file()
            .write_all_at(&encode(queue, sequence), at(queue));
        self.moved.store(true, Ordering::Relaxed);
        // The watermark only identifies possible duplicates, so a failure loses no data.
        if let Err(error) = written
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "failed to write the WAL's read watermark");
        }
    }

    /// Fsyncs the file if it has changed.
    pub(crate) fn sync(&self) -> io::Result<()> {
        if self.moved.swap(false, Ordering::Relaxed) {
            self.file().sync_data()
        } else {
            Ok(())
        }
    }
}

fn open(log: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(log.join(FILE))
}

fn at(queue: u32) -> u64 {
    u64::from(queue) * BYTES as u64
}

fn encode(queue: u32, sequence: u64) -> [u8; BYTES] {
    let mut place = [0; BYTES];
    place[..8].copy_from_slice(&sequence.to_le_bytes());
    let sum = crc32c::crc32c_append(crc32c::crc32c(&queue.to_le_bytes()), &place[..12]);
    place[12..].copy_from_slice(&sum.to_le_bytes());
    place
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_has_a_slot_and_a_torn_slot_reads_as_zero() {
        let folder = tempfile::tempdir().unwrap();
        let handed = ReadWatermark::open(folder.path()).unwrap();
        assert_eq!(handed.of(7), 0);
        for (queue, sequence) in [(1, 10), (7, 1 << 40), (1, 11)] {
            handed.record(queue, sequence);
        }
        handed.sync().unwrap();
        let handed = ReadWatermark::open(folder.path()).unwrap();
        assert_eq!((handed.of(1), handed.of(7)), (11, 1 << 40));
        assert_eq!(
            (handed.of(0), handed.of(2)),
            (0, 0),
            "an empty slot reads as zero"
        );
        let file = File::options()
            .write(true)
            .open(folder.path().join(FILE))
            .unwrap();
        file.write_all_at(b"x", at(7) + 2).unwrap();
        assert_eq!((handed.of(1), handed.of(7)), (11, 0));
    }
}
