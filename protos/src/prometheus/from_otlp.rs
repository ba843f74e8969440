//! Converts OTLP metrics to Prometheus series, following the OpenTelemetry compatibility
//! specification and Alloy's `otelcol.exporter.prometheus`.
//!
//! Both input and output are encoded bytes, and label buffers are reused between data points.

mod buckets;
mod delta_series;
mod exemplar;
mod label_order;
mod metric_fields;
mod name;
mod point;
mod point_fields;
mod point_labels;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::{LabelSet, Metadata, MetricKind, SeriesWriter, Written};
use crate::attribute::write_value;
use crate::{Attribute, AttributeValue, Metric, MetricKind as Kind, Resource, Scope, resources};
use buckets::BucketBuffers;
use label_order::{EncodedAttribute, LabelOrderCache};
use metric_fields::MetricFields;
use name::{LabelNameCache, MetricNameCache, NameRules};
use point_labels::PointLabels;

pub use buckets::native_histogram;
pub use delta_series::DeltaSeries;
pub use name::{NameTranslator, unit_words};

/// Attributes that map to the `job` and `instance` labels.
const IDENTIFYING: [&str; 3] = ["service.name", "service.namespace", "service.instance.id"];

/// The number of labels that are derived from a resource: `job` and `instance`.
const RESOURCE_LABELS: usize = 2;

/// The resource labels, and the name and version of the scope.
const FIXED_LABELS: usize = RESOURCE_LABELS + 2;

/// The cumulative `AggregationTemporality`.
const CUMULATIVE: i32 = 2;

/// Default output limit per request. Resource attributes can be repeated on every series, so a
/// small request can expand greatly.
pub const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// Conversion options.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether to append unit and type suffixes to names.
    pub suffixes: bool,
    /// Whether to write a `target_info` series per resource.
    pub target_info: bool,
    /// Whether to write an `otel_scope_info` series per scope.
    pub scope_info: bool,
    /// Whether to add the scope name and version as labels.
    pub scope_labels: bool,
    /// Whether `target_info` keeps the attributes that map to `job` and `instance`.
    pub identifying_attributes: bool,
    /// Whether to add all resource attributes as labels.
    pub resource_labels: bool,
    /// Whether to convert explicit-bucket histograms to native histograms with custom buckets.
    pub custom_buckets: bool,
    /// Whether to write metric metadata.
    pub metadata: bool,
}

impl Default for Options {
    /// Alloy's defaults.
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

/// The result of a conversion.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Converted {
    /// The encoded write request.
    pub body: Vec<u8>,
    /// Counts of its contents.
    pub written: Written,
    /// Data points that were dropped.
    pub dropped: Dropped,
}

/// Counts of data points that Prometheus cannot represent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Points of sums and histograms that are not cumulative.
    pub delta: u64,
    /// Histograms that are too coarse, or inconsistent.
    pub histogram: u64,
    /// Points of metrics with no usable name or no data.
    pub unnamed: u64,
}

impl Dropped {
    /// Total dropped points.
    pub fn total(&self) -> u64 {
        self.delta + self.histogram + self.unnamed
    }
}

/// The converted request exceeds the output limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "request is too large after conversion to Prometheus series; send fewer data points per request"
)]
pub struct OutputLimitError;

/// State kept between requests, keyed by encoded labels.
pub trait SeriesState {
    /// Whether `start`, in Unix milliseconds, is a new start time for the series, so that a zero
    /// sample should be written there.
    fn begins(&mut self, _labels: &[u8], _start: i64) -> bool {
        false
    }

    /// Whether [`begins`](Self::begins) must be called. Conversion is faster otherwise.
    fn tracks_starts(&self) -> bool {
        true
    }

    /// Whether a `target_info` or `otel_scope_info` series should be written now.
    fn is_due(&mut self, _labels: &[u8]) -> bool {
        true
    }
}

/// Keeps no state.
impl SeriesState for () {
    fn tracks_starts(&self) -> bool {
        false
    }
}

