//! A row of the comparison table.

use std::fmt::Write;

use crate::bench::median;

/// The unit of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeasurementUnit {
    /// Items per second of the system's CPU time.
    Rate,
    /// Microseconds of CPU time per item.
    Microseconds,
    /// Latency in milliseconds.
    Milliseconds,
    /// Resident memory.
    Mebibytes,
}

/// The gateway's results for a workload, one per repetition, and those of another program measured
/// in turn.
#[derive(Clone, Debug)]
pub struct ComparisonRow {
    work: String,
    unit: MeasurementUnit,
    ours: Vec<f64>,
    other: Option<(String, Vec<f64>)>,
}

impl ComparisonRow {
    pub(super) fn new(work: &str, unit: MeasurementUnit, ours: &[f64]) -> Self {
        Self {
            work: work.to_owned(),
            unit,
            ours: ours.to_vec(),
            other: None,
        }
    }

    pub(super) fn compared_with(self, name: &str, measurements: &[f64]) -> Self {
        let other = Some((name.to_owned(), measurements.to_vec()));
        Self { other, ..self }
    }

    fn format_values(&self, measurements: &[f64]) -> String {
        let figure = median(measurements.iter().copied());
        match self.unit {
            MeasurementUnit::Rate if figure < 10_000.0 => format!("{figure:.0}"),
            MeasurementUnit::Rate => format!("{:.0} k", figure / 1000.0),
            MeasurementUnit::Microseconds => format!("{figure:.1} µs"),
            MeasurementUnit::Milliseconds => format!("{figure:.1} ms"),
            MeasurementUnit::Mebibytes => format!("{figure:.0} MiB"),
        }
    }
}

/// Formats the rows as a table. The ratio is the median of the per-repetition ratios, so that a
/// slow period affects both sides.
pub fn markdown(rows: &[ComparisonRow]) -> String {
    let mut text =
        String::from("| workload | Corten | compared with | | ratio |\n|---|--:|---|--:|--:|\n");
    for row in rows {
        let other = row.other.as_ref().map_or_else(
            || "| |".to_owned(),
            |(name, measurements)| {
                let ratios = row.ours.iter().zip(measurements);
                let ratio = median(ratios.map(|(ours, theirs)| ours / theirs));
                format!("{name} | {} | {ratio:.2}", row.format_values(measurements))
            },
        );
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {} | {other} |",
            row.work,
            row.format_values(&row.ours)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_computed_per_repetition() {
        let rows = [
            ComparisonRow::new("logs", MeasurementUnit::Rate, &[20e3, 60e3, 40e3])
                .compared_with("x", &[10e3, 30e3, 50e3]),
            ComparisonRow::new("p99", MeasurementUnit::Milliseconds, &[4.0, 6.0]),
        ];
        let text = markdown(&rows);
        assert!(
            text.contains("| logs | 40 k | x | 30 k | 2.00 |\n"),
            "{text}"
        );
        assert!(text.contains("| p99 | 5.0 ms | | | |\n"), "{text}");
    }
}
