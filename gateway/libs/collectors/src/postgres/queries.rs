//! Custom queries from `custom_queries_config_path`.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use protos::prometheus::{MetricKind, exposition::Exposition};
use serde::Deserialize;

use crate::sql::{self, ResultSet, Version, parse_number};

/// The custom queries file cannot be used. The message follows the file's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueriesError {
    #[error("cannot be read: {0}")]
    Read(#[source] std::io::Error),
    #[error("is invalid: {0}")]
    Yaml(#[source] Box<serde_saphyr::Error>),
    #[error(
        "has the unknown usage {usage:?} of {name}.{column}: expected LABEL, \
                         COUNTER, GAUGE, HISTOGRAM, DURATION or DISCARD"
    )]
    Usage {
        usage: String,
        name: String,
        column: String,
    },
    #[error(
        "has an invalid runonserver of {0}: expected a range such as \">=10.0.0 \
                     <15.0.0\""
    )]
    Versions(String),
}

/// A custom query. Its name is the prefix of its metric names.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct CustomQuery {
    pub name: String,
    pub sql: String,
    /// Whether it runs only in the configured databases, and not in discovered ones.
    pub is_for_named: bool,
    /// How long a result is cached.
    pub cache: Duration,
    versions: Vec<Vec<Bound>>,
    columns: BTreeMap<String, ColumnMapping>,
}

/// One condition on a version, such as `>=10.0.0`.
type Bound = (String, Version);

#[derive(Clone, Debug, PartialEq)]
struct ColumnMapping {
    usage: ColumnUsage,
    help: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ColumnUsage {
    Discard,
    Label,
    /// A metric type and a suffix for the metric name.
    Number(MetricKind, &'static str),
    /// A duration string such as `1h2m3s`.
    Duration,
    Histogram,
}

#[derive(Deserialize)]
struct QueryEntry {
    #[serde(default)]
    query: String,
    #[serde(default)]
    metrics: Vec<BTreeMap<String, ColumnConfig>>,
    #[serde(default)]
    master: bool,
    #[serde(default)]
    cache_seconds: u64,
    #[serde(default)]
    runonserver: String,
}

#[derive(Deserialize)]
struct ColumnConfig {
    #[serde(default)]
    usage: String,
    #[serde(default)]
    description: Option<String>,
}

/// Parses a custom queries file.
///
/// # Errors
/// Fails on invalid YAML, an unknown usage or an invalid version range.
pub(super) fn parse_queries(text: &str) -> Result<Vec<CustomQuery>, QueriesError> {
    let entries: BTreeMap<String, QueryEntry> =
        serde_saphyr::from_str(text).map_err(|error| QueriesError::Yaml(Box::new(error)))?;
    entries
        .into_iter()
        .map(|(name, entry)| {
            let mut columns = BTreeMap::new();
            for (column, described) in entry.metrics.into_iter().flatten() {
                let usage =
                    ColumnUsage::named(&described.usage).ok_or_else(|| QueriesError::Usage {
                        usage: described.usage.clone(),
                        name: name.clone(),
                        column: column.clone(),
                    })?;
                let help = described.description.unwrap_or_default();
                columns.insert(column, ColumnMapping { usage, help });
            }
            let versions = parse_version_ranges(&entry.runonserver)
                .ok_or_else(|| QueriesError::Versions(name.clone()))?;
            Ok(CustomQuery {
                name,
                sql: entry.query,
                is_for_named: entry.master,
                cache: Duration::from_secs(entry.cache_seconds),
                versions,
                columns,
            })
        })
        .collect()
}

impl ColumnUsage {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "DISCARD" => Self::Discard,
            "LABEL" => Self::Label,
            "COUNTER" => Self::Number(MetricKind::Counter, ""),
            "GAUGE" | "MAPPEDMETRIC" => Self::Number(MetricKind::Gauge, ""),
            "DURATION" => Self::Duration,
            "HISTOGRAM" => Self::Histogram,
            _ => return None,
        })
    }
}

/// Parses alternative version ranges: `>=9.4.0 <10.0.0 || >=12.0.0`.
fn parse_version_ranges(text: &str) -> Option<Vec<Vec<Bound>>> {
    if text.trim().is_empty() {
        return Some(Vec::new());
    }
    let bound = |text: &str| {
        let at = text.find(|character: char| character.is_ascii_digit())?;
        let (sign, number) = text.split_at(at);
        let mut parts = number.split('.').map(str::parse);
        let version: Version = [
            parts.next()?.ok()?,
            parts.next().unwrap_or(Ok(0)).ok()?,
            parts.next().unwrap_or(Ok(0)).ok()?,
        ];
        let is_known = ["", "=", "==", "!=", "!", "<", "<=", ">", ">="].contains(&sign);
        (is_known && parts.next().is_none()).then(|| (sign.to_owned(), version))
    };
    text.split("||")
        .map(|range| range.split_whitespace().map(bound).collect())
        .collect()
}

