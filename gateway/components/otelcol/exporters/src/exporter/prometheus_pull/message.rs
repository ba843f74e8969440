//! Converts a stored data point to the data model of the exposition formats.

use prost::{DecodeError, Message};
use protos::{
    MetricKind,
    otlp::metrics::v1 as otlp,
    prometheus::{
        from_otlp::native_histogram,
        messages::{self, client},
    },
};

use super::store::{FamilyType, SeriesPoint};

/// Returns the labels and value of a series.
pub(super) fn encode_metric(
    kind: FamilyType,
    point: &SeriesPoint,
) -> Result<client::Metric, DecodeError> {
    let mut metric = client::Metric::decode(&*point.labels)?;
    let encoded = &*point.encoded;
    let value = point.view().number().unwrap_or_default();
    let start_timestamp = convert_timestamp(point.view().start_time_unix_nano());

    match kind {
        FamilyType::Gauge => metric.gauge = Some(client::Number { value }),
        FamilyType::Untyped => metric.untyped = Some(client::Number { value }),
        FamilyType::Counter => {
            let exemplar = otlp::NumberDataPoint::decode(encoded)?
                .exemplars
                .last()
                .map(convert_exemplar);
            metric.counter = Some(client::Counter {
                value,
                exemplar,
                start_timestamp,
            });
        }
        FamilyType::Summary => {
            let point = otlp::SummaryDataPoint::decode(encoded)?;
            let quantiles = point.quantile_values.iter();
            let mut quantile: Vec<_> = quantiles
                .map(|it| client::Quantile {
                    quantile: it.quantile,
                    value: it.value,
                })
                .collect();
            quantile.sort_by(|a, b| a.quantile.total_cmp(&b.quantile));
            quantile.dedup_by_key(|it| it.quantile);
            metric.summary = Some(client::Summary {
                sample_count: point.count,
                sample_sum: point.sum,
                quantile,
                start_timestamp,
            });
        }
        FamilyType::Histogram => {
            let histogram = if point.kind == MetricKind::Histogram {
                convert_classic(encoded)?
            } else {
                convert_exponential(encoded)?
            };
            metric.histogram = Some(client::Histogram {
                start_timestamp,
                ..histogram
            });
        }
    }
    Ok(metric)
}

fn convert_classic(encoded: &[u8]) -> Result<client::Histogram, DecodeError> {
    let point = otlp::HistogramDataPoint::decode(encoded)?;
    let counts = point.explicit_bounds.into_iter().zip(point.bucket_counts);
    let mut counts: Vec<_> = counts.filter(|(bound, _)| *bound < f64::INFINITY).collect();
    counts.sort_by(|a, b| a.0.total_cmp(&b.0));
    let new = |upper_bound, cumulative_count| client::Bucket {
        upper_bound,
        cumulative_count,
        ..client::Bucket::default()
    };
    let mut bucket = Vec::<client::Bucket>::new();
    let mut below = 0u64;
    for (bound, count) in counts {
        below = below.saturating_add(count);
        bucket.pop_if(|last| last.upper_bound == bound);
        bucket.push(new(bound, below));
    }
    bucket.push(new(f64::INFINITY, point.count));
    for exemplar in point.exemplars.iter().map(convert_exemplar) {
        let index = bucket.partition_point(|bucket| bucket.upper_bound < exemplar.value);
        bucket[index].exemplar = Some(exemplar);
    }
    Ok(client::Histogram {
        sample_count: point.count,
        sample_sum: point.sum.unwrap_or_default(),
        bucket,
        ..client::Histogram::default()
    })
}

fn convert_exponential(encoded: &[u8]) -> Result<client::Histogram, DecodeError> {
    let point = otlp::ExponentialHistogramDataPoint::decode(encoded)?;
    let totals = client::Histogram {
        sample_count: point.count,
        sample_sum: point.sum.unwrap_or_default(),
        ..client::Histogram::default()
    };
    // Adding deltas can lower the scale below Prometheus's minimum, which leaves only the totals.
    let Some(buckets) = native_histogram(encoded) else {
        return Ok(totals);
    };
    let buckets = messages::Histogram::decode(&*buckets)?;
    Ok(client::Histogram {
        schema: buckets.schema,
        zero_threshold: buckets.zero_threshold,
        zero_count: point.zero_count,
        negative_span: buckets.negative_spans,
        negative_delta: buckets.negative_deltas,
        positive_span: buckets.positive_spans,
        positive_delta: buckets.positive_deltas,
        exemplars: point.exemplars.iter().map(convert_exemplar).collect(),
        ..totals
    })
}

fn convert_exemplar(exemplar: &otlp::Exemplar) -> client::Exemplar {
    let trace = exemplar
        .trace_id
        .as_slice()
        .try_into()
        .map_or(0, u128::from_be_bytes);
    let span = exemplar
        .span_id
        .as_slice()
        .try_into()
        .map_or(0, u64::from_be_bytes);
    let ids = [("trace_id", trace, 32), ("span_id", span.into(), 16)]
        .into_iter()
        .filter(|(_, id, _)| *id != 0);
    client::Exemplar {
        label: ids
            .map(|(name, id, width)| client::LabelPair {
                name: name.to_owned(),
                value: format!("{id:0width$x}"),
            })
            .collect(),
        value: match exemplar.value {
            Some(otlp::exemplar::Value::AsDouble(value)) => value,
            Some(otlp::exemplar::Value::AsInt(value)) => value as f64,
            None => 0.0,
        },
        timestamp: convert_timestamp(exemplar.time_unix_nano),
    }
}

fn convert_timestamp(nanoseconds: u64) -> Option<client::Timestamp> {
    (nanoseconds > 0).then_some(client::Timestamp {
        seconds: (nanoseconds / 1_000_000_000) as i64,
        nanos: (nanoseconds % 1_000_000_000) as i32,
    })
}
