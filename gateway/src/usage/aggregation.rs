//! Estimates how many series `prometheus.aggregate` would save, and proposes its rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use aggregate::{Aggregation, RuleSet};
use protos::prometheus::{Labels, NAME, SeriesView};
use query_needs::{
    AggregationChange, QuerySet, SeriesChange, ValueSet, format_aggregation_rule, format_warnings,
};
use serde::{Deserialize, Serialize};

use super::{DistinctCount, breakdown::series_id};

/// Labels that identify a process. They are removed together, because any one of them would keep
/// the series apart.
const INSTANCE_LABELS: [&str; 14] = [
    "instance",
    "container_id",
    "host",
    "host_name",
    "hostname",
    "k8s_node_name",
    "k8s_pod_name",
    "k8s_pod_uid",
    "kubernetes_pod_name",
    "node",
    "pod",
    "pod_ip",
    "pod_name",
    "service_instance_id",
];

/// Labels that no proposal removes.
const KEPT_LABELS: [&str; 4] = [NAME, "__replica__", "job", "le"];

const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

/// Endings of metrics that carry labels for joins, or a time.
const NON_ADDITIVE_SUFFIXES: [&str; 5] = ["_info", "_labels", "_annotations", "_created", "_owner"];

/// Words in the names of gauges whose sum means nothing: times, extremes, ratios and states.
const NON_ADDITIVE_WORDS: [&str; 21] = [
    "seconds",
    "milliseconds",
    "time",
    "timestamp",
    "starttime",
    "uptime",
    "max",
    "maximum",
    "min",
    "minimum",
    "peak",
    "avg",
    "average",
    "mean",
    "median",
    "ratio",
    "percent",
    "utilization",
    "celsius",
    "version",
    "up",
];

/// The most labels that are considered for one metric.
const CANDIDATES_MAX: usize = 16;

/// The most tenants that are named for one metric.
const TENANTS_MAX: usize = 16;

/// Stands for the tenants that are not named. Only a rule for all tenants covers it.
const ANY_TENANT: &str = "*";

/// Precedes the proposal for a metric that has a rule for some tenants.
const SCOPED_RULE_COMMENT: &str = "// Add this after the rule that some tenants already have. The \
                                   estimate can include their series.\n";

/// The most rules in the proposal for a label.
const RULES_MAX: usize = 5;

/// A smaller saving than this fraction (1/n) is within the error of the estimates.
const SAVING_DIVISOR: usize = 4;

/// The effect of removing each label from one metric.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LabelSavings {
    is_native_histogram: bool,
    candidates: BTreeMap<String, LabelRemoval>,
    /// The tenants of the sampled series. Empty if they are unknown.
    #[serde(default)]
    tenants: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct LabelRemoval {
    labels: BTreeSet<String>,
    inputs: DistinctCount,
    outputs: DistinctCount,
}

/// Rules for `prometheus.aggregate`, and their estimated effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AggregationProposal {
    /// The source text of the `rule` blocks.
    pub rules: String,
    /// The number of series that have the removed labels.
    pub inputs: usize,
    /// The number of series that would replace them.
    pub outputs: usize,
}

fn candidate_of(label: &str) -> &str {
    if INSTANCE_LABELS.contains(&label) {
        INSTANCE_LABELS[0]
    } else {
        label
    }
}

/// A label of a sampled series.
pub(super) struct SampledLabel<'a> {
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    pub(super) hash: u64,
    /// The removal that includes this label, if any may.
    candidate: Option<&'a str>,
}

/// Replaces the labels of the previous series in `decoded`. Most are the same, and are kept.
pub(super) fn decode_labels<'a>(labels: Labels<'a>, decoded: &mut Vec<SampledLabel<'a>>) {
    let mut count = 0;
    for (name, value) in labels.iter_bytes() {
        let decode = || {
            let [name, value] =
                [name, value].map(|bytes| str::from_utf8(bytes).unwrap_or_default());
            SampledLabel {
                name,
                value,
                hash: series_id(0, name, value),
                candidate: (!KEPT_LABELS.contains(&name)).then(|| candidate_of(name)),
            }
        };
        match decoded.get_mut(count) {
            Some(old) if old.name.as_bytes() == name && old.value.as_bytes() == value => {}
            Some(old) => *old = decode(),
            None => decoded.push(decode()),
        }
        count += 1;
    }
    decoded.truncate(count);
}

