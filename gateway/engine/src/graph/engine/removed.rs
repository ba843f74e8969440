//! Lets a component that a restart has removed finish its queues, as it would after a reload.

use std::sync::Arc;

use futures::future::join_all;

use super::{Engine, Nodes, draining::pending_queues};
use crate::{
    boxed,
    graph::{
        ComponentError,
        revision::{LastBlock, RemovedComponent, RevisionBuilder},
    },
};

impl Engine {
    /// Stores the blocks that a later run may need, and starts the removed components that have
    /// queued data. The caller must hold the `changing` lock.
    #[boxed]
    pub(super) async fn finish_removed_components(&self) {
        let wal = self.services.opened_wal();
        let Some(wal) = wal.filter(|_| self.test_mode.is_none()) else {
            return;
        };
        let (blocks, draining) = {
            let state = self.state.lock().await;
            let blocks = LastBlock::capture(&self.prefix, &state.nodes);
            (blocks, state.leaving.ids())
        };

        let mut writes = Vec::new();
        for block in &blocks {
            writes.push(store_block(wal, block));
        }
        join_all(writes).await;

        for id in LastBlock::stored_ids(wal) {
            let is_running =
                self.services.configured().contains(&id) || draining.iter().any(|it| **it == *id);
            if !is_running && let Err(error) = self.start_removed(wal, &id).await {
                tracing::error!(component = %id, "failed to start a removed component; restore it to deliver its queued data: {error}");
            }
        }
    }

    async fn start_removed(&self, wal: &wal::Wal, id: &str) -> Result<(), ComponentError> {
        let Some(removed) = RemovedComponent::read(wal, &self.prefix, id).await? else {
            return Ok(());
        };
        let mut state = self.state.lock().await;
        // Without files, the graph has stopped.
        if state.files.is_empty() || pending_queues(&self.services, id).is_empty() {
            return Ok(());
        }

        let services = self.services.unmeasured();
        let builder = RevisionBuilder {
            running: &state.nodes,
            files: &state.files,
            settings: &self.settings,
            services: &services,
            publisher: &self.publisher,
            stop_deadline: self.stop_deadline,
        };
        let built = removed.build(&builder, &self.revision_loader());
        let mut node = built.map_err(|error| error.to_string())?;
        node.start(None, self.stop_deadline);

        let mut nodes = Nodes::new();
        nodes.insert(Arc::from(id), node);
        let (tasks, deadline) = (&self.leaving, self.stop_deadline);
        state
            .leaving
            .dismiss(nodes, &self.services, tasks, deadline);
        Ok(())
    }
}

async fn store_block(wal: &wal::Wal, block: &LastBlock) {
    if let Err(error) = block.store(wal).await {
        tracing::warn!(
            component = block.id(),
            "failed to store the component's arguments; a restart that removes it would orphan its queue: {error}"
        );
    }
}
