//! The page for queues and dead letters, and its actions.

use std::time::Duration;

use axum::{
    extract::Query,
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use ui::{
    CompletedAction, DeadLetterRow, PageSelection, ParkedSummary, QueueRow, QueuesPage,
    RetryableFailure,
};

use super::{PageRequest, cluster_totals::sum_queues};
use crate::{
    admin::{
        dead_letters::DeadLetterQuery,
        pause::{self, PauseAction, PauseError},
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::{
        App,
        problems::{describe_lag, describe_parked},
    },
    delivery::{DeadLetterSelection, DeadLetterStats, DeadLetters},
    ledger::{self, QueueBacklog},
};

/// Maximum number of dead letters shown per destination, to keep the page small.
const SHOWN_MAX: usize = 50;

#[derive(Deserialize)]
pub(super) struct QueuePageParameters {
    /// The number of dead letters that the previous action replayed.
    replayed: Option<u64>,
    /// The number of dead letters that the previous action removed.
    removed: Option<u64>,
    /// Whether the previous action paused or resumed a destination.
    paused: Option<bool>,
    /// The destination that the previous action paused or resumed.
    component: Option<String>,
    /// Set for a partial refresh, which omits the dead letters.
    only: Option<String>,
    /// The member whose totals are shown, or `None` for all.
    node: Option<String>,
}

impl QueuePageParameters {
    fn done(&self) -> Option<CompletedAction> {
        let letters = self.replayed.map(CompletedAction::Replayed);
        let letters = letters.or(self.removed.map(CompletedAction::Removed));
        let name = self
            .component
            .clone()
            .unwrap_or_else(|| "the destination".to_owned());
        letters.or(self.paused.map(|paused| {
            if paused {
                CompletedAction::Paused(name)
            } else {
                CompletedAction::Resumed(name)
            }
        }))
    }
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

    let letters = DeadLetters::new(services.wal().clone());
    let (listed, dead_items) = match parameters.only {
        Some(_) => (Vec::new(), Vec::new()),
        None => {
            let listed = letters.list(&DeadLetterSelection::default()).await;
            (listed.unwrap_or_default(), letters.items())
        }
    };

    let mut selection = PageSelection {
        node: parameters.node.clone(),
        ..PageSelection::default()
    };
    let totals = cluster_queues(&request.app, &mut selection).await;
    let page = QueuesPage {
        totals,
        selection,
        queues,
        letters: listed.into_iter().flat_map(newest_letters).collect(),
        dead_letter_items: dead_items,
        done: parameters.done(),
    };
    request.respond(page.render(&request.frame))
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
    let mut members = query_selected::<Vec<QueueRow>>(app, &PeerQuery::Queues, selection).await;
    if members.len() > 1 {
        for (name, queues) in &mut members {
            for failure in queues.iter_mut().filter_map(|queue| queue.setback.as_mut()) {
                failure.message = format!("{name}: {}", failure.message);
            }
            for behind in queues.iter_mut().filter_map(|queue| queue.behind.as_mut()) {
                *behind = format!("{name}: {behind}");
            }
            for parked in queues.iter_mut().filter_map(|queue| queue.parked.as_mut()) {
                parked.message = format!("{name}: {}", parked.message);
            }
        }
    }
    sum_queues(members.into_values().flatten())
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
    let failure = failure.map(|failure| RetryableFailure {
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
        can_be_paused: false,
        setback: failure,
        behind,
        waiting_for,
        has_no_consumer,
        parked,
    })
}

/// Returns the newest dead letters of a destination.
fn newest_letters(stats: DeadLetterStats) -> impl Iterator<Item = DeadLetterRow> {
    let DeadLetterStats { component, letters } = stats;
    letters
        .into_iter()
        .rev()
        .take(SHOWN_MAX)
        .map(move |letter| DeadLetterRow {
            id: letter.id(),
            destination: component.clone(),
            signal: letter.key.signal.to_string(),
            tenant: letter.key.tenant.to_string(),
            items: letter.items,
            request_items: letter.request_items,
            bytes: letter.frame.bytes.len() as u64,
            words: redact::text(&letter.message).into_owned(),
            reason: letter.reason,
            refused: letter.refused_at,
        })
}

pub(super) async fn replay(request: PageRequest, Query(query): Query<DeadLetterQuery>) -> Response {
    let selection = match query.explicit_selection() {
        Ok(selection) => selection,
        Err(reason) => return (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response(),
    };
    let moved = crate::admin::dead_letters::requeue(&request.app, &selection, false).await;
    redirect_with_result(&request, "replayed", moved.map(|(moved, _)| moved.letters))
}

pub(super) async fn remove(request: PageRequest, Query(query): Query<DeadLetterQuery>) -> Response {
    let letters = DeadLetters::new(request.app.services().wal().clone());
    let selection = match query.explicit_selection() {
        Ok(selection) => selection,
        Err(reason) => return (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response(),
    };
    let moved = letters.remove(&selection).await;
    redirect_with_result(&request, "removed", moved.map(|moved| moved.letters))
}

pub(super) async fn pause(
    request: PageRequest,
    Query(query): Query<pause::PauseQuery>,
) -> Result<Redirect, PauseError> {
    pause::apply_action(&request.app, &query, PauseAction::Pause).await?;
    Ok(confirm_pause(&request, &query.component, true))
}

pub(super) async fn resume(
    request: PageRequest,
    Query(query): Query<pause::PauseQuery>,
) -> Result<Redirect, PauseError> {
    pause::apply_action(&request.app, &query, PauseAction::Resume).await?;
    Ok(confirm_pause(&request, &query.component, false))
}

/// Redirects to the page with a confirmation that names the destination.
fn confirm_pause(request: &PageRequest, component: &str, is_paused: bool) -> Redirect {
    let prefix = &request.frame.prefix;
    let component = utf8_percent_encode(component, NON_ALPHANUMERIC);
    Redirect::to(&format!(
        "{prefix}/queues?paused={is_paused}&component={component}"
    ))
}

/// Redirects to the page, with the result of the action.
fn redirect_with_result(
    request: &PageRequest,
    action: &str,
    letters: Result<u64, crate::delivery::DeadLetterError>,
) -> Response {
    let prefix = &request.frame.prefix;
    match letters {
        Ok(letters) => Redirect::to(&format!("{prefix}/queues?{action}={letters}")).into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}
