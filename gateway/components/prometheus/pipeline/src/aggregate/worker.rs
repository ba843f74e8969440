//! Reads one tenant's queue, aggregates the entries that this node owns and forwards the others.
//!
//! A record is acknowledged when all of its entries are in saved groups or in their owners' WALs.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use aggregate::{Arrival, SampleCounts, partition};
use engine::{
    batch::{QueueKey, Refusal, RequestMetadata},
    delivery::body_of,
    graph::ComponentError,
    ledger::AGGREGATED,
    stateful::{Outbox, Shard},
};
use protos::StateCharge;
use support::clock;
use tokio::{
    sync::Notify,
    task::yield_now,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Aggregator, TICK,
    metrics::GaugeShare,
    placement::{Placement, ring_key},
    store::GroupStore,
};

/// The tick during a shutdown, and while waiting for the cluster.
const FAST_TICK: Duration = Duration::from_millis(100);

/// The most compressed bytes to ingest without yielding.
const STEP_BYTES: usize = 256 << 10;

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
    forwarded: u64,
    shards_in_outbox: usize,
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

pub(super) struct TenantWorker {
    aggregator: Arc<Aggregator>,
    key: QueueKey,
    reader: wal::Reader,
    /// A record that has been read and not ingested.
    next_entry: Option<wal::Entry>,
    unacked: BTreeMap<u64, UnackedRecord>,
    outbox: Outbox,
    /// When the last ingested record was accepted.
    replay_time: i64,
    /// The fingerprint of the last step's ring.
    ring: Option<u64>,
    next_tick: Instant,
    wake_time: WakeTime,
    /// Whether the worker has skipped ticks, and has ingested nothing since.
    has_slept: bool,
    store_changed: Arc<Notify>,
    /// Whether the last commit was refused.
    is_blocked: bool,
    /// The estimated memory of the samples that have been ingested since then.
    blocked_bytes: usize,
    blocked_charge: StateCharge,
    input_series: GaugeShare,
    output_series: GaugeShare,
}

impl TenantWorker {
    /// Runs until the component stops, or until the queue is `idle` and all groups have expired.
    pub(super) async fn run(
        aggregator: Arc<Aggregator>,
        key: QueueKey,
        queue: wal::Queue,
        idle: CancellationToken,
    ) -> Result<(), ComponentError> {
        let component = &aggregator.component;
        let store_changed = aggregator.lock_store(&key.tenant).await?.changed.clone();
        let mut worker = Self {
            aggregator: aggregator.clone(),
            reader: queue.reader()?,
            next_entry: None,
            unacked: BTreeMap::new(),
            outbox: Outbox::new(&component.ctx, &key),
            replay_time: 0,
            ring: None,
            next_tick: Instant::now(),
            wake_time: WakeTime::NextTick,
            has_slept: false,
            store_changed,
            is_blocked: false,
            blocked_bytes: 0,
            blocked_charge: component.ctx.state_charge(&key.tenant),
            input_series: GaugeShare::new(&component.metrics.input_series),
            output_series: GaugeShare::new(&component.metrics.output_series),
            key,
        };

        while !aggregator.stop.is_cancelled() {
            worker.step().await?;
            if idle.is_cancelled()
                && worker.unacked.is_empty()
                && aggregator.stores.close_if_empty(&worker.key.tenant)
            {
                return Ok(());
            }
            worker.wait(&idle).await?;
        }

        let mut store = aggregator.lock_store(&worker.key.tenant).await?;
        worker.record_commit(store.checkpoint(component).await);
        worker.acknowledge(&mut store).await
    }

