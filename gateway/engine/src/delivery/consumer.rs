//! Delivers one queue, which holds one signal of one tenant for one destination.
//!
//! A failed request waits in the [window] without its body, while other requests pass it. If nothing
//! succeeds, the whole queue backs off and keeps only each request's positions and progress. It then
//! reads them from the WAL again and retries, first one request and then more. An outage therefore
//! costs no memory, and a recovering backend is not flooded. If the failures continue,
//! [probes](failure::probe) check whether the data is the cause.
//!
//! Data that keeps failing is [parked](super::parking). Requests with rejected items are
//! [halved](super::bisect). `docs/contributing/delivery.md` has the rules.

pub(super) mod attempt;
mod dispatcher;
pub(super) mod failure;
pub(super) mod pacing;
pub(super) mod window;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::FutureExt;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use self::{
    attempt::request_sender::RequestSender,
    dispatcher::{DispatchEnd, RequestDispatcher},
    failure::{
        probe::{BackendProber, ProbeTiming},
        retry::{FailureScope, RetryState, RetryableFailure},
    },
    window::request_builder::ReadError,
};
use super::{
    blocked_queues::BlockedQueues,
    order::RecordOrder,
    pair::QueueSlot,
    parking::patience,
    settings::{QueueSettings, RetryPolicy},
};
use crate::{
    batch::QueueKey,
    graph::ComponentContext,
    ledger::{self, PausedQueues},
};

/// The delay before a failed read of the WAL is retried.
const READ_RETRY: Duration = Duration::from_secs(1);

/// The delay before a record that a newer version wrote is read again.
const NEWER_VERSION_RETRY: Duration = Duration::from_secs(60);

/// How often a waiting consumer checks a condition for which there is no notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a queue with pending data may make no progress before its component is unhealthy.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The longest backoff of a parked queue, in which valid data may wait for the next probe.
const PARKED_BACKOFF_MAX: Duration = Duration::from_secs(30);

pub(crate) struct QueueConsumer {
    pub(super) ctx: ComponentContext,
    pub(super) queue: wal::Queue,
    pub(super) slot: QueueSlot,
    /// `None` if the queue never waits for another.
    pub(super) order: Option<RecordOrder>,
    pub(super) sender: RequestSender,
    pub(super) settings: QueueSettings,
    pub(super) retry: RetryPolicy,
    pub(super) blocked_queues: Arc<BlockedQueues>,
    /// Whether the queue had been empty for a while when the consumer started.
    pub(super) is_sparse: bool,
}

