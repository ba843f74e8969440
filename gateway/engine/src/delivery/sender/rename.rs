//! Takes over the queued metrics of an exporter whose label has changed, before newer samples pass them.
//!
//! Only an identical block in the same module counts, because any other could write to another
//! backend or account.

use std::time::Duration;

use tokio::time::timeout;

use super::QueueSender;
use crate::{
    batch::{Signal, component_of},
    delivery::{QueueAdmin, QueueName, QueueOperation, QueueSelector},
};

/// The prefix of the WAL counters that hold the hash of each destination's block.
const BLOCK_HASH: &str = "destination-block/";

/// How long a load may take to publish its components after it has started them.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

impl QueueSender {
    pub(super) async fn take_over_renamed(&self) -> Option<()> {
        let name = self.name();
        // The destinations of a load balancer share one block.
        if matches!(self.name, QueueName::Known(_)) && name != *self.ctx.id() {
            return None;
        }

        let hash = self
            .ctx
            .block_hash?
            .wrapping_add(self.name.position() as u64);
        let counter = self
            .ctx
            .services()
            .wal()
            .tally(&format!("{BLOCK_HASH}{name}"))
            .ok()?;
        if counter.get() != hash
            && let Some(selector) = self.find_previous_queues(hash).await
        {
            let operation = QueueOperation::Move {
                to: name.to_string(),
            };
            let previous = selector.component.as_deref();
            match QueueAdmin::new(self.ctx.services())
                .apply(&selector, &operation)
                .await
            {
                Ok(_) => {
                    tracing::info!(component = %name, previous, "took over the queued metrics of a renamed exporter")
                }
                Err(error) => {
                    tracing::warn!(component = %name, previous, "failed to take over the queued metrics of a renamed exporter; use `corten queue move`: {error}")
                }
            }
        }

        // Counters wrap, so an increment can set any value.
        counter.add(hash.wrapping_sub(counter.get()));
        Some(())
    }

    /// Selects the backlog of a destination with the same block that is no longer configured.
    async fn find_previous_queues(&self, hash: u64) -> Option<QueueSelector> {
        let services = self.ctx.services();
        let mut counters = services.wal().tallies();
        counters.retain(|counter| counter.get() == hash);

        for counter in counters {
            let name = counter.name().strip_prefix(BLOCK_HASH)?;
            let selector = QueueSelector {
                component: Some(name.to_owned()),
                signal: Some(Signal::Metrics),
                ..QueueSelector::default()
            };
            let has_backlog = QueueAdmin::new(services)
                .list(&selector)
                .iter()
                .any(|queue| queue.stats.records > 0);
            if has_backlog && self.is_configured(component_of(name)).await? {
                continue;
            }

            // If the label is changed back, that is a rename too.
            counter.add(hash.wrapping_neg());
            if has_backlog {
                return Some(selector);
            }
        }
        None
    }

    /// Whether the configuration that has started this sender also contains `component`.
    async fn is_configured(&self, component: &str) -> Option<bool> {
        let mut configured = self.ctx.services().queues().configured.subscribe();
        let loaded = configured.wait_for(|ids| ids.contains(self.ctx.id()));
        let ids = timeout(LOAD_TIMEOUT, loaded).await.ok()?.ok()?;
        Some(ids.iter().any(|id| **id == *component))
    }
}
