//! Metrics that are made of spans, log records and data points.
//!
//! Spans are read in place, as everything that [`protos`] reads, and counted in series that grow with what
//! there is to tell apart and not with the spans. There is no clock here and no I/O: whoever has spans hands
//! them over with the time, and asks for the metrics when they are due.

#![warn(missing_docs)]

mod dimension;
mod histogram;
pub mod host_info;
mod labels;
pub mod measured;
mod series;
pub mod servicegraph;
pub mod spanmetrics;
#[cfg(test)]
mod testing;

pub use dimension::Dimension;
pub use histogram::Buckets;

use std::sync::Arc;

/// What becomes of spans in the course of time.
pub trait Aggregate: Send + 'static {
    /// What it is told to do. Whoever was told the same can go on with the state of another.
    type Settings: PartialEq + Send + Sync + 'static;

    /// Begins at `now`, in nanoseconds since 1970 as every time here.
    fn new(settings: Arc<Self::Settings>, now: u64) -> Self;

    /// Counts the spans of an encoded request, which has passed [`protos::check()`].
    fn take(&mut self, body: &[u8], now: u64);

    /// The metrics at this moment as an encoded request; empty if there are none.
    fn flush(&mut self, now: u64) -> Vec<u8>;
}
