//! Evaluates expressions.

use std::{borrow::Cow, cmp::Ordering};

use ottl::EvalError;

use super::{BinaryOperator, ExpressionNode, collections, parser::object, time};
use crate::{LogEntry, Value, field::find_field};

/// Maximum number of elements in a range.
const RANGE_MAX: i64 = 100_000;

/// The environment of an evaluation.
#[derive(Clone, Copy)]
pub(super) struct EvalScope<'e> {
    entry: &'e LogEntry,
    /// The current element in a predicate.
    element: Option<&'e Value>,
    index: usize,
    accumulator: Option<&'e Value>,
    /// The innermost `let` variable.
    variable: Option<&'e VariableBinding<'e>>,
}

struct VariableBinding<'e> {
    value: &'e Value,
    outer: Option<&'e Self>,
}

impl<'e> EvalScope<'e> {
    pub(super) fn new(entry: &'e LogEntry) -> Self {
        Self {
            entry,
            element: None,
            index: 0,
            accumulator: None,
            variable: None,
        }
    }

    pub(super) fn accumulating(self, accumulator: &'e Value) -> Self {
        Self {
            accumulator: Some(accumulator),
            ..self
        }
    }

    pub(super) fn about(self, index: usize, element: &'e Value) -> Self {
        Self {
            index,
            element: Some(element),
            ..self
        }
    }
}

const NULL: Value = Value::Null;

type Evaluated<'e> = Result<Cow<'e, Value>, EvalError>;

fn new<'e>(value: impl Into<Value>) -> Evaluated<'e> {
    Ok(Cow::Owned(value.into()))
}

impl ExpressionNode {
    pub(super) fn value<'e>(&'e self, scope: &EvalScope<'e>) -> Evaluated<'e> {
        match self {
            Self::Literal(value) => Ok(Cow::Borrowed(value)),
            Self::Root(root) => Ok(Cow::Borrowed(root.value_in(scope.entry))),
            Self::Element => Ok(scope.element.map_or(Cow::Owned(NULL), Cow::Borrowed)),
            Self::Index => new(scope.index),
            Self::Accumulator => Ok(scope.accumulator.map_or(Cow::Owned(NULL), Cow::Borrowed)),
            Self::Timestamp => new(time::of_entry(scope.entry.timestamp)),
            Self::Severity => new(scope.entry.severity.0),
            Self::SeverityText => new(&*scope.entry.severity_text),
            Self::Let(value, body) => {
                let value = value.value(scope)?;
                let binding = VariableBinding {
                    value: &value,
                    outer: scope.variable,
                };
                new(body.owned(&EvalScope {
                    variable: Some(&binding),
                    ..*scope
                })?)
            }
            Self::Variable(index) => {
                let mut bindings = std::iter::successors(scope.variable, |binding| binding.outer);
                Ok(bindings
                    .nth(*index)
                    .map_or(Cow::Owned(NULL), |binding| Cow::Borrowed(binding.value)))
            }
            Self::Chain(first, links) => {
                let mut left = first.value(scope)?;
                for (operator, right) in links {
                    let right = right.value(scope)?;
                    let order = compare(&left, &right)?;
                    let holds = match operator {
                        BinaryOperator::Less => order.is_lt(),
                        BinaryOperator::LessOrEqual => order.is_le(),
                        BinaryOperator::Greater => order.is_gt(),
                        _ => order.is_ge(),
                    };
                    if !holds {
                        return new(false);
                    }
                    left = right;
                }
                new(true)
            }
            Self::Method(method, nodes) => {
                let values = nodes.iter().map(|node| node.value(scope));
                new(method(&values.collect::<Result<Vec<_>, _>>()?)?)
            }
            Self::Array(nodes) => {
                let values = nodes.iter().map(|node| node.owned(scope));
                new(values.collect::<Result<Vec<_>, _>>()?)
            }
            Self::Object(pairs) => {
                let pairs = pairs.iter().map(|(name, value)| {
                    let name = text(&*name.value(scope)?)?.to_owned();
                    Ok((name, value.owned(scope)?))
                });
                new(object(pairs.collect::<Result<_, EvalError>>()?))
            }
            Self::Member {
                of,
                name,
                is_optional,
            } => get_member(of.value(scope)?, &*name.value(scope)?, *is_optional),
            Self::Slice { of, from, to } => {
                let bound = |node: &'e Option<Box<Self>>| match node {
                    Some(node) => int(&*node.value(scope)?).map(Some),
                    None => Ok(None),
                };
                get_slice(&*of.value(scope)?, bound(from)?, bound(to)?)
            }
            Self::Not(node) => new(!truth(&*node.value(scope)?)?),
            Self::Minus(node) => match &*node.value(scope)? {
                Value::Number(number) if number.is_f64() => {
                    new(-number.as_f64().unwrap_or_default())
                }
                value => new(-int(value)?),
            },
            Self::Matches(node, pattern) => match &*node.value(scope)? {
                Value::Null => new(false),
                value => new(pattern.is_match(text(value)?)),
            },
            Self::MatchesSome(node, pattern, compile) => {
                match (&*node.value(scope)?, &*pattern.value(scope)?) {
                    (Value::Null, _) | (_, Value::Null) => new(false),
                    (value, pattern) => {
                        let pattern = compile(text(pattern)?)?;
                        new(pattern.is_match(text(value)?))
                    }
                }
            }
            Self::Choice(condition, one, other) => {
                if truth(&*condition.value(scope)?)? {
                    one.value(scope)
                } else {
                    other.value(scope)
                }
            }
            Self::Call(function, nodes) => {
                let values = nodes.iter().map(|node| node.value(scope));
                let values = values.collect::<Result<Vec<_>, _>>()?;
                let result = (function.run)(&values);
                result
                    .map(Cow::Owned)
                    .map_err(|error| format!("{}: {error}", function.name).into())
            }
            Self::Each(predicate, list, arguments) => {
                collections::evaluate_predicate(*predicate, &*list.value(scope)?, arguments, scope)
                    .map(Cow::Owned)
            }
            Self::Binary(operator, one, other) => evaluate_binary(*operator, one, other, scope),
        }
    }

    pub(super) fn owned<'e>(&'e self, scope: &EvalScope<'e>) -> Result<Value, EvalError> {
        self.value(scope).map(Cow::into_owned)
    }
}

