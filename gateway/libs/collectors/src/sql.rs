//! Declarative SQL metrics: a [`MetricQuery`] defines a query and maps its columns to labels and metrics.

pub(crate) mod error;
mod pool;
mod server;
#[cfg(test)]
mod testing;

use protos::prometheus::{MetricKind, exposition::Exposition, format_float};

pub(crate) use crate::log_once::LogOnce;
pub(crate) use error::{ConnectError, QueryError};
pub(crate) use pool::{ConnectionLease, ConnectionPool};
pub(crate) use server::{DatabaseServer, PING, PlannedQuery, QueryResult, SqlConnection, SqlQuery};
#[cfg(test)]
pub(crate) use testing::missing;

/// The version of a server: major, minor, patch.
pub(crate) type Version = [u32; 3];

const NEWEST: Version = [u32::MAX; 3];

/// A result set in text form, as the MySQL and PostgreSQL simple query protocols return it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResultSet {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Option<String>>>,
}

impl ResultSet {
    /// Returns the value of column `name` in `row`, ignoring case.
    pub(crate) fn value<'a>(&self, row: &'a [Option<String>], name: &str) -> Option<&'a str> {
        let at = self
            .columns
            .iter()
            .position(|column| column.eq_ignore_ascii_case(name))?;
        row.get(at)?.as_deref()
    }
}

/// A query and the metrics derived from its rows.
#[derive(Debug)]
pub(crate) struct MetricQuery {
    /// The user-facing name of the collector that it belongs to.
    pub collector: &'static str,
    /// Metric name prefixes. Renamed metrics have several.
    pub prefixes: &'static [&'static str],
    /// Label names and their SQL expressions.
    pub labels: &'static [(&'static str, &'static str)],
    pub metrics: &'static [ColumnMetric],
    /// The `FROM` clause and everything after it.
    pub from: &'static str,
    /// The first server version that supports the query.
    pub since: Version,
    /// The first server version that no longer supports it.
    pub until: Version,
}

/// A column exposed as a metric.
#[derive(Debug)]
pub(crate) struct ColumnMetric {
    name: &'static str,
    suffix: &'static str,
    kind: MetricKind,
    help: &'static str,
    label: Option<(&'static str, &'static str)>,
    sql: &'static str,
    null: NullHandling,
    since: Version,
    until: Version,
}

/// How to expose SQL `NULL`.
#[derive(Clone, Copy, Debug)]
enum NullHandling {
    Zero,
    Absent,
}

/// Default values for struct update syntax.
pub(crate) const TABLE: MetricQuery = MetricQuery {
    collector: "",
    prefixes: &[],
    labels: &[],
    metrics: &[],
    from: "",
    since: [0; 3],
    until: NEWEST,
};

const fn metric(name: &'static str, kind: MetricKind, help: &'static str) -> ColumnMetric {
    ColumnMetric {
        name,
        suffix: "",
        kind,
        help,
        label: None,
        sql: name,
        null: NullHandling::Zero,
        since: [0; 3],
        until: NEWEST,
    }
}

/// Exposes the column `name` as a gauge.
pub(crate) const fn gauge(name: &'static str, help: &'static str) -> ColumnMetric {
    metric(name, MetricKind::Gauge, help)
}

/// Exposes the column `name` as a counter.
pub(crate) const fn counter(name: &'static str, help: &'static str) -> ColumnMetric {
    metric(name, MetricKind::Counter, help)
}

/// Exposes the column `name` without a type, where the upstream exporter has none.
pub(crate) const fn untyped(name: &'static str, help: &'static str) -> ColumnMetric {
    metric(name, MetricKind::Unknown, help)
}

/// One series of a histogram: `_bucket` with the label `le`, `_sum` or `_count`.
pub(crate) const fn histogram(
    name: &'static str,
    suffix: &'static str,
    help: &'static str,
) -> ColumnMetric {
    ColumnMetric {
        suffix,
        ..metric(name, MetricKind::Histogram, help)
    }
}

/// One series of a summary: no suffix with the label `quantile`, `_sum` or `_count`.
pub(crate) const fn summary(
    name: &'static str,
    suffix: &'static str,
    help: &'static str,
) -> ColumnMetric {
    ColumnMetric {
        suffix,
        ..metric(name, MetricKind::Summary, help)
    }
}

impl ColumnMetric {
    /// Selects this SQL expression instead of the column of the same name.
    pub(crate) const fn with_sql(self, sql: &'static str) -> Self {
        Self { sql, ..self }
    }

    /// Adds a constant label, so that several columns can form one metric.
    pub(crate) const fn with(self, name: &'static str, value: &'static str) -> Self {
        Self {
            label: Some((name, value)),
            ..self
        }
    }

    /// Omits the sample for `NULL` instead of exposing zero.
    pub(crate) const fn if_known(self) -> Self {
        Self {
            null: NullHandling::Absent,
            ..self
        }
    }

