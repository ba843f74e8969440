//! Queries between cluster members, for pages that show data from all nodes.
//!
//! They use the same transport as forwarded data, so only members can send them. A member that does
//! not support a query refuses it, and is listed as not responding.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use futures::future::join_all;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{findings, tenants::UsagePage};
use crate::{
    app::App,
    batch::Refusal,
    cluster::{ClusterStatus, HandlerGuard, Json, PeerService, RequestMemory},
    trace_tracker::TraceId,
};

/// A query to another member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerQuery {
    /// Requests a member's [`ui::ComponentDetails`] for an ID, or `null` if it has no such component.
    Component(String, super::pages::ComponentParameters),
    /// Requests a member's largest sources of data in the last `seconds`.
    Cost {
        seconds: u64,
        order: ui::CostOrder,
        #[serde(default)]
        destinations: crate::usage::DestinationFilter,
        /// The title of a table, and the page up to which its rows are needed.
        #[serde(default)]
        later_page: Option<(String, usize)>,
    },
    /// Requests the payload of a member's dead letter, for an operator who has or lacks a login.
    DeadLetter {
        letter: super::pages::LetterQuery,
        is_logged_in: bool,
    },
    /// Requests a page of a member's [`ui::DeadLetterList`]s, for all destinations or one.
    DeadLetters {
        destination: Option<String>,
        before: Option<u64>,
    },
    /// Requests a member's targets and recent data that match a search.
    Missing(String),
    /// Requests the names of the members that have crashed, as far as a member knows.
    MissingMembers,
    /// Requests a member's [`ui::OverviewPage`].
    Overview,
    /// Requests a member's [`ui::PipelineNode`]s for a module, or `null` if it has no such module.
    Pipeline(String),
    /// Requests a member's [`ui::QueueRow`]s, summed over tenants.
    Queues,
    /// Requests a member's counts for a tenant, as a [`TenantCounts`].
    Tenant(String),
    /// Requests a member's [`findings::TraceFinding`]s for a hexadecimal trace ID.
    Trace(String),
    /// Requests a page of a member's usage, starting at this tenant name.
    Usage(String),
}

/// Parses a hexadecimal trace ID. The 64-bit IDs of some tracers are padded with leading zeros.
pub(super) fn trace_id(text: &str) -> Option<TraceId> {
    let is_id = matches!(text.len(), 16 | 32) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = is_id.then(|| u128::from_str_radix(text, 16).ok())??;
    (number != 0).then(|| number.to_be_bytes())
}

/// One member's counts for a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TenantCounts {
    /// Items accepted from clients.
    pub(super) taken: u64,
    /// Items queued for destinations.
    pub(super) queued: u64,
    /// Stored size of the queued items, in bytes.
    pub(super) bytes: u64,
}

/// The responses to a query.
pub(super) struct PeerResponses<T> {
    /// Responses by member name. A node without a cluster has an empty name.
    pub(super) given: BTreeMap<String, T>,
    /// Members that did not respond or have crashed, sorted.
    pub(super) silent: Vec<String>,
}

/// Responds to queries from other members until the returned guard is dropped.
pub(super) fn register_handler(app: &Arc<App>) -> HandlerGuard {
    let handler = Arc::new(PeerQueryHandler(Arc::downgrade(app)));
    app.services().cluster().serve("", handler)
}

/// Queries all members, including this one.
pub(super) async fn query_all<T: DeserializeOwned>(
    app: &App,
    query: &PeerQuery,
) -> PeerResponses<T> {
    let status = app.services().cluster().status().unwrap_or_default();
    let peers = &status.peers;
    let others = peers.iter().filter(|peer| !peer.is_self);
    let requests = others.map(|peer| async move {
        let response = query_member(app, &peer.name, query).await;
        (peer.name.clone(), response)
    });

    let me = peers.iter().find(|peer| peer.is_self);
    let me = me.map(|peer| peer.name.clone()).unwrap_or_default();
    let own = async { (me, Some(respond_locally(app, query).await)) };
    let missing = missing_members(app, &status);
    let (own, others, mut silent) = futures::join!(own, join_all(requests), missing);

    let mut given = BTreeMap::new();
    for (name, text) in others.into_iter().chain([own]) {
        match text.and_then(|text| serde_json::from_str(&text).ok()) {
            Some(response) => drop(given.insert(name, response)),
            None => silent.push(name),
        }
    }
    silent.sort_unstable();
    PeerResponses { given, silent }
}

/// Returns the members that have crashed, and have neither returned nor been forgotten. It queries
/// the others too, because a node that started after a crash does not know of it.
pub(super) async fn missing_members(app: &App, status: &ClusterStatus) -> Vec<String> {
    let query = PeerQuery::MissingMembers;
    let others = status.peers.iter().filter(|peer| !peer.is_self);
    let requests = Vec::from_iter(others.map(|peer| query_member(app, &peer.name, &query)));
    let mut missing = status.missing.clone();
    for text in join_all(requests).await.into_iter().flatten() {
        missing.extend(serde_json::from_str::<Vec<String>>(&text).unwrap_or_default());
    }
    missing.retain(|name| status.peers.iter().all(|peer| peer.name != *name));
    missing.sort_unstable();
    missing.dedup();
    missing
}

