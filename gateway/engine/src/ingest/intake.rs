//! The start of every pipeline: a source submits a batch and learns when it is durable.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span, debug_span};
use xxhash_rust::xxh3::xxh3_64;

use super::dedup;
use crate::{
    batch::{
        Batch, CommitEffects, CommitTurn, Consumer, DroppedItems, OnFull, Payload, QueueKey,
        QueueKind, QueueLocation, ReceivedData, Refusal, RefusalCause, RefusalKind, Signal,
        SignalUsage, StagedWrites, Tenant, TenantAssignments, copy_marks, unmarked_attributes,
        wait_for_turns,
    },
    delivery::{batch_of, compress_records, is_compressible},
    graph::{ComponentContext, ComponentPort, ReloadGate, StateList, TotalFailure, track_drops},
    ledger::ItemOutcome,
    net::request_urgency,
    services::{DeduplicationScope, Services},
    telemetry::RequestDurations,
    tenancy::TenantRegistry,
};

/// How often a request that is blocked on a full queue retries.
const FULL_QUEUE_POLL: Duration = Duration::from_millis(50);

/// How long a request may block on a full queue before it is refused. It is below the SDKs' default
/// timeout of 10 s, so that the client receives the refusal.
const FULL_QUEUE_WAIT_MAX: Duration = Duration::from_secs(8);

/// The minimum interval between log messages about data that a destination misses.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The result of an accepted batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedBatch {
    /// Items of the batch that were rejected permanently.
    pub rejected: u64,
    /// The reason for the rejection.
    pub message: Option<String>,
    /// Whether `message` is about a limit on series or streams that this node applied.
    pub is_over_limit: bool,
}

impl AcceptedBatch {
    /// The result of a batch of which `rejected` items were rejected.
    pub fn new(rejected: u64, message: Option<String>) -> Self {
        Self {
            rejected,
            message,
            is_over_limit: false,
        }
    }

    /// Merges the results of a request's parts. A retryable refusal takes precedence over a permanent
    /// one, because the client would otherwise drop a part that can still be stored.
    pub fn combine(results: Vec<Result<Self, Refusal>>) -> Result<Self, Refusal> {
        let mut total = Self::default();
        let mut permanent = None;
        for result in results {
            match result {
                Ok(part) => {
                    total.rejected += part.rejected;
                    if total.message.is_none() || part.is_over_limit {
                        total.message = part.message;
                        total.is_over_limit = part.is_over_limit;
                    }
                }
                Err(refusal) if refusal.is_retryable() => return Err(refusal),
                Err(refusal) => permanent = permanent.or(Some(refusal)),
            }
        }
        permanent.map_or(Ok(total), Err)
    }

    /// Reports rejected series and streams as an error, for protocols without a partial success.
    ///
    /// # Errors
    /// If a limit rejected items. The error is permanent, because the other items are stored.
    pub fn within_limits(self) -> Result<(), Refusal> {
        match self.message {
            Some(message) if self.is_over_limit => Err(Refusal::caused_by(
                RefusalCause::OverLimit,
                format!("partial write: {message}"),
            )),
            _ => Ok(()),
        }
    }
}

/// How a source reacts when a destination's share of the WAL is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backpressure {
    /// The batch is refused as a whole, and the source or its client retries.
    Retry,
    /// The same, but the data is in the WAL already, so an empty queue always admits it.
    Transfer,
    /// The source cannot wait, so only the full destination misses the batch.
    Skip,
}

/// A source's entry point into the pipeline.
#[derive(Clone, Debug)]
pub struct Intake {
    component: Arc<str>,
    services: Services,
    states: StateList,
    gate: Arc<ReloadGate>,
    drops_everything: Arc<TotalFailure>,
    /// Whether accepted items are counted in the ledger and deduplicated.
    counts_in_ledger: bool,
    /// Whether each large body has a buffer of its own.
    has_own_buffers: bool,
    backpressure: Backpressure,
    port: Weak<ComponentPort>,
    /// Shows later components whether this source can wait.
    _registration: Option<Arc<()>>,
    /// Whether it skips a full destination if the sources before the component would.
    follows_sources: bool,
    /// Ends the wait for space in a full queue.
    stop: Option<CancellationToken>,
    /// When missed data was last logged.
    last_missed_log: Arc<Mutex<Option<tokio::time::Instant>>>,
}

