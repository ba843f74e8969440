//! Estimates growth rates, and from them the time until a queue is full.
//!
//! Queues are sampled when metrics are requested, so nothing is computed without a scraper. The
//! growth is an exponentially smoothed net rate, in each unit in which a queue can be limited.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The minimum interval between samples. Growth over a shorter time is noise.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The time constant of the smoothing.
const HORIZON: Duration = Duration::from_secs(30);

/// A queue that takes more than ten years to fill is reported as not filling up.
const FOREVER_SECONDS: f64 = 315_360_000.0;

/// The smoothed growth of a set of amounts, such as queue sizes, by key.
#[derive(Debug)]
pub struct FillForecast<K> {
    seen: Mutex<HashMap<K, UsageSample>>,
}

impl<K> Default for FillForecast<K> {
    fn default() -> Self {
        Self {
            seen: Mutex::default(),
        }
    }
}

/// Four amounts. For a queue: bytes, records, items, and the age of the oldest record in seconds.
pub(super) type Amounts = [f64; 4];

#[derive(Clone, Copy, Debug)]
struct UsageSample {
    at: Instant,
    amounts: Amounts,
    /// Growth per second.
    growth: Amounts,
    /// Whether there have been at least two samples.
    is_known: bool,
}

/// A queue's pending data in each unit.
pub(super) fn pending_amounts(stats: &wal::QueueStats) -> Amounts {
    let age = stats.oldest.map_or(0.0, |oldest| {
        let age = SystemTime::now().duration_since(oldest);
        age.unwrap_or_default().as_secs_f64()
    });
    [
        stats.bytes as f64,
        stats.records as f64,
        stats.items as f64,
        age,
    ]
}

/// A queue's limits in each unit.
pub(super) fn limit_amounts(limits: &wal::QueueLimits) -> [Option<f64>; 4] {
    let number = |limit: Option<u64>| limit.map(|limit| limit as f64);
    [
        number(limits.bytes),
        number(limits.records),
        number(limits.items),
        limits.age.map(|age| age.as_secs_f64()),
    ]
}

impl<K: Clone + Eq + std::hash::Hash> FillForecast<K> {
    /// Records a sample and returns the growth per second, which is zero after the first sample.
    pub fn observe(&self, queue: &K, amounts: Amounts) -> Amounts {
        let now = Instant::now();
        let mut seen = self.seen.lock();
        let Some(seen) = seen.get_mut(queue) else {
            let first = UsageSample {
                at: now,
                amounts,
                growth: [0.0; 4],
                is_known: false,
            };
            seen.insert(queue.clone(), first);
            return first.growth;
        };

        let between = now.duration_since(seen.at);
        if between < SAMPLE_INTERVAL_MIN {
            return seen.growth;
        }

        let weight = if !seen.is_known {
            1.0
        } else {
            1.0 - (-between.as_secs_f64() / HORIZON.as_secs_f64()).exp()
        };
        for (unit, amount) in amounts.into_iter().enumerate() {
            let growth = (amount - seen.amounts[unit]) / between.as_secs_f64();
            seen.growth[unit] += weight * (growth - seen.growth[unit]);
        }
        seen.at = now;
        seen.amounts = amounts;
        seen.is_known = true;
        seen.growth
    }

    /// Removes the keys for which `exists` is false.
    pub fn retain(&self, exists: impl Fn(&K) -> bool) {
        let mut seen = self.seen.lock();
        seen.retain(|queue, _| exists(queue));
    }
}

/// Seconds until `amount` reaches `bound` at `growth` per second; infinite if it never does.
pub(crate) fn seconds_until_full(amount: f64, growth: f64, bound: f64) -> f64 {
    let left = bound - amount;
    if left <= 0.0 {
        return 0.0;
    }
    match left / growth {
        seconds if growth > 0.0 && seconds < FOREVER_SECONDS => seconds,
        _ => f64::INFINITY,
    }
}

/// The used fraction of a queue's own limits, if it has any.
pub(super) fn used_fraction(stats: &wal::QueueStats) -> Option<f64> {
    limit_amounts(&stats.limits)
        .into_iter()
        .zip(pending_amounts(stats))
        .filter_map(|(limit, amount)| Some(amount / limit?.max(1.0)))
        .reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_until_limit_follows_growth() {
        for (amount, growth, bound, expected) in [
            (0.0, 10.0, 100.0, 10.0),
            (90.0, 10.0, 100.0, 1.0),
            (100.0, 10.0, 100.0, 0.0),
            (100.0, -1.0, 100.0, 0.0),
            (0.0, 0.0, 100.0, f64::INFINITY),
            (50.0, -5.0, 100.0, f64::INFINITY),
            (0.0, 1e-9, 100.0, f64::INFINITY),
        ] {
            let found = seconds_until_full(amount, growth, bound);
            assert_eq!(found, expected, "{amount} {growth} {bound}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn growth_is_the_smoothed_net_rate() {
        let outlook = FillForecast::default();
        assert_eq!(outlook.observe(&"a", [100.0, 1.0, 1.0, 0.0]), [0.0; 4]);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let growth = outlook.observe(&"a", [1100.0, 1.0, 0.0, 10.0]);
        assert_eq!(growth, [100.0, 0.0, -0.1, 1.0]);
        assert_eq!(
            outlook.observe(&"a", [9e9; 4]),
            growth,
            "a sample at the same time is ignored"
        );
        // Once growth stops, the estimate decays.
        let mut before = growth[0];
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_secs(15)).await;
            let growth = outlook.observe(&"a", [1100.0, 1.0, 0.0, 0.0]);
            assert!(growth[0] < before, "{growth:?}");
            before = growth[0];
        }
        assert!(before < 0.1, "{before}");
        outlook.retain(|_| false);
        assert_eq!(outlook.observe(&"a", [1.0; 4]), [0.0; 4]);
    }
}
