//! The input of a clustered sampler, from its sources and from peers.
//!
//! A request becomes up to two records in one commit: the spans that this node owns, and an
//! *outgoing* record with the others. The outgoing one is acknowledged as soon as the owners have its
//! spans. In a shared record they would stay for `decision_wait`, and a restart would send them again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{
        self, Batch, BatchContext, ConsumeFuture, Consumer, MemoryReservation, OtlpPayload,
        QueueKey, QueueLocation, Refusal, StagedWrites,
    },
    cluster::{
        DefaultRoute, OwnershipSnapshot, PeerAck, PeerFuture, PeerHandler, PeerRequest, Ring,
        RingKey,
    },
    graph::{ComponentContext, ComponentError},
    ingest::{Intake, RoutingCounters},
    stateful::{CALL_INTERVAL, InputBacklog},
};
use otelcol_shared::sharding::{ShardingKey, ShardingKeys};
use prost::Message;
use protos::{Signal, SplitGranularity, SplitPart};
use support::sharding::ShardFormat;

/// How long a span may take to reach its owner: the wait in the outbox, and a second for the call
/// and its fsync. Owners add this to the decision waits.
pub(super) const ROUTING_DELAY: Duration = CALL_INTERVAL.saturating_add(Duration::from_secs(1));

/// The shortest wait for an owner. It outlasts the detection of a failed member.
const OWNER_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Follows the usual attributes of a record.
#[derive(Message)]
struct RoutingAttributes {
    #[prost(bool, tag = "102")]
    is_outgoing: bool,
}

/// Whether the spans of a record belonged to other nodes when it was written.
pub(super) fn is_outgoing(record: &wal::Record) -> bool {
    RoutingAttributes::decode(&record.attributes[..]).is_ok_and(|stored| stored.is_outgoing)
}

fn mark_outgoing(record: &mut wal::Record) {
    let mark = RoutingAttributes { is_outgoing: true }.encode_to_vec();
    record.attributes = [&record.attributes[..], &mark[..]].concat().into();
}

/// Splits spans by a function of their owner's index in the ring.
pub(super) fn split_by_owner(
    body: &Bytes,
    ring: &Ring,
    bucket: impl Fn(usize) -> u64,
) -> Vec<SplitPart> {
    let owner = |hash| ring.owner_index(RingKey::from_hash(hash));
    protos::split_mapped(
        Signal::Traces,
        body,
        SplitGranularity::Entry,
        |span| ShardingKey::TraceId.ring_key(span).position(),
        |hash| bucket(owner(hash).unwrap_or_default()),
    )
}

pub(super) struct SpanRouting {
    ctx: ComponentContext,
    backlog: Arc<InputBacklog>,
    intake: Intake,
    /// After this long in the outbox, spans are decided on this node.
    pub(super) owner_timeout: Duration,
    pub(super) counters: RoutingCounters,
    /// Whether the component has no `clustering` block.
    is_default: bool,
}

