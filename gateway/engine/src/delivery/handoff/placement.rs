//! Chooses the member that receives a queue.
//!
//! The leaving node offers each destination to all members at once, and each responds with its free
//! space or a refusal. Gossip would be too old for that while other nodes hand off too.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::future::join_all;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{HandoffTarget, OfferResponse, wire::HandoffChunk};
use crate::cluster::PeerError;

/// A member that takes longer to respond to an offer is tried after the others.
const OFFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The queues of one destination, signal and tenant. They stay together, where ordering them needs
/// no gossip.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueGroup {
    /// The same in every handoff of this WAL.
    pub(super) id: u64,
    /// The space that all its queues need on the receiver.
    pub(super) bytes: u64,
}

/// How certain it is that a member delivers the data as this node would, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MemberFit {
    SameAddress,
    SameAccount,
    NoResponse,
}

/// What one handoff knows about the members.
#[derive(Debug, Default)]
pub(super) struct QueuePlacement {
    /// The destination that `responses` refer to, and whether it was offered for dead letters.
    offered: Option<(String, bool)>,
    /// The response or the refusal of each member.
    responses: HashMap<String, Result<OfferResponse, String>>,
    /// The members that get no offer until the next pass over the queues.
    silent: HashSet<String>,
    /// The member that has received a queue of each group.
    chosen: HashMap<u64, String>,
}

impl QueuePlacement {
    pub(super) fn begin_pass(&mut self) {
        self.offered = None;
        self.silent.clear();
    }

    /// Sends an offer to the members, unless the previous one had the same subject.
    pub(super) async fn offer(
        &mut self,
        target: &dyn HandoffTarget,
        nodes: &[String],
        subject: (String, bool),
        header: HandoffChunk,
    ) {
        if self.offered.as_ref() == Some(&subject) {
            return;
        }
        self.responses.clear();
        self.offered = Some(subject);
        if nodes.len() < 2 {
            return;
        }

        let offer = HandoffChunk {
            is_offer: true,
            ..header
        };
        let offer = offer.into_bytes();
        let mut asked = nodes.to_vec();
        asked.retain(|node| !self.silent.contains(node));
        let requests = asked
            .iter()
            .map(|node| timeout(OFFER_TIMEOUT, target.send(node, offer.clone())));
        let results = join_all(requests).await;
        for (node, result) in asked.into_iter().zip(results) {
            let response = match result {
                Ok(Ok(Some(response))) => Ok(response),
                Ok(Err(PeerError::Refused(refusal))) => Err(refusal.to_string()),
                Ok(Ok(None) | Err(PeerError::Unreachable(_))) | Err(_) => {
                    self.silent.insert(node);
                    continue;
                }
            };
            self.responses.insert(node, response);
        }
    }

    /// Why a member has refused the offer.
    pub(super) fn refusal(&self, node: &str) -> Option<&str> {
        let response = self.responses.get(node)?;
        response.as_ref().err().map(String::as_str)
    }

    /// Sorts the members by preference.
    pub(super) fn sort(&self, nodes: &mut [String], group: QueueGroup) {
        let describe = |node: &str| match self.responses.get(node) {
            Some(Ok(response)) if response.has_same_address => {
                (MemberFit::SameAddress, response.spare_bytes)
            }
            Some(Ok(response)) => (MemberFit::SameAccount, response.spare_bytes),
            _ => (MemberFit::NoResponse, 0),
        };
        let best = nodes.iter().map(|node| describe(node));
        let best = best.min_by_key(|(fit, spare)| (*fit, Reverse(*spare)));
        // Members with plenty of space count as equal. Rendezvous hashing then spreads the groups
        // over them, and a repeated handoff continues on the member that has the start of a queue.
        let plenty = group.bytes.max(best.map_or(0, |(_, spare)| spare / 2));
        nodes.sort_by_cached_key(|node| {
            let (fit, spare) = describe(node);
            // The rest of the group would have to go to a second member.
            let lacks_room = fit <= MemberFit::SameAccount && spare < group.bytes;
            (
                self.chosen.get(&group.id) != Some(node),
                lacks_room,
                fit,
                Reverse(spare.min(plenty)),
                xxh3_64_with_seed(node.as_bytes(), group.id),
            )
        });
    }

    /// Records that a member has received a queue, and reserves its space for the whole group.
    pub(super) fn assign(&mut self, group: QueueGroup, node: &str) {
        let previous = self.chosen.insert(group.id, node.to_owned());
        if previous.as_deref() != Some(node)
            && let Some(Ok(response)) = self.responses.get_mut(node)
        {
            response.spare_bytes = response.spare_bytes.saturating_sub(group.bytes);
        }
    }
}
