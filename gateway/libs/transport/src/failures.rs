//! Decides when to replace a connection that only returns errors or no responses.
//!
//! One name often resolves to several servers, so a new connection may reach a healthy one.
//! Firewalls also drop idle connections silently, after which the kernel retransmits for about 15
//! minutes.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use http::StatusCode;

/// Consecutive failures after which a connection is replaced. One can be chance, and each one costs
/// the caller a backoff.
const FAILURES_MAX: u32 = 2;

/// The number of consecutive failures on a connection.
#[derive(Clone, Debug, Default)]
pub struct FailureCounter(Arc<AtomicU32>);

/// A request in flight on a multiplexed connection. Dropping it without a response counts as a
/// failure.
pub struct RequestAttempt(Option<FailureCounter>);

impl FailureCounter {
    /// Records a response.
    pub fn count(&self, is_failure: bool) {
        if is_failure {
            _ = self.0.fetch_add(1, Ordering::Relaxed)
        } else {
            self.0.store(0, Ordering::Relaxed)
        }
    }

    /// Starts tracking a request.
    pub fn attempt(&self) -> RequestAttempt {
        RequestAttempt(Some(self.clone()))
    }

    /// Whether the connection must not be used again.
    pub fn are_too_many(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= FAILURES_MAX
    }
}

impl RequestAttempt {
    /// Records that a response arrived, regardless of its status.
    pub fn complete(mut self) {
        self.0 = None;
    }
}

impl Drop for RequestAttempt {
    fn drop(&mut self) {
        if let Some(failures) = &self.0 {
            failures.count(true);
        }
    }
}

/// Whether a status may be specific to this server. One of several replicas can be broken, or lack
/// a path or credentials that the others have. Throttling is not a reason to switch servers.
pub(super) fn is_server_specific(status: StatusCode) -> bool {
    status.is_server_error()
        || matches!(
            status,
            StatusCode::UNAUTHORIZED
                | StatusCode::FORBIDDEN
                | StatusCode::NOT_FOUND
                | StatusCode::METHOD_NOT_ALLOWED
                | StatusCode::REQUEST_TIMEOUT
                | StatusCode::GONE
                | StatusCode::MISDIRECTED_REQUEST
        )
}
