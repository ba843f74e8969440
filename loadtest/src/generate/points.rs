//! Generates a realistic mix of counters, gauges and histograms.

use opentelemetry_proto::tonic::{
    collector::metrics::v1::ExportMetricsServiceRequest,
    common::v1::KeyValue,
    metrics::v1::{
        AggregationTemporality, Exemplar, Gauge, Histogram, HistogramDataPoint, Metric,
        NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, exemplar, metric, number_data_point,
    },
};
use prost::Message;
use rand::{Rng, rngs::StdRng};

use super::{
    BASE_TIME, RequestProfile, build_resource, build_scope, item_size, split_items,
    string_attribute, text,
};
use crate::number::{ATTRIBUTE, ATTRIBUTE_LENGTH};

/// Data points (label combinations) per metric.
const POINTS_PER_METRIC: usize = 8;

/// The bucket bounds of a histogram of durations, in seconds.
const BOUNDS: [f64; 5] = [0.01, 0.1, 0.5, 1.0, 5.0];

/// Appends an encoded request to `out`.
pub(super) fn encode_request(profile: &RequestProfile, rng: &mut StdRng, out: &mut Vec<u8>) {
    let resource_metrics = split_items(profile)
        .map(|items| ResourceMetrics {
            resource: Some(build_resource(rng)),
            scope_metrics: vec![ScopeMetrics {
                scope: Some(build_scope()),
                metrics: (0..items)
                    .step_by(POINTS_PER_METRIC)
                    .map(|at| build_metric(profile, rng, POINTS_PER_METRIC.min(items - at)))
                    .collect(),
                ..Default::default()
            }],
            ..Default::default()
        })
        .collect();
    let request = ExportMetricsServiceRequest { resource_metrics };
    request.encode(out).expect("a Vec has room for any message");
}

fn build_metric(profile: &RequestProfile, rng: &mut StdRng, points: usize) -> Metric {
    let temporality = AggregationTemporality::Cumulative as i32;
    let (name, unit, data) = match rng.random_range(0..10) {
        0..6 => {
            let data_points = (0..points)
                .map(|_| build_counter_point(profile, rng))
                .collect();
            let sum = Sum {
                data_points,
                aggregation_temporality: temporality,
                is_monotonic: true,
            };
            ("http.server.requests", "{request}", metric::Data::Sum(sum))
        }
        6..9 => {
            let data_points = (0..points)
                .map(|_| build_gauge_point(profile, rng))
                .collect();
            (
                "process.memory.usage",
                "By",
                metric::Data::Gauge(Gauge { data_points }),
            )
        }
        _ => {
            let data_points = (0..points)
                .map(|_| build_histogram_point(profile, rng))
                .collect();
            let histogram = Histogram {
                data_points,
                aggregation_temporality: temporality,
            };
            (
                "http.server.request.duration",
                "s",
                metric::Data::Histogram(histogram),
            )
        }
    };
    Metric {
        name: name.into(),
        unit: unit.into(),
        data: Some(data),
        ..Default::default()
    }
}

fn build_counter_point(profile: &RequestProfile, rng: &mut StdRng) -> NumberDataPoint {
    let value = number_data_point::Value::AsInt(rng.random_range(0..1_000_000));
    build_number_point(profile, rng, value)
}

fn build_gauge_point(profile: &RequestProfile, rng: &mut StdRng) -> NumberDataPoint {
    let value = number_data_point::Value::AsDouble(f64::from(rng.random_range(0..1 << 30)));
    build_number_point(profile, rng, value)
}

fn build_number_point(
    profile: &RequestProfile,
    rng: &mut StdRng,
    value: number_data_point::Value,
) -> NumberDataPoint {
    let mut point = NumberDataPoint {
        attributes: build_attributes(profile, rng),
        exemplars: build_exemplars(profile),
        start_time_unix_nano: BASE_TIME,
        time_unix_nano: BASE_TIME + rng.random_range(0..1_000_000_000),
        value: Some(value),
        ..Default::default()
    };
    let padding = item_size(profile, rng).saturating_sub(point.encoded_len());
    point.attributes.extend(build_filler(rng, padding));
    point
}

fn build_histogram_point(profile: &RequestProfile, rng: &mut StdRng) -> HistogramDataPoint {
    let buckets: Vec<u64> = (0..=BOUNDS.len())
        .map(|_| rng.random_range(0..5000))
        .collect();
    let mut point = HistogramDataPoint {
        attributes: build_attributes(profile, rng),
        exemplars: build_exemplars(profile),
        start_time_unix_nano: BASE_TIME,
        time_unix_nano: BASE_TIME + rng.random_range(0..1_000_000_000),
        count: buckets.iter().sum(),
        sum: Some(f64::from(rng.random_range(0..1 << 20))),
        bucket_counts: buckets,
        explicit_bounds: BOUNDS.to_vec(),
        ..Default::default()
    };
    let padding = item_size(profile, rng).saturating_sub(point.encoded_len());
    point.attributes.extend(build_filler(rng, padding));
    point
}

/// The number attribute comes first, so that the reader finds it quickly.
fn build_attributes(profile: &RequestProfile, rng: &mut StdRng) -> Vec<KeyValue> {
    let identity = if profile.continues_series {
        string_attribute("client.id", text::random_hex(rng, 16))
    } else {
        string_attribute(ATTRIBUTE, "0".repeat(ATTRIBUTE_LENGTH))
    };
    vec![
        identity,
        string_attribute(
            "http.route",
            text::ROUTES[rng.random_range(0..text::ROUTES.len())],
        ),
    ]
}

/// An exemplar can carry the number without making each point a new series.
fn build_exemplars(profile: &RequestProfile) -> Vec<Exemplar> {
    let exemplar = || Exemplar {
        time_unix_nano: BASE_TIME,
        value: Some(exemplar::Value::AsInt(1)),
        trace_id: vec![0; 16],
        span_id: vec![0; 8],
        ..Default::default()
    };
    Vec::from_iter(profile.continues_series.then(exemplar))
}

/// Returns a padding attribute of about `padding` bytes, if one fits.
fn build_filler(rng: &mut StdRng, padding: usize) -> Option<KeyValue> {
    let key = "error.type";
    let length = padding.checked_sub(key.len() + 8)?;
    Some(string_attribute(key, text::random_sentence(rng, length)))
}
