//! Expression functions on arrays and maps.

use std::{borrow::Cow, cmp::Ordering, collections::HashSet};

use ottl::EvalError;

use super::{
    ExpressionNode,
    functions::{BuiltinFunction, function},
    run::{EvalScope, compare, get_member, int, number, text, truth},
};
use crate::{Map, Value};

/// A function that evaluates a predicate for each element of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PredicateFunction {
    All,
    Any,
    One,
    None,
    Filter,
    Map,
    Count,
    Find,
    FindIndex,
    FindLast,
    FindLastIndex,
    GroupBy,
    Reduce,
    SortBy,
    Sum,
}

pub(super) const PREDICATES: [(&str, PredicateFunction); 15] = [
    ("all", PredicateFunction::All),
    ("any", PredicateFunction::Any),
    ("one", PredicateFunction::One),
    ("none", PredicateFunction::None),
    ("filter", PredicateFunction::Filter),
    ("map", PredicateFunction::Map),
    ("count", PredicateFunction::Count),
    ("find", PredicateFunction::Find),
    ("findIndex", PredicateFunction::FindIndex),
    ("findLast", PredicateFunction::FindLast),
    ("findLastIndex", PredicateFunction::FindLastIndex),
    ("groupBy", PredicateFunction::GroupBy),
    ("reduce", PredicateFunction::Reduce),
    ("sortBy", PredicateFunction::SortBy),
    ("sum", PredicateFunction::Sum),
];

impl PredicateFunction {
    /// Whether an initial value or a sort order may follow the predicate.
    pub(super) fn has_extra_argument(self) -> bool {
        matches!(self, Self::Reduce | Self::SortBy)
    }
}

pub(super) static FUNCTIONS: &[BuiltinFunction] = &[
    function("concat", (1, 64), |values| {
        let arrays = values.iter().map(|value| list(value).cloned());
        Ok(arrays.collect::<Result<Vec<_>, _>>()?.concat().into())
    }),
    function("flatten", (1, 1), |values| {
        Ok(flatten_arrays(list(&values[0])?)
            .into_iter()
            .cloned()
            .collect())
    }),
    function("fromPairs", (1, 1), |values| {
        let pairs = list(&values[0])?.iter().map(|pair| match &list(pair)?[..] {
            [name, value] => Ok((key(name), value.clone())),
            _ => Err(format!("expected a key and a value, got {pair}").into()),
        });
        Ok(pairs.collect::<Result<Map<_, _>, EvalError>>()?.into())
    }),
    function("get", (2, 2), |values| {
        let found = get_member(Cow::Borrowed(&*values[0]), &values[1], true);
        Ok(found.map(Cow::into_owned).unwrap_or_default())
    }),
    function("mean", (1, 64), |values| {
        let numbers = collect_numbers(values)?;
        Ok((numbers.iter().sum::<f64>() / numbers.len().max(1) as f64).into())
    }),
    function("median", (1, 64), |values| {
        let mut numbers = collect_numbers(values)?;
        numbers.sort_by(f64::total_cmp);
        Ok(match numbers.len() {
            0 => 0.0,
            len => f64::midpoint(numbers[(len - 1) / 2], numbers[len / 2]),
        }
        .into())
    }),
    function("reverse", (1, 1), |values| {
        Ok(list(&values[0])?.iter().rev().cloned().collect())
    }),
    function("sort", (1, 2), |values| {
        let elements = list(&values[0])?;
        sort_by_keys(elements, elements, values.get(1).map(|order| &**order))
    }),
    function("take", (2, 2), |values| {
        let count = usize::try_from(int(&values[1])?)
            .map_err(|_| "the element count must not be negative")?;
        Ok(list(&values[0])?.iter().take(count).cloned().collect())
    }),
    function("toPairs", (1, 1), |values| {
        let map = values[0]
            .as_object()
            .ok_or_else(|| format!("expected a map, got {}", values[0]))?;
        Ok(map
            .iter()
            .map(|(key, value)| vec![Value::from(&**key), value.clone()])
            .collect())
    }),
    function("uniq", (1, 1), |values| {
        let mut seen = HashSet::new();
        Ok(list(&values[0])?
            .iter()
            .filter(|value| seen.insert(normalize_number(value)))
            .cloned()
            .collect())
    }),
];

pub(super) fn list(value: &Value) -> Result<&Vec<Value>, EvalError> {
    value
        .as_array()
        .ok_or_else(|| format!("expected an array, got {value}").into())
}

/// Converts a value to a map key. Keys must be strings in a log record.
pub(super) fn key(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Converts an integral float to an integer, because `1.0` equals `1`.
fn normalize_number(value: &Value) -> Cow<'_, Value> {
    let float = value.as_f64().filter(|_| value.is_f64());
    let integral = float.filter(|float| float.fract() == 0.0 && float.abs() < i64::MAX as f64);
    integral.map_or(Cow::Borrowed(value), |float| {
        Cow::Owned(Value::from(float as i64))
    })
}

