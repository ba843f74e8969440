//! Shared machinery of the connectors that aggregate spans and flush metrics at an interval.
//!
//! Spans stay in the WAL until their metrics are durable, and the commit that stores the metrics
//! also stores the last record they include. After a crash, unflushed spans are replayed into
//! counters that restart at zero. They count twice only if it has interrupted a flush of several
//! requests. Aggregates live in memory and survive reloads. If a reload changes the later processors,
//! a series is exported through the new ones only after it has had new input.

mod component;
mod requests;
mod transfer;

use std::{
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use connectors::SpanAggregator;
use engine::{
    batch::{
        Batch, BatchContext, BatchRouting, ConsumeFuture, Consumer, Payload, QueueKey,
        RequestMetadata, Revision,
    },
    graph::{ComponentContext, ComponentError},
    stateful::{
        Checkpoint, FlushCause, Flushed, InputBacklog, Output, OutputPath, QueuedRecord,
        SpanTransfer, StatefulProcessor, StatefulRuntime, Step, TenantStates, output_unit,
    },
};
use support::clock;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use component::{AggregationArguments, Component};

use self::transfer::MovingSpans;
use crate::ticker::WorkTicker;

/// Maximum bytes of aggregated spans kept in the WAL between flushes. Above it, metrics are flushed
/// early.
const UNACKED_BYTES_MAX: u64 = 256 << 20;

/// Without an interval, how often spans that wait for their pair are checked.
const FALLBACK_INTERVAL: Duration = Duration::from_secs(60);

/// Metrics backends store timestamps in milliseconds.
const MILLISECOND: u64 = 1_000_000;

/// Aggregates spans per tenant and flushes the resulting metrics.
pub(super) struct SpanAggregation<A: SpanAggregator>(Arc<StatefulRuntime<SpanCounter<A>>>);

/// The logic of one instance.
struct SpanCounter<A: SpanAggregator> {
    ctx: ComponentContext,
    backlog: Arc<InputBacklog>,
    settings: Arc<A::Settings>,
    /// Zero means that metrics are flushed after every batch of spans.
    interval: Duration,
    state: Arc<ReloadState<A>>,
    transfer: Option<Arc<SpanTransfer>>,
}

/// State that is kept across reloads.
struct ReloadState<A: SpanAggregator> {
    /// A unique instance ID, for labels.
    instance: String,
    /// Whether spans reach this node by their trace ID, so that unpaired ones must follow the ring.
    is_sharded: AtomicBool,
    tenants: Arc<TenantStates<TenantAggregate<A>>>,
}

impl<A: SpanAggregator> Default for ReloadState<A> {
    fn default() -> Self {
        Self {
            instance: otelcol_shared::instance_id::generate(),
            is_sharded: AtomicBool::new(false),
            tenants: Arc::default(),
        }
    }
}

/// The aggregation state of one tenant.
struct TenantAggregate<A: SpanAggregator> {
    settings: Arc<A::Settings>,
    aggregate: A,
    /// The last aggregated record.
    counted: wal::Position,
    /// The last record included in durable metrics.
    progress: wal::PersistentCounter,
    /// The metadata common to all requests, which is the only metadata valid for the aggregate.
    metadata: Option<RequestMetadata>,
    /// Whether any spans were Corten's own.
    own: bool,
    /// The sum of the clock's steps that the aggregate has followed, in milliseconds.
    steps: i64,
    /// The records that were read since the last flush, and their size.
    unflushed: Vec<wal::Position>,
    unflushed_bytes: u64,
    /// The revisions of the unflushed records, and then those of the unpaired spans.
    revisions: Vec<Arc<Revision>>,
    /// Whether a change of revision has added metrics to those that are refused.
    is_backed_up: bool,
    ticks: WorkTicker,
    /// Whether the timer is stopped, because the last tick had nothing to flush.
    is_silent: bool,
    is_flush_due: bool,
    /// Unpaired spans that have a new owner. The last ones are sent first.
    moving: Vec<MovingSpans>,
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
        let counter = SpanCounter::<A> {
            ctx: ctx.clone(),
            backlog: backlog.clone(),
            settings: Arc::new(settings),
            interval,
            state: ctx.reload_state(),
            transfer: transfer.flatten(),
        };
        let tenants = counter.state.tenants.clone();
        let path = OutputPath::generating(ctx, output);
        let runtime = StatefulRuntime::new(ctx, counter, backlog, path);
        Self(Arc::new(runtime.keeping(tenants)))
    }

    /// Aggregates and flushes until cancelled, then flushes once more.
    pub(super) async fn run(&self, stop: CancellationToken) -> Result<(), ComponentError> {
        let workers = async {
            tokio::select! {
                result = self.0.run(stop) => result,
                never = self.export_on_request() => match never {},
            }
        };
        let transfer = self.0.processor().transfer.as_ref();
        SpanTransfer::run_alongside(transfer, Box::pin(workers)).await
    }
}

