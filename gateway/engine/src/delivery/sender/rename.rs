//! Takes over the queued data of an exporter whose label has changed, before newer data passes it.
//!
//! Only an identical block in the same module counts, because any other could write to another
//! backend or account.

use std::time::Duration;

use tokio::time::timeout;

use super::QueueSender;
use crate::{
    batch::{component_of, exact_name},
    cluster::BLOCK_HASH,
    delivery::{QueueAdmin, QueueName, QueueOperation, QueueSelector},
};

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
            .open_counter(&format!("{BLOCK_HASH}{name}"))
            .ok()?;
        if counter.get() == hash {
            return None;
        }

        let mut twins = self.ctx.services().wal().counters();
        twins.retain(|twin| twin.get() == hash);
        // Counters wrap, so an increment can set any value.
        counter.add(hash.wrapping_sub(counter.get()));

        for twin in twins {
            if self
                .take_over(twin.name().strip_prefix(BLOCK_HASH)?)
                .await?
            {
                // If the label is changed back, that is a rename too. The inverted hash still leads
                // a stored revision from the previous label to this one.
                twin.add((!hash).wrapping_sub(hash));
            }
        }
        Some(())
    }

    /// Moves the queued data of a destination here, unless it is still configured. Returns whether it has
    /// none left.
    async fn take_over(&self, previous: &str) -> Option<bool> {
        let admin = QueueAdmin::new(self.ctx.services());
        let selector = QueueSelector {
            component: Some(exact_name(previous)),
            ..QueueSelector::default()
        };
        if admin
            .list(&selector)
            .iter()
            .all(|queue| queue.stats.records == 0)
        {
            return Some(true);
        }
        let component = self.name();
        // The same text can refer to variables and components that have changed.
        if self.is_configured(component_of(previous)).await?
            || !admin.admit_automatic_move(previous, &component)
        {
            return Some(false);
        }

        let operation = QueueOperation::Move {
            to: component.to_string(),
        };
        let result = admin.apply(&selector, &operation).await;
        match &result {
            Ok(_) => {
                tracing::info!(%component, previous, "took over the queued data of a renamed exporter")
            }
            Err(error) => tracing::warn!(
                %component, previous,
                "failed to take over the queued data of a renamed exporter; use `corten queue move`: {error}"
            ),
        }
        Some(result.is_ok())
    }

    /// Whether the configuration that has started this sender also contains `component`.
    async fn is_configured(&self, component: &str) -> Option<bool> {
        let mut configured = self.ctx.services().queues().configured.subscribe();
        let loaded = configured.wait_for(|ids| ids.contains(self.ctx.id()));
        let ids = timeout(LOAD_TIMEOUT, loaded).await.ok()?.ok()?;
        Some(ids.iter().any(|id| **id == *component))
    }
}
