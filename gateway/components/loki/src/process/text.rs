//! The stages that change the line: `output`, `pack`, `truncate`, `luhn`.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use engine::graph::ComponentError;
use gocompat::{go_json, go_text::cut};
use prometheus_client::metrics::counter::Counter;
use regex::Regex;
use support::{ArgumentError, time::log_time};
use syntax::ByteSize;

use super::{
    line::{ExtractedValue, PipelineLine},
    stage::{LineStage, PipelinePass, PipelineStage, StageBuilder, compile_regex},
};

/// Replaces the line with an extracted value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct OutputStage {
    /// Name of the extracted value to use as the line.
    #[attr]
    pub(super) source: String,
}

impl OutputStage {
    fn check(&self) -> Result<(), ArgumentError> {
        not_empty("source", &self.source)
    }
}

fn not_empty(argument: &'static str, text: &str) -> Result<(), ArgumentError> {
    if text.is_empty() {
        Err(ArgumentError::new(argument, "must not be empty"))
    } else {
        Ok(())
    }
}

impl LineStage for OutputStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        if let Some(text) = line.extracted.text(&self.source) {
            line.entry.line = text.into_owned();
        }
        true
    }
}

/// Replaces the line with a JSON object that contains the line and the listed values and labels.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct PackStage {
    /// Whether to set the timestamp to the current time, so that merged streams stay in order.
    #[attr(default = true)]
    ingest_timestamp: bool,
    /// Names of the extracted values and labels to embed. Embedded labels are removed.
    #[attr]
    labels: Vec<String>,
}

impl LineStage for PackStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let packed: BTreeMap<&str, String> = self
            .labels
            .iter()
            .filter_map(|name| {
                let value = line.extracted.text(name).map(Cow::into_owned);
                // An earlier stage may have set a label without an extracted value.
                let value = value.or_else(|| line.labels.get(name).map(str::to_owned));
                Some((name.as_str(), value?))
            })
            .collect();
        let mut text = String::from("{");
        for (name, value) in &packed {
            text.push_str(&go_json::text(name));
            text.push(':');
            text.push_str(&go_json::text(value));
            text.push(',');
        }
        text.push_str("\"_entry\":");
        text.push_str(&go_json::text(&line.entry.line));
        text.push('}');
        let names: BTreeSet<String> = packed.keys().map(|name| (*name).to_owned()).collect();
        line.entry.line = text;
        line.retain_labels(|name| !names.contains(name));
        if self.ingest_timestamp {
            line.entry.timestamp_nanoseconds = log_time();
        }
        true
    }
}

/// Truncates lines, labels and values that exceed a size limit.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct TruncateStage {
    /// Truncation rules, applied in order.
    #[block(name = "rule", min = 1)]
    rules: Vec<TruncateRule>,
}

/// A truncation rule.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct TruncateRule {
    /// Maximum size, including the suffix.
    #[attr]
    limit: ByteSize,
    /// What to truncate: `line`, `label`, `structured_metadata` or `extracted`.
    #[attr(default = TruncateTarget::Line)]
    source_type: TruncateTarget,
    /// Names of the labels or values to truncate. If empty, the rule applies to all.
    #[attr(default)]
    sources: Vec<String>,
    /// Suffix to append to truncated text.
    #[attr(default)]
    suffix: String,
}

/// What a rule truncates.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TruncateTarget {
    /// The line.
    #[keyword("line")]
    Line,
    /// Label values.
    #[keyword("label")]
    Label,
    /// Structured metadata.
    #[keyword("structured_metadata")]
    StructuredMetadata,
    /// Extracted values.
    #[keyword("extracted")]
    Extracted,
}

impl TruncateRule {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.limit.0 == 0 {
            return Err(ArgumentError::new("limit", "must be greater than 0"));
        }
        if self.source_type == TruncateTarget::Line && !self.sources.is_empty() {
            return Err(ArgumentError::new(
                "sources",
                "must not be set when source_type is \"line\"",
            ));
        }
        if self.limit.0 <= self.suffix.len() as u64 && !self.suffix.is_empty() {
            return Err(ArgumentError::new("suffix", "must be shorter than limit"));
        }
        Ok(())
    }

    fn names(&self, name: &str) -> bool {
        self.sources.is_empty() || self.sources.iter().any(|source| source == name)
    }

    /// Truncates `text`. Returns whether it was too long.
    fn shorten(&self, text: &mut String) -> bool {
        let limit = usize::try_from(self.limit.0).unwrap_or(usize::MAX) - self.suffix.len();
        let is_long = text.len() > limit;
        if is_long {
            cut(text, limit);
            text.push_str(&self.suffix);
        }
        is_long
    }

    /// Applies the rule. Returns the field type if anything was truncated.
    fn apply(&self, line: &mut PipelineLine) -> Option<&'static str> {
        let mut is_cut = false;
        match self.source_type {
            TruncateTarget::Line => is_cut = self.shorten(&mut line.entry.line),
            TruncateTarget::Label => {
                let labels = line.labels.clone();
                let named = labels.iter().filter(|(name, _)| self.names(name));
                let shortened = named.filter_map(|(name, value)| {
                    let mut value = value.to_owned();
                    self.shorten(&mut value).then_some((name, Some(value)))
                });
                line.change_labels(shortened.inspect(|_| is_cut = true));
            }
            TruncateTarget::StructuredMetadata => {
                for (name, value) in &mut line.entry.metadata {
                    is_cut |= self.names(name) && self.shorten(value);
                }
            }
            TruncateTarget::Extracted => {
                for (name, value) in line.extracted.iter_mut() {
                    if let ExtractedValue::Text(text) = value {
                        is_cut |= self.names(name) && self.shorten(text);
                    }
                }
            }
        }
        is_cut.then_some(self.source_type.as_str())
    }
}

