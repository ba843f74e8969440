//! Selects devices, mounts and processes by name.

use engine::relabel::{PatternError, search};
use regex::Regex;

/// Selects by name.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct FilterArguments {
    /// The names to keep. By default, all are kept.
    #[block]
    include: Option<NameListBlock>,
    /// The names to skip.
    #[block]
    exclude: Option<NameListBlock>,
}

impl FilterArguments {
    pub(super) fn compile(&self) -> Result<NameFilter, PatternError> {
        NameFilter::new(self.include.as_ref(), self.exclude.as_ref())
    }
}

/// A list of names or patterns.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct NameListBlock {
    /// The names or patterns.
    #[attr(default)]
    names: Vec<String>,
    /// How to match `names`.
    #[attr(default = NameMatchType::Strict)]
    match_type: NameMatchType,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum NameMatchType {
    /// The whole name is equal.
    Strict,
    /// A regular expression matches part of the name.
    Regexp,
}

pub(super) struct NameFilter {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
}

impl NameFilter {
    pub(super) fn new(
        include: Option<&NameListBlock>,
        exclude: Option<&NameListBlock>,
    ) -> Result<Self, PatternError> {
        Ok(Self {
            include: compile_patterns(include)?,
            exclude: compile_patterns(exclude)?,
        })
    }

    pub(super) fn keeps(&self, name: &str) -> bool {
        let matches = |patterns: &[Regex]| patterns.iter().any(|pattern| pattern.is_match(name));
        (self.include.is_empty() || matches(&self.include)) && !matches(&self.exclude)
    }
}

fn compile_patterns(list: Option<&NameListBlock>) -> Result<Vec<Regex>, PatternError> {
    let Some(list) = list else {
        return Ok(Vec::new());
    };
    let patterns = list.names.iter().map(|name| match list.match_type {
        NameMatchType::Strict => search(&format!("^{}$", regex::escape(name))),
        NameMatchType::Regexp => search(name),
    });
    patterns.collect()
}
