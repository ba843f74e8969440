//! Tracks the responses of a backend, to tell a failing backend from failing data.

use std::{collections::HashSet, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long evidence of a partial failure is valid.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// Failures without a success in between, after which an outage is more likely than failing data.
const OUTAGE_FAILURES: u32 = 64;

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
    /// Since the last accepted request: failures, and the items of each record that were rejected for
    /// an unknown reason.
    failures: u32,
    rejected: Vec<(wal::Position, u64)>,
    last_error: Option<String>,
}

/// Evidence that the backend accepts some data while it fails other data.
#[derive(Debug)]
struct PartialFailure {
    seen: Instant,
    /// The backend's count of accepted requests at that time.
    accepted: u64,
    /// The record of the probe that the backend accepted.
    probed_record: wal::Position,
    /// The origins whose older items the probe may have passed.
    passed_origins: HashSet<u64>,
}

impl HealthState {
    fn was_probed_after(&self, record: wal::Position) -> bool {
        let evidence = self.partial_failure.as_ref();
        evidence.is_some_and(|evidence| record <= evidence.probed_record)
    }

    fn is_partly_failing(&self, record: wal::Position) -> bool {
        self.partial_failure.as_ref().is_some_and(|evidence| {
            record <= evidence.probed_record
                || evidence.seen.elapsed() < EVIDENCE_LIFETIME && self.failures < OUTAGE_FAILURES
        })
    }

    /// Renews the evidence of a partial failure, if the backend has accepted data since.
    fn renew_evidence(&mut self) {
        if let Some(evidence) = &mut self.partial_failure
            && evidence.accepted < self.accepted
        {
            evidence.seen = Instant::now();
            evidence.accepted = self.accepted;
        }
    }
}

impl BackendHealth {
    /// The number of requests that the backend has accepted.
    pub(crate) fn accepted(&self) -> u64 {
        self.0.lock().accepted
    }

    /// A counter that advances whenever the queue makes progress.
    pub(crate) fn progress(&self) -> u64 {
        let state = self.0.lock();
        state.accepted + state.completed
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.0.lock().last_error.clone()
    }

    /// Whether the backend has rejected all recent data before this record, without a recognised
    /// reason.
    pub(crate) fn rejects_everything(&self, record: wal::Position) -> bool {
        let state = self.0.lock();
        let others = || state.rejected.iter().filter(|(other, _)| *other != record);
        let is_much = others().count() >= REJECTED_RECORDS_MAX
            || others().map(|(_, items)| items).sum::<u64>() >= REJECTED_ITEMS_MAX;
        is_much && !state.was_probed_after(record)
    }

    /// Whether other data is likely to succeed although this record fails.
    pub(crate) fn is_partly_failing(&self, record: wal::Position) -> bool {
        self.0.lock().is_partly_failing(record)
    }

    /// Whether the backend accepted a probe from this record or a later one.
    pub(crate) fn was_probed_after(&self, record: wal::Position) -> bool {
        self.0.lock().was_probed_after(record)
    }

    /// Whether the accepted probe may have passed older items of any of these origins.
    pub(crate) fn was_passed(&self, origins: &HashSet<u64>) -> bool {
        let state = self.0.lock();
        let evidence = state.partial_failure.as_ref();
        evidence.is_some_and(|evidence| !evidence.passed_origins.is_disjoint(origins))
    }

    /// The failures since the backend last accepted a request.
    pub(crate) fn failures(&self) -> u32 {
        self.0.lock().failures
    }

    /// Whether the search for failing data has found valid data recently enough to continue.
    pub(crate) fn may_continue_search(&self) -> bool {
        self.0.lock().failures < OUTAGE_FAILURES
    }

    /// Records an accepted request. If the same items had failed before, they were not the cause.
    pub(crate) fn record_accepted(&self, had_failed: bool) {
        let mut state = self.0.lock();
        state.accepted += 1;
        state.failures = 0;
        state.rejected.clear();
        state.last_error = None;
        if had_failed {
            state.partial_failure = None;
        }
    }

    /// Records that a request left the queue, with whatever outcome.
    pub(crate) fn record_completed(&self) {
        self.0.lock().completed += 1;
    }

    pub(crate) fn record_failure(&self, message: &str) {
        let mut state = self.0.lock();
        state.failures = state.failures.saturating_add(1);
        state.last_error = Some(message.to_owned());
    }

    /// Records that items of a record were rejected for a reason that is not recognised.
    pub(crate) fn record_rejected(&self, record: wal::Position, items: u64) {
        let mut state = self.0.lock();
        state.failures = state.failures.saturating_add(1);
        state.renew_evidence();
        let is_full = state.rejected.len() > REJECTED_RECORDS_MAX;
        match state
            .rejected
            .iter_mut()
            .find(|(other, _)| *other == record)
        {
            Some((_, rejected)) => *rejected += items,
            None if is_full => {}
            None => state.rejected.push((record, items)),
        }
    }

    /// Records that the backend accepted a probe while other data was failing.
    pub(super) fn record_probe(&self, probed_record: wal::Position, passed_origins: HashSet<u64>) {
        let mut state = self.0.lock();
        state.partial_failure = Some(PartialFailure {
            seen: Instant::now(),
            accepted: state.accepted,
            probed_record,
            passed_origins,
        });
    }

    pub(crate) fn record_parked(&self) {
        self.0.lock().renew_evidence();
    }

    /// Records that the records before this position are waiting for an outage to end.
    pub(crate) fn record_outage(&self, end: wal::Position) {
        self.0.lock().outage_end = end;
    }

    pub(crate) fn waited_through_outage(&self, record: wal::Position) -> bool {
        record < self.0.lock().outage_end
    }

    /// Records that the records before this position could not be sent when they arrived.
    pub(crate) fn record_delay(&self, end: wal::Position) {
        self.0.lock().delayed_end = end;
    }

    /// Whether a record is part of a backlog.
    pub(crate) fn was_delayed(&self, record: wal::Position) -> bool {
        record < self.0.lock().delayed_end
    }

    /// Assumes an outage until a probe succeeds.
    pub(crate) fn assume_outage(&self) {
        self.0.lock().partial_failure = None;
    }
}
