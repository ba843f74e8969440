//! Processes one tenant's spans: indexes them as they reach the WAL, decides traces when they are
//! due, and rereads and forwards the sampled spans.

mod budget;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{Batch, BatchContext, Consumer, OtlpPayload, Payload, QueueKey, RefusalKind},
    cluster::{StateChunk, StateExport, TransferError},
    delivery::batch_of,
    graph::{ComponentContext, ComponentError},
    ingest::Intake,
    trace_tracker::{SamplerQuery, SamplingDecision, TraceId},
};
use futures::{StreamExt, stream};
use hashbrown::{HashMap, HashSet};
use otelcol_shared::sharding::ShardRouter;
use parking_lot::Mutex;
use protos::{Signal, Span, SplitGranularity, SplitPart};
use ring::RingKey;
use support::rounds::{ActiveRounds, ROUND_BYTES_MAX};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use self::budget::TenantBudget;
pub(super) use self::budget::TenantBudgets;
use super::{
    arrival::{SpanArrival, unix_second},
    decision::decide_traces,
    journal::DecisionJournal,
    metrics::SamplingMetrics,
    policies::SamplingPolicies,
    probability::{ThresholdUpdate, write_thresholds},
    span_fields::TraceIdReader,
    traces::{
        DecisionReason, DecisionSettings, Decisions, PendingRecord, PendingTrace, ROUND_TRACES,
        SpanOutcome, TraceStatus, TraceTable,
    },
};
use crate::{span_backlog::SpanBacklog, span_transfer::SpanTransfer, ticker::WorkTicker};

/// How often due traces are decided. Matches the Collector.
const TICK: Duration = Duration::from_secs(1);

/// Maximum size of a forwarded batch.
const BATCH_BYTES: usize = 1 << 20;

/// Exporters compress larger batches before they queue them. A round produces spans faster than they
/// are sent, and uncompressed they would fill the WAL's buffers.
const COMPRESSED_BATCH_BYTES_MIN: usize = 128 << 10;

/// Number of batches forwarded concurrently, so that their commits share an fsync.
const BATCHES_AT_ONCE: usize = 8;

/// On overflow, `num_traces` divided by this number are decided early, because each round costs an
/// fsync.
const EARLY_PART: usize = 10;

/// Delay before retrying a failed WAL read.
const READ_RETRY: Duration = Duration::from_secs(1);

/// State shared by the workers of all tenants.
pub(super) struct SharedState {
    pub(super) ctx: ComponentContext,
    pub(super) backlog: Arc<SpanBacklog>,
    pub(super) intake: Intake,
    /// Where to send the spans of sampled traces.
    pub(super) output: Arc<dyn Consumer>,
    pub(super) shard_router: Option<ShardRouter>,
    pub(super) transfer: Option<Arc<SpanTransfer>>,
    pub(super) rules: DecisionSettings,
    /// Shared by all tenants, so that rate limits apply to the whole component.
    pub(super) policies: Mutex<SamplingPolicies>,
    pub(super) budgets: TenantBudgets,
    /// The ledger reason for each policy, by index.
    pub(super) drop_reasons: Vec<String>,
    pub(super) meters: SamplingMetrics,
    /// Undecided traces of all tenants.
    pub(super) open: AtomicUsize,
    pub(super) open_max: usize,
    /// The sum of the weights of the tenants that have undecided traces.
    pub(super) weights: AtomicUsize,
    /// Wakes the workers that have traces when `open` exceeds `open_max`.
    pub(super) overflow: watch::Sender<()>,
    /// Whether reading pauses on overflow instead of deciding traces early.
    pub(super) blocks: bool,
    /// Limits the threads that reread spans, because the rounds of many tenants can coincide.
    pub(super) read_permits: Semaphore,
    /// Limits the spans that all tenants have reread and not yet forwarded, in bytes.
    pub(super) read_bytes: Semaphore,
    pub(super) rounds: ActiveRounds,
}