/// Converts requests, reusing its buffers.
#[derive(Debug, Default)]
pub struct Converter {
    writer: SeriesWriter,
    output_limit: Option<usize>,
    dropped: Dropped,
    /// The current data point's labels, decoded and encoded.
    set: LabelSet,
    point_labels: PointLabels,
    /// The encoded labels of the current series.
    labels: Vec<u8>,
    name_rules: NameRules,
    label_names: LabelNameCache,
    metric_names: MetricNameCache,
    /// Labels shared by all points of the current resource and scope.
    shared: Vec<(String, String)>,
    label_orders: LabelOrderCache,
    /// The latest timestamp of the current request for each hash of a [`PointLabels::prefix`].
    newest: hashbrown::HashMap<u64, i64>,
    may_be_out_of_order: bool,
    /// How many times larger than its request the last output was.
    growth: usize,
    exemplar: LabelSet,
    buckets: BucketBuffers,
    native: Vec<u8>,
    text: String,
}

/// State shared by all points of a resource.
struct ResourceContext<'a, 'b> {
    options: Options,
    tracks_starts: bool,
    state: &'b mut dyn SeriesState,
    resource: Resource<'a>,
    /// Read once, because finding them may require skipping all scopes.
    attributes: Vec<Attribute<'a>>,
    /// A buffer for the attributes of a point.
    point_attributes: Vec<EncodedAttribute<'a>>,
    /// The type, timestamp and attribute fields of the previous point in the current scope.
    previous_point: Option<(Kind, i64, &'a [u8])>,
}

impl<'a, 'b> ResourceContext<'a, 'b> {
    fn new(resource: Resource<'a>, options: Options, state: &'b mut dyn SeriesState) -> Self {
        Self {
            options,
            tracks_starts: state.tracks_starts(),
            state,
            resource,
            attributes: resource.attributes().collect(),
            point_attributes: Vec::new(),
            previous_point: None,
        }
    }
}

impl Converter {
    /// Creates a converter.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a converter that follows the Collector's remote write exporter. Names come from
    /// `translator`, scope labels include the scope's attributes, and `target_info` is written only
    /// for a resource that has both an identity and other attributes.
    pub fn like_collector(translator: Arc<dyn NameTranslator>) -> Self {
        let mut converter = Self {
            name_rules: NameRules(Some(translator)),
            ..Self::default()
        };
        converter.metric_names.rules = converter.name_rules.clone();
        converter.label_orders.rules = converter.name_rules.clone();
        converter
    }

    fn follows_collector(&self) -> bool {
        self.name_rules.0.is_some()
    }

    /// Makes [`convert`](Self::convert) fail before its output exceeds `bytes`, instead of [`OUTPUT_BYTES_MAX`].
    pub fn set_output_limit(&mut self, bytes: usize) {
        self.output_limit = Some(bytes);
    }

    /// Converts a validated metrics request. `now` is in Unix milliseconds.
    ///
    /// # Errors
    /// Fails if the output exceeds the limit.
    pub fn convert(
        &mut self,
        body: &[u8],
        options: Options,
        now: i64,
        state: &mut dyn SeriesState,
    ) -> Result<Converted, OutputLimitError> {
        self.writer.take();
        self.writer.reserve(
            body.len()
                .saturating_mul(self.growth + 1)
                .min(self.output_limit.unwrap_or(OUTPUT_BYTES_MAX)),
        );
        self.dropped = Dropped::default();
        self.may_be_out_of_order = false;

        for resource in resources(body) {
            let mut request = ResourceContext::new(resource, options, &mut *state);
            if let Err(error) = self.resource(&mut request, now) {
                // Free the partial output instead of holding it until the next request.
                self.writer = SeriesWriter::default();
                self.forget_times();
                return Err(error);
            }
        }

        self.label_names = LabelNameCache::default();
        self.forget_times();
        let (mut output, written) = self.writer.take();
        self.growth = output.len() / body.len().max(1);
        output.shrink_to(2 * output.len());
        Ok(Converted {
            body: output,
            written,
            dropped: self.dropped,
        })
    }

