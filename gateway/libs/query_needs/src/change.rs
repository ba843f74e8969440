//! Finds the queries whose results a rule can change.

use std::{fmt, time::Duration};

use aggregate::{Aggregation, Grouping, Rule};
use syntax::format_duration;

use crate::{
    BOUND_LABELS, NAME, Query, QuerySet, SeriesSelector, ValueSet,
    series_use::{Reduction, SeriesUse},
    variables::VariableRange,
};

/// A range needs this many samples, so that `rate` has two whichever way the range lies.
const RANGE_INTERVALS_MIN: u32 = 4;

/// Every target has this label.
pub(crate) const INSTANCE: &str = "instance";

/// How the reason of a conflict begins if the query names a removed label.
const NEEDS_LABEL: &str = "needs the label";

/// How far an instant selector looks back, by default.
const LOOKBACK: Duration = Duration::from_mins(5);

/// The defaults of `prometheus.aggregate`.
const DEFAULT_INTERVAL: Duration = Duration::from_mins(1);
const DEFAULT_DELAY: Duration = Duration::from_secs(30);

/// What a rule does to series.
#[derive(Clone, Debug)]
pub enum SeriesChange {
    /// It drops the metrics with these names.
    Drop(ValueSet),
    /// It removes labels from metrics, without combining their series.
    RemoveLabels {
        /// The names of the metrics.
        metrics: ValueSet,
        /// The names of the labels.
        labels: ValueSet,
    },
    /// It combines series.
    Aggregate(AggregationChange),
}

impl SeriesChange {
    fn names(&self) -> &ValueSet {
        match self {
            Self::Drop(metrics) | Self::RemoveLabels { metrics, .. } => metrics,
            Self::Aggregate(change) => &change.selector.names,
        }
    }

    fn judge(&self, query: &Query, used: &SeriesUse) -> Option<(ConflictSeverity, String)> {
        if !self.names().may_overlap(&used.selector.names) {
            return None;
        }
        let as_error = |reason| (ConflictSeverity::Error, reason);
        match self {
            Self::Drop(metrics) => judge_drop(metrics, used).map(as_error),
            Self::RemoveLabels { labels, .. } => judge_removal(labels, used).map(as_error),
            Self::Aggregate(change) => change.judge(query, used),
        }
    }
}

/// A rule of `prometheus.aggregate`, with the settings of its component.
#[derive(Clone, Debug)]
pub struct AggregationChange {
    /// The series that it selects.
    pub selector: SeriesSelector,
    /// The rule. Its matchers are not used.
    pub rule: Rule,
    /// The time between the samples of an output.
    pub interval: Duration,
    /// How long a window waits for samples.
    pub delay: Duration,
    /// The label that tells HA replicas apart, or the empty string.
    pub replica_label: String,
}

/// A query whose result a rule can change.
#[derive(Clone, Debug)]
pub struct QueryConflict<'a> {
    /// The query.
    pub query: &'a Query,
    /// How certain the change is.
    pub severity: ConflictSeverity,
    /// A clause whose subject is the query, such as `needs the label "pod"`.
    pub reason: String,
}

impl fmt::Display for QueryConflict<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { query, reason, .. } = self;
        write!(
            formatter,
            "{}: the query {reason}: {}",
            query.origin,
            query.summary()
        )
    }
}

/// How certain it is that a result changes. The most severe is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConflictSeverity {
    /// It changes for ordinary series.
    Error,
    /// It changes only if the series of one metric have different label names.
    Unjudged,
    /// It stays right if the query is evaluated with suitable settings.
    Warning,
}

impl QuerySet {
    /// Returns the most severe conflict of each query that has one, errors first. The queries that
    /// name a removed label precede those that only may return it.
    pub fn find_conflicts(&self, change: &SeriesChange) -> Vec<QueryConflict<'_>> {
        let has_conflict = |query: &Query, used: &SeriesUse| change.judge(query, used).is_some();
        let mut conflicts: Vec<QueryConflict<'_>> = Vec::new();
        for (query, used) in self.uses_of(change.names(), has_conflict) {
            let Some((severity, reason)) = change.judge(query, used) else {
                continue;
            };

            let is_same_query = |last: &QueryConflict<'_>| std::ptr::eq(last.query, query);
            conflicts.pop_if(|last| is_same_query(last) && severity < last.severity);
            if !conflicts.last().is_some_and(is_same_query) {
                conflicts.push(QueryConflict {
                    query,
                    severity,
                    reason,
                });
            }
        }
        conflicts.sort_by_key(|it| (it.severity, !it.reason.starts_with(NEEDS_LABEL)));
        conflicts
    }

    /// Whether no result of a query can change, apart from warnings.
    pub fn allows(&self, change: &SeriesChange) -> bool {
        self.uses_of(change.names(), |_, _| false)
            .filter_map(|(query, used)| change.judge(query, used))
            .all(|(severity, _)| severity == ConflictSeverity::Warning)
    }

    /// Returns the first of the `candidates` with which a rule may remove `labels` from `metrics`.
    pub fn find_aggregation(
        &self,
        metrics: &ValueSet,
        candidates: &[Aggregation],
        labels: &[String],
    ) -> Option<Aggregation> {
        candidates.iter().copied().find(|aggregation| {
            let change = AggregationChange::with_defaults(metrics, *aggregation, labels);
            self.allows(&SeriesChange::Aggregate(change))
        })
    }
}

