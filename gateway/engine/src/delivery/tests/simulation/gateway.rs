//! A gateway under test: a source, an optional stateful stage and several senders on a real WAL.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    backend::{BackendProtocol, ModelBackend, SimulatedItem},
    clock,
    fan_out::{FanOut, MISS_REASONS, RecordingFanOut, SharedHistory, batch},
    plain_sender::PlainSender,
    stage::{Holding, Stage},
};
use crate::{
    batch::{Consumer, MemoryBudget, QueueKey, QueueKind, Tenant},
    delivery::{DeadLetter, DeadLetterSelection, DeadLetters, DeliverySettings, QueueSender},
    graph::{ComponentContext, StateList},
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
};

/// The queue that stands for other data in the WAL.
const BALLAST: &str = "ballast";

/// Everything in front of the destinations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipeline {
    pub(super) protocol: BackendProtocol,
    /// Whether the source cannot wait, like a scrape.
    pub(super) is_scraped: bool,
    pub(super) stage: Option<Holding>,
    pub(super) wal_budget: Option<u64>,
}

pub(super) struct SimulatedGateway {
    pub(super) pipeline: Pipeline,
    pub(super) destinations: Vec<(Arc<ModelBackend>, DeliverySettings)>,
    /// The IDs of the items that were acknowledged to their client.
    pub(super) acknowledged: BTreeSet<u32>,
    /// The oracle of each destination, which receives the same records.
    pub(super) plain_senders: Vec<Arc<PlainSender>>,
    pub(super) history: SharedHistory,
    pub(super) services: Services,
    /// The states of each destination.
    pub(super) states: Vec<StateList>,
    options: wal::Options,
    running: Option<Running>,
    /// The timestamp of the latest batch, in milliseconds.
    pub(super) time: i64,
    _directory: tempfile::TempDir,
}

/// The components of one configuration.
struct Running {
    intake: Intake,
    /// The stage, or else the destinations.
    input: Arc<dyn Consumer>,
    /// The tasks of the stage and those of the senders, in the order in which they are stopped.
    tasks: [Tasks; 2],
}

#[derive(Default)]
struct Tasks {
    set: JoinSet<Result<(), crate::graph::ComponentError>>,
    stop: CancellationToken,
}

/// The totals of one destination's queues.
#[derive(Debug, Default)]
pub(super) struct QueueTotals {
    pub(super) accepted: u64,
    pub(super) delivered: u64,
    pub(super) queued: u64,
    pub(super) dropped: HashMap<String, u64>,
}

impl Pipeline {
    /// A receiver that feeds the destinations directly.
    pub(super) fn direct(protocol: BackendProtocol) -> Self {
        Self {
            protocol,
            is_scraped: false,
            stage: None,
            wal_budget: None,
        }
    }
}

impl QueueTotals {
    /// The dropped items whose reason contains this text.
    pub(super) fn dropped_for(&self, reason: &str) -> u64 {
        let matching = self
            .dropped
            .iter()
            .filter(|(name, _)| name.contains(reason));
        matching.map(|(_, items)| items).sum()
    }
}

pub(super) fn storage_directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

pub(super) fn wal_options(path: &std::path::Path) -> wal::Options {
    wal::Options {
        disk_reserve_bytes: 0,
        memtable_bytes: 1 << 20,
        linger: Duration::ZERO,
        ..wal::Options::new(path)
    }
}

pub(super) fn open(options: &wal::Options) -> Services {
    let wal = wal::Wal::open(options.clone()).unwrap();
    assert!(wal.recovery().damage.is_empty(), "{:?}", wal.recovery());
    clock::wait_for(&wal);
    let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::unstarted());
    services.open(wal);
    services
}

pub(super) fn name(destination: usize) -> String {
    format!("otelcol.exporter.d{destination}")
}

pub(super) async fn list_dead_letters(services: &Services, destination: usize) -> Vec<DeadLetter> {
    let selection = DeadLetterSelection {
        component: Some(name(destination)),
        ..DeadLetterSelection::default()
    };
    let listed = DeadLetters::new(services.wal().clone())
        .list(&selection)
        .await;
    let letters = listed.unwrap().into_iter().flat_map(|entry| entry.letters);
    letters.collect()
}

pub(super) async fn dead_letters(
    services: &Services,
    protocol: BackendProtocol,
    destination: usize,
) -> BTreeSet<u32> {
    let letters = list_dead_letters(services, destination).await.into_iter();
    letters
        .flat_map(|letter| protocol.decode(&letter.plain().unwrap()))
        .collect()
}

