//! The backoff of a whole queue, during which it sends only probes.

use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    probe::{BackendProber, ProbeTiming},
    retry::RetryState,
    retryable::{FailureScope, RetryableFailure},
};
use crate::delivery::{
    consumer::{POLL_INTERVAL, QueueConsumer},
    pair::QueueSlot,
    parking::patience,
};

/// The longest backoff of a parked queue, in which valid data may wait for the next probe.
const PARKED_BACKOFF_MAX: Duration = Duration::from_secs(30);

impl QueueConsumer {
    /// Reports a failure, drops the requests that the retry settings give up on, and returns the
    /// backoff.
    pub(crate) async fn handle_failure(
        &self,
        state: &mut RetryState,
        failure: &RetryableFailure,
    ) -> Duration {
        let is_draining = self.ctx.services().shutdown().is_draining();
        let decision = state
            .policy
            .queue_failed(failure, is_draining, Instant::now());
        if decision.is_overload {
            self.sender.limit.overloaded();
        }
        self.sender.limit.backed_off();
        state.end_request_backoffs(failure);
        let failing = state.failing();
        let backoff = decision.backoff.min(self.backoff_max(failure, state));

        self.slot.pair.parked.record_failure(self.slot.location);
        if let Some(order) = &self.order {
            order.record_failure(failing.count);
        }
        if failing.count > 1 {
            self.sender.health.record_outage(self.queue.end());
        }

        self.log_failure(failure, backoff, failing.elapsed);
        self.report_failure(state, failure, backoff, failing.elapsed);
        if !failure.cause.needs_operator() {
            self.drop_expired(state).boxed().await;
        }
        backoff
    }

    /// The limit on the configured backoff while other data waits for the outcome of the retries.
    fn backoff_max(&self, failure: &RetryableFailure, state: &RetryState) -> Duration {
        let QueueSlot { pair, location } = &self.slot;
        let is_counting = |patience: &Duration| {
            location.is_parked() && pair.parked.is_patience_running(*location)
                || self.sender.payload_format.has_series()
                    && !patience::is_used_up(*patience, state.failing())
        };
        match failure.cause.patience().filter(is_counting) {
            _ if failure.requested_delay().is_some() => Duration::MAX,
            Some(patience) => patience::backoff_max(patience),
            None if location.is_parked() => PARKED_BACKOFF_MAX,
            None => Duration::MAX,
        }
    }

    /// Waits for the backoff, with at most one round of probes. A successful probe, a drain or
    /// a waiting node ends it early. So does new data, which can serve as a probe, if the queue `is_idle`.
    pub(crate) async fn back_off(
        &self,
        state: &mut RetryState,
        prober: &mut BackendProber,
        failure: &RetryableFailure,
        backoff: Duration,
        is_idle: bool,
    ) {
        let deadline = Instant::now() + backoff;
        let records = self.queue.pending_records();
        let shutdown = self.ctx.services().shutdown();
        let was_draining = shutdown.is_draining();
        if failure.scope != FailureScope::Backend {
            self.sender.health.assume_outage();
            if !self.slot.location.is_parked() {
                self.slot.pair.parked.record_outage();
            }
        }

        // The backoff is long again once the patience is used up, so this round must not be skipped.
        if self.sender.payload_format.has_series() && prober.may_overtake(failure, state) {
            prober.make_due();
        }
        let timing = BackendProber::is_warranted(failure, state).then(|| prober.timing(failure));
        if timing == Some(ProbeTiming::AfterFailure) && self.try_probe(prober, state, failure).await
        {
            return;
        }

        let may_end_early = timing.is_some() && is_idle && failure.requested_delay().is_none();
        let new_data = async {
            while self.queue.pending_records() <= records {
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = sleep_until(deadline) => {}
            () = shutdown.draining(), if !was_draining => state.cancel_delays(),
            () = self.until_retry_is_overdue(failure.requested_delay().is_some()) => state.cancel_delays(),
            () = new_data, if may_end_early => prober.make_due(),
        }
        if timing == Some(ProbeTiming::BeforeRetry) {
            self.try_probe(prober, state, failure).await;
        }
    }

    /// Sends a probe if one is due, and returns whether the backend accepted it.
    async fn try_probe(
        &self,
        prober: &mut BackendProber,
        state: &mut RetryState,
        failure: &RetryableFailure,
    ) -> bool {
        if !prober.is_due(state) || self.is_paused(&self.ctx.services().ledger().paused_queues()) {
            return false;
        }
        let is_accepted = self.probe(prober, state, failure).boxed().await;
        if is_accepted {
            self.report_success(state);
        }
        is_accepted
    }

    /// Drops the requests that have failed for longer than the retry settings allow.
    async fn drop_expired(&self, state: &mut RetryState) {
        for (mut progress, reason) in state.take_expired(&self.retry) {
            if let Some(request) = self.reread(&progress).await {
                self.drop_request(&request, &mut progress, reason).await;
            }
        }
    }
}
