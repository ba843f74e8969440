//! Tests of samplers that are connected by real gossip and a mock peer link.

use std::{fs, net::SocketAddr, path::Path, time::SystemTime};

use chitchat::transport::ChannelTransport;
use engine::cluster::{
    ClusterNode, DiskProbe, JoinListing, MinimumSize, NodeEnvironment, OrderTimeout, PeerAck,
    PeerError, PeerLink, PeerRequest,
};
use engine::services::DrainLimits;
use futures::future::BoxFuture;
use ring::{Cluster, EncryptedUdp, Key, KeyRing};

use super::{
    logs::{FOLLOWS, NO_CACHE},
    observe::OBSERVE,
    *,
};

const CLUSTERED: &str = "clustering { enabled = true }";

#[derive(Default)]
struct Network {
    gossip: ChannelTransport,
    nodes: Mutex<BTreeMap<String, ClusterNode>>,
    refuses_spans: AtomicBool,
    ignores_lookups: AtomicBool,
}

impl PeerLink for Network {
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>> {
        Box::pin(async move {
            if request.component == SAMPLER && self.refuses_spans.load(Ordering::Relaxed) {
                return Err(PeerError::Refused(Refusal::unavailable("peer", "busy")));
            }
            let is_lookup = request.component.starts_with("decisions of ");
            if is_lookup && self.ignores_lookups.load(Ordering::Relaxed) {
                return std::future::pending().await;
            }
            let node = self.nodes.lock().get(member).cloned();
            let node = node.ok_or_else(|| PeerError::Unreachable("not started".to_owned()))?;
            node.receive(request).await.map_err(PeerError::Refused)
        })
    }
}

impl DiskProbe for Network {
    fn check(&self, _syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>> {
        Box::pin(async { Ok(()) })
    }
}

impl Network {
    /// Starts node 1, or another one that joins it.
    async fn start(
        self: &Arc<Self>,
        number: u16,
        wal: &tempfile::TempDir,
        blocks: &str,
    ) -> Fixture {
        let blocks = format!("decision_wait = \"1s\"\n{CLUSTERED}\n{ERRORS}\n{blocks}");
        self.start_with(number, wal, &blocks).await
    }

    /// Like [`Network::start`], with all arguments of the sampler.
    async fn start_with(
        self: &Arc<Self>,
        number: u16,
        wal: &tempfile::TempDir,
        blocks: &str,
    ) -> Fixture {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let options = ring::Options {
            cluster: String::new(),
            name: number.to_string(),
            listen: address(number),
            advertise: None,
            join: vec![address(1)],
            peer: None,
            certificate: None,
            version: String::new(),
            features: ring::Feature::ALL.into(),
        };
        let services = open_services(wal);
        let environment = NodeEnvironment {
            cluster_name: String::new(),
            minimum_size: MinimumSize::default(),
            balance_interval: Duration::ZERO,
            order_timeout: OrderTimeout::DEFAULT,
            join_listing: JoinListing {
                includes_self: number == 1,
                others: usize::from(number != 1),
                failed_lookups: 0,
            },
            cluster: Arc::new(Cluster::join(options, &self.gossip).await.unwrap()),
            transport: EncryptedUdp::new(KeyRing::from_key(&Key::public())),
            link: self.clone(),
            disk: self.clone(),
            clock: Arc::new(SystemTime::now),
            wal: services.wal().clone(),
            storage: wal.path().to_owned(),
            tasks: JoinSet::new(),
        };
        let node = ClusterNode::alone()
            .start(environment, services.metrics())
            .await;
        services.join(node.clone());
        self.nodes.lock().insert(number.to_string(), node.clone());

        let fixture = Fixture::with_services(services, blocks);
        node.activate().await;
        fixture
    }