impl Intake {
    /// Creates the intake of a component.
    pub fn new(ctx: &ComponentContext) -> Self {
        Self {
            component: ctx.id().clone(),
            services: ctx.services().clone(),
            states: ctx.states().clone(),
            gate: ctx.reload_gate().clone(),
            drops_everything: Arc::new(TotalFailure::new(ctx.states(), "dropped at the source")),
            counts_in_ledger: true,
            has_own_buffers: false,
            backpressure: Backpressure::Retry,
            port: Arc::downgrade(&ctx.input()),
            _registration: Some(ctx.input().register_source(true)),
            follows_sources: false,
            stop: None,
            last_missed_log: Arc::default(),
        }
    }

    /// Creates the intake of a server whose OTLP bodies have passed through [`in_own_buffer`]. The
    /// WAL then keeps large bodies without copying them. A slice of a larger buffer would keep the
    /// whole buffer alive while only its own length is counted.
    pub fn with_own_buffers(ctx: &ComponentContext) -> Self {
        Self {
            has_own_buffers: true,
            ..Self::new(ctx)
        }
    }

    /// Creates the intake of a component with an `InputBacklog`, whose queues already
    /// count its input. Deduplication is off, because data that leaves the backlog or returns from
    /// another node can have the same bytes as the original request.
    pub fn behind_backlog(ctx: &ComponentContext) -> Self {
        let counts_in_ledger = false;
        Self {
            counts_in_ledger,
            ..Self::new(ctx).transferring()
        }
    }

    /// For a component whose output replaces data in its own queue. A full WAL does not stop it.
    #[must_use]
    pub fn transferring(self) -> Self {
        let backpressure = Backpressure::Transfer;
        Self {
            backpressure,
            _registration: None,
            ..self
        }
    }

    /// For the output of a stateful component. If none of its sources can wait, a full destination
    /// misses a batch, as it would without the component.
    #[must_use]
    pub(crate) fn following_sources(self) -> Self {
        Self {
            follows_sources: true,
            ..self
        }
    }

    /// For a source that cannot wait, such as a scrape or a UDP listener. A destination whose share
    /// of the WAL is used up misses the batch, which is counted, and the others receive it.
    #[must_use]
    pub fn without_backpressure(self) -> Self {
        let backpressure = Backpressure::Skip;
        Self {
            backpressure,
            _registration: self.port.upgrade().map(|port| port.register_source(false)),
            ..self
        }
    }

    /// Refuses a batch that waits for space in a full queue as soon as `stop` is cancelled.
    #[must_use]
    pub fn waiting_until(self, stop: CancellationToken) -> Self {
        let stop = Some(stop);
        Self { stop, ..self }
    }

    /// The ID of the component.
    pub fn component(&self) -> &Arc<str> {
        &self.component
    }

    /// The component's request durations in the histogram `name`.
    pub fn request_durations(&self, name: &'static str) -> RequestDurations {
        RequestDurations::new(self.services.metrics(), &self.component, name)
    }

    /// The states of the component.
    pub fn states(&self) -> &StateList {
        &self.states
    }

    /// The limits and usage of tenants.
    pub fn tenants(&self) -> &TenantRegistry {
        self.services.tenants()
    }

    /// Passes a batch through the pipeline, and returns when it is fsynced to the queue of every
    /// destination.
    ///
    /// # Errors
    /// If the batch was refused. None of it is stored then.
    pub fn submit(
        &self,
        consumer: &dyn Consumer,
        batch: Batch,
    ) -> impl Future<Output = Result<AcceptedBatch, Refusal>> {
        self.submit_counting(consumer, batch, Vec::new())
    }

