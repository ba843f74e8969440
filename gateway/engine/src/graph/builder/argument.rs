//! The `argument` and `export` blocks of a custom component.

use syntax::{Decoder, Diagnostics, Evaluator, Scope, Value, stdlib::Library};

use super::GraphBuilder;
use crate::graph::{
    module::{InstanceArguments, ModuleScope},
    plan::{BlockKind, PlannedNode},
};

/// An `argument` block.
#[derive(syntax::Arguments)]
pub(super) struct ArgumentBlock {
    /// Whether the argument may be omitted.
    #[attr(default = false)]
    optional: bool,
    /// The value to use if the argument is omitted.
    #[attr]
    default: Option<Value>,
    /// A description of the argument.
    #[attr(default = "")]
    comment: String,
}

/// An `export` block.
#[derive(syntax::Arguments)]
pub(super) struct ExportBlock {
    /// The value to export.
    #[attr]
    value: Value,
}

impl GraphBuilder<'_> {
    /// Binds an argument to the value from the instance, or to its default.
    pub(super) fn argument(&mut self, node: PlannedNode, module_scope: &ModuleScope<'_>) {
        let scope = self.scope(&node);
        let library = &self.settings.library;
        let argument =
            decode_builtin_block::<ArgumentBlock>(&node, &scope, library, &mut self.diagnostics);

        let value = match (&module_scope.values, argument) {
            (Some(values), argument) => match (values.get(node.label()), argument) {
                (Some(value), _) => value.clone(),
                (None, Some(argument)) => {
                    if !argument.optional
                        && let Some(instance) = &module_scope.given
                    {
                        self.report_missing(&node, instance, &argument.comment);
                    }
                    argument.default.unwrap_or_default()
                }
                (None, None) => Value::Unknown,
            },
            (None, _) => Value::Unknown,
        };
        self.add_value_node(node, Value::object([("value", value)]));
    }

    /// Evaluates an export.
    pub(super) fn export(&mut self, node: PlannedNode) {
        let scope = self.scope(&node);
        let library = &self.settings.library;
        let value = node.exported(&scope, library, &mut self.diagnostics);
        self.add_value_node(node, value.unwrap_or(Value::Unknown));
    }

    fn report_missing(&mut self, node: &PlannedNode, instance: &InstanceArguments, comment: &str) {
        let name = node.label();
        let block = &instance.at.block;
        let line = node.source.line_of(node.block.span.start);
        let block_name = block.name.dotted();
        let file = node.source.name();
        let message = format!("missing required attribute {name:?} in block {block_name:?}");
        let mut note = format!("note: the argument is declared at {file}:{line}");
        if !comment.is_empty() {
            note = format!("{note}: {comment}");
        }

        let error = syntax::Diagnostic::error(&instance.at.source, block.header(), message);
        self.diagnostics.push(error.with_note(note));
    }
}

impl PlannedNode {
    /// The value of an export, or `None` if it is invalid or not yet known.
    pub(in crate::graph) fn exported(
        &self,
        scope: &dyn Scope,
        library: &Library,
        diagnostics: &mut Diagnostics,
    ) -> Option<Value> {
        decode_builtin_block::<ExportBlock>(self, scope, library, diagnostics)
            .map(|export| export.value)
    }

    /// Re-evaluates an argument: the instance's attribute in the instance's scope, or the default.
    /// Returns `None` if it is not known.
    pub(in crate::graph) fn argument(
        &self,
        outside: &dyn Scope,
        inside: &dyn Scope,
        library: &Library,
        diagnostics: &mut Diagnostics,
    ) -> Option<Value> {
        if let BlockKind::Argument(Some(instance)) = &self.kind {
            let mut attributes = instance.at.block.body.attributes();
            let assignment = attributes.find(|attribute| attribute.name.text == self.label());
            if let Some(attribute) = assignment {
                let evaluator = Evaluator::new(&instance.at.source, outside, library);
                return match evaluator.evaluate(&attribute.value) {
                    Ok(value) => Some(value),
                    Err(diagnostic) => {
                        diagnostics.push(diagnostic);
                        None
                    }
                };
            }
        }

        let argument = decode_builtin_block::<ArgumentBlock>(self, inside, library, diagnostics)?;
        Some(argument.default.unwrap_or_default())
    }
}

/// Decodes a block that is part of the language and not in the registry.
fn decode_builtin_block<T: syntax::Arguments>(
    node: &PlannedNode,
    scope: &dyn Scope,
    library: &Library,
    diagnostics: &mut Diagnostics,
) -> Option<T> {
    let evaluator = Evaluator::new(&node.source, scope, library);
    let mut decoder = Decoder::new(&node.block, &evaluator).ignoring_label();
    let decoded = T::decode(&node.block.body, &mut decoder);
    diagnostics.extend(decoder.finish());
    decoded
}
