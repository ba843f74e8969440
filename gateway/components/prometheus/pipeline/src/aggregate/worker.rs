//! Reads one tenant's queue, aggregates the entries that this node owns and forwards the others.
//!
//! A record is acknowledged when all of its entries are in saved groups or in their owners' WALs.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use aggregate::{Arrival, SampleCounts, partition};
use engine::{
    batch::{QueueKey, Revision},
    graph::{ComponentError, ErrorContext},
    ledger::AGGREGATED,
    stateful::{FlushCause, Flushed, QueuedRecord, Shard, StatefulProcessor, Step},
};
use protos::StateCharge;
use support::clock;
use tokio::time::Instant;

use super::{
    Aggregator, Component, TICK,
    metrics::GaugeShare,
    placement::{Placement, ring_key},
    revisions::GroupRevision,
    store::{GroupBatch, GroupStore},
};

/// The tick during a shutdown, and while waiting for the cluster.
const FAST_TICK: Duration = Duration::from_millis(100);

/// Above this many bytes of ingested records, groups are saved early.
const UNACKED_BYTES_MAX: u64 = 1 << 30;

/// The most memory for samples that are ingested while outputs are refused.
const BLOCKED_BYTES_MAX: usize = 64 << 20;

/// An entry is about this many times as large as its pending samples.
const ENTRY_SIZE_RATIO: usize = 8;

/// A record that has been read and not acknowledged.
#[derive(Default)]
struct UnackedRecord {
    accepted_at: i64,
    bytes: u64,
    counts: SampleCounts,
}

/// When a worker runs its next tick if no event wakes it earlier.
#[derive(Clone, Copy, Default)]
enum WakeTime {
    #[default]
    NextTick,
    /// No group is due or expires before this time.
    At(Instant),
    /// There are no groups.
    Never,
}

/// The work that is left of a flush.
#[derive(Default)]
struct FlushPlan {
    /// The time up to which input has been ingested.
    now: i64,
    to_emit: VecDeque<GroupBatch>,
    /// The groups to save even if they emit nothing.
    to_save: VecDeque<GroupBatch>,
}

/// The state of one tenant. It survives reloads.
pub(super) struct TenantWorker {
    pub(super) store: GroupStore,
    unacked: BTreeMap<u64, UnackedRecord>,
    /// When the last ingested record was accepted.
    replay_time: i64,
    /// The ring of the last step.
    placement: Option<Placement>,
    plan: FlushPlan,
    next_tick: Instant,
    wake_time: WakeTime,
    /// When an idle group stops needing its revision.
    release_at: Option<Instant>,
    /// Whether the worker has skipped ticks, and has ingested nothing since.
    has_slept: bool,
    /// The estimated memory of the samples that have been ingested while outputs are refused.
    blocked_bytes: usize,
    blocked_charge: StateCharge,
    input_series: GaugeShare,
    output_series: GaugeShare,
}

impl StatefulProcessor for Aggregator {
    type State = TenantWorker;

    async fn restore(
        &self,
        key: &QueueKey,
        _: &wal::Queue,
    ) -> Result<TenantWorker, ComponentError> {
        let component = &self.component;
        let tenant = &key.tenant;
        let store = GroupStore::open(component, key).await.context(format!(
            "failed to load the aggregates of tenant \"{tenant}\""
        ))?;
        Ok(TenantWorker {
            store,
            unacked: BTreeMap::new(),
            replay_time: 0,
            placement: None,
            plan: FlushPlan::default(),
            next_tick: Instant::now(),
            wake_time: WakeTime::NextTick,
            release_at: None,
            has_slept: false,
            blocked_bytes: 0,
            blocked_charge: component.ctx.state_charge(tenant),
            input_series: GaugeShare::new(&component.metrics.input_series),
            output_series: GaugeShare::new(&component.metrics.output_series),
        })
    }

    fn start(&self, worker: &mut TenantWorker, _: &mut Step) {
        worker.unacked.clear();
        worker.replay_time = 0;
        worker.placement = None;
        worker.next_tick = Instant::now();
        worker.wake_time = WakeTime::NextTick;
        worker.has_slept = false;
    }

