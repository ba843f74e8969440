//! Writes the Prometheus text format 0.0.4, for exporter components.
//!
//! OpenMetrics is avoided because it requires counters to end in `_total`, which would rename
//! series such as SNMP's `ifHCInOctets` and break dashboards.

use std::borrow::Cow;
use std::fmt::Write as _;

use hashbrown::HashMap;

use crate::prometheus::MetricKind;

/// Values outside [`PLAIN_MIN`] to this use exponent notation; an `f64` could otherwise take 309
/// digits.
const PLAIN_MAX: f64 = 1e16;

/// See [`PLAIN_MAX`].
const PLAIN_MIN: f64 = 1e-5;

/// Builds an exposition. Samples can be added in any order; the output groups them by family,
/// sorted by name.
///
/// ```
/// # use protos::prometheus::{MetricKind, exposition::Exposition};
/// let mut page = Exposition::new();
/// page.family("disk_reads_total", "Reads that were completed.", MetricKind::Counter)
///     .sample("", &[("device", "sda")], 3.0)
///     .sample("", &[("device", "sdb")], 0.5);
/// assert_eq!(
///     page.finish(),
///     "# HELP disk_reads_total Reads that were completed.\n\
///      ## TYPE disk_reads_total counter\n\
///      disk_reads_total{device=\"sda\"} 3\n\
///      disk_reads_total{device=\"sdb\"} 0.5\n"
/// );
/// ```
#[derive(Clone, Debug, Default)]
pub struct Exposition {
    families: HashMap<String, FamilyBlock>,
}

/// The lines of a family.
#[derive(Clone, Debug)]
struct FamilyBlock {
    name: String,
    text: String,
    /// Length of the HELP and TYPE lines in `text`.
    head: usize,
}

/// Adds samples to one family.
#[derive(Debug)]
pub struct FamilyWriter<'a> {
    block: &'a mut FamilyBlock,
}

impl Exposition {
    /// The `Content-Type` of the output.
    pub const CONTENT_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    /// Creates an empty exposition.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts or continues a family. The first call's `help` and `kind` win. Invalid name
    /// characters become underscores.
    pub fn family(&mut self, name: &str, help: &str, kind: MetricKind) -> FamilyWriter<'_> {
        let name = sanitize_name(name, b":");
        let block = self
            .families
            .entry_ref(name.as_ref())
            .or_insert_with(|| FamilyBlock::new(&name, help, kind));
        FamilyWriter { block }
    }

    /// Returns the text, omitting families without samples.
    pub fn finish(self) -> String {
        let mut blocks: Vec<FamilyBlock> = self.families.into_values().collect();
        blocks.retain(|block| block.text.len() > block.head);
        blocks.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let mut text = String::with_capacity(blocks.iter().map(|block| block.text.len()).sum());
        for block in blocks {
            text.push_str(&block.text);
        }
        text
    }
}

impl FamilyBlock {
    fn new(name: &str, help: &str, kind: MetricKind) -> Self {
        let mut text = String::new();
        if !help.is_empty() {
            text.push_str("# HELP ");
            text.push_str(name);
            text.push(' ');
            write_escaped(&mut text, help, &['\\', '\n']);
            text.push('\n');
        }
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# TYPE {name} {}", kind.as_text());
        Self {
            name: name.to_owned(),
            head: text.len(),
            text,
        }
    }
}

impl FamilyWriter<'_> {
    /// Adds a sample with labels in the given order. `suffix` is `_bucket`, `_sum` or `_count` for
    /// histograms and summaries, and otherwise empty.
    pub fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) -> &mut Self {
        self.series(suffix, labels, value);
        self.block.text.push('\n');
        self
    }

    /// Like [`sample`](Self::sample), with a timestamp in Unix milliseconds.
    pub fn sample_at(
        &mut self,
        suffix: &str,
        labels: &[(&str, &str)],
        value: f64,
        timestamp: i64,
    ) -> &mut Self {
        self.series(suffix, labels, value);
        let _ = writeln!(self.block.text, " {timestamp}");
        self
    }

    fn series(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) {
        let FamilyBlock { name, text, .. } = &mut *self.block;
        text.push_str(name);
        text.push_str(suffix);
        for (index, (name, value)) in labels.iter().enumerate() {
            text.push(if index == 0 { '{' } else { ',' });
            text.push_str(&sanitize_name(name, b""));
            text.push_str("=\"");
            write_escaped(text, value, &['\\', '\n', '"']);
            text.push('"');
        }
        text.push_str(if labels.is_empty() { " " } else { "} " });
        write_number(text, value);
    }
}

/// Replaces characters other than letters, digits, `_` and `others` with underscores, and prefixes
/// a leading digit.
fn sanitize_name<'a>(name: &'a str, others: &[u8]) -> Cow<'a, str> {
    let may = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || others.contains(&byte);
    let starts_well = name
        .bytes()
        .next()
        .is_some_and(|first| !first.is_ascii_digit());
    if starts_well && name.bytes().all(may) {
        return Cow::Borrowed(name);
    }
    let characters = name.chars().map(|character| match u8::try_from(character) {
        Ok(byte) if may(byte) => character,
        _ => '_',
    });
    let before = if starts_well { "" } else { "_" };
    Cow::Owned(before.chars().chain(characters).collect())
}

/// Appends `text`, escaping the `special` characters.
fn write_escaped(out: &mut String, text: &str, special: &[char]) {
    let mut rest = text;
    while let Some(at) = rest.find(special) {
        let (plain, found) = rest.split_at(at);
        out.push_str(plain);
        out.push('\\');
        out.push_str(if found.starts_with('\n') {
            "n"
        } else {
            &found[..1]
        });
        rest = &found[1..];
    }
    out.push_str(rest);
}

/// Appends the shortest representation that round-trips.
fn write_number(out: &mut String, value: f64) {
    let size = value.abs();
    let _ = match value {
        _ if value.is_nan() => write!(out, "NaN"),
        f64::INFINITY => write!(out, "+Inf"),
        f64::NEG_INFINITY => write!(out, "-Inf"),
        _ if size == 0.0 || (PLAIN_MIN..PLAIN_MAX).contains(&size) => write!(out, "{value}"),
        _ => write!(out, "{value:e}"),
    };
}
