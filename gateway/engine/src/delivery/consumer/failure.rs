//! What follows a failed request: its backoff, that of the whole queue, probes and parking.

pub(crate) mod health;
mod park;
pub(super) mod probe;
pub(super) mod request_failure;
pub(super) mod retry;
mod streak;
