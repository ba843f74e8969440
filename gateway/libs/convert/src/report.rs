//! Conversion diagnostics.

use std::{collections::BTreeSet, fmt};

use crate::yaml::{MapEntry, NodeContent, ReadFlag, YamlNode};

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiagnosticLevel {
    /// A setting was ignored without affecting the data.
    Info,
    /// The result behaves differently in operation.
    Warning,
    /// The result only approximates a setting. This fails a conversion, but not a gateway that runs
    /// the source file directly. An exclusion, filter or mask is never only inexact.
    Inexact,
    /// Something is missing from the result, or is only approximated.
    Error,
    /// No result can be generated.
    Critical,
}

impl fmt::Display for DiagnosticLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Info => "Info",
            Self::Warning => "Warning",
            Self::Inexact => "Inexact",
            Self::Error => "Error",
            Self::Critical => "Critical",
        };
        formatter.write_str(name)
    }
}

/// A conversion diagnostic. It quotes keys from the source but never values, which may be secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The severity.
    pub level: DiagnosticLevel,
    /// The one-based source line, or `None` for the whole file.
    pub line: Option<usize>,
    /// The problem and how to fix it.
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

/// Whether a key of a source file excludes or removes data. Ignoring such a key is an error, even if
/// the source program ignores it too, because the result would send data that its author withheld.
pub(crate) fn is_filter_key(key: &str) -> bool {
    const KEYS: [&str; 8] = [
        "drop_event",
        "drop_fields",
        "include_fields",
        "include_files",
        "include_lines",
        "include_matches",
        "keep_keys",
        "remove_keys",
    ];
    let name = key.rsplit('.').next().unwrap_or(key);
    name.starts_with("exclude") || KEYS.contains(&name)
}

/// Whether an entry, or one nested in it, excludes or removes data.
pub(crate) fn states_filter(entry: &MapEntry) -> bool {
    is_filter_key(&entry.key) && !entry.value.is_off() || contains_filter(&entry.value)
}

/// Whether a map or list has an entry that [`states_filter`].
pub(crate) fn contains_filter(node: &YamlNode) -> bool {
    match &node.content {
        NodeContent::Scalar { .. } => false,
        NodeContent::List(elements) => elements.iter().any(contains_filter),
        NodeContent::Map(entries) => entries.iter().any(states_filter),
    }
}

/// The error for a key that [`states_filter`], but that has no effect where it is.
pub(crate) fn misplaced_filter(key: &str) -> String {
    format!(
        "`{key}` has no effect here, so the data that it filters would be sent; correct, move or remove it"
    )
}

/// Collects diagnostics.
#[derive(Debug, Default)]
pub(crate) struct ConversionReport {
    diagnostics: Vec<Diagnostic>,
    pub(crate) unset_variables: BTreeSet<String>,
    /// The keys that must be read before the conversion ends, with their lines.
    expected_reads: Vec<(String, usize, ReadFlag)>,
}

impl ConversionReport {
    pub(crate) fn add(
        &mut self,
        level: DiagnosticLevel,
        line: impl Into<Option<usize>>,
        message: impl Into<String>,
    ) {
        let diagnostic = Diagnostic {
            level,
            line: line.into(),
            message: message.into(),
        };
        // A setting that affects several components is reported once.
        if !self.diagnostics.contains(&diagnostic) {
            self.diagnostics.push(diagnostic);
        }
    }

    pub(crate) fn error(&mut self, line: usize, message: impl Into<String>) {
        self.add(DiagnosticLevel::Error, line, message);
    }

    pub(crate) fn inexact(&mut self, line: usize, message: impl Into<String>) {
        self.add(DiagnosticLevel::Inexact, line, message);
    }

    pub(crate) fn warn(&mut self, line: usize, message: impl Into<String>) {
        self.add(DiagnosticLevel::Warning, line, message);
    }

    /// Adds a warning at the end of the conversion if a key has a value that was never read, or an
    /// error if that is a filter.
    pub(crate) fn expect_read(&mut self, entry: &MapEntry) {
        let value = &entry.value;
        if value.text().is_some_and(|text| !text.is_empty()) || value.children().next().is_some() {
            self.expected_reads
                .push((entry.key.clone(), entry.line, entry.read.clone()));
        }
    }

    /// Returns the number of errors.
    pub(crate) fn errors(&self) -> usize {
        let errors = self
            .diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.level >= DiagnosticLevel::Error);
        errors.count()
    }

    pub(crate) fn errors_mut(&mut self) -> impl Iterator<Item = &mut Diagnostic> {
        let diagnostics = self.diagnostics.iter_mut();
        diagnostics.filter(|diagnostic| diagnostic.level >= DiagnosticLevel::Error)
    }

    /// Returns the diagnostics in source order.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        for (key, line, read) in std::mem::take(&mut self.expected_reads) {
            if read.is_set() {
                continue;
            }
            if is_filter_key(&key) {
                self.error(line, misplaced_filter(&key));
            } else {
                let reason = "it has no effect on the converted configuration";
                self.warn(line, format!("`{key}` is ignored: {reason}"));
            }
        }
        self.diagnostics.sort_by_key(|diagnostic| diagnostic.line);
        self.diagnostics
    }
}
