//! What expressions can call.

use std::borrow::Cow;

use super::{
    Node,
    run::{Scope, compare, int, number, text, truth},
};
use crate::Value;

/// A function.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) name: &'static str,
    /// The fewest and the most arguments.
    pub(super) arguments: (usize, usize),
    pub(super) run: fn(&[Cow<'_, Value>]) -> Result<Value, String>,
}

const fn function(
    name: &'static str,
    arguments: (usize, usize),
    run: fn(&[Cow<'_, Value>]) -> Result<Value, String>,
) -> Function {
    Function {
        name,
        arguments,
        run,
    }
}

/// Functions that ask something about each element of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Predicate {
    All,
    Any,
    One,
    None,
    Filter,
    Map,
    Count,
    Find,
}

pub(super) const PREDICATES: [(&str, Predicate); 8] = [
    ("all", Predicate::All),
    ("any", Predicate::Any),
    ("one", Predicate::One),
    ("none", Predicate::None),
    ("filter", Predicate::Filter),
    ("map", Predicate::Map),
    ("count", Predicate::Count),
    ("find", Predicate::Find),
];

static FUNCTIONS: &[Function] = &[
    function("abs", (1, 1), |values| match values[0].as_i64() {
        Some(whole) => Ok(whole.wrapping_abs().into()),
        None => Ok(number(&values[0])?.abs().into()),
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
            Ok(number.map_err(|_| format!("{text:?} is no number"))?.into())
        }
        value => Ok(number(value)?.into()),
    }),
    function("floor", (1, 1), |values| {
        Ok(number(&values[0])?.floor().into())
    }),
    function("fromJSON", (1, 1), |values| {
        serde_json::from_str(text(&values[0])?).map_err(|error| error.to_string())
    }),
    function("hasPrefix", (2, 2), |values| {
        Ok(text(&values[0])?.starts_with(text(&values[1])?).into())
    }),
    function("hasSuffix", (2, 2), |values| {
        Ok(text(&values[0])?.ends_with(text(&values[1])?).into())
    }),
    function("indexOf", (2, 2), |values| {
        Ok(place(text(&values[0])?.find(text(&values[1])?)))
    }),
    function("int", (1, 1), |values| match &*values[0] {
        Value::String(text) => {
            let number: Result<i64, _> = text.parse();
            Ok(number
                .map_err(|_| format!("{text:?} is no whole number"))?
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
        other => Err(format!("{other} has no keys")),
    }),
    function("last", (1, 1), |values| {
        Ok(list(&values[0])?.last().cloned().unwrap_or_default())
    }),
    function("lastIndexOf", (2, 2), |values| {
        Ok(place(text(&values[0])?.rfind(text(&values[1])?)))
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
    function("max", (1, 64), |values| extreme(values, false)),
    function("min", (1, 64), |values| extreme(values, true)),
    function("repeat", (2, 2), |values| {
        let (text, count) = (text(&values[0])?, int(&values[1])?);
        let count = usize::try_from(count).map_err(|_| "the number is below zero")?;
        match text.len().saturating_mul(count) <= REPEATED_BYTES_MAX {
            true => Ok(text.repeat(count).into()),
            false => Err(format!(
                "it would have more than {REPEATED_BYTES_MAX} bytes"
            )),
        }
    }),
    function("replace", (3, 3), |values| {
        Ok(text(&values[0])?
            .replace(text(&values[1])?, text(&values[2])?)
            .into())
    }),
    function("round", (1, 1), |values| {
        Ok(number(&values[0])?.round().into())
    }),
    function("split", (2, 2), |values| {
        let parts = text(&values[0])?.split(text(&values[1])?);
        Ok(parts.collect::<Vec<_>>().into())
    }),
    function("string", (1, 1), |values| {
        Ok(match &*values[0] {
            Value::String(text) => text.clone(),
            Value::Null => "<nil>".to_owned(),
            // A whole one is written as one.
            Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
                Some(double) => double.to_string(),
                None => number.to_string(),
            },
            other => other.to_string(),
        }
        .into())
    }),
    function("sum", (1, 1), |values| {
        let values = list(&values[0])?;
        let whole: Option<Vec<i64>> = values.iter().map(Value::as_i64).collect();
        if let Some(whole) = whole {
            return Ok(whole
                .iter()
                .fold(0_i64, |sum, next| sum.wrapping_add(*next))
                .into());
        }
        let numbers = values.iter().map(number).collect::<Result<Vec<_>, _>>()?;
        Ok(numbers.iter().sum::<f64>().into())
    }),
    function("toJSON", (1, 1), |values| Ok(values[0].to_string().into())),
    function("trim", (1, 2), |values| {
        trimmed(values, str::trim, |text, letters| {
            text.trim_matches(|letter| letters.contains(letter))
        })
    }),
    function("trimPrefix", (1, 2), |values| {
        trimmed(values, str::trim_start, |text, prefix| {
            text.strip_prefix(prefix).unwrap_or(text)
        })
    }),
    function("trimSuffix", (1, 2), |values| {
        trimmed(values, str::trim_end, |text, suffix| {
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
        other => Err(format!("{other} has no keys")),
    }),
];

/// Bytes of a text that is repeated.
const REPEATED_BYTES_MAX: usize = 1 << 20;

/// The function with this name.
///
/// # Errors
/// If there is none.
pub(super) fn find(name: &str) -> Result<&'static Function, String> {
    let found = FUNCTIONS.iter().find(|function| function.name == name);
    found.ok_or_else(|| {
        let names = FUNCTIONS.iter().map(|function| function.name);
        let names: Vec<&str> = names.chain(PREDICATES.map(|(name, _)| name)).collect();
        format!("there is no function {name}, only {}", names.join(", "))
    })
}

fn list(value: &Value) -> Result<&Vec<Value>, String> {
    value
        .as_array()
        .ok_or_else(|| format!("{value} is no list"))
}

fn place(found: Option<usize>) -> Value {
    found
        .map_or(-1, |at| i64::try_from(at).unwrap_or(-1))
        .into()
}

fn trimmed(
    values: &[Cow<'_, Value>],
    blanks: fn(&str) -> &str,
    given: for<'t> fn(&'t str, &str) -> &'t str,
) -> Result<Value, String> {
    let all = text(&values[0])?;
    Ok(match values.get(1) {
        None => blanks(all).into(),
        Some(what) => given(all, text(what)?).into(),
    })
}

/// The least or greatest of some numbers, or of those in a list.
fn extreme(values: &[Cow<'_, Value>], is_least: bool) -> Result<Value, String> {
    let mut all = Vec::new();
    for value in values {
        match &**value {
            Value::Array(values) => all.extend(values),
            value => all.push(value),
        }
    }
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
    found.cloned().ok_or_else(|| "the list is empty".to_owned())
}

/// Asks a question about each element of a list; without one the elements themselves are the answers.
pub(super) fn each(
    predicate: Predicate,
    of: &Value,
    question: Option<&Node>,
    scope: &Scope<'_>,
) -> Result<Value, String> {
    let values = list(of)?;
    let answer = |value: &Value| match question {
        Some(question) => question.owned(&scope.about(value)),
        None => Ok(value.clone()),
    };
    if predicate == Predicate::Map {
        return Ok(values
            .iter()
            .map(answer)
            .collect::<Result<Vec<_>, _>>()?
            .into());
    }
    let mut found = Vec::new();
    for value in values {
        if truth(&answer(value)?)? {
            found.push(value);
        }
    }
    Ok(match predicate {
        Predicate::All => (found.len() == values.len()).into(),
        Predicate::Any => (!found.is_empty()).into(),
        Predicate::One => (found.len() == 1).into(),
        Predicate::None => found.is_empty().into(),
        Predicate::Count => found.len().into(),
        Predicate::Find => found
            .first()
            .map(|value| (*value).clone())
            .unwrap_or_default(),
        Predicate::Filter | Predicate::Map => found.into_iter().cloned().collect::<Vec<_>>().into(),
    })
}
