//! Metrics of OTLP as series of Prometheus, by the OpenTelemetry compatibility specification and as
//! Alloy's `otelcol.exporter.prometheus` does it.
//!
//! Read from encoded bytes and written as encoded bytes: what a data point costs is its labels, put
//! together in memory that is used again and again.

mod buckets;
mod exemplar;
mod name;
mod point;

use std::collections::{BTreeMap, HashSet};

use super::{LabelSet, Metadata, MetricKind, SeriesWriter, Written};
use crate::attribute::write_value;
use crate::{Attribute, AttributeValue, Metric, MetricKind as Kind, Resource, Scope, resources};
use buckets::Buckets;
use name::{label_name, metric_name};

/// Attributes that are in the labels `job` and `instance`.
const IDENTIFYING: [&str; 3] = ["service.name", "service.namespace", "service.instance.id"];

/// `AggregationTemporality` of values that count from a start.
const CUMULATIVE: i32 = 2;

/// Bytes that one request may become. Labels are repeated for each series here and once for a resource
/// there, so a small request with long attributes can become a very large one.
pub const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// What is wanted.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether units and types are put behind names.
    pub suffixes: bool,
    /// Whether there is a series `target_info` for each resource.
    pub target_info: bool,
    /// Whether there is a series `otel_scope_info` for each scope.
    pub scope_info: bool,
    /// Whether series have the name and version of their scope as labels.
    pub scope_labels: bool,
    /// Whether `target_info` has the attributes that are in `job` and `instance` too.
    pub identifying_attributes: bool,
    /// Whether series have all attributes of their resource as labels.
    pub resource_labels: bool,
    /// Whether histograms with stated bounds become native ones with custom buckets.
    pub custom_buckets: bool,
    /// Whether families are described.
    pub metadata: bool,
}

impl Default for Options {
    /// Alloy's.
    fn default() -> Self {
        Self {
            suffixes: true,
            target_info: true,
            scope_info: false,
            scope_labels: true,
            identifying_attributes: false,
            resource_labels: false,
            custom_buckets: false,
            metadata: false,
        }
    }
}

/// What came of a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Converted {
    /// The series, as a request.
    pub body: Vec<u8>,
    /// How much is in it.
    pub written: Written,
    /// What is not in it.
    pub dropped: Dropped,
}

/// Data points that Prometheus has no form for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// They say what changed since the last point, and not since a start.
    pub delta: u64,
    /// Histograms that are too coarse, or inconsistent.
    pub histogram: u64,
    /// Of a name nothing is left, or there are no data.
    pub unnamed: u64,
}

impl Dropped {
    /// All of them.
    pub fn total(&self) -> u64 {
        self.delta + self.histogram + self.unnamed
    }
}

/// The converted request exceeds the output limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "request is too large after conversion to Prometheus series; send fewer data points per request"
)]
pub struct TooLarge;

/// What is remembered of series from one request to the next. They are asked about by their encoded labels.
pub trait SeriesState {
    /// Whether the counting of a series has begun anew at `start`, in milliseconds since 1970, so that a zero
    /// is to be written there.
    fn begins(&mut self, _labels: &[u8], _start: i64) -> bool {
        false
    }

    /// Whether a series that describes a resource or a scope is to be written now.
    fn is_due(&mut self, _labels: &[u8]) -> bool {
        true
    }
}

/// Nothing is remembered.
impl SeriesState for () {}

/// Converts requests. One is used again and again.
#[derive(Debug, Default)]
pub struct Converter {
    writer: SeriesWriter,
    output_limit: Option<usize>,
    dropped: Dropped,
    /// The labels of a data point, and the same encoded.
    set: LabelSet,
    labels: Vec<u8>,
    /// Labels that all points of a resource or scope have, by name.
    resource: Vec<(String, String)>,
    scope: Vec<(String, String)>,
    exemplar: LabelSet,
    buckets: Buckets,
    native: Vec<u8>,
    text: String,
}