impl SimulatedGateway {
    pub(super) fn start(
        pipeline: Pipeline,
        destinations: Vec<(Arc<ModelBackend>, DeliverySettings)>,
    ) -> Self {
        let directory = storage_directory();
        let options = wal::Options {
            budget_bytes: pipeline.wal_budget,
            ..wal_options(directory.path())
        };
        let plain_senders = destinations
            .iter()
            .map(|(backend, settings)| Arc::new(PlainSender::new(backend, settings.retry.clone())));
        let mut gateway = Self {
            pipeline,
            plain_senders: plain_senders.collect(),
            destinations,
            acknowledged: BTreeSet::new(),
            history: SharedHistory::default(),
            services: open(&options),
            states: Vec::new(),
            options,
            running: None,
            time: 0,
            _directory: directory,
        };
        gateway.start_components();
        gateway
    }

    pub(super) fn start_components(&mut self) {
        let ctx = |id: &str| ComponentContext::alone(id, self.services.clone());
        let protocol = self.pipeline.protocol;
        let mut tasks = <[Tasks; 2]>::default();
        let mut senders = Vec::new();
        self.states.clear();

        for (index, (backend, settings)) in self.destinations.iter().enumerate() {
            backend.state().ingester.named.clear();
            let ctx = ctx(&name(index));
            self.states.push(ctx.states().clone());
            let family = protocol.family();
            let name = ctx.id().clone();
            let sender =
                QueueSender::for_family(family, name, ctx, settings.clone(), backend.clone());
            let sender = Arc::new(sender);
            let stop = tasks[1].stop.clone();
            senders.push(sender.clone());
            tasks[1]
                .set
                .spawn(async move { Ok(sender.run(stop).await?) });
        }

        let fan_out = Arc::new(FanOut {
            protocol,
            senders,
            plain_senders: self.plain_senders.clone(),
            is_merged: self.pipeline.stage.is_some(),
            services: self.services.clone(),
            history: self.history.clone(),
        });
        let fan_out = RecordingFanOut(fan_out);
        let input: Arc<dyn Consumer> = match self.pipeline.stage {
            Some(holding) => {
                let stage = Arc::new(Stage::runtime(&ctx("processor.p"), holding, fan_out));
                let (backlog, stop) = (stage.backlog().clone(), tasks[0].stop.clone());
                tasks[0].set.spawn(async move { stage.run(stop).await });
                backlog
            }
            None => Arc::new(fan_out),
        };

        let mut intake = Intake::new(&ctx("receiver.r"));
        if self.pipeline.is_scraped {
            intake = intake.without_backpressure();
        }
        self.running = Some(Running {
            intake,
            input,
            tasks,
        });
    }

    /// Stops the components in dependency order, as a reload or a shutdown does.
    pub(super) async fn stop_components(&mut self) {
        for mut tasks in self.running.take().unwrap().tasks {
            tasks.stop.cancel();
            while let Some(ended) = tasks.set.join_next().await {
                ended.unwrap().unwrap();
            }
        }
    }

    /// Abandons all work in progress, and the progress that the WAL has not written yet.
    pub(super) async fn kill(&mut self) {
        self.running = None;
        // Aborted tasks end when the runtime next polls them.
        sleep(Duration::from_millis(1)).await;
        self.services.wal().clone().abort();
    }

    /// Starts a new process, after the old one was stopped or killed. A full disk stays full until
    /// the next restart.
    pub(super) fn restart(&mut self, is_disk_full: bool) {
        self.services.wal().clone().close();
        self.options.disk_reserve_bytes = if is_disk_full { u64::MAX } else { 0 };
        self.services = open(&self.options);
        self.start_components();
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.options.disk_reserve_bytes > 0
    }

    /// Uses up the rest of the WAL's budget.
    pub(super) async fn fill_wal(&self) {
        let wal = self.services.wal();
        let (Some(budget), false) = (self.pipeline.wal_budget, self.is_disk_full()) else {
            return;
        };
        // The remainder is for the record's header.
        let bytes = budget.saturating_sub(wal.room().0 + 72);
        let append = wal::Append {
            queues: (&wal.queue(BALLAST, wal::QueueLimits::default()).unwrap()).into(),
            record: wal::Record {
                payload: vec![0; bytes as usize].into(),
                attributes: bytes::Bytes::new(),
                items: 1,
                accepted_at: SystemTime::now(),
            },
        };
        let result = wal.commit(vec![append]).await;
        assert!(
            matches!(
                result,
                Ok(()) | Err(wal::CommitError::LogFull | wal::CommitError::CompactionBehind)
            ),
            "{result:?}"
        );
    }

