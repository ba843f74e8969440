//! Support for "Try a change", which runs one component on data that passed through it.

use std::num::NonZeroU64;

use syntax::{FieldKind, Schema, SourceFile};

use super::{App, check};
use crate::{batch::Batch, graph::Stability, test_mode};

impl App {
    /// Whether a component of this type can run on its own.
    pub fn can_be_tried(name: &str) -> bool {
        Self::definition(name).is_some_and(test_mode::stands_alone)
    }

    /// The names of a component type's secret arguments, including those in nested blocks.
    pub fn secrets(name: &str) -> Vec<&'static str> {
        let arguments = Self::definition(name).map(|definition| (definition.arguments)());
        let mut open: Vec<&'static Schema> = arguments.into_iter().collect();
        let mut seen = Vec::<&Schema>::new();
        let mut names = Vec::new();
        while let Some(schema) = open.pop() {
            // A block may contain itself.
            if seen.iter().any(|known| std::ptr::eq(*known, schema)) {
                continue;
            }
            seen.push(schema);
            for field in &schema.fields {
                match field.kind {
                    FieldKind::Block { schema, .. } => open.push(schema()),
                    // An argument that also accepts a string is secret only if its value is, and a
                    // literal never is.
                    _ if field
                        .type_name
                        .replace("secret or string", "")
                        .contains("secret") =>
                    {
                        names.push(field.name.as_str());
                    }
                    _ => {}
                }
            }
        }
        names
    }

    /// The expression for a test sink of this capsule type.
    pub fn sink(type_name: &str) -> Option<&'static str> {
        test_mode::sink(type_name)
    }

    /// Formats the first items of a batch in the input syntax of `corten test`.
    pub fn written(batch: &Batch, items_max: NonZeroU64) -> Vec<String> {
        test_mode::text::format_as_input(&batch.payload, items_max)
    }
}

/// A configuration that consists of one block and the test sinks.
pub fn standalone_config(block: &str) -> Vec<SourceFile> {
    vec![
        SourceFile::new("block", block),
        SourceFile::new("next", test_mode::SINKS),
    ]
}

/// The diagnostics of the block in such a configuration: line, whether it is an error, and message.
pub fn block_diagnostics(files: &[SourceFile]) -> Vec<(u32, bool, String)> {
    let found = check(Stability::Experimental, files);
    let own = found.iter().filter(|found| found.file.same(&files[0]));
    let fault = |found: &syntax::Diagnostic| {
        let lines = std::iter::once(&found.message).chain(&found.notes);
        let message = lines.cloned().collect::<Vec<_>>().join("\n");
        let is_error = found.severity == syntax::Severity::Error;
        (found.file.line_of(found.span.start), is_error, message)
    };
    own.map(fault).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_arguments_are_found_by_type() {
        assert_eq!(App::secrets("otelcol.processor.redaction"), ["hmac_key"]);
        assert!(App::secrets("loki.write").contains(&"password"));
        assert!(App::can_be_tried("loki.process") && !App::can_be_tried("loki.write"));
    }
}
