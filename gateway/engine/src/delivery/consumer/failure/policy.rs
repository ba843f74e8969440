//! Decides what follows a failure: a backoff of the request, a pause, or a backoff of the whole queue.
//! This is the table in `docs/contributing/dispatch.md`. It does no I/O, and reads no clock.

use std::time::Duration;

use tokio::time::Instant;

use super::retryable::{FailureScope, RetryableFailure};
use crate::delivery::{RetryCause, RetryPolicy, parking::patience::ConsecutiveFailures};

/// The rounds of failures after which the queue backs off. The pauses between them add up to almost
/// half a backoff, in which a rate limit refills.
const ROUNDS_MAX: u32 = 5;

/// The failed requests that may wait without delaying others. It is the Collector's default
/// `num_consumers`, each of which fails at most once per backoff.
const WAITING_MAX: u32 = 10;

/// In an extended window, failures are scattered while this many requests are in flight for each.
const IN_FLIGHT_PER_FAILURE: usize = 4;

/// Data is suspected after two failures and this much time, so a brief outage causes no probe.
const FAILING_MIN: Duration = Duration::from_secs(2);

/// A requested delay usually means overload, so it takes this many failures to suspect the data.
const DELAYED_FAILURES_MIN: u32 = 4;

/// The failures of one queue.
#[derive(Debug)]
pub(crate) struct FailurePolicy {
    retry: RetryPolicy,
    is_parked: bool,
    /// The number of requests that have started.
    started: u64,
    /// The requests before this number were in flight at the last round, and do not begin another.
    round_end: u64,
    /// The backend's count of accepted requests at the last failure.
    accepted: u64,
    streak: Option<FailureStreak>,
    paused_until: Option<Instant>,
    outage: QueueOutage,
}

/// The failures of a queue's requests since the backend last accepted one.
#[derive(Debug)]
struct FailureStreak {
    since: Instant,
    failures: u32,
    rounds: u32,
    /// The backoff of the last round, which limits the wait for the request that tests the backend.
    backoff: Duration,
    test_deadline: Option<Instant>,
}

/// The consecutive backoffs of the whole queue.
#[derive(Debug, Default)]
struct QueueOutage {
    backoffs: u32,
    /// When its requests began to fail.
    since: Option<Instant>,
    /// Whether a request's own backoff has preceded the first one, and counts as one of them.
    has_request_backoff: bool,
}

/// The consecutive failures of one request. It is kept with the request, and changed only here.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestFailures {
    count: u32,
    since: Option<Instant>,
    /// The backend's count of accepted requests at the last failure.
    accepted: u64,
    /// When the retry is due, and when the delay ends that the backend requested.
    retry_at: Option<Instant>,
    not_before: Option<Instant>,
    cause: Option<RetryCause>,
    /// The number of the first request that started after the last failure, until one has succeeded.
    later_from: Option<u64>,
    /// Whether such a success would show that the data is at fault.
    is_suspect: bool,
    /// Whether a later request has succeeded since it began to fail for this cause.
    was_passed: bool,
}

/// A request that has failed, and the state of its queue at that time.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedRequest<'a> {
    pub(super) failure: &'a RetryableFailure,
    /// Its number from [`FailurePolicy::request_started`].
    pub(super) number: u64,
    /// Whether the attempt finished some of its items, so that its backoff starts again.
    pub(super) has_progressed: bool,
    /// The backend's count of accepted requests, which includes parts of requests still in flight.
    pub(super) accepted: u64,
    /// The other requests that are in flight, and those that wait for a retry.
    pub(super) in_flight: usize,
    pub(super) waiting: usize,
    /// Whether its queue may exceed the usual concurrency.
    pub(super) is_extended: bool,
    pub(super) is_draining: bool,
}

impl FailedRequest<'_> {
    /// Whether the failure says nothing about the backend. Pyroscope 2 answers hundreds of requests at
    /// once, so even a few failures follow each other without a success in between.
    fn is_scattered(&self) -> bool {
        self.is_extended
            && !self.failure.is_rate_limit
            && IN_FLIGHT_PER_FAILURE * (self.waiting + 1) <= self.in_flight
    }
}

/// What follows a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FailureDecision {
    pub(super) waits: BackoffScope,
    pub(super) backoff: Duration,
    /// Whether the concurrency limit is halved.
    pub(super) is_overload: bool,
}

/// What waits for a backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackoffScope {
    Request,
    Queue,
}