    async fn until_shared(&self) {
        until("all rings are shared", || {
            let nodes = self.nodes.lock();
            nodes.values().all(|node| {
                let owners = node.owners().borrow().clone();
                owners
                    .shared()
                    .is_some_and(|(_, ring)| ring.members().len() == nodes.len())
            })
        })
        .await;
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..6000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("timed out waiting until {what}");
}

fn errors() -> Vec<i64> {
    (1..=40).map(|trace| -trace).collect()
}

fn forwarded_spans(fixture: &Fixture) -> u64 {
    fixture.forwarded().iter().map(|(_, spans)| spans).sum()
}

fn is_drained(fixture: &Fixture) -> bool {
    fixture.queue().is_some_and(|stats| stats.items == 0)
}

#[tokio::test]
async fn each_span_is_forwarded_once_by_its_owner_also_while_indexing_is_blocked() {
    for blocks in ["", "num_traces = 1\nblock_on_overflow = true"] {
        let network = Arc::new(Network::default());
        let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let first = network.start(1, &wals[0], blocks).await;
        let second = network.start(2, &wals[1], "").await;
        network.until_shared().await;

        // The first round never ends, so the first node stays blocked.
        first.output.is_full.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            first.send_as("", &errors()).await;
        }
        until("the owner has forwarded all its spans", || {
            let forwarded = second.forwarded();
            !forwarded.is_empty() && forwarded.iter().all(|(_, spans)| *spans == 3)
        })
        .await;

        first.output.is_full.store(false, Ordering::Relaxed);
        until("both are drained", || {
            is_drained(&first) && is_drained(&second)
        })
        .await;
        let mut forwarded = [first.forwarded(), second.forwarded()].concat();
        forwarded.sort_unstable();
        assert_eq!(forwarded, Vec::from_iter((1..=40).map(|trace| (trace, 3))));

        let stats = first.queue().unwrap();
        assert!(stats.balances(), "{stats:?}");
        assert_eq!(
            stats.dropped.get("handed_off"),
            Some(&forwarded_spans(&second))
        );
        first.end(true).await;
        second.end(true).await;
    }
}

#[tokio::test]
async fn spans_that_no_owner_stores_are_decided_locally() {
    let network = Arc::new(Network::default());
    network.refuses_spans.store(true, Ordering::Relaxed);
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], "").await;
    let second = network.start(2, &wals[1], "").await;
    network.until_shared().await;

    first
        .send_as("", &[errors(), Vec::from_iter(41..=80)].concat())
        .await;
    until("all are decided", || {
        is_drained(&first) && second.open() == 0
    })
    .await;
    until("all are forwarded", || {
        forwarded_spans(&first) + forwarded_spans(&second) == 40
    })
    .await;

    let routing = first.component.common.routing.clone().unwrap();
    assert!(routing.counters.failovers.get() > 0 && routing.counters.forwarded.get() == 0);
    assert!(first.queue().unwrap().balances());
}

/// Without clustering, a sampler treats the spans of outgoing records as its own.
#[tokio::test]
async fn waiting_spans_of_sampled_traces_survive_a_crash_and_the_end_of_clustering() {
    let network = Arc::new(Network::default());
    network.refuses_spans.store(true, Ordering::Relaxed);
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], "").await;
    first.send_as("", &errors()).await;
    until("all are sampled", || is_drained(&first)).await;

    let _second = network.start(2, &wals[1], "").await;
    network.until_shared().await;
    // Each round writes a journal page, which completes the one before it.
    for _ in 0..3 {
        let before = forwarded_spans(&first);
        first.send_as("", &errors()).await;
        until("late spans follow", || forwarded_spans(&first) > before).await;
    }
    let output = first.output.clone();
    first.end(false).await;

    let restarted = Fixture::new(&wals[0], ERRORS);
    until("all are forwarded", || is_drained(&restarted)).await;
    let mut spans = output.spans.lock().clone();
    for (trace, count) in restarted.forwarded() {
        *spans.entry(trace).or_default() += count;
    }
    assert!(spans.values().all(|count| *count >= 4), "{spans:?}");
}

#[tokio::test]
async fn late_spans_follow_their_decision_on_a_new_owner_and_after_its_restart() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], "").await;
    first
        .send_as("", &[errors(), Vec::from_iter(41..=80)].concat())
        .await;
    until("all are decided", || is_drained(&first)).await;

    let second = network.start(2, &wals[1], "").await;
    until("the new owner has persisted the decisions", || {
        journal(&second).is_some_and(|journal| journal.pending_records() > 0)
    })
    .await;

    // On its own, each span would get the opposite decision.
    let late = Vec::from_iter((1..=40).chain(-80..=-41));
    first.send_as("", &late).await;
    until("all are decided", || {
        is_drained(&first) && is_drained(&second)
    })
    .await;
    let moved = second.forwarded();
    assert!(!moved.is_empty() && moved.iter().all(|(trace, _)| *trace <= 40));
    assert_eq!(forwarded_spans(&first) + forwarded_spans(&second), 80);
    second.end(true).await;

    let restarted = Fixture::new(&wals[1], &format!("decision_wait = \"1s\"\n{ERRORS}"));
    restarted.send_as("", &Vec::from_iter(1..=40)).await;
    until("all are decided", || is_drained(&restarted)).await;
    assert_eq!(restarted.forwarded(), moved);
}

