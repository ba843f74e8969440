//! Go text templates with the Sprig functions, used by `stage.template`, `stage.replace` and
//! `prometheus.exporter.process`.

mod clock;
mod functions;
mod lexer;
mod parser;
mod run;
mod semver;
mod value;

use std::{borrow::Cow, fmt};

pub use clock::set_clock;
use parser::TemplateTree;
pub use value::TemplateValue;

/// A compiled template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template(TemplateTree);

/// Why a template cannot be compiled or executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A syntax error or an unknown function.
    #[error("{0}")]
    Parse(String),
    /// A function or action failed on the data.
    #[error("{0}")]
    Execute(String),
}

impl TemplateError {
    fn parse(message: impl fmt::Display) -> Self {
        Self::Parse(message.to_string())
    }

    fn execute(message: impl fmt::Display) -> Self {
        Self::Execute(message.to_string())
    }
}

/// A plain message is an execution error; the parser names its variant.
impl From<String> for TemplateError {
    fn from(message: String) -> Self {
        Self::Execute(message)
    }
}

impl From<&str> for TemplateError {
    fn from(message: &str) -> Self {
        Self::execute(message)
    }
}

impl Template {
    /// Compiles a template.
    ///
    /// # Errors
    /// Fails on a syntax error or an unknown function.
    pub fn new(text: &str) -> Result<Self, TemplateError> {
        parser::parse_template(text).map(Self)
    }

    /// Executes the template on name-value pairs. For duplicate names, the last value wins.
    ///
    /// # Errors
    /// Fails if a function rejects its arguments.
    pub fn run(&self, data: &[(&str, Cow<'_, str>)]) -> Result<String, TemplateError> {
        run::execute_template(&self.0, data)
    }

    /// Executes the template on an arbitrary value.
    ///
    /// # Errors
    /// See [`Template::run`].
    pub fn run_on(&self, value: &TemplateValue) -> Result<String, TemplateError> {
        run::run_on(&self.0, value)
    }
}

#[cfg(test)]
mod tests;
