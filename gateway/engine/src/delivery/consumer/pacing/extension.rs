//! Grows the window of a profile queue beyond the usual ceiling.
//!
//! Profiles cannot be merged, and Pyroscope 2 answers only when it has stored a 500 ms segment, however
//! many requests wait. As long as more requests do not raise the latency, they cost the backend nothing.

use std::time::Duration;

/// The most requests that a destination may have in flight.
pub(crate) const REQUESTS_MAX: usize = 1024;

/// The latency is level up to this multiple of that at the ceiling, plus the noise.
const LEVEL_FACTOR: f64 = 1.5;
const NOISE: Duration = Duration::from_millis(10);

/// The factor applied to the limit after a round in which the latency was not level.
const RISEN_FACTOR: f64 = 0.75;

/// The growth per round when the limit does not double.
const STEP_SHARE: f64 = 1.0 / 16.0;

#[derive(Debug)]
pub(super) struct WindowExtension {
    ceiling: f64,
    /// The latency of the last round that used exactly the ceiling, in seconds.
    level: f64,
    /// Half the limit at which the backend last failed. Doubling beyond it would cause a burst of errors.
    doubling_max: f64,
}

impl WindowExtension {
    pub(super) fn new(ceiling: usize) -> Self {
        Self {
            ceiling: ceiling as f64,
            level: f64::INFINITY,
            doubling_max: f64::INFINITY,
        }
    }

    /// The limit after a round that used all of it. The queue `has_backlog` if it could use twice as much.
    pub(super) fn next_limit(&mut self, limit: f64, latency: f64, has_backlog: bool) -> f64 {
        if limit <= self.ceiling {
            self.level = latency;
        }
        if latency > LEVEL_FACTOR * self.level + NOISE.as_secs_f64() {
            return (limit * RISEN_FACTOR).max(self.ceiling);
        }

        let mut next = limit + (limit * STEP_SHARE).max(1.0);
        if has_backlog {
            next = next.max(self.doubling_max.min(2.0 * limit));
        }
        next.min(REQUESTS_MAX as f64)
    }

    /// Records that the backend failed requests at this limit.
    pub(super) fn record_overload(&mut self, limit: f64) {
        if limit > self.ceiling {
            self.doubling_max = limit / 2.0;
        }
    }
}