    fn begin_step(&self, worker: &mut TenantWorker, step: &mut Step) -> bool {
        if worker.release_at.is_some_and(|time| time <= Instant::now()) {
            worker.release_revisions(&self.component, step);
        }
        worker.store.refresh(self, step);
        let Some((placement, lease)) = self.placement() else {
            worker.store.receiving_since = clock::milliseconds();
            worker.next_tick = Instant::now() + FAST_TICK;
            worker.wake();
            return false;
        };
        step.hold(lease);

        match step.refusal() {
            Some(refusal) if self.component.transfer.is_some() => {
                self.component.queues.withdraw_if_full(refusal);
                // The refused outputs are about to be retried.
                self.record_aggregation(&placement);
            }
            Some(_) => {}
            None => worker.blocked_bytes = 0,
        }

        // No flush runs while outputs are refused, but groups still arrive and leave.
        if step.refusal().is_some() && worker.next_tick <= Instant::now() {
            worker.next_tick = Instant::now() + TICK;
            worker.publish_counts();
        }

        let ring = placement.fingerprint();
        let previous = worker.placement.replace(placement);
        if previous.is_some_and(|previous| previous.fingerprint() != ring) {
            worker.store.receiving_since = clock::milliseconds();
        }
        for shard in step.outbox().take_outdated(ring) {
            let revision = shard
                .revision
                .unwrap_or_else(|| self.component.revisions.current());
            worker.route(self, shard.sequence, &shard.body, &revision, step);
        }
        true
    }

    fn accepts_input(&self, worker: &mut TenantWorker, step: &mut Step) -> bool {
        !step.is_stopping()
            && (worker.store.table.is_empty() || worker.can_ingest())
            && step.outbox().has_capacity()
    }

    fn ingest(
        &self,
        worker: &mut TenantWorker,
        record: QueuedRecord,
        step: &mut Step,
    ) -> Result<(), ComponentError> {
        worker.wake();
        let store = &mut worker.store;
        // It may have missed a pause of the cluster, so it starts as a new worker does.
        if std::mem::take(&mut worker.has_slept) && self.component.transfer.is_some() {
            store.receiving_since = clock::milliseconds();
        }

        let entry = record.entry;
        let accepted_at = entry.record.accepted_at.duration_since(UNIX_EPOCH)?;
        let accepted_at = accepted_at.as_millis() as i64;
        // A record that was never read is in no total, so it is still safe to count.
        if entry.replayed && accepted_at < store.superseded_at {
            let message = "this node was down for longer than the delay; these samples may be counted already";
            step.dead_letter(entry, "superseded", message);
            return Ok(());
        }

        // The record may be from before the clock was set back.
        let accepted_at = accepted_at
            .max(store.superseded_at)
            .min(clock::milliseconds());
        let sequence = entry.position.sequence();
        worker.replay_time = accepted_at;
        let unacked = UnackedRecord {
            accepted_at,
            bytes: entry.record.payload.len() as u64,
            counts: SampleCounts::default(),
        };
        worker.unacked.insert(sequence, unacked);
        worker.route(self, sequence, &record.body, &record.revision, step);
        Ok(())
    }

    fn next_deadline(&self, worker: &TenantWorker) -> Option<Instant> {
        let tick = match worker.wake_time {
            WakeTime::NextTick => Some(worker.next_tick),
            WakeTime::At(time) => Some(time.max(worker.next_tick)),
            WakeTime::Never => None,
        };
        tick.into_iter().chain(worker.release_at).min()
    }

    fn flush(
        &self,
        worker: &mut TenantWorker,
        cause: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        worker.wake();
        worker.store.journal.index_committed()?;
        match cause {
            FlushCause::Deadline | FlushCause::Drain => worker.plan_tick(self, step),
            FlushCause::Stop => {
                worker.plan_stop(self, step);
                // It may have queued a removal, which must be durable before the journal shrinks.
                return Ok(Flushed::Part);
            }
            FlushCause::Continued => {}
        }
        if worker.flush_part(&self.component, step) {
            return Ok(Flushed::Part);
        }

        worker.publish_counts();
        worker.acknowledge(step);
        worker.release_revisions(&self.component, step);
        if step.outbox().is_empty() && step.is_caught_up() {
            worker.wake_time = worker.plan_wake(&self.component);
            worker.has_slept |= !matches!(worker.wake_time, WakeTime::NextTick);
        }
        Ok(Flushed::All)
    }

    fn may_close(&self, worker: &TenantWorker) -> bool {
        worker.store.table.is_empty()
    }
}

