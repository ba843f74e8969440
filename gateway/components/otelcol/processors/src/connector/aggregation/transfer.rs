//! Sends unpaired spans to the new owners of their traces.

use std::{
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use connectors::SpanAggregator;
use engine::{
    batch::Revision,
    cluster::{RingKey, StateChunk, StateExport, TransferError},
    stateful::{MovableProcessor, SpanTransfer, Step},
};
use protos::{Signal, split_bytes};

use super::{SpanAggregation, SpanCounter, TenantAggregate, number_of};

/// Other members can route by a new ring this long before this node learns of it.
const GOSSIP_GRACE: Duration = Duration::from_secs(3);

/// Covers the longest wait for another member's spans.
const REBALANCE_GRACE: Duration = Duration::from_secs(60);

/// Unpaired spans on their way to a member.
pub(super) struct MovingSpans {
    member: String,
    revision: Arc<Revision>,
    chunk: StateChunk,
}

impl<A: SpanAggregator> SpanAggregation<A> {
    pub(super) async fn export_on_request(&self) -> Infallible {
        let counter = self.0.processor();
        let mut requests = SpanTransfer::subscribe(counter.transfer.as_deref());
        while let Some(request) = requests.recv().await {
            if counter.state.is_sharded.load(Ordering::Relaxed) {
                self.0.export(&request.export).await;
            }
        }
        pending().await
    }
}

impl<A: SpanAggregator> SpanCounter<A> {
    /// How much longer a span waits for its pair, which may have reached another node.
    pub(super) fn pairing_grace(&self) -> Duration {
        match &self.transfer {
            _ if self.ctx.services().shutdown().is_draining() => Duration::ZERO,
            Some(transfer) if transfer.is_rebalancing() => REBALANCE_GRACE,
            Some(_) if self.state.is_sharded.load(Ordering::Relaxed) => GOSSIP_GRACE,
            _ => Duration::ZERO,
        }
    }

    pub(super) fn keep_unpaired(&self, counts: &mut TenantAggregate<A>, spans: &MovingSpans) {
        let now = self.now(counts);
        if !counts.revisions.contains(&spans.revision) {
            counts.revisions.push(spans.revision.clone());
        }
        counts
            .aggregate
            .select_revision(number_of(&spans.revision), now);
        counts.aggregate.ingest(&spans.chunk.body, now);
        counts.is_silent = false;
    }
}

impl<A: SpanAggregator> MovableProcessor for SpanCounter<A> {
    type Export = ();

    const EXPORTS_QUEUED_INPUT: bool = true;

    fn begin_export(&self, counts: &mut Self::State, export: &StateExport, step: &mut Step) {
        let new_owner = |trace: &[u8]| {
            let owner = export.new_owner(RingKey::from_identity(trace));
            owner.map(str::to_owned)
        };
        let now = self.now(counts);
        for revision in &counts.revisions {
            counts.aggregate.select_revision(number_of(revision), now);
            for (member, spans) in counts.aggregate.take_unpaired(&new_owner) {
                for part in split_bytes(Signal::Traces, &spans.into(), StateChunk::BYTES) {
                    counts.moving.push(MovingSpans {
                        member: member.clone(),
                        revision: revision.clone(),
                        chunk: StateChunk {
                            tenant: step.key().tenant.clone(),
                            metadata: counts.metadata.clone().unwrap_or_default(),
                            revision: revision.to_peer(),
                            body: part.body,
                        },
                    });
                }
            }
        }
    }

    fn next_chunk(&self, counts: &mut Self::State, _: &mut ()) -> Option<(String, StateChunk)> {
        let spans = counts.moving.last()?;
        Some((spans.member.clone(), spans.chunk.clone()))
    }

    /// Spans that a member does not acknowledge stay on this node.
    fn end_chunk(
        &self,
        counts: &mut Self::State,
        _: &mut (),
        result: Result<(), TransferError>,
        _: &mut Step,
    ) {
        match (counts.moving.pop(), result) {
            (Some(spans), Err(_)) => self.keep_unpaired(counts, &spans),
            // A flush removes the spans from the WAL, so that a restart does not count them here too.
            _ => counts.is_flush_due = true,
        }
    }
}
