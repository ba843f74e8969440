//! What follows a failed request: its backoff, that of the whole queue, probes and parking.

mod backoff;
pub(crate) mod health;
mod park;
pub(super) mod policy;
pub(super) mod probe;
mod report;
pub(super) mod request_failure;
pub(super) mod retry;
pub(super) mod retryable;
