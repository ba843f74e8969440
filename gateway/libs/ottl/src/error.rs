//! What can be wrong with a statement when it is read, and when it runs.

use std::borrow::Cow;
use std::fmt;

/// What is wrong with a statement or condition, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} at byte {offset}")]
pub struct Error {
    /// The byte at which the part begins that is wrong.
    pub offset: usize,
    /// What is wrong with it.
    pub message: String,
}

impl Error {
    pub(crate) fn new(offset: usize, message: impl Into<String>) -> Self {
        Self {
            offset,
            message: message.into(),
        }
    }

    /// The column of the wrong part in `text`, which is what was read: 1 for the first character.
    pub fn column(&self, text: &str) -> usize {
        let before = text.char_indices().take_while(|(at, _)| *at < self.offset);
        before.count() + 1
    }

    /// The error with its column and what stands there.
    pub fn explain(&self, text: &str) -> String {
        /// Characters of the text that are shown from the wrong part on.
        const SHOWN: usize = 32;
        let rest = text.get(self.offset..).unwrap_or_default();
        let mut shown: String = rest.chars().take(SHOWN).collect();
        if shown.len() < rest.len() {
            shown.push('…');
        }
        let place = match shown.is_empty() {
            true => "at its end".to_owned(),
            false => format!("at column {}, `{shown}`", self.column(text)),
        };
        format!("{}, {place}", self.message)
    }
}

/// Why a statement could not be applied to an item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Failure(Cow<'static, str>);

impl Failure {
    pub(crate) fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self(message.into())
    }

    /// The same with what was tried in front of it.
    pub(crate) fn within(self, what: impl fmt::Display) -> Self {
        Self(format!("{what}: {self}").into())
    }
}

/// The name that is most like `given`, if one is so like it that it can be meant.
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
    fn the_nearest_name_is_found() {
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
        let error = Error::new(text.find("wher").unwrap(), "unexpected text");
        assert_eq!(error.column(text), 16);
        assert_eq!(error.explain(text), "unexpected text, at column 16, `wher`");
    }
}
