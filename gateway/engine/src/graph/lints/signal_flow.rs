//! Warns about outputs that send a signal to a component that cannot process it.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use protos::Signal;
use syntax::Diagnostic;

use super::trace_logs::declared_signals;
use crate::graph::{
    InputSignals, UnsupportedSignal, connections::Connections, plan::PlannedNode,
    references::is_routing_connector,
};

/// The signals of the components whose arguments are known, by ID.
pub(in crate::graph) type SignalsById = HashMap<Arc<str>, InputSignals>;

/// Returns a warning for each connection whose target does not accept the signal, or has no output
/// for it.
pub(in crate::graph) fn unsupported_connections(
    nodes: &[&PlannedNode],
    connections: &Connections<'_>,
    signals: &SignalsById,
) -> Vec<Diagnostic> {
    let mut reported = HashSet::new();
    let mut warnings = Vec::new();
    for &sender in nodes {
        for output in connections.outputs(sender) {
            let Some(signal) = output.signal else {
                continue;
            };
            let span = output.attribute.span();
            for &target in &output.targets {
                let Some((problem, help)) = unsupported_signal(target, signal, signals)
                    .or_else(|| missing_output(target, signal, connections))
                else {
                    continue;
                };
                // A template or a custom component repeats its connections in every instance.
                let target_block = (target.source.name(), target.block.span.start);
                if reported.insert((sender.source.name(), span.start, target_block)) {
                    let message = format!("{} sends {signal}, but {problem}", sender.id);
                    warnings
                        .push(Diagnostic::warning(&sender.source, span, message).with_note(help));
                }
            }
        }
    }
    warnings
}

fn unsupported_signal(
    target: &PlannedNode,
    signal: Signal,
    signals: &SignalsById,
) -> Option<(String, String)> {
    let signals = match signals.get(&target.id) {
        Some(signals) => *signals,
        None => declared_signals(target)?,
    };
    let consequence = match signals.unsupported(signal)? {
        UnsupportedSignal::Refused(_) => "their requests are refused",
        UnsupportedSignal::Dropped(_) => "they are dropped",
        UnsupportedSignal::Queued => "they stay in its queue",
    };
    Some((
        format!("{}, so {consequence}", signals.describe(&target.id, signal)),
        format!("help: send {signal} to a component that accepts them"),
    ))
}

/// An empty list is deliberate, and is the usual default of a module's optional outputs.
fn missing_output(
    target: &PlannedNode,
    signal: Signal,
    connections: &Connections<'_>,
) -> Option<(String, String)> {
    let name = target.definition()?.name;
    let outputs = connections.outputs(target);
    // A connector without any output discards data on purpose, as the Collector's `nop` exporter.
    let forwards_input =
        name.starts_with("otelcol.processor.") || is_routing_connector(name) && !outputs.is_empty();
    if !forwards_input || outputs.iter().any(|output| output.signal == Some(signal)) {
        return None;
    }
    let id = &target.id;
    Some((
        format!("{id} has no output for {signal}, so it cannot forward them"),
        format!("help: add a {signal} output to {id}, or send {signal} to another component"),
    ))
}
