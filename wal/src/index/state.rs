//! The in-memory state of one queue: its position, ledger, window and tail.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock::RecordTime;
use crate::format::metadata::QueueProgress;
use crate::format::record::StoredRecord;
use crate::index::counts::Counts;
use crate::index::cursors::{StreamCursor, StreamCursors};
use crate::index::ledger::{Outcome, QueueLedger};
use crate::index::tail::TailCache;
use crate::index::window::{AckWindow, AckedRange, CORRUPT_REASON, SequenceStatus, WindowSlot};
use crate::options::{Policy, QueueLimits};
use crate::space::drain_credit::DrainCredit;
use crate::space::pool::Pool;

/// Limits the size of the progress, which is written with every commit.
const SAVED_RANGES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) name: Arc<str>,
    /// `None` for the default, which keeps the queues of idle tenants small.
    limits: Option<Box<QueueLimits>>,
    /// The pool whose share of the WAL it uses.
    pub(crate) pool: Option<Pool>,
    /// The pool whose free share it uses, if it is expendable.
    pub(crate) expendable_in: Option<Pool>,
    /// Whether it is expendable, and limited to a small part of the WAL.
    pub(crate) is_capped: bool,
    /// Its share of its pool, relative to the other queues. At least 1.
    pub(crate) weight: u32,
    /// Whether its records are evicted first when space runs out.
    pub(crate) is_orphaned: bool,
    /// Whether its records are stored state, which does not wait for delivery.
    pub(crate) holds_state: bool,
    /// The queue with which it shares its budget.
    pub(crate) sibling: Option<u32>,
    /// Whether it was opened since the WAL was opened.
    pub(crate) opened: bool,
    /// Whether it has a reader.
    pub(crate) has_reader: bool,
    /// Notified when there are new records.
    pub(crate) wake: Arc<Notify>,
    /// Its position in each of its streams.
    pub(crate) cursors: StreamCursors,
    /// All of its records below this were dispatched.
    pub(crate) next: u64,
    /// All records below this were dispatched before the last restart.
    pub(crate) dispatched_before_restart: u64,
    /// All records below this were dispatched, in this run or an earlier one.
    pub(crate) dispatched: u64,
    /// A lower bound on the acceptance time of the records from `next` on.
    pub(crate) unread_since: Option<RecordTime>,
    /// Items dispatched more than once since the WAL was opened.
    pub(crate) replayed: u64,
    /// Stored bytes delivered since the WAL was opened.
    pub(crate) delivered_bytes: u64,
    pub(crate) drain_credit: DrainCredit,
    pub(crate) window: AckWindow,
    /// Records that were acknowledged above the cursor before a restart, in order. They are
    /// acknowledged again when the reader reaches them, without being dispatched.
    acked_before: Vec<AckedRange>,
    /// The acknowledgements above the cursor that are written with the progress.
    saved_acks: Box<[AckedRange]>,
    pub(crate) tail: TailCache,
    /// The persisted ledger, which covers the records below the cursor.
    pub(crate) persisted_ledger: QueueLedger,
    /// `persisted_ledger` plus the acknowledgements above the cursor.
    pub(crate) live_ledger: QueueLedger,
}

impl QueueState {
    /// Creates a queue that starts at `sequence`, with its tail enabled.
    pub(crate) fn new(name: &str, sequence: u64) -> Self {
        let mut tail = TailCache::default();
        tail.turn_on(sequence);
        Self {
            name: name.into(),
            limits: None,
            pool: None,
            expendable_in: None,
            is_capped: false,
            weight: 1,
            is_orphaned: false,
            holds_state: false,
            sibling: None,
            opened: false,
            has_reader: false,
            wake: Arc::default(),
            cursors: StreamCursors::default(),
            next: sequence,
            dispatched_before_restart: 0,
            dispatched: 0,
            unread_since: None,
            replayed: 0,
            delivered_bytes: 0,
            drain_credit: DrainCredit::default(),
            window: AckWindow::default(),
            acked_before: Vec::new(),
            saved_acks: Box::default(),
            tail,
            persisted_ledger: QueueLedger::default(),
            live_ledger: QueueLedger::default(),
        }
    }

