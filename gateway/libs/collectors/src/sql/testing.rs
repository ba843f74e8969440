//! For tests: rows out of text, and what of an original is missing.

use std::collections::HashSet;

use super::{Rows, Table, Version};

impl Rows {
    /// Rows in which `-` stands for no value.
    pub(crate) fn of(columns: &[&str], rows: &[&[&str]]) -> Self {
        let value = |text: &&str| (*text != "-").then(|| (*text).to_owned());
        let row = |row: &&[&str]| row.iter().map(value).collect();
        Self {
            columns: columns.iter().map(|name| (*name).to_owned()).collect(),
            rows: rows.iter().map(row).collect(),
        }
    }
}

/// Lines of `original`, each a metric and its type, that none of the tables has at this version.
pub(crate) fn missing<'a>(
    original: &'a str,
    tables: &[&[Table]],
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
