//! Parses `name{label="value", ...}` in both text formats.
//!
//! One function validates a series, finds its end and optionally reports its labels. Labels are
//! only collected for series that are not yet cached.

use std::borrow::Cow;
use std::str;

use super::error::{LineError, Problem};

/// The text format variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextDialect {
    /// Format 0.0.4: allows whitespace between tokens, missing commas and newlines in quotes.
    Text,
    /// OpenMetrics: strict grammar.
    OpenMetrics,
}

/// Receives the parsed name and labels as valid UTF-8, still escaped.
pub(super) trait SeriesSink {
    fn name(&mut self, name: &[u8]);
    fn label(&mut self, name: &[u8], value: &[u8]);
}

/// Discards everything.
impl SeriesSink for () {
    #[inline(always)]
    fn name(&mut self, _: &[u8]) {}

    #[inline(always)]
    fn label(&mut self, _: &[u8], _: &[u8]) {}
}

/// Parses the series at `start` and returns its end.
#[inline]
pub(super) fn walk_series<S: SeriesSink>(
    line: &[u8],
    start: usize,
    dialect: TextDialect,
    sink: &mut S,
) -> Result<usize, LineError> {
    let end = metric_name_end(line, start);
    let named = end > start;
    if named {
        sink.name(&line[start..end]);
    }
    // Labels usually follow the name directly.
    let brace = if line.get(end) == Some(&b'{') {
        end
    } else {
        skip_whitespace(line, end, dialect)
    };
    match (line.get(brace), named) {
        (Some(b'{'), _) => walk_labels(line, brace + 1, dialect, named, sink),
        (_, true) => Ok(end),
        (_, false) => Err(LineError::new(start, Problem::MetricName)),
    }
}

/// Parses an exemplar's labels after the opening brace.
pub(super) fn walk_exemplar<S: SeriesSink>(
    line: &[u8],
    start: usize,
    sink: &mut S,
) -> Result<usize, LineError> {
    let dialect = TextDialect::OpenMetrics;
    let mut at = start;
    loop {
        if line.get(at) == Some(&b'}') {
            return Ok(at + 1);
        }
        let (name, end) = label_name(line, at)?;
        at = label_value(line, end, dialect, name, sink)?;
        at = next_label(line, at, dialect)?;
    }
}

/// Parses from after `{` to after `}`. One entry may be a quoted metric name.
fn walk_labels<S: SeriesSink>(
    line: &[u8],
    start: usize,
    dialect: TextDialect,
    mut named: bool,
    sink: &mut S,
) -> Result<usize, LineError> {
    let mut at = skip_whitespace(line, start, dialect);
    loop {
        if line.get(at) == Some(&b'}') {
            return if named {
                Ok(at + 1)
            } else {
                Err(LineError::new(at, Problem::MetricName))
            };
        }

        let (name, end) = label_name(line, at)?;
        let next = skip_whitespace(line, end, dialect);
        if line.get(at) == Some(&b'"') && matches!(line.get(next), Some(b',' | b'}')) {
            if named {
                return Err(LineError::new(at, Problem::TwoNames));
            }
            named = true;
            sink.name(name);
            let comma = usize::from(line.get(next) == Some(&b','));
            at = skip_whitespace(line, next + comma, dialect);
            continue;
        }

        at = label_value(line, next, dialect, name, sink)?;
        at = next_label(line, at, dialect)?;
    }
}

/// Returns the quoted or bare label name at `at`, and its end.
#[inline]
fn label_name(line: &[u8], at: usize) -> Result<(&[u8], usize), LineError> {
    if line.get(at) == Some(&b'"') {
        let (name, end) = read_quoted(line, at)?;
        return if name.is_empty() {
            Err(LineError::new(at, Problem::EmptyName))
        } else {
            Ok((name, end))
        };
    }
    let end = label_name_end(line, at);
    if end == at {
        return Err(LineError::new(at, Problem::LabelName));
    }
    Ok((&line[at..end], end))
}

/// Parses `="value"` at `at` and returns its end.
#[inline]
fn label_value<S: SeriesSink>(
    line: &[u8],
    at: usize,
    dialect: TextDialect,
    name: &[u8],
    sink: &mut S,
) -> Result<usize, LineError> {
    if line.get(at) != Some(&b'=') {
        return Err(LineError::new(at, Problem::Equal));
    }
    let quote = skip_whitespace(line, at + 1, dialect);
    if line.get(quote) != Some(&b'"') {
        return Err(LineError::new(quote, Problem::LabelValue));
    }
    let (value, end) = read_quoted(line, quote)?;
    sink.label(name, value);
    Ok(end)
}

