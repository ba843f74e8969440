//! Compiles statements and conditions for the resources and scopes of OTLP profiles, which are
//! encoded like those of logs. The profiles themselves are never decoded.

use protos::Signal;

use super::{ConditionSequence, ErrorMode, StatementError, StatementSequence, find_level};
use crate::functions::{Compile, FunctionRegistry};
use crate::{CompileError, ContextLevel, parser};

impl StatementSequence {
    /// Like [`StatementSequence::new`], for a profiles request.
    ///
    /// # Errors
    /// Also fails if the context is not `resource` or `scope`.
    pub fn for_profiles(
        level: Option<ContextLevel>,
        statements: &[String],
        conditions: &[String],
        mode: ErrorMode,
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        check_level(level, FunctionRegistry::Transform, statements, conditions)?;
        Self::new(Signal::Logs, level, statements, conditions, mode, compile)
    }
}

impl ConditionSequence {
    /// Compiles conditions for a profiles request. Their filter must be one for [`Signal::Logs`].
    ///
    /// # Errors
    /// Fails if a condition is invalid, or if its context is not `resource` or `scope`.
    pub fn for_profiles(
        level: Option<ContextLevel>,
        conditions: &[String],
        compile: Compile,
    ) -> Result<Vec<Self>, Vec<StatementError>> {
        for condition in conditions.chunks(1) {
            check_level(level, FunctionRegistry::Conditions, &[], condition)?;
        }
        match level {
            Some(level) => Ok(vec![Self::new(Signal::Logs, level, conditions, compile)?]),
            None => Self::infer(Signal::Logs, conditions, compile),
        }
    }
}

fn check_level(
    level: Option<ContextLevel>,
    functions: FunctionRegistry,
    statements: &[String],
    conditions: &[String],
) -> Result<(), Vec<StatementError>> {
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    let conditions: Vec<&str> = conditions.iter().map(String::as_str).collect();
    let has_syntax_error = statements
        .iter()
        .any(|text| parser::statement(text).is_err())
        || conditions
            .iter()
            .any(|text| parser::expression(text).is_err());

    match find_level(Signal::Logs, level, functions, &statements, &conditions) {
        Ok((ContextLevel::Resource | ContextLevel::Scope, _)) => Ok(()),
        Err(errors) if has_syntax_error => Err(errors),
        _ => Err(vec![StatementError {
            text: statements
                .first()
                .or(conditions.first())
                .copied()
                .unwrap_or_default()
                .to_owned(),
            error: CompileError::new(
                0,
                "only the resource and scope contexts are supported for profiles",
            ),
        }]),
    }
}