/// What is the same for a whole resource.
struct Request<'a, 'b> {
    options: Options,
    state: &'b mut dyn SeriesState,
    resource: Resource<'a>,
    /// What the resource says of itself, read once: it can stand behind all its scopes.
    attributes: Vec<Attribute<'a>>,
}

impl Converter {
    /// A converter.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes [`convert`](Self::convert) fail before its output exceeds `bytes`, instead of [`OUTPUT_BYTES_MAX`].
    pub fn set_output_limit(&mut self, bytes: usize) {
        self.output_limit = Some(bytes);
    }

    /// The series of `body`, a checked request of metrics, at `now`, in milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// If they take too many bytes.
    pub fn convert(
        &mut self,
        body: &[u8],
        options: Options,
        now: i64,
        state: &mut dyn SeriesState,
    ) -> Result<Converted, TooLarge> {
        self.writer.take();
        self.dropped = Dropped::default();
        for resource in resources(body) {
            let mut request = Request {
                options,
                state: &mut *state,
                resource,
                attributes: resource.attributes().collect(),
            };
            if let Err(error) = self.resource(&mut request, now) {
                // Free the partial output instead of holding it until the next request.
                self.writer = SeriesWriter::default();
                return Err(error);
            }
        }
        let (body, written) = self.writer.take();
        Ok(Converted {
            body,
            written,
            dropped: self.dropped,
        })
    }

    fn resource(&mut self, request: &mut Request<'_, '_>, now: i64) -> Result<(), TooLarge> {
        self.identify(request.resource);
        if request.options.target_info {
            self.set.clear();
            self.push_resource();
            let takes_known = request.options.identifying_attributes;
            let attributes = request.attributes.iter().cloned();
            self.add(
                attributes.filter(|attribute| takes_known || !IDENTIFYING.contains(&attribute.key)),
            );
            self.info("target_info", "Target metadata", request, now)?;
        }
        for scope in request.resource.scopes() {
            self.scope(request, scope, now)?;
        }
        Ok(())
    }

    /// Makes `job` and `instance` of a resource.
    fn identify(&mut self, resource: Resource<'_>) {
        let text = |key| {
            let mut text = String::new();
            if let Some(value) = resource.attribute(key) {
                write_value(&mut text, &value);
            }
            text
        };
        let [name, namespace, instance] = IDENTIFYING.map(text);
        let has_namespace = resource.attribute("service.namespace").is_some();
        let has_name = resource.attribute("service.name").is_some();
        let job = match has_namespace && has_name {
            true => format!("{namespace}/{name}"),
            false => name,
        };
        self.resource.clear();
        self.resource.push(("job".to_owned(), job));
        self.resource.push(("instance".to_owned(), instance));
    }

    fn scope(
        &mut self,
        request: &mut Request<'_, '_>,
        scope: Scope<'_>,
        now: i64,
    ) -> Result<(), TooLarge> {
        let labels = [
            ("otel_scope_name", scope.name()),
            ("otel_scope_version", scope.version()),
        ];
        if request.options.scope_info {
            self.set.clear();
            self.push_resource();
            for (name, value) in labels {
                self.set.push(name, value);
            }
            self.add(scope.attributes());
            self.info("otel_scope_info", "", request, now)?;
        }
        self.scope.clear();
        if request.options.scope_labels {
            let owned = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
            self.scope.extend(owned);
        }
        scope
            .entries()
            .try_for_each(|metric| self.metric(request, Metric::new(metric)))
    }

    /// Writes a series of the value 1 with the labels in the set.
    fn info(
        &mut self,
        name: &str,
        help: &str,
        request: &mut Request<'_, '_>,
        now: i64,
    ) -> Result<(), TooLarge> {
        self.encode(name)?;
        if !request.state.is_due(&self.labels) {
            return Ok(());
        }
        self.writer.sample(&self.labels, 1.0, now, None);
        if request.options.metadata {
            self.writer.metadata(&Metadata {
                family: name,
                kind: MetricKind::Gauge,
                help,
                unit: "",
            });
        }
        Ok(())
    }

