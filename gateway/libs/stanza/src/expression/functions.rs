//! The built-in functions of expressions.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ottl::EvalError;

use super::{
    CompileError,
    collections::{self, PREDICATES, list},
    run::{compare, int, number, text},
    time,
};
use crate::Value;

#[derive(Debug)]
pub(super) struct BuiltinFunction {
    pub(super) name: &'static str,
    /// The minimum and maximum number of arguments.
    pub(super) arguments: (usize, usize),
    pub(super) run: fn(&[Cow<'_, Value>]) -> Result<Value, EvalError>,
}

pub(super) const fn function(
    name: &'static str,
    arguments: (usize, usize),
    run: fn(&[Cow<'_, Value>]) -> Result<Value, EvalError>,
) -> BuiltinFunction {
    BuiltinFunction {
        name,
        arguments,
        run,
    }
}

static FUNCTIONS: &[BuiltinFunction] = &[
    function("abs", (1, 1), |values| match values[0].as_i64() {
        Some(whole) => Ok(whole.wrapping_abs().into()),
        None => Ok(number(&values[0])?.abs().into()),
    }),
    function("bitand", (2, 2), |values| {
        apply_bitwise(values, |a, b| a & b)
    }),
    function("bitnand", (2, 2), |values| {
        apply_bitwise(values, |a, b| a & !b)
    }),
    function("bitnot", (1, 1), |values| Ok((!int(&values[0])?).into())),
    function("bitor", (2, 2), |values| {
        apply_bitwise(values, |a, b| a | b)
    }),
    function("bitshl", (2, 2), |values| {
        apply_shift(values, i64::unbounded_shl)
    }),
    function("bitshr", (2, 2), |values| {
        apply_shift(values, i64::unbounded_shr)
    }),
    function("bitushr", (2, 2), |values| {
        apply_shift(values, |a, b| {
            a.cast_unsigned().unbounded_shr(b).cast_signed()
        })
    }),
    function("bitxor", (2, 2), |values| {
        apply_bitwise(values, |a, b| a ^ b)
    }),
    function("ceil", (1, 1), |values| {
        Ok(number(&values[0])?.ceil().into())
    }),
    function("env", (1, 1), |values| {
        Ok(std::env::var(text(&values[0])?).unwrap_or_default().into())
    }),
    function("first", (1, 1), |values| {
        Ok(list(&values[0])?.first().cloned().unwrap_or_default())
    }),
    function("float", (1, 1), |values| match &*values[0] {
        Value::String(text) => {
            let number: Result<f64, _> = text.parse();
            Ok(number
                .map_err(|_| format!("{text:?} is not a number"))?
                .into())
        }
        value => Ok(number(value)?.into()),
    }),
    function("floor", (1, 1), |values| {
        Ok(number(&values[0])?.floor().into())
    }),
    function("fromBase64", (1, 1), |values| {
        let bytes = STANDARD
            .decode(text(&values[0])?)
            .map_err(|error| format!("invalid base64: {error}"))?;
        Ok(String::from_utf8_lossy(&bytes).into())
    }),
    function("fromJSON", (1, 1), |values| {
        crate::parse_json(text(&values[0])?).map_err(|error| error.to_string().into())
    }),
    function("hasPrefix", (2, 2), |values| {
        Ok(text(&values[0])?.starts_with(text(&values[1])?).into())
    }),
    function("hasSuffix", (2, 2), |values| {
        Ok(text(&values[0])?.ends_with(text(&values[1])?).into())
    }),
    function("indexOf", (2, 2), |values| {
        Ok(index_or_minus_one(
            text(&values[0])?.find(text(&values[1])?),
        ))
    }),
    function("int", (1, 1), |values| match &*values[0] {
        Value::String(text) => {
            let number: Result<i64, _> = text.parse();
            Ok(number
                .map_err(|_| format!("{text:?} is not an integer"))?
                .into())
        }
        value => Ok((number(value)? as i64).into()),
    }),
    function("join", (1, 2), |values| {
        let texts = list(&values[0])?.iter().map(text);
        let between = values.get(1).map_or(Ok(""), |between| text(between))?;
        Ok(texts.collect::<Result<Vec<_>, _>>()?.join(between).into())
    }),
    function("keys", (1, 1), |values| match &*values[0] {
        Value::Object(entries) => Ok(entries.keys().cloned().collect::<Vec<_>>().into()),
        other => Err(format!("expected a map, got {other}").into()),
    }),
    function("last", (1, 1), |values| {
        Ok(list(&values[0])?.last().cloned().unwrap_or_default())
    }),
    function("lastIndexOf", (2, 2), |values| {
        Ok(index_or_minus_one(
            text(&values[0])?.rfind(text(&values[1])?),
        ))
    }),
    function("len", (1, 1), |values| {
        Ok(match &*values[0] {
            Value::Array(values) => values.len(),
            Value::Object(entries) => entries.len(),
            other => text(other)?.chars().count(),
        }
        .into())
    }),
    function("lower", (1, 1), |values| {
        Ok(text(&values[0])?.to_lowercase().into())
    }),
    function("max", (1, 64), |values| find_extreme(values, false)),
    function("min", (1, 64), |values| find_extreme(values, true)),
    function("repeat", (2, 2), |values| {
        let text = text(&values[0])?;
        let count = int(&values[1])?;
        let count = usize::try_from(count).map_err(|_| "the count must not be negative")?;
        if text.len().saturating_mul(count) <= REPEATED_BYTES_MAX {
            Ok(text.repeat(count).into())
        } else {
            Err(format!("the result would exceed {REPEATED_BYTES_MAX} bytes").into())
        }
    }),
    function("replace", (3, 4), |values| {
        let from = text(&values[1])?;
        let to = text(&values[2])?;
        Ok(text(&values[0])?
            .replacen(from, to, parse_limit(values.get(3))?)
            .into())
    }),
    function("round", (1, 1), |values| {
        Ok(number(&values[0])?.round().into())
    }),
    function("split", (2, 3), |values| split_text(values, false)),
    function("splitAfter", (2, 3), |values| split_text(values, true)),
    function("string", (1, 1), |values| Ok(go_string(&values[0]).into())),
    function("toBase64", (1, 1), |values| {
        Ok(STANDARD.encode(text(&values[0])?).into())
    }),
    function("toJSON", (1, 1), |values| {
        // expr indents the output and sorts the keys.
        let mut value = values[0].clone().into_owned();
        time::stringify(&mut value);
        value.sort_all_objects();
        Ok(format!("{value:#}").into())
    }),
    function("trim", (1, 2), |values| {
        trim_text(values, str::trim, |text, characters| {
            text.trim_matches(|character| characters.contains(character))
        })
    }),
    function("trimPrefix", (1, 2), |values| {
        trim_text(values, str::trim_start, |text, prefix| {
            text.strip_prefix(prefix).unwrap_or(text)
        })
    }),
    function("trimSuffix", (1, 2), |values| {
        trim_text(values, str::trim_end, |text, suffix| {
            text.strip_suffix(suffix).unwrap_or(text)
        })
    }),
    function("type", (1, 1), |values| {
        Ok(match &*values[0] {
            Value::Null => "nil",
            Value::Bool(_) => "bool",
            Value::Number(number) if number.is_f64() => "float",
            Value::Number(_) => "int",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "map",
        }
        .into())
    }),
    function("upper", (1, 1), |values| {
        Ok(text(&values[0])?.to_uppercase().into())
    }),
    function("values", (1, 1), |values| match &*values[0] {
        Value::Object(entries) => Ok(entries.values().cloned().collect::<Vec<_>>().into()),
        other => Err(format!("expected a map, got {other}").into()),
    }),
];

/// Maximum length of the result of `repeat`.
const REPEATED_BYTES_MAX: usize = 1 << 20;

/// Looks up a function by name.
///
/// # Errors
/// Fails if there is no such function.
pub(super) fn find(name: &str) -> Result<&'static BuiltinFunction, CompileError> {
    let all = || {
        FUNCTIONS
            .iter()
            .chain(collections::FUNCTIONS)
            .chain(time::FUNCTIONS)
    };
    let found = all().find(|function| function.name == name);
    found.ok_or_else(|| {
        let names = all().map(|function| function.name);
        let names: Vec<&str> = names.chain(PREDICATES.map(|(name, _)| name)).collect();
        CompileError::UnknownFunction {
            name: name.to_owned(),
            known: names.join(", "),
        }
    })
}

/// Formats a value like Go's `%v`.
fn go_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        // Format an integral float without a fraction.
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            Some(double) => double.to_string(),
            None => number.to_string(),
        },
        Value::Array(values) => {
            let values: Vec<_> = values.iter().map(go_string).collect();
            format!("[{}]", values.join(" "))
        }
        Value::Object(entries) => time::display(value).unwrap_or_else(|| {
            let mut keys: Vec<_> = entries.keys().collect();
            keys.sort();
            let pairs = keys
                .into_iter()
                .map(|key| format!("{key}:{}", go_string(&entries[key])));
            format!("map[{}]", pairs.collect::<Vec<_>>().join(" "))
        }),
    }
}

