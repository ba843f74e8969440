//! Finds receivers that split requests by trace ID although no component needs whole traces.

use std::collections::HashSet;

use syntax::{
    Diagnostic,
    ast::{Block, Expr},
};

use super::temporality_order::may_be_clustered;
use crate::graph::{
    plan::{BlockKind, PlannedNode},
    references::{NodesById, used_components},
};

const SAMPLER: &str = "otelcol.processor.tail_sampling";
const WHOLE_TRACE_COMPONENTS: [&str; 2] = ["otelcol.connector.servicegraph", SAMPLER];

/// Returns a hint for each receiver that has no use for the default of `traces_by`. An explicit
/// value gets none, because a component in another process may need it.
pub(in crate::graph) fn needless_trace_routing(nodes: &[&PlannedNode]) -> Vec<Diagnostic> {
    let by_id: NodesById<'_> = nodes.iter().map(|node| (&*node.id, *node)).collect();
    nodes
        .iter()
        .filter(|node| routes_spans_by_default(node) && !may_need_whole_traces(node, &by_id))
        .map(|node| routing_hint(node))
        .collect()
}

fn routes_spans_by_default(node: &PlannedNode) -> bool {
    let has_block = |name: &str, matches: fn(&Block) -> bool| {
        let mut blocks = node.block.body.blocks();
        blocks.any(|block| block.name.dotted() == name && matches(block))
    };
    node.name() == "otelcol.receiver.otlp"
        && may_be_clustered(node)
        && has_block("output", forwards_traces)
        && !has_block("clustering", sets_trace_key)
}

fn sets_trace_key(clustering: &Block) -> bool {
    let mut attributes = clustering.body.attributes();
    attributes.any(|attribute| attribute.name.text == "traces_by")
}

fn forwards_traces(output: &Block) -> bool {
    let mut attributes = output.body.attributes();
    let Some(traces) = attributes.find(|attribute| attribute.name.text == "traces") else {
        return false;
    };
    let span = traces.value.span();
    syntax::references(&output.body)
        .iter()
        .any(|reference| (span.start..span.end).contains(&reference.span.start))
}

fn may_need_whole_traces(receiver: &PlannedNode, nodes: &NodesById<'_>) -> bool {
    let mut visited = HashSet::new();
    let mut pending = vec![receiver];
    while let Some(node) = pending.pop() {
        if !visited.insert(&node.id) || is_clustered_sampler(node) {
            continue;
        }
        if WHOLE_TRACE_COMPONENTS.contains(&node.name().as_str()) || has_unknown_output(node, nodes)
        {
            return true;
        }
        pending.extend(used_components(node, nodes));
    }
    false
}

/// Such a sampler brings the spans of a trace together itself, also for the components after it.
fn is_clustered_sampler(node: &PlannedNode) -> bool {
    let blocks = node.block.body.blocks();
    node.name() == SAMPLER
        && blocks
            .filter(|block| block.name.dotted() == "clustering")
            .flat_map(|block| block.body.attributes())
            .filter(|attribute| attribute.name.text == "enabled")
            .any(|enabled| matches!(&enabled.value, Expr::Literal(value) if value.text == "true"))
}

/// Whether a node uses a module that validation cannot read, or an argument of a custom component
/// that has no instance.
fn has_unknown_output(node: &PlannedNode, nodes: &NodesById<'_>) -> bool {
    let mut visited = HashSet::new();
    let mut pending: Vec<_> = node.needs().collect();
    while let Some(id) = pending.pop() {
        let Some(used) = nodes.get(&**id) else {
            return true;
        };
        match used.kind {
            BlockKind::Argument(None) => return true,
            BlockKind::Argument(_) | BlockKind::Export | BlockKind::Instance(_)
                if visited.insert(id) =>
            {
                pending.extend(used.needs());
            }
            _ => {}
        }
    }
    false
}

fn routing_hint(receiver: &PlannedNode) -> Diagnostic {
    let message = format!(
        "{} splits requests between cluster nodes by trace ID, but no component after it needs whole \
         traces from it; each request waits for an fsync on every node that owns one of its traces",
        receiver.id
    );
    Diagnostic::warning(&receiver.source, receiver.block.header(), message).with_note(
        "help: to save CPU and traffic, set traces_by = \"none\" in the clustering block, or \
         \"resource\" if retries must be deduplicated; a tail sampler with clustering routes spans \
         itself, without delaying requests; set \"trace_id\" to keep this routing",
    )
}
