//! A tenant's token bucket. It runs on the timestamps of the lines, so a late line is judged as it
//! would have been on time.

use std::ops::RangeInclusive;

use protos::StateCharge;

use crate::{
    line_seconds::LineSeconds,
    seconds::{LAG_SECONDS_MAX, SecondAmounts, WINDOW_SECONDS},
};

/// How long a second is remembered after its last line.
const REMEMBERED_SECONDS: i64 = 15 * 60;

/// The ranges that remain after a batch.
const EXCESS_RANGES_MAX: usize = 64;

/// Seconds that were found over the budget.
#[derive(Clone, Copy, Debug)]
struct ExcessRange {
    first: i64,
    last: i64,
    /// The second of arrival until which that counts.
    until: i64,
}

#[derive(Debug, Default)]
pub(crate) struct TokenBucket {
    /// The bytes of the whole cluster.
    pub(crate) bytes: LineSeconds,
    /// The tokens that are used after each second.
    used_tokens: LineSeconds,
    /// Sorted and disjoint after [`Self::merge_excess`].
    excess: Vec<ExcessRange>,
}

impl TokenBucket {
    /// Spends the tokens of `seconds` again, after their bytes have changed. If there are too few,
    /// the next `hold_seconds` are over the `budget` too, both of lines and of arrivals.
    pub(crate) fn spend(
        &mut self,
        seconds: RangeInclusive<i64>,
        budget: f64,
        now: i64,
        hold_seconds: i64,
        memory: &mut StateCharge,
    ) {
        let burst = WINDOW_SECONDS as f64 * budget;
        // Seconds without lines have no record, and a window of them fills the bucket.
        let first = seconds.start() - WINDOW_SECONDS;
        let mut used = self.used_tokens.get(first - 1);
        for second in first..=*seconds.end() {
            used += self.bytes.get(second) - budget;
            if used > burst {
                self.excess.push(ExcessRange {
                    first: second,
                    last: second + hold_seconds,
                    until: now + hold_seconds,
                });
            }
            used = used.clamp(0.0, burst);
            self.used_tokens.set(second, used, now, memory);
        }
    }

    /// Notes the cluster's average over the last window, as a multiple of the budget. Averages reach
    /// [`Self::spend`] seconds late, but one above 2 shows at once that the burst is used up.
    pub(crate) fn check_average(&mut self, average: f64, now: i64) {
        if average > 2.0 {
            self.excess.push(ExcessRange {
                first: now,
                last: now + WINDOW_SECONDS,
                until: now + WINDOW_SECONDS,
            });
        }
    }

    /// Must precede [`Self::is_excess`].
    pub(crate) fn merge_excess(&mut self, now: i64) {
        self.excess.retain(|range| range.until >= now);
        self.excess.sort_unstable_by_key(|range| range.first);
        self.excess.dedup_by(|later, earlier| {
            let overlaps = later.first <= earlier.last;
            if overlaps {
                earlier.last = earlier.last.max(later.last);
                earlier.until = earlier.until.max(later.until);
            }
            overlaps
        });
    }

    /// Whether the lines of `second` may be thinned. A recent excess includes all later seconds,
    /// because they still lack the lines of senders that batch or lag.
    pub(crate) fn is_excess(&self, second: i64, now: i64) -> bool {
        let earlier = &self.excess[..self.excess.partition_point(|range| range.first <= second)];
        (earlier.last())
            .is_some_and(|range| second <= range.last || now - range.last <= LAG_SECONDS_MAX)
    }

    pub(crate) fn trim(&mut self, now: i64, memory: &mut StateCharge) {
        self.bytes.trim(now, memory);
        self.used_tokens.trim(now, memory);
        self.excess
            .drain(..self.excess.len().saturating_sub(EXCESS_RANGES_MAX));
        self.excess.shrink_to(2 * EXCESS_RANGES_MAX);
    }

    pub(crate) fn expire(&mut self, now: i64) {
        self.bytes.expire(now - REMEMBERED_SECONDS);
        self.used_tokens.expire(now - REMEMBERED_SECONDS);
    }

    pub(crate) fn charged_bytes(&self) -> usize {
        self.bytes.charged_bytes() + self.used_tokens.charged_bytes()
    }
}
