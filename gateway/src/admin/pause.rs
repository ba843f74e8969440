//! An operator lets nothing be sent to a destination, and lets it go on.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::json;

use super::pages::owner;
use crate::app::App;

/// Who is meant, in the query of a request.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Choice {
    /// A component with all its endpoints, or one of these, as the ledger calls it: with a `#`.
    component: String,
}

/// What is to be done with the destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deed {
    Pause,
    Resume,
}

/// Why nothing was done.
pub(super) struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, format!("{}\n", self.1)).into_response()
    }
}

/// `POST /api/v0/queues/pause`
pub(super) async fn pause(
    State(app): State<Arc<App>>,
    Query(choice): Query<Choice>,
) -> Result<Response, Refusal> {
    change(&app, &choice, Deed::Pause).await?;
    Ok(Json(json!({ "paused": choice.component })).into_response())
}

/// `POST /api/v0/queues/resume`
pub(super) async fn resume(
    State(app): State<Arc<App>>,
    Query(choice): Query<Choice>,
) -> Result<Response, Refusal> {
    change(&app, &choice, Deed::Resume).await?;
    Ok(Json(json!({ "resumed": choice.component })).into_response())
}

/// Pauses or resumes who is meant.
pub(super) async fn change(app: &App, choice: &Choice, deed: Deed) -> Result<(), Refusal> {
    let (ledger, name) = (app.services().ledger().clone(), choice.component.clone());
    let known: Vec<String> = match deed {
        Deed::Pause => destinations(app).await,
        // Also of what the configuration has no longer.
        Deed::Resume => ledger.halted().all().map(|halt| halt.name).collect(),
    };
    let is_meant = |known: &String| *known == name || owner(known) == name;
    if !known.iter().any(is_meant) {
        let names = match known.is_empty() {
            true => "there is none".to_owned(),
            false => format!("there are: {}", known.join(", ")),
        };
        let component = owner(&name);
        let sentence = match deed {
            Deed::Pause => format!(
                "unknown destination {name:?}: it has no queue, and a queue is only created when the first data arrives; {names}"
            ),
            // A pause of all endpoints does not become one of the others.
            Deed::Resume if known.iter().any(|known| known == component) => {
                format!("{name} is paused with its whole component: resume {component}")
            }
            Deed::Resume => format!("{name} is not paused; {names}"),
        };
        return Err(Refusal(StatusCode::NOT_FOUND, sentence));
    }
    let component = name.clone();
    let changed = tokio::task::spawn_blocking(move || match deed {
        Deed::Pause => ledger.halt(&name),
        Deed::Resume => ledger.resume(&name),
    });
    let changed = changed.await.map_err(|error| error.to_string());
    changed
        .and_then(|changed| changed)
        .map_err(|reason| Refusal(StatusCode::SERVICE_UNAVAILABLE, reason))?;
    match deed {
        Deed::Pause => tracing::warn!(component, "an operator has paused the delivery"),
        Deed::Resume => tracing::info!(component, "an operator lets the delivery go on"),
    }
    Ok(())
}

/// All that can be paused: what has a queue, and does not only wait in it for its own component.
pub(super) async fn destinations(app: &App) -> Vec<String> {
    let views = app.components().await;
    let accounts = app.services().ledger().accounts().into_iter();
    let queues = accounts.filter(|account| account.owed.is_some());
    let mut names: Vec<String> = queues.map(|account| account.component).collect();
    names.dedup();
    names.retain(|name| {
        let id = name.split('#').next();
        !views
            .iter()
            .any(|view| view.hands_on && Some(&*view.id) == id)
    });
    names
}
