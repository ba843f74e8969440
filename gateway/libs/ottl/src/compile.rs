//! Compiles syntax trees to executable statements. Names are resolved and literals are checked
//! once, at load time.

mod arguments;
mod combining;
mod headers;
mod infer;

use crate::context::{ContextLevel, EvalContext};
use crate::error::find_similar;
use crate::eval::{Condition, EvalScope, Expr};
use crate::functions::{
    Compile, FunctionCall, FunctionImpl, FunctionRegistry, OttlFunction, available_functions,
};
use crate::path::{PathKey, PathSyntax, ResolvedPath, resolve};
use crate::resource_cache::ResourceExpr;
use crate::tree::{self, Expression, PathSegment, SyntaxNode};
use crate::value::{OrderedMap, compare};
use crate::{CompileError, EvalError, Value, math, parser};

pub(crate) use combining::combines_points;
pub use headers::metadata_keys;
pub(crate) use infer::{belongs, infer};

/// An editor call and its `where` condition.
#[derive(Clone, Debug)]
pub(crate) struct CompiledStatement {
    pub(crate) text: String,
    pub(crate) condition: Condition,
    pub(crate) editor: FunctionCall,
}

/// The environment that a statement or condition is compiled for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompileTarget {
    pub(crate) level: ContextLevel,
    pub(crate) names: PathSyntax,
    pub(crate) functions: FunctionRegistry,
    pub(crate) compile: Compile,
}

impl CompileTarget {
    pub(crate) fn statement(self, text: &str) -> Result<CompiledStatement, CompileError> {
        let tree::Statement { editor, condition } = parser::statement(text)?;
        let mut compiler = self.compiler();
        let SyntaxNode::Call(call) = &editor.node else {
            return Err(CompileError::new(
                editor.at,
                "expected an editor call, such as set(name, \"value\")",
            ));
        };
        if call
            .name
            .starts_with(|first: char| first.is_ascii_uppercase())
        {
            let message = format!(
                "editor names must start with a lowercase letter but got '{}'",
                call.name
            );
            return Err(CompileError::new(editor.at, message));
        }
        Ok(CompiledStatement {
            text: text.to_owned(),
            editor: compiler.call(editor.at, call)?,
            condition: match &condition {
                Some(condition) => compiler.condition(condition)?,
                None => Condition::Always(true),
            },
        })
    }

    pub(crate) fn condition(self, text: &str) -> Result<Condition, CompileError> {
        self.compiler().condition(&parser::expression(text)?)
    }

    /// Compiles a value expression.
    pub(crate) fn value(self, text: &str) -> Result<Expr, CompileError> {
        self.compiler().value(&parser::expression(text)?)
    }

    fn compiler(self) -> Compiler {
        Compiler {
            target: self,
            locals: Vec::new(),
            item_inputs: 0,
        }
    }
}

impl CompiledStatement {
    /// Runs the editor on the current item if it meets the condition.
    pub(crate) fn apply(&self, context: &mut EvalContext<'_>) -> Result<(), EvalError> {
        let is_true = match &self.condition {
            Condition::Always(is_true) => *is_true,
            condition => condition.is_true(EvalScope::new(context))?,
        };
        match self.editor.function.run {
            FunctionImpl::Edit(edit) if is_true => edit(&self.editor.arguments, context),
            _ => Ok(()),
        }
    }
}

struct Compiler {
    target: CompileTarget,
    /// Parameter names of the enclosing lambdas.
    locals: Vec<Vec<String>>,
    /// The number of compiled paths and calls whose value can differ between the items of a resource.
    item_inputs: usize,
}

/// The enum symbols available in a context.
fn list_symbols(level: ContextLevel) -> Vec<(&'static str, i64)> {
    match level {
        ContextLevel::Log => SEVERITIES.iter().copied().zip(0..).collect(),
        ContextLevel::Span | ContextLevel::SpanEvent => KINDS
            .iter()
            .copied()
            .zip(0..)
            .chain(STATUSES.iter().copied().zip(0..))
            .collect(),
        ContextLevel::Metric | ContextLevel::DataPoint => {
            let metric = TEMPORALITIES.iter().copied().zip(0..);
            let metric = metric.chain(TYPES.iter().copied().zip(0..));
            let flags = if level == ContextLevel::DataPoint {
                FLAGS
            } else {
                &[]
            };
            metric.chain(flags.iter().copied().zip(0..)).collect()
        }
        ContextLevel::Resource | ContextLevel::Scope | ContextLevel::Exemplar => Vec::new(),
    }
}

