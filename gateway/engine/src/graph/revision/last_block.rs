//! Stores the block of a component that leaves undecided data at a stop. If the next configuration
//! lacks the component, it runs once more from that block.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    GraphView, RevisionBuilder,
    rebuild::RebuildError,
    store::{append_text, read_revision_texts, remove_texts},
    text::{StoredBlock, StoredOutput},
};
use crate::{
    batch::{QueueKind, Revision, revisions_name},
    graph::{
        ComponentError,
        engine::{Nodes, RevisionLoader},
        node::GraphNode,
    },
};

/// Follows the component's ID in the name of the queue. The block is not part of a revision, whose
/// text must not change with the component's own arguments.
const QUEUE_SUFFIX: &str = "#block";

/// Fields may be added, but never changed or removed.
#[derive(Clone, PartialEq, Message)]
pub(in crate::graph) struct LastBlock {
    /// The prefix of the graph that had the component.
    #[prost(string, tag = "1")]
    graph: String,
    #[prost(message, required, tag = "2")]
    block: StoredBlock,
}

/// What the WAL has of a component that is no longer configured.
pub(in crate::graph) struct RemovedComponent {
    block: StoredBlock,
    /// The text of its newest revision.
    revision: Bytes,
}

impl LastBlock {
    /// The blocks of the running components that must store them.
    pub(in crate::graph) fn capture(prefix: &str, nodes: &Nodes) -> Vec<Self> {
        let graph = GraphView::of_running(nodes);
        let has_input = |id: &&String| {
            let definition = graph.planned(id).and_then(|node| node.definition());
            definition.is_some_and(|definition| definition.data_role().is_some())
        };

        let mut blocks = Vec::new();
        for node in nodes.values() {
            let definition = node.planned.definition();
            let Some(definition) = definition.filter(|it| it.finishes_after_removal) else {
                continue;
            };
            let mut block = StoredBlock::with_all_arguments(&graph, &node.planned, definition);
            let targets = block.references.iter().filter(has_input).cloned().collect();
            block.outputs.push(StoredOutput {
                name: String::new(),
                targets,
            });
            blocks.push(Self {
                graph: prefix.to_owned(),
                block,
            });
        }
        blocks
    }

    pub(in crate::graph) fn id(&self) -> &str {
        &self.block.id
    }

    /// Replaces the stored block, unless that is equal.
    pub(in crate::graph) async fn store(&self, wal: &wal::Wal) -> Result<(), ComponentError> {
        let (key, text) = (queue_key(self.id()), Bytes::from(self.encode_to_vec()));
        let stored = read_revision_texts(wal, &key).await?;
        if stored.last() == Some(&text) {
            return Ok(());
        }

        let earlier = stored.iter().filter(|it| **it != text);
        let earlier: HashSet<u64> = earlier.map(|it| xxh3_64(it)).collect();
        append_text(wal, &key, text).await?;
        if !earlier.is_empty() {
            remove_texts(wal, &key, &earlier).await?;
        }
        Ok(())
    }

    /// The IDs of the components that have a stored block.
    pub(in crate::graph) fn stored_ids(wal: &wal::Wal) -> Vec<String> {
        let names = wal.queue_names(|name| name.ends_with(QUEUE_SUFFIX));
        let ids = names
            .iter()
            .filter_map(|name| match QueueKind::parse(name) {
                QueueKind::Revisions { key } => key.strip_suffix(QUEUE_SUFFIX),
                _ => None,
            });
        ids.map(str::to_owned).collect()
    }
}

impl RemovedComponent {
    /// Reads a component of the graph with this prefix. One without revisions has no data, so its
    /// block is deleted instead.
    pub(in crate::graph) async fn read(
        wal: &wal::Wal,
        prefix: &str,
        id: &str,
    ) -> Result<Option<Self>, ComponentError> {
        let key = queue_key(id);
        let last = read_revision_texts(wal, &key).await?.pop();
        let last = last.and_then(|text| LastBlock::decode(text).ok());
        let Some(LastBlock { block, .. }) = last.filter(|last| last.graph == prefix) else {
            return Ok(None);
        };
        if let Some(revision) = read_revision_texts(wal, id).await?.pop() {
            return Ok(Some(Self { block, revision }));
        }

        let wal = wal.clone();
        let removed = wal::spawn_blocking(move || wal.remove_queue(&revisions_name(&key))).await;
        removed.unwrap_or(Err(wal::Error::Closed))?;
        Ok(None)
    }

    /// Builds the component, with its newest revision as the current one.
    pub(in crate::graph) fn build(
        self,
        builder: &RevisionBuilder<'_>,
        loader: &Arc<RevisionLoader>,
    ) -> Result<GraphNode, RebuildError> {
        let node = builder.build_removed(&self.block)?;
        if let Some(runtime) = &node.work {
            let revision = Revision::new(node.planned.id.clone(), vec![self.revision]);
            let table = runtime.port.revisions(builder.services);
            table.install(Arc::new(revision), &runtime.port, loader);
        }
        Ok(node)
    }
}

fn queue_key(id: &str) -> String {
    format!("{id}{QUEUE_SUFFIX}")
}
