//! The WAL queues of matched series, from this node's sources and from peers.

use std::sync::Arc;

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, MemoryReservation, Payload,
        PrometheusPayload, QueueKey, Refusal, RefusalCause, Signal, StagedWrites, Tenant,
    },
    cluster::{ClusterNode, PeerAck, PeerFuture, PeerHandler, PeerRequest},
    graph::{ComponentContext, QueueRevisions},
    ingest::Intake,
    stateful::InputBacklog,
};
use protos::prometheus::{Written, series};
use support::clock;

pub(super) struct EntryQueues {
    pub(super) backlog: Arc<InputBacklog>,
    intake: Intake,
    cluster: ClusterNode,
    revisions: Arc<QueueRevisions>,
}

impl EntryQueues {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            // Windows close by the records' times, which must follow the clock of `corten test`.
            backlog: Arc::new(InputBacklog::new(ctx.clone()).with_clock(clock::now)),
            intake: Intake::behind_backlog(ctx),
            cluster: ctx.services().cluster().clone(),
            revisions: ctx.revisions(),
        }
    }

    pub(super) async fn stage(
        &self,
        context: &BatchContext,
        entries: Bytes,
        items: u64,
    ) -> Result<StagedWrites, Refusal> {
        self.backlog
            .stage_as(Signal::Metrics, context, entries, items)
            .await
    }

    /// Unless a full owner withdraws, its entries fill the outboxes of all other nodes. It returns
    /// when its WAL has shrunk.
    pub(super) fn withdraw_if_full(&self, refusal: &Refusal) {
        if refusal.has_cause(RefusalCause::WalFull) {
            self.cluster.report_wal_full(true);
        }
    }
}

impl Consumer for EntryQueues {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let entries = batch.payload.prometheus()?;
            self.stage(&batch.context, entries.body().clone(), entries.items())
                .await
        })
    }
}

impl PeerHandler for EntryQueues {
    fn handle(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        Box::pin(async move {
            let mut written = Written::default();
            for entry in series(&request.body) {
                written += entry.survey().0;
            }
            let batch = Batch {
                context: BatchContext {
                    reservation,
                    revision: self.revisions.accept(request.revision).await?,
                    ..context_of(&request.tenant)
                },
                payload: Payload::Prometheus(PrometheusPayload::new(request.body, written)),
            };

            let result = self.intake.submit(self, batch).await;
            result
                .map(|_| PeerAck::default())
                .inspect_err(|refusal| self.withdraw_if_full(refusal))
        })
    }
}

pub(super) fn queue_key(tenant: Tenant) -> QueueKey {
    let signal = Signal::Metrics;
    QueueKey { signal, tenant }
}

pub(super) fn context_of(tenant: &Tenant) -> BatchContext {
    BatchContext {
        tenant: tenant.clone(),
        ..BatchContext::default()
    }
}
