//! Copies read positions to the other cluster members, which need them if this node crashes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use engine::cluster::{ClusterNode, PeerService, RequestMemory, ServiceResult};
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

impl<const N: usize> PeerService for PeerCheckpoints<N> {
    const NAME: &'static str = "positions of ";
    type Request = Bytes;
    type Response = ();

    async fn respond(&self, positions: Bytes, _: RequestMemory) -> ServiceResult<Self> {
        let entries = positions.chunks_exact((1 + N) * size_of::<u64>());
        self.0.lock().extend(entries.map(|mut entry| {
            let target = entry.get_u64();
            (target, std::array::from_fn(|_| entry.get_u64()))
        }));
        Ok(())
    }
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
pub(super) async fn send_to_peers<const N: usize>(cluster: ClusterNode, id: Arc<str>, body: Bytes) {
    let peers = cluster.active_peers();
    let calls = peers
        .iter()
        .map(|peer| cluster.call::<PeerCheckpoints<N>>(peer, &id, body.clone()));
    join_all(calls).await;
}
