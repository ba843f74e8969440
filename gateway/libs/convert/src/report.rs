//! What a conversion has to say beside its result.

use std::fmt;

/// How much something matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Good to know.
    Info,
    /// Something is different afterwards.
    Warning,
    /// Something is missing in the result.
    Error,
    /// There is no result.
    Critical,
}

impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Info => "Info",
            Self::Warning => "Warning",
            Self::Error => "Error",
            Self::Critical => "Critical",
        };
        formatter.write_str(name)
    }
}

/// Something that a person should read. It quotes names of the source and none of its values, which may be
/// secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// How much it matters.
    pub level: Level,
    /// The line of the source, counted from 1; none if it is about the whole.
    pub line: Option<usize>,
    /// What is so, and what to do.
    pub message: String,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "({}) ", self.level)?;
        if let Some(line) = self.line {
            write!(formatter, "line {line}: ")?;
        }
        formatter.write_str(&self.message)
    }
}

/// Collects what is to be said.
#[derive(Debug, Default)]
pub(crate) struct Report {
    diagnostics: Vec<Diagnostic>,
}

impl Report {
    pub(crate) fn add(
        &mut self,
        level: Level,
        line: impl Into<Option<usize>>,
        message: impl Into<String>,
    ) {
        let diagnostic = Diagnostic {
            level,
            line: line.into(),
            message: message.into(),
        };
        // A value that many parts of the result are made of is named once.
        if !self.diagnostics.contains(&diagnostic) {
            self.diagnostics.push(diagnostic);
        }
    }

    pub(crate) fn error(&mut self, line: usize, message: impl Into<String>) {
        self.add(Level::Error, line, message);
    }

    pub(crate) fn warn(&mut self, line: usize, message: impl Into<String>) {
        self.add(Level::Warning, line, message);
    }

    /// How many errors there are.
    pub(crate) fn errors(&self) -> usize {
        let errors = self
            .diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.level >= Level::Error);
        errors.count()
    }

    /// All that was said, in the order of the source.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        self.diagnostics.sort_by_key(|diagnostic| diagnostic.line);
        self.diagnostics
    }
}
