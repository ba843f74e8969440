//! Parses test files, which contain `test` blocks and, optionally, ordinary components.

use std::{collections::BTreeMap, path::Path, time::Duration};

use syntax::{
    Diagnostic, Diagnostics, Evaluator, Object, SourceFile, Span, Value, ast::Statement,
    eval::EmptyScope, value::FromValue,
};

use super::super::sources::read_file;
use crate::error::CommandError;
use crate::graph::standard_library;

/// A test.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TestCase {
    /// The test's name.
    #[label]
    pub(super) name: String,
    /// The configuration to test: a file or a directory of *.alloy files.
    #[attr]
    pub(super) config: Option<String>,
    /// Environment variables, which override those of the process.
    #[attr(default)]
    pub(super) environment: BTreeMap<String, String>,
    /// Files or directories to load instead of an import's real source, by import ID.
    #[attr(default)]
    pub(super) modules: BTreeMap<String, String>,
    /// The simulated start time.
    #[attr(default = "2026-01-01T00:00:00Z")]
    pub(super) time: String,
    /// Data to send at the start, by component ID.
    #[attr(name = "inputs", default)]
    pub(super) first: BTreeMap<String, Vec<Value>>,
    /// Expected output at the end, by component ID.
    #[attr(name = "outputs", default)]
    pub(super) last: BTreeMap<String, Vec<Value>>,
    /// Data to send to a component.
    #[block(name = "input")]
    pub(super) inputs: Vec<TestInput>,
    /// Expected output of a component.
    #[block(name = "output")]
    pub(super) outputs: Vec<ExpectedOutput>,
}

/// Data to send to a component.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub(super) struct TestInput {
    /// The component ID.
    #[attr]
    pub(super) to: String,
    /// Log lines, samples or OTLP requests to send, or targets for a discovery component to export.
    #[attr(default)]
    pub(super) data: Vec<Value>,
    /// A file with the data: one request, or one item per line.
    #[attr]
    pub(super) file: Option<String>,
    /// The tenant of the data.
    #[attr(default)]
    pub(super) tenant: String,
    /// When to send the data, relative to the start.
    #[attr(default = "0s")]
    pub(super) at: Duration,
    /// Mock exports, which replace the component's real exports.
    #[attr(default)]
    pub(super) exports: Object,
}

/// Expected output of a component.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub(super) struct ExpectedOutput {
    /// The component ID.
    #[attr]
    pub(super) from: String,
    /// The exact expected items, in any order.
    #[attr]
    pub(super) data: Option<Vec<Value>>,
    /// A file with the exact expected items.
    #[attr]
    pub(super) file: Option<String>,
    /// Checks only this tenant's data. By default, all tenants are checked.
    #[attr]
    pub(super) tenant: Option<String>,
    /// When to check, relative to the start. By default, at the end of the test.
    #[attr]
    pub(super) at: Option<Duration>,
    /// The expected number of lines, samples, data points or spans.
    #[attr]
    pub(super) count: Option<u64>,
    /// Strings that must each appear in at least one item.
    #[attr(default)]
    pub(super) contains: Vec<String>,
    /// Strings that must not appear in any item.
    #[attr(default)]
    pub(super) lacks: Vec<String>,
    /// OTTL conditions that every item must meet.
    #[attr(default)]
    pub(super) conditions: Vec<String>,
}

/// A parsed test file.
pub(super) struct TestFile {
    pub(super) source: SourceFile,
    /// The default configuration for the file's tests.
    pub(super) config: Option<String>,
    /// The file with its tests blanked out, if it defines components.
    pub(super) components: Option<SourceFile>,
    /// The tests with their line numbers.
    pub(super) tests: Vec<(u32, TestCase)>,
}

impl TestFile {
    /// Reads and parses a test file.
    ///
    /// # Errors
    /// Returns all diagnostics, rendered as text.
    pub(super) fn read(path: &Path) -> Result<Self, CommandError> {
        Self::parse(read_file(path)?)
    }

