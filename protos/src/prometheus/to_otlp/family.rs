//! Builds one OTLP metric from a family of series.

use super::buckets;
use super::group::{PointBuilder, encode_attributes_except, write_exemplars};
use super::write::{force_fixed64, nanoseconds, text_attribute, write_fixed64, write_text};
use crate::prometheus::histogram::{CUSTOM, write_bytes, write_varint};
use crate::prometheus::{
    Family as Description, HistogramView, Labels, MetricKind, SampleView, SeriesView, is_stale,
};

/// The cumulative `AggregationTemporality`.
const CUMULATIVE: u64 = 2;

/// The "no recorded value" flag.
pub(super) const NO_VALUE: u64 = 1;

/// Unit names and their UCUM codes.
const UNITS: [(&str, &str); 26] = [
    ("days", "d"),
    ("hours", "h"),
    ("minutes", "min"),
    ("seconds", "s"),
    ("milliseconds", "ms"),
    ("microseconds", "us"),
    ("nanoseconds", "ns"),
    ("bytes", "By"),
    ("kibibytes", "KiBy"),
    ("mebibytes", "MiBy"),
    ("gibibytes", "GiBy"),
    ("tibibytes", "TiBy"),
    ("kilobytes", "KBy"),
    ("megabytes", "MBy"),
    ("gigabytes", "GBy"),
    ("terabytes", "TBy"),
    ("meters", "m"),
    ("volts", "V"),
    ("amperes", "A"),
    ("joules", "J"),
    ("watts", "W"),
    ("grams", "g"),
    ("celsius", "Cel"),
    ("hertz", "Hz"),
    ("ratio", "1"),
    ("percent", "%"),
];

/// Unit names after `_per_` and their UCUM codes.
const PER_UNITS: [(&str, &str); 7] = [
    ("second", "s"),
    ("minute", "m"),
    ("hour", "h"),
    ("day", "d"),
    ("week", "w"),
    ("month", "mo"),
    ("year", "y"),
];

/// The OTLP type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtlpType {
    Gauge,
    Sum {
        is_monotonic: bool,
    },
    Histogram,
    Summary,
    /// A native histogram.
    Exponential,
    /// A native histogram with custom buckets, which becomes an explicit-bucket histogram.
    Custom,
}

impl OtlpType {
    /// The OTLP type for a family's float samples.
    pub(super) fn from_kind(kind: MetricKind) -> Self {
        match kind {
            MetricKind::Counter => Self::Sum { is_monotonic: true },
            MetricKind::Info | MetricKind::StateSet => Self::Sum {
                is_monotonic: false,
            },
            MetricKind::Histogram => Self::Histogram,
            MetricKind::Summary => Self::Summary,
            MetricKind::Unknown | MetricKind::Gauge | MetricKind::GaugeHistogram => Self::Gauge,
        }
    }

    pub(super) fn from_native(histogram: HistogramView<'_>) -> Self {
        match histogram.schema() {
            CUSTOM => Self::Custom,
            _ => Self::Exponential,
        }
    }

    /// Field numbers of a data point's attributes and exemplars.
    pub(super) fn fields(self) -> (u32, u32) {
        match self {
            Self::Gauge | Self::Sum { .. } => (7, 5),
            Self::Histogram | Self::Custom => (9, 8),
            Self::Exponential => (1, 11),
            // Summaries have no exemplars.
            Self::Summary => (7, 0),
        }
    }

    /// The `le` or `quantile` label, which does not become an attribute.
    pub(super) fn bound_label(self) -> Option<&'static str> {
        match self {
            Self::Gauge | Self::Sum { .. } => None,
            Self::Histogram | Self::Custom | Self::Exponential => Some("le"),
            Self::Summary => Some("quantile"),
        }
    }
}

/// A metric under construction.
pub(super) struct FamilyBuilder<'a> {
    name: &'a str,
    form: OtlpType,
    known: Option<&'a Description>,
    omits_scope_labels: bool,
    /// The encoded finished points.
    points: Vec<u8>,
    count: u64,
    /// Unfinished histogram and summary points, in arrival order.
    groups: Vec<PointBuilder>,
    index: std::collections::HashMap<Vec<u8>, usize>,
}