impl FailurePolicy {
    pub(super) fn new(retry: RetryPolicy, is_parked: bool) -> Self {
        Self {
            retry,
            is_parked,
            started: 0,
            round_end: 0,
            accepted: 0,
            streak: None,
            paused_until: None,
            outage: QueueOutage::default(),
        }
    }

    /// Returns the number of a request that starts.
    pub(crate) fn request_started(&mut self, now: Instant) -> u64 {
        if let Some(streak) = self.streak.as_mut().filter(|streak| streak.failures > 1) {
            streak.test_deadline = Some(now + streak.backoff);
        }
        self.started += 1;
        self.started - 1
    }

    /// Records a success. Returns the length of the outage that it ends, if any.
    pub(super) fn request_succeeded(&mut self, now: Instant) -> Option<Duration> {
        self.streak = None;
        self.outage.backoffs = 0;
        self.outage.since.take().map(|since| now - since)
    }

    /// Records the failure of a request that has had these `failures` before.
    pub(super) fn request_failed(
        &mut self,
        request: FailedRequest<'_>,
        failures: &mut RequestFailures,
        now: Instant,
    ) -> FailureDecision {
        let failure = request.failure;
        let has_accepted =
            std::mem::replace(&mut self.accepted, request.accepted) < request.accepted;
        if has_accepted {
            self.streak = None;
        }

        let is_retry = failures.count > 0;
        let is_unpassed_retry = is_retry && failures.accepted == request.accepted;
        let backoff = self.schedule_retry(request, failures, now);
        let mut decision = FailureDecision {
            waits: BackoffScope::Queue,
            backoff,
            is_overload: false,
        };
        if self.outage.backoffs > 0 {
            return decision;
        }

        if !request.is_scattered() {
            decision.is_overload = self.extend_streak(request, backoff, now);
        }
        if failure.is_rate_limit && failure.requested_delay().is_none() && request.waiting > 0 {
            self.pause_until(now + backoff);
        }

        // Parked data is expected to fail, and its patience counts the queue's backoffs.
        let is_still_failing =
            self.is_parked && (!has_accepted || is_retry || failure.cause.is_partial());
        let is_last_round = self.streak.as_ref().map(|streak| streak.rounds) == Some(ROUNDS_MAX);
        let concerns_queue = match failure.cause {
            RetryCause::Unready => true,
            RetryCause::Unreachable if request.accepted == 0 => true,
            _ => is_still_failing || is_last_round || request.in_flight == 0 && is_unpassed_retry,
        };
        if concerns_queue {
            self.outage.has_request_backoff = is_unpassed_retry;
        } else {
            decision.waits = BackoffScope::Request;
        }
        decision
    }

    /// Records that the whole queue backs off, which replaces its pause.
    pub(super) fn queue_failed(
        &mut self,
        failure: &RetryableFailure,
        is_draining: bool,
        now: Instant,
    ) -> FailureDecision {
        // The second failure of a streak has halved the limit already.
        let is_overload = self.outage.backoffs == 0
            && !self.is_testing_backend()
            && !failure.cause.needs_operator();
        let outage = &mut self.outage;
        let backoffs = 1 + u32::from(std::mem::take(&mut outage.has_request_backoff));
        outage.backoffs = outage.backoffs.saturating_add(backoffs);
        outage
            .since
            .get_or_insert(self.streak.as_ref().map_or(now, |streak| streak.since));

        self.end_pause();
        FailureDecision {
            waits: BackoffScope::Queue,
            backoff: failure.backoff(&self.retry, self.outage.backoffs, is_draining),
            is_overload,
        }
    }

    /// Records that an operator has resumed delivery.
    pub(super) fn resumed(&mut self) {
        self.streak = None;
        self.outage.since = None;
    }

    /// Lets requests start at once.
    pub(super) fn end_pause(&mut self) {
        self.paused_until = None;
        if let Some(streak) = &mut self.streak {
            streak.test_deadline = None;
        }
    }

    /// When the next request may start, if not yet.
    pub(crate) fn paused_until(&self, now: Instant) -> Option<Instant> {
        let test_deadline = self.streak.as_ref().and_then(|streak| streak.test_deadline);
        self.paused_until
            .max(test_deadline)
            .filter(|until| *until > now)
    }

    /// The number of requests that have started.
    pub(crate) fn started(&self) -> u64 {
        self.started
    }

    /// When the first request failed, if none has succeeded since.
    pub(crate) fn failing_since(&self) -> Option<Instant> {
        self.streak.as_ref().map(|streak| streak.since)
    }