    fn metric(
        &mut self,
        request: &mut Request<'_, '_>,
        metric: Metric<'_>,
    ) -> Result<(), TooLarge> {
        let name = metric_name(metric, request.options.suffixes);
        let points = metric.count_points();
        let kind = match metric.kind() {
            Some(kind) if !name.is_empty() => kind,
            _ => {
                self.dropped.unnamed += points;
                return Ok(());
            }
        };
        let counts = matches!(
            kind,
            Kind::Sum | Kind::Histogram | Kind::ExponentialHistogram
        );
        if counts && metric.temporality() != CUMULATIVE {
            self.dropped.delta += points;
            return Ok(());
        }
        // Reading a field of an encoded metric scans all of its points, so read it once.
        let is_monotonic = metric.is_monotonic();
        for point in metric.points().filter(|point| point.kind() == kind) {
            self.point(request, is_monotonic, &name, point)?;
        }
        if request.options.metadata && points > 0 {
            self.writer.metadata(&Metadata {
                family: &name,
                kind: match kind {
                    Kind::Sum if is_monotonic => MetricKind::Counter,
                    Kind::Gauge | Kind::Sum => MetricKind::Gauge,
                    Kind::Histogram | Kind::ExponentialHistogram => MetricKind::Histogram,
                    Kind::Summary => MetricKind::Summary,
                },
                help: metric.description(),
                unit: metric.unit(),
            });
        }
        Ok(())
    }

    fn push_resource(&mut self) {
        for (name, value) in &self.resource {
            self.set.push(name, value);
        }
    }

    /// Adds attributes as labels, and settles the set. They go before labels of the same name that are there.
    /// Of one key the last value counts; the values of different keys that become one name are joined, as the
    /// specification says.
    fn add<'a>(&mut self, attributes: impl Iterator<Item = Attribute<'a>> + Clone) {
        for attribute in attributes.clone() {
            self.push(attribute.key, &attribute.value);
        }
        if self.set.settle() {
            self.join(attributes);
        }
    }

    /// Gives each label that is made of several attributes all their values, in the order of the keys.
    fn join<'a>(&mut self, attributes: impl Iterator<Item = Attribute<'a>>) {
        let by_key = attributes.map(|attribute| (attribute.key, attribute.value));
        let by_key: BTreeMap<&str, AttributeValue<'_>> = by_key.collect();
        let mut by_name: BTreeMap<_, (usize, String, HashSet<_>)> = BTreeMap::new();
        for (key, value) in by_key {
            let (keys, joined, known) = by_name.entry(label_name(key)).or_default();
            *keys += 1;
            let value = value.to_text();
            if !value.is_empty() && known.insert(value.clone()) {
                let comma = if joined.is_empty() { "" } else { ";" };
                joined.extend([comma, &*value]);
            }
        }
        for (name, (keys, joined, _)) in by_name {
            if keys > 1 && !name.is_empty() {
                self.set.set(&name, &joined);
            }
        }
    }

    fn push(&mut self, key: &str, value: &AttributeValue<'_>) {
        let name = label_name(key);
        if name.is_empty() {
            return;
        }
        match value {
            AttributeValue::Text(text) => self.set.push(&name, text),
            value => {
                self.text.clear();
                write_value(&mut self.text, value);
                self.set.push(&name, &self.text);
            }
        }
    }

    /// Encodes the labels in the set, which is settled, under this name.
    fn encode(&mut self, name: &str) -> Result<(), TooLarge> {
        self.set.set(super::NAME, name);
        self.labels.clear();
        // A settled set has no name twice.
        let _ = self.set.encode(&mut self.labels);
        match self.writer.len() + self.labels.len() > self.output_limit.unwrap_or(OUTPUT_BYTES_MAX)
        {
            true => Err(TooLarge),
            false => Ok(()),
        }
    }
}