/// Queries the members that a page has selected, and records those that did not respond.
pub(super) async fn query_selected<T: DeserializeOwned>(
    app: &App,
    query: &PeerQuery,
    selection: &mut ui::PageSelection,
) -> BTreeMap<String, T> {
    let status = app.services().cluster().status().unwrap_or_default();
    let live = status.peers.iter().map(|peer| peer.name.clone());
    selection.members = live.chain(status.missing).collect();
    selection.members.sort_unstable();
    selection.members.dedup();
    selection.node = selection
        .node
        .take()
        .filter(|node| selection.members.contains(node));
    let Some(node) = selection.node.clone() else {
        let PeerResponses { given, silent } = query_all(app, query).await;
        selection.unreachable = silent;
        return given;
    };

    let text = match status.peers.iter().find(|peer| peer.name == node) {
        Some(peer) if peer.is_self => Some(respond_locally(app, query).await),
        Some(_) => query_member(app, &node, query).await,
        None => None,
    };
    let response = text.and_then(|text| serde_json::from_str(&text).ok());
    if response.is_none() {
        selection.unreachable.push(node.clone());
    }
    response
        .map(|response| (node, response))
        .into_iter()
        .collect()
}

/// Queries one other member, and returns its response as JSON.
pub(super) async fn query_member(app: &App, member: &str, query: &PeerQuery) -> Option<String> {
    let cluster = app.services().cluster();
    let call = cluster.call::<PeerQueryHandler>(member, "", Json(query.clone()));
    call.await
        .inspect_err(|error| {
            tracing::debug!(member, "member did not respond to a query: {error:?}")
        })
        .ok()
}

/// Returns this node's response as JSON.
async fn respond_locally(app: &App, query: &PeerQuery) -> String {
    let response = match query {
        PeerQuery::Component(id, parameters) => serde_json::to_string(
            &Box::pin(super::pages::node_component(app, id, parameters)).await,
        ),
        PeerQuery::Cost {
            seconds,
            order,
            destinations,
            later_page,
        } => serde_json::to_string(&super::pages::node_cost(
            app,
            *seconds,
            *order,
            destinations,
            later_page.as_ref(),
        )),
        PeerQuery::DeadLetter {
            letter,
            is_logged_in,
        } => {
            let content = Box::pin(super::pages::node_dead_letter(app, letter, *is_logged_in));
            serde_json::to_string(&content.await)
        }
        PeerQuery::DeadLetters {
            destination,
            before,
        } => {
            let lists = super::pages::node_dead_letters(app, destination.as_deref(), *before);
            serde_json::to_string(&Box::pin(lists).await)
        }
        PeerQuery::Missing(text) => {
            serde_json::to_string(&Box::pin(super::pages::search_node(app, text)).await)
        }
        PeerQuery::MissingMembers => {
            let status = app.services().cluster().status().unwrap_or_default();
            serde_json::to_string(&status.missing)
        }
        PeerQuery::Overview => serde_json::to_string(&super::pages::overview(app).await),
        PeerQuery::Pipeline(module) => {
            serde_json::to_string(&super::pages::node_pipeline(app, module).await)
        }
        PeerQuery::Queues => serde_json::to_string(&super::pages::node_queues(app)),
        PeerQuery::Tenant(name) => serde_json::to_string(&tenant_counts(app, name)),
        PeerQuery::Usage(first) => serde_json::to_string(&UsagePage::starting_at(app, first)),
        PeerQuery::Trace(id) => match trace_id(id) {
            Some(id) => serde_json::to_string(&findings::collect_findings(app, &id).await),
            None => return String::new(),
        },
    };
    response.unwrap_or_default()
}

fn tenant_counts(app: &App, tenant: &str) -> TenantCounts {
    let mut counts = TenantCounts::default();
    for account in app.services().ledger().accounts() {
        if account.tenant != tenant {
            continue;
        }
        if !account.is_destination() {
            // Items that a processor drops also count as accepted by it, although they did not come
            // from a client.
            counts.taken += account.accepted.saturating_sub(account.lost());
        }
        if let Some(backlog) = &account.backlog {
            counts.queued += backlog.items;
            counts.bytes += backlog.bytes;
        }
    }
    counts
}

/// Handles queries from other members.
struct PeerQueryHandler(Weak<App>);

impl PeerService for PeerQueryHandler {
    const NAME: &'static str = "?";
    type Request = Json<PeerQuery>;
    type Response = String;

    async fn respond(&self, query: Self::Request, _: RequestMemory) -> Result<String, Refusal> {
        let app = self.0.upgrade();
        let app =
            app.ok_or_else(|| Refusal::unavailable("stopping", "this node is shutting down"))?;
        Ok(respond_locally(&app, &query.0).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_trace_ids() {
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        let bytes = trace_id(id).unwrap();
        assert_eq!((bytes[0], bytes[15]), (0x4b, 0x36));
        assert_eq!(trace_id(&id.to_uppercase()), Some(bytes));
        assert_eq!(trace_id(&id[16..]).unwrap()[..8], [0; 8]);
        for other in ["", "team-a", "+bf92f3577b34da6", &id[1..], &"0".repeat(32)] {
            assert_eq!(trace_id(other), None, "{other}");
        }
    }
}