const SEVERITIES: &[&str] = &[
    "SEVERITY_NUMBER_UNSPECIFIED",
    "SEVERITY_NUMBER_TRACE",
    "SEVERITY_NUMBER_TRACE2",
    "SEVERITY_NUMBER_TRACE3",
    "SEVERITY_NUMBER_TRACE4",
    "SEVERITY_NUMBER_DEBUG",
    "SEVERITY_NUMBER_DEBUG2",
    "SEVERITY_NUMBER_DEBUG3",
    "SEVERITY_NUMBER_DEBUG4",
    "SEVERITY_NUMBER_INFO",
    "SEVERITY_NUMBER_INFO2",
    "SEVERITY_NUMBER_INFO3",
    "SEVERITY_NUMBER_INFO4",
    "SEVERITY_NUMBER_WARN",
    "SEVERITY_NUMBER_WARN2",
    "SEVERITY_NUMBER_WARN3",
    "SEVERITY_NUMBER_WARN4",
    "SEVERITY_NUMBER_ERROR",
    "SEVERITY_NUMBER_ERROR2",
    "SEVERITY_NUMBER_ERROR3",
    "SEVERITY_NUMBER_ERROR4",
    "SEVERITY_NUMBER_FATAL",
    "SEVERITY_NUMBER_FATAL2",
    "SEVERITY_NUMBER_FATAL3",
    "SEVERITY_NUMBER_FATAL4",
];
const KINDS: &[&str] = &[
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];
const STATUSES: &[&str] = &["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"];
const TEMPORALITIES: &[&str] = &[
    "AGGREGATION_TEMPORALITY_UNSPECIFIED",
    "AGGREGATION_TEMPORALITY_DELTA",
    "AGGREGATION_TEMPORALITY_CUMULATIVE",
];
const TYPES: &[&str] = &[
    "METRIC_DATA_TYPE_NONE",
    "METRIC_DATA_TYPE_GAUGE",
    "METRIC_DATA_TYPE_SUM",
    "METRIC_DATA_TYPE_HISTOGRAM",
    "METRIC_DATA_TYPE_EXPONENTIAL_HISTOGRAM",
    "METRIC_DATA_TYPE_SUMMARY",
];
const FLAGS: &[&str] = &["FLAG_NONE", "FLAG_NO_RECORDED_VALUE"];

/// Formats an error for an unknown name, with a suggestion if there is one.
fn describe_unknown(problem: &str, name: &str, suggestion: Option<&str>) -> String {
    match suggestion {
        Some(suggestion) => format!("{problem} {name}, did you mean {suggestion}?"),
        None => format!("{problem} {name}"),
    }
}

