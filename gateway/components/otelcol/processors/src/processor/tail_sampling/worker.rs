//! Processes one tenant's spans: indexes them as they reach the WAL, and decides traces when they are
//! due. In a cluster, it also sends the spans of other nodes to their owners.
//!
//! The spans of decided or moving traces are sent by a *job* in a separate task, so that the worker
//! keeps reading. Only one job runs at a time, because the journal relies on the order of rounds.
//!
//! Observe mode makes the same decisions at the same times, and only carries them out differently.
//! The mode is therefore stored nowhere, and no other node needs to know it.

mod budget;
mod handoff;
mod input;
mod log_support;
mod outgoing;
mod sender;
mod stop;

use std::{
    collections::VecDeque,
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use engine::{
    batch::QueueKey,
    cluster::OwnershipSnapshot,
    graph::{ComponentContext, ComponentError, QueueRevisions},
    ingest::Intake,
    stateful::{InputBacklog, Journal, OutputPath, SpanTransfer},
    trace_tracker::{SamplerQuery, SamplingDecision, TraceId},
};
use parking_lot::Mutex;
use support::rounds::ActiveRounds;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

pub(super) use self::budget::TenantBudgets;
use self::{
    budget::TenantBudget,
    input::UnloadableRecords,
    log_support::{EXPIRY_INTERVAL, LogSupport},
    outgoing::OutgoingSpans,
    sender::{SendFailures, SpanDestination, SpanSelection, SpanSender},
};
use super::{
    arrival::unix_second,
    decision::decide_traces,
    journal::{DecisionJournal, JournalError},
    lookup::DecisionLookup,
    metrics::{LogMetrics, SamplingMetrics},
    outgoing_progress::OutgoingProgress,
    policies::SamplingPolicies,
    routing::{ROUTING_DELAY, SpanRouting},
    sampled_ids::SampledId,
    traces::{
        DecisionReason, DecisionSettings, Decisions, PendingRecord, PendingTrace, ROUND_TRACES,
        SpanOutcome, SpanRecord, TraceStatus, TraceTable,
    },
};
use crate::ticker::WorkTicker;

/// How often due traces are decided. Matches the Collector.
const TICK: Duration = Duration::from_secs(1);

/// On overflow, `num_traces` divided by this number are decided early, because each round costs an
/// fsync.
const EARLY_PART: usize = 10;

/// The most records that a worker skips while it cannot index, to reach the outgoing ones after them.
const SKIPPED_RECORDS_MAX: usize = 1 << 17;

/// State shared by the workers of all tenants.
pub(super) struct SharedState {
    pub(super) ctx: ComponentContext,
    pub(super) backlog: Arc<InputBacklog>,
    /// Commits spans to `backlog` again.
    pub(super) intake: Intake,
    pub(super) revisions: Arc<QueueRevisions>,
    /// Where to send the spans of sampled traces.
    pub(super) output: OutputPath,
    /// `None` unless the component is clustered.
    pub(super) routing: Option<Arc<SpanRouting>>,
    pub(super) transfer: Option<Arc<SpanTransfer>>,
    pub(super) rules: DecisionSettings,
    /// Shared by all tenants, so that rate limits apply to the whole component.
    pub(super) policies: Mutex<SamplingPolicies>,
    pub(super) budgets: TenantBudgets,
    /// The ledger reason for each `drop` policy, by index.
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
    /// Whether `other_logs_to` is set.
    pub(super) accepts_logs: bool,
    /// The shortest wait of logs, and half of the longest.
    pub(super) log_wait: Duration,
    pub(super) log_metrics: Arc<LogMetrics>,
    pub(super) lookup: Arc<DecisionLookup>,
}

pub(super) struct SamplingWorker {
    common: Arc<SharedState>,
    key: QueueKey,
    queue: wal::Queue,
    traces: TraceTable,
    /// Only the worker's own tasks compete for the lock.
    journal: Arc<tokio::sync::Mutex<DecisionJournal>>,
    /// `None` without adaptive policies.
    budget: Option<TenantBudget>,
    /// `None` unless the component is clustered.
    outgoing: Option<OutgoingSpans>,
    /// `None` unless logs follow the traces.
    logs: Option<LogSupport>,
    /// Records that were read while indexing was paused, in WAL order and with their stored sizes.
    skipped: VecDeque<SpanRecord>,
    unloadable: Option<UnloadableRecords>,
    /// The number of records that were read and are not acknowledged.
    unacked: u64,
    progress: OutgoingProgress,
    /// Stores `progress`. Has at most one task.
    progress_write: JoinSet<()>,
    /// The decisions of previous owners that no journal page has yet, with their records.
    imports: VecDeque<(wal::Position, Decisions, Vec<SampledId>)>,
    /// The ring whose owners have been sent the cached decisions.
    exported_ring: Option<Arc<OwnershipSnapshot>>,
    /// All records up to this one are indexed or in `outgoing`.
    read: wal::Position,
    /// Has at most one task.
    job: JoinSet<FinishedJob>,
    /// The number of traces that the job has taken from `traces`.
    job_traces: usize,
    /// Whether the job may return its traces, which must then not have been opened again.
    is_handing_off: bool,
    is_round_due: bool,
    /// Since when the next tick has been awaited.
    ticking_since: Option<Instant>,
    has_skipped_tick: bool,
    /// This tenant's contribution to `SharedState::open`.
    counted: usize,
    /// This tenant's contribution to `SharedState::weights`.
    weight: usize,
    stop: CancellationToken,
}

/// The traces of a job, and the spans that it could not deliver.
struct FinishedJob {
    traces: Vec<(TraceId, Box<PendingTrace>)>,
    /// For a handoff, the destination index of each trace.
    owners: Option<Vec<u64>>,
    /// The record of the imported decisions that the job has persisted.
    import: Option<wal::Position>,
    failures: SendFailures,
}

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
        let keep = rules.sampled_max + rules.not_sampled_max;
        let journal = Journal::open(&common.ctx, &key).await?;
        let permit = common.ctx.services().acquire_open_permit().await;
        let (mut journal, mut recovered) = DecisionJournal::recover(journal, keep).await?;
        drop(permit);

        let rates = std::mem::take(&mut recovered.rates);
        let budget = TenantBudget::new(&common, &key.tenant, &rates);
        if budget.is_none() {
            journal.delete_rates();
        }
        let logs = LogSupport::new(&common, &key, &std::mem::take(&mut recovered.sampled_ids));
        if logs.is_none() {
            journal.delete_ids(queue.end());
        }

        Ok(Self {
            progress: std::mem::take(&mut recovered.outgoing),
            traces: TraceTable::new(rules, recovered, Instant::now()),
            outgoing: OutgoingSpans::new(&common, &key),
            common,
            key,
            queue,
            journal: Arc::new(tokio::sync::Mutex::new(journal)),
            budget,
            logs,
            skipped: VecDeque::new(),
            unloadable: None,
            unacked: 0,
            progress_write: JoinSet::new(),
            imports: VecDeque::new(),
            exported_ring: None,
            read: wal::Position::default(),
            job: JoinSet::new(),
            job_traces: 0,
            is_handing_off: false,
            is_round_due: false,
            ticking_since: None,
            has_skipped_tick: false,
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
        let mut expiries = WorkTicker::new(EXPIRY_INTERVAL);

        let stop = self.stop.clone();
        let ctx = &self.common.ctx;
        let mut queries = ctx.services().trace_tracker().register_sampler(ctx.id());
        let services = ctx.services().clone();
        let mut exports = SpanTransfer::subscribe(self.common.transfer.as_deref());
        let mut overflow = self.common.overflow.subscribe();
        let mut lookups = self.common.lookup.subscribe(&self.key.tenant);

        loop {
            if let Some(outgoing) = &mut self.outgoing {
                outgoing.advance();
            }
            self.acknowledge_outgoing();
            self.store_progress();

            // Read once, because other workers change it. Only a tick notices when it ends.
            let can_index = self.can_index();
            let can_read = self.can_read(can_index);
            let has_unindexed = self.has_unindexed();
            let has_work = !can_index || self.has_work();
            let is_idle = self.job.is_empty();
            let can_decide = is_idle && self.traces.len() > 0;
            let can_drain = is_idle && has_work && !self.is_replicated();
            let has_unloadable = self.unloadable.is_some();
            let is_round_due = self.is_round_due;
            let has_sampled_ids = self.has_sampled_ids();
            self.ticking_since = has_work.then(|| self.ticking_since.unwrap_or_else(Instant::now));

            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(finished) = self.job.join_next() => self.finish_job(finished?).await,
                Some(written) = self.progress_write.join_next() => written?,
                () = ticks.tick(has_work) => self.tick(),
                Some(request) = exports.recv(), if is_idle => {
                    self.read_queued(&mut reader).await?;
                    self.start_handoff(request);
                }
                () = ready(()), if is_idle && is_round_due => self.start_due_round().await,
                Some(query) = queries.recv() => self.respond_to_query(query),
                Some(request) = lookups.recv() => self.respond_to_lookup(request),
                () = expiries.tick(has_sampled_ids) => self.expire_sampled_ids(),
                Ok(()) = overflow.changed(), if can_decide => self.handle_overflow(),
                result = OutgoingSpans::wait(self.outgoing.as_mut()) => result?,
                entry = reader.next(), if can_read => {
                    let entry = entry.map_err(|error| error.to_string())?;
                    self.process_entry(entry, can_index).await?;
                }
                () = ready(()), if has_unloadable => self.write_dead_letters().await?,
                () = ready(()), if can_index && has_unindexed => self.index_next().await?,
                () = services.shutdown().flush_due(), if can_drain => self.drain(),
            }
        }
        self.shut_down().await
    }

    /// Whether a tick has anything to decide, store or expire.
    fn has_work(&self) -> bool {
        self.traces.len() > 0
            || !self.imports.is_empty()
            || self.budget.as_ref().is_some_and(TenantBudget::has_changed)
            || self.outgoing_cursor().is_some()
    }

    /// Whether spans may be added to `traces`.
    fn can_index(&self) -> bool {
        let open = self.common.open.load(Ordering::Relaxed);
        let is_full = if open < self.common.open_max {
            false
        } else if self.common.blocks || self.keeps_undecided() {
            true
        } else {
            // No trace can be decided early until the job has ended.
            !self.job.is_empty() && open.saturating_sub(self.job_traces) > self.common.open_max
        };
        !is_full && !self.is_handing_off
    }

    /// Reading continues while indexing is paused, because other nodes wait for their spans.
    fn can_read(&mut self, can_index: bool) -> bool {
        let outgoing = self.outgoing.as_mut();
        outgoing.is_none_or(OutgoingSpans::has_capacity)
            && ((can_index && self.skipped.is_empty())
                || (self.sends_to_peers() && self.skipped.len() < SKIPPED_RECORDS_MAX))
    }

    fn has_unindexed(&self) -> bool {
        !self.skipped.is_empty() || self.outgoing.as_ref().is_some_and(OutgoingSpans::has_local)
    }

    fn outgoing_cursor(&self) -> Option<wal::Position> {
        self.outgoing.as_ref()?.cursor()
    }

    /// Whether spans reach their owners through outboxes.
    fn is_routed(&self) -> bool {
        let routing = self.common.routing.as_ref();
        routing.is_some_and(|routing| routing.is_active()) && !self.is_replicated()
    }

    fn sends_to_peers(&self) -> bool {
        self.is_routed() && self.outgoing.as_ref().is_some_and(OutgoingSpans::has_peers)
    }

    /// Whether undecided traces move between nodes with the partitions of a shared log.
    fn is_replicated(&self) -> bool {
        self.common
            .ctx
            .services()
            .shared_log()
            .replicates(self.queue.name())
    }

    /// Responds to a query about a trace.
    fn respond_to_query(&self, query: SamplerQuery) {
        let remembered = self
            .is_sampled_id(&query.trace)
            .then_some(TraceStatus::Decided(true, DecisionReason::Unknown));
        let trace_status = self.traces.trace_status(&query.trace, Instant::now());
        let mut decision = trace_status
            .or(remembered)
            .map(|it| self.common.describe(it));
        // The nodes that had the logs remember them for a shorter time.
        match decision.as_mut().filter(|_| self.common.accepts_logs) {
            Some(SamplingDecision::Kept(text)) => text.push_str("; its logs go to output.logs"),
            Some(SamplingDecision::Dropped(text)) if !self.common.rules.observes => {
                text.push_str("; its logs go to other_logs_to")
            }
            _ => {}
        }
        // The caller may have stopped waiting.
        let _ = query.reply.send(decision);
    }

    /// After a stall of this node, its peers get one more tick to deliver the spans that waited.
    fn tick(&mut self) {
        let since = self.ticking_since.take();
        let is_late = since.is_some_and(|since| since.elapsed() > ROUTING_DELAY);
        self.has_skipped_tick = is_late && !self.has_skipped_tick && self.sends_to_peers();
        self.is_round_due = !self.has_skipped_tick;
    }

    /// Starts a round, unless spans of the due traces may still arrive from their previous owners.
    async fn start_due_round(&mut self) {
        self.is_round_due = false;
        if let Some(budget) = &mut self.budget
            && budget.is_store_due()
        {
            budget.store_rates(&mut *self.journal.lock().await).await;
        }
        let transfer = self.common.transfer.as_deref();
        if transfer.is_none_or(SpanTransfer::is_settled) {
            self.start_round();
        }
    }

    /// Decides the oldest traces early if there are too many and this tenant has more than its
    /// share of them. A flood from one tenant therefore never shortens the wait of a quiet one.
    fn handle_overflow(&mut self) {
        let common = &self.common;
        let weights = common.weights.load(Ordering::Relaxed).max(1);
        let share = common.open_max.saturating_mul(self.weight) / weights;
        if !common.is_overflowing() || self.traces.len() <= share || self.keeps_undecided() {
            return;
        }
        let excess = self.traces.len() - (share - share / EARLY_PART);
        let early = (common.open_max / EARLY_PART).max(1).min(excess);
        common.meters.early.inc_by(early as u64);
        self.traces.expedite(early);
        self.start_round();
    }

    /// Decides the due traces, and starts a job that persists the decisions and carries them out.
    fn start_round(&mut self) {
        let (import, mut page, mut sampled_ids) = self.take_import();
        let mut due = self.traces.due(Instant::now());
        self.is_round_due = due.len() >= ROUND_TRACES || !self.imports.is_empty();
        if due.is_empty() && import.is_none() {
            return;
        }

        let second = unix_second(support::clock::now());
        let mut decisions = self.evaluate(&mut due);
        if self.keeps_undecided() {
            decisions.retain(|(_, decision)| decision.is_sampled);
            let outcome = Some(SpanOutcome::Forwarded);
            for (id, trace) in due.extract_if(.., |(_, trace)| trace.end != outcome) {
                self.traces.defer(id, *trace);
            }
        }
        for (_, decision) in &decisions {
            self.common.meters.record_decision(decision);
        }

        // They apply to the late spans that are indexed during the job.
        let (covered, read) = (self.covered_position(), self.read);
        self.traces.remember_round(&decisions, covered, second);
        sampled_ids.extend(self.remember_sampled(&decisions, second));
        page.extend(decisions);
        let observes = self.common.rules.observes;
        if observes {
            // A restart or an adoption discards the spans that a stored decision does not sample.
            page.retain(|(_, decision)| decision.is_sampled);
        }
        let mut selection = SpanSelection::new(&self.traces, false);
        for (id, trace) in &due {
            if observes {
                for (number, _) in &trace.pieces {
                    selection.add_piece(&self.traces, *id, *number, 0);
                }
            } else if trace.end == Some(SpanOutcome::Forwarded) {
                selection.add(&self.traces, *id, trace, 0);
            }
        }
        self.job_traces = due.len();

        let (sender, journal) = (self.sender(), self.journal.clone());
        self.job.spawn(async move {
            let mut locked = journal.lock().await;
            match locked.record_with_ids(covered, &page, &sampled_ids).await {
                Ok(()) => locked.keep_last_page_until(read),
                Err(error) => sender.common.log_journal_error(&sender.queue, &error),
            }
            drop((locked, page, sampled_ids));

            let has_spans = !selection.is_empty();
            let failures = sender.send(selection, &SpanDestination::On).await;
            if has_spans && !failures.has_unsent() {
                let mut locked = journal.lock().await;
                if let Err(error) = locked.complete_round(covered).await {
                    sender.common.log_journal_error(&sender.queue, &error);
                }
            }

            FinishedJob {
                failures,
                traces: due,
                owners: None,
                import,
            }
        });
    }

    /// The last record that a journal page may cover. After a restart, the spans of sampled traces
    /// up to there count as forwarded, so none may be in the outbox.
    fn covered_position(&self) -> wal::Position {
        let outgoing = self.outgoing.as_ref();
        outgoing.map_or(self.read, |outgoing| outgoing.limit_position(self.read))
    }

    fn sender(&self) -> SpanSender {
        SpanSender {
            common: self.common.clone(),
            key: self.key.clone(),
            queue: self.queue.clone(),
            stop: self.stop.clone(),
        }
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
        if let Some(adaptive) = &mut adaptive {
            meters.overflow.inc_by(adaptive.take_overflow_traces());
        }
        decisions
    }

    /// Records the outcomes of a job's spans. Those that it has not sent stay in the WAL.
    async fn finish_job(&mut self, mut job: FinishedJob) {
        self.job_traces = 0;
        self.is_handing_off = false;
        let is_handoff = job.owners.is_some();
        let is_interrupted = !is_handoff && job.failures.has_unsent();

        let mut sent = Vec::new();
        let mut owners = job.owners.into_iter().flatten();
        for (id, trace) in job.traces {
            let to = owners.next().unwrap_or_default();
            let is_unsent = |(number, _): &(u32, u32)| {
                let record = self.traces.record(*number);
                record.is_some_and(|record| job.failures.is_unsent(to, record.source.position))
            };
            if is_handoff && trace.pieces.iter().any(is_unsent) {
                self.traces.put_back(id, *trace);
                continue;
            }

            // A trace that was handed off is undecided.
            let end = trace.end.unwrap_or(SpanOutcome::Forwarded);
            let is_unsampled = end != SpanOutcome::Forwarded;
            for &(number, spans) in &trace.pieces {
                let Some(position) = self.traces.record(number).map(|it| it.source.position) else {
                    continue;
                };
                if is_unsampled && !self.common.rules.observes {
                    self.finish_spans(number, spans, end);
                } else if !job.failures.is_unsent(to, position) {
                    // A page implies only that the sampled spans of a complete round have left.
                    let needs_record = is_handoff || is_interrupted || is_unsampled;
                    sent.extend(needs_record.then_some((position, id)));
                    if !is_handoff {
                        self.common.meters.record_spans(end, spans.into());
                    }
                    self.finish_sent(number, position, spans, &mut job.failures);
                }
            }
        }
        if let Some(position) = job.import {
            self.acknowledge(position, &[]);
        }

        let cursors = self.traces.cursor().into_iter();
        let cursor = cursors.chain(self.outgoing_cursor()).min();
        let mut journal = self.journal.lock().await;
        if let Err(error) = journal.record_sent(&sent).await {
            self.common.log_journal_error(&self.queue, &error);
        }
        journal.trim(cursor);
        journal.trim_sent(self.queue.first_pending());
        drop(journal);
        self.update_count();
    }

    /// Records spans of a record as forwarded, except for those that `failures` has lost.
    fn finish_sent(
        &mut self,
        number: u32,
        position: wal::Position,
        mut spans: u32,
        failures: &mut SendFailures,
    ) {
        while spans > 0 {
            let lost = failures.take_lost(position, spans);
            let (end, count) = lost.unwrap_or((SpanOutcome::Forwarded, spans));
            self.finish_spans(number, count, end);
            spans -= count;
        }
    }

    /// Records the outcome of some spans of the record with this number.
    fn finish_spans(&mut self, number: u32, spans: u32, end: SpanOutcome) {
        let completed = self.traces.end(number, spans, end);
        self.complete(completed);
    }

    /// Acknowledges a completed record, or the part of an outgoing one that was decided here.
    fn complete(&mut self, record: Option<PendingRecord>) {
        let Some(record) = record else {
            return;
        };
        let outgoing = self.outgoing.as_mut();
        if !outgoing.is_some_and(|outgoing| outgoing.complete(&record)) {
            self.acknowledge(record.source.position, &record.lost);
        }
    }

    fn acknowledge_outgoing(&mut self) {
        let completed = self.outgoing.as_mut().map(OutgoingSpans::take_completed);
        for record in completed.unwrap_or_default() {
            self.acknowledge(record.position, &record.lost);
        }
    }

    /// Acknowledges a record. Its spans are delivered, except for those in `lost`.
    fn acknowledge(&mut self, position: wal::Position, lost: &[(SpanOutcome, u64)]) {
        // Dropped spans count only now, because a reload drops those of a pending record again.
        for &(end, spans) in lost {
            self.common.meters.record_spans(end, spans);
        }
        let dropped = lost
            .iter()
            .map(|(end, spans)| (self.common.reason(*end), *spans));
        let dropped: Vec<(&str, u64)> = dropped.collect();
        let outcome = match &dropped[..] {
            [] => wal::Outcome::Delivered,
            dropped => wal::Outcome::Mixed { dropped },
        };
        self.queue.ack(position, outcome);
        self.count_acknowledged(position);
    }

    fn count_acknowledged(&mut self, position: wal::Position) {
        self.unacked = self.unacked.saturating_sub(1);
        self.progress.acknowledge(position);
    }

    /// Starts to store the progress of outgoing records if it has changed. A job cannot do that,
    /// because its output may be blocked.
    fn store_progress(&mut self) {
        if self.progress.has_changed()
            && self.progress_write.is_empty()
            && let Some(progress) = self.progress.take_change(self.queue.first_pending())
        {
            let (common, queue) = (self.common.clone(), self.queue.clone());
            let journal = self.journal.clone();
            self.progress_write.spawn(async move {
                if let Err(error) = journal.lock().await.store_outgoing(progress).await {
                    common.log_journal_error(&queue, &error);
                }
            });
        }
    }

    /// Updates the count of traces across all tenants, and wakes their workers if it is too high.
    fn update_count(&mut self) {
        self.set_count(self.traces.len() + self.job_traces);
        if self.common.is_overflowing() {
            self.common.overflow.send_replace(());
        }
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
        let cause = match (is_sampled, reason) {
            (true, DecisionReason::Policy(number)) => {
                let text = format!("sampled it by the policy {}", name(number));
                return SamplingDecision::Kept(text);
            }
            (true, _) => return SamplingDecision::Kept("sampled it".to_owned()),
            // It is from the journal, where only enforce mode stores such decisions.
            (false, DecisionReason::Unknown) => {
                return SamplingDecision::Dropped("did not sample it".to_owned());
            }
            (false, DecisionReason::Policy(number)) => format!("by the policy {}", name(number)),
            (false, DecisionReason::TooLarge) => {
                "it is larger than maximum_trace_size_bytes".to_owned()
            }
            (false, DecisionReason::NoPolicy) => "no policy matched".to_owned(),
            (false, DecisionReason::OverBudget) => {
                "its key exceeds its share of the adaptive budget".to_owned()
            }
        };
        let observed = "forwarded it in observe mode, but would";
        match (self.rules.observes, reason) {
            (true, DecisionReason::Policy(_)) => {
                SamplingDecision::Kept(format!("{observed} drop it {cause}"))
            }
            (true, _) => SamplingDecision::Kept(format!("{observed} not sample it: {cause}")),
            (false, DecisionReason::Policy(_)) => {
                SamplingDecision::Dropped(format!("dropped it {cause}"))
            }
            (false, _) => SamplingDecision::Dropped(format!("did not sample it: {cause}")),
        }
    }

    /// The worker continues, because the only risk is that a restart repeats or decides some spans
    /// again.
    fn log_journal_error(&self, queue: &wal::Queue, error: &JournalError) {
        let outage_log = self.ctx.services().outage_log();
        if outage_log.admits("journal", queue.name()) {
            tracing::warn!(component = %self.ctx.id(), "failed to persist sampling decisions: {error}");
        }
    }

    /// The ledger reason for spans that were not forwarded.
    fn reason(&self, end: SpanOutcome) -> &str {
        match end {
            SpanOutcome::Forwarded => "",
            SpanOutcome::HandedOff => "handed_off",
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

#[cfg(test)]
mod tests;
