//! Functions that apply a lambda to each element of a list or map.

use std::borrow::Cow;

use super::{FunctionInputs, OttlFunction, ParameterKind, converter, optional, required};
use crate::value::{MapBuilder, OrderedMap};
use crate::{EvalError, Value, coerce};

const PREDICATE: &[super::FunctionParameter] = &[
    required("source", ParameterKind::Any),
    required("predicate", ParameterKind::Lambda(2)),
];

pub(super) const TABLE: &[OttlFunction] = &[
    converter("All", PREDICATE, |inputs| {
        for (key, value) in list_elements(inputs)?.0 {
            if !test_element(inputs, &key, &value)? {
                return Ok(false.into());
            }
        }
        Ok(true.into())
    }),
    converter("Any", PREDICATE, |inputs| {
        for (key, value) in list_elements(inputs)?.0 {
            if test_element(inputs, &key, &value)? {
                return Ok(true.into());
            }
        }
        Ok(false.into())
    }),
    converter("Filter", PREDICATE, |inputs| {
        let (parts, is_map) = list_elements(inputs)?;
        let mut matching = Vec::new();
        for (key, value) in parts {
            if test_element(inputs, &key, &value)? {
                matching.push((key, value));
            }
        }
        build_collection(matching, is_map)
    }),
    converter(
        "Find",
        &[
            required("source", ParameterKind::Any),
            required("predicate", ParameterKind::Lambda(2)),
            optional("mapper", ParameterKind::Lambda(2)),
        ],
        |inputs| {
            for (key, value) in list_elements(inputs)?.0 {
                if test_element(inputs, &key, &value)? {
                    return if inputs.has(2) {
                        inputs.lambda(2)?.call(inputs.scope, &[key, value])
                    } else {
                        Ok(value)
                    };
                }
            }
            Ok(Value::Nil)
        },
    ),
    converter(
        "MapEach",
        &[
            required("source", ParameterKind::Any),
            required("mapper", ParameterKind::Lambda(2)),
        ],
        |inputs| {
            let (parts, is_map) = list_elements(inputs)?;
            let mapped = parts.into_iter().map(|(key, value)| {
                let arguments = [key, value];
                let value = inputs.lambda(1)?.call(inputs.scope, &arguments)?;
                let [key, _] = arguments;
                Ok((key, value))
            });
            build_collection(mapped.collect::<Result<_, EvalError>>()?, is_map)
        },
    ),
    converter(
        "MapKeys",
        &[
            required("source", ParameterKind::Map),
            required("key_mapper", ParameterKind::Lambda(2)),
        ],
        |inputs| {
            let mut result = MapBuilder::default();
            for (key, value) in inputs.map(0)?.0 {
                let arguments = [Value::Text(key), value];
                let key = inputs.lambda(1)?.call(inputs.scope, &arguments)?;
                let [_, value] = arguments;
                result.set(coerce::text(key)?, value);
            }
            Ok(result.into())
        },
    ),
    converter(
        "Reduce",
        &[
            required("source", ParameterKind::Any),
            required("seed", ParameterKind::Any),
            required("accumulator", ParameterKind::Lambda(3)),
        ],
        |inputs| {
            let mut result = inputs.any(1)?;
            for (key, value) in list_elements(inputs)?.0 {
                result = inputs
                    .lambda(2)?
                    .call(inputs.scope, &[result, key, value])?;
            }
            Ok(result)
        },
    ),
    converter(
        "When",
        &[
            required("condition", ParameterKind::Lambda(0)),
            required("true_value", ParameterKind::Any),
            required("false_value", ParameterKind::Any),
        ],
        |inputs| {
            if inputs.lambda(0)?.test(inputs.scope, &[])? {
                inputs.any(1)
            } else {
                inputs.any(2)
            }
        },
    ),
];

type Parts<'v> = Vec<(Value<'v>, Value<'v>)>;

/// Returns the elements of the first argument with their keys or indexes, and whether it is a map.
fn list_elements(inputs: FunctionInputs<'_>) -> Result<(Parts<'_>, bool), EvalError> {
    match inputs.any(0)? {
        Value::Map(OrderedMap(entries)) => {
            let entries = entries.into_iter();
            Ok((
                entries
                    .map(|(key, value)| (Value::Text(key), value))
                    .collect(),
                true,
            ))
        }
        Value::List(values) => {
            let values = values.into_iter().enumerate();
            Ok((
                values
                    .map(|(index, value)| (Value::Int(index as i64), value))
                    .collect(),
                false,
            ))
        }
        other => Err(EvalError::new(format!(
            "unsupported type provided: {}",
            other.type_name()
        ))),
    }
}

fn test_element(
    inputs: FunctionInputs<'_>,
    key: &Value<'_>,
    value: &Value<'_>,
) -> Result<bool, EvalError> {
    inputs
        .lambda(1)?
        .test(inputs.scope, &[key.borrowed(), value.borrowed()])
}

fn build_collection(parts: Parts<'_>, is_map: bool) -> Result<Value<'_>, EvalError> {
    if !is_map {
        return Ok(Value::List(
            parts.into_iter().map(|(_, value)| value).collect(),
        ));
    }
    let entries = parts.into_iter().map(|(key, value)| {
        let key: Cow<'_, str> = coerce::text(key)?;
        Ok((key, value))
    });
    Ok(Value::Map(OrderedMap(
        entries.collect::<Result<_, EvalError>>()?,
    )))
}
