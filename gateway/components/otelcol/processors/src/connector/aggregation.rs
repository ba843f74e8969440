//! Shared machinery of the connectors that aggregate spans and flush metrics at an interval.
//!
//! Spans stay in the WAL until their metrics are durable, and the commit that stores the metrics
//! also stores the last record they include. A crash therefore neither loses nor double-counts
//! spans: unflushed spans are replayed into counters that restart at zero. Aggregates live in
//! memory and survive reloads.

mod component;
mod requests;
mod transfer;

use std::{
    collections::{HashMap, VecDeque},
    fmt, mem,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use connectors::SpanAggregator;
use parking_lot::{Mutex, MutexGuard};
use protos::Signal;
use support::{clock, uuid::uuid};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub use component::{AggregationArguments, Component};

use crate::ticker::WorkTicker;
use engine::{
    batch::{
        Batch, BatchContext, BatchRouting, ConsumeFuture, Consumer, OtlpPayload, Payload, QueueKey,
        QueueLocation, Refusal, RefusalKind, RequestMetadata, StagedWrites, Tenant, offload,
    },
    delivery::plain_length_of,
    graph::{ComponentContext, ComponentError, MetricConsumers},
    ingest::Intake,
    stateful::{InputBacklog, SpanTransfer},
};

/// Maximum uncompressed bytes of spans to aggregate in one step.
const BYTES_AT_ONCE: usize = 1 << 20;

/// Maximum bytes of aggregated spans kept in the WAL between flushes. Above it, metrics are flushed
/// early.
const UNACKED_BYTES_MAX: u64 = 256 << 20;

/// How often the aggregates of tenants whose queue was removed are freed.
const EVICTION_INTERVAL: Duration = Duration::from_secs(60);

/// Aggregates spans per tenant and flushes the resulting metrics.
pub(super) struct SpanAggregation<A: SpanAggregator> {
    shared: Arc<SharedState<A>>,
}

/// State shared by the workers of all tenants.
struct SharedState<A: SpanAggregator> {
    ctx: ComponentContext,
    backlog: Arc<InputBacklog>,
    settings: Arc<A::Settings>,
    /// Zero means that metrics are flushed after every batch of spans.
    interval: Duration,
    intake: Intake,
    output: Arc<dyn Consumer>,
    state: Arc<ReloadState<A>>,
    transfer: Option<Arc<SpanTransfer>>,
}

/// State that is kept across reloads.
struct ReloadState<A: SpanAggregator> {
    /// A unique instance ID, for labels.
    instance: String,
    /// Whether spans reach this node by their trace ID, so that unpaired ones must follow the ring.
    is_sharded: AtomicBool,
    counts: Mutex<HashMap<Tenant, TenantAggregate<A>>>,
}

impl<A: SpanAggregator> Default for ReloadState<A> {
    fn default() -> Self {
        Self {
            instance: uuid(),
            is_sharded: AtomicBool::new(false),
            counts: Mutex::default(),
        }
    }
}

/// The aggregation state of one tenant.
struct TenantAggregate<A: SpanAggregator> {
    settings: Arc<A::Settings>,
    aggregate: A,
    /// The last aggregated record.
    counted: wal::Position,
    /// The metadata common to all requests, which is the only metadata valid for the aggregate.
    metadata: Option<RequestMetadata>,
    /// Whether any spans were Corten's own.
    own: bool,
    /// Flushed metrics that are not accepted yet. No new flush happens until they are.
    unsent: Vec<OtlpPayload>,
    /// The last record included in `unsent`.
    flushed: wal::Position,
    /// The sum of the clock's steps that the aggregate has followed, in milliseconds.
    steps: i64,
}

impl<A: SpanAggregator> SpanAggregation<A> {
    pub(super) fn new(
        ctx: &ComponentContext,
        settings: A::Settings,
        interval: Duration,
        output: Arc<dyn Consumer>,
    ) -> Self {
        let backlog = Arc::new(InputBacklog::new(ctx.clone()));
        let transfer = A::PAIRS_SPANS.then(|| SpanTransfer::new(ctx, backlog.clone()));
        Self {
            shared: Arc::new(SharedState {
                ctx: ctx.clone(),
                backlog,
                transfer: transfer.flatten(),
                settings: Arc::new(settings),
                interval,
                intake: Intake::new(ctx).transferring(),
                output,
                state: ctx.reload_state(),
            }),
        }
    }

    /// Queues spans. They are aggregated once they are durable.
    pub(super) async fn accept(&self, batch: &Batch) -> Result<StagedWrites, Refusal> {
        if batch.context.routing == BatchRouting::TraceId {
            self.shared.state.is_sharded.store(true, Ordering::Relaxed);
        }
        self.shared.backlog.consume(batch.clone()).await
    }

    /// Aggregates and flushes until cancelled, then flushes once more.
    pub(super) async fn run(&self, stop: CancellationToken) -> Result<(), ComponentError> {
        let work = |key, queue, stop| AggregationWorker::run(self.shared.clone(), key, queue, stop);
        let queues = self.shared.backlog.run(stop, work);
        let transfer = self.shared.transfer.as_ref();
        let mut workers = pin!(SpanTransfer::run_alongside(transfer, queues));
        loop {
            tokio::select! {
                ended = &mut workers => return ended,
                () = sleep(EVICTION_INTERVAL) => self.evict_removed_tenants(),
            }
        }
    }

    fn evict_removed_tenants(&self) {
        let ctx = &self.shared.ctx;
        self.shared.state.counts().retain(|tenant, _| {
            let key = QueueKey {
                signal: Signal::Traces.into(),
                tenant: tenant.clone(),
            };
            let name = key.queue_name(ctx.id(), QueueLocation::First);
            ctx.services().wal().find_queue(&name).is_some()
        });
    }
}

impl<A: SpanAggregator> Consumer for SpanAggregation<A> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move { self.accept(&batch).await })
    }
}

