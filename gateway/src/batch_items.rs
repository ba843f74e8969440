//! Presents the items of any payload as label sets, so that one selector applies to all of them.

use std::{borrow::Cow, iter};

use data_encoding::HEXLOWER;
use protos::{
    Attribute, LogRecord, Metric, Resource, Signal, Span,
    prometheus::{self, Labels, NAME, SeriesView},
    resources, write,
};

use crate::batch::Payload;

/// Every item repeats the labels of its resource or stream. Items beyond this many repeated bytes
/// are skipped, so that huge labels cannot make the work quadratic.
const REPEATED_BYTES_MAX: usize = 64 << 20;

/// How finely logs and traces are divided. Metrics and profiles are always visited one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemDepth {
    /// Loki streams and OTLP resources.
    Streams,
    /// Log lines and spans.
    Entries,
}

/// A series, data point, profile, stream, resource, log line or span.
pub(crate) struct BatchItem<'a> {
    /// Its labels or attributes, including those of its stream or resource. They are not sorted.
    pub(crate) labels: Labels<'a>,
    /// The log line, or the name of the span.
    pub(crate) text: &'a str,
    /// The severity of the log line, or the trace ID of the span.
    pub(crate) detail: &'a str,
    /// Set for a Prometheus series, which can have any number of samples.
    pub(crate) series: Option<SeriesView<'a>>,
}

/// Visits the items in the order of the payload.
pub(crate) fn visit_items(
    payload: &Payload,
    depth: ItemDepth,
    visit: &mut dyn FnMut(BatchItem<'_>),
) {
    let mut visitor = ItemVisitor {
        encoded: Vec::new(),
        repeated_bytes: 0,
        visit,
    };
    match payload {
        Payload::Prometheus(request) => {
            for series in prometheus::series(request.body()) {
                (visitor.visit)(BatchItem {
                    labels: series.labels(),
                    text: "",
                    detail: "",
                    series: Some(series),
                });
            }
        }
        Payload::Loki(loki) => {
            for stream in loki.streams() {
                visitor.share(stream.labels.iter().map(borrowed));
                if depth == ItemDepth::Streams {
                    visitor.emit(iter::empty(), "", "");
                    continue;
                }
                for entry in &stream.entries {
                    let metadata = entry.metadata.iter();
                    let metadata = metadata.map(|(name, value)| (name.as_str(), value.as_str()));
                    visitor.emit(metadata.map(borrowed), &entry.line, "");
                }
            }
        }
        Payload::Pyroscope(profiles) => {
            for profile in profiles.profiles() {
                visitor.emit(profile.labels.iter().map(borrowed), "", "");
            }
        }
        Payload::OtlpProfiles(profiles) => {
            for resource in resources(&profiles.body) {
                visitor.share(resource.attributes().map(as_label));
                for _ in protos::profiles::of_resource(resource) {
                    visitor.emit(iter::empty(), "", "");
                }
            }
        }
        Payload::Otlp(otlp) => {
            // The payload was validated on ingestion.
            let body = otlp.bytes().unwrap_or_default();
            for resource in resources(&body) {
                visitor.visit_resource(resource, otlp.signal(), depth);
            }
        }
    }
}

type ItemLabel<'a> = (&'a str, Cow<'a, str>);

fn borrowed<'a>((name, value): (&'a str, &'a str)) -> ItemLabel<'a> {
    (name, Cow::Borrowed(value))
}

fn as_label(attribute: Attribute<'_>) -> ItemLabel<'_> {
    (attribute.key, attribute.value.to_text())
}

struct ItemVisitor<'v> {
    /// The labels that the next items share, encoded like those of a series.
    encoded: Vec<u8>,
    repeated_bytes: usize,
    visit: &'v mut dyn FnMut(BatchItem<'_>),
}

impl ItemVisitor<'_> {
    fn visit_resource(&mut self, resource: Resource<'_>, signal: Signal, depth: ItemDepth) {
        self.share(resource.attributes().map(as_label));
        if depth == ItemDepth::Streams && signal != Signal::Metrics {
            return self.emit(iter::empty(), "", "");
        }

        for entry in resource.scopes().flat_map(|scope| scope.entries()) {
            match signal {
                Signal::Logs => {
                    let record = LogRecord::new(entry);
                    let labels = record.attributes().map(as_label);
                    self.emit(labels, &record.body().to_text(), record.severity_text());
                }
                Signal::Traces => {
                    let span = Span::new(entry);
                    let trace_id = HEXLOWER.encode(span.trace_id());
                    self.emit(span.attributes().map(as_label), span.name(), &trace_id);
                }
                Signal::Metrics => {
                    let metric = Metric::new(entry);
                    let resource_bytes = self.encoded.len();
                    self.append(iter::once(borrowed((NAME, metric.name()))));
                    for point in metric.points() {
                        self.emit(point.attributes().map(as_label), "", "");
                    }
                    self.encoded.truncate(resource_bytes);
                }
            }
        }
    }

    fn share<'a>(&mut self, labels: impl Iterator<Item = ItemLabel<'a>>) {
        self.encoded.clear();
        self.append(labels);
    }

    fn append<'a>(&mut self, labels: impl Iterator<Item = ItemLabel<'a>>) {
        for (name, value) in labels {
            write::nested(&mut self.encoded, 1, |label| {
                write::bytes(label, 1, name.as_bytes());
                write::bytes(label, 2, value.as_bytes());
            });
        }
    }

    fn emit<'a>(&mut self, own: impl Iterator<Item = ItemLabel<'a>>, text: &str, detail: &str) {
        let shared_bytes = self.encoded.len();
        self.repeated_bytes += shared_bytes;
        if self.repeated_bytes > REPEATED_BYTES_MAX {
            return;
        }

        self.append(own);
        (self.visit)(BatchItem {
            labels: Labels::new(&self.encoded),
            text,
            detail,
            series: None,
        });
        self.encoded.truncate(shared_bytes);
    }
}
