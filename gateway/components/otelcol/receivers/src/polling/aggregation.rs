//! Merges the data points of a metric that differ only in attributes that the user does not need.

use std::sync::Once;

use indexmap::IndexMap;
use protos::otlp::{Message, common::v1::KeyValue, metrics::v1::number_data_point::Value};

use crate::polling::catalog::{MetricDefinition, MetricKind};

/// Removes attributes from a metric, and merges the data points that become equal.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct AggregationBlock {
    /// Name of the metric.
    #[attr]
    pub(crate) metric: String,
    /// Data point attributes to keep.
    #[attr]
    attributes: Vec<String>,
    /// How to merge values. Defaults to `avg` for a gauge, and otherwise to `sum`.
    #[attr]
    strategy: Option<AggregationStrategy>,
}

/// How to merge values.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum AggregationStrategy {
    /// The mean.
    Avg,
    /// The largest value.
    Max,
    /// The smallest value.
    Min,
    /// The total.
    Sum,
}

/// The attributes and value of a data point.
type Point = (Vec<KeyValue>, Value);

#[derive(Debug)]
pub(crate) struct PointAggregator {
    block: AggregationBlock,
    strategy: AggregationStrategy,
    /// The catalog does not list attributes, so the first scrape checks their names.
    name_check: Once,
}

impl PointAggregator {
    pub(crate) fn new(block: &AggregationBlock, metric: &MetricDefinition) -> Self {
        let default = match metric.kind {
            MetricKind::Gauge => AggregationStrategy::Avg,
            MetricKind::Counter | MetricKind::Sum => AggregationStrategy::Sum,
        };
        Self {
            block: block.clone(),
            strategy: block.strategy.unwrap_or(default),
            name_check: Once::new(),
        }
    }

    pub(crate) fn merge(&self, points: Vec<Point>) -> Vec<Point> {
        if !points.is_empty() {
            self.name_check
                .call_once(|| self.warn_about_unknown_names(&points));
        }

        let mut groups: IndexMap<Vec<u8>, (Point, i64)> = IndexMap::new();
        for (mut attributes, value) in points {
            attributes.retain(|attribute| self.block.attributes.contains(&attribute.key));
            let key = attributes
                .iter()
                .flat_map(Message::encode_length_delimited_to_vec)
                .collect();
            groups
                .entry(key)
                .and_modify(|((_, merged), count)| {
                    *merged = self.strategy.combine(*merged, value);
                    *count += 1;
                })
                .or_insert(((attributes, value), 1));
        }
        groups
            .into_values()
            .map(|((attributes, value), count)| (attributes, self.strategy.finish(value, count)))
            .collect()
    }

    fn warn_about_unknown_names(&self, points: &[Point]) {
        for name in &self.block.attributes {
            let mut attributes = points.iter().flat_map(|(attributes, _)| attributes);
            if !attributes.any(|attribute| attribute.key == *name) {
                let metric = &self.block.metric;
                tracing::warn!(
                    "the metric {metric} has no attribute {name:?}; check its list of attributes"
                );
            }
        }
    }
}

impl AggregationStrategy {
    fn combine(self, merged: Value, next: Value) -> Value {
        match (merged, next) {
            (Value::AsInt(merged), Value::AsInt(next)) => Value::AsInt(match self {
                Self::Avg | Self::Sum => merged.saturating_add(next),
                Self::Max => merged.max(next),
                Self::Min => merged.min(next),
            }),
            (Value::AsDouble(merged), Value::AsDouble(next)) => Value::AsDouble(match self {
                Self::Avg | Self::Sum => merged + next,
                Self::Max => merged.max(next),
                Self::Min => merged.min(next),
            }),
            // All points of a metric have the catalog's type.
            _ => merged,
        }
    }

    fn finish(self, merged: Value, count: i64) -> Value {
        match (self, merged) {
            (Self::Avg, Value::AsInt(sum)) => Value::AsInt(sum / count),
            (Self::Avg, Value::AsDouble(sum)) => Value::AsDouble(sum / count as f64),
            _ => merged,
        }
    }
}
