//! What spans are counted by.

use std::time::Duration;

use protos::{AttributeValue, Scope, SpanHead, otlp::metrics::v1::AggregationTemporality};

use crate::{
    Buckets, Dimension,
    labels::{INSTANCE, Labels},
};

/// The attribute that a resource must have so that its spans are counted, as in the Collector.
pub(super) const SERVICE_NAME: &str = "service.name";
const SPAN_NAME: &str = "span.name";
const SPAN_KIND: &str = "span.kind";
const STATUS_CODE: &str = "status.code";
const SCOPE_NAME: &str = "span.instrumentation.scope.name";
const SCOPE_VERSION: &str = "span.instrumentation.scope.version";

/// Labels that series have unless they are excluded.
pub const DEFAULT_DIMENSIONS: [&str; 4] = [SERVICE_NAME, SPAN_NAME, SPAN_KIND, STATUS_CODE];

/// What is counted, and how.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// What stands before the names of the metrics, with a dot between.
    pub namespace: String,
    /// Whether points count from the beginning or since the last ones.
    pub temporality: AggregationTemporality,
    /// Labels of all metrics, beside the default ones.
    pub dimensions: Vec<Dimension>,
    /// Further labels of `calls`.
    pub calls_dimensions: Vec<Dimension>,
    /// Further labels of `duration`.
    pub duration_dimensions: Vec<Dimension>,
    /// Further labels of `events`; none if events are not counted.
    pub events_dimensions: Option<Vec<Dimension>>,
    /// Default labels that are left out.
    pub exclude_dimensions: Vec<String>,
    /// Names of instrumentation scopes that become labels.
    pub scopes: Vec<String>,
    /// Who counts, as a label.
    pub instance: Option<String>,
    /// Attributes by which resources are told apart; all if empty.
    pub resource_keys: Vec<String>,
    /// Resources that are remembered from one time to the next.
    pub resources_max: usize,
    /// Series that each metric of a resource may have; 0 is no bound.
    pub series_max: usize,
    /// How long a resource is remembered without spans; zero is for ever.
    pub resource_expiration: Duration,
    /// The same for a single series.
    pub series_expiration: Duration,
    /// In what durations are measured.
    pub unit: Unit,
    /// How they are told apart; none if they are not measured.
    pub buckets: Option<Buckets>,
    /// Spans that are named as examples with each point.
    pub exemplars_max: usize,
}

/// A unit of durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// `ms`.
    Milliseconds,
    /// `s`.
    Seconds,
}

impl Unit {
    /// A duration in this unit.
    pub fn of(self, duration: Duration) -> f64 {
        let nanoseconds = duration.as_nanos() as f64;
        match self {
            Self::Milliseconds => nanoseconds / 1e6,
            Self::Seconds => nanoseconds / 1e9,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Milliseconds => "ms",
            Self::Seconds => "s",
        }
    }
}

impl Settings {
    /// The labels that all spans of a scope have. They are made once: what a scope is called can stand behind
    /// all its spans.
    pub(super) fn of_scope<'a>(&self, scope: Scope<'a>) -> Vec<(&'static str, &'a str)> {
        let name = match self.scopes.is_empty() {
            true => "",
            false => scope.name(),
        };
        if name.is_empty() || !self.scopes.iter().any(|it| it == name) {
            return Vec::new();
        }
        let labels = [(SCOPE_NAME, name), (SCOPE_VERSION, scope.version())];
        let labels = labels.into_iter().filter(|(_, text)| !text.is_empty());
        labels.collect()
    }

    /// The labels of a span that no dimension has to be asked for.
    pub(super) fn labels<'a>(
        &'a self,
        service: &AttributeValue<'a>,
        of_scope: &[(&'static str, &'a str)],
        span: SpanHead<'a>,
    ) -> Labels<'a> {
        let mut labels = Labels::default();
        let texts = [
            (SPAN_NAME, span.name),
            (SPAN_KIND, kind(span.kind)),
            (STATUS_CODE, status(span.status_code)),
        ];
        let instance = self.instance.iter().map(|it| (INSTANCE, it.as_str()));
        let texts = texts.into_iter().chain(instance);
        let texts = texts.map(|(name, text)| (name, AttributeValue::Text(text)));
        for (name, value) in [(SERVICE_NAME, service.clone())].into_iter().chain(texts) {
            if !self.exclude_dimensions.iter().any(|it| it == name) {
                labels.add(name, value);
            }
        }
        for (name, text) in of_scope {
            labels.add_text(name, text);
        }
        labels
    }

    /// The name of a metric.
    pub(super) fn name(&self, metric: &str) -> String {
        match self.namespace.as_str() {
            "" => metric.to_owned(),
            namespace => format!("{namespace}.{metric}"),
        }
    }
}

/// A span's kind as the Collector writes it.
fn kind(number: i32) -> &'static str {
    match number {
        0 => "SPAN_KIND_UNSPECIFIED",
        1 => "SPAN_KIND_INTERNAL",
        2 => "SPAN_KIND_SERVER",
        3 => "SPAN_KIND_CLIENT",
        4 => "SPAN_KIND_PRODUCER",
        5 => "SPAN_KIND_CONSUMER",
        _ => "",
    }
}

fn status(number: i32) -> &'static str {
    match number {
        0 => "STATUS_CODE_UNSET",
        1 => "STATUS_CODE_OK",
        2 => "STATUS_CODE_ERROR",
        _ => "",
    }
}
