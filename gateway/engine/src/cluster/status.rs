//! The cluster status shown by the API and the CLI.

use std::collections::BTreeMap;

use ring::{Health, Member, RoutingKeys, State, View};
use serde::Serialize;

use super::{
    Quorum, RouteStatus, ZoneStatus, admission::ClusterAdmission, events::MembershipEvents,
    roster::Roster, routing::RoutingReports, withdrawal::MemberCondition,
};
use crate::telemetry::build_info::split_version;

/// A member, in the format of Alloy's API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerStatus {
    /// The node name.
    pub name: String,
    /// The gossip address.
    pub addr: String,
    /// Whether this is the node that served the request.
    pub is_self: bool,
    /// `viewer`, `participant` or `terminating`.
    pub state: &'static str,
    /// The address on which it accepts data from peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_addr: Option<String>,
    /// The availability zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The Corten version.
    pub version: String,
    /// The commit that it was built from, or empty if that is unknown.
    pub commit: String,
    /// The hash of its configuration.
    pub configuration: String,
    /// Bytes queued for destinations.
    pub pending_bytes: u64,
    /// Percentage of its memory budget in use.
    pub memory_percent: u8,
    /// Throughput of its shard in bytes per second.
    pub work_rate: u64,
}

/// The cluster's status from one node's point of view.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: String,
    /// Whether clustered components are running (`--cluster.wait-for-size`).
    pub admitted: bool,
    /// The part of the cluster that this node is in contact with.
    pub quorum: Quorum,
    /// The cause, effect and remedy, unless that is a majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum_problem: Option<String>,
    /// Whether `quorum` is anything but a majority.
    pub minority: bool,
    /// Whether a newer process with this node's name has taken over its shard.
    pub superseded: bool,
    /// Members that became unreachable without leaving.
    pub missing: Vec<String>,
    /// The bytes that each of them had queued at its last report, if this node received one.
    pub missing_pending_bytes: BTreeMap<String, u64>,
    /// Members that have recently shut down without a decommission. They keep their tenant usage.
    #[serde(skip)]
    pub stopped: Vec<String>,
    /// Names used by more than one live member.
    pub conflicts: Vec<String>,
    /// Number of live members above the size limit, which own nothing.
    pub left_out: usize,
    /// The configuration hashes, if active members run more than one.
    pub configurations: Vec<String>,
    /// The error, while gossip is down on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gossip_fault: Option<String>,
    /// Number of times gossip has failed and restarted.
    pub gossip_restarts: u64,
    /// Number of heavy targets and streams pinned to another member to balance the load.
    pub pinned: usize,
    /// Number of those that are spread over all members.
    pub spread: usize,
    /// The agreed routing key of each receiver.
    pub routing_keys: RoutingKeys,
    /// The keys that all members want, and that apply once their load has been measured.
    pub pending_routing_keys: RoutingKeys,
    /// Which signals this node's components route, and why they do not route the others.
    pub routing: Vec<RouteStatus>,
    /// The members that own no keys because they cannot serve them, each with the reason.
    pub withdrawn: BTreeMap<String, String>,
    /// A sentence for each withdrawal, each fault of a member that keeps its keys, and each skew.
    pub member_problems: Vec<String>,
    /// By how many seconds the clocks of members are ahead of this node's, if they differ.
    pub clock_skew_seconds: BTreeMap<String, i64>,
    /// The availability zones, if any member has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zones: Option<ZoneStatus>,
    /// The live members.
    pub peers: Vec<PeerStatus>,
}

impl PeerStatus {
    pub(super) fn from_member(member: &Member, view: &View) -> Self {
        let (version, commit) = split_version(&member.version);
        Self {
            name: member.name.clone(),
            addr: member.gossip.to_string(),
            is_self: member.name == view.me(),
            zone: view.zone(&member.name).map(str::to_owned),
            state: alloy_state(member.state),
            peer_addr: member.peer.map(|address| address.to_string()),
            version: version.to_owned(),
            commit: commit.to_owned(),
            configuration: member.configuration.clone(),
            pending_bytes: member.load.owed_bytes,
            memory_percent: member.load.memory_percent,
            work_rate: member.work.rate,
        }
    }
}

impl ClusterStatus {
    pub(super) fn new(
        cluster: &str,
        admission: ClusterAdmission,
        view: &View,
        gossip: &Health,
        events: &MembershipEvents,
        clock_skew_seconds: BTreeMap<String, i64>,
        roster: &Roster,
    ) -> Self {
        let mut withdrawn = BTreeMap::new();
        let mut member_problems = Vec::new();
        for member in view.members() {
            let condition = MemberCondition::read(view, &member.name);
            if let Some(reason) = condition.withdrawal {
                member_problems.push(format!(
                    "{} has withdrawn from the ring: {reason}",
                    member.name
                ));
                withdrawn.insert(member.name.clone(), reason);
            } else if let Some(fault) = condition.describe_fault(view) {
                member_problems.push(format!(
                    "{} has a fault and keeps its work: {fault}",
                    member.name
                ));
            }
        }
        for (name, seconds) in &clock_skew_seconds {
            member_problems.push(format!("clock skew: the clock of {name} differs from this node's by {seconds:+} s; synchronise the clocks"));
        }

        let routing = RoutingReports::read(view);
        Self {
            spread: view.pins().spread_keys().count(),
            routing_keys: routing.agreed(),
            pending_routing_keys: routing.pending(),
            cluster: cluster.to_owned(),
            admitted: admission.admits(),
            quorum: roster.quorum(),
            quorum_problem: roster.describe_problem(),
            minority: roster.quorum() != Quorum::Majority,
            superseded: view.is_superseded(),
            missing: roster.missing(),
            missing_pending_bytes: events.missing_backlogs(&roster.missing()),
            stopped: roster.stopped(),
            conflicts: view.conflicts().to_vec(),
            left_out: view.left_out(),
            configurations: view
                .disagreeing_configurations()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            gossip_fault: gossip.fault.clone(),
            gossip_restarts: gossip.restarts,
            withdrawn,
            member_problems,
            clock_skew_seconds,
            pinned: view.pins().len(),
            routing: Vec::new(),
            zones: None,
            peers: view
                .members()
                .map(|member| PeerStatus::from_member(member, view))
                .collect(),
        }
    }
}

/// Alloy's name for a member state.
pub(super) fn alloy_state(state: State) -> &'static str {
    match state {
        State::Joining => "viewer",
        State::Active => "participant",
        State::Leaving => "terminating",
    }
}
