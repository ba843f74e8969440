//! Rejects a tail sampler that accepts logs in a process with `kafka_log`.
//!
//! Logs request the decision from their trace's owner in the ring. With a shared log, the reader of
//! a partition decides instead.

use syntax::{Diagnostic, Value};

use super::{connections::Connections, plan::PlannedNode};

const SAMPLER: &str = "otelcol.processor.tail_sampling";

/// Returns an error for each such sampler. `inherits_log` is true for a remote configuration whose
/// local one has the block.
pub(super) fn unsupported_trace_logs(
    nodes: &[&PlannedNode],
    connections: &Connections<'_>,
    inherits_log: bool,
) -> Vec<Diagnostic> {
    let has_type = |node: &PlannedNode, name: &str| {
        node.definition()
            .is_some_and(|definition| definition.name == name)
    };
    if !inherits_log && !nodes.iter().any(|node| has_type(node, "kafka_log")) {
        return Vec::new();
    }

    let mut errors = Vec::new();
    for &node in nodes.iter().filter(|node| has_type(node, SAMPLER)) {
        let argument = connections.argument(node, &node.block.body, "other_logs_to");
        if matches!(argument, Some(Value::Array(_))) {
            errors.push(node.error(format!(
                "other_logs_to of {} cannot be used with kafka_log; remove one of them",
                node.id
            )));
        }
    }
    errors
}
