//! Decides whether this node is with the majority of its cluster.
//!
//! `docs/contributing/membership.md` gives the reasons for these rules.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use ring::{MEMBERS_MAX, State, View};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    JoinListing, OrderStamp, OrderTimeout,
    absence::{AbsenceEvidence, MemberAddress},
    order_timeout::OrderWait,
    withdrawal::{MemberCondition, is_withdrawn},
};

/// How long a failed member is listed, as a reminder of the data on its disk.
pub(super) const MISSING_RETENTION: Duration = Duration::from_secs(6 * 3600);

/// With fewer voters, a partition is a tie, in which both sides accept samples.
pub(super) const VOTERS_MIN: usize = 3;

/// The part of its cluster that a node is in contact with. The numbers are gossiped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Quorum {
    /// The node is new, and has not found its cluster.
    #[default]
    Unjoined = 0,
    /// Less than half.
    Minority = 1,
    /// Exactly half.
    Tie = 2,
    /// More than half.
    Majority = 3,
}

impl Quorum {
    /// The quorum of `present` out of `total` members.
    pub fn from_counts(present: usize, total: usize) -> Self {
        match (2 * present).cmp(&total) {
            Ordering::Less => Self::Minority,
            Ordering::Equal => Self::Tie,
            Ordering::Greater => Self::Majority,
        }
    }

    pub(super) fn from_number(number: u64) -> Option<Self> {
        [Self::Unjoined, Self::Minority, Self::Tie, Self::Majority]
            .into_iter()
            .find(|quorum| *quorum as u64 == number)
    }
}

/// What a member gossips about its roster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QuorumReport {
    pub(super) quorum: Quorum,
    pub(super) unreachable_voters: u64,
    /// The checksum of the names of its live members.
    pub(super) live_members: u64,
}

/// The part of the roster that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedRoster {
    pub(super) has_joined: bool,
    pub(super) voters: Vec<String>,
    /// The members that left within the order timeout.
    pub(super) left: Vec<String>,
    pub(super) addresses: BTreeMap<String, MemberAddress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MemberRole {
    /// It has not been active yet, or a majority has continued without it.
    #[default]
    NonVoter,
    Voter,
    Left,
    /// It left before this node restarted, and could not find this node if it restarted too.
    MayHaveRestarted,
}

#[derive(Debug, Default)]
struct RosterEntry {
    role: MemberRole,
    /// The process that this node last saw, or `None` if the name is from disk.
    generation: Option<u64>,
    address: Option<MemberAddress>,
    is_in_contact: bool,
    /// Whether it was last seen shutting down without a decommission.
    is_stopping: bool,
    absent_since: Option<Instant>,
}

impl RosterEntry {
    fn votes(&self) -> bool {
        matches!(self.role, MemberRole::Voter | MemberRole::MayHaveRestarted)
    }

    fn is_absent_for(&self, duration: Duration) -> bool {
        self.absent_since
            .is_some_and(|since| since.elapsed() >= duration)
    }
}

/// The other members that this node knows, and which of them count towards the majority.
#[derive(Debug)]
pub(super) struct Roster {
    order_timeout: OrderTimeout,
    listing: JoinListing,
    evidence: AbsenceEvidence,
    members: BTreeMap<String, RosterEntry>,
    /// Until this node has joined, the best quorum of its peers.
    borrowed_quorum: Option<Quorum>,
    /// The minority from which this node has not rejoined.
    minority: Option<OrderWait>,
    /// Whether there is evidence that all voters outside that minority are gone.
    are_others_gone: bool,
    /// When this node last rejoined from a minority.
    rejoined_at: Option<Instant>,
    /// Whether any member may have a backlog, for which one side of a partition would wait longer.
    may_have_backlog: bool,
    /// Whether this node has regained a quorum that does not use its ring yet.
    is_rejoining: bool,
    forgotten: Vec<String>,
}

