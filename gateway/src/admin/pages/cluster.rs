//! The cluster page.

use axum::{extract::Query, response::Response};
use serde::Deserialize;
use ui::{ClusterPage, MemberRow, OwnerQuery, TenantDataNode, TraceOwner};

use super::PageRequest;
use crate::{
    admin::peer_queries::{self, PeerQuery, PeerResponses, TenantCounts, trace_id},
    app::App,
    cluster::{ClusterStatus, PeerStatus, RingKey},
    trace_tracker::TraceId,
};

#[derive(Deserialize)]
pub(super) struct SearchQuery {
    /// A trace ID or a tenant.
    #[serde(default)]
    q: String,
}

pub(super) async fn page(visit: PageRequest, Query(search): Query<SearchQuery>) -> Response {
    let standing = visit.app.services().tier().standing();
    let mut cluster = standing.map(cluster);
    if let Some(cluster) = &mut cluster {
        cluster.sought = seek(&visit.app, search.q.trim()).await;
    }
    visit.answer(ClusterPage::render(cluster.as_ref(), &visit.frame))
}

fn cluster(standing: ClusterStatus) -> ClusterPage {
    ClusterPage {
        faults: faults(&standing),
        remarks: remarks(&standing),
        name: standing.cluster,
        members: standing.peers.into_iter().map(member).collect(),
        missing: standing.missing,
        sought: OwnerQuery::default(),
    }
}

/// Finds the owners for a query. It is searched as both a trace ID and a tenant, because a tenant
/// can look like a trace ID.
async fn seek(app: &App, query: &str) -> OwnerQuery {
    let mut sought = OwnerQuery {
        query: query.to_owned(),
        trace: trace_id(query).and_then(|id| owned(app, &id)),
        ..OwnerQuery::default()
    };
    if query.is_empty() {
        return sought;
    }
    let question = PeerQuery::Tenant(query.to_owned());
    let PeerResponses { given, silent } =
        peer_queries::query_all::<TenantCounts>(app, &question).await;
    let holders = given.into_iter();
    let holders = holders.filter(|(_, holding)| *holding != TenantCounts::default());
    sought.holders = holders
        .map(|(node, holding)| TenantDataNode {
            node,
            taken: holding.taken,
            queued: holding.queued,
            bytes: holding.bytes,
        })
        .collect();
    sought.silent = silent;
    sought
}

/// Returns the owner of a trace, or `None` without a cluster.
pub(super) fn owned(app: &App, id: &TraceId) -> Option<TraceOwner> {
    let ownership = app.services().tier().ownership(RingKey::of(id))?;
    Some(TraceOwner {
        now: ownership.now,
        before: ownership.before,
    })
}

/// Problems that need an operator's attention.
fn faults(standing: &ClusterStatus) -> Vec<String> {
    let told = [
        (
            standing.superseded,
            "Another process started with this node's name and took over its data ownership.",
        ),
        (
            !standing.admitted,
            "The cluster has too few nodes for clustered components to run \
             (--cluster.wait-for-size).",
        ),
        (
            standing.minority,
            "This node sees at most half of the known members: the network may be partitioned.",
        ),
        (
            standing.left_out > 0,
            "The cluster exceeds the maximum number of members; some are assigned no work.",
        ),
    ];
    let told = told.into_iter().filter(|(is_so, _)| *is_so);
    let told = told.map(|(_, fault)| fault.to_owned());
    let conflicts = standing.conflicts.iter();
    let conflicts = conflicts.map(|name| format!("Several live members are named {name}."));
    let gossip = standing.gossip_fault.iter();
    let gossip =
        gossip.map(|fault| format!("This node receives no gossip from other members: {fault}"));
    told.chain(conflicts).chain(gossip).collect()
}

/// Conditions that are normal during a rollout, or if nodes differ on purpose.
fn remarks(standing: &ClusterStatus) -> Vec<String> {
    match standing.configurations.len() {
        0 | 1 => Vec::new(),
        many => vec![format!(
            "Members run {many} different configurations. This is expected during a rollout."
        )],
    }
}

fn member(peer: PeerStatus) -> MemberRow {
    MemberRow {
        name: peer.name,
        address: peer.addr,
        is_self: peer.is_self,
        state: peer.state.to_owned(),
        version: peer.version,
        configuration: peer.configuration,
        owed: peer.owed_bytes,
        memory: peer.memory_percent,
        rate: peer.work_rate,
    }
}