/// Aggregates the spans of one tenant.
struct AggregationWorker<A: SpanAggregator> {
    shared: Arc<SharedState<A>>,
    key: QueueKey,
    queue: wal::Queue,
    /// The last record included in durable metrics.
    flushed_sequence: wal::PersistentCounter,
    /// `None` only while it is moved to a blocking thread.
    counts: Option<TenantAggregate<A>>,
    /// Position and size of the records that are read but not acknowledged.
    unacked: VecDeque<(wal::Position, u64)>,
    unacked_bytes: u64,
    /// Whether the timer is stopped, because the last tick had nothing to flush.
    is_silent: bool,
}

impl<A: SpanAggregator> AggregationWorker<A> {
    async fn run(
        shared: Arc<SharedState<A>>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<(), ComponentError> {
        let flushed_sequence = shared.backlog.open_progress(&queue)?;
        let bytes_max = shared.backlog.unacked_bytes_max().min(UNACKED_BYTES_MAX);

        let mut reader = queue.reader().map_err(|error| error.to_string())?;
        let counts = shared.state.counts().remove(&key.tenant);
        let counts =
            counts.unwrap_or_else(|| TenantAggregate::new(&shared.settings, &flushed_sequence));

        let is_immediate = shared.interval.is_zero();
        let mut ticks = WorkTicker::new(shared.interval.max(Duration::from_millis(1)));
        // Until the first tick, because series can survive a reload.
        shared.backlog.set_exporting(&key, !is_immediate);
        let services = shared.ctx.services().clone();
        let mut exports = SpanTransfer::subscribe(shared.transfer.as_deref());
        let mut worker = Self {
            shared,
            key,
            queue,
            flushed_sequence,
            counts: Some(counts),
            unacked: VecDeque::new(),
            unacked_bytes: 0,
            is_silent: false,
        };

        worker.begin().await?;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = ticks.tick(!worker.is_silent), if !is_immediate => worker.tick().await?,
                Some(request) = exports.recv() => {
                    worker.export_unpaired(&request.export, &mut reader).await?;
                }
                entry = reader.next() => {
                    let entry = entry.map_err(|error| error.to_string())?;
                    worker.count(entry, &mut reader).await?;
                    if is_immediate || worker.unacked_bytes > bytes_max {
                        worker.forward().await?;
                    }
                }
                () = services.shutdown().flush_due(), if !worker.unacked.is_empty() => {
                    worker.forward().await?;
                }
            }
        }