    /// Like [`Intake::submit`], and changes persistent counters, such as a read position, in the
    /// same commit.
    ///
    /// # Errors
    /// As [`Intake::submit`].
    pub fn submit_counting(
        &self,
        consumer: &dyn Consumer,
        batch: Batch,
        increments: Vec<(wal::PersistentCounter, u64)>,
    ) -> impl Future<Output = Result<AcceptedBatch, Refusal>> {
        // Not an `async fn`: each async layer stores another copy of the batch in the future.
        let span = if batch.context.own {
            Span::none()
        } else {
            debug_span!(
                "submit",
                otel.name = %self.component,
                component_id = %self.component,
                signal = %batch.signal(),
                items = batch.items(),
            )
        };
        self.ingest(consumer, batch, increments).instrument(span)
    }

    async fn ingest(
        &self,
        consumer: &dyn Consumer,
        mut batch: Batch,
        mut counts: Vec<(wal::PersistentCounter, u64)>,
    ) -> Result<AcceptedBatch, Refusal> {
        let signal = batch.signal();
        let items = batch.items();
        let tenant = batch.context.tenant.clone();
        let bytes = batch.payload.uncompressed_bytes();
        batch.context.path_hash = xxh3_64(self.component.as_bytes());
        batch.context.generation = self.gate.generation();
        batch.context.held_by =
            (self.backpressure != Backpressure::Retry).then(|| self.component.clone());
        batch.context.has_waiting_source |= self.backpressure == Backpressure::Retry;
        // Held until the response, so that data in flight stays within the memory budget.
        let _reservation = batch.context.reservation.clone();

        // A batch that moves a read position is new, even if its bytes repeat.
        let may_repeat = self.counts_in_ledger && counts.is_empty();
        let key = match dedup::take_request_id(&self.component, &mut batch) {
            _ if !may_repeat => None,
            None => self.content_key(&batch),
            key => key,
        };
        // Held so that no other allocation can reuse its address, which is compared below.
        let own_buffer = match &batch.payload {
            Payload::Otlp(otlp) if self.has_own_buffers => Some(otlp.frame().bytes.clone()),
            _ => None,
        };
        let verbatim = batch.payload.verbatim_body().cloned();
        let tracked = self.services.trace_tracker().watch(&batch).map(Box::new);
        let received = self.counts_usage().then(|| {
            let usage = SignalUsage { bytes, items };
            self.tenants().measure_series(&batch.payload, usage)
        });

        let mut rejected_by_reason = Vec::new();
        let result = match consumer.consume(batch).await {
            Ok(mut staged) => {
                // The items that a source has dropped itself are not in its batch.
                match items {
                    0 => track_drops(&self.drops_everything, &self.component, &staged, 0),
                    _ => self.drops_everything.succeeded(),
                }
                rejected_by_reason = std::mem::take(&mut staged.rejected_by_reason);
                let assignments = self.take_assignments(&mut staged, signal, &tenant, received);
                let effects = std::mem::take(&mut staged.effects);
                let accepted = items.saturating_sub(staged.rejected);
                if self.counts_in_ledger {
                    let ledger = self.services.ledger();
                    let outcome = ItemOutcome::Accepted;
                    let counter = ledger.counter(&self.component, signal, &tenant, outcome);
                    counts.extend(counter.map(|counter| (counter, accepted)));
                }
                counts.extend(self.drop_counts(&effects));
                counts.extend(self.tenants().reassigned_increments(&tenant, &assignments));
                let usage = (self.counts_usage() && accepted > 0)
                    .then(|| SignalUsage::share(bytes, items, accepted));
                if let Some(usage) = usage {
                    let increments = self.tenants().accepted_increments(&tenant, signal, usage);
                    counts.extend(increments.into_iter().flatten());
                }

                let shares_buffer = own_buffer.is_some_and(|own_buffer| {
                    let mut payloads = staged.appends.iter().map(|(_, record)| &record.payload);
                    payloads.all(|payload| payload.as_ptr_range() == own_buffer.as_ptr_range())
                });
                let shares_buffer = shares_buffer
                    || staged
                        .appends
                        .iter_mut()
                        .all(|(_, record)| fills_own_buffer(&mut record.payload));

                match self
                    .commit(key, staged, counts, shares_buffer, verbatim)
                    .await
                {
                    Ok((result, wal::Committed::Duplicate)) => {
                        effects.report_duplicate();
                        self.count(signal, &tenant, ItemOutcome::Repeated, accepted);
                        Ok(result)
                    }
                    Ok((result, wal::Committed::Appended)) => {
                        effects.apply();
                        if let Some(usage) = usage {
                            self.tenants().count_accepted(&tenant, signal, usage);
                        }
                        let was_queued = !self.counts_usage();
                        self.tenants()
                            .count_assignments(&tenant, &assignments, was_queued);
                        Ok(result)
                    }
                    Err(refusal) => {
                        if let Some(tracked) =
                            tracked.filter(|_| self.backpressure != Backpressure::Transfer)
                        {
                            self.services.trace_tracker().record_consumed(
                                &self.component,
                                *tracked,
                                Some(&refusal),
                            );
                        }
                        Err(refusal)
                    }
                }
            }
            Err(refusal) => Err(refusal),
        };

        match &result {
            Ok(accepted) => self.count_rejected(signal, &tenant, accepted, &rejected_by_reason),
            Err(refusal) => self.refuse(signal, &tenant, refusal, items),
        }
        result
    }

