//! Moves the state of a component's workers to the new owners of its keys.
//!
//! Spans travel as OTLP, and join the component's input in the WAL of the new owner.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, join, join_all},
    stream,
};
use parking_lot::Mutex;
use protos::Signal;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{StatefulProcessor, StatefulRuntime, Step};
use crate::{
    batch::{Batch, BatchContext, Consumer, OtlpPayload, QueueKey, Refusal},
    cluster::{ClusterNode, KeyedState, StateChunk, StateExport, StateTransfer, TransferError},
    graph::{ComponentContext, ComponentError, QueueRevisions},
    ingest::Intake,
};

/// How long exports are repeated after a change of the ring. Spans are routed without waiting
/// for an agreement on the ring, so some still reach the previous owner.
const REBALANCE_WINDOW: Duration = Duration::from_secs(10);

/// The interval of those exports.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);

/// How long an export waits for a tenant's worker, whose output may be blocked.
const WORKER_TIMEOUT: Duration = Duration::from_secs(8);

/// How often an export checks whether a worker has ingested its queue.
const INGEST_POLL: Duration = Duration::from_millis(10);

/// How many tenants are exported at once, so that their commits share fsyncs.
const CONCURRENT_TENANTS: usize = 8;

/// A processor whose state follows the owners of its keys.
pub trait MovableProcessor: StatefulProcessor {
    /// One tenant's progress in one export.
    type Export: Send + 'static;

    /// Whether an export waits for the worker to ingest the queued records.
    const EXPORTS_QUEUED_INPUT: bool = false;

    /// Selects the state that has a new owner.
    fn begin_export(
        &self,
        state: &mut Self::State,
        export: &StateExport,
        step: &mut Step,
    ) -> Self::Export;

    /// Returns the next chunk, and the member that gets it.
    fn next_chunk(
        &self,
        state: &mut Self::State,
        progress: &mut Self::Export,
    ) -> Option<(String, StateChunk)>;

    /// Deletes or keeps the state of the last chunk.
    fn end_chunk(
        &self,
        state: &mut Self::State,
        progress: &mut Self::Export,
        result: Result<(), TransferError>,
        step: &mut Step,
    );
}

impl<P: MovableProcessor> StatefulRuntime<P> {
    /// Sends the [kept](StatefulRuntime::keeping) state that has a new owner, and logs failures.
    pub async fn export(self: &Arc<Self>, export: &StateExport) {
        let mut keys = HashSet::new();
        keys.extend(self.backlog().keys());
        keys.extend(self.states.keys());
        let export_tenant = |key: QueueKey| async move {
            if let Err(error) = self.export_tenant(&key, export).await {
                tracing::warn!(component = %self.ctx.id(), tenant = %key.tenant, "failed to hand off state: {error}");
            }
        };
        stream::iter(keys)
            .for_each_concurrent(CONCURRENT_TENANTS, export_tenant)
            .await;
    }

    /// The state is unlocked during each send, because the member may be exporting to this node.
    async fn export_tenant(
        self: &Arc<Self>,
        key: &QueueKey,
        export: &StateExport,
    ) -> Result<(), ComponentError> {
        let queue = self.backlog().open(key).await?;
        let (end, deadline) = (queue.end(), Instant::now() + WORKER_TIMEOUT);
        let is_behind = |step: &Step| !step.is_caught_up() && step.last_read < end;
        let mut tenant = self.lock(key, &queue).await?;
        while P::EXPORTS_QUEUED_INPUT && is_behind(&tenant.guard.step) && Instant::now() < deadline
        {
            drop(tenant);
            sleep(INGEST_POLL).await;
            tenant = self.lock(key, &queue).await?;
        }

        let owners = export.clone();
        let begun = tenant.offload(usize::MAX, move |processor, state, step| {
            processor.begin_export(state, &owners, step)
        });
        let (mut tenant, mut progress) = begun.await?;
        while let Some((member, chunk)) =
            tenant.call(|processor, state, _| processor.next_chunk(state, &mut progress))
        {
            drop(tenant);
            let result = export.send(&member, chunk).await;
            tenant = self.lock(key, &queue).await?;
            tenant.call(|processor, state, step| {
                processor.end_chunk(state, &mut progress, result, step);
            });
            tenant.guard.changed.notify_one();
        }

        tenant.commit(&CancellationToken::new()).await?;
        if tenant.guard.step.refusal().is_some() {
            // The worker retries.
            tenant.guard.changed.notify_one();
        }
        Ok(())
    }
}

