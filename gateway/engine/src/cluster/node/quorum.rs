//! Exposes the quorum to components, and lets an operator restore it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::ClusterNode;
use crate::{
    batch::Refusal,
    boxed,
    cluster::{
        PeerAck, PeerError, PeerRequest, PeerService, Quorum, RequestMemory,
        roster::{Roster, VOTERS_MIN},
    },
};

/// How soon a node that is cut off detects that it is in a minority.
const PARTITION_DETECTION: Duration = Duration::from_secs(4);

/// The result of [`ClusterNode::forget_missing`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForgetSummary {
    /// The members that this node has forgotten.
    pub forgotten: Vec<String>,
    /// The live members that did not confirm the request.
    pub unconfirmed: Vec<String>,
}

impl ClusterNode {
    /// Whether this node is with the majority, and has rejoined it after any stall or partition.
    pub fn has_majority(&self) -> bool {
        self.node.as_ref().is_none_or(|node| {
            let roster = node.shared.roster.lock();
            roster.quorum() == Quorum::Majority
                && !roster.is_rejoining()
                && node.stall_gate.is_open()
        })
    }

    /// Whether samples that this node stores could overtake those that a majority holds back.
    pub(crate) fn is_cut_off(&self) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.shared.roster.lock().is_cut_off())
    }

    /// Whether a majority may have done this node's work at some time since `start`, because this
    /// node was cut off or stalled.
    pub fn may_be_replaced_since(&self, start: Instant) -> bool {
        self.node.as_ref().is_some_and(|node| {
            let roster = node.shared.roster.lock();
            roster.was_in_minority_since(start)
                || roster.known_members() > 1 && !node.stall_gate.is_open()
        })
    }

    /// Waits until this node would have detected a partition that began before `start`. If that takes
    /// longer than `limit`, it pings the voters, and waits only until enough of them respond. A change
    /// of the ring ends the wait, so that it delays no handover.
    #[boxed]
    pub async fn wait_for_partition_detection(&self, start: Instant, limit: Duration) {
        let delay = ring::scale_timeout(PARTITION_DETECTION);
        let mut owners = self.owners();
        let is_agreed = owners.borrow_and_update().is_agreed();
        if is_agreed && self.known_members() >= VOTERS_MIN {
            tokio::select! {
                biased;
                _ = timeout_at(start + delay, owners.changed()) => {}
                true = self.ping_voters(), if delay >= limit => {}
            }
        }
    }

    /// Returns whether so many voters respond that this node is not in a minority.
    async fn ping_voters(&self) -> bool {
        let Some(node) = &self.node else {
            return true;
        };
        let voters = node.shared.roster.lock().to_saved().voters;
        let pings = FuturesUnordered::new();
        for voter in &voters {
            pings.push(self.send(voter, PeerRequest::ping()));
        }
        reaches_half(pings).await
    }

    /// The number of members that are running or may return, including this node.
    pub fn known_members(&self) -> usize {
        let node = self.node.as_ref();
        node.map_or(1, |node| node.shared.roster.lock().known_members())
    }

    /// Makes all live members forget the missing ones. Returns `None` without a cluster.
    #[boxed]
    pub async fn forget_missing(&self) -> Option<ForgetSummary> {
        let forgotten = forget_and_log(&self.node.as_ref()?.shared.roster);
        let requests = self.live_peers().into_iter().map(|peer| async move {
            let result = self.call::<ForgetHandler>(&peer, "", Bytes::new()).await;
            result.is_err().then_some(peer)
        });
        let unconfirmed = join_all(requests).await.into_iter().flatten().collect();
        Some(ForgetSummary {
            forgotten,
            unconfirmed,
        })
    }
}

/// Whether this node and the members that respond are at least half of all. A refusal is a response.
async fn reaches_half<F>(mut pings: FuturesUnordered<F>) -> bool
where
    F: Future<Output = Result<PeerAck, PeerError>>,
{
    let total = pings.len() + 1;
    let mut present = 1;
    while Quorum::from_counts(present, total) == Quorum::Minority {
        match pings.next().await {
            None => return false,
            Some(Err(PeerError::Unreachable(_))) => {}
            Some(_) => present += 1,
        }
    }
    true
}

pub(super) struct ForgetHandler(pub(super) Arc<Mutex<Roster>>);

impl PeerService for ForgetHandler {
    const NAME: &'static str = "forget missing members";
    type Request = Bytes;
    type Response = ();

    async fn respond(&self, _: Bytes, _: RequestMemory) -> Result<(), Refusal> {
        forget_and_log(&self.0);
        Ok(())
    }
}

fn forget_and_log(roster: &Mutex<Roster>) -> Vec<String> {
    let forgotten = roster.lock().forget_missing();
    tracing::warn!(
        members = forgotten.join(", "),
        "removed the missing cluster members at an operator's request"
    );
    forgotten
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Refusal;

    #[tokio::test(start_paused = true)]
    async fn pings_rule_out_a_minority_without_waiting_for_all_members() {
        // Each peer responds, is unreachable or hangs.
        for (peers, expected) in [
            ("hr", Some(true)),
            ("uhr", Some(true)),
            ("hurr", Some(true)),
            ("uu", Some(false)),
            ("uuur", Some(false)),
            ("hhhr", None),
        ] {
            let pings = peers.chars().map(|peer| async move {
                Err::<PeerAck, _>(match peer {
                    'r' => PeerError::Refused(Refusal::unavailable("test", String::new())),
                    'u' => PeerError::Unreachable(String::new()),
                    _ => std::future::pending().await,
                })
            });
            let pings = FuturesUnordered::from_iter(pings);
            let result = tokio::time::timeout(PARTITION_DETECTION, reaches_half(pings)).await;
            assert_eq!(result.ok(), expected, "{peers}");
        }
    }
}
