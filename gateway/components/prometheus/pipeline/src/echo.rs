//! Prints received samples to standard output, for debugging.
//!
//! ```alloy
//! prometheus.echo "default" { }
//! ```

use std::{fmt::Write as _, io::Write as _, sync::Arc};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites},
    graph::{self, ComponentContext, ComponentError, Health, TenantRole},
    ledger::ItemOutcome,
};
use protos::prometheus::{Labels, NAME, SeriesView, series};

use super::{MetricsReceiver, ReceiverExports};

/// Arguments of `prometheus.echo`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Output format: `text` or `openmetrics`.
    #[attr(default = OutputFormat::Text)]
    format: OutputFormat,
}

/// Output format.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    /// The Prometheus text format, with timestamps in milliseconds.
    #[keyword("text")]
    Text,
    /// OpenMetrics, with timestamps in seconds and exemplars.
    #[keyword("openmetrics")]
    OpenMetrics,
}

/// The `prometheus.echo` component.
#[derive(Debug)]
pub struct Component {
    format: OutputFormat,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            format: arguments.format,
            ctx,
        })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::Neutral
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.print_batch(batch))
    }
}

impl Component {
    /// Prints a batch and records the outcome in the ledger. A failed write is not retried, so that
    /// a broken console does not hold up other destinations.
    async fn print_batch(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        // It keeps no record of the series that it has printed.
        if batch.context.is_for_known_series {
            return Ok(StagedWrites::nothing());
        }
        let requested = batch.payload.prometheus()?;
        let body = requested.body().clone();
        let items = requested.items();
        let format = self.format;
        let shown = tokio::task::spawn_blocking(move || {
            let text = render_samples(&body, format);
            let mut console = std::io::stdout().lock();
            console.write_all(text.as_bytes())?;
            console.flush()
        });
        let outcome = match shown.await {
            Ok(Ok(())) => ItemOutcome::Delivered,
            Ok(Err(error)) => {
                let words = format!("cannot write to standard output: {error}");
                self.ctx.report(Health::unhealthy(words));
                ItemOutcome::Dropped("not_written")
            }
            Err(_) => ItemOutcome::Dropped("not_written"),
        };
        let ledger = self.ctx.services().ledger();
        let tenant = &batch.context.tenant;
        for outcome in [ItemOutcome::Accepted, outcome] {
            ledger.count(self.ctx.id(), batch.signal(), tenant, outcome, items);
        }
        Ok(StagedWrites::nothing())
    }
}

/// Maximum number of series per batch in live debugging output.
const DESCRIBED_SERIES_MAX: usize = 1000;

/// Formats the first series of a request for live debugging.
pub(super) fn describe_request(body: &[u8]) -> String {
    let mut text = String::new();
    let mut all = series(body);
    for series in all.by_ref().take(DESCRIBED_SERIES_MAX) {
        write_series(&mut text, series, OutputFormat::Text);
    }
    match all.count() {
        0 => {}
        // Writing to a String cannot fail.
        hidden => drop(writeln!(text, "and {hidden} more series")),
    }
    text
}

/// Returns each sample of a request as a text line without timestamp, and its Unix timestamp in
/// milliseconds.
pub fn samples(body: &[u8]) -> Vec<(String, i64)> {
    let mut all = Vec::new();
    for series in series(body) {
        let mut name = String::new();
        write_labels(&mut name, series.labels());
        let samples = series.samples().map(|sample| {
            let text = format!("{name} {}", format_number(sample.value));
            (text, sample.timestamp)
        });
        all.extend(samples);
        let histograms = series.histograms().map(|histogram| {
            let count = format_number(histogram.count());
            let sum = format_number(histogram.sum());
            let text = format!("{name} count {count} sum {sum}");
            (text, histogram.timestamp())
        });
        all.extend(histograms);
    }
    all
}

/// Formats the samples of a request, one per line.
fn render_samples(body: &[u8], format: OutputFormat) -> String {
    let mut text = String::new();
    for series in series(body) {
        write_series(&mut text, series, format);
    }
    if format == OutputFormat::OpenMetrics {
        text.push_str("# EOF\n");
    }
    text
}

