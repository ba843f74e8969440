//! Finds what a component adds or filters by that is particular to this node. Routed data would get
//! the identity of its owner, instead of that of the node that received it.

use std::collections::{HashMap, HashSet};

use syntax::{
    SourceFile, Value,
    ast::{Attribute, Body, Expr},
    stdlib::{Environment, System},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{child_bodies, is_destination, type_name};
use crate::{
    cluster::LocalValue,
    graph::{
        connections::{Connections, nested_attributes},
        plan::{BlockKind, NodeReference, PlannedNode},
        references::NodesById,
    },
};

/// The detectors that add the same attributes on every host of a Kubernetes cluster. The result of
/// `env` is compared between the members.
const SHARED_DETECTORS: [&str; 4] = ["aks", "env", "kubeadm", "openshift"];

const RESOURCE_VARIABLES: [&str; 2] = ["OTEL_RESOURCE_ATTRIBUTES", "OTEL_RESOURCE"];

/// The discovery components that see only their own host.
const HOST_DISCOVERY: [&str; 3] = ["discovery.docker", "discovery.kubelet", "discovery.process"];

/// The arguments and blocks of destinations and discovery components that add labels or filter. Their
/// others are addresses, credentials, headers and limits.
const LABEL_SETTINGS: [&str; 7] = [
    "const_labels",
    "external_labels",
    "rule",
    "selectors",
    "source",
    "targets",
    "write_relabel_config",
];

/// The arguments in which a number or a boolean is data. Elsewhere, except in maps, it is a limit or a
/// switch.
const VALUE_ARGUMENTS: [&str; 3] = ["replacement", "value", "values"];

const NODE_SELECTOR: &str = "spec.nodeName";

/// Starts the first line of a converted file, which identifies its original documents. Its literals
/// include the values of their variables.
pub const CONVERTED_HEADER: &str = "// Converted from documents with the SHA-256 ";

pub(super) struct IdentityCheck<'a> {
    nodes: NodesById<'a>,
    connections: &'a Connections<'a>,
    /// By component ID. Many receivers can send to the same components.
    results: HashMap<&'a str, Result<ComponentValues, String>>,
}

/// What a component adds or filters by. See [`RouteNeed::ByDefault`](crate::cluster::RouteNeed).
pub(super) struct ComponentValues {
    pub(super) values: Vec<LocalValue>,
    pub(super) digest: u64,
}

/// The text and the nodes from which an expression's value is computed.
#[derive(Default)]
struct ExpressionInputs<'a> {
    text: String,
    /// Whether it reads a variable, a file or an export.
    is_external: bool,
    uses_hostname: bool,
    discovery: Vec<&'a PlannedNode>,
    visited: HashSet<&'a str>,
}

