//! Converts Cloud Monitoring time series to Prometheus samples.

use std::collections::BTreeMap;

use protos::prometheus::{MetricKind, exposition::Exposition, format_float};
use serde_json::Value;

/// Maximum number of computed bucket bounds. Cloud Monitoring allows 200 for custom metrics.
const BUCKETS_MAX: f64 = 1000.0;

/// Metrics by their type, such as `compute.googleapis.com/instance/uptime`.
pub(super) type MetricsByType = BTreeMap<String, CloudMetric>;

/// Points by their end time in Unix milliseconds.
pub(super) type SeriesPoints = BTreeMap<i64, PointValue>;

/// Identifies a Prometheus series.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeriesKey {
    name: String,
    labels: BTreeMap<String, String>,
}

/// A number, or a distribution with its sum.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PointValue {
    pub(super) value: f64,
    /// The upper bounds and cumulative counts of a distribution. The last bound is infinite.
    pub(super) buckets: Vec<(f64, f64)>,
}

/// The series of one metric type.
#[derive(Debug)]
pub(super) struct CloudMetric {
    name: String,
    help: String,
    unit: String,
    kind: MetricKind,
    pub(super) is_delta: bool,
    pub(super) series: BTreeMap<SeriesKey, SeriesPoints>,
}

impl CloudMetric {
    pub(super) fn new(descriptor: &Value) -> Self {
        let text = |name: &str| descriptor[name].as_str().unwrap_or_default();
        Self {
            name: to_snake_case(text("type")),
            help: text("description").to_owned(),
            unit: text("unit").to_owned(),
            kind: match (text("valueType"), text("metricKind")) {
                ("DISTRIBUTION", _) => MetricKind::Histogram,
                (_, "DELTA" | "CUMULATIVE") => MetricKind::Counter,
                _ => MetricKind::Gauge,
            },
            is_delta: text("metricKind") == "DELTA",
            series: BTreeMap::new(),
        }
    }