impl<'a> FamilyBuilder<'a> {
    pub(super) fn new(
        name: &'a str,
        form: OtlpType,
        known: Option<&'a Description>,
        omits_scope_labels: bool,
    ) -> Self {
        Self {
            name,
            form,
            known,
            omits_scope_labels,
            points: Vec::new(),
            count: 0,
            groups: Vec::new(),
            index: std::collections::HashMap::new(),
        }
    }

    pub(super) fn is(&self, name: &str, is_native: bool) -> bool {
        self.name == name
            && matches!(self.form, OtlpType::Exponential | OtlpType::Custom) == is_native
    }

    /// Adds a float sample. `created` is the start time in milliseconds from a `_created` series,
    /// or 0. Returns false if the sample does not fit the metric.
    pub(super) fn sample(
        &mut self,
        labels: Labels<'a>,
        name: &str,
        sample: SampleView,
        created: i64,
        series: Option<SeriesView<'a>>,
    ) -> bool {
        let start = if sample.start != 0 {
            sample.start
        } else {
            created
        };
        match self.form {
            OtlpType::Gauge => self.number(labels, sample, 0, series),
            OtlpType::Sum { .. } => self.number(labels, sample, start, series),
            OtlpType::Histogram | OtlpType::Summary => {
                let suffix = name.strip_prefix(self.name).unwrap_or_default();
                let form = self.form;
                let group = self.group(labels, sample.timestamp);
                group.add(form, labels, suffix, sample, start, series)
            }
            // A float sample cannot be part of a native histogram.
            OtlpType::Exponential | OtlpType::Custom => false,
        }
    }

    fn number(
        &mut self,
        labels: Labels<'a>,
        sample: SampleView,
        start: i64,
        series: Option<SeriesView<'a>>,
    ) -> bool {
        let mut point = Vec::with_capacity(labels.encoded().len() + 48);
        write_fixed64(&mut point, 2, nanoseconds(start));
        write_fixed64(&mut point, 3, nanoseconds(sample.timestamp));
        if is_stale(sample.value) {
            write_varint(&mut point, 8, NO_VALUE)
        } else {
            force_fixed64(&mut point, 4, sample.value.to_bits())
        }
        point.extend_from_slice(&self.encode_attributes(labels));
        if let Some(series) = series {
            write_exemplars(&mut point, 5, series);
        }
        self.push(&point);
        true
    }

    fn encode_attributes(&self, labels: Labels<'_>) -> Vec<u8> {
        encode_attributes_except(labels, self.form, self.omits_scope_labels)
    }

