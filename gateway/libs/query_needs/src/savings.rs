//! Counts the series of a backend, and suggests the rules that no query contradicts.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
};

use aggregate::Aggregation;
use syntax::pattern;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    AggregationChange, NAME, QueryConflict, QuerySet, SeriesChange, ValueSet, change::INSTANCE,
};

/// Metrics that alerts and joins rely on, whether or not a known query reads them.
const ESSENTIAL_METRICS: [&str; 2] = ["up", "target_info"];

/// Metrics that the backend produces itself, like those of recording rules.
const BACKEND_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];

/// Corten's metrics have this prefix, or come from a target that has [`OWN_BUILD_INFO`].
const OWN_PREFIX: &str = "corten_";
const OWN_BUILD_INFO: &str = "corten_build_info";

/// Labels that no rule removes. Backends tell HA replicas apart by `cluster` and `__replica__`.
const KEPT_LABELS: [&str; 7] = [
    NAME,
    "__replica__",
    "cluster",
    "corten_aggregated",
    "job",
    "le",
    "quantile",
];

/// A relabelling rule does not load with a longer regular expression.
const DROP_PATTERN_BYTES_MAX: usize = 64 << 10;

/// An aggregation rule that saves less than this fraction (1/n) is not worth its delay.
const SAVING_DIVISOR: usize = 4;

/// Whether a metric must not be dropped, even if no query reads it.
pub fn is_essential_metric(name: &str) -> bool {
    ESSENTIAL_METRICS.contains(&name) || name.starts_with(OWN_PREFIX)
}

/// The type of a metric family in a backend's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// A counter.
    Counter,
    /// A gauge.
    Gauge,
    /// A classic or native histogram.
    Histogram,
    /// A summary.
    Summary,
}

/// A rule that a [`SavingsPlanner`] suggests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SuggestedRule {
    /// Drops these metrics. Each has the number of its series, and the largest is first.
    Drop(Vec<(String, usize)>),
    /// Combines series.
    Aggregate {
        /// The metrics of one family.
        names: Vec<String>,
        /// How they are combined.
        aggregation: Aggregation,
        /// The labels that are removed.
        labels: Vec<String>,
    },
}

/// A rule and its effect.
#[derive(Clone, Debug)]
pub struct Suggestion<'a> {
    /// The rule.
    pub rule: SuggestedRule,
    /// The series without the rule.
    pub series_before: usize,
    /// The series with the rule.
    pub series_after: usize,
    /// The queries that need suitable settings.
    pub warnings: Vec<QueryConflict<'a>>,
}

impl Suggestion<'_> {
    /// The series that the rule saves.
    pub fn saved_series(&self) -> usize {
        self.series_before - self.series_after
    }
}

/// The result of a [`SavingsPlanner`].
#[derive(Debug)]
pub struct SavingsPlan<'a> {
    /// The largest saving first.
    pub suggestions: Vec<Suggestion<'a>>,
    /// All series that were counted.
    pub series: usize,
    /// The metrics that queries read, and that have no type.
    pub untyped_metrics: usize,
}

#[derive(Debug, Default)]
struct MetricSeries {
    count: usize,
    /// The hashes of their `job` and `instance`.
    targets: HashSet<u64>,
    /// The family whose rule would select them.
    family: Option<String>,
    /// The hashes of the labels that they keep in that rule.
    outputs: HashSet<u64>,
}

#[derive(Debug)]
struct FamilyRule {
    names: Vec<String>,
    aggregation: Aggregation,
    /// The labels that the rule must remove.
    required_labels: Vec<String>,
    /// Whether the rule may remove each label that was seen.
    labels: BTreeMap<String, bool>,
}

/// Receives each series of a backend once.
#[derive(Debug)]
pub struct SavingsPlanner<'a> {
    queries: &'a QuerySet,
    types: HashMap<String, MetricType>,
    metrics: HashMap<String, MetricSeries>,
    /// `None` if the queries allow no rule.
    families: BTreeMap<String, Option<FamilyRule>>,
}

