//! Infers the OTTL context of statements from their paths.

use std::collections::BTreeSet;

use protos::Signal;

use super::symbols;
use crate::context::Level;
use crate::functions::{Functions, known};
use crate::parser;
use crate::path::{level_of, reach};
use crate::tree::{Expression, Node};
use crate::{CompileError, StatementError};

/// Contexts in order of priority. A statement that refers to several runs in the first of them.
const PRIORITY: [Level; 8] = [
    Level::Log,
    Level::Exemplar,
    Level::DataPoint,
    Level::Metric,
    Level::SpanEvent,
    Level::Span,
    Level::Scope,
    Level::Resource,
];

/// The contexts, functions and symbols that the statements use.
#[derive(Default)]
struct Hints<'t> {
    levels: BTreeSet<Level>,
    has_paths: bool,
    functions: BTreeSet<&'t str>,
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
    functions: Functions,
    statements: &[&str],
    conditions: &[&str],
) -> Result<Level, StatementError> {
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
    let mut hints = Hints::default();
    trees.iter().for_each(|tree| hints.gather(tree));
    let candidates = PRIORITY.into_iter().filter(|level| belongs(*level, signal));
    let named = candidates
        .clone()
        .find(|level| hints.levels.contains(level));
    let fits = |level: &Level| {
        let known: BTreeSet<&str> = known(functions, *level)
            .map(|function| function.name)
            .collect();
        let symbols: BTreeSet<&str> = symbols(*level).into_iter().map(|(name, _)| name).collect();
        hints.functions.is_subset(&known) && hints.symbols.is_subset(&symbols)
    };
    if !hints.has_paths {
        let message = "cannot infer the context because there is no path; specify a context";
        return Err(invalid(first, CompileError::new(0, message)));
    }
    let Some(named) = named else {
        let names: Vec<&str> = candidates.clone().map(Level::name).collect();
        // Client information is available in every context.
        let found = candidates
            .clone()
            .find(|level| hints.levels.is_empty() && fits(level));
        let message = format!(
            "no path starts with a context of {signal}: {}",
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
pub(crate) const fn belongs(level: Level, signal: Signal) -> bool {
    match level {
        Level::Resource | Level::Scope => true,
        Level::Log => matches!(signal, Signal::Logs),
        Level::Span | Level::SpanEvent => matches!(signal, Signal::Traces),
        Level::Metric | Level::DataPoint | Level::Exemplar => matches!(signal, Signal::Metrics),
    }
}

impl<'t> Hints<'t> {
    fn gather(&mut self, expression: &'t Expression) {
        match &expression.node {
            Node::Path(segments) => {
                let first = &segments[0];
                if !self.locals.iter().any(|names| names.contains(&first.name)) {
                    self.has_paths = true;
                    self.levels
                        .extend(level_of(&first.name).filter(|_| segments.len() > 1));
                }
                segments
                    .iter()
                    .flat_map(|segment| &segment.keys)
                    .for_each(|key| self.gather(key));
            }
            Node::Call(call) => {
                self.functions.insert(&call.name);
                call.arguments
                    .iter()
                    .for_each(|(_, value)| self.gather(value));
                call.keys.iter().for_each(|key| self.gather(key));
            }
            // An upper-case name may also be a function, such as `SHA256`.
            Node::Name(name) if !name.contains(|letter: char| letter.is_ascii_lowercase()) => {
                if !known(Functions::Transform, Level::Log).any(|function| function.name == name) {
                    self.symbols.insert(name);
                }
            }
            Node::List(values) | Node::All(values) | Node::Any(values) => {
                values.iter().for_each(|value| self.gather(value));
            }
            Node::Map(entries) => entries.iter().for_each(|(_, value)| self.gather(value)),
            Node::Lambda(names, body) => {
                self.locals.push(names);
                self.gather(body);
                self.locals.pop();
            }
            Node::Signed(_, value) | Node::Not(value) => self.gather(value),
            Node::Math(_, left, right) | Node::Compare(_, left, right) => {
                self.gather(left);
                self.gather(right);
            }
            Node::Nil
            | Node::Bool(_)
            | Node::Int(_)
            | Node::Double(_)
            | Node::Text(_)
            | Node::Bytes(_)
            | Node::Name(_) => {}
        }
    }
}
