//! The rate at which a service's bytes arrive, also if its senders flush at long intervals.

use crate::seconds::{INTERVAL_SECONDS_MAX, MinuteRing, SecondAmounts, WINDOW_SECONDS};

/// How late a batch may be before its sender counts as stopped.
const JITTER_SECONDS: i64 = 2;

/// The time from an earlier batch to the last one.
#[derive(Debug)]
struct BatchPeriod {
    seconds: i64,
    /// The longest time between two batches in it.
    longest_gap: i64,
    /// The bytes between its first second and its last, without both.
    inner_bytes: f64,
}

#[derive(Debug, Default)]
pub(crate) struct ServiceArrivals {
    bytes: MinuteRing,
    /// The second of the last batch.
    pub(crate) last: i64,
    /// `None` if every second has a batch, or only the last one has.
    period: Option<BatchPeriod>,
}

impl ServiceArrivals {
    /// `bytes` is negative for a refund. `span` is the number of seconds that a batch covers.
    pub(crate) fn add(&mut self, second: i64, bytes: f64, span: i64) {
        self.bytes.add(second, bytes);
        if second > self.last {
            self.last = second;
            self.period = self.find_period(span.max(WINDOW_SECONDS));
        }
    }

    /// Returns the shortest period of at least `seconds_min`.
    fn find_period(&self, seconds_min: i64) -> Option<BatchPeriod> {
        let (mut previous, mut longest_gap, mut inner_bytes) = (0, 0, 0.0);
        for seconds in 1..=INTERVAL_SECONDS_MAX + WINDOW_SECONDS {
            let bytes = self.bytes.get(self.last - seconds);
            if bytes == 0.0 {
                continue;
            }
            longest_gap = longest_gap.max(seconds - previous);
            if seconds >= seconds_min {
                return (longest_gap > 1).then_some(BatchPeriod {
                    seconds,
                    longest_gap,
                    inner_bytes,
                });
            }
            previous = seconds;
            inner_bytes += bytes;
        }
        None
    }

    /// The seconds within which the next batch is expected.
    pub(crate) fn interval(&self) -> i64 {
        self.period.as_ref().map_or(1, |period| period.longest_gap)
    }

    /// The average over the last period, until the next batch is overdue.
    fn periodic_rate(&self, now: i64) -> Option<f64> {
        let period = self.period.as_ref()?;
        let mut last_bytes = self.bytes.get(self.last);
        // The current second may still lack the batches of other senders.
        if now == self.last {
            last_bytes = last_bytes.max(self.bytes.get(self.last - period.seconds));
        }
        let bytes = period.inner_bytes + last_bytes;
        (now - self.last <= period.longest_gap + JITTER_SECONDS)
            .then(|| bytes / period.seconds as f64)
    }

    /// The bytes per second that the senders sustain.
    pub(crate) fn rate(&self, now: i64) -> f64 {
        (self.periodic_rate(now)).unwrap_or_else(|| self.bytes.rate_at(now))
    }

    /// The same without the current second, so that the reports of a burst add up to its size.
    pub(crate) fn settled_rate(&self, now: i64) -> f64 {
        (self.periodic_rate(now)).unwrap_or_else(|| self.bytes.rate_before(now))
    }

    /// At least [`Self::rate`]. It does not take a flood after a pause for one large batch.
    pub(crate) fn highest_rate(&self, now: i64) -> f64 {
        let periodic = self.periodic_rate(now).unwrap_or_default();
        periodic.max(self.bytes.rate_at(now))
    }
}
