//! A gateway under test: an intake that fans out to several senders on a real WAL.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::backend::{Item, ModelBackend, Protocol};
use crate::{
    batch::{
        Batch, ConsumeFuture, Consumer, Context, MemoryBudget, Otlp, Payload, QueueKey, Staged,
        Tenant,
    },
    delivery::{DeadLetters, Intake, Pauses, Selection, Sender, Settings},
    graph::ComponentContext,
    services::Services,
    telemetry::Logs,
};

pub(super) struct Gateway {
    pub(super) protocol: Protocol,
    pub(super) destinations: Vec<(Arc<ModelBackend>, Settings)>,
    /// The IDs of the items that were acknowledged to their client.
    pub(super) acknowledged: BTreeSet<u32>,
    pub(super) services: Services,
    pub(super) pauses: Arc<Pauses>,
    options: wal::Options,
    senders: Vec<Arc<Sender>>,
    tasks: JoinSet<Result<(), String>>,
    stop: CancellationToken,
    /// The timestamp of the latest batch, in milliseconds.
    time: i64,
    _directory: tempfile::TempDir,
}

/// The totals of one destination's queues.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) accepted: u64,
    pub(super) delivered: u64,
    pub(super) queued: u64,
    pub(super) dropped: HashMap<String, u64>,
}

/// Stages one body for every sender.
struct FanOut(Vec<Arc<Sender>>, QueueKey, Bytes);

impl Consumer for FanOut {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = Staged::nothing();
            for sender in &self.0 {
                staged.merge(
                    sender
                        .stage_body(self.1.clone(), self.2.clone(), batch.items())
                        .await?,
                );
            }
            Ok(staged)
        })
    }
}

impl Totals {
    /// The dropped items whose reason contains this text.
    pub(super) fn dropped_for(&self, reason: &str) -> u64 {
        let matching = self
            .dropped
            .iter()
            .filter(|(name, _)| name.contains(reason));
        matching.map(|(_, items)| items).sum()
    }
}

fn open(options: &wal::Options) -> Services {
    let services = Services::new(MemoryBudget::new(1 << 30), Logs::start());
    services.open(wal::Wal::open(options.clone()).unwrap());
    services
}

fn name(destination: usize) -> String {
    format!("exporter.d{destination}")
}

impl Gateway {
    pub(super) fn start(
        protocol: Protocol,
        destinations: Vec<(Arc<ModelBackend>, Settings)>,
        wal_budget: Option<u64>,
    ) -> Self {
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let directory = directory.unwrap();
        let mut options = wal::Options::new(directory.path()).within(16 << 20);
        (options.budget_bytes, options.disk_reserve_bytes) = (wal_budget, 0);
        let mut gateway = Self {
            protocol,
            destinations,
            acknowledged: BTreeSet::new(),
            services: open(&options),
            pauses: Arc::default(),
            options,
            senders: Vec::new(),
            tasks: JoinSet::new(),
            stop: CancellationToken::new(),
            time: 0,
            _directory: directory,
        };
        gateway.start_senders();
        gateway
    }

    fn start_senders(&mut self) {
        self.stop = CancellationToken::new();
        self.senders.clear();
        for (index, (backend, settings)) in self.destinations.iter().enumerate() {
            let ctx = ComponentContext::alone(&name(index), self.services.clone());
            let (family, name) = (self.protocol.family(), ctx.id().clone());
            let sender = Sender::of(family, name, ctx, settings.clone(), backend.clone());
            let (sender, stop) = (Arc::new(sender.sharing(&self.pauses)), self.stop.clone());
            self.senders.push(sender.clone());
            self.tasks.spawn(async move { sender.run(stop).await });
        }
    }

