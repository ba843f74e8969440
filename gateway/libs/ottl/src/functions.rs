//! The tables of OTTL editors and converters, and their parameters.

mod append;
mod collections;
mod digest;
mod editors;
mod flatten;
mod fluent;
mod fluent_influx;
mod fluent_parser;
mod format;
mod grok;
mod inputs;
mod kinds;
mod lambdas;
mod metrics;
mod network;
mod numbers;
mod parse;
mod replace;
mod ruby;
mod security;
mod semconv;
mod text;
mod time;
mod xml;

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use regex::Regex;

use crate::context::{ContextLevel, EvalContext};
use crate::error::CheckError;
use crate::eval::{EvalScope, Expr, Lambda};
use crate::path::{PathKey, ResolvedPath, pick};
use crate::{EvalError, RegexError, Value};

pub use fluent::fluent_time_formats;
pub use fluent_parser::RubyRegex;
pub(crate) use inputs::FunctionInputs;
pub use metrics::{aggregate_points, attributes_mut as point_attributes};
pub use parse::{csv_fields, split_pairs};
pub(crate) use replace::Glob;
pub use ruby::ruby_time_format;
pub use time::parse_duration;

/// Compiles a regular expression in Go's syntax.
pub type Compile = fn(&str) -> Result<Regex, RegexError>;

/// A function that statements can call.
pub(crate) struct OttlFunction {
    pub(crate) name: &'static str,
    pub(crate) parameters: &'static [FunctionParameter],
    pub(crate) run: FunctionImpl,
    /// Validation beyond the argument types. It may replace arguments with precomputed forms.
    pub(crate) check: Option<Check>,
}

