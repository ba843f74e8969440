//! A queue's dispatched records that its cursor has not passed, in order.
//!
//! A destination may acknowledge them in any order, and the cursor stays before the first that is
//! unacknowledged. Acknowledgements above the cursor are persisted at a clean shutdown and on
//! request, as [`AckedRange`]s. After a crash the other records are delivered again.

use std::collections::VecDeque;

use crate::clock::RecordTime;
use crate::format::record::StoredRecord;
use crate::index::counts::Counts;
use crate::index::ledger::{Dropped, Outcome};

/// The drop reason for items that were written but cannot be read.
pub(crate) const CORRUPT_REASON: &str = "damaged";

/// One dispatched record, or a range of unreadable records.
#[derive(Debug)]
pub(crate) struct WindowSlot {
    pub(crate) sequence: u64,
    pub(crate) stream: u32,
    pub(crate) accepted_ms: u64,
    /// The size of this record; zero for an unreadable range.
    pub(crate) counts: Counts,
    /// The records missing from the stream before this one.
    pub(crate) lost: Counts,
    /// The stream's totals up to and including this record.
    pub(crate) total: Counts,
    outcome: Option<SlotOutcome>,
}

/// The outcome of a slot, in items.
#[derive(Clone, Debug)]
pub(crate) struct SlotOutcome {
    pub(crate) delivered: u64,
    pub(crate) dropped: Dropped,
    /// Unreadable items, which the outcome does not cover.
    pub(crate) lost: u64,
    /// The stored size of the delivered items.
    pub(crate) bytes: u64,
}

/// Consecutive records of a queue above its cursor, all acknowledged with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AckedRange {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The items of each record that were not delivered.
    pub(crate) dropped: Dropped,
}

/// The status of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SequenceStatus {
    /// Not dispatched yet.
    New,
    /// Dispatched and not acknowledged.
    Open,
    /// Acknowledged, or below the cursor.
    Done,
}

#[derive(Debug, Default)]
pub(crate) struct AckWindow {
    slots: VecDeque<WindowSlot>,
    /// The totals acknowledged above the cursor.
    above: Counts,
}

impl WindowSlot {
    /// A slot for a record. `read` is the stream's totals up to the previous record that was read.
    pub(crate) fn new(stored: &StoredRecord, read: Counts) -> Self {
        Self {
            sequence: stored.key.sequence,
            stream: stored.key.stream,
            accepted_ms: stored.accepted_ms,
            counts: stored.counts,
            lost: stored.before() - read,
            total: stored.total,
            outcome: None,
        }
    }

    /// A slot for the unreadable end of a stream, after `read`.
    pub(crate) fn missing(stream: u32, sequence: u64, read: Counts, total: Counts) -> Self {
        Self {
            sequence,
            stream,
            accepted_ms: 0,
            counts: Counts::default(),
            lost: total - read,
            total,
            outcome: None,
        }
    }
}

