//! The tenants that a pipeline has assigned to the data of a batch.
//!
//! Assignments travel back to the source in the effects of a batch, so that they are counted once,
//! in the commit that stores it. An item counts once for each tenant that a copy of it has.

use std::collections::{BTreeMap, HashSet};

use super::{LokiEntry, LokiPayload, Signal, SignalUsage, TENANT_LABEL, Tenant};

/// Part of a batch, in the units of the cost report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceivedData {
    pub(crate) usage: SignalUsage,
    /// The hashes of its metric series, if series are counted.
    pub(crate) series: Vec<u64>,
}

impl From<SignalUsage> for ReceivedData {
    fn from(usage: SignalUsage) -> Self {
        let series = Vec::new();
        Self { usage, series }
    }
}

impl ReceivedData {
    /// Measures streams by the tenants in their labels. Those without one are last, because an
    /// exporter may assign them to yet another tenant.
    pub fn of_streams(loki: &LokiPayload, fallback: &Tenant) -> Vec<(Tenant, Self)> {
        let mut named: BTreeMap<Option<&str>, SignalUsage> = BTreeMap::new();
        for stream in loki.streams() {
            *named.entry(stream.labels.get(TENANT_LABEL)).or_default() += SignalUsage {
                bytes: stream.entries.iter().map(LokiEntry::size).sum(),
                items: stream.entries.len() as u64,
            };
        }
        let parts = named.into_iter().rev().map(|(name, usage)| {
            let tenant = name.map_or_else(|| fallback.clone(), Tenant::sanitize);
            (tenant, usage.into())
        });
        parts.collect()
    }

    pub(crate) fn has_series(&self) -> bool {
        !self.series.is_empty()
    }

    fn add(&mut self, other: Self) {
        self.usage += other.usage;
        self.series.extend(other.series);
    }

    fn keep_larger(&mut self, other: Self) {
        if other.usage.items > self.usage.items {
            *self = other;
        }
    }
}

/// The tenants that components have assigned to the data of a batch.
#[derive(Clone, Debug, Default)]
pub struct TenantAssignments {
    /// `None` while there are no assignments.
    pub(crate) signal: Option<Signal>,
    pub(crate) tenants: BTreeMap<Tenant, ReceivedData>,
    /// The data that has an assignment. It is less than the sum if copies have different tenants.
    pub(crate) total: ReceivedData,
}

impl TenantAssignments {
    /// The assignments of distinct parts of a batch.
    pub fn of_parts(signal: Signal, parts: Vec<(Tenant, ReceivedData)>) -> Self {
        let mut assignments = Self::default();
        if !parts.is_empty() {
            assignments.complete(signal, parts, 0);
        }
        assignments
    }

    /// Whether the whole batch keeps its tenant.
    pub fn is_empty(&self) -> bool {
        self.signal.is_none()
    }

    /// Adds the assignments of other items.
    pub fn add(&mut self, other: Self) {
        self.combine(other, ReceivedData::add);
    }

    /// Adds the assignments of a copy of the same items, which count once for each tenant.
    pub fn add_copy(&mut self, mut other: Self) {
        // The sizes of all tenants are later scaled together, and one copy may have been edited.
        if other.total.usage.items == self.total.usage.items {
            other.resize(self.total.usage.bytes);
        }
        self.combine(other, ReceivedData::keep_larger);
    }

    /// Adds the assignments of copies that each have only some of the same `items`. Their overlap
    /// is unknown. They add up if they can be distinct, except for a tenant that is counted already.
    pub fn add_partial_copies(&mut self, copies: Vec<Self>, items: u64) {
        let (mut sum, mut largest) = (Self::default(), Self::default());
        for copy in copies {
            sum.add(copy.clone());
            largest.combine(copy, ReceivedData::keep_larger);
        }
        if sum.total.usage.items <= items {
            sum.tenants.retain(|it, _| !self.tenants.contains_key(it));
            largest.combine(sum, ReceivedData::keep_larger);
        }
        self.combine(largest, ReceivedData::keep_larger);
    }

    fn combine(&mut self, other: Self, combine: fn(&mut ReceivedData, ReceivedData)) {
        if self.is_empty() {
            *self = other;
        } else if self.signal == other.signal {
            combine(&mut self.total, other.total);
            for (tenant, data) in other.tenants {
                combine(self.tenants.entry(tenant).or_default(), data);
            }
        }
    }

