//! Merges the inventories of all nodes into one list of edges.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use engine::{
    batch::{MemoryReservation, Refusal, RequestMetadata, Signal, Tenant},
    cluster::{ClusterNode, PeerAck, PeerFuture, PeerHandler, PeerRequest},
};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    groups::FleetGroup,
    inventory::{EdgeInventory, EdgeKey, EdgeRecord, now_milliseconds},
};
use crate::remotecfg::messages::RevisionVerdict;

/// The edges in one response from a peer, which is limited to 4 MiB.
const PAGE_EDGES: usize = 500;

/// The settings of a `fleet.server` component, apart from its listener.
#[derive(Default)]
pub(super) struct FleetSettings {
    pub(super) groups: Vec<FleetGroup>,
    pub(super) max_edges: usize,
    pub(super) silent_after: Duration,
    pub(super) expire_after: Duration,
}

/// The state of a `fleet.server` component that survives changes of its arguments.
#[derive(Default)]
pub struct FleetState {
    pub(super) settings: ArcSwap<FleetSettings>,
    pub(super) inventory: Mutex<EdgeInventory>,
}

/// The edges of one `fleet.server` component on all nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetListing {
    /// The component ID.
    pub component: String,
    /// The names of the groups.
    pub groups: Vec<String>,
    /// The edges, sorted by ID.
    pub edges: Vec<EdgeStatus>,
    /// The nodes whose records are missing.
    pub unreachable_nodes: Vec<String>,
    /// The groups that exceed `max_edges` on a node. Unmatched edges have the empty name.
    pub truncated_groups: BTreeSet<String>,
    /// For how long all polls have been recorded. A node loses its records when it stops.
    pub recorded_seconds: u64,
}

impl FleetListing {
    /// Why edges may be missing from the groups of the listed ones.
    pub fn warning(&self) -> Option<String> {
        let mut groups = self.edges.iter().map(|edge| edge.group.as_str());
        let truncated = groups.find(|group| self.truncated_groups.contains(*group));
        let cause = if truncated == Some("") {
            "more than max_edges match no group".to_owned()
        } else if let Some(group) = truncated {
            format!("the group {group:?} has more than max_edges")
        } else if self.unreachable_nodes.is_empty() {
            return None;
        } else {
            format!(
                "these nodes did not respond: {}",
                self.unreachable_nodes.join(", ")
            )
        };
        Some(format!(
            "edges of {} may be missing, because {cause}",
            self.component
        ))
    }
}

/// One edge. Revisions are hashes, and are empty if they are unknown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeStatus {
    pub id: String,
    pub name: String,
    /// The tenants that its credentials name.
    pub login: String,
    /// Empty if no group matches.
    pub group: String,
    pub is_canary: bool,
    pub version: String,
    /// The revision that this node serves to the edge.
    pub assigned_revision: String,
    /// The revision to which the verdict applies.
    pub received_revision: String,
    pub running_revision: String,
    pub verdict: RevisionVerdict,
    pub reason: String,
    /// The time since its last request.
    pub last_contact_seconds: u64,
    /// Alloy reports neither its backlog nor its poll interval.
    pub queued_items: Option<u64>,
    pub poll_seconds: Option<u64>,
    pub is_silent: bool,
    /// Whether it has unregistered.
    pub has_stopped: bool,
}

impl EdgeStatus {
    fn new(key: EdgeKey, record: EdgeRecord, settings: &FleetSettings) -> Self {
        let group = settings
            .groups
            .iter()
            .find(|group| group.name == record.poll.group);
        let assigned = group.map(|group| group.config_of(&key.id));
        let (verdict, reason) = record.verdict();
        let report = record.poll.report.as_ref();
        Self {
            is_canary: assigned.is_some_and(|(_, is_canary)| is_canary),
            assigned_revision: assigned
                .map(|(config, _)| config.hash.clone())
                .unwrap_or_default(),
            running_revision: match report {
                Some(report) => report.running.clone(),
                None if verdict == RevisionVerdict::Loaded => record.poll.received.clone(),
                None => String::new(),
            },
            verdict,
            reason: reason.to_owned(),
            last_contact_seconds: record.age().as_secs(),
            queued_items: report.map(|report| report.queued_items),
            poll_seconds: report.map(|report| report.poll_seconds),
            is_silent: !record.has_stopped && record.is_silent(settings.silent_after),
            has_stopped: record.has_stopped,
            id: key.id,
            login: key.login,
            name: record.name,
            group: record.poll.group,
            version: record.poll.version,
            received_revision: record.poll.received,
        }
    }

