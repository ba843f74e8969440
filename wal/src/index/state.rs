//! The in-memory state of one queue: its position, ledger, window and tail.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::format::metadata::QueueProgress;
use crate::format::record::StoredRecord;
use crate::index::counts::Counts;
use crate::index::cursors::{StreamCursor, StreamCursors};
use crate::index::ledger::{Outcome, QueueLedger};
use crate::index::pool::Pool;
use crate::index::tail::TailCache;
use crate::index::window::{AckWindow, AckedRange, CORRUPT_REASON, SequenceStatus, WindowSlot};
use crate::options::QueueLimits;

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) name: Arc<str>,
    pub(crate) limits: QueueLimits,
    /// The pool whose share of the WAL it uses.
    pub(crate) pool: Option<Pool>,
    /// The pool whose free share it uses, if it is expendable.
    pub(crate) expendable_in: Option<Pool>,
    /// Its share of its pool, relative to the other queues. At least 1.
    pub(crate) weight: u32,
    /// Whether its records are evicted first when space runs out.
    pub(crate) is_orphaned: bool,
    /// The queue with which it shares its budget.
    pub(crate) beside: Option<u32>,
    /// Whether it was opened since the WAL was opened.
    pub(crate) opened: bool,
    /// Whether it has a reader.
    pub(crate) reader: bool,
    /// Notified when there are new records.
    pub(crate) wake: Arc<Notify>,
    /// Its position in each of its streams.
    pub(crate) below: StreamCursors,
    /// All of its records below this were dispatched.
    pub(crate) next: u64,
    /// All records below this were dispatched before the last restart.
    pub(crate) handed_before: u64,
    /// All records below this were dispatched, in this run or an earlier one.
    pub(crate) handed: u64,
    /// A lower bound on the acceptance time of the records from `next` on.
    pub(crate) unread_ms: Option<u64>,
    /// Items dispatched more than once since the WAL was opened.
    pub(crate) replayed: u64,
    /// Stored bytes delivered since the WAL was opened.
    pub(crate) delivered_bytes: u64,
    pub(crate) window: AckWindow,
    /// Records that were acknowledged above the cursor before a clean restart, in order. They are
    /// acknowledged again when the reader reaches them, without being dispatched.
    acked_before: Vec<AckedRange>,
    pub(crate) tail: TailCache,
    /// The persisted ledger, which covers the records below the cursor.
    pub(crate) kept: QueueLedger,
    /// `kept` plus the acknowledgements above the cursor.
    pub(crate) live: QueueLedger,
}

impl QueueState {
    /// Creates a queue that starts at `sequence`, with its tail enabled.
    pub(crate) fn new(name: &str, sequence: u64) -> Self {
        let mut tail = TailCache::default();
        tail.turn_on(sequence);
        Self {
            name: name.into(),
            limits: QueueLimits::default(),
            pool: None,
            expendable_in: None,
            weight: 1,
            is_orphaned: false,
            beside: None,
            opened: false,
            reader: false,
            wake: Arc::default(),
            below: StreamCursors::default(),
            next: sequence,
            handed_before: 0,
            handed: 0,
            unread_ms: None,
            replayed: 0,
            delivered_bytes: 0,
            window: AckWindow::default(),
            acked_before: Vec::new(),
            tail,
            kept: QueueLedger::default(),
            live: QueueLedger::default(),
        }
    }

    /// Restores a persisted position. The tail is disabled until a reader catches up.
    pub(crate) fn restore(&mut self, progress: QueueProgress) {
        // Sequences beyond the end of the WAL were lost to corruption and may be assigned again.
        let end = self.next;
        self.acked_before = progress.acked;
        self.acked_before.retain(|range| range.last < end);
        self.next = progress.cursor;
        self.was_handed(progress.handed);
        self.live = progress.ledger.clone();
        self.kept = progress.ledger;
        for (stream, below) in progress.below {
            if let Some(place) = self.below.get_mut(&stream) {
                *place = StreamCursor { below, read: below };
            }
        }
        self.tail.turn_off();
    }

