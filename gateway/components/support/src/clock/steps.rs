//! The steps that the wall clock has made while this process has run.

use std::collections::VecDeque;

use wal::ClockReading;

/// The most earlier offsets to keep. Merging two only delays an expiry.
const OFFSETS_MAX: usize = 64;

/// An *offset* is the wall-clock time minus the uptime, in milliseconds.
#[derive(Debug)]
pub(super) struct ClockSteps {
    first_offset: i64,
    offset: i64,
    uptime: i64,
    /// Earlier offsets, each with the uptime at which it was replaced. Oldest first.
    earlier: VecDeque<(i64, i64)>,
}

impl ClockSteps {
    pub(super) fn new(reading: ClockReading) -> Self {
        let offset = reading.wall_ms - reading.uptime_ms;
        Self {
            first_offset: offset,
            offset,
            uptime: reading.uptime_ms,
            earlier: VecDeque::new(),
        }
    }

    pub(super) fn observe(&mut self, reading: ClockReading) {
        self.uptime = reading.uptime_ms;
        let offset = reading.wall_ms - reading.uptime_ms;
        if (offset - self.offset).abs() < ClockReading::STEP_MS_MIN {
            return;
        }

        self.earlier.push_back((self.offset, self.uptime));
        self.offset = offset;
        if self.earlier.len() > OFFSETS_MAX
            && let Some((oldest, _)) = self.earlier.pop_front()
            && let Some((next, _)) = self.earlier.front_mut()
        {
            *next = oldest.min(*next);
        }
    }

    /// The sum of all steps.
    pub(super) fn total(&self) -> i64 {
        self.offset - self.first_offset
    }

    /// The most that steps have added to the apparent age of a time from the last `period`.
    pub(super) fn advance_within(&self, period: i64) -> i64 {
        let is_recent = |(_, until): &&(i64, i64)| self.uptime - until <= period;
        let recent = self.earlier.iter().filter(is_recent);
        recent.fold(0, |most, (offset, _)| most.max(self.offset - offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn reading(uptime_ms: i64, error: i64) -> ClockReading {
        ClockReading::new(uptime_ms, 20_000 * DAY + uptime_ms + error)
    }

    #[test]
    fn a_step_delays_expiry_for_one_period() {
        let mut steps = ClockSteps::new(reading(0, -3 * DAY));
        steps.observe(reading(10_000, -3 * DAY + 20));
        assert_eq!((steps.total(), steps.advance_within(60_000)), (0, 0));

        for (uptime, advance) in [(20_000, 3 * DAY), (80_000, 3 * DAY), (80_001, 0)] {
            steps.observe(reading(uptime, 0));
            assert_eq!(steps.advance_within(60_000), advance);
            assert_eq!(steps.total(), 3 * DAY);
        }
    }

    #[test]
    fn a_brief_error_counts_only_if_the_clock_was_behind() {
        for (error, advance) in [(DAY, 0), (-DAY, DAY)] {
            let mut steps = ClockSteps::new(reading(0, 0));
            steps.observe(reading(1000, error));
            for uptime in 0..200 {
                steps.observe(reading(2000 + uptime, 5000 * (1 - uptime % 2)));
            }
            assert_eq!((steps.total(), steps.advance_within(60_000)), (0, advance));
            assert!(steps.earlier.len() <= OFFSETS_MAX);
        }
    }
}
