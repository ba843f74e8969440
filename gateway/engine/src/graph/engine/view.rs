//! The graph as the API shows it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::SystemTime,
};

use syntax::{Capsule, Value};

use super::Engine;
use crate::{
    batch::Signal,
    boxed,
    graph::{
        Health, TargetsDown,
        definition::Label,
        module::{local, parent},
        node::Node,
        plan::Kind,
    },
};

/// The types of handles behind which data are taken.
const SINKS: &[&str] = &[
    "capsule(otelcol.Consumer)",
    "capsule(MetricsReceiver)",
    "capsule(loki.LogsReceiver)",
    "capsule(ProfilesReceiver)",
];

/// What a node is to those who look at it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// A component of the table.
    Component,
    /// A custom component, or a `foreach`.
    Custom,
    /// A configuration block, such as `logging`.
    Block,
    /// An import of a module.
    Import,
}

/// A node as the API shows it. Arguments and exports are no nodes of their own here.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// `otelcol.exporter.otlp.default`; inside a custom component with its id before it:
    /// `module.label/otelcol.exporter.otlp.default`.
    pub id: Arc<str>,
    /// What it is.
    pub kind: NodeKind,
    /// `otelcol.exporter.otlp`
    pub name: String,
    /// `default`; empty for configuration blocks.
    pub label: String,
    /// Names of the components beside it that it refers to.
    pub references_to: Vec<String>,
    /// Names of the components beside it that refer to it.
    pub referenced_by: Vec<String>,
    /// Names of the components beside it that get data from it.
    pub sends_to: Vec<String>,
    /// Whether the data that flow through it can be watched.
    pub can_be_watched: bool,
    /// Whether it hands data on, and is not where they end.
    pub hands_on: bool,
    /// Items that others have handed to it, in the order of [`Signal::ALL`].
    pub taken: [u64; Signal::ALL.len()],
    /// Ids of the modules that are inside of it.
    pub modules: Vec<Arc<str>>,
    /// How it is.
    pub health: Health,
    /// Since when it is in this state.
    pub since: SystemTime,
}

impl NodeView {
    /// Its name among the components beside it.
    pub fn local_id(&self) -> &str {
        local(&self.id)
    }

    /// The id of the module that it is in; empty outside of modules.
    pub fn module_id(&self) -> &str {
        parent(&self.id)
    }
}

impl Engine {
    /// The components that have targets which cannot be scraped, by their ids.
    #[boxed]
    pub async fn targets_down(&self) -> Vec<(Arc<str>, TargetsDown)> {
        let state = self.state.lock().await;
        let down = |(id, node): (&Arc<str>, &Node)| {
            Some((id.clone(), node.work.as_ref()?.instance.targets_down()?))
        };
        state.nodes.iter().filter_map(down).collect()
    }

    /// All components, those in modules too, in the order of their ids.
    #[boxed]
    pub async fn view(&self) -> Vec<NodeView> {
        let state = self.state.lock().await;
        let shown = state.nodes.values().filter_map(|node| {
            let kind = kind(node)?;
            Some((node, kind))
        });
        let shown: Vec<(&Node, NodeKind)> = shown.collect();
        let ids: BTreeSet<&str> = shown.iter().map(|(node, _)| &*node.planned.id).collect();
        let mut users: HashMap<&str, Vec<String>> = HashMap::new();
        let beside =
            |node: &Node, id: &str| parent(id) == parent(&node.planned.id) && ids.contains(id);
        for (node, _) in &shown {
            for reference in &node.planned.references {
                if beside(node, &reference.id) {
                    let user = local(&node.planned.id).to_owned();
                    users.entry(&reference.id).or_default().push(user);
                }
            }
        }
        let mut edges = edges(&shown);
        let spaces: BTreeSet<&str> = ids.iter().map(|id| parent(id)).collect();
        let view = |(node, kind): &(&Node, NodeKind)| NodeView {
            id: node.planned.id.clone(),
            kind: *kind,
            name: node.planned.name(),
            label: node.planned.label().to_owned(),
            references_to: node
                .planned
                .references
                .iter()
                .filter(|reference| beside(node, &reference.id))
                .map(|reference| local(&reference.id).to_owned())
                .collect(),
            referenced_by: users.remove(&*node.planned.id).unwrap_or_default(),
            sends_to: edges.remove(&*node.planned.id).unwrap_or_default(),
            can_be_watched: node
                .work
                .as_ref()
                .is_some_and(|work| work.port.live().is_some()),
            hands_on: node
                .work
                .as_ref()
                .is_some_and(|work| work.port.has_outputs()),
            taken: node
                .work
                .as_ref()
                .map(|work| work.port.taken_items())
                .unwrap_or_default(),
            modules: modules(node, &spaces),
            health: node.health.get(),
            since: node.health.since(),
        };
        let mut views: Vec<NodeView> = shown.iter().map(view).collect();
        views.sort_by(|a, b| a.id.cmp(&b.id));
        views
    }
}

