//! The members as the API and the command line show them.

use ring::{Health, Member, State, View};
use serde::Serialize;

use super::admission::Admission;

/// A member, in the words of Alloy's API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// Where it gossips.
    pub addr: String,
    /// Whether it is the node that was asked.
    pub is_self: bool,
    /// `viewer`, `participant` or `terminating`.
    pub state: &'static str,
    /// Where it takes what belongs to it from its peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_addr: Option<String>,
    /// The version of its program.
    pub version: String,
    /// The hash of its configuration.
    pub configuration: String,
    /// Bytes that it has queued for destinations.
    pub pending_bytes: u64,
    /// The same under the name that scripts may know it by.
    pub owed_bytes: u64,
    /// Share of its memory budget in use, in percent.
    pub memory_percent: u8,
    /// What it does of what is shared out, in bytes a second.
    pub work_rate: u64,
}

/// How the cluster stands, as one node sees it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Standing {
    /// The cluster's name.
    pub cluster: String,
    /// Whether clustered components work: enough members are there (`--cluster.wait-for-size`).
    pub admitted: bool,
    /// Whether it sees half of the members that it knows of, or fewer.
    pub minority: bool,
    /// Whether a later start of this node owns what this one owned.
    pub superseded: bool,
    /// Members that are not heard any more, although they did not say that they leave.
    pub missing: Vec<String>,
    /// Names that several living members have.
    pub conflicts: Vec<String>,
    /// How many living members are too many for a cluster, and own nothing.
    pub left_out: usize,
    /// Hashes of configurations, if active members run more than one.
    pub configurations: Vec<String>,
    /// Why this node hears nothing of the others at the moment; none if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gossip_fault: Option<String>,
    /// How often the gossip has ended and begun again since the node started.
    pub gossip_restarts: u64,
    /// Heavy targets and streams that belong to other members than the ring says, so that all do about the
    /// same.
    pub pinned: usize,
    /// Who is there.
    pub peers: Vec<Peer>,
}

impl Peer {
    pub(super) fn of(member: &Member, me: &str) -> Self {
        Self {
            name: member.name.clone(),
            addr: member.gossip.to_string(),
            is_self: member.name == me,
            state: word(member.state),
            peer_addr: member.peer.map(|address| address.to_string()),
            version: member.version.clone(),
            configuration: member.configuration.clone(),
            pending_bytes: member.load.owed_bytes,
            owed_bytes: member.load.owed_bytes,
            memory_percent: member.load.memory_percent,
            work_rate: member.work.rate,
        }
    }
}

impl Standing {
    pub(super) fn new(cluster: &str, admission: Admission, view: &View, gossip: &Health) -> Self {
        Self {
            cluster: cluster.to_owned(),
            admitted: admission.admits(),
            minority: view.is_minority(),
            superseded: view.is_superseded(),
            missing: view.missing().to_vec(),
            conflicts: view.conflicts().to_vec(),
            left_out: view.left_out(),
            configurations: view
                .disagreeing_configurations()
                .into_iter()
                .map(str::to_owned)
                .collect(),
            gossip_fault: gossip.fault.clone(),
            gossip_restarts: gossip.restarts,
            pinned: view.pins().len(),
            peers: view
                .members()
                .map(|member| Peer::of(member, view.me()))
                .collect(),
        }
    }
}

/// Alloy's word for what a member is doing.
pub(super) fn word(state: State) -> &'static str {
    match state {
        State::Joining => "viewer",
        State::Active => "participant",
        State::Leaving => "terminating",
    }
}