/// The metric that a use reads of `metrics`, in words.
fn describe_metric(metrics: &ValueSet, used: &SeriesUse) -> String {
    let own = &used.selector.names;
    let mut names = own.values().or(metrics.values()).into_iter().flatten();
    let name = names.find(|name| own.contains(name) && metrics.contains(name));
    name.map_or_else(|| "the same metrics".to_owned(), Clone::clone)
}

fn judge_drop(metrics: &ValueSet, used: &SeriesUse) -> Option<String> {
    (!used.is_label_listing()).then(|| format!("reads {}", describe_metric(metrics, used)))
}

fn judge_removal(removed: &ValueSet, used: &SeriesUse) -> Option<String> {
    let (grouped, kept_unless): (&[String], Option<&[String]>) = match &used.reduction {
        Reduction::None => (&[], Some(&[])),
        Reduction::LabelValues => (&[], None),
        Reduction::SummedRate(grouping, _) | Reduction::Combined(_, grouping) => match grouping {
            Grouping::By(labels) => (labels, None),
            Grouping::Without(labels) => (&[], Some(labels)),
        },
    };
    let mut named = used.named_labels.iter().chain(grouped);
    if let Some(label) = named.find(|label| removed.contains(label)) {
        return Some(format!("{NEEDS_LABEL} {label:?}"));
    }
    if removed.contains(NAME) {
        return Some("needs the metric's name".to_owned());
    }

    // Unlike an aggregation rule, relabelling keeps one of the series that it makes equal.
    let mut distinctive = BOUND_LABELS.iter().chain(&[INSTANCE]);
    if let Some(label) = distinctive.find(|label| removed.contains(label))
        && !matches!(used.reduction, Reduction::LabelValues)
    {
        return Some(format!(
            "needs all series that differ only in the label {label:?}"
        ));
    }
    let ignored = kept_unless?;
    let is_ignored = (removed.values()).is_some_and(|it| it.iter().all(|it| ignored.contains(it)));
    (!is_ignored).then(|| "returns or compares the labels that the rule removes".to_owned())
}

impl AggregationChange {
    /// A rule that removes `labels`, in a component with default settings.
    pub fn with_defaults(metrics: &ValueSet, aggregation: Aggregation, labels: &[String]) -> Self {
        Self {
            selector: metrics.clone().into(),
            rule: Rule {
                matchers: Vec::new(),
                tenants: Vec::new(),
                aggregation,
                grouping: Grouping::Without(labels.to_vec()),
                keep_input: false,
                suffix: String::new(),
            },
            interval: DEFAULT_INTERVAL,
            delay: DEFAULT_DELAY,
            replica_label: String::new(),
        }
    }

    fn keeps(&self, label: &str) -> bool {
        let is_kept = self.rule.grouping.keeps(label.as_bytes()) && label != self.replica_label;
        is_kept || label == NAME || BOUND_LABELS.contains(&label)
    }

    fn judge(&self, query: &Query, used: &SeriesUse) -> Option<(ConflictSeverity, String)> {
        // An output has none of the removed labels, so those cannot tell it from the query's series.
        // Rules skip quantiles.
        if !self
            .selector
            .may_overlap(&used.selector, |label| self.keeps(label))
            || used.selector.requires("quantile")
        {
            return None;
        }
        let metric = describe_metric(&self.selector.names, used);
        if self.rule.keep_input {
            let is_pattern = used.selector.names.values().is_none() && !used.is_label_listing();
            let reason = format!("selects {metric} by a pattern, which may also select the output");
            return is_pattern.then_some((ConflictSeverity::Error, reason));
        }
        if !self.rule.suffix.is_empty() && !used.is_label_listing() {
            let reason = format!("reads {metric}, which the suffix renames");
            return Some((ConflictSeverity::Error, reason));
        }

        if let Some(reason) = self.find_error(query, used, &metric) {
            return Some((ConflictSeverity::Error, reason));
        }
        if self.keeps(INSTANCE)
            && let Reduction::SummedRate(Grouping::Without(_), _)
            | Reduction::Combined(_, Grouping::Without(_)) = used.reduction
        {
            let reason = format!(
                "returns the label corten_aggregated if a series of {metric} lacks all removed labels"
            );
            return Some((ConflictSeverity::Unjudged, reason));
        }
        Some((ConflictSeverity::Warning, self.find_warning(query, used)?))
    }