    /// Undoes [`SimulatedGateway::fill_wal`].
    pub(super) fn free_wal(&self) {
        let wal = self.services.wal();
        if wal.find_queue(BALLAST).is_some() && !self.is_disk_full() {
            wal.remove_queue(BALLAST).unwrap();
        }
    }

    pub(super) async fn stop(self) {
        for sender in &self.plain_senders {
            sender.stop();
        }
        self.stop_corten().await;
    }

    /// Stops the gateway, and leaves the plain senders running.
    pub(super) async fn stop_corten(mut self) {
        self.stop_components().await;
        self.services.wal().clone().abort();
    }

    /// Submits one item for each of these series, all with the next timestamp. Returns the IDs if
    /// the batch was acknowledged.
    pub(super) async fn submit(
        &mut self,
        tenant: usize,
        series: impl IntoIterator<Item = u32>,
        mut is_poison: impl FnMut(u32) -> bool,
    ) -> Option<Vec<u32>> {
        self.time += 1000;
        let first = self.destinations[0].0.state().items.len() as u32;
        let item = |(id, series)| SimulatedItem {
            id,
            tenant,
            series,
            time: self.time,
            is_poison: is_poison(series),
        };
        let items: Vec<SimulatedItem> = (first..).zip(series).map(item).collect();
        for backend in (0..self.destinations.len()).flat_map(|index| self.backends(index)) {
            backend.add_items(&items);
        }

        let protocol = self.pipeline.protocol;
        let tenant = Tenant::new(&format!("t{tenant}")).unwrap();
        let batch = batch(
            protocol,
            tenant,
            items.len() as u64,
            protocol.encode(&items),
        );

        let running = self.running.as_ref().unwrap();
        if let Err(refusal) = running.intake.submit(&*running.input, batch).await {
            assert!(
                refusal.is_retryable(),
                "a shortage is a permanent error: {refusal}"
            );
            return None;
        }

        let ids: Vec<u32> = items.iter().map(|item| item.id).collect();
        self.acknowledged.extend(&ids);
        Some(ids)
    }

    /// A destination's backend, and the copy that its plain sender uses.
    fn backends(&self, destination: usize) -> [&ModelBackend; 2] {
        [
            &self.destinations[destination].0,
            &self.plain_senders[destination].backend,
        ]
    }

    /// Makes all backends behave as if they had stored a sample of this tenant at this time.
    pub(super) fn set_head(&self, tenant: usize, time: i64) {
        for backend in (0..self.destinations.len()).flat_map(|index| self.backends(index)) {
            backend.state().heads.insert(tenant, time);
        }
    }

    /// Records that these items follow newer ones of their series, so that no sender can store them.
    pub(super) fn expect_rejection(&self, ids: &[u32]) {
        for (backend, _) in &self.destinations {
            backend.state().rejected_by_timing.extend(ids);
        }
    }

    /// Makes a destination's backend reject everything submitted so far for a tenant's series, as if
    /// another node had sent newer samples.
    pub(super) fn overtake(&self, destination: usize, tenant: usize, series: u32) {
        for backend in self.backends(destination) {
            let newer = (0..series).map(|series| ((tenant, series), self.time + 1));
            let state = &mut *backend.state();
            state.newest.extend(newer);

            let overtaken = state.items.iter().filter(|item| {
                item.tenant == tenant
                    && item.series < series
                    && !state.stored.contains_key(&item.id)
            });
            state
                .rejected_by_timing
                .extend(overtaken.map(|item| item.id));
        }
    }

    pub(super) fn totals(&self, destination: usize) -> QueueTotals {
        let mut totals = QueueTotals::default();
        for queue in self.services.wal().queues() {
            assert!(queue.balances(), "{queue:?}");
        }

        let accounts = self.services.ledger().accounts().into_iter();
        for account in accounts.filter(|account| account.component == name(destination)) {
            totals.accepted += account.accepted;
            totals.delivered += account.delivered;
            totals.queued += account.backlog.map_or(0, |backlog| backlog.items);
            for (reason, items) in account.dead_lettered {
                *totals
                    .dropped
                    .entry(format!("dead_lettered:{reason}"))
                    .or_default() += items;
            }
            for (reason, items) in account.dropped {
                if MISS_REASONS.contains(&&*reason) {
                    totals.accepted -= items;
                } else {
                    *totals.dropped.entry(reason).or_default() += items;
                }
            }
        }
        totals
    }

    /// The dead-lettered items of a destination that have yielded their space to live data.
    pub(super) fn evicted_dead_letters(&self, destination: usize) -> u64 {
        let queues = self.services.wal().iter_queues();
        let letters = queues.filter(|queue| {
            QueueKind::parse(&queue.name).dead_letter_destination() == Some(&name(destination))
        });
        letters.flat_map(|queue| queue.dropped.into_values()).sum()
    }

