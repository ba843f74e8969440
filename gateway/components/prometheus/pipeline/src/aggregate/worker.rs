//! Reads one tenant's queue, aggregates the entries that this node owns and forwards the others.
//!
//! A record is acknowledged when all of its entries are in saved groups or in their owners' WALs.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, UNIX_EPOCH},
};

use aggregate::{Arrival, GroupKey, SampleCounts, partition};
use engine::{
    batch::QueueKey,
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
    to_save: Option<Vec<GroupKey>>,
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
        worker.has_slept |= self.next_deadline(worker) != Some(worker.next_tick);
        worker.wake_time = WakeTime::NextTick;
        worker.store.refresh(self, step);
        let Some((placement, lease)) = self.placement() else {
            worker.store.receiving_since = clock::milliseconds();
            worker.next_tick = Instant::now() + FAST_TICK;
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

        let ring = placement.fingerprint();
        let previous = worker.placement.replace(placement);
        if previous.is_some_and(|previous| previous.fingerprint() != ring) {
            worker.store.receiving_since = clock::milliseconds();
        }
        for shard in step.outbox().take_outdated(ring) {
            worker.route(self, shard.sequence, &shard.body, step);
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
        worker.route(self, sequence, &record.body, step);
        Ok(())
    }

    fn next_deadline(&self, worker: &TenantWorker) -> Option<Instant> {
        match worker.wake_time {
            WakeTime::NextTick => Some(worker.next_tick),
            WakeTime::At(time) => Some(time.max(worker.next_tick)),
            WakeTime::Never => None,
        }
    }

    fn flush(
        &self,
        worker: &mut TenantWorker,
        cause: FlushCause,
        step: &mut Step,
    ) -> Result<Flushed, ComponentError> {
        worker.store.journal.index_committed()?;
        match cause {
            FlushCause::Deadline | FlushCause::Drain => worker.plan_tick(self, step),
            FlushCause::Stop => worker.plan_stop(self, step),
            FlushCause::Continued => {}
        }
        if worker.flush_part(&self.component, step) {
            return Ok(Flushed::Part);
        }

        let table = &worker.store.table;
        worker.input_series.set(table.input_count());
        worker.output_series.set(table.output_count());
        worker.acknowledge(step);
        if step.outbox().is_empty() && step.is_caught_up() {
            worker.wake_time = worker.plan_wake(&self.component);
        }
        Ok(Flushed::All)
    }

    fn may_close(&self, worker: &TenantWorker) -> bool {
        worker.store.table.is_empty()
    }
}

impl TenantWorker {
    /// Reading continues for a while if outputs are refused. Otherwise entries for other owners would
    /// be late, and so would this node's own after it has withdrawn.
    fn can_ingest(&mut self) -> bool {
        // The factor leaves memory for new series.
        let has_memory = self.blocked_charge.resize(2 * self.blocked_bytes);
        self.blocked_charge.set(self.blocked_bytes);
        has_memory && self.blocked_bytes < BLOCKED_BYTES_MAX
    }

    fn route(&mut self, aggregator: &Aggregator, sequence: u64, entries: &[u8], step: &mut Step) {
        let placement = self.placement.clone().unwrap_or_default();
        let Some((me, ring)) = placement.shared_ring() else {
            return self.aggregate(aggregator, sequence, entries, step);
        };

        let owner_of = |group| ring.owner_index(ring_key(group)).unwrap_or_default();
        for (owner, entries) in partition(entries, &owner_of) {
            let member = &ring.members()[owner];
            if member == me {
                self.aggregate(aggregator, sequence, &entries.body, step);
            } else {
                let shard = Shard {
                    sequence,
                    ring: placement.fingerprint(),
                    items: entries.items,
                    body: entries.body.into(),
                    queued_at: Instant::now(),
                    revision: None,
                };
                step.outbox().push(member, shard);
            }
        }
    }

    fn aggregate(&mut self, aggregator: &Aggregator, sequence: u64, entries: &[u8], step: &Step) {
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
        aggregator.record_aggregation(&placement);
        let table = &self.store.table;
        let owned = placement.batch_owned(services.cluster(), table.keys());
        let batch = |(owned_since, keys)| GroupBatch { owned_since, keys };
        self.plan = FlushPlan {
            now: if step.is_caught_up() {
                clock::milliseconds()
            } else {
                self.replay_time.min(clock::milliseconds())
            },
            to_emit: owned.into_iter().map(batch).collect(),
            to_save: (is_draining || self.holds_too_much_input(component)).then(|| table.keys()),
        };
    }

    fn plan_stop(&mut self, aggregator: &Aggregator, step: &mut Step) {
        self.store.refresh(aggregator, step);
        self.plan = FlushPlan {
            to_save: Some(self.store.table.keys()),
            ..FlushPlan::default()
        };
    }

    /// Queues the next commit of the plan. Returns false if all are durable.
    fn flush_part(&mut self, component: &Component, step: &mut Step) -> bool {
        let (store, plan) = (&mut self.store, &mut self.plan);
        if let Some(batch) = plan.to_emit.front_mut() {
            store.emit(component, batch, plan.now, step);
            plan.to_emit.pop_front_if(|batch| batch.keys.is_empty());
        } else if let Some(keys) = &mut plan.to_save {
            let flush = store.table.checkpoint(keys, clock::milliseconds());
            store.save(flush, step);
            plan.to_save.take_if(|keys| keys.is_empty());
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
                let wait = (time - clock::milliseconds()).max(0).unsigned_abs();
                WakeTime::At(Instant::now() + Duration::from_millis(wait))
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
