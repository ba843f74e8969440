//! Finds out which output of a component leads to which input, also through modules.
//!
//! Validation builds no component that depends on a missing file or variable, nor any component that
//! sends to one. Their inputs are unknown values, so the outputs are evaluated again here, with the
//! ID of each component in place of its input.

use std::{collections::HashMap, sync::Arc};

use protos::Signal;
use syntax::{
    Diagnostics, Evaluator, Object, Value,
    ast::{Attribute, Body, Expr},
    stdlib::Library,
};

use super::{
    builder::exports_of,
    plan::{BlockKind, NodeReference, PlannedNode},
    references::NodesById,
    scope::NodeScope,
};

/// The exports through which a component receives data.
const INPUTS: [&str; 2] = ["input", "receiver"];

/// An argument that lists the inputs to which a component sends data.
pub(super) struct OutputArgument<'a> {
    pub(super) attribute: &'a Attribute,
    /// `None` for `forward_to`, whose type determines the signal.
    pub(super) signal: Option<Signal>,
    /// The components that are known to be in the list.
    pub(super) targets: Vec<&'a PlannedNode>,
}

/// The outputs of all components.
pub(super) struct Connections<'a> {
    library: &'a Library,
    /// Each node's exports, with IDs in place of inputs.
    exports: HashMap<Arc<str>, Value>,
    outputs: HashMap<&'a str, Vec<OutputArgument<'a>>>,
}

impl<'a> Connections<'a> {
    /// `nodes` are in dependency order, and `exports` are their evaluated exports.
    pub(super) fn new(
        nodes: &[&'a PlannedNode],
        exports: &HashMap<Arc<str>, Value>,
        library: &'a Library,
    ) -> Self {
        let by_id: NodesById<'a> = nodes.iter().map(|node| (&*node.id, *node)).collect();
        let mut connections = Self {
            library,
            exports: exports.clone(),
            outputs: HashMap::new(),
        };
        for &node in nodes {
            if let Some(exports) = connections.exports_with_ids(node) {
                connections.exports.insert(node.id.clone(), exports);
            }
            if matches!(node.kind, BlockKind::Component(_)) {
                let outputs = connections.find_outputs(node, &by_id);
                connections.outputs.insert(&node.id, outputs);
            }
        }
        connections
    }

    /// The outputs that a component's block sets, including empty ones.
    pub(super) fn outputs(&self, node: &PlannedNode) -> &[OutputArgument<'a>] {
        self.outputs.get(&*node.id).map_or(&[], Vec::as_slice)
    }

    /// Evaluates an attribute in a node's block.
    pub(super) fn evaluate(&self, node: &PlannedNode, attribute: &Attribute) -> Value {
        self.evaluate_expression(node, &attribute.value)
    }

    /// Evaluates the attribute `name` of a body in a node's block, if it is set.
    pub(super) fn argument(&self, node: &PlannedNode, body: &Body, name: &str) -> Option<Value> {
        let attribute = body.attributes().find(|it| it.name.text == name)?;
        Some(self.evaluate(node, attribute))
    }

    pub(super) fn evaluate_expression(&self, node: &PlannedNode, expression: &Expr) -> Value {
        let scope = self.scope(&node.variables, &node.references);
        Evaluator::new(&node.source, &scope, self.library)
            .evaluate(expression)
            .unwrap_or(Value::Unknown)
    }

    /// Returns `None` if the node's exports cannot contain an input.
    fn exports_with_ids(&self, node: &PlannedNode) -> Option<Value> {
        // The builder has already reported the errors of these expressions.
        let ignored = &mut Diagnostics::default();
        let scope = || self.scope(&node.variables, &node.references);
        let value = match &node.kind {
            BlockKind::Component(definition) => {
                let schema = (definition.exports)();
                let input = INPUTS
                    .into_iter()
                    .find(|name| schema.field(name).is_some())?;
                let mut exports = self.exports.get(&node.id)?.as_object()?;
                exports.insert(input, Value::String(node.id.clone()));
                Some(Value::Object(exports))
            }
            BlockKind::Argument(Some(given)) => {
                let caller = self.scope(&given.variables, &given.references);
                node.argument(&caller, &scope(), self.library, ignored)
                    .map(|value| Value::object([("value", value)]))
            }
            BlockKind::Export => node.exported(&scope(), self.library, ignored),
            BlockKind::Instance(ids) => Some(exports_of(ids, |id| self.exports.get(id).cloned())),
            _ => return None,
        };
        Some(value.unwrap_or(Value::Unknown))
    }

    fn scope(&self, variables: &Object, references: &[NodeReference]) -> NodeScope {
        let exports = references.iter().map(|reference| {
            let value = self.exports.get(&reference.id).cloned();
            (reference.name.clone(), value.unwrap_or(Value::Unknown))
        });
        NodeScope::new(variables, exports)
    }

    fn find_outputs(
        &self,
        node: &'a PlannedNode,
        nodes: &NodesById<'a>,
    ) -> Vec<OutputArgument<'a>> {
        let as_output = |attribute: &'a Attribute| {
            let signal = match attribute.name.text.as_str() {
                "logs" | "other_logs_to" | "overflow_to" => Some(Signal::Logs),
                "metrics" => Some(Signal::Metrics),
                // Of the blocks with a `write_to`, only `tracing` sends OTLP.
                "traces" | "write_to" => Some(Signal::Traces),
                "forward_to" => None,
                _ => return None,
            };
            let mut targets = Vec::new();
            if let Value::Array(inputs) = self.evaluate(node, attribute) {
                targets.extend(inputs.iter().filter_map(|input| match input {
                    Value::String(id) => nodes.get(&**id).copied(),
                    _ => None,
                }));
            }
            Some(OutputArgument {
                attribute,
                signal,
                targets,
            })
        };
        nested_attributes(&node.block.body)
            .into_iter()
            .filter_map(as_output)
            .collect()
    }
}

/// The attributes of a body and of all blocks in it.
pub(super) fn nested_attributes(body: &Body) -> Vec<&Attribute> {
    let nested = body
        .blocks()
        .flat_map(|block| nested_attributes(&block.body));
    body.attributes().chain(nested).collect()
}
