//! Go text templates with the Sprig functions, used by `stage.template`, `stage.replace` and
//! `prometheus.exporter.process`.

mod functions;
mod lexer;
mod parser;
mod run;
mod semver;
mod value;

use std::borrow::Cow;

use parser::Tree;
pub use value::Datum;

/// A compiled template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template(Tree);

impl Template {
    /// Compiles a template.
    ///
    /// # Errors
    /// Fails on a syntax error or an unknown function.
    pub fn new(text: &str) -> Result<Self, String> {
        parser::parse(text).map(Self)
    }

    /// Executes the template on name-value pairs. For duplicate names, the last value wins.
    ///
    /// # Errors
    /// Fails if a function rejects its arguments.
    pub fn run(&self, data: &[(&str, Cow<'_, str>)]) -> Result<String, String> {
        run::run(&self.0, data)
    }

    /// Executes the template on an arbitrary value.
    ///
    /// # Errors
    /// See [`Template::run`].
    pub fn run_on(&self, value: &Datum) -> Result<String, String> {
        run::run_on(&self.0, value)
    }
}

#[cfg(test)]
mod tests;
