//! Finds a *stand-in* for each scrape target that its owner's configuration lacks.
//!
//! While a rollout changes a target's URL, the owner of the old URL may have the new one, and the
//! other way round. Neither would scrape it.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use ring::RingKey;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{PeerAck, PeerFuture, PeerHandler, PeerLink, PeerRequest, node::NodeState};
use crate::batch::MemoryReservation;

/// No component has this ID.
pub(super) const TARGETS_HANDLER: &str = "check scrape targets";

/// How often the owners are queried while their claims do not add up.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// How long after its last query a member may still be standing in.
const STAND_IN_RETENTION: Duration = Duration::from_secs(30);

/// The characters of a response, which has one for each key of the query.
const KNOWN: char = '+';
const UNKNOWN: char = '-';

#[derive(Debug, Default)]
pub(super) struct StandIns {
    /// The keys of all clustered targets in this node's configuration, by component ID.
    pub(super) targets: Mutex<BTreeMap<String, HashSet<RingKey>>>,
    /// The keys for which this node stands in.
    pub(super) keys: watch::Sender<HashSet<RingKey>>,
    /// When this node last reported a key as unknown.
    last_unknown: Mutex<Option<Instant>>,
}

impl StandIns {
    /// Whether another member may be standing in for this node.
    pub(super) fn is_replaced(&self) -> bool {
        let last_unknown = *self.last_unknown.lock();
        last_unknown.is_some_and(|time| time.elapsed() < STAND_IN_RETENTION)
    }

    /// Keeps [`StandIns::keys`] current for as long as the node is a member.
    pub(super) async fn run(node: Arc<NodeState>, link: Arc<dyn PeerLink>) {
        let mut previous = HashSet::new();
        loop {
            sleep(QUERY_INTERVAL).await;
            let mut unknown = HashSet::new();
            if node.is_admitted() && (!previous.is_empty() || node.has_claim_mismatch()) {
                let queries = candidates_by_owner(&node).into_iter();
                let queries = queries.map(|(owner, keys)| query_owner(&*link, owner, keys));
                unknown.extend(join_all(queries).await.into_iter().flatten());
            }

            // An owner that is starting or reloading lacks its targets for a moment.
            let confirmed: HashSet<_> = unknown.intersection(&previous).copied().collect();
            if *node.stand_ins.keys.borrow() != confirmed {
                tracing::info!(
                    targets = confirmed.len(),
                    "scraping the targets that their owners' configurations lack"
                );
                node.stand_ins.keys.send_replace(confirmed);
            }
            previous = unknown;
        }
    }
}

/// The keys whose owners run another configuration. The members that run this node's divide them.
fn candidates_by_owner(node: &NodeState) -> BTreeMap<String, Vec<RingKey>> {
    let mut candidates = BTreeMap::<String, Vec<RingKey>>::new();
    let owners = node.owners().borrow().clone();
    let Some((me, ring)) = owners.shared() else {
        return candidates;
    };
    let view = node.view();
    let configuration = |name: &str| view.member(name).map(|member| &member.configuration);
    let members = ring.members().iter().map(String::as_str);
    let alike: Vec<&str> = members
        .filter(|name| configuration(name) == configuration(me))
        .collect();
    let Some(index) = alike.iter().position(|name| *name == me) else {
        return candidates;
    };

    for key in node.stand_ins.targets.lock().values().flatten() {
        if key.position() % alike.len() as u64 == index as u64
            && let Some(owner) = ring.owner(*key).filter(|owner| !alike.contains(owner))
        {
            candidates.entry(owner.to_owned()).or_default().push(*key);
        }
    }
    candidates
}

/// Returns the keys that the owner reports as unknown.
async fn query_owner(link: &dyn PeerLink, owner: String, keys: Vec<RingKey>) -> Vec<RingKey> {
    let body = keys.iter().flat_map(|key| key.position().to_be_bytes());
    let request = PeerRequest {
        body: body.collect::<Bytes>(),
        ..PeerRequest::empty(TARGETS_HANDLER)
    };
    let response = link.send(&owner, request).await.ok();
    let flags = response.and_then(|ack| ack.message).unwrap_or_default();
    let flagged = keys.into_iter().zip(flags.chars());
    flagged
        .filter_map(|(key, flag)| (flag == UNKNOWN).then_some(key))
        .collect()
}

impl PeerHandler for StandIns {
    fn handle(&self, request: PeerRequest, _: Option<Arc<MemoryReservation>>) -> PeerFuture<'_> {
        let targets = self.targets.lock();
        let (positions, _) = request.body.as_chunks::<8>();
        let flags = positions.iter().map(|position| {
            let key = RingKey::from_hash(u64::from_be_bytes(*position));
            let is_known = targets.values().any(|keys| keys.contains(&key));
            if is_known { KNOWN } else { UNKNOWN }
        });
        let flags: String = flags.collect();
        if flags.contains(UNKNOWN) {
            *self.last_unknown.lock() = Some(Instant::now());
        }
        Box::pin(std::future::ready(Ok(PeerAck {
            rejected: 0,
            message: Some(flags),
        })))
    }
}
