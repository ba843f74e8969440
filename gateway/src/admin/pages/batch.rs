//! Decodes batches for display in the live view.

use std::time::SystemTime;

use data_encoding::HEXLOWER;
use protos::{Attribute, DataPoint, LogRecord, Metric, Resource, pprof, prometheus, resources};
use ui::{BatchContent, CallNode, LogLine, ProfileView, SampleView, SpanView};

use crate::{
    admin::live_filter::DECODED_BYTES_MAX,
    batch::{Batch, Codec, LokiPayload, OtlpPayload, Payload, PrometheusPayload, PyroscopePayload},
};

/// Maximum number of items shown per batch.
const SHOWN: usize = 100;

/// Maximum number of profiles shown per batch. Each is drawn as a flame graph.
const PROFILES_SHOWN: usize = 5;

/// Maximum number of characters shown per string.
const CHARACTERS_MAX: usize = 4000;

/// The magic bytes of a gzip-compressed profile.
const GZIP: &[u8] = b"\x1f\x8b";

type Labels = Vec<(String, String)>;

/// Converts the matching part of a batch of `total_items` to an entry of the live view.
pub(super) fn batch_view(batch: &Batch, total_items: u64, at: SystemTime) -> ui::BatchView {
    let content = match &batch.payload {
        Payload::Otlp(otlp) => otlp_content(otlp),
        Payload::OtlpProfiles(profiles) => BatchContent::Profiles(otlp_profiles(&profiles.body)),
        Payload::Prometheus(series) => BatchContent::Samples(sample_views(series)),
        Payload::Loki(loki) => BatchContent::Lines(line_views(loki)),
        Payload::Pyroscope(profiles) => BatchContent::Profiles(profile_views(profiles)),
    };
    ui::BatchView {
        at,
        tenant: batch.context.tenant.to_string(),
        signal: batch.signal().to_string(),
        items: batch.items(),
        total_items,
        content,
    }
}

fn otlp_content(otlp: &OtlpPayload) -> BatchContent {
    if otlp.frame().plain_length > DECODED_BYTES_MAX {
        return BatchContent::Hidden("too large to be shown".to_owned());
    }
    let body = match otlp.bytes() {
        Ok(body) => body,
        Err(error) => return BatchContent::Hidden(error.to_string()),
    };

    let entries = resources(&body).flat_map(|resource| {
        let entries = resource.scopes().flat_map(|scope| scope.entries());
        entries.map(move |entry| (resource, entry))
    });
    match otlp.signal() {
        protos::Signal::Logs => BatchContent::Lines(
            entries
                .take(SHOWN)
                .map(|(resource, entry)| log_view(resource, LogRecord::new(entry)))
                .collect(),
        ),
        protos::Signal::Traces => BatchContent::Spans(
            entries
                .take(SHOWN)
                .map(|(resource, entry)| span_view(resource, protos::Span::new(entry)))
                .collect(),
        ),
        protos::Signal::Metrics => {
            let points = entries.flat_map(|(resource, entry)| {
                let metric = Metric::new(entry);
                metric
                    .points()
                    .map(move |point| point_view(resource, metric, point))
            });
            BatchContent::Samples(points.take(SHOWN).collect())
        }
    }
}

fn log_view(resource: Resource<'_>, record: LogRecord<'_>) -> LogLine {
    let time = match record.time_unix_nano() {
        0 => record.observed_time_unix_nano(),
        time => time,
    };
    LogLine {
        time,
        severity: record.severity_text().to_owned(),
        text: truncate_text(&record.body().to_text()),
        labels: attribute_labels(record.attributes().chain(resource.attributes())),
    }
}

fn span_view(resource: Resource<'_>, span: protos::Span<'_>) -> SpanView {
    /// The OTLP status code of a failed span.
    const ERROR: i32 = 2;
    let service = resource.attribute("service.name");
    let service = service.map(|service| service.to_text().into_owned());
    SpanView {
        trace: HEXLOWER.encode(span.trace_id()),
        id: HEXLOWER.encode(span.span_id()),
        parent: HEXLOWER.encode(span.parent_span_id()),
        name: truncate_text(span.name()),
        service: service.unwrap_or_default(),
        start: span.start_time_unix_nano(),
        end: span.end_time_unix_nano(),
        is_error: span.status_code() == ERROR,
        labels: attribute_labels(span.attributes().chain(resource.attributes())),
    }
}

fn point_view(resource: Resource<'_>, metric: Metric<'_>, point: DataPoint<'_>) -> SampleView {
    SampleView {
        time: point.time_unix_nano(),
        name: metric.name().to_owned(),
        value: match point.number() {
            Some(number) => number.to_string(),
            None => format_count_and_sum(&point),
        },
        labels: attribute_labels(point.attributes().chain(resource.attributes())),
    }
}

/// Formats the count and sum of a histogram or summary. Both use the same field numbers.
fn format_count_and_sum(point: &DataPoint<'_>) -> String {
    let mut count = 0;
    let mut sum = 0.0;
    for field in point.fields() {
        match (field.number, field.value) {
            (4, protos::Value::Fixed64(value)) => count = value,
            (5, protos::Value::Fixed64(value)) => sum = f64::from_bits(value),
            _ => {}
        }
    }
    format!("count {count}, sum {sum}")
}

