//! A query and what its rows become, as the files of Oracle's exporter say it.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use protos::prometheus::MetricKind;
use serde::Deserialize;
use serde_json::Value;
use syntax::parse_duration;

use crate::{
    page::{Labels, Page, number_label},
    sql::{Rows, Said, number},
};

/// A query and its metrics.
#[derive(Debug)]
pub(super) struct Metric {
    pub(super) context: String,
    request: String,
    labels: Vec<String>,
    /// The column that ends a metric's name, in place of that of its value.
    name_column: Option<String>,
    values: Vec<Column>,
    may_be_empty: bool,
    databases: Option<Vec<String>>,
    pub(super) timeout: Option<Duration>,
    pub(super) interval: Option<Duration>,
    said: Said,
}

/// A column with values.
#[derive(Debug)]
struct Column {
    name: String,
    help: String,
    kind: MetricKind,
    /// Of a histogram: upper bounds in their order, each with its column.
    buckets: Vec<(f64, String)>,
}

/// Series of one database that are on the page: one that is there twice would spoil all of it.
#[derive(Default)]
pub(super) struct Written(HashSet<(String, Vec<(String, String)>)>);

/// A metric as it stands in a file, with all keys in small letters.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    context: String,
    request: String,
    labels: Vec<String>,
    fieldtoappend: String,
    metricsdesc: BTreeMap<String, String>,
    metricstype: BTreeMap<String, String>,
    metricsbuckets: BTreeMap<String, BTreeMap<String, Value>>,
    ignorezeroresult: bool,
    databases: Option<Vec<String>>,
    querytimeout: String,
    scrapeinterval: String,
}

/// Reads the tables `[[metric]]`.
pub(super) fn from_toml(text: &str) -> Result<Vec<Arc<Metric>>, String> {
    let file = toml::from_str(text).map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        format!("line {line}: {}", error.message())
    })?;
    read(file, "metric")
}

/// Reads the list `metrics`.
pub(super) fn from_yaml(text: &str) -> Result<Vec<Arc<Metric>>, String> {
    let file = serde_saphyr::from_str(text).map_err(|error| {
        let error = error.to_string();
        let line = error.lines().next().unwrap_or_default();
        format!("{line} (a file whose name does not end in toml is read as YAML)")
    })?;
    read(file, "metrics")
}

fn read(file: Value, list: &str) -> Result<Vec<Arc<Metric>>, String> {
    let entries = match small_keys(file) {
        Value::Null => Vec::new(),
        Value::Object(file) if file.is_empty() => Vec::new(),
        mut file => match file.get_mut(list).map(Value::take) {
            Some(Value::Array(entries)) => entries,
            _ => return Err(format!("it has no list called {list}")),
        },
    };
    let metric = |(at, entry): (usize, Value)| {
        let entry = serde_json::from_value(entry).map_err(|error| error.to_string());
        let metric = entry.and_then(Metric::new).map(Arc::new);
        metric.map_err(|why| format!("metric number {}: {why}", at + 1))
    };
    let metrics = entries.into_iter().enumerate().map(metric);
    let metrics: Vec<_> = metrics.collect::<Result<_, _>>()?;
    let mut ids = HashSet::new();
    for id in metrics.iter().map(|metric| metric.id()) {
        if let Some(id) = ids.replace(id) {
            tracing::warn!(
                "a file has the metric {id} twice, and the later one counts: give each a context of its own"
            );
        }
    }
    Ok(metrics)
}

/// Keys are names of settings and of columns, and people write both in any case.
fn small_keys(value: Value) -> Value {
    match value {
        Value::Array(values) => values.into_iter().map(small_keys).collect(),
        Value::Object(pairs) => {
            let pairs = pairs.into_iter().filter(|(_, value)| !value.is_null());
            let pairs = pairs.map(|(key, value)| (key.to_lowercase(), small_keys(value)));
            Value::Object(pairs.collect())
        }
        value => value,
    }
}

impl Metric {
    fn new(mut entry: Entry) -> Result<Self, String> {
        if entry.request.trim().is_empty() || entry.metricsdesc.is_empty() {
            return Err("it needs request and metricsdesc".to_owned());
        }
        let duration = |name: &str, text: &str| match text {
            "" => Ok(None),
            text => parse_duration(text)
                .map(Some)
                .map_err(|why| format!("{name} {why}")),
        };
        let mut values = Vec::new();
        for (name, help) in entry.metricsdesc {
            let kind = entry.metricstype.get(&name).map(|kind| kind.to_lowercase());
            let buckets = entry.metricsbuckets.remove(&name);
            values.push(Column::new(name, help, kind.as_deref(), buckets)?);
        }
        let name_column = entry.fieldtoappend.to_lowercase();
        let mut labels: Vec<_> = entry.labels.iter().map(|one| one.to_lowercase()).collect();
        labels.retain(|label| *label != name_column);
        labels.sort();
        labels.dedup();
        Ok(Self {
            timeout: duration("querytimeout", &entry.querytimeout)?,
            interval: duration("scrapeinterval", &entry.scrapeinterval)?,
            context: entry.context,
            request: entry.request,
            labels,
            name_column: Some(name_column).filter(|name| !name.is_empty()),
            values,
            may_be_empty: entry.ignorezeroresult,
            databases: entry.databases,
            said: Said::default(),
        })
    }

