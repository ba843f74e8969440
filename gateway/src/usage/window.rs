//! Totals over a sliding one-hour window.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use super::{
    DestinationFilter, DistinctCount, GroupSums, LabelSavings, ROUND, UsageDimension, UsageKey,
    breakdown::OTHER, rate::RecentRate, round::RoundTotals,
};
use crate::batch::Signal;

/// The rounds of a bucket: five minutes.
const BUCKET_ROUNDS: u32 = 20;

/// Number of buckets in the window.
const BUCKETS: usize = 12;

/// Maximum number of services, and of metrics and labels, per bucket. Beyond it, the smallest are
/// evicted.
const KEYS_MAX: usize = 4000;

/// Maximum number of tenant totals per bucket. Further tenants are counted together.
const TENANT_KEYS_MAX: usize = 10_000;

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
    /// The recent items per second.
    pub rate: f64,
    /// The number of inspected batches that contained the group.
    pub batches: u64,
    /// Whether batches that may have contained the group were not inspected.
    pub is_estimate: bool,
}

/// The totals for a time range.
#[derive(Clone, Debug, Default)]
pub struct UsageTotals {
    /// The time covered, at most one hour.
    pub lasted: Duration,
    /// The totals of each group at the selected destinations.
    pub sums: HashMap<UsageKey, GroupTotals>,
    /// The totals of every destination, whether it is selected or not.
    pub destinations: BTreeMap<(Arc<str>, Signal), GroupTotals>,
}

/// The buckets of the last hour, oldest first.
#[derive(Debug, Default)]
pub(super) struct UsageWindow {
    buckets: VecDeque<UsageBucket>,
    /// The number of finished rounds.
    round: u32,
}

/// Groups that are measured in the same way, and that compete for space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum GroupClass {
    Tenants,
    Services,
    Details,
}

#[derive(Debug, Default)]
struct UsageBucket {
    rounds: u32,
    /// The groups of each destination, by [`GroupClass`].
    groups: [HashMap<(Arc<str>, UsageKey), BucketEntry>; 3],
    /// The destinations that had too much data to inspect all of it.
    sampled: HashSet<(Arc<str>, Signal, GroupClass)>,
}

#[derive(Debug, Default)]
struct BucketEntry {
    totals: GroupTotals,
    /// Empty unless this is the group's newest entry.
    rate: RecentRate,
}

impl GroupClass {
    fn of(key: &UsageKey) -> Self {
        match key.kind {
            UsageDimension::Tenant => Self::Tenants,
            UsageDimension::Service(_) => Self::Services,
            _ => Self::Details,
        }
    }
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
        self.rate += other.rate * weight;
        self.batches += other.batches;
        self.is_estimate |= other.is_estimate;
        self.values.merge(&other.values);
        self.savings.merge(&other.savings);
    }
}

impl UsageWindow {
    /// Adds the totals of all destinations in one round.
    pub(super) fn add_round(&mut self, destinations: Vec<RoundTotals>) {
        self.round += 1;
        let newest = self.buckets.back();
        if newest.is_none_or(|newest| newest.rounds == BUCKET_ROUNDS) {
            self.buckets.push_back(UsageBucket::default());
        }
        let mut bucket = self.buckets.pop_back().unwrap_or_default();
        bucket.rounds += 1;
        for totals in destinations {
            for (class, is_sampled) in [
                (GroupClass::Services, totals.are_services_sampled),
                (GroupClass::Details, totals.are_details_sampled),
            ] {
                if is_sampled {
                    let destination = totals.destination.clone();
                    bucket.sampled.insert((destination, totals.signal, class));
                }
            }
            for (key, sum) in totals.sums {
                self.add(&mut bucket, (totals.destination.clone(), key), &sum);
            }
        }
        if self.buckets.len() == BUCKETS {
            self.buckets.pop_front();
        }
        self.buckets.push_back(bucket);
    }

