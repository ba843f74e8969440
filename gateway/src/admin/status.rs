//! The status of the node or its cluster as JSON, with the same data as the overview page.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{
    Json,
    extract::{Query, State},
};
use serde::Deserialize;
use serde_json::{Value, json};
use ui::{DestinationAccount, HealthProblem, OverviewPage, PageSelection, QueueRow, SignalFlow};

use super::pages;
use crate::app::App;

#[derive(Deserialize)]
pub(super) struct StatusQuery {
    /// Whether to add up all members of the cluster.
    #[serde(default)]
    cluster: bool,
}

/// `GET /api/v0/status`
pub(super) async fn status(
    State(app): State<Arc<App>>,
    Query(query): Query<StatusQuery>,
) -> Json<Value> {
    let mut selection = PageSelection::default();
    let (overview, queues) = if query.cluster {
        let overview = Box::pin(pages::cluster_overview(&app, PageSelection::default()));
        let queues = Box::pin(pages::cluster_queues(&app, &mut selection));
        futures::join!(overview, queues)
    } else {
        (pages::overview(&app).await, pages::node_queues(&app))
    };
    let mut status = overview_json(&overview);
    let now = SystemTime::now();
    status["cluster"] = query.cluster.into();
    let mut unreachable = [selection.unreachable, overview.selection.unreachable].concat();
    unreachable.sort_unstable();
    unreachable.dedup();
    status["unreachable"] = unreachable.into();
    status["queues"] = queues.iter().map(|row| queue_json(row, now)).collect();
    let views = app.components().await;
    let sources = views.iter().filter_map(|view| {
        let message = pages::states::describe_source(view)?;
        Some(json!({ "component": &*view.id, "message": message }))
    });
    status["sources"] = sources.collect();
    Json(status)
}

fn queue_json(queue: &QueueRow, now: SystemTime) -> Value {
    let seconds_between =
        |from: SystemTime, to: SystemTime| to.duration_since(from).unwrap_or_default().as_secs();
    let failure = queue.setback.as_ref().map(|failure| {
        json!({
            "message": failure.message,
            "since": failure.since.map(unix_seconds),
            "retryInSeconds": seconds_between(now, failure.again),
        })
    });
    json!({
        "destination": queue.destination,
        "signal": queue.signal,
        "items": queue.items,
        "bytes": queue.bytes,
        "itemsPerSecond": queue.items_rate,
        "bytesPerSecond": queue.bytes_rate,
        "oldestSeconds": queue.oldest.map(|oldest| seconds_between(oldest, now)),
        "paused": queue.paused.is_some(),
        "pausedOn": queue.paused_on,
        "setback": failure,
        "behind": queue.behind.is_some(),
        "waitingFor": queue.waiting_for,
        "noConsumer": queue.has_no_consumer,
        "parkedItems": queue.parked.as_ref().map_or(0, |parked| parked.items),
    })
}

fn overview_json(overview: &OverviewPage) -> Value {
    let (state, summary) = overview.sentence();
    let mut problems = Vec::new();
    for (list, flag) in [
        (&overview.losses, None),
        (&overview.pipeline_problems, None),
        (&overview.refusals, Some("refused")),
        (&overview.behind, Some("behind")),
        (&overview.parked, Some("parked")),
        (&overview.targets_down, Some("targetDown")),
    ] {
        for mut problem in list.iter().map(problem_json) {
            if let Some(flag) = flag {
                problem[flag] = true.into();
            }
            problems.push(problem);
        }
    }
    let warnings: Vec<_> = overview.warnings.iter().map(warning_json).collect();

    let mut status = json!({
        "state": state.word(),
        "summary": summary,
        "components": overview.components,
        "problems": problems,
        "warnings": warnings,
        "signals": overview.flows.iter().map(|flow| signal_json(flow, &overview.accounts)).collect::<Vec<_>>(),
        "destinations": overview.accounts.iter().map(destination_json).collect::<Vec<_>>(),
        "disk": {
            "queuedBytes": overview.room.owed,
            "freeBytes": overview.room.free,
            "lastsSeconds": overview.room.lasts.map(|lasts| lasts.as_secs()),
            "limitedBy": overview.room.limit,
        },
        "deadLetters": overview.dead_letters,
    });
    if let Some((active, all)) = overview.members {
        status["members"] = json!({ "active": active, "all": all });
    }
    status
}

pub(super) fn problem_json(problem: &HealthProblem) -> Value {
    json!({
        "state": problem.state.word(),
        "component": problem.component,
        "message": problem.message,
        "since": problem.since.map(unix_seconds),
    })
}

pub(super) fn warning_json(warning: &HealthProblem) -> Value {
    json!({ "component": warning.component, "message": warning.message })
}

/// Rates are in items per second. `queued` is the current number of items, which the flow's last
/// sample would lag behind.
fn signal_json(flow: &SignalFlow, accounts: &[DestinationAccount]) -> Value {
    let accounts = accounts
        .iter()
        .filter(|account| account.signal == flow.signal);
    let queued: u64 = accounts.map(|account| account.queued).sum();

    json!({
        "signal": flow.signal,
        "received": flow.received.last(),
        "delivered": flow.delivered.last(),
        "queued": queued as f64,
        "refused": flow.refused.last(),
        "dropped": flow.lost.last(),
    })
}

fn destination_json(account: &DestinationAccount) -> Value {
    let reasons = |parts: &[(String, u64)]| parts.iter().cloned().collect::<BTreeMap<_, _>>();
    json!({
        "destination": account.destination,
        "signal": account.signal,
        "accepted": account.accepted,
        "delivered": account.delivered,
        "queued": account.queued,
        "deadLettered": reasons(&account.dead_lettered),
        "dropped": reasons(&account.dropped),
    })
}

/// Converts a time to Unix seconds.
fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}
