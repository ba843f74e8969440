//! What a consumer keeps between attempts: the requests to retry, and the state of its failures.

use std::collections::{BTreeMap, HashSet};

use tokio::time::Instant;

use super::{policy::FailurePolicy, retryable::RetryableFailure};
use crate::delivery::{
    consumer::{
        QueueConsumer,
        attempt::{progress::RequestProgress, sub_request::SendState},
        pacing::burst::SmallBurst,
    },
    parking::patience::ConsecutiveFailures,
    settings::RetryPolicy,
};

#[derive(Debug)]
pub(crate) struct RetryState {
    /// The requests to retry with unchanged bounds, by their first record.
    saved: BTreeMap<wal::Position, RequestProgress>,
    /// An earlier consumer may have delivered the records before this position.
    inherited: wal::Position,
    /// No request from this position on has reached the backend.
    reached: wal::Position,
    pub(crate) policy: FailurePolicy,
    pub(crate) small_burst: SmallBurst,
    /// The deliveries of the parked queues when passing requests last showed that some data fails.
    pub(super) parked_deliveries: Option<u64>,
    /// The origins of the last request that passed a failed one, in an unordered format.
    pub(super) passed_origins: HashSet<u64>,
    /// Whether the ledger lists the queue as failing.
    pub(super) is_reported: bool,
    /// When the failure of a single request was last logged.
    pub(super) logged_at: Option<Instant>,
}

impl RetryState {
    pub(crate) fn new(consumer: &QueueConsumer) -> Self {
        let handed_out = consumer.queue.handed_out();
        Self {
            saved: BTreeMap::new(),
            inherited: handed_out,
            reached: handed_out,
            policy: FailurePolicy::new(consumer.retry.clone(), consumer.slot.location.is_parked()),
            small_burst: SmallBurst::default(),
            parked_deliveries: None,
            passed_origins: HashSet::new(),
            is_reported: false,
            logged_at: None,
        }
    }

    /// Saves the progress of the request that starts at this record, for its retry.
    pub(crate) fn save(&mut self, first: wal::Position, progress: RequestProgress) {
        self.saved.insert(first, progress);
    }

    /// The saved progress of the request that starts at this record.
    pub(crate) fn saved(&self, first: wal::Position) -> Option<&RequestProgress> {
        self.saved.get(&first)
    }

    /// The number of requests that wait for a retry.
    pub(crate) fn saved_requests(&self) -> usize {
        self.saved
            .values()
            .filter(|progress| !progress.is_deferred)
            .count()
    }

    /// Whether the backend has requested the delay of a retry.
    pub(crate) fn has_requested_delay(&self) -> bool {
        let mut saved = self.saved.values();
        saved.any(|progress| progress.failures.has_requested_delay())
    }

    /// The timestamp that must be within reach before all deferred requests can continue.
    pub(crate) fn held_from(&self) -> Option<i64> {
        let deferred = self.saved.values().filter(|progress| progress.is_deferred);
        deferred.filter_map(|progress| progress.held_from).max()
    }

    pub(crate) fn forget(&mut self, first: wal::Position) {
        self.saved.remove(&first);
    }

    /// Forgets the requests that were evicted.
    pub(crate) fn retain_pending(&mut self, queue: &wal::Queue) {
        self.saved.retain(|first, _| queue.is_pending(*first));
    }

    /// When the retry of the request that starts at this record is due.
    pub(crate) fn retry_at(&self, first: wal::Position) -> Option<Instant> {
        self.saved(first)?.failures.retry_at()
    }

    /// Makes all retries due, at the start of a drain.
    pub(crate) fn cancel_delays(&mut self) {
        self.policy.end_pause();
        for progress in self.saved.values_mut() {
            progress.failures.cancel_delay();
        }
    }

    /// Records the success of the request with this number. If it is the first to pass some failure,
    /// returns whether any data is at fault.
    pub(super) fn record_passed(&mut self, number: u64) -> Option<bool> {
        self.saved
            .values_mut()
            .filter_map(|progress| progress.failures.record_success(number))
            .max()
    }

    /// The number of records in the failed requests that others have passed.
    pub(super) fn passed_records(&self) -> u64 {
        let passed = self
            .saved
            .values()
            .filter(|progress| progress.failures.was_passed());
        passed.map(|progress| progress.records.len() as u64).sum()
    }

    /// Returns the last of those records. Each success counts against them only once.
    pub(super) fn take_last_passed(&mut self) -> wal::Position {
        let mut last = None;
        for progress in self.saved.values_mut() {
            if progress.failures.take_passed() {
                last = last.max(progress.records.last().copied());
            }
        }
        last.unwrap_or_default()
    }

    /// The state of a request that starts at this record and has no saved progress.
    pub(crate) fn initial_state(&self, first: wal::Position) -> SendState {
        if first < self.inherited {
            SendState::MaybeStored
        } else {
            SendState::Unsent
        }
    }

    /// Records that the backend may hold records up to and including this one.
    pub(crate) fn record_reached(&mut self, last: wal::Position) {
        let end = wal::Position::from_sequence(last.sequence() + 1);
        self.reached = self.reached.max(end);
    }

    /// The first record of the saved request that includes this record.
    pub(crate) fn request_start(&self, record: wal::Position) -> Option<wal::Position> {
        let mut earlier = self.saved.range(..=record);
        let including =
            earlier.rfind(|(_, progress)| progress.records.binary_search(&record).is_ok());
        including.map(|(first, _)| *first)
    }

    /// The position from which on no request has reached the backend.
    pub(crate) fn reached(&self) -> wal::Position {
        self.reached
    }

    /// The consecutive backoffs of the whole queue, and the time since its requests began to fail.
    pub(crate) fn failing(&self) -> ConsecutiveFailures {
        self.policy.outage(Instant::now())
    }

    /// Ends the backoffs of single requests, because that of the whole queue replaces them.
    pub(super) fn end_request_backoffs(&mut self, failure: &RetryableFailure) {
        self.parked_deliveries = None;
        for progress in self.saved.values_mut() {
            progress.failures.end_backoff();
        }
        if failure.cause.needs_operator() {
            self.restart_deadlines();
        }
    }

    /// Records that an operator has resumed delivery.
    pub(crate) fn resumed(&mut self) {
        self.policy.resumed();
        self.restart_deadlines();
    }

    /// Time spent waiting for an operator does not count towards `max_elapsed_time`.
    fn restart_deadlines(&mut self) {
        for progress in self.saved.values_mut() {
            progress.since = None;
        }
    }

    /// Removes the requests that the retry settings give up on, each with the reason.
    pub(super) fn take_expired(
        &mut self,
        retry: &RetryPolicy,
    ) -> Vec<(RequestProgress, &'static str)> {
        let reason = |(first, progress): (&wal::Position, &RequestProgress)| {
            Some((*first, retry.gives_up(progress.since)?))
        };
        let expired: Vec<_> = self.saved.iter().filter_map(reason).collect();
        expired
            .into_iter()
            .filter_map(|(first, reason)| Some((self.saved.remove(&first)?, reason)))
            .collect()
    }
}