/// Validates arguments at compile time.
pub(crate) type Check = fn(&mut [CompiledArgument], Compile) -> Result<(), CheckError>;
pub(crate) type Convert = for<'v> fn(FunctionInputs<'v>) -> Result<Value<'v>, EvalError>;
pub(crate) type Edit = fn(&[CompiledArgument], &mut EvalContext<'_>) -> Result<(), EvalError>;

#[derive(Clone, Copy)]
pub(crate) enum FunctionImpl {
    Convert(Convert),
    Edit(Edit),
}

impl fmt::Debug for OttlFunction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FunctionParameter {
    pub(crate) name: &'static str,
    pub(crate) kind: ParameterKind,
    pub(crate) is_optional: bool,
}

/// The type of a parameter. Literals are checked at compile time, and other expressions at run
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParameterKind {
    Any,
    Text,
    TextLike,
    Int,
    IntLike,
    DoubleLike,
    BoolLike,
    BytesLike,
    Time,
    Duration,
    Map,
    List,
    /// List literals whose elements have one type.
    Anys,
    Texts,
    TextLikes,
    /// Arguments that must be literals.
    WrittenText,
    WrittenInt,
    WrittenDouble,
    WrittenBool,
    WrittenTexts,
    WrittenDoubles,
    /// A writable path.
    Path,
    /// A regular expression in Go's syntax.
    Pattern,
    /// A glob.
    Glob,
    /// The name of a converter that takes one argument.
    Function,
    /// A lambda with this many parameters.
    Lambda(usize),
}

pub(crate) const fn required(name: &'static str, kind: ParameterKind) -> FunctionParameter {
    FunctionParameter {
        name,
        kind,
        is_optional: false,
    }
}

pub(crate) const fn optional(name: &'static str, kind: ParameterKind) -> FunctionParameter {
    FunctionParameter {
        name,
        kind,
        is_optional: true,
    }
}

pub(crate) const fn converter(
    name: &'static str,
    parameters: &'static [FunctionParameter],
    run: Convert,
) -> OttlFunction {
    OttlFunction {
        name,
        parameters,
        run: FunctionImpl::Convert(run),
        check: None,
    }
}

pub(crate) const fn editor(
    name: &'static str,
    parameters: &'static [FunctionParameter],
    run: Edit,
) -> OttlFunction {
    OttlFunction {
        name,
        parameters,
        run: FunctionImpl::Edit(run),
        check: None,
    }
}

impl OttlFunction {
    pub(crate) const fn checked(self, check: Check) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    /// Whether a converter's result follows from its arguments. Those without parameters read the
    /// clock or random numbers, and those of a single context can read the item.
    pub(crate) fn is_pure(&self) -> bool {
        let mut common = COMMON.iter().flat_map(|table| table.iter());
        !self.parameters.is_empty() && common.any(|function| function.name == self.name)
    }

    pub(crate) const fn is_editor(&self) -> bool {
        matches!(self.run, FunctionImpl::Edit(_))
    }
}

/// A compiled argument.
#[derive(Clone, Debug)]
pub(crate) enum CompiledArgument {
    Absent,
    Value(Expr),
    List(Vec<Expr>),
    Path(ResolvedPath),
    /// A literal regular expression.
    Pattern(Regex),
    /// A regular expression that is computed for each item.
    PatternOf(Expr, Compile),
    Glob(Glob),
    GlobOf(Expr),
    Function(&'static OttlFunction),
    Lambda(Lambda),
    /// A value that the function precomputed from a literal argument.
    Ready(Arc<dyn Any + Send + Sync>),
}

impl CompiledArgument {
    fn ready(value: impl Any + Send + Sync) -> Self {
        Self::Ready(Arc::new(value))
    }
}

/// A function call, and the keys that index its result.
#[derive(Clone, Debug)]
pub(crate) struct FunctionCall {
    pub(crate) function: &'static OttlFunction,
    pub(crate) arguments: Vec<CompiledArgument>,
    pub(crate) keys: Vec<PathKey>,
}

impl FunctionCall {
    pub(crate) fn get<'v>(&'v self, scope: EvalScope<'v>) -> Result<Value<'v>, EvalError> {
        let FunctionImpl::Convert(run) = self.function.run else {
            return Err(EvalError::new("an editor function does not return a value"));
        };
        let value = run(FunctionInputs::new(&self.arguments, scope))?;
        match &*self.keys {
            [] => Ok(value),
            keys => pick(value, keys, scope, true),
        }
    }
}

/// Returns an argument if it is a string literal.
pub(crate) fn literal_text(arguments: &[CompiledArgument], index: usize) -> Option<&str> {
    match literal_argument(arguments, index)? {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// Returns an argument if it is a literal.
pub(crate) fn literal_argument(
    arguments: &[CompiledArgument],
    index: usize,
) -> Option<&Value<'static>> {
    match arguments.get(index)? {
        CompiledArgument::Value(value) => value.literal(),
        _ => None,
    }
}

/// Returns the value that was precomputed for an argument.
pub(crate) fn ready<T: Any>(arguments: &[CompiledArgument], index: usize) -> Option<&T> {
    match arguments.get(index)? {
        CompiledArgument::Ready(value) => value.downcast_ref(),
        _ => None,
    }
}

/// A set of available functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FunctionRegistry {
    /// The functions of the transform processor.
    Transform,
    /// Converters only, for conditions.
    Conditions,
    /// Converters, plus those for deriving metrics.
    Measures,
}

/// Functions available in every context.
const COMMON: &[&[OttlFunction]] = &[
    editors::TABLE,
    append::TABLE,
    flatten::TABLE,
    replace::TABLE,
    text::TABLE,
    kinds::TABLE,
    numbers::TABLE,
    digest::TABLE,
    time::TABLE,
    collections::TABLE,
    lambdas::TABLE,
    format::TABLE,
    network::TABLE,
    parse::TABLE,
    grok::TABLE,
    xml::TABLE,
    fluent::TABLE,
    fluent_influx::TABLE,
    fluent_parser::TABLE,
    ruby::TABLE,
];

/// The functions available in the context `level`.
pub(crate) fn available_functions(
    functions: FunctionRegistry,
    level: ContextLevel,
) -> impl Iterator<Item = &'static OttlFunction> + Clone {
    let own: &[&[OttlFunction]] = match (functions, level) {
        (FunctionRegistry::Transform, ContextLevel::Log) => &[security::TABLE],
        (FunctionRegistry::Transform, ContextLevel::Span) => &[semconv::SPAN, semconv::EDITORS],
        (FunctionRegistry::Conditions, ContextLevel::Span) => &[semconv::SPAN],
        (FunctionRegistry::Measures, ContextLevel::Span) => &[semconv::SPAN, semconv::COUNTS],
        (FunctionRegistry::Transform, ContextLevel::Metric) => metrics::METRIC,
        (FunctionRegistry::Transform, ContextLevel::DataPoint) => metrics::DATA_POINT,
        (FunctionRegistry::Conditions | FunctionRegistry::Measures, ContextLevel::Metric) => {
            &[metrics::CONDITIONS]
        }
        _ => &[],
    };
    let all = COMMON.iter().chain(own).flat_map(|table| table.iter());
    all.filter(move |function| functions == FunctionRegistry::Transform || !function.is_editor())
}

#[cfg(test)]
mod tests;
