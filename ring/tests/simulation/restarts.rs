//! Restarts of members, and of gossip within a member.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, FailureDetectorConfig,
    spawn_chitchat,
};
use ring::{Pins, RingKey, Socket, Transport};
use tokio::time::sleep;

use crate::{
    network::SimulatedNetwork,
    nodes::{CLUSTER, CONVERGE_WITHIN, SimulatedNodes, address, join, name},
    size_from_env,
};

/// Starts a bare chitchat instance that presents itself as an active member.
async fn start_chitchat(
    transport: &dyn Transport,
    number: u16,
    generation: u64,
    seeds: &[SocketAddr],
) -> ChitchatHandle {
    let interval = Duration::from_millis(500);
    let hour = Duration::from_secs(3600);
    let detector = FailureDetectorConfig::new(12.0, 1000, interval * 4, interval, hour);
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(name(number), generation, address(number)),
        cluster_id: CLUSTER.to_owned(),
        gossip_interval: interval,
        listen_addr: address(number),
        seed_nodes: seeds.iter().map(ToString::to_string).collect(),
        failure_detector_config: detector,
        marked_for_deletion_grace_period: hour,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    let values = vec![("state".to_owned(), "active".to_owned())];
    spawn_chitchat(config, values, transport).await.unwrap()
}

/// Peers keep relaying the heartbeats of the killed process for a moment.
#[tokio::test(start_paused = true)]
async fn immediate_restart_is_not_a_name_conflict() {
    let mut nodes = SimulatedNodes::start(&SimulatedNetwork::new(1), 7).await;
    nodes.converge("the start").await;
    for offset in [0, 100] {
        for number in 0..7 {
            nodes.kill(number);
            nodes.add(number, address(number + offset)).await;
            assert!(nodes.views().all(|view| view.conflicts().is_empty()));
        }
    }
    nodes.converge("all restarts").await;
}

#[tokio::test(start_paused = true)]
async fn restart_outranks_a_generation_from_the_future() {
    const FUTURE: u64 = u64::MAX / 2;
    let network = SimulatedNetwork::new(1);
    let mut nodes = SimulatedNodes::start(&network, 2).await;
    let generation = |nodes: &SimulatedNodes| {
        let view = nodes.views().next().unwrap();
        view.member(&name(2)).map(|member| member.generation)
    };
    let earlier = start_chitchat(&network, 2, FUTURE, &nodes.addresses()).await;
    sleep(CONVERGE_WITHIN).await;
    assert_eq!(generation(&nodes), Some(FUTURE));
    earlier.shutdown().await.unwrap();
    nodes.add(2, address(2)).await;
    sleep(CONVERGE_WITHIN).await;
    assert!(nodes.is_converged());
    assert_eq!(generation(&nodes), Some(FUTURE + 1));
    assert!(nodes.views().all(|view| !view.is_superseded()));
}

#[tokio::test(start_paused = true)]
async fn digest_stays_bounded_while_two_members_crash_loop() {
    let mut nodes = SimulatedNodes::start(&SimulatedNetwork::new(1), 4).await;
    nodes.converge("the start").await;
    // A start takes three seconds, so 1,200 restarts are one hour.
    for restart in 0..size_from_env("RING_RESTARTS", 50_u16) {
        let number = 2 + restart % 2;
        let address = nodes.kill(number);
        nodes.add(number, address).await;
        for (number, (_, cluster)) in &nodes.members {
            // The stable members list each dead process for a minute after detecting its failure.
            let limit = if *number < 2 { 30 } else { 12 };
            let entries = cluster.health().digest_entries;
            assert!(entries <= limit, "member {number} lists {entries}");
        }
    }
    nodes.converge("the crash loop").await;
}

#[tokio::test(start_paused = true)]
async fn pins_survive_a_rolling_restart() {
    let mut nodes = SimulatedNodes::start(&SimulatedNetwork::new(1), 4).await;
    nodes.converge("the start").await;
    let key = RingKey::from_identity(b"heavy");
    let pins: Pins = format!("7\n{key}, corten-2").parse().unwrap();
    nodes.cluster(3).pin(&pins).await;
    sleep(CONVERGE_WITHIN).await;
    for number in 0..4 {
        let address = nodes.kill(number);
        nodes.converge("a kill").await;
        nodes.add(number, address).await;
        nodes.converge("a restart").await;
        sleep(CONVERGE_WITHIN).await;
        for view in nodes.views() {
            assert_eq!(*view.pins(), pins);
            assert_eq!(view.ring().owner(key), Some("corten-2"));
        }
    }
}

/// A transport whose socket fails or panics once when a flag is set.
#[derive(Clone)]
struct FaultyTransport {
    network: SimulatedNetwork,
    fails: Arc<AtomicBool>,
    panics: Arc<AtomicBool>,
}

struct FaultySocket {
    socket: Box<dyn Socket>,
    faults: FaultyTransport,
}

#[async_trait]
impl Transport for FaultyTransport {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.network.open(address).await?;
        let faults = self.clone();
        Ok(Box::new(FaultySocket { socket, faults }))
    }
}

#[async_trait]
impl Socket for FaultySocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let panics = self.faults.panics.swap(false, Ordering::Relaxed);
        assert!(!panics, "injected panic");
        self.socket.send(to, message).await
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        let received = self.socket.recv().await?;
        let fails = self.faults.fails.swap(false, Ordering::Relaxed);
        anyhow::ensure!(!fails, "injected error");
        Ok(received)
    }
}

#[tokio::test(start_paused = true)]
async fn gossip_restarts_after_an_error_or_panic_and_keeps_the_view() {
    let network = SimulatedNetwork::new(1);
    let mut nodes = SimulatedNodes::start(&network, 3).await;
    let faulty = FaultyTransport {
        network: network.clone(),
        fails: Arc::default(),
        panics: Arc::default(),
    };
    let cluster = join(&faulty, 3, address(3), vec![address(0)]).await;
    nodes.members.insert(3, (address(3), cluster));
    nodes.converge("the start").await;
    let health = || nodes.cluster(3).health();
    for (restarts, flag, reason) in [(1, &faulty.fails, "injected"), (2, &faulty.panics, "panic")] {
        flag.store(true, Ordering::Relaxed);
        sleep(Duration::from_millis(700)).await;
        let fault = health().fault.unwrap();
        assert!(fault.contains(reason), "{fault}");
        nodes.assert_stable(CONVERGE_WITHIN).await;
        assert_eq!((health().fault, health().restarts), (None, restarts));
    }
}
