//! How fast amounts grow, and how long what is left of a queue's room lasts if it goes on so.
//!
//! What a queue owes is looked at whenever somebody asks for metrics, so its growth is an average
//! over the time between two looks, smoothed: intake minus drain, in each unit in which it has a
//! bound. Nobody asks, nothing is worked out.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

/// Looks that are nearer to each other than this are one: growth over less is noise.
const LOOK_MIN: Duration = Duration::from_secs(1);

/// How far back the present reaches.
const HORIZON: Duration = Duration::from_secs(30);

/// A queue that fills up in more than that, ten years, is not filling up.
const FOREVER_SECONDS: f64 = 315_360_000.0;

/// What was seen of each queue, or of whatever else has amounts that grow.
#[derive(Debug)]
pub struct FillForecast<K> {
    seen: Mutex<HashMap<K, Seen>>,
}

impl<K> Default for FillForecast<K> {
    fn default() -> Self {
        Self {
            seen: Mutex::default(),
        }
    }
}

/// Amounts of a thing. Of a queue, what can have a bound: bytes, records, items, and the seconds since the oldest
/// data came.
pub(super) type Amounts = [f64; 4];

#[derive(Clone, Copy, Debug)]
struct Seen {
    at: Instant,
    amounts: Amounts,
    /// By how much the amounts grow in a second.
    growth: Amounts,
    /// Whether there was a second look yet.
    is_known: bool,
}

/// What a queue owes, in each unit.
pub(super) fn amounts(stats: &wal::QueueStats) -> Amounts {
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

/// The bounds of a queue, in each unit.
pub(super) fn bounds(limits: &wal::QueueLimits) -> [Option<f64>; 4] {
    let number = |limit: Option<u64>| limit.map(|limit| limit as f64);
    [
        number(limits.bytes),
        number(limits.records),
        number(limits.items),
        limits.age.map(|age| age.as_secs_f64()),
    ]
}

impl<K: Clone + Eq + std::hash::Hash> FillForecast<K> {
    /// Takes a look at what a queue holds; gives by how much that grows in a second. Nothing grows at
    /// the first look.
    pub fn look(&self, queue: &K, amounts: Amounts) -> Amounts {
        let now = Instant::now();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(seen) = seen.get_mut(queue) else {
            let first = Seen {
                at: now,
                amounts,
                growth: [0.0; 4],
                is_known: false,
            };
            seen.insert(queue.clone(), first);
            return first.growth;
        };
        let between = now.duration_since(seen.at);
        if between < LOOK_MIN {
            return seen.growth;
        }
        let weight = match seen.is_known {
            false => 1.0,
            true => 1.0 - (-between.as_secs_f64() / HORIZON.as_secs_f64()).exp(),
        };
        for (unit, amount) in amounts.into_iter().enumerate() {
            let growth = (amount - seen.amounts[unit]) / between.as_secs_f64();
            seen.growth[unit] += weight * (growth - seen.growth[unit]);
        }
        (seen.at, seen.amounts, seen.is_known) = (now, amounts, true);
        seen.growth
    }

    /// Forgets the queues that are no longer there.
    pub fn retain(&self, is_there: impl Fn(&K) -> bool) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|queue, _| is_there(queue));
    }
}

/// Seconds until something that holds so much, and grows by so much in a second, has reached its
/// bound; infinity if it does not get there.
pub(super) fn seconds(amount: f64, growth: f64, bound: f64) -> f64 {
    let left = bound - amount;
    if left <= 0.0 {
        return 0.0;
    }
    match left / growth {
        seconds if growth > 0.0 && seconds < FOREVER_SECONDS => seconds,
        _ => f64::INFINITY,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_when_the_bound_is_reached() {
        for (amount, growth, bound, expected) in [
            (0.0, 10.0, 100.0, 10.0),
            (90.0, 10.0, 100.0, 1.0),
            (100.0, 10.0, 100.0, 0.0),
            (100.0, -1.0, 100.0, 0.0),
            (0.0, 0.0, 100.0, f64::INFINITY),
            (50.0, -5.0, 100.0, f64::INFINITY),
            (0.0, 1e-9, 100.0, f64::INFINITY),
        ] {
            let found = seconds(amount, growth, bound);
            assert_eq!(found, expected, "{amount} {growth} {bound}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn growth_is_intake_minus_drain() {
        let outlook = FillForecast::default();
        assert_eq!(outlook.look(&"a", [100.0, 1.0, 1.0, 0.0]), [0.0; 4]);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let growth = outlook.look(&"a", [1100.0, 1.0, 0.0, 10.0]);
        assert_eq!(growth, [100.0, 0.0, -0.1, 1.0]);
        assert_eq!(
            outlook.look(&"a", [9e9; 4]),
            growth,
            "at the same moment nothing is learnt"
        );
        // It stops growing, which counts more the longer it lasts.
        let mut before = growth[0];
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_secs(15)).await;
            let growth = outlook.look(&"a", [1100.0, 1.0, 0.0, 0.0]);
            assert!(growth[0] < before, "{growth:?}");
            before = growth[0];
        }
        assert!(before < 0.1, "{before}");
        outlook.retain(|_| false);
        assert_eq!(outlook.look(&"a", [1.0; 4]), [0.0; 4]);
    }
}
