//! Generates OTLP logs and metrics whose numbers survive conversion to Loki entries and Prometheus
//! samples, and reads those numbers back.
//!
//! A checksum of the encoded record would not survive. Instead, an item's contents follow from its
//! number, so the reader can derive them again.

use opentelemetry_proto::tonic::{
    collector::{logs::v1::ExportLogsServiceRequest, metrics::v1::ExportMetricsServiceRequest},
    common::v1::{AnyValue, any_value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    metrics::v1::{
        Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric, number_data_point,
    },
    resource::v1::Resource,
};
use prost::Message;

use super::{HEADROOM, string_attribute, text};
use crate::{ItemNumber, protocols::remote_write::Series};

/// The name of the generated gauge. A sample's value is its sequence number.
pub(crate) const METRIC: &str = "demo_sequence";

/// Items per request.
pub(crate) const ITEMS: u64 = 50;

/// Returns a request with log records, preceded by [`HEADROOM`] zero bytes.
pub(super) fn encode_logs(first: ItemNumber, time: u64) -> Vec<u8> {
    let record = |number| LogRecord {
        time_unix_nano: time,
        body: Some(AnyValue {
            value: Some(any_value::Value::StringValue(render_line(number))),
        }),
        ..Default::default()
    };
    let mut resource = build_resource(first);
    resource
        .attributes
        .push(string_attribute("loki.format", "raw"));
    encode(&ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs {
            resource: Some(resource),
            scope_logs: vec![ScopeLogs {
                log_records: numbers(first).map(record).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }],
    })
}

/// Returns a request with data points, preceded by [`HEADROOM`] zero bytes.
pub(super) fn encode_metrics(first: ItemNumber, time: u64) -> Vec<u8> {
    let point = |number: ItemNumber| NumberDataPoint {
        attributes: vec![
            string_attribute("run", number.run.to_string()),
            string_attribute("stream", number.stream.to_string()),
            string_attribute("slot", (number.sequence % ITEMS).to_string()),
        ],
        time_unix_nano: time,
        value: Some(number_data_point::Value::AsDouble(number.sequence as f64)),
        ..Default::default()
    };
    let gauge = Gauge {
        data_points: numbers(first).map(point).collect(),
    };
    encode(&ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            resource: Some(build_resource(first)),
            scope_metrics: vec![ScopeMetrics {
                metrics: vec![Metric {
                    name: METRIC.into(),
                    data: Some(metric::Data::Gauge(gauge)),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }],
    })
}

/// Returns the number of a Loki entry, or `None` if its line or stream was altered.
pub(crate) fn read_line(labels: &str, line: &str) -> Option<ItemNumber> {
    let number = ItemNumber::from_hex(line.rsplit_once("item=")?.1)?;
    let job = format!("job=\"{}\"", service(number));
    (line == render_line(number) && labels.contains(&job)).then_some(number)
}

/// Returns the number of a sample of [`METRIC`], or `None` if its value does not fit its series.
pub(crate) fn read_sample(series: &Series, value: f64) -> Option<ItemNumber> {
    let number = ItemNumber {
        run: series.label("run")?.parse().ok()?,
        stream: series.label("stream")?.parse().ok()?,
        sequence: value as u64,
    };
    let is_intact = number.sequence as f64 == value
        && series.label("slot")?.parse::<u64>() == Ok(number.sequence % ITEMS)
        && series.label("job")? == service(number);
    is_intact.then_some(number)
}

fn render_line(number: ItemNumber) -> String {
    let route = text::ROUTES[number.sequence as usize % text::ROUTES.len()];
    format!(
        "level=info msg=\"request handled\" route={route} item={}",
        number.to_hex()
    )
}

/// Consecutive requests are from different services, so that a cluster routes them to different
/// nodes.
fn service(number: ItemNumber) -> &'static str {
    text::SERVICES[(number.sequence / ITEMS) as usize % text::SERVICES.len()]
}

fn build_resource(first: ItemNumber) -> Resource {
    Resource {
        attributes: vec![
            string_attribute("service.name", service(first)),
            string_attribute("service.instance.id", format!("client-{}", first.stream)),
        ],
        ..Default::default()
    }
}

fn numbers(first: ItemNumber) -> impl Iterator<Item = ItemNumber> {
    (first.sequence..first.sequence + ITEMS).map(move |sequence| ItemNumber { sequence, ..first })
}

fn encode(request: &impl Message) -> Vec<u8> {
    [vec![0; HEADROOM], request.encode_to_vec()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::Label;

    const NUMBER: ItemNumber = ItemNumber {
        run: 7,
        stream: 2,
        sequence: 103,
    };

    #[test]
    fn altered_line_has_no_number() {
        let labels = format!("{{job=\"{}\"}}", service(NUMBER));
        let line = render_line(NUMBER);
        assert_eq!(read_line(&labels, &line), Some(NUMBER));
        assert_eq!(read_line(&labels, &line.replace("info", "warn")), None);
        assert_eq!(read_line("{job=\"other\"}", &line), None);
    }

    #[test]
    fn altered_sample_has_no_number() {
        let labels = [
            ("job", service(NUMBER)),
            ("run", "7"),
            ("slot", "3"),
            ("stream", "2"),
        ];
        let series = Series {
            labels: labels.map(|(name, value)| Label::new(name, value)).into(),
            samples: Vec::new(),
        };
        assert_eq!(read_sample(&series, 103.0), Some(NUMBER));
        for value in [104.0, 103.5, 153.0, f64::NAN] {
            assert_eq!(read_sample(&series, value), None, "{value}");
        }
    }
}