/// Returns the start of the next label or the closing brace.
#[inline]
fn next_label(line: &[u8], at: usize, dialect: TextDialect) -> Result<usize, LineError> {
    let at = skip_whitespace(line, at, dialect);
    match (line.get(at), dialect) {
        (Some(b','), _) => Ok(skip_whitespace(line, at + 1, dialect)),
        (Some(b'}'), _) | (_, TextDialect::Text) => Ok(at),
        _ => Err(LineError::new(at, Problem::CommaOrBrace)),
    }
}

/// Returns the content of the quoted string at `at`, and its end.
#[inline]
pub(super) fn read_quoted(line: &[u8], at: usize) -> Result<(&[u8], usize), LineError> {
    let mut bits = 0;
    let mut end = at + 1;
    loop {
        match line.get(end) {
            None => return Err(LineError::new(at, Problem::Quote)),
            Some(b'"') => break,
            Some(b'\\') => {
                bits |= line.get(end + 1).copied().unwrap_or_default();
                end += 2;
            }
            Some(byte) => {
                bits |= byte;
                end += 1;
            }
        }
    }
    let content = &line[at + 1..end];
    if bits >= 0x80
        && let Err(error) = str::from_utf8(content)
    {
        return Err(LineError::new(at + 1 + error.valid_up_to(), Problem::Utf8));
    }
    Ok((content, end + 1))
}

/// Converts bytes that were already validated as UTF-8.
pub(super) fn utf8(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

/// Returns the end of the name at `at`, matching `[a-zA-Z_:][a-zA-Z0-9_:]*`.
#[inline]
pub(super) fn metric_name_end(line: &[u8], at: usize) -> usize {
    name_end(line, at, METRIC)
}

#[inline]
fn label_name_end(line: &[u8], at: usize) -> usize {
    name_end(line, at, LABEL)
}

#[inline(always)]
fn name_end(line: &[u8], at: usize, class: u8) -> usize {
    let Some(rest) = line.get(at..) else {
        return at;
    };
    if rest
        .first()
        .is_none_or(|byte| CLASSES[usize::from(*byte)] & class & FIRST == 0)
    {
        return at;
    }
    let len = rest
        .iter()
        .position(|byte| CLASSES[usize::from(*byte)] & class & LATER == 0);
    at + len.unwrap_or(rest.len())
}

/// Character class bits: metric or label name, first or later position.
const METRIC: u8 = 0b0011;
const LABEL: u8 = 0b1100;
const FIRST: u8 = 0b0101;
const LATER: u8 = 0b1010;

/// The character class of each byte.
static CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0;
    while byte < 128 {
        let character = byte as u8;
        classes[byte] = match character {
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => METRIC | LABEL,
            b'0'..=b'9' => (METRIC | LABEL) & LATER,
            b':' => METRIC,
            _ => 0,
        };
        byte += 1;
    }
    classes
};

/// Skips whitespace, which only format 0.0.4 allows between tokens.
#[inline(always)]
pub(super) fn skip_whitespace(line: &[u8], mut at: usize, dialect: TextDialect) -> usize {
    if dialect == TextDialect::Text {
        while matches!(line.get(at), Some(b' ' | b'\t')) {
            at += 1;
        }
    }
    at
}

/// Unescapes `\\`, `\n` and, if `quotes` is set, `\"`. Other backslashes are literal.
pub(super) fn unescape(text: &str, quotes: bool) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        plain.push_str(&rest[..at]);
        let escaped = rest.as_bytes().get(at + 1);
        let character = match escaped {
            Some(b'\\') => Some('\\'),
            Some(b'n') => Some('\n'),
            Some(b'"') if quotes => Some('"'),
            _ => None,
        };
        plain.push(character.unwrap_or('\\'));
        rest = &rest[at + 1 + usize::from(character.is_some())..];
    }
    plain.push_str(rest);
    Cow::Owned(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_once() {
        let table = [
            ("plain", "plain"),
            (r#"a\"b"#, "a\"b"),
            (r"a\\nb", r"a\nb"),
            (r"a\nb", "a\nb"),
            (r"a\tb\", r"a\tb\"),
            (r"\é", r"\é"),
        ];
        for (text, expected) in table {
            assert_eq!(unescape(text, true), expected);
        }
        assert_eq!(unescape(r#"a\"b\\"#, false), r#"a\"b\"#);
    }
}
