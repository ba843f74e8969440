//! The links, disks and egress of the simulated nodes, and their faults.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use async_trait::async_trait;
use chitchat::{ChitchatMessage, transport::ChannelTransport};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use ring::{Socket, Transport};
use tokio::time::{sleep, timeout};

use super::{super::backend::ModelBackend, node::RunningNode, plan::Fault};
use crate::{
    cluster::{DiskProbe, PeerAck, PeerError, PeerLink, PeerRequest},
    delivery::{DeliveryVerdict, Destination, ExportRequest, RetryCause, SendFuture},
};

const LATENCY: Duration = Duration::from_millis(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const SLOW_WRITE: Duration = Duration::from_secs(8);

#[derive(Clone, Default)]
pub(super) struct Network {
    gossip: ChannelTransport,
    state: Arc<Mutex<NetworkState>>,
}

#[derive(Default)]
pub(super) struct NetworkState {
    pub(super) nodes: BTreeMap<usize, RunningNode>,
    pub(super) faults: Vec<(usize, Fault)>,
}

impl Network {
    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock()
    }

    pub(super) fn has_fault(&self, node: usize, fault: Fault) -> bool {
        self.state().faults.contains(&(node, fault))
    }

    /// Whether packets are lost in one direction, so that no TCP connection works.
    fn is_partitioned(&self, node: usize) -> bool {
        self.has_fault(node, Fault::NoPacketsIn) || self.has_fault(node, Fault::NoPacketsOut)
    }
}

pub(super) fn gossip_address(node: usize) -> SocketAddr {
    ([127, 0, 0, 1], node as u16 + 1).into()
}

/// The machine that one node runs on.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) network: Network,
    pub(super) index: usize,
}

impl Host {
    fn has_fault(&self, fault: Fault) -> bool {
        self.network.has_fault(self.index, fault)
    }
}

#[async_trait]
impl Transport for Host {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(GossipSocket(
            self.clone(),
            self.network.gossip.open(address).await?,
        )))
    }
}

struct GossipSocket(Host, Box<dyn Socket>);

#[async_trait]
impl Socket for GossipSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let receiver = usize::from(to.port()) - 1;
        if self.0.has_fault(Fault::NoPacketsOut)
            || self.0.network.has_fault(receiver, Fault::NoPacketsIn)
        {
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
        let receiver: usize = member.parse().unwrap();
        let call = async move {
            if self.has_fault(Fault::NoPeerCallsOut)
                || self.network.has_fault(receiver, Fault::NoPeerCallsIn)
                || [self.index, receiver]
                    .into_iter()
                    .any(|node| self.network.is_partitioned(node))
            {
                return std::future::pending().await;
            }

            sleep(LATENCY).await;
            let node = self.network.state().nodes.get(&receiver).cloned()?;
            // The receiver continues after the sender has given up.
            let handler = async move {
                node.exited
                    .run_until_cancelled(node.services.cluster().receive(request))
                    .await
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
        Box::pin(async {
            if self.has_fault(Fault::SlowDisk) {
                sleep(SLOW_WRITE).await;
            }
            if self.has_fault(Fault::FullDisk) {
                return Err(wal::CommitError::DiskFull);
            }
            Ok(())
        })
    }
}

/// One node's route to a backend.
pub(super) struct Egress(pub(super) Host, pub(super) Arc<ModelBackend>);

impl Destination for Egress {
    fn url(&self, _: crate::batch::Signal) -> Option<&http::Uri> {
        static URL: std::sync::OnceLock<http::Uri> = std::sync::OnceLock::new();
        Some(URL.get_or_init(|| http::Uri::from_static("http://backend.invalid")))
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        if self.0.has_fault(Fault::BrokenEgress) {
            return Box::pin(async {
                DeliveryVerdict::retry(RetryCause::Unreachable, None, "no route")
            });
        }
        self.1.send(request)
    }
}
