//! Queues a batch that is in flight during a graph change under the revision that it was routed for.
//!
//! A replaced receiver finishes its requests with its old outputs. If the change has moved a
//! processor in front of a queue, they would miss it there and in the queue's new revision.

use std::sync::Arc;

use super::CapturedRevision;
use crate::{
    batch::{GenerationEnd, GraphGeneration},
    graph::{
        QueueRevisions, ReloadGate, builder::PreparedNode, engine::Nodes,
        instance_links::InstanceLinks,
    },
};

/// The step from one generation of a graph to the next.
pub(in crate::graph) struct GenerationChange {
    has_queues: bool,
    /// Those whose current revision the change replaces.
    tables: Vec<Arc<QueueRevisions>>,
}

impl GenerationChange {
    /// Ends the generation of the running sources. Call it before the revisions are installed.
    pub(in crate::graph) fn begin(
        running: &Nodes,
        prepared: &[PreparedNode],
        captured: &[CapturedRevision],
    ) -> Self {
        let tables = captured.iter().filter_map(CapturedRevision::changed_table);
        let tables: Vec<_> = tables.cloned().collect();
        if !tables.is_empty() {
            let numbers = prepared.iter().filter_map(|node| match node {
                PreparedNode::New(node) => node.work.as_ref().map(|runtime| runtime.number),
                _ => None,
            });
            let revisions = tables.iter().map(|table| table.current());
            let revisions = revisions.map(|revision| (revision.component().clone(), revision));
            let end = GenerationEnd {
                first_new_instance: numbers.min().unwrap_or(u64::MAX),
                revisions: revisions.collect(),
            };

            let known = source_gates(running).find_map(ReloadGate::generation);
            let generation = known.unwrap_or_default();
            generation.end(end);
            for gate in source_gates(running) {
                gate.set_generation(Some(generation.clone()));
            }
        }
        Self {
            has_queues: !captured.is_empty(),
            tables,
        }
    }

    /// Starts the next generation. The sources that have left the graph keep the previous one.
    pub(in crate::graph) fn finish(self, running: &Nodes) {
        let next = self.has_queues.then(Arc::<GraphGeneration>::default);
        for gate in source_gates(running) {
            gate.set_generation(next.clone());
        }
        for table in self.tables {
            table.release_finished();
        }
    }
}

fn source_gates(nodes: &Nodes) -> impl Iterator<Item = &ReloadGate> {
    let sources = nodes.values().filter(|node| !node.takes_data());
    let links = sources.filter_map(|node| node.work.as_ref()?.instance.links());
    links.map(InstanceLinks::gate)
}