impl Roster {
    pub(super) fn new(
        saved: SavedRoster,
        listing: JoinListing,
        order_timeout: OrderTimeout,
        view: &View,
    ) -> Self {
        let left_role = if listing.includes_self {
            MemberRole::Left
        } else {
            MemberRole::MayHaveRestarted
        };
        let voters = saved
            .voters
            .into_iter()
            .map(|name| (name, MemberRole::Voter));
        let left = saved.left.into_iter().map(|name| (name, left_role));
        let members = voters
            .chain(left)
            .filter(|(name, _)| name != view.me())
            .map(|(name, role)| {
                let address = saved.addresses.get(&name).copied();
                (
                    name,
                    RosterEntry {
                        role,
                        address,
                        ..RosterEntry::default()
                    },
                )
            });

        let mut roster = Self {
            order_timeout,
            listing,
            evidence: AbsenceEvidence::default(),
            members: members.collect(),
            borrowed_quorum: (!saved.has_joined && !listing.is_only_self())
                .then_some(Quorum::Unjoined),
            minority: None,
            are_others_gone: false,
            rejoined_at: None,
            may_have_backlog: true,
            is_rejoining: false,
            forgotten: Vec::new(),
        };
        roster.observe(view);
        roster.track_minority();
        roster
    }

    /// Whether this node is with the majority, in a tie or in a minority.
    pub(super) fn quorum(&self) -> Quorum {
        self.borrowed_quorum.unwrap_or_else(|| {
            let present = self.present_voters();
            Quorum::from_counts(present, present + self.unreachable_voters().count())
        })
    }

    pub(super) fn is_rejoining(&self) -> bool {
        self.is_rejoining
    }

    /// Whether a majority may be accepting samples, or holding them back for this node.
    pub(super) fn is_cut_off(&self) -> bool {
        self.minority.is_some_and(|wait| {
            wait.is_running()
                || !self.are_others_gone && wait.since.elapsed() < self.order_timeout.partition
        })
    }

    /// Records what the join addresses resolve to.
    pub(super) fn record_listing(&mut self, listing: JoinListing, addresses: &[SocketAddr]) {
        self.listing = listing;
        self.evidence.listed =
            (listing.failed_lookups == 0).then(|| addresses.iter().copied().collect());
    }

    /// The peer ports of the unreachable voters, while this node is in a minority.
    pub(super) fn ports_to_probe(&self) -> Vec<SocketAddr> {
        let addresses = self.unreachable_addresses().flatten();
        let ports = addresses.filter_map(|address| address.peer);
        ports.filter(|_| self.minority.is_some()).collect()
    }

    pub(super) fn record_closed_ports(&mut self, ports: BTreeSet<SocketAddr>) {
        self.evidence.closed_ports = ports;
    }

    /// A minority that outlasts the long timeout does not count, because it may be all that is left.
    pub(super) fn was_in_minority_since(&self, start: Instant) -> bool {
        self.minority
            .is_some_and(|wait| wait.since.elapsed() < self.order_timeout.long)
            || self.rejoined_at.is_some_and(|time| time >= start)
    }

    /// A backlog counts only if it precedes the minority, whose own wait creates one.
    pub(super) fn record_delivery(&mut self, may_have_backlog: bool, has_outage: bool) {
        self.may_have_backlog = may_have_backlog;
        if let Some(wait) = &mut self.minority {
            wait.extend_if(has_outage);
        }
    }

    /// Applies a view and the reports of the running peers.
    ///
    /// Returns whether this node must rejoin, because other members may have owned its keys.
    pub(super) fn update(&mut self, view: &View, peers: &[QuorumReport]) -> bool {
        let before = self.quorum();
        let has_reconnected = self.observe(view);
        if self.borrowed_quorum.is_some() {
            self.try_join(peers);
        } else {
            self.retire_missing(view, peers);
        }

        let quorum = self.quorum();
        // The other half of a tie has owned nothing if it was down.
        let must_rejoin = quorum > before && (before != Quorum::Tie || has_reconnected);
        self.is_rejoining |= must_rejoin;
        self.track_minority();
        must_rejoin
    }

    /// Records that this node routes by a ring with which this many members in contact disagree.
    pub(super) fn record_routing(&mut self, disagreeing: usize) {
        let present = self.present_voters();
        let total = present + self.unreachable_voters().count();
        self.is_rejoining &= Quorum::from_counts(present.saturating_sub(disagreeing), total)
            < Quorum::from_counts(present, total);
        self.track_minority();
    }