    async fn stop_senders(&mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap().unwrap();
        }
    }

    /// Replaces the senders, as a configuration reload does.
    pub(super) async fn reload(&mut self) {
        self.stop_senders().await;
        self.start_senders();
    }

    /// Restarts the process. A crash abandons the requests in flight.
    pub(super) async fn restart(&mut self, is_crash: bool) {
        if is_crash {
            self.tasks.shutdown().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        } else {
            self.services.shutdown().begin_drain();
            self.stop_senders().await;
        }
        self.services.log().clone().close();
        self.services = open(&self.options);
        self.start_senders();
    }

    pub(super) async fn stop(mut self) {
        self.stop_senders().await;
        self.services.log().clone().close();
    }

    /// Submits one item for each of these series, all with the next timestamp.
    pub(super) async fn submit(
        &mut self,
        tenant: usize,
        series: impl IntoIterator<Item = u32>,
        mut is_poison: impl FnMut(u32) -> bool,
    ) {
        self.time += 1000;
        let first = self.destinations[0].0.state().items.len() as u32;
        let item = |(id, series)| Item {
            id,
            tenant,
            series,
            time: self.time,
            is_poison: is_poison(series),
        };
        let items: Vec<Item> = (first..).zip(series).map(item).collect();
        for (backend, _) in &self.destinations {
            backend.state().items.extend(&items);
        }
        let (signal, body) = (self.protocol.signal(), self.protocol.encode(&items));
        let tenant = Tenant::new(&format!("t{tenant}")).unwrap();
        let key = QueueKey {
            signal: signal.into(),
            tenant: tenant.clone(),
        };
        let batch = Batch {
            context: Context {
                tenant,
                ..Context::default()
            },
            payload: Payload::Otlp(Otlp::plain(signal, items.len() as u64, body.clone())),
        };
        let intake = Intake::new(&ComponentContext::alone(
            "receiver.r",
            self.services.clone(),
        ));
        // The paused clock stands still while a blocking task runs, here until the commit is done.
        let (_hold, released) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || released.recv_timeout(Duration::from_secs(1)));
        match intake
            .submit(&FanOut(self.senders.clone(), key, body), batch)
            .await
        {
            Ok(_) => self.acknowledged.extend(items.iter().map(|item| item.id)),
            Err(refusal) => assert!(refusal.is_retryable(), "{refusal:?}"),
        }
    }

    /// Makes a destination's backend reject everything submitted so far for a tenant's series, as if
    /// another node had sent newer samples.
    pub(super) fn overtake(&self, destination: usize, tenant: usize, series: u32) {
        let newer = (0..series).map(|series| ((tenant, series), self.time + 1));
        self.destinations[destination]
            .0
            .state()
            .newest
            .extend(newer);
    }

    pub(super) fn totals(&self, destination: usize) -> Totals {
        let mut totals = Totals::default();
        for queue in self.services.log().queues() {
            assert!(queue.balances(), "{queue:?}");
            if QueueKey::parse(&queue.name).is_some_and(|(owner, _)| owner == name(destination)) {
                totals.accepted += queue.accepted;
                totals.delivered += queue.delivered;
                totals.queued += queue.items;
                for (reason, items) in queue.dropped {
                    *totals.dropped.entry(reason).or_default() += items;
                }
            }
        }
        totals
    }

    /// The IDs of the items in a destination's dead letters.
    pub(super) async fn dead_letters(&self, destination: usize) -> BTreeSet<u32> {
        let selection = Selection {
            component: Some(name(destination)),
            ..Selection::default()
        };
        let kept = DeadLetters::new(self.services.log().clone())
            .list(&selection)
            .await;
        let letters = kept.unwrap().into_iter().flat_map(|kept| kept.letters);
        letters
            .flat_map(|letter| self.protocol.decode(&letter.plain().unwrap()))
            .collect()
    }

    /// The acknowledged items, apart from poison, that a destination's backend has not stored.
    pub(super) fn missing(&self, destination: usize) -> BTreeSet<u32> {
        let state = self.destinations[destination].0.state();
        let unstored = self.acknowledged.difference(&state.stored).copied();
        unstored
            .filter(|id| !state.items[*id as usize].is_poison)
            .collect()
    }

    /// Waits up to this long, on the paused clock, and returns whether the condition came true.
    pub(super) async fn wait(&self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = Instant::now() + limit;
        while !condition(self) && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        condition(self)
    }
}
