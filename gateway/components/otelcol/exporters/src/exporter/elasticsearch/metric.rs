//! The metric documents of the `otel` mapping mode.
//!
//! Each data point is its own document. Its identity in a time series data stream then does not
//! depend on batching, so Elasticsearch recognises a retry.

use protos::{
    DataPoint, MetricKind,
    otlp::metrics::v1::{
        AggregationTemporality, DataPointFlags, ExponentialHistogramDataPoint, HistogramDataPoint,
        SummaryDataPoint,
    },
};
use serde_json::{Value as Json, json};
use xxhash_rust::xxh64::xxh64;

use super::document;
use crate::{
    item::ItemContext,
    point::{MetricHeader, PointValues, decode_point},
    records::EncodeError,
    value::{JsonMap, format_rfc3339, to_map, without_empty},
};

const HINTS_ATTRIBUTE: &str = "elasticsearch.mapping.hints";

/// A data point in one of Elasticsearch's field types.
pub(super) struct MetricField {
    pub(super) attributes: JsonMap,
    /// The dynamic template that maps the field.
    pub(super) template: &'static str,
    value: Json,
    observations: u64,
}

impl MetricField {
    pub(super) fn decode(
        metric: MetricHeader<'_>,
        point: DataPoint<'_>,
    ) -> Result<Self, EncodeError> {
        if point.flags() & (DataPointFlags::NoRecordedValueMask as u32) != 0 {
            return Err(EncodeError::NoValue);
        }

        match point.kind() {
            MetricKind::Gauge | MetricKind::Sum => {
                Self::number(metric, PointValues::decode(point)?)
            }
            MetricKind::Summary => {
                let point: SummaryDataPoint = decode_point(point)?;
                Self::summary(to_map(&point.attributes), point.count, point.sum)
            }
            _ if metric.temporality == AggregationTemporality::Cumulative as i32 => {
                Err(EncodeError::Unsupported(
                    "cumulative histograms; add otelcol.processor.cumulativetodelta",
                ))
            }
            MetricKind::Histogram => {
                let point: HistogramDataPoint = decode_point(point)?;
                let attributes = to_map(&point.attributes);
                let buckets = explicit_buckets(&point, has_hint(&attributes, "histogram:raw"))?;
                Self::histogram(attributes, point.count, point.sum, buckets)
            }
            MetricKind::ExponentialHistogram => {
                let point: ExponentialHistogramDataPoint = decode_point(point)?;
                Self::histogram(
                    to_map(&point.attributes),
                    point.count,
                    point.sum,
                    exponential_buckets(&point),
                )
            }
        }
    }

    fn number(metric: MetricHeader<'_>, values: PointValues) -> Result<Self, EncodeError> {
        let value = values
            .number
            .filter(Json::is_number)
            .ok_or(EncodeError::NoValue)?;
        let template = match (metric.is_counter, value.is_f64()) {
            (true, true) => "counter_double",
            (true, false) => "counter_long",
            (false, true) => "gauge_double",
            (false, false) => "gauge_long",
        };
        Ok(Self {
            attributes: values.attributes,
            template,
            value,
            observations: 1,
        })
    }

    fn summary(attributes: JsonMap, observations: u64, sum: f64) -> Result<Self, EncodeError> {
        if !sum.is_finite() {
            return Err(EncodeError::NoValue);
        }
        let value = json!({ "sum": sum, "value_count": observations });
        Ok(Self {
            attributes,
            template: "summary",
            value,
            observations,
        })
    }

