//! Checks whether a tail sampler accepts logs, and may do so.

use syntax::{Diagnostic, Value};

use crate::graph::{InputSignals, connections::Connections, plan::PlannedNode};

const SAMPLER: &str = "otelcol.processor.tail_sampling";

pub(super) const OTHER_LOGS_ARGUMENT: &str = "other_logs_to";

/// The signals of a component whose arguments could not be evaluated.
pub(super) fn declared_signals(node: &PlannedNode) -> Option<InputSignals> {
    let definition = node.definition()?;
    let mut attributes = node.block.body.attributes();
    if definition.name == SAMPLER && attributes.all(|it| it.name.text != OTHER_LOGS_ARGUMENT) {
        return Some(InputSignals::TRACES);
    }
    Some(definition.input_signals)
}

/// Returns an error for each sampler that accepts logs in a process with `kafka_log`, where the
/// reader of a partition decides instead of the owner in the ring. `inherits_log` is true for a
/// remote configuration whose local one has the block.
pub(in crate::graph) fn unsupported_trace_logs(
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
        let argument = connections.argument(node, &node.block.body, OTHER_LOGS_ARGUMENT);
        if matches!(argument, Some(Value::Array(_))) {
            errors.push(node.error(format!(
                "other_logs_to of {} cannot be used with kafka_log; remove one of them",
                node.id
            )));
        }
    }
    errors
}
