//! Checkpoints: the pending records of the oldest segment move to RocksDB, so that its file can be
//! reused.
//!
//! The metadata batch is written last, and names the first frame that still has to be replayed.
//! Until it is fsynced, a restart replays the whole segment, and the next checkpoint skips the
//! records that are already in SST files.

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::MetadataKey;
use crate::format::record::StoredRecord;
use crate::options::Options;
use crate::store::{RocksStore, StoreError};

impl RocksStore {
    /// Checkpoints the oldest sealed segment. `next` is the first frame after it; with `None`, the
    /// next start replays the segment again. Returns the bytes written as SST files.
    pub(crate) fn checkpoint(
        &self,
        options: &Options,
        next: Option<u64>,
    ) -> Result<u64, StoreError> {
        let _guard = self.lock_checkpoints();
        let mut changes = self.buffer().oldest();
        let records = std::mem::take(&mut changes.records);
        let mut bulk_bytes = 0;

        // An SST file may already cover the gap between two runs, and files must not overlap.
        let follows = |previous: &StoredRecord, next: &StoredRecord| {
            next.key.stream == previous.key.stream && next.previous == previous.key.sequence
        };
        for run in records.chunk_by(follows) {
            let bytes: u64 = run.iter().map(|stored| stored.counts.bytes).sum();
            if bytes >= options.bulk_bytes_min {
                self.ingest(run)?;
                bulk_bytes += bytes;
            } else {
                changes.records.extend_from_slice(run);
            }
        }

        // RocksDB inserts ascending keys faster.
        changes.metadata.sort_unstable_by_key(|(key, _)| *key);
        changes.metadata.extend(next.map(encode_position));
        self.write(&changes, true)?;
        self.buffer().remove_oldest();
        Ok(bulk_bytes)
    }

    /// Applies all trims to RocksDB ahead of their checkpoints, so that it can reclaim their space.
    /// The trims and their cursors are already fsynced in the segments.
    pub(crate) fn trim(&self) -> Result<(), StoreError> {
        // A running checkpoint may hold records that have been trimmed since it started.
        let _guard = self.lock_checkpoints();
        let changes = AtomicWriteBatch {
            trims: self.buffer().trims(),
            ..AtomicWriteBatch::default()
        };
        if changes.trims.is_empty() {
            Ok(())
        } else {
            self.write(&changes, false)
        }
    }
}

/// The metadata entry that records that RocksDB has every frame before `next`.
pub(crate) fn encode_position(next: u64) -> (MetadataKey, Vec<u8>) {
    (MetadataKey::Checkpoint, next.to_le_bytes().to_vec())
}
