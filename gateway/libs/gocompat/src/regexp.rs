//! Compiles regular expressions in Go syntax, with bounded memory.

mod cache;

use std::{fmt, sync::Arc};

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
    compile(source, MatchExtent::Anywhere).map(Arc::unwrap_or_clone)
}

/// Compiles a Go regular expression that must match the whole string, and whose `.` matches line
/// breaks. Equal patterns of a configuration share the result, and so the memory for its searches.
///
/// # Errors
///
/// Fails if the pattern is invalid or too large.
pub fn whole_match(source: &str) -> Result<Arc<Regex>, PatternError> {
    compile(source, MatchExtent::Whole)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MatchExtent {
    Anywhere,
    Whole,
}

fn compile(source: &str, extent: MatchExtent) -> Result<Arc<Regex>, PatternError> {
    let build = || {
        let translated = translate(source).map_err(|error| error.to_string())?;
        let pattern = match extent {
            MatchExtent::Anywhere => translated,
            MatchExtent::Whole => format!("^(?s:{translated})$"),
        };
        RegexBuilder::new(&pattern)
            .size_limit(COMPILED_BYTES)
            .dfa_size_limit(CACHE_BYTES)
            .build()
            .map_err(|error| explain(&error))
    };
    cache::get_or_compile((extent, source.to_owned()), build)
        .map_err(|why| PatternError(format!("{source:?} is not a regular expression: {why}")))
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
