//! Type tests and type conversions.

use super::{FunctionInputs, OttlFunction, ParameterKind, converter, required};
use crate::error::CheckError;
use crate::value::{IdKind, OrderedMap};
use crate::{EvalError, Value};

const ANY: &[super::FunctionParameter] = &[required("target", ParameterKind::Any)];

pub(super) const TABLE: &[OttlFunction] = &[
    converter("IsString", ANY, |inputs| {
        Ok(matches!(inputs.any(0)?, Value::Text(_)).into())
    }),
    converter("IsBool", ANY, |inputs| {
        Ok(matches!(inputs.any(0)?, Value::Bool(_)).into())
    }),
    converter("IsInt", ANY, |inputs| {
        Ok(matches!(inputs.any(0)?, Value::Int(_)).into())
    }),
    converter("IsDouble", ANY, |inputs| {
        Ok(matches!(inputs.any(0)?, Value::Double(_)).into())
    }),
    converter("IsMap", ANY, |inputs| {
        Ok(matches!(inputs.any(0)?, Value::Map(_)).into())
    }),
    converter("IsList", ANY, |inputs| {
        let value = inputs.any(0)?;
        Ok(matches!(value, Value::List(_) | Value::Messages(..)).into())
    }),
    converter(
        "IsEmpty",
        ANY,
        |inputs| Ok(is_empty(&inputs.any(0)?).into()),
    ),
    converter("Len", ANY, length),
    converter(
        "Coalesce",
        &[required("values", ParameterKind::Anys)],
        coalesce,
    )
    .checked(|arguments, _| match arguments.first() {
        Some(super::CompiledArgument::List(values)) if values.is_empty() => Err(
            CheckError::invalid("Coalesce requires at least one argument"),
        ),
        _ => Ok(()),
    }),
    converter(
        "String",
        &[required("target", ParameterKind::TextLike)],
        |inputs| Ok(inputs.text_like(0)?.into()),
    ),
    converter(
        "ToBytes",
        &[required("target", ParameterKind::Text)],
        |inputs| {
            Ok(Value::Bytes(
                inputs.text(0)?.into_owned().into_bytes().into(),
            ))
        },
    ),
    converter(
        "Int",
        &[required("target", ParameterKind::IntLike)],
        |inputs| Ok(crate::coerce::int_like(&inputs.any(0)?)?.into()),
    ),
    converter(
        "Double",
        &[required("target", ParameterKind::DoubleLike)],
        |inputs| Ok(inputs.double_like(0)?.into()),
    ),
    converter(
        "Bool",
        &[required("target", ParameterKind::BoolLike)],
        |inputs| Ok(crate::coerce::boolean_like(&inputs.any(0)?)?.into()),
    ),
    converter("TraceID", BYTES, |inputs| {
        Ok(Value::Id(IdKind::Trace(parse_id("TraceID", inputs)?)))
    }),
    converter("SpanID", BYTES, |inputs| {
        Ok(Value::Id(IdKind::Span(parse_id("SpanID", inputs)?)))
    }),
    converter("ProfileID", BYTES, |inputs| {
        Ok(Value::Id(IdKind::Profile(parse_id("ProfileID", inputs)?)))
    }),
];

pub(super) const BYTES: &[super::FunctionParameter] =
    &[required("target", ParameterKind::BytesLike)];

/// Whether the value is the zero value of its type.
fn is_empty(value: &Value<'_>) -> bool {
    match value {
        Value::Nil => true,
        Value::Bool(value) => !value,
        Value::Int(number) | Value::Duration(number) => *number == 0,
        Value::Double(number) => number.to_bits() == 0,
        Value::Text(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(values) => values.is_empty(),
        Value::Map(OrderedMap(entries)) => entries.is_empty(),
        Value::Time(_) => false,
        Value::Id(id) => id.bytes().iter().all(|byte| *byte == 0),
        Value::Messages(_, messages) => messages.is_empty(),
    }
}

fn length(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let length = match inputs.any(0)? {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(values) => values.len(),
        Value::Map(OrderedMap(entries)) => entries.len(),
        Value::Messages(_, messages) => messages.len(),
        other => {
            let kind = other.type_name();
            return Err(EvalError::new(format!(
                "Len: unsupported target type {kind}: expected a string, a list or a map"
            )));
        }
    };
    Ok(Value::Int(length as i64))
}

fn coalesce(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    for value in inputs.parts(0) {
        let value = value.get(inputs.scope)?;
        if !matches!(value, Value::Nil) {
            return Ok(value);
        }
    }
    Ok(Value::Nil)
}

/// Parses an ID from raw bytes or hexadecimal digits.
fn parse_id<const N: usize>(name: &str, inputs: FunctionInputs<'_>) -> Result<[u8; N], EvalError> {
    let bytes = inputs.bytes_like(0)?;
    if let Ok(id) = <[u8; N]>::try_from(&*bytes) {
        return Ok(id);
    }
    if bytes.len() != N * 2 {
        let length = bytes.len();
        return Err(EvalError::new(format!(
            "{name}: could not decode ID: invalid length: expected {N} or {} bytes, got {length}",
            N * 2
        )));
    }
    let id = crate::lexer::unhex(&bytes).and_then(|id| <[u8; N]>::try_from(id).ok());
    id.ok_or_else(|| EvalError::new(format!("{name}: could not decode ID: invalid hex")))
}
