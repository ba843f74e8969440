//! Converts Prometheus series to OTLP metrics, matching the Collector's Prometheus receiver and
//! Alloy's `otelcol.receiver.prometheus`.
//!
//! The output is written as encoded bytes. Gauges and counters are converted directly; the series
//! of a histogram or summary are first grouped into one point.

mod buckets;
mod family;
mod group;
mod options;
mod resource;
mod scrape_report;
mod size;
mod write;

use std::collections::HashMap;

use super::{Families, Labels, MetricKind, NAME, SeriesView, is_stale, series};
use crate::field;
use family::{FamilyBuilder, OtlpType};
use resource::ResourceBuilder;

pub use options::ConversionOptions;
pub use resource::Origin;
pub use size::converted_size;

/// The prefix of all labels that describe a scope.
const SCOPE_PREFIX: &str = "otel_scope_";

/// Labels that identify a series' scope.
const SCOPE_LABELS: [&str; 3] = [
    "otel_scope_name",
    "otel_scope_version",
    "otel_scope_schema_url",
];

/// The result of a conversion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Converted {
    /// The encoded `ExportMetricsServiceRequest`.
    pub body: Vec<u8>,
    /// Number of data points.
    pub points: u64,
    /// Samples that were dropped.
    pub dropped: Dropped,
}

/// Counts of samples that OTLP cannot represent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Samples without a metric name.
    pub unnamed: u64,
    /// Histogram or summary samples that lack a `_count` or do not fit their family.
    pub incomplete: u64,
}

impl Dropped {
    /// Total dropped samples.
    pub fn total(&self) -> u64 {
        self.unnamed + self.incomplete
    }
}

/// Converts a request in the internal format. `origin` describes the scraped target, if any, and
/// `version` is the version of the default scope.
pub fn convert(body: &[u8], origin: &Origin, version: &str) -> Converted {
    let options = ConversionOptions {
        scope_version: version,
        ..ConversionOptions::default()
    };
    convert_with(body, origin, options)
}

/// Like [`convert`], with other settings than Alloy's.
pub fn convert_with(body: &[u8], origin: &Origin, options: ConversionOptions<'_>) -> Converted {
    let request_metadata = request_metadata(body);
    let mut conversion = ConversionState {
        origin,
        options,
        request_metadata: &request_metadata,
        resources: Vec::new(),
        index: HashMap::new(),
        dropped: Dropped::default(),
        created: HashMap::new(),
    };
    conversion.collect_created(body);
    for series in series(body) {
        conversion.series(series);
    }
    let mut dropped = conversion.dropped;
    let (body, points, incomplete) = write::request(conversion.resources, &options);
    dropped.incomplete += incomplete;
    Converted {
        body,
        points,
        dropped,
    }
}

/// Reads the metric metadata in a request.
fn request_metadata(body: &[u8]) -> Families {
    let mut families = Families::new();
    for metadata in field::all(body, 3) {
        let name = field::text(metadata, 2);
        families.set_kind(name, MetricKind::from_number(field::varint(metadata, 1)));
        families.set_help(name, field::text(metadata, 4));
        families.set_unit(name, field::text(metadata, 5));
    }
    families
}

/// State of one conversion.
struct ConversionState<'a> {
    options: ConversionOptions<'a>,
    origin: &'a Origin,
    request_metadata: &'a Families,
    resources: Vec<ResourceBuilder<'a>>,
    /// Resource index by job and instance.
    index: HashMap<(&'a str, &'a str), usize>,
    dropped: Dropped,
    /// Start times in milliseconds from `_created` series, by family name and labels.
    created: HashMap<(&'a str, Vec<u8>), i64>,
}

/// The labels that determine a series' metric, resource and scope.
#[derive(Clone, Copy, Default)]
struct SeriesKey<'a> {
    name: &'a str,
    job: &'a str,
    instance: &'a str,
    /// Name, version and schema URL.
    scope: [&'a str; 3],
    /// All labels, if any of them is a scope attribute.
    scope_labels: Option<Labels<'a>>,
}

impl<'a> SeriesKey<'a> {
    fn from_labels(labels: Labels<'a>) -> Self {
        let mut key = Self::default();
        for (name, value) in labels.iter() {
            match name {
                NAME => key.name = value,
                "job" => key.job = value,
                "instance" => key.instance = value,
                _ if !name.starts_with(SCOPE_PREFIX) => {}
                _ => {
                    let part = SCOPE_LABELS.iter().position(|label| *label == name);
                    match part {
                        Some(part) => key.scope[part] = value,
                        None => key.scope_labels = Some(labels),
                    }
                }
            }
        }
        key
    }
}

impl<'a> ConversionState<'a> {
    /// Looks up a series' metadata, preferring the target's over the request's.
    fn family_of(&self, name: &'a str) -> Option<(&'a str, &'a super::Family)> {
        if let Some(family) = scrape_report::find_family(name) {
            return Some((name, family));
        }
        let origin: &'a Origin = self.origin;
        let request_metadata: &'a Families = self.request_metadata;
        origin
            .families
            .find_for_series(name)
            .or_else(|| self.options.find_metadata(name))
            .or_else(|| request_metadata.find_for_series(name))
    }

