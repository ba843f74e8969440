//! Totals over a sliding one-hour window.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::{DistinctCount, LabelSavings, UsageKey};

/// Length of a bucket.
const BUCKET: Duration = Duration::from_secs(300);

/// Number of buckets in the window.
const BUCKETS: usize = 12;

/// Maximum number of groups per bucket. Beyond it, the smallest groups are evicted.
const KEYS_MAX: usize = 4000;

/// The totals of one group.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct GroupTotals {
    /// Number of log records, data points, profiles or spans.
    pub items: f64,
    /// Uncompressed size in bytes.
    pub bytes: f64,
    /// The distinct values of a label, or the distinct series of a metric.
    pub values: DistinctCount,
    /// The series that aggregation would save, for a Prometheus metric.
    pub savings: LabelSavings,
}

/// The totals for the last hour.
#[derive(Clone, Debug, Default)]
pub struct UsageTotals {
    /// The time covered, at most one hour.
    pub lasted: Duration,
    /// The totals per group.
    pub sums: HashMap<UsageKey, GroupTotals>,
}

/// The buckets of the last hour, oldest first.
#[derive(Debug, Default)]
pub(super) struct UsageWindow {
    parts: VecDeque<(Instant, HashMap<UsageKey, GroupTotals>)>,
}

impl GroupTotals {
    /// Creates a total with these counts.
    pub fn new(items: u64, bytes: u64) -> Self {
        Self {
            items: items as f64,
            bytes: bytes as f64,
            ..Self::default()
        }
    }

    /// Adds another total, scaled by `weight`.
    pub fn add(&mut self, other: &Self, weight: f64) {
        self.items += other.items * weight;
        self.bytes += other.bytes * weight;
        self.values.merge(&other.values);
        self.savings.merge(&other.savings);
    }
}

impl UsageWindow {
    /// Starts a new bucket when due and drops those older than an hour.
    pub(super) fn rotate(&mut self) {
        let now = Instant::now();
        if self
            .parts
            .back()
            .is_none_or(|(start, _)| now - *start >= BUCKET)
        {
            self.parts.push_back((now, HashMap::new()));
        }
        while let Some((start, _)) = self.parts.front()
            && (self.parts.len() > BUCKETS || now - *start >= BUCKET * BUCKETS as u32)
        {
            self.parts.pop_front();
        }
    }

    pub(super) fn add(&mut self, key: &UsageKey, sum: &GroupTotals, weight: f64) {
        let Some((_, sums)) = self.parts.back_mut() else {
            return;
        };
        if sums.len() >= KEYS_MAX && !sums.contains_key(key) {
            let mut bytes: Vec<f64> = sums.values().map(|sum| sum.bytes).collect();
            let middle = bytes.len() / 2;
            let (_, median, _) = bytes.select_nth_unstable_by(middle, f64::total_cmp);
            let median = *median;
            sums.retain(|_, sum| sum.bytes > median);
        }
        sums.entry(key.clone()).or_default().add(sum, weight);
    }

    /// Returns the totals of the buckets that overlap the last `range`.
    pub(super) fn totals(&self, range: Duration) -> UsageTotals {
        let parts = self
            .parts
            .iter()
            .filter(|(start, _)| start.elapsed().saturating_sub(BUCKET) < range);
        let lasted = parts.clone().next().map(|(start, _)| start.elapsed());
        let mut totals = UsageTotals {
            lasted: lasted.unwrap_or_default(),
            sums: HashMap::new(),
        };
        for (key, sum) in parts.flat_map(|(_, sums)| sums) {
            totals.sums.entry(key.clone()).or_default().add(sum, 1.0);
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{DataModel, UsageDimension},
        *,
    };
    use crate::batch::Signal;

    #[tokio::test(start_paused = true)]
    async fn largest_groups_survive_eviction() {
        let mut hour = UsageWindow::default();
        let key = |number: usize| UsageKey {
            signal: Signal::Metrics,
            form: DataModel::Prometheus,
            kind: UsageDimension::Metric,
            name: number.to_string().into(),
        };
        hour.rotate();
        for number in 0..3 * KEYS_MAX {
            hour.add(&key(0), &GroupTotals::new(1, 100), 1.0);
            hour.add(&key(number), &GroupTotals::new(1, 1), 1.0);
        }
        let sums = hour.totals(Duration::MAX).sums;
        assert!(sums.len() <= KEYS_MAX, "{}", sums.len());
        assert_eq!(sums[&key(0)].items, 3.0 * KEYS_MAX as f64 + 1.0);
    }
}