    /// Adds a group's totals to the newest bucket, which is not in `self.buckets`.
    fn add(&mut self, bucket: &mut UsageBucket, mut key: (Arc<str>, UsageKey), sum: &GroupTotals) {
        let class = GroupClass::of(&key.1);
        let groups = &mut bucket.groups[class as usize];
        if class == GroupClass::Tenants {
            if groups.len() >= TENANT_KEYS_MAX && !groups.contains_key(&key) {
                key.1.name = OTHER.into();
            }
        } else if groups.len() >= KEYS_MAX && !groups.contains_key(&key) {
            let mut bytes: Vec<f64> = groups.values().map(|entry| entry.totals.bytes).collect();
            let middle = bytes.len() / 2;
            let (_, median, _) = bytes.select_nth_unstable_by(middle, f64::total_cmp);
            let median = *median;
            groups.retain(|_, entry| entry.totals.bytes > median);
            bucket.sampled.insert((key.0.clone(), key.1.signal, class));
        }

        let entry = groups.entry(key).or_insert_with_key(|key| {
            let mut older = self.buckets.iter_mut().rev();
            let previous = older.find_map(|older| older.groups[class as usize].get_mut(key));
            BucketEntry {
                totals: GroupTotals::default(),
                rate: previous
                    .map(|entry| mem::take(&mut entry.rate))
                    .unwrap_or_default(),
            }
        });
        entry.totals.add(sum, 1.0);
        entry.rate.add(self.round, sum.items);
    }

    /// Returns the totals of the buckets that overlap the last `range`.
    pub(super) fn totals(&self, range: Duration, filter: &DestinationFilter) -> UsageTotals {
        let mut lasted = Duration::ZERO;
        let mut sums = GroupSums::new();
        let mut destinations: BTreeMap<_, GroupTotals> = BTreeMap::new();
        let mut sampled = HashSet::new();
        for bucket in self.buckets.iter().rev() {
            if lasted >= range {
                break;
            }
            lasted += ROUND * bucket.rounds;
            for (destination, signal, class) in &bucket.sampled {
                if filter.selects(destination, *signal) {
                    sampled.insert((*signal, *class));
                }
            }

            for ((destination, key), entry) in bucket.groups.iter().flatten() {
                let add_to = |sum: &mut GroupTotals| {
                    sum.add(&entry.totals, 1.0);
                    sum.rate += entry.rate.per_second(self.round);
                };
                if key.kind == UsageDimension::Tenant {
                    add_to(
                        destinations
                            .entry((destination.clone(), key.signal))
                            .or_default(),
                    );
                }
                if filter.selects(destination, key.signal) {
                    add_to(sums.entry(key.clone()).or_default());
                }
            }
        }

        for (key, sum) in &mut sums {
            sum.is_estimate = sampled.contains(&(key.signal, GroupClass::of(key)));
        }
        UsageTotals {
            lasted,
            sums,
            destinations,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::DataModel, *};

    fn key(kind: UsageDimension, number: usize) -> UsageKey {
        UsageKey {
            signal: Signal::Metrics,
            form: DataModel::Prometheus,
            kind,
            name: number.to_string().into(),
        }
    }

    fn totals_of(sums: Vec<(UsageKey, GroupTotals)>) -> UsageTotals {
        let mut hour = UsageWindow::default();
        hour.add_round(vec![RoundTotals {
            destination: "a.b.c".into(),
            sums,
            signal: Signal::Metrics,
            are_services_sampled: false,
            are_details_sampled: false,
        }]);
        hour.totals(Duration::MAX, &DestinationFilter::All)
    }

    #[test]
    fn largest_groups_survive_eviction() {
        let metric = |number| key(UsageDimension::Metric, number);
        let sums = (0..3 * KEYS_MAX).flat_map(|number| {
            [
                (metric(0), GroupTotals::new(1, 100)),
                (metric(number), GroupTotals::new(1, 1)),
            ]
        });
        let sums = totals_of(sums.collect()).sums;
        assert!(sums.len() <= KEYS_MAX, "{}", sums.len());
        assert_eq!(sums[&metric(0)].items, 3.0 * KEYS_MAX as f64 + 1.0);
    }

    #[test]
    fn destination_stays_exact_with_too_many_tenants() {
        let tenant = |number| (key(UsageDimension::Tenant, number), GroupTotals::new(1, 1));
        let totals = totals_of((0..2 * TENANT_KEYS_MAX).map(tenant).collect());
        assert_eq!(totals.sums.len(), TENANT_KEYS_MAX + 1);
        let destination = totals.destinations.values().next().unwrap();
        assert_eq!(destination.items, 2.0 * TENANT_KEYS_MAX as f64);
    }
}
