//! Evaluates JSONPath filter conditions.
//!
//! A bare path is true if it matches anything. In a comparison, it stands for the matched value. If
//! it has several matches, the condition holds if it holds for any of them.

use regex::{Regex, RegexBuilder};

use super::{PathEvaluator, PathStep};
use crate::{
    pattern::translate,
    value::{Number, Value},
};

/// Maximum size of a compiled regular expression, in bytes.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// The cost of compiling a regular expression, in evaluation steps.
const REGEX_STEPS: usize = 1_000;

/// Maximum number of combinations tried when several paths each have several matches.
const COMBINATIONS_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct PathFilter {
    condition: FilterExpression,
}

#[derive(Debug)]
pub(super) enum FilterExpression {
    Value(Value),
    Nothing,
    List(Vec<Value>),
    Regex(Regex),
    Path(Vec<PathStep>),
    Group(Box<Self>),
    Not(Box<Self>),
    Binary(Box<Self>, FilterOperator, Box<Self>),
    Length(Box<Self>),
    Count(Box<Self>),
    /// A regular expression test: a full match for `match`, a partial match for `search`.
    Match {
        text: Box<Self>,
        pattern: Box<Self>,
        whole: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilterOperator {
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    Or,
    And,
    Add,
    Sub,
    Mul,
    Div,
    In,
    Empty,
    Has,
    Regex,
}

/// The result of an expression.
#[derive(Clone, Debug, PartialEq)]
enum FilterValue<'a> {
    Value(Value),
    /// A value that a path matched.
    Found(&'a Value),
    Nothing,
}

/// Selects one combination of the paths' matches.
struct MatchCombination {
    left: usize,
    total: usize,
}

impl FilterOperator {
    /// Longer operators precede their prefixes.
    pub(super) const ALL: [(&'static str, Self); 18] = [
        ("==", Self::Equal),
        ("!=", Self::NotEqual),
        ("<=", Self::LessEqual),
        (">=", Self::GreaterEqual),
        ("||", Self::Or),
        ("&&", Self::And),
        ("~=", Self::Regex),
        ("=~", Self::Regex),
        ("<", Self::Less),
        (">", Self::Greater),
        ("+", Self::Add),
        ("-", Self::Sub),
        ("*", Self::Mul),
        ("/", Self::Div),
        ("in", Self::In),
        ("empty", Self::Empty),
        ("has", Self::Has),
        ("exists", Self::Has),
    ];

    /// Returns the precedence. `&&` and `||` have the same.
    pub(super) fn strength(self) -> u8 {
        match self {
            Self::Or | Self::And => 0,
            Self::Add | Self::Sub => 2,
            Self::Mul | Self::Div => 3,
            _ => 1,
        }
    }
}

impl FilterExpression {
    pub(super) fn regex(pattern: &str) -> Result<Self, String> {
        compile_regex(pattern).map(Self::Regex).ok_or_else(|| {
            format!("is not a valid JSONPath: invalid regular expression {pattern:?}")
        })
    }

    /// Builds a function call. Returns `None` for an unknown function.
    pub(super) fn call(name: &str, left: Self, right: Option<Self>) -> Option<Self> {
        let left = Box::new(left);
        Some(match (name, right) {
            ("length", None) => Self::Length(left),
            ("count", None) => Self::Count(left),
            ("match" | "search", Some(pattern)) => Self::Match {
                text: left,
                pattern: Box::new(pattern),
                whole: name == "match",
            },
            _ => return None,
        })
    }
}

fn compile_regex(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(&translate(pattern).ok()?)
        .size_limit(REGEX_BYTES_MAX)
        .build()
        .ok()
}

impl PathFilter {
    pub(super) fn new(condition: FilterExpression) -> Self {
        Self { condition }
    }

    /// Whether an element passes the filter.
    pub(super) fn matches<'a>(
        &self,
        search: &PathEvaluator<'a, '_>,
        at: &'a Value,
    ) -> Result<bool, String> {
        let mut combination = 0;
        loop {
            let mut choice = MatchCombination {
                left: combination,
                total: 1,
            };
            let outcome = evaluate_filter(&self.condition, search, at, &mut choice)?;
            if outcome.is_true() {
                return Ok(true);
            }
            combination += 1;
            if combination >= choice.total.min(COMBINATIONS_MAX) {
                return Ok(false);
            }
        }
    }
}

impl MatchCombination {
    fn among(&mut self, count: usize) -> usize {
        let index = self.left % count;
        self.left /= count;
        self.total = self.total.saturating_mul(count);
        index
    }
}

impl FilterValue<'_> {
    fn is_true(&self) -> bool {
        match self {
            Self::Found(_) => true,
            Self::Value(value) => matches!(value, Value::Bool(true)),
            Self::Nothing => false,
        }
    }

    fn value(&self) -> Option<&Value> {
        match self {
            Self::Found(value) => Some(value),
            Self::Value(value) => Some(value),
            Self::Nothing => None,
        }
    }
}

fn evaluate_filter<'a>(
    expression: &FilterExpression,
    search: &PathEvaluator<'a, '_>,
    at: &'a Value,
    choice: &mut MatchCombination,
) -> Result<FilterValue<'a>, String> {
    search.budget.take_steps(1)?;
    let mut part = |inner: &FilterExpression| evaluate_filter(inner, search, at, choice);
    let boolean = |value: bool| FilterValue::Value(value.into());

    Ok(match expression {
        FilterExpression::Value(value) => FilterValue::Value(value.clone()),
        FilterExpression::List(list) => FilterValue::Value(Value::array(list.iter().cloned())),
        FilterExpression::Nothing | FilterExpression::Regex(_) => FilterValue::Nothing,
        FilterExpression::Path(steps) => {
            let found = search.get(at, steps)?;
            let chosen = if found.len() > 1 {
                choice.among(found.len())
            } else {
                0
            };
            found
                .get(chosen)
                .map_or(FilterValue::Nothing, |value| FilterValue::Found(value))
        }
        // A parenthesised path evaluates to its value, not to its existence.
        FilterExpression::Group(inner) => match part(inner)? {
            FilterValue::Found(value) => FilterValue::Value(value.clone()),
            other => other,
        },
        FilterExpression::Not(inner) => boolean(!part(inner)?.is_true()),
        FilterExpression::Binary(left, FilterOperator::Regex, right) => {
            let text = part(left)?;
            let pattern = match &**right {
                FilterExpression::Regex(regex) => Some(regex.clone()),
                pattern => {
                    compile_pattern(part(pattern)?.value(), search, |pattern| pattern.to_owned())?
                }
            };
            let text = text.value().and_then(text_of);
            boolean(
                pattern
                    .zip(text)
                    .is_some_and(|(regex, text)| regex.is_match(text)),
            )
        }
        FilterExpression::Binary(left, operator, right) => {
            let left = part(left)?;
            let right = part(right)?;
            apply_binary(&left, *operator, &right)
        }
        FilterExpression::Length(inner) => match part(inner)?.value() {
            Some(Value::String(text)) => FilterValue::Value(count_value(text.len())),
            Some(Value::Array(list)) => FilterValue::Value(count_value(list.len())),
            Some(Value::Object(fields)) => FilterValue::Value(count_value(fields.len())),
            _ => FilterValue::Nothing,
        },
        FilterExpression::Count(inner) => match &**inner {
            FilterExpression::Path(steps) => {
                FilterValue::Value(count_value(search.get(at, steps)?.len()))
            }
            _ => FilterValue::Nothing,
        },
        FilterExpression::Match {
            text,
            pattern,
            whole,
        } => {
            let text = part(text)?;
            let pattern = part(pattern)?;
            let full = |pattern: &str| {
                if *whole {
                    anchor_pattern(pattern)
                } else {
                    pattern.to_owned()
                }
            };
            let pattern = pattern
                .value()
                .filter(|pattern| text_of(pattern) != Some(""));
            let pattern = compile_pattern(pattern, search, full)?;
            let text = text.value().and_then(text_of);
            let matches = pattern.zip(text).map(|(regex, text)| regex.is_match(text));
            matches.map_or(FilterValue::Nothing, boolean)
        }
    })
}