/// The state transfer of a component that holds spans.
pub struct SpanTransfer {
    transfer: StateTransfer,
    cluster: ClusterNode,
    /// Stores the spans from other nodes.
    backlog: Arc<dyn Consumer>,
    intake: Intake,
    revisions: Arc<QueueRevisions>,
    workers: Mutex<Vec<mpsc::Sender<ExportRequest>>>,
    rebalancing_until: Mutex<Instant>,
}

/// A worker drops this when it has sent its spans.
pub struct ExportRequest {
    /// The ring, and the way to its members.
    pub export: StateExport,
    _finished: oneshot::Sender<()>,
}

impl SpanTransfer {
    /// Returns `None` if this node is not in a cluster.
    pub fn new(ctx: &ComponentContext, backlog: Arc<dyn Consumer>) -> Option<Arc<Self>> {
        let cluster = ctx.services().cluster();
        cluster.is_clustered().then(|| {
            Arc::new(Self {
                transfer: StateTransfer::new(cluster, ctx.services().metrics(), ctx.id()),
                cluster: cluster.clone(),
                backlog,
                intake: Intake::behind_backlog(ctx),
                revisions: ctx.revisions(),
                workers: Mutex::default(),
                rebalancing_until: Mutex::new(Instant::now()),
            })
        })
    }

    /// Returns the requests for a new worker. Without a transfer, the channel is closed.
    pub fn subscribe(transfer: Option<&Self>) -> mpsc::Receiver<ExportRequest> {
        let (sender, receiver) = mpsc::channel(1);
        if let Some(transfer) = transfer {
            let mut workers = transfer.workers.lock();
            // Pruning only before the list grows keeps the cost per tenant constant.
            if workers.len() == workers.capacity() {
                workers.retain(|worker| !worker.is_closed());
            }
            workers.push(sender);
        }
        receiver
    }

    /// Runs a transfer until `workers` ends.
    pub async fn run_alongside<T>(
        transfer: Option<&Arc<Self>>,
        workers: impl Future<Output = T>,
    ) -> T {
        let Some(spans) = transfer else {
            return workers.await;
        };
        tokio::select! {
            output = workers => output,
            _ = join(spans.transfer.run(spans.clone()), spans.repeat_exports()) => {
                unreachable!("a state transfer runs until it is dropped")
            }
        }
    }

    /// Whether the previous owners have sent the spans that they held when the ring changed.
    pub fn is_settled(&self) -> bool {
        self.transfer.is_settled()
    }

    /// Whether any spans of a trace may still be on another node.
    pub fn is_rebalancing(&self) -> bool {
        !self.is_settled() || Instant::now() < *self.rebalancing_until.lock()
    }

    async fn repeat_exports(&self) {
        let owners = self.cluster.owners();
        let mut known = None;
        loop {
            let current = Some(owners.borrow().fingerprint());
            if known != current {
                known = current;
                *self.rebalancing_until.lock() = Instant::now() + REBALANCE_WINDOW;
            }

            if self.is_rebalancing() {
                self.transfer.export_again();
            }
            sleep(EXPORT_INTERVAL).await;
        }
    }
}

impl KeyedState for SpanTransfer {
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()> {
        // A worker that has not taken its previous request is blocked, and is not awaited again.
        let request_export = |worker: &mpsc::Sender<ExportRequest>| {
            let (_finished, finished) = oneshot::channel();
            let export = export.clone();
            worker.try_send(ExportRequest { export, _finished }).ok()?;
            Some(finished)
        };
        let finished = join_all(self.workers.lock().iter().filter_map(request_export));

        Box::pin(async move {
            let _ = timeout(WORKER_TIMEOUT, finished).await;
        })
    }

    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let budget = protos::Budget::for_bodies(chunk.body.len() as u64);
            let counts = protos::check(Signal::Traces, &chunk.body, &budget)
                .map_err(|error| Refusal::unavailable("peer", error.to_string()))?;
            let payload = OtlpPayload::shard(Signal::Traces, counts.items, chunk.body).into();
            let context = BatchContext {
                tenant: chunk.tenant,
                metadata: chunk.metadata,
                revision: self.revisions.accept(chunk.revision).await?,
                ..BatchContext::default()
            };

            let batch = Batch { context, payload };
            self.intake.submit(&*self.backlog, batch).await.map(drop)
        })
    }
}
