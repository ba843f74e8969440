//! Parses query and metric definitions in the collector format of `sql_exporter`.

use std::{collections::BTreeMap, time::Duration};

use protos::prometheus::{MetricKind, exposition::Exposition};
use serde::Deserialize;
use syntax::parse_duration;

use crate::sql::{ResultSet, SqlQuery, parse_number};

/// The default queries.
const STANDARD: &str = include_str!("standard.yml");

/// The result of a query lacks a column that a metric refers to.
#[derive(Debug, thiserror::Error)]
#[error("the result has no column {0}")]
pub(super) struct MissingColumnError(String);

/// A query configuration is invalid. The message follows the name of the argument.
#[derive(Debug, thiserror::Error)]
pub enum QueriesError {
    // The snippet is omitted because the configuration can be a secret.
    #[error("is invalid: {}", .0.without_snippet())]
    Yaml(#[source] Box<serde_saphyr::Error>),
    #[error("has no metrics")]
    NoMetrics,
    #[error("has a min_interval that {0}")]
    MinInterval(String),
    #[error("has a metric {name:?} {reason}")]
    Metric { name: String, reason: &'static str },
    #[error("has a metric {name:?} with the undefined query_ref {query_ref:?}")]
    UndefinedQuery { name: String, query_ref: String },
}

/// Queries, each with its metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct QuerySet(pub(super) Vec<NamedQuery>);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct NamedQuery {
    pub(super) name: String,
    sql: String,
    interval: Duration,
    metrics: Vec<MetricConfig>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CollectorConfig {
    #[serde(default, rename = "collector_name")]
    _name: String,
    #[serde(default)]
    min_interval: Option<String>,
    #[serde(default)]
    metrics: Vec<MetricConfig>,
    #[serde(default)]
    queries: Vec<QueryConfig>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QueryConfig {
    query_name: String,
    query: String,
    /// Accepted for compatibility: queries are never prepared.
    #[serde(default, rename = "no_prepared_statement")]
    _is_plain: bool,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
struct MetricConfig {
    #[serde(rename = "metric_name")]
    name: String,
    #[serde(rename = "type")]
    kind: String,
    help: String,
    #[serde(default)]
    key_labels: Vec<String>,
    #[serde(default)]
    static_labels: BTreeMap<String, String>,
    #[serde(default)]
    value_label: String,
    #[serde(default)]
    values: Vec<String>,
    #[serde(default)]
    query: String,
    #[serde(default)]
    query_ref: String,
    #[serde(default, rename = "no_prepared_statement")]
    _is_plain: bool,
    #[serde(default)]
    static_value: Option<f64>,
    #[serde(default)]
    timestamp_value: String,
}

impl Default for QuerySet {
    fn default() -> Self {
        // A test checks that this parses.
        Self::parse(STANDARD).unwrap_or(Self(Vec::new()))
    }
}

impl QuerySet {
    /// Parses a `query_config`.
    ///
    /// # Errors
    /// Returns a message that continues after the argument's name.
    pub fn parse(text: &str) -> Result<Self, QueriesError> {
        let collector: CollectorConfig = serde_saphyr::from_str(text).map_err(|error| {
            // Omit the snippet, because the text may be a secret.
            QueriesError::Yaml(Box::new(error))
        })?;
        if collector.metrics.is_empty() {
            return Err(QueriesError::NoMetrics);
        }

        let interval = match collector.min_interval.as_deref() {
            None | Some("") => Duration::ZERO,
            Some(text) => parse_duration(text).map_err(QueriesError::MinInterval)?,
        };

        let mut found: Vec<NamedQuery> = Vec::new();
        for metric in collector.metrics {
            metric.check().map_err(|error| QueriesError::Metric {
                name: metric.name.clone(),
                reason: error,
            })?;
            let (name, sql) = match &*metric.query_ref {
                "" => (&metric.name, &metric.query),
                wanted => {
                    let mut queries = collector.queries.iter();
                    let query = queries.find(|query| query.query_name == wanted);
                    let query = query.ok_or_else(|| {
                        let name = &*metric.name;
                        QueriesError::UndefinedQuery {
                            name: name.to_owned(),
                            query_ref: wanted.to_owned(),
                        }
                    })?;
                    (&query.query_name, &query.query)
                }
            };
            match found.iter_mut().find(|query| query.sql == *sql) {
                Some(query) => query.metrics.push(metric),
                None => found.push(NamedQuery {
                    name: name.clone(),
                    sql: sql.clone(),
                    interval,
                    metrics: vec![metric],
                }),
            }
        }
        Ok(Self(found))
    }
}

impl NamedQuery {
    pub(super) fn query(&self) -> SqlQuery {
        SqlQuery {
            sql: self.sql.clone(),
            is_foreign: true,
            cache: self.interval,
            timeout: None,
        }
    }

    /// Writes the query's result rows as metrics.
    ///
    /// # Errors
    /// Fails if a column is missing.
    pub(super) fn write(
        &self,
        rows: &ResultSet,
        page: &mut Exposition,
    ) -> Result<(), MissingColumnError> {
        for metric in &self.metrics {
            let columns = metric.key_labels.iter().chain(&metric.values);
            let time = Some(&metric.timestamp_value).filter(|name| !name.is_empty());
            for column in columns.chain(time) {
                if !rows.columns.contains(column) {
                    return Err(MissingColumnError(column.clone()));
                }
            }
            for row in &rows.rows {
                metric.write(rows, row, page);
            }
        }
        Ok(())
    }
}

impl MetricConfig {
    fn check(&self) -> Result<(), &'static str> {
        let is_known = ["counter", "gauge"].contains(&&*self.kind.to_lowercase());
        match () {
            () if !is_known => Err("whose type is neither counter nor gauge"),
            () if self.query.is_empty() == self.query_ref.is_empty() => {
                Err("that needs exactly one of query and query_ref")
            }
            () if self.values.is_empty() == self.static_value.is_none() => {
                Err("that needs exactly one of values and static_value")
            }
            () if self.values.len() > 1 && self.value_label.is_empty() => {
                Err("with several values and no value_label")
            }
            () if self.key_labels.contains(&self.value_label) => {
                Err("whose value_label is one of its key_labels")
            }
            () => Ok(()),
        }
    }

    fn write(&self, rows: &ResultSet, row: &[Option<String>], page: &mut Exposition) {
        let value = |column: &str| rows.value(row, column);
        let kind = if self.kind.eq_ignore_ascii_case("counter") {
            MetricKind::Counter
        } else {
            MetricKind::Gauge
        };
        let time = match &*self.timestamp_value {
            "" => None,
            column => match value(column).and_then(parse_unix_millis) {
                None => return,
                time => time,
            },
        };

        let fixed = self
            .static_labels
            .iter()
            .map(|(name, value)| (&**name, &**value));
        let keys = self.key_labels.iter();
        let keys = keys.map(|column| (&**column, value(column).unwrap_or_default()));
        let mut labels: Vec<(&str, &str)> = keys.chain(fixed).collect();
        let count = labels.len();

        let mut family = page.family(&self.name, &self.help, kind);
        let mut sample = |labels: &[(&str, &str)], value: f64| {
            match time {
                Some(time) => family.sample_at("", labels, value, time),
                None => family.sample("", labels, value),
            };
        };
        for column in &self.values {
            labels.truncate(count);
            if !self.value_label.is_empty() {
                labels.push((&self.value_label, column));
            }
            if let Some(value) = value(column).and_then(parse_number) {
                sample(&labels, value);
            }
        }
        if let Some(value) = self.static_value {
            sample(&labels, value);
        }
    }
}

/// Parses a timestamp to Unix milliseconds, assuming UTC if it has no offset.
fn parse_unix_millis(text: &str) -> Option<i64> {
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return Some(time.as_millisecond());
    }
    let time: jiff::civil::DateTime = text.parse().ok()?;
    let time = time.to_zoned(jiff::tz::TimeZone::UTC).ok()?;
    Some(time.timestamp().as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names, types and labels of the default metrics in Alloy 1.19.
    const ORIGINAL: &str = "\
mssql_available_commit_memory_bytes gauge
mssql_batch_requests_total counter
mssql_buffer_cache_hit_ratio gauge
mssql_checkpoint_pages_sec gauge
mssql_connections gauge db
mssql_deadlocks_total counter
mssql_io_stall_seconds_total counter db operation=read operation=write
mssql_kill_connection_errors_total counter
mssql_local_time_seconds gauge
mssql_log_growths_total counter db
mssql_memory_utilization_percentage gauge
mssql_os_memory gauge state=used state=available
mssql_os_page_file gauge state=used state=available
mssql_page_fault_count_total counter
mssql_page_life_expectancy_seconds gauge
mssql_resident_memory_bytes gauge
mssql_server_target_memory_bytes gauge
mssql_server_total_memory_bytes gauge
mssql_user_errors_total counter
mssql_virtual_memory_bytes gauge";

    #[test]
    fn default_queries_cover_alloy_metrics() {
        let queries = QuerySet::parse(STANDARD).unwrap();
        let metrics = queries.0.iter().flat_map(|query| &query.metrics);
        let mut found: Vec<String> = metrics
            .map(|metric| {
                let values = metric.values.iter();
                let values = values.map(|value| format!("{}={value}", metric.value_label));
                let values = values.filter(|_| !metric.value_label.is_empty());
                let labels = metric.key_labels.iter().cloned().chain(values);
                let words = [metric.name.clone(), metric.kind.clone()].into_iter();
                words.chain(labels).collect::<Vec<_>>().join(" ")
            })
            .collect();
        found.sort();
        assert_eq!(found.join("\n"), ORIGINAL);
        // Several metrics share a query.
        assert_eq!(queries.0.len(), 9);
    }

    #[test]
    fn rows_become_metrics_as_in_sql_exporter() {
        let text = "
metrics:
  - {metric_name: a, type: Counter, help: A, key_labels: [db], value_label: op, values: [r, w], query_ref: q}
  - {metric_name: b, type: gauge, help: B, static_labels: {x: y}, static_value: 3, query_ref: q}
  - {metric_name: c, type: gauge, help: C, values: [r], timestamp_value: at, query_ref: q}
queries: [{query_name: q, query: SELECT 1}]
";
        let queries = QuerySet::parse(text).unwrap();
        let rows = ResultSet::from_table(
            &["db", "r", "w", "at"],
            &[&["m", "1", "-", "2026-01-02T03:04:05.5"]],
        );
        let mut page = Exposition::new();
        queries.0[0].write(&rows, &mut page).unwrap();
        let text = page.finish();
        for line in [
            "# TYPE a counter\na{db=\"m\",op=\"r\"} 1\n#",
            "b{x=\"y\"} 3",
            "c 1 1767323045500",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
        let reason =
            queries.0[0].write(&ResultSet::from_table(&["db"], &[]), &mut Exposition::new());
        assert!(reason.unwrap_err().to_string().contains("column r"));
    }

    #[test]
    fn rejects_invalid_metric_definitions() {
        let metric = |rest: &str| {
            let text = format!("metrics: [{{metric_name: a, help: A, {rest}}}]");
            QuerySet::parse(&text).unwrap_err().to_string()
        };
        for (rest, reason) in [
            ("type: histogram, values: [a], query: x", "type"),
            ("type: gauge, values: [a]", "query_ref"),
            ("type: gauge, query: x", "static_value"),
            ("type: gauge, values: [a, b], query: x", "value_label"),
            (
                "type: gauge, values: [a], query_ref: x",
                "undefined query_ref",
            ),
            ("type: gauge, values: [a], query: x, colour: red", "colour"),
        ] {
            assert!(metric(rest).contains(reason), "{}", metric(rest));
        }
        assert!(QuerySet::parse("collector_name: a").is_err());
    }
}
