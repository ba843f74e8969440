//! Tracks which outgoing records are acknowledged, so that a crash does not send them again.
//!
//! The WAL persists only the position of a queue's oldest pending record. Outgoing records are
//! acknowledged within a second, between local ones that wait for a whole `decision_wait`.

use std::collections::BTreeSet;

use prost::Message;

/// All outgoing records up to `until` are acknowledged, except for the `pending` ones.
#[derive(Debug, Default)]
pub(super) struct OutgoingProgress {
    until: u64,
    pending: BTreeSet<u64>,
    has_changed: bool,
}

/// The form of [`OutgoingProgress`] in the journal.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredProgress {
    #[prost(uint64, tag = "1")]
    until: u64,
    /// The difference between each pending sequence number and the one before it.
    #[prost(uint64, repeated, tag = "2")]
    steps: Vec<u64>,
}

impl OutgoingProgress {
    pub(super) fn restore(stored: &StoredProgress) -> Self {
        let sequences = stored.steps.iter().scan(0_u64, |sequence, step| {
            *sequence = sequence.saturating_add(*step);
            Some(*sequence)
        });
        Self {
            until: stored.until,
            pending: sequences.collect(),
            has_changed: false,
        }
    }

    /// Registers the queue's next outgoing record. Returns false if an earlier run acknowledged it.
    pub(super) fn register(&mut self, position: wal::Position) -> bool {
        let sequence = position.sequence();
        if sequence > self.until {
            self.pending.insert(sequence);
        }
        self.pending.contains(&sequence)
    }

    /// Whether an earlier run has acknowledged an outgoing record.
    pub(super) fn is_acknowledged(&self, position: wal::Position) -> bool {
        position.sequence() <= self.until && !self.pending.contains(&position.sequence())
    }

    /// Records an acknowledgement. Those of other records are ignored.
    pub(super) fn acknowledge(&mut self, position: wal::Position) {
        if self.pending.remove(&position.sequence()) {
            self.until = self.until.max(position.sequence());
            self.has_changed = true;
        }
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns the progress to store, or `None` if the queue's own position covers all of it.
    pub(super) fn take_change(&mut self, first_pending: wal::Position) -> Option<StoredProgress> {
        self.has_changed = false;
        self.pending = self.pending.split_off(&first_pending.sequence());

        let mut previous = 0;
        let step = |sequence: &u64| sequence - std::mem::replace(&mut previous, *sequence);
        (self.until >= first_pending.sequence()).then(|| StoredProgress {
            until: self.until,
            steps: self.pending.range(..self.until).map(step).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(sequence: u64) -> wal::Position {
        wal::Position::from_sequence(sequence)
    }

    #[test]
    fn only_unacknowledged_records_are_pending_after_restarts() {
        let mut progress = OutgoingProgress::default();
        for sequence in [2, 4, 6, 8, 10] {
            assert!(progress.register(at(sequence)));
        }
        for sequence in [2, 8, 9] {
            progress.acknowledge(at(sequence));
        }

        // The second run ends before it has read all records.
        let mut progress = OutgoingProgress::restore(&progress.take_change(at(1)).unwrap());
        assert!(!progress.register(at(2)) && progress.register(at(4)));
        progress.acknowledge(at(4));

        let mut progress = OutgoingProgress::restore(&progress.take_change(at(1)).unwrap());
        let pending = [2, 4, 6, 8, 10].map(|sequence| progress.register(at(sequence)));
        assert_eq!(pending, [false, false, true, false, true]);
        assert_eq!(progress.take_change(at(9)), None);
    }
}