    /// The tenants for which a batch counts as received. `received` is `None` unless it is new.
    fn take_assignments(
        &self,
        staged: &mut StagedWrites,
        signal: Signal,
        tenant: &Tenant,
        received: Option<ReceivedData>,
    ) -> TenantAssignments {
        let is_assigned = !staged.effects.assignments.is_empty();
        match received {
            Some(data) if is_assigned || data.has_series() => {
                staged.assign(signal, vec![(tenant.clone(), data)]);
            }
            // The output of a connector was never received.
            None if self.counts_in_ledger => return TenantAssignments::default(),
            _ => {}
        }
        std::mem::take(&mut staged.effects.assignments)
    }

    /// The key of a request without an ID, if it is deduplicated.
    fn content_key(&self, batch: &Batch) -> Option<wal::RequestKey> {
        match self.services.deduplication() {
            DeduplicationScope::All => dedup::request_key(&self.component, batch),
            DeduplicationScope::Counted if self.is_counted(batch) => {
                let headers = self.port.upgrade()?.needed_metadata(&batch.context);
                dedup::fast_request_key(&self.component, batch, &headers)
            }
            DeduplicationScope::Counted | DeduplicationScope::RequestIds => None,
        }
    }

    /// Whether a client can retry the batch, and a retry would inflate a total.
    fn is_counted(&self, batch: &Batch) -> bool {
        let (Backpressure::Retry, Payload::Otlp(otlp)) = (self.backpressure, &batch.payload) else {
            return false;
        };
        match otlp.signal() {
            protos::Signal::Logs => false,
            protos::Signal::Metrics => otlp.bytes().is_ok_and(|it| dedup::has_dated_deltas(&it)),
            protos::Signal::Traces => {
                let port = self.port.upgrade();
                port.is_some_and(|port| port.feeds_span_counter(&self.services))
            }
        }
    }