fn apply_bitwise(
    values: &[Cow<'_, Value>],
    apply: fn(i64, i64) -> i64,
) -> Result<Value, EvalError> {
    Ok(apply(int(&values[0])?, int(&values[1])?).into())
}

fn apply_shift(values: &[Cow<'_, Value>], apply: fn(i64, u32) -> i64) -> Result<Value, EvalError> {
    let bits = u32::try_from(int(&values[1])?)
        .map_err(|_| format!("invalid shift count {}", values[1]))?;
    Ok(apply(int(&values[0])?, bits).into())
}

/// An optional count. As in Go, a negative one means no limit.
fn parse_limit(value: Option<&Cow<'_, Value>>) -> Result<usize, EvalError> {
    let count = value.map_or(Ok(-1), |value| int(value))?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Splits like Go's `strings.SplitN` and `strings.SplitAfterN`.
fn split_text(values: &[Cow<'_, Value>], keeps_separator: bool) -> Result<Value, EvalError> {
    let all = text(&values[0])?;
    let separator = text(&values[1])?;
    let limit = parse_limit(values.get(2))?;
    let mut parts = Vec::new();
    if limit == 0 || all.is_empty() && separator.is_empty() {
        return Ok(parts.into());
    }
    // An empty separator matches between characters, but not at either end.
    let matches = all.match_indices(separator).map(|(at, _)| at);
    let matches = matches.filter(|at| !separator.is_empty() || (1..all.len()).contains(at));
    let mut start = 0;
    for at in matches.take(limit - 1) {
        let end = at + separator.len();
        parts.push(&all[start..if keeps_separator { end } else { at }]);
        start = end;
    }
    parts.push(&all[start..]);
    Ok(parts.into())
}

fn index_or_minus_one(found: Option<usize>) -> Value {
    found
        .map_or(-1, |at| i64::try_from(at).unwrap_or(-1))
        .into()
}

fn trim_text(
    values: &[Cow<'_, Value>],
    trim_whitespace: fn(&str) -> &str,
    trim_pattern: for<'t> fn(&'t str, &str) -> &'t str,
) -> Result<Value, EvalError> {
    let all = text(&values[0])?;
    Ok(match values.get(1) {
        None => trim_whitespace(all).into(),
        Some(pattern) => trim_pattern(all, text(pattern)?).into(),
    })
}

/// The minimum or maximum of numbers and arrays of numbers.
fn find_extreme(values: &[Cow<'_, Value>], is_least: bool) -> Result<Value, EvalError> {
    let all = collections::flatten_arrays(values.iter().map(|value| &**value));
    let mut found: Option<&Value> = None;
    for value in all {
        number(value)?;
        let is_better = match found {
            None => true,
            Some(found) => compare(value, found)?.is_lt() == is_least,
        };
        if is_better {
            found = Some(value);
        }
    }
    found.cloned().ok_or_else(|| "the array is empty".into())
}
