//! The API that decommissions a node, and that receives the data of a lost node.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::Deserialize;

use crate::{app::App, delivery::InboxError};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DecommissionQuery {
    timeout: Option<String>,
    #[serde(default)]
    unless_restarting: bool,
}

/// `POST /api/v0/cluster/decommission`
pub(super) async fn decommission(
    State(app): State<Arc<App>>,
    Query(query): Query<DecommissionQuery>,
) -> Response {
    let timeout = match query.timeout.as_deref().map(syntax::parse_duration) {
        None => DEFAULT_TIMEOUT,
        Some(Ok(timeout)) => timeout,
        Some(Err(error)) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("invalid timeout: {error}\n"),
            )
                .into_response();
        }
    };
    // In a task of its own, so that it finishes if the client disconnects.
    let handoff = engine::task::spawn(async move {
        if query.unless_restarting {
            app.decommission_unless_restarting(timeout).await
        } else {
            app.decommission(timeout).await
        }
    });
    match handoff.await {
        Ok(Ok(summary)) if summary.errors.is_empty() || summary.is_restart => {
            Json(summary).into_response()
        }
        Ok(Ok(summary)) => (StatusCode::SERVICE_UNAVAILABLE, Json(summary)).into_response(),
        Ok(Err(error)) => (StatusCode::CONFLICT, format!("{error}\n")).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

/// `POST /api/v0/wal/adopt`
pub(super) async fn adopt(State(app): State<Arc<App>>, chunk: Bytes) -> Response {
    let Err(error) = app.handoff_inbox().receive(chunk).await else {
        return StatusCode::OK.into_response();
    };
    let status = match error {
        InboxError::Malformed(_) | InboxError::UnknownQueue(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n")).into_response()
}
