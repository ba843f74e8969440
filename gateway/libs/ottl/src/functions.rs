//! The tables of OTTL editors and converters, and their parameters.

mod append;
mod collections;
mod digest;
mod editors;
mod flatten;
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
mod security;
mod semconv;
mod text;
mod time;
mod xml;

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use regex::Regex;

use crate::context::{Context, Level};
use crate::eval::{Expr, Lambda, Scope};
use crate::path::{Key, Path, pick};
use crate::{EvalError, RegexError, Value};

pub(crate) use inputs::Inputs;
pub use parse::{csv_fields, split_pairs};
pub(crate) use replace::Glob;
pub use time::parse_duration;

/// Compiles a regular expression in Go's syntax, or returns an error message.
pub type Compile = fn(&str) -> Result<Regex, RegexError>;

/// A function that statements can call.
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) parameters: &'static [Parameter],
    pub(crate) run: Run,
    /// Validation beyond the argument types. It may replace arguments with precomputed forms.
    pub(crate) check: Option<Check>,
}

/// Validates arguments at compile time.
pub(crate) type Check = fn(&mut [Argument], Compile) -> Result<(), String>;
pub(crate) type Convert = for<'v> fn(Inputs<'v>) -> Result<Value<'v>, EvalError>;
pub(crate) type Edit = fn(&[Argument], &mut Context<'_>) -> Result<(), EvalError>;

#[derive(Clone, Copy)]
pub(crate) enum Run {
    Convert(Convert),
    Edit(Edit),
}

impl fmt::Debug for Function {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) is_optional: bool,
}

/// The type of a parameter. Literals are checked at compile time, and other expressions at run
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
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

pub(crate) const fn required(name: &'static str, kind: Kind) -> Parameter {
    Parameter {
        name,
        kind,
        is_optional: false,
    }
}

pub(crate) const fn optional(name: &'static str, kind: Kind) -> Parameter {
    Parameter {
        name,
        kind,
        is_optional: true,
    }
}

pub(crate) const fn converter(
    name: &'static str,
    parameters: &'static [Parameter],
    run: Convert,
) -> Function {
    Function {
        name,
        parameters,
        run: Run::Convert(run),
        check: None,
    }
}

pub(crate) const fn editor(
    name: &'static str,
    parameters: &'static [Parameter],
    run: Edit,
) -> Function {
    Function {
        name,
        parameters,
        run: Run::Edit(run),
        check: None,
    }
}

impl Function {
    pub(crate) const fn checked(self, check: Check) -> Self {
        Self {
            check: Some(check),
            ..self
        }
    }

    pub(crate) const fn is_editor(&self) -> bool {
        matches!(self.run, Run::Edit(_))
    }
}

/// A compiled argument.
#[derive(Clone, Debug)]
pub(crate) enum Argument {
    Absent,
    Value(Expr),
    List(Vec<Expr>),
    Path(Path),
    /// A literal regular expression.
    Pattern(Regex),
    /// A regular expression that is computed for each item.
    PatternOf(Expr, Compile),
    Glob(Glob),
    GlobOf(Expr),
    Function(&'static Function),
    Lambda(Lambda),
    /// A value that the function precomputed from a literal argument.
    Ready(Arc<dyn Any + Send + Sync>),
}

impl Argument {
    fn ready(value: impl Any + Send + Sync) -> Self {
        Self::Ready(Arc::new(value))
    }
}

/// A function call, and the keys that index its result.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) function: &'static Function,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) keys: Vec<Key>,
}

impl Call {
    pub(crate) fn get<'v>(&'v self, scope: Scope<'v>) -> Result<Value<'v>, EvalError> {
        let Run::Convert(run) = self.function.run else {
            return Err(EvalError::new("an editor does not return a value"));
        };
        let value = run(Inputs::new(&self.arguments, scope))?;
        match &*self.keys {
            [] => Ok(value),
            keys => pick(value, keys, scope, true),
        }
    }
}

/// Returns an argument if it is a string literal.
pub(crate) fn literal_text(arguments: &[Argument], index: usize) -> Option<&str> {
    match written(arguments, index)? {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// Returns an argument if it is a literal.
pub(crate) fn written(arguments: &[Argument], index: usize) -> Option<&Value<'static>> {
    match arguments.get(index)? {
        Argument::Value(value) => value.literal(),
        _ => None,
    }
}

/// Returns the value that was precomputed for an argument.
pub(crate) fn ready<T: Any>(arguments: &[Argument], index: usize) -> Option<&T> {
    match arguments.get(index)? {
        Argument::Ready(value) => value.downcast_ref(),
        _ => None,
    }
}

/// A set of available functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Functions {
    /// The functions of the transform processor.
    Transform,
    /// Converters only, for conditions.
    Conditions,
    /// Converters, plus those for deriving metrics.
    Measures,
}

/// Functions available in every context.
const COMMON: &[&[Function]] = &[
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
];

/// The functions available in the context `level`.
pub(crate) fn known(
    functions: Functions,
    level: Level,
) -> impl Iterator<Item = &'static Function> + Clone {
    let own: &[&[Function]] = match (functions, level) {
        (Functions::Transform, Level::Log) => &[security::TABLE],
        (Functions::Transform, Level::Span) => &[semconv::SPAN, semconv::EDITORS],
        (Functions::Conditions, Level::Span) => &[semconv::SPAN],
        (Functions::Measures, Level::Span) => &[semconv::SPAN, semconv::COUNTS],
        (Functions::Transform, Level::Metric) => metrics::METRIC,
        (Functions::Transform, Level::DataPoint) => metrics::DATA_POINT,
        (Functions::Conditions | Functions::Measures, Level::Metric) => &[metrics::CONDITIONS],
        _ => &[],
    };
    let all = COMMON.iter().chain(own).flat_map(|table| table.iter());
    all.filter(move |function| functions == Functions::Transform || !function.is_editor())
}

#[cfg(test)]
mod tests;
