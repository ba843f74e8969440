//! The result of one scrape, and its conversion to OTLP.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::graph::ComponentError;
use protos::otlp::{
    common::v1::KeyValue,
    metrics::v1::{
        AggregationTemporality, Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum,
        metric::Data, number_data_point::Value,
    },
    resource::v1::Resource,
};

use crate::polling::{
    catalog::{MetricCatalog, MetricDefinition, MetricKind},
    otlp::{self, string_attribute},
};

/// A measured value. The catalog decides which type is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum PointValue {
    Int(i64),
    Double(f64),
}

impl PointValue {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse()
            .map(Self::Int)
            .ok()
            .or_else(|| text.parse().map(Self::Double).ok())
    }
}

impl From<i64> for PointValue {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<u64> for PointValue {
    fn from(value: u64) -> Self {
        Self::Int(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

impl From<usize> for PointValue {
    fn from(value: usize) -> Self {
        Self::from(value as u64)
    }
}

impl From<f64> for PointValue {
    fn from(value: f64) -> Self {
        Self::Double(value)
    }
}

/// A scrape in progress. Its resources are forwarded even if it fails or times out later.
#[derive(Debug)]
pub(crate) struct Scrape {
    pub(crate) catalog: Arc<MetricCatalog>,
    pub(crate) timeout: Duration,
    pub(crate) resources: Vec<ScrapedResource>,
    /// Failures of parts of the scrape.
    pub(crate) errors: Vec<ComponentError>,
}

impl Scrape {
    pub(crate) fn new(catalog: Arc<MetricCatalog>, timeout: Duration) -> Self {
        Self {
            catalog,
            timeout,
            resources: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Adds a resource with these attributes.
    pub(crate) fn resource(&mut self, attributes: &[(&str, &str)]) -> &mut ScrapedResource {
        let index = self.resources.len();
        self.resources
            .push(ScrapedResource::new(&self.catalog, attributes));
        &mut self.resources[index]
    }
}

#[derive(Clone, Debug)]
struct ScrapedPoint {
    metric: usize,
    value: Value,
    attributes: Vec<KeyValue>,
}

/// The data points of one resource. Disabled metrics and attributes are omitted.
#[derive(Clone, Debug)]
pub(crate) struct ScrapedResource {
    catalog: Arc<MetricCatalog>,
    attributes: Vec<KeyValue>,
    points: Vec<ScrapedPoint>,
    /// When the counters were zero, in Unix nanoseconds. Defaults to the receiver's start.
    pub(crate) start_time: Option<u64>,
    /// Appended to the receiver's scope name.
    pub(crate) scope_suffix: String,
}

impl ScrapedResource {
    pub(crate) fn new(catalog: &Arc<MetricCatalog>, attributes: &[(&str, &str)]) -> Self {
        let mut resource = Self {
            catalog: catalog.clone(),
            attributes: Vec::new(),
            points: Vec::new(),
            start_time: None,
            scope_suffix: String::new(),
        };
        for (key, value) in attributes {
            resource.set(key, value);
        }
        resource
    }

    /// Sets a resource attribute, unless the value is empty.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.set_typed(string_attribute(key, value));
        }
    }

    pub(crate) fn set_typed(&mut self, attribute: KeyValue) {
        if self.catalog.is_attribute_enabled(&attribute.key) {
            self.attributes.retain(|other| other.key != attribute.key);
            self.attributes.push(attribute);
        }
    }

    pub(crate) fn is_enabled(&self, metric: &str) -> bool {
        self.catalog.index(metric).is_some()
    }

    pub(crate) fn point_count(&self) -> usize {
        self.points.len()
    }

    /// Adds a data point.
    pub(crate) fn record(
        &mut self,
        metric: &str,
        value: impl Into<PointValue>,
        attributes: &[(&str, &str)],
    ) {
        if let Some(metric) = self.catalog.index(metric) {
            self.push(metric, value.into(), string_attributes(attributes));
        }
    }

    pub(crate) fn record_typed(
        &mut self,
        metric: &str,
        value: PointValue,
        attributes: Vec<KeyValue>,
    ) {
        if let Some(metric) = self.catalog.index(metric) {
            self.push(metric, value, attributes);
        }
    }

    /// Adds a data point for each field of a catalog group that `read` finds.
    pub(crate) fn record_group(
        &mut self,
        group: &str,
        attributes: &[(&str, &str)],
        read: impl Fn(&str) -> Option<PointValue>,
    ) {
        let catalog = self.catalog.clone();
        for field in catalog.fields(group) {
            if let Some(value) = read(field.key) {
                let mut attributes = string_attributes(attributes);
                attributes.extend(string_attributes(&field.attributes));
                self.push(field.metric, value, attributes);
            }
        }
    }

    fn push(&mut self, metric: usize, value: PointValue, attributes: Vec<KeyValue>) {
        let value = match (value, self.catalog.metrics[metric].is_double) {
            // A ratio has no value if its denominator is zero.
            (PointValue::Double(value), _) if !value.is_finite() => return,
            (PointValue::Double(value), true) => Value::AsDouble(value),
            (PointValue::Double(value), false) => Value::AsInt(value as i64),
            (PointValue::Int(value), true) => Value::AsDouble(value as f64),
            (PointValue::Int(value), false) => Value::AsInt(value),
        };
        self.points.push(ScrapedPoint {
            metric,
            value,
            attributes,
        });
    }

    /// Applies the `aggregation` blocks.
    pub(crate) fn aggregate(&mut self) {
        for (metric, aggregator) in &self.catalog.aggregators {
            let points = self.points.extract_if(.., |point| point.metric == *metric);
            let merged = aggregator.merge(
                points
                    .map(|point| (point.attributes, point.value))
                    .collect(),
            );
            self.points
                .extend(merged.into_iter().map(|(attributes, value)| ScrapedPoint {
                    metric: *metric,
                    value,
                    attributes,
                }));
        }
    }

    pub(crate) fn into_otlp(self, scope: &str, receiver_start: u64, time: u64) -> ResourceMetrics {
        let mut by_metric: BTreeMap<usize, Vec<NumberDataPoint>> = BTreeMap::new();
        for point in self.points {
            by_metric
                .entry(point.metric)
                .or_default()
                .push(NumberDataPoint {
                    attributes: point.attributes,
                    start_time_unix_nano: self.start_time.unwrap_or(receiver_start).min(time),
                    time_unix_nano: time,
                    value: Some(point.value),
                    ..NumberDataPoint::default()
                });
        }

        let definitions = &self.catalog.metrics;
        let metrics = by_metric
            .into_iter()
            .map(|(index, points)| otlp_metric(&definitions[index], points));
        ResourceMetrics {
            resource: Some(Resource {
                attributes: self.attributes,
                ..Resource::default()
            }),
            scope_metrics: vec![ScopeMetrics {
                scope: Some(otlp::named_scope(&format!("{scope}{}", self.scope_suffix))),
                metrics: metrics.collect(),
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }
    }
}

fn string_attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| string_attribute(key, value))
        .collect()
}

fn otlp_metric(definition: &MetricDefinition, data_points: Vec<NumberDataPoint>) -> Metric {
    let data = match definition.kind {
        MetricKind::Gauge => Data::Gauge(Gauge { data_points }),
        kind => Data::Sum(Sum {
            data_points,
            aggregation_temporality: AggregationTemporality::Cumulative as i32,
            is_monotonic: kind == MetricKind::Counter,
        }),
    };
    Metric {
        name: definition.name.clone(),
        description: definition.description.to_owned(),
        unit: definition.unit.to_owned(),
        data: Some(data),
        ..Metric::default()
    }
}