fn evaluate_binary<'e>(
    operator: BinaryOperator,
    one: &'e ExpressionNode,
    other: &'e ExpressionNode,
    scope: &EvalScope<'e>,
) -> Evaluated<'e> {
    let left = one.value(scope)?;
    match operator {
        BinaryOperator::Or => return new(truth(&left)? || truth(&*other.value(scope)?)?),
        BinaryOperator::And => return new(truth(&left)? && truth(&*other.value(scope)?)?),
        BinaryOperator::Coalesce if left.is_null() => return other.value(scope),
        BinaryOperator::Elvis if matches!(*left, Value::Null | Value::Bool(false)) => {
            return other.value(scope);
        }
        BinaryOperator::Coalesce | BinaryOperator::Elvis => return Ok(left),
        _ => {}
    }

    let right = other.value(scope)?;
    let left = &*left;
    let right = &*right;
    let texts = || Ok::<_, EvalError>((text(left)?, text(right)?));
    let has_nothing = left.is_null() || right.is_null();

    match operator {
        BinaryOperator::Equal => new(equal(left, right)),
        BinaryOperator::Unequal => new(!equal(left, right)),
        BinaryOperator::In => match right {
            Value::Null => new(false),
            Value::Array(values) => new(values.iter().any(|value| equal(left, value))),
            Value::Object(values) => new(values.contains_key(text(left)?)),
            other => {
                Err(format!("the operator \"in\" needs an array or a map, got {other}").into())
            }
        },
        BinaryOperator::Contains | BinaryOperator::StartsWith | BinaryOperator::EndsWith
            if has_nothing =>
        {
            new(false)
        }
        BinaryOperator::Contains => texts().and_then(|(one, other)| new(one.contains(other))),
        BinaryOperator::StartsWith => texts().and_then(|(one, other)| new(one.starts_with(other))),
        BinaryOperator::EndsWith => texts().and_then(|(one, other)| new(one.ends_with(other))),
        BinaryOperator::Range => {
            let from = int(left)?;
            let to = int(right)?;
            if to.saturating_sub(from) > RANGE_MAX {
                return Err(format!("a range has more than {RANGE_MAX} numbers").into());
            }
            new((from..=to).map(Value::from).collect::<Vec<_>>())
        }
        operator => calculate(operator, left, right),
    }
}

