//! One queue as the log knows it in memory: its place, its account, its window and its tail.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::counts::Counts;
use crate::fair_share::Pool;
use crate::ledger::{Ledger, Outcome};
use crate::notes::Progress;
use crate::options::QueueLimits;
use crate::record::Stored;
use crate::tail::Tail;
use crate::window::{AckedRange, DAMAGED, Known, Slot, Window};

/// How much of a stream a queue has behind it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StreamPlace {
    /// Below the cursor.
    pub(crate) below: Counts,
    /// Handed out.
    pub(crate) read: Counts,
}

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) name: Arc<str>,
    pub(crate) limits: QueueLimits,
    /// The pool whose share of the WAL it uses.
    pub(crate) pool: Option<Pool>,
    /// Whether its records are evicted first when space runs out.
    pub(crate) is_orphaned: bool,
    /// The queue with which it shares its budget.
    pub(crate) beside: Option<u32>,
    /// Whether somebody asked for it since the log was opened.
    pub(crate) opened: bool,
    /// Whether its reader is out.
    pub(crate) reader: bool,
    /// Rung when there is something new to read.
    pub(crate) wake: Arc<Notify>,
    /// Its streams.
    pub(crate) below: BTreeMap<u32, StreamPlace>,
    /// Everything of its own below was handed out.
    pub(crate) next: u64,
    /// Everything below was handed out before the last restart.
    pub(crate) handed_before: u64,
    /// Everything below was handed out, in this life or one before.
    pub(crate) handed: u64,
    /// No record from `next` on was accepted before.
    pub(crate) unread_ms: Option<u64>,
    /// Items handed out again since the log was opened.
    pub(crate) replayed: u64,
    /// Bytes delivered since the log was opened, as stored.
    pub(crate) delivered_bytes: u64,
    pub(crate) window: Window,
    /// Records that were acknowledged above the cursor before a clean restart, in order. They are
    /// acknowledged again when the reader reaches them, without being handed out.
    acked_before: Vec<AckedRange>,
    pub(crate) tail: Tail,
    /// Below the cursor, as it is persisted.
    pub(crate) kept: Ledger,
    /// The same, and what is settled above the cursor.
    pub(crate) live: Ledger,
}

impl QueueState {
    /// A queue that begins at `sequence`, with its tail on.
    pub(crate) fn new(name: &str, sequence: u64) -> Self {
        let mut tail = Tail::default();
        tail.turn_on(sequence);
        Self {
            name: name.into(),
            limits: QueueLimits::default(),
            pool: None,
            is_orphaned: false,
            beside: None,
            opened: false,
            reader: false,
            wake: Arc::default(),
            below: BTreeMap::new(),
            next: sequence,
            handed_before: 0,
            handed: 0,
            unread_ms: None,
            replayed: 0,
            delivered_bytes: 0,
            window: Window::default(),
            acked_before: Vec::new(),
            tail,
            kept: Ledger::default(),
            live: Ledger::default(),
        }
    }

    /// Takes up where the queue was left; its tail is off until a reader has caught up.
    pub(crate) fn restore(&mut self, progress: Progress) {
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
                *place = StreamPlace { below, read: below };
            }
        }
        self.tail.turn_off();
    }

    /// Everything below was handed out before the restart.
    pub(crate) fn was_handed(&mut self, sequence: u64) {
        self.handed_before = self.handed_before.max(sequence);
        self.handed = self.handed.max(sequence);
    }

    pub(crate) fn join(&mut self, stream: u32) {
        self.below.entry(stream).or_default();
    }

    /// Everything below is settled.
    pub(crate) fn cursor(&self) -> u64 {
        self.window.first().unwrap_or(self.next)
    }

    /// Whether a reader is still to have the record with this sequence.
    pub(crate) fn is_wanted(&self, sequence: u64) -> bool {
        sequence >= self.next && self.window.known(sequence) != Known::Done
    }

    /// Whether the next record is, or will be, in the tail.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.tail.from().is_some_and(|from| self.next >= from)
    }

    /// Goes back to the cursor, for a new reader: what is open is handed out once more.
    pub(crate) fn rewind(&mut self) -> usize {
        self.unread_ms = self.window.oldest_ms().or(self.unread_ms);
        self.next = self.cursor();
        for place in self.below.values_mut() {
            place.read = place.below;
        }
        self.tail.turn_off()
    }

    /// Moves behind a record; returns what is missing of its stream before it.
    pub(crate) fn read(&mut self, stored: &Stored, known: Known) -> Counts {
        let place = self.below.entry(stored.place.stream).or_default();
        let slot = Slot::new(stored, place.read);
        place.read = stored.total;
        self.next = stored.place.sequence + 1;
        self.unread_ms = Some(stored.accepted_ms);
        if known != Known::New {
            return Counts::default();
        }
        let lost = slot.lost;
        self.window.push(slot);
        lost
    }

    /// Gives up the end of a stream that cannot be read; gives what is missing there, if anything is.
    pub(crate) fn lose(&mut self, stream: u32, sequence: u64, total: Counts) -> Option<Counts> {
        let place = self.below.entry(stream).or_default();
        if place.read == total {
            return None;
        }
        let slot = Slot::missing(stream, sequence, place.read, total);
        place.read = total;
        let lost = slot.lost;
        if !self.window.insert(slot) {
            return None;
        }
        tracing::error!(
            queue = &*self.name,
            records = lost.records,
            items = lost.items,
            "the last records of a stream were written and cannot be read; they are counted as \
             dropped"
        );
        self.live.drop_items(DAMAGED, lost.items);
        self.window.settle(sequence, Outcome::Delivered);
        Some(lost)
    }

    /// Settles a record; gives the bytes the cursor passed, `None` when it was settled before.
    pub(crate) fn settle(&mut self, sequence: u64, outcome: Outcome<'_>) -> Option<u64> {
        let settled = self.window.settle(sequence, outcome)?;
        self.live.count(&settled);
        self.delivered_bytes += settled.bytes;
        Some(self.pass())
    }

    /// Moves the cursor behind what is settled; gives the bytes it passed. A reader that began anew at
    /// the cursor goes on behind it, too: what was settled before it began is nobody's any more.
    pub(crate) fn pass(&mut self) -> u64 {
        let mut bytes = 0;
        while let Some((slot, settled)) = self.window.pass() {
            self.kept.count(&settled);
            let place = self.below.entry(slot.stream).or_default();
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

    pub(crate) fn progress(&self) -> Progress {
        Progress {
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
