//! Converts SNMP objects to samples.

use std::collections::{BTreeMap, HashMap, HashSet};

use async_snmp::{Oid, Value};
use decoders::snmp::{IndexEncoding, ValueType, decode_date, decode_ntp_time, parse_next};
use jiff::{fmt::strtime::BrokenDownTime, tz::Offset};
use protos::prometheus::MetricKind;

use super::{
    config::{LabelLookup, SnmpMetric, SnmpModule, TableIndex, ValueConversion},
    value::{to_number, value_text},
};
use crate::page::ExpositionWriter;

/// Object values by OID.
pub(super) type Objects = BTreeMap<Oid, Value>;

/// The series written so far, used to drop duplicates.
#[derive(Default)]
pub(super) struct SeenSeries(HashSet<String>);

impl SnmpModule {
    /// Writes samples for every object that matches a metric.
    pub(super) fn write_metrics(
        &self,
        objects: &Objects,
        written: &mut SeenSeries,
        page: &mut ExpositionWriter,
    ) {
        let metrics: HashMap<&[u32], &SnmpMetric> = self
            .metrics
            .iter()
            .map(|metric| (metric.oid.arcs(), metric))
            .collect();
        for (oid, value) in objects {
            let arcs = oid.arcs();
            let found = (1..=arcs.len()).find_map(|length| {
                let (prefix, index) = arcs.split_at(length);
                Some((*metrics.get(prefix)?, index))
            });
            if let Some((metric, index)) = found {
                let labels = metric.labels(index, objects);
                let sink = SampleSink {
                    metric,
                    labels,
                    written,
                    page,
                };
                sink.write_metrics(index, value, objects);
            }
        }
    }
}

/// An ordered list of labels.
type Labels = Vec<(String, String)>;

impl SnmpMetric {
    /// Returns the labels derived from a row's index and from lookups.
    fn labels(&self, mut index: &[u32], objects: &Objects) -> Labels {
        let mut labels = Labels::new();
        let mut parts: HashMap<&str, Vec<u32>> = HashMap::new();
        for TableIndex {
            label,
            kind,
            fixed_size,
            is_implied,
            names,
        } in &self.indexes
        {
            let form = IndexEncoding {
                fixed_size: *fixed_size,
                is_implied: *is_implied,
                names: Some(names),
            };
            let (text, used) = parse_next(&mut index, *kind, form);
            set_label(&mut labels, label, text);
            parts.insert(label, used);
        }

        for lookup in &self.lookups {
            if lookup.by.is_empty() {
                labels.retain(|(name, _)| *name != lookup.label);
                continue;
            }
            let row_value = |column: &[u32]| {
                let row = lookup.by.iter().filter_map(|label| parts.get(&**label));
                Oid::new(column.iter().chain(row.flatten()).copied())
            };
            match objects.get(&row_value(lookup.oid.arcs())) {
                Some(value) => {
                    let text = lookup.text(value, |column| objects.get(&row_value(column)));
                    set_label(&mut labels, &lookup.label, text);
                    // Later lookups may use this value as their index.
                    parts.insert(&lookup.label, vec![to_number(value) as u32]);
                }
                None => set_label(&mut labels, &lookup.label, String::new()),
            }
        }
        labels
    }
}

fn set_label(labels: &mut Labels, name: &str, value: String) {
    match labels.iter_mut().find(|(present, _)| present == name) {
        Some((_, present)) => *present = value,
        None => labels.push((name.to_owned(), value)),
    }
}

impl LabelLookup {
    fn text<'o>(&self, value: &Value, column: impl Fn(&[u32]) -> Option<&'o Value>) -> String {
        if self.kind == ValueType::Enum && !self.names.is_empty() {
            let number = to_number(value) as i64;
            let name = self.names.get(&number).cloned();
            return name.unwrap_or_else(|| number.to_string());
        }
        let mut kind = self.kind;
        if kind.is_combined()
            && let Some(before) = column(&previous_column(self.oid.arcs()))
        {
            kind = kind.by_number(to_number(before) as i64).unwrap_or(kind);
        }
        value_text(value, kind, &self.display_hint)
    }
}

/// Returns the OID of the preceding column.
fn previous_column(column: &[u32]) -> Vec<u32> {
    let mut column = column.to_vec();
    if let Some(last) = column.last_mut() {
        *last = last.saturating_sub(1);
    }
    column
}

/// Writes the samples of one object.
struct SampleSink<'s, 'p> {
    metric: &'s SnmpMetric,
    labels: Labels,
    written: &'s mut SeenSeries,
    page: &'s mut ExpositionWriter<'p>,
}

