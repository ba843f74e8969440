//! Writes metric families in the Prometheus text format or in OpenMetrics.

use std::io::{self, Write};

use protos::prometheus::{
    format_float,
    messages::client::{Exemplar, Metric},
};

use super::{
    names::is_legacy,
    store::{FamilyInfo, FamilyType},
};

/// Writes the lines of one family.
pub(super) struct TextEncoder<'a> {
    pub(super) out: &'a mut dyn Write,
    pub(super) name: &'a str,
    pub(super) open_metrics: bool,
}

impl TextEncoder<'_> {
    pub(super) fn header(&mut self, info: &FamilyInfo) -> io::Result<()> {
        let stem = self
            .name
            .strip_suffix("_total")
            .filter(|stem| !stem.is_empty());
        let (name, kind) = match (info.kind, self.open_metrics, stem) {
            (FamilyType::Counter, true, Some(stem)) => (stem, "counter"),
            // The samples of an OpenMetrics counter must end in `_total`.
            (FamilyType::Counter | FamilyType::Untyped, true, _) => (self.name, "unknown"),
            (FamilyType::Counter, ..) => (self.name, "counter"),
            (FamilyType::Untyped, ..) => (self.name, "untyped"),
            (FamilyType::Gauge, ..) => (self.name, "gauge"),
            (FamilyType::Summary, ..) => (self.name, "summary"),
            (FamilyType::Histogram, ..) => (self.name, "histogram"),
        };
        let name = quoted_name(name, "_:");
        let help = escape_text(&info.help, self.open_metrics);
        writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}")
    }

    pub(super) fn metric(&mut self, metric: &Metric) -> io::Result<()> {
        let labels: Vec<_> = metric
            .label
            .iter()
            .map(|label| format_label(&label.name, &label.value))
            .collect();
        let labels = labels.join(",");
        // OpenMetrics allows no exemplars on the `unknown` type, and Prometheus 2 fails the scrape.
        let is_counter = self.name.ends_with("_total");
        let mut write =
            |suffix: &str, bound: Option<(&str, f64)>, value: f64, exemplar: Option<&Exemplar>| {
                self.series(suffix, &labels, bound)?;
                self.value(value, metric.timestamp_ms, exemplar)
            };

        if let Some(number) = metric.gauge.or(metric.untyped) {
            write("", None, number.value, None)?;
        }
        if let Some(counter) = &metric.counter {
            let exemplar = counter.exemplar.as_ref().filter(|_| is_counter);
            write("", None, counter.value, exemplar)?;
        }

        if let Some(summary) = &metric.summary {
            for quantile in &summary.quantile {
                write(
                    "",
                    Some(("quantile", quantile.quantile)),
                    quantile.value,
                    None,
                )?;
            }
            write("_sum", None, summary.sample_sum, None)?;
            write("_count", None, summary.sample_count as f64, None)?;
        }

        if let Some(histogram) = &metric.histogram {
            let count = histogram.sample_count as f64;
            for bucket in &histogram.bucket {
                let bound = Some(("le", bucket.upper_bound));
                write(
                    "_bucket",
                    bound,
                    bucket.cumulative_count as f64,
                    bucket.exemplar.as_ref(),
                )?;
            }
            if histogram.bucket.is_empty() {
                write("_bucket", Some(("le", f64::INFINITY)), count, None)?;
            }
            write("_sum", None, histogram.sample_sum, None)?;
            write("_count", None, count, None)?;
        }
        Ok(())
    }

    fn series(&mut self, suffix: &str, labels: &str, bound: Option<(&str, f64)>) -> io::Result<()> {
        let name = quoted_name(&[self.name, suffix].concat(), "_:");
        let (outside, inside) = if name.starts_with('"') {
            ("", &*name)
        } else {
            (&*name, "")
        };
        let bound =
            bound.map(|(name, value)| format_label(name, &format_number(value, self.open_metrics)));
        let mut parts = vec![inside, labels, bound.as_deref().unwrap_or_default()];
        parts.retain(|part| !part.is_empty());
        if parts.is_empty() {
            write!(self.out, "{outside}")
        } else {
            write!(self.out, "{outside}{{{}}}", parts.join(","))
        }
    }

    fn value(
        &mut self,
        value: f64,
        milliseconds: i64,
        exemplar: Option<&Exemplar>,
    ) -> io::Result<()> {
        write!(self.out, " {}", format_number(value, false))?;
        match milliseconds {
            0 => {}
            _ if self.open_metrics => write!(
                self.out,
                " {}.{:03}",
                milliseconds / 1000,
                milliseconds % 1000
            )?,
            _ => write!(self.out, " {milliseconds}")?,
        }

        if let Some(exemplar) = exemplar.filter(|it| self.open_metrics && !it.label.is_empty()) {
            let labels: Vec<_> = exemplar
                .label
                .iter()
                .map(|label| format_label(&label.name, &label.value))
                .collect();
            write!(
                self.out,
                " # {{{}}} {}",
                labels.join(","),
                format_number(exemplar.value, false)
            )?;
            if let Some(time) = exemplar.timestamp {
                write!(self.out, " {}.{:03}", time.seconds, time.nanos / 1_000_000)?;
            }
        }
        writeln!(self.out)
    }
}

/// Formats a number as Go's client does. Prometheus 2 stores `le` and `quantile` as written.
fn format_number(value: f64, with_decimal_point: bool) -> String {
    let mut text = String::new();
    format_float(&mut text, value);
    if !with_decimal_point && text.ends_with(".0") {
        text.truncate(text.len() - 2);
    }
    text
}

fn format_label(name: &str, value: &str) -> String {
    format!(
        "{}=\"{}\"",
        quoted_name(name, "_"),
        escape_text(value, true)
    )
}

fn quoted_name(name: &str, allowed: &str) -> String {
    if is_legacy(name, allowed) {
        name.to_owned()
    } else {
        format!("\"{}\"", escape_text(name, true))
    }
}

fn escape_text(text: &str, quotes: bool) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '"' if quotes => out.push_str("\\\""),
            other => out.push(other),
        }
    }
    out
}
