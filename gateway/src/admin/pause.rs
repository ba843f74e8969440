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

use super::{action::ActionError, pages::component_id};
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

/// `POST /api/v0/queues/pause`
pub(super) async fn pause(
    State(app): State<Arc<App>>,
    Query(query): Query<PauseQuery>,
) -> Result<Response, ActionError> {
    apply_action(&app, &query, PauseAction::Pause).await?;
    Ok(Json(json!({ "paused": query.component })).into_response())
}

/// `POST /api/v0/queues/resume`
pub(super) async fn resume(
    State(app): State<Arc<App>>,
    Query(query): Query<PauseQuery>,
) -> Result<Response, ActionError> {
    apply_action(&app, &query, PauseAction::Resume).await?;
    Ok(Json(json!({ "resumed": query.component })).into_response())
}

/// Pauses or resumes the selected destination.
pub(super) async fn apply_action(
    app: &App,
    query: &PauseQuery,
    action: PauseAction,
) -> Result<(), ActionError> {
    let ledger = app.services().ledger().clone();
    let name = query.component.clone();
    let known: Vec<String> = match action {
        PauseAction::Pause => pausable_destinations(app).await,
        // This includes destinations that were removed from the configuration.
        PauseAction::Resume => ledger
            .paused_queues()
            .all()
            .map(|pause| pause.name)
            .collect(),
    };
    let is_selected = |known: &String| *known == name || component_id(known) == name;
    if !known.iter().any(is_selected) {
        let names = match action {
            _ if !known.is_empty() => format!("choose one of: {}", known.join(", ")),
            PauseAction::Pause => "no destination has a queue yet".to_owned(),
            PauseAction::Resume => "no destination is paused".to_owned(),
        };
        let component = component_id(&name);
        let message = match action {
            PauseAction::Pause => format!(
                "unknown destination {name:?}: it has no queue, and a queue is only created when the first data arrives; {names}"
            ),
            // One endpoint cannot be resumed while its whole component is paused.
            PauseAction::Resume if known.iter().any(|known| known == component) => {
                format!("{name} is paused with its whole component: resume {component}")
            }
            PauseAction::Resume => format!("{name} is not paused; {names}"),
        };
        return Err(ActionError(StatusCode::NOT_FOUND, message));
    }

    let component = name.clone();
    let changed = engine::task::run_blocking(move || match action {
        PauseAction::Pause => ledger.pause(&name),
        PauseAction::Resume => ledger.resume(&name),
    });
    let changed = changed.await.map_err(|error| error.to_string());
    changed
        .and_then(|changed| changed.map_err(|error| error.to_string()))
        .map_err(|reason| ActionError(StatusCode::SERVICE_UNAVAILABLE, reason))?;

    match action {
        PauseAction::Pause => tracing::warn!(component, "delivery was paused by an operator"),
        PauseAction::Resume => tracing::info!(component, "delivery was resumed by an operator"),
    }
    Ok(())
}

/// Returns the destinations that can be paused: those with a queue, except components that queue
/// data for their own processing.
pub(super) async fn pausable_destinations(app: &App) -> Vec<String> {
    let views = app.components().await;
    let accounts = app.services().ledger().accounts().into_iter();
    let queues = accounts.filter(|account| account.backlog.is_some());
    let mut names: Vec<String> = queues.map(|account| account.component).collect();
    names.dedup();
    names.retain(|name| {
        let id = name.split('#').next();
        !views
            .iter()
            .any(|view| view.forwards_data && Some(&*view.id) == id)
    });
    names
}