impl<'a> IdentityCheck<'a> {
    pub(super) fn new(nodes: &[&'a PlannedNode], connections: &'a Connections<'a>) -> Self {
        Self {
            nodes: nodes.iter().map(|node| (&*node.id, *node)).collect(),
            connections,
            results: HashMap::new(),
        }
    }

    /// The values of a component that must be equal on all members.
    ///
    /// # Errors
    /// With the reason, if the component is known to depend on this node's identity.
    pub(super) fn local_values(
        &mut self,
        component: &'a PlannedNode,
    ) -> &Result<ComponentValues, String> {
        if !self.results.contains_key(&*component.id) {
            let result = self.find_values(component);
            self.results.insert(&component.id, result);
        }
        &self.results[&*component.id]
    }

    fn find_values(&self, component: &'a PlannedNode) -> Result<ComponentValues, String> {
        let mut values = Vec::new();
        let mut digest = 0_u64;
        let mut visited = HashSet::new();
        let mut pending = vec![component];
        while let Some(node) = pending.pop() {
            if !visited.insert(&node.id) {
                continue;
            }
            let id = &node.id;
            match type_name(node) {
                "otelcol.processor.resourcedetection" => {
                    values.extend(self.detected_values(node)?);
                    continue;
                }
                "otelcol.processor.batch" | "otelcol.processor.memory_limiter" => continue,
                name if HOST_DISCOVERY.contains(&name) || self.has_node_filter(node) => {
                    return Err(format!("{id} filters by the node"));
                }
                _ => {}
            }

            let first_line = node.source.line_text(1);
            let mut converted_literals = String::new();
            let attributes = self.label_attributes(node).into_iter();
            let leaves = attributes.flat_map(|attribute| {
                let leaves = leaf_expressions(&attribute.value).into_iter();
                leaves.map(move |leaf| (attribute, leaf))
            });
            for (attribute, leaf) in leaves {
                let argument = || format!("{} of {id}", attribute.name.text);
                let mut inputs = ExpressionInputs::default();
                self.trace(&node.source, &node.references, leaf, &mut inputs);
                if inputs.uses_hostname {
                    return Err(format!("{} uses the node's host name", argument()));
                }
                // Members discover a change at different times, so their settings are compared instead.
                if !inputs.discovery.is_empty() {
                    pending.extend(inputs.discovery);
                    continue;
                }

                let value = match self.connections.evaluate_expression(node, leaf) {
                    Value::Bool(_) | Value::Number(_) if !is_data(attribute) => continue,
                    Value::String(text) => text.to_string(),
                    other => other.to_string(),
                };
                // A sum, because the order and the names of components do not change the data.
                digest = digest.wrapping_add(xxh3_64(value.as_bytes()));
                if inputs.is_external {
                    let expression = format!("{id} {} {}", attribute.name.text, inputs.text);
                    values.push(local_value(&expression, &value, &argument()));
                } else if first_line.starts_with(CONVERTED_HEADER) {
                    converted_literals.extend([&*value, "\n"]);
                }
            }
            if !converted_literals.is_empty() {
                let (expression, argument) =
                    (format!("{first_line} {id}"), format!("a setting of {id}"));
                values.push(local_value(&expression, &converted_literals, &argument));
            }
        }
        Ok(ComponentValues { values, digest })
    }

    fn detected_values(&self, node: &PlannedNode) -> Result<Option<LocalValue>, String> {
        let id = &node.id;
        let detectors = match self
            .connections
            .argument(node, &node.block.body, "detectors")
        {
            Some(Value::Array(detectors)) => detectors.to_vec(),
            _ => vec![Value::from("env")],
        };
        let is_shared = |it: &&Value| {
            SHARED_DETECTORS
                .iter()
                .any(|name| **it == Value::from(*name))
        };
        if let Some(detector) = detectors.iter().find(|it| !is_shared(it)) {
            return Err(format!(
                "{id} detects the node's host, with the detector {detector}"
            ));
        }

        Ok(detectors.contains(&Value::from("env")).then(|| {
            let value = RESOURCE_VARIABLES
                .iter()
                .find_map(|name| System.variable(name));
            let argument = format!("{} of {id}", RESOURCE_VARIABLES[0]);
            local_value(&argument, &value.unwrap_or_default(), &argument)
        }))
    }

    fn has_node_filter(&self, node: &PlannedNode) -> bool {
        let text = |body: &Body, name: &str| match self.connections.argument(node, body, name) {
            Some(Value::String(text)) => text.to_string(),
            _ => String::new(),
        };
        let body = &node.block.body;
        match type_name(node) {
            "otelcol.processor.k8sattributes" => child_bodies(body, "filter").any(|filter| {
                !text(filter, "node").is_empty()
                    || !text(filter, "node_from_env_var").is_empty()
                    || child_bodies(filter, "field").any(|it| text(it, "key") == NODE_SELECTOR)
            }),
            "discovery.kubernetes" => {
                child_bodies(body, "selectors").any(|it| text(it, "field").contains(NODE_SELECTOR))
            }
            _ => false,
        }
    }

    /// The arguments that can add to the data, or filter it.
    fn label_attributes(&self, node: &'a PlannedNode) -> Vec<&'a Attribute> {
        let body = &node.block.body;
        if !is_destination(node) {
            let outputs = self.connections.outputs(node);
            let mut attributes = nested_attributes(body);
            attributes.retain(|it| {
                !outputs
                    .iter()
                    .any(|output| std::ptr::eq(output.attribute, *it))
            });
            return attributes;
        }

        let mut found = Vec::new();
        let mut pending = vec![body];
        while let Some(body) = pending.pop() {
            let attributes = body.attributes();
            found.extend(attributes.filter(|it| LABEL_SETTINGS.contains(&&*it.name.text)));
            for block in body.blocks() {
                if LABEL_SETTINGS.contains(&&*block.name.dotted()) {
                    found.extend(nested_attributes(&block.body));
                } else {
                    pending.push(&block.body);
                }
            }
        }
        found
    }

    /// Follows the references of an expression, also through the arguments and exports of modules.
    fn trace(
        &self,
        source: &SourceFile,
        references: &'a [NodeReference],
        expression: &Expr,
        inputs: &mut ExpressionInputs<'a>,
    ) {
        inputs.text.push_str(source.slice(expression.span()));
        for reference in syntax::expression_references(expression) {
            let name = reference.dotted();
            let is_named = |it: &&NodeReference| {
                let rest = name.strip_prefix(&*it.name);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            if let Some(used) = references.iter().find(is_named) {
                self.trace_node(&used.id, inputs);
            } else {
                inputs.is_external = true;
                inputs.uses_hostname |= name == "constants.hostname";
            }
        }
    }

    fn trace_node(&self, id: &'a str, inputs: &mut ExpressionInputs<'a>) {
        let Some(&node) = self.nodes.get(id).filter(|_| inputs.visited.insert(id)) else {
            return;
        };
        let own_attributes = node.block.body.attributes();
        match &node.kind {
            BlockKind::Component(definition) if definition.exports_targets() => {
                inputs.discovery.push(node);
            }
            BlockKind::Instance(exports) => {
                for export in exports {
                    self.trace_node(export, inputs);
                }
            }
            BlockKind::Argument(Some(given)) => {
                let mut attributes = given.at.block.body.attributes();
                if let Some(own) = attributes.find(|it| it.name.text == node.label()) {
                    return self.trace(&given.at.source, &given.references, &own.value, inputs);
                }
                for attribute in own_attributes {
                    self.trace(&node.source, &node.references, &attribute.value, inputs);
                }
            }
            BlockKind::Export => {
                for attribute in own_attributes {
                    self.trace(&node.source, &node.references, &attribute.value, inputs);
                }
            }
            _ => {
                inputs.is_external = true;
                inputs.text.push_str(node.source.slice(node.block.span));
            }
        }
    }
}

/// The elements of lists and objects, so that an edit of one does not hide the others.
fn leaf_expressions(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Array(array) => array.elements.iter().flat_map(leaf_expressions).collect(),
        Expr::Object(object) => {
            let fields = object.fields.iter();
            fields.flat_map(|it| leaf_expressions(&it.value)).collect()
        }
        other => vec![other],
    }
}

fn is_data(attribute: &Attribute) -> bool {
    VALUE_ARGUMENTS.contains(&&*attribute.name.text) || matches!(attribute.value, Expr::Object(_))
}

fn local_value(expression: &str, value: &str, argument: &str) -> LocalValue {
    LocalValue {
        expression: xxh3_64(expression.as_bytes()),
        value: xxh3_64(value.as_bytes()),
        argument: argument.into(),
    }
}