    /// Whether the last output may have a sample that follows a newer one of its series.
    pub fn may_be_out_of_order(&self) -> bool {
        self.may_be_out_of_order
    }

    /// Records the timestamp of the current point.
    fn record_time(&mut self, time: i64) {
        if !self.may_be_out_of_order {
            let previous = self
                .newest
                .insert(xxh3_64(self.point_labels.prefix()), time);
            self.may_be_out_of_order = previous > Some(time);
        }
    }

    fn forget_times(&mut self) {
        const RETAINED_ENTRIES: usize = 1024;
        self.newest.clear();
        self.newest.shrink_to(RETAINED_ENTRIES);
    }

    fn resource(
        &mut self,
        request: &mut ResourceContext<'_, '_>,
        now: i64,
    ) -> Result<(), OutputLimitError> {
        self.identify(&request.attributes);
        let has_identity = self.shared.iter().any(|(_, value)| !value.is_empty());
        let is_descriptive = |attribute: &Attribute<'_>| !IDENTIFYING.contains(&attribute.key);
        let needs_info = !self.follows_collector()
            || has_identity && request.attributes.iter().any(is_descriptive);
        if request.options.target_info && needs_info {
            self.set.clear();
            self.push_resource();
            let takes_known = request.options.identifying_attributes;
            let attributes = request.attributes.iter().cloned();
            self.add(
                attributes.filter(|attribute| takes_known || !IDENTIFYING.contains(&attribute.key)),
            );
            self.info("target_info", "Target metadata", request, now)?;
        }

        self.retain_resource_labels(request);
        for scope in request.resource.scopes() {
            self.scope(request, scope, now)?;
        }
        Ok(())
    }

    /// Removes the resource attributes that do not become labels of every series.
    fn retain_resource_labels(&self, request: &mut ResourceContext<'_, '_>) {
        if let Some(translator) = &self.name_rules.0 {
            request
                .attributes
                .retain(|attribute| translator.is_resource_label(attribute.key));
        }
    }

    /// Derives `job` and `instance` from a resource.
    fn identify(&mut self, attributes: &[Attribute<'_>]) {
        let find = |key: &str| attributes.iter().find(|attribute| attribute.key == key);
        let text = |key| {
            let mut text = String::new();
            if let Some(attribute) = find(key) {
                write_value(&mut text, &attribute.value);
            }
            text
        };
        let [name, namespace, instance] = IDENTIFYING.map(text);
        let has_namespace = find("service.namespace").is_some();
        let has_name = find("service.name").is_some();
        let job = if has_namespace && has_name {
            format!("{namespace}/{name}")
        } else {
            name
        };
        self.shared.clear();
        self.shared.push(("job".to_owned(), job));
        self.shared.push(("instance".to_owned(), instance));
    }

    fn scope<'a>(
        &mut self,
        request: &mut ResourceContext<'a, '_>,
        scope: Scope<'a>,
        now: i64,
    ) -> Result<(), OutputLimitError> {
        if request.options.scope_info {
            self.set.clear();
            self.push_resource();
            for (name, value) in scope_labels(scope) {
                self.set.push(name, value);
            }
            self.add(scope.attributes());
            self.info("otel_scope_info", "", request, now)?;
        }

        self.share_scope_labels(scope, request.options);
        request.previous_point = None;
        scope
            .entries()
            .try_for_each(|metric| self.metric(request, Metric::new(metric)))
    }

    fn share_scope_labels(&mut self, scope: Scope<'_>, options: Options) {
        self.shared.truncate(RESOURCE_LABELS);
        if options.scope_labels {
            let owned =
                scope_labels(scope).map(|(name, value)| (name.to_owned(), value.to_owned()));
            self.shared.extend(owned);
            if self.follows_collector() {
                self.share_scope_attributes(scope);
            }
        }
    }

