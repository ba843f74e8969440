//! Type checks and conversions for function arguments.

use std::borrow::Cow;

use crate::path::hex;
use crate::value::{OrderedMap, Time};
use crate::{EvalError, Value};

fn type_mismatch(wanted: &str, found: &Value<'_>) -> EvalError {
    EvalError::new(format!("expected {wanted} but got {}", found.type_name()))
}

pub(crate) fn text<'v>(value: Value<'v>) -> Result<Cow<'v, str>, EvalError> {
    match value {
        Value::Text(text) => Ok(text),
        other => Err(type_mismatch("string", &other)),
    }
}

pub(crate) fn int(value: &Value<'_>) -> Result<i64, EvalError> {
    match value {
        Value::Int(number) => Ok(*number),
        other => Err(type_mismatch("int64", other)),
    }
}

pub(crate) fn double(value: &Value<'_>) -> Result<f64, EvalError> {
    match value {
        Value::Double(number) => Ok(*number),
        other => Err(type_mismatch("float64", other)),
    }
}

pub(crate) fn boolean(value: &Value<'_>) -> Result<bool, EvalError> {
    match value {
        Value::Bool(value) => Ok(*value),
        other => Err(type_mismatch("bool", other)),
    }
}

pub(crate) fn time(value: Value<'_>) -> Result<Time, EvalError> {
    match value {
        Value::Time(time) => Ok(time),
        other => Err(type_mismatch("time", &other)),
    }
}

pub(crate) fn duration(value: &Value<'_>) -> Result<i64, EvalError> {
    match value {
        Value::Duration(nanoseconds) => Ok(*nanoseconds),
        other => Err(type_mismatch("duration", other)),
    }
}

pub(crate) fn map<'v>(value: Value<'v>) -> Result<OrderedMap<'v>, EvalError> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(type_mismatch("pcommon.Map", &other)),
    }
}

pub(crate) fn list<'v>(value: Value<'v>) -> Result<Vec<Value<'v>>, EvalError> {
    match value {
        Value::List(values) => Ok(values),
        other => Err(type_mismatch("pcommon.Slice", &other)),
    }
}

/// Converts a value to a string, or nil to `None`. Bytes become hexadecimal; lists and maps become
/// JSON.
pub(crate) fn text_like<'v>(value: Value<'v>) -> Result<Option<Cow<'v, str>>, EvalError> {
    Ok(Some(match value {
        Value::Nil => return Ok(None),
        Value::Text(text) => text,
        Value::Bytes(bytes) => hex(&bytes).into(),
        Value::Duration(nanoseconds) => nanoseconds.to_string().into(),
        Value::Time(time) => format!("\"{}\"", time.rfc3339()).into(),
        Value::Id(id) => {
            let bytes: Vec<String> = id.bytes().iter().map(u8::to_string).collect();
            format!("[{}]", bytes.join(",")).into()
        }
        value @ (Value::List(_) | Value::Map(_)) => {
            // Go's JSON encoder escapes HTML characters.
            let json = value.stringify()?;
            let json = json.replace('<', "\\u003c").replace('>', "\\u003e");
            json.replace('&', "\\u0026").into()
        }
        value => value.stringify()?.into_owned().into(),
    }))
}

/// Converts a value to an integer. Returns `None` for nil and for a non-numeric string.
pub(crate) fn int_like(value: &Value<'_>) -> Result<Option<i64>, EvalError> {
    Ok(match value {
        Value::Nil => None,
        Value::Int(number) => Some(*number),
        Value::Text(text) => text.parse().ok(),
        Value::Double(number) => Some(*number as i64),
        Value::Bool(value) => Some((*value).into()),
        other => return Err(unsupported_type(other)),
    })
}

pub(crate) fn double_like(value: &Value<'_>) -> Result<Option<f64>, EvalError> {
    Ok(match value {
        Value::Nil => None,
        Value::Double(number) => Some(*number),
        Value::Int(number) => Some(*number as f64),
        Value::Text(text) => Some(
            text.parse()
                .map_err(|_| EvalError::new(format!("{text:?} is not a number")))?,
        ),
        Value::Bool(value) => Some(u8::from(*value).into()),
        other => return Err(unsupported_type(other)),
    })
}

pub(crate) fn boolean_like(value: &Value<'_>) -> Result<Option<bool>, EvalError> {
    Ok(match value {
        Value::Nil => None,
        Value::Bool(value) => Some(*value),
        Value::Int(number) => Some(*number != 0),
        Value::Double(number) => Some(*number != 0.0),
        Value::Text(text) => match &**text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
            _ => return Err(EvalError::new(format!("{text:?} is not a boolean"))),
        },
        other => return Err(unsupported_type(other)),
    })
}

/// Converts a value to bytes. Numbers are big-endian, and nil is empty.
pub(crate) fn bytes_like<'v>(value: Value<'v>) -> Result<Cow<'v, [u8]>, EvalError> {
    Ok(match value {
        Value::Nil => Cow::default(),
        Value::Bytes(bytes) => bytes,
        Value::Text(Cow::Borrowed(text)) => text.as_bytes().into(),
        Value::Text(Cow::Owned(text)) => text.into_bytes().into(),
        Value::Int(number) => number.to_be_bytes().to_vec().into(),
        Value::Double(number) => number.to_be_bytes().to_vec().into(),
        Value::Bool(value) => vec![value.into()].into(),
        other => return Err(unsupported_type(&other)),
    })
}

fn unsupported_type(found: &Value<'_>) -> EvalError {
    EvalError::new(format!("unsupported type: {}", found.type_name()))
}
