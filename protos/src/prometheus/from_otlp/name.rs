//! Translates OTLP metric and attribute names as Alloy does, following the OpenTelemetry
//! compatibility specification.

use std::borrow::Cow;
use std::{fmt::Debug, panic::RefUnwindSafe, sync::Arc};

use hashbrown::HashMap;

use super::metric_fields::MetricFields;
use crate::{Metric, MetricKind};

/// Naming rules that replace Alloy's. An empty name drops the metric or label.
pub trait NameTranslator: Debug + RefUnwindSafe + Send + Sync {
    /// Returns the name of a metric. It may depend only on the name, the unit, and whether the
    /// metric is a gauge or a monotonic sum, because it is cached.
    fn metric_name(&self, metric: Metric<'_>) -> String;

    /// Returns the name of a generated metric such as `target_info`.
    fn info_name(&self, name: &str) -> String;

    /// Returns the label name for an attribute key.
    fn label_name(&self, key: &str) -> String;

    /// Whether a resource attribute becomes a label if resource labels are enabled.
    fn is_resource_label(&self, key: &str) -> bool;
}

/// A translator, or Alloy's rules.
#[derive(Clone, Debug, Default)]
pub(super) struct NameRules(pub(super) Option<Arc<dyn NameTranslator>>);

impl NameRules {
    fn metric_name(&self, metric: Metric<'_>, suffixes: bool) -> String {
        match &self.0 {
            Some(translator) => translator.metric_name(metric),
            None => metric_name(metric, suffixes),
        }
    }

    pub(super) fn info_name<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match &self.0 {
            Some(translator) => translator.info_name(name).into(),
            None => name.into(),
        }
    }

    pub(super) fn label_name<'a>(&self, key: &'a str) -> Cow<'a, str> {
        match &self.0 {
            Some(translator) => translator.label_name(key).into(),
            None => label_name(key),
        }
    }
}

/// Names for UCUM units.
const UNITS: &[(&str, &str)] = &[
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("1", ""),
    ("%", "percent"),
];

/// Names for units after a slash.
const PER_UNITS: &[(&str, &str)] = &[
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

/// Returns the Prometheus name of a metric. With `suffixes`, the unit and a counter's `total` are
/// appended unless already present.
fn metric_name(metric: Metric<'_>, suffixes: bool) -> String {
    let name = if suffixes {
        with_suffixes(metric)
    } else {
        join_words(metric.name(), |character| {
            is_word(character) || character == '_' || character == ':'
        })
    };
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        format!("_{name}")
    } else {
        name
    }
}

fn with_suffixes(metric: Metric<'_>) -> String {
    let mut words: Vec<Cow<'_, str>> = split_words(metric.name(), is_word)
        .map(Cow::Borrowed)
        .collect();
    let (unit, per) = unit_words(metric.unit());
    if !unit.is_empty() && !words.contains(&Cow::Borrowed(unit.as_str())) {
        words.push(Cow::Owned(unit));
    }
    if !per.is_empty() && !words.contains(&Cow::Borrowed(per.as_str())) {
        words.push(Cow::Borrowed("per"));
        words.push(Cow::Owned(per));
    }
    if metric.is_monotonic() {
        words.retain(|word| word != "total");
        words.push(Cow::Borrowed("total"));
    }
    if metric.unit() == "1" && metric.kind() == Some(MetricKind::Gauge) {
        words.retain(|word| word != "ratio");
        words.push(Cow::Borrowed("ratio"));
    }
    words.join("_")
}

/// Returns the words for the numerator and denominator of a UCUM unit. Either may be empty.
pub fn unit_words(unit: &str) -> (String, String) {
    let (unit, per) = unit.split_once('/').unwrap_or((unit, ""));
    (word_for(unit, UNITS), word_for(per, PER_UNITS))
}

