//! Compiles regular expressions in Go syntax, with bounded memory.

mod cache;

use std::fmt;

use regex::{Regex, RegexBuilder};
use syntax::pattern::translate;

pub use self::cache::RegexLoad;

/// Maximum pattern size. Generated lists of names can be long.
pub const PATTERN_BYTES: usize = 64 << 10;

/// Maximum compiled size. Nested repetitions can otherwise use any amount of memory.
const COMPILED_BYTES: usize = 16 << 20;

/// The size of the lazy DFA's cache, per thread.
const CACHE_BYTES: usize = 1 << 20;

/// The reason a regular expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PatternError(pub String);

impl fmt::Display for PatternError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for PatternError {}

/// Compiles a Go regular expression that may match anywhere in a string.
///
/// # Errors
///
/// Fails if the pattern is invalid or too large.
pub fn search(source: &str) -> Result<Regex, PatternError> {
    if source.len() > PATTERN_BYTES {
        return Err(PatternError(format!(
            "the pattern is {} bytes long and the maximum is {PATTERN_BYTES}",
            source.len()
        )));
    }
    compile(source, |pattern| pattern)
}

/// Compiles a Go regular expression. `within` can add anchors and flags to the translated pattern.
pub fn compile(source: &str, within: fn(String) -> String) -> Result<Regex, PatternError> {
    let invalid =
        |why: String| PatternError(format!("{source:?} is not a regular expression: {why}"));
    let translated = translate(source).map_err(|error| invalid(error.to_string()))?;
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder
            .size_limit(COMPILED_BYTES)
            .dfa_size_limit(CACHE_BYTES)
            .build()
    };
    cache::get_or_compile(within(translated), build).map_err(|error| invalid(explain(&error)))
}

fn explain(error: &regex::Error) -> String {
    match error {
        regex::Error::CompiledTooBig(limit) => {
            format!(
                "the pattern compiles to more than {limit} bytes: use smaller repetition counts, or split it"
            )
        }
        // The regex crate's message has several lines, and the last one states the error.
        error => {
            let text = error.to_string();
            let last = text.lines().last().unwrap_or_default();
            last.trim_start_matches("error: ").to_owned()
        }
    }
}
