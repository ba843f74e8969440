//! Relates a converted Collector configuration to the documents that the user wrote.
//!
//! The converted text has the values of variables, which may be secrets or differ between the nodes
//! of a cluster. So neither diagnostics nor the configuration hash may be based on it.

use std::collections::HashMap;

use ::convert::ORIGIN_COMMENT;
use sha2::{Digest, Sha256};
use syntax::{Diagnostic, Diagnostics, Position, SourceFile, Span};

use crate::graph::CONVERTED_HEADER;

const UNSET_VARIABLES: &str = "// Unset variables: ";

/// Returns the converted file with a first line that identifies its documents, and a second one with
/// their unset variables.
pub(crate) fn add_header(
    converted: &SourceFile,
    documents: &[SourceFile],
    unset_variables: &[String],
) -> SourceFile {
    let mut hash = Sha256::new();
    for document in documents {
        hash.update(document.text());
    }
    let unset = match unset_variables {
        [] => String::new(),
        names => format!("{UNSET_VARIABLES}{}", names.join(", ").escape_debug()),
    };
    SourceFile::new(
        converted.name(),
        format!(
            "{CONVERTED_HEADER}{:x}\n{unset}\n{}",
            hash.finalize(),
            converted.text()
        ),
    )
}

/// Returns the text that is equal on all nodes that run the same configuration.
pub(crate) fn identity(file: &SourceFile) -> &str {
    if is_converted(file) {
        file.line_text(1)
    } else {
        file.text()
    }
}

/// Returns the names of the variables that were unset when the file was converted.
pub(crate) fn unset_variables(file: &SourceFile) -> Option<&str> {
    is_converted(file)
        .then(|| file.line_text(2))?
        .strip_prefix(UNSET_VARIABLES)
}

fn is_converted(file: &SourceFile) -> bool {
    file.name().ends_with(" as converted") && file.text().starts_with(CONVERTED_HEADER)
}

/// Moves the diagnostics of converted files to the user's lines. An excerpt shows only the name of
/// the generated argument or block, because secrets in YAML cannot be redacted reliably.
pub(crate) fn relocate(diagnostics: &Diagnostics) -> Diagnostics {
    let mut excerpts: HashMap<&str, Vec<&str>> = HashMap::new();
    for origin in diagnostics.iter().filter_map(find_origin) {
        let lines = excerpts.entry(origin.document).or_default();
        lines.resize(lines.len().max(origin.line as usize), "");
        lines[origin.line as usize - 1] = origin.statement;
    }
    let files: HashMap<_, _> = excerpts
        .into_iter()
        .map(|(name, lines)| (name, SourceFile::new(name, lines.join("\n"))))
        .collect();

    let relocate_one = |diagnostic: &Diagnostic| {
        let Some(SourceOrigin { document, line, .. }) = find_origin(diagnostic) else {
            return diagnostic.clone();
        };
        let file = files[document].clone();
        let start = file.offset(Position { line, column: 1 });
        let end = start + file.line_text(line).len() as u32;
        Diagnostic {
            file,
            span: Span { start, end },
            ..diagnostic.clone()
        }
    };
    diagnostics.iter().map(relocate_one).collect()
}

struct SourceOrigin<'a> {
    document: &'a str,
    line: u32,
    /// The name of the first argument or block that the line became.
    statement: &'a str,
}

fn find_origin(diagnostic: &Diagnostic) -> Option<SourceOrigin<'_>> {
    let file = Some(&diagnostic.file).filter(|file| is_converted(file))?;
    (1..file.line_of(diagnostic.span.start))
        .rev()
        .find_map(|number| {
            let location = file.line_text(number).trim().strip_prefix(ORIGIN_COMMENT)?;
            let (document, line) = location.rsplit_once(':')?;
            Some(SourceOrigin {
                document,
                line: line.parse().ok()?,
                statement: file.line_text(number + 1).split_whitespace().next()?,
            })
        })
}
