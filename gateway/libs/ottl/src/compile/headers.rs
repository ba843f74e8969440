//! Finds the request headers that a statement or an expression reads.

use super::infer::ContextHints;
use crate::parser;
use crate::tree::SyntaxNode;

/// Returns the key of each use of the request metadata in a text that has compiled. It is `None` if
/// the key is computed, or if the whole map is read.
pub fn metadata_keys(text: &str) -> Vec<Option<String>> {
    let mut trees = Vec::from_iter(parser::expression(text).ok());
    if let Ok(statement) = parser::statement(text) {
        trees = Vec::from_iter(statement.condition);
        trees.push(statement.editor);
    }
    let mut hints = ContextHints::default();
    for tree in &trees {
        hints.gather(tree);
    }

    let mut keys = Vec::new();
    for path in &hints.paths {
        if let [.., source, field] = path
            && matches!(&*source.name, "client" | "grpc")
            && field.name == "metadata"
        {
            keys.push(match field.keys.first().map(|key| &key.node) {
                Some(SyntaxNode::Text(name)) => Some(name.clone()),
                _ => None,
            });
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_keys_are_known() {
        for (text, expected) in [
            (
                r#"otelcol.client.metadata["a"][0] == "x""#,
                &[Some("a")][..],
            ),
            (
                r#"set(span.name, "x") where otelcol.grpc.metadata["b"] != nil"#,
                &[Some("b")],
            ),
            (
                r#"set(span.attributes[otelcol.client.metadata["c"][0]], 1)"#,
                &[Some("c")],
            ),
            (
                r#"set(span.name, otelcol.client.metadata[span.name])"#,
                &[None],
            ),
            (r#"Len(otelcol.client.metadata) > 0"#, &[None]),
            (
                r#"set(metric.metadata["a"], "otelcol.client.metadata")"#,
                &[],
            ),
        ] {
            let keys = metadata_keys(text);
            let keys: Vec<_> = keys.iter().map(Option::as_deref).collect();
            assert_eq!(keys, expected, "{text}");
        }
    }
}
