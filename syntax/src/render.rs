//! Renders diagnostics as source excerpts with carets, or as JSON.

use std::fmt::Write;

use serde_json::json;

use crate::diagnostic::{Diagnostic, Diagnostics};

/// Tabs are expanded to this width, so that the carets line up.
const TAB_COLUMNS: usize = 4;

/// Maximum excerpt length in characters, so that a minified line does not hide the message.
const EXCERPT_CHARS_MAX: usize = 200;

pub(crate) fn text(diagnostics: &Diagnostics) -> String {
    let mut out = String::new();
    for (index, diagnostic) in diagnostics.iter().enumerate() {
        if index > 0 {
            out.push('\n');
        }
        excerpt(&mut out, diagnostic, None);
    }
    out
}

/// Renders one diagnostic. If `instead` replaces the source line, carets are omitted because the
/// columns no longer apply.
pub(crate) fn excerpt(out: &mut String, diagnostic: &Diagnostic, instead: Option<&str>) {
    let Diagnostic {
        severity,
        file,
        span,
        message,
        notes,
    } = diagnostic;
    let at = file.position(span.start);
    let number = at.line.to_string();
    let margin = " ".repeat(number.len());
    let (line, column) = match instead {
        Some(line) => (line, 0),
        None => (file.line_text(at.line), at.column as usize - 1),
    };
    // The carets cover the span's first line, and at least one column.
    let spanned = file
        .slice(*span)
        .lines()
        .next()
        .unwrap_or("")
        .trim_end()
        .chars()
        .count();
    // A long line is shown from shortly before the span.
    let skip = if line.chars().count() > EXCERPT_CHARS_MAX {
        column.saturating_sub(40)
    } else {
        0
    };
    let width = |from: usize, count: usize| -> usize {
        let shown = line.chars().skip(from).take(count);
        shown.map(|c| if c == '\t' { TAB_COLUMNS } else { 1 }).sum()
    };
    let shown: String = line.chars().skip(skip).take(EXCERPT_CHARS_MAX).collect();
    let shown = shown.replace('\t', &" ".repeat(TAB_COLUMNS));
    let indent = " ".repeat(width(skip, column - skip));
    let reach = spanned.min(EXCERPT_CHARS_MAX - (column - skip).min(EXCERPT_CHARS_MAX - 1));
    let carets = "^".repeat(width(column, reach).max(1));

    // Writing to a `String` cannot fail.
    let _ = writeln!(out, "{severity}: {message}");
    let _ = writeln!(out, "{margin}--> {}:{}:{}", file.name(), at.line, at.column);
    let _ = writeln!(out, "{margin} |");
    let _ = writeln!(out, "{number} | {}", shown.trim_end());
    if instead.is_none() {
        let _ = writeln!(out, "{margin} | {indent}{carets}");
    }
    for note in notes {
        let _ = writeln!(out, "{margin} = {note}");
    }
}

pub(crate) fn json(diagnostics: &Diagnostics) -> serde_json::Value {
    let list = diagnostics.iter().map(|diagnostic| {
        let start = diagnostic.file.position(diagnostic.span.start);
        let end = diagnostic.file.position(diagnostic.span.end);
        json!({
            "severity": diagnostic.severity.to_string(),
            "file": diagnostic.file.name(),
            "start": { "line": start.line, "column": start.column, "offset": diagnostic.span.start },
            "end": { "line": end.line, "column": end.column, "offset": diagnostic.span.end },
            "message": diagnostic.message,
            "notes": diagnostic.notes,
        })
    });
    serde_json::Value::Array(list.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::{SourceFile, Span};

    #[test]
    fn carets_underline_the_span() {
        let file = SourceFile::new("config.alloy", "a = 1\n\tb = [x, y]\n");
        let mut diagnostics = Diagnostics::default();
        diagnostics.push(
            Diagnostic::error(&file, Span::new(12, 13), "identifier \"x\" does not exist")
                .with_note("help: did you mean \"y\"?"),
        );
        diagnostics.push(Diagnostic::warning(&file, Span::new(0, 5), "odd"));
        let expected = "\
error: identifier \"x\" does not exist
 --> config.alloy:2:7
  |
2 |     b = [x, y]
  |          ^
  = help: did you mean \"y\"?

warning: odd
 --> config.alloy:1:1
  |
1 | a = 1
  | ^^^^^
";
        assert_eq!(diagnostics.render(), expected);
        assert_eq!(diagnostics.to_json()[0]["start"]["column"], 7);
    }

    #[test]
    fn multiline_and_empty_spans_show_their_first_line() {
        let file = SourceFile::new("f", format!("{}x = {{\n}}", " ".repeat(500)));
        for span in [Span::new(500, 508), Span::new(508, 508), Span::new(0, 508)] {
            let shown = text(&Diagnostic::error(&file, span, "m").into());
            assert_eq!(shown.lines().count(), 5, "{shown}");
            assert!(shown.lines().all(|line| line.len() < 300), "{shown}");
        }
    }
}
