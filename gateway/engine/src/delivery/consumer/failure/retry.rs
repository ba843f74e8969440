//! What a consumer keeps between attempts: the requests to retry, and the backoff.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use transport::backoff::Backoff;

use super::streak::FailureStreak;
use crate::{
    batch::Signal,
    delivery::{
        RetryCause,
        consumer::{
            attempt::{progress::RequestProgress, sub_request::SendState},
            pacing::concurrency::AdaptiveConcurrency,
            random_jitter,
        },
        settings::RetryPolicy,
    },
};

/// The first and the longest backoff while the backend rejects the credentials or the path. An
/// operator who fixes them should see the effect within a minute.
const PAUSED_BACKOFF_MIN: Duration = Duration::from_secs(1);
const PAUSED_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The longest backoff while something is missing locally. Those retries never reach the backend.
const UNREADY_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The longest backoff while the process drains its queues for shutdown.
const DRAIN_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The first backoff after a rate limit without a requested delay. The limit refills continuously, and
/// its capacity is lost while the burst is full.
const RATE_LIMIT_BACKOFF_MIN: Duration = Duration::from_millis(200);

/// The shortest backoff, whatever the backend or the configuration specifies.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The jitter added to `Retry-After`, because the backend gives all nodes the same delay.
const RETRY_AFTER_JITTER: f64 = 0.1;

/// For how long after the last rate limit a backlog is not merged, once that has exceeded the burst.
const SMALL_BURST_LIFETIME: Duration = Duration::from_secs(60);

/// Why a request must be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetryableFailure {
    pub(crate) cause: RetryCause,
    pub(crate) scope: FailureScope,
    /// The delay that the backend requested.
    pub(crate) after: Option<Duration>,
    /// Whether a backend that has accepted data is over its rate limit.
    pub(crate) is_rate_limit: bool,
    pub(crate) needs_smaller_request: bool,
    /// The backend's error message.
    pub(crate) message: String,
    /// For parked data, the series, stream or resource that failed.
    pub(crate) origin: Option<String>,
}

/// The smallest part of the data that a failure may concern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailureScope {
    /// Any other data would fail too.
    Backend,
    /// Other series, streams or resources might succeed.
    Origins,
    /// Any other item might succeed.
    Items,
}

#[derive(Debug)]
pub(crate) struct RetryState {
    /// The requests to retry with unchanged bounds, by their first record.
    saved: BTreeMap<wal::Position, RequestProgress>,
    /// An earlier consumer may have delivered the records before this position.
    inherited: wal::Position,
    /// No request from this position on has reached the backend.
    reached: wal::Position,
    limit: Arc<AdaptiveConcurrency>,
    /// Consecutive backoffs of the whole queue, and when its requests began to fail.
    failures: u32,
    failing_since: Option<Instant>,
    pub(crate) streak: FailureStreak,
    /// Whether a request's own backoff has preceded the first one of the queue.
    pub(super) has_backed_off: bool,
    /// The backend's count of accepted requests at the last failure.
    pub(super) accepted_at_failure: u64,
    /// The deliveries of the parked queues when passing requests last showed that some data fails.
    pub(super) parked_deliveries: Option<u64>,
    /// The origins of the last request that passed a failed one, in an unordered format.
    pub(super) passed_origins: HashSet<u64>,
    /// Whether the ledger lists the queue as failing.
    pub(crate) is_reported: bool,
    /// When the failure of a single request was last logged.
    pub(super) logged_at: Option<Instant>,
    small_burst_until: Option<Instant>,
}

impl RetryableFailure {
    /// A failure that has nothing to do with the backend.
    pub(crate) fn local(message: impl Into<String>) -> Self {
        Self {
            cause: RetryCause::Busy,
            scope: FailureScope::Backend,
            after: None,
            is_rate_limit: false,
            needs_smaller_request: false,
            message: message.into(),
            origin: None,
        }
    }

    /// Combines the failures of concurrent requests. The longest requested delay applies, and a cause
    /// that needs an operator is reported before any other.
    pub(crate) fn merge(self, later: Self) -> Self {
        Self {
            after: self.after.max(later.after),
            scope: self.scope.min(later.scope),
            is_rate_limit: self.is_rate_limit && later.is_rate_limit,
            ..if self.cause.needs_operator() {
                self
            } else {
                later
            }
        }
    }

    /// The component's health message, if only an operator can fix the cause.
    pub(crate) fn health_message(&self, signal: Signal) -> Option<String> {
        let message = &self.message;
        match self.cause {
            RetryCause::Unready => Some(format!(
                "cannot send: {message}; data stays queued until this is fixed"
            )),
            RetryCause::Denied => Some(format!(
                "backend rejects all {signal}: {message}; delivery pauses until the credentials or \
                 the endpoint are fixed"
            )),
            RetryCause::Forbidden => Some(format!(
                "backend rejects all {signal}: {message}; delivery pauses until it accepts some; \
                 check the credentials and the endpoint"
            )),
            _ => None,
        }
    }

    /// A delay of zero is ignored: all clients retrying at once would overload the backend.
    pub(crate) fn requested_delay(&self) -> Option<Duration> {
        self.after.filter(|after| !after.is_zero())
    }

