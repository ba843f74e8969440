//! Test helpers that build metrics and record output.

use std::sync::atomic::{AtomicBool, Ordering};

use engine::batch::{
    Batch, BatchContext, ConsumeFuture, Consumer, OtlpPayload, Payload, Refusal, StagedWrites,
};
use parking_lot::Mutex;
use protos::{
    Signal, count_items,
    otlp::{
        ExportMetricsServiceRequest, Message as _,
        common::v1::{AnyValue, KeyValue, any_value::Value},
        metrics::v1::{
            ExponentialHistogram, ExponentialHistogramDataPoint, Gauge, Metric, NumberDataPoint,
            ResourceMetrics, ScopeMetrics, Sum, metric::Data, number_data_point,
        },
    },
};

pub(super) const CUMULATIVE: i32 = 2;
pub(super) const DELTA: i32 = 1;

/// Records one line per request.
#[derive(Default)]
pub(super) struct RecordingOutput {
    pub(super) is_full: AtomicBool,
    pub(super) taken: Mutex<Vec<String>>,
}

impl Consumer for RecordingOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.is_full.load(Ordering::Relaxed) {
                return Err(Refusal::unavailable("queue_full", "full"));
            }
            let body = batch.payload.otlp()?.bytes().unwrap();
            self.taken.lock().push(shown(&body));
            Ok(StagedWrites::nothing())
        })
    }
}

/// Formats each data point as `name{attribute}=value@time`, with `+` before delta values.
/// The value of a histogram is its count.
pub(super) fn shown(body: &[u8]) -> String {
    let request = ExportMetricsServiceRequest::decode(body).unwrap();
    let scopes = request
        .resource_metrics
        .iter()
        .flat_map(|resource| &resource.scope_metrics);
    let mut points = Vec::new();
    for metric in scopes.flat_map(|scope| &scope.metrics) {
        let (found, plus) = match metric.data.as_ref().unwrap() {
            Data::Gauge(gauge) => (&gauge.data_points, ""),
            Data::Sum(sum) if sum.aggregation_temporality == DELTA => (&sum.data_points, "+"),
            Data::Sum(sum) => (&sum.data_points, ""),
            Data::ExponentialHistogram(histogram) => {
                let is_delta = histogram.aggregation_temporality == DELTA;
                let plus = if is_delta { "+" } else { "" };
                for point in &histogram.data_points {
                    let (count, time) = (point.count, point.time_unix_nano);
                    points.push(format!("{}{{}}={plus}{count}@{time}", metric.name));
                }
                continue;
            }
            other => panic!("{other:?}"),
        };
        for point in found {
            let attributes: Vec<&str> = point.attributes.iter().map(|found| &*found.key).collect();
            let Some(number_data_point::Value::AsInt(value)) = point.value else {
                panic!("{point:?}");
            };
            let name = &metric.name;
            let attributes = attributes.join(",");
            let time = point.time_unix_nano;
            points.push(format!("{name}{{{attributes}}}={plus}{value}@{time}"));
        }
    }
    points.join(" ")
}

pub(super) fn metrics(metrics: Vec<Metric>) -> Batch {
    let scope = ScopeMetrics {
        metrics,
        ..ScopeMetrics::default()
    };
    let resource = ResourceMetrics {
        scope_metrics: vec![scope],
        ..ResourceMetrics::default()
    };
    let request = ExportMetricsServiceRequest {
        resource_metrics: vec![resource],
    };
    let body = request.encode_to_vec();
    let items = count_items(Signal::Metrics, &body);
    Batch {
        context: BatchContext::default(),
        payload: Payload::Otlp(OtlpPayload::plain(Signal::Metrics, items, body.into())),
    }
}

pub(super) fn point(attributes: &[&str], value: i64, time: u64) -> NumberDataPoint {
    let attribute = |key: &&str| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue {
            value: Some(Value::BoolValue(true)),
        }),
        ..KeyValue::default()
    };
    NumberDataPoint {
        attributes: attributes.iter().map(attribute).collect(),
        time_unix_nano: time,
        value: Some(number_data_point::Value::AsInt(value)),
        ..NumberDataPoint::default()
    }
}

pub(super) fn sum(
    name: &str,
    temporality: i32,
    is_monotonic: bool,
    data_points: Vec<NumberDataPoint>,
) -> Metric {
    Metric {
        name: name.to_owned(),
        data: Some(Data::Sum(Sum {
            data_points,
            aggregation_temporality: temporality,
            is_monotonic,
        })),
        ..Metric::default()
    }
}

pub(super) fn gauge(name: &str, data_points: Vec<NumberDataPoint>) -> Metric {
    Metric {
        name: name.to_owned(),
        data: Some(Data::Gauge(Gauge { data_points })),
        ..Metric::default()
    }
}

/// A cumulative histogram whose observations are all zero.
pub(super) fn exponential_histogram(name: &str, count: u64, time: u64) -> Metric {
    let point = ExponentialHistogramDataPoint {
        count,
        zero_count: count,
        time_unix_nano: time,
        ..Default::default()
    };
    Metric {
        name: name.to_owned(),
        data: Some(Data::ExponentialHistogram(ExponentialHistogram {
            data_points: vec![point],
            aggregation_temporality: CUMULATIVE,
        })),
        ..Default::default()
    }
}
