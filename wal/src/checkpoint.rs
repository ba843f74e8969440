//! A checkpoint: what is still owed of the oldest segment goes to RocksDB, so that its file can be used again.
//!
//! The batch with the notes comes last and says from which frame on the segments still count. Until it is synced, a
//! restart replays the segment as if nothing had happened, and the next checkpoint leaves out what files have already.

use crate::notes::Key;
use crate::options::Options;
use crate::record::Stored;
use crate::store::{Changes, Store, StoreError};

impl Store {
    /// Makes one of the oldest sealed segment, behind which the frame `next` comes. Without that the segment is replayed
    /// again by the next start. Gives the bytes that were written as files.
    pub(crate) fn checkpoint(
        &self,
        options: &Options,
        next: Option<u64>,
    ) -> Result<u64, StoreError> {
        let _alone = self.checkpointing();
        let mut changes = self.buffer().oldest();
        let (records, mut bulk_bytes) = (std::mem::take(&mut changes.records), 0);
        // Between two runs there may be a file already, which the next must not overlap.
        let follows = |one: &Stored, next: &Stored| {
            next.place.stream == one.place.stream && next.previous == one.place.sequence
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
        changes.notes.extend(next.map(position));
        self.write(&changes, true)?;
        self.buffer().forget_oldest();
        Ok(bulk_bytes)
    }

    /// Lets RocksDB know all trims ahead of their checkpoints, so that it can give their space back. They are synced in
    /// the segments, with the cursors that allow them.
    pub(crate) fn trim(&self) -> Result<(), StoreError> {
        // One that is under way may have records that were trimmed since.
        let _alone = self.checkpointing();
        let changes = Changes {
            trims: self.buffer().trims(),
            ..Changes::default()
        };
        match changes.trims.is_empty() {
            true => Ok(()),
            false => self.write(&changes, false),
        }
    }
}

/// The note that RocksDB has everything before this frame.
pub(crate) fn position(next: u64) -> (Key, Vec<u8>) {
    (Key::Checkpoint, next.to_le_bytes().to_vec())
}
