//! Routes that pause and resume delivery to a destination.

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

/// Query parameters that select a destination.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PauseQuery {
    /// A component ID, which selects all of its endpoints, or one endpoint in the ledger's notation
    /// with `#`.
    pub(super) component: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PauseAction {
    Pause,
    Resume,
}

/// The response to a request that changed nothing.
pub(super) struct PauseError(StatusCode, String);

impl IntoResponse for PauseError {
    fn into_response(self) -> Response {
        (self.0, format!("{}\n", self.1)).into_response()
    }
}

/// `POST /api/v0/queues/pause`
pub(super) async fn pause(
    State(app): State<Arc<App>>,
    Query(choice): Query<PauseQuery>,
) -> Result<Response, PauseError> {
    change(&app, &choice, PauseAction::Pause).await?;
    Ok(Json(json!({ "paused": choice.component })).into_response())
}

/// `POST /api/v0/queues/resume`
pub(super) async fn resume(
    State(app): State<Arc<App>>,
    Query(choice): Query<PauseQuery>,
) -> Result<Response, PauseError> {
    change(&app, &choice, PauseAction::Resume).await?;
    Ok(Json(json!({ "resumed": choice.component })).into_response())
}

/// Pauses or resumes the selected destination.
pub(super) async fn change(
    app: &App,
    choice: &PauseQuery,
    deed: PauseAction,
) -> Result<(), PauseError> {
    let (ledger, name) = (app.services().ledger().clone(), choice.component.clone());
    let known: Vec<String> = match deed {
        PauseAction::Pause => destinations(app).await,
        // This includes destinations that were removed from the configuration.
        PauseAction::Resume => ledger.halted().all().map(|halt| halt.name).collect(),
    };
    let is_meant = |known: &String| *known == name || owner(known) == name;
    if !known.iter().any(is_meant) {
        let names = if known.is_empty() {
            "no destination has a queue yet".to_owned()
        } else {
            format!("choose one of: {}", known.join(", "))
        };
        let component = owner(&name);
        let sentence = match deed {
            PauseAction::Pause => format!(
                "unknown destination {name:?}: it has no queue, and a queue is only created when the first data arrives; {names}"
            ),
            // One endpoint cannot be resumed while its whole component is paused.
            PauseAction::Resume if known.iter().any(|known| known == component) => {
                format!("{name} is paused with its whole component: resume {component}")
            }
            PauseAction::Resume => format!("{name} is not paused; {names}"),
        };
        return Err(PauseError(StatusCode::NOT_FOUND, sentence));
    }
    let component = name.clone();
    let changed = tokio::task::spawn_blocking(move || match deed {
        PauseAction::Pause => ledger.halt(&name),
        PauseAction::Resume => ledger.resume(&name),
    });
    let changed = changed.await.map_err(|error| error.to_string());
    changed
        .and_then(|changed| changed.map_err(|error| error.to_string()))
        .map_err(|reason| PauseError(StatusCode::SERVICE_UNAVAILABLE, reason))?;
    match deed {
        PauseAction::Pause => tracing::warn!(component, "delivery was paused by an operator"),
        PauseAction::Resume => tracing::info!(component, "delivery was resumed by an operator"),
    }
    Ok(())
}

/// Returns the destinations that can be paused: those with a queue, except components that queue
/// data for their own processing.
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