/// The worker was cancelled.
struct WorkerStopped;

pub(super) struct SamplingWorker {
    common: Arc<SharedState>,
    key: QueueKey,
    queue: wal::Queue,
    traces: TraceTable,
    journal: DecisionJournal,
    /// `None` without adaptive policies.
    budget: Option<TenantBudget>,
    /// The last record that was read.
    read: wal::Position,
    /// Whether spans were forwarded since the last journal page.
    carried_out: bool,
    /// This tenant's contribution to `SharedState::open`.
    counted: usize,
    /// This tenant's contribution to `SharedState::weights`.
    weight: usize,
    stop: CancellationToken,
}

/// A batch of spans with the same destination and context.
struct SpanBatch {
    to: u64,
    context: BatchContext,
    /// The encoded requests, with their total size and span count.
    bodies: Vec<Bytes>,
    bytes: usize,
    spans: u64,
    /// The records that the spans come from.
    records: Vec<u32>,
}

/// The spans to reread, and the changes to make to them.
struct SpanSelection {
    /// The destination index of each trace.
    destinations: HashMap<TraceId, u64>,
    thresholds: HashMap<TraceId, ThresholdUpdate>,
    attaches_arrival: bool,
    id_reader: TraceIdReader,
}

/// The destination of spans.
enum SpanDestination {
    /// The component's output, regardless of the destination index.
    On,
    /// The cluster member at the destination index.
    Members(StateExport, Vec<String>),
}

/// Spans that could not be delivered.
struct ForwardFailure {
    to: u64,
    records: Vec<u32>,
    /// Their outcome, or `None` if they stay pending on this node.
    end: Option<SpanOutcome>,
}

/// The destination index of spans without a destination.
const NO_DESTINATION: u64 = u64::MAX;

impl SamplingWorker {
    /// Creates a worker and recovers its journal.
    ///
    /// # Errors
    /// Fails if the WAL cannot be read.
    pub(super) async fn new(
        common: Arc<SharedState>,
        key: QueueKey,
        queue: wal::Queue,
        stop: CancellationToken,
    ) -> Result<Self, ComponentError> {
        let rules = common.rules.clone();
        let log = common.ctx.services().wal();
        let name = key.journal_name(common.ctx.id());
        let keep = rules.sampled_max + rules.not_sampled_max;
        let permit = common.ctx.services().acquire_open_permit().await;
        let (mut journal, mut recovered) = DecisionJournal::open(log, name, keep)
            .await
            .map_err(|error| error.to_string())?;
        drop(permit);

        let rates = std::mem::take(&mut recovered.rates);
        let budget = TenantBudget::new(&common, &key.tenant, &rates);
        if budget.is_none() {
            journal.delete_rates();
        }

        Ok(Self {
            traces: TraceTable::new(rules, recovered, Instant::now()),
            common,
            key,
            queue,
            journal,
            budget,
            read: wal::Position::default(),
            carried_out: false,
            counted: 0,
            weight: 0,
            stop,
        })
    }