impl<'a> SavingsPlanner<'a> {
    /// `types` has the type of each metric family.
    pub fn new(queries: &'a QuerySet, types: HashMap<String, MetricType>) -> Self {
        Self {
            queries,
            types,
            metrics: HashMap::new(),
            families: BTreeMap::new(),
        }
    }

    /// Counts a series, given its labels and its name.
    pub fn add_series(&mut self, labels: &BTreeMap<String, String>) {
        let value = |label: &str| labels.get(label).map_or("", String::as_str);
        let name = value(NAME);
        if !self.metrics.contains_key(name) {
            let series = MetricSeries {
                family: self.plan_family(name),
                ..MetricSeries::default()
            };
            self.metrics.insert(name.to_owned(), series);
        }
        let Some(series) = self.metrics.get_mut(name) else {
            return;
        };
        series.count += 1;
        (series.targets).insert(hash_pair(0, value("job"), value("instance")));

        let rule = (series.family.as_ref()).and_then(|it| self.families.get_mut(it)?.as_mut());
        let Some(rule) = rule else {
            return;
        };
        let mut output = 0;
        let mut has_removed_label = false;
        for (label, value) in labels {
            if rule.may_remove(label, self.queries) {
                has_removed_label = true;
            } else {
                output = hash_pair(output, label, value);
            }
        }
        // Such an output gets an additional label.
        series.outputs.insert(output ^ u64::from(has_removed_label));
    }

