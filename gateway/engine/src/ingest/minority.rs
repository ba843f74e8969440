//! Refuses pushed metrics on a node that is cut off from the majority of its cluster.
//!
//! The majority holds samples back for that node. Newer samples from it would reach the backend
//! first, and the backend would then reject the older ones.

use crate::{
    batch::{
        Batch, ConsumeFuture, Consumer, QueueKey, Refusal, RefusalCause, Signal, StagedWrites,
        exporter_type,
    },
    services::Services,
    tenancy::TenantGuard,
};

/// Passes on only the metrics that no destination needs in order.
pub(super) struct MinorityGuard {
    pub(super) services: Services,
    pub(super) consumer: TenantGuard,
}

impl Consumer for MinorityGuard {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let staged = self.consumer.consume(batch).await?;
            if self.needs_order(&staged) {
                return Err(minority_refusal());
            }
            Ok(staged)
        })
    }
}

impl MinorityGuard {
    fn needs_order(&self, staged: &StagedWrites) -> bool {
        staged
            .appends
            .iter()
            .any(|(queue, _)| match metrics_owner(queue.name()) {
                Some(owner) if exporter_type(owner).is_some() => {
                    self.is_ordered(owner) && !self.is_replicated(queue.name())
                }
                // The destinations behind a stateful processor are unknown until it emits.
                Some(_) => self.has_ordered_destination(),
                None => false,
            })
    }

    fn has_ordered_destination(&self) -> bool {
        let destinations = self.services.queues().destinations();
        let has_remote_write = destinations.iter().any(|name| {
            exporter_type(name) == Some("prometheus.remote_write.") && self.is_ordered(name)
        });

        // Only its queues show whether another exporter sends metrics.
        has_remote_write
            || self.services.wal().iter_queues().any(|queue| {
                metrics_owner(&queue.name).is_some_and(|owner| {
                    destinations.iter().any(|name| **name == *owner) && self.is_ordered(owner)
                })
            })
    }

    fn is_ordered(&self, destination: &str) -> bool {
        let limits = self.services.queues().limits(destination);
        limits.is_none_or(|limits| !limits.accepts_out_of_order)
    }

    /// A shared log orders its data itself.
    fn is_replicated(&self, queue: &str) -> bool {
        self.services
            .shared_log()
            .get()
            .is_some_and(|log| log.replicates(queue))
    }
}

/// The destination or processor to which a queue of metrics belongs.
fn metrics_owner(queue: &str) -> Option<&str> {
    let (owner, key) = QueueKey::parse(queue)?;
    (key.signal == Signal::Metrics).then_some(owner)
}

pub(super) fn minority_refusal() -> Refusal {
    Refusal::caused_by(
        RefusalCause::NoQuorum,
        "this node cannot reach a majority of its cluster; retry on another node",
    )
}
