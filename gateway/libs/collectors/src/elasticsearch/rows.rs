//! Tables of statistics: where each stands in an answer, and which metric shows it.

use protos::prometheus::MetricKind;
use serde_json::Value;

use crate::page::{Labels, Page};

/// A line of a table: the path of a number, its metric, `counter` or `gauge`, a further label such as `area=heap` or
/// `-`, and what it means.
#[derive(Debug)]
pub(super) struct Row {
    path: Vec<&'static str>,
    metric: String,
    kind: MetricKind,
    label: Option<(&'static str, &'static str)>,
    help: &'static str,
    /// What its number is divided by: times are told in milliseconds and shown in seconds.
    unit: f64,
}

/// The lines of a table.
pub(super) fn rows(table: &'static str) -> Vec<Row> {
    table.lines().filter_map(row).collect()
}

fn row(line: &'static str) -> Option<Row> {
    let mut words = line.splitn(5, ' ');
    let (path, metric, kind) = (words.next()?, words.next()?, words.next()?);
    let (label, help) = (words.next()?, words.next()?);
    let is_time = path.ends_with("_in_millis") || path.ends_with("_time_millis");
    Some(Row {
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

/// Shows what a table says of `found`. What a server of this version does not tell is zero, as upstream has it: sums
/// over several clusters go on.
pub(super) fn show(found: &Value, rows: &[Row], labels: Labels, page: &mut Page) {
    let mut all = labels.to_vec();
    for row in rows {
        all.truncate(labels.len());
        all.extend(row.label);
        let value = number(found, &row.path) / row.unit;
        page.sample(&row.metric, row.help, row.kind, &all, value);
    }
}

/// The number at a path, or zero.
pub(super) fn number(found: &Value, path: &[&str]) -> f64 {
    match at(found, path) {
        Some(Value::Bool(is_so)) => f64::from(u8::from(*is_so)),
        Some(value) => value.as_f64().unwrap_or_default(),
        None => 0.0,
    }
}

/// The text at a path, or none.
pub(super) fn text<'a>(found: &'a Value, path: &[&str]) -> &'a str {
    at(found, path).and_then(Value::as_str).unwrap_or_default()
}

fn at<'a>(found: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(found, |found, name| found.get(name))
}