impl SpanRouting {
    pub(super) fn new(
        ctx: &ComponentContext,
        backlog: Arc<InputBacklog>,
        decision_wait: Duration,
        is_default: bool,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            backlog,
            intake: Intake::behind_backlog(ctx),
            owner_timeout: decision_wait.max(OWNER_TIMEOUT_MIN),
            counters: RoutingCounters::new(ctx),
            is_default,
        }
    }

    /// Whether traces have owners in the current ring.
    pub(super) fn is_active(&self) -> bool {
        let owners = self.ctx.services().cluster().owners().borrow().clone();
        self.is_active_in(&owners)
    }

    pub(super) fn is_active_in(&self, owners: &OwnershipSnapshot) -> bool {
        let cluster = self.ctx.services().cluster();
        !self.is_default
            || matches!(
                cluster.default_route(owners, self.ctx.id(), batch::Signal::Traces),
                DefaultRoute::On | DefaultRoute::Undecided
            )
    }

    /// This node's name and the ring, or `None` if no other node owns any trace.
    pub(super) fn shared<'a>(&self, owners: &'a OwnershipSnapshot) -> Option<(&'a str, &'a Ring)> {
        owners.shared().filter(|_| self.is_active_in(owners))
    }

    /// Stages the spans of a source in this node's queue, including those of other owners.
    pub(super) async fn stage(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let owners = self.ctx.services().cluster().owners().borrow().clone();
        let Some((me, ring)) = self.shared(&owners).filter(|_| !self.is_replicated(&batch)) else {
            return self.stage_part(batch, false).await;
        };

        let body = batch.payload.otlp_body()?;
        let local = ring.members().iter().position(|member| member == me);
        let parts = split_by_owner(&body, ring, |owner| u64::from(Some(owner) != local));
        if parts.len() < 2 {
            // The original keeps its compression.
            let is_outgoing = parts.iter().any(|part| part.bucket != 0);
            return self.stage_part(batch, is_outgoing).await;
        }

        let mut staged = StagedWrites::nothing();
        for part in parts {
            let spans = Batch {
                context: batch.context.clone(),
                payload: OtlpPayload::plain(Signal::Traces, part.items, part.body).into(),
            };
            staged.add_part(self.stage_part(spans, part.bucket != 0).await?);
        }
        Ok(staged)
    }

    /// Commits spans from this node's queue to it again, for their current owners.
    pub(super) async fn requeue(&self, batch: Batch) -> Result<(), Refusal> {
        self.intake.submit(self, batch).await.map(drop)
    }

    /// The partitions of a shared log bring the spans of a trace together instead.
    fn is_replicated(&self, batch: &Batch) -> bool {
        self.ctx.services().shared_log().get().is_some_and(|log| {
            let key = QueueKey {
                signal: batch::Signal::Traces,
                tenant: batch.context.tenant.clone(),
            };
            log.replicates(&key.queue_name(self.ctx.id(), QueueLocation::First))
        })
    }

    async fn stage_part(&self, batch: Batch, is_outgoing: bool) -> Result<StagedWrites, Refusal> {
        if !is_outgoing {
            self.record_load(&batch);
        }
        let mut staged = self.backlog.consume(batch).await?;
        for (_, record) in staged.appends.iter_mut().filter(|_| is_outgoing) {
            mark_outgoing(record);
        }
        Ok(staged)
    }

    fn record_load(&self, batch: &Batch) {
        let workload = self.ctx.services().cluster().workload();
        workload.add(batch.payload.uncompressed_bytes());
    }
}

impl Consumer for SpanRouting {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage(batch))
    }
}

/// Stores the spans that peers send to their owner from their outgoing records.
impl PeerHandler for SpanRouting {
    fn handle(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        Box::pin(async move {
            let revision = request.revision.clone();
            let mut batch = read_peer_spans(request, reservation)
                .map_err(|error| Refusal::unavailable("peer", error.to_string()))?;
            let budget = self.ctx.services().state_budget();
            budget.check_input(self.ctx.id(), &batch.context)?;
            batch.context.revision = self.ctx.revisions().accept(revision).await?;

            self.record_load(&batch);
            self.intake.submit(&*self.backlog, batch).await?;
            Ok(PeerAck::default())
        })
    }
}

fn read_peer_spans(
    request: PeerRequest,
    reservation: Option<Arc<MemoryReservation>>,
) -> Result<Batch, ComponentError> {
    if request.signal != batch::Signal::Traces {
        return Err(format!("a sampler accepts only traces, not {}", request.signal).into());
    }
    let body = match request.otlp {
        Some(shard) => shard.bytes()?,
        None => request.body,
    };
    Ok(Batch {
        payload: ShardingKeys::BY_TRACE.decode(request.signal, body)?,
        context: BatchContext {
            tenant: request.tenant,
            metadata: request.metadata,
            reservation,
            ..BatchContext::default()
        },
    })
}

#[cfg(test)]
mod tests {
    use engine::{
        batch::RequestMetadata,
        delivery::{batch_of, record_of},
    };

    use super::*;

    #[test]
    fn outgoing_record_is_readable_as_an_ordinary_one() {
        let context = BatchContext {
            metadata: RequestMetadata::new([("x-team".to_owned(), "a".to_owned())]),
            ..BatchContext::default()
        };
        let mut record = record_of(&context, Bytes::from_static(b"\x0a\x00"), 1);
        assert!(!is_outgoing(&record));
        mark_outgoing(&mut record);
        assert!(is_outgoing(&record));

        let key = QueueKey {
            signal: batch::Signal::Traces,
            tenant: context.tenant,
        };
        let batch = batch_of(&key, &record).unwrap();
        assert_eq!(batch.context.metadata, context.metadata);
        assert_eq!(batch.payload.otlp_body().unwrap(), record.payload);
    }
}
