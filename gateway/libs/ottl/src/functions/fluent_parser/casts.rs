//! Converts fields for a parser's `types` setting.

use super::FluentAgent;
use crate::{
    EvalError, Value,
    functions::{FunctionInputs, ruby::ValueSyntax},
};

/// Limits the search for the longest prefix that is a number.
const NUMBER_BYTES_MAX: usize = 64;

pub(super) fn cast_field(
    field: &mut Value<'_>,
    kind: &str,
    agent: FluentAgent,
    inputs: FunctionInputs<'_>,
) -> Result<(), EvalError> {
    *field = match (kind, &*field) {
        (_, Value::Nil | Value::Bool(false)) | ("string", Value::Text(_)) => return Ok(()),
        ("string", other) => ValueSyntax::Ruby.format(other, inputs)?.into(),
        ("integer", other) => Value::Int(parse_integer(&other.stringify()?)),
        ("float", other) => Value::Double(parse_float(&other.stringify()?)),
        ("bool", other) => match other.stringify()?.to_lowercase().as_str() {
            word if agent == FluentAgent::Fluentd => {
                Value::Bool(matches!(word, "true" | "yes" | "1"))
            }
            word if word.starts_with("true") => Value::Bool(true),
            word if word.starts_with("false") => Value::Bool(false),
            _ => return Ok(()),
        },
        _ => {
            return Err(EvalError::new(
                "a type must be string, integer, float or bool",
            ));
        }
    };
    Ok(())
}

/// Like Ruby and C, reads a number from the start of a string, and returns zero if there is none.
pub(super) fn parse_integer(text: &str) -> i64 {
    let text = text.trim_start();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let suffix = unsigned.trim_start_matches(|character: char| character.is_ascii_digit());
    text[..text.len() - suffix.len()].parse().unwrap_or(0)
}

fn parse_float(text: &str) -> f64 {
    let text = text.trim_start();
    let length = text
        .bytes()
        .take(NUMBER_BYTES_MAX)
        .take_while(|byte| b"+-.0123456789eE".contains(byte))
        .count();
    (1..=length)
        .rev()
        .find_map(|end| text[..end].parse().ok())
        .unwrap_or(0.0)
}
