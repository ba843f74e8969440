//! Test helpers that build trace requests and inspect metrics.

use std::collections::BTreeMap;

use protos::{
    Signal,
    otlp::{
        ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
        common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
        metrics::v1::{NumberDataPoint, ResourceMetrics, metric::Data, number_data_point},
        resource, trace,
    },
};

pub(crate) const SECOND: u64 = 1_000_000_000;

pub(crate) fn string_attribute(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    }
}

pub(crate) fn build_span(
    name: &str,
    milliseconds: u64,
    attributes: &[(&str, &str)],
) -> trace::v1::Span {
    trace::v1::Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: SECOND,
        end_time_unix_nano: SECOND + milliseconds * 1_000_000,
        attributes: attributes
            .iter()
            .map(|(key, value)| string_attribute(key, value))
            .collect(),
        ..trace::v1::Span::default()
    }
}

/// A request with spans of one resource.
pub(crate) fn encode_spans(resource: &[(&str, &str)], spans: Vec<trace::v1::Span>) -> Vec<u8> {
    let attributes = resource
        .iter()
        .map(|(key, value)| string_attribute(key, value));
    let request = ExportTraceServiceRequest {
        resource_spans: vec![trace::v1::ResourceSpans {
            resource: Some(resource::v1::Resource {
                attributes: attributes.collect(),
                ..resource::v1::Resource::default()
            }),
            scope_spans: vec![trace::v1::ScopeSpans {
                scope: Some(InstrumentationScope {
                    name: "tracer".to_owned(),
                    version: "1.2".to_owned(),
                    ..InstrumentationScope::default()
                }),
                spans,
                ..trace::v1::ScopeSpans::default()
            }],
            ..trace::v1::ResourceSpans::default()
        }],
    };
    request.encode_to_vec()
}

pub(crate) fn decode_metrics(body: &[u8]) -> Vec<ResourceMetrics> {
    protos::check(Signal::Metrics, body, &protos::Budget::default()).unwrap();
    ExportMetricsServiceRequest::decode(body)
        .unwrap()
        .resource_metrics
}

pub(crate) fn format_labels(attributes: &[KeyValue]) -> String {
    let mut labels: Vec<_> = attributes
        .iter()
        .map(|attribute| match &attribute.value.as_ref().unwrap().value {
            Some(Value::StringValue(text)) => format!("{}={text}", attribute.key),
            value => format!("{}={value:?}", attribute.key),
        })
        .collect();
    labels.sort();
    labels.join(" ")
}

/// The last value of each series, keyed by resource, metric and labels. A histogram's count is
/// followed by its bucket counts.
pub(crate) fn last_values(body: &[u8]) -> BTreeMap<String, Vec<u64>> {
    let mut points = BTreeMap::new();
    for of_resource in decode_metrics(body) {
        let resource = format_labels(&of_resource.resource.unwrap_or_default().attributes);
        let scopes = of_resource.scope_metrics.into_iter();
        for metric in scopes.flat_map(|scope| scope.metrics) {
            let mut add = |attributes: &[KeyValue], value| {
                let key = format!(
                    "{resource} | {} | {}",
                    metric.name,
                    format_labels(attributes)
                );
                points.insert(key, value);
            };
            match metric.data.unwrap() {
                Data::Sum(protos::otlp::metrics::v1::Sum { data_points, .. })
                | Data::Gauge(protos::otlp::metrics::v1::Gauge { data_points }) => {
                    for point in data_points {
                        add(&point.attributes, vec![integer_value(&point)]);
                    }
                }
                Data::Histogram(histogram) => {
                    for point in histogram.data_points {
                        let value = [&[point.count], &point.bucket_counts[..]].concat();
                        add(&point.attributes, value);
                    }
                }
                data => panic!("{data:?}"),
            }
        }
    }
    points
}

fn integer_value(point: &NumberDataPoint) -> u64 {
    match point.value {
        Some(number_data_point::Value::AsInt(count)) => count as u64,
        value => panic!("{value:?}"),
    }
}