impl CustomQuery {
    pub(super) fn is_for(&self, version: Version) -> bool {
        let holds = |(sign, bound): &Bound| match sign.as_str() {
            "<" => version < *bound,
            "<=" => version <= *bound,
            ">" => version > *bound,
            ">=" => version >= *bound,
            "!" | "!=" => version != *bound,
            _ => version == *bound,
        };
        !self.sql.trim().is_empty()
            && (self.versions.is_empty()
                || self.versions.iter().any(|range| range.iter().all(holds)))
    }

    /// Writes the rows. Series in `seen` are skipped, because two databases can return the same
    /// one.
    pub(super) fn write(
        &self,
        rows: &ResultSet,
        server: &str,
        seen: &mut HashSet<String>,
        page: &mut Exposition,
    ) {
        let column_index = |name: &str| rows.columns.iter().position(|column| column == name);
        for row in &rows.rows {
            let value = |name: &str| column_index(name).and_then(|at| row.get(at)?.as_deref());
            let labels: Vec<(&str, &str)> = self
                .columns
                .iter()
                .filter(|(_, column)| column.usage == ColumnUsage::Label)
                .map(|(name, _)| (name.as_str(), value(name).unwrap_or_default()))
                .chain([("server", server)])
                .collect();
            for (name, text) in rows.columns.iter().zip(row) {
                let metric = format!("{}_{name}", self.name);
                // NULL becomes NaN.
                let number = text.as_deref().map_or(Some(f64::NAN), parse_number);
                let column = self.columns.get(name);
                let usage = column.map(|column| column.usage);

                if matches!(usage, Some(ColumnUsage::Discard | ColumnUsage::Label))
                    || self.is_part(name)
                {
                    continue;
                }
                if !seen.insert(format!("{metric}{labels:?}")) {
                    continue;
                }

                let help = column
                    .map(|column| column.help.as_str())
                    .unwrap_or_default();
                match (usage, number) {
                    (Some(ColumnUsage::Histogram), _) => {
                        let part = |suffix| value(&format!("{name}{suffix}"));
                        let buckets = text.as_deref().zip(part("_bucket"));
                        write_histogram(
                            page,
                            &metric,
                            help,
                            &labels,
                            buckets,
                            [part("_sum"), part("_count")],
                        );
                    }
                    (Some(ColumnUsage::Number(kind, suffix)), Some(number)) => {
                        let metric = format!("{metric}{suffix}");
                        page.family(&metric, help, kind).sample("", &labels, number);
                    }
                    (Some(ColumnUsage::Duration), _) => {
                        let Some(duration) = text.as_deref().and_then(parse_milliseconds) else {
                            continue;
                        };
                        let metric = format!("{metric}_milliseconds");
                        page.family(&metric, help, MetricKind::Gauge)
                            .sample("", &labels, duration);
                    }
                    (None, Some(number)) => {
                        let help = format!("Undeclared column of {}.", self.name);
                        page.family(&metric, &help, MetricKind::Unknown)
                            .sample("", &labels, number);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Whether a column is part of a histogram column.
    fn is_part(&self, name: &str) -> bool {
        ["_bucket", "_sum", "_count"].iter().any(|suffix| {
            let whole = name
                .strip_suffix(suffix)
                .and_then(|name| self.columns.get(name));
            whole.is_some_and(|column| column.usage == ColumnUsage::Histogram)
        })
    }
}

/// Parses a Go duration such as `-1h2m3.5s` to milliseconds.
fn parse_milliseconds(text: &str) -> Option<f64> {
    let text = text.trim();
    let (sign, magnitude) = match text.strip_prefix('-') {
        Some(rest) if !rest.starts_with(['+', '-']) => (-1.0, rest),
        _ => (1.0, text),
    };
    let duration = syntax::parse_duration(magnitude).ok()?;
    Some(sign * duration.as_nanos() as f64 / 1e6)
}

/// Writes a histogram from arrays of bounds and counts, such as `{1,5}` and `{3,4}`, if all parts
/// are present.
fn write_histogram(
    page: &mut Exposition,
    name: &str,
    help: &str,
    labels: &[(&str, &str)],
    buckets: Option<(&str, &str)>,
    [sum, count]: [Option<&str>; 2],
) {
    let (Some((bounds, counts)), Some(sum), Some(count)) = (
        buckets,
        sum.and_then(parse_number),
        count.and_then(parse_number),
    ) else {
        return;
    };
    let elements = |array: &str| -> Vec<f64> {
        let elements = array.trim_matches(['{', '}']).split(',');
        elements.filter_map(parse_number).collect()
    };

    let mut family = page.family(name, help, MetricKind::Histogram);
    let finite = elements(bounds)
        .into_iter()
        .filter(|bound| bound.is_finite());
    let last = (f64::INFINITY, count);
    for (bound, count) in finite.zip(elements(counts)).chain([last]) {
        let bound = sql::format_bound(bound);
        let labels: Vec<_> = labels.iter().copied().chain([("le", &*bound)]).collect();
        family.sample("_bucket", &labels, count);
    }
    family
        .sample("_sum", labels, sum)
        .sample("_count", labels, count);
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
pg_jobs:
  query: "SELECT queue, waiting, age, age_bucket, age_sum, age_count, more FROM jobs"
  master: true
  cache_seconds: 30
  runonserver: ">=9.4.0 <10.0.0 || >=12"
  metrics:
    - queue:
        usage: "LABEL"
        description: "Its name"
    - waiting:
        usage: "GAUGE"
        description: "Jobs that wait"
    - age:
        usage: "HISTOGRAM"
"#;

    #[test]
    fn columns_become_metrics_by_usage() {
        let queries = parse_queries(FILE).unwrap();
        let [query] = &queries[..] else {
            panic!("{queries:?}");
        };
        assert!(query.is_for_named);
        assert_eq!(query.cache, Duration::from_secs(30));
        let versions = [[9, 3, 0], [9, 6, 1], [11, 0, 0], [12, 0, 0], [15, 2, 0]];
        assert_eq!(
            versions.map(|version| query.is_for(version)),
            [false, true, false, true, true]
        );

        let columns = [
            "queue",
            "waiting",
            "age",
            "age_bucket",
            "age_sum",
            "age_count",
            "more",
        ];
        let rows = ResultSet::from_table(
            &columns,
            &[
                &["mail", "3", "{1,5}", "{2,3}", "4.5", "4", "true"],
                &["mail", "4", "-", "-", "-", "-", "text"],
                &["-", "-", "-", "-", "-", "-", "-"],
            ],
        );

        let mut page = Exposition::new();
        query.write(&rows, "db:5432", &mut HashSet::new(), &mut page);
        assert_eq!(
            page.finish(),
            "# TYPE pg_jobs_age histogram\n\
             pg_jobs_age_bucket{queue=\"mail\",server=\"db:5432\",le=\"1\"} 2\n\
             pg_jobs_age_bucket{queue=\"mail\",server=\"db:5432\",le=\"5\"} 3\n\
             pg_jobs_age_bucket{queue=\"mail\",server=\"db:5432\",le=\"+Inf\"} 4\n\
             pg_jobs_age_sum{queue=\"mail\",server=\"db:5432\"} 4.5\n\
             pg_jobs_age_count{queue=\"mail\",server=\"db:5432\"} 4\n\
             # HELP pg_jobs_more Undeclared column of pg_jobs.\n\
             # TYPE pg_jobs_more untyped\n\
             pg_jobs_more{queue=\"mail\",server=\"db:5432\"} 1\n\
             pg_jobs_more{queue=\"\",server=\"db:5432\"} NaN\n\
             # HELP pg_jobs_waiting Jobs that wait\n\
             # TYPE pg_jobs_waiting gauge\n\
             pg_jobs_waiting{queue=\"mail\",server=\"db:5432\"} 3\n\
             pg_jobs_waiting{queue=\"\",server=\"db:5432\"} NaN\n"
        );
    }

    #[test]
    fn invalid_files_are_reported() {
        for (text, named) in [
            ("a: [1", "is invalid"),
            ("a: {metrics: [{b: {usage: SIZE}}]}", "\"SIZE\" of a.b"),
            ("a: {runonserver: new}", "runonserver of a"),
        ] {
            let error = parse_queries(text).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn parses_go_durations() {
        for (text, expected) in [
            ("1h2m3s", Some(3_723_000.0)),
            ("-1.5s", Some(-1500.0)),
            ("250ms", Some(250.0)),
            ("0", Some(0.0)),
            ("5", None),
            ("1 day", None),
            ("", None),
        ] {
            assert_eq!(parse_milliseconds(text), expected, "{text}");
        }
    }
}