    fn histogram(
        attributes: JsonMap,
        observations: u64,
        sum: Option<f64>,
        mut buckets: Vec<(f64, u64)>,
    ) -> Result<Self, EncodeError> {
        if has_hint(&attributes, "aggregate_metric_double") {
            return Self::summary(attributes, observations, sum.unwrap_or_default());
        }

        // Elasticsearch silently ignores a histogram unless its values are finite and increasing.
        buckets.retain(|(_, count)| *count > 0);
        if buckets.iter().any(|(value, _)| !value.is_finite()) {
            return Err(EncodeError::Invalid(
                "a histogram bucket has no finite bounds",
            ));
        }

        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (values, counts): (Vec<f64>, Vec<u64>) = buckets
            .chunk_by(|a, b| a.0 == b.0)
            .map(|equal| {
                (
                    equal[0].0,
                    equal
                        .iter()
                        .map(|bucket| bucket.1)
                        .fold(0, u64::saturating_add),
                )
            })
            .unzip();
        let value = json!({ "counts": counts, "values": values });
        Ok(Self {
            attributes,
            template: "histogram",
            value,
            observations,
        })
    }

    pub(super) fn into_document(
        mut self,
        metric: MetricHeader<'_>,
        point: DataPoint<'_>,
        stream: Json,
        context: &ItemContext<'_>,
    ) -> Json {
        let name = metric.name;
        let start = point.start_time_unix_nano();
        let fields = without_empty(json!({
            "start_timestamp": (start != 0).then(|| format_rfc3339(start)),
            "unit": metric.unit,
            "metrics": { name: self.value },
            "_doc_count": has_hint(&self.attributes, "_doc_count").then_some(self.observations),
            // Without this dimension, other metrics with the same attributes would be duplicates.
            "_metric_names_hash": format!("{:x}", xxh64(name.as_bytes(), 0)),
        }));
        self.attributes.shift_remove(HINTS_ATTRIBUTE);
        let time = context.time(point.time_unix_nano());
        let mut document =
            document::add_common_fields(fields, time, stream, &self.attributes, context);
        for path in ["/attributes", "/resource/attributes", "/scope/attributes"] {
            if let Some(Json::Object(dimensions)) = document.pointer_mut(path) {
                dimensions.values_mut().for_each(stringify_objects);
            }
        }
        document
    }
}

/// A dimension cannot be an object.
fn stringify_objects(value: &mut Json) {
    match value {
        Json::Array(elements) => elements.iter_mut().for_each(stringify_objects),
        Json::Object(_) => *value = value.to_string().into(),
        _ => {}
    }
}

fn has_hint(attributes: &JsonMap, hint: &str) -> bool {
    let hints = attributes.get(HINTS_ATTRIBUTE).and_then(Json::as_array);
    hints.is_some_and(|hints| hints.iter().any(|other| other == hint))
}

/// The count of each bucket at its midpoint, or at its upper bound if `is_raw`.
fn explicit_buckets(
    point: &HistogramDataPoint,
    is_raw: bool,
) -> Result<Vec<(f64, u64)>, EncodeError> {
    let bounds = &point.explicit_bounds;
    let counts = &point.bucket_counts;
    let Some(first) = bounds.first().filter(|_| !counts.is_empty()) else {
        return Ok(vec![(
            point.sum.unwrap_or_default() / point.count as f64,
            point.count,
        )]);
    };
    if counts.len() != bounds.len() + 1 {
        return Err(EncodeError::Invalid(
            "a histogram must have one more bucket count than bounds",
        ));
    }
    let lower = std::iter::once(first.min(0.0)).chain(bounds.iter().copied());
    let upper = bounds.iter().copied().chain([f64::INFINITY]);
    let values = lower.zip(upper).map(|(lower, upper)| match upper {
        f64::INFINITY => lower,
        _ if is_raw => upper,
        _ => f64::midpoint(lower, upper),
    });
    Ok(values.zip(counts.iter().copied()).collect())
}

/// The count of each bucket at its midpoint.
fn exponential_buckets(point: &ExponentialHistogramDataPoint) -> Vec<(f64, u64)> {
    let bound = |index: i64| (index as f64 / f64::from(point.scale).exp2()).exp2();
    let mut buckets = vec![(0.0, point.zero_count)];
    for (sign, side) in [(-1.0, &point.negative), (1.0, &point.positive)] {
        let Some(side) = side else { continue };
        for (index, count) in (i64::from(side.offset)..).zip(&side.bucket_counts) {
            buckets.push((sign * f64::midpoint(bound(index), bound(index + 1)), *count));
        }
    }
    buckets
}