    /// Counts the rejected items of an accepted batch under their reasons.
    fn count_rejected(
        &self,
        signal: Signal,
        tenant: &Tenant,
        accepted: &AcceptedBatch,
        by_reason: &[(&'static str, u64)],
    ) {
        let mut remaining = accepted.rejected;
        let mut message = accepted.message.as_ref().filter(|_| remaining > 0);
        // A backend behind an exporter without a queue reports only a number.
        for (reason, items) in by_reason.iter().copied().chain([("rejected", u64::MAX)]) {
            let items = items.min(remaining);
            remaining -= items;
            self.refused(signal, tenant, reason, items);
            if let Some(message) = message.take() {
                self.explain_refusal(signal, tenant, reason, message);
            }
        }
    }

    /// The ledger counts for items that processors dropped: accepted and dropped by the same
    /// component.
    fn drop_counts(&self, effects: &CommitEffects) -> Vec<(wal::PersistentCounter, u64)> {
        let ledger = self.services.ledger();
        let drops = effects.drops().iter().flat_map(|dropped| {
            let DroppedItems {
                component,
                signal,
                tenant,
                reason,
                items,
            } = dropped;
            let outcomes = [ItemOutcome::Accepted, ItemOutcome::Dropped(reason)];
            let counters =
                outcomes.map(|outcome| ledger.counter(component, *signal, tenant, outcome));
            let counters = counters.into_iter().flatten();
            counters.map(|counter| (counter, *items))
        });
        drops.collect()
    }

    /// Reports that the source has dropped items without submitting a batch.
    pub fn report_dropped(&self, reason: &str, items: u64) {
        self.drops_everything.dropped(
            &self.component,
            reason,
            items,
            format_args!("has dropped all data so far (reason {reason})"),
        );
    }

    /// Counts refused items, and publishes the error message.
    pub fn refuse(
        &self,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        refusal: &Refusal,
        items: u64,
    ) {
        let signal: Signal = signal.into();
        self.refused(signal, tenant, refusal.reason, items);
        self.explain_refusal(signal, tenant, refusal.reason, refusal);
    }

    /// Publishes the error message for items that [`Intake::refused`] counts.
    pub fn explain_refusal(
        &self,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        message: impl std::fmt::Display,
    ) {
        let signal: Signal = signal.into();
        self.states
            .record_refusal(signal.as_str(), tenant.as_str(), reason, message);
    }

    /// Counts refused items for which there is no error message.
    pub fn refused(
        &self,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        self.count(signal.into(), tenant, ItemOutcome::Refused(reason), items);
        if self.counts_usage() && items > 0 {
            self.tenants().count_refused(tenant, reason, items);
        }
    }

    /// Data that is derived from queued data was counted when it arrived.
    fn counts_usage(&self) -> bool {
        self.backpressure != Backpressure::Transfer
    }

    fn count(&self, signal: Signal, tenant: &Tenant, outcome: ItemOutcome, items: u64) {
        if self.counts_in_ledger {
            let ledger = self.services.ledger();
            ledger.count(&self.component, signal, tenant, outcome, items);
        }
    }

    /// Passes the staged records to the shared log, if there is one, and prepares the rest for the WAL.
    async fn prepare_appends(
        &self,
        staged: &mut StagedWrites,
        verbatim: Option<&Bytes>,
    ) -> Result<(), Refusal> {
        if let Some(shared_log) = self.services.shared_log().get() {
            let appends = staged.appends.len();
            let can_wait = self.backpressure != Backpressure::Skip;
            shared_log.store(staged, can_wait).await?;
            if staged.appends.len() != appends {
                staged.forget_copies();
            }
        }
        let records = find_compressible(staged, verbatim);
        if !records.is_empty() {
            compress_records(records, self.services.memory().plan().plain_bodies).await;
        }
        for (queue, _) in &mut staged.appends {
            match self.backpressure {
                Backpressure::Retry => {}
                Backpressure::Transfer => *queue = queue.clone().for_transfer(),
                Backpressure::Skip => *queue = queue.clone().without_retry(),
            }
        }
        Ok(())
    }

    /// Writes the staged records and their counts in one commit. Writes nothing if a request with
    /// the same key was committed before.
    async fn commit(
        &self,
        key: Option<wal::RequestKey>,
        mut staged: StagedWrites,
        counts: Vec<(wal::PersistentCounter, u64)>,
        shares_buffer: bool,
        verbatim: Option<Bytes>,
    ) -> Result<(AcceptedBatch, wal::Committed), Refusal> {
        let accepted = AcceptedBatch {
            rejected: staged.rejected,
            message: staged.rejection.take(),
            is_over_limit: staged.is_over_limit,
        };
        self.prepare_appends(&mut staged, verbatim.as_ref()).await?;
        if self.backpressure != Backpressure::Skip {
            self.services.fan_out().record(&staged);
        }

        // Only the first attempt holds the turns, so a full queue does not delay later requests.
        let mut turns = std::mem::take(&mut staged.turns);
        wait_for_turns(&turns).await;

        let mut skipped: Vec<String> = Vec::new();
        // The WAL does not report whose share is full, so droppable records are then written last.
        let mut defers_droppable = false;
        let mut reopened: Vec<String> = Vec::new();
        let deadline = tokio::time::Instant::now() + FULL_QUEUE_WAIT_MAX;
        let revision = self.gate.open_revision();
        // A commit is atomic, so one full queue fails it. Each round then leaves out queues, waits
        // for space, or ends.
        loop {
            let is_droppable = |queue: &str| staged.policy(queue) == Some(OnFull::DropNewest);
            let is_remaining = |queue: &str| skipped.iter().all(|name| name != queue);
            let appends = combine_appends(&staged, |queue| {
                is_remaining(queue) && !(defers_droppable && is_droppable(queue))
            });
            let remaining_queues = || -> BTreeSet<&str> {
                let names = staged.appends.iter().map(|(queue, _)| queue.name());
                names.filter(|queue| is_remaining(queue)).collect()
            };

            let turns = std::mem::take(&mut turns);
            match self
                .write(key, appends, counts.clone(), shares_buffer, turns)
                .await
            {
                // Retry without the full queue if its policy allows that, or if the source cannot wait
                // and has other destinations. A refusal would lose its data for all of them.
                Err(wal::CommitError::QueueFull { queue })
                    if staged.may_miss(&queue, &skipped)
                        || !self.is_checkpoint(&queue)
                            && remaining_queues()
                                .into_iter()
                                .filter_map(QueueKey::parse)
                                .filter(|(owner, _)| **owner != *self.component)
                                .count()
                                > 1
                            && self.skips_full_queues() =>
                {
                    skipped.push(queue);
                }
                Err(full @ wal::CommitError::QueueFull { .. })
                    if self
                        .stop
                        .as_ref()
                        .is_some_and(CancellationToken::is_cancelled) =>
                {
                    return Err(commit_refusal(full));
                }
                // An idle queue can be removed between its selection and the commit.
                Err(wal::CommitError::QueueRemoved { queue }) if !reopened.contains(&queue) => {
                    if QueueKind::parse(&queue).location() == QueueLocation::OUTBOX {
                        self.prepare_appends(&mut staged, verbatim.as_ref()).await?;
                    } else if self.backpressure == Backpressure::Skip {
                        self.reopen_queue(&mut staged, &queue).await?;
                    } else {
                        return Err(commit_refusal(wal::CommitError::QueueRemoved { queue }));
                    }
                    reopened.push(queue);
                }
                // With `block_on_overflow`, the client waits for space.
                Err(full @ wal::CommitError::QueueFull { .. })
                    if staged.blocks_on_overflow && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(FULL_QUEUE_POLL).await;
                    // A configuration change may remove the target of these lines.
                    if revision.is_none() || self.gate.open_revision() != revision {
                        return Err(commit_refusal(full));
                    }
                }
                // The source cannot wait, so each destination that still has space gets the data.
                Err(full) if full.is_share_full() && self.skips_full_queues() => {
                    let (checkpoint, queues): (BTreeSet<_>, BTreeSet<_>) = remaining_queues()
                        .into_iter()
                        .partition(|queue| self.is_checkpoint(queue));
                    let missed =
                        Box::pin(self.commit_separately(&staged, &queues, checkpoint, counts))
                            .await;
                    if missed.len() == queues.len() {
                        return Err(commit_refusal(full));
                    }
                    for (queue, reason) in missed {
                        self.count_missed(&staged, queue, reason);
                    }
                    break;
                }
                // The full share may be that of a `drop_newest` queue, so retry without those.
                Err(full)
                    if full.is_share_full()
                        && !defers_droppable
                        && remaining_queues().into_iter().any(is_droppable) =>
                {
                    defers_droppable = true;
                }
                // The required queues have the data. Now offer it to each `drop_newest` queue.
                Ok(wal::Committed::Appended) if defers_droppable => {
                    let mut queues = remaining_queues();
                    queues.retain(|queue| is_droppable(queue));
                    for (queue, reason) in Box::pin(self.commit_separately(
                        &staged,
                        &queues,
                        BTreeSet::new(),
                        Vec::new(),
                    ))
                    .await
                    {
                        self.count_missed(&staged, queue, reason);
                    }
                    break;
                }
                Ok(wal::Committed::Appended) => break,
                // A duplicate, or an error that refuses the whole batch.
                result => {
                    return result
                        .map(|committed| (accepted, committed))
                        .map_err(commit_refusal);
                }
            }
        }

        for queue in skipped {
            self.count_missed(&staged, &queue, "queue_full");
        }
        Ok((accepted, wal::Committed::Appended))
    }

    /// Creates a removed queue again for the records of a source that cannot retry. Its component
    /// sets the limits when it finds the queue.
    async fn reopen_queue(&self, staged: &mut StagedWrites, removed: &str) -> Result<(), Refusal> {
        let Some((owner, key)) = QueueKey::parse(removed) else {
            return Ok(());
        };
        let name = key.queue_name(owner, QueueLocation::First);
        let wal = self.services.wal().clone();
        let open = move || match wal.find_queue(&name) {
            Some(queue) => Ok(queue),
            None => wal.queue(&name, wal::QueueLimits::default()),
        };
        let opened = wal::spawn_blocking(open).await;
        let opened = opened
            .unwrap_or(Err(wal::Error::Closed))
            .map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))?;