    /// Restricts the metric to this server version and later.
    pub(crate) const fn since(self, since: Version) -> Self {
        Self { since, ..self }
    }

    /// Restricts the metric to server versions before this one.
    pub(crate) const fn until(self, until: Version) -> Self {
        Self { until, ..self }
    }

    fn is_in(&self, version: Version) -> bool {
        self.since <= version && version < self.until
    }
}

impl MetricQuery {
    /// Whether a server of this version supports the query.
    pub(crate) fn is_in(&self, version: Version) -> bool {
        self.since <= version && version < self.until
    }

    fn metrics(&self, version: Version) -> impl Iterator<Item = &'static ColumnMetric> {
        let metrics = self.metrics.iter();
        metrics.filter(move |metric| metric.is_in(version))
    }

    /// Builds the query, replacing each `{name}` placeholder from `values`.
    pub(crate) fn query(&self, version: Version, values: &[(&str, String)]) -> String {
        let labels = self.labels.iter().map(|(_, sql)| *sql);
        let metrics = self.metrics(version).map(|metric| metric.sql);
        let columns: Vec<&str> = labels.chain(metrics).collect();
        let mut query = format!("SELECT {}", columns.join(", "));
        if !self.from.is_empty() {
            query = format!("{query} FROM {}", self.from);
        }
        for (name, value) in values {
            query = query.replace(&format!("{{{name}}}"), value);
        }
        query
    }

    /// Writes the result of [`query`](Self::query), adding the `common` labels to every sample.
    pub(crate) fn write(
        &self,
        version: Version,
        rows: &ResultSet,
        common: &[(&str, &str)],
        page: &mut Exposition,
    ) {
        for row in &rows.rows {
            let text = |value: &Option<String>| value.clone().unwrap_or_default();
            let texts: Vec<String> = row.iter().take(self.labels.len()).map(text).collect();
            let own = self.labels.iter().zip(&texts);
            let shared: Vec<(&str, &str)> = own
                .map(|((name, _), value)| (*name, &**value))
                .chain(common.iter().copied())
                .collect();

            for (metric, value) in self.metrics(version).zip(&row[texts.len()..]) {
                let value = match (value.as_deref().and_then(parse_number), metric.null) {
                    (Some(value), _) => value,
                    (None, NullHandling::Zero) => 0.0,
                    (None, NullHandling::Absent) => continue,
                };
                let labels: Vec<(&str, &str)> =
                    shared.iter().copied().chain(metric.label).collect();
                for prefix in self.prefixes {
                    page.family(
                        &format!("{prefix}{}", metric.name),
                        metric.help,
                        metric.kind,
                    )
                    .sample(metric.suffix, &labels, value);
                }
            }
        }
    }
}

/// Parses a SQL number or boolean.
pub(crate) fn parse_number(text: &str) -> Option<f64> {
    match text {
        "t" | "true" => Some(1.0),
        "f" | "false" => Some(0.0),
        text => text.trim().parse().ok(),
    }
}

/// Formats a bucket bound for the `le` label like Prometheus's Go client.
pub(crate) fn format_bound(value: f64) -> String {
    let mut text = String::new();
    format_float(&mut text, value);
    match text.strip_suffix(".0") {
        Some(whole) => whole.to_owned(),
        None => text,
    }
}

/// Quotes `text` as a SQL string literal.
pub(crate) fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: MetricQuery = MetricQuery {
        prefixes: &["db_"],
        labels: &[("name", "x.name")],
        metrics: &[
            gauge("size", "Its size.").with_sql("x.bytes"),
            counter("old_total", "Before.").until([10, 0, 0]),
            counter("new_total", "Now.").since([10, 0, 0]).if_known(),
        ],
        from: "x WHERE name <> {hidden}",
        ..TABLE
    };

    #[test]
    fn columns_depend_on_server_version() {
        let hidden = [("hidden", quote_literal("it's"))];
        assert_eq!(
            EXAMPLE.query([9, 6, 0], &hidden),
            "SELECT x.name, x.bytes, old_total FROM x WHERE name <> 'it''s'"
        );
        let rows = ResultSet::from_table(&[], &[&["a", "12", "-"], &["b", "-", "3"]]);
        let mut page = Exposition::new();
        EXAMPLE.write([10, 1, 0], &rows, &[("server", "s")], &mut page);
        assert_eq!(
            page.finish(),
            "# HELP db_new_total Now.\n# TYPE db_new_total counter\n\
             db_new_total{name=\"b\",server=\"s\"} 3\n\
             # HELP db_size Its size.\n# TYPE db_size gauge\n\
             db_size{name=\"a\",server=\"s\"} 12\ndb_size{name=\"b\",server=\"s\"} 0\n"
        );
    }
}