    fn parse(source: SourceFile) -> Result<Self, CommandError> {
        let (file, mut diagnostics) = syntax::parse(&source);
        if diagnostics.has_errors() {
            return Err(diagnostics.render().into());
        }

        let library = standard_library();
        let evaluator = Evaluator::new(&source, &EmptyScope, &library);
        let mut config = None;
        let mut tests = Vec::new();
        let mut environment = BTreeMap::new();
        let mut rest = source.text().as_bytes().to_vec();
        let mut has_components = false;
        for statement in &file.body.statements {
            match statement {
                Statement::Attribute(attribute) if attribute.name.text == "config" => {
                    match evaluate_attribute(&source, &evaluator, attribute) {
                        Ok(path) => config = Some(path),
                        Err(error) => diagnostics.push(error),
                    }
                }
                Statement::Attribute(attribute) if attribute.name.text == "environment" => {
                    match evaluate_attribute(&source, &evaluator, attribute) {
                        Ok(variables) => environment = variables,
                        Err(error) => diagnostics.push(error),
                    }
                }
                Statement::Attribute(attribute) => {
                    let message = "only config and environment are allowed as top-level attributes";
                    diagnostics.push(Diagnostic::error(&source, attribute.name.span, message));
                }
                Statement::Block(block) if block.name.dotted() == "test" => {
                    let (test, error) = syntax::decode::<TestCase>(block, &evaluator);
                    diagnostics.extend(error);
                    let line = source.line_of(block.span.start);
                    tests.extend(test.map(|test| (line, test)));
                }
                Statement::Block(_) => {
                    has_components = true;
                    continue;
                }
            }
            blank_out(&mut rest, statement.span());
        }

        for (_, test) in &mut tests {
            let own = std::mem::replace(&mut test.environment, environment.clone());
            test.environment.extend(own);
        }
        report_duplicate_names(&source, &tests, &mut diagnostics);
        if tests.is_empty() && !diagnostics.has_errors() {
            let message = "this file contains no test block";
            diagnostics.push(Diagnostic::error(&source, Span::default(), message));
        }
        if diagnostics.has_errors() {
            diagnostics.sort();
            return Err(diagnostics.render().into());
        }

        let rest = String::from_utf8_lossy(&rest).into_owned();
        Ok(Self {
            components: has_components.then(|| SourceFile::new(source.name(), rest)),
            source,
            config,
            tests,
        })
    }
}

/// Evaluates an attribute.
fn evaluate_attribute<T: FromValue>(
    source: &SourceFile,
    evaluator: &Evaluator<'_>,
    attribute: &syntax::ast::Attribute,
) -> Result<T, Diagnostic> {
    let value = evaluator.evaluate(&attribute.value)?;
    let error = |error: syntax::ValueError| {
        let message = format!("{} {error}", attribute.name.text);
        Diagnostic::error(source, attribute.name.span, message)
    };
    T::from_value(&value).map_err(error)
}

/// Replaces a statement with spaces, which keeps the positions in later diagnostics correct.
fn blank_out(text: &mut [u8], span: Span) {
    let range = span.start as usize..span.end as usize;
    let letters = text.get_mut(range).into_iter().flatten();
    letters
        .filter(|byte| **byte != b'\n')
        .for_each(|byte| *byte = b' ');
}

fn report_duplicate_names(source: &SourceFile, tests: &[(u32, TestCase)], found: &mut Diagnostics) {
    for (at, (line, test)) in tests.iter().enumerate() {
        let same = |(_, other): &&(u32, TestCase)| other.name == test.name;
        if let Some((first, _)) = tests[..at].iter().find(same) {
            let message = format!(
                "duplicate test {} on line {line}, first defined on line {first}",
                test.name
            );
            found.push(Diagnostic::error(source, Span::default(), message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_file(text: &str) -> Result<TestFile, String> {
        TestFile::parse(SourceFile::new("t.test", text)).map_err(|error| error.to_string())
    }

    #[test]
    fn components_keep_their_positions() {
        let text =
            "config = \"ä\"\ntest \"a\" {\n\tinputs = {\"x\" = [\"ü\"]}\n}\nloki.echo \"e\" { }\n";
        let file = parse_file(text).unwrap();
        assert_eq!(file.config.as_deref(), Some("ä"));
        let (line, test) = &file.tests[0];
        assert_eq!((*line, &*test.name), (2, "a"));
        let components = file.components.unwrap();
        assert_eq!(components.text().trim(), "loki.echo \"e\" { }");
        assert_eq!(components.text().len(), text.len());
        assert_eq!(
            components.line_of(components.text().find("loki").unwrap() as u32),
            5
        );
    }

    #[test]
    fn tests_inherit_file_environment() {
        let text = "environment = {A = \"1\", B = \"2\"}\ntest \"a\" { }\n\
                    test \"b\" {\n\tenvironment = {B = \"3\"}\n}";
        let file = parse_file(text).unwrap();
        let values = file.tests.iter().map(|(_, test)| {
            let values = test.environment.values().map(String::as_str);
            values.collect::<Vec<_>>()
        });
        assert_eq!(values.collect::<Vec<_>>(), [["1", "2"], ["1", "3"]]);
    }

    #[test]
    fn reports_invalid_files() {
        for (text, message) in [
            ("", "no test block"),
            ("loki.echo \"e\" { }", "no test block"),
            ("x = 1\ntest \"a\" { }", "only config and environment"),
            ("test \"a\" { }\ntest \"a\" { }", "first defined on line 1"),
            ("test \"a\" {\n\toutput { form = \"b\" }\n}", "from"),
            ("config = 1 + \"a\"\ntest \"a\" { }", "config"),
        ] {
            let error = parse_file(text).err().unwrap();
            assert!(error.contains(message), "{message}: {error}");
        }
    }
}
