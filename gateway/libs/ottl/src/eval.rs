//! Compiled expressions and their evaluation.

use std::borrow::Cow;

use crate::context::EvalContext;
use crate::functions::FunctionCall;
use crate::path::{PathKey, ResolvedPath, pick};
use crate::resource_cache::ResourceExpr;
use crate::tree::{ArithmeticOperator, ComparisonOperator};
use crate::value::{OrderedMap, compare};
use crate::{EvalError, Value, math};

/// An expression that yields a value.
#[derive(Clone, Debug)]
pub(crate) enum Expr {
    Literal(Value<'static>),
    Path(Box<ResolvedPath>),
    Call(Box<FunctionCall>),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
    Math(ArithmeticOperator, Box<(Self, Self)>),
    Minus(Box<Self>),
    /// A lambda parameter and the keys that index it.
    Local(String, Vec<PathKey>),
    Condition(Box<Condition>),
    PerResource(Box<ResourceExpr>),
}

/// A boolean expression.
#[derive(Clone, Debug)]
pub(crate) enum Condition {
    Always(bool),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Compare(ComparisonOperator, Box<(Expr, Expr)>),
    /// A converter that returns a boolean.
    Call(Box<Expr>),
}

/// The environment of an evaluation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvalScope<'v> {
    pub(crate) context: &'v EvalContext<'v>,
    locals: Option<&'v LambdaLocals<'v>>,
}

/// The arguments of the lambda being evaluated.
#[derive(Debug)]
struct LambdaLocals<'v> {
    names: &'v [String],
    values: &'v [Value<'v>],
    outer: Option<&'v Self>,
}

/// `(names) => body`.
#[derive(Clone, Debug)]
pub(crate) struct Lambda {
    pub(crate) names: Vec<String>,
    pub(crate) body: Expr,
}

impl Lambda {
    pub(crate) fn call(
        &self,
        scope: EvalScope<'_>,
        arguments: &[Value<'_>],
    ) -> Result<Value<'static>, EvalError> {
        let locals = LambdaLocals {
            names: &self.names,
            values: arguments,
            outer: scope.locals,
        };
        let scope = EvalScope {
            context: scope.context,
            locals: Some(&locals),
        };
        self.body.get(scope).map(Value::into_owned)
    }

    /// Calls a lambda that must return a boolean.
    pub(crate) fn test(
        &self,
        scope: EvalScope<'_>,
        arguments: &[Value<'_>],
    ) -> Result<bool, EvalError> {
        match self.call(scope, arguments)? {
            Value::Bool(value) => Ok(value),
            other => Err(EvalError::new(format!(
                "lambda expression must return a value of type bool, got {}",
                other.type_name()
            ))),
        }
    }
}

impl<'v> EvalScope<'v> {
    pub(crate) fn new(context: &'v EvalContext<'_>) -> Self {
        Self {
            context,
            locals: None,
        }
    }

    fn local(self, name: &str) -> Option<&'v Value<'v>> {
        let mut locals = self.locals;
        while let Some(frame) = locals {
            if let Some(at) = frame.names.iter().position(|found| found == name) {
                return frame.values.get(at);
            }
            locals = frame.outer;
        }
        None
    }
}

impl Expr {
    pub(crate) fn get<'v>(&'v self, scope: EvalScope<'v>) -> Result<Value<'v>, EvalError> {
        Ok(match self {
            Self::Literal(value) => value.borrowed(),
            Self::Path(path) => return path.get(scope),
            Self::Call(call) => return call.get(scope),
            Self::PerResource(cached) => return cached.get(scope),
            Self::List(values) => {
                let values = values.iter().map(|value| value.get(scope));
                Value::List(values.collect::<Result<_, _>>()?)
            }
            Self::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| {
                    let key: Cow<'_, str> = key.into();
                    Ok((key, value.get(scope)?))
                });
                Value::Map(entries.collect::<Result<OrderedMap<'_>, EvalError>>()?)
            }
            Self::Math(operator, operands) => {
                let (left, right) = &**operands;
                return math::calculate(left.get(scope)?, *operator, right.get(scope)?);
            }
            Self::Minus(value) => match value.get(scope)? {
                Value::Int(number) => Value::Int(number.wrapping_neg()),
                Value::Double(number) => Value::Double(-number),
                other => {
                    let kind = other.type_name();
                    let message = format!("unsupported unary minus operation on type {kind}");
                    return Err(EvalError::new(message));
                }
            },
            Self::Local(name, keys) => {
                let value = scope.local(name).map_or(Value::Nil, Value::borrowed);
                return pick(value, keys, scope, true);
            }
            Self::Condition(condition) => Value::Bool(condition.is_true(scope)?),
        })
    }

    /// The value, if the expression is constant.
    pub(crate) fn literal(&self) -> Option<&Value<'static>> {
        match self {
            Self::Literal(value) => Some(value),
            _ => None,
        }
    }
}

impl Condition {
    pub(crate) fn is_true(&self, scope: EvalScope<'_>) -> Result<bool, EvalError> {
        match self {
            Self::Always(value) => Ok(*value),
            Self::Not(condition) => condition.is_true(scope).map(|is_true| !is_true),
            Self::All(conditions) => {
                for condition in conditions {
                    if !condition.is_true(scope)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Self::Any(conditions) => {
                for condition in conditions {
                    if condition.is_true(scope)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::Compare(operator, sides) => {
                let (left, right) = &**sides;
                // Compare with a literal list or map by reference, to avoid copying it.
                let (left, right) = match (left, right) {
                    (left, Expr::Literal(right)) => {
                        return Ok(compare(&left.get(scope)?, *operator, right));
                    }
                    (left, right) => (left.get(scope)?, right.get(scope)?),
                };
                Ok(compare(&left, *operator, &right))
            }
            Self::Call(call) => match call.get(scope)? {
                Value::Bool(value) => Ok(value),
                other => Err(EvalError::new(format!(
                    "value returned from Converter in constant expression must be bool but got {}",
                    other.type_name()
                ))),
            },
        }
    }
}
