//! Applies the [policy](super::policy) to a failed request, and recognises failing data by the requests
//! that pass it.

use std::{collections::HashSet, time::Duration};

use tokio::time::Instant;

use super::{
    policy::{BackoffScope, FailedRequest},
    retry::RetryState,
    retryable::RetryableFailure,
};
use crate::delivery::consumer::{QueueConsumer, attempt::task::OutgoingRequest};

/// After a failure with a longer backoff, the queue is reported as failing until something succeeds.
const UNREPORTED_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The failures of single requests are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The consequence of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureAction {
    RetryRequest,
    BackOffQueue,
    /// The retry settings give up on the request, with this reason.
    Drop(&'static str),
}

impl QueueConsumer {
    /// Schedules the retry of a failed request, while this many others are `in_flight`.
    pub(crate) fn handle_request_failure(
        &self,
        state: &mut RetryState,
        outgoing: &mut OutgoingRequest,
        failure: &RetryableFailure,
        in_flight: usize,
    ) -> FailureAction {
        let services = self.ctx.services();
        services
            .ledger()
            .record_request_error(self.queue.name(), &failure.message);

        let progress = &mut outgoing.progress;
        progress.records = outgoing.request.record_positions();
        if failure.cause.needs_operator() {
            // Time spent waiting for an operator does not count towards `max_elapsed_time`.
            progress.since = None;
        }

        let failed = FailedRequest {
            failure,
            number: outgoing.number,
            has_progressed: progress.pending_items() < outgoing.pending_items,
            accepted: self.sender.health.accepted(),
            in_flight,
            waiting: state.saved_requests(),
            is_extended: self.sender.limit.is_extended(),
            is_draining: services.shutdown().is_draining(),
        };
        let now = Instant::now();
        let is_too_large = progress.failures.is_rate_limited() || failure.needs_smaller_request;
        let decision = state
            .policy
            .request_failed(failed, &mut progress.failures, now);
        self.check_burst(state, &outgoing.request, progress, is_too_large);
        if failure.is_rate_limit {
            self.sender.limit.rate_limited();
        }
        if decision.is_overload {
            self.sender.limit.overloaded();
        }
        if decision.waits == BackoffScope::Queue {
            return FailureAction::BackOffQueue;
        }

        if let Some(order) = &self.order {
            order.record_failure(1);
        }
        let failing_for = now - state.policy.failing_since().unwrap_or(now);
        if state
            .logged_at
            .is_none_or(|time| now - time >= LOG_INTERVAL)
        {
            state.logged_at = Some(now);
            self.log_failure(failure, decision.backoff, failing_for);
        }
        if failed.accepted == 0 || decision.backoff > UNREPORTED_BACKOFF_MAX {
            self.report_failure(state, failure, decision.backoff, failing_for);
        }
        self.retry
            .gives_up(progress.since)
            .map_or(FailureAction::RetryRequest, FailureAction::Drop)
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
