//! What databases answer, as metrics: a table says what is asked for, and what its columns become.

mod pool;
mod server;
#[cfg(test)]
mod testing;

use protos::prometheus::{MetricKind, exposition::Exposition, format_float};

pub(crate) use crate::said::Said;
pub(crate) use pool::{Lease, Pool};
pub(crate) use server::{Answer, Ask, Connection, Fault, PING, Query, Server};
#[cfg(test)]
pub(crate) use testing::missing;

/// The version of a server: major, minor, patch.
pub(crate) type Version = [u32; 3];

const NEWEST: Version = [u32::MAX; 3];

/// The rows that a query gave, as text. Both protocols send plain queries' rows so.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rows {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Option<String>>>,
}

impl Rows {
    /// What a row has in the column of this name, whatever its capital letters.
    pub(crate) fn value<'a>(&self, row: &'a [Option<String>], name: &str) -> Option<&'a str> {
        let at = self
            .columns
            .iter()
            .position(|column| column.eq_ignore_ascii_case(name))?;
        row.get(at)?.as_deref()
    }
}

/// A query and the metrics in its rows.
#[derive(Debug)]
pub(crate) struct Table {
    /// The collector that it belongs to, by the name that users know.
    pub collector: &'static str,
    /// What the names of its metrics begin with. Several for metrics that were renamed.
    pub prefixes: &'static [&'static str],
    /// Labels and their SQL.
    pub labels: &'static [(&'static str, &'static str)],
    pub metrics: &'static [Metric],
    /// What stands behind `FROM`.
    pub from: &'static str,
    /// The first version that has it.
    pub since: Version,
    /// The first version that has it no longer.
    pub until: Version,
}

/// A column that is a metric.
#[derive(Debug)]
pub(crate) struct Metric {
    name: &'static str,
    suffix: &'static str,
    kind: MetricKind,
    help: &'static str,
    label: Option<(&'static str, &'static str)>,
    sql: &'static str,
    null: Null,
    since: Version,
    until: Version,
}

/// What a value becomes that the database has not.
#[derive(Clone, Copy, Debug)]
enum Null {
    Zero,
    Absent,
}

/// A table with all that most have in common.
pub(crate) const TABLE: Table = Table {
    collector: "",
    prefixes: &[],
    labels: &[],
    metrics: &[],
    from: "",
    since: [0; 3],
    until: NEWEST,
};

const fn metric(name: &'static str, kind: MetricKind, help: &'static str) -> Metric {
    Metric {
        name,
        suffix: "",
        kind,
        help,
        label: None,
        sql: name,
        null: Null::Zero,
        since: [0; 3],
        until: NEWEST,
    }
}

/// The column of this name, which goes up and down.
pub(crate) const fn gauge(name: &'static str, help: &'static str) -> Metric {
    metric(name, MetricKind::Gauge, help)
}

/// The column of this name, which only grows.
pub(crate) const fn counter(name: &'static str, help: &'static str) -> Metric {
    metric(name, MetricKind::Counter, help)
}

/// The column of this name, of which the original does not say what it is.
pub(crate) const fn untyped(name: &'static str, help: &'static str) -> Metric {
    metric(name, MetricKind::Unknown, help)
}

/// A part of a histogram: `_bucket` with the label `le`, `_sum` or `_count`.
pub(crate) const fn histogram(
    name: &'static str,
    suffix: &'static str,
    help: &'static str,
) -> Metric {
    Metric {
        suffix,
        ..metric(name, MetricKind::Histogram, help)
    }
}

/// A part of a summary: nothing with the label `quantile`, `_sum` or `_count`.
pub(crate) const fn summary(
    name: &'static str,
    suffix: &'static str,
    help: &'static str,
) -> Metric {
    Metric {
        suffix,
        ..metric(name, MetricKind::Summary, help)
    }
}

impl Metric {
    /// The same, of this SQL.
    pub(crate) const fn of(self, sql: &'static str) -> Self {
        Self { sql, ..self }
    }

    /// The same with a label of its own: several columns can be one metric.
    pub(crate) const fn with(self, name: &'static str, value: &'static str) -> Self {
        Self {
            label: Some((name, value)),
            ..self
        }
    }

    /// The same, without a sample where the database has no value. Otherwise that is zero.
    pub(crate) const fn if_known(self) -> Self {
        Self {
            null: Null::Absent,
            ..self
        }
    }

    /// The same, from this version on.
    pub(crate) const fn since(self, since: Version) -> Self {
        Self { since, ..self }
    }

    /// The same, before this version.
    pub(crate) const fn until(self, until: Version) -> Self {
        Self { until, ..self }
    }

    fn is_in(&self, version: Version) -> bool {
        self.since <= version && version < self.until
    }
}

impl Table {
    /// Whether a server of this version has it.
    pub(crate) fn is_in(&self, version: Version) -> bool {
        self.since <= version && version < self.until
    }

    fn metrics(&self, version: Version) -> impl Iterator<Item = &'static Metric> {
        let metrics = self.metrics.iter();
        metrics.filter(move |metric| metric.is_in(version))
    }

    /// What is asked. `values` stand in place of their names in braces.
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

    /// Writes the answer to [`query`](Self::query), with labels that all its samples have.
    pub(crate) fn write(
        &self,
        version: Version,
        rows: &Rows,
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
                let value = match (value.as_deref().and_then(number), metric.null) {
                    (Some(value), _) => value,
                    (None, Null::Zero) => 0.0,
                    (None, Null::Absent) => continue,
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

/// A number as databases write it, or whether something is so.
pub(crate) fn number(text: &str) -> Option<f64> {
    match text {
        "t" | "true" => Some(1.0),
        "f" | "false" => Some(0.0),
        text => text.trim().parse().ok(),
    }
}

/// An upper bound as the label `le` has it: as Go's client writes numbers.
pub(crate) fn bound(value: f64) -> String {
    let mut text = String::new();
    format_float(&mut text, value);
    match text.strip_suffix(".0") {
        Some(whole) => whole.to_owned(),
        None => text,
    }
}

/// A text as SQL writes it.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: Table = Table {
        prefixes: &["db_"],
        labels: &[("name", "x.name")],
        metrics: &[
            gauge("size", "Its size.").of("x.bytes"),
            counter("old_total", "Before.").until([10, 0, 0]),
            counter("new_total", "Now.").since([10, 0, 0]).if_known(),
        ],
        from: "x WHERE name <> {hidden}",
        ..TABLE
    };

    #[test]
    fn a_version_has_its_own_columns() {
        let hidden = [("hidden", quoted("it's"))];
        assert_eq!(
            EXAMPLE.query([9, 6, 0], &hidden),
            "SELECT x.name, x.bytes, old_total FROM x WHERE name <> 'it''s'"
        );
        let rows = Rows::of(&[], &[&["a", "12", "-"], &["b", "-", "3"]]);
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