    /// Adds a `TimeSeries`. Its points can be spread over several pages.
    pub(super) fn add_series(&mut self, series: &Value) {
        // Later labels take precedence.
        let mut labels = BTreeMap::new();
        for part in ["resource", "metric"] {
            for (name, value) in series[part]["labels"].as_object().into_iter().flatten() {
                let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
                labels.insert(name, value.as_str().unwrap_or_default().to_owned());
            }
        }
        labels.insert("unit".to_owned(), self.unit.clone());
        let resource = to_snake_case(series["resource"]["type"].as_str().unwrap_or_default());
        let name = format!("stackdriver_{resource}_{}", self.name);
        let points = self.series.entry(SeriesKey { name, labels }).or_default();
        points.extend(
            series["points"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(parse_point),
        );
        while !self.is_delta && points.len() > 1 {
            points.pop_first();
        }
    }

    /// Exposes the latest point of each series.
    pub(super) fn expose(&self, page: &mut Exposition) {
        for (key, points) in &self.series {
            let Some((&time, point)) = points.last_key_value() else {
                continue;
            };
            let labels = key.labels.iter();
            let labels: Vec<_> = labels
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .collect();
            let mut family = page.family(&key.name, &self.help, self.kind);
            let Some(&(_, total)) = point.buckets.last() else {
                family.sample_at("", &labels, point.value, time);
                continue;
            };
            for &(bound, count) in &point.buckets {
                let mut le = String::new();
                format_float(&mut le, bound);
                let mut labels = labels.clone();
                labels.push(("le", le.trim_end_matches(".0")));
                family.sample_at("_bucket", &labels, count, time);
            }
            family.sample_at("_sum", &labels, point.value, time);
            family.sample_at("_count", &labels, total, time);
        }
    }
}

/// Protobuf's JSON omits zeros, and writes 64-bit integers and non-finite numbers as strings.
fn read_number(value: &Value) -> f64 {
    match value {
        Value::Bool(value) => f64::from(*value),
        Value::String(text) => text.parse().unwrap_or(f64::NAN),
        other => other.as_f64().unwrap_or_default(),
    }
}

fn parse_point(point: &Value) -> Option<(i64, PointValue)> {
    let end: jiff::Timestamp = point["interval"]["endTime"].as_str()?.parse().ok()?;
    let (kind, value) = point["value"].as_object()?.iter().next()?;
    let value = match kind.as_str() {
        "boolValue" | "doubleValue" | "int64Value" => PointValue {
            value: read_number(value),
            buckets: Vec::new(),
        },
        "distributionValue" => parse_distribution(value)?,
        _ => return None,
    };
    Some((end.as_millisecond(), value))
}

fn parse_distribution(distribution: &Value) -> Option<PointValue> {
    let (layout, options) = distribution["bucketOptions"].as_object()?.iter().next()?;
    let option = |name: &str| read_number(&options[name]);
    let steps = 0..=option("numFiniteBuckets").min(BUCKETS_MAX) as i32;
    let bounds: Vec<f64> = match layout.as_str() {
        "explicitBuckets" => options["bounds"]
            .as_array()?
            .iter()
            .map(read_number)
            .collect(),
        "linearBuckets" => steps
            .map(|step| option("offset") + option("width") * f64::from(step))
            .collect(),
        // `powi` multiplies in the same order as Go, so the `le` labels have the same digits.
        "exponentialBuckets" => steps
            .map(|step| option("scale") * option("growthFactor").powi(step))
            .collect(),
        _ => return None,
    };

    let mut buckets = Vec::new();
    let mut cumulative = 0.0;
    for (index, bound) in bounds.into_iter().enumerate() {
        cumulative += read_number(&distribution["bucketCounts"][index]);
        if bound.is_finite() {
            buckets.push((bound, cumulative));
        }
    }
    let count = read_number(&distribution["count"]);
    buckets.push((f64::INFINITY, count));
    Some(PointValue {
        value: read_number(&distribution["mean"]) * count,
        buckets,
    })
}

/// Converts a type to snake case. As in stackdriver_exporter, digits form words of their own.
fn to_snake_case(name: &str) -> String {
    let mut normalized = String::new();
    for word in name.as_bytes().split(|byte| !byte.is_ascii_alphanumeric()) {
        for (index, byte) in word.iter().enumerate() {
            let precedes_lowercase = word.get(index + 1).is_some_and(u8::is_ascii_lowercase);
            let starts_word = word[..index].last().is_none_or(|previous| {
                previous.is_ascii_digit() != byte.is_ascii_digit()
                    || (byte.is_ascii_uppercase()
                        && (previous.is_ascii_lowercase() || precedes_lowercase))
            });
            if starts_word && !normalized.is_empty() {
                normalized.push('_');
            }
            normalized.push(char::from(byte.to_ascii_lowercase()));
        }
    }
    normalized
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_match_stackdriver_exporter() {
        assert_eq!(to_snake_case("k8s_container"), "k_8_s_container");
        assert_eq!(
            to_snake_case("a.com//HTTPServer/inUse"),
            "a_com_http_server_in_use"
        );
    }

    #[test]
    fn latest_point_is_exposed_across_pages() {
        let mut metric = CloudMetric::new(&json!({"type": "m", "unit": "By"}));
        for (time, value) in [("1970-01-01T00:02:00Z", "7"), ("1970-01-01T00:01:00Z", "5")] {
            metric.add_series(&json!({
                "metric": {"labels": {"zone": "metric"}},
                "resource": {"type": "r", "labels": {"zone": "resource"}},
                "points": [{"interval": {"endTime": time}, "value": {"int64Value": value}}],
            }));
        }
        let mut page = Exposition::new();
        metric.expose(&mut page);
        assert_eq!(
            page.finish(),
            "# TYPE stackdriver_r_m gauge\nstackdriver_r_m{unit=\"By\",zone=\"metric\"} 7 120000\n"
        );
    }

    #[test]
    fn bucket_layouts_become_cumulative_buckets() {
        for options in [
            json!({"explicitBuckets": {"bounds": [2, 4]}}),
            json!({"linearBuckets": {"numFiniteBuckets": 1, "offset": 2, "width": 2}}),
            json!({"exponentialBuckets": {"numFiniteBuckets": 1, "scale": 2, "growthFactor": 2}}),
        ] {
            let distribution = json!({
                "count": "3", "mean": 2.5, "bucketCounts": ["1", "2"], "bucketOptions": options,
            });
            let buckets = vec![(2.0, 1.0), (4.0, 3.0), (f64::INFINITY, 3.0)];
            assert_eq!(
                parse_distribution(&distribution),
                Some(PointValue {
                    value: 7.5,
                    buckets
                })
            );
        }
    }
}
