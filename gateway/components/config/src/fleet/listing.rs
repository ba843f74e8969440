//! Merges the inventories of all nodes into one list of edges.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use engine::cluster::{ClusterNode, Json, PeerService, RequestMemory, ServiceResult};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    EdgeStatus,
    groups::FleetGroup,
    inventory::{EdgeInventory, EdgeKey, EdgeRecord, now_milliseconds},
};

/// The edges in one response from a peer, which is limited to 4 MiB.
const PAGE_EDGES: usize = 400;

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
    /// Counts the edges by group and running revision.
    pub fn count_revisions(&self) -> Vec<RevisionCount> {
        let mut counts = BTreeMap::<_, BTreeMap<&str, u64>>::new();
        for edge in &self.edges {
            let states = counts
                .entry((&edge.group, &edge.running_revision))
                .or_default();
            *states.entry(edge.state()).or_default() += 1;
        }
        counts
            .into_iter()
            .map(|((group, revision), states)| RevisionCount {
                group: group.clone(),
                revision: revision.clone(),
                edges: states.values().sum(),
                states: Vec::from_iter(
                    states
                        .iter()
                        .map(|(state, count)| format!("{count} {state}")),
                )
                .join(", "),
            })
            .collect()
    }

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

/// The edges of one group that run one revision.
#[derive(Debug, PartialEq, Eq)]
pub struct RevisionCount {
    pub group: String,
    /// Empty if it is unknown.
    pub revision: String,
    pub edges: u64,
    /// Such as `1 unhealthy, 7 verified`.
    pub states: String,
}

/// Part of one node's inventory.
#[derive(Serialize, Deserialize)]
pub(super) struct InventoryPage {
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
}

/// Returns the page of a node's inventory that starts at a key.
pub(super) struct InventoryService(pub(super) Arc<FleetState>);

impl PeerService for InventoryService {
    const NAME: &'static str = "";
    type Request = Json<EdgeKey>;
    type Response = InventoryPage;

    async fn respond(&self, first: Self::Request, _: RequestMemory) -> ServiceResult<Self> {
        let inventory = self.0.inventory.lock();
        let mut rest = inventory
            .edges
            .range(first.0..)
            .map(|(key, record)| (key.clone(), record.clone()));
        Ok(InventoryPage {
            edges: rest.by_ref().take(PAGE_EDGES).collect(),
            next: rest.next().map(|(key, _)| key),
            start_time: inventory.start_time,
            truncated_groups: inventory.truncated_groups.clone(),
        })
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
        let call = cluster.call::<InventoryService>(peer, component, Json(first));
        let page = call.await.ok()?;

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
    fn edges_are_counted_by_running_revision() {
        let edges = [("a", false), ("b", false), ("a", true), ("a", false)].map(
            |(revision, is_unhealthy)| EdgeStatus {
                group: "stores".into(),
                running_revision: revision.into(),
                is_unhealthy,
                ..EdgeStatus::default()
            },
        );
        let listing = FleetListing {
            edges: edges.into(),
            ..FleetListing::default()
        };
        let counts = listing.count_revisions();
        let counts = counts
            .iter()
            .map(|count| (&*count.revision, count.edges, &*count.states));
        assert_eq!(
            Vec::from_iter(counts),
            [("a", 3, "2 pending, 1 unhealthy"), ("b", 1, "1 pending")]
        );
    }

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
