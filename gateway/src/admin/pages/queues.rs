//! The page for queues and dead letters, and its actions.

use std::{collections::HashMap, time::Duration};

use axum::{
    extract::Query,
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use serde::Deserialize;
use ui::{Done, Letter, Queue, Queues, RetryableFailure};

use super::PageRequest;
use crate::{
    admin::{
        dead_letters::Choice,
        pause::{self, PauseAction, Refusal},
        redact,
    },
    delivery::{DeadLetters, Kept, Selection},
    ledger::{self, Owed},
};

/// Maximum number of dead letters shown per destination, to keep the page small.
const SHOWN_MAX: usize = 50;

#[derive(Deserialize)]
pub(super) struct Parameters {
    /// The number of dead letters that the previous action replayed.
    replayed: Option<u64>,
    /// The number of dead letters that the previous action removed.
    removed: Option<u64>,
    /// Whether the previous action paused or resumed a destination.
    paused: Option<bool>,
    /// Set for a partial refresh, which omits the dead letters.
    only: Option<String>,
}

impl Parameters {
    fn done(&self) -> Option<Done> {
        let letters = self.replayed.map(Done::Replayed);
        let letters = letters.or(self.removed.map(Done::Removed));
        letters.or(self.paused.map(|paused| match paused {
            true => Done::Paused,
            false => Done::Resumed,
        }))
    }
}

pub(super) async fn page(visit: PageRequest, Query(wanted): Query<Parameters>) -> Response {
    let services = visit.app.services();
    let accounts = services.ledger().accounts();
    let can_be_paused = pause::destinations(&visit.app).await;
    let mut queues: Vec<Queue> = accounts.into_iter().filter_map(queue).collect();
    for queue in &mut queues {
        queue.can_be_paused = can_be_paused.contains(&queue.destination) || queue.paused.is_some();
    }
    sort(&mut queues);
    let letters = DeadLetters::new(services.log().clone());
    let (listed, kept) = match wanted.only {
        Some(_) => (Vec::new(), Vec::new()),
        // Dead letters cannot be listed during a replay or removal. Their count is still shown.
        None => {
            let listed = letters.list(&Selection::default()).await;
            (listed.unwrap_or_default(), letters.items())
        }
    };
    let page = Queues {
        queues,
        letters: listed.into_iter().flat_map(newest).collect(),
        kept,
        done: wanted.done(),
    };
    visit.answer(page.render(&visit.frame))
}

/// Groups queues by destination, with blocked and long queues first.
fn sort(queues: &mut [Queue]) {
    let weight = |queue: &Queue| {
        (
            queue.paused.is_some() || queue.setback.is_some(),
            queue.items,
        )
    };
    let mut heaviest: HashMap<String, (bool, u64)> = HashMap::new();
    for queue in queues.iter() {
        let known = heaviest.entry(queue.destination.clone()).or_default();
        *known = weight(queue).max(*known);
    }
    queues.sort_by(|one, other| {
        let of = |queue: &Queue| (heaviest[&queue.destination], weight(queue));
        let ((one_all, one_own), (other_all, other_own)) = (of(one), of(other));
        let by_name = one.destination.cmp(&other.destination);
        let by_weight = other_all.cmp(&one_all).then(by_name);
        by_weight.then(other_own.cmp(&one_own))
    });
}

fn queue(account: ledger::Account) -> Option<Queue> {
    let Owed {
        items,
        bytes,
        oldest,
        speed,
        used,
        survives,
        halt,
        setback,
        ..
    } = account.owed?;
    let setback = setback.map(|setback| RetryableFailure {
        message: redact::text(&setback.message).into_owned(),
        since: setback.since,
        again: setback.again,
    });
    Some(Queue {
        destination: account.component,
        signal: account.signal.to_string(),
        tenant: account.tenant,
        items,
        bytes,
        oldest,
        items_rate: speed.items,
        bytes_rate: speed.bytes,
        used,
        lasts: Duration::try_from_secs_f64(survives).ok(),
        paused: halt.map(|halt| (halt.name, halt.since)),
        can_be_paused: false,
        setback,
    })
}

/// Returns the newest dead letters of a destination.
fn newest(kept: Kept) -> impl Iterator<Item = Letter> {
    let Kept { component, letters } = kept;
    letters
        .into_iter()
        .rev()
        .take(SHOWN_MAX)
        .map(move |letter| Letter {
            id: letter.id(),
            destination: component.clone(),
            signal: letter.key.signal.to_string(),
            tenant: letter.key.tenant.to_string(),
            items: letter.items,
            bytes: letter.frame.bytes.len() as u64,
            words: redact::text(&letter.words).into_owned(),
            reason: letter.reason,
            refused: letter.refused_at,
        })
}

pub(super) async fn replay(visit: PageRequest, Query(choice): Query<Choice>) -> Response {
    let letters = DeadLetters::new(visit.app.services().log().clone());
    let selection = match choice.explicit_selection() {
        Ok(selection) => selection,
        Err(reason) => return (StatusCode::BAD_REQUEST, reason + "\n").into_response(),
    };
    let moved = letters.replay(&selection).await;
    back(&visit, "replayed", moved.map(|moved| moved.letters))
}

pub(super) async fn remove(visit: PageRequest, Query(choice): Query<Choice>) -> Response {
    let letters = DeadLetters::new(visit.app.services().log().clone());
    let selection = match choice.explicit_selection() {
        Ok(selection) => selection,
        Err(reason) => return (StatusCode::BAD_REQUEST, reason + "\n").into_response(),
    };
    let moved = letters.remove(&selection).await;
    back(&visit, "removed", moved.map(|moved| moved.letters))
}

pub(super) async fn pause(
    visit: PageRequest,
    Query(choice): Query<pause::Choice>,
) -> Result<Redirect, Refusal> {
    pause::change(&visit.app, &choice, PauseAction::Pause).await?;
    let prefix = &visit.frame.prefix;
    Ok(Redirect::to(&format!("{prefix}/queues?paused=true")))
}

pub(super) async fn resume(
    visit: PageRequest,
    Query(choice): Query<pause::Choice>,
) -> Result<Redirect, Refusal> {
    pause::change(&visit.app, &choice, PauseAction::Resume).await?;
    let prefix = &visit.frame.prefix;
    Ok(Redirect::to(&format!("{prefix}/queues?paused=false")))
}

/// Redirects to the page, with the result of the action.
fn back(visit: &PageRequest, what: &str, letters: Result<u64, String>) -> Response {
    let prefix = &visit.frame.prefix;
    match letters {
        Ok(letters) => Redirect::to(&format!("{prefix}/queues?{what}={letters}")).into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response(),
    }
}
