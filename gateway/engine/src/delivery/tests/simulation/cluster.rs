//! Simulates three to five nodes with separate clocks under partial faults.
//!
//! Two tenants write to any ready node, and retry until they are acknowledged. Two backends reject
//! out-of-order samples. Gossip picks its peers at random, so a seed fixes only the faults.

mod defaults;
mod network;
mod node;
mod plan;
mod scenarios;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use ring::{Ring, RingKey};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::{
    network::{Host, Network},
    node::{RunningNode, SeriesShards, SimulatedNode},
    plan::{ClusterPlan, Fault},
};
use super::{
    backend::{BackendBehaviour, BackendProtocol, FailureMode, ModelBackend, SimulatedItem},
    clock,
};
use crate::{
    batch::{Batch, BatchContext, MergeSettings, QueueKey, Signal, Tenant},
    cluster::Quorum,
    delivery::{HandoffPurpose, QueueSettings, tests::settings},
    ingest::ShardFormat,
};

const ORDER_TIMEOUT: Duration = Duration::from_secs(60);
const SERIES: u32 = 16;
const CLIENT_INTERVAL: Duration = Duration::from_secs(1);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long clients continue after the last fault, which includes the return of a withdrawn node.
const AFTERMATH_MILLISECONDS: u64 = 25_000;

/// How soon after a fault healthy nodes accept all requests again.
const RECOVERY_MAX: Duration = Duration::from_secs(10);

/// The lag of a series that nothing holds back: the batch deadline and the backend's latency.
const LAG_MAX: Duration = Duration::from_secs(3);

struct ClusterSimulation {
    plan: ClusterPlan,
    network: Network,
    backends: [Arc<ModelBackend>; 2],
    start: Instant,
    /// When each item was acknowledged to its client.
    acknowledged: RefCell<BTreeMap<u32, Instant>>,
    /// The node and period of each request, and whether it succeeded.
    requests: RefCell<Vec<(usize, Range<Duration>, bool)>>,
    /// The nodes that were missing from the ring of any node, or had no quorum, at some time.
    displaced: RefCell<BTreeSet<usize>>,
    /// The period of a partition that left the cut-off node in a tie.
    tie: RefCell<Option<Range<u64>>>,
    /// The seconds in which the ledger of a node named a member that a queue waits for.
    waits: RefCell<BTreeMap<(usize, String), BTreeSet<u64>>>,
    longest_stop: Cell<Duration>,
    dead_letters: [BTreeSet<u32>; 2],
    /// When the queues were empty, counted from the last request.
    drain_time: Duration,
}

impl ClusterSimulation {
    async fn run(plan: ClusterPlan) -> Self {
        let behaviour = BackendBehaviour {
            rolls_back: plan.is_prometheus,
            has_partial_success: false,
            on_poison: FailureMode::ConnectionReset,
            lost_responses: 0.0,
            latency: Duration::from_millis(20),
            items_max: None,
            series_max: None,
            rate_limit: None,
        };
        let mut simulation = Self {
            plan,
            network: Network::default(),
            backends: [0, 1].map(|seed| {
                Arc::new(ModelBackend::new(
                    BackendProtocol::RemoteWrite,
                    behaviour,
                    seed,
                ))
            }),
            start: Instant::now() + Duration::from_secs(8),
            acknowledged: RefCell::default(),
            requests: RefCell::default(),
            displaced: RefCell::default(),
            tie: RefCell::default(),
            waits: RefCell::default(),
            longest_stop: Cell::default(),
            dead_letters: Default::default(),
            drain_time: Duration::ZERO,
        };

        let (nodes, ..) = tokio::join!(
            join_all((0..simulation.plan.skews.len()).map(|index| simulation.operate_node(index))),
            join_all(
                simulation
                    .plan
                    .faults
                    .iter()
                    .map(|fault| simulation.inject_fault(fault))
            ),
            join_all([0, 1].map(|tenant| simulation.run_client(tenant))),
            simulation.inject_outage(),
            simulation.observe_rings(),
        );
        simulation.drain().await;

        for mut node in nodes {
            node.kill().await;
        }
        simulation
    }

