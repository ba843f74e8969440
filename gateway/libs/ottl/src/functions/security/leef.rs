//! IBM's Log Event Extended Format: `LEEF:2.0|vendor|product|version|event|delimiter|key=value`.

use crate::Value;
use crate::error::EvalError;
use crate::value::OrderedMap;

/// The header fields after the version.
const FIELDS: [&str; 4] = [
    "leef.vendor",
    "leef.product.name",
    "leef.product.version",
    "leef.event.id",
];

pub(super) fn parse(text: &str) -> Result<Value<'static>, EvalError> {
    if text.is_empty() {
        return Err("cannot parse empty LEEF message".into());
    }
    let (_, message) = text
        .split_once("LEEF:")
        .ok_or("invalid LEEF message: 'LEEF:' not found")?;
    let (version, mut rest) = message
        .split_once('|')
        .ok_or("invalid LEEF message: missing pipe delimiter in header")?;
    if !matches!(version, "1.0" | "2.0") {
        return Err(format!("unsupported LEEF version: {version} (supported: 1.0, 2.0)").into());
    }

    let mut result = OrderedMap::default();
    result.set("leef.version", version.to_owned().into());
    for (index, name) in FIELDS.iter().enumerate() {
        let (value, behind) = match rest.split_once('|') {
            Some(parts) => parts,
            None if index == FIELDS.len() - 1 => (rest, ""),
            None => {
                return Err(format!(
                    "invalid LEEF {version} header: expected at least 4 fields (vendor, product, version, eventID), got {}",
                    index + 1
                ).into());
            }
        };
        result.set(*name, value.to_owned().into());
        rest = behind;
    }

    let mut delimiter = '\t';
    if version == "2.0" {
        let (given, behind) = rest.split_once('|').unwrap_or((rest, ""));
        // The delimiter field is optional.
        if !given.contains('=') {
            delimiter = read_delimiter(given)?;
            rest = behind;
        }
    }

    let pairs = rest
        .split(delimiter)
        .filter_map(|pair| pair.split_once('='));
    let pairs = pairs.filter(|(key, _)| !key.is_empty());
    let attributes = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
    result.set("leef.attributes", OrderedMap::from_iter(attributes).into());
    Ok(result.into())
}

fn read_delimiter(given: &str) -> Result<char, EvalError> {
    let invalid = |reason: &str| format!("invalid LEEF 2.0 delimiter: {reason}, got {given:?}");
    let digits = given
        .strip_prefix("0x")
        .or_else(|| given.strip_prefix("0X"));
    if let Some(digits) = digits {
        return match crate::lexer::unhex(digits.as_bytes()).as_deref() {
            Some([byte]) => Ok(char::from(*byte)),
            _ => Err(invalid("hex delimiter must decode to a single byte").into()),
        };
    }
    let mut characters = given.chars();
    match (characters.next(), characters.next()) {
        (None, _) => Ok('\t'),
        (Some(character), None) => Ok(character),
        _ => Err(invalid("it must be a single character or a 0x-prefixed hex value").into()),
    }
}
