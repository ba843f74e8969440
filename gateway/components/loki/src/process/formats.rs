//! `stage.decolorize` and `stage.split_json`.

use std::sync::LazyLock;

use regex::Regex;
use serde::de::IgnoredAny;
use support::ArgumentError;

use super::{
    line::PipelineLine,
    parse_failure::ParseFailureLog,
    stage::{LineStage, PipelinePass, PipelineStage},
};

/// Strips ANSI color codes and other escape sequences from lines.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DecolorizeStage {}

/// Matches ANSI escape sequences.
static COLOURS: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(
        "[\u{1b}\u{9b}][\\[\\]()#;?]*(?:(?:(?:[a-zA-Z0-9]*(?:;[a-zA-Z0-9]*)*)?\u{7})|\
         (?:(?:[0-9]{1,4}(?:;[0-9]{0,4})*)?[0-9A-PRZcf-ntqry=><~]))",
    )
    .ok()
});

impl LineStage for DecolorizeStage {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        if let Some(colours) = &*COLOURS
            && line.entry.line.contains(['\u{1b}', '\u{9b}'])
        {
            line.entry.line = colours.replace_all(&line.entry.line, "").into_owned();
        }
        true
    }
}

/// Splits a JSON array into one entry per element.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SplitJsonStage {
    /// Name of the extracted value that contains the array. Defaults to the line.
    #[attr]
    pub(super) source: Option<String>,
}

impl SplitJsonStage {
    pub(super) fn build(&self, failures: ParseFailureLog) -> JsonSplitter {
        JsonSplitter {
            failures,
            source: self.source.clone(),
        }
    }

    fn check(&self) -> Result<(), ArgumentError> {
        match self.source.as_deref() {
            Some("") => Err(ArgumentError::new("source", "must not be empty")),
            _ => Ok(()),
        }
    }
}

/// Returns the elements of a JSON array with their original formatting.
fn raw_array_items(text: &str) -> Option<Vec<String>> {
    let trim = |text| str::trim_start_matches(text, [' ', '\t', '\r', '\n']);
    let mut rest = trim(trim(text).strip_prefix('[')?);
    let mut items = Vec::new();
    if let Some(rest) = rest.strip_prefix(']') {
        return trim(rest).is_empty().then_some(items);
    }
    loop {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (item, behind) = rest.split_at(values.byte_offset());
        items.push(item.to_owned());
        rest = trim(behind);
        match rest.strip_prefix(',') {
            Some(next) => rest = trim(next),
            None => return trim(rest.strip_prefix(']')?).is_empty().then_some(items),
        }
    }
}

pub(super) struct JsonSplitter {
    failures: ParseFailureLog,
    source: Option<String>,
}

impl PipelineStage for JsonSplitter {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut out = Vec::with_capacity(lines.len());
        for mut line in lines {
            let items: Option<Vec<String>> = line.text(self.source.as_deref()).and_then(|text| {
                // Counting allocates nothing, because the elements have no size.
                let Ok(elements) = serde_json::from_str::<Vec<IgnoredAny>>(&text) else {
                    self.failures
                        .log("stage.split_json", "expected a JSON array");
                    return None;
                };
                self.failures.succeeded();
                let bytes = elements.len() * line.header_size();
                if !pass.memory.charge(bytes) {
                    return None;
                }
                pass.added_bytes += bytes;
                raw_array_items(&text)
            });
            let Some(items) = items else {
                out.push(line);
                continue;
            };
            // Otherwise each element would copy the whole array.
            line.entry.line = String::new();
            for item in items {
                let mut child = line.clone();
                child.entry.line = item;
                out.push(child);
            }
        }
        out
    }
}