impl TenantWorker {
    /// Resumes the ticks, after a change that may have made a group due.
    pub(super) fn wake(&mut self) {
        self.wake_time = WakeTime::NextTick;
    }

    fn publish_counts(&mut self) {
        self.input_series.set(self.store.table.input_count());
        self.output_series.set(self.store.table.output_count());
    }

    fn release_revisions(&mut self, component: &Component, step: &Step) {
        let now = self.ingested_until(step);
        let store = &mut self.store;
        let next = store
            .revisions
            .release(&store.table, &component.timing, now);
        self.release_at = next.map(|time| Instant::now() + time_between(now, time));
    }

    fn ingested_until(&self, step: &Step) -> i64 {
        if step.is_caught_up() {
            clock::milliseconds()
        } else {
            self.replay_time.min(clock::milliseconds())
        }
    }

    /// Reading continues for a while if outputs are refused. Otherwise entries for other owners would
    /// be late, and so would this node's own after it has withdrawn.
    fn can_ingest(&mut self) -> bool {
        // The factor leaves memory for new series.
        let has_memory = self.blocked_charge.resize(2 * self.blocked_bytes);
        self.blocked_charge.set(self.blocked_bytes);
        has_memory && self.blocked_bytes < BLOCKED_BYTES_MAX
    }

    fn route(
        &mut self,
        aggregator: &Aggregator,
        sequence: u64,
        entries: &[u8],
        revision: &Arc<Revision>,
        step: &mut Step,
    ) {
        let placement = self.placement.clone().unwrap_or_default();
        let Some((me, ring)) = placement.shared_ring() else {
            return self.aggregate(aggregator, sequence, entries, revision, step);
        };

        let owner_of = |group| ring.owner_index(ring_key(group)).unwrap_or_default();
        for (owner, entries) in partition(entries, &owner_of) {
            let member = &ring.members()[owner];
            if member == me {
                self.aggregate(aggregator, sequence, &entries.body, revision, step);
            } else {
                let shard = Shard {
                    sequence,
                    ring: placement.fingerprint(),
                    items: entries.items,
                    body: entries.body.into(),
                    queued_at: Instant::now(),
                    revision: Some(revision.clone()),
                };
                step.outbox().push(member, shard);
            }
        }
    }

    fn aggregate(
        &mut self,
        aggregator: &Aggregator,
        sequence: u64,
        entries: &[u8],
        revision: &Arc<Revision>,
        step: &Step,
    ) {
        let Aggregator {
            component,
            continuity,
            ..
        } = aggregator;
        let store = &mut self.store;
        let record = self.unacked.entry(sequence).or_default();
        // Input that was queued during a pause is a backlog, and the other nodes have one too.
        let time = record
            .accepted_at
            .max(store.receiving_since)
            .min(clock::milliseconds());
        let owner_since = store.table.record_takeover(aggregator.sole_owner_since());
        let tracked_since = |rule| continuity.rule_since(rule).unwrap_or(time).max(owner_since);

        let arrival = Arrival {
            time,
            sequence,
            revision: store
                .revisions
                .hold(GroupRevision::Loaded(revision.clone())),
            current_revision: component.revisions.current().id().to_bytes(),
            tracked_since: &tracked_since,
        };
        let counts = store.table.ingest(entries, &arrival, &component.timing);
        component
            .metrics
            .late_samples
            .inc_by(counts.late_counters + counts.late_gauges);
        record.counts += counts;
        if step.refusal().is_some() {
            self.blocked_bytes += entries.len() / ENTRY_SIZE_RATIO;
        }
    }

    fn plan_tick(&mut self, aggregator: &Aggregator, step: &Step) {
        let component = &aggregator.component;
        let services = component.ctx.services();
        let is_draining = services.shutdown().is_draining();
        self.next_tick = Instant::now() + if is_draining { FAST_TICK } else { TICK };

        let placement = self.placement.clone().unwrap_or_default();
        let saves_all = is_draining || self.holds_too_much_input(component);
        self.plan = FlushPlan {
            now: self.ingested_until(step),
            to_emit: self.batch_owned(aggregator, &placement),
            to_save: if saves_all {
                self.batch_all()
            } else {
                VecDeque::new()
            },
        };
    }

