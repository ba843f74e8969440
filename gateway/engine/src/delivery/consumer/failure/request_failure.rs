//! Decides whether a failure delays only its request or the whole queue, and recognises failing data
//! by the requests that pass it.

use std::{collections::HashSet, time::Duration};

use tokio::time::Instant;

use super::{
    probe::is_suspicious,
    retry::{RetryState, RetryableFailure},
};
use crate::delivery::{
    RetryCause, Uplink,
    consumer::{QueueConsumer, attempt::task::OutgoingRequest},
};

/// After a failure with a longer backoff, the queue is reported as failing until something succeeds.
const UNREPORTED_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The failures of single requests are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A requested delay usually means overload, so it takes this many failures to suspect the data.
const DELAYED_FAILURES_MIN: u32 = 4;

/// The consequence of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureAction {
    RetryRequest,
    BackOffQueue,
    /// The retry settings give up on the request, with this reason.
    Drop(&'static str),
}

/// The consecutive failures of one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestFailures {
    count: u32,
    since: Option<Instant>,
    /// The backend's count of accepted requests at the last failure.
    accepted: u64,
    /// When the retry is due, and when the delay ends that the backend requested.
    pub(crate) retry_at: Option<Instant>,
    pub(crate) not_before: Option<Instant>,
    cause: Option<RetryCause>,
    /// The number of the first request that started after the last failure, until one has succeeded.
    later_from: Option<u64>,
    /// Whether such a success would show that the data is at fault.
    is_suspect: bool,
    /// Whether a later request has succeeded since it began to fail for this cause.
    pub(crate) was_passed: bool,
    was_rate_limited: bool,
    /// Whether it merges several batches, and was rate-limited again or after a split.
    pub(crate) is_above_burst: bool,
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
}

impl QueueConsumer {
    /// Schedules the retry of a failed request. It `is_alone` if no other is in flight.
    pub(crate) fn handle_request_failure(
        &self,
        state: &mut RetryState,
        outgoing: &mut OutgoingRequest,
        failure: &RetryableFailure,
        is_alone: bool,
    ) -> FailureAction {
        let ledger = self.ctx.services().ledger();
        ledger.record_request_error(self.queue.name(), &failure.message);
        let accepted = self.sender.health.accepted();
        let has_accepted = std::mem::replace(&mut state.accepted_at_failure, accepted) < accepted;
        if has_accepted {
            state.streak.record_success();
        }

        let earlier = outgoing.progress.failures;
        let is_unpassed_retry = earlier.count > 0 && earlier.accepted == accepted;
        let backoff = self.schedule_retry(state, outgoing, failure);
        if state.failing().0 > 0 {
            return FailureAction::BackOffQueue;
        }

        let waiting = state.saved_requests();
        if state
            .streak
            .record_failure(outgoing.number, backoff, waiting)
        {
            self.sender.limit.overloaded();
        }
        if failure.is_rate_limit && failure.requested_delay().is_none() && waiting > 0 {
            state.streak.pause(backoff);
        }

        // Parked data is expected to fail, and its patience counts the queue's backoffs.
        let is_still_failing = self.slot.location.is_parked()
            && (!has_accepted || earlier.count > 0 || failure.cause.is_partial());
        let concerns_queue = match failure.cause {
            RetryCause::Unready => true,
            RetryCause::Unreachable if accepted == 0 => true,
            _ => is_still_failing || state.streak.is_outage() || is_alone && is_unpassed_retry,
        };
        if concerns_queue {
            state.has_backed_off = is_unpassed_retry;
            return FailureAction::BackOffQueue;
        }

        if let Some(order) = &self.order {
            order.record_failure(1);
        }
        if state
            .logged_at
            .is_none_or(|time| time.elapsed() >= LOG_INTERVAL)
        {
            state.logged_at = Some(Instant::now());
            self.log_failure(failure, backoff, state.streak_duration());
        }
        if accepted == 0 || backoff > UNREPORTED_BACKOFF_MAX {
            self.report_failure(state, failure, backoff, state.streak_duration());
        }
        self.retry
            .gives_up(outgoing.progress.since)
            .map_or(FailureAction::RetryRequest, FailureAction::Drop)
    }

    /// Records a failure in the request's progress, and returns its backoff.
    fn schedule_retry(
        &self,
        state: &mut RetryState,
        outgoing: &mut OutgoingRequest,
        failure: &RetryableFailure,
    ) -> Duration {
        let OutgoingRequest {
            request, progress, ..
        } = outgoing;
        if progress.pending_items() < outgoing.pending_items {
            progress.failures = RequestFailures::default();
        }
        if failure.cause.needs_operator() {
            // Time spent waiting for an operator does not count towards `max_elapsed_time`.
            progress.since = None;
        }

        let earlier = progress.failures;
        let count = earlier.count.saturating_add(1);
        let since = earlier.since.unwrap_or_else(Instant::now);
        let is_draining = self.ctx.services().shutdown().is_draining();
        let backoff = failure.backoff(&self.retry, count, is_draining);

        // A plain sender would not wait for the delay that comes with an error that it does not retry.
        let is_delay_requested =
            failure.requested_delay().is_some() && failure.cause.patience().is_none();
        let is_suspect = is_suspicious(failure, (count, since.elapsed()))
            && (!is_delay_requested || count >= DELAYED_FAILURES_MIN);
        let is_rate_limited = is_delay_requested && failure.cause == RetryCause::Busy;
        if is_rate_limited {
            state.record_rate_limit();
        }

        let is_split = progress.pending().any(|sub| sub.items() < request.items());
        progress.records = request.record_positions();
        progress.failures = RequestFailures {
            count,
            since: Some(since),
            accepted: self.sender.health.accepted(),
            retry_at: Some(Instant::now() + backoff),
            not_before: failure
                .after
                .filter(|_| is_delay_requested)
                .map(|delay| Instant::now() + delay),
            cause: Some(failure.cause),
            later_from: Some(state.streak.next_number()),
            is_suspect,
            was_passed: earlier.was_passed && earlier.cause == Some(failure.cause),
            was_rate_limited: is_rate_limited,
            is_above_burst: is_rate_limited
                && (earlier.was_rate_limited || is_split)
                && request.has_several_batches(self.settings.merging)
                && !self.sender.uplink_is(Uplink::is_corten),
        };
        backoff
    }

    /// Treats a completed request as a successful probe for those that have failed repeatedly, so
    /// that their next failure parks them.
    pub(crate) fn update_evidence(&self, state: &mut RetryState, completed: &mut OutgoingRequest) {
        let health = &self.sender.health;
        let parked = &self.slot.pair.parked;
        // A backend that accepts parked data fails at random, which parking does not help with.
        if state
            .parked_deliveries
            .take_if(|count| *count < parked.deliveries())
            .is_some()
        {
            health.assume_outage();
        }
        if !completed.progress.has_accepted_part {
            return;
        }
        let Some(has_suspect) = state.record_passed(completed.number) else {
            return;
        };

        let request = &completed.request;
        state.passed_origins = HashSet::new();
        if !request.payload_format.is_ordered() {
            let order = request.ensure_order(&mut completed.progress);
            state
                .passed_origins
                .extend(order.origins(&(0..request.items())));
        }
        if has_suspect {
            self.blame_failed_data(state);
        }
    }

    /// Lets the next failure of each failed request park it.
    pub(super) fn blame_failed_data(&self, state: &mut RetryState) {
        let last = state.take_last_passed();
        self.sender
            .health
            .record_probe(last, std::mem::take(&mut state.passed_origins));
        state.parked_deliveries = Some(self.slot.pair.parked.deliveries());
    }
}
