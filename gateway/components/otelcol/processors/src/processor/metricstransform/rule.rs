//! The `transform` block, which selects metrics and acts on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use engine::{
    graph::{ComponentError, ErrorContext},
    relabel::search,
};
use ottl::point_attributes;
use protos::otlp::{
    common::v1::KeyValue,
    metrics::v1::{Metric, metric::Data},
};
use regex::Regex;
use support::ArgumentError;

use super::operation::{
    AggregationType, OperationBlock, retain_points, set_label, string_label, unused_arguments,
};

/// One transformation.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub(super) struct TransformBlock {
    /// The name of the metrics to transform, or a regular expression.
    #[attr]
    include: String,
    /// How to match `include` and `experimental_match_labels`.
    #[attr(default = MetricMatchType::Strict)]
    match_type: MetricMatchType,
    /// Selects only data points with these attribute values. A missing attribute is empty.
    /// `combine` and `group` drop the other points of a selected metric. If there are other points,
    /// `update` only updates labels, scales and toggles types; use `insert` to rename.
    #[attr(default)]
    experimental_match_labels: BTreeMap<String, String>,
    /// What to do with the selected metrics.
    #[attr]
    pub(super) action: TransformAction,
    /// The new name. With `regexp`, it can refer to capture groups as `${1}`.
    #[attr(default)]
    new_name: String,
    /// The resource attributes that `group` sets.
    #[attr(default)]
    pub(super) group_resource_labels: BTreeMap<String, String>,
    /// How `combine` merges data points with equal attributes.
    #[attr(default = AggregationType::Sum)]
    aggregation_type: AggregationType,
    /// Changes the case of the attribute values that `combine` captures.
    #[attr]
    submatch_case: Option<SubmatchCase>,
    /// Edits of the data points, which are applied in order.
    #[block(name = "operation")]
    operations: Vec<OperationBlock>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum MetricMatchType {
    /// The whole string is equal.
    Strict,
    /// A regular expression matches part of the string.
    Regexp,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransformAction {
    /// Edits the metrics in place.
    Update,
    /// Edits copies of the metrics.
    Insert,
    /// Replaces the metrics with one, in which capture groups become attributes.
    Combine,
    /// Moves the metrics to a new resource.
    Group,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum SubmatchCase {
    /// Lower case.
    Lower,
    /// Upper case.
    Upper,
}

impl TransformBlock {
    /// Whether the result for a data point can depend on other points.
    pub(super) fn combines_points(&self) -> bool {
        self.operations.iter().any(OperationBlock::aggregates)
            || match self.action {
                TransformAction::Combine => true,
                // These treat a metric differently if only some of its points match.
                TransformAction::Update | TransformAction::Group => {
                    !self.experimental_match_labels.is_empty()
                }
                TransformAction::Insert => false,
            }
    }

    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let used: &[&str] = match self.action {
            TransformAction::Update | TransformAction::Insert => &[],
            TransformAction::Combine => &["aggregation_type", "submatch_case"],
            TransformAction::Group => &["group_resource_labels"],
        };
        let arguments = [
            (
                "aggregation_type",
                self.aggregation_type != AggregationType::Sum,
            ),
            ("submatch_case", self.submatch_case.is_some()),
            (
                "group_resource_labels",
                !self.group_resource_labels.is_empty(),
            ),
        ];
        unused_arguments(&arguments, used)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let (argument, message) = match self.action {
            _ if self.include.is_empty() => ("include", "must not be empty"),
            TransformAction::Insert | TransformAction::Combine if self.new_name.is_empty() => {
                ("new_name", "is required to insert or combine")
            }
            TransformAction::Group if self.group_resource_labels.is_empty() => {
                ("group_resource_labels", "is required to group")
            }
            TransformAction::Group if !self.operations.is_empty() || !self.new_name.is_empty() => (
                "action",
                "\"group\" cannot edit metrics; add an update before it",
            ),
            _ => return Ok(()),
        };
        Err(ArgumentError::new(argument, message))
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot combine metric {0:?}: it is a summary, or differs in type, unit or attribute names"
)]
pub(super) struct CombineError(String);

#[derive(Debug)]
pub(super) struct TransformRule {
    pub(super) block: TransformBlock,
    name: Regex,
    labels: Vec<(String, Regex)>,
}

impl TransformRule {
    pub(super) fn new(block: TransformBlock) -> Result<Self, ComponentError> {
        let compile = |pattern: &str| match block.match_type {
            MetricMatchType::Strict => search(&format!("^{}$", regex::escape(pattern))),
            MetricMatchType::Regexp => search(pattern),
        };
        let name = compile(&block.include).context("include")?;
        let mut labels = Vec::new();
        for (key, pattern) in &block.experimental_match_labels {
            labels.push((
                key.clone(),
                compile(pattern).context("experimental_match_labels")?,
            ));
        }
        Ok(Self {
            block,
            name,
            labels,
        })
    }

    fn matches_point(&self, attributes: &[KeyValue]) -> bool {
        self.labels.iter().all(|(key, pattern)| {
            pattern.is_match(string_label(attributes, key).unwrap_or_default())
        })
    }

    fn matches(&self, metric: &mut Metric) -> bool {
        self.name.is_match(&metric.name)
            && point_attributes(metric)
                .iter()
                .any(|point| self.matches_point(point))
    }

    /// Returns whether to keep the metric.
    pub(super) fn update(&self, metric: &mut Metric) -> bool {
        if !self.matches(metric) {
            return true;
        }
        // Edits of the whole metric would also affect the data points that are not selected.
        let is_whole = point_attributes(metric)
            .iter()
            .all(|point| self.matches_point(point));
        if is_whole && let Some(captures) = self.name.captures(&metric.name) {
            let mut name = String::new();
            match self.block.match_type {
                MetricMatchType::Strict => name.push_str(&self.block.new_name),
                MetricMatchType::Regexp => captures.expand(&self.block.new_name, &mut name),
            }
            if !name.is_empty() {
                metric.name = name;
            }
        }
        self.run_operations(metric, is_whole)
    }

    fn run_operations(&self, metric: &mut Metric, is_whole: bool) -> bool {
        for operation in &self.block.operations {
            operation.apply(metric, is_whole, &|point| self.matches_point(point));
        }
        !point_attributes(metric).is_empty()
    }

    /// Returns edited copies of the selected data points.
    pub(super) fn copies(&self, metrics: &[Metric]) -> Vec<Metric> {
        let mut named: Vec<Metric> = metrics
            .iter()
            .filter(|metric| self.name.is_match(&metric.name))
            .cloned()
            .collect();
        let mut copies = self.extract(&mut named);
        copies.retain_mut(|metric| self.update(metric));
        copies
    }

    /// Removes the selected metrics, and returns them with only their selected data points.
    pub(super) fn extract(&self, metrics: &mut Vec<Metric>) -> Vec<Metric> {
        let mut selected: Vec<Metric> = metrics
            .extract_if(.., |metric| self.matches(metric))
            .collect();
        for metric in &mut selected {
            retain_points(metric, |point| self.matches_point(point));
        }
        selected
    }

    /// Leaves the metrics unchanged if they are incompatible.
    pub(super) fn combine(&self, metrics: &mut Vec<Metric>) -> Result<(), CombineError> {
        self.check_compatible(metrics)?;
        let parts = self
            .extract(metrics)
            .into_iter()
            .map(|metric| self.with_captures(metric));
        if let Some(mut combined) = parts.reduce(concatenate_metrics) {
            combined.name.clone_from(&self.block.new_name);
            combined.description.clear();
            self.block.aggregation_type.apply(&mut combined);
            if self.run_operations(&mut combined, true) {
                metrics.push(combined);
            }
        }
        Ok(())
    }

    fn check_compatible(&self, metrics: &mut [Metric]) -> Result<(), CombineError> {
        let mut first = None;
        for metric in metrics {
            if !self.matches(metric) {
                continue;
            }
            let semantics = match &metric.data {
                Some(Data::Gauge(_)) => (0, false),
                Some(Data::Sum(data)) => (data.aggregation_temporality, data.is_monotonic),
                Some(Data::Histogram(data)) => (data.aggregation_temporality, false),
                Some(Data::ExponentialHistogram(data)) => (data.aggregation_temporality, false),
                Some(Data::Summary(_)) | None => return Err(CombineError(metric.name.clone())),
            };
            let keys: BTreeSet<String> = point_attributes(metric)
                .into_iter()
                .flatten()
                .map(|pair| pair.key.clone())
                .collect();
            let shape = (
                metric.data.as_ref().map(discriminant),
                semantics,
                metric.unit.clone(),
                keys,
            );
            if *first.get_or_insert_with(|| shape.clone()) != shape {
                return Err(CombineError(metric.name.clone()));
            }
        }
        Ok(())
    }

    /// Replaces the name with one attribute per capture group.
    fn with_captures(&self, mut metric: Metric) -> Metric {
        let name = std::mem::take(&mut metric.name);
        let Some(captures) = self.name.captures(&name) else {
            return metric;
        };
        for (index, key) in self.name.capture_names().enumerate().skip(1) {
            let key = key.map_or_else(|| format!("${index}"), str::to_owned);
            let value = match (
                captures.get(index).map_or("", |group| group.as_str()),
                self.block.submatch_case,
            ) {
                ("", _) => continue,
                (value, Some(SubmatchCase::Lower)) => value.to_lowercase(),
                (value, Some(SubmatchCase::Upper)) => value.to_uppercase(),
                (value, None) => value.to_owned(),
            };
            for attributes in point_attributes(&mut metric) {
                set_label(attributes, &key, &value);
            }
        }
        metric
    }
}

/// Joins two metrics of the same type.
fn concatenate_metrics(mut first: Metric, second: Metric) -> Metric {
    match first.data.as_mut().zip(second.data) {
        Some((Data::Gauge(to), Data::Gauge(from))) => to.data_points.extend(from.data_points),
        Some((Data::Sum(to), Data::Sum(from))) => to.data_points.extend(from.data_points),
        Some((Data::Histogram(to), Data::Histogram(from))) => {
            to.data_points.extend(from.data_points)
        }
        Some((Data::ExponentialHistogram(to), Data::ExponentialHistogram(from))) => {
            to.data_points.extend(from.data_points)
        }
        _ => {}
    }
    first
}
