//! The links between the simulated nodes, and the DNS name by which they find each other.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use async_trait::async_trait;
use chitchat::{ChitchatMessage, transport::ChannelTransport};
use engine::cluster::{DiskProbe, PeerAck, PeerError, PeerLink, PeerRequest};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use ring::{Socket, Transport};
use tokio::time::{sleep, timeout};

use super::node::NodeHandle;

const LATENCY: Duration = Duration::from_millis(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Network {
    gossip: ChannelTransport,
    pub(super) nodes: Mutex<BTreeMap<char, NodeHandle>>,
    /// The nodes whose packets are lost, and the nodes that do not get them.
    pub(super) cuts: Mutex<Vec<(&'static str, &'static str)>>,
    pub(super) addresses: Mutex<BTreeMap<char, SocketAddr>>,
    /// Replaces `addresses` as the result of a lookup.
    pub(super) stale_dns: Mutex<Option<Vec<SocketAddr>>>,
    /// The node to which each port was assigned.
    ports: Mutex<Vec<char>>,
}

impl Network {
    /// Each start of a node has a new address, as that of a pod does.
    pub(super) fn assign_address(&self, name: char) {
        let mut ports = self.ports.lock();
        ports.push(name);
        let address = SocketAddr::from(([127, 0, 0, 1], ports.len() as u16));
        self.addresses.lock().insert(name, address);
    }

    pub(super) fn resolve(&self) -> Vec<SocketAddr> {
        let stale = self.stale_dns.lock().clone();
        stale.unwrap_or_else(|| self.addresses.lock().values().copied().collect())
    }

    fn is_cut(&self, from: char, to: char) -> bool {
        let cuts = self.cuts.lock();
        cuts.iter()
            .any(|(senders, receivers)| senders.contains(from) && receivers.contains(to))
    }
}

#[derive(Clone)]
pub(super) struct Host {
    pub(super) network: Arc<Network>,
    pub(super) name: char,
}

#[async_trait]
impl Transport for Host {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.network.gossip.open(address).await?;
        Ok(Box::new(GossipSocket(self.clone(), socket)))
    }
}

struct GossipSocket(Host, Box<dyn Socket>);

#[async_trait]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let receiver = self.0.network.ports.lock()[usize::from(to.port()) - 1];
        if self.0.network.is_cut(self.0.name, receiver) {
            return Ok(());
        }
        self.1.send(to, message).await
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        self.1.recv().await
    }
}

impl PeerLink for Host {
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>> {
        let receiver: char = member.parse().unwrap();
        let call = async move {
            sleep(LATENCY).await;
            // TCP retransmits, so a request can arrive when the partition ends.
            while self.network.is_cut(self.name, receiver)
                || self.network.is_cut(receiver, self.name)
            {
                sleep(Duration::from_secs(1)).await;
            }

            let node = self.network.nodes.lock().get(&receiver).cloned()?;
            let handler = async move {
                let response = node.services.cluster().receive(request);
                node.exited.run_until_cancelled(response).await
            };
            tokio::spawn(handler).await.unwrap()
        };

        Box::pin(async move {
            match timeout(PEER_TIMEOUT, call).await {
                Ok(Some(result)) => result.map_err(PeerError::Refused),
                Ok(None) | Err(_) => Err(PeerError::Unreachable("no response".to_owned())),
            }
        })
    }
}

impl DiskProbe for Host {
    fn check(&self, _syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>> {
        Box::pin(async { Ok(()) })
    }
}
