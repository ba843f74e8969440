//! The read watermark: how far each queue's records have been dispatched, stored outside RocksDB.
//!
//! A dispatched record may have reached its destination, so it may be a duplicate after a crash.
//! The metadata has the same position, but is written up to a few milliseconds later, which a fast
//! request can beat. This file is written before the record is sent, so it survives a kill. It is
//! fsynced with the high watermark, so after a power cut it may be ten seconds behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockReadGuard};

/// The size of a queue's slot: the sequence number (8), zeros (4), and a checksum over these and
/// the queue's ID (4).
const BYTES: usize = 16;

/// The name of the file in the WAL directory.
const FILE: &str = "handed";

#[derive(Debug)]
pub(crate) struct ReadWatermark {
    file: RwLock<File>,
    writes: AtomicU64,
    /// Whether a failure has been logged.
    has_logged_failure: AtomicBool,
}

impl ReadWatermark {
    pub(crate) fn open(wal_path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: RwLock::new(open_file(wal_path)?),
            writes: AtomicU64::new(0),
            has_logged_failure: AtomicBool::new(false),
        })
    }

    /// Reopens the file in this directory, which may have been remounted.
    pub(crate) fn move_to(&self, wal_path: &Path) -> io::Result<()> {
        let file = open_file(wal_path)?;
        *self.file.write() = file;
        self.has_logged_failure.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn file(&self) -> RwLockReadGuard<'_, File> {
        self.file.read()
    }

    /// The sequence number below which a queue's records may have been dispatched; 0 if unknown.
    pub(crate) fn get(&self, queue: u32) -> u64 {
        let mut slot = [0; BYTES];
        if self
            .file()
            .read_exact_at(&mut slot, slot_offset(queue))
            .is_err()
        {
            return 0;
        }

        let mut sequence = [0; 8];
        sequence.copy_from_slice(&slot[..8]);
        let sequence = u64::from_le_bytes(sequence);
        if encode_slot(queue, sequence) == slot {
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
            .write_all_at(&encode_slot(queue, sequence), slot_offset(queue));
        self.writes.fetch_add(1, Ordering::Relaxed);
        // The watermark only identifies possible duplicates, so a failure loses no data.
        if let Err(error) = written
            && !self.has_logged_failure.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "failed to write the WAL's read watermark");
        }
    }

    /// The number of writes since the WAL was opened.
    pub(crate) fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file().sync_data()
    }
}

fn open_file(wal_path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(wal_path.join(FILE))
}

fn slot_offset(queue: u32) -> u64 {
    u64::from(queue) * BYTES as u64
}

fn encode_slot(queue: u32, sequence: u64) -> [u8; BYTES] {
    let mut slot = [0; BYTES];
    slot[..8].copy_from_slice(&sequence.to_le_bytes());
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&queue.to_le_bytes()), &slot[..12]);
    slot[12..].copy_from_slice(&checksum.to_le_bytes());
    slot
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_has_a_slot_and_a_torn_slot_reads_as_zero() {
        let directory = tempfile::tempdir().unwrap();
        let read_watermark = ReadWatermark::open(directory.path()).unwrap();
        assert_eq!(read_watermark.get(7), 0);
        for (queue, sequence) in [(1, 10), (7, 1 << 40), (1, 11)] {
            read_watermark.record(queue, sequence);
        }
        read_watermark.sync().unwrap();
        let read_watermark = ReadWatermark::open(directory.path()).unwrap();
        assert_eq!(
            (read_watermark.get(1), read_watermark.get(7)),
            (11, 1 << 40)
        );
        assert_eq!(
            (read_watermark.get(0), read_watermark.get(2)),
            (0, 0),
            "an empty slot reads as zero"
        );
        let file = File::options()
            .write(true)
            .open(directory.path().join(FILE))
            .unwrap();
        file.write_all_at(b"x", slot_offset(7) + 2).unwrap();
        assert_eq!((read_watermark.get(1), read_watermark.get(7)), (11, 0));
    }
}