    /// Declares that the live members are the whole cluster, and returns those that were missing.
    pub(super) fn forget_missing(&mut self) -> Vec<String> {
        let missing = self.missing();
        self.forgotten.extend_from_slice(&missing);
        self.members.retain(|_, entry| entry.absent_since.is_none());
        self.borrowed_quorum = None;
        self.track_minority();
        missing
    }

    /// The members that an operator has removed since the last call.
    pub(super) fn take_forgotten(&mut self) -> Vec<String> {
        std::mem::take(&mut self.forgotten)
    }

    /// The number of members that are running or may return, including this node.
    pub(super) fn known_members(&self) -> usize {
        self.members.len() + 1
    }

    /// The members that became unreachable without leaving.
    pub(super) fn missing(&self) -> Vec<String> {
        self.names(|entry| {
            let has_failed = entry.role == MemberRole::NonVoter && entry.generation.is_some();
            entry.absent_since.is_some() && (entry.votes() || has_failed)
        })
    }

    /// The members that have recently shut down without a decommission, as for a restart.
    pub(super) fn stopped(&self) -> Vec<String> {
        self.names(|entry| entry.is_stopping && entry.absent_since.is_some())
    }

    pub(super) fn report(&self, view: &View) -> QuorumReport {
        QuorumReport {
            quorum: self
                .borrowed_quorum
                .map_or_else(|| self.quorum(), |_| Quorum::Unjoined),
            unreachable_voters: self.unreachable_voters().count() as u64,
            live_members: checksum_members(view),
        }
    }

    pub(super) fn to_saved(&self) -> SavedRoster {
        SavedRoster {
            has_joined: self.borrowed_quorum.is_none(),
            voters: self.names(|entry| entry.role == MemberRole::Voter),
            left: self.names(|entry| {
                matches!(entry.role, MemberRole::Left | MemberRole::MayHaveRestarted)
            }),
            addresses: self
                .members
                .iter()
                .filter_map(|(name, entry)| Some((name.clone(), entry.address?)))
                .collect(),
        }
    }

    /// The cause, effect and remedy, unless this node is with the majority.
    pub(super) fn describe_problem(&self) -> Option<String> {
        let cause = match self.borrowed_quorum {
            None if self.quorum() == Quorum::Majority => return None,
            None => {
                let names: Vec<&str> = self.unreachable_voters().collect();
                let total = names.len() + self.present_voters();
                format!("this node cannot reach {} of {total} members ({})", names.len(), names.join(", "))
            }
            Some(Quorum::Unjoined) if self.listing.others == 0 => {
                "this node has not joined a cluster, because --cluster.join-addresses resolves to no other node".to_owned()
            }
            Some(Quorum::Unjoined) => {
                "this node has not joined a cluster, because it cannot reach the nodes in --cluster.join-addresses \
                 (check that all nodes have the same cluster key and --cluster.name, and that UDP is allowed on the gossip port)".to_owned()
            }
            Some(_) => "this node is new, and its peers cannot reach a majority".to_owned(),
        };
        let refusal = if self.is_cut_off() {
            ", and refuses pushed metrics for a limited time (--cluster.order-timeout)"
        } else {
            ""
        };
        Some(format!(
            "no quorum: {cause}; it emits no aggregates{refusal}; if the other nodes are \
             permanently gone, run `corten cluster forget`"
        ))
    }

    /// Returns whether contact has resumed with a voter that may have been running without this node.
    fn observe(&mut self, view: &View) -> bool {
        let mut has_reconnected = false;
        for member in view.members().filter(|member| member.name != view.me()) {
            let entry = self.members.entry(member.name.clone()).or_default();
            let is_in_contact = view.is_in_contact(&member.name);
            has_reconnected |= entry.votes()
                && is_in_contact
                && !entry.is_in_contact
                && entry
                    .generation
                    .is_none_or(|known| known == member.generation);

            let role = match (member.state, entry.role) {
                (State::Leaving, _) => MemberRole::Left,
                (State::Joining, MemberRole::NonVoter) if !is_withdrawn(view, &member.name) => {
                    MemberRole::NonVoter
                }
                _ => MemberRole::Voter,
            };
            *entry = RosterEntry {
                role,
                generation: Some(member.generation),
                address: Some(self.evidence.locate(member, entry.address)),
                is_in_contact,
                is_stopping: role == MemberRole::Left
                    && !MemberCondition::read(view, &member.name).is_decommissioning,
                absent_since: None,
            };
        }

        let is_full = self.members.len() > 2 * MEMBERS_MAX;
        self.members.retain(|name, entry| {
            if view.member(name).is_some() {
                return true;
            }
            entry.is_in_contact = false;
            entry.absent_since.get_or_insert_with(Instant::now);
            if entry.role == MemberRole::MayHaveRestarted && self.listing.is_only_self() {
                entry.role = MemberRole::Left;
            }

            let retention = match entry.role {
                MemberRole::Left => self.order_timeout.long,
                _ => self.order_timeout.long.max(MISSING_RETENTION),
            };
            entry.votes() || !(is_full || entry.is_absent_for(retention))
        });
        has_reconnected
    }

