//! Tracks the responses of a backend, to tell a failing backend from failing data.

use std::{
    collections::HashSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::decision::BackendState;

/// How long evidence of poison data or of a flaky backend is valid.
const MEMORY: Duration = Duration::from_secs(5 * 60);

/// Failures without a success in between, after which an outage is more likely than poison data.
const OUTAGE_FAILURES: u32 = 256;

/// A backend rejects everything once it has rejected items of this many records, or this many
/// items, without accepting anything in between.
const REJECTED_RECORDS_MAX: usize = 8;
const REJECTED_ITEMS_MAX: u64 = 256;

/// The recent behaviour of a backend towards one queue.
#[derive(Debug, Default)]
pub(crate) struct BackendHealth(Mutex<HealthState>);

#[derive(Debug, Default)]
struct HealthState {
    accepted: u64,
    completed: u64,
    poison_seen: Option<Instant>,
    flakiness_seen: Option<Instant>,
    has_reordered: bool,
    /// The records before this position waited through a failure, a pause or a restart.
    delayed_end: wal::Position,
    /// The records before this position waited through repeated failures.
    outage_end: wal::Position,
    /// Since the last accepted request: failures, and what was rejected for an unknown reason.
    failures: u32,
    rejected_records: HashSet<wal::Position>,
    rejected_items: u64,
    last_error: Option<String>,
}

impl BackendHealth {
    /// The number of requests that the backend has accepted.
    pub(crate) fn accepted(&self) -> u64 {
        self.lock().accepted
    }

    /// A counter that advances whenever the queue makes progress.
    pub(super) fn progress(&self) -> u64 {
        let state = self.lock();
        state.accepted + state.completed
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.lock().last_error.clone()
    }

    pub(super) fn state(&self) -> BackendState {
        let state = self.lock();
        let is_recent = |seen: Option<Instant>| seen.is_some_and(|seen| seen.elapsed() < MEMORY);
        BackendState {
            has_poison: is_recent(state.poison_seen) && state.failures < OUTAGE_FAILURES,
            is_flaky: is_recent(state.flakiness_seen),
            rejects_everything: state.rejected_records.len() >= REJECTED_RECORDS_MAX
                || state.rejected_items >= REJECTED_ITEMS_MAX,
        }
    }

    /// Records an accepted request. If the same items had failed before, they were not poison.
    pub(super) fn record_accepted(&self, had_failed: bool) {
        let mut state = self.lock();
        state.accepted += 1;
        (state.failures, state.rejected_items) = (0, 0);
        state.rejected_records.clear();
        state.last_error = None;
        if had_failed {
            (state.poison_seen, state.flakiness_seen) = (None, Some(Instant::now()));
        }
    }

    /// Records that a request left the queue, with whatever outcome.
    pub(super) fn record_completed(&self) {
        self.lock().completed += 1;
    }

    pub(super) fn record_failure(&self, message: &str) {
        let mut state = self.lock();
        state.failures = state.failures.saturating_add(1);
        state.last_error = Some(message.to_owned());
    }

    /// Records that items of a record were rejected for a reason that is not recognised.
    pub(super) fn record_rejected(&self, record: wal::Position, items: u64) {
        let mut state = self.lock();
        state.rejected_records.insert(record);
        state.rejected_items += items;
    }

    /// Records that the backend accepts other data than the data that is failing.
    pub(super) fn suspect_poison(&self) {
        self.lock().poison_seen = Some(Instant::now());
    }

    /// Records that the search for poison data let newer items overtake older ones.
    pub(super) fn record_reordering(&self) {
        self.lock().has_reordered = true;
    }

    /// Records that the records before this position are waiting for an outage to end.
    pub(super) fn record_outage(&self, end: wal::Position) {
        self.lock().outage_end = end;
    }

    /// Whether a retry that is rejected as out of order may never have been stored, because the
    /// search for poison data or, during an outage, another writer has overtaken it.
    pub(super) fn may_be_overtaken(&self, record: wal::Position) -> bool {
        let state = self.lock();
        state.has_reordered || record < state.outage_end
    }

    /// Records that the records before this position could not be sent when they arrived.
    pub(super) fn record_delay(&self, end: wal::Position) {
        self.lock().delayed_end = end;
    }

    /// Whether a record waited, which gives another writer time to send newer samples.
    pub(super) fn was_delayed(&self, record: wal::Position) -> bool {
        record < self.lock().delayed_end
    }

    /// Assumes an outage until a probe succeeds. Returns whether poison data was suspected.
    pub(super) fn assume_outage(&self) -> bool {
        let seen = self.lock().poison_seen.take();
        seen.is_some_and(|seen| seen.elapsed() < MEMORY)
    }

    fn lock(&self) -> MutexGuard<'_, HealthState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