fn text_of(value: &Value) -> Option<&str> {
    match value {
        Value::String(text) => Some(text),
        _ => None,
    }
}

fn count_value(count: usize) -> Value {
    Value::from(count as i64)
}

/// Compiles a string value as a regular expression. Returns `None` if it is invalid.
fn compile_pattern(
    pattern: Option<&Value>,
    search: &PathEvaluator<'_, '_>,
    full: impl Fn(&str) -> String,
) -> Result<Option<Regex>, String> {
    let pattern = pattern.and_then(text_of);
    search.budget.take_steps(REGEX_STEPS)?;
    Ok(pattern.and_then(|pattern| compile_regex(&full(pattern))))
}

fn anchor_pattern(pattern: &str) -> String {
    let start = if pattern.starts_with('^') { "" } else { "^" };
    let end = if pattern.ends_with('$') { "" } else { "$" };
    format!("{start}{pattern}{end}")
}

fn apply_binary<'a>(
    left: &FilterValue<'a>,
    operator: FilterOperator,
    right: &FilterValue<'a>,
) -> FilterValue<'a> {
    let boolean = |value: bool| FilterValue::Value(value.into());
    match operator {
        FilterOperator::Or => boolean(left.is_true() || right.is_true()),
        FilterOperator::And => boolean(left.is_true() && right.is_true()),
        FilterOperator::Equal => boolean(are_equal(left, right)),
        FilterOperator::NotEqual => boolean(!are_equal(left, right)),
        FilterOperator::Has => match right.value() {
            Some(Value::Bool(wanted)) => boolean(*wanted == left.value().is_some()),
            _ => boolean(false),
        },
        FilterOperator::Empty => match (left.value().and_then(is_empty), right.value()) {
            (Some(empty), Some(Value::Bool(wanted))) => boolean(*wanted == empty),
            _ => boolean(false),
        },
        FilterOperator::In => match (left.value(), right.value()) {
            (Some(value), Some(Value::Array(list))) => {
                boolean(list.iter().any(|element| element.equals(value)))
            }
            _ => boolean(false),
        },
        FilterOperator::Add | FilterOperator::Sub | FilterOperator::Mul | FilterOperator::Div => {
            apply_arithmetic(left.value(), operator, right.value())
                .map_or(FilterValue::Nothing, FilterValue::Value)
        }
        _ => boolean(compare_order(left.value(), operator, right.value())),
    }
}

