//! The members of the cluster.

use axum::{extract::Query, response::Response};
use serde::Deserialize;
use ui::{Cluster, Holder, Member, Owned, Sought};

use super::Visit;
use crate::{
    admin::peer_queries::{self, Answers, Holding, Question, trace_id},
    app::App,
    cluster::{Peer, RingKey, Standing},
    trail::TraceId,
};

#[derive(Deserialize)]
pub(super) struct Search {
    /// A trace id or a tenant.
    #[serde(default)]
    q: String,
}

pub(super) async fn page(visit: Visit, Query(search): Query<Search>) -> Response {
    let standing = visit.app.services().tier().standing();
    let mut cluster = standing.map(cluster);
    if let Some(cluster) = &mut cluster {
        cluster.sought = seek(&visit.app, search.q.trim()).await;
    }
    visit.answer(Cluster::render(cluster.as_ref(), &visit.frame))
}

fn cluster(standing: Standing) -> Cluster {
    Cluster {
        faults: faults(&standing),
        remarks: remarks(&standing),
        name: standing.cluster,
        members: standing.peers.into_iter().map(member).collect(),
        missing: standing.missing,
        sought: Sought::default(),
    }
}

/// Who owns what was typed. A tenant may look like a trace id.
async fn seek(app: &App, query: &str) -> Sought {
    let mut sought = Sought {
        query: query.to_owned(),
        trace: trace_id(query).and_then(|id| owned(app, &id)),
        ..Sought::default()
    };
    if query.is_empty() {
        return sought;
    }
    let question = Question::Tenant(query.to_owned());
    let Answers { given, silent } = peer_queries::ask::<Holding>(app, &question).await;
    let holders = given.into_iter();
    let holders = holders.filter(|(_, holding)| *holding != Holding::default());
    sought.holders = holders
        .map(|(node, holding)| Holder {
            node,
            taken: holding.taken,
            queued: holding.queued,
            bytes: holding.bytes,
        })
        .collect();
    sought.silent = silent;
    sought
}

/// Whose a trace is; none without a cluster.
pub(super) fn owned(app: &App, id: &TraceId) -> Option<Owned> {
    let ownership = app.services().tier().ownership(RingKey::of(id))?;
    Some(Owned {
        now: ownership.now,
        before: ownership.before,
    })
}

/// What an operator has to see to.
fn faults(standing: &Standing) -> Vec<String> {
    let told = [
        (
            standing.superseded,
            "Another process was started under this node's name and owns what it owned.",
        ),
        (
            !standing.admitted,
            "Too few nodes are here for clustered components to work (--cluster.wait-for-size).",
        ),
        (
            standing.minority,
            "This node sees half of the members that it knows of, or fewer: the network may be split.",
        ),
        (
            standing.left_out > 0,
            "There are more members than a cluster can have; some own nothing.",
        ),
    ];
    let told = told.into_iter().filter(|(is_so, _)| *is_so);
    let told = told.map(|(_, fault)| fault.to_owned());
    let conflicts = standing.conflicts.iter();
    let conflicts = conflicts.map(|name| format!("Several living members are called {name}."));
    let gossip = standing.gossip_fault.iter();
    let gossip = gossip.map(|fault| format!("This node hears nothing of the others: {fault}"));
    told.chain(conflicts).chain(gossip).collect()
}

/// What happens while a change is rolled out, or where nodes are meant to differ.
fn remarks(standing: &Standing) -> Vec<String> {
    match standing.configurations.len() {
        0 | 1 => Vec::new(),
        many => vec![format!(
            "Members run {many} different configurations; while a change is rolled out that is as it should be."
        )],
    }
}

fn member(peer: Peer) -> Member {
    Member {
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
