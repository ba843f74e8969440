//! Copies read positions to the other cluster members, which need them if this node crashes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use engine::{
    batch::{MemoryReservation, RequestMetadata, Signal, Tenant},
    cluster::{ClusterNode, PeerAck, PeerFuture, PeerHandler, PeerRequest},
};
use futures::future::join_all;
use parking_lot::Mutex;

/// How often a node sends the positions of its targets.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// The last positions that other members have sent, by target.
#[derive(Default)]
pub(super) struct PeerCheckpoints<const N: usize>(Mutex<HashMap<u64, [u64; N]>>);

impl<const N: usize> PeerCheckpoints<N> {
    pub(super) fn get(&self, target: u64) -> Option<[u64; N]> {
        self.0.lock().get(&target).copied()
    }

    pub(super) fn retain(&self, exists: impl Fn(u64) -> bool) {
        self.0.lock().retain(|target, _| exists(*target));
    }
}

impl<const N: usize> PeerHandler for PeerCheckpoints<N> {
    fn handle(&self, request: PeerRequest, _: Option<Arc<MemoryReservation>>) -> PeerFuture<'_> {
        let entries = request.body.chunks_exact((1 + N) * size_of::<u64>());
        self.0.lock().extend(entries.map(|mut entry| {
            let target = entry.get_u64();
            (target, std::array::from_fn(|_| entry.get_u64()))
        }));
        Box::pin(async { Ok(PeerAck::default()) })
    }
}

/// The component ID itself is the name of the handler for handoffs.
pub(super) fn handler_name(component: &str) -> String {
    format!("positions of {component}")
}

pub(super) fn encode_positions<const N: usize>(
    positions: impl Iterator<Item = (u64, [u64; N])>,
) -> Bytes {
    let mut body = Vec::new();
    for (target, position) in positions {
        body.put_u64(target);
        body.extend(position.into_iter().flat_map(u64::to_be_bytes));
    }
    body.into()
}

/// Failures are ignored: a member with an older checkpoint, or none, only rereads more lines.
pub(super) async fn send_to_peers(cluster: ClusterNode, component: Arc<str>, body: Bytes) {
    let request = PeerRequest {
        component: handler_name(&component),
        signal: Signal::Logs,
        tenant: Tenant::default(),
        metadata: RequestMetadata::default(),
        client: None,
        ring: None,
        otlp: None,
        revision: None,
        body,
    };
    let peers = cluster.active_peers();
    join_all(peers.iter().map(|peer| cluster.send(peer, request.clone()))).await;
}
