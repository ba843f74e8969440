//! The formats with quoted values. Unlike general parsers, both agents give an empty value another
//! type if it has no quotes.

use crate::{Value, value::OrderedMap};

/// Reads the first row like Ruby's `CSV`, in which an empty column is null. Returns at most `count`
/// columns, or `None` if a quote is misplaced.
pub(super) fn split_csv(
    mut rest: &str,
    delimiter: &str,
    count: usize,
) -> Option<Vec<Value<'static>>> {
    if rest.is_empty() || delimiter.is_empty() {
        return None;
    }

    let mut columns = Vec::new();
    loop {
        let (column, after) = read_column(rest, delimiter)?;
        if columns.len() < count {
            columns.push(column);
        }
        if after.is_empty() || after.starts_with(['\r', '\n']) {
            return Some(columns);
        }
        rest = after.strip_prefix(delimiter)?;
    }
}

fn read_column<'t>(text: &'t str, delimiter: &str) -> Option<(Value<'static>, &'t str)> {
    if !text.starts_with('"') {
        let column = text
            .split(delimiter)
            .next()?
            .split(['"', '\r', '\n'])
            .next()?;
        let value = if column.is_empty() {
            Value::Nil
        } else {
            column.to_owned().into()
        };
        return Some((value, &text[column.len()..]));
    }

    // An escaped quote ends one quoted part and starts the next.
    let mut rest = text;
    while let Some(part) = rest.strip_prefix('"') {
        rest = part.split_once('"')?.1;
    }
    let content = &text[1..text.len() - rest.len() - 1];
    Some((content.replace("\"\"", "\"").into(), rest))
}

/// Reads the first line like Fluent Bit, in which a key without a value is true. A parser with
/// `types` instead keeps all values as they are written, which `is_raw` selects.
pub(super) fn split_logfmt(mut rest: &str, is_raw: bool) -> OrderedMap<'static> {
    let mut record = OrderedMap::default();
    loop {
        let (key, after_key) = split_word(rest.trim_start_matches(is_separator));
        if key.is_empty() {
            return record;
        }

        let quoted = after_key.strip_prefix("=\"").map(split_quoted);
        let (text, after_value) = quoted
            .or_else(|| after_key.strip_prefix('=').map(split_word))
            .unwrap_or(("", after_key));
        let value: Value<'static> = match quoted {
            Some(_) if !is_raw && text.contains('\\') => unescape_string(text).into(),
            None if !is_raw && text.is_empty() => Value::Bool(true),
            _ => text.to_owned().into(),
        };
        record.set(key.to_owned(), value);

        if after_value.starts_with(['\r', '\n']) {
            return record;
        }
        rest = after_value;
    }
}

fn is_separator(character: char) -> bool {
    character <= ' ' || matches!(character, '=' | '"')
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(is_separator).unwrap_or(text.len()))
}

/// Splits at the closing quote, which may be missing.
fn split_quoted(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let is_closing = |character: char| {
        let closes = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        closes
    };
    text.split_once(is_closing).unwrap_or((text, ""))
}

/// Text with an escape sequence that JSON lacks stays unchanged.
fn unescape_string(text: &str) -> String {
    serde_json::from_str(&format!("\"{text}\"")).unwrap_or_else(|_| text.to_owned())
}
