//! Benchmark results: a table of medians, and all samples as JSON.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    time::Duration,
};

use serde_json::{Value, json};

use super::BenchSample;
use crate::{BodyEncoding, Signal};

/// The key of one measurement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeasurementKey {
    /// The signal.
    pub signal: Signal,
    /// Items per request.
    pub items: usize,
    /// The encoding.
    pub encoding: BodyEncoding,
    /// The system.
    pub system: String,
}

impl fmt::Display for MeasurementKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} x{} {} {}",
            self.signal, self.items, self.encoding, self.system
        )
    }
}

impl fmt::Display for BenchSample {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:.0} items/s, {:.0} per core, p99 {:.1?}, {} MiB, {} lost",
            self.rate(),
            self.rate_per_core(),
            self.p99,
            self.resident_peak >> 20,
            self.lost
        )
    }
}

/// All samples.
#[derive(Clone, Debug, Default)]
pub struct ResultTable {
    samples: BTreeMap<MeasurementKey, Vec<BenchSample>>,
}

impl ResultTable {
    /// Adds a sample to a cell.
    pub fn add(&mut self, cell: MeasurementKey, sample: BenchSample) {
        self.samples.entry(cell).or_default().push(sample);
    }

    /// Items lost in all samples. Any loss makes its row void.
    pub fn lost(&self) -> u64 {
        self.samples
            .values()
            .flatten()
            .map(|sample| sample.lost)
            .sum()
    }

    /// The medians, in Markdown.
    pub fn to_markdown(&self) -> String {
        let mut text = String::from(
            "| signal | items/request | encoding | system | items/s | items/s/core | (spread) | \
             MB/s | CPU-s/GB | harness cores | p50 ms | p99 ms | idle MiB | peak MiB | written/sent |\n\
             |---|--:|---|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|\n",
        );
        for (cell, samples) in &self.samples {
            let lost: u64 = samples.iter().map(|sample| sample.lost).sum();
            let MeasurementKey {
                signal,
                items,
                encoding,
                system,
            } = cell;
            let line = if lost > 0 {
                format!("| {signal} | {items} | {encoding} | {system} | void: {lost} lost |")
            } else {
                format!(
                    "| {signal} | {items} | {encoding} | {system} | {} |",
                    format_row(samples)
                )
            };
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{line}");
        }
        text
    }

    /// Every sample, as JSON.
    pub fn to_json(&self) -> Value {
        let cells = self.samples.iter().map(|(cell, samples)| {
            json!({
                "signal": cell.signal.as_str(),
                "items_per_request": cell.items,
                "encoding": cell.encoding.as_str(),
                "system": cell.system,
                "samples": samples.iter().map(sample_json).collect::<Vec<_>>(),
            })
        });
        Value::Array(cells.collect())
    }
}

fn format_row(samples: &[BenchSample]) -> String {
    let per_core = |sample: &BenchSample| sample.rate_per_core();
    let least = samples.iter().map(per_core).fold(f64::INFINITY, f64::min);
    let most = samples.iter().map(per_core).fold(0.0, f64::max);
    let millis = |time: Duration| time.as_secs_f64() * 1000.0;
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let seconds = |sample: &BenchSample| sample.wall.as_secs_f64();
    let middle = |value: &dyn Fn(&BenchSample) -> f64| median(samples.iter().map(value));
    format!(
        "{:.0} | {:.0} | {least:.0}..{most:.0} | {:.0} | {:.2} | {:.2} | {:.2} | {:.2} | {:.0} | {:.0} | \
         {:.2}",
        middle(&BenchSample::rate),
        middle(&BenchSample::rate_per_core),
        middle(&|build_sample| build_sample.bytes as f64 / 1e6 / seconds(build_sample)),
        middle(&BenchSample::cpu_per_gigabyte),
        middle(&|build_sample| build_sample.harness_cpu.as_secs_f64() / seconds(build_sample)),
        middle(&|build_sample| millis(build_sample.p50)),
        middle(&|build_sample| millis(build_sample.p99)),
        middle(&|build_sample| mebibytes(build_sample.resident_idle)),
        middle(&|build_sample| mebibytes(build_sample.resident_peak)),
        middle(&|build_sample| build_sample.written as f64 / build_sample.bytes.max(1) as f64),
    )
}

fn sample_json(sample: &BenchSample) -> Value {
    json!({
        "items": sample.items,
        "bytes": sample.bytes,
        "wall_seconds": sample.wall.as_secs_f64(),
        "cpu_seconds": sample.cpu.as_secs_f64(),
        "harness_cpu_seconds": sample.harness_cpu.as_secs_f64(),
        "resident_idle_bytes": sample.resident_idle,
        "resident_peak_bytes": sample.resident_peak,
        "written_bytes": sample.written,
        "p50_seconds": sample.p50.as_secs_f64(),
        "p99_seconds": sample.p99.as_secs_f64(),
        "lost": sample.lost,
    })
}

/// The median.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        odd if odd % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_key(system: &str) -> MeasurementKey {
        MeasurementKey {
            signal: Signal::Logs,
            items: 512,
            encoding: BodyEncoding::Gzip,
            system: system.into(),
        }
    }

    fn build_sample(items: u64) -> BenchSample {
        let wall = Duration::from_secs(2);
        let cpu = Duration::from_secs(1);
        BenchSample {
            items,
            wall,
            cpu,
            ..BenchSample::default()
        }
    }

    #[test]
    fn table_shows_medians_and_voids_rows_with_loss() {
        let mut table = ResultTable::default();
        for items in [500, 100, 300] {
            table.add(build_key("a"), build_sample(items));
        }
        table.add(build_key("b"), build_sample(400));
        table.add(
            build_key("b"),
            BenchSample {
                lost: 7,
                ..build_sample(400)
            },
        );
        let text = table.to_markdown();
        assert!(
            text.contains("| logs | 512 | gzip | a | 150 | 300 | 100..500 |"),
            "{text}"
        );
        assert!(
            text.contains("| logs | 512 | gzip | b | void: 7 lost |"),
            "{text}"
        );
        assert_eq!(table.lost(), 7);
        assert_eq!(table.to_json()[0]["samples"][2]["items"], 300);
    }

    #[test]
    fn computes_median() {
        let median = |values: &[u32]| median(values.iter().copied().map(f64::from));
        assert_eq!(median(&[]), 0.0);
        assert_eq!(median(&[3]), 3.0);
        assert_eq!(median(&[9, 1]), 5.0);
        assert_eq!(median(&[9, 1, 2]), 2.0);
    }
}
