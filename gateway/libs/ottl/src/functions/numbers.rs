//! Numeric functions and number parsing.

use super::{FunctionInputs, OttlFunction, ParameterKind, converter, required};
use crate::{EvalError, Value};

pub(super) const TABLE: &[OttlFunction] = &[
    converter(
        "Log",
        &[required("target", ParameterKind::DoubleLike)],
        |inputs| match inputs.double_like(0)? {
            Some(number) if number > 0.0 => Ok(number.ln().into()),
            Some(number) => Err(EvalError::new(format!(
                "invalid input: expected number greater than zero but got {number}"
            ))),
            None => Err(EvalError::new("invalid input: <nil>")),
        },
    ),
    converter(
        "IsValidLuhn",
        &[required("target", ParameterKind::TextLike)],
        |inputs| {
            let text = inputs.text_like(0)?;
            let text = text.ok_or_else(|| EvalError::new("invalid input: <nil>"))?;
            is_luhn(&text).map(Value::Bool)
        },
    ),
    converter(
        "ParseInt",
        &[
            required("target", ParameterKind::Text),
            required("base", ParameterKind::Int),
        ],
        parse_int,
    ),
];

/// Validates a Luhn check digit.
fn is_luhn(text: &str) -> Result<bool, EvalError> {
    let digits = text
        .chars()
        .filter(|character| *character != ' ')
        .map(|character| {
            let digit = character.to_digit(10);
            digit.ok_or_else(|| EvalError::new(format!("{character:?} is not a digit")))
        });
    let digits: Vec<u32> = digits.collect::<Result<_, _>>()?;
    let doubled = |digit: u32| digit * 2 / 10 + digit * 2 % 10;
    let sum: u32 = digits
        .iter()
        .rev()
        .enumerate()
        .map(|(index, digit)| {
            if index % 2 == 1 {
                doubled(*digit)
            } else {
                *digit
            }
        })
        .sum();
    Ok(!digits.is_empty() && sum.is_multiple_of(10))
}

/// Parses an integer in a base up to 36. With base 0, the prefix determines the base.
fn parse_int(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let text = inputs.text(0)?;
    if text.is_empty() {
        return Err(EvalError::new(
            "invalid target value for ParseInt function, target cannot be empty",
        ));
    }
    let base = inputs.int(1)?;
    if base < 0 {
        return Err(EvalError::new(format!(
            "invalid base value: {base} for ParseInt function, base cannot be negative"
        )));
    }

    let invalid = |error: &str| EvalError::new(format!("parsing {text:?}: {error}"));
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(&text)),
    };
    let lower = digits.to_ascii_lowercase();
    let (base, digits) = match base {
        0 => match lower.as_bytes() {
            [b'0', b'x', ..] => (16, lower[2..].replace('_', "")),
            [b'0', b'b', ..] => (2, lower[2..].replace('_', "")),
            [b'0', b'o', ..] => (8, lower[2..].replace('_', "")),
            [b'0', _, ..] => (8, lower[1..].replace('_', "")),
            _ => (10, lower.replace('_', "")),
        },
        2..=36 => (base as u32, lower),
        _ => return Err(invalid(&format!("invalid base {base}"))),
    };

    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(base)) {
        return Err(invalid("invalid syntax"));
    }
    let number = i64::from_str_radix(&format!("{sign}{digits}"), base);
    number
        .map(Value::Int)
        .map_err(|_| invalid("value out of range"))
}
