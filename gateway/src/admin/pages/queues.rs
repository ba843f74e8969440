//! The page for queues and dead letters, and its actions.

use std::time::Duration;

use axum::{
    extract::Query,
    response::{Redirect, Response},
};
use serde::Deserialize;
use ui::{
    CompletedAction, DeadLetterSection, PageSelection, Pagination, ParkedSummary, QueueRow,
    QueuesPage, RetryableFailure,
};

use super::{
    PageRequest,
    action::ActionRequest,
    cluster_totals::{sum_member_queues, sum_queues},
    component_id,
};
use crate::{
    admin::{
        action::ActionError,
        dead_letters::DeadLetterQuery,
        pause::{self, PauseAction, PauseQuery},
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::{
        App,
        problems::{describe_lag, describe_parked},
    },
    ledger::{self, QueueBacklog},
};

/// Maximum number of this node's queues on a page. Each tenant has its own.
const QUEUES_MAX: usize = 200;

#[derive(Deserialize)]
pub(super) struct QueuePageParameters {
    /// The page of this node's queues.
    queue_page: Option<usize>,
    /// The ID of the result of the previous action.
    notice: Option<u64>,
    /// The destination whose dead letters are continued.
    destination: Option<String>,
    /// The WAL position before which they are continued.
    before: Option<u64>,
    /// The member whose totals are shown, or `None` for all.
    node: Option<String>,
}

pub(super) async fn page(
    request: PageRequest,
    Query(parameters): Query<QueuePageParameters>,
) -> Response {
    let services = request.app.services();
    let accounts = services.ledger().accounts();
    let can_be_paused = pause::pausable_destinations(&request.app).await;
    let mut queues: Vec<QueueRow> = accounts.into_iter().filter_map(queue_row).collect();
    for queue in &mut queues {
        queue.can_be_paused = can_be_paused.contains(&queue.destination) || queue.paused.is_some();
    }
    sort_queues(&mut queues);
    let queue_pages = Pagination::new(parameters.queue_page, QUEUES_MAX, queues.len());

    let mut selection = PageSelection {
        node: parameters.node.clone(),
        ..PageSelection::default()
    };
    let (totals, dead_letters) = futures::join!(
        Box::pin(cluster_queues(&request.app, &mut selection)),
        Box::pin(cluster_dead_letters(&request.app, &parameters)),
    );
    let page = QueuesPage {
        totals,
        selection,
        queues: queue_pages.select(queues).collect(),
        queue_pages,
        dead_letters,
        done: parameters.notice.and_then(|id| request.notices.take(id)),
    };
    request.respond(page.render(&request.frame))
}

/// Lists the dead letters of the selected members.
async fn cluster_dead_letters(app: &App, parameters: &QueuePageParameters) -> DeadLetterSection {
    let query = PeerQuery::DeadLetters {
        destination: parameters.destination.clone(),
        before: parameters.before,
    };
    let mut selection = PageSelection {
        node: parameters.node.clone(),
        ..PageSelection::default()
    };
    let nodes = query_selected(app, &query, &mut selection).await;
    DeadLetterSection {
        nodes,
        selection,
        is_continued: parameters.destination.is_some() || parameters.before.is_some(),
    }
}

/// Returns this node's queues, summed over tenants.
pub(in crate::admin) fn node_queues(app: &App) -> Vec<QueueRow> {
    let accounts = app.services().ledger().accounts();
    sum_queues(accounts.into_iter().filter_map(queue_row))
}

/// Adds up the queues of the selected members.
pub(in crate::admin) async fn cluster_queues(
    app: &App,
    selection: &mut PageSelection,
) -> Vec<QueueRow> {
    let members = query_selected::<Vec<QueueRow>>(app, &PeerQuery::Queues, selection).await;
    let has_several = members.len() + selection.unreachable.len() > 1;
    sum_member_queues(members, has_several)
}

/// Sorts by name only, so that the buttons do not move between refreshes.
fn sort_queues(queues: &mut [QueueRow]) {
    queues.sort_by(|one, other| {
        (&one.destination, &one.signal, &one.tenant).cmp(&(
            &other.destination,
            &other.signal,
            &other.tenant,
        ))
    });
}

fn queue_row(account: ledger::LedgerAccount) -> Option<QueueRow> {
    let parked = account.backlog.as_ref()?.parked.as_ref();
    let parked = parked.map(|parked| ParkedSummary {
        items: parked.items,
        message: describe_parked(&account, parked),
    });
    let lag = account.backlog.as_ref()?.lag.as_ref();
    let behind = lag.map(|lag| describe_lag(&account, lag));
    let QueueBacklog {
        items,
        bytes,
        oldest,
        speed,
        used,
        seconds_to_full,
        pause,
        last_failure: failure,
        has_no_consumer,
        waiting_for,
        ..
    } = account.backlog?;
    let failure = failure
        .filter(|_| pause.is_none())
        .map(|failure| RetryableFailure {
            message: redact::text(&failure.message).into_owned(),
            since: failure.since,
            again: failure.again,
        });

    Some(QueueRow {
        destination: account.component,
        signal: account.signal.to_string(),
        tenant: account.tenant,
        items,
        bytes,
        oldest,
        items_rate: speed.items,
        bytes_rate: speed.bytes,
        used,
        lasts: Duration::try_from_secs_f64(seconds_to_full).ok(),
        paused: pause.map(|pause| (pause.name, pause.since)),
        paused_on: Vec::new(),
        can_be_paused: false,
        setback: failure,
        behind,
        waiting_for,
        has_no_consumer,
        parked,
    })
}

pub(super) async fn replay(
    Query(query): Query<DeadLetterQuery>,
    ActionRequest(request): ActionRequest,
) -> Result<Redirect, ActionError> {
    let (moved, warning) = query.replay(request.app.clone()).await?;
    let letters = moved.letters;
    Ok(request.redirect_after(CompletedAction::Replayed { letters, warning }))
}

pub(super) async fn remove(
    Query(query): Query<DeadLetterQuery>,
    ActionRequest(request): ActionRequest,
) -> Result<Redirect, ActionError> {
    let moved = query.remove(&request.app).await?;
    Ok(request.redirect_after(CompletedAction::Removed(moved.letters)))
}

pub(super) async fn pause(
    Query(query): Query<PauseQuery>,
    ActionRequest(request): ActionRequest,
) -> Result<Redirect, ActionError> {
    pause::apply_action(&request.app, &query, PauseAction::Pause).await?;
    Ok(request.redirect_after(CompletedAction::Paused(query.component)))
}

pub(super) async fn resume(
    Query(query): Query<PauseQuery>,
    ActionRequest(request): ActionRequest,
) -> Result<Redirect, ActionError> {
    let name = query.component.as_str();
    let pauses = request.app.services().ledger().paused_queues();
    let is_paused = pauses.find_pause(name).is_some()
        || pauses.all().any(|pause| component_id(&pause.name) == name);
    // The second click of a double click finds it resumed, which is not an error.
    if is_paused {
        pause::apply_action(&request.app, &query, PauseAction::Resume).await?;
    }
    Ok(request.redirect_after(CompletedAction::Resumed(query.component)))
}
