//! Derives metrics from spans, log records and data points.
//!
//! Spans are read in place with [`protos`], and memory grows with the number of series, not of
//! spans. This crate has no clock and does no I/O: the caller passes the current time and decides
//! when to flush.

#![warn(missing_docs)]

mod dimension;
pub mod exceptions;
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
pub use histogram::{BucketLayout, SCALE_MAX, finest_index};
pub use labels::INSTANCE;

use std::{sync::Arc, time::Duration};

use protos::StateCharge;

/// Aggregates spans into metrics over time.
pub trait SpanAggregator: Send + 'static {
    /// The configuration. State can be kept across a reload if the settings are equal.
    type Settings: PartialEq + Send + Sync + 'static;

    /// Whether spans wait for other spans of their trace.
    const PAIRS_SPANS: bool = false;

    /// Creates an empty aggregate. All times are Unix times in nanoseconds.
    fn new(settings: Arc<Self::Settings>, now: u64) -> Self;

    /// The memory of the aggregate, which limits new series.
    fn charge(&mut self) -> &mut StateCharge;

    /// Aggregates the spans of an encoded request that has passed [`protos::check()`].
    fn ingest(&mut self, body: &[u8], now: u64);

    /// Returns the current metrics as an encoded request, which is empty if there are none.
    fn flush(&mut self, now: u64) -> Vec<u8>;

    /// Like [`SpanAggregator::flush`], but returns several requests if that avoids a copy.
    fn flush_parts(&mut self, now: u64) -> Vec<Vec<u8>> {
        vec![self.flush(now)]
    }

    /// Whether no flush returns metrics until more spans are ingested.
    fn is_empty(&self) -> bool;

    /// Moves the times from which ages count, after the clock was set by this many nanoseconds.
    fn follow_clock_step(&mut self, _step: i64) {}

    /// Lets unpaired spans wait this much longer than configured, while there is space for them.
    fn extend_wait(&mut self, _grace: Duration) {}

    /// Selects the revision of the later processors. Series belong to that of their last input, and
    /// unpaired spans to their own. Only the series of the selected one are flushed. Flush before
    /// the input changes its revision.
    fn select_revision(&mut self, _revision: u64, _now: u64) {}

    /// Whether an unpaired span was dropped for lack of space since the last call.
    fn take_overflow(&mut self) -> bool {
        false
    }

    /// Whether spans of a revision are not counted yet.
    fn holds_spans_of(&self, _revision: u64) -> bool {
        false
    }

    /// Removes the unpaired spans of the selected revision whose trace ID has a new owner, and
    /// returns an encoded request for each owner to ingest.
    fn take_unpaired(
        &mut self,
        _new_owner: &dyn Fn(&[u8]) -> Option<String>,
    ) -> Vec<(String, Vec<u8>)> {
        Vec::new()
    }
}