/// `stage.truncate`, with a counter per rule.
pub(super) struct Truncator {
    rules: Vec<(TruncateRule, Counter)>,
}

impl TruncateStage {
    pub(super) fn build(&self, builder: &StageBuilder) -> Truncator {
        let rules = self.rules.iter().map(|rule| {
            let counter = builder.truncated(rule.source_type.as_str());
            (rule.clone(), counter)
        });
        Truncator {
            rules: rules.collect(),
        }
    }
}

impl PipelineStage for Truncator {
    fn run(&self, mut lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        for line in &mut lines {
            self.apply(line, pass);
        }
        lines
    }
}

impl Truncator {
    fn apply(&self, line: &mut PipelineLine, pass: &mut PipelinePass<'_>) {
        let mut cut: BTreeSet<String> = BTreeSet::new();
        for (rule, counter) in &self.rules {
            if let Some(what) = rule.apply(line) {
                cut.insert(what.to_owned());
                pass.effects.add(counter, 1);
            }
        }
        if !cut.is_empty() {
            if let Some(ExtractedValue::Text(before)) = line.extracted.get("truncated") {
                cut.extend(before.split(',').map(str::to_owned));
            }
            let names: Vec<String> = cut.into_iter().collect();
            line.extracted.set_text("truncated", names.join(","));
        }
    }
}

/// Redacts numbers that pass the Luhn check, such as payment card numbers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LuhnStage {
    /// Characters allowed between the digits of a number.
    #[attr(default)]
    delimiters: String,
    /// Minimum number of digits.
    #[attr(default = 13)]
    min_length: u64,
    /// Text that replaces a matching number.
    #[attr(default = "**REDACTED**")]
    replacement: String,
    /// Regular expression. Numbers inside a match are not redacted.
    #[attr(default)]
    skip_regex: String,
    /// Name of the extracted value to read. Defaults to the line. As in Alloy, the result always
    /// replaces the line.
    #[attr]
    pub(super) source: Option<String>,
}

pub(super) struct LuhnRedactor {
    delimiters: String,
    digits_min: usize,
    replacement: String,
    skip: Option<Regex>,
    source: Option<String>,
}

impl LuhnStage {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.source.as_deref() == Some("") {
            return Err(ArgumentError::new("source", "must not be empty"));
        }
        self.build()
            .map(drop)
            .map_err(|error| ArgumentError::new("skip_regex", error))
    }

    /// # Errors
    /// Fails if `skip_regex` is invalid.
    pub(super) fn build(&self) -> Result<LuhnRedactor, ComponentError> {
        Ok(LuhnRedactor {
            delimiters: self.delimiters.clone(),
            digits_min: usize::try_from(self.min_length.max(1)).unwrap_or(usize::MAX),
            replacement: match self.replacement.as_str() {
                "" => "**REDACTED**".to_owned(),
                replacement => replacement.to_owned(),
            },
            skip: match self.skip_regex.as_str() {
                "" => None,
                regex => Some(compile_regex(regex)?),
            },
            source: self.source.clone(),
        })
    }
}

impl LuhnRedactor {
    fn redact(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = 0;
        while let Some(start) = text[rest..].find(|character: char| character.is_ascii_digit()) {
            let start = rest + start;
            out.push_str(&text[rest..start]);

            let mut digits = String::new();
            // The end of the last digit, and the end of the scanned text.
            let mut end = start;
            let mut scanned = start;
            for (at, character) in text[start..].char_indices() {
                let next_offset = start + at + character.len_utf8();
                if character.is_ascii_digit() {
                    digits.push(character);
                    end = next_offset;
                    scanned = next_offset;
                } else if self.delimiters.contains(character) {
                    scanned = next_offset;
                } else {
                    break;
                }
            }

            if digits.len() >= self.digits_min && is_luhn(&digits) && !self.skips(text, start, end)
            {
                out.push_str(&self.replacement);
                // Keep the last trailing delimiter.
                if let Some(last) = text[end..scanned].chars().next_back() {
                    out.push(last);
                }
            } else {
                out.push_str(&text[start..scanned]);
            }
            rest = scanned;
        }

        out.push_str(&text[rest..]);
        out
    }

    fn skips(&self, text: &str, start: usize, end: usize) -> bool {
        let mut found = self.skip.iter().flat_map(|skip| skip.find_iter(text));
        found.any(|found| found.start() <= start && end <= found.end())
    }
}

/// Runs the Luhn check. As in Alloy, numbers that overflow 64 bits fail it.
fn is_luhn(digits: &str) -> bool {
    let fits = digits.parse::<i64>().is_ok();
    let sum: u32 = digits
        .bytes()
        .rev()
        .enumerate()
        .map(
            |(index, digit)| match (index % 2, u32::from(digit - b'0')) {
                (0, digit) => digit,
                (_, digit) if digit > 4 => digit * 2 - 9,
                (_, digit) => digit * 2,
            },
        )
        .sum();
    fits && sum.is_multiple_of(10)
}

impl LineStage for LuhnRedactor {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let text = match &self.source {
            None => Some(line.entry.line.as_str()),
            Some(source) => match line.extracted.get(source) {
                Some(ExtractedValue::Text(text)) => Some(text.as_str()),
                _ => None,
            },
        };
        if let Some(text) = text {
            line.entry.line = self.redact(text);
        }
        true
    }
}