#[tokio::test]
async fn crash_does_not_repeat_the_spans_that_owners_have_stored() {
    let network = Arc::new(Network::default());
    let wals = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let blocks = format!("decision_wait = \"1h\"\n{CLUSTERED}\n{ERRORS}");
    let first = network.start_with(1, &wals[0], &blocks).await;
    let second = network.start_with(2, &wals[1], &blocks).await;
    network.until_shared().await;

    // The second outgoing record follows a local one, whatever their order within a request.
    let mut end = wal::Position::default();
    for _ in 0..2 {
        first.send_as("", &errors()).await;
        end = first
            .services
            .wal()
            .find_queue(&first.queue().unwrap().name)
            .unwrap()
            .end();
        until("the owner has its spans", || {
            let stats = first.queue().unwrap();
            first.open() + second.open() == 40
                && stats.items * 40 == stats.accepted * first.open() as u64
        })
        .await;
    }
    until("the progress is stored", || {
        journal(&first).is_some_and(|it| it.pending_records() > 0 && it.first_pending() >= end)
    })
    .await;

    // Closing the WAL would persist all acknowledgements.
    copy_directory(&wals[0].path().join("wal"), &wals[2].path().join("wal"));
    let restarted = Fixture::new(&wals[2], &format!("decision_wait = \"1s\"\n{ERRORS}"));
    until("all are decided", || is_drained(&restarted)).await;
    assert_eq!(forwarded_spans(&restarted), 2 * first.open() as u64);
}

#[tokio::test]
async fn reload_does_not_repeat_the_traces_that_were_handed_off() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let blocks = |wait| format!("decision_wait = \"{wait}\"\n{CLUSTERED}\n{ERRORS}");
    let first = network.start_with(1, &wals[0], &blocks("1h")).await;
    first.send_as("", &errors()).await;
    let second = network.start_with(2, &wals[1], &blocks("1h")).await;
    until("traces are handed off", || {
        second.open() > 0 && first.open() + second.open() == 40
    })
    .await;

    let first = first.reload(&blocks("1s")).await;
    until("the others are decided", || is_drained(&first)).await;
    assert_eq!(
        forwarded_spans(&first) + second.queue().unwrap().accepted,
        40
    );
}

#[tokio::test]
async fn queue_that_may_be_handed_off_keeps_only_undecided_spans() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let blocks = format!("decision_wait = \"1h\"\nclustering {{ enabled = false }}\n{ERRORS}");
    let first = network.start_with(1, &wals[0], &blocks).await;
    let _second = network.start_with(2, &wals[1], &blocks).await;
    network.until_shared().await;

    first.send_as("", &[-1, 1, 2]).await;
    first.services.shutdown().begin(DrainLimits {
        started_at: Instant::now(),
        timeout: Duration::MAX,
        stall_timeout: None,
    });
    first.services.shutdown().begin_drain();
    until("the error is forwarded", || first.forwarded() == [(1, 2)]).await;
    first.end(true).await;

    let restarted = Fixture::new(&wals[0], &format!("decision_wait = \"1h\"\n{ERRORS}"));
    until("the other trace is read", || restarted.open() == 1).await;
    assert_eq!(restarted.queue().unwrap().items, 1);
}

/// Sends a line for each of the traces 1 to 80, and returns those of each output.
async fn follow(fixture: &Fixture, tenant: &str) -> [Vec<u64>; 2] {
    fixture.send_logs(tenant, &Vec::from_iter(1..=80)).await;
    until("all logs leave", || fixture.logs.count(tenant) == 80).await;
    fixture.logs.lines(tenant)
}

fn error_logs() -> [Vec<u64>; 2] {
    [Vec::from_iter(1..=40), Vec::from_iter(41..=80)]
}

#[tokio::test]
async fn logs_stay_on_their_node_and_follow_the_decisions_of_their_tenant() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], FOLLOWS).await;
    let second = network.start(2, &wals[1], FOLLOWS).await;
    network.until_shared().await;

    first.send_as("a", &errors()).await;
    first.send_as("b", &Vec::from_iter(-80..=-41)).await;
    let (of_a, mut of_b) = tokio::join!(follow(&second, "a"), follow(&second, "b"));
    of_b.reverse();
    assert_eq!([of_a, of_b], [error_logs(), error_logs()]);
    assert!(forwarded_spans(&first) > 0);
    assert_eq!(first.log_counts(), [0; 4]);
}