fn calculate<'e>(operator: BinaryOperator, left: &Value, right: &Value) -> Evaluated<'e> {
    if let (BinaryOperator::Plus, Value::String(one), Value::String(other)) =
        (operator, left, right)
    {
        return new(format!("{one}{other}"));
    }
    if let Some(result) = time::calculate(operator, left, right) {
        return new(result?);
    }

    if let (Some(one), Some(other)) = (left.as_i64(), right.as_i64()) {
        let whole = match operator {
            BinaryOperator::Plus => Some(one.wrapping_add(other)),
            BinaryOperator::Minus => Some(one.wrapping_sub(other)),
            BinaryOperator::Times => Some(one.wrapping_mul(other)),
            BinaryOperator::Modulo if other == 0 => return Err("division by zero".into()),
            BinaryOperator::Modulo => Some(one.wrapping_rem(other)),
            _ => None,
        };
        if let Some(whole) = whole {
            return new(whole);
        }
    }
    let one = number(left)?;
    let other = number(right)?;
    new(match operator {
        BinaryOperator::Plus => one + other,
        BinaryOperator::Minus => one - other,
        BinaryOperator::Times => one * other,
        BinaryOperator::Divided => one / other,
        BinaryOperator::Power => one.powf(other),
        _ => return Err("the operator % needs integers".into()),
    })
}

/// Indexes a map, array or string.
pub(super) fn get_member<'e>(
    container: Cow<'e, Value>,
    name: &Value,
    is_optional: bool,
) -> Evaluated<'e> {
    let found = match (&*container, name) {
        (Value::Null, _) if is_optional => return Ok(Cow::Owned(NULL)),
        (Value::Object(_), Value::String(name)) => Cow::Borrowed(name.as_str()),
        (Value::Object(_), name) => Cow::Owned(collections::key(name)),
        (Value::Array(values), index) => {
            let index = resolve_index(int(index)?, values.len());
            let value = index.and_then(|index| values.get(index)).cloned();
            return Ok(Cow::Owned(value.ok_or("index out of range")?));
        }
        (Value::String(text), index) => {
            let index = resolve_index(int(index)?, text.chars().count());
            let character = index.and_then(|index| text.chars().nth(index));
            let character = character.ok_or("index out of range")?;
            return new(character.to_string());
        }
        (container, name) => return Err(format!("cannot get {name} from {container}").into()),
    };
    Ok(match container {
        Cow::Borrowed(container) => {
            find_field(container, &found).map_or(Cow::Owned(NULL), Cow::Borrowed)
        }
        Cow::Owned(container) => {
            Cow::Owned(find_field(&container, &found).cloned().unwrap_or_default())
        }
    })
}

/// Resolves an index. A negative one counts from the end.
fn resolve_index(index: i64, length: usize) -> Option<usize> {
    if index < 0 {
        length.checked_sub(usize::try_from(index.unsigned_abs()).ok()?)
    } else {
        usize::try_from(index).ok()
    }
}

fn get_slice<'e>(container: &Value, from: Option<i64>, to: Option<i64>) -> Evaluated<'e> {
    let bounds = |length: usize| {
        let bound = |index: i64| resolve_index(index, length).unwrap_or_default().min(length);
        let from = from.map_or(0, bound);
        let to = to.map_or(length, bound);
        (from, to.max(from) - from)
    };
    match container {
        Value::Array(values) => {
            let (from, count) = bounds(values.len());
            new(values[from..from + count].to_vec())
        }
        other => {
            let text = text(other)?;
            let (from, count) = bounds(text.chars().count());
            new(text.chars().skip(from).take(count).collect::<String>())
        }
    }
}

/// Tests equality. Integers and floats are compared by value.
pub(super) fn equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(left), Value::Number(right)) => {
            left == right || (left.is_f64() || right.is_f64()) && left.as_f64() == right.as_f64()
        }
        _ => time::compare(one, other).map_or_else(|| one == other, Ordering::is_eq),
    }
}

pub(super) fn compare(one: &Value, other: &Value) -> Result<Ordering, EvalError> {
    let order = match (one, other) {
        (Value::Number(left), Value::Number(right)) => match (left.as_i64(), right.as_i64()) {
            (Some(left), Some(right)) => Some(left.cmp(&right)),
            _ => left.as_f64().partial_cmp(&right.as_f64()),
        },
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        _ => time::compare(one, other),
    };
    order.ok_or_else(|| format!("{one} and {other} cannot be compared").into())
}

pub(super) fn truth(value: &Value) -> Result<bool, EvalError> {
    value
        .as_bool()
        .ok_or_else(|| format!("{value} is not a boolean").into())
}

pub(super) fn text(value: &Value) -> Result<&str, EvalError> {
    value
        .as_str()
        .ok_or_else(|| format!("{value} is not a string").into())
}

pub(super) fn int(value: &Value) -> Result<i64, EvalError> {
    value
        .as_i64()
        .ok_or_else(|| format!("{value} is not an integer").into())
}

pub(super) fn number(value: &Value) -> Result<f64, EvalError> {
    value
        .as_f64()
        .ok_or_else(|| format!("{value} is not a number").into())
}
