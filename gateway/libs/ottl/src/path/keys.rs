//! Indexing of maps, lists and bytes.

use std::borrow::Cow;

use super::PathKey;
use crate::eval::EvalScope;
use crate::value::OrderedMap;
use crate::{EvalError, Value};

/// An evaluated key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EvaluatedKey<'v> {
    Text(Cow<'v, str>),
    Index(i64),
}

/// Maximum length of a list that is created by assigning to an index.
const LIST_FILLED_MAX: i64 = 10_000;

impl PathKey {
    pub(crate) fn selection<'v>(
        &'v self,
        scope: EvalScope<'v>,
    ) -> Result<EvaluatedKey<'v>, EvalError> {
        Ok(match self {
            Self::Text(text) => EvaluatedKey::Text(text.into()),
            Self::Index(index) => EvaluatedKey::Index(*index),
            Self::Value(value) => match value.get(scope)? {
                Value::Text(text) => EvaluatedKey::Text(text),
                Value::Int(index) => EvaluatedKey::Index(index),
                other => {
                    let kind = other.type_name();
                    return Err(EvalError::new(format!(
                        "key expression must evaluate to string or int, got {kind}"
                    )));
                }
            },
        })
    }

    /// Evaluates the key as a map key.
    pub(crate) fn name<'v>(&'v self, scope: EvalScope<'v>) -> Result<Cow<'v, str>, EvalError> {
        match self.selection(scope)? {
            EvaluatedKey::Text(text) => Ok(text),
            EvaluatedKey::Index(index) => Err(EvalError::new(format!(
                "cannot get map value: key {index} is not a string"
            ))),
        }
    }
}

/// The Collector's name for the type of an attribute value.
pub(super) fn value_type(value: &Value<'_>) -> &'static str {
    match value {
        Value::Nil => "Empty",
        Value::Bool(_) => "Bool",
        Value::Int(_) => "Int",
        Value::Double(_) => "Double",
        Value::Text(_) => "Str",
        Value::Bytes(_) => "Bytes",
        Value::List(_) => "Slice",
        Value::Map(_) => "Map",
        other => other.type_name(),
    }
}

fn index_of(index: i64, length: usize) -> Result<usize, EvalError> {
    let found = usize::try_from(index).ok().filter(|index| *index < length);
    found.ok_or_else(|| EvalError::new(format!("index {index} out of bounds")))
}

/// Indexes a value. A missing map key yields nil, or an error if `is_strict`.
pub(crate) fn pick<'v>(
    mut value: Value<'v>,
    keys: &'v [PathKey],
    scope: EvalScope<'v>,
    is_strict: bool,
) -> Result<Value<'v>, EvalError> {
    for key in keys {
        value = match (value, key.selection(scope)?) {
            (Value::Map(OrderedMap(entries)), EvaluatedKey::Text(key)) => {
                let mut entries = entries.into_iter();
                match entries.find(|(found, _)| *found == key) {
                    Some((_, value)) => value,
                    None if is_strict => return Err(EvalError::new("key not found in map")),
                    None => return Ok(Value::Nil),
                }
            }
            (Value::List(mut values), EvaluatedKey::Index(index)) => {
                let index = index_of(index, values.len())?;
                values.swap_remove(index)
            }
            (Value::Bytes(bytes), EvaluatedKey::Index(index)) => {
                Value::Int(bytes[index_of(index, bytes.len())?].into())
            }
            (value, key) => return Err(indexing_error(&value, &key)),
        };
    }
    Ok(value)
}

fn indexing_error(value: &Value<'_>, key: &EvaluatedKey<'_>) -> EvalError {
    let kind = match key {
        EvaluatedKey::Text(_) => "string",
        EvaluatedKey::Index(_) => "int",
    };
    let value = value_type(value);
    EvalError::new(format!("type {value} does not support {kind} indexing"))
}

/// Assigns to a nested element, creating missing maps and lists.
pub(crate) fn put(
    mut value: &mut Value<'static>,
    keys: &[EvaluatedKey<'_>],
    new: Value<'static>,
) -> Result<(), EvalError> {
    for key in keys {
        if matches!(value, Value::Nil) {
            *value = match key {
                EvaluatedKey::Text(_) => Value::Map(OrderedMap::default()),
                EvaluatedKey::Index(index) if (0..LIST_FILLED_MAX).contains(index) => {
                    Value::List(vec![Value::Nil; *index as usize + 1])
                }
                EvaluatedKey::Index(index) => {
                    return Err(EvalError::new(format!("index {index} out of bounds")));
                }
            };
        }
        value = match (value, key) {
            (Value::Map(map), EvaluatedKey::Text(key)) => {
                if map.get(key).is_none() {
                    map.set(key.clone().into_owned(), Value::Nil);
                }
                // The key exists now.
                match map.get_mut(key) {
                    Some(value) => value,
                    None => return Ok(()),
                }
            }
            (Value::List(values), EvaluatedKey::Index(index)) => {
                let index = index_of(*index, values.len())?;
                &mut values[index]
            }
            (value, key) => return Err(indexing_error(value, key)),
        };
    }
    *value = new;
    Ok(())
}
