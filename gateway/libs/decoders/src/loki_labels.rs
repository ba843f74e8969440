//! The syntax of Loki's stream labels and selectors: `{job="a", pod="b"}`.

use std::{collections::BTreeMap, fmt::Write};

use gocompat::quoted::{QuoteError, unquote_prefix};

/// A string that is not a valid label set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid labels {text:?} at byte {offset}: {reason}")]
pub struct LabelsError {
    /// The start of the string.
    text: String,
    offset: usize,
    #[source]
    reason: LabelSyntaxError,
}

/// A syntax error in labels or in a selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelSyntaxError {
    /// A token is missing.
    #[error("expected {0}")]
    Expected(&'static str),
    /// A quoted name or value is invalid.
    #[error(transparent)]
    Quoted(#[from] QuoteError),
    /// A label name appears twice.
    #[error("duplicate label {0:?}")]
    DuplicateLabel(String),
    /// The input continues after the labels.
    #[error("unexpected text after the closing brace")]
    TrailingText,
}

/// Appends `text` in double quotes with Go's escapes.
pub fn quote(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            // Writing to a `String` cannot fail.
            control if control.is_ascii_control() => {
                let _ = write!(out, "\\x{:02x}", u32::from(control));
            }
            other => out.push(other),
        }
    }
    out.push('"');
}

/// Parses labels. A name before the braces becomes the `__name__` label, as in a query.
///
/// # Errors
/// Fails with the reason and byte offset of a syntax error.
pub fn parse_labels(text: &str) -> Result<BTreeMap<String, String>, LabelsError> {
    let mut reader = LabelTokenizer { text, at: 0 };
    reader.labels().map_err(|reason| LabelsError {
        text: text.chars().take(SHOWN_MAX).collect(),
        offset: reader.at,
        reason,
    })
}

/// Maximum number of input characters quoted in an error.
const SHOWN_MAX: usize = 200;

/// A tokenizer for LogQL labels and selectors.
pub struct LabelTokenizer<'t> {
    text: &'t str,
    at: usize,
}

impl<'t> LabelTokenizer<'t> {
    /// Starts at the beginning of `text`.
    pub fn new(text: &'t str) -> Self {
        Self { text, at: 0 }
    }

    /// The current byte offset.
    pub fn at(&self) -> usize {
        self.at
    }

    fn labels(&mut self) -> Result<BTreeMap<String, String>, LabelSyntaxError> {
        let mut labels = BTreeMap::new();
        if let Some(name) = self.name() {
            labels.insert("__name__".to_owned(), name.to_owned());
            if self.is_done() {
                return Ok(labels);
            }
        }

        self.expect("{")?;
        while !self.consume("}") {
            let name = match self.quoted()? {
                Some(name) => name,
                None => self
                    .name()
                    .ok_or(LabelSyntaxError::Expected("a label name or }"))?
                    .to_owned(),
            };
            self.expect("=")?;
            let value = self
                .quoted()?
                .ok_or(LabelSyntaxError::Expected("a quoted value"))?;

            if labels.contains_key(&name) {
                return Err(LabelSyntaxError::DuplicateLabel(name));
            }
            // An empty value means that the label is absent.
            if !value.is_empty() {
                labels.insert(name, value);
            }
            if !self.consume(",") {
                self.expect("}")?;
                break;
            }
        }

        if self.is_done() {
            Ok(labels)
        } else {
            Err(LabelSyntaxError::TrailingText)
        }
    }

    /// Skips whitespace and returns the remaining input.
    pub fn rest(&mut self) -> &'t str {
        let rest = &self.text[self.at..];
        let trimmed = rest.trim_start();
        self.at += rest.len() - trimmed.len();
        trimmed
    }

    /// Whether the input is exhausted.
    pub fn is_done(&mut self) -> bool {
        self.rest().is_empty()
    }

    /// Consumes the token if it is next.
    pub fn consume(&mut self, sign: &str) -> bool {
        let is_next = self.rest().starts_with(sign);
        if is_next {
            self.at += sign.len();
        }
        is_next
    }

    /// Consumes the token.
    ///
    /// # Errors
    /// Fails if something else is next.
    pub fn expect(&mut self, sign: &'static str) -> Result<(), LabelSyntaxError> {
        if self.consume(sign) {
            Ok(())
        } else {
            Err(LabelSyntaxError::Expected(sign))
        }
    }

    /// Consumes an identifier, if one is next.
    pub fn name(&mut self) -> Option<&'t str> {
        let rest = self.rest();
        let is_first = |byte: u8| byte.is_ascii_alphabetic() || matches!(byte, b'_' | b':');
        if !rest.bytes().next().is_some_and(is_first) {
            return None;
        }
        let is_part = |byte: &u8| is_first(*byte) || byte.is_ascii_digit();
        let length = rest.bytes().take_while(is_part).count();
        self.at += length;
        Some(&rest[..length])
    }

    /// Consumes a quoted string, if one is next. Double and single quotes support escapes;
    /// backticks do not.
    ///
    /// # Errors
    /// Fails on an unterminated string or an invalid escape.
    pub fn quoted(&mut self) -> Result<Option<String>, LabelSyntaxError> {
        let rest = self.rest();
        let Some((text, length)) = unquote_prefix(rest)? else {
            return Ok(None);
        };
        self.at += length;
        Ok(Some(text))
    }
}
