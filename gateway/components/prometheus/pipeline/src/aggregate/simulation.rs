//! Simulates an aggregating cluster through changes of membership, on a paused clock.
//!
//! Pods write through a load balancer that follows readiness, and that partitions do not affect. Nodes
//! are named by single characters, and durations are in seconds.

mod network;
mod node;
mod scenarios;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::{Arc, Once},
    time::{Duration, SystemTime},
};

use engine::{
    batch::{Batch, BatchContext, Payload, PrometheusPayload, RefusalCause},
    cluster::{ClusterNode, ClusterStatus},
    delivery::{DeliveryVerdict, Destination, ExportRequest, SendFuture},
};
use futures::future::join_all;
use parking_lot::Mutex;
use protos::prometheus::{self, LabelSet, SeriesWriter};
use support::clock;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use self::{
    network::{Host, Network},
    node::NodeProcess,
};

/// The longest wait for an absent member, in seconds.
const ORDER_TIMEOUT: u64 = engine::cluster::OrderTimeout::DEFAULT.long.as_secs();

/// The time from a regained quorum to the first aggregates.
const RECOVERY: u64 = 45;

const PODS: usize = 2;
const GROUPS: usize = 8;
const PUSH_INTERVAL: u64 = 2;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    static WALS: RefCell<Vec<wal::Wal>> = const { RefCell::new(Vec::new()) };
}

type Samples = BTreeMap<i64, f64>;

/// Discards the samples that are not the newest of their series, unless it accepts them.
struct OrderedBackend {
    accepts_out_of_order: bool,
    series: Mutex<BTreeMap<String, Samples>>,
}

impl Destination for OrderedBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        let mut stored = self.series.lock();
        for series in prometheus::series(&request.frame.bytes) {
            let samples = stored.entry(series.labels().to_string()).or_default();
            for sample in series.samples() {
                if self.accepts_out_of_order || samples.keys().next_back() < Some(&sample.timestamp)
                {
                    samples.entry(sample.timestamp).or_insert(sample.value);
                }
            }
        }
        Box::pin(async { DeliveryVerdict::Delivered })
    }
}

#[derive(Default)]
struct ClientHistory {
    /// The pod and timestamp of each acknowledged request.
    acknowledged: Vec<(usize, i64)>,
    /// The node of each request that was refused for the lack of a quorum.
    refused_by: Vec<char>,
}

struct Simulation {
    network: Arc<Network>,
    backend: Arc<OrderedBackend>,
    processes: BTreeMap<char, NodeProcess>,
    disks: tempfile::TempDir,
    history: Arc<Mutex<ClientHistory>>,
}

