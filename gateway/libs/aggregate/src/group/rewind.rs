//! Moves a group back to the present after this node's clock, or a previous owner's, was ahead.
//!
//! Most times in a group only grow, so it would otherwise emit nothing until the false time. Totals
//! and baselines are kept, so the increase during the error is counted once.

use super::{Group, Timing, inputs::Input, watermark::ProgressHistory};

/// A time that is further ahead of the clock than this was read before the clock was set back.
/// Waiting for a closer one keeps the outputs in order between nodes whose clocks differ slightly.
pub(crate) const SKEW_MAX: i64 = 60 * 1000;

impl Group {
    /// The latest time that a node's clock has left in the group.
    pub(crate) fn latest_clock_time(&self) -> i64 {
        self.last_arrival.max(self.owned_since)
    }

    /// Rewinds the times that were read from a node's clock.
    pub(crate) fn rewind_clock_times(&mut self, now: i64) {
        for time in [
            &mut self.last_arrival,
            &mut self.last_backlog_arrival,
            &mut self.owned_since,
            &mut self.tracked_since,
        ] {
            *time = now.min(*time);
        }
        self.progress = ProgressHistory::default();
    }

    /// Whether samples or windows are from a time that the clock has not reached.
    pub(super) fn is_ahead_of(&self, now: i64) -> bool {
        self.newest_sample.max(self.emitted) > now + SKEW_MAX
    }

    /// Makes the group continue with a sample at `timestamp`, if that agrees with the clock and the
    /// group does not. Without such a sample, it may be the clock that is wrong.
    #[inline]
    pub(super) fn follow_corrected_clock(&mut self, timestamp: i64, now: i64, timing: &Timing) {
        if self.is_ahead_of(now) && timestamp <= now + SKEW_MAX {
            // A retried sample from before the error would look like a reset.
            let time = timestamp.min(now).max(now - timing.delay) - 1;
            self.rewind_samples(time, now + SKEW_MAX, timing);
        }
    }

    /// Moves all timestamps beyond `horizon` to `time`, and removes pending samples that have one.
    #[cold]
    fn rewind_samples(&mut self, time: i64, horizon: i64, timing: &Timing) {
        let pending = self.pending.take();
        for sample in pending.iter().filter(|sample| sample.time <= horizon) {
            self.pending.push(sample);
        }

        for position in 0..self.inputs.len() {
            let input = self.inputs.get(position);
            if input.last_update() > horizon {
                let rewound = Input {
                    time: input.time.min(time),
                    ..input
                };
                let rewound = if input.is_live() {
                    rewound
                } else {
                    rewound.marked_stale(time)
                };
                self.inputs.set(position, rewound);
            }
        }
        for reset in self.resets.values_mut().filter(|reset| **reset > horizon) {
            *reset = time;
        }
        self.young_sources.retain(|_, young| young.start <= horizon);
        for output in &mut self.outputs {
            output.rewind(time);
        }

        self.newest_sample = self.newest_sample.min(time);
        if self.emitted > horizon {
            self.emitted = time - time % timing.interval;
        }
        let window_end = self.window_end(time + 1, timing);
        self.open_window = self.open_window.map(|end| end.min(window_end));
        self.progress = ProgressHistory::default();
    }
}
