//! Follows the references between planned nodes, for the lints and for default routing.

use std::collections::{HashMap, HashSet};

use super::{
    module::join,
    plan::{BlockKind, PlannedNode},
};

pub(super) type NodesById<'a> = HashMap<&'a str, &'a PlannedNode>;

/// Whether a connector forwards its input, instead of deriving other data from it.
pub(super) fn is_routing_connector(name: &str) -> bool {
    matches!(
        name,
        "otelcol.connector.failover" | "otelcol.connector.forward" | "otelcol.connector.routing"
    )
}

/// The components that a node references, directly or through the arguments and exports of modules.
pub(super) fn used_components<'a>(
    node: &PlannedNode,
    nodes: &NodesById<'a>,
) -> Vec<&'a PlannedNode> {
    let mut visited = HashSet::new();
    let mut components = Vec::new();
    let mut pending = referenced_nodes(node, nodes);
    while let Some(next) = pending.pop() {
        if matches!(next.kind, BlockKind::Component(_)) {
            components.push(next);
        } else if visited.insert(&next.id) {
            pending.extend(referenced_nodes(next, nodes));
        }
    }
    components
}

/// The nodes whose values a node uses. Unlike [`PlannedNode::needs`], this keeps the arguments and
/// exports of a module apart, because they can belong to different pipelines.
fn referenced_nodes<'a>(node: &PlannedNode, nodes: &NodesById<'a>) -> Vec<&'a PlannedNode> {
    let (block, resolved, span) = match &node.kind {
        BlockKind::Argument(Some(given)) => {
            let mut attributes = given.at.block.body.attributes();
            let Some(own) = attributes.find(|attribute| attribute.name.text == node.label()) else {
                return Vec::new();
            };
            (&given.at.block, &given.references, own.value.span())
        }
        _ => (&node.block, &node.references, node.block.span),
    };
    let ids: HashMap<&str, &str> = resolved.iter().map(|to| (&*to.name, &*to.id)).collect();
    let mut found = Vec::new();
    for reference in syntax::references(&block.body) {
        if !(span.start..span.end).contains(&reference.span.start) {
            continue;
        }
        let parts: Vec<&str> = reference.parts.iter().map(|part| &*part.text).collect();
        found.extend((1..=parts.len()).find_map(|length| {
            let target = *nodes.get(*ids.get(&*parts[..length].join("."))?)?;
            if !matches!(target.kind, BlockKind::Instance(_)) {
                return Some(target);
            }
            let export = join(&target.id, &format!("export.{}", parts.get(length)?));
            nodes.get(&*export).copied()
        }));
    }
    found
}