    /// Whether a destination has ever parked data.
    pub(super) fn has_parked(&self, destination: usize) -> bool {
        let mut queues = self.services.wal().iter_queues();
        queues.any(|queue| {
            QueueKind::parse(&queue.name).location().is_parked()
                && queue.name.contains(&name(destination))
        })
    }

    /// Whether the stateful stage and all destinations have empty queues.
    pub(super) fn is_drained(&self) -> bool {
        let mut queues = self.services.wal().queues().into_iter();
        queues.all(|queue| queue.items == 0 || QueueKey::parse(&queue.name).is_none())
    }

    /// Whether the stateful stage has forwarded all acknowledged items.
    pub(super) fn is_forwarded(&self) -> bool {
        self.history.lock().committed.len() == self.acknowledged.len()
    }

    /// The IDs of the items in a destination's dead letters.
    pub(super) async fn dead_letters(&self, destination: usize) -> BTreeSet<u32> {
        dead_letters(&self.services, self.pipeline.protocol, destination).await
    }

    /// The valid, acknowledged items that a destination's backend has not stored.
    pub(super) fn missing(&self, destination: usize) -> BTreeSet<u32> {
        let backend = &self.destinations[destination].0;
        let state = backend.state();
        let is_missing = |id: &u32| {
            let item = &state.items[*id as usize];
            !state.stored.contains_key(id)
                && !item.is_poison
                && backend.limit(&state, item).is_none()
        };
        self.acknowledged
            .iter()
            .copied()
            .filter(is_missing)
            .collect()
    }

    /// The items that reached a destination's queue, except those that no sender could store by
    /// then, and those behind poison that a plain sender would retry indefinitely.
    pub(super) fn deliverable(&self, destination: usize) -> BTreeSet<u32> {
        let mut waiting = BTreeSet::new();
        if self.plain_senders[destination].retries_poison_indefinitely() {
            waiting = self.behind_poison(destination);
        }

        let history = self.history.lock();
        let missed = history.missed.get(&destination);
        let state = self.destinations[destination].0.state();
        let is_deliverable = |id: &u32| {
            !state.rejected_by_timing.contains(id)
                && !waiting.contains(id)
                && missed.is_none_or(|ids| !ids.contains(id))
        };
        let committed = history.committed.keys().copied();
        committed.filter(is_deliverable).collect()
    }

    /// The poison items, and the later items of their origins.
    pub(super) fn behind_poison(&self, destination: usize) -> BTreeSet<u32> {
        let state = self.destinations[destination].0.state();
        let mut failing_origins = BTreeSet::new();
        let is_behind = |item: &&SimulatedItem| {
            let origin = self.pipeline.protocol.origin(item);
            if item.is_poison {
                failing_origins.insert(origin);
            }
            failing_origins.contains(&origin)
        };
        let behind = state.items.iter().filter(is_behind);
        behind.map(|item| item.id).collect()
    }

    /// The missing items that must be stored while the backend still fails the poison.
    ///
    /// Poison may cost its whole record if a plain sender drops that at once, and otherwise only the
    /// record's items of the same origin. An invalid span may cost its record too, because Tempo rolls
    /// the request back, and halving has a budget.
    pub(super) fn held_back(&self, destination: usize) -> BTreeSet<u32> {
        let mut missing = &self.missing(destination) & &self.deliverable(destination);
        let is_dropped = !self.plain_senders[destination].retries_poison();
        let history = self.history.lock();
        let state = self.destinations[destination].0.state();
        let origin = |id: &u32| self.pipeline.protocol.origin(&state.items[*id as usize]);
        let is_invalid_span = |id: &u32| {
            let backend = &self.destinations[destination].0;
            backend.protocol == BackendProtocol::OtlpTraces
                && backend.limit(&state, &state.items[*id as usize]).is_some()
        };

        for record in &history.records {
            if record.iter().any(is_invalid_span) {
                missing.retain(|id| !record.contains(id));
            }
            for poison in record
                .iter()
                .filter(|id| state.items[**id as usize].is_poison)
            {
                for id in record
                    .iter()
                    .filter(|id| is_dropped || origin(id) == origin(poison))
                {
                    missing.remove(id);
                }
            }
        }
        missing
    }

    /// Waits up to this long, on the paused clock, and returns whether the condition came true.
    pub(super) async fn wait(&self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let start = Instant::now();
        while !condition(self) && start.elapsed() < limit {
            sleep(Duration::from_millis(100) + start.elapsed() / 8).await;
        }
        condition(self)
    }
}