#[tokio::test]
async fn sampled_ids_move_to_a_new_owner_without_the_cache_and_survive_its_reload() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let blocks = format!("decision_wait = \"1s\"\n{CLUSTERED}\n{FOLLOWS}\n{NO_CACHE}\n{ERRORS}");
    let first = network.start_with(1, &wals[0], &blocks).await;
    first.send_as("", &errors()).await;
    until("all are decided", || is_drained(&first)).await;

    let second = network.start_with(2, &wals[1], &blocks).await;
    until("the new owner has persisted the IDs", || {
        journal(&second).is_some_and(|journal| journal.pending_records() > 0)
    })
    .await;
    let second = second.reload(&blocks).await;
    assert_eq!(follow(&second, "").await, error_logs());
}

#[tokio::test]
async fn owner_learns_the_sampled_ids_that_another_node_has_decided() {
    let network = Arc::new(Network::default());
    network.refuses_spans.store(true, Ordering::Relaxed);
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], FOLLOWS).await;
    let second = network.start(2, &wals[1], FOLLOWS).await;
    network.until_shared().await;

    first.send_as("", &errors()).await;
    until("all are forwarded", || {
        forwarded_spans(&first) + forwarded_spans(&second) == 40
    })
    .await;
    network.refuses_spans.store(false, Ordering::Relaxed);
    assert_eq!(follow(&second, "").await, error_logs());
}

#[tokio::test]
async fn logs_request_decisions_from_all_members_while_default_routing_is_off() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // Outside a graph, no member reports that it needs routing.
    let blocks = format!("decision_wait = \"1s\"\n{FOLLOWS}\n{ERRORS}");
    let first = network.start_with(1, &wals[0], &blocks).await;
    let second = network.start_with(2, &wals[1], &blocks).await;
    network.until_shared().await;

    first.send_as("", &errors()).await;
    assert_eq!(follow(&second, "").await, error_logs());
    assert_eq!(forwarded_spans(&first), 40);
}

#[tokio::test]
async fn silent_owner_delays_only_logs_and_for_a_limited_time() {
    let network = Arc::new(Network::default());
    network.ignores_lookups.store(true, Ordering::Relaxed);
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = network.start(1, &wals[0], FOLLOWS).await;
    let second = network.start(2, &wals[1], FOLLOWS).await;
    network.until_shared().await;

    let started = Instant::now();
    first.send_as("", &errors()).await;
    let [sampled, other] = follow(&first, "").await;
    assert!(started.elapsed() >= Duration::from_secs(22));

    let traces = |fixture: &Fixture| Vec::from_iter(fixture.forwarded().iter().map(|it| it.0));
    assert_eq!(sampled, traces(&first));
    assert!(traces(&second).iter().all(|trace| other.contains(trace)));
    assert_eq!(forwarded_spans(&first) + forwarded_spans(&second), 40);
    assert!(first.log_counts()[2] >= forwarded_spans(&second));
    assert!(first.component.common.log_metrics.failed_lookups.get() > 0);
}

fn journal(fixture: &Fixture) -> Option<wal::Queue> {
    fixture
        .services
        .wal()
        .find_queue(&format!("journal/{SAMPLER}:"))
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test]
async fn mode_of_the_owner_applies_and_each_span_is_counted_once() {
    let network = Arc::new(Network::default());
    let wals = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let enforcing = network.start(1, &wals[0], "").await;
    let observing = network.start(2, &wals[1], OBSERVE).await;
    network.until_shared().await;

    let traces = Vec::from_iter(1..=40);
    enforcing.send_as("", &traces).await;
    observing.send_as("", &traces).await;
    let counts = || [&enforcing, &observing].map(|node| node.decided_spans("not_sampled"));
    until("all are decided", || {
        counts().iter().sum::<u64>() == 80 && is_drained(&enforcing) && is_drained(&observing)
    })
    .await;

    let [dropped, observed] = counts();
    assert!(dropped > 0 && observed > 0);
    assert_eq!(enforcing.queue().unwrap().dropped["not_sampled"], dropped);
    assert_eq!(enforcing.forwarded(), []);
    assert_eq!(forwarded_spans(&observing), observed);
    assert!(observing.forwarded().iter().all(|(_, spans)| *spans == 2));
    let reasons = observing.queue().unwrap().dropped;
    assert_eq!(Vec::from_iter(reasons.keys()), ["handed_off"]);
    enforcing.end(true).await;
    observing.end(true).await;
}
