//! Tracks the responses of a backend, to tell a failing backend from failing data.

use std::{collections::HashSet, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long evidence of a partial failure is valid.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// Failures without a success in between, after which an outage is more likely than failing data.
const OUTAGE_FAILURES: u32 = 128;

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
    partial_failure: Option<PartialFailure>,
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

/// Evidence that the backend accepts some data while it fails other data.
#[derive(Debug)]
struct PartialFailure {
    seen: Instant,
    /// The backend's count of accepted requests at that time.
    accepted: u64,
    /// The request and the origin of the probe that the backend accepted.
    probed_request: wal::Position,
    probed_origin: u64,
}

impl BackendHealth {
    /// The number of requests that the backend has accepted.
    pub(crate) fn accepted(&self) -> u64 {
        self.0.lock().accepted
    }

    /// A counter that advances whenever the queue makes progress.
    pub(super) fn progress(&self) -> u64 {
        let state = self.0.lock();
        state.accepted + state.completed
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.0.lock().last_error.clone()
    }

    /// Whether the backend has rejected all recent data without a recognised reason.
    pub(super) fn rejects_everything(&self) -> bool {
        let state = self.0.lock();
        state.rejected_records.len() >= REJECTED_RECORDS_MAX
            || state.rejected_items >= REJECTED_ITEMS_MAX
    }

    /// Whether other data is likely to succeed although this request fails.
    pub(super) fn is_partly_failing(&self, request: wal::Position) -> bool {
        let state = self.0.lock();
        state.partial_failure.as_ref().is_some_and(|evidence| {
            request <= evidence.probed_request
                || evidence.seen.elapsed() < EVIDENCE_LIFETIME && state.failures < OUTAGE_FAILURES
        })
    }

    /// The origin of the probe that the backend accepted.
    pub(super) fn probed_origin(&self) -> Option<u64> {
        Some(self.0.lock().partial_failure.as_ref()?.probed_origin)
    }

    /// Records an accepted request. If the same items had failed before, they were not the cause.
    pub(super) fn record_accepted(&self, had_failed: bool) {
        let mut state = self.0.lock();
        state.accepted += 1;
        state.failures = 0;
        state.rejected_items = 0;
        state.rejected_records.clear();
        state.last_error = None;
        if had_failed {
            state.partial_failure = None;
        }
    }

    /// Records that a request left the queue, with whatever outcome.
    pub(super) fn record_completed(&self) {
        self.0.lock().completed += 1;
    }

    pub(super) fn record_failure(&self, message: &str) {
        let mut state = self.0.lock();
        state.failures = state.failures.saturating_add(1);
        state.last_error = Some(message.to_owned());
    }

    /// Records that items of a record were rejected for a reason that is not recognised.
    pub(super) fn record_rejected(&self, record: wal::Position, items: u64) {
        let mut state = self.0.lock();
        state.rejected_records.insert(record);
        state.rejected_items += items;
    }

    /// Records that the backend accepted a probe while other data was failing.
    pub(super) fn record_probe(&self, probed_request: wal::Position, probed_origin: u64) {
        self.record_accepted(false);
        let mut state = self.0.lock();
        state.partial_failure = Some(PartialFailure {
            seen: Instant::now(),
            accepted: state.accepted,
            probed_request,
            probed_origin,
        });
    }

    /// Renews the evidence of a partial failure, if the backend has accepted data since.
    pub(super) fn record_parked(&self) {
        let state = &mut *self.0.lock();
        if let Some(evidence) = &mut state.partial_failure
            && evidence.accepted < state.accepted
        {
            evidence.seen = Instant::now();
            evidence.accepted = state.accepted;
        }
    }

    /// Records that the records before this position are waiting for an outage to end.
    pub(super) fn record_outage(&self, end: wal::Position) {
        self.0.lock().outage_end = end;
    }

    /// Whether a retry that is rejected as out of order may never have been stored, because another
    /// writer has overtaken it during an outage.
    pub(super) fn may_be_overtaken(&self, record: wal::Position) -> bool {
        record < self.0.lock().outage_end
    }

    /// Records that the records before this position could not be sent when they arrived.
    pub(super) fn record_delay(&self, end: wal::Position) {
        self.0.lock().delayed_end = end;
    }

    /// Whether a record waited, which gives another writer time to send newer samples.
    pub(super) fn was_delayed(&self, record: wal::Position) -> bool {
        record < self.0.lock().delayed_end
    }

    /// Assumes an outage until a probe succeeds.
    pub(super) fn assume_outage(&self) {
        self.0.lock().partial_failure = None;
    }
}