impl SampleSink<'_, '_> {
    fn write_metrics(mut self, index: &[u32], value: &Value, objects: &Objects) {
        let metric = self.metric;
        let as_number = to_number(value);

        let (kind, found) = match &metric.kind {
            ValueConversion::Counter => (MetricKind::Counter, Some(as_number)),
            ValueConversion::Gauge => (MetricKind::Gauge, Some(as_number)),
            ValueConversion::DateAndTime => (MetricKind::Gauge, decode_date(as_octets(value))),
            ValueConversion::NtpTimestamp => (MetricKind::Gauge, decode_ntp_time(as_octets(value))),
            ValueConversion::ParsedDate(pattern) => {
                let text = value_text(value, ValueType::DisplayString, "");
                (MetricKind::Gauge, parsed_date(pattern, &text))
            }
            ValueConversion::EnumAsInfo => {
                // The label already exists if the object is an index of its own table.
                if !self.has_own_label() {
                    self.label(self.name_of(as_number as i64));
                    self.sample("_info", MetricKind::Gauge, 1.0);
                }
                return;
            }
            ValueConversion::EnumAsStateSet => return self.states(as_number as i64),
            ValueConversion::Bits => return self.bits(as_octets(value)),
            ValueConversion::Text(kind) => {
                let kind = if kind.is_combined() {
                    let column = previous_column(metric.oid.arcs()).into_iter();
                    let before = objects.get(&Oid::new(column.chain(index.iter().copied())));
                    let found = before.and_then(|it| kind.by_number(to_number(it) as i64));
                    found.unwrap_or(ValueType::OctetString)
                } else {
                    *kind
                };
                let text = value_text(value, kind, &metric.display_hint);
                if !metric.extracts.is_empty() {
                    return self.extracts(&text);
                }
                if !self.has_own_label() {
                    self.label(text);
                }
                (MetricKind::Gauge, Some(1.0))
            }
        };

        if let Some(number) = found {
            self.sample("", kind, metric.scaled(number));
        }
    }

    fn has_own_label(&self) -> bool {
        let name = &self.metric.name;
        self.labels.iter().any(|(present, _)| present == name)
    }

    fn label(&mut self, value: String) {
        set_label(&mut self.labels, &self.metric.name, value);
    }

    fn name_of(&self, number: i64) -> String {
        let name = self.metric.names.get(&number).cloned();
        name.unwrap_or_else(|| number.to_string())
    }

    fn states(mut self, present: i64) {
        let metric = self.metric;
        self.label(self.name_of(present));
        self.sample("", MetricKind::Gauge, 1.0);
        for (number, name) in &metric.names {
            if *number != present {
                self.label(name.clone());
                self.sample("", MetricKind::Gauge, 0.0);
            }
        }
    }

    /// Bit 0 is the most significant bit of the first byte.
    fn bits(mut self, bytes: &[u8]) {
        for (number, name) in &self.metric.names {
            let bit = usize::try_from(*number).unwrap_or(usize::MAX);
            let byte = bytes.get(bit / 8).copied().unwrap_or_default();
            let is_set = byte & (128 >> (bit % 8)) != 0;
            self.label(name.clone());
            self.sample("", MetricKind::Gauge, f64::from(u8::from(is_set)));
        }
    }

    /// Writes the numbers that the regex extracts find in `text`.
    fn extracts(mut self, text: &str) {
        for (suffix, extracts) in &self.metric.extracts {
            let found = extracts.iter().find_map(|extract| {
                let mut number = String::new();
                let captures = extract.pattern.captures(text)?;
                syntax::pattern::expand(&extract.pattern, &captures, &extract.value, &mut number);
                number.parse().ok()
            });
            if let Some(number) = found {
                self.sample(suffix, MetricKind::Gauge, self.metric.scaled(number));
            }
        }
    }

    fn sample(&mut self, suffix: &str, kind: MetricKind, value: f64) {
        let name = format!("{}{suffix}", self.metric.name);
        let labels: Vec<(&str, &str)> = self
            .labels
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        if self.written.0.insert(format!("{name}{labels:?}")) {
            self.page
                .sample(&name, &self.metric.help, kind, &labels, value);
        }
    }
}

impl SnmpMetric {
    fn scaled(&self, number: f64) -> f64 {
        let scale = if self.scale == 0.0 { 1.0 } else { self.scale };
        number * scale + self.offset
    }
}

fn as_octets(value: &Value) -> &[u8] {
    match value {
        Value::OctetString(bytes) | Value::Opaque(bytes) => bytes,
        _ => &[],
    }
}

/// Parses a date string to Unix seconds. Assumes UTC if it has no offset.
fn parsed_date(pattern: &str, text: &str) -> Option<f64> {
    let time = BrokenDownTime::parse(pattern, text).ok()?;
    let time = time.to_timestamp().or_else(|_| {
        let date = || time.to_date().map(Into::into);
        Offset::UTC.to_timestamp(time.to_datetime().or_else(|_| date())?)
    });
    Some(time.ok()?.as_second() as f64)
}
