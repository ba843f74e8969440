//! Support for "Try a change", which runs one component on data that passed through it.

use std::{collections::BTreeSet, num::NonZeroU64};

use syntax::{
    FieldKind, Schema, SourceFile,
    ast::{Body, Expr},
};

use super::{App, check};
use crate::{batch::Batch, graph::Stability, telemetry::redact, test_mode};

/// The endings of the names of processor arguments whose strings are data, which can be a credential.
const DATA_ARGUMENTS: [&str; 4] = ["address", "endpoint", "url", "value"];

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

    /// Hides the secrets in a block of the component type `name`, so that a copy fails to load until
    /// they are filled in. The patterns and expressions of a processor stay as they are.
    pub fn copyable_source(name: &str, block: &str) -> String {
        let secrets = Self::secrets(name);
        let mut expressions = BTreeSet::new();
        if Self::can_be_tried(name) {
            let (file, _) = syntax::parse(&SourceFile::new("block", block));
            find_expressions("", &file.body, &secrets, &mut expressions);
        }
        redact::copyable_source(block, &secrets, |span| expressions.contains(&span.start))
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

/// Adds the offsets of the literals in a processor's block that match or select telemetry.
fn find_expressions(block: &str, body: &Body, secrets: &[&str], offsets: &mut BTreeSet<u32>) {
    for attribute in body.attributes() {
        let name = attribute.name.text.as_str();
        let is_data = secrets.contains(&name)
            || redact::authenticates(name)
            || redact::holds_headers(name)
            || DATA_ARGUMENTS.iter().any(|end| name.ends_with(end));
        // These maps name fields of a log line. Others, such as targets, hold data.
        let with_maps = matches!(name, "expressions" | "mapping")
            || name == "values" && block != "stage.static_labels";
        if !is_data {
            find_literals(&attribute.value, with_maps, offsets);
        }
    }
    for child in body.blocks() {
        find_expressions(&child.name.dotted(), &child.body, secrets, offsets);
    }
}

fn find_literals(expression: &Expr, with_maps: bool, offsets: &mut BTreeSet<u32>) {
    let parts: Vec<&Expr> = match expression {
        Expr::Literal(literal) => {
            offsets.insert(literal.span.start);
            return;
        }
        Expr::Array(array) => array.elements.iter().collect(),
        Expr::Binary(binary) => vec![&*binary.left, &*binary.right],
        Expr::Call(call) => call.arguments.iter().collect(),
        Expr::Object(map) if with_maps => map.fields.iter().map(|field| &field.value).collect(),
        Expr::Paren(paren) => vec![&*paren.inner],
        _ => return,
    };
    for part in parts {
        find_literals(part, with_maps, offsets);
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
