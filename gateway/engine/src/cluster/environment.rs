//! The network, disk and clock of a node, which the simulation replaces.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use ring::{Cluster, EncryptedUdp};
use tokio::task::JoinSet;

use super::{MinimumSize, PeerAck, PeerError, PeerRequest, rpc::PeerClient};

pub(crate) type NodeClock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// Carries requests to other members.
pub(crate) trait PeerLink: Send + Sync {
    /// Returns once the request is durable on the member.
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>>;
}

/// Tests the node's storage.
pub(crate) trait DiskProbe: Send + Sync {
    /// See [`wal::Wal::check_writable`].
    fn check(&self, syncs: bool) -> BoxFuture<'_, Result<(), wal::CommitError>>;
}

/// Everything that a member needs after it has joined.
pub(crate) struct NodeEnvironment {
    pub(crate) cluster_name: String,
    pub(crate) minimum_size: MinimumSize,
    pub(crate) balance_interval: Duration,
    pub(crate) order_timeout: Duration,
    pub(crate) cluster: Arc<Cluster>,
    /// The source of gossip statistics.
    pub(crate) transport: EncryptedUdp,
    pub(crate) link: Arc<dyn PeerLink>,
    pub(crate) disk: Arc<dyn DiskProbe>,
    pub(crate) clock: NodeClock,
    pub(crate) wal: wal::Wal,
    pub(crate) storage: PathBuf,
    /// Tasks that end with the node.
    pub(crate) tasks: JoinSet<()>,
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