    /// Assigns the data that later components have neither assigned nor `rejected`. `parts` is the
    /// batch that they were given, by tenant. If it is unknown whose data remains, the first parts
    /// take precedence.
    pub fn complete(&mut self, signal: Signal, parts: Vec<(Tenant, ReceivedData)>, rejected: u64) {
        if self.signal != Some(signal) {
            *self = Self::default();
        }
        self.signal = Some(signal);

        let mut whole = SignalUsage::default();
        parts.iter().for_each(|(_, part)| whole += part.usage);
        let accepted = whole.items.saturating_sub(rejected);
        let whole = SignalUsage::share(whole.bytes, whole.items, accepted);
        let mut rest = whole.saturating_sub(self.total.usage);
        if rest.items == 0 {
            // A conversion can add items, which the previous tenant never had.
            self.total.usage.items = accepted;
            return self.resize(whole.bytes);
        }

        // Relabelling changes the hashes, so the difference of the lengths decides how many remain.
        let all_series: usize = parts.iter().map(|(_, part)| part.series.len()).sum();
        let mut rest_series = all_series.saturating_sub(self.total.series.len());
        let assigned_series: HashSet<u64> = self.total.series.iter().copied().collect();
        for (tenant, part) in parts {
            let assigned = self.tenants.entry(tenant).or_default();
            let missing = part.usage.saturating_sub(assigned.usage);
            let usage = SignalUsage {
                bytes: missing.bytes.min(rest.bytes),
                items: missing.items.min(rest.items),
            };
            rest = rest.saturating_sub(usage);
            let mut series = part.series;
            let missing_series = series.len().saturating_sub(assigned.series.len());
            series.retain(|hash| !assigned_series.contains(hash));
            series.truncate(missing_series.min(rest_series));
            rest_series -= series.len();
            let data = ReceivedData { usage, series };
            self.total.add(data.clone());
            assigned.add(data);
        }
    }

    /// Scales the sizes to that of the original batch, whose items a component may have edited.
    fn resize(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.total.usage.bytes, bytes);
        for data in self.tenants.values_mut() {
            data.usage.bytes = data.usage.bytes.saturating_mul(bytes) / before.max(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// One sample of ten bytes for each series.
    fn part(tenant: &str, series: Range<u64>) -> (Tenant, ReceivedData) {
        let items = series.end - series.start;
        let data = ReceivedData {
            usage: SignalUsage::share(10, 1, items),
            series: series.collect(),
        };
        (Tenant::new(tenant).unwrap(), data)
    }

    fn assign(parts: &[(&str, Range<u64>)]) -> TenantAssignments {
        let parts = parts
            .iter()
            .map(|(name, series)| part(name, series.clone()));
        TenantAssignments::of_parts(Signal::Metrics, parts.collect())
    }

    /// The items and series of each tenant, for a source that has received 100 series.
    fn count(mut assignments: TenantAssignments) -> String {
        assignments.complete(Signal::Metrics, vec![part("source", 0..100)], 0);
        let tenants = assignments.tenants.iter();
        let counts = tenants.map(|(tenant, data)| {
            assert_eq!(data.usage.bytes, 10 * data.usage.items);
            format!("{tenant}={}/{}", data.usage.items, data.series.len())
        });
        Vec::from_iter(counts).join(" ")
    }

    #[test]
    fn unassigned_data_stays_with_the_source_even_if_the_rest_was_relabelled() {
        assert_eq!(count(assign(&[("a", 0..60)])), "a=60/60 source=40/40");
        assert_eq!(count(assign(&[("a", 500..560)])), "a=60/60 source=40/40");
    }

    #[test]
    fn each_part_keeps_its_own_series() {
        let parts = [("a", 0..40), ("b", 40..100)];
        assert_eq!(count(assign(&parts)), "a=40/40 b=60/60");

        let mut relabelled = assign(&[("a", 500..540)]);
        let parts = parts.map(|(name, series)| part(name, series));
        relabelled.complete(Signal::Metrics, parts.into(), 0);
        assert_eq!(count(relabelled), "a=40/40 b=60/60");
    }

    #[test]
    fn last_assignment_wins() {
        let mut assignments = assign(&[("b", 0..30)]);
        assignments.complete(Signal::Metrics, vec![part("a", 0..100)], 0);
        assert_eq!(count(assignments), "a=70/70 b=30/30");
    }

    #[test]
    fn copies_count_once_and_parts_add_up() {
        let mut assignments = assign(&[("a", 0..30)]);
        assignments.add_copy(assign(&[("a", 0..30)]));
        assignments.add(assign(&[("a", 30..50)]));
        assert_eq!(count(assignments), "a=50/50 source=50/50");
    }

    #[test]
    fn partial_copies_add_up_only_if_they_can_be_distinct() {
        let merge = |rest: &[(&str, Range<u64>)], copies: [Range<u64>; 2]| {
            let mut assignments = assign(rest);
            let copies = copies.map(|series| assign(&[("a", series)]));
            assignments.add_partial_copies(copies.into(), 100);
            count(assignments)
        };
        assert_eq!(merge(&[], [0..30, 30..50]), "a=50/50 source=50/50");
        assert_eq!(merge(&[], [0..80, 0..70]), "a=80/80 source=20/20");
        let rest = [("a", 0..40), ("b", 40..100)];
        assert_eq!(merge(&rest, [0..40, 0..30]), "a=40/40 b=60/60");
    }

    #[test]
    fn edited_copy_does_not_change_the_size_of_another() {
        let (tenant, mut data) = part("a", 0..100);
        data.usage.bytes *= 3;
        let mut assignments = assign(&[("source", 0..100)]);
        let edited = TenantAssignments::of_parts(Signal::Metrics, vec![(tenant, data)]);
        assignments.add_copy(edited);
        assert_eq!(count(assignments), "a=100/100 source=100/100");
    }

    #[test]
    fn edited_items_keep_their_received_size() {
        let (tenant, mut data) = part("a", 0..100);
        data.usage.bytes *= 3;
        let assignments = TenantAssignments::of_parts(Signal::Metrics, vec![(tenant, data)]);
        assert_eq!(count(assignments), "a=100/100");
    }
}
