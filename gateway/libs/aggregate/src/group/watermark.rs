//! Decides up to which timestamp a group's samples are applied and its windows closed.
//!
//! For live input, that is `delay` before the clock. A *backlog* is input that is already older than
//! that on arrival. It waits for `delay` in real time, so that other senders can fill the same
//! windows.

use std::collections::VecDeque;

use super::{Clock, Group, PASSES_PER_DELAY, Timing};

/// A group's backlog stops waiting at about a million samples, because they are decoded together
/// and saved in one record.
const BACKLOG_BYTES_MAX: usize = 8 << 20;

/// Earlier values of a group's newest timestamp. Without them, a backlog only waits longer.
#[derive(Debug, Default)]
pub(super) struct ProgressHistory {
    /// The value at the previous advance, which lets parallel requests catch up with each other.
    previous: i64,
    /// The value `delay` ago or, if that is later, before the backlog began.
    released: i64,
    /// Pairs of a time and the value at that time, oldest first.
    waiting: VecDeque<(i64, i64)>,
}

impl ProgressHistory {
    pub(super) fn has_backlog(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn record_backlog(&mut self, now: i64, newest: i64, timing: &Timing) {
        while let Some(&(time, value)) = self.waiting.front()
            && now - time >= timing.delay
        {
            self.released = value;
            self.waiting.pop_front();
        }

        let step = timing.delay / PASSES_PER_DELAY;
        if self
            .waiting
            .back()
            .is_none_or(|(time, _)| now - time >= step)
        {
            self.waiting.push_back((now, newest));
        }
    }
}

impl Group {
    /// Returns the timestamp up to which no more samples are expected.
    pub(super) fn advance_watermark(
        &mut self,
        clock: Clock,
        timing: &Timing,
        is_memory_low: bool,
    ) -> i64 {
        let newest = self.newest_sample;
        let previous = std::mem::replace(&mut self.progress.previous, newest);
        let by_samples = previous.min(clock.now) - timing.delay;
        let is_resuming = clock.now - clock.receiving_since < timing.delay;

        if clock.now - self.last_backlog_arrival < timing.delay {
            let now = clock.now.max(self.last_backlog_arrival);
            self.progress.record_backlog(now, newest, timing);
            return if is_memory_low || self.backlog_bytes() > BACKLOG_BYTES_MAX {
                by_samples
            } else if is_resuming {
                // Other nodes may still hold samples from the last `delay` before the pause.
                by_samples.min(self.progress.released - timing.delay)
            } else {
                by_samples.min(self.progress.released)
            };
        }

        self.progress.released = newest;
        self.progress.waiting = VecDeque::new();
        if is_resuming {
            by_samples
        } else {
            clock.now - timing.delay
        }
    }

    /// The size of the pending samples while a backlog waits, and otherwise 0.
    pub(crate) fn backlog_bytes(&self) -> usize {
        if self.progress.waiting.is_empty() {
            0
        } else {
            self.pending.encoded_bytes()
        }
    }
}