    /// Runs until cancelled. Undecided spans stay in the WAL.
    ///
    /// # Errors
    /// Fails if the WAL cannot be read. A new worker can retry.
    pub(super) async fn run(mut self) -> Result<(), ComponentError> {
        let mut reader = self.queue.reader().map_err(|error| error.to_string())?;
        let mut ticks = WorkTicker::new(TICK);

        let stop = self.stop.clone();
        let ctx = &self.common.ctx;
        let mut queries = ctx.services().trace_tracker().register_sampler(ctx.id());
        let services = ctx.services().clone();
        let mut exports = SpanTransfer::subscribe(self.common.transfer.as_deref());
        let mut overflow = self.common.overflow.subscribe();

        loop {
            // Read once, because other workers change it. Only a tick notices when it ends.
            let is_blocked = self.is_blocked();
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => Err(WorkerStopped),
                () = ticks.tick(is_blocked || self.has_work()) => self.tick().await,
                Some(request) = exports.recv() => {
                    self.read_queued(&mut reader)?;
                    self.hand_off(&request.export).await
                }
                Some(query) = queries.recv() => {
                    self.respond_to_query(query);
                    Ok(())
                }
                Ok(()) = overflow.changed(), if self.traces.len() > 0 => self.handle_overflow().await,
                entry = reader.next(), if !is_blocked => {
                    self.process_entry(&entry.map_err(|error| error.to_string())?)?;
                    if self.common.is_overflowing() {
                        self.common.overflow.send_replace(());
                    }
                    Ok(())
                }
                () = services.shutdown().flush_due(), if self.traces.len() > 0 && !self.is_replicated() => {
                    self.traces.expedite(self.traces.len());
                    self.run_round().await
                }
            };

            if ended.is_err() {
                self.shut_down().await;
                return Ok(());
            }
        }
    }

    /// Whether a round has anything to decide or store.
    fn has_work(&self) -> bool {
        self.traces.len() > 0
            || self.carried_out
            || self.budget.as_ref().is_some_and(TenantBudget::has_changed)
    }

    /// Responds to a query about a trace.
    fn respond_to_query(&self, query: SamplerQuery) {
        let trace_status = self.traces.trace_status(&query.trace, Instant::now());
        // The caller may have stopped waiting.
        let _ = query
            .reply
            .send(trace_status.map(|trace_status| self.common.describe(trace_status)));
    }

    /// Indexes the spans of a record.
    fn process_entry(&mut self, entry: &wal::Entry) -> Result<(), ComponentError> {
        let (context, body) = self.common.backlog.read(&self.key, &entry.record)?;
        let arrival = SpanArrival::new(entry.record.accepted_at, &context.metadata);
        let completed = self
            .traces
            .ingest(entry.position, &body, arrival, Instant::now());
        self.read = entry.position;
        self.acknowledge(completed);
        self.update_count();
        Ok(())
    }

    /// Indexes the records that are in the queue now, as far as `num_traces` allows.
    fn read_queued(&mut self, reader: &mut wal::Reader) -> Result<(), ComponentError> {
        let mut remaining = self.queue.pending_records();
        while remaining > 0
            && self.common.open.load(Ordering::Relaxed) < self.common.open_max
            && let Some(entry) = reader.try_next().map_err(|error| error.to_string())?
        {
            self.process_entry(&entry)?;
            remaining -= 1;
        }
        Ok(())
    }

    /// Starts a round, unless spans of the due traces may still arrive from their previous owners.
    async fn tick(&mut self) -> Result<(), WorkerStopped> {
        match &self.common.transfer {
            Some(transfer) if !transfer.is_settled() => Ok(()),
            _ => self.run_round().await,
        }
    }

    /// Whether undecided traces move between nodes with the partitions of a shared log.
    fn is_replicated(&self) -> bool {
        self.common
            .ctx
            .services()
            .shared_log()
            .replicates(self.queue.name())
    }

    /// Whether reading is paused until traces are decided.
    fn is_blocked(&self) -> bool {
        self.common.blocks && self.common.open.load(Ordering::Relaxed) >= self.common.open_max
    }

    /// Decides the oldest traces early if there are too many and this tenant has more than its
    /// share of them. A flood from one tenant therefore never shortens the wait of a quiet one.
    async fn handle_overflow(&mut self) -> Result<(), WorkerStopped> {
        let common = &self.common;
        let weights = common.weights.load(Ordering::Relaxed).max(1);
        let share = common.open_max.saturating_mul(self.weight) / weights;
        if !common.is_overflowing() || self.traces.len() <= share {
            return Ok(());
        }
        let excess = self.traces.len() - (share - share / EARLY_PART);
        let early = (common.open_max / EARLY_PART).max(1).min(excess);
        common.meters.early.inc_by(early as u64);
        self.traces.expedite(early);
        self.run_round().await
    }

    /// Decides the due traces and forwards the sampled ones.
    async fn run_round(&mut self) -> Result<(), WorkerStopped> {
        let now = Instant::now();
        let mut has_more = true;
        while has_more {
            let due = self.traces.due(now);
            has_more = due.len() >= ROUND_TRACES;
            if !due.is_empty() || self.carried_out {
                let result = self.decide(due).await;
                self.journal.trim(self.traces.cursor());
                self.update_count();
                result?;
            }
        }

        if let Some(budget) = &mut self.budget
            && budget.is_store_due()
        {
            budget.store_rates(&mut self.journal).await;
        }
        Ok(())
    }

    async fn decide(
        &mut self,
        mut due: Vec<(TraceId, Box<PendingTrace>)>,
    ) -> Result<(), WorkerStopped> {
        let second = unix_second(support::clock::now());
        let decisions = self.evaluate(&mut due);
        // Continue on failure: the only risk is a second decision on part of a trace after a crash.
        if let Err(error) = self.journal.record(self.read, &decisions).await
            && self
                .common
                .ctx
                .services()
                .outage_log()
                .admits("journal", self.queue.name())
        {
            let component = self.common.ctx.id();
            tracing::warn!(%component, "failed to persist sampling decisions: {error}");
        }
        let sampled = due
            .iter()
            .filter(|(_, trace)| trace.end == Some(SpanOutcome::Forwarded));
        let sampled: Vec<_> = sampled.map(|(id, trace)| (*id, 0, &**trace)).collect();
        self.carried_out = false;
        let failures = self.send_traces(&sampled, &SpanDestination::On).await?;
        self.carried_out = !sampled.is_empty();
        let failed = outcomes_by_record(&failures);
        for (_, trace) in &due {
            if let Some(end) = trace.end {
                self.finish_trace(trace, end, &failed);
            }
        }
        for (id, decision) in decisions {
            self.traces.remember(id, decision, second);
        }
        Ok(())
    }

    /// Sets each trace's outcome, and returns the new decisions.
    fn evaluate(&mut self, due: &mut [(TraceId, Box<PendingTrace>)]) -> Decisions {
        let mut adaptive = self.budget.as_mut().map(TenantBudget::begin_round);
        if let Some(adaptive) = &mut adaptive {
            self.traces.report_late_spans(adaptive);
        }

        let mut policies = self.common.policies.lock();
        let decisions = decide_traces(due, &mut policies, adaptive.as_deref_mut(), Instant::now());

        let meters = &self.common.meters;
        meters.record_policy_results(&policies.take_result_counts());
        for (_, decision) in &decisions {
            meters.record_decision(decision);
        }
        if let Some(adaptive) = &mut adaptive {
            meters.overflow.inc_by(adaptive.take_overflow_traces());
        }
        decisions
    }

    /// Rereads the spans of `traces` and sends each to its destination index.
    async fn send_traces(
        &self,
        traces: &[(TraceId, u64, &PendingTrace)],
        destination: &SpanDestination,
    ) -> Result<Vec<ForwardFailure>, WorkerStopped> {
        let selection = Arc::new(SpanSelection {
            destinations: traces.iter().map(|(id, to, _)| (*id, *to)).collect(),
            thresholds: traces
                .iter()
                .map(|(id, _, trace)| (*id, trace.threshold))
                .filter(|(_, update)| *update != ThresholdUpdate::Unchanged)
                .collect(),
            id_reader: self.traces.id_reader,
            attaches_arrival: self.budget.is_some() && !matches!(destination, SpanDestination::On),
        });

        let pieces = traces.iter().flat_map(|(.., trace)| &trace.pieces);
        let numbers: HashSet<u32> = pieces.map(|(record, _)| *record).collect();
        let records = numbers.into_iter().filter_map(|number| {
            let record = self.traces.record(number)?;
            Some((record.position, (number, record.bytes)))
        });
        // Read in WAL order, which is the order on disk.
        let mut records: BTreeMap<wal::Position, (u32, usize)> = records.collect();

        let mut failures = Vec::new();
        while !records.is_empty() {
            let mut read_batch = BTreeMap::new();
            let mut bytes = 0;
            let share = self.common.rounds.begin();
            while bytes < share.bytes_max
                && let Some((position, (number, length))) = records.pop_first()
            {
                bytes += length;
                read_batch.insert(position, number);
            }

            let charged = bytes.min(ROUND_BYTES_MAX) as u32;
            let mut memory = self.common.read_bytes.acquire_many(charged).await.ok();
            let span_batches = self
                .gather(read_batch, selection.clone(), &mut failures)
                .await?;
            let deliveries = span_batches
                .into_iter()
                .map(|span_batch| self.deliver(span_batch, destination));
            let mut deliveries = stream::iter(deliveries).buffer_unordered(BATCHES_AT_ONCE);
            loop {
                tokio::select! {
                    biased;
                    delivered = deliveries.next() => match delivered {
                        Some(delivered) => failures.extend(delivered?),
                        None => break,
                    },
                    // A tenant whose output is blocked must not stop the others.
                    () = sleep(TICK), if memory.is_some() => memory = None,
                }
            }
        }

        Ok(failures)
    }

    /// Extracts the wanted spans from records into batches. Corrupt records are added to
    /// `failures`.
    async fn gather(
        &self,
        records: BTreeMap<wal::Position, u32>,
        selection: Arc<SpanSelection>,
        failures: &mut Vec<ForwardFailure>,
    ) -> Result<Vec<SpanBatch>, WorkerStopped> {
        loop {
            let queue = self.queue.clone();
            let key = self.key.clone();
            let numbers = records.clone();
            let selection = selection.clone();
            let reread = move || reread_spans(&queue, &key, &numbers, &selection);
            let permit = self.common.read_permits.acquire().await;
            let gathered = engine::task::run_blocking(reread).await;
            drop(permit);
            match gathered.unwrap_or_else(|error| Err(error.into())) {
                Ok((span_batches, corruption)) => {
                    failures.extend(corruption);
                    return Ok(span_batches);
                }
                Err(error) => {
                    let component = self.common.ctx.id();
                    tracing::error!(%component, "failed to reread sampled spans from the WAL: {error}");
                    self.pause(READ_RETRY).await?;
                }
            }
        }
    }

    /// Sends a batch. The output is retried until it accepts or permanently refuses; a cluster
    /// member is retried for a few seconds.
    async fn deliver(
        &self,
        span_batch: SpanBatch,
        destination: &SpanDestination,
    ) -> Result<Option<ForwardFailure>, WorkerStopped> {
        let to = span_batch.to;
        let records = span_batch.records;
        let body = protos::merge(&span_batch.bodies);
        let spans = if body.len() < COMPRESSED_BATCH_BYTES_MIN {
            OtlpPayload::plain(Signal::Traces, span_batch.spans, body)
        } else {
            OtlpPayload::shard(Signal::Traces, span_batch.spans, body)
        };
        let batch = |part: &OtlpPayload| Batch {
            context: span_batch.context.clone(),
            payload: Payload::Otlp(part.clone()),
        };

        if let SpanDestination::Members(export, members) = destination {
            let is_stored = self
                .send_to_member(export, &members[to as usize], &batch(&spans))
                .await;
            let end = None;
            return Ok((!is_stored).then_some(ForwardFailure { to, records, end }));
        }

        let output = &*self.common.output;
        let mut has_waited = false;
        let mut parts = vec![spans];
        let mut end = None;
        while let Some(part) = parts.pop() {
            let Err(refusal) = self.common.intake.submit(output, batch(&part)).await else {
                continue;
            };

            if refusal.kind == RefusalKind::TooLarge
                && let Some(halves) = part.halves()
            {
                parts.extend(halves.into_iter().rev());
                continue;
            }

            let (RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after }) =
                refusal.kind
            else {
                let component = self.common.ctx.id();
                tracing::error!(%component, "dropping sampled spans after a permanent error: {refusal}");
                end = Some(SpanOutcome::Refused(refusal.reason));
                continue;
            };

            if !std::mem::replace(&mut has_waited, true)
                && self
                    .common
                    .ctx
                    .services()
                    .outage_log()
                    .admits("retry", self.queue.name())
            {
                let component = self.common.ctx.id();
                tracing::warn!(%component, "sampled spans remain queued in the WAL: {refusal}");
            }
            self.pause(retry_after).await?;
            parts.push(part);
        }

        Ok(end.is_some().then_some(ForwardFailure { to, records, end }))
    }

    /// Returns whether the member has stored the spans.
    async fn send_to_member(&self, export: &StateExport, member: &str, batch: &Batch) -> bool {
        let Ok(body) = batch.payload.otlp_body() else {
            return false;
        };
        let chunk = StateChunk {
            tenant: batch.context.tenant.clone(),
            metadata: batch.context.metadata.clone(),
            body,
        };

        match (export.send(member, chunk).await, &self.common.shard_router) {
            // Older versions accept the spans as routed input.
            (Err(TransferError::Unsupported), Some(shard_router)) => {
                shard_router.send_to_new_owner(member, batch).await.is_ok()
            }
            (sent, _) => sent.is_ok(),
        }
    }

    async fn pause(&self, duration: Duration) -> Result<(), WorkerStopped> {
        tokio::select! {
            () = sleep(duration) => Ok(()),
            () = self.stop.cancelled() => Err(WorkerStopped),
        }
    }

    /// Hands undecided traces off to their current owners. Traces that fail to transfer stay here,
    /// and are decided here if they become due first.
    async fn hand_off(&mut self, export: &StateExport) -> Result<(), WorkerStopped> {
        if self.is_replicated() {
            return Ok(());
        }

        let owner = |id: &TraceId| export.new_owner(RingKey::from_identity(id));
        let leaving = self.traces.leaving(|id| owner(id).is_some());
        if leaving.is_empty() {
            return Ok(());
        }
        let members: HashSet<_> = leaving.iter().filter_map(|(id, _)| owner(id)).collect();
        let members: Vec<_> = members.into_iter().map(str::to_owned).collect();
        let to = |id: &TraceId| {
            let owner = owner(id);
            let index = members.iter().position(|member| Some(&**member) == owner);
            index.map_or(NO_DESTINATION, |index| index as u64)
        };
        let traces: Vec<_> = leaving
            .iter()
            .map(|(id, trace)| (*id, to(id), &**trace))
            .collect();
        let destination = SpanDestination::Members(export.clone(), members.clone());
        let failures = self.send_traces(&traces, &destination).await?;
        let staying = failures.iter().filter(|failure| failure.end.is_none());
        let staying: HashSet<u64> = staying.map(|failure| failure.to).collect();
        let failed = outcomes_by_record(&failures);
        for (id, trace) in leaving {
            if staying.contains(&to(&id)) {
                self.traces.put_back(id, *trace)
            } else {
                self.finish_trace(&trace, SpanOutcome::Forwarded, &failed)
            }
        }
        self.update_count();
        Ok(())
    }

    /// Records the outcome of a trace's spans. For forwarded spans, an entry in `failed` overrides
    /// it.
    fn finish_trace(
        &mut self,
        trace: &PendingTrace,
        end: SpanOutcome,
        failed: &HashMap<u32, SpanOutcome>,
    ) {
        for (record, spans) in &trace.pieces {
            let end = match end {
                SpanOutcome::Forwarded => failed.get(record).copied().unwrap_or(end),
                end => end,
            };
            let completed = self.traces.end(*record, *spans, end);
            self.acknowledge(completed);
        }
    }

    /// Acknowledges a completed record.
    fn acknowledge(&self, record: Option<PendingRecord>) {
        let Some(record) = record else {
            return;
        };
        let dropped = record
            .lost
            .iter()
            .map(|(end, spans)| (self.common.reason(*end), *spans));
        let dropped: Vec<(&str, u64)> = dropped.collect();
        let outcome = match &dropped[..] {
            [] => wal::Outcome::Delivered,
            dropped => wal::Outcome::Mixed { dropped },
        };
        self.queue.ack(record.position, outcome);
    }

    /// Updates the count of undecided traces across all tenants.
    fn update_count(&mut self) {
        self.set_count(self.traces.len());
    }

    fn set_count(&mut self, traces: usize) {
        let open = &self.common.open;
        let weights = &self.common.weights;
        open.fetch_add(traces, Ordering::Relaxed);
        let total = open.fetch_sub(self.counted, Ordering::Relaxed) - self.counted;
        let weight = match traces {
            0 => 0,
            _ => self
                .common
                .ctx
                .services()
                .tenants()
                .weight(&self.key.tenant) as usize,
        };
        if weight != self.weight {
            weights.fetch_add(weight, Ordering::Relaxed);
            weights.fetch_sub(self.weight, Ordering::Relaxed);
            self.weight = weight;
        }
        self.counted = traces;
        self.common.meters.open.set(total as i64);
    }

    /// Completes the journal, so that a restart forwards nothing twice.
    async fn shut_down(&mut self) {
        if self.carried_out {
            let _ = self.journal.record(self.read, &[]).await;
        }
        if let Some(budget) = &mut self.budget {
            budget.store_rates(&mut self.journal).await;
        }
        self.set_count(0);
    }
}

