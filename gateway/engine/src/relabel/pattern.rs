//! Compiles user-supplied regular expressions in Go syntax.

use std::fmt;

use gocompat::regexp::{PATTERN_BYTES, compile};
pub use gocompat::regexp::{PatternError, search};
use regex::{CaptureLocations, Regex};

/// A compiled, fully anchored regular expression.
#[derive(Clone)]
pub struct RelabelPattern {
    source: String,
    /// `None` for the default `(.*)`, which matches and captures everything.
    regex: Option<Regex>,
}

/// The capture groups of a match.
pub(super) enum Captures {
    /// The whole string, as groups 0 and 1.
    Whole,
    Groups(CaptureLocations),
}

impl Captures {
    /// The text of a group, or `None` if it did not participate.
    pub(super) fn group<'t>(&self, number: usize, text: &'t str) -> Option<&'t str> {
        match self {
            Self::Whole => (number < 2).then_some(text),
            Self::Groups(groups) => groups
                .get(number)
                .and_then(|(start, end)| text.get(start..end)),
        }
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
        let regex = match source {
            Self::DEFAULT => None,
            source => Some(compile(source, |pattern| format!("^(?s:{pattern})$"))?),
        };
        Ok(Self {
            source: source.to_owned(),
            regex,
        })
    }

    /// The pattern's source.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether it matches the whole string.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex.as_ref().is_none_or(|regex| regex.is_match(text))
    }

    /// The capture groups, if it matches the whole string.
    pub(super) fn captures(&self, text: &str) -> Option<Captures> {
        let Some(regex) = &self.regex else {
            return Some(Captures::Whole);
        };
        let mut groups = regex.capture_locations();
        regex.captures_read(&mut groups, text)?;
        Some(Captures::Groups(groups))
    }

    /// The indexes of the groups with this name. Go allows several.
    pub(super) fn group_numbers(&self, name: &str) -> Vec<usize> {
        let names = self.regex.iter().flat_map(|regex| regex.capture_names());
        let names = names.map(|found| found.map(syntax::pattern::group_name));
        names
            .enumerate()
            .filter_map(|(number, found)| (found == Some(name)).then_some(number))
            .collect()
    }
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