    /// What tells it from others: its context and the columns of its values.
    pub(super) fn id(&self) -> String {
        let values = self.values.iter().map(|column| &*column.name);
        format!(
            "{}({})",
            self.context,
            values.collect::<Vec<_>>().join(", ")
        )
    }

    pub(super) fn is_for(&self, database: &str) -> bool {
        let names = self.databases.as_ref();
        names.is_none_or(|names| names.iter().any(|name| name == database))
    }

    /// The query without the semicolon that SQL*Plus wants and the server refuses.
    pub(super) fn sql(&self) -> &str {
        let sql = self.request.trim();
        sql.strip_suffix(';').unwrap_or(sql)
    }

    /// Writes the samples of rows, with labels that all of them have.
    ///
    /// # Errors
    /// If there are none though there should be.
    pub(super) fn write(
        &self,
        rows: &Rows,
        common: Labels,
        written: &mut Written,
        page: &mut Page,
    ) -> Result<(), String> {
        let is_taken = |label: &&String| common.iter().any(|(name, _)| name == label);
        if let Some(label) = self.labels.iter().find(is_taken) {
            return Err(format!("its label {label} is one that the database has"));
        }
        let is_there = |name: &str| {
            let mut columns = rows.columns.iter();
            columns.any(|column| column.eq_ignore_ascii_case(name))
        };
        let values: Vec<_> = self
            .values
            .iter()
            .filter(|one| is_there(&one.name))
            .collect();
        let absent = self.labels.iter().find(|label| !is_there(label));
        let why = absent.map(|label| {
            format!("it has no column for the label {label}, so rows may be taken for the same")
        });
        self.said.failed(&self.id(), why.as_ref());
        let mut has_samples = false;
        for row in &rows.rows {
            let text = |name: &str| rows.value(row, name).unwrap_or_default();
            let own = self.labels.iter().map(|name| (&**name, text(name)));
            let labels: Vec<_> = own.chain(common.iter().copied()).collect();
            for column in &values {
                let Some(value) = rows.value(row, &column.name).map_or(Some(0.0), number) else {
                    continue;
                };
                let name = match &self.name_column {
                    Some(name) => self.name(&cleaned(text(name))),
                    None => self.name(&column.name),
                };
                has_samples = true;
                if written.is_first(&name, &labels) {
                    let count = |name: &str| rows.value(row, name).and_then(number);
                    column.write(&name, &labels, value, count, page);
                }
            }
        }
        match (has_samples || self.may_be_empty, &*rows.rows) {
            (true, _) => Ok(()),
            (false, []) => Err("it has no rows; set ignorezeroresult if that is right".to_owned()),
            (false, _) => Err(format!(
                "no column that metricsdesc names has a number; there are {}",
                rows.columns.join(", ")
            )),
        }
    }

    fn name(&self, end: &str) -> String {
        let parts = ["oracledb", &self.context, end].into_iter();
        let name = parts.filter(|part| !part.is_empty()).collect::<Vec<_>>();
        let is_illegal = |letter: char| !letter.is_ascii_alphanumeric() && letter != ':';
        name.join("_").replace(is_illegal, "_")
    }
}

impl Column {
    fn new(
        name: String,
        help: String,
        kind: Option<&str>,
        bounds: Option<BTreeMap<String, Value>>,
    ) -> Result<Self, String> {
        let mut buckets = Vec::new();
        let kind = match kind {
            Some("counter") => MetricKind::Counter,
            Some("histogram") => {
                let bounds = bounds.ok_or(format!("the histogram {name} needs metricsbuckets"))?;
                for (column, bound) in bounds {
                    let bound = bound.as_f64().or_else(|| number(bound.as_str()?));
                    let bound = bound.ok_or(format!("the bucket {column} has no number"))?;
                    buckets.push((bound, column));
                }
                buckets.retain(|(bound, _)| bound.is_finite());
                buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
                buckets.dedup_by_key(|(bound, _)| *bound);
                MetricKind::Histogram
            }
            _ => MetricKind::Gauge,
        };
        Ok(Self {
            name,
            help,
            kind,
            buckets,
        })
    }

    /// The value of a histogram is its sum; its count is in the column `count`.
    fn write(
        &self,
        name: &str,
        labels: Labels,
        value: f64,
        column: impl Fn(&str) -> Option<f64>,
        page: &mut Page,
    ) {
        let mut part = |suffix, labels: Labels, value| {
            page.part(name, suffix, &self.help, self.kind, labels, value);
        };
        if self.kind != MetricKind::Histogram {
            return part("", labels, value);
        }
        let Some(count) = column("count") else {
            return;
        };
        let buckets = self.buckets.iter();
        let buckets = buckets.filter_map(|(bound, name)| Some((*bound, column(name)?)));
        for (bound, count) in buckets.chain([(f64::INFINITY, count)]) {
            let bound = number_label(bound);
            part("_bucket", &[labels, &[("le", &*bound)]].concat(), count);
        }
        part("_sum", labels, value);
        part("_count", labels, count);
    }
}

impl Written {
    /// Notes a series. Whether it is new.
    pub(super) fn is_first(&mut self, name: &str, labels: Labels) -> bool {
        let labels = labels.iter().filter(|(_, value)| !value.is_empty());
        let labels = labels.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.0.insert((name.to_owned(), labels.collect()))
    }
}

/// `parse count (total)` is `parse_count_total`, and `User I/O` is `user_io`.
fn cleaned(name: &str) -> String {
    name.replace(['(', ')', '/', '*'], "").to_lowercase()
}