        while let Some(entry) = reader.try_next().map_err(|error| error.to_string())? {
            worker.count(entry, &mut reader).await?;
        }
        worker.forward().await?;
        // Spans whose metrics were not accepted are still in the WAL.
        let left = worker.counts.take();
        let mut state = worker.shared.state.counts();
        state.extend(left.map(|counts| (worker.key.tenant.clone(), counts)));
        Ok(())
    }

    /// Resumes the previous aggregate if the settings are unchanged. Otherwise flushes it and
    /// starts a new one.
    async fn begin(&mut self) -> Result<(), ComponentError> {
        let settings = self.shared.settings.clone();
        let ctx = self.shared.ctx.clone();
        let tenant = self.key.tenant.clone();
        let begin = move |counts: &mut TenantAggregate<A>| {
            if *counts.settings != *settings {
                let now = counts.now();
                let new = A::new(settings.clone(), now);
                let parts = mem::replace(&mut counts.aggregate, new).flush_parts(now);
                let unit = MetricConsumers::of_component(&ctx).unit();
                counts.unsent.extend(requests::build_requests(parts, unit));
                counts.flushed = counts.counted;
                counts.settings = settings;
            }
            ctx.limit_state(counts.aggregate.charge(), &tenant);
        };
        self.work(usize::MAX, begin).await
    }

    async fn tick(&mut self) -> Result<(), ComponentError> {
        let is_empty =
            |counts: &TenantAggregate<A>| counts.unsent.is_empty() && counts.aggregate.is_empty();
        self.is_silent = self.unacked.is_empty() && self.counts.as_ref().is_some_and(is_empty);
        self.shared
            .backlog
            .set_exporting(&self.key, !self.is_silent);
        if self.is_silent {
            Ok(())
        } else {
            self.forward().await
        }
    }

    /// Aggregates a record and any others that are ready.
    async fn count(
        &mut self,
        first: wal::Entry,
        reader: &mut wal::Reader,
    ) -> Result<(), ComponentError> {
        if mem::take(&mut self.is_silent)
            && let Some(counts) = &mut self.counts
        {
            // The result is empty. It keeps the next delta from spanning the silence.
            let now = counts.now();
            counts.aggregate.flush(now);
        }

        let mut entries = vec![first];
        let mut bytes = 0;
        while let Some(entry) = entries.last() {
            let length = entry.record.payload.len();
            bytes += plain_length_of(&entry.record) as usize;
            self.unacked.push_back((entry.position, length as u64));
            self.unacked_bytes += length as u64;
            if bytes >= BYTES_AT_ONCE {
                break;
            }
            match reader.try_next().map_err(|error| error.to_string())? {
                Some(entry) => entries.push(entry),
                None => break,
            }
        }
        let backlog = self.shared.backlog.clone();
        let key = self.key.clone();
        let count = move |counts: &mut TenantAggregate<A>| {
            let mut entries = entries.iter();
            entries.try_for_each(|entry| counts.process_entry(&backlog, &key, entry))
        };
        self.work(bytes, count).await?
    }

    /// Flushes the current metrics, or retries an earlier flush. Refused metrics are kept for the
    /// next attempt.
    async fn forward(&mut self) -> Result<(), ComponentError> {
        let unit = MetricConsumers::of_component(&self.shared.ctx).unit();
        let flush = move |counts: &mut TenantAggregate<A>| {
            if counts.unsent.is_empty() {
                let now = counts.now();
                let parts = counts.aggregate.flush_parts(now);
                counts.unsent = requests::build_requests(parts, unit);
                counts.flushed = counts.counted;
            }
        };
        self.work(usize::MAX, flush).await?;

        let Some(counts) = &mut self.counts else {
            return Ok(());
        };
        let context = BatchContext {
            tenant: self.key.tenant.clone(),
            metadata: counts.metadata.clone().unwrap_or_default(),
            own: counts.own,
            ..BatchContext::default()
        };
        let shared = &self.shared;
        let component = shared.ctx.id();
        let tenant = &context.tenant;

        while let Some(part) = counts.unsent.first() {
            let batch = Batch {
                context: context.clone(),
                payload: Payload::Otlp(part.clone()),
            };
            let mut notes = Vec::new();
            if counts.unsent.len() == 1 {
                // WAL counters can only be incremented, but they wrap around.
                let sequence = counts.flushed.sequence();
                let change = sequence.wrapping_sub(self.flushed_sequence.get());
                notes.push((self.flushed_sequence.clone(), change));
            }
            let submitted = shared.intake.submit_counting(&*shared.output, batch, notes);
            match submitted.await {
                Err(refusal) if refusal.is_retryable() => {
                    if shared
                        .ctx
                        .services()
                        .outage_log()
                        .admits("retry", self.queue.name())
                    {
                        tracing::warn!(%component, %tenant, "failed to forward span metrics; will retry: {refusal}");
                    }
                    return Ok(());
                }
                Err(refusal) => {
                    if refusal.kind == RefusalKind::TooLarge
                        && let Some(halves) = unit.halve(part)
                    {
                        counts.unsent.splice(..1, halves);
                        continue;
                    }
                    tracing::error!(%component, %tenant, "dropping span metrics after a permanent error: {refusal}");
                }
                Ok(_) => {}
            }
            counts.unsent.remove(0);
        }

        let is_counted = |(position, _): &mut (wal::Position, u64)| *position <= counts.flushed;
        while let Some((position, bytes)) = self.unacked.pop_front_if(is_counted) {
            self.unacked_bytes -= bytes;
            self.queue.ack(position, wal::Outcome::Delivered);
        }
        Ok(())
    }

    /// Runs `work` on the aggregation state, on a blocking thread if `bytes` is large.
    async fn work<R: Send + 'static>(
        &mut self,
        bytes: usize,
        work: impl FnOnce(&mut TenantAggregate<A>) -> R + Send + 'static,
    ) -> Result<R, ComponentError> {
        let failed = |why: &str| format!("failed to aggregate spans: {why}");
        let mut counts = self
            .counts
            .take()
            .ok_or_else(|| failed("span aggregation state was lost"))?;
        counts.aggregate.extend_wait(self.shared.pairing_grace());
        let worked = offload(bytes, move || {
            let result = work(&mut counts);
            (counts, result)
        });
        let (counts, result) = worked.await.map_err(|error| failed(&error.to_string()))?;
        self.counts = Some(counts);
        Ok(result)
    }
}