    fn instant(&self, milliseconds: u64) -> Instant {
        self.start + Duration::from_millis(milliseconds)
    }

    /// Starts, stops and kills a node as the plan specifies.
    async fn operate_node(&self, index: usize) -> SimulatedNode {
        let mut settings = settings();
        settings.retry.initial = Duration::from_millis(200);
        settings.retry.max = Duration::from_secs(5);
        settings.queue = Some(QueueSettings {
            merging: Some(MergeSettings {
                items: 100,
                items_max: 100,
                wait_milliseconds: self.plan.batch_milliseconds,
            }),
            accepts_out_of_order: self.plan.accepts_out_of_order,
            ..QueueSettings::default()
        });
        let destinations = self
            .backends
            .iter()
            .map(|backend| (backend.clone(), settings.clone()));
        let host = Host {
            network: self.network.clone(),
            index,
        };
        let mut node = SimulatedNode::new(
            host,
            destinations.collect(),
            SystemTime::now() + self.plan.skews[index],
            self.plan.order_timeout,
        );

        let faults = self.plan.faults.iter().filter(|(node, ..)| *node == index);
        if faults.clone().all(|(_, fault, _)| *fault != Fault::Join) {
            Box::pin(node.start()).await;
        }
        for (_, fault, period) in faults.filter(|(_, fault, _)| fault.starts_or_stops_node()) {
            sleep_until(self.instant(period.start)).await;
            match fault {
                Fault::Crash | Fault::LostDisk => node.kill().await,
                Fault::Stop | Fault::Restart | Fault::Removal => {
                    let handoff = (*fault != Fault::Stop).then_some(HandoffPurpose::Shutdown);
                    node.stop(handoff).await;
                    let duration = self.instant(period.start).elapsed();
                    self.longest_stop.set(self.longest_stop.get().max(duration));
                }
                Fault::Decommission if node.stop(Some(HandoffPurpose::Decommission)).await => break,
                _ => {}
            }
            if matches!(fault, Fault::LostDisk | Fault::Removal) {
                break;
            }
            if *fault != Fault::Join {
                sleep_until(self.instant(period.end)).await;
            }
            Box::pin(node.start()).await;
        }
        node
    }

    async fn inject_fault(&self, (node, fault, period): &(usize, Fault, Range<u64>)) {
        sleep_until(self.instant(period.start)).await;
        self.network.state().faults.push((*node, *fault));
        sleep_until(self.instant(period.end)).await;
        self.network
            .state()
            .faults
            .retain(|other| *other != (*node, *fault));
    }

    async fn inject_outage(&self) {
        if let Some((failure, period)) = &self.plan.outage {
            sleep_until(self.instant(period.start)).await;
            self.backends[0].state().outage = Some(*failure);
            sleep_until(self.instant(period.end)).await;
            self.backends[0].state().outage = None;
        }
    }

    fn end(&self) -> Instant {
        let last_fault = self
            .plan
            .faults
            .iter()
            .map(|(.., period)| period.end)
            .max()
            .unwrap_or_default();
        self.instant(last_fault + AFTERMATH_MILLISECONDS)
    }

