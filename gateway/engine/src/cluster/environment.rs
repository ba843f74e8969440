//! The network, disk and clock of a node, which the simulation replaces.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use ring::{Cluster, EncryptedUdp};
use tokio::task::JoinSet;

use super::{
    JoinListing, MinimumSize, OrderTimeout, PeerAck, PeerError, PeerRequest, rpc::PeerClient,
};

pub type NodeClock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// Carries requests to other members.
pub trait PeerLink: Send + Sync {
    /// Returns once the request is durable on the member.
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>>;
}

/// Tests the node's storage.
pub trait DiskProbe: Send + Sync {
    /// See [`wal::Wal::check_writable`].
    fn check(&self, syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>>;
}

/// Everything that a member needs after it has joined.
pub struct NodeEnvironment {
    pub cluster_name: String,
    pub minimum_size: MinimumSize,
    pub balance_interval: Duration,
    pub order_timeout: OrderTimeout,
    pub join_listing: JoinListing,
    pub cluster: Arc<Cluster>,
    /// The source of gossip statistics.
    pub transport: EncryptedUdp,
    pub link: Arc<dyn PeerLink>,
    pub disk: Arc<dyn DiskProbe>,
    pub clock: NodeClock,
    pub wal: wal::Wal,
    pub storage: PathBuf,
    /// Tasks that end with the node.
    pub tasks: JoinSet<()>,
}

impl PeerLink for PeerClient {
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>> {
        Box::pin(Self::send(self, member, request))
    }
}

impl DiskProbe for wal::Wal {
    fn check(&self, syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>> {
        let wal = self.clone();
        let task = tokio::task::spawn_blocking(move || wal.check_writable(syncs));
        // The task is cancelled only when the runtime shuts down.
        Box::pin(async { task.await.unwrap_or(Ok(())) })
    }
}