impl<A: SpanAggregator> Consumer for SpanAggregation<A> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if batch.context.routing == BatchRouting::TraceId {
            let state = &self.0.processor().state;
            state.is_sharded.store(true, Ordering::Relaxed);
        }
        self.0.backlog().consume(batch)
    }
}

impl<A: SpanAggregator> StatefulProcessor for SpanCounter<A> {
    type State = TenantAggregate<A>;

    const IS_CPU_HEAVY: bool = true;

    async fn restore(
        &self,
        _: &QueueKey,
        queue: &wal::Queue,
    ) -> Result<Self::State, ComponentError> {
        let progress = self.backlog.open_progress(queue)?;
        let (now, steps) = clock::with_total_steps();
        Ok(TenantAggregate {
            settings: self.settings.clone(),
            aggregate: A::new(self.settings.clone(), now),
            counted: wal::Position::from_sequence(progress.get()),
            progress,
            metadata: None,
            own: false,
            steps,
            unflushed: Vec::new(),
            unflushed_bytes: 0,
            revisions: Vec::new(),
            is_backed_up: false,
            ticks: self.new_ticker(),
            is_silent: false,
            is_flush_due: false,
            moving: Vec::new(),
        })
    }

    /// Resumes the previous aggregate if the settings are unchanged. Otherwise flushes it and
    /// starts a new one.
    fn start(&self, counts: &mut Self::State, step: &mut Step) {
        (counts.unflushed, counts.unflushed_bytes) = (Vec::new(), 0);
        (counts.ticks, counts.is_silent) = (self.new_ticker(), false);
        // The previous instance stopped during an export.
        while let Some(spans) = counts.moving.pop() {
            self.keep_unpaired(counts, &spans);
        }
        if *counts.settings != *self.settings {
            self.emit(counts, step);
            let now = self.now(counts);
            counts.aggregate = A::new(self.settings.clone(), now);
            counts.settings = self.settings.clone();
        }

        let key = step.key();
        self.ctx.limit_state(counts.aggregate.charge(), &key.tenant);
        // Until the first tick, because series can survive a reload.
        self.backlog.set_exporting(key, !self.interval.is_zero());
    }

    /// Counting continues while the metrics are refused, as long as it takes no more memory.
    fn accepts_input(&self, counts: &mut Self::State, step: &mut Step) -> bool {
        counts.is_backed_up &= step.refusal().is_some();
        !counts.is_backed_up
    }

    fn ingest(
        &self,
        counts: &mut Self::State,
        record: QueuedRecord,
        step: &mut Step,
    ) -> Result<(), ComponentError> {
        let QueuedRecord { entry, context, .. } = &record;
        // A record can be counted and not acknowledged, after a reload or a crash. It must not select
        // its revision, because the aggregate can hold the unflushed counts of a later one.
        let is_new = entry.position > counts.counted;
        if is_new && counts.revisions.first() != Some(&record.revision) {
            if !counts.unflushed.is_empty() {
                counts.is_backed_up = step.refusal().is_some();
                self.emit(counts, step);
            }
            counts.revisions.retain(|other| *other != record.revision);
            counts.revisions.insert(0, record.revision.clone());
        }

        let now = self.now(counts);
        if is_new {
            let revision = number_of(&record.revision);
            counts.aggregate.select_revision(revision, now);
        }
        if mem::take(&mut counts.is_silent) {
            // The result is empty. It keeps the next delta from spanning the silence.
            counts.aggregate.flush(now);
            counts.ticks.resume();
        }

        if is_new {
            counts.own |= context.own;
            counts.metadata = Some(match counts.metadata.take() {
                Some(common) if common != context.metadata => common.in_common(&context.metadata),
                _ => context.metadata.clone(),
            });
            counts.aggregate.ingest(&record.body, now);
            counts.counted = entry.position;
            if counts.aggregate.take_overflow() {
                self.ctx.states().bad_input(
                    "store_full",
                    "dropping unpaired spans because the store is full; raise max_items or \
                     --memory.limit",
                );
            }
        }

        counts.unflushed.push(entry.position);
        counts.unflushed_bytes += entry.record.payload.len() as u64;
        counts.is_flush_due |= self.interval.is_zero()
            || counts.unflushed_bytes > self.backlog.unacked_bytes_max().min(UNACKED_BYTES_MAX);
        Ok(())
    }