    /// Records that everything below `sequence` was dispatched before the restart.
    pub(crate) fn was_handed(&mut self, sequence: u64) {
        self.handed_before = self.handed_before.max(sequence);
        self.handed = self.handed.max(sequence);
    }

    pub(crate) fn join(&mut self, stream: u32) {
        self.below.get_or_insert(stream);
    }

    /// All records below this are acknowledged.
    pub(crate) fn cursor(&self) -> u64 {
        self.window.first().unwrap_or(self.next)
    }

    /// Whether the record with this sequence still has to be dispatched.
    pub(crate) fn is_wanted(&self, sequence: u64) -> bool {
        sequence >= self.next && self.window.known(sequence) != SequenceStatus::Done
    }

    /// Whether the next record is, or will be, in the tail.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.tail.from().is_some_and(|from| self.next >= from)
    }

    /// Rewinds to the cursor for a new reader, so that unacknowledged records are dispatched again.
    pub(crate) fn rewind(&mut self) -> usize {
        self.unread_ms = self.window.oldest_ms().or(self.unread_ms);
        self.next = self.cursor();
        for (_, place) in self.below.iter_mut() {
            place.read = place.below;
        }
        self.tail.turn_off()
    }

    /// Frees the buffers of a queue that has no pending records and no reader, and returns the
    /// memory that the tail held. The tail stays enabled, so that the next reader need not read
    /// from disk.
    pub(crate) fn release_buffers(&mut self) -> usize {
        self.window.shrink_to_fit();
        let freed = self.tail.turn_off();
        self.tail.turn_on(self.next);
        freed
    }

    /// Advances past a record, and returns what is missing from its stream before it.
    pub(crate) fn read(&mut self, stored: &StoredRecord, known: SequenceStatus) -> Counts {
        let place = self.below.get_or_insert(stored.place.stream);
        let slot = WindowSlot::new(stored, place.read);
        place.read = stored.total;
        self.next = stored.place.sequence + 1;
        self.unread_ms = Some(stored.accepted_ms);
        if known != SequenceStatus::New {
            return Counts::default();
        }
        let lost = slot.lost;
        self.window.push(slot);
        lost
    }

    /// Drops the unreadable end of a stream, and returns what was lost, if anything.
    pub(crate) fn lose(&mut self, stream: u32, sequence: u64, total: Counts) -> Option<Counts> {
        let place = self.below.get_or_insert(stream);
        if place.read == total {
            return None;
        }
        let slot = WindowSlot::missing(stream, sequence, place.read, total);
        place.read = total;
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
        self.live.drop_items(CORRUPT_REASON, lost.items);
        self.window.ack(sequence, Outcome::Delivered);
        Some(lost)
    }

    /// Acknowledges a record. Returns the bytes that the cursor passed, or `None` if it was already
    /// acknowledged.
    pub(crate) fn ack(&mut self, sequence: u64, outcome: Outcome<'_>) -> Option<u64> {
        let settled = self.window.ack(sequence, outcome)?;
        self.live.count(&settled);
        self.delivered_bytes += settled.bytes;
        Some(self.pass())
    }

    /// Advances the cursor past acknowledged records, and returns their bytes. A reader that was
    /// rewound to the cursor advances too, so that it does not dispatch them again.
    pub(crate) fn pass(&mut self) -> u64 {
        let mut bytes = 0;
        while let Some((slot, settled)) = self.window.pass() {
            self.kept.count(&settled);
            let place = self.below.get_or_insert(slot.stream);
            place.below = slot.total;
            if self.next <= slot.sequence {
                self.next = slot.sequence + 1;
                place.read = slot.total;
            }
            bytes += slot.counts.bytes;
        }
        bytes
    }

    /// The outcome with which a record was acknowledged before a clean restart, if it was.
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

    pub(crate) fn progress(&self) -> QueueProgress {
        QueueProgress {
            cursor: self.cursor(),
            handed: self.handed,
            acked: Vec::new(),
            ledger: self.kept.clone(),
            below: self
                .below
                .iter()
                .map(|(id, place)| (*id, place.below))
                .collect(),
        }
    }
}
