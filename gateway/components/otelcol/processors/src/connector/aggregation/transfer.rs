//! Sends unpaired spans to the new owners of their traces.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use connectors::SpanAggregator;
use engine::{
    cluster::{RingKey, StateChunk, StateExport},
    graph::ComponentError,
};
use protos::{Signal, split_bytes};

use super::{AggregationWorker, SharedState, TenantAggregate};

/// Other members can route by a new ring this long before this node learns of it.
const GOSSIP_GRACE: Duration = Duration::from_secs(3);

/// Covers the longest wait for another member's spans.
const REBALANCE_GRACE: Duration = Duration::from_secs(60);

impl<A: SpanAggregator> SharedState<A> {
    /// How much longer a span waits for its pair, which may have reached another node.
    pub(super) fn pairing_grace(&self) -> Duration {
        match &self.transfer {
            _ if self.ctx.services().shutdown().is_draining() => Duration::ZERO,
            Some(transfer) if transfer.is_rebalancing() => REBALANCE_GRACE,
            Some(_) if self.state.is_sharded.load(Ordering::Relaxed) => GOSSIP_GRACE,
            _ => Duration::ZERO,
        }
    }
}

impl<A: SpanAggregator> AggregationWorker<A> {
    /// Spans that a member does not acknowledge stay on this node.
    pub(super) async fn export_unpaired(
        &mut self,
        export: &StateExport,
        reader: &mut wal::Reader,
    ) -> Result<(), ComponentError> {
        if !self.shared.state.is_sharded.load(Ordering::Relaxed) {
            return Ok(());
        }

        let queued = self.queue.pending_records();
        while (self.unacked.len() as u64) < queued
            && let Some(entry) = reader.try_next().map_err(|error| error.to_string())?
        {
            self.count(entry, reader).await?;
        }

        let owners = export.clone();
        let take_moved = move |counts: &mut TenantAggregate<A>| {
            let new_owner = |trace: &[u8]| {
                owners
                    .new_owner(RingKey::from_identity(trace))
                    .map(str::to_owned)
            };
            let metadata = counts.metadata.clone().unwrap_or_default();
            (counts.aggregate.take_unpaired(&new_owner), metadata)
        };
        let (moved, metadata) = self.work(usize::MAX, take_moved).await?;

        let mut has_sent = false;
        for (owner, spans) in moved {
            for part in split_bytes(Signal::Traces, &spans.into(), StateChunk::BYTES) {
                let chunk = StateChunk {
                    tenant: self.key.tenant.clone(),
                    metadata: metadata.clone(),
                    body: part.body.clone(),
                };
                match export.send(&owner, chunk).await {
                    Ok(()) => has_sent = true,
                    Err(_) => self.restore_unpaired(part.body).await?,
                }
            }
        }

        // A flush removes the spans from the WAL, so that a restart does not count them here too.
        if has_sent {
            self.forward().await?;
        }
        Ok(())
    }

    async fn restore_unpaired(&mut self, spans: Bytes) -> Result<(), ComponentError> {
        self.work(spans.len(), move |counts| {
            let now = counts.now();
            counts.aggregate.ingest(&spans, now);
        })
        .await
    }
}
