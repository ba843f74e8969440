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

/// After this delay, a trim joins any other write, so that it needs no block of its own.
const SHARED_TRIM_DELAY: Duration = Duration::from_secs(7);

pub(crate) struct Trimmer {
    threshold_bytes: u64,
    /// The index's passed bytes at the last trim.
    passed_bytes: u64,
    last_trim_at: Instant,
    is_forced: bool,
}

impl Trimmer {
    pub(crate) fn new(memtable_bytes: usize) -> Self {
        let threshold_bytes = (memtable_bytes / TRIM_PART).max(1) as u64;
        Self {
            threshold_bytes,
            passed_bytes: 0,
            last_trim_at: Instant::now(),
            is_forced: false,
        }
    }

    /// Trims at the next opportunity, regardless of the amount.
    pub(crate) fn force_next_trim(&mut self) {
        self.is_forced = true;
    }

    /// The trims to write now.
    pub(crate) fn take_due_trims(&mut self, index: &WalIndex) -> Vec<(u32, u64, u64)> {
        let passed = index.passed_bytes.saturating_sub(self.passed_bytes);
        let is_overdue = passed > 0 && self.last_trim_at.elapsed() >= SHARED_TRIM_DELAY;
        if passed < self.threshold_bytes && !is_overdue && !self.is_forced {
            return Vec::new();
        }

        self.passed_bytes = index.passed_bytes;
        self.last_trim_at = Instant::now();
        self.is_forced = false;
        index.trims()
    }

    /// When to trim if no group is written first.
    pub(crate) fn due_at(&self, index: &WalIndex) -> Option<Instant> {
        (index.passed_bytes > self.passed_bytes).then(|| self.last_trim_at + TRIM_DELAY)
    }

    /// Records that the trims were written.
    pub(crate) fn record_trims(&self, index: &mut WalIndex, trims: &[(u32, u64, u64)]) {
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
