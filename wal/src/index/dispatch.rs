//! Dispatches records to readers, from a queue's tail or from chunks read from disk, and accounts
//! for unreadable ones.
//!
//! A queue's `next` position is the single source of truth. Every dispatch advances it, so disk
//! reads, the tail and eviction can overlap without returning a record twice.

use crate::format::record::{Record, StoredRecord};
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::ledger::Outcome;
use crate::index::window::SequenceStatus;
use crate::options::READ_CHUNK_BYTES;
use crate::recovery::corruption::Corruption;

/// A record that is dispatched to a reader.
#[derive(Debug)]
pub(crate) struct DispatchedRecord {
    pub(crate) sequence: u64,
    pub(crate) record: Record,
    pub(crate) replayed: bool,
    /// Whether this is its first dispatch, which must be recorded in the read watermark.
    pub(crate) first: bool,
}

/// A range of the WAL to read from disk: `from <= sequence < to`.
#[derive(Debug)]
pub(crate) struct ReadRange {
    pub(crate) streams: Vec<u32>,
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// The approximate size of one read.
    pub(crate) bytes: usize,
}

/// Describes records that a queue could not read.
fn describe_unreadable(queue: &str, lost: Counts) -> Corruption {
    let description = format!("records of {queue:?} were written but cannot be read back");
    Corruption {
        records: Some(lost.records),
        items: Some(lost.items),
        ..Corruption::new(None, description)
    }
}

impl WalIndex {
    /// Dispatches a record to a queue's reader. Returns `None` if it was already dispatched or
    /// acknowledged.
    pub(crate) fn dispatch(&mut self, id: u32, stored: &StoredRecord) -> Option<DispatchedRecord> {
        let queue = self.queues.get_mut(&id)?;
        let sequence = stored.key.sequence;
        if sequence < queue.next {
            return None;
        }

        let status = queue.window.status(sequence);
        let lost = queue.read(stored, status);
        let replayed = sequence < queue.dispatched_before_restart;
        let acked = queue.acked_before(sequence).cloned();
        if replayed && status == SequenceStatus::New && acked.is_none() {
            queue.replayed += stored.counts.items;
        }

        if lost.records > 0 {
            self.unreported_corruptions.push(Corruption {
                sequences: Some((stored.previous + 1, sequence - 1)),
                ..describe_unreadable(&queue.name, lost)
            });
            tracing::error!(
                queue = &*queue.name,
                after = stored.previous,
                before = sequence,
                records = lost.records,
                items = lost.items,
                "committed records are unreadable; they are counted as dropped"
            );
        }

        if status == SequenceStatus::Done {
            return None;
        }
        if let Some(range) = acked {
            let dropped = range.dropped.iter();
            let dropped: Vec<_> = dropped.map(|(reason, items)| (&**reason, *items)).collect();
            self.ack(id, sequence, Outcome::Mixed { dropped: &dropped });
            return None;
        }

        let first = sequence >= queue.dispatched;
        queue.dispatched = queue.dispatched.max(sequence + 1);
        Some(DispatchedRecord {
            sequence,
            record: stored.record(),
            replayed,
            first,
        })
    }

    /// Dispatches the first record of a queue's tail, unless older records must be read from disk
    /// first.
    pub(crate) fn pop_tail(&mut self, id: u32) -> Option<DispatchedRecord> {
        loop {
            let queue = self.queues.get_mut(&id)?;
            if !queue.is_caught_up() {
                return None;
            }
            let (stored, bytes) = queue.tail.pop()?;
            self.tails_bytes -= bytes;
            if let Some(dispatched) = self.dispatch(id, &stored) {
                return Some(dispatched);
            }
        }
    }

    /// The first record of a queue's tail, if it is the next to dispatch.
    pub(crate) fn tail_front(&self, id: u32) -> Option<&StoredRecord> {
        let queue = self.queues.get(&id)?;
        queue.is_caught_up().then(|| queue.tail.front()).flatten()
    }

    /// The range that a queue must read from disk next, starting no earlier than `after`. Returns
    /// `None` if its next record is, or will be, in its tail. Near the end of the backlog it
    /// enables the tail, so that new commits need not be read back.
    pub(crate) fn plan_read(
        &mut self,
        id: u32,
        after: u64,
        tail_bytes: usize,
    ) -> Option<ReadRange> {
        let visible = self.visible;
        let queue = self.queues.get_mut(&id)?;
        let from = after.max(queue.next);

        if queue.tail.from().is_none() {
            let streams = queue.cursors.iter();
            let unread = streams.fold(0, |sum: u64, (id, cursor)| {
                let total = self
                    .streams
                    .get(id)
                    .map_or(0, |stream| stream.head.total.bytes);
                sum + total.saturating_sub(cursor.read.bytes)
            });
            if unread <= tail_bytes as u64 / 2 {
                queue.tail.turn_on(visible);
            }
        }

        let to = queue.tail.from().unwrap_or(visible);
        let streams = queue.cursors.keys().copied().collect();
        let bytes = READ_CHUNK_BYTES;
        (from < to).then_some(ReadRange {
            streams,
            from,
            to,
            bytes,
        })
    }

    /// Called when the disk has been read up to `end`. Counts the records that a stream should have
    /// had below `end` as lost.
    pub(crate) fn finish_scan(&mut self, id: u32, end: u64) {
        let Some(queue) = self.queues.get_mut(&id) else {
            return;
        };

        let mut ends: Vec<(u64, u32, Counts)> = Vec::new();
        for (stream, cursor) in queue.cursors.iter() {
            let Some(head) = self.streams.get(stream).map(|stream| stream.head) else {
                continue;
            };
            // This also applies if the last record read belongs to another stream and comes after
            // it.
            if head.sequence < end && cursor.read != head.total {
                ends.push((head.sequence, *stream, head.total));
            }
        }

        ends.sort_unstable_by_key(|(sequence, ..)| *sequence);
        for (sequence, stream, total) in ends {
            if let Some(lost) = queue.record_missing(stream, sequence, total) {
                self.dirty.insert(id);
                self.unreported_corruptions
                    .push(describe_unreadable(&queue.name, lost));
            }
        }

        queue.next = queue.next.max(end);
        self.passed_bytes += queue.advance_cursor();
    }

    /// Acknowledges a dispatched record. Returns `false` if it was already acknowledged.
    pub(crate) fn ack(&mut self, id: u32, sequence: u64, outcome: Outcome<'_>) -> bool {
        let Some(queue) = self.queues.get_mut(&id) else {
            return false;
        };
        let Some(passed) = queue.ack(sequence, outcome) else {
            return false;
        };

        self.passed_bytes += passed;
        self.dirty.insert(id);
        true
    }
}