impl AckWindow {
    pub(crate) fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
    }

    /// The first unacknowledged sequence, if any is dispatched.
    pub(crate) fn first(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.sequence)
    }

    /// The last dispatched sequence above the cursor.
    pub(crate) fn last(&self) -> Option<u64> {
        self.slots.back().map(|slot| slot.sequence)
    }

    /// The acceptance time of the first unacknowledged record.
    pub(crate) fn oldest(&self) -> Option<RecordTime> {
        self.slots.front().map(|slot| RecordTime {
            sequence: slot.sequence,
            wall_ms: slot.accepted_ms,
        })
    }

    pub(crate) fn above(&self) -> Counts {
        self.above
    }

    /// Inserts a slot in order. Returns false if it already exists.
    pub(crate) fn insert(&mut self, slot: WindowSlot) -> bool {
        let position = self.find(slot.sequence);
        if let Err(index) = position {
            self.slots.insert(index, slot);
        }
        position.is_err()
    }

    /// Appends a slot, which must have the highest sequence.
    pub(crate) fn push(&mut self, slot: WindowSlot) {
        self.slots.push_back(slot);
    }

    pub(crate) fn status(&self, sequence: u64) -> SequenceStatus {
        match self.find(sequence) {
            Ok(index) if self.slots[index].outcome.is_none() => SequenceStatus::Open,
            Ok(_) => SequenceStatus::Done,
            Err(index) if index == self.slots.len() => SequenceStatus::New,
            Err(_) => SequenceStatus::Done,
        }
    }

    /// The stream of a record that is dispatched and not acknowledged.
    pub(crate) fn pending_stream(&self, sequence: u64) -> Option<u32> {
        let slot = &self.slots[self.find(sequence).ok()?];
        slot.outcome.is_none().then_some(slot.stream)
    }

    /// Acknowledges a slot. Returns `None` if it does not exist or was already acknowledged.
    pub(crate) fn ack(&mut self, sequence: u64, outcome: Outcome<'_>) -> Option<SlotOutcome> {
        let index = self.find(sequence).ok()?;
        let slot = &mut self.slots[index];
        if slot.outcome.is_some() {
            return None;
        }

        let (delivered, dropped) = outcome.split(slot.counts.items);
        let bytes = if dropped.is_empty() {
            slot.counts.bytes
        } else {
            // Assume that all items of a record have the same size.
            let delivered_fraction = delivered as f64 / slot.counts.items.max(1) as f64;
            (slot.counts.bytes as f64 * delivered_fraction) as u64
        };

        let slot_outcome = SlotOutcome {
            delivered,
            dropped,
            lost: slot.lost.items,
            bytes,
        };
        slot.outcome = Some(slot_outcome.clone());
        self.above += slot.counts + slot.lost;
        Some(slot_outcome)
    }

    /// Removes the first slot if it is acknowledged.
    pub(crate) fn pop_acked(&mut self) -> Option<(WindowSlot, SlotOutcome)> {
        let slot_outcome = self.slots.front_mut()?.outcome.take()?;
        let slot = self.slots.pop_front()?;
        self.above -= slot.counts + slot.lost;
        Some((slot, slot_outcome))
    }

    /// The acknowledged records above the cursor, in order.
    pub(crate) fn acked_ranges(&self) -> Vec<AckedRange> {
        let mut ranges: Vec<AckedRange> = Vec::new();
        let mut is_adjacent = false;
        for slot in &self.slots {
            match (&slot.outcome, ranges.last_mut()) {
                (None, _) => {}
                (Some(slot_outcome), Some(range))
                    if is_adjacent && range.dropped == slot_outcome.dropped =>
                {
                    range.last = slot.sequence;
                }
                (Some(slot_outcome), _) => ranges.push(AckedRange {
                    first: slot.sequence,
                    last: slot.sequence,
                    dropped: slot_outcome.dropped.clone(),
                }),
            }
            is_adjacent = slot.outcome.is_some();
        }
        ranges
    }

    fn find(&self, sequence: u64) -> Result<usize, usize> {
        self.slots
            .binary_search_by_key(&sequence, |slot| slot.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(sequence: u64) -> WindowSlot {
        let counts = Counts {
            records: 1,
            items: 10,
            bytes: 100,
        };
        let mut slot = WindowSlot::missing(1, sequence, Counts::default(), Counts::default());
        slot.counts = counts;
        slot
    }

    #[test]
    fn cursor_waits_for_the_first_unacknowledged_slot() {
        let mut window = AckWindow::default();
        for sequence in [3, 5, 9] {
            window.push(slot(sequence));
        }
        assert_eq!(window.ack(5, Outcome::Delivered).unwrap().delivered, 10);
        assert!(window.ack(5, Outcome::Delivered).is_none(), "only once");
        assert!(
            window.ack(4, Outcome::Delivered).is_none(),
            "not in this queue"
        );
        assert!(window.pop_acked().is_none());
        assert_eq!((window.first(), window.above().items), (Some(3), 10));

        assert_eq!(
            window
                .ack(3, Outcome::Dropped { reason: "r" })
                .unwrap()
                .dropped,
            [("r".into(), 10)]
        );
        assert_eq!(window.pop_acked().map(|(slot, _)| slot.sequence), Some(3));
        assert_eq!(window.pop_acked().map(|(slot, _)| slot.sequence), Some(5));
        assert!(window.pop_acked().is_none());
        assert_eq!(
            (window.first(), window.above()),
            (Some(9), Counts::default())
        );
    }

    #[test]
    fn status_of_dispatched_records() {
        let mut window = AckWindow::default();
        window.push(slot(3));
        window.push(slot(7));
        window.ack(7, Outcome::Delivered);
        for (sequence, expected) in [
            (2, SequenceStatus::Done),
            (3, SequenceStatus::Open),
            (5, SequenceStatus::Done),
            (7, SequenceStatus::Done),
            (8, SequenceStatus::New),
        ] {
            assert_eq!(window.status(sequence), expected, "{sequence}");
            let is_open = expected == SequenceStatus::Open;
            assert_eq!(
                window.pending_stream(sequence).is_some(),
                is_open,
                "{sequence}"
            );
        }
    }
}
