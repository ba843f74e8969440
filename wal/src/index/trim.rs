//! Schedules the deletion of records that every queue of a stream has acknowledged.
//!
//! Records trimmed before a checkpoint never reach RocksDB and free their memory, so trims should
//! be prompt. Each trim is fsynced and visits many streams, so they should also be rare. One trim
//! per 1/32 of the write buffer balances the two.

use std::time::Duration;

use tokio::time::Instant;

use crate::index::WalIndex;

/// A trim is due once one part in this many of the write buffer is acknowledged.
const TRIM_PART: usize = 32;

/// Maximum delay before a smaller amount is trimmed.
const TRIM_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Trimmer {
    bytes: u64,
    /// The index's passed bytes at the last trim.
    passed: u64,
    last: Instant,
    hurry: bool,
}

impl Trimmer {
    pub(crate) fn new(memtable_bytes: usize) -> Self {
        let bytes = (memtable_bytes / TRIM_PART).max(1) as u64;
        Self {
            bytes,
            passed: 0,
            last: Instant::now(),
            hurry: false,
        }
    }

    /// Trims at the next opportunity, regardless of the amount.
    pub(crate) fn hurry(&mut self) {
        self.hurry = true;
    }

    /// The trims to write now.
    pub(crate) fn due(&mut self, index: &WalIndex) -> Vec<(u32, u64, u64)> {
        let passed = index.passed_bytes.saturating_sub(self.passed);
        let late = passed > 0 && self.last.elapsed() >= TRIM_DELAY;
        if passed < self.bytes && !late && !self.hurry {
            return Vec::new();
        }
        self.passed = index.passed_bytes;
        self.last = Instant::now();
        self.hurry = false;
        index.trims()
    }

    /// When to trim if no group is written first.
    pub(crate) fn due_at(&self, index: &WalIndex) -> Option<Instant> {
        (index.passed_bytes > self.passed).then(|| self.last + TRIM_DELAY)
    }

    /// Records that the trims were written.
    pub(crate) fn done(&self, index: &mut WalIndex, trims: &[(u32, u64, u64)]) {
        index.trims_done += trims.len() as u64;
        for (stream, _, to) in trims {
            if let Some(stream) = index.streams.get_mut(stream) {
                stream.trimmed = *to;
            }
        }
        if !trims.is_empty() {
            index.untrimmed.retain(|id| {
                let stream = index.streams.get(id);
                stream.is_some_and(|stream| stream.head.sequence >= stream.trimmed)
            });
        }
    }
}