/// Returns the name of a unit, or an empty string for no unit or an annotation in braces.
fn word_for(unit: &str, table: &[(&str, &str)]) -> String {
    let unit = unit.trim();
    if unit.contains(['{', '}']) {
        return String::new();
    }
    let found = table.iter().find(|(ucum, _)| *ucum == unit);
    join_words(found.map_or(unit, |(_, word)| word), is_word)
}

/// The translated names of recent metrics.
#[derive(Debug, Default)]
pub(super) struct MetricNameCache {
    names: HashMap<Vec<u8>, Arc<str>>,
    key: Vec<u8>,
    pub(super) rules: NameRules,
}

impl MetricNameCache {
    /// Limits on the cache, which outlives requests.
    const NAMES_MAX: usize = 1024;
    const KEY_BYTES_MAX: usize = 128;

    /// Returns the [`metric_name`]. `fields` must be those of `metric`.
    pub(super) fn get(
        &mut self,
        metric: Metric<'_>,
        fields: MetricFields<'_>,
        suffixes: bool,
    ) -> Arc<str> {
        let MetricFields {
            name,
            unit,
            kind,
            is_monotonic,
        } = fields;
        if name.len() + unit.len() > Self::KEY_BYTES_MAX {
            return self.rules.metric_name(metric, suffixes).into();
        }

        let is_gauge = kind == Some(MetricKind::Gauge);
        self.key.clear();
        self.key
            .extend([suffixes, is_monotonic, is_gauge].map(u8::from));
        self.key.push(name.len() as u8);
        self.key.extend_from_slice(name);
        self.key.extend_from_slice(unit);
        if let Some(translated) = self.names.get(&self.key) {
            return translated.clone();
        }

        if self.names.len() == Self::NAMES_MAX {
            self.names.clear();
        }
        let translated: Arc<str> = self.rules.metric_name(metric, suffixes).into();
        self.names.insert(self.key.clone(), translated.clone());
        translated
    }
}

/// The last key and its label name at each position. Consecutive data points usually have the same
/// keys in the same order.
#[derive(Debug, Default)]
pub(super) struct LabelNameCache([(String, String); 32]);

impl LabelNameCache {
    /// Returns the label name for the attribute key at this position.
    pub(super) fn get(&mut self, position: usize, key: &str, rules: &NameRules) -> &str {
        let slot = position % self.0.len();
        let (cached_key, name) = &mut self.0[slot];
        if cached_key.as_str() != key {
            key.clone_into(cached_key);
            name.clear();
            name.push_str(&rules.label_name(key));
        }
        name
    }
}

/// Returns the label name for an attribute key.
pub(super) fn label_name(key: &str) -> Cow<'_, str> {
    let is_plain = key
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && key
            .bytes()
            .next()
            .is_some_and(|first| first.is_ascii_alphabetic());
    if is_plain {
        return Cow::Borrowed(key);
    }
    let name: String = key
        .chars()
        .map(|character| if is_word(character) { character } else { '_' })
        .collect();
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        return Cow::Owned(format!("key_{name}"));
    }
    if name.starts_with('_') && !name.starts_with("__") {
        Cow::Owned(format!("key{name}"))
    } else {
        Cow::Owned(name)
    }
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric()
}

/// Splits a string at disallowed characters.
fn split_words(text: &str, is_allowed: impl Fn(char) -> bool) -> impl Iterator<Item = &str> {
    text.split(move |character| !is_allowed(character))
        .filter(|word| !word.is_empty())
}

