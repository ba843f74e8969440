//! What is needed to try a component out alone, with data that passed it.

use std::num::NonZeroU64;

use syntax::{FieldKind, Schema, SourceFile};

use super::{App, check};
use crate::{batch::Batch, components::test_mode, graph::Stability};

impl App {
    /// Whether a component of this kind can be tried out alone.
    pub fn can_be_tried(name: &str) -> bool {
        Self::definition(name).is_some_and(test_mode::stands_alone)
    }

    /// The names of all arguments of such a component that are secrets.
    pub fn secrets(name: &str) -> Vec<&'static str> {
        let arguments = Self::definition(name).map(|definition| (definition.arguments)());
        let mut open: Vec<&'static Schema> = arguments.into_iter().collect();
        let (mut seen, mut names) = (Vec::<&Schema>::new(), Vec::new());
        while let Some(schema) = open.pop() {
            // A block may contain itself.
            if seen.iter().any(|known| std::ptr::eq(*known, schema)) {
                continue;
            }
            seen.push(schema);
            for field in &schema.fields {
                match field.kind {
                    FieldKind::Block { schema, .. } => open.push(schema()),
                    // One that may be a plain text is a secret where its value is one, and no text that is written.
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

    /// What refers to somebody who takes data, in place of a handle of this type.
    pub fn sink(type_name: &str) -> Option<&'static str> {
        test_mode::sink(type_name)
    }

    /// The first items of a batch, as people write them in a test.
    pub fn written(batch: &Batch, items_max: NonZeroU64) -> Vec<String> {
        test_mode::text::written(&batch.payload, items_max)
    }
}

/// A configuration of a block alone, with those who take its data.
pub fn alone(block: &str) -> Vec<SourceFile> {
    vec![
        SourceFile::new("block", block),
        SourceFile::new("next", test_mode::SINKS),
    ]
}

/// What is wrong with the block of such a configuration: each with its line, and whether it is an error.
pub fn faults(files: &[SourceFile]) -> Vec<(u32, bool, String)> {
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
    fn secrets_are_known_by_their_types() {
        assert_eq!(App::secrets("otelcol.processor.redaction"), ["hmac_key"]);
        assert!(App::secrets("loki.write").contains(&"password"));
        assert!(App::can_be_tried("loki.process") && !App::can_be_tried("loki.write"));
    }
}
