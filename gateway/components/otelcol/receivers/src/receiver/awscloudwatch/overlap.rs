//! Finds events that arrive after the checkpoint has passed their timestamp.
//!
//! Each poll reads some time before the checkpoint again, and skips the events whose IDs it knows.
//! The IDs are not stored. After a restart, an ingestion time separates old events from late ones.

use std::collections::BTreeSet;

use protos::StateCharge;
use xxhash_rust::xxh3::xxh3_64;

use super::api::LogEvent;

/// Limits the memory of a selection, and the events that each poll reads again.
const EVENTS_MAX: usize = 20_000;

/// The memory of a forwarded event, in a B-tree whose nodes are half full.
const EVENT_BYTES: usize = 40;

/// The recently forwarded events of a selection. All times are Unix milliseconds.
pub(super) struct PollOverlap {
    /// The timestamp and the hashed ID of each forwarded event from `start` on.
    forwarded: BTreeSet<(u64, u64)>,
    pub(super) start: u64,
    /// The stored ingestion time, until a whole poll has restored the IDs.
    restored_ingestion: Option<u64>,
    pub(super) newest_ingestion: u64,
    /// Whether the last poll failed, which the additional requests can cause through a rate limit.
    pub(super) is_interrupted: bool,
    charge: StateCharge,
}

impl PollOverlap {
    /// Without a stored ingestion time, which is 0, all events before the checkpoint are old.
    pub(super) fn restore(start: u64, ingestion: u64, charge: StateCharge) -> Self {
        Self {
            forwarded: BTreeSet::new(),
            start,
            restored_ingestion: Some(if ingestion == 0 { u64::MAX } else { ingestion }),
            newest_ingestion: ingestion.max(1),
            is_interrupted: false,
            charge,
        }
    }

    /// Records an event, and returns whether it must be forwarded.
    pub(super) fn admit_event(&mut self, event: &LogEvent, follows_checkpoint: bool) -> bool {
        self.newest_ingestion = self.newest_ingestion.max(event.ingestion_time);
        if event.timestamp < self.start {
            return follows_checkpoint;
        }

        let is_unknown = self
            .forwarded
            .insert((event.timestamp, xxh3_64(event.event_id.as_bytes())));
        let may_be_late = self
            .restored_ingestion
            .is_none_or(|time| event.ingestion_time > time);
        is_unknown && (follows_checkpoint || may_be_late)
    }

    /// Evicts the oldest events above the limit, or half of them if memory is short. Returns whether
    /// this shortens the overlap to start after `wanted_start`.
    pub(super) fn evict_surplus(&mut self, wanted_start: u64) -> bool {
        let mut is_shortened = false;
        let mut kept = self.forwarded.len().min(EVENTS_MAX);
        if !self.charge.resize(kept * EVENT_BYTES) {
            kept /= 2;
            self.charge.set(kept * EVENT_BYTES);
        }
        while self.forwarded.len() > kept
            && let Some((timestamp, _)) = self.forwarded.pop_first()
        {
            self.start = timestamp + 1;
            is_shortened = self.start > wanted_start;
        }

        is_shortened
    }

    /// Moves the start after a poll that has read the whole overlap.
    pub(super) fn advance_to(&mut self, start: u64) {
        self.start = self.start.max(start);
        self.forwarded = self.forwarded.split_off(&(self.start, 0));
        self.charge.set(self.forwarded.len() * EVENT_BYTES);
        self.restored_ingestion = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_event(timestamp: u64, ingestion_time: u64) -> LogEvent {
        LogEvent {
            event_id: ingestion_time.to_string(),
            log_stream_name: String::new(),
            message: String::new(),
            timestamp,
            ingestion_time,
        }
    }

    #[test]
    fn late_events_are_forwarded_once() {
        for (stored_ingestion, is_late) in [(0, false), (20, false), (19, true)] {
            let mut overlap = PollOverlap::restore(0, stored_ingestion, StateCharge::default());
            assert_eq!(overlap.admit_event(&log_event(5, 20), false), is_late);
            overlap.advance_to(5);

            assert!(!overlap.admit_event(&log_event(5, 20), false));
            assert!(overlap.admit_event(&log_event(5, 10), false));
            assert!(!overlap.admit_event(&log_event(5, 10), true));
        }
    }

    #[test]
    fn evicted_events_are_not_repeated() {
        let mut overlap = PollOverlap::restore(0, 1, StateCharge::default());
        for timestamp in 0..=EVENTS_MAX as u64 {
            assert!(overlap.admit_event(&log_event(timestamp, 2), true));
        }

        assert!(overlap.evict_surplus(0));
        assert!(!overlap.admit_event(&log_event(0, 2), false));
    }
}
