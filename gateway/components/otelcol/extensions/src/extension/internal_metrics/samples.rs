//! The current values of the Collector's metrics, for a scrape or for an OTLP request.

use engine::{batch::OtlpPayload, telemetry::CollectorSample};
use otelcol_shared::string_value::string_attribute;
use protos::{
    Signal,
    otlp::{
        ExportMetricsServiceRequest, Message,
        metrics::v1::{
            AggregationTemporality, Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics,
            Sum, metric::Data, number_data_point::Value,
        },
        resource::v1::Resource,
    },
    prometheus::{MetricKind, exposition::Exposition},
};
use support::clock;

pub(super) fn to_exposition(samples: &[CollectorSample]) -> String {
    let mut page = Exposition::new();
    for sample in samples {
        let labels: Vec<_> = sample
            .labels
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        page.family(&sample.name, sample.help, sample.kind).sample(
            sample.suffix,
            &labels,
            sample.value,
        );
    }
    page.finish()
}

pub(super) fn to_otlp(mut samples: Vec<CollectorSample>, instance: &str) -> OtlpPayload {
    samples.retain(|sample| sample.kind != MetricKind::Histogram);
    samples.sort_by(|a, b| a.name.cmp(&b.name));
    let now = clock::nanoseconds();
    let metrics = samples
        .chunk_by(|a, b| a.name == b.name)
        .map(|family| to_metric(family, now))
        .collect();
    let attributes = vec![
        string_attribute("service.name", "corten"),
        string_attribute("service.instance.id", instance),
    ];
    let request = ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            resource: Some(Resource {
                attributes,
                ..Resource::default()
            }),
            scope_metrics: vec![ScopeMetrics {
                metrics,
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }],
    };
    OtlpPayload::plain(
        Signal::Metrics,
        samples.len() as u64,
        request.encode_to_vec().into(),
    )
}

/// The points have no start time, because the item counters are older than the process.
fn to_metric(family: &[CollectorSample], now: u64) -> Metric {
    let point = |sample: &CollectorSample| NumberDataPoint {
        attributes: sample
            .labels
            .iter()
            .map(|(key, value)| string_attribute(key, value))
            .collect(),
        time_unix_nano: now,
        value: Some(Value::AsDouble(sample.value)),
        ..NumberDataPoint::default()
    };
    let first = &family[0];
    let data_points = family.iter().map(point).collect();
    let data = match first.kind {
        MetricKind::Counter => Data::Sum(Sum {
            data_points,
            aggregation_temporality: AggregationTemporality::Cumulative as i32,
            is_monotonic: true,
        }),
        _ => Data::Gauge(Gauge { data_points }),
    };
    Metric {
        name: first.name.clone(),
        description: first.help.to_owned(),
        data: Some(data),
        ..Metric::default()
    }
}
