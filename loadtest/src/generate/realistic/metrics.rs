//! Generates counters, gauges and histograms whose series continue from export to export.

use opentelemetry_proto::tonic::{
    collector::metrics::v1::ExportMetricsServiceRequest,
    common::v1::KeyValue,
    metrics::v1::{
        AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint,
        ResourceMetrics, ScopeMetrics, Sum, metric::Data, number_data_point::Value,
    },
};
use rand::{Rng, rngs::StdRng};

use super::{PodShare, pick};
use crate::generate::{BASE_TIME, build_scope, integer_attribute, string_attribute, text::ROUTES};

/// The bounds that the semantic conventions recommend for HTTP durations, in seconds.
const BOUNDS: [f64; 14] = [
    0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0,
];

/// Names and units of one histogram, five counters and two gauges. A pod has each as a server and
/// as a client, with one series per route.
const METRICS: [(&str, &str); 8] = [
    ("request.duration", "s"),
    ("requests", "{request}"),
    ("errors", "{error}"),
    ("retries", "{retry}"),
    ("received", "By"),
    ("sent", "By"),
    ("active_requests", "{request}"),
    ("buffer.usage", "By"),
];

/// `export` counts the earlier requests of these pods.
pub(super) fn build_request(
    pods: Vec<PodShare>,
    time: u64,
    export: u64,
) -> ExportMetricsServiceRequest {
    let resources = pods.into_iter().map(
        |PodShare {
             resource,
             items,
             mut rng,
         }| {
            let metrics = (0..items.div_ceil(ROUTES.len())).map(|index| {
                let points = ROUTES.len().min(items - index * ROUTES.len());
                build_metric(index, &ROUTES[..points], time, export, &mut rng)
            });
            ResourceMetrics {
                resource: Some(resource),
                scope_metrics: vec![ScopeMetrics {
                    scope: Some(build_scope()),
                    metrics: metrics.collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }
        },
    );
    ExportMetricsServiceRequest {
        resource_metrics: resources.collect(),
    }
}

fn build_metric(index: usize, routes: &[&str], time: u64, export: u64, rng: &mut StdRng) -> Metric {
    let total =
        |rng: &mut StdRng| rng.random_range(0..50_000_u64) + export * rng.random_range(0..100_u64);
    let number = |route: &str, rng: &mut StdRng| NumberDataPoint {
        attributes: build_attributes(route, rng),
        start_time_unix_nano: BASE_TIME,
        time_unix_nano: time,
        value: Some(Value::AsInt(total(rng) as i64)),
        ..Default::default()
    };

    let histogram = |route: &str, rng: &mut StdRng| {
        let bucket_counts: Vec<u64> = (0..=BOUNDS.len())
            .map(|bucket| total(rng) >> bucket)
            .collect();
        let count: u64 = bucket_counts.iter().sum();
        HistogramDataPoint {
            attributes: build_attributes(route, rng),
            start_time_unix_nano: BASE_TIME,
            time_unix_nano: time,
            count,
            sum: Some(count as f64 * 0.017),
            bucket_counts,
            explicit_bounds: BOUNDS.to_vec(),
            ..Default::default()
        }
    };

    let aggregation_temporality = AggregationTemporality::Cumulative as i32;
    let data = match index % METRICS.len() {
        0 => Data::Histogram(Histogram {
            data_points: routes.iter().map(|route| histogram(route, rng)).collect(),
            aggregation_temporality,
        }),
        1..6 => Data::Sum(Sum {
            data_points: routes.iter().map(|route| number(route, rng)).collect(),
            aggregation_temporality,
            is_monotonic: true,
        }),
        _ => Data::Gauge(Gauge {
            data_points: routes.iter().map(|route| number(route, rng)).collect(),
        }),
    };
    let (name, unit) = METRICS[index % METRICS.len()];
    let side = if index < METRICS.len() {
        "server"
    } else {
        "client"
    };

    Metric {
        name: format!("http.{side}.{name}"),
        unit: unit.into(),
        data: Some(data),
        ..Default::default()
    }
}

fn build_attributes(route: &str, rng: &mut StdRng) -> Vec<KeyValue> {
    vec![
        string_attribute("http.request.method", pick(rng, &["GET", "POST", "PUT"])),
        integer_attribute(
            "http.response.status_code",
            pick(rng, &[200, 204, 404, 500]),
        ),
        string_attribute("http.route", route),
        string_attribute("url.scheme", "https"),
    ]
}
