//! Rolling upgrades and rollbacks, against the wire behaviour of older releases.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use async_trait::async_trait;
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable,
    FailureDetectorConfig, Serializable, spawn_chitchat,
};
use ring::{EncodedMessage, Socket, Transport};
use tokio::time::{Instant, sleep};

use crate::{
    network::{SimulatedEndpoint, SimulatedNetwork},
    nodes::{CLUSTER, CONVERGE_WITHIN, SimulatedNodes, address, name},
};

/// The restrictions of all older releases combined. They send chitchat messages unsplit and cannot
/// decompress. The oldest reassembles at most two datagrams. A later one interleaves messages of
/// another protocol, and switches to it if a trailer starts with `c2` or a member sets `gossip`.
struct LegacyTransport(SimulatedNetwork);

struct LegacySocket(SimulatedEndpoint);

#[async_trait]
impl Transport for LegacyTransport {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(LegacySocket(self.0.bind(address))))
    }
}

#[async_trait]
impl Socket for LegacySocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let is_legacy = true;
        let mut bytes = message.serialize_to_vec();
        if matches!(message, ChitchatMessage::Syn { .. }) {
            let other_protocol = b"c2\x01\x02\x03\x04".to_vec();
            bytes.extend(&other_protocol);
            let bytes = other_protocol;
            self.0.send(to, EncodedMessage { bytes, is_legacy });
        }
        self.0.send(to, EncodedMessage { bytes, is_legacy });
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let packet = self.0.recv().await;
            if packet.datagrams <= 2
                && let Ok(message) = ChitchatMessage::deserialize(&mut &*packet.bytes)
            {
                return Ok((packet.from, message));
            }
        }
    }
}

/// Starts a bare chitchat instance that presents itself as an active member.
pub(crate) async fn start_chitchat(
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

    // Random padding makes the state of a few members too large for two datagrams.
    let padding = (0..100).map(|_| rand::random::<u64>().to_string());
    let values = [
        ("state", "active".to_owned()),
        ("padding", padding.collect()),
    ];
    let values = values.map(|(key, value)| (key.to_owned(), value));
    spawn_chitchat(config, values.into(), transport)
        .await
        .unwrap()
}

/// The members that an older release sees as active.
fn active_members(chitchat: &mut Chitchat) -> BTreeSet<String> {
    let states = chitchat
        .live_nodes()
        .filter_map(|id| chitchat.node_state(id));
    states
        .inspect(|state| assert_eq!(state.get("gossip"), None))
        .filter(|state| state.get("state") == Some("active"))
        .map(|state| state.chitchat_id().node_id.to_string())
        .collect()
}

const SIZE: u16 = 6;

struct MixedCluster {
    old: Vec<ChitchatHandle>,
    new: SimulatedNodes,
}

impl MixedCluster {
    async fn is_converged(&self) -> bool {
        let expected: BTreeSet<String> = (0..SIZE).map(name).collect();
        for old in &self.old {
            if old.with_chitchat(active_members).await != expected {
                return false;
            }
        }
        let mut views = self.new.views();
        views.all(|view| view.active().map(|member| &member.name).eq(&expected))
    }

    /// Checks convergence after the replaced process has been detected as dead.
    async fn assert_converged(&self, event: &str) {
        sleep(CONVERGE_WITHIN).await;
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(2) {
            assert!(self.is_converged().await, "not converged after {event}");
            sleep(Duration::from_millis(250)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rolling_upgrade_and_rollback_keep_one_cluster() {
    let network = SimulatedNetwork::new(1);
    network.with(|links| links.passes_fragments = true);
    let legacy = LegacyTransport(network.clone());
    let seeds: Vec<SocketAddr> = (0..SIZE).map(address).collect();
    let mut mixed = MixedCluster {
        old: Vec::new(),
        new: SimulatedNodes::start(&network, 0).await,
    };
    for number in 0..SIZE {
        mixed
            .old
            .push(start_chitchat(&legacy, number, 1, &seeds).await);
    }
    mixed.assert_converged("the start").await;
    for number in 0..SIZE {
        mixed.old.remove(0).shutdown().await.unwrap();
        let cluster = crate::nodes::join(&network, number, address(number), seeds.clone()).await;
        mixed.new.members.insert(number, (address(number), cluster));
        mixed.assert_converged("an upgrade").await;
    }
    for number in 0..SIZE {
        mixed.new.kill(number);
        let old = start_chitchat(&legacy, number, u64::MAX, &seeds).await;
        mixed.old.push(old);
        mixed.assert_converged("a rollback").await;
    }
}
