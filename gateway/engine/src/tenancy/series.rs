//! The active metric series or log streams of one tenant.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use super::series_keys::HashedLabels;

/// The number of new series from which the growing label is determined.
const SAMPLE_SERIES: u64 = 64;

/// The most label names that are compared, and the longest such name in bytes.
const SAMPLE_LABELS: usize = 64;
const LABEL_NAME_MAX: usize = 128;

/// Bytes of the memory budget per tracked series. A series uses 20 to 40 bytes.
const BUDGET_BYTES_PER_SERIES: u64 = 128;

/// Bounds the series that all tenants together keep in memory.
#[derive(Debug)]
pub(super) struct SeriesCapacity {
    max: u64,
    used: AtomicU64,
    has_warned: AtomicBool,
}

impl SeriesCapacity {
    pub(super) fn new(memory_budget: u64) -> Arc<Self> {
        Arc::new(Self {
            max: memory_budget / BUDGET_BYTES_PER_SERIES,
            used: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
        })
    }

    /// Series that are only counted leave half of the capacity to those that a limit depends on.
    fn acquire(&self, has_limit: bool) -> bool {
        let max = if has_limit { self.max } else { self.max / 2 };
        let fits = self.used.load(Ordering::Relaxed) < max;
        if fits {
            self.used.fetch_add(1, Ordering::Relaxed);
        } else if !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                series = max,
                "too many active series to track; further ones are accepted without being \
                 counted. Raise --memory.budget"
            );
        }
        fits
    }

    fn release(&self, series: usize) {
        self.used.fetch_sub(series as u64, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct ActiveSeries {
    /// The time of the last item of each series, in seconds since the process started.
    last_seen: HashMap<u64, u64>,
    /// The same for series over the limit that were accepted because it is only observed.
    observed: HashMap<u64, u64>,
    pub(super) only_observes: bool,
    capacity: Arc<SeriesCapacity>,
    growth: LabelGrowth,
    pub(super) limit: Option<u64>,
    /// Whether the ring assigns the series, so that no other node counts the same ones.
    pub(super) is_sharded: bool,
    /// The tenant's sharded series on the other nodes.
    pub(super) on_peers: u64,
}

impl ActiveSeries {
    pub(super) fn new(capacity: Arc<SeriesCapacity>) -> Self {
        Self {
            last_seen: HashMap::new(),
            observed: HashMap::new(),
            only_observes: false,
            capacity,
            growth: LabelGrowth::default(),
            limit: None,
            is_sharded: false,
            on_peers: 0,
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.within_limit() + self.observed.len() as u64
    }

    pub(super) fn within_limit(&self) -> u64 {
        self.last_seen.len() as u64
    }

    /// Marks a series as active. Returns false if it is new and the limit has been reached.
    pub(super) fn admit(&mut self, hash: u64, labels: HashedLabels<'_, '_>, now: u64) -> bool {
        if let Some(last_seen) = self.last_seen.get_mut(&hash) {
            *last_seen = now;
            return true;
        }
        if let Some(limit) = self.limit {
            let total = self.within_limit().saturating_add(self.on_peers);
            if total >= limit.saturating_sub(SAMPLE_SERIES / 2).max(limit / 2) {
                self.growth.record(hash, labels);
            }
            if total >= limit {
                if self.only_observes
                    && (self.observed.contains_key(&hash) || self.capacity.acquire(false))
                {
                    self.observed.insert(hash, now);
                }
                return false;
            }
        }
        if self.observed.remove(&hash).is_some() || self.capacity.acquire(self.limit.is_some()) {
            self.last_seen.insert(hash, now);
        }
        true
    }

    /// Removes the series whose last item was before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: u64) {
        for series in [&mut self.last_seen, &mut self.observed] {
            let before = series.len();
            series.retain(|_, last_seen| *last_seen >= cutoff);
            series.shrink_to(2 * series.len());
            self.capacity.release(before - series.len());
        }
        if self.last_seen.is_empty() {
            self.growth = LabelGrowth::default();
        }
    }

    /// The label with the most distinct values among the newest series, once the limit is near.
    pub(super) fn growing_label(&self) -> Option<&str> {
        self.growth.leader.as_deref().or(self.growth.most_varied())
    }
}

impl Drop for ActiveSeries {
    fn drop(&mut self) {
        self.capacity
            .release(self.last_seen.len() + self.observed.len());
    }
}

/// Counts the distinct values of each label in a sample of new series.
#[derive(Debug, Default)]
struct LabelGrowth {
    series: HashSet<u64>,
    values: BTreeMap<String, HashSet<u64>>,
    /// The result of the last complete sample.
    leader: Option<String>,
}

impl LabelGrowth {
    fn record(&mut self, hash: u64, labels: HashedLabels<'_, '_>) {
        if !self.series.insert(hash) {
            return;
        }
        for (name, value) in labels.take(SAMPLE_LABELS) {
            if let Some(values) = self.values.get_mut(name) {
                values.insert(value);
            } else if self.values.len() < SAMPLE_LABELS && name.len() <= LABEL_NAME_MAX {
                self.values.insert(name.to_owned(), HashSet::from([value]));
            }
        }
        if self.series.len() as u64 >= SAMPLE_SERIES {
            *self = Self {
                leader: self.most_varied().map(str::to_owned),
                ..Self::default()
            };
        }
    }

    fn most_varied(&self) -> Option<&str> {
        // Every histogram has many values of `le`, whichever label multiplies it.
        let candidates = self.values.iter().filter(|(name, _)| *name != "le");
        let (name, values) = candidates.max_by_key(|(_, values)| values.len())?;
        (values.len() > 1).then_some(name.as_str())
    }
}