impl SharedState {
    /// Whether traces must be decided early.
    fn is_overflowing(&self) -> bool {
        !self.blocks && self.open.load(Ordering::Relaxed) > self.open_max
    }

    /// Describes the state of a trace for users.
    fn describe(&self, trace_status: TraceStatus) -> SamplingDecision {
        let (is_sampled, reason) = match trace_status {
            TraceStatus::Waits { spans, left } => {
                let left = left.as_secs();
                return SamplingDecision::Waits(format!(
                    "holds {spans} of its spans and will decide in {left} s"
                ));
            }
            TraceStatus::Decided(is_sampled, reason) => (is_sampled, reason),
        };

        let name = |number: u16| {
            let policies = self.policies.lock();
            let name = policies.names().nth(number.into());
            name.unwrap_or_default().to_owned()
        };
        match (is_sampled, reason) {
            (true, DecisionReason::Policy(number)) => {
                SamplingDecision::Kept(format!("sampled it by the policy {}", name(number)))
            }
            (true, _) => SamplingDecision::Kept("sampled it".to_owned()),
            (false, DecisionReason::Policy(number)) => {
                SamplingDecision::Dropped(format!("dropped it by the policy {}", name(number)))
            }
            (false, DecisionReason::TooLarge) => SamplingDecision::Dropped(
                "did not sample it: it is larger than maximum_trace_size_bytes".to_owned(),
            ),
            (false, DecisionReason::NoPolicy) => {
                SamplingDecision::Dropped("did not sample it: no policy matched".to_owned())
            }
            (false, DecisionReason::OverBudget) => SamplingDecision::Dropped(
                "did not sample it: its key exceeds its share of the adaptive budget".to_owned(),
            ),
            (false, DecisionReason::Unknown) => {
                SamplingDecision::Dropped("did not sample it".to_owned())
            }
        }
    }