fn sample_views(series: &PrometheusPayload) -> Vec<SampleView> {
    let body = series.body();
    let all = prometheus::series(body).flat_map(|series| {
        let sample = move |milliseconds: i64, value: String| {
            let labels = series.labels();
            let others = labels.iter().filter(|(name, _)| *name != prometheus::NAME);
            SampleView {
                time: u64::try_from(milliseconds)
                    .unwrap_or_default()
                    .saturating_mul(1_000_000),
                name: labels.get(prometheus::NAME).to_owned(),
                value,
                labels: others
                    .map(|(name, value)| (name.to_owned(), truncate_text(value)))
                    .collect(),
            }
        };

        let numbers = series.samples().map(move |point| {
            let value = if prometheus::is_stale(point.value) {
                "gone".to_owned()
            } else {
                point.value.to_string()
            };
            sample(point.timestamp, value)
        });
        let histograms = series.histograms().map(move |point| {
            let value = format!("count {}, sum {}", point.count(), point.sum());
            sample(point.timestamp(), value)
        });
        numbers.chain(histograms)
    });

    all.take(SHOWN).collect()
}

fn line_views(loki: &LokiPayload) -> Vec<LogLine> {
    let entries = loki.streams().iter().flat_map(|stream| {
        let entries = stream.entries.iter();
        entries.map(move |entry| (&stream.labels, entry))
    });
    let line = |(labels, entry): (&crate::batch::Labels, &crate::batch::LokiEntry)| {
        let metadata = entry.metadata.iter();
        let metadata = metadata.map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = labels.iter().chain(metadata);
        LogLine {
            time: u64::try_from(entry.timestamp_nanoseconds).unwrap_or_default(),
            severity: String::new(),
            text: truncate_text(&entry.line),
            labels: labels
                .map(|(name, value)| (name.to_owned(), truncate_text(value)))
                .collect(),
        }
    };
    entries.take(SHOWN).map(line).collect()
}

fn profile_views(profiles: &PyroscopePayload) -> Vec<ProfileView> {
    let profile = |profile: &crate::batch::LabeledProfile| {
        let bytes = profile.content.bytes();
        let codec = if bytes.starts_with(GZIP) {
            Codec::Gzip
        } else {
            Codec::Identity
        };
        let labels = profile.labels.iter();
        let view = ProfileView {
            labels: labels
                .map(|(name, value)| (name.to_owned(), truncate_text(value)))
                .collect(),
            size: bytes.len() as u64,
            ..ProfileView::default()
        };

        let Ok(plain) = codec.inflate(bytes, DECODED_BYTES_MAX, &mut |_| Ok(())) else {
            return view;
        };
        match pprof::flame_graph(&plain.bytes) {
            Ok(flame_graph) => ProfileView {
                kind: flame_graph.kind.to_owned(),
                unit: flame_graph.unit.to_owned(),
                whole: call_tree(&flame_graph.whole),
                ..view
            },
            // The profile is not in pprof format.
            Err(_) => view,
        }
    };

    profiles
        .profiles()
        .iter()
        .take(PROFILES_SHOWN)
        .map(profile)
        .collect()
}

fn otlp_profiles(body: &[u8]) -> Vec<ProfileView> {
    let views = resources(body).flat_map(|resource| {
        protos::profiles::of_resource(resource).map(move |profile| ProfileView {
            labels: attribute_labels(resource.attributes().take(SHOWN)),
            size: profile.len() as u64,
            ..ProfileView::default()
        })
    });
    views.take(PROFILES_SHOWN).collect()
}

fn call_tree(flame: &pprof::FlameNode<'_>) -> CallNode {
    CallNode {
        name: truncate_text(flame.name),
        value: flame.value,
        calls: flame.calls.iter().map(call_tree).collect(),
    }
}

fn attribute_labels<'a>(attributes: impl Iterator<Item = Attribute<'a>>) -> Labels {
    let label = |attribute: Attribute<'a>| {
        (
            attribute.key.to_owned(),
            truncate_text(&attribute.value.to_text()),
        )
    };
    attributes.map(label).collect()
}

/// Truncates a string for display.
fn truncate_text(text: &str) -> String {
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::batch::BatchContext;

    fn decode_content(signal: protos::Signal, request: &serde_json::Value) -> BatchContent {
        let text = request.to_string();
        let budget = protos::Budget::for_bodies(text.len() as u64);
        let body = protos::json::to_protobuf(signal, text.as_bytes(), &budget).unwrap();
        let batch = Batch {
            context: BatchContext::default(),
            payload: Payload::Otlp(OtlpPayload::plain(signal, 1, body.into())),
        };
        batch_view(&batch, 1, SystemTime::UNIX_EPOCH).content
    }

    #[test]
    fn decodes_otlp_batches() {
        let attribute =
            |key: &str, value: &str| json!([{ "key": key, "value": { "stringValue": value } }]);
        let resource = json!({ "attributes": attribute("service.name", "shop") });
        let span = json!({ "traceId": "0a".repeat(16), "spanId": "0b".repeat(8), "name": "GET", "startTimeUnixNano": "5",
            "endTimeUnixNano": "9", "status": { "code": 2 }, "attributes": attribute("route", "/") });
        let request = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });
        let BatchContent::Spans(spans) = decode_content(protos::Signal::Traces, &request) else {
            panic!("no spans");
        };
        let span = &spans[0];
        assert_eq!(
            (&*span.trace, &*span.id, &*span.parent),
            (&*"0a".repeat(16), &*"0b".repeat(8), "")
        );
        assert_eq!((&*span.service, span.end, span.is_error), ("shop", 9, true));
        assert_eq!(span.labels.len(), 2);

        let point = json!({ "timeUnixNano": "7", "count": "4", "sum": 1.5, "bucketCounts": ["4"], "explicitBounds": [] });
        let metric = json!({ "name": "took", "histogram": { "dataPoints": [point] } });
        let request = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": [metric] }] }] });
        let BatchContent::Samples(samples) = decode_content(protos::Signal::Metrics, &request)
        else {
            panic!("no samples");
        };
        assert_eq!(
            (&*samples[0].name, &*samples[0].value),
            ("took", "count 4, sum 1.5")
        );
    }
}