/// Where the data of each node go, by its id. They go against the reference where it is a handle of
/// someone who takes data, and along with what is referred to otherwise: from a discovery to who
/// uses its targets.
fn edges<'a>(shown: &[(&'a Node, NodeKind)]) -> HashMap<&'a str, Vec<String>> {
    let nodes: HashMap<&str, &'a Node> = shown
        .iter()
        .map(|(node, _)| (&*node.planned.id, *node))
        .collect();
    let mut edges: HashMap<&'a str, Vec<String>> = HashMap::new();
    for (node, _) in shown {
        let user = &node.planned;
        for path in syntax::references(&user.block.body) {
            let path = path.dotted();
            let found = user.references.iter().find_map(|reference| {
                let export = path.strip_prefix(&*reference.name)?.strip_prefix('.')?;
                Some((reference, export))
            });
            let Some((reference, export)) = found else {
                continue;
            };
            let is_beside = parent(&reference.id) == parent(&user.id);
            let Some(target) = nodes.get(&*reference.id).filter(|_| is_beside) else {
                continue;
            };
            let Some(takes_data) = takes_data(target, export) else {
                continue;
            };
            let (from, to) = match takes_data {
                true => (user, &target.planned),
                false => (&target.planned, user),
            };
            let to = local(&to.id).to_owned();
            let known = edges.entry(&from.id).or_default();
            if !known.contains(&to) {
                known.push(to);
            }
        }
    }
    edges
}

/// Whether an export is a handle of someone who takes data; none if there is no such export.
fn takes_data(node: &Node, export: &str) -> Option<bool> {
    if let Some(definition) = node.planned.definition() {
        let field = (definition.exports)().field(export)?;
        return Some(SINKS.contains(&field.type_name.as_str()));
    }
    // Of a custom component nothing is known but what it exports at the moment.
    let name = export.split('.').next().unwrap_or_default();
    let exports = node.exports.as_object()?;
    let is_sink = |handle: &Capsule| {
        let kinds = SINKS
            .iter()
            .filter_map(|sink| sink.strip_prefix("capsule("));
        let mut kinds = kinds.filter_map(|kind| kind.strip_suffix(')'));
        kinds.any(|kind| kind == handle.type_name())
    };
    Some(matches!(exports.get(name)?, Value::Capsule(handle) if is_sink(handle)))
}

/// What a node is to who looks at it, if it is shown at all.
pub(super) fn kind(node: &Node) -> Option<NodeKind> {
    match &node.planned.kind {
        Kind::Component(definition) => Some(match definition.label {
            Label::Required => NodeKind::Component,
            Label::None => NodeKind::Block,
        }),
        Kind::Import(_) => Some(NodeKind::Import),
        Kind::Instance(_) | Kind::Foreach => Some(NodeKind::Custom),
        Kind::Argument(_) | Kind::Export | Kind::Declare | Kind::Unusable => None,
    }
}

/// The ids of the modules inside of a node: a custom component is one, and a `foreach` has one
/// for each item.
fn modules(node: &Node, spaces: &BTreeSet<&str>) -> Vec<Arc<str>> {
    let id = &node.planned.id;
    match node.planned.kind {
        Kind::Instance(_) => vec![id.clone()],
        Kind::Foreach => spaces
            .range::<&str, _>(&**id..)
            .take_while(|space| space.starts_with(&**id))
            .filter(|space| parent(space) == &**id)
            .map(|space| (*space).into())
            .collect(),
        _ => Vec::new(),
    }
}