    /// The ledger reason for spans that were not forwarded.
    fn reason(&self, end: SpanOutcome) -> &str {
        match end {
            SpanOutcome::Forwarded => "",
            SpanOutcome::NotSampled => "not_sampled",
            SpanOutcome::Dropped(policy) => self
                .drop_reasons
                .get(policy)
                .map_or("dropped", String::as_str),
            SpanOutcome::TooLarge => "trace_too_large",
            SpanOutcome::Damaged => "damaged",
            SpanOutcome::Refused(reason) => reason,
        }
    }
}

/// Rereads records and extracts the wanted spans.
fn reread_spans(
    queue: &wal::Queue,
    key: &QueueKey,
    numbers: &BTreeMap<wal::Position, u32>,
    selection: &SpanSelection,
) -> Result<(Vec<SpanBatch>, Option<ForwardFailure>), ComponentError> {
    let positions: Vec<_> = numbers.keys().copied().collect();
    let records = queue
        .read_again(&positions)
        .map_err(|error| error.to_string())?;
    let mut missing = numbers.clone();
    let mut span_batches: Vec<SpanBatch> = Vec::new();
    for (position, record) in records {
        let Some(number) = missing.remove(&position) else {
            continue;
        };
        let mut batch = batch_of(key, &record)?;

        let metadata = &mut batch.context.metadata;
        let arrival = SpanArrival::new(record.accepted_at, metadata);
        *metadata = SpanArrival::detach(metadata);
        if selection.attaches_arrival {
            *metadata = arrival.attach(metadata);
        }

        let otlp = batch
            .payload
            .otlp()
            .map_err(|refusal| refusal.to_string())?;
        let body = otlp.bytes().map_err(|error| error.to_string())?;
        let parts = protos::split_except(
            Signal::Traces,
            &body,
            SplitGranularity::Entry,
            NO_DESTINATION,
            |span| {
                let to = selection
                    .destinations
                    .get(&selection.id_reader.read_id(Span::new(span)));
                to.copied().unwrap_or(NO_DESTINATION)
            },
        );
        for mut part in parts {
            if let Some(body) = write_thresholds(&part.body, &selection.thresholds) {
                part.body = body.into();
            }
            add_to_batch(&mut span_batches, &batch.context, number, part);
        }
    }
    let corruption = (!missing.is_empty()).then(|| ForwardFailure {
        to: NO_DESTINATION,
        records: missing.into_values().collect(),
        end: Some(SpanOutcome::Damaged),
    });
    Ok((span_batches, corruption))
}

