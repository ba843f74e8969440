//! Data points in the Prometheus-like shape that InfluxDB and Splunk store.

use protos::{
    DataPoint, Metric, MetricKind,
    otlp::{
        Message,
        metrics::v1::{
            AggregationTemporality, DataPointFlags, HistogramDataPoint, NumberDataPoint,
            SummaryDataPoint, number_data_point::Value,
        },
    },
};
use serde_json::Value as Json;

use crate::{
    records::EncodeError,
    value::{JsonMap, float_to_json, to_map, to_text},
};

/// The properties that a metric's points share.
#[derive(Clone, Copy)]
pub(crate) struct MetricHeader<'a> {
    pub(crate) name: &'a str,
    pub(crate) description: &'a str,
    pub(crate) unit: &'a str,
    pub(crate) temporality: i32,
    pub(crate) is_monotonic: bool,
    /// Whether it is a monotonic, cumulative sum.
    pub(crate) is_counter: bool,
}

impl<'a> MetricHeader<'a> {
    pub(crate) fn new(metric: Metric<'a>) -> Self {
        let temporality = metric.temporality();
        let is_monotonic = metric.is_monotonic();
        let is_cumulative = temporality == AggregationTemporality::Cumulative as i32;
        Self {
            name: metric.name(),
            description: metric.description(),
            unit: metric.unit(),
            temporality,
            is_monotonic,
            is_counter: is_cumulative && is_monotonic,
        }
    }
}

/// The attributes and values of a data point.
#[derive(Default)]
pub(crate) struct PointValues {
    pub(crate) attributes: JsonMap,
    /// The value of a gauge or sum.
    pub(crate) number: Option<Json>,
    /// The `count`, `sum`, `min` and `max` of a histogram or summary.
    pub(crate) statistics: Vec<(&'static str, f64)>,
    /// Cumulative counts by upper bound, or values by quantile.
    pub(crate) distribution: Vec<(String, f64)>,
}

impl PointValues {
    pub(crate) fn decode(point: DataPoint<'_>) -> Result<Self, EncodeError> {
        if point.flags() & (DataPointFlags::NoRecordedValueMask as u32) != 0 {
            return Err(EncodeError::NoValue);
        }

        let mut values = Self::default();
        match point.kind() {
            MetricKind::Gauge | MetricKind::Sum => {
                let point: NumberDataPoint = decode_point(point)?;
                values.attributes = to_map(&point.attributes);
                values.number = Some(match point.value.ok_or(EncodeError::NoValue)? {
                    Value::AsInt(number) => number.into(),
                    Value::AsDouble(number) => float_to_json(number),
                });
            }
            MetricKind::Histogram => {
                let point: HistogramDataPoint = decode_point(point)?;
                values.attributes = to_map(&point.attributes);
                values.statistics.push(("count", point.count as f64));
                for (name, value) in [("sum", point.sum), ("min", point.min), ("max", point.max)] {
                    values.statistics.extend(value.map(|value| (name, value)));
                }
                let bounds = point.explicit_bounds.into_iter().chain([f64::INFINITY]);
                let mut total = 0.0;
                for (bound, count) in bounds.zip(point.bucket_counts) {
                    total += count as f64;
                    values
                        .distribution
                        .push((to_text(&float_to_json(bound)).into_owned(), total));
                }
            }
            MetricKind::Summary => {
                let point: SummaryDataPoint = decode_point(point)?;
                values.attributes = to_map(&point.attributes);
                values.statistics = vec![("count", point.count as f64), ("sum", point.sum)];
                for entry in point.quantile_values {
                    values
                        .distribution
                        .push((entry.quantile.to_string(), entry.value));
                }
            }
            MetricKind::ExponentialHistogram => {
                return Err(EncodeError::Unsupported("exponential histograms"));
            }
        }
        Ok(values)
    }
}

pub(crate) fn decode_point<M: Message + Default>(point: DataPoint<'_>) -> Result<M, EncodeError> {
    M::decode(point.bytes()).map_err(|_| EncodeError::Invalid("the data point is malformed"))
}