    /// One word for the edge's state, as in the `state` label.
    pub fn state(&self) -> &'static str {
        match self.verdict {
            _ if self.has_stopped => "stopped",
            _ if self.is_silent => "silent",
            _ if self.group.is_empty() => "unmatched",
            _ if self.received_revision != self.assigned_revision => "pending",
            RevisionVerdict::Loaded | RevisionVerdict::Unreported => "unverified",
            verdict => verdict.describe(),
        }
    }

    /// The state and the verdict, with their reason.
    pub fn describe(&self) -> String {
        let verdict = if self.group.is_empty() {
            "no group matches its login and attributes".to_owned()
        } else if self.received_revision != self.assigned_revision {
            format!("pending: has not fetched {}", self.assigned_revision)
        } else if self.reason.is_empty() {
            self.verdict.describe().to_owned()
        } else {
            format!("{}: {}", self.verdict.describe(), self.reason)
        };
        if self.has_stopped || self.is_silent {
            format!("{}; {verdict}", self.state())
        } else {
            verdict
        }
    }
}

/// Part of one node's inventory.
#[derive(Serialize, Deserialize)]
struct InventoryPage {
    edges: Vec<(EdgeKey, EdgeRecord)>,
    /// The first edge of the next page.
    next: Option<EdgeKey>,
    start_time: u64,
    truncated_groups: BTreeSet<String>,
}

impl FleetState {
    /// Lists the edges of `component`, which is this state's component, on all nodes.
    #[engine::boxed]
    pub async fn list(&self, cluster: &ClusterNode, component: &str) -> FleetListing {
        let (mut peers, missing) = cluster
            .status()
            .map(|status| (status.peers, status.missing))
            .unwrap_or_default();
        peers.retain(|peer| !peer.is_self);
        let merged = Mutex::new(self.inventory.lock().clone());
        let mut queries = Vec::new();
        for peer in &peers {
            queries.push(merge_peer(cluster, &peer.name, component, &merged));
        }
        let responses = join_all(queries).await;

        let merged = merged.into_inner();
        let settings = self.settings.load_full();
        let unreachable = peers
            .into_iter()
            .zip(responses)
            .filter(|(_, response)| response.is_none());
        let recorded = now_milliseconds().saturating_sub(merged.start_time);
        FleetListing {
            component: component.to_owned(),
            groups: settings
                .groups
                .iter()
                .map(|group| group.name.clone())
                .collect(),
            edges: merged
                .edges
                .into_iter()
                .map(|(key, record)| EdgeStatus::new(key, record, &settings))
                .collect(),
            unreachable_nodes: unreachable.map(|(peer, _)| peer.name).collect(),
            truncated_groups: merged.truncated_groups,
            recorded_seconds: if missing.is_empty() {
                recorded / 1000
            } else {
                0
            },
        }
    }

    /// Returns the page that starts at the key in `query`. Both are JSON.
    fn read_page(&self, query: &[u8]) -> serde_json::Result<String> {
        let first: EdgeKey = serde_json::from_slice(query)?;
        let inventory = self.inventory.lock();
        let mut rest = inventory
            .edges
            .range(first..)
            .map(|(key, record)| (key.clone(), record.clone()));
        let page = InventoryPage {
            edges: rest.by_ref().take(PAGE_EDGES).collect(),
            next: rest.next().map(|(key, _)| key),
            start_time: inventory.start_time,
            truncated_groups: inventory.truncated_groups.clone(),
        };
        drop(inventory);
        serde_json::to_string(&page)
    }
}

impl PeerHandler for FleetState {
    fn handle(&self, request: PeerRequest, _: Option<Arc<MemoryReservation>>) -> PeerFuture<'_> {
        let response = match self.read_page(&request.body) {
            Ok(page) => Ok(PeerAck {
                message: Some(page),
                ..PeerAck::default()
            }),
            Err(error) => Err(Refusal::malformed(format!(
                "invalid inventory query: {error}"
            ))),
        };
        Box::pin(std::future::ready(response))
    }
}

/// Adds a peer's inventory to `merged`. Returns `None` if the peer does not respond.
async fn merge_peer(
    cluster: &ClusterNode,
    peer: &str,
    component: &str,
    merged: &Mutex<EdgeInventory>,
) -> Option<()> {
    let mut next = Some(EdgeKey::default());
    while let Some(first) = next {
        let request = PeerRequest {
            component: component.to_owned(),
            signal: Signal::Logs,
            tenant: Tenant::default(),
            metadata: RequestMetadata::default(),
            client: None,
            ring: None,
            otlp: None,
            body: serde_json::to_vec(&first).ok()?.into(),
        };
        let response = cluster.send(peer, request).await.ok()?.message?;
        let page: InventoryPage = serde_json::from_str(&response).ok()?;

        let mut merged = merged.lock();
        merged.start_time = merged.start_time.max(page.start_time);
        merged.truncated_groups.extend(page.truncated_groups);
        for (key, record) in page.edges {
            merged.edges.entry(key).or_default().merge(record);
        }
        next = page.next;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_truncated_group_has_a_warning() {
        for (group, has_warning) in [("stores", false), ("offices", true), ("", true)] {
            let listing = FleetListing {
                edges: vec![EdgeStatus {
                    group: group.into(),
                    ..EdgeStatus::default()
                }],
                truncated_groups: [String::new(), "offices".to_owned()].into(),
                ..FleetListing::default()
            };
            assert_eq!(listing.warning().is_some(), has_warning, "{group}");
        }
    }
}
