//! Compiles user-supplied regular expressions in Go syntax.

use std::{fmt, sync::Arc};

use gocompat::regexp::{PATTERN_BYTES, whole_match};
pub use gocompat::regexp::{PatternError, search};
use regex::Regex;

use super::{
    cache::{SearchId, cached_search},
    labels::as_text,
    literal::LiteralPattern,
};

/// A compiled, fully anchored regular expression.
#[derive(Clone)]
pub struct RelabelPattern {
    source: String,
    matcher: PatternMatcher,
}

#[derive(Clone)]
enum PatternMatcher {
    Literal(LiteralPattern),
    Regex {
        regex: Arc<Regex>,
        without_groups: SearchId,
        with_groups: SearchId,
    },
}

/// The start and end of a capture group, or `None` if it did not participate in the match.
pub(super) type GroupSpan = Option<(u32, u32)>;

/// The outcome of searches.
#[derive(Debug, Default)]
pub(super) struct SearchState {
    /// The capture groups of the last match, from group 1 on.
    groups: Vec<GroupSpan>,
    /// Set by a search that ran the regex engine.
    pub(super) missed_cache: bool,
}

impl SearchState {
    /// A group of the last match, which was on `text`.
    pub(super) fn group<'t>(&self, number: usize, text: &'t [u8]) -> Option<&'t [u8]> {
        let Some(index) = number.checked_sub(1) else {
            return Some(text);
        };
        let (start, end) = (*self.groups.get(index)?)?;
        text.get(start as usize..end as usize)
    }
}

impl RelabelPattern {
    /// The default pattern of a rule.
    pub const DEFAULT: &'static str = "(.*)";

    /// Compiles a Go regular expression that must match the whole string.
    ///
    /// # Errors
    ///
    /// If it is invalid or too large.
    pub fn new(source: &str) -> Result<Self, PatternError> {
        if source.len() > PATTERN_BYTES {
            return Err(PatternError(format!(
                "the pattern is {} bytes long and the maximum is {PATTERN_BYTES}; split it \
                 across several rules",
                source.len()
            )));
        }
        let matcher = match LiteralPattern::parse(source) {
            Some(literal) => PatternMatcher::Literal(literal),
            None => PatternMatcher::Regex {
                regex: whole_match(source)?,
                without_groups: SearchId::unique(),
                with_groups: SearchId::unique(),
            },
        };
        Ok(Self {
            source: source.to_owned(),
            matcher,
        })
    }

    /// The pattern's source.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether it matches the whole string.
    pub fn is_match(&self, text: &str) -> bool {
        match &self.matcher {
            PatternMatcher::Literal(literal) => literal.is_match(text.as_bytes()),
            PatternMatcher::Regex { regex, .. } => regex.is_match(text),
        }
    }

    /// Like [`Self::is_match`], for strings that are likely to repeat.
    #[inline]
    pub(super) fn matches(&self, text: &[u8], state: &mut SearchState) -> bool {
        match &self.matcher {
            PatternMatcher::Literal(literal) => literal.is_match(text),
            PatternMatcher::Regex {
                regex,
                without_groups,
                ..
            } => cached_search(*without_groups, text, &mut state.groups, |_| {
                state.missed_cache = true;
                regex.is_match(as_text(text))
            }),
        }
    }

    /// Like [`Self::matches`], and stores the capture groups in `state`.
    #[inline]
    pub(super) fn captures(&self, text: &[u8], state: &mut SearchState) -> bool {
        match &self.matcher {
            PatternMatcher::Literal(literal) => {
                let is_match = literal.is_match(text);
                if is_match {
                    state.groups.clear();
                    state.groups.push(literal.group(text));
                }
                is_match
            }
            PatternMatcher::Regex {
                regex, with_groups, ..
            } => cached_search(*with_groups, text, &mut state.groups, |groups| {
                state.missed_cache = true;
                find_groups(regex, as_text(text), groups)
            }),
        }
    }

    /// The indexes of the groups with this name. Go allows several.
    pub(super) fn group_numbers(&self, name: &str) -> Vec<usize> {
        let PatternMatcher::Regex { regex, .. } = &self.matcher else {
            return Vec::new();
        };
        let names = regex.capture_names();
        let names = names.map(|found| found.map(syntax::pattern::group_name));
        names
            .enumerate()
            .filter_map(|(number, found)| (found == Some(name)).then_some(number))
            .collect()
    }
}

/// Returns whether `regex` matches, and appends its capture groups.
fn find_groups(regex: &Regex, text: &str, groups: &mut Vec<GroupSpan>) -> bool {
    let Some(captures) = regex.captures(text) else {
        return false;
    };
    for group in captures.iter().skip(1) {
        groups.push(group.map(|group| (group.start() as u32, group.end() as u32)));
    }
    true
}

impl PartialEq for RelabelPattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl fmt::Debug for RelabelPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        let table: &[(&str, &[&str], &[&str])] = &[
            ("a|b", &["a", "b"], &["ab", "xa", "ax", ""]),
            (".*", &["", "a\nb"], &[]),
            ("(.*)", &["", "a\nb"], &[]),
            (r"\d+", &["123"], &["١٢", "1a"]),
            (r"\w", &["_"], &["é"]),
            (r"[\w.-]+", &["a.b-c"], &["é", "a b"]),
            (r"[^\s]+", &["é\u{b}"], &["a b"]),
            (r".*\bfoo\b.*", &["éfooé", "a foo"], &["afoo"]),
            ("[a&&b]", &["a", "&", "b"], &["c"]),
            ("[[]a[]]", &["[a]"], &["a"]),
            ("[]a]", &["]", "a"], &[""]),
            ("[^]a]", &["b"], &["]", "a"]),
            ("[[:alpha:][]", &["a", "["], &["1", ":"]),
            (r"\Qa.b*\E+", &["a.b*", "a.b**"], &["axb"]),
            ("(?i)prod", &["PROD", "prod"], &["dev"]),
            ("(?P<x>a)(?:b)?", &["a", "ab"], &["b"]),
            (r"\pL+", &["é"], &["1"]),
            ("a#b c", &["a#b c"], &["ab c"]),
            ("", &[""], &["a"]),
        ];
        for (source, matching, others) in table {
            let pattern = RelabelPattern::new(source).unwrap();
            for text in *matching {
                assert!(pattern.is_match(text), "{source} does not match {text:?}");
            }
            for text in *others {
                assert!(!pattern.is_match(text), "{source} matches {text:?}");
            }
        }
    }

    #[test]
    fn invalid_patterns_report_the_cause() {
        let table = [
            ("a(b", "missing closing )"),
            ("1**.*", "invalid nested repetition operator: `**`"),
            (r"\pL{1000}\pL{1000}\pL{1000}", "compiles to more than"),
        ];
        for (source, reason) in table {
            let error = RelabelPattern::new(source).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains('\n'), "{error}");
        }
        let error = RelabelPattern::new(&"a".repeat(PATTERN_BYTES + 1)).unwrap_err();
        assert!(error.to_string().contains("split it"), "{error}");
    }
}
