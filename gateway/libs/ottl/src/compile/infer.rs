//! Infers the OTTL context of statements from their paths.

use std::collections::BTreeSet;

use protos::Signal;

use super::list_symbols;
use crate::context::ContextLevel;
use crate::functions::{FunctionRegistry, available_functions};
use crate::parser;
use crate::path::{level_of, reach};
use crate::tree::{Expression, PathSegment, SyntaxNode};
use crate::{CompileError, StatementError};

/// Contexts in order of priority. A statement that refers to several runs in the first of them.
const PRIORITY: [ContextLevel; 8] = [
    ContextLevel::Log,
    ContextLevel::Exemplar,
    ContextLevel::DataPoint,
    ContextLevel::Metric,
    ContextLevel::SpanEvent,
    ContextLevel::Span,
    ContextLevel::Scope,
    ContextLevel::Resource,
];

/// The contexts, functions and symbols that the statements use.
#[derive(Default)]
pub(super) struct ContextHints<'t> {
    levels: BTreeSet<ContextLevel>,
    pub(super) paths: Vec<&'t [PathSegment]>,
    pub(super) functions: BTreeSet<&'t str>,
    symbols: BTreeSet<&'t str>,
    locals: Vec<&'t [String]>,
}

/// Infers the context of statements and conditions whose paths all have a context prefix.
///
/// # Errors
/// Fails if no context fits. The error comes with the index of the statement that its offset refers
/// to.
pub(crate) fn infer(
    signal: Signal,
    functions: FunctionRegistry,
    statements: &[&str],
    conditions: &[&str],
) -> Result<ContextLevel, StatementError> {
    let invalid = |text: &str, error| StatementError {
        text: text.to_owned(),
        error,
    };
    let first = statements
        .first()
        .or(conditions.first())
        .map_or("", |text| text);

    let mut trees = Vec::new();
    for text in statements {
        let statement = parser::statement(text).map_err(|error| invalid(text, error))?;
        trees.push(statement.editor);
        trees.extend(statement.condition);
    }
    for text in conditions {
        let condition = parser::expression(text);
        trees.push(condition.map_err(|error| invalid(text, error))?);
    }

    let mut hints = ContextHints::default();
    trees.iter().for_each(|tree| hints.gather(tree));

    let candidates = PRIORITY.into_iter().filter(|level| belongs(*level, signal));
    let named = candidates
        .clone()
        .find(|level| hints.levels.contains(level));
    let fits = |level: &ContextLevel| {
        let known: BTreeSet<&str> = available_functions(functions, *level)
            .map(|function| function.name)
            .collect();
        let symbols: BTreeSet<&str> = list_symbols(*level)
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        hints.functions.is_subset(&known) && hints.symbols.is_subset(&symbols)
    };
    if hints.paths.is_empty() {
        let message = "cannot infer the context because there is no path; specify a context";
        return Err(invalid(first, CompileError::new(0, message)));
    }

    let Some(named) = named else {
        let names: Vec<&str> = candidates.clone().map(ContextLevel::name).collect();
        // Client information is available in every context.
        let found = candidates
            .clone()
            .find(|level| hints.levels.is_empty() && fits(level));
        let message = format!(
            "no path starts with a context that is valid for {signal}: {}",
            names.join(", ")
        );
        return found.ok_or_else(|| invalid(first, CompileError::new(0, message)));
    };
    if fits(&named) {
        return Ok(named);
    }
    // An inner context may provide the missing function or symbol.
    let mut narrower = candidates.filter(|level| *level != named && reach(*level).contains(&named));
    Ok(narrower.find(fits).unwrap_or(named))
}

/// Whether a context exists for a signal.
pub(crate) const fn belongs(level: ContextLevel, signal: Signal) -> bool {
    match level {
        ContextLevel::Resource | ContextLevel::Scope => true,
        ContextLevel::Log => matches!(signal, Signal::Logs),
        ContextLevel::Span | ContextLevel::SpanEvent => matches!(signal, Signal::Traces),
        ContextLevel::Metric | ContextLevel::DataPoint | ContextLevel::Exemplar => {
            matches!(signal, Signal::Metrics)
        }
    }
}

impl<'t> ContextHints<'t> {
    pub(super) fn gather(&mut self, expression: &'t Expression) {
        match &expression.node {
            SyntaxNode::Path(segments) => {
                let first = &segments[0];
                if !self.locals.iter().any(|names| names.contains(&first.name)) {
                    self.paths.push(segments);
                    self.levels
                        .extend(level_of(&first.name).filter(|_| segments.len() > 1));
                }
                segments
                    .iter()
                    .flat_map(|segment| &segment.keys)
                    .for_each(|key| self.gather(key));
            }
            SyntaxNode::Call(call) => {
                self.functions.insert(&call.name);
                call.arguments
                    .iter()
                    .for_each(|(_, value)| self.gather(value));
                call.keys.iter().for_each(|key| self.gather(key));
            }
            // An upper-case name may also be a function, such as `SHA256`.
            SyntaxNode::Name(name)
                if !name.contains(|character: char| character.is_ascii_lowercase()) =>
            {
                if !available_functions(FunctionRegistry::Transform, ContextLevel::Log)
                    .any(|function| function.name == name)
                {
                    self.symbols.insert(name);
                }
            }
            SyntaxNode::List(values) | SyntaxNode::All(values) | SyntaxNode::Any(values) => {
                values.iter().for_each(|value| self.gather(value));
            }
            SyntaxNode::Map(entries) => entries.iter().for_each(|(_, value)| self.gather(value)),
            SyntaxNode::Lambda(names, body) => {
                self.locals.push(names);
                self.gather(body);
                self.locals.pop();
            }
            SyntaxNode::Signed(_, value) | SyntaxNode::Not(value) => self.gather(value),
            SyntaxNode::Math(_, left, right) | SyntaxNode::Compare(_, left, right) => {
                self.gather(left);
                self.gather(right);
            }
            SyntaxNode::Nil
            | SyntaxNode::Bool(_)
            | SyntaxNode::Int(_)
            | SyntaxNode::Double(_)
            | SyntaxNode::Text(_)
            | SyntaxNode::Bytes(_)
            | SyntaxNode::Name(_) => {}
        }
    }
}