    /// The name without `_total` and the declared unit.
    fn trimmed_name(&self) -> &'a str {
        let mut name = self.name;
        let total = matches!(self.form, OtlpType::Sum { .. }).then_some("total");
        let unit = self.known.map(|known| &*known.unit);
        for suffix in total
            .into_iter()
            .chain(unit)
            .filter(|suffix| !suffix.is_empty())
        {
            let stem = name
                .strip_suffix(suffix)
                .and_then(|stem| stem.strip_suffix('_'));
            name = stem.filter(|stem| !stem.is_empty()).unwrap_or(name);
        }
        name
    }

    fn push(&mut self, point: &[u8]) {
        write_bytes(&mut self.points, 1, point);
        self.count += 1;
    }

    /// Returns the point that a histogram or summary series belongs to.
    fn group(&mut self, labels: Labels<'a>, time: i64) -> &mut PointBuilder {
        let attributes = self.encode_attributes(labels);
        let is_last = self
            .groups
            .last()
            .is_some_and(|last| last.is(&attributes, time));
        if is_last {
            let index = self.groups.len() - 1;
            return &mut self.groups[index];
        }
        let mut key = attributes.clone();
        key.extend_from_slice(&time.to_le_bytes());
        let index = *self.index.entry(key).or_insert_with(|| {
            self.groups.push(PointBuilder::new(attributes, time));
            self.groups.len() - 1
        });
        &mut self.groups[index]
    }

    /// Adds a native histogram, with the exemplars of `series`.
    pub(super) fn native(
        &mut self,
        labels: Labels<'a>,
        histogram: HistogramView<'a>,
        series: Option<SeriesView<'a>>,
    ) {
        if is_stale(histogram.sum()) {
            self.end_native(labels, histogram.timestamp());
            return;
        }
        let mut point = self.encode_attributes(labels);
        write_fixed64(&mut point, 2, nanoseconds(histogram.start()));
        write_fixed64(&mut point, 3, nanoseconds(histogram.timestamp()));
        match self.form {
            OtlpType::Custom => buckets::write_custom(&mut point, histogram.encoded()),
            _ => buckets::write_exponential(&mut point, histogram.encoded()),
        }
        if let Some(series) = series {
            write_exemplars(&mut point, self.form.fields().1, series);
        }
        self.push(&point);
    }

    /// Adds a staleness marker for a native histogram.
    pub(super) fn end_native(&mut self, labels: Labels<'a>, time: i64) -> bool {
        let mut point = self.encode_attributes(labels);
        write_fixed64(&mut point, 3, nanoseconds(time));
        write_varint(&mut point, 10, NO_VALUE);
        self.push(&point);
        true
    }

    /// Appends the metric to its scope unless it is empty. Returns the number of points and of
    /// dropped samples.
    pub(super) fn write(mut self, out: &mut Vec<u8>, trims_suffixes: bool) -> (u64, u64) {
        let mut dropped = 0;
        for group in std::mem::take(&mut self.groups) {
            match group.finish(self.form) {
                Ok(point) => self.push(&point),
                Err(samples) => dropped += samples,
            }
        }
        if self.count == 0 {
            return (0, dropped);
        }

        let mut metric = Vec::with_capacity(self.points.len() + 256);
        let name = if trims_suffixes {
            self.trimmed_name()
        } else {
            self.name
        };
        write_text(&mut metric, 1, name);
        let kind = match (self.form, self.known) {
            (OtlpType::Exponential | OtlpType::Custom, _) => MetricKind::Histogram,
            (_, known) => known.map(|known| known.kind).unwrap_or_default(),
        };
        if let Some(known) = self.known {
            write_text(&mut metric, 2, &known.help);
            write_text(&mut metric, 3, &to_ucum(&known.unit));
        }

        let mut data = std::mem::take(&mut self.points);
        let field = match self.form {
            OtlpType::Gauge => 5,
            OtlpType::Sum { .. } => 7,
            OtlpType::Histogram | OtlpType::Custom => 9,
            OtlpType::Exponential => 10,
            OtlpType::Summary => 11,
        };
        if !matches!(self.form, OtlpType::Gauge | OtlpType::Summary) {
            write_varint(&mut data, 2, CUMULATIVE);
        }
        if self.form == (OtlpType::Sum { is_monotonic: true }) {
            write_varint(&mut data, 3, 1);
        }

        write_bytes(&mut metric, field, &data);
        text_attribute(&mut metric, 12, "prometheus.type", kind.as_str());
        write_bytes(out, 2, &metric);
        (self.count, dropped)
    }
}

/// Converts a unit to UCUM.
fn to_ucum(unit: &str) -> String {
    let find = |word: &str, table: &[(&str, &str)]| {
        let found = table.iter().find(|(known, _)| *known == word);
        found.map_or(word, |(_, ucum)| ucum).to_owned()
    };
    match unit.split_once("_per_") {
        Some((unit, per)) if !per.is_empty() => {
            format!("{}/{}", find(unit, &UNITS), find(per, &PER_UNITS))
        }
        Some((unit, _)) => find(unit, &UNITS),
        None => find(unit, &UNITS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_converted_to_ucum() {
        for (word, expected) in [
            ("seconds", "s"),
            ("bytes_per_second", "By/s"),
            ("things", "things"),
            ("ratio", "1"),
            ("", ""),
        ] {
            assert_eq!(to_ucum(word), expected);
        }
    }
}