    /// The age at which its records are dropped in the background.
    pub(crate) fn expiry_age(&self, expendable_age: Option<Duration>) -> Option<Duration> {
        if self.expendable_in.is_some() {
            return expendable_age;
        }
        let limits = self.limits();
        limits.age.filter(|_| limits.policy == Policy::DropOldest)
    }

    pub(crate) fn limits(&self) -> QueueLimits {
        self.limits.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn set_limits(&mut self, limits: QueueLimits) {
        self.limits = (limits != QueueLimits::default()).then(|| Box::new(limits));
    }

    /// Restores a persisted position. The tail is disabled until a reader catches up.
    pub(crate) fn restore(&mut self, progress: QueueProgress) {
        // Sequences beyond the end of the WAL were lost to corruption and may be assigned again.
        let end = self.next;
        self.saved_acks = Box::default();
        self.acked_before = progress.acked;
        self.acked_before.retain(|range| range.last < end);

        self.next = progress.cursor;
        self.restore_dispatched(progress.dispatched);
        self.live_ledger = progress.ledger.clone();
        self.persisted_ledger = progress.ledger;

        for (stream, below) in progress.below {
            if let Some(cursor) = self.cursors.get_mut(&stream) {
                *cursor = StreamCursor { below, read: below };
            }
        }
        self.tail.turn_off();
    }

    /// Records that everything below `sequence` was dispatched before the restart.
    pub(crate) fn restore_dispatched(&mut self, sequence: u64) {
        self.dispatched_before_restart = self.dispatched_before_restart.max(sequence);
        self.dispatched = self.dispatched.max(sequence);
    }

    pub(crate) fn join(&mut self, stream: u32) {
        self.cursors.get_or_insert(stream);
    }

    /// All records below this are acknowledged.
    pub(crate) fn cursor(&self) -> u64 {
        self.window.first().unwrap_or(self.next)
    }

    /// Whether the record with this sequence still has to be dispatched.
    pub(crate) fn is_wanted(&self, sequence: u64) -> bool {
        sequence >= self.next && self.window.status(sequence) != SequenceStatus::Done
    }

    /// Whether the next record is, or will be, in the tail.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.tail.from().is_some_and(|from| self.next >= from)
    }

    /// Rewinds to the cursor for a new reader, so that unacknowledged records are dispatched again.
    pub(crate) fn rewind(&mut self) -> usize {
        self.unread_since = self.window.oldest().or(self.unread_since);
        self.next = self.cursor();
        for (_, cursor) in self.cursors.iter_mut() {
            cursor.read = cursor.below;
        }
        self.tail.turn_off()
    }

    /// Frees the buffers of a queue that has no pending records and no reader, and returns the
    /// memory that the tail held. The tail stays enabled, so that the next reader need not read
    /// from disk.
    pub(crate) fn release_buffers(&mut self) -> usize {
        self.window.shrink_to_fit();
        self.saved_acks = Box::default();
        let freed = self.tail.turn_off();
        self.tail.turn_on(self.next);
        freed
    }

    /// Advances past a record, and returns what is missing from its stream before it.
    pub(crate) fn read(&mut self, stored: &StoredRecord, status: SequenceStatus) -> Counts {
        let cursor = self.cursors.get_or_insert(stored.key.stream);
        let slot = WindowSlot::new(stored, cursor.read);
        cursor.read = stored.total;
        self.next = stored.key.sequence + 1;
        self.unread_since = Some(stored.accepted());

        if status != SequenceStatus::New {
            return Counts::default();
        }
        let lost = slot.lost;
        self.window.push(slot);
        lost
    }

