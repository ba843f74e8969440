//! Warns about temporality processors whose state cannot follow its series to another cluster node.

use std::collections::HashSet;

use syntax::{Diagnostic, ast::Expr};

use crate::graph::{
    plan::PlannedNode,
    references::{NodesById, is_routing_connector, used_components},
};

/// Its output lacks the ring keys by which state moves.
const INTERVAL_PROCESSOR: &str = "otelcol.processor.interval";

const TEMPORALITY_PROCESSORS: [&str; 2] = [
    "otelcol.processor.cumulativetodelta",
    "otelcol.processor.deltatocumulative",
];

/// Returns a warning for each temporality processor that receives sharded series through an
/// interval processor.
pub(in crate::graph) fn misplaced_temporality_processors(
    nodes: &[&PlannedNode],
) -> Vec<Diagnostic> {
    let by_id: NodesById<'_> = nodes.iter().map(|node| (&*node.id, *node)).collect();
    let sources = nodes.iter().filter(|node| may_be_clustered(node));
    // Each with the ID of the interval processor that precedes it.
    let mut pending: Vec<(&PlannedNode, Option<&str>)> =
        sources.map(|node| (*node, None)).collect();

    let mut visited = HashSet::new();
    let mut warnings = Vec::new();
    while let Some((node, mut interval)) = pending.pop() {
        let name = node.name();
        // Each node derives its own series in a connector, and those never move.
        let derives_series = name.starts_with("otelcol.connector.") && !is_routing_connector(&name);
        if derives_series || !visited.insert((&node.id, interval.is_some())) {
            continue;
        }

        if name == INTERVAL_PROCESSOR {
            interval = Some(&*node.id);
        } else if let Some(interval) = interval
            && TEMPORALITY_PROCESSORS.contains(&name.as_str())
        {
            warnings.push(order_warning(node, interval));
        }
        let outputs = used_components(node, &by_id);
        pending.extend(outputs.into_iter().map(|output| (output, interval)));
    }
    warnings
}

/// An expression counts as enabled, because it can have another value where the configuration runs.
pub(super) fn may_be_clustered(node: &PlannedNode) -> bool {
    let blocks = node.block.body.blocks();
    blocks
        .filter(|block| block.name.dotted() == "clustering")
        .flat_map(|block| block.body.attributes())
        .filter(|attribute| attribute.name.text == "enabled")
        .any(|enabled| !matches!(&enabled.value, Expr::Literal(value) if value.text == "false"))
}

fn order_warning(processor: &PlannedNode, interval: &str) -> Diagnostic {
    let id = &processor.id;
    let message = format!(
        "{id} comes after {interval}, so it can count an increase twice when a series moves to \
         another cluster node"
    );
    Diagnostic::warning(&processor.source, processor.block.header(), message)
        .with_note(format!("help: put {id} before {interval}"))
}