        for (queue, _) in &mut staged.appends {
            if queue.name() == removed {
                *queue = opened.clone().without_retry();
            }
        }
        self.services.queues().rescan();
        Ok(())
    }

    fn skips_full_queues(&self) -> bool {
        let port = || self.port.upgrade().filter(|_| self.follows_sources);
        self.backpressure == Backpressure::Skip
            || port().is_some_and(ComponentPort::has_only_sources_without_backpressure)
    }

    /// Whether a queue has the journal or the markers that a stateful component's output needs.
    fn is_checkpoint(&self, queue: &str) -> bool {
        self.follows_sources
            && QueueKey::parse(queue).is_none_or(|(owner, _)| *owner == *self.component)
    }

    /// Commits the records of each queue on their own. Returns the queues that refused them, each
    /// with the reason.
    async fn commit_separately<'a>(
        &self,
        staged: &StagedWrites,
        queues: &BTreeSet<&'a str>,
        mut checkpoint: BTreeSet<&str>,
        mut counts: Vec<(wal::PersistentCounter, u64)>,
    ) -> Vec<(&'a str, &'static str)> {
        let mut missed = Vec::new();
        for &queue in queues {
            let appends =
                combine_appends(staged, |name| name == queue || checkpoint.contains(name));
            match self
                .write(None, appends, counts.clone(), false, Vec::new())
                .await
            {
                // The source's counts and checkpoint go with the first commit that succeeds.
                Ok(_) => {
                    counts.clear();
                    checkpoint.clear();
                }
                Err(error) => missed.push((queue, commit_refusal(error).reason)),
            }
        }
        missed
    }

    /// Counts and logs the items that a full queue misses.
    fn count_missed(&self, staged: &StagedWrites, queue: &str, reason: &'static str) {
        let Some((owner, key)) = QueueKey::parse(queue) else {
            return;
        };

        let tracker = self.services.trace_tracker();
        let mut items = 0;
        for (_, record) in staged
            .appends
            .iter()
            .filter(|(target, _)| target.name() == queue)
        {
            items += record.items;
            if tracker.is_tracking(key.signal)
                && let Ok(batch) = batch_of(&key, record)
            {
                tracker.record_outcome(owner, &batch, &[(reason, record.items)]);
            }
        }

        let owner = owner.into();
        self.services
            .ledger()
            .count_dropped(&owner, key.signal, &key.tenant, reason, items);
        let now = tokio::time::Instant::now();
        let mut last_missed_log = self.last_missed_log.lock();
        if last_missed_log.is_none_or(|last| now - last >= WARN_INTERVAL) {
            *last_missed_log = Some(now);
            tracing::error!(
                component = &*owner, signal = %key.signal, tenant = %key.tenant, items, reason,
                "queue is full; dropping data for this destination only"
            );
        }
    }

    async fn write(
        &self,
        key: Option<wal::RequestKey>,
        appends: Vec<wal::Append>,
        counts: Vec<(wal::PersistentCounter, u64)>,
        shares_buffer: bool,
        turns: Vec<CommitTurn>,
    ) -> Result<wal::Committed, wal::CommitError> {
        if appends.is_empty() {
            for (counter, items) in counts {
                counter.add(items);
            }
            return Ok(wal::Committed::Appended);
        }

        let options = wal::CommitOptions {
            key,
            shares_payloads: shares_buffer,
            urgency: request_urgency::current(),
        };
        let committed = self.services.wal().commit_with(options, appends, counts);
        // The WAL has fixed the order, and the next requests can share this fsync.
        drop(turns);
        committed.await
    }
}

