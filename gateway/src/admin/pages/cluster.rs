//! The cluster page.

use axum::{extract::Query, response::Response};
use serde::Deserialize;
use ui::{ClusterPage, MemberRow, OwnerQuery, TenantDataNode, TraceOwner};

use super::{PageRequest, states::display_problem};
use crate::{
    admin::peer_queries::{self, PeerQuery, PeerResponses, TenantCounts, trace_id},
    app::App,
    cluster::{ClusterStatus, PeerStatus, RingKey},
    telemetry::build_info::join_version,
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
    let mut cluster = cluster_status.map(|status| cluster_page(&request.app, status));
    if let Some(cluster) = &mut cluster {
        cluster.sought = find_owners(&request.app, search.q.trim()).await;
    }
    request.respond(ClusterPage::render(cluster.as_ref(), &request.frame))
}

fn cluster_page(app: &App, cluster_status: ClusterStatus) -> ClusterPage {
    let backlogs = &cluster_status.missing_pending_bytes;
    let with_backlog = |name: &String| (name.clone(), backlogs.get(name).copied());
    ClusterPage {
        missing: cluster_status.missing.iter().map(with_backlog).collect(),
        problems: app
            .cluster_problems(&cluster_status)
            .into_iter()
            .map(display_problem)
            .collect(),
        name: cluster_status.cluster,
        members: cluster_status.peers.into_iter().map(member_row).collect(),
        zone_summary: cluster_status.zones.and_then(|zones| zones.summary),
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

fn member_row(peer: PeerStatus) -> MemberRow {
    MemberRow {
        name: peer.name,
        zone: peer.zone,
        address: peer.addr,
        is_self: peer.is_self,
        state: peer.state.to_owned(),
        version: join_version(&peer.version, &peer.commit),
        configuration: peer.configuration,
        owed: peer.pending_bytes,
        memory: peer.memory_percent,
        rate: peer.work_rate,
    }
}