    /// A retired component gets no more input, so it closes its windows at once.
    fn plan_stop(&mut self, aggregator: &Aggregator, step: &mut Step) {
        self.store.refresh(aggregator, step);
        self.plan = FlushPlan {
            to_save: self.batch_all(),
            ..FlushPlan::default()
        };
        if aggregator.component.is_retired()
            && step.is_caught_up()
            && let Some((placement, lease)) = aggregator.placement()
        {
            step.hold(lease);
            let timing = &aggregator.component.timing;
            self.plan.now = clock::milliseconds() + timing.interval + timing.delay + 1;
            self.plan.to_emit = self.batch_owned(aggregator, &placement);
        }
    }

    /// Prepares this node's groups to emit.
    fn batch_owned(
        &mut self,
        aggregator: &Aggregator,
        placement: &Placement,
    ) -> VecDeque<GroupBatch> {
        let component = &aggregator.component;
        aggregator.record_aggregation(placement);
        let mut changes = component.state.census.changes();
        if component.is_retired() {
            Arc::make_mut(&mut changes).is_component_removed = true;
        }
        let table = &mut self.store.table;
        table.observe_rules(changes);

        let cluster = component.ctx.services().cluster();
        let mut batches = VecDeque::new();
        for (revision, keys) in table.keys_by_revision() {
            for (owned_since, keys) in placement.batch_owned(cluster, keys) {
                batches.push_back(GroupBatch {
                    owned_since,
                    revision,
                    keys,
                });
            }
        }
        if batches.is_empty() {
            // Otherwise a flush does this.
            table.update_charge();
        }
        batches
    }

    fn batch_all(&self) -> VecDeque<GroupBatch> {
        let batch = |(revision, keys)| GroupBatch {
            owned_since: 0,
            revision,
            keys,
        };
        let by_revision = self.store.table.keys_by_revision();
        by_revision.into_iter().map(batch).collect()
    }

    /// Queues the next commit of the plan. Returns false if all are durable.
    fn flush_part(&mut self, component: &Component, step: &mut Step) -> bool {
        let (store, plan) = (&mut self.store, &mut self.plan);
        let is_finished = |batch: &mut GroupBatch| batch.keys.is_empty();
        if let Some(batch) = plan.to_emit.front_mut() {
            store.emit(component, batch, plan.now, step);
            plan.to_emit.pop_front_if(is_finished);
        } else if let Some(batch) = plan.to_save.front_mut() {
            let flush = store
                .table
                .checkpoint(&mut batch.keys, clock::milliseconds());
            store.save(flush, Some(batch.revision), step);
            plan.to_save.pop_front_if(is_finished);
        } else {
            return false;
        }
        true
    }

    fn plan_wake(&self, component: &Component) -> WakeTime {
        let table = &self.store.table;
        let due = table.next_due(&component.timing);
        // Open windows depend on the state of the cluster, which only ticks observe.
        if due.is_some() && component.transfer.is_some() {
            return WakeTime::NextTick;
        }
        due.or_else(|| table.expires_at(&component.current_timing()))
            .map_or(WakeTime::Never, |time| {
                WakeTime::At(Instant::now() + time_between(clock::milliseconds(), time))
            })
    }

    fn holds_too_much_input(&self, component: &Component) -> bool {
        let bytes: u64 = self.unacked.values().map(|record| record.bytes).sum();
        let backlog = &component.queues.backlog;
        bytes > backlog.unacked_bytes_max().min(UNACKED_BYTES_MAX)
    }

    fn acknowledge(&mut self, step: &mut Step) {
        let saved_below = self.store.release_saved();
        let is_finished =
            |sequence: &u64, _: &mut UnackedRecord| !step.outbox().is_sending(*sequence);
        let finished = Vec::from_iter(self.unacked.extract_if(..saved_below, is_finished));
        for (sequence, record) in finished {
            let outcomes = [
                (AGGREGATED, record.counts.aggregated),
                ("handed_off", step.outbox().take_forwarded(sequence)),
                ("invalid_sample", record.counts.invalid),
                ("late_sample", record.counts.late_gauges),
                ("aggregation_limit", record.counts.over_limit),
            ];
            step.ack(wal::Position::from_sequence(sequence), 0, &outcomes);
        }
    }
}

fn time_between(now: i64, later: i64) -> Duration {
    Duration::from_millis((later - now).max(0).unsigned_abs())
}
