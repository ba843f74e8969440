//! The high watermark: the last acknowledged sequence, stored outside RocksDB.
//!
//! After corruption in the middle of its log, RocksDB silently opens without the rest; the
//! watermark reveals this. It is written after each group and synced within ten seconds by the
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
    was_found: bool,
    generation: u64,
    value: WatermarkValue,
    /// The sequence of the previous watermark.
    previous_sequence: u64,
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

        let slots = [read_slot(&file, 0), read_slot(&file, SLOT)];
        let newest = slots
            .into_iter()
            .flatten()
            .max_by_key(|(generation, _)| *generation);
        let (generation, value) = newest.unwrap_or_default();
        Ok(Self {
            file,
            was_found: newest.is_some(),
            generation,
            value,
            previous_sequence: value.sequence,
        })
    }

    /// Switches to this file, which may be on a different mount.
    pub(crate) fn move_to(&mut self, path: &Path) -> io::Result<()> {
        self.file = Self::open(path)?.file;
        self.write(self.value);
        Ok(())
    }

    /// Reads the watermark in this file, or `None` if there is no valid one.
    pub(crate) fn peek(path: &Path) -> Option<WatermarkValue> {
        let file = File::open(path).ok()?;
        let slots = [read_slot(&file, 0), read_slot(&file, SLOT)];
        let newest = slots
            .into_iter()
            .flatten()
            .max_by_key(|(generation, _)| *generation);
        newest.map(|(_, value)| value)
    }

    pub(crate) fn value(&self) -> WatermarkValue {
        self.value
    }

    /// The last sequence acknowledged before the latest group.
    pub(crate) fn previous_sequence(&self) -> u64 {
        self.previous_sequence
    }

    /// Whether a valid watermark existed at opening.
    pub(crate) fn was_found(&self) -> bool {
        self.was_found
    }

    /// Advances the watermark to `sequence` and adds `records` to the total.
    pub(crate) fn set(&mut self, sequence: u64, records: u64) {
        let records = self.value.records + records;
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
            records: self.value.records,
            closed: false,
        });
        self.file.sync_all()
    }

    /// Writes the final watermark of a clean shutdown.
    pub(crate) fn close(&mut self, sequence: u64) {
        self.write(WatermarkValue {
            sequence,
            records: self.value.records,
            closed: true,
        });
        if let Err(error) = self.file.sync_all() {
            tracing::warn!(%error, "cannot sync the WAL's high watermark");
        }
    }

    fn write(&mut self, value: WatermarkValue) {
        self.generation += 1;
        if value.sequence != self.value.sequence {
            self.previous_sequence = self.value.sequence;
        }
        self.value = value;

        let mut slot = [0; BYTES];
        slot[..8].copy_from_slice(&self.generation.to_le_bytes());
        slot[8..16].copy_from_slice(&value.sequence.to_le_bytes());
        slot[16..24].copy_from_slice(&value.records.to_le_bytes());
        slot[24] = u8::from(value.closed);
        let checksum = crc32c::crc32c(&slot[..25]);
        slot[25..].copy_from_slice(&checksum.to_le_bytes());

        // The watermark only helps to detect corruption; the data does not depend on it.
        if let Err(error) = self.file.write_all_at(&slot, (self.generation % 2) * SLOT) {
            tracing::warn!(%error, "cannot write the WAL's high watermark");
        }
    }
}

fn read_slot(file: &File, offset: u64) -> Option<(u64, WatermarkValue)> {
    let mut slot = [0; BYTES];
    file.read_exact_at(&mut slot, offset).ok()?;

    let read_u64 = |offset: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&slot[offset..offset + 8]);
        u64::from_le_bytes(bytes)
    };

    let checksum = crc32c::crc32c(&slot[..25]).to_le_bytes();
    let value = WatermarkValue {
        sequence: read_u64(8),
        records: read_u64(16),
        closed: slot[24] == 1,
    };
    (slot[25..] == checksum).then(|| (read_u64(0), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_write_leaves_the_previous_watermark() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let mut high_watermark = HighWatermark::open(&path).unwrap();
        assert_eq!(high_watermark.value(), WatermarkValue::default());
        high_watermark.set(7, 7);
        high_watermark.set(9, 2);
        let newest = WatermarkValue {
            sequence: 9,
            records: 9,
            closed: false,
        };
        assert_eq!(HighWatermark::open(&path).unwrap().value(), newest);

        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"torn", 10).unwrap();
        let previous_sequence = WatermarkValue {
            sequence: 7,
            records: 7,
            closed: false,
        };
        assert_eq!(
            HighWatermark::open(&path).unwrap().value(),
            previous_sequence
        );

        let mut high_watermark = HighWatermark::open(&path).unwrap();
        high_watermark.close(9);
        assert!(HighWatermark::open(&path).unwrap().value().closed);
    }
}