    /// The family of a metric, its type, and the names that one rule must select together.
    fn find_family(&self, name: &str) -> Option<(String, MetricType, &'static [&'static str])> {
        let typed = |family: &str| Some((family.to_owned(), *self.types.get(family)?));
        let suffixes = ["_bucket", "_count", "_sum", "_total"];
        let stem = suffixes.iter().find_map(|suffix| name.strip_suffix(suffix));
        let (family, metric_type) = typed(name).or_else(|| typed(stem?))?;

        let suffix = &name[family.len()..];
        let members: &[&str] = match (metric_type, suffix) {
            (MetricType::Counter | MetricType::Gauge, "") => &[""],
            (MetricType::Counter, "_total") => &["_total"],
            (MetricType::Histogram, "" | "_bucket" | "_count" | "_sum") => {
                &["", "_bucket", "_count", "_sum"]
            }
            (MetricType::Summary, "_count" | "_sum") => &["_count", "_sum"],
            _ => return None,
        };
        Some((family, metric_type, members))
    }

    /// Returns the key of a metric's family in `families`, if a query reads the metric.
    fn plan_family(&mut self, name: &str) -> Option<String> {
        if self.may_drop(name) {
            return None;
        }
        let (family, metric_type, members) = self.find_family(name)?;
        let names = Vec::from_iter(members.iter().map(|suffix| format!("{family}{suffix}")));
        let key = names.concat();
        let candidates: &[Aggregation] = match metric_type {
            MetricType::Counter => &[Aggregation::Counter],
            MetricType::Gauge => &[Aggregation::Sum, Aggregation::Min, Aggregation::Max],
            MetricType::Histogram | MetricType::Summary => &[Aggregation::Histogram],
        };
        self.families.entry(key.clone()).or_insert_with(|| {
            let metrics = ValueSet::of(&names);
            // A query with `without` allows only a rule that removes a label from every series.
            let mut choices = [Vec::new(), vec![INSTANCE.to_owned()]].into_iter();
            let (aggregation, required_labels) = choices.find_map(|labels| {
                let aggregation = self.queries.find_aggregation(&metrics, candidates, &labels);
                aggregation.zip(Some(labels))
            })?;
            Some(FamilyRule {
                aggregation,
                required_labels,
                names,
                labels: BTreeMap::new(),
            })
        });
        Some(key)
    }

    fn may_drop(&self, name: &str) -> bool {
        (self.queries).allows(&SeriesChange::Drop(ValueSet::of([name])))
    }

    /// Whether a rule may change a metric that no query reads.
    fn is_changeable(&self, name: &str, series: &MetricSeries) -> bool {
        let own_targets = self.metrics.get(OWN_BUILD_INFO).map(|it| &it.targets);
        let is_own = own_targets.is_some_and(|targets| !targets.is_disjoint(&series.targets));
        let is_from_backend =
            BACKEND_METRICS.contains(&name) || self.queries.recorded.contains(name);
        !(is_own || is_from_backend || is_essential_metric(name) || name.is_empty())
    }

    /// Returns the rules for the series that were added.
    pub fn finish(self) -> SavingsPlan<'a> {
        let changeable = self.metrics.iter();
        let changeable = changeable.filter(|(name, series)| self.is_changeable(name, series));
        let (mut unread, read): (Vec<_>, Vec<_>) =
            changeable.partition(|(name, _)| self.may_drop(name));

        unread.sort_by_key(|(name, series)| (Reverse(series.count), *name));
        let mut dropped: Vec<Vec<(String, usize)>> = Vec::new();
        let mut pattern_bytes = 0;
        for (name, series) in unread {
            let bytes = pattern::quote(name).len() + "|".len();
            pattern_bytes += bytes;
            match dropped
                .last_mut()
                .filter(|_| pattern_bytes <= DROP_PATTERN_BYTES_MAX)
            {
                Some(metrics) => metrics.push((name.clone(), series.count)),
                None => {
                    pattern_bytes = bytes;
                    dropped.push(vec![(name.clone(), series.count)]);
                }
            }
        }
        let dropped = dropped.into_iter().map(|metrics| Suggestion {
            series_before: metrics.iter().map(|(_, series)| series).sum(),
            series_after: 0,
            rule: SuggestedRule::Drop(metrics),
            warnings: Vec::new(),
        });
        let aggregated = (self.families.values().flatten()).filter_map(|it| self.suggest(it));
        let mut suggestions = Vec::from_iter(dropped.chain(aggregated));
        suggestions.retain(|it| it.saved_series() > 0);
        suggestions.sort_by_key(|it| Reverse(it.saved_series()));

        let is_untyped =
            |name: &str| !self.types.contains_key(name) && self.find_family(name).is_none();
        SavingsPlan {
            suggestions,
            series: self.metrics.values().map(|series| series.count).sum(),
            untyped_metrics: read.iter().filter(|(name, _)| is_untyped(name)).count(),
        }
    }

    fn suggest(&self, rule: &FamilyRule) -> Option<Suggestion<'a>> {
        let (mut series_before, mut series_after) = (0, 0);
        for (name, series) in (rule.names.iter()).filter_map(|it| self.metrics.get_key_value(it)) {
            if !self.is_changeable(name, series) {
                return None;
            }
            // The drop rule has the saving of the members that no query reads.
            if series.family.is_some() {
                series_before += series.count;
                series_after += series.outputs.len();
            }
        }

        let removed = rule.labels.iter().filter(|(_, may_remove)| **may_remove);
        let labels = Vec::from_iter(removed.map(|(label, _)| label.clone()));
        if !rule.required_labels.iter().all(|it| labels.contains(it)) {
            return None;
        }
        let metrics = ValueSet::of(&rule.names);
        let change = AggregationChange::with_defaults(&metrics, rule.aggregation, &labels);
        ((series_before - series_after) * SAVING_DIVISOR >= series_before).then(|| Suggestion {
            warnings: (self.queries).find_conflicts(&SeriesChange::Aggregate(change)),
            rule: SuggestedRule::Aggregate {
                names: rule.names.clone(),
                aggregation: rule.aggregation,
                labels,
            },
            series_before,
            series_after,
        })
    }
}

impl FamilyRule {
    fn may_remove(&mut self, label: &str, queries: &QuerySet) -> bool {
        if let Some(may_remove) = self.labels.get(label) {
            return *may_remove;
        }
        let metrics = ValueSet::of(&self.names);
        let labels = [&self.required_labels[..], &[label.to_owned()]].concat();
        let may_remove = !KEPT_LABELS.contains(&label)
            && (queries.find_aggregation(&metrics, &[self.aggregation], &labels)).is_some();
        self.labels.insert(label.to_owned(), may_remove);
        may_remove
    }
}

fn hash_pair(seed: u64, one: &str, other: &str) -> u64 {
    xxh3_64_with_seed(other.as_bytes(), seed ^ xxh3_64(one.as_bytes()))
}