    fn next_deadline(&self, counts: &Self::State) -> Option<Instant> {
        if counts.is_flush_due {
            return Some(Instant::now());
        }
        let has_ticks = !self.interval.is_zero() || !counts.revisions.is_empty();
        (has_ticks && !counts.is_silent).then(|| counts.ticks.deadline())
    }

    fn flush(
        &self,
        counts: &mut Self::State,
        cause: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        counts.ticks.advance();
        let is_tick = !mem::take(&mut counts.is_flush_due) && cause == FlushCause::Deadline;
        if is_tick && !self.interval.is_zero() {
            counts.is_silent = counts.unflushed.is_empty() && counts.aggregate.is_empty();
            self.backlog.set_exporting(step.key(), !counts.is_silent);
        }
        self.emit(counts, step);
        Ok(Flushed::All)
    }
}

impl<A: SpanAggregator> SpanCounter<A> {
    fn new_ticker(&self) -> WorkTicker {
        WorkTicker::new(match self.interval {
            Duration::ZERO => FALLBACK_INTERVAL,
            interval => interval.max(Duration::from_millis(1)),
        })
    }

    /// The current time. Series and unpaired spans keep their ages if the clock has been set.
    fn now(&self, counts: &mut TenantAggregate<A>) -> u64 {
        let (now, steps) = clock::with_total_steps();
        let step = steps - mem::replace(&mut counts.steps, steps);
        if step != 0 {
            let nanoseconds = step.saturating_mul(1_000_000);
            counts.aggregate.follow_clock_step(nanoseconds);
        }
        counts.aggregate.extend_wait(self.pairing_grace());
        now
    }

    /// Emits the current metrics, and acknowledges the records that they include.
    fn emit(&self, counts: &mut TenantAggregate<A>, step: &mut Step) {
        let current = self.ctx.revisions().current();
        if !counts.revisions.contains(&current) {
            counts.revisions.push(current);
        }
        let mut now = self.now(counts);
        for revision in counts.revisions.clone() {
            counts.aggregate.select_revision(number_of(&revision), now);
            let context = BatchContext {
                tenant: step.key().tenant.clone(),
                metadata: counts.metadata.clone().unwrap_or_default(),
                own: counts.own,
                revision: Some(revision),
                ..BatchContext::default()
            };
            let unit = output_unit(&self.ctx, &context);
            let parts = requests::build_requests(counts.aggregate.flush_parts(now), unit);
            if !parts.is_empty() {
                let checkpoint = Checkpoint {
                    counters: vec![(counts.progress.clone(), counts.counted.sequence())],
                    ..Checkpoint::default()
                };
                let output = Output::new(context, parts.into_iter().map(Payload::Otlp));
                step.emit(output.with_checkpoint(checkpoint));
            }
            // The pairs of the next revision can update a series that was just flushed.
            if A::PAIRS_SPANS {
                now += MILLISECOND;
            }
        }

        // A revision keeps its processors and exporters running.
        let is_needed = |it: &Arc<Revision>| counts.aggregate.holds_spans_of(number_of(it));
        counts.revisions.retain(is_needed);
        for position in mem::take(&mut counts.unflushed) {
            step.ack(position, 0, &[]);
        }
        counts.unflushed_bytes = 0;
    }
}

/// Identifies a revision to an aggregator.
fn number_of(revision: &Revision) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(revision.id())
}

impl<A: SpanAggregator> fmt::Debug for SpanAggregation<A> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "SpanAggregation({})",
            self.0.processor().ctx.id()
        )
    }
}

/// Returns the component's instance ID, which is stable for the life of the process.
pub(super) fn instance_id<A: SpanAggregator>(ctx: &ComponentContext) -> String {
    ctx.reload_state::<ReloadState<A>>().instance.clone()
}

#[cfg(test)]
mod tests;