    async fn observe_rings(&self) {
        sleep_until(self.start).await;
        while Instant::now() < self.end() {
            for (index, node) in self.running_nodes() {
                if !node.services.cluster().has_majority() {
                    self.displaced.borrow_mut().insert(index);
                }
                if node.services.cluster().status().unwrap().quorum == Quorum::Tie {
                    self.record_tie(index);
                }
                self.record_waits(index, &node);
                let owners = node.services.cluster().owners().borrow().clone();
                let members = owners.shared().map_or_else(
                    || vec![index.to_string()],
                    |(_, ring)| ring.members().to_vec(),
                );
                self.displaced.borrow_mut().extend(
                    (0..self.plan.skews.len())
                        .filter(|other| !members.contains(&other.to_string())),
                );
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    fn record_waits(&self, index: usize, node: &RunningNode) {
        let accounts = node.services.ledger().accounts().into_iter();
        let backlogs = accounts.filter_map(|account| account.backlog);
        let mut waits = self.waits.borrow_mut();
        for member in backlogs.flat_map(|backlog| backlog.waiting_for) {
            waits
                .entry((index, member))
                .or_default()
                .insert(self.start.elapsed().as_secs());
        }
    }

    /// A node that loses contact with its peers one by one passes through a tie before any keys move.
    fn record_tie(&self, index: usize) {
        for (node, fault, period) in &self.plan.faults {
            let replaced = self.instant(period.start) + ring::SILENCE_MAX..self.instant(period.end);
            if *node == index && fault.is_partition() && replaced.contains(&Instant::now()) {
                *self.tie.borrow_mut() = Some(period.clone());
            }
        }
    }

    async fn run_client(&self, tenant: usize) {
        let end = self.end();
        sleep_until(self.start).await;

        while Instant::now() < end {
            let first = self.backends[0].state().items.len() as u32;
            let time = self.start.elapsed().as_millis() as i64;
            let items: Vec<_> = (0..SERIES)
                .map(|series| SimulatedItem {
                    id: first + series,
                    tenant,
                    series,
                    time,
                    is_poison: false,
                })
                .collect();
            for backend in &self.backends {
                backend.state().items.extend(&items);
            }

            let batch = Batch {
                context: BatchContext {
                    tenant: Tenant::new(&format!("t{tenant}")).unwrap(),
                    ..BatchContext::default()
                },
                payload: SeriesShards
                    .decode(Signal::Metrics, BackendProtocol::RemoteWrite.encode(&items))
                    .unwrap(),
            };
            while !Box::pin(self.submit(tenant, batch.clone())).await {
                assert!(
                    Instant::now() < end,
                    "the cluster does not recover; {:?}",
                    self.plan
                );
                sleep(Duration::from_millis(300)).await;
            }

            self.acknowledged
                .borrow_mut()
                .extend(items.iter().map(|item| (item.id, Instant::now())));
            sleep(CLIENT_INTERVAL).await;
        }
    }

    /// Sends a request through a load balancer that checks readiness.
    async fn submit(&self, tenant: usize, batch: Batch) -> bool {
        let mut ready = self.running_nodes();
        ready.retain(|(_, node)| {
            !node.stopping.is_cancelled() && node.services.cluster().withdrawal().is_none()
        });
        let choice = (clock::random(tenant) * ready.len() as f64) as usize;
        let Some((index, node)) = ready.into_iter().nth(choice) else {
            return false;
        };

        let started = self.start.elapsed();
        let response = timeout(
            CLIENT_TIMEOUT,
            node.exited.run_until_cancelled(node.router.submit(batch)),
        )
        .await;
        let is_accepted = matches!(response, Ok(Some(Ok(_))));
        self.requests
            .borrow_mut()
            .push((index, started..self.start.elapsed(), is_accepted));
        is_accepted
    }

    fn running_nodes(&self) -> Vec<(usize, RunningNode)> {
        self.network.state().nodes.clone().into_iter().collect()
    }

    async fn drain(&mut self) {
        let started = Instant::now();
        for (index, node) in self.running_nodes() {
            let is_pending = |queue: &wal::QueueStats| {
                queue.records > 0 && QueueKey::parse(&queue.name).is_some()
            };
            while let Some(queue) = node.services.wal().queues().into_iter().find(is_pending) {
                assert!(
                    started.elapsed() < 10 * ORDER_TIMEOUT,
                    "node {index} does not drain {}; {:?}",
                    queue.name,
                    self.plan
                );
                sleep(Duration::from_secs(1)).await;
            }

            for (destination, dead_letters) in self.dead_letters.iter_mut().enumerate() {
                dead_letters.extend(node.dead_letters(destination).await);
            }
        }
        self.drain_time = started.elapsed();
    }

    /// The acknowledged items that a backend has not stored.
    fn missing(&self, destination: usize) -> BTreeSet<u32> {
        let state = self.backends[destination].state();
        self.acknowledged
            .borrow()
            .keys()
            .copied()
            .filter(|id| !state.stored.contains_key(id))
            .collect()
    }

    /// Neither half of a tie can distinguish it from a crash of the other, so both accept samples.
    /// Those that the backend then rejects must be dead letters.
    fn is_dead_letter_of_tie(&self, destination: usize, id: u32) -> bool {
        let is_in_tie = self.tie.borrow().as_ref().is_some_and(|period| {
            let until_rejoined =
                self.instant(period.start)..self.instant(period.end) + RECOVERY_MAX;
            until_rejoined.contains(&self.acknowledged.borrow()[&id])
        });
        is_in_tie && self.dead_letters[destination].contains(&id)
    }

    fn assert_all_stored(&self) {
        for (destination, backend) in self.backends.iter().enumerate() {
            let mut missing = self.missing(destination);
            missing.retain(|id| !self.is_dead_letter_of_tie(destination, *id));
            let Some(first) = missing.first() else {
                continue;
            };
            let item = backend.state().items[*first as usize];
            panic!(
                "destination {destination} lacks {} samples, starting with {item:?} of node {}, acknowledged at {:?}; {:?}",
                missing.len(),
                self.owners()[item.series as usize],
                self.acknowledged.borrow()[first] - self.start,
                self.plan
            );
        }
    }

    /// The owner of each series when all nodes are in the ring.
    fn owners(&self) -> Vec<usize> {
        let ring = Ring::new((0..self.plan.skews.len()).map(|index| index.to_string()));
        (0..SERIES)
            .map(|series| {
                ring.owner_index(RingKey::from_identity(format!("s{series}").as_bytes()))
                    .unwrap()
            })
            .collect()
    }

    fn is_healthy(&self, node: usize) -> bool {
        self.plan.faults.iter().all(|(faulty, ..)| *faulty != node)
    }

    /// The longest time that the healthy backend took to get a sample of the selected nodes' series.
    fn longest_lag(&self, is_selected: impl Fn(usize) -> bool) -> Duration {
        let owners = self.owners();
        let state = self.backends[1].state();
        let acknowledged = self.acknowledged.borrow();
        let selected = acknowledged
            .iter()
            .filter(|(id, _)| is_selected(owners[state.items[**id as usize].series as usize]));
        selected
            .filter_map(|(id, time)| Some(*state.stored.get(id)? - *time))
            .max()
            .unwrap_or_default()
    }

    fn assert_unmoved_series_are_current(&self) {
        // Beside a second fault, a broken link can move the keys of a healthy node. One fault must not.
        let has_moved =
            |node| self.plan.faults.len() > 1 && self.displaced.borrow().contains(&node);
        let lag = self.longest_lag(|node| self.is_healthy(node) && !has_moved(node));
        assert!(
            lag <= LAG_MAX,
            "a series of a healthy node lags by {lag:?}; {:?}",
            self.plan
        );
    }

    fn assert_healthy_nodes_recover(&self) {
        let [(_, _, period)] = &self.plan.faults[..] else {
            return;
        };
        let deadline = Duration::from_millis(period.start) + RECOVERY_MAX;
        let requests = self.requests.borrow();
        let failed = requests.iter().find(|(node, period, is_accepted)| {
            self.is_healthy(*node) && !is_accepted && period.end > deadline
        });
        assert!(
            failed.is_none(),
            "a healthy node fails a request: {failed:?}; {:?}",
            self.plan
        );
    }
}

#[test]
#[ignore = "long"]
fn cluster_stores_every_sample_under_partial_faults() {
    super::run_seeds(0..22, async |seed| {
        let simulation = Box::pin(ClusterSimulation::run(ClusterPlan::from_seed(seed))).await;
        simulation.assert_all_stored();
        simulation.assert_unmoved_series_are_current();
        simulation.assert_healthy_nodes_recover();
        assert!(
            simulation.drain_time < ORDER_TIMEOUT,
            "a queue waited for its timeout; {:?}",
            simulation.plan
        );
    });
}
