//! Converters for lists and maps.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::{
    FunctionInputs, OttlFunction, ParameterKind, converter, literal_text, optional, required,
};
use crate::error::CheckError;
use crate::tree::ComparisonOperator;
use crate::value::{MapBuilder, OrderedMap, compare};
use crate::{EvalError, Value, coerce};

pub(super) const TABLE: &[OttlFunction] = &[
    converter(
        "Keys",
        &[required("target", ParameterKind::Map)],
        |inputs| {
            let OrderedMap(entries) = inputs.map(0)?;
            Ok(Value::List(
                entries
                    .into_iter()
                    .map(|(key, _)| Value::Text(key))
                    .collect(),
            ))
        },
    ),
    converter(
        "Values",
        &[required("target", ParameterKind::Map)],
        |inputs| {
            let OrderedMap(entries) = inputs.map(0)?;
            Ok(Value::List(
                entries.into_iter().map(|(_, value)| value).collect(),
            ))
        },
    ),
    converter(
        "ContainsValue",
        &[
            required("target", ParameterKind::List),
            required("item", ParameterKind::Any),
        ],
        |inputs| {
            let values = inputs.list(0)?;
            let item = inputs.any(1)?;
            Ok(find_index(&values, &item).is_some().into())
        },
    ),
    converter(
        "Index",
        &[
            required("target", ParameterKind::Any),
            required("value", ParameterKind::Any),
        ],
        |inputs| {
            let found = match (inputs.any(0)?, inputs.any(1)?) {
                (Value::Text(text), Value::Text(part)) => text.find(&*part),
                (Value::Text(_), _) => {
                    return Err(EvalError::new(
                        "invalid value type for Index function, value must be a string",
                    ));
                }
                (values, value) => find_index(&coerce::list(values)?, &value),
            };
            Ok(Value::Int(found.map_or(-1, |at| at as i64)))
        },
    ),
    converter(
        "SliceToMap",
        &[
            required("target", ParameterKind::List),
            optional("key_path", ParameterKind::WrittenTexts),
            optional("value_path", ParameterKind::WrittenTexts),
        ],
        slice_to_map,
    ),
    converter(
        "Sort",
        &[
            required("target", ParameterKind::Any),
            optional("order", ParameterKind::WrittenText),
        ],
        |inputs| {
            let values = match inputs.any(0)? {
                Value::List(values) => values,
                other => {
                    let kind = other.type_name();
                    return Err(EvalError::new(format!(
                        "sort with unsupported type: '{kind}'. Target is not a list"
                    )));
                }
            };
            Ok(Value::List(sort_values(
                values,
                &*inputs.text_or(1, "asc")? == "desc",
            )))
        },
    )
    .checked(|arguments, _| match literal_text(arguments, 1) {
        None | Some("asc" | "desc") => Ok(()),
        Some(order) => Err(CheckError::invalid(format!(
            "invalid arguments: {order}. Order should be either \"asc\" or \"desc\""
        ))),
    }),
];

fn find_index(values: &[Value<'_>], wanted: &Value<'_>) -> Option<usize> {
    values
        .iter()
        .position(|value| compare(value, ComparisonOperator::Equal, wanted))
}

fn slice_to_map(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let keys = inputs.strings(1)?;
    let values = inputs.strings(2)?;
    let has_keys = inputs.has(1);
    let has_values = inputs.has(2);

    let mut result = MapBuilder::default();
    for (index, part) in inputs.list(0)?.into_iter().enumerate() {
        let with_context = |error: EvalError, subject: &str| {
            error.within(format!("could not extract {subject} from element {index}"))
        };
        if !matches!(part, Value::Map(_)) && (has_keys || has_values) {
            let kind = part.type_name();
            return Err(EvalError::new(format!(
                "slice elements must be maps when using `key_path` or `value_path`, but could not cast element of type `{kind}` to a map"
            )));
        }
        let key: Cow<'_, str> = if has_keys {
            match follow_keys(&part, &keys).map_err(|error| with_context(error, "key"))? {
                Value::Text(key) => key,
                other => {
                    let kind = other.type_name();
                    return Err(EvalError::new(format!(
                        "element {index}: extracted key attribute is not of type string, got {kind}"
                    )));
                }
            }
        } else {
            index.to_string().into()
        };
        let value = if has_values {
            follow_keys(&part, &values).map_err(|error| with_context(error, "value"))?
        } else {
            part
        };
        result.set(key, value);
    }
    Ok(result.into())
}

/// Follows a path of keys through nested maps.
fn follow_keys<'v>(value: &Value<'v>, keys: &[Cow<'_, str>]) -> Result<Value<'v>, EvalError> {
    if keys.is_empty() {
        return Err(EvalError::new("must provide at least one path item"));
    }
    let mut value = value;
    for key in keys {
        let inner = match value {
            Value::Map(map) => map.get(key),
            _ => None,
        };
        value = inner.ok_or_else(|| {
            let path = keys.join(" ");
            EvalError::new(format!(
                "provided object does not contain the path [{path}]"
            ))
        })?;
    }
    Ok(value.clone())
}

/// Sorts numbers numerically, and mixed scalars as strings. A list that contains any other type is
/// returned unchanged.
fn sort_values(mut values: Vec<Value<'_>>, is_descending: bool) -> Vec<Value<'_>> {
    let has_parts = |value: &Value<'_>| {
        !matches!(
            value,
            Value::Int(_) | Value::Double(_) | Value::Text(_) | Value::Bool(_) | Value::Nil
        )
    };
    if values.iter().any(has_parts) {
        return values;
    }

    let is_number = |value: &Value<'_>| matches!(value, Value::Int(_) | Value::Double(_));
    // Comparing integers exactly and mixed numbers as doubles would not be a total order.
    let has_doubles = values.iter().any(|value| matches!(value, Value::Double(_)));
    let order = |one: &Value<'_>, other: &Value<'_>| -> Ordering {
        if !has_doubles && let (Value::Int(one), Value::Int(other)) = (one, other) {
            return one.cmp(other);
        }
        let number = |value| {
            coerce::double_like(value)
                .ok()
                .flatten()
                .unwrap_or(f64::NAN)
        };
        // NaN sorts first.
        let one = number(one);
        let other = number(other);
        one.partial_cmp(&other)
            .unwrap_or_else(|| other.is_nan().cmp(&one.is_nan()))
    };

    if values.iter().all(is_number) {
        values.sort_by(order)
    } else {
        values
            .sort_by_cached_key(|value| value.stringify().map(Cow::into_owned).unwrap_or_default())
    }
    if is_descending {
        values.reverse();
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This and the next integer convert to the same double.
    const LARGE: i64 = 1 << 60;

    #[test]
    fn sort_compares_integers_exactly_unless_the_list_has_a_double() {
        let mut values = vec![Value::Int(LARGE + 1), Value::Int(LARGE)];
        let sorted = sort_values(values.clone(), false);
        assert!(matches!(sorted[..], [Value::Int(LARGE), _]));

        values.push(Value::Double(0.5));
        let sorted = sort_values(values, false);
        assert!(matches!(
            sorted[..],
            [Value::Double(_), _, Value::Int(LARGE)]
        ));
    }
}