fn is_empty(value: &Value) -> Option<bool> {
    match value {
        Value::String(text) => Some(text.is_empty()),
        Value::Array(list) => Some(list.is_empty()),
        Value::Object(fields) => Some(fields.is_empty()),
        _ => None,
    }
}

fn are_equal(left: &FilterValue<'_>, right: &FilterValue<'_>) -> bool {
    match (left.value(), right.value()) {
        (None, None) => true,
        (Some(a), Some(b)) => a.equals(b),
        _ => false,
    }
}

fn compare_order(left: Option<&Value>, operator: FilterOperator, right: Option<&Value>) -> bool {
    let order = match (left, right) {
        (Some(Value::Number(Number::Int(a))), Some(Value::Number(Number::Int(b)))) => {
            a.partial_cmp(b)
        }
        (Some(Value::Number(a)), Some(Value::Number(b))) => a.to_f64().partial_cmp(&b.to_f64()),
        (Some(Value::String(a)), Some(Value::String(b))) => a.partial_cmp(b),
        _ => None,
    };
    order.is_some_and(|order| match operator {
        FilterOperator::Less => order.is_lt(),
        FilterOperator::LessEqual => order.is_le(),
        FilterOperator::Greater => order.is_gt(),
        _ => order.is_ge(),
    })
}

fn apply_arithmetic(
    left: Option<&Value>,
    operator: FilterOperator,
    right: Option<&Value>,
) -> Option<Value> {
    let (a, b) = match (left?, right?) {
        (Value::String(a), Value::String(b)) if operator == FilterOperator::Add => {
            return Some(format!("{a}{b}").into());
        }
        (Value::Number(a), Value::Number(b)) => (a, b),
        _ => return None,
    };

    if let (Number::Int(a), Number::Int(b)) = (*a, *b) {
        return Some(match operator {
            FilterOperator::Add => a.wrapping_add(b).into(),
            FilterOperator::Sub => a.wrapping_sub(b).into(),
            FilterOperator::Mul => a.wrapping_mul(b).into(),
            _ if b == 0 => return None,
            _ => a.wrapping_div(b).into(),
        });
    }

    let a = a.to_f64();
    let b = b.to_f64();
    Some(match operator {
        FilterOperator::Add => (a + b).into(),
        FilterOperator::Sub => (a - b).into(),
        FilterOperator::Mul => (a * b).into(),
        _ if b == 0.0 => return None,
        _ => (a / b).into(),
    })
}