fn join_words(text: &str, is_allowed: impl Fn(char) -> bool) -> String {
    split_words(text, is_allowed).collect::<Vec<_>>().join("_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{Message, metrics::v1 as otlp};

    fn name(name: &str, unit: &str, data: otlp::metric::Data, suffixes: bool) -> String {
        let metric = otlp::Metric {
            name: name.to_owned(),
            unit: unit.to_owned(),
            data: Some(data),
            ..otlp::Metric::default()
        };
        metric_name(Metric::new(&metric.encode_to_vec()), suffixes)
    }

    /// Expected names are from the OpenTelemetry Collector v0.158.
    #[test]
    fn names_get_unit_and_type_suffixes() {
        let gauge = || otlp::metric::Data::Gauge(otlp::Gauge::default());
        let counter = || {
            otlp::metric::Data::Sum(otlp::Sum {
                is_monotonic: true,
                ..otlp::Sum::default()
            })
        };
        let table = [
            (
                "system.filesystem.usage",
                "By",
                gauge(),
                "system_filesystem_usage_bytes",
            ),
            (
                "system.cpu.utilization",
                "1",
                gauge(),
                "system_cpu_utilization_ratio",
            ),
            (
                "active_directory.ds.replication.network.io",
                "By",
                counter(),
                "active_directory_ds_replication_network_io_bytes_total",
            ),
            (
                "system.io",
                "foo/bar",
                counter(),
                "system_io_foo_per_bar_total",
            ),
            (
                "memcached.operation_hit_ratio",
                "%",
                gauge(),
                "memcached_operation_hit_ratio_percent",
            ),
            (
                "hydration_kinds",
                "{dimensions}/s",
                gauge(),
                "hydration_kinds_per_second",
            ),
            (
                "astro.light.speed_limit",
                "m/s",
                gauge(),
                "astro_light_speed_limit_meters_per_second",
            ),
            ("total.requests.total", "1", counter(), "requests_total"),
            ("requests.bytes", "By", gauge(), "requests_bytes"),
            ("ratio.of.things", "1", gauge(), "of_things_ratio"),
            ("1st.thing", "", gauge(), "_1st_thing"),
            ("water", " g/( y ) ", gauge(), "water_grams_per_y"),
            ("a:b", "", gauge(), "a_b"),
            ("größe.x", "", gauge(), "größe_x"),
            ("...", "", gauge(), ""),
        ];

        for (given, unit, data, expected) in table {
            assert_eq!(name(given, unit, data, true), expected, "{given}");
        }
        assert_eq!(name("a.b:c__d", "By", counter(), false), "a_b:c__d");
        assert_eq!(name("9a", "s", gauge(), false), "_9a");
    }

    #[test]
    fn keys_become_label_names() {
        let table = [
            ("http.method", "http_method"),
            ("plain_9", "plain_9"),
            ("9a", "key_9a"),
            ("_a", "key_a"),
            ("__a", "__a"),
            (".a", "key_a"),
            ("", ""),
            ("naïve-x", "naïve_x"),
        ];
        let mut cache = LabelNameCache::default();
        for (key, expected) in table {
            for position in [0, 0, 1, 32] {
                assert_eq!(
                    cache.get(position, key, &NameRules::default()),
                    expected,
                    "{key}"
                );
            }
            assert_eq!(label_name(key), expected, "{key}");
        }
    }

    #[test]
    fn cached_metric_names_match_translated_ones() {
        let mut cache = MetricNameCache::default();
        let long = "x".repeat(300);
        // A gauge, a sum and a monotonic sum.
        let kinds: [&[u8]; 3] = [&[0x2a, 0], &[0x3a, 0], &[0x3a, 2, 0x18, 1]];
        for (name, unit) in [
            ("a", "ms"),
            ("am", "s"),
            ("a", "1"),
            ("a", "ms"),
            (long.as_str(), "s"),
        ] {
            for kind in kinds {
                let mut encoded = kind.to_vec();
                crate::field::write_bytes(&mut encoded, 1, name.as_bytes());
                crate::field::write_bytes(&mut encoded, 3, unit.as_bytes());
                let metric = Metric::new(&encoded);
                for suffixes in [true, false] {
                    let cached = cache.get(metric, MetricFields::read(metric), suffixes);
                    assert_eq!(*cached, *metric_name(metric, suffixes));
                }
            }
        }
    }
}