    fn find_error(&self, query: &Query, used: &SeriesUse, metric: &str) -> Option<String> {
        let needs = |label: &String| format!("{NEEDS_LABEL} {label:?} of {metric}");
        if let Some(label) = used.named_labels.iter().find(|label| !self.keeps(label)) {
            return Some(needs(label));
        }

        let aggregation = self.rule.aggregation;
        let grouping = match &used.reduction {
            Reduction::LabelValues => return None,
            Reduction::SummedRate(grouping, _) if !aggregation.is_gauge() => grouping,
            Reduction::Combined(function, grouping) if *function == aggregation => grouping,
            _ if aggregation.is_gauge() => {
                let function = aggregation.function_name();
                return Some(match aggregation {
                    Aggregation::Count => format!("reads {metric}, whose values become counts"),
                    _ => format!("does not apply {function} directly to {metric}"),
                });
            }
            _ => {
                return Some(format!(
                    "does not directly sum the rate or increase of {metric}"
                ));
            }
        };

        let is_summed = |label: &String| !grouping.keeps(label.as_bytes());
        let needed = match (grouping, &self.rule.grouping) {
            (Grouping::By(labels), _) => labels.iter().find(|label| !self.keeps(label)),
            (_, Grouping::Without(labels)) => labels.iter().find(|label| !is_summed(label)),
            _ => return Some(format!("needs labels of {metric} that by does not list")),
        };
        if let Some(label) = needed {
            return Some(needs(label));
        }

        if aggregation == Aggregation::Avg && !self.has_one_output_per_group(used, grouping) {
            return Some(format!("would average the averages of {metric}"));
        }
        (self.find_collision(metric)).or_else(|| self.find_resolution_error(query, used))
    }

    /// Whether each group of the query has either one output of the rule, or none of its inputs.
    fn has_one_output_per_group(&self, used: &SeriesUse, grouping: &Grouping) -> bool {
        has_same_labels(grouping, &self.rule.grouping)
            && self.selector.labels().all(|label| self.keeps(label))
            && (used.selector.names.values()).is_some_and(|names| names.len() == 1)
    }

    /// A series that lacks a label which the rule requires and removes has the labels of an output.
    fn find_collision(&self, metric: &str) -> Option<String> {
        let is_required = |label: &&str| !self.keeps(label) && self.selector.requires(label);
        let label = self.selector.labels().find(is_required)?;
        self.keeps(INSTANCE).then(|| {
            format!(
                "reads series of {metric} that collide with the output if they lack the label \
                 {label:?}; keep that label, or also remove {INSTANCE:?}"
            )
        })
    }

    fn find_resolution_error(&self, query: &Query, used: &SeriesUse) -> Option<String> {
        let Reduction::SummedRate(_, range) = used.reduction else {
            let reason = "reads the current value, which expires before the next interval";
            return (self.interval >= LOOKBACK).then(|| reason.to_owned());
        };
        let range_min = RANGE_INTERVALS_MIN * self.interval;
        let found = match &query.variable_range {
            _ if range < range_min => format!("has the range {}", format_duration(range)),
            Some(VariableRange::AtLeast(shortest, variable)) if *shortest < range_min => {
                format!("has the range {variable}, which can be shorter")
            }
            _ => return None,
        };
        let range_min = format_duration(range_min);
        Some(format!(
            "needs a range of four intervals ({range_min}), but {found}"
        ))
    }

    fn find_warning(&self, query: &Query, used: &SeriesUse) -> Option<String> {
        let Reduction::SummedRate(..) = used.reduction else {
            return None;
        };
        if let Some(VariableRange::Adaptive(variable)) = &query.variable_range {
            return Some(format!(
                "has the range {variable}, which must be at least {}; set the data source's scrape \
                 interval to {}",
                format_duration(RANGE_INTERVALS_MIN * self.interval),
                format_duration(self.interval)
            ));
        }
        let age = self.interval + self.delay;
        (query.rule_offset? + used.offset < age).then(|| {
            let offset = format_duration(age + Duration::from_secs(10));
            format!("reads rates that are too low unless its group has a query_offset of {offset}")
        })
    }
}

fn has_same_labels(one: &Grouping, other: &Grouping) -> bool {
    let includes = |one: &Grouping, other: &Grouping| {
        (other.labels().iter()).all(|label| one.labels().contains(label))
    };
    std::mem::discriminant(one) == std::mem::discriminant(other)
        && includes(one, other)
        && includes(other, one)
}
