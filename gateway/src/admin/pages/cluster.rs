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

pub(super) async fn page(request: PageRequest, Query(search): Query<SearchQuery>) -> Response {
    let cluster_status = request.app.services().cluster().status();
    let mut cluster = cluster_status.map(cluster_page);
    if let Some(cluster) = &mut cluster {
        cluster.sought = find_owners(&request.app, search.q.trim()).await;
    }
    request.respond(ClusterPage::render(cluster.as_ref(), &request.frame))
}

fn cluster_page(cluster_status: ClusterStatus) -> ClusterPage {
    ClusterPage {
        faults: list_faults(&cluster_status),
        remarks: list_remarks(&cluster_status),
        name: cluster_status.cluster,
        members: cluster_status.peers.into_iter().map(member_row).collect(),
        missing: cluster_status
            .missing
            .iter()
            .map(|name| {
                (
                    name.clone(),
                    cluster_status.missing_pending_bytes.get(name).copied(),
                )
            })
            .collect(),
        sought: OwnerQuery::default(),
    }
}

/// Finds the owners for a query. It is searched as both a trace ID and a tenant, because a tenant
/// can look like a trace ID.
async fn find_owners(app: &App, query: &str) -> OwnerQuery {
    let mut sought = OwnerQuery {
        query: query.to_owned(),
        trace: trace_id(query).and_then(|id| trace_owner(app, &id)),
        ..OwnerQuery::default()
    };
    if query.is_empty() {
        return sought;
    }

    let peer_query = PeerQuery::Tenant(query.to_owned());
    let PeerResponses { given, silent } =
        peer_queries::query_all::<TenantCounts>(app, &peer_query).await;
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
pub(super) fn trace_owner(app: &App, id: &TraceId) -> Option<TraceOwner> {
    let ownership = app
        .services()
        .cluster()
        .ownership(RingKey::from_identity(id))?;
    Some(TraceOwner {
        now: ownership.now,
        before: ownership.before,
    })
}

/// Problems that need an operator's attention.
fn list_faults(cluster_status: &ClusterStatus) -> Vec<String> {
    let conditions = [
        (
            cluster_status.superseded,
            "Another process started with this node's name and took over its data ownership.",
        ),
        (
            !cluster_status.admitted,
            "The cluster has too few nodes for clustered components to run \
             (--cluster.wait-for-size).",
        ),
        (
            cluster_status.left_out > 0,
            "The cluster exceeds the maximum number of members; some are assigned no work.",
        ),
    ];
    let conditions = conditions.into_iter().filter(|(applies, _)| *applies);
    let conditions = conditions.map(|(_, fault)| fault.to_owned());

    let conflicts = cluster_status.conflicts.iter();
    let conflicts = conflicts.map(|name| format!("Several live members are named {name}."));
    let gossip = cluster_status.gossip_fault.iter();
    let gossip =
        gossip.map(|fault| format!("This node receives no gossip from other members: {fault}"));

    conditions
        .chain(cluster_status.quorum_problem.clone())
        .chain(conflicts)
        .chain(gossip)
        .chain(cluster_status.member_problems.clone())
        .collect()
}

/// Conditions that are normal during a rollout, or if nodes differ on purpose.
fn list_remarks(cluster_status: &ClusterStatus) -> Vec<String> {
    let mut remarks = match cluster_status.configurations.len() {
        0 | 1 => Vec::new(),
        many => vec![format!(
            "Members run {many} different configurations. This is expected during a rollout."
        )],
    };
    if let Some(zones) = &cluster_status.zones {
        remarks.extend(zones.summary.clone());
    }
    remarks
}

fn member_row(peer: PeerStatus) -> MemberRow {
    MemberRow {
        name: peer.name,
        zone: peer.zone,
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
