//! Warns about log budgets whose overflow skips the masking or the tenant that kept lines get later,
//! and about tail samplers with such a step on only one of their two log outputs.
//!
//! The tenant settings of an exporter do not count. They address one backend, so they cannot be on
//! the overflow's path, and they apply again when the archive is restored through that exporter.

mod protection;

use std::collections::HashSet;

use protos::Signal;
use syntax::Diagnostic;

use self::protection::{Protection, find_protections};
use super::trace_logs::OTHER_LOGS_ARGUMENT;
use crate::graph::{
    connections::{Connections, OutputArgument},
    plan::PlannedNode,
};

/// The argument of `stage.budget` and `otelcol.processor.log_budget`.
const OVERFLOW_ARGUMENT: &str = "overflow_to";

/// The outputs of a component that divides logs.
struct DividedLogs<'c, 'a> {
    divider: &'a PlannedNode,
    /// The path whose protections the other one needs.
    protected: Vec<&'c OutputArgument<'a>>,
    bypass: Vec<&'c OutputArgument<'a>>,
    /// The argument of `bypass`.
    argument: &'static str,
}

/// Returns a warning for each component after a budget or a sampler whose protection the other
/// output can bypass.
pub(in crate::graph) fn unprotected_overflows<'a>(
    nodes: &[&'a PlannedNode],
    connections: &Connections<'a>,
) -> Vec<Diagnostic> {
    let mut reported = HashSet::new();
    let mut warnings = Vec::new();
    for divided in nodes.iter().flat_map(|node| divide_logs(node, connections)) {
        for component in follow_logs(&divided.protected, connections, |_| false) {
            for protection in find_protections(component, connections) {
                // One component cannot serve both paths without merging them, so a copy counts too.
                let has_copy = |node: &PlannedNode| {
                    let mut others = find_protections(node, connections).into_iter();
                    others.any(|other| other.has_effect_of(&protection))
                };
                let unprotected = follow_logs(&divided.bypass, connections, has_copy);
                let Some(destination) = unprotected.into_iter().find(|node| is_destination(node))
                else {
                    continue;
                };
                // The instances of a template or a custom component share their blocks.
                let blocks = [divided.divider, component]
                    .map(|node| (node.source.name(), node.block.span.start));
                if reported.insert((blocks, protection.purpose)) {
                    warnings.push(bypass_warning(
                        &divided,
                        component,
                        &protection,
                        destination,
                    ));
                }
            }
        }
    }
    warnings
}

/// Both outputs of a sampler are meant for backends, so each is checked against the other.
fn divide_logs<'c, 'a>(
    divider: &'a PlannedNode,
    connections: &'c Connections<'a>,
) -> Vec<DividedLogs<'c, 'a>> {
    let divide = |argument: &'static str| {
        let (bypass, protected) = log_outputs(divider, connections)
            .partition::<Vec<_>, _>(|output| output.attribute.name.text == argument);
        (!bypass.is_empty()).then_some(DividedLogs {
            divider,
            protected,
            bypass,
            argument,
        })
    };
    let Some(other) = divide(OTHER_LOGS_ARGUMENT) else {
        return Vec::from_iter(divide(OVERFLOW_ARGUMENT));
    };
    let sampled = DividedLogs {
        divider,
        protected: other.bypass.clone(),
        bypass: other.protected.clone(),
        argument: "output.logs",
    };
    vec![other, sampled]
}

fn log_outputs<'c, 'a>(
    node: &PlannedNode,
    connections: &'c Connections<'a>,
) -> impl Iterator<Item = &'c OutputArgument<'a>> + use<'c, 'a> {
    let outputs = connections.outputs(node).iter();
    outputs.filter(|output| output.signal.is_none_or(|signal| signal == Signal::Logs))
}

/// The components that logs from `outputs` reach without entering one for which `is_barrier` holds.
fn follow_logs<'a>(
    outputs: &[&OutputArgument<'a>],
    connections: &Connections<'a>,
    is_barrier: impl Fn(&PlannedNode) -> bool,
) -> Vec<&'a PlannedNode> {
    let mut pending: Vec<&PlannedNode> = Vec::new();
    for output in outputs {
        pending.extend(&output.targets);
    }

    let mut visited = HashSet::new();
    let mut reached = Vec::new();
    while let Some(node) = pending.pop() {
        if visited.insert(&node.id) && !is_barrier(node) {
            reached.push(node);
            for output in log_outputs(node, connections) {
                pending.extend(&output.targets);
            }
        }
    }
    reached
}

/// Whether logs leave the process through this component.
fn is_destination(node: &PlannedNode) -> bool {
    node.definition().is_some_and(|definition| {
        let is_bridge = (definition.arguments)().field("forward_to").is_some();
        matches!(definition.name, "loki.write" | "loki.echo")
            || definition.name.starts_with("otelcol.exporter.") && !is_bridge
    })
}

fn bypass_warning(
    divided: &DividedLogs<'_, '_>,
    component: &PlannedNode,
    protection: &Protection,
    destination: &PlannedNode,
) -> Diagnostic {
    let argument = divided.argument;
    let (divider, place, logs) = match argument {
        OVERFLOW_ARGUMENT => ("budget", "the budget of ", "the overflow"),
        _ => ("sampler", "", argument),
    };
    let message = format!(
        "{} {} after {place}{}, but {logs} reaches {} without passing through it",
        component.id,
        protection.purpose.describe(),
        divided.divider.id,
        destination.id
    );
    Diagnostic::warning(&component.source, protection.span, message).with_note(format!(
        "help: move it before the {divider}, or put a copy with the same settings on the path of \
         {argument}"
    ))
}