    async fn wait(&mut self, idle: &CancellationToken) -> Result<(), ComponentError> {
        yield_now().await;
        let shutdown = self.aggregator.component.ctx.services().shutdown();
        let deadline = match std::mem::take(&mut self.wake_time) {
            WakeTime::NextTick => Some(self.next_tick),
            WakeTime::At(time) => Some(time.max(self.next_tick)),
            WakeTime::Never => None,
        };
        let is_sleeping = deadline != Some(self.next_tick);
        self.has_slept |= is_sleeping;

        tokio::select! {
            biased;
            () = self.aggregator.stop.cancelled() => {}
            shards = self.outbox.next_delivered() => {
                for shard in shards? {
                    let record = self.unacked.entry(shard.sequence).or_default();
                    record.shards_in_outbox -= 1;
                    record.forwarded += shard.items;
                }
            }
            entry = self.reader.next(), if self.next_entry.is_none() => self.next_entry = Some(entry?),
            () = sleep_until(deadline.unwrap_or(self.next_tick)), if deadline.is_some() => {}
            () = self.store_changed.notified(), if is_sleeping => {}
            () = shutdown.draining(), if is_sleeping && !self.unacked.is_empty() => {}
            () = idle.cancelled(), if deadline.is_none() => {}
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), ComponentError> {
        let mut store = self.aggregator.lock_store(&self.key.tenant).await?;
        let Some(placement) = self.aggregator.placement() else {
            store.receiving_since = clock::milliseconds();
            self.next_tick = Instant::now() + FAST_TICK;
            return Ok(());
        };

        let ring = placement.fingerprint();
        if self
            .ring
            .replace(ring)
            .is_some_and(|previous| previous != ring)
        {
            store.receiving_since = clock::milliseconds();
        }
        // It may have missed a pause of the cluster, so it starts as a new worker does.
        if self.next_entry.is_some()
            && std::mem::take(&mut self.has_slept)
            && self.aggregator.component.transfer.is_some()
        {
            store.receiving_since = clock::milliseconds();
        }
        for shard in self.outbox.take_outdated(ring) {
            self.unacked
                .entry(shard.sequence)
                .or_default()
                .shards_in_outbox -= 1;
            self.route(shard.sequence, &shard.body, &mut store, &placement);
        }

        self.read_ready(&mut store, &placement).await?;
        self.outbox.send(|_| RequestMetadata::default());
        if Instant::now() >= self.next_tick {
            self.tick(&mut store, &placement).await?;
        }
        Ok(())
    }

    async fn read_ready(
        &mut self,
        store: &mut GroupStore,
        placement: &Placement,
    ) -> Result<(), ComponentError> {
        let mut superseded = Vec::new();
        let mut bytes = 0;
        while (store.table.is_empty() || self.can_ingest())
            && self.outbox.has_capacity()
            && let Some(entry) = self.next_entry.take()
        {
            bytes += entry.record.payload.len();
            if bytes < STEP_BYTES {
                self.next_entry = self.reader.try_next()?;
            }

            let accepted_at = entry
                .record
                .accepted_at
                .duration_since(UNIX_EPOCH)?
                .as_millis() as i64;
            // A record that was never read is in no total, so it is still safe to count.
            if entry.replayed && accepted_at < store.superseded_at {
                superseded.push(entry);
                continue;
            }

            // The record may be from before the clock was set back.
            let accepted_at = accepted_at
                .max(store.superseded_at)
                .min(clock::milliseconds());
            let (_, entries) = body_of(&self.key, &entry.record)?;
            let sequence = entry.position.sequence();
            self.replay_time = accepted_at;
            self.unacked.insert(
                sequence,
                UnackedRecord {
                    accepted_at,
                    bytes: entry.record.payload.len() as u64,
                    ..UnackedRecord::default()
                },
            );
            self.route(sequence, &entries, store, placement);
        }

        if !superseded.is_empty() {
            let backlog = &self.aggregator.component.queues.backlog;
            let message = "this node was down for longer than the delay; these samples may be counted already";
            backlog
                .dead_letter(&self.key, &superseded, "superseded", message)
                .await?;
        }
        Ok(())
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
        sequence: u64,
        entries: &[u8],
        store: &mut GroupStore,
        placement: &Placement,
    ) {
        let Some((me, ring)) = placement.shared_ring() else {
            return self.ingest(sequence, entries, store);
        };

        let owner_of = |group| ring.owner_index(ring_key(group)).unwrap_or_default();
        for (owner, entries) in partition(entries, &owner_of) {
            let member = &ring.members()[owner];
            if member == me {
                self.ingest(sequence, &entries.body, store);
            } else {
                self.unacked.entry(sequence).or_default().shards_in_outbox += 1;
                self.outbox.push(
                    member,
                    Shard {
                        sequence,
                        ring: placement.fingerprint(),
                        items: entries.items,
                        body: entries.body.into(),
                        queued_at: Instant::now(),
                    },
                );
            }
        }
    }

    fn ingest(&mut self, sequence: u64, entries: &[u8], store: &mut GroupStore) {
        let Aggregator {
            component,
            continuity,
            ..
        } = &*self.aggregator;
        let record = self.unacked.entry(sequence).or_default();
        // Input that was queued during a pause is a backlog, and the other nodes have one too.
        let time = record
            .accepted_at
            .max(store.receiving_since)
            .min(clock::milliseconds());
        let owner_since = store
            .table
            .record_takeover(self.aggregator.sole_owner_since());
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
        if self.is_blocked {
            self.blocked_bytes += entries.len() / ENTRY_SIZE_RATIO;
        }
    }

    async fn tick(
        &mut self,
        store: &mut GroupStore,
        placement: &Placement,
    ) -> Result<(), ComponentError> {
        let component = self.aggregator.component.clone();
        let is_draining = component.ctx.services().shutdown().is_draining();
        let has_unread = self.reader.queue().pending_records() > self.unacked.len() as u64;
        let now = if has_unread {
            self.replay_time.min(clock::milliseconds())
        } else {
            clock::milliseconds()
        };

        self.aggregator.record_aggregation(placement);
        let mut result = Ok(());
        for (owned_since, keys) in
            placement.batch_owned(component.ctx.services().cluster(), store.table.keys())
        {
            if result.is_ok() {
                result = store.emit(&component, keys, owned_since, now).await;
            }
        }
        if result.is_ok() && (is_draining || self.holds_too_much_input()) {
            result = store.checkpoint(&component).await;
        }
        self.record_commit(result);

        self.input_series.set(store.table.input_count());
        self.output_series.set(store.table.output_count());
        self.next_tick = Instant::now() + if is_draining { FAST_TICK } else { TICK };
        self.acknowledge(store).await?;

        let is_forwarding = self
            .unacked
            .values()
            .any(|record| record.shards_in_outbox > 0);
        if !(has_unread || is_forwarding || self.is_blocked) {
            self.wake_time = self.plan_wake(store);
        }
        Ok(())
    }

    fn plan_wake(&self, store: &GroupStore) -> WakeTime {
        let component = &self.aggregator.component;
        let due = store.table.next_due(&component.timing);
        // Open windows depend on the state of the cluster, which only ticks observe.
        if due.is_some() && component.transfer.is_some() {
            return WakeTime::NextTick;
        }
        due.or_else(|| store.table.expires_at(&component.current_timing()))
            .map_or(WakeTime::Never, |time| {
                let wait = (time - clock::milliseconds()).max(0).unsigned_abs();
                WakeTime::At(Instant::now() + Duration::from_millis(wait))
            })
    }

    fn holds_too_much_input(&self) -> bool {
        let bytes: u64 = self.unacked.values().map(|record| record.bytes).sum();
        let backlog = &self.aggregator.component.queues.backlog;
        bytes > backlog.unacked_bytes_max().min(UNACKED_BYTES_MAX)
    }

    fn record_commit(&mut self, result: Result<(), Refusal>) {
        let was_blocked = std::mem::replace(&mut self.is_blocked, result.is_err());
        let Err(refusal) = result else {
            self.blocked_bytes = 0;
            return;
        };

        let component = &self.aggregator.component;
        if component.transfer.is_some() {
            component.queues.withdraw_if_full(&refusal);
        }
        if !was_blocked
            && component
                .ctx
                .services()
                .outage_log()
                .admits("retry", self.reader.queue().name())
        {
            let component = component.ctx.id();
            tracing::warn!(%component, tenant = %self.key.tenant, "failed to store aggregated samples; will retry: {refusal}");
        }
    }

    async fn acknowledge(&mut self, store: &mut GroupStore) -> Result<(), ComponentError> {
        let saved_below = store.release_saved().await?;
        for (sequence, record) in self
            .unacked
            .extract_if(..saved_below, |_, record| record.shards_in_outbox == 0)
        {
            let mut outcomes = vec![
                (AGGREGATED, record.counts.aggregated),
                ("handed_off", record.forwarded),
                ("invalid_sample", record.counts.invalid),
                ("late_sample", record.counts.late_gauges),
                ("aggregation_limit", record.counts.over_limit),
            ];
            outcomes.retain(|(_, items)| *items > 0);

            let position = wal::Position::from_sequence(sequence);
            self.reader
                .queue()
                .ack(position, wal::Outcome::Mixed { dropped: &outcomes });
        }
        Ok(())
    }
}
