//! Passes the urgency of a request from its connection to its commits.
//!
//! It is local to the handler's future, so it covers every receiver, and never reaches the tasks
//! that work on queued data.

use tokio::task::futures::TaskLocalFuture;
use wal::Urgency;

tokio::task_local! {
    static URGENCY: Urgency;
}

/// A request handler with its urgency.
pub(super) type WithUrgency<F> = TaskLocalFuture<Urgency, F>;

/// Runs a request handler.
pub(super) fn scope<F: Future>(urgency: Urgency, handler: F) -> WithUrgency<F> {
    URGENCY.scope(urgency, handler)
}

/// The urgency of the request that is being handled. All other work is immediate.
pub(crate) fn current() -> Urgency {
    URGENCY.try_get().unwrap_or_default()
}
