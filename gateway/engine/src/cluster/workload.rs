//! Measures the throughput of this node's shard and finds its heavy keys.

use std::{cmp::Reverse, collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ring::{HEAVY_MAX, HEAVY_PART, KeyCosts, Pins, RingKey, SPREADABLE_MAX, ShardWorkload};

/// Maximum keys tracked per window. Frequent keys are likely to be among the first.
const KEYS_MAX: usize = 10_000;

/// Counts processed bytes. Cheap to clone. The default value counts nothing.
#[derive(Clone, Debug, Default)]
pub struct Workload(Option<Arc<Mutex<LoadWindows>>>);

/// Counts the processed bytes of one key.
#[derive(Clone, Debug)]
pub struct LoadMeter {
    workload: Workload,
    key: RingKey,
}

/// The current and the previous window. Two are averaged so that once-a-minute scrapes are always
/// included.
#[derive(Debug, Default)]
struct LoadWindows {
    current: LoadWindow,
    previous: LoadWindow,
    /// The bytes of remote write targets in the same two windows.
    targets: HashMap<RingKey, u64>,
    previous_targets: HashMap<RingKey, u64>,
}

#[derive(Debug, Default)]
struct LoadWindow {
    bytes: u64,
    keys: HashMap<RingKey, u64>,
}

impl Workload {
    /// Creates a workload that counts.
    pub(super) fn counting() -> Self {
        Self(Some(Arc::default()))
    }

    pub(crate) const fn uncounted() -> Self {
        Self(None)
    }

    /// Whether load is counted, which is when the cluster balances it.
    pub fn is_counting(&self) -> bool {
        self.0.is_some()
    }

    /// Returns a meter for a key whose data is processed entirely on this node.
    pub fn load_meter(&self, key: RingKey) -> LoadMeter {
        let workload = self.clone();
        LoadMeter { workload, key }
    }

    /// Records bytes processed on this node.
    pub fn add(&self, bytes: u64) {
        self.with(|windows| windows.current.bytes += bytes);
    }

    /// Records the cost of keys received on this node, wherever they are processed.
    pub fn record_costs(&self, keys: impl IntoIterator<Item = (RingKey, u64)>) {
        self.with(|windows| {
            let counted = &mut windows.current.keys;
            for (key, bytes) in keys {
                if counted.len() < KEYS_MAX || counted.contains_key(&key) {
                    *counted.entry(key).or_default() += bytes;
                }
            }
        });
    }

    /// Records the cost of targets whose series were received on this node, and can be spread.
    pub fn record_targets(&self, targets: impl IntoIterator<Item = (RingKey, u64)>) {
        self.with(|windows| {
            let counted = &mut windows.targets;
            for (key, bytes) in targets {
                *counted.entry(key).or_default() += bytes;
            }
            // A heavy target arrives in bursts, so it need not be among the first.
            if counted.len() > KEYS_MAX {
                let mut costs: Vec<u64> = counted.values().copied().collect();
                let (_, &mut cutoff, _) =
                    costs.select_nth_unstable_by(KEYS_MAX / 2, |a, b| b.cmp(a));
                counted.retain(|_, cost| *cost > cutoff);
            }
        });
    }

    /// Returns the spread and the heaviest targets of the last two windows, and starts a new one.
    pub(super) fn rotate_targets(&self, window: Duration, pins: &Pins) -> KeyCosts {
        let mut totals = HashMap::new();
        self.with(|windows| {
            let current = std::mem::take(&mut windows.targets);
            totals = std::mem::replace(&mut windows.previous_targets, current);
            for (key, bytes) in &windows.previous_targets {
                *totals.entry(*key).or_default() += bytes;
            }
        });

        let mut totals: Vec<_> = totals.into_iter().collect();
        totals.sort_by_cached_key(|(key, bytes)| (!pins.is_spread(*key), Reverse(*bytes), *key));
        let seconds = (2 * window).as_secs_f64();
        let rate = |(key, bytes): (RingKey, u64)| (key, (bytes as f64 / seconds).ceil() as u64);
        totals.into_iter().take(SPREADABLE_MAX).map(rate).collect()
    }

    /// Returns the load over the last two windows, each of length `window`, and starts a new one.
    pub(super) fn rotate_window(&self, window: Duration) -> ShardWorkload {
        let mut work = ShardWorkload::default();
        self.with(|windows| {
            let LoadWindows {
                current, previous, ..
            } = windows;
            let seconds = (2 * window).as_secs_f64();
            let rate = |bytes: u64| (bytes as f64 / seconds) as u64;
            let bytes = current.bytes + previous.bytes;

            let mut keys = std::mem::take(&mut previous.keys);
            for (key, bytes) in &current.keys {
                *keys.entry(*key).or_default() += bytes;
            }

            let mut heavy: Vec<_> = keys
                .into_iter()
                .filter(|(_, cost)| cost * HEAVY_PART > bytes)
                .map(|(key, cost)| (key, rate(cost)))
                .collect();
            heavy.sort_by_key(|(key, rate)| (Reverse(*rate), *key));
            heavy.truncate(HEAVY_MAX);

            *previous = std::mem::take(current);
            work = ShardWorkload {
                rate: rate(bytes),
                heavy,
            };
        });
        work
    }

    fn with(&self, action: impl FnOnce(&mut LoadWindows)) {
        if let Some(windows) = &self.0 {
            action(&mut windows.lock());
        }
    }
}

impl LoadMeter {
    /// Records processed bytes.
    pub fn add(&self, bytes: u64) {
        self.workload.add(bytes);
        self.workload.record_costs([(self.key, bytes)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heavy_keys_are_reported() {
        const WINDOW: Duration = Duration::from_secs(10);
        let key = |number: u64| RingKey::from_hash(number);
        let workload = Workload::counting();
        (0..100).for_each(|number| workload.load_meter(key(number)).add(200));
        workload.load_meter(key(7)).add(2000);
        let work = workload.rotate_window(WINDOW);
        assert_eq!((work.rate, work.heavy), (1100, vec![(key(7), 110)]));
        // The key becomes light, and a key processed elsewhere is still weighed.
        (0..100).for_each(|number| workload.load_meter(key(number)).add(200));
        workload.record_costs([(key(3), 4000)]);
        assert_eq!(workload.rotate_window(WINDOW).heavy.len(), 2);
        let work = workload.rotate_window(WINDOW);
        assert_eq!((work.rate, work.heavy), (1000, vec![(key(3), 210)]));
        assert_eq!(workload.rotate_window(WINDOW), ShardWorkload::default());
        let disabled = Workload::default();
        disabled.load_meter(key(1)).add(5);
        assert_eq!(disabled.rotate_window(WINDOW), ShardWorkload::default());
    }

    #[test]
    fn heavy_target_is_found_after_many_light_ones() {
        let workload = Workload::counting();
        let light = |numbers: std::ops::Range<u64>| {
            for number in numbers {
                workload.record_targets([(RingKey::from_hash(number), 100 + number % 7)]);
            }
        };
        light(1..30_000);
        workload.record_targets([(RingKey::from_hash(0), 20_000)]);
        light(30_000..60_000);
        workload.with(|windows| assert!(windows.targets.len() <= KEYS_MAX));

        let costs = workload.rotate_targets(Duration::from_secs(10), &Pins::default());
        assert_eq!(costs.len(), SPREADABLE_MAX);
        assert_eq!(costs[&RingKey::from_hash(0)], 1000);
    }

    #[test]
    fn tracked_keys_are_bounded() {
        let workload = Workload::counting();
        let keys = (0..=KEYS_MAX as u64).map(|number| (RingKey::from_hash(number), 1));
        workload.record_costs(keys);
        workload.with(|windows| assert_eq!(windows.current.keys.len(), KEYS_MAX));
    }
}
