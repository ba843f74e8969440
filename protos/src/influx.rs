//! Translates InfluxDB line protocol to OTLP metrics, matching the Collector's receiver.
//!
//! A numeric field becomes a gauge named `<measurement>_<field>`. Prometheus metrics scraped by
//! Telegraf regain their original types, in both of Telegraf's metric versions.

mod distribution;
mod metrics;
mod reader;
mod series;

use self::{
    metrics::MetricsBuilder,
    reader::{InfluxLine, LineError, LineReader},
};
use crate::{
    Budget, Translated,
    translate::{ElementCounter, FormatError},
};

/// The measurement whose fields are Prometheus metric names (Telegraf's `metric_version = 2`).
const PROMETHEUS: &str = "prometheus";

/// Options for reading timestamps.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Nanoseconds per timestamp unit.
    pub unit: u64,
    /// Timestamp for lines without one, in Unix nanoseconds.
    pub now: u64,
    /// Parses an RFC 3339 timestamp into Unix nanoseconds.
    pub date: fn(&str) -> Option<u64>,
}

/// Like [`translate`], but returns only the request and the error of the first invalid line.
///
/// # Errors
/// Fails if every line is invalid or `budget` is exceeded.
pub fn to_otlp(
    body: &[u8],
    times: Times,
    budget: &Budget,
) -> Result<(Vec<u8>, Option<FormatError>), FormatError> {
    translate(body, times, budget).map(|translated| (translated.body, translated.reason))
}

/// Translates lines to an OTLP request. Invalid lines are skipped, as in InfluxDB, and counted.
///
/// # Errors
/// Fails if every line is invalid or `budget` is exceeded.
pub fn translate(body: &[u8], times: Times, budget: &Budget) -> Result<Translated, FormatError> {
    let text = &*crate::lenient::decode_utf8(body);
    let mut elements = ElementCounter::new(budget);
    let mut metrics = MetricsBuilder::new(times, budget);
    let mut reader = LineReader::new(text);
    let mut line = InfluxLine::default();
    let mut first_error = None;
    let mut has_lines = false;
    let mut dropped = 0;

    while reader.next_line() {
        elements.release();
        match reader.read(&mut line, &mut elements, times.unit) {
            Ok(()) => {
                metrics.add(&line)?;
                has_lines = true;
            }
            Err(LineError::Budget(error)) => return Err(error),
            Err(LineError::Line(problem)) => {
                first_error.get_or_insert_with(|| {
                    FormatError::new(format!("line {}: {problem}", reader.line_number()))
                });
                dropped += 1;
                reader.skip_line();
            }
        }
    }
    drop(line);

    match (first_error, has_lines) {
        (Some(error), false) => Err(error),
        (reason, _) => Ok(Translated {
            body: metrics.finish()?,
            dropped,
            reason,
        }),
    }
}

/// Returns the nanoseconds per unit for a `precision` parameter.
pub fn unit(name: &str) -> Option<u64> {
    Some(match name {
        "" | "ns" | "n" => 1,
        "us" | "u" | "\u{b5}s" | "\u{b5}" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
