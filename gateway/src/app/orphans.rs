//! Handles the queued data and the series that removed components leave behind.

use std::collections::{BTreeMap, HashSet};

use super::{App, is_remote};
use crate::batch::{QueueKey, component_of};

impl App {
    /// Marks the queues of components and endpoints that are not in the configuration, so that the
    /// WAL leaves space beside them, and evicts them for sources that cannot wait. Returns the
    /// pending items of those destinations that no longer deliver.
    pub(super) async fn mark_orphans(&self) -> BTreeMap<String, u64> {
        let views = self.components().await;
        let mut leaving = self.engine.leaving().await;
        leaving.extend(self.remote.leaving().await);
        // A decommissioned node has no components, but its data must not be evicted.
        if self.stopping.is_cancelled() {
            return BTreeMap::new();
        }
        let configured: HashSet<&str> = views.iter().map(|view| &*view.id).collect();
        self.services
            .queues()
            .configured
            .send_replace(configured.iter().map(|id| (*id).into()).collect());

        let wal = self.services.wal();
        let mut orphans: BTreeMap<String, u64> = BTreeMap::new();
        for stats in wal.backlogs() {
            let Some((destination, _)) = QueueKey::parse(&stats.name) else {
                continue;
            };
            let id = component_of(destination);
            let is_orphaned = if configured.contains(id) {
                self.services.queues().is_stranded(&stats.name)
            } else {
                !self.may_be_remote(id)
            };
            if let Some(queue) = wal.find_queue(&stats.name) {
                queue.set_orphaned(is_orphaned);
            }
            if is_orphaned {
                *orphans.entry(destination.to_owned()).or_default() += stats.items;
            }
        }

        // A component that a reload has removed still delivers its queues for a while.
        orphans
            .retain(|destination, _| leaving.iter().all(|id| **id != *component_of(destination)));
        self.services
            .ledger()
            .set_without_consumer(orphans.keys().cloned().collect());
        orphans
    }

    /// Releases the series of removed components, until the process exits.
    pub async fn release_removed_components(&self) {
        let is_awaited = |id: &str| self.may_be_remote(id);
        self.services.release_removed_components(is_awaited).await;
    }

    /// The components of a remote configuration are unknown until it has been fetched.
    fn may_be_remote(&self, id: &str) -> bool {
        is_remote(id) && self.services.remote_graph().is_awaited()
    }

    /// Logs a warning for each orphan.
    pub(super) async fn warn_about_orphans(&self) {
        for (component, items) in self.mark_orphans().await {
            tracing::warn!(
                component,
                items,
                "the WAL has data queued for a component that is not in the configuration. \
                 Restore the component, or use `corten queue move` or `corten queue drop`"
            );
        }
    }
}
