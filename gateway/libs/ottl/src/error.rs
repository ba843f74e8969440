//! Compile-time and run-time errors.

use std::borrow::Cow;
use std::error::Error;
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
        let mut excerpt: String = rest.chars().take(SHOWN).collect();
        if excerpt.len() < rest.len() {
            excerpt.push('…');
        }
        let location = if excerpt.is_empty() {
            "at the end of the input".to_owned()
        } else {
            format!("at column {}, `{excerpt}`", self.column(text))
        };
        format!("{}, {location}", self.message)
    }
}

/// The arguments of a function call have the right types but invalid values.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckError {
    /// The arguments violate a constraint that is specific to the function.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
    /// A literal would fail on every item.
    #[error(transparent)]
    Literal(EvalError),
    #[error("failed to load location {0}: unknown time zone {0}")]
    UnknownZone(String),
    #[error(transparent)]
    TimeFormat(#[from] TimeFormatError),
    #[error(transparent)]
    Locale(#[from] LocaleError),
    #[error(transparent)]
    XPath(#[from] XPathError),
}

impl CheckError {
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(message.into())
    }
}

/// A language tag is unknown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unsupported locale '{0}', value must be a supported BCP 47 language tag")]
pub(crate) struct LocaleError(pub(crate) String);

/// An XPath expression is invalid or unsupported.
#[derive(Debug, thiserror::Error)]
#[error("invalid xpath {path:?} at character {position}")]
pub(crate) struct XPathError {
    pub(crate) path: String,
    /// The 1-based position of the error.
    pub(crate) position: usize,
}

/// A CSV record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CsvError {
    /// The input has no record.
    #[error("no csv lines found")]
    Empty,
    /// A quoted field is not closed, or contains an unescaped quote.
    #[error("read csv line: extraneous or missing \" in quoted-field")]
    UnbalancedQuote,
    /// An unquoted field contains a quote.
    #[error("read csv line: bare \" in non-quoted-field")]
    BareQuote,
}

/// A statement or condition failed on an item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EvalError(Cow<'static, str>);

impl EvalError {
    /// The result of `report_unparsed`, which is reported in every error mode.
    pub const UNPARSED: Self = Self(Cow::Borrowed(
        "a record does not match the parser or its time format, and is forwarded anyway",
    ));

    pub(crate) fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self(message.into())
    }

    /// Prefixes the message with context.
    pub(crate) fn within(self, context: impl fmt::Display) -> Self {
        Self(format!("{context}: {self}").into())
    }
}

impl From<String> for EvalError {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}

impl From<&'static str> for EvalError {
    fn from(message: &'static str) -> Self {
        Self::new(message)
    }
}

impl From<CsvError> for EvalError {
    fn from(error: CsvError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<RegexError> for EvalError {
    fn from(error: RegexError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<TimeParseError> for EvalError {
    fn from(error: TimeParseError) -> Self {
        Self::new(error.to_string())
    }
}

/// A regular expression is invalid. Wraps the error of the [`Compile`](crate::Compile) function.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct RegexError(Box<dyn Error + Send + Sync>);

impl RegexError {
    /// Wraps the error of a regular expression compiler.
    pub fn new(source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(source.into())
    }
}

/// A strptime format is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeFormatError {
    /// The format contains a digit.
    #[error("format string should not contain decimals")]
    Digit,
    /// A fractional seconds directive does not follow a decimal separator.
    #[error("invalid fractional seconds directive: '%{0}'. must be preceded with '.' or ','")]
    MisplacedFraction(char),
    /// A directive is not supported.
    #[error("unsupported directive %{directive} in {format:?}")]
    UnsupportedDirective {
        /// The character after the `%`.
        directive: char,
        /// The whole format.
        format: String,
    },
}

/// A string is not a time in the expected format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeParseError {
    /// The string does not match the format, or is not a valid time.
    #[error("parsing time {0:?}: it does not match the format")]
    Mismatch(String),
    /// The string continues after the end of the format.
    #[error("parsing time {text:?}: extra text: {extra:?}")]
    ExtraText {
        /// The whole string.
        text: String,
        /// The part after the time.
        extra: String,
    },
    /// The string names an unknown time zone.
    #[error("failed to load location {0}")]
    UnknownZone(String),
}

/// Returns the name most similar to `given`, if it is close enough to be a typo.
pub(crate) fn find_similar<'n>(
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
            assert_eq!(find_similar(given, names), expected, "{given}");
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
