//! Metric definitions in the file format of Oracle's exporter.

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
    page::{ExpositionWriter, Labels, number_label},
    sql::{LogOnce, QueryError, ResultSet, parse_number},
};

/// A file of custom metrics cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error("line {line}: {message}")]
    Toml { line: usize, message: String },
    #[error("{} (a file whose name does not end in toml is read as YAML)", .0.to_string().lines().next().unwrap_or_default())]
    Yaml(#[source] Box<serde_saphyr::Error>),
    #[error("the file has no {0} list")]
    NoList(String),
    #[error("metric definition number {number} is invalid: {reason}")]
    Metric { number: usize, reason: String },
}

/// A query failed, or its result yields no metrics.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResultError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("the label {0} conflicts with a label of the database")]
    LabelConflict(String),
    #[error("the query returned no rows; set ignorezeroresult if that is expected")]
    NoRows,
    #[error("no column in metricsdesc has a numeric value; the result has the columns {0}")]
    NoNumbers(String),
}

/// A query and its metrics.
#[derive(Debug)]
pub(super) struct MetricQuery {
    pub(super) context: String,
    request: String,
    labels: Vec<String>,
    /// Column whose value ends the metric name, instead of the value column's name.
    name_column: Option<String>,
    values: Vec<ValueColumn>,
    may_be_empty: bool,
    databases: Option<Vec<String>>,
    pub(super) timeout: Option<Duration>,
    pub(super) interval: Option<Duration>,
    error_log: LogOnce,
}

/// A value column.
#[derive(Debug)]
struct ValueColumn {
    name: String,
    help: String,
    kind: MetricKind,
    /// For a histogram, the sorted upper bounds and their columns.
    buckets: Vec<(f64, String)>,
}

/// The series written for one database, because a duplicate would invalidate the whole exposition.
#[derive(Default)]
pub(super) struct SeenSeries(HashSet<(String, Vec<(String, String)>)>);

/// An entry of a metrics file, with lowercase keys.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MetricEntry {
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

/// Parses the `[[metric]]` tables of a TOML file.
pub(super) fn from_toml(text: &str) -> Result<Vec<Arc<MetricQuery>>, FileError> {
    let file = toml::from_str(text).map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        FileError::Toml {
            line,
            message: error.message().to_owned(),
        }
    })?;
    read_queries(file, "metric")
}

/// Parses the `metrics` list of a YAML file.
pub(super) fn from_yaml(text: &str) -> Result<Vec<Arc<MetricQuery>>, FileError> {
    let file = serde_saphyr::from_str(text).map_err(|error| FileError::Yaml(Box::new(error)))?;
    read_queries(file, "metrics")
}

fn read_queries(file: Value, list: &str) -> Result<Vec<Arc<MetricQuery>>, FileError> {
    let entries = match small_keys(file) {
        Value::Null => Vec::new(),
        Value::Object(file) if file.is_empty() => Vec::new(),
        mut file => match file.get_mut(list).map(Value::take) {
            Some(Value::Array(entries)) => entries,
            _ => return Err(FileError::NoList(list.to_owned())),
        },
    };
    let metric = |(at, entry): (usize, Value)| {
        let entry = serde_json::from_value(entry).map_err(|error| error.to_string());
        let metric = entry.and_then(MetricQuery::new).map(Arc::new);
        metric.map_err(|error| FileError::Metric {
            number: at + 1,
            reason: error,
        })
    };
    let metrics = entries.into_iter().enumerate().map(metric);
    let metrics: Vec<_> = metrics.collect::<Result<_, _>>()?;
    let mut ids = HashSet::new();
    for id in metrics.iter().map(|metric| metric.id()) {
        if let Some(id) = ids.replace(id) {
            tracing::warn!(
                "the metric {id} is defined twice in a file, and the last definition wins: \
                 give each its own context"
            );
        }
    }
    Ok(metrics)
}

/// Lowercases keys, because setting and column names are case-insensitive.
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