impl LabelSavings {
    /// Counts a series that is not a quantile. `id` is the sum of the hashes of its labels.
    pub(super) fn observe(&mut self, series: SeriesView<'_>, labels: &[SampledLabel<'_>], id: u64) {
        self.is_native_histogram |= series.histograms().next().is_some();

        let is_instance = |label: &SampledLabel<'_>| label.candidate == Some(INSTANCE_LABELS[0]);
        let instance_labels = labels.iter().filter(|label| is_instance(label));
        let instance_id = instance_labels
            .map(|label| label.hash)
            .fold(0, u64::wrapping_add);
        for label in labels {
            let Some(candidate) = label.candidate else {
                continue;
            };
            let removed_id = if is_instance(label) {
                instance_id
            } else {
                label.hash
            };
            self.update_removal(candidate, |removal| {
                removal.add_label(label.name);
                removal.inputs.insert(id);
                removal.outputs.insert(id.wrapping_sub(removed_id));
            });
        }
    }

    /// Records the tenant of the observed series.
    pub(super) fn attribute_to(&mut self, tenant: &str) {
        if !self.candidates.is_empty() {
            self.add_tenant(tenant);
        }
    }

    fn add_tenant(&mut self, tenant: &str) {
        if !self.tenants.contains(tenant) {
            let is_named = self.tenants.len() < TENANTS_MAX;
            let name = if is_named { tenant } else { ANY_TENANT };
            self.tenants.insert(name.to_owned());
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for tenant in &other.tenants {
            self.add_tenant(tenant);
        }
        self.is_native_histogram |= other.is_native_histogram;
        for (candidate, added) in &other.candidates {
            self.update_removal(candidate, |removal| {
                added.labels.iter().for_each(|name| removal.add_label(name));
                removal.inputs.merge(&added.inputs);
                removal.outputs.merge(&added.outputs);
            });
        }
    }

    /// Frees the estimates of labels whose removal saves too little, and returns the largest saving.
    pub(super) fn retain_worthwhile(&mut self) -> usize {
        self.candidates.retain(|_, removal| removal.saving() > 0);
        self.candidates
            .values()
            .map(LabelRemoval::saving)
            .max()
            .unwrap_or(0)
    }

    fn update_removal(&mut self, candidate: &str, update: impl FnOnce(&mut LabelRemoval)) {
        if let Some(removal) = self.candidates.get_mut(candidate) {
            update(removal);
        } else if self.candidates.len() < CANDIDATES_MAX {
            update(self.candidates.entry(candidate.to_owned()).or_default());
        }
    }
}

impl LabelRemoval {
    fn add_label(&mut self, name: &str) {
        if !self.labels.contains(name) {
            self.labels.insert(name.to_owned());
        }
    }

    fn saving(&self) -> usize {
        let inputs = self.inputs.estimate();
        let saving = inputs.saturating_sub(self.outputs.estimate());
        if saving * SAVING_DIVISOR < inputs {
            0
        } else {
            saving
        }
    }
}

/// The savings of metric families. The series of a classic histogram are one family.
#[derive(Debug, Default)]
pub struct FamilySavings<'q> {
    /// The queries whose results no proposal may change.
    queries: Option<&'q QuerySet>,
    families: BTreeMap<String, LabelSavings>,
    classic_histograms: BTreeSet<String>,
    /// The families that a running rule consumes for only some of their tenants.
    partly_consumed: BTreeSet<String>,
}

impl<'q> FamilySavings<'q> {
    /// Groups metrics, each with its name.
    pub fn new<'a>(metrics: impl Iterator<Item = (&'a str, &'a LabelSavings)> + Clone) -> Self {
        // Many gauges end in `_count`, so that suffix alone proves nothing.
        let stems = metrics
            .clone()
            .filter_map(|(name, _)| name.strip_suffix("_bucket").or(name.strip_suffix("_sum")));
        let mut savings = Self {
            classic_histograms: stems.map(str::to_owned).collect(),
            ..Self::default()
        };