impl Compiler {
    fn function(&self, name: &str) -> Option<&'static OttlFunction> {
        let mut all = available_functions(self.target.functions, self.target.level);
        all.find(|function| function.name == name)
    }

    fn is_local(&self, name: &str) -> bool {
        self.locals.iter().flatten().any(|local| local == name)
    }

    /// Compiles an expression that yields a value.
    fn value(&mut self, expression: &Expression) -> Result<Expr, CompileError> {
        let at = expression.at;
        let literal = match &expression.node {
            SyntaxNode::Nil => Value::Nil,
            SyntaxNode::Bool(value) => Value::Bool(*value),
            SyntaxNode::Int(number) => Value::Int(*number),
            SyntaxNode::Double(number) => Value::Double(*number),
            SyntaxNode::Text(text) => text.clone().into(),
            SyntaxNode::Bytes(bytes) => Value::Bytes(bytes.clone().into()),
            SyntaxNode::Name(name) => {
                let symbols = list_symbols(self.target.level);
                let found = symbols.iter().find(|(known, _)| known == name);
                match found {
                    Some((_, number)) => Value::Int(*number),
                    None => {
                        let suggestion =
                            find_similar(name, symbols.iter().map(|(known, _)| *known));
                        return Err(CompileError::new(
                            at,
                            describe_unknown("unknown enum symbol", name, suggestion),
                        ));
                    }
                }
            }
            SyntaxNode::Path(segments) => return self.path(at, segments),
            SyntaxNode::Call(call) => return self.converter(at, call),
            SyntaxNode::List(values) => {
                let values = values.iter().map(|value| self.value(value));
                return Ok(fold_list(values.collect::<Result<_, _>>()?));
            }
            SyntaxNode::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| {
                    let value = self.value(value)?;
                    Ok((key.clone(), value))
                });
                return Ok(fold_map(entries.collect::<Result<_, CompileError>>()?));
            }
            SyntaxNode::Signed(is_minus, value) => {
                let value = self.number(value)?;
                return Ok(match (is_minus, value) {
                    (false, value) => value,
                    (true, Expr::Literal(Value::Int(number))) => Expr::Literal((-number).into()),
                    (true, Expr::Literal(Value::Double(number))) => Expr::Literal((-number).into()),
                    (true, value) => Expr::Minus(Box::new(value)),
                });
            }
            SyntaxNode::Math(operator, left, right) => {
                let left = self.number(left)?;
                let right = self.number(right)?;
                let known = match (&left, &right) {
                    (Expr::Literal(left), Expr::Literal(right)) => {
                        math::calculate(left.borrowed(), *operator, right.borrowed()).ok()
                    }
                    _ => None,
                };
                return Ok(match known {
                    Some(value) => Expr::Literal(value),
                    None => Expr::Math(*operator, Box::new((left, right))),
                });
            }
            SyntaxNode::Lambda(..) => {
                return Err(CompileError::new(at, "a lambda is not allowed here"));
            }
            SyntaxNode::Compare(..)
            | SyntaxNode::Not(_)
            | SyntaxNode::All(_)
            | SyntaxNode::Any(_) => {
                return Err(CompileError::new(at, "expected a value, found a condition"));
            }
        };
        Ok(Expr::Literal(literal))
    }

    /// Compiles an operand of an arithmetic expression.
    fn number(&mut self, expression: &Expression) -> Result<Expr, CompileError> {
        match &expression.node {
            SyntaxNode::Nil
            | SyntaxNode::Bool(_)
            | SyntaxNode::Text(_)
            | SyntaxNode::Bytes(_)
            | SyntaxNode::List(_)
            | SyntaxNode::Map(_) => {
                let message = format!("{expression} is not a valid arithmetic operand");
                Err(CompileError::new(expression.at, message))
            }
            _ => self.value(expression),
        }
    }

    fn path(&mut self, at: usize, segments: &[PathSegment]) -> Result<Expr, CompileError> {
        let name = &segments[0].name;
        if !self.is_local(name) {
            let earlier_inputs = self.item_inputs;
            let path = self.resolve_path(at, segments)?;
            return Ok(self.cache_per_resource(Expr::Path(Box::new(path)), earlier_inputs));
        }
        if segments.len() > 1 {
            let message = format!("{name} is a lambda parameter; access its fields with [\"key\"]");
            return Err(CompileError::new(at, message));
        }
        let keys = self.keys(&segments[0].keys)?;
        self.item_inputs += 1;
        Ok(Expr::Local(name.clone(), keys))
    }

    /// Caches an expression unless compiling it has raised `item_inputs` above `earlier_inputs`.
    fn cache_per_resource(&self, expression: Expr, earlier_inputs: usize) -> Expr {
        if self.item_inputs > earlier_inputs || self.target.level == ContextLevel::Resource {
            return expression;
        }
        Expr::PerResource(Box::new(ResourceExpr::new(expression)))
    }

    /// Compiles a path to a telemetry field.
    fn resolve_path(
        &mut self,
        at: usize,
        segments: &[PathSegment],
    ) -> Result<ResolvedPath, CompileError> {
        let field = resolve(self.target.level, self.target.names, at, segments)?;
        let last = segments.last().map_or(&[][..], |segment| &segment.keys);
        let keys = self.keys(last)?;
        let path = ResolvedPath { field, keys };
        self.item_inputs += usize::from(!path.is_in_resource());
        Ok(path)
    }

    fn keys(&mut self, keys: &[Expression]) -> Result<Vec<PathKey>, CompileError> {
        let keys = keys.iter().map(|key| {
            Ok(match self.value(key)? {
                Expr::Literal(Value::Text(text)) => PathKey::Text(text.into_owned()),
                Expr::Literal(Value::Int(index)) => PathKey::Index(index),
                Expr::Literal(other) => {
                    let kind = other.type_name();
                    let message = format!("a key must be a string or an int, got {kind}");
                    return Err(CompileError::new(key.at, message));
                }
                value => PathKey::Value(value),
            })
        });
        keys.collect()
    }

    fn converter(&mut self, at: usize, call: &tree::CallExpression) -> Result<Expr, CompileError> {
        if call
            .name
            .starts_with(|first: char| first.is_ascii_lowercase())
        {
            let message = format!(
                "converter names must start with an uppercase letter but got '{}'",
                call.name
            );
            return Err(CompileError::new(at, message));
        }

        let earlier_inputs = self.item_inputs;
        let call = self.call(at, call)?;
        self.item_inputs += usize::from(!call.function.is_pure());
        Ok(self.cache_per_resource(Expr::Call(Box::new(call)), earlier_inputs))
    }

    fn call(
        &mut self,
        at: usize,
        call: &tree::CallExpression,
    ) -> Result<FunctionCall, CompileError> {
        let name = &call.name;
        let Some(function) = self.function(name) else {
            let known = available_functions(self.target.functions, self.target.level);
            let suggestion = find_similar(name, known.map(|function| function.name));
            return Err(CompileError::new(
                at,
                describe_unknown("undefined function", name, suggestion),
            ));
        };
        if let (FunctionImpl::Edit(_), Some(key)) = (function.run, call.keys.first()) {
            let message = format!("only paths and converters may be indexed, not {name}");
            return Err(CompileError::new(key.at, message));
        }
        let mut arguments = self.arguments(at, function, &call.arguments)?;
        if let Some(check) = function.check {
            check(&mut arguments, self.target.compile)
                .map_err(|error| CompileError::new(at, error.to_string()))?;
        }
        Ok(FunctionCall {
            function,
            arguments,
            keys: self.keys(&call.keys)?,
        })
    }

    /// Compiles a boolean expression.
    fn condition(&mut self, expression: &Expression) -> Result<Condition, CompileError> {
        let at = expression.at;
        Ok(match &expression.node {
            SyntaxNode::Bool(value) => Condition::Always(*value),
            SyntaxNode::Not(inner) => match self.condition(inner)? {
                Condition::Always(value) => Condition::Always(!value),
                inner => Condition::Not(Box::new(inner)),
            },
            SyntaxNode::All(parts) => {
                let mut parts = self.conditions(parts)?;
                if parts
                    .iter()
                    .any(|part| matches!(part, Condition::Always(false)))
                {
                    return Ok(Condition::Always(false));
                }
                parts.retain(|part| !matches!(part, Condition::Always(_)));
                match parts.len() {
                    0 => Condition::Always(true),
                    1 => parts.remove(0),
                    _ => Condition::All(parts),
                }
            }
            SyntaxNode::Any(parts) => {
                let mut parts = self.conditions(parts)?;
                if parts
                    .iter()
                    .any(|part| matches!(part, Condition::Always(true)))
                {
                    return Ok(Condition::Always(true));
                }
                parts.retain(|part| !matches!(part, Condition::Always(_)));
                match parts.len() {
                    0 => Condition::Always(false),
                    1 => parts.remove(0),
                    _ => Condition::Any(parts),
                }
            }
            SyntaxNode::Compare(operator, left, right) => {
                match (self.value(left)?, self.value(right)?) {
                    (Expr::Literal(left), Expr::Literal(right)) => {
                        Condition::Always(compare(&left, *operator, &right))
                    }
                    sides => Condition::Compare(*operator, Box::new(sides)),
                }
            }
            SyntaxNode::Call(call) => Condition::Call(Box::new(self.converter(at, call)?)),
            _ => {
                let message = "expected a comparison or a converter that returns a boolean";
                return Err(CompileError::new(at, message));
            }
        })
    }

    fn conditions(&mut self, parts: &[Expression]) -> Result<Vec<Condition>, CompileError> {
        parts.iter().map(|part| self.condition(part)).collect()
    }
}

/// Folds a list of literals into one literal.
fn fold_list(values: Vec<Expr>) -> Expr {
    let literals = values.iter().map(|value| value.literal().cloned());
    match literals.collect::<Option<Vec<_>>>() {
        Some(values) => Expr::Literal(Value::List(values)),
        None => Expr::List(values),
    }
}

fn fold_map(entries: Vec<(String, Expr)>) -> Expr {
    let literals = entries
        .iter()
        .map(|(key, value)| Some((key.clone(), value.literal()?.clone())));
    match literals.collect::<Option<Vec<_>>>() {
        Some(entries) => Expr::Literal(OrderedMap::from_iter(entries).into()),
        None => Expr::Map(entries),
    }
}
