//! A tenant's token bucket. It runs on the timestamps of the lines, so a late line is judged as it
//! would have been on time.

use std::{collections::BTreeMap, ops::RangeInclusive};

use protos::StateCharge;

use crate::{
    line_seconds::LineSeconds,
    seconds::{SecondAmounts, WINDOW_SECONDS},
};

/// How long a second is remembered after its last line.
const REMEMBERED_SECONDS: i64 = 15 * 60;

#[derive(Debug, Default)]
pub(crate) struct TokenBucket {
    /// The bytes of the whole cluster.
    pub(crate) bytes: LineSeconds,
    /// The tokens that are used after each second.
    used_tokens: LineSeconds,
    /// The first second at which the bucket was found empty, by the arrival until which that counts.
    empty_seconds: BTreeMap<i64, i64>,
}

impl TokenBucket {
    /// Spends the tokens of `seconds` again, after their bytes have changed. If there are too few,
    /// the tenant is over its `budget` for the next `hold_seconds`.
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
        let mut first_empty = None;
        for second in first..=*seconds.end() {
            used += self.bytes.get(second) - budget;
            if used > burst {
                first_empty.get_or_insert(second);
            }
            used = used.clamp(0.0, burst);
            self.used_tokens.set(second, used, now, memory);
        }

        if let Some(second) = first_empty {
            let earliest = self
                .empty_seconds
                .entry(now + hold_seconds)
                .or_insert(second);
            *earliest = second.min(*earliest);
        }
    }

    /// The second from which lines may be thinned. Later seconds are included because they still
    /// lack the lines of senders that batch or lag. Earlier ones were within the budget.
    pub(crate) fn excess_start(&self, now: i64) -> Option<i64> {
        let current = self.empty_seconds.range(now..);
        current.map(|(_, second)| *second).min()
    }

    pub(crate) fn trim(&mut self, now: i64, memory: &mut StateCharge) {
        self.bytes.trim(now, memory);
        self.used_tokens.trim(now, memory);
        self.empty_seconds.retain(|until, _| *until >= now);
    }

    pub(crate) fn expire(&mut self, now: i64) {
        self.bytes.expire(now - REMEMBERED_SECONDS);
        self.used_tokens.expire(now - REMEMBERED_SECONDS);
    }

    pub(crate) fn charged_bytes(&self) -> usize {
        self.bytes.charged_bytes() + self.used_tokens.charged_bytes()
    }
}
