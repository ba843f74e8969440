//! The schema of a `statsd_exporter` mapping file. Settings without effect here are ignored:
//! `buf_cap`, a sort buffer size, and the native histogram options, which the text format cannot
//! express.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Deserializer, de::Error as _};
use syntax::parse_duration;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct MappingFile {
    pub(super) defaults: MappingDefaults,
    pub(super) mappings: Vec<MappingEntry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct MappingDefaults {
    pub(super) observer_type: Option<ObserverType>,
    pub(super) timer_type: Option<ObserverType>,
    pub(super) buckets: Vec<f64>,
    pub(super) quantiles: Vec<QuantileObjective>,
    pub(super) match_type: MatchType,
    pub(super) glob_disable_ordering: bool,
    #[serde(deserialize_with = "deserialize_duration")]
    pub(super) ttl: Duration,
    pub(super) summary_options: SummaryOptions,
    pub(super) histogram_options: HistogramOptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct MappingEntry {
    pub(super) r#match: String,
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) honor_labels: bool,
    pub(super) observer_type: Option<ObserverType>,
    pub(super) timer_type: Option<ObserverType>,
    pub(super) buckets: Vec<f64>,
    pub(super) quantiles: Vec<QuantileObjective>,
    pub(super) match_type: Option<MatchType>,
    pub(super) help: String,
    pub(super) action: MappingAction,
    pub(super) match_metric_type: Option<MetricType>,
    #[serde(deserialize_with = "deserialize_duration")]
    pub(super) ttl: Duration,
    pub(super) summary_options: Option<SummaryOptions>,
    pub(super) histogram_options: Option<HistogramOptions>,
    pub(super) scale: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ObserverType {
    Histogram,
    Summary,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MatchType {
    #[default]
    Glob,
    Regex,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MappingAction {
    #[default]
    Map,
    Drop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MetricType {
    Counter,
    Gauge,
    #[serde(alias = "timer")]
    Observer,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct SummaryOptions {
    pub(super) quantiles: Vec<QuantileObjective>,
    #[serde(deserialize_with = "deserialize_duration")]
    pub(super) max_age: Duration,
    pub(super) age_buckets: usize,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HistogramOptions {
    pub(super) buckets: Vec<f64>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct QuantileObjective {
    pub(super) quantile: f64,
    #[serde(default)]
    pub(super) error: f64,
}

/// Deserializes a Go duration string or a number of nanoseconds.
fn deserialize_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum RawDuration {
        Nanoseconds(u64),
        Text(String),
    }
    match RawDuration::deserialize(deserializer)? {
        RawDuration::Nanoseconds(nanoseconds) => Ok(Duration::from_nanos(nanoseconds)),
        RawDuration::Text(text) => parse_duration(&text).map_err(D::Error::custom),
    }
}
