//! Compile-time and run-time errors.

use std::borrow::Cow;
use std::fmt;

/// A statement or condition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} at byte {offset}")]
pub struct CompileError {
    /// Byte offset of the error in the source.
    pub offset: usize,
    /// The error message.
    pub message: String,
}

impl CompileError {
    pub(crate) fn new(offset: usize, message: impl Into<String>) -> Self {
        Self {
            offset,
            message: message.into(),
        }
    }

    /// The 1-based column of the error in the source `text`.
    pub fn column(&self, text: &str) -> usize {
        let before = text.char_indices().take_while(|(at, _)| *at < self.offset);
        before.count() + 1
    }

    /// Formats the error with its column and an excerpt of the source `text`.
    pub fn explain(&self, text: &str) -> String {
        /// Length of the excerpt, in characters.
        const SHOWN: usize = 32;
        let rest = text.get(self.offset..).unwrap_or_default();
        let mut shown: String = rest.chars().take(SHOWN).collect();
        if shown.len() < rest.len() {
            shown.push('…');
        }
        let place = if shown.is_empty() {
            "at the end of the input".to_owned()
        } else {
            format!("at column {}, `{shown}`", self.column(text))
        };
        format!("{}, {place}", self.message)
    }
}

/// A statement or condition failed on an item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EvalError(Cow<'static, str>);

impl EvalError {
    pub(crate) fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self(message.into())
    }

    /// Prefixes the message with context.
    pub(crate) fn within(self, what: impl fmt::Display) -> Self {
        Self(format!("{what}: {self}").into())
    }
}

/// Returns the name most similar to `given`, if it is close enough to be a typo.
pub(crate) fn nearest<'n>(
    given: &str,
    names: impl IntoIterator<Item = &'n str>,
) -> Option<&'n str> {
    let given = given.to_ascii_lowercase();
    let most = given.len().div_ceil(3).min(3);
    names
        .into_iter()
        .map(|name| {
            (
                strsim::levenshtein(&given, &name.to_ascii_lowercase()),
                name,
            )
        })
        .filter(|(distance, _)| *distance <= most)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_suggested() {
        let names = ["IsMatch", "IsMap", "ParseJSON", "Len"];
        for (given, expected) in [
            ("IsMach", Some("IsMatch")),
            ("ismatch", Some("IsMatch")),
            ("ParseJson", Some("ParseJSON")),
            ("Lenght", None),
            ("x", None),
        ] {
            assert_eq!(nearest(given, names), expected, "{given}");
        }
    }

    #[test]
    fn columns_count_characters() {
        let text = r#"set(body, "é") wher"#;
        let error = CompileError::new(text.find("wher").unwrap(), "unexpected text");
        assert_eq!(error.column(text), 16);
        assert_eq!(error.explain(text), "unexpected text, at column 16, `wher`");
    }
}
