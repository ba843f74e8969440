//! Finds a *stand-in* for each scrape target that its owner lacks, as during a rollout.
//!
//! Each key has an order of the members that starts with its owner. The first member that has the
//! target scrapes it. Members gossip a digest of their targets, so only members whose targets
//! differ are queried.

mod targets;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use ring::{KeyChecksum, Ring, RingKey};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh64::xxh64;

pub(super) use self::targets::LocalTargets;
pub use self::targets::TargetKeys;
use self::targets::query_member;
use super::{PeerLink, node::NodeState};

/// How often the members' digests are compared.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often a search is repeated although no digest has changed. Removed targets expire, and other
/// members expect a reminder of the stand-ins.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// How long the claim of a 0.3.0 member must differ before this node stands in for it. This outlasts
/// the usual refresh interval of service discovery.
const CLAIM_MISMATCH_MIN: Duration = Duration::from_secs(90);

/// Keeps [`LocalTargets::stand_in_keys`] current for as long as the node is a member.
pub(super) async fn run(node: Arc<NodeState>, link: Arc<dyn PeerLink>) {
    let mut search = StandInSearch::default();
    loop {
        node.cluster.set_targets(node.targets.digest()).await;
        let owners = node.owners().borrow().clone();
        let view = node.view();
        let shared = owners
            .shared()
            .filter(|(me, ring)| ring.contains(me) && node.is_admitted() && !view.is_superseded());
        match shared {
            // Until the members agree on the ring, they may have other keys for the same targets.
            Some(_) if !owners.is_agreed() => {}
            Some((me, ring)) => {
                let reports = view.members().map(|member| {
                    let report = match member.targets {
                        Some(digest) => TargetReport::Digest(digest),
                        None => TargetReport::Claims(&member.claims),
                    };
                    (member.name.as_str(), report)
                });
                let round = SearchRound {
                    me,
                    ring,
                    fingerprint: owners.fingerprint(),
                    reports: reports.collect(),
                    targets: &node.targets,
                    link: &*link,
                };
                search.advance(&round).await;
            }
            None => {
                search = StandInSearch::default();
                node.targets.set_stand_in_keys(TargetKeys::new());
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// What a member gossips about its targets.
#[derive(Clone, Copy)]
enum TargetReport<'a> {
    /// See [`LocalTargets::digest`].
    Digest(u64),
    /// A 0.3.0 member reports only the keys that it scrapes, and cannot be queried.
    Claims(&'a BTreeMap<String, KeyChecksum>),
}

/// How a member's targets differ from this node's.
#[derive(PartialEq)]
enum TargetDifference {
    /// It has this other digest.
    Digest(u64),
    /// It runs 0.3.0, and may lack any target of these components.
    Components(BTreeSet<String>),
}

/// A search with the same inputs has the same result.
#[derive(Default, PartialEq)]
struct SearchInputs {
    ring: u64,
    digest: u64,
    /// By member.
    differences: BTreeMap<String, TargetDifference>,
}

/// The cluster as this node sees it at one check.
struct SearchRound<'a> {
    me: &'a str,
    ring: &'a Ring,
    fingerprint: u64,
    reports: BTreeMap<&'a str, TargetReport<'a>>,
    targets: &'a LocalTargets,
    link: &'a dyn PeerLink,
}

#[derive(Default)]
struct StandInSearch {
    /// Since when a member's digest, or with a component ID its claim, has differed.
    mismatches: HashMap<(String, Option<String>), Instant>,
    /// The targets that the last search found on no earlier member.
    found: TargetKeys,
    /// The inputs and time of the last search, if it was complete and confirmed the one before.
    settled: Option<(SearchInputs, Instant)>,
}

impl StandInSearch {
    async fn advance(&mut self, round: &SearchRound<'_>) {
        let digest = round.targets.digest();
        let inputs = SearchInputs {
            ring: round.fingerprint,
            digest,
            differences: self.compare_reports(round, digest),
        };
        if let Some((settled, time)) = &self.settled
            && *settled == inputs
            && time.elapsed() < REPEAT_INTERVAL
        {
            return;
        }

        let (found, is_complete) = if inputs.differences.is_empty() {
            (TargetKeys::new(), true)
        } else {
            self.search(round, &inputs.differences).await
        };

        // Members discover a new target at slightly different times, so one search is not enough.
        let mut confirmed = found.clone();
        retain_keys(&mut confirmed, |id, key| contains_key(&self.found, id, key));
        self.settled = (is_complete && confirmed == found).then(|| (inputs, Instant::now()));
        self.found = found;
        round.targets.set_stand_in_keys(confirmed);
    }

    /// Returns the differences that have lasted. Gossip makes every change look like a brief one.
    fn compare_reports(
        &mut self,
        round: &SearchRound<'_>,
        digest: u64,
    ) -> BTreeMap<String, TargetDifference> {
        let previous = std::mem::take(&mut self.mismatches);
        let mut has_lasted = |member: &str, component: Option<&String>, minimum: Duration| {
            let subject = (member.to_owned(), component.cloned());
            let since = previous.get(&subject).copied().unwrap_or_else(Instant::now);
            self.mismatches.insert(subject, since);
            since.elapsed() >= minimum
        };

        let mut differences = BTreeMap::new();
        for (&member, &report) in round.reports.iter().filter(|(name, _)| **name != round.me) {
            let difference = match report {
                TargetReport::Digest(other) => (other != digest
                    && has_lasted(member, None, CHECK_INTERVAL))
                .then_some(TargetDifference::Digest(other)),
                TargetReport::Claims(claims) => {
                    let mut expected = round.targets.expected_claims(round.ring, member);
                    expected.retain(|id, expected| match claims.get(id) {
                        Some(claim) if *claim == *expected => false,
                        Some(_) => has_lasted(member, Some(id), CLAIM_MISMATCH_MIN),
                        None => has_lasted(member, Some(id), CHECK_INTERVAL),
                    });
                    (!expected.is_empty())
                        .then(|| TargetDifference::Components(expected.into_keys().collect()))
                }
            };
            differences.extend(difference.map(|difference| (member.to_owned(), difference)));
        }
        differences
    }

    /// Returns the targets that no earlier member has, and whether all members responded.
    async fn search(
        &self,
        round: &SearchRound<'_>,
        differences: &BTreeMap<String, TargetDifference>,
    ) -> (TargetKeys, bool) {
        let local = round.targets.keys();
        let standing_in = round.targets.stand_in_keys().borrow().clone();
        let claimed: HashSet<RingKey> = self.found.values().flatten().copied().collect();
        let mut open = local.clone();
        retain_keys(&mut open, |_, key| round.ring.owner(key) != Some(round.me));

        let mut is_complete = true;
        // The owners have most targets, which leaves few keys for the other members.
        for members_of in [SearchRound::owner, SearchRound::earlier_stand_ins] {
            let mut questions = BTreeMap::<&str, HashSet<RingKey>>::new();
            for &key in open.values().flatten() {
                for member in members_of(round, key) {
                    questions.entry(member).or_default().insert(key);
                }
            }
            let queries = questions.iter().map(|(member, keys)| {
                let claimed = &claimed;
                async move {
                    match differences.get(*member)? {
                        TargetDifference::Digest(_) => {
                            query_member(round.link, member, keys, claimed).await
                        }
                        TargetDifference::Components(_) => None,
                    }
                }
            });
            let responses = join_all(queries.collect::<Vec<_>>()).await;

            for ((member, keys), response) in questions.iter().zip(responses) {
                let difference = differences.get(*member);
                is_complete &=
                    response.is_some() || !matches!(difference, Some(TargetDifference::Digest(_)));
                let is_missing = |id: &str, key| match (difference, &response) {
                    (None, _) => false,
                    (Some(TargetDifference::Components(ids)), _) => ids.contains(id),
                    (Some(_), Some(remote)) => !has_counterpart(&local, remote, id, key),
                    // A failed query changes nothing.
                    (Some(_), None) => contains_key(&standing_in, id, key),
                };
                retain_keys(&mut open, |id, key| {
                    !keys.contains(&key) || is_missing(id, key)
                });
            }
        }
        (open, is_complete)
    }
}

impl<'a> SearchRound<'a> {
    fn owner(&self, key: RingKey) -> Vec<&'a str> {
        self.ring.owner(key).into_iter().collect()
    }

    /// The members between the owner and this node. Rendezvous hashing spreads the owner's targets
    /// evenly. A 0.3.0 member never stands in.
    fn earlier_stand_ins(&self, key: RingKey) -> Vec<&'a str> {
        let rank = |member: &str| xxh64(member.as_bytes(), key.position());
        let owner = self.ring.owner(key);
        let members = self.ring.members().iter().map(String::as_str);
        members
            .filter(|member| Some(*member) != owner && rank(member) < rank(self.me))
            .filter(|member| matches!(self.reports.get(*member), Some(TargetReport::Digest(_))))
            .collect()
    }
}

/// Whether a member has this node's target. Components that only one of the two runs may have been
/// renamed, so those with the key are paired in the order of their IDs.
fn has_counterpart(local: &TargetKeys, remote: &TargetKeys, component: &str, key: RingKey) -> bool {
    if let Some(keys) = remote.get(component) {
        return keys.contains(&key);
    }
    let unpaired_local = local.iter().filter(|(id, keys)| {
        id.as_str() <= component && !remote.contains_key(*id) && keys.contains(&key)
    });
    let unpaired_remote = remote
        .iter()
        .filter(|(id, keys)| !local.contains_key(*id) && keys.contains(&key));
    unpaired_remote.count() >= unpaired_local.count()
}

fn contains_key(targets: &TargetKeys, component: &str, key: RingKey) -> bool {
    targets
        .get(component)
        .is_some_and(|keys| keys.contains(&key))
}

/// Also removes the components that have no keys left.
fn retain_keys(targets: &mut TargetKeys, keep: impl Fn(&str, RingKey) -> bool) {
    targets.retain(|component, keys| {
        keys.retain(|key| keep(component, *key));
        !keys.is_empty()
    });
}