    fn share_scope_attributes(&mut self, scope: Scope<'_>) {
        for attribute in scope.attributes() {
            let value = attribute.value.to_text();
            if value.is_empty() || matches!(attribute.key, "name" | "version" | "schema_url") {
                continue;
            }
            let key = format!("otel_scope_{}", attribute.key);
            self.shared.push((
                self.name_rules.label_name(&key).into_owned(),
                value.to_string(),
            ));
        }
    }

    /// Writes an info series with the current labels.
    fn info(
        &mut self,
        name: &str,
        help: &str,
        request: &mut ResourceContext<'_, '_>,
        now: i64,
    ) -> Result<(), OutputLimitError> {
        let name = &*self.name_rules.info_name(name);
        self.point_labels.reset(&self.set, "le");
        self.point_labels.set_name(name);
        self.encode()?;
        if !request.state.is_due(&self.labels) {
            return Ok(());
        }

        self.record_time(now);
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

    fn metric<'a>(
        &mut self,
        request: &mut ResourceContext<'a, '_>,
        metric: Metric<'a>,
    ) -> Result<(), OutputLimitError> {
        let fields = MetricFields::read(metric);
        let is_monotonic = fields.is_monotonic;
        let name = self
            .metric_names
            .get(metric, fields, request.options.suffixes);
        let points = || metric.count_points();
        let kind = match fields.kind {
            Some(kind) if !name.is_empty() => kind,
            _ => {
                self.dropped.unnamed += points();
                return Ok(());
            }
        };

        let counts = matches!(
            kind,
            Kind::Sum | Kind::Histogram | Kind::ExponentialHistogram
        );
        if counts && metric.temporality() != CUMULATIVE {
            self.dropped.delta += points();
            return Ok(());
        }

        self.point_labels.set_name(&name);
        for point in metric.points().filter(|point| point.kind() == kind) {
            self.point(request, is_monotonic, &name, point)?;
        }

        if request.options.metadata && points() > 0 {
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
        for (name, value) in &self.shared[..RESOURCE_LABELS] {
            self.set.push(name, value);
        }
    }

    /// Adds attributes as labels, overriding existing ones, and normalises the set. For duplicate
    /// keys the last value wins. Values of different keys with the same label name are joined, as
    /// the specification requires.
    fn add<'a>(&mut self, attributes: impl Iterator<Item = Attribute<'a>> + Clone) {
        for attribute in attributes.clone() {
            self.push(attribute.key, &attribute.value);
        }
        if self.set.settle() {
            self.join(attributes);
        }
    }

    /// Joins the values of attributes whose label names collide, in key order.
    fn join<'a>(&mut self, attributes: impl Iterator<Item = Attribute<'a>>) {
        let by_key = attributes.map(|attribute| (attribute.key, attribute.value));
        let by_key: BTreeMap<&str, AttributeValue<'_>> = by_key.collect();
        let mut by_name: BTreeMap<_, (usize, String, HashSet<_>)> = BTreeMap::new();
        for (key, value) in by_key {
            let (keys, joined, known) = by_name.entry(self.name_rules.label_name(key)).or_default();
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
        let name = self.label_names.get(self.set.len(), key, &self.name_rules);
        if name.is_empty() {
            return;
        }
        match value {
            AttributeValue::Text(text) => self.set.push(name, text),
            value => {
                self.text.clear();
                write_value(&mut self.text, value);
                self.set.push(name, &self.text);
            }
        }
    }

    /// Copies the labels of the current series into one slice.
    fn encode(&mut self) -> Result<(), OutputLimitError> {
        self.labels.clear();
        for slice in self.point_labels.slices() {
            self.labels.extend_from_slice(slice);
        }
        self.check_limit(self.labels.len())
    }

    fn check_limit(&self, added_bytes: usize) -> Result<(), OutputLimitError> {
        if self.writer.len() + added_bytes > self.output_limit.unwrap_or(OUTPUT_BYTES_MAX) {
            Err(OutputLimitError)
        } else {
            Ok(())
        }
    }
}

fn scope_labels(scope: Scope<'_>) -> [(&'static str, &str); 2] {
    [
        ("otel_scope_name", scope.name()),
        ("otel_scope_version", scope.version()),
    ]
}
