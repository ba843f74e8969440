//! Shows a queue's failures and recoveries in the log, the ledger and its component's health.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

use super::{retry::RetryState, retryable::RetryableFailure};
use crate::{
    delivery::{
        RetryCause,
        consumer::{POLL_INTERVAL, QueueConsumer, window::request_builder::ReadError},
    },
    ledger,
};

/// The delay before a failed read of the WAL is retried.
const READ_RETRY: Duration = Duration::from_secs(1);

/// The delay before a record that a newer version wrote is read again.
const NEWER_VERSION_RETRY: Duration = Duration::from_secs(60);

/// How long a queue with pending data may make no progress before its component is unhealthy.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl QueueConsumer {
    pub(crate) fn may_log(&self, event: &'static str) -> bool {
        self.ctx
            .services()
            .outage_log()
            .admits(event, self.queue.name())
    }

    /// Logs a read error and returns the delay before the next read.
    pub(crate) fn report_read_error(&self, error: ReadError) -> Duration {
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

    pub(super) fn log_failure(
        &self,
        failure: &RetryableFailure,
        backoff: Duration,
        failing_for: Duration,
    ) {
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
    pub(super) fn report_failure(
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
                && failure.cause == RetryCause::Denied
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

    /// Resets the backoff and the component's health after the backend processed a request.
    pub(crate) fn report_success(&self, state: &mut RetryState) {
        let outage = state.policy.request_succeeded(Instant::now());
        self.sender.limit.succeeded(outage);
        if let Some(outage) = outage {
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

    /// Keeps the component unhealthy while the queue is stalled. Never returns.
    pub(crate) async fn report_stalls(&self, key: &str) {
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
