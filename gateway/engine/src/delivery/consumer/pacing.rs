//! How much a consumer sends: the number of requests in flight, and their size.

pub(super) mod burst;
pub(crate) mod concurrency;
pub(crate) mod extension;
pub(super) mod limit_monitor;
pub(crate) mod link;
pub(crate) mod request_limits;
mod sizing;