/// Appends part of a record to the last compatible batch, or starts a new batch.
fn add_to_batch(
    span_batches: &mut Vec<SpanBatch>,
    context: &BatchContext,
    record: u32,
    part: SplitPart,
) {
    let bytes = part.body.len();
    let fits = |span_batch: &&mut SpanBatch| {
        span_batch.to == part.bucket
            && span_batch.bytes + bytes <= BATCH_BYTES
            && (&span_batch.context.metadata, span_batch.context.merging)
                == (&context.metadata, context.merging)
    };
    if let Some(span_batch) = span_batches.iter_mut().rev().find(fits) {
        span_batch.bodies.push(part.body);
        span_batch.bytes += bytes;
        span_batch.spans += part.items;
        span_batch.records.push(record);
        return;
    }
    span_batches.push(SpanBatch {
        to: part.bucket,
        context: context.clone(),
        bodies: vec![part.body],
        bytes,
        spans: part.items,
        records: vec![record],
    });
}

/// Maps each record with undelivered spans to their outcome.
fn outcomes_by_record(failures: &[ForwardFailure]) -> HashMap<u32, SpanOutcome> {
    let outcomes = failures
        .iter()
        .filter_map(|failure| Some((failure.end?, &failure.records)));
    outcomes
        .flat_map(|(outcome, records)| records.iter().map(move |record| (*record, outcome)))
        .collect()
}

#[cfg(test)]
mod tests;
