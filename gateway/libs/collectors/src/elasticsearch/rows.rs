//! Tables that map fields of a JSON response to metrics.

use protos::prometheus::MetricKind;
use serde_json::Value;

use crate::page::{ExpositionWriter, Labels};

/// A table row: JSON path, metric name, `counter` or `gauge`, an extra label such as `area=heap` or
/// `-`, and HELP text.
#[derive(Debug)]
pub(super) struct MetricMapping {
    path: Vec<&'static str>,
    metric: String,
    kind: MetricKind,
    label: Option<(&'static str, &'static str)>,
    help: &'static str,
    /// Divisor for the value, which converts milliseconds to seconds.
    unit: f64,
}

/// Parses a table.
pub(super) fn parse_mappings(table: &'static str) -> Vec<MetricMapping> {
    table.lines().filter_map(parse_mapping).collect()
}

fn parse_mapping(line: &'static str) -> Option<MetricMapping> {
    let mut words = line.splitn(5, ' ');
    let path = words.next()?;
    let metric = words.next()?;
    let kind = words.next()?;
    let label = words.next()?;
    let help = words.next()?;
    let is_time = path.ends_with("_in_millis") || path.ends_with("_time_millis");
    Some(MetricMapping {
        path: path.split('.').collect(),
        metric: format!("elasticsearch_{metric}"),
        kind: match kind {
            "counter" => MetricKind::Counter,
            _ => MetricKind::Gauge,
        },
        label: label.split_once('='),
        help,
        unit: if is_time { 1e3 } else { 1.0 },
    })
}

/// Writes the table's metrics from `json`. As upstream, fields that this server version lacks are
/// zero, so sums across clusters keep working.
pub(super) fn write_metrics(
    json: &Value,
    rows: &[MetricMapping],
    labels: Labels,
    page: &mut ExpositionWriter,
) {
    let mut all = labels.to_vec();
    for row in rows {
        all.truncate(labels.len());
        all.extend(row.label);
        let value = number_at(json, &row.path) / row.unit;
        page.sample(&row.metric, row.help, row.kind, &all, value);
    }
}

/// The number at a path, or zero.
pub(super) fn number_at(json: &Value, path: &[&str]) -> f64 {
    match value_at(json, path) {
        Some(Value::Bool(is_so)) => f64::from(u8::from(*is_so)),
        Some(value) => value.as_f64().unwrap_or_default(),
        None => 0.0,
    }
}

/// The string at a path, or an empty string.
pub(super) fn text_at<'a>(json: &'a Value, path: &[&str]) -> &'a str {
    value_at(json, path)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

fn value_at<'a>(json: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(json, |json, name| json.get(name))
}
