//! Hides exports that another component uses as a secret, such as the content of a `local.file`
//! without `is_secret`.

use syntax::{FieldKind, Schema, Value, ast::Body};

use super::Nodes;
use crate::graph::node::GraphNode;

/// A node's exports, in which each string that a secret argument references is a secret.
pub(super) fn exports_for_display(nodes: &Nodes, node: &GraphNode) -> Value {
    let Some(mut exports) = node.exports.as_object() else {
        return node.exports.clone();
    };
    for user in nodes.values().map(|user| &user.planned) {
        let reference = user
            .references
            .iter()
            .find(|reference| reference.id == node.planned.id);
        let Some((reference, definition)) = reference.zip(user.definition()) else {
            continue;
        };

        let prefix = format!("{}.", reference.name);
        for path in secret_references(&user.block.body, (definition.arguments)()) {
            if let Some(name) = path.strip_prefix(&prefix)
                && matches!(
                    exports.get(name),
                    Some(Value::String(_) | Value::OptionalSecret(_))
                )
            {
                exports.insert(name, Value::Secret("".into()));
            }
        }
    }
    Value::Object(exports)
}

/// The references in the secret arguments of a block and its nested blocks.
fn secret_references(body: &Body, schema: &Schema) -> Vec<String> {
    let mut paths = Vec::new();
    for attribute in body.attributes() {
        let field = schema.field(&attribute.name.text);
        if field.is_some_and(|field| field.type_name == "secret") {
            let references = syntax::expression_references(&attribute.value);
            paths.extend(references.iter().map(syntax::Reference::dotted));
        }
    }
    for block in body.blocks() {
        if let Some(field) = schema.field(&block.name.dotted())
            && let FieldKind::Block { schema, .. } = field.kind
        {
            paths.extend(secret_references(&block.body, schema()));
        }
    }
    paths
}
