//! ArcSight's Common Event Format: `CEF:0|vendor|product|version|class|name|severity|key=value key=value`.

use crate::Value;
use crate::error::EvalError;
use crate::value::{MapBuilder, OrderedMap};

/// The header fields after the version.
const FIELDS: [&str; 6] = [
    "cef.device_vendor",
    "cef.device_product",
    "cef.device_version",
    "cef.device_event_class_id",
    "cef.name",
    "cef.severity",
];

pub(super) fn parse(text: &str) -> Result<Value<'static>, EvalError> {
    if text.is_empty() {
        return Err("cannot parse empty CEF message".into());
    }
    let (_, message) = text
        .split_once("CEF:")
        .ok_or("invalid CEF message: 'CEF:' not found")?;
    let mut result = OrderedMap::default();
    let (version, mut rest) = split_field(message);
    if version.is_empty() {
        return Err("invalid CEF message: missing version".into());
    }
    result.set("cef.version", version.into());
    for (found, name) in (1..).zip(FIELDS) {
        let Some(behind) = rest else {
            return Err(format!(
                "invalid CEF header: expected at least 7 pipe-delimited fields, got {found}"
            )
            .into());
        };
        let (value, behind) = split_field(behind);
        result.set(name, value.into());
        rest = behind;
    }
    result.set(
        "cef.extensions",
        parse_extensions(rest.unwrap_or_default()).into(),
    );
    Ok(result.into())
}

/// Splits at the next unescaped pipe.
fn split_field(text: &str) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut characters = text.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '|' => return (value, Some(&text[at + 1..])),
            '\\' => {
                let escaped = characters.next_if(|(_, next)| matches!(next, '|' | '\\'));
                value.push(escaped.map_or('\\', |(_, character)| character));
            }
            character => value.push(character),
        }
    }
    (value, None)
}

/// Parses the extension pairs. Values may contain spaces, so a value ends where the next key
/// begins.
fn parse_extensions(text: &str) -> OrderedMap<'static> {
    let is_key = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let key_at = |at: usize| {
        let length = text[at..].bytes().take_while(|byte| is_key(*byte)).count();
        let is_followed = text[at + length..].starts_with('=');
        (length > 0 && is_followed).then(|| &text[at..at + length])
    };
    let starts = text.match_indices(' ').map(|(at, _)| at + 1);
    let keys = std::iter::once(0).chain(starts);
    let keys: Vec<(usize, &str)> = keys.filter_map(|at| Some((at, key_at(at)?))).collect();
    let mut result = MapBuilder::default();
    for (index, (at, key)) in keys.iter().enumerate() {
        let end = keys.get(index + 1).map_or(text.len(), |(next, _)| *next);
        let value = text[at + key.len() + 1..end].trim_end_matches(' ');
        result.set((*key).to_owned(), unescape_value(value).into());
    }
    result.finish()
}

fn unescape_value(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let meant = match (character, characters.peek()) {
            ('\\', Some('\\')) => '\\',
            ('\\', Some('=')) => '=',
            ('\\', Some('n')) => '\n',
            ('\\', Some('r')) => '\r',
            _ => {
                out.push(character);
                continue;
            }
        };
        characters.next();
        out.push(meant);
    }
    out
}
