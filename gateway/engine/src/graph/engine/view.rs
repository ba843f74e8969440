//! The graph as the API presents it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::SystemTime,
};

use syntax::{Capsule, SourceFile, Value, ast::Block};

use super::Engine;
use crate::{
    batch::Signal,
    boxed,
    graph::{
        Health, StateList,
        definition::LabelRequirement,
        module::{local, parent},
        node::GraphNode,
        plan::BlockKind,
        port::INPUT_TYPES,
    },
};

/// The kind of a node in the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// A built-in component.
    Component,
    /// A custom component, or a `foreach`.
    Custom,
    /// A configuration block, such as `logging`.
    Block,
    /// A module import.
    Import,
}

/// A node in the API. Arguments and exports are not listed as nodes.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The ID, such as `otelcol.exporter.otlp.default`, or
    /// `module.label/otelcol.exporter.otlp.default` inside a custom component.
    pub id: Arc<str>,
    /// The kind of node.
    pub kind: NodeKind,
    /// `otelcol.exporter.otlp`
    pub name: String,
    /// `default`; empty for configuration blocks.
    pub label: String,
    /// The components in the same module that it references.
    pub references_to: Vec<String>,
    /// The components in the same module that reference it.
    pub referenced_by: Vec<String>,
    /// The components in the same module that receive data from it.
    pub sends_to: Vec<String>,
    /// Whether it supports live debugging.
    pub can_be_watched: bool,
    /// Whether it forwards data to other components.
    pub forwards_data: bool,
    /// The items that it has received, indexed like [`Signal::ALL`].
    pub taken: [u64; Signal::ALL.len()],
    /// The IDs of the modules that it contains.
    pub modules: Vec<Arc<str>>,
    /// The current health.
    pub health: Health,
    /// The current failures, including those that leave it healthy.
    pub failure: Option<String>,
    /// When it entered the current health state.
    pub since: SystemTime,
    /// The current states of its targets.
    pub states: StateList,
    syntax: NodeSyntax,
}

/// The block that defines a node. It can contain secrets, so `Debug` shows only its file.
#[derive(Clone)]
struct NodeSyntax {
    source: SourceFile,
    block: Arc<Block>,
}

impl std::fmt::Debug for NodeSyntax {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "NodeSyntax({:?})", self.source)
    }
}

impl NodeView {
    /// Its ID within its module.
    pub fn local_id(&self) -> &str {
        local(&self.id)
    }

    /// The ID of its module, or an empty string at the top level.
    pub fn module_id(&self) -> &str {
        parent(&self.id)
    }

    /// The file and line of a `stage` block, by its index among all of them at any depth.
    pub fn locate_stage(&self, index: usize) -> Option<(&SourceFile, u32)> {
        let mut stages = Vec::new();
        let NodeSyntax { source, block } = &self.syntax;
        collect_stages(block, &mut stages);
        Some((source, source.line_of(stages.get(index)?.span.start)))
    }
}

fn collect_stages<'a>(parent: &'a Block, stages: &mut Vec<&'a Block>) {
    for block in parent.body.blocks() {
        if block.name.dotted().starts_with("stage.") {
            stages.push(block);
            collect_stages(block, stages);
        }
    }
}

impl Engine {
    /// All components, including those in modules, sorted by ID.
    #[boxed]
    pub async fn view(&self) -> Vec<NodeView> {
        let state = self.state.lock().await;
        let visible = state.nodes.values().filter_map(|node| {
            let kind = node_kind(node)?;
            Some((node, kind))
        });
        let visible: Vec<(&GraphNode, NodeKind)> = visible.collect();
        let ids: BTreeSet<&str> = visible.iter().map(|(node, _)| &*node.planned.id).collect();

        let mut referrers: HashMap<&str, Vec<String>> = HashMap::new();
        let is_sibling =
            |node: &GraphNode, id: &str| parent(id) == parent(&node.planned.id) && ids.contains(id);
        for (node, _) in &visible {
            for reference in &node.planned.references {
                if is_sibling(node, &reference.id) {
                    let referrer = local(&node.planned.id).to_owned();
                    referrers.entry(&reference.id).or_default().push(referrer);
                }
            }
        }

        let mut edges = data_flow_edges(&visible);
        let module_ids: BTreeSet<&str> = ids.iter().map(|id| parent(id)).collect();
        let view = |(node, kind): &(&GraphNode, NodeKind)| NodeView {
            id: node.planned.id.clone(),
            kind: *kind,
            name: node.planned.name(),
            label: node.planned.label().to_owned(),
            references_to: node
                .planned
                .references
                .iter()
                .filter(|reference| is_sibling(node, &reference.id))
                .map(|reference| local(&reference.id).to_owned())
                .collect(),
            referenced_by: referrers.remove(&*node.planned.id).unwrap_or_default(),
            sends_to: edges.remove(&*node.planned.id).unwrap_or_default(),
            can_be_watched: node
                .work
                .as_ref()
                .is_some_and(|runtime| runtime.port.live().is_some()),
            forwards_data: node
                .work
                .as_ref()
                .is_some_and(|runtime| runtime.port.has_outputs()),
            taken: node
                .work
                .as_ref()
                .map(|runtime| runtime.port.taken_items())
                .unwrap_or_default(),
            modules: child_modules(node, &module_ids),
            health: node.health.get(),
            failure: node.health.failure(),
            since: node.health.since(),
            states: node.health.states().clone(),
            syntax: NodeSyntax {
                source: node.planned.source.clone(),
                block: node.planned.block.clone(),
            },
        };

        let mut views: Vec<NodeView> = visible.iter().map(view).collect();
        views.sort_by(|a, b| a.id.cmp(&b.id));
        views
    }
}

