//! A queue's newest records, cached in memory for a reader that keeps up.
//!
//! An enabled tail holds every record of its queue from `from` on, so a reader can switch from disk
//! to the tail without a gap or duplicate. A tail that exceeds its limit is disabled and emptied.
//! The reader then returns to disk, and memory stays flat during an outage.

use std::collections::VecDeque;

use crate::format::record::StoredRecord;

/// The memory charged per record in addition to its bytes.
const OVERHEAD: usize = 160;

#[derive(Debug, Default)]
pub(crate) struct TailCache {
    records: VecDeque<StoredRecord>,
    bytes: usize,
    from: Option<u64>,
}

impl TailCache {
    /// The sequence from which the tail is complete, or `None` while it is disabled.
    pub(crate) fn from(&self) -> Option<u64> {
        self.from
    }

    /// Starts collecting records from `sequence` on.
    pub(crate) fn turn_on(&mut self, sequence: u64) {
        self.from = Some(sequence);
    }

    /// Disables and empties the tail, and returns the memory freed.
    pub(crate) fn turn_off(&mut self) -> usize {
        self.from = None;
        self.records = VecDeque::new();
        std::mem::take(&mut self.bytes)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn front(&self) -> Option<&StoredRecord> {
        self.records.front()
    }

    /// Appends a record, and returns the memory charged.
    pub(crate) fn push(&mut self, stored: StoredRecord) -> usize {
        let bytes = stored.bytes() + OVERHEAD;
        self.bytes += bytes;
        self.records.push_back(stored);
        bytes
    }

    /// Removes the first record, and returns it with the memory freed.
    pub(crate) fn pop(&mut self) -> Option<(StoredRecord, usize)> {
        let stored = self.records.pop_front()?;
        let bytes = stored.bytes() + OVERHEAD;
        self.bytes -= bytes;
        if self.records.is_empty() && self.records.capacity() > 1024 {
            self.records = VecDeque::new();
        }
        Some((stored, bytes))
    }
}