    /// Drops the unreadable end of a stream, and returns what was lost, if anything.
    pub(crate) fn record_missing(
        &mut self,
        stream: u32,
        sequence: u64,
        total: Counts,
    ) -> Option<Counts> {
        let cursor = self.cursors.get_or_insert(stream);
        if cursor.read == total {
            return None;
        }

        let slot = WindowSlot::missing(stream, sequence, cursor.read, total);
        cursor.read = total;
        let lost = slot.lost;
        if !self.window.insert(slot) {
            return None;
        }

        tracing::error!(
            queue = &*self.name,
            records = lost.records,
            items = lost.items,
            "the last records of a stream are unreadable and are counted as dropped"
        );
        self.live_ledger.drop_items(CORRUPT_REASON, lost.items);
        self.window.ack(sequence, Outcome::Delivered);
        Some(lost)
    }

    /// Acknowledges a record. Returns the bytes that the cursor passed, or `None` if it was already
    /// acknowledged.
    pub(crate) fn ack(&mut self, sequence: u64, outcome: Outcome<'_>) -> Option<u64> {
        let slot_outcome = self.window.ack(sequence, outcome)?;
        self.live_ledger.count(&slot_outcome);
        self.delivered_bytes += slot_outcome.bytes;
        Some(self.advance_cursor())
    }

    /// Advances the cursor past acknowledged records, and returns their bytes. A reader that was
    /// rewound to the cursor advances too, so that it does not dispatch them again.
    pub(crate) fn advance_cursor(&mut self) -> u64 {
        let mut bytes = 0;
        while let Some((slot, slot_outcome)) = self.window.pop_acked() {
            self.persisted_ledger.count(&slot_outcome);
            let cursor = self.cursors.get_or_insert(slot.stream);
            cursor.below = slot.total;
            if self.next <= slot.sequence {
                self.next = slot.sequence + 1;
                cursor.read = slot.total;
            }
            bytes += slot.counts.bytes;
        }
        bytes
    }

    /// The outcome with which a record was acknowledged before a restart, if it was.
    pub(crate) fn acked_before(&self, sequence: u64) -> Option<&AckedRange> {
        let ranges = &self.acked_before;
        let range = ranges.get(ranges.partition_point(|range| range.last < sequence))?;
        (range.first <= sequence).then_some(range)
    }

    /// All acknowledgements above the cursor, including restored ones that were not reached yet.
    pub(crate) fn acked_ranges(&self) -> Vec<AckedRange> {
        let unread = self.window.last().map_or(self.next, |last| last + 1);
        let restored = self
            .acked_before
            .iter()
            .filter(|range| range.last >= unread);

        let mut ranges = self.window.acked_ranges();
        ranges.extend(restored.map(|range| AckedRange {
            first: range.first.max(unread),
            ..range.clone()
        }));
        ranges
    }

    /// Adds the current acknowledgements above the cursor to the progress. Returns whether there are any.
    pub(crate) fn save_acks(&mut self) -> bool {
        let mut ranges = self.acked_ranges();
        if ranges.len() > SAVED_RANGES_MAX {
            ranges.sort_by_key(|range| std::cmp::Reverse(range.last - range.first));
            ranges.truncate(SAVED_RANGES_MAX);
            ranges.sort_by_key(|range| range.first);
        }
        self.saved_acks = ranges.into();
        !self.saved_acks.is_empty()
    }

    pub(crate) fn progress(&self) -> QueueProgress {
        let passed = self
            .saved_acks
            .partition_point(|range| range.last < self.cursor());
        QueueProgress {
            cursor: self.cursor(),
            dispatched: self.dispatched,
            acked: self.saved_acks[passed..].to_vec(),
            ledger: self.persisted_ledger.clone(),
            below: self
                .cursors
                .iter()
                .map(|(id, cursor)| (*id, cursor.below))
                .collect(),
        }
    }
}