    fn try_join(&mut self, peers: &[QuorumReport]) {
        let quorums = peers.iter().map(|peer| peer.quorum);
        let best = quorums.max().unwrap_or(Quorum::Unjoined);

        let listed = self.listing.others + self.listing.failed_lookups + 1;
        let can_found_cluster = self.listing.is_only_self()
            || !peers.is_empty() && Quorum::from_counts(peers.len() + 1, listed) >= Quorum::Tie;
        let has_joined = best == Quorum::Majority || best == Quorum::Unjoined && can_found_cluster;
        self.borrowed_quorum = (!has_joined).then_some(best);
    }

    /// Ends the votes of the members without which a majority has continued.
    fn retire_missing(&mut self, view: &View, peers: &[QuorumReport]) {
        let live_members = checksum_members(view);
        let is_agreed = peers.iter().all(|peer| peer.live_members == live_members);
        // The report of a peer that has fallen silent may be from before a partition.
        let is_silent = |entry: &RosterEntry| {
            entry.votes() && entry.absent_since.is_none() && !entry.is_in_contact
        };
        if !is_agreed || self.members.values().any(is_silent) {
            return;
        }

        let is_majority = self.quorum() == Quorum::Majority;
        let follows_peer = peers.iter().any(|peer| {
            peer.quorum == Quorum::Majority && (peer.unreachable_voters == 0 || !is_majority)
        });
        let wait = if follows_peer || is_majority && self.present_voters() >= VOTERS_MIN {
            Duration::ZERO
        } else if is_majority {
            self.order_timeout.long
        } else {
            return;
        };

        for entry in self.members.values_mut() {
            if entry.votes() && entry.is_absent_for(wait) {
                entry.role = MemberRole::NonVoter;
            }
        }
    }

    fn track_minority(&mut self) {
        if self.quorum() == Quorum::Minority {
            self.minority
                .get_or_insert_with(|| OrderWait::start(self.order_timeout, self.may_have_backlog));
            let addresses: Vec<_> = self.unreachable_addresses().collect();
            // A new node shares the quorum of its peers, and does not know whom they miss.
            self.are_others_gone = !addresses.is_empty()
                && addresses
                    .iter()
                    .all(|address| address.is_some_and(|it| self.evidence.is_gone(it)));
        } else if !self.is_rejoining && self.minority.take().is_some() {
            self.rejoined_at = Some(Instant::now());
        }
    }

    fn present_voters(&self) -> usize {
        let voters = self.members.values().filter(|entry| entry.votes());
        voters.filter(|entry| entry.is_in_contact).count() + 1
    }

    fn unreachable_voters(&self) -> impl Iterator<Item = &str> {
        self.members
            .iter()
            .filter(|(_, entry)| entry.votes() && !entry.is_in_contact)
            .map(|(name, _)| name.as_str())
    }

    fn unreachable_addresses(&self) -> impl Iterator<Item = Option<MemberAddress>> {
        self.unreachable_voters()
            .map(|name| self.members[name].address)
    }

    fn names(&self, is_selected: impl Fn(&RosterEntry) -> bool) -> Vec<String> {
        let selected = self.members.iter().filter(|(_, entry)| is_selected(entry));
        selected.map(|(name, _)| name.clone()).collect()
    }
}

fn checksum_members(view: &View) -> u64 {
    view.members()
        .map(|member| u64::from(OrderStamp::writer_id(&member.name)))
        .sum()
}