fn write_series(out: &mut String, series: SeriesView<'_>, format: OutputFormat) {
    let mut name = String::new();
    write_labels(&mut name, series.labels());
    let time = |milliseconds: i64| match format {
        OutputFormat::Text => milliseconds.to_string(),
        OutputFormat::OpenMetrics => (milliseconds as f64 / 1000.0).to_string(),
    };

    let mut exemplars = series.exemplars();
    // Writing to a String cannot fail.
    for sample in series.samples() {
        let _ = write!(
            out,
            "{name} {} {}",
            format_number(sample.value),
            time(sample.timestamp)
        );
        if let (OutputFormat::OpenMetrics, Some(exemplar)) = (format, exemplars.next()) {
            let mut labels = String::new();
            write_pairs(&mut labels, exemplar.labels());
            let value = format_number(exemplar.value());
            let at = time(exemplar.timestamp());
            let _ = write!(out, " # {{{labels}}} {value} {at}");
        }
        out.push('\n');
    }

    for histogram in series.histograms() {
        let count = format_number(histogram.count());
        let sum = format_number(histogram.sum());
        let at = time(histogram.timestamp());
        let _ = writeln!(
            out,
            "# native histogram {name} count {count} sum {sum} {at}"
        );
    }
}

fn format_number(value: f64) -> String {
    match value {
        value if value.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        value => value.to_string(),
    }
}

fn write_labels(out: &mut String, labels: Labels<'_>) {
    let name = labels.get(NAME);
    let is_plain = !name.is_empty()
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_:".contains(letter));
    let mut others = String::new();
    write_pairs(&mut others, labels.iter().filter(|(name, _)| *name != NAME));
    let _ = match (is_plain, others.is_empty()) {
        (true, true) => write!(out, "{name}"),
        (true, false) => write!(out, "{name}{{{others}}}"),
        (false, true) => write!(out, "{{\"{}\"}}", escape_text(name)),
        (false, false) => write!(out, "{{\"{}\",{others}}}", escape_text(name)),
    };
}

fn write_pairs<'a>(out: &mut String, labels: impl Iterator<Item = (&'a str, &'a str)>) {
    for (index, (name, value)) in labels.enumerate() {
        let comma = if index > 0 { "," } else { "" };
        let is_plain = !name.starts_with(|first: char| first.is_ascii_digit())
            && name
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let _ = if is_plain {
            write!(out, "{comma}{name}=\"{}\"", escape_text(value))
        } else {
            write!(
                out,
                "{comma}\"{}\"=\"{}\"",
                escape_text(name),
                escape_text(value)
            )
        };
    }
}

fn escape_text(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, SeriesWriter, exposition};

    use super::*;

    #[test]
    fn output_is_valid_exposition_format() {
        let mut writer = SeriesWriter::new();
        let encode = |labels: &[(&str, &str)]| {
            let mut set: LabelSet = labels.iter().copied().collect();
            let mut encoded = Vec::new();
            set.encode(&mut encoded).unwrap();
            encoded
        };

        writer.sample(&encode(&[(NAME, "up")]), 1.0, 1500, None);
        writer
            .begin(&encode(&[(NAME, "a.b"), ("c d", "e\"\\\n")]))
            .sample(f64::INFINITY, 2000, None)
            .exemplar(&encode(&[("trace_id", "x")]), 0.5, 1000)
            .finish();
        let (body, _) = writer.take();

        let text = render_samples(&body, OutputFormat::Text);
        assert_eq!(
            text,
            "up 1 1500\n{\"a.b\",\"c d\"=\"e\\\"\\\\\\n\"} +Inf 2000\n"
        );
        let open = render_samples(&body, OutputFormat::OpenMetrics);
        assert!(
            open.contains("up 1 1.5\n") && open.contains(" # {trace_id=\"x\"} 0.5 1\n"),
            "{open}"
        );

        for (text, format) in [
            (text, exposition::Format::Text),
            (open, exposition::Format::OpenMetrics),
        ] {
            let mut parser = exposition::Parser::new(format, exposition::Options::default());
            parser.feed(text.as_bytes());
            parser.finish();
            let mut entries = 0;
            while parser.next().unwrap().is_some() {
                entries += 1;
            }
            assert_eq!(entries, 2);
        }
    }
}