    /// Whether several requests have failed in a row, so that one starts at a time.
    pub(crate) fn is_testing_backend(&self) -> bool {
        self.streak
            .as_ref()
            .is_some_and(|streak| streak.failures > 1)
    }

    /// The consecutive backoffs of the whole queue, and the time since its requests began to fail.
    pub(super) fn outage(&self, now: Instant) -> ConsecutiveFailures {
        let elapsed = self.outage.since.map(|since| now - since);
        ConsecutiveFailures {
            count: self.outage.backoffs,
            elapsed: elapsed.unwrap_or_default(),
        }
    }

    /// Counts a failure of the request itself, and returns its backoff.
    fn schedule_retry(
        &self,
        request: FailedRequest<'_>,
        failures: &mut RequestFailures,
        now: Instant,
    ) -> Duration {
        if request.has_progressed {
            *failures = RequestFailures::default();
        }
        let failure = request.failure;
        let count = failures.count.saturating_add(1);
        let since = failures.since.unwrap_or(now);
        let backoff = failure.backoff(&self.retry, count, request.is_draining);
        let delay = failure.binding_delay();

        *failures = RequestFailures {
            count,
            since: Some(since),
            accepted: request.accepted,
            retry_at: Some(now + backoff),
            not_before: delay.map(|delay| now + delay),
            cause: Some(failure.cause),
            later_from: Some(self.started),
            is_suspect: is_suspicious(
                failure,
                ConsecutiveFailures {
                    count,
                    elapsed: now - since,
                },
            ) && (delay.is_none() || count >= DELAYED_FAILURES_MIN),
            was_passed: failures.was_passed && failures.cause == Some(failure.cause),
        };
        backoff
    }

    /// Adds a failure to the streak, and pauses as that requires. Returns whether it is a new sign of
    /// overload.
    fn extend_streak(
        &mut self,
        request: FailedRequest<'_>,
        backoff: Duration,
        now: Instant,
    ) -> bool {
        let streak = self.streak.get_or_insert(FailureStreak {
            since: now,
            failures: 0,
            rounds: 0,
            backoff,
            test_deadline: None,
        });
        streak.failures = streak.failures.saturating_add(1);
        let failures = streak.failures;

        let is_new = request.number >= self.round_end;
        if is_new || streak.rounds == 0 {
            self.round_end = self.started;
            streak.backoff = backoff;
            streak.test_deadline = None;
            streak.rounds = (streak.rounds + 1).min(ROUNDS_MAX);
            let rounds = streak.rounds;
            if rounds > 1 {
                self.pause_until(now + backoff / (2 << (ROUNDS_MAX - rounds)));
            }
        }

        if request.waiting < WAITING_MAX as usize {
            return failures == 2;
        }
        self.pause_until(now + backoff / WAITING_MAX);
        is_new && failures == 1
    }

    fn pause_until(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(Some(until));
    }
}

/// Whether this many consecutive failures in this time may be caused by the data.
pub(super) fn is_suspicious(failure: &RetryableFailure, failures: ConsecutiveFailures) -> bool {
    failure.scope != FailureScope::Backend
        && failures.count > 1
        && (failure.cause.needs_operator() || failures.elapsed >= FAILING_MIN)
}

impl RequestFailures {
    /// Records the success of the request with this number. If it is the first to pass the last
    /// failure, returns whether the data is at fault.
    pub(super) fn record_success(&mut self, number: u64) -> Option<bool> {
        self.later_from.take_if(|from| *from <= number)?;
        self.was_passed = true;
        if self.is_suspect {
            self.end_backoff();
        }
        Some(self.is_suspect)
    }

    /// Makes the retry due, unless the backend requested the delay.
    pub(super) fn end_backoff(&mut self) {
        self.later_from = None;
        self.retry_at = self.retry_at.min(self.not_before);
    }

    /// Makes the retry due, even if the backend requested the delay.
    pub(super) fn cancel_delay(&mut self) {
        self.retry_at = None;
    }

    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    pub(super) fn has_requested_delay(&self) -> bool {
        self.not_before.is_some()
    }

    /// Whether the last failure was a rate limit with a requested delay.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.has_requested_delay() && self.cause == Some(RetryCause::Busy)
    }

    /// Whether a later request has succeeded since this one began to fail.
    pub(super) fn was_passed(&self) -> bool {
        self.was_passed
    }

    /// As [`Self::was_passed`], but counts each success only once.
    pub(super) fn take_passed(&mut self) -> bool {
        std::mem::take(&mut self.was_passed)
    }
}

#[cfg(test)]
mod tests;