    /// Collects start times from `_created` series.
    fn collect_created(&mut self, body: &'a [u8]) {
        for series in series(body) {
            let labels = series.labels();
            let name = labels.get(NAME);
            let Some(stem) = self.created_stem(name) else {
                continue;
            };
            if let Some(sample) = series.samples().last().filter(|last| !is_stale(last.value)) {
                let key = (stem, group::encode_attributes(labels, OtlpType::Gauge));
                self.created.insert(key, (sample.value * 1000.0) as i64);
            }
        }
    }

    /// Returns the family name if `name` is a `_created` series.
    fn created_stem(&self, name: &'a str) -> Option<&'a str> {
        let stem = name.strip_suffix("_created")?;
        let kind_of = |family: &str| {
            let known = self.origin.families.get(family);
            let known = known.or_else(|| self.request_metadata.get(family));
            known.map_or(MetricKind::Unknown, |family| family.kind)
        };
        let is_start_time = match kind_of(name) {
            MetricKind::Unknown => kind_of(stem).has_start(),
            // In the Prometheus text format, client libraries declare these start times as gauges.
            MetricKind::Gauge => {
                matches!(kind_of(stem), MetricKind::Histogram | MetricKind::Summary)
            }
            _ => false,
        };
        is_start_time.then_some(stem)
    }

    fn series(&mut self, series: SeriesView<'a>) {
        let labels = series.labels();
        let key = SeriesKey::from_labels(labels);
        if key.name.is_empty() {
            self.dropped.unnamed += series.items();
            return;
        }

        let resource = self.resource(key);
        match key.name {
            "target_info" => return self.resources[resource].add_info(labels),
            "otel_scope_info" if !self.options.reads_scope_labels => {
                return self.resources[resource].add_scope_info(key.scope, labels);
            }
            name if self.created_stem(name).is_some() => return,
            _ => {}
        }

        let known = self.family_of(key.name);
        let mut exemplars = Some(series);
        for histogram in series.histograms() {
            let family = self.family(resource, key, known, OtlpType::from_native(histogram));
            family.native(labels, histogram, exemplars.take());
        }

        let mut exemplars = Some(series);
        for sample in series.samples() {
            let is_native = is_stale(sample.value)
                && known.is_some_and(|(name, family)| {
                    name == key.name && family.kind == MetricKind::Histogram
                });
            let known = known.filter(|(_, family)| is_native || self.keeps_kind(family.kind));
            let kind = known.map_or(MetricKind::Unknown, |(_, family)| family.kind);
            let created = self.created_of(key.name, labels);
            let form = if is_native {
                OtlpType::Exponential
            } else {
                OtlpType::from_kind(kind)
            };
            let family = self.family(resource, key, known, form);
            let is_accepted = if is_native {
                family.end_native(labels, sample.timestamp)
            } else {
                family.sample(labels, key.name, sample, created, exemplars.take())
            };
            self.dropped.incomplete += u64::from(!is_accepted);
        }
    }

    /// Whether samples are converted by their declared type, instead of as gauges.
    fn keeps_kind(&self, kind: MetricKind) -> bool {
        let has_several_series = matches!(
            kind,
            MetricKind::Histogram | MetricKind::GaugeHistogram | MetricKind::Summary
        );
        !(self.options.is_remote_write && has_several_series)
    }

    fn created_of(&self, name: &'a str, labels: Labels<'a>) -> i64 {
        if self.created.is_empty() {
            return 0;
        }
        let key = (
            super::families::strip_type_suffix(name),
            group::encode_attributes(labels, OtlpType::Gauge),
        );
        let created = self.created.get(&key).or_else(|| {
            let without = group::encode_attributes(labels, OtlpType::Histogram);
            self.created.get(&(key.0, without))
        });
        created.copied().unwrap_or_default()
    }

    /// Returns the index of a series' resource.
    fn resource(&mut self, key: SeriesKey<'a>) -> usize {
        let origin: &'a Origin = self.origin;
        let or = |value: &'a str, name: &str| match value {
            "" => origin.label(name),
            value => value,
        };
        let job = or(key.job, "job");
        let instance = or(key.instance, "instance");
        // Most requests come from one target.
        if let Some(last) = self.resources.last()
            && last.is(job, instance)
        {
            return self.resources.len() - 1;
        }
        *self.index.entry((job, instance)).or_insert_with(|| {
            self.resources
                .push(ResourceBuilder::new(job, instance, origin, &self.options));
            self.resources.len() - 1
        })
    }

    fn family(
        &mut self,
        resource: usize,
        key: SeriesKey<'a>,
        known: Option<(&'a str, &'a super::Family)>,
        form: OtlpType,
    ) -> &mut FamilyBuilder<'a> {
        let name = match form {
            // Each series name becomes its own metric.
            OtlpType::Gauge => key.name,
            _ => known.map_or(key.name, |(family, _)| family),
        };
        let known = known.map(|(_, family)| family);
        let scope_labels = key.scope_labels.filter(|_| self.options.reads_scope_labels);
        self.resources[resource]
            .scope(key.scope, scope_labels)
            .family(name, form, known)
    }
}
