//! Why a request must be retried, and the backoff that follows from that.

use std::time::Duration;

use transport::backoff::Backoff;

use crate::{
    batch::Signal,
    delivery::{RetryCause, RetryPolicy, consumer::random_jitter},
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
    pub(super) fn health_message(&self, signal: Signal) -> Option<String> {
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

    /// The requested delay, if a plain sender would wait for it. It does not retry some errors.
    pub(crate) fn binding_delay(&self) -> Option<Duration> {
        self.requested_delay()
            .filter(|_| self.cause.patience().is_none())
    }

    /// The backoff after this many consecutive failures.
    pub(super) fn backoff(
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
