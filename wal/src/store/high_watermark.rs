//! The high watermark: the last acknowledged sequence, stored outside RocksDB.
//!
//! After corruption in the middle of its log, RocksDB silently opens without the rest; the
//! watermark reveals this. It is written after each group and synced twice a second by the
//! background thread. It survives a process crash, and after a power failure it may lag the WAL but
//! never lead it. Writes alternate between two slots in different sectors, so a torn write leaves
//! one intact.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The distance between the slots, at least one sector on any disk.
const SLOT: u64 = 4096;

/// The size of a slot: generation, sequence, records, closed flag, checksum.
const BYTES: usize = 29;

/// The value of the watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatermarkValue {
    /// The last acknowledged sequence.
    pub(crate) sequence: u64,
    /// The total number of acknowledged records.
    pub(crate) records: u64,
    /// Whether the WAL was closed cleanly.
    pub(crate) closed: bool,
}

pub(crate) struct HighWatermark {
    file: File,
    /// Whether a valid watermark existed at opening.
    found: bool,
    turn: u64,
    marked: WatermarkValue,
    /// The sequence of the previous watermark.
    before: u64,
}

impl HighWatermark {
    /// Opens or creates the watermark file.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let slots = [read(&file, 0), read(&file, SLOT)];
        let newest = slots.into_iter().flatten().max_by_key(|(turn, _)| *turn);
        let (turn, marked) = newest.unwrap_or_default();
        Ok(Self {
            file,
            found: newest.is_some(),
            turn,
            marked,
            before: marked.sequence,
        })
    }

    /// Switches to this file, which may be on a different mount.
    pub(crate) fn move_to(&mut self, path: &Path) -> io::Result<()> {
        self.file = Self::open(path)?.file;
        self.write(self.marked);
        Ok(())
    }

    /// Reads the watermark in this file, or `None` if there is no valid one.
    pub(crate) fn peek(path: &Path) -> Option<WatermarkValue> {
        let file = File::open(path).ok()?;
        let slots = [read(&file, 0), read(&file, SLOT)];
        let newest = slots.into_iter().flatten().max_by_key(|(turn, _)| *turn);
        newest.map(|(_, marked)| marked)
    }

    pub(crate) fn marked(&self) -> WatermarkValue {
        self.marked
    }

    /// The last sequence acknowledged before the latest group.
    pub(crate) fn before(&self) -> u64 {
        self.before
    }

    /// Whether a valid watermark existed at opening.
    pub(crate) fn was_found(&self) -> bool {
        self.found
    }

    /// Advances the watermark to `sequence` and adds `records` to the total.
    pub(crate) fn set(&mut self, sequence: u64, records: u64) {
        let records = self.marked.records + records;
        self.write(WatermarkValue {
            sequence,
            records,
            closed: false,
        });
    }

    /// Writes and syncs the first watermark of a run, so that its absence in an existing WAL
    /// implies corruption.
    pub(crate) fn reset(&mut self, sequence: u64) -> io::Result<()> {
        self.write(WatermarkValue {
            sequence,
            records: self.marked.records,
            closed: false,
        });
        self.file.sync_all()
    }

    /// Writes the final watermark of a clean shutdown.
    pub(crate) fn close(&mut self, sequence: u64) {
        self.write(WatermarkValue {
            sequence,
            records: self.marked.records,
            closed: true,
        });
        if let Err(error) = self.file.sync_all() {
            tracing::warn!(%error, "cannot sync the WAL's high watermark");
        }
    }

    fn write(&mut self, marked: WatermarkValue) {
        self.turn += 1;
        if marked.sequence != self.marked.sequence {
            self.before = self.marked.sequence;
        }
        self.marked = marked;
        let mut slot = [0; BYTES];
        slot[..8].copy_from_slice(&self.turn.to_le_bytes());
        slot[8..16].copy_from_slice(&marked.sequence.to_le_bytes());
        slot[16..24].copy_from_slice(&marked.records.to_le_bytes());
        slot[24] = u8::from(marked.closed);
        let sum = crc32c::crc32c(&slot[..25]);
        slot[25..].copy_from_slice(&sum.to_le_bytes());
        // The watermark only helps to detect corruption; the data does not depend on it.
        if let Err(error) = self.file.write_all_at(&slot, (self.turn % 2) * SLOT) {
            tracing::warn!(%error, "cannot write the WAL's high watermark");
        }
    }
}

fn read(file: &File, at: u64) -> Option<(u64, WatermarkValue)> {
    let mut slot = [0; BYTES];
    file.read_exact_at(&mut slot, at).ok()?;
    let number = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&slot[at..at + 8]);
        u64::from_le_bytes(bytes)
    };
    let sum = crc32c::crc32c(&slot[..25]).to_le_bytes();
    let marked = WatermarkValue {
        sequence: number(8),
        records: number(16),
        closed: slot[24] == 1,
    };
    (slot[25..] == sum).then(|| (number(0), marked))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_write_leaves_the_previous_watermark() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mark");
        let mut mark = HighWatermark::open(&path).unwrap();
        assert_eq!(mark.marked(), WatermarkValue::default());
        mark.set(7, 7);
        mark.set(9, 2);
        let newest = WatermarkValue {
            sequence: 9,
            records: 9,
            closed: false,
        };
        assert_eq!(HighWatermark::open(&path).unwrap().marked(), newest);

        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"torn", 10).unwrap();
        let before = WatermarkValue {
            sequence: 7,
            records: 7,
            closed: false,
        };
        assert_eq!(HighWatermark::open(&path).unwrap().marked(), before);

        let mut mark = HighWatermark::open(&path).unwrap();
        mark.close(9);
        assert!(HighWatermark::open(&path).unwrap().marked().closed);
    }
}