impl MetricQuery {
    fn new(mut entry: MetricEntry) -> Result<Self, String> {
        if entry.request.trim().is_empty() || entry.metricsdesc.is_empty() {
            return Err("request and metricsdesc are required".to_owned());
        }

        let duration = |name: &str, text: &str| match text {
            "" => Ok(None),
            text => parse_duration(text)
                .map(Some)
                .map_err(|error| format!("{name} {error}")),
        };
        let mut values = Vec::new();
        for (name, help) in entry.metricsdesc {
            let kind = entry.metricstype.get(&name).map(|kind| kind.to_lowercase());
            let buckets = entry.metricsbuckets.remove(&name);
            values.push(ValueColumn::new(name, help, kind.as_deref(), buckets)?);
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
            error_log: LogOnce::default(),
        })
    }

    /// Identifies the metric by its context and value columns.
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

    /// The query without its trailing semicolon, which SQL*Plus needs and the server rejects.
    pub(super) fn sql(&self) -> &str {
        let sql = self.request.trim();
        sql.strip_suffix(';').unwrap_or(sql)
    }

    /// Writes the rows as samples with the `common` labels.
    ///
    /// # Errors
    /// Fails if there are no samples and `ignorezeroresult` is not set, or if a label conflicts.
    pub(super) fn write(
        &self,
        rows: &ResultSet,
        common: Labels,
        written: &mut SeenSeries,
        page: &mut ExpositionWriter,
    ) -> Result<(), ResultError> {
        let is_taken = |label: &&String| common.iter().any(|(name, _)| name == label);
        if let Some(label) = self.labels.iter().find(is_taken) {
            return Err(ResultError::LabelConflict(label.to_owned()));
        }

        let is_present = |name: &str| {
            let mut columns = rows.columns.iter();
            columns.any(|column| column.eq_ignore_ascii_case(name))
        };
        let values: Vec<_> = self
            .values
            .iter()
            .filter(|one| is_present(&one.name))
            .collect();
        let absent = self.labels.iter().find(|label| !is_present(label));
        let reason = absent.map(|label| {
            format!(
                "the result has no column for the label {label}, so rows may be dropped as \
                 duplicates"
            )
        });
        self.error_log.failed(&self.id(), reason.as_ref());

        let mut has_samples = false;
        for row in &rows.rows {
            let text = |name: &str| rows.value(row, name).unwrap_or_default();
            let own = self.labels.iter().map(|name| (&**name, text(name)));
            let labels: Vec<_> = own.chain(common.iter().copied()).collect();
            for column in &values {
                let Some(value) = rows
                    .value(row, &column.name)
                    .map_or(Some(0.0), parse_number)
                else {
                    continue;
                };
                let name = match &self.name_column {
                    Some(name) => self.name(&sanitize_name(text(name))),
                    None => self.name(&column.name),
                };
                has_samples = true;
                if written.is_first(&name, &labels) {
                    let count = |name: &str| rows.value(row, name).and_then(parse_number);
                    column.write(&name, &labels, value, count, page);
                }
            }
        }

        match (has_samples || self.may_be_empty, &*rows.rows) {
            (true, _) => Ok(()),
            (false, []) => Err(ResultError::NoRows),
            (false, _) => Err(ResultError::NoNumbers(rows.columns.join(", "))),
        }
    }

    fn name(&self, end: &str) -> String {
        let parts = ["oracledb", &self.context, end].into_iter();
        let name = parts.filter(|part| !part.is_empty()).collect::<Vec<_>>();
        let is_illegal = |character: char| !character.is_ascii_alphanumeric() && character != ':';
        name.join("_").replace(is_illegal, "_")
    }
}

impl ValueColumn {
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
                    let bound = bound.as_f64().or_else(|| parse_number(bound.as_str()?));
                    let bound =
                        bound.ok_or(format!("the bound of the bucket {column} is not a number"))?;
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

    /// Writes one value. For a histogram it is the sum, and the count is in the `count` column.
    fn write(
        &self,
        name: &str,
        labels: Labels,
        value: f64,
        column: impl Fn(&str) -> Option<f64>,
        page: &mut ExpositionWriter,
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

impl SeenSeries {
    /// Records a series, and returns whether it is new.
    pub(super) fn is_first(&mut self, name: &str, labels: Labels) -> bool {
        let labels = labels.iter().filter(|(_, value)| !value.is_empty());
        let labels = labels.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.0.insert((name.to_owned(), labels.collect()))
    }
}

/// Sanitizes a name: `parse count (total)` becomes `parse_count_total`, and `User I/O` becomes
/// `user_io`.
fn sanitize_name(name: &str) -> String {
    name.replace(['(', ')', '/', '*'], "").to_lowercase()
}
