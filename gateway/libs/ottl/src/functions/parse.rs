//! Parsers for structured strings, and the corresponding formatters.

mod csv;
mod severity;
mod url;
mod user_agent;

use std::borrow::Cow;

pub use csv::split as csv_fields;

use super::{
    FunctionInputs, OttlFunction, ParameterKind, converter, literal_text, optional, required,
};
use crate::error::CheckError;
use crate::value::{MapBuilder, OrderedMap};
use crate::{EvalError, Value};

const DELIMITERS: [super::FunctionParameter; 2] = [
    optional("delimiter", ParameterKind::WrittenText),
    optional("pair_delimiter", ParameterKind::WrittenText),
];

pub(super) const TABLE: &[OttlFunction] = &[
    converter(
        "ParseJSON",
        &[
            required("target", ParameterKind::Text),
            optional("parse_ints", ParameterKind::WrittenBool),
        ],
        parse_json,
    ),
    converter(
        "ParseCSV",
        &[
            required("target", ParameterKind::Text),
            required("header", ParameterKind::Text),
            optional("delimiter", ParameterKind::WrittenText),
            optional("header_delimiter", ParameterKind::WrittenText),
            optional("mode", ParameterKind::WrittenText),
        ],
        csv::parse,
    )
    .checked(csv::CHECK),
    converter(
        "ParseKeyValue",
        &[
            required("target", ParameterKind::Text),
            DELIMITERS[0],
            DELIMITERS[1],
        ],
        parse_key_value,
    )
    .checked(CHECK_DELIMITERS),
    converter(
        "ToKeyValueString",
        &[
            required("target", ParameterKind::Map),
            DELIMITERS[0],
            DELIMITERS[1],
            optional("sort_output", ParameterKind::WrittenBool),
        ],
        to_key_value,
    )
    .checked(CHECK_DELIMITERS),
    converter(
        "ParseSeverity",
        &[
            required("target", ParameterKind::Any),
            required("mapping", ParameterKind::Map),
        ],
        severity::parse,
    )
    .checked(severity::CHECK),
    converter("URL", &[required("uri", ParameterKind::Text)], url::parse),
    converter(
        "UserAgent",
        &[required("user_agent", ParameterKind::Text)],
        user_agent::parse,
    ),
];

fn parse_json(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let text = inputs.text(0)?;
    let parse_ints = inputs.bool_or(1, false)?;
    inputs
        .memory()
        .charge(protos::json_tree_size(text.as_bytes()))?;

    let parsed = match text {
        Cow::Borrowed(text) => Value::from_json(text, parse_ints),
        Cow::Owned(text) => Value::from_json(&text, parse_ints).map(Value::into_owned),
    };
    let kind = match parsed.map_err(|error| EvalError::new(format!("invalid JSON: {error}")))? {
        value @ (Value::List(_) | Value::Map(_)) => return Ok(value),
        Value::Int(_) => "float64",
        scalar => scalar.type_name(),
    };
    Err(EvalError::new(format!(
        "could not convert parsed value of type {kind} to JSON object"
    )))
}

const CHECK_DELIMITERS: super::Check = |arguments, _| {
    let delimiter = literal_text(arguments, 1).unwrap_or("=");
    let pair = literal_text(arguments, 2).unwrap_or(" ");
    match (delimiter, pair) {
        ("", _) => Err(CheckError::invalid(
            "delimiter cannot be set to an empty string",
        )),
        (_, "") => Err(CheckError::invalid(
            "pair delimiter cannot be set to an empty string",
        )),
        (one, other) if one == other => Err(CheckError::invalid(format!(
            "pair delimiter {other:?} cannot be equal to delimiter {one:?}"
        ))),
        _ => Ok(()),
    }
};

fn parse_key_value(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let text = inputs.text(0)?;
    if text.is_empty() {
        return Err(EvalError::new("cannot parse from empty target"));
    }
    let delimiter = inputs.text_or(1, "=")?;
    let pair = inputs.text_or(2, " ")?;
    inputs.memory().charge_split(&text, &[&*pair])?;
    let pairs = split_pairs(&text, &pair).ok_or_else(|| {
        EvalError::new(format!(
            "splitting source {text:?} into pairs failed: never reached the end of a quoted value"
        ))
    })?;
    let mut map = MapBuilder::default();
    for pair in pairs {
        let Some((key, value)) = pair.split_once(&*delimiter) else {
            return Err(EvalError::new(format!(
                "failed to split pairs into key-values: cannot split {pair:?} into 2 items, got 1 item(s)"
            )));
        };
        map.set(key.trim().to_owned(), value.trim().to_owned().into());
    }
    Ok(map.into())
}

/// Splits at delimiters outside quotes. Returns `None` if a quote is not closed.
#[must_use]
pub fn split_pairs(text: &str, delimiter: &str) -> Option<Vec<String>> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut quote = None;
    let mut is_escaped = false;
    let mut rest = text;

    while let Some(character) = rest.chars().next() {
        if quote.is_none()
            && let Some(behind) = rest.strip_prefix(delimiter)
        {
            rest = behind;
            if !part.is_empty() {
                parts.push(std::mem::take(&mut part));
            }
            continue;
        }
        rest = &rest[character.len_utf8()..];
        if is_escaped {
            is_escaped = false;
        } else if quote.is_none() && matches!(character, '"' | '\'') {
            quote = Some(character);
            continue;
        } else if quote == Some(character) {
            quote = None;
            continue;
        } else {
            is_escaped = character == '\\';
        }
        part.push(character);
    }

    if !part.is_empty() {
        parts.push(part);
    }
    quote.is_none().then_some(parts)
}

fn to_key_value(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let OrderedMap(mut entries) = inputs.map(0)?;
    let delimiter = inputs.text_or(1, "=")?;
    let pair = inputs.text_or(2, " ")?;
    if inputs.bool_or(3, false)? {
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    }
    let quoted = |text: &str| {
        let text = text.replace('"', "\\\"");
        if text.contains(&*pair) || text.contains(&*delimiter) {
            format!("\"{text}\"")
        } else {
            text
        }
    };
    let pairs = entries.iter().map(|(key, value)| {
        let value = value.stringify()?;
        Ok(format!("{}{delimiter}{}", quoted(key), quoted(&value)))
    });
    Ok(pairs
        .collect::<Result<Vec<String>, EvalError>>()?
        .join(&pair)
        .into())
}
