//! Inspects decoded messages before chitchat processes them.

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use async_trait::async_trait;
use chitchat::ChitchatMessage;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::{Socket, Transport, transport::WARN_INTERVAL};

/// Wraps a transport to drop messages from other clusters, which chitchat would log one by one, and
/// to record responses, and who sends messages while this member joins.
pub(crate) struct InboundFilter {
    transport: Box<dyn Transport>,
    shared: Arc<FilterState>,
}

struct FilterState {
    cluster: String,
    /// chitchat also gossips with this member's previous process, which may have had this address.
    own_address: SocketAddr,
    foreign: AtomicU64,
    responses: AtomicU64,
    /// `None` once the member has joined.
    senders: Mutex<Option<HashSet<SocketAddr>>>,
}

struct FilteredSocket {
    socket: Box<dyn Socket>,
    shared: Arc<FilterState>,
    warned_at: Option<Instant>,
}

impl InboundFilter {
    pub(crate) fn new(transport: impl Transport, cluster: &str, own_address: SocketAddr) -> Self {
        let shared = FilterState {
            cluster: cluster.to_owned(),
            own_address,
            foreign: AtomicU64::new(0),
            responses: AtomicU64::new(0),
            senders: Mutex::new(Some(HashSet::new())),
        };
        Self {
            transport: Box::new(transport),
            shared: Arc::new(shared),
        }
    }

    /// Number of messages received from other clusters.
    pub(crate) fn foreign(&self) -> u64 {
        self.shared.foreign.load(Ordering::Relaxed)
    }

    /// Number of responses to this member's messages.
    pub(crate) fn responses(&self) -> u64 {
        self.shared.responses.load(Ordering::Relaxed)
    }

    pub(crate) fn has_received_from(&self, address: SocketAddr) -> bool {
        let senders = self.shared.senders();
        senders.as_ref().is_some_and(|all| all.contains(&address))
    }

    pub(crate) fn stop_recording_senders(&self) {
        *self.shared.senders() = None;
    }
}

impl FilterState {
    fn senders(&self) -> MutexGuard<'_, Option<HashSet<SocketAddr>>> {
        self.senders.lock()
    }
}

#[async_trait]
impl Transport for InboundFilter {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(FilteredSocket {
            socket: self.transport.open(address).await?,
            shared: self.shared.clone(),
            warned_at: None,
        }))
    }
}

#[async_trait]
impl Socket for FilteredSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        self.socket.send(to, message).await
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (from, message) = self.socket.recv().await?;
            match &message {
                ChitchatMessage::Syn { cluster_id, .. } if *cluster_id != self.shared.cluster => {
                    self.count_foreign(from);
                    // Best effort: the reply only lets the sender log the mistake too.
                    let _ = self.socket.send(from, ChitchatMessage::BadCluster).await;
                }
                ChitchatMessage::BadCluster => self.count_foreign(from),
                _ => {
                    if from != self.shared.own_address
                        && !matches!(message, ChitchatMessage::Syn { .. })
                    {
                        self.shared.responses.fetch_add(1, Ordering::Relaxed);
                    }
                    if let Some(senders) = &mut *self.shared.senders() {
                        senders.insert(from);
                    }
                    return Ok((from, message));
                }
            }
        }
    }
}

impl FilteredSocket {
    fn count_foreign(&mut self, from: SocketAddr) {
        self.shared.foreign.fetch_add(1, Ordering::Relaxed);
        if self.warned_at.is_none_or(|at| at.elapsed() > WARN_INTERVAL) {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                %from,
                "ignoring gossip from a member of another cluster that uses the same key; check \
                 the cluster name and the join addresses"
            );
        }
    }
}