impl QueueConsumer {
    /// Delivers until `stop` is cancelled. Undelivered data stays in the WAL.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let stall_key = format!("{}#stalled", self.queue.name());
        tokio::select! {
            biased;
            () = self.deliver(&stop).boxed() => {}
            // One client's failing data does not make the destination unhealthy.
            () = self.report_stalls(&stall_key), if !self.slot.location.is_parked() => {}
        }
        self.blocked_queues.end(&self.ctx, &stall_key);
        self.ctx
            .services()
            .ledger()
            .clear_failure(self.queue.name());
    }

    async fn deliver(self: &Arc<Self>, stop: &CancellationToken) {
        let mut state = RetryState::new(self.sender.limit.clone(), self.queue.handed_out());
        let mut prober = BackendProber::default();
        let mut records_at_last_failure = None;
        let health = &self.sender.health;
        health.record_delay(self.slot.pair.end_at_open);
        // The acknowledgements that the WAL has restored must survive another crash.
        self.queue.save_acks();
        while let Some(Err(error)) = stop.run_until_cancelled(self.load_parked()).await {
            stop.run_until_cancelled(sleep(self.report_read_error(error.into())))
                .await;
        }

        while !stop.is_cancelled() {
            let end = RequestDispatcher::run(self, &mut state, stop).await;
            if !matches!(end, DispatchEnd::Aborted) {
                self.queue.retract_handed_out(state.reached()).await;
            }
            match end {
                DispatchEnd::Stopped | DispatchEnd::Aborted => break,
                DispatchEnd::Outdated => {}
                DispatchEnd::Paused => {
                    self.ctx
                        .services()
                        .ledger()
                        .clear_failure(self.queue.name());
                    stop.run_until_cancelled(self.until_paused(false)).await;
                    state.resumed();
                }
                DispatchEnd::Failed(failure) => {
                    if state.failing().0 == 0 {
                        prober = BackendProber::default();
                    }
                    let backoff = self.handle_failure(&mut state, &failure).await;
                    let records = Some(self.queue.pending_records());
                    let is_idle =
                        std::mem::replace(&mut records_at_last_failure, records) == records;
                    let wait = self.back_off(&mut state, &mut prober, &failure, backoff, is_idle);
                    stop.run_until_cancelled(wait.boxed()).await;
                    self.queue.retract_handed_out(state.reached()).await;
                }
                DispatchEnd::Unreadable(error) => {
                    stop.run_until_cancelled(sleep(self.report_read_error(error)))
                        .await;
                }
            }
            health.record_delay(self.queue.end());
        }
    }

    /// Whether a new consumer could take over without loss: the queue is empty, and this one has
    /// used no halvings, recorded no slow link and passed no stalled backlog.
    pub(super) fn is_replaceable(&self) -> bool {
        self.queue.pending_records() == 0
            && self.sender.halving_budget.is_full()
            && self.sender.link.split_bytes().is_none()
            && !self
                .order
                .as_ref()
                .is_some_and(RecordOrder::has_overtaken_logs)
    }

    /// See [`RecordOrder::until_retry_is_overdue`].
    async fn until_retry_is_overdue(&self, is_delay_requested: bool) {
        match &self.order {
            Some(order) => order.until_retry_is_overdue(is_delay_requested).await,
            None => std::future::pending().await,
        }
    }

    /// Whether another queue has older data that must be delivered first.
    fn must_wait(&self) -> bool {
        self.slot.must_wait()
            || self
                .slot
                .pair
                .parked
                .is_far_ahead(self.slot.location, &self.queue)
    }

    fn may_log(&self, event: &'static str) -> bool {
        self.ctx
            .services()
            .outage_log()
            .admits(event, self.queue.name())
    }

    /// Logs a read error and returns the delay before the next read.
    fn report_read_error(&self, error: ReadError) -> Duration {
        let component = self.ctx.id();
        match error {
            ReadError::Wal(error) => {
                if self.may_log("read_error") {
                    tracing::error!(%component, "cannot read the queue: {error}");
                }
                READ_RETRY
            }
            ReadError::NewerVersion(reason) => {
                let reason = format!("{reason}; run the version that wrote it");
                if self.may_log("blocked") {
                    tracing::error!(%component, "delivery is blocked: {reason}");
                }
                self.blocked_queues
                    .begin(&self.ctx, self.queue.name(), reason);
                NEWER_VERSION_RETRY
            }
        }
    }

    /// Reports a failure, drops the requests that the retry settings give up on, and returns the
    /// backoff.
    async fn handle_failure(&self, state: &mut RetryState, failure: &RetryableFailure) -> Duration {
        state.failed(failure);
        let services = self.ctx.services();
        let (failures, failing_for) = state.failing();
        let backoff = failure.backoff(&self.retry, failures, services.shutdown().is_draining());
        let backoff = backoff.min(self.backoff_max(failure, state));

        self.slot.pair.parked.record_failure(self.slot.location);
        if let Some(order) = &self.order {
            order.record_failure(failures);
        }
        if failures > 1 {
            self.sender.health.record_outage(self.queue.end());
        }

        self.log_failure(failure, backoff, failing_for);
        self.report_failure(state, failure, backoff, failing_for);
        if !failure.cause.needs_operator() {
            self.drop_expired(state).boxed().await;
        }
        backoff
    }

    fn log_failure(&self, failure: &RetryableFailure, backoff: Duration, failing_for: Duration) {
        let is_parked = self.slot.location.is_parked();
        let message = &failure.message;
        let key = &self.sender.key;
        let queued_items = self.queue.stats().ok().map(|stats| stats.items);
        let tenant = Some(key.tenant.as_str()).filter(|tenant| !tenant.is_empty());
        if self.may_log("retry") {
            tracing::warn!(
                component = %self.ctx.id(), signal = %key.signal, tenant, queued_items,
                parked = is_parked.then_some(true),
                retry_in = %format!("{backoff:.1?}"),
                failing_for = %format!("{}s", failing_for.as_secs()),
                "data not delivered, will retry: {message}"
            );
        }
    }

    /// Reports the queue as failing, and its component as unhealthy if an operator has to act.
    fn report_failure(
        &self,
        state: &mut RetryState,
        failure: &RetryableFailure,
        backoff: Duration,
        failing_for: Duration,
    ) {
        let services = self.ctx.services();
        let key = &self.sender.key;
        state.is_reported = true;
        let reported = ledger::RetryableFailure {
            message: failure.message.clone(),
            since: SystemTime::now().checked_sub(failing_for),
            again: SystemTime::now() + backoff,
            origin: failure.origin.clone(),
        };
        services
            .ledger()
            .record_failure(self.queue.name(), reported);

        if !self.slot.location.is_parked()
            && let Some(mut message) = failure.health_message(key.signal)
        {
            if let Some(url) = self.sender.destination.url(key.signal)
                && failure.cause == super::RetryCause::Denied
            {
                // The query can hold credentials.
                let url = url.to_string();
                let url = crate::telemetry::redact::text(url.split('?').next().unwrap_or_default());
                message = format!("{message} (URL: {url})");
            }
            self.blocked_queues
                .begin(&self.ctx, self.queue.name(), message);
        }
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
    async fn back_off(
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

    /// Resets the backoff and the component's health after the backend processed a request.
    fn report_success(&self, state: &mut RetryState) {
        if let Some(outage) = state.succeeded() {
            if self.may_log("recovery") {
                tracing::info!(component = %self.ctx.id(), ?outage, "backend recovered; delivery resumed");
            }
            self.slot.pair.parked.record_recovery(self.slot.location);
        }
        if std::mem::take(&mut state.is_reported) {
            self.ctx
                .services()
                .ledger()
                .clear_failure(self.queue.name());
        }
        self.blocked_queues.end(&self.ctx, self.queue.name());
    }

    /// Drops the requests that have failed for longer than the retry settings allow.
    async fn drop_expired(&self, state: &mut RetryState) {
        for (mut progress, reason) in state.take_expired(&self.retry) {
            if let Some(request) = self.reread(&progress).await {
                self.drop_request(&request, &mut progress, reason).await;
            }
        }
    }

    /// Whether an operator has paused this queue's destination.
    fn is_paused(&self, paused: &PausedQueues) -> bool {
        // The queue of a replaced endpoint keeps that endpoint's name.
        let owner = QueueKey::parse(self.queue.name()).map(|(owner, _)| owner);
        let names = [Some(&*self.sender.component), owner];
        names
            .iter()
            .flatten()
            .any(|name| paused.find_pause(name).is_some())
    }

    /// Waits until an operator has paused, or resumed, this queue's destination.
    async fn until_paused(&self, is_paused: bool) {
        let mut paused = self.ctx.services().ledger().watch_pauses();
        // The channel's sender lives as long as the process.
        let _ = paused
            .wait_for(|paused| self.is_paused(paused) == is_paused)
            .await;
    }

    /// Keeps the component unhealthy while the queue is stalled. Never returns.
    async fn report_stalls(&self, key: &str) {
        let health = &self.sender.health;
        let mut progress = health.progress();
        let mut since = Instant::now();
        let mut is_stalled = false;
        loop {
            sleep(if is_stalled {
                POLL_INTERVAL
            } else {
                STALL_CHECK_INTERVAL
            })
            .await;

            let has_advanced = std::mem::replace(&mut progress, health.progress()) != progress;
            let is_paused = self.is_paused(&self.ctx.services().ledger().paused_queues());
            if has_advanced || is_paused || self.queue.pending_records() == 0 {
                since = Instant::now();
                is_stalled = false;
                self.blocked_queues.end(&self.ctx, key);
            } else if !is_stalled && since.elapsed() >= STALL_TIMEOUT {
                is_stalled = true;
                let cause = health.last_error().map(|error| format!(": {error}"));
                let reason = format!(
                    "queue {} has delivered nothing for over {}{}",
                    self.queue.name(),
                    humantime::format_duration(STALL_TIMEOUT),
                    cause.unwrap_or_default()
                );
                if self.may_log("stall") {
                    tracing::error!(component = %self.ctx.id(), "{reason}");
                }
                self.blocked_queues.begin(&self.ctx, key, reason);
            }
        }
    }
}

/// A random number in [0, 1) that spreads out the retries of different nodes.
fn random_jitter() -> f64 {
    #[cfg(test)]
    if let Some(jitter) = super::tests::clock::jitter() {
        return jitter;
    }
    rand::random()
}