/// Returns a body that the WAL can keep without wasting memory. It is copied unless it is the only
/// user of its buffer and nearly fills it.
pub fn in_own_buffer(body: Bytes) -> Bytes {
    if body.len() < wal::SHARED_BYTES_MIN {
        return body;
    }
    match body.try_into_mut() {
        Ok(mut own) => {
            if own.try_reclaim(own.len() / 4) {
                Bytes::copy_from_slice(&own)
            } else {
                own.freeze()
            }
        }
        Err(shared) => Bytes::copy_from_slice(&shared),
    }
}

/// Whether a large body is the only user of its buffer and nearly fills it, as shards and the
/// output of processors often are.
fn fills_own_buffer(body: &mut Bytes) -> bool {
    if body.len() < wal::SHARED_BYTES_MIN || !body.is_unique() {
        return false;
    }
    let mut own = BytesMut::from(std::mem::take(body));
    let is_full = !own.try_reclaim(own.len() / 8);
    *body = own.freeze();
    is_full
}

/// The records to compress: all but a client's `verbatim` request, and the journals of components.
fn find_compressible<'a>(
    staged: &'a mut StagedWrites,
    verbatim: Option<&Bytes>,
) -> Vec<&'a mut wal::Record> {
    let appends = staged.appends.iter_mut().filter(|(queue, record)| {
        verbatim.is_none_or(|body| body.as_ptr_range() != record.payload.as_ptr_range())
            && is_compressible(record)
            && QueueKey::parse(queue.name()).is_some()
    });
    appends.map(|(_, record)| record).collect()
}