/// The data flow edges by source ID. Data flows to a referenced receiver, and from any other
/// referenced value, such as a list of targets.
fn data_flow_edges<'a>(visible: &[(&'a GraphNode, NodeKind)]) -> HashMap<&'a str, Vec<String>> {
    let nodes: HashMap<&str, &'a GraphNode> = visible
        .iter()
        .map(|(node, _)| (&*node.planned.id, *node))
        .collect();
    let mut edges: HashMap<&'a str, Vec<String>> = HashMap::new();

    for (node, _) in visible {
        let referrer = &node.planned;
        for path in syntax::references(&referrer.block.body) {
            let path = path.dotted();
            let matched = referrer.references.iter().find_map(|reference| {
                let export = path.strip_prefix(&*reference.name)?.strip_prefix('.')?;
                Some((reference, export))
            });
            let Some((reference, export)) = matched else {
                continue;
            };

            let is_sibling = parent(&reference.id) == parent(&referrer.id);
            let Some(target) = nodes.get(&*reference.id).filter(|_| is_sibling) else {
                continue;
            };
            let Some(takes_data) = takes_data(target, export) else {
                continue;
            };

            let (from, to) = if takes_data {
                (referrer, &target.planned)
            } else {
                (&target.planned, referrer)
            };
            let to = local(&to.id).to_owned();
            let destinations = edges.entry(&from.id).or_default();
            if !destinations.contains(&to) {
                destinations.push(to);
            }
        }
    }
    edges
}

/// Whether an export is a receiver, or `None` if there is no such export.
fn takes_data(node: &GraphNode, export: &str) -> Option<bool> {
    if let Some(definition) = node.planned.definition() {
        let field = (definition.exports)().field(export)?;
        return Some(INPUT_TYPES.contains(&field.type_name.as_str()));
    }

    // A custom component has no schema, only its current exports.
    let name = export.split('.').next().unwrap_or_default();
    let exports = node.exports.as_object()?;
    let is_sink = |handle: &Capsule| {
        let kinds = INPUT_TYPES
            .iter()
            .filter_map(|sink| sink.strip_prefix("capsule("));
        let mut kinds = kinds.filter_map(|kind| kind.strip_suffix(')'));
        kinds.any(|kind| kind == handle.type_name())
    };
    Some(matches!(exports.get(name)?, Value::Capsule(handle) if is_sink(handle)))
}

/// The kind of a node, or `None` if the API does not list it.
pub(super) fn node_kind(node: &GraphNode) -> Option<NodeKind> {
    match &node.planned.kind {
        BlockKind::Component(definition) => Some(match definition.label {
            LabelRequirement::Required => NodeKind::Component,
            LabelRequirement::None => NodeKind::Block,
        }),
        BlockKind::Import(_) => Some(NodeKind::Import),
        BlockKind::Instance(_) | BlockKind::Foreach => Some(NodeKind::Custom),
        BlockKind::Argument(_) | BlockKind::Export | BlockKind::Declare | BlockKind::Unusable => {
            None
        }
    }
}

/// The IDs of the modules in a node: one for a custom component, and one per item for a `foreach`.
fn child_modules(node: &GraphNode, module_ids: &BTreeSet<&str>) -> Vec<Arc<str>> {
    let id = &node.planned.id;
    match node.planned.kind {
        BlockKind::Instance(_) => vec![id.clone()],
        BlockKind::Foreach => module_ids
            .range::<&str, _>(&**id..)
            .take_while(|module_id| module_id.starts_with(&**id))
            .filter(|module_id| parent(module_id) == &**id)
            .map(|module_id| (*module_id).into())
            .collect(),
        _ => Vec::new(),
    }
}