impl<A: SpanAggregator> TenantAggregate<A> {
    fn new(settings: &Arc<A::Settings>, flushed_sequence: &wal::PersistentCounter) -> Self {
        let counted = wal::Position::from_sequence(flushed_sequence.get());
        let (now, steps) = clock::with_total_steps();
        Self {
            settings: settings.clone(),
            aggregate: A::new(settings.clone(), now),
            counted,
            metadata: None,
            own: false,
            unsent: Vec::new(),
            flushed: counted,
            steps,
        }
    }

    /// The current time. Series and unpaired spans keep their ages if the clock has been set.
    fn now(&mut self) -> u64 {
        let (now, steps) = clock::with_total_steps();
        let step = steps - mem::replace(&mut self.steps, steps);
        if step != 0 {
            self.aggregate
                .follow_clock_step(step.saturating_mul(1_000_000));
        }
        now
    }

    fn process_entry(
        &mut self,
        backlog: &InputBacklog,
        key: &QueueKey,
        entry: &wal::Entry,
    ) -> Result<(), ComponentError> {
        // Already aggregated before a reload, but its metrics were not flushed.
        if entry.position <= self.counted {
            return Ok(());
        }
        let (context, body) = backlog.read(key, &entry.record)?;
        self.own |= context.own;
        self.metadata = Some(match self.metadata.take() {
            Some(metadata) if metadata != context.metadata => metadata.in_common(&context.metadata),
            _ => context.metadata,
        });
        let now = self.now();
        self.aggregate.ingest(&body, now);
        self.counted = entry.position;
        Ok(())
    }
}

impl<A: SpanAggregator> fmt::Debug for SpanAggregation<A> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SpanAggregation({})", self.shared.ctx.id())
    }
}

impl<A: SpanAggregator> ReloadState<A> {
    fn counts(&self) -> MutexGuard<'_, HashMap<Tenant, TenantAggregate<A>>> {
        self.counts.lock()
    }
}

/// Returns the component's instance ID, which is stable for the life of the process.
pub(super) fn instance_id<A: SpanAggregator>(ctx: &ComponentContext) -> String {
    ctx.reload_state::<ReloadState<A>>().instance.clone()
}

#[cfg(test)]
mod tests;