/// Merges the appends to the selected queues that share a payload, so that a fan-out stores it once.
fn combine_appends(staged: &StagedWrites, is_selected: impl Fn(&str) -> bool) -> Vec<wal::Append> {
    let mut combined: Vec<wal::Append> = Vec::with_capacity(staged.appends.len());
    for (queue, record) in staged
        .appends
        .iter()
        .filter(|(queue, _)| is_selected(queue.name()))
    {
        let same = |wal::Append { record: other, .. }: &&mut wal::Append| {
            other.payload.as_ptr_range() == record.payload.as_ptr_range()
                && unmarked_attributes(other) == unmarked_attributes(record)
        };
        match combined.iter_mut().find(same) {
            Some(append) => {
                append.queues.insert(queue);
                copy_marks(record, &mut append.record);
            }
            None => combined.push(wal::Append {
                queues: queue.into(),
                record: record.clone(),
            }),
        }
    }
    combined
}

/// Maps a WAL error to the refusal for the client.
fn commit_refusal(error: wal::CommitError) -> Refusal {
    let message = error.to_string();
    match error {
        wal::CommitError::TooLarge { .. } => Refusal {
            kind: RefusalKind::TooLarge,
            reason: "too_large",
            cause: None,
            message: message.into(),
        },
        wal::CommitError::QueueFull { .. } => Refusal::unavailable("queue_full", message),
        wal::CommitError::LogFull | wal::CommitError::CompactionBehind => {
            Refusal::caused_by(RefusalCause::WalFull, message)
        }
        wal::CommitError::DiskFull => Refusal::unavailable("disk_full", message),
        wal::CommitError::Unavailable(_) | wal::CommitError::QueueRemoved { .. } => {
            Refusal::unavailable("log_unavailable", message)
        }
    }
}

#[cfg(test)]
mod tests;