/// Starts these nodes with empty disks, and runs a scenario once they aggregate. Afterwards all
/// aggregates must be current, and no total may have grown faster than its inputs.
fn simulate(nodes: &str, accepts_out_of_order: bool, scenario: impl AsyncFnOnce(&mut Simulation)) {
    // The wall clock then follows the clock of each thread's runtime.
    static SET_CLOCK: Once = Once::new();
    SET_CLOCK.call_once(|| clock::set(SystemTime::now()));

    let test = Box::pin(async {
        let mut simulation = Simulation {
            network: Arc::default(),
            backend: Arc::new(OrderedBackend {
                accepts_out_of_order,
                series: Mutex::default(),
            }),
            processes: BTreeMap::new(),
            disks: tempfile::tempdir_in("/dev/shm")
                .or_else(|_| tempfile::tempdir())
                .unwrap(),
            history: Arc::default(),
        };
        simulation.start(nodes).await;
        wait(5).await;
        let mut pods = JoinSet::new();
        for pod in 0..PODS {
            pods.spawn(run_pod(
                pod,
                simulation.network.clone(),
                simulation.history.clone(),
            ));
        }
        simulation.until_aggregating(RECOVERY).await;

        scenario(&mut simulation).await;
        simulation.until_aggregating(RECOVERY).await;
        simulation.assert_no_overcount();
        join_all(simulation.processes.into_values().map(NodeProcess::kill)).await;
    });

    // The clock must not advance while the threads of a WAL are working.
    wal::enable_lockstep();
    let wait_for_wals = || {
        while WALS.with_borrow(|wals| wals.iter().any(wal::Wal::is_busy)) {
            std::thread::sleep(Duration::from_micros(50));
        }
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_thread_park(wait_for_wals)
        .build()
        .unwrap()
        .block_on(test);
    WALS.set(Vec::new());
}

async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Simulation {
    async fn start(&mut self, nodes: &str) {
        nodes
            .chars()
            .for_each(|name| self.network.assign_address(name));
        let starts = nodes.chars().map(|name| {
            let host = Host {
                network: self.network.clone(),
                name,
            };
            let storage = self.disks.path().join(name.to_string());
            std::fs::create_dir_all(&storage).unwrap();
            let backend = self.backend.clone();
            async move {
                (
                    name,
                    Box::pin(NodeProcess::start(host, &storage, backend)).await,
                )
            }
        });
        let started = join_all(starts).await;
        self.processes.extend(started);
    }

    async fn stop(&mut self, nodes: &str) {
        join_all(
            nodes
                .chars()
                .map(|name| self.processes.remove(&name).unwrap().stop()),
        )
        .await;
    }

    async fn kill(&mut self, nodes: &str) {
        join_all(
            nodes
                .chars()
                .map(|name| self.processes.remove(&name).unwrap().kill()),
        )
        .await;
    }

    fn cut(&self, links: &[(&'static str, &'static str)]) {
        *self.network.cuts.lock() = links.to_vec();
    }

    /// Ends all partitions, and makes DNS current.
    fn heal(&self) {
        self.cut(&[]);
        *self.network.stale_dns.lock() = None;
    }

    fn cluster(&self, node: char) -> ClusterNode {
        self.network.nodes.lock()[&node].services.cluster().clone()
    }

    fn status(&self, node: char) -> ClusterStatus {
        self.cluster(node).status().unwrap()
    }

    fn acknowledged(&self) -> usize {
        self.history.lock().acknowledged.len()
    }

    fn refused_by(&self) -> Vec<char> {
        self.history.lock().refused_by.clone()
    }

    fn stored(&self, metric: &str) -> Vec<Samples> {
        let series = self.backend.series.lock();
        let selected = series.iter().filter(|(labels, _)| labels.contains(metric));
        selected.map(|(_, samples)| samples.clone()).collect()
    }

    /// The number of totals that have a sample after this time.
    fn totals_after(&self, time: i64) -> usize {
        let totals = self.stored("work_total");
        totals
            .iter()
            .filter(|samples| samples.keys().next_back() > Some(&time))
            .count()
    }

    async fn until_aggregating(&self, seconds_max: u64) {
        let started = clock::milliseconds();
        for _ in 0..seconds_max {
            wait(1).await;
            if self.totals_after(started) == GROUPS {
                return;
            }
        }
        panic!(
            "{} of {GROUPS} totals are current",
            self.totals_after(started)
        );
    }

    /// Checks that every sample acknowledged until now is stored within this time.
    async fn assert_all_stored(&self, seconds: u64) {
        let mut missing = self.history.lock().acknowledged.clone();
        wait(seconds).await;
        let stored: Vec<_> = (0..PODS)
            .map(|pod| self.stored(&format!("load_{pod}")))
            .collect();
        missing.retain(|(pod, time)| {
            stored[*pod]
                .iter()
                .filter(|samples| samples.contains_key(time))
                .count()
                < GROUPS
        });
        assert!(
            missing.is_empty(),
            "{missing:?} at {}",
            clock::milliseconds()
        );
    }

    fn assert_gauges_are_complete(&self) {
        for samples in self.stored("ready") {
            assert!(
                samples
                    .values()
                    .all(|value| value.is_nan() || *value == PODS as f64),
                "{samples:?}"
            );
        }
    }

    fn assert_no_overcount(&self) {
        for samples in self.stored("work_total") {
            let values: Vec<f64> = samples
                .values()
                .copied()
                .filter(|value| !value.is_nan())
                .collect();
            let steps = values.windows(2).map(|pair| {
                if pair[1] < pair[0] {
                    pair[1]
                } else {
                    pair[1] - pair[0]
                }
            });
            let end = *samples.keys().next_back().unwrap();
            let history = self.history.lock();
            let increase = history
                .acknowledged
                .iter()
                .filter(|(_, time)| *time <= end)
                .count();
            assert!(
                steps.sum::<f64>() <= increase as f64,
                "{increase}: {samples:?}"
            );
        }
    }
}

/// Sends a counter, a gauge and an unmatched series for each group, and retries on the next node.
async fn run_pod(pod: usize, network: Arc<Network>, history: Arc<Mutex<ClientHistory>>) {
    let mut turn = pod;
    for total in 1000..u32::MAX {
        let time = clock::milliseconds();
        let batch = pod_request(pod, total, time);
        loop {
            turn += 1;
            let mut ready = network.nodes.lock().clone();
            ready.retain(|_, node| node.is_ready());
            let choice = turn % ready.len().max(1);
            let chosen = ready.into_iter().nth(choice);
            if let Some((name, node)) = chosen {
                let request = node
                    .exited
                    .run_until_cancelled(Box::pin(node.router.submit(batch.clone())));
                match timeout(CLIENT_TIMEOUT, request).await {
                    Ok(Some(Ok(_))) => break,
                    Ok(Some(Err(refusal))) if refusal.has_cause(RefusalCause::NoQuorum) => {
                        history.lock().refused_by.push(name)
                    }
                    _ => {}
                }
            }
            sleep(Duration::from_millis(500)).await;
        }
        history.lock().acknowledged.push((pod, time));
        wait(PUSH_INTERVAL).await;
    }
}

fn pod_request(pod: usize, total: u32, time: i64) -> Batch {
    let unmatched = format!("load_{pod}");
    let mut writer = SeriesWriter::new();
    for group in 0..GROUPS {
        for (name, value) in [("work_total", total), ("ready", 1), (unmatched.as_str(), 1)] {
            let pairs = [
                ("__name__", name.to_owned()),
                ("group", group.to_string()),
                ("pod", pod.to_string()),
            ];
            let mut labels = Vec::new();
            LabelSet::from_iter(pairs).encode(&mut labels).unwrap();
            writer.sample(&labels, f64::from(value), time, None);
        }
    }

    let (body, written) = writer.take();
    Batch {
        context: BatchContext::default(),
        payload: Payload::Prometheus(PrometheusPayload::new(body.into(), written)),
    }
}