/// The elements of nested arrays, in order.
pub(super) fn flatten_arrays<'v>(values: impl IntoIterator<Item = &'v Value>) -> Vec<&'v Value> {
    let mut pending: Vec<&Value> = values.into_iter().collect();
    pending.reverse();
    let mut leaves = Vec::new();
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(inner) => pending.extend(inner.iter().rev()),
            leaf => leaves.push(leaf),
        }
    }
    leaves
}

fn collect_numbers(values: &[Cow<'_, Value>]) -> Result<Vec<f64>, EvalError> {
    flatten_arrays(values.iter().map(|value| &**value))
        .into_iter()
        .map(number)
        .collect()
}

fn sum_values(values: &[Value]) -> Result<Value, EvalError> {
    let integers = values
        .iter()
        .try_fold(0_i64, |sum, value| Some(sum.wrapping_add(value.as_i64()?)));
    match integers {
        Some(sum) => Ok(sum.into()),
        None => Ok(values.iter().map(number).sum::<Result<f64, _>>()?.into()),
    }
}

/// Sorts `values` by the corresponding `keys`.
fn sort_by_keys(
    values: &[Value],
    keys: &[Value],
    order: Option<&Value>,
) -> Result<Value, EvalError> {
    let direction = match order.map_or(Ok("asc"), text)? {
        "asc" => std::convert::identity,
        "desc" => Ordering::reverse,
        other => {
            return Err(format!("invalid order {other:?}: expected \"asc\" or \"desc\"").into());
        }
    };
    for key in keys {
        compare(&keys[0], key)?;
    }
    // Comparing integers exactly and mixed numbers as floats would not be a total order.
    let has_floats = keys.iter().any(Value::is_f64);
    let mut pairs: Vec<_> = keys.iter().zip(values).collect();
    pairs.sort_by(|(one, _), (other, _)| {
        let order = if has_floats {
            one.as_f64().partial_cmp(&other.as_f64())
        } else {
            compare(one, other).ok()
        };
        direction(order.unwrap_or(Ordering::Equal))
    });
    Ok(pairs.into_iter().map(|(_, value)| value.clone()).collect())
}

/// Evaluates a predicate function. Without a predicate in `arguments`, each element is its own result.
pub(super) fn evaluate_predicate(
    predicate: PredicateFunction,
    array: &Value,
    arguments: &[ExpressionNode],
    scope: &EvalScope<'_>,
) -> Result<Value, EvalError> {
    let values = list(array)?;
    let extra = arguments.get(1).map(|node| node.owned(scope)).transpose()?;
    let evaluate = |scope: EvalScope<'_>, index: usize| match arguments.first() {
        Some(node) => node.owned(&scope.about(index, &values[index])),
        None => Ok(values[index].clone()),
    };
    let results = || {
        (0..values.len())
            .map(|index| evaluate(*scope, index))
            .collect::<Result<Vec<_>, _>>()
    };

    // Lazy, so that a search stops at its first match.
    let indexes = |wanted: bool| {
        (0..values.len()).filter_map(move |index| {
            let holds = evaluate(*scope, index).and_then(|result| truth(&result));
            holds
                .map(|holds| (holds == wanted).then_some(index))
                .transpose()
        })
    };
    let matches = || indexes(true).collect::<Result<Vec<_>, _>>();
    let element = |index: usize| values[index].clone();

    Ok(match predicate {
        PredicateFunction::All => indexes(false).next().transpose()?.is_none().into(),
        PredicateFunction::Any => indexes(true).next().transpose()?.is_some().into(),
        PredicateFunction::None => indexes(true).next().transpose()?.is_none().into(),
        PredicateFunction::One => (matches()?.len() == 1).into(),
        PredicateFunction::Count => matches()?.len().into(),
        PredicateFunction::Filter => matches()?.into_iter().map(element).collect(),
        PredicateFunction::Find => indexes(true).next().transpose()?.map(element).into(),
        PredicateFunction::FindIndex => indexes(true).next().transpose()?.into(),
        PredicateFunction::FindLast => indexes(true).next_back().transpose()?.map(element).into(),
        PredicateFunction::FindLastIndex => indexes(true).next_back().transpose()?.into(),
        PredicateFunction::Map => results()?.into(),
        PredicateFunction::Sum => sum_values(&results()?)?,
        PredicateFunction::SortBy => sort_by_keys(values, &results()?, extra.as_ref())?,
        PredicateFunction::GroupBy => {
            let mut groups = Map::new();
            for (result, value) in results()?.iter().zip(values) {
                if let Value::Array(group) = groups
                    .entry(key(result))
                    .or_insert(Value::Array(Vec::new()))
                {
                    group.push(value.clone());
                }
            }
            groups.into()
        }
        PredicateFunction::Reduce => {
            let start = usize::from(extra.is_none());
            let mut accumulator = extra
                .or_else(|| values.first().cloned())
                .ok_or("cannot reduce an empty array without an initial value")?;
            for index in start..values.len() {
                accumulator = evaluate(scope.accumulating(&accumulator), index)?;
            }
            accumulator
        }
    })
}