    /// The backoff after this many consecutive failures.
    pub(crate) fn backoff(
        &self,
        retry: &RetryPolicy,
        failures: u32,
        is_draining: bool,
    ) -> Duration {
        if let Some(after) = self.requested_delay() {
            let jitter = 1.0 + RETRY_AFTER_JITTER * random_jitter();
            return after.mul_f64(jitter).max(BACKOFF_MIN);
        }
        let configured = retry.pause(failures, random_jitter());
        let backoff = if self.cause == RetryCause::Unready {
            configured.min(UNREADY_BACKOFF_MAX)
        } else if self.cause.needs_operator() {
            Backoff::new(PAUSED_BACKOFF_MIN, PAUSED_BACKOFF_MAX).base_delay(failures)
        } else if self.is_rate_limit {
            Backoff::new(RATE_LIMIT_BACKOFF_MIN, configured).base_delay(failures)
        } else {
            configured
        };
        let longest = if is_draining {
            DRAIN_BACKOFF_MAX
        } else {
            Duration::MAX
        };
        backoff.clamp(BACKOFF_MIN, longest)
    }
}

impl RetryState {
    pub(crate) fn new(limit: Arc<AdaptiveConcurrency>, handed_out: wal::Position) -> Self {
        Self {
            saved: BTreeMap::new(),
            inherited: handed_out,
            reached: handed_out,
            limit,
            failures: 0,
            failing_since: None,
            streak: FailureStreak::default(),
            has_backed_off: false,
            accepted_at_failure: 0,
            parked_deliveries: None,
            passed_origins: HashSet::new(),
            is_reported: false,
            logged_at: None,
            small_burst_until: None,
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
        saved.any(|progress| progress.failures.not_before.is_some())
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
        self.saved(first)?.failures.retry_at
    }

    /// Makes all retries due, at the start of a drain.
    pub(crate) fn cancel_delays(&mut self) {
        self.streak.end_pause();
        for progress in self.saved.values_mut() {
            progress.failures.retry_at = None;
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
            .filter(|progress| progress.failures.was_passed);
        passed.map(|progress| progress.records.len() as u64).sum()
    }

    /// Returns the last of those records. Each success counts against them only once.
    pub(super) fn take_last_passed(&mut self) -> wal::Position {
        let mut last = None;
        for progress in self.saved.values_mut() {
            if std::mem::take(&mut progress.failures.was_passed) {
                last = last.max(progress.records.last().copied());
            }
        }
        last.unwrap_or_default()
    }

    pub(crate) fn assume_small_burst(&mut self) {
        self.small_burst_until = Some(Instant::now() + SMALL_BURST_LIFETIME);
    }

    /// Whether a backlog is sent in the batches in which it arrived.
    pub(crate) fn has_small_burst(&self) -> bool {
        self.small_burst_until
            .is_some_and(|until| until > Instant::now())
    }

    pub(super) fn record_rate_limit(&mut self) {
        if self.has_small_burst() {
            self.assume_small_burst();
        }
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

    /// For how long no request has succeeded since one failed.
    pub(super) fn streak_duration(&self) -> Duration {
        self.streak
            .since()
            .map(|since| since.elapsed())
            .unwrap_or_default()
    }

    /// The position from which on no request has reached the backend.
    pub(crate) fn reached(&self) -> wal::Position {
        self.reached
    }

    /// The number of consecutive failures, and the time since the first of them.
    pub(crate) fn failing(&self) -> (u32, Duration) {
        let since = self.failing_since.map(|since| since.elapsed());
        (self.failures, since.unwrap_or_default())
    }

    /// Records a success. Returns the length of the outage that it ends, if any.
    pub(crate) fn succeeded(&mut self) -> Option<Duration> {
        self.failures = 0;
        self.streak.record_success();
        let outage = self.failing_since.take().map(|since| since.elapsed());
        self.limit.succeeded(outage);
        outage
    }

    /// Records a backoff of the whole queue, which replaces those of its requests.
    pub(crate) fn failed(&mut self, failure: &RetryableFailure) {
        // The second failure of a streak has lowered the limit already.
        let is_first = self.failures == 0 && self.streak.failures() < 2;
        self.limit
            .failed(is_first && !failure.cause.needs_operator());
        let backoffs = 1 + u32::from(std::mem::take(&mut self.has_backed_off));
        self.failures = self.failures.saturating_add(backoffs);
        self.failing_since
            .get_or_insert(self.streak.since().unwrap_or_else(Instant::now));

        self.parked_deliveries = None;
        self.streak.end_pause();
        for progress in self.saved.values_mut() {
            progress.failures.end_backoff();
        }
        if failure.cause.needs_operator() {
            self.restart_deadlines();
        }
    }

    /// Records that an operator has resumed delivery.
    pub(crate) fn resumed(&mut self) {
        self.failing_since = None;
        self.streak.record_success();
        self.restart_deadlines();
    }

    /// Time spent waiting for an operator does not count towards `max_elapsed_time`.
    fn restart_deadlines(&mut self) {
        for progress in self.saved.values_mut() {
            progress.since = None;
        }
    }

    /// Removes the requests that the retry settings give up on, each with the reason.
    pub(crate) fn take_expired(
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
