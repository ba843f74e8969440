//! Test helpers that build result sets and compare tables with an upstream exporter.

use std::collections::HashSet;

use super::{MetricQuery, ResultSet, Version};

impl ResultSet {
    /// Builds rows in which `-` stands for `NULL`.
    pub(crate) fn from_table(columns: &[&str], rows: &[&[&str]]) -> Self {
        let value = |text: &&str| (*text != "-").then(|| (*text).to_owned());
        let row = |row: &&[&str]| row.iter().map(value).collect();
        Self {
            columns: columns.iter().map(|name| (*name).to_owned()).collect(),
            rows: rows.iter().map(row).collect(),
        }
    }
}

/// Returns the `name type` lines of `original` that no table provides at this version.
pub(crate) fn missing<'a>(
    original: &'a str,
    tables: &[&[MetricQuery]],
    version: Version,
) -> Vec<&'a str> {
    let mut ours = HashSet::new();
    for table in tables.iter().copied().flatten() {
        for metric in table.metrics(version).filter(|_| table.is_in(version)) {
            for prefix in table.prefixes {
                ours.insert(format!("{prefix}{} {}", metric.name, metric.kind.as_str()));
            }
        }
    }
    let lines = original.lines();
    lines.filter(|line| !ours.contains(*line)).collect()
}
