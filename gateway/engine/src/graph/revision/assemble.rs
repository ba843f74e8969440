//! Joins components into the revisions of their queues.

use std::{
    any::Any,
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::AtomicBool},
};

use bytes::Bytes;

use super::{DataRole, text::StoredBlock};
use crate::{
    batch::{Consumer, PinnedProcessor, Revision, RevisionHop, RevisionHops},
    graph::{ComponentPort, Fanout},
};

/// A component that is part of a revision.
pub(super) struct RevisionNode {
    pub(super) block: StoredBlock,
    pub(super) role: DataRole,
    pub(super) port: Arc<ComponentPort>,
    pub(super) processor: Option<PinnedProcessor>,
    /// Keeps the instance running.
    pub(super) lease: Arc<dyn Any + Send + Sync>,
}

/// Components by ID, with the revisions of those that have a queue.
#[derive(Default)]
pub(super) struct RevisionGraph {
    /// Each with its encoded block.
    nodes: HashMap<String, (RevisionNode, Bytes)>,
    queues: HashMap<String, Arc<Revision>>,
}

impl RevisionGraph {
    pub(super) fn insert(&mut self, node: RevisionNode) {
        let encoded = node.block.to_text();
        self.nodes.insert(node.block.id.clone(), (node, encoded));
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.nodes.contains_key(id)
    }

    /// Sets the revision under which a component queues the data of earlier ones.
    pub(super) fn set_revision(&mut self, id: &str, revision: Arc<Revision>) {
        self.queues.insert(id.to_owned(), revision);
    }

    /// Creates the revision of a component. Later queues must have theirs.
    pub(super) fn revision(&self, id: &str) -> Revision {
        let parts = self.downstream(id).into_iter();
        let revision = Revision::new(id.into(), parts.map(|(_, text)| text.clone()).collect());
        revision.set_hops(self.hops(id));
        revision
    }

    pub(super) fn hops(&self, id: &str) -> RevisionHops {
        let nodes = self.downstream(id).into_iter();
        let hops = nodes.map(|(node, _)| {
            let hop = self.hop(node, node.block.id == id);
            (node.port.id().clone(), Arc::new(hop))
        });
        hops.collect()
    }

    fn hop(&self, node: &RevisionNode, is_root: bool) -> RevisionHop {
        let outputs = node.block.outputs.iter().map(|output| {
            let targets = output.targets.iter().filter_map(|id| self.nodes.get(id));
            let fanout = Fanout::new(targets.map(|(target, _)| target.port.clone()));
            (output.name.clone(), Arc::new(fanout) as Arc<dyn Consumer>)
        });
        let address = match &node.processor {
            Some(processor) => Arc::as_ptr(&processor.instance).addr(),
            None => Arc::as_ptr(&node.port).addr(),
        };
        // A removed component could never stop if its own revision held its input.
        let hold = (!is_root && node.role != DataRole::Processor).then(|| node.port.hold());
        let queue = self.queues.get(&node.block.id).filter(|_| !is_root);

        RevisionHop {
            processor: node.processor.clone(),
            outputs: (!node.role.is_pinned()).then(|| outputs.collect()),
            queue: queue.cloned(),
            is_exporter: node.role == DataRole::Exporter,
            is_detached: AtomicBool::new(false),
            address,
            _lease: Box::new((node.lease.clone(), hold)),
        }
    }

    /// A component and those that it reaches, each after its targets. The order does not depend on
    /// that of the blocks in the configuration.
    fn downstream(&self, root: &str) -> Vec<&(RevisionNode, Bytes)> {
        let mut ordered = Vec::new();
        let mut visited = HashSet::new();
        let mut pending = vec![(root, false)];
        while let Some((id, has_targets_listed)) = pending.pop() {
            let Some(entry) = self.nodes.get(id) else {
                continue;
            };
            if has_targets_listed {
                ordered.push(entry);
            } else if visited.insert(id) {
                pending.push((id, true));
                pending.extend(entry.0.block.targets().map(|target| (target, false)));
            }
        }
        ordered
    }
}
