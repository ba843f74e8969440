//! Expressions over named variables instead of a log entry.

use ottl::Compile;

use crate::{ExpressionError, LogEntry, Value, expression::Expression};

/// A compiled expr-lang expression.
#[derive(Clone, Debug)]
pub struct VariableExpression(Expression);

impl VariableExpression {
    /// Compiles an expression that can use the variables in `names`.
    ///
    /// # Errors
    /// Fails if the expression is invalid.
    pub fn new(source: &str, names: &[&str], compile: Compile) -> Result<Self, ExpressionError> {
        Expression::with_body_fields(source, names, compile).map(Self)
    }

    /// Evaluates the expression with an object of variables. A missing one is nil.
    ///
    /// # Errors
    /// Fails if an operand has the wrong type.
    pub fn evaluate(&self, variables: &Value) -> Result<Value, ExpressionError> {
        let mut entry = LogEntry::new("", 0, (0, 0));
        entry.body = variables.clone();
        Ok(self.0.value(&entry)?.into_owned())
    }
}