        for (name, metric) in metrics {
            savings
                .families
                .entry(savings.family_of(name).to_owned())
                .or_default()
                .merge(metric);
        }
        savings
    }

    /// Proposes only rules that the `queries` allow, and none for a metric that the `running` rules
    /// consume for all of its tenants.
    #[must_use]
    pub fn restricted(mut self, queries: Option<&'q QuerySet>, running: &[Arc<RuleSet>]) -> Self {
        for family in Vec::from_iter(self.families.keys().cloned()) {
            let names = self.names_of(&family);
            let has_rule = |consumes: &dyn Fn(&RuleSet, &str) -> bool| {
                let mut sets = running.iter();
                sets.any(|rules| names.iter().any(|name| consumes(rules, name)))
            };
            if !has_rule(&RuleSet::consumes_metric) {
                continue;
            }

            let is_covered =
                |tenant: &str| has_rule(&|it, name| it.consumes_metric_of(name, tenant));
            let tenants = &self.families[&family].tenants;
            if is_covered(ANY_TENANT)
                || !tenants.is_empty() && tenants.iter().all(|tenant| is_covered(tenant))
            {
                self.families.remove(&family);
            } else {
                self.partly_consumed.insert(family);
            }
        }
        Self { queries, ..self }
    }

    /// The rule that saves the most series of a metric.
    pub fn propose_for_metric(&self, name: &str) -> Option<AggregationProposal> {
        let family = self.family_of(name);
        let removals = self.families.get(family)?.candidates.values();
        self.propose(removals.map(|removal| (family, removal)).collect(), 1)
    }

    /// Rules for the metrics in which a label costs the most series.
    pub fn propose_for_label(&self, label: &str) -> Option<AggregationProposal> {
        let removals = self.families.iter().filter_map(|(family, savings)| {
            let removal = savings.candidates.get(candidate_of(label))?;
            removal
                .labels
                .contains(label)
                .then_some((family.as_str(), removal))
        });
        self.propose(removals.collect(), RULES_MAX)
    }

    fn propose(
        &self,
        mut removals: Vec<(&str, &LabelRemoval)>,
        rules_max: usize,
    ) -> Option<AggregationProposal> {
        removals.retain(|(family, removal)| removal.saving() > 0 && self.is_additive(family));
        removals.sort_by_key(|(_, removal)| std::cmp::Reverse(removal.saving()));

        let allowed = removals.into_iter().filter_map(|(family, removal)| {
            Some((self.format_rule(family, &removal.labels)?, removal))
        });
        let (rules, removals): (Vec<_>, Vec<_>) = allowed.take(rules_max).unzip();
        (!rules.is_empty()).then(|| AggregationProposal {
            rules: rules.join("\n\n"),
            inputs: removals
                .iter()
                .map(|removal| removal.inputs.estimate())
                .sum(),
            outputs: removals
                .iter()
                .map(|removal| removal.outputs.estimate())
                .sum(),
        })
    }

    fn family_of<'a>(&self, name: &'a str) -> &'a str {
        let stem = HISTOGRAM_SUFFIXES
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix));
        stem.filter(|stem| self.classic_histograms.contains(*stem))
            .unwrap_or(name)
    }

    fn is_histogram(&self, family: &str) -> bool {
        self.classic_histograms.contains(family) || self.families[family].is_native_histogram
    }

    /// Whether the sum of a family's series is meaningful, as far as its name shows.
    fn is_additive(&self, family: &str) -> bool {
        if self.is_histogram(family) || family.ends_with("_total") {
            return true;
        }
        let name = family.to_ascii_lowercase().replace(['.', ':'], "_");
        !NON_ADDITIVE_SUFFIXES
            .iter()
            .any(|suffix| name.ends_with(suffix))
            && !name
                .split('_')
                .any(|word| NON_ADDITIVE_WORDS.contains(&word))
    }

    fn names_of(&self, family: &str) -> Vec<String> {
        let suffixes = HISTOGRAM_SUFFIXES
            .iter()
            .filter(|_| self.is_histogram(family));
        let members = suffixes.map(|suffix| format!("{family}{suffix}"));
        [family.to_owned()].into_iter().chain(members).collect()
    }

    /// Returns `None` if the queries allow no rule that removes `labels`.
    fn format_rule(&self, family: &str, labels: &BTreeSet<String>) -> Option<String> {
        use Aggregation::{Counter, Histogram, Max, Min, Sum};

        let (names, labels) = (
            self.names_of(family),
            Vec::from_iter(labels.iter().cloned()),
        );
        let candidates: &[Aggregation] = if self.is_histogram(family) {
            &[Histogram]
        } else if family.ends_with("_total") {
            &[Counter]
        } else {
            &[Sum, Min, Max, Counter]
        };

        let (aggregation, mut comment) = match self.queries {
            Some(queries) => {
                let metrics = ValueSet::of(&names);
                let aggregation = queries.find_aggregation(&metrics, candidates, &labels)?;
                let change = AggregationChange::with_defaults(&metrics, aggregation, &labels);
                let warnings = queries.find_conflicts(&SeriesChange::Aggregate(change));
                (aggregation, format_warnings(&warnings))
            }
            None if candidates[0] == Sum => (
                Sum,
                "// Use the type \"counter\" if you query it with rate().\n".to_owned(),
            ),
            None => (candidates[0], String::new()),
        };
        if self.partly_consumed.contains(family) {
            comment.insert_str(0, SCOPED_RULE_COMMENT);
        }
        Some(comment + &format_aggregation_rule(&names, aggregation, &labels, &[]))
    }
}

#[cfg(test)]
mod tests;
