//! Errors and warnings with source locations.
//!
//! All diagnostics are collected, not only the first. Each refers to its own file, so one list can
//! cover several files.

use std::fmt;

use crate::render;
use crate::source::{SourceFile, Span};

/// Maximum number of parse errors reported per file. A file in another format has one on every
/// line.
pub(crate) const ERRORS_MAX: usize = 100;

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The configuration can run, but probably does not behave as intended.
    Warning,
    /// The configuration cannot run.
    Error,
}

/// An error or warning at a source location.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnostic {
    /// The severity.
    pub severity: Severity,
    /// The source file.
    pub file: SourceFile,
    /// The location in the file.
    pub span: Span,
    /// The message: a lowercase sentence without a full stop.
    pub message: String,
    /// Hints, each a lowercase sentence that usually starts with "help: " or "note: ".
    pub notes: Vec<String>,
}

/// A list of diagnostics, in the order they were reported.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Diagnostics {
    list: Vec<Diagnostic>,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

impl Diagnostic {
    /// Renders like [`Diagnostics::render`], but shows `line` instead of the source line.
    pub fn render_with(&self, line: &str) -> String {
        let mut out = String::new();
        render::excerpt(&mut out, self, Some(line));
        out
    }

    /// Creates an error.
    pub fn error(file: &SourceFile, span: Span, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            file: file.clone(),
            span,
            message: message.into(),
            notes: Vec::new(),
        }
    }

    /// Creates a warning.
    pub fn warning(file: &SourceFile, span: Span, message: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::error(file, span, message)
        }
    }

    /// Adds a note.
    #[must_use]
    pub fn with_note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }
}

impl fmt::Display for Diagnostic {
    /// One line: `file:line:column: message`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.file.position(self.span.start);
        write!(
            f,
            "{}:{}:{}: {}",
            self.file.name(),
            at.line,
            at.column,
            self.message
        )
    }
}

impl Diagnostics {
    /// Adds a diagnostic.
    pub fn push(&mut self, diagnostic: Diagnostic) {
        self.list.push(diagnostic);
    }

    /// Adds several diagnostics.
    pub fn extend(&mut self, others: impl IntoIterator<Item = Diagnostic>) {
        self.list.extend(others);
    }

    /// Whether any diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.iter()
            .any(|diagnostic| diagnostic.severity == Severity::Error)
    }

    /// Iterates over the diagnostics.
    pub fn iter(&self) -> std::slice::Iter<'_, Diagnostic> {
        self.list.iter()
    }

    /// Returns the number of diagnostics.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Sorts by file name and position, and removes duplicates.
    pub fn sort(&mut self) {
        self.list.sort_by(|a, b| {
            let key = |d: &Diagnostic| (d.span.start, d.span.end, std::cmp::Reverse(d.severity));
            a.file
                .name()
                .cmp(b.file.name())
                .then_with(|| key(a).cmp(&key(b)))
        });
        self.list.dedup();
    }

    /// Renders each diagnostic with a source excerpt, for a terminal.
    pub fn render(&self) -> String {
        render::text(self)
    }

    /// Returns the diagnostics as a JSON array.
    pub fn to_json(&self) -> serde_json::Value {
        render::json(self)
    }
}

impl From<Diagnostic> for Diagnostics {
    fn from(diagnostic: Diagnostic) -> Self {
        Self {
            list: vec![diagnostic],
        }
    }
}

impl FromIterator<Diagnostic> for Diagnostics {
    fn from_iter<I: IntoIterator<Item = Diagnostic>>(list: I) -> Self {
        Self {
            list: list.into_iter().collect(),
        }
    }
}

impl IntoIterator for Diagnostics {
    type Item = Diagnostic;
    type IntoIter = std::vec::IntoIter<Diagnostic>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}

impl<'a> IntoIterator for &'a Diagnostics {
    type Item = &'a Diagnostic;
    type IntoIter = std::slice::Iter<'a, Diagnostic>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.iter()
    }
}
