//! Captures the revisions of a graph that runs or is about to.

use std::sync::Arc;

use indexmap::IndexMap;
use syntax::Diagnostic;

use super::{
    DataRole, QueueRevisions,
    assemble::{RevisionGraph, RevisionNode},
    table::REVISIONS_MAX,
    text::{StoredBlock, StoredOutput},
};
use crate::{
    batch::Revision,
    graph::{
        ComponentPort,
        builder::PreparedNode,
        engine::{Nodes, RevisionLoader},
        node::NodeRuntime,
        plan::PlannedNode,
    },
    services::Services,
};

/// The nodes of a graph in dependency order, each with its component.
pub(in crate::graph) struct GraphView<'a> {
    nodes: IndexMap<&'a str, (&'a PlannedNode, Option<&'a NodeRuntime>)>,
}

/// The revision of a component, which takes effect when it is installed.
pub(in crate::graph) struct CapturedRevision {
    table: Arc<QueueRevisions>,
    port: Arc<ComponentPort>,
    revision: Arc<Revision>,
}

impl CapturedRevision {
    /// The component's revisions, if this one replaces another.
    pub(super) fn changed_table(&self) -> Option<&Arc<QueueRevisions>> {
        let current = self.table.current();
        (!current.is_empty() && current != self.revision).then_some(&self.table)
    }

    pub(in crate::graph) fn install(self, loader: &Arc<RevisionLoader>) {
        self.table.install(self.revision, &self.port, loader);
    }
}

impl<'a> GraphView<'a> {
    pub(in crate::graph) fn of_running(nodes: &'a Nodes) -> Self {
        Self::new(
            nodes
                .values()
                .map(|node| (&node.planned, node.work.as_ref())),
        )
    }

    pub(in crate::graph) fn of_prepared(prepared: &'a [PreparedNode], running: &'a Nodes) -> Self {
        Self::new(prepared.iter().map(|node| {
            let runtime = match node {
                PreparedNode::New(node) => node.work.as_ref(),
                PreparedNode::Kept(planned, _) | PreparedNode::Updated(planned, ..) => {
                    running.get(&planned.id).and_then(|node| node.work.as_ref())
                }
                PreparedNode::Value(..) => None,
            };
            (node.planned(), runtime)
        }))
    }

    fn new(nodes: impl Iterator<Item = (&'a PlannedNode, Option<&'a NodeRuntime>)>) -> Self {
        Self {
            nodes: nodes.map(|node| (&*node.0.id, node)).collect(),
        }
    }

    pub(super) fn planned(&self, id: &str) -> Option<&'a PlannedNode> {
        self.nodes.get(id).map(|(planned, _)| *planned)
    }

    /// Captures the revision of each component that has a queue, without side effects. An unchanged
    /// revision is reused.
    pub(in crate::graph) fn capture(&self, services: &Services) -> Vec<CapturedRevision> {
        let queues = self.nodes.values().filter_map(|&(planned, runtime)| {
            let role = planned.definition()?.declared_role?;
            role.has_queue().then_some((planned, runtime?))
        });
        let queues: Vec<_> = queues.collect();

        let mut graph = RevisionGraph::default();
        let mut pending: Vec<String> = queues.iter().map(|(node, _)| node.id.to_string()).collect();
        while let Some(id) = pending.pop() {
            if !graph.contains(&id)
                && let Some(node) = self.revision_node(&id)
            {
                pending.extend(node.block.targets().map(str::to_owned));
                graph.insert(node);
            }
        }

        let captured = queues.into_iter().map(|(planned, runtime)| {
            let table = runtime.port.revisions(services);
            let mut revision = Arc::new(graph.revision(&planned.id));
            let current = table.current();
            if revision.is_equivalent_to(&current) {
                revision = current;
            }
            graph.set_revision(&planned.id, revision.clone());
            CapturedRevision {
                table,
                port: runtime.port.clone(),
                revision,
            }
        });
        captured.collect()
    }

    /// Checks that each component has space for its new revision.
    pub(in crate::graph) fn check_limit(
        &self,
        captured: &[CapturedRevision],
    ) -> Result<(), Diagnostic> {
        let mut full = captured
            .iter()
            .filter(|new| new.table.is_full() && new.revision != new.table.current());
        let Some(node) = full.find_map(|new| self.planned(new.port.id())) else {
            return Ok(());
        };
        Err(node.error(format!(
            "{} has data queued under {REVISIONS_MAX} earlier configurations; the processors and \
             outputs after it cannot change until the oldest data has left its queue",
            node.id
        )))
    }

    fn revision_node(&self, id: &str) -> Option<RevisionNode> {
        let &(planned, runtime) = self.nodes.get(id)?;
        let runtime = runtime?;
        let definition = planned.definition()?;
        let role = definition.data_role()?;
        let links = runtime.instance.links()?;

        let mut block = match definition.orphan {
            _ if role.is_pinned() => StoredBlock::with_all_arguments(self, planned, definition),
            Some(orphan) => StoredBlock::with_arguments_of(self, planned, orphan),
            None => StoredBlock::without_text(planned),
        };
        for (name, ports) in links.outputs().filter(|(_, ports)| !ports.is_empty()) {
            block.outputs.push(StoredOutput {
                name: name.to_owned(),
                targets: ports.iter().map(|port| port.id().to_string()).collect(),
            });
        }

        let processor = runtime.pinned_processor().filter(|_| role.is_pinned());
        Some(RevisionNode {
            block,
            role,
            port: runtime.port.clone(),
            processor,
            lease: Arc::new((role == DataRole::Processor).then(|| links.lease())),
        })
    }
}
