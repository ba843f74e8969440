//! Routes that list, replay and delete dead letters, the data that destinations rejected
//! permanently.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::{Query, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{Stream, StreamExt, stream};
use serde::Deserialize;
use serde_json::json;

use crate::{
    app::App,
    batch::component_of,
    delivery::{DeadLetterError, DeadLetterScan, DeadLetterSelection, DeadLetters, MovedTotals},
};

/// Query parameters that select dead letters.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeadLetterQuery {
    component: Option<String>,
    signal: Option<String>,
    tenant: Option<String>,
    /// Comma-separated IDs.
    id: Option<String>,
    /// Selects all dead letters. Replaying and deleting require either this or a filter.
    #[serde(default)]
    all: bool,
    /// Whether to include the payloads.
    #[serde(default)]
    body: bool,
    /// Whether a replay includes data whose processors cannot be loaded.
    #[serde(default)]
    confirm: bool,
}

/// Why a query does not select dead letters.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum SelectionError {
    #[error("signal must be logs, metrics, profiles or traces")]
    UnknownSignal,
    #[error("select dead letters by component, signal, tenant or id, or set all=true")]
    Empty,
}

impl DeadLetterQuery {
    fn selection(&self) -> Result<DeadLetterSelection, SelectionError> {
        let signal = self.signal.as_deref().map(str::parse).transpose();
        let ids = self.id.as_deref().unwrap_or_default().split(',');
        Ok(DeadLetterSelection {
            component: self.component.clone(),
            signal: signal.map_err(|_| SelectionError::UnknownSignal)?,
            tenant: self.tenant.clone(),
            ids: ids.filter(|id| !id.is_empty()).map(str::to_owned).collect(),
        })
    }

    /// Returns the selection for an irreversible action, which must not be empty by accident.
    pub(super) fn explicit_selection(&self) -> Result<DeadLetterSelection, SelectionError> {
        match self.selection()? {
            selection if selection == DeadLetterSelection::default() && !self.all => {
                Err(SelectionError::Empty)
            }
            selection => Ok(selection),
        }
    }
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(query): Query<DeadLetterQuery>,
    headers: HeaderMap,
) -> Response {
    if query.body
        && let Some(refusal) = super::auth::refuse_payloads(&app, &headers)
    {
        return refusal;
    }
    let selection = match query.selection() {
        Ok(selection) => selection,
        Err(reason) => return bad_request(reason),
    };
    let array = stream_array(open_store(&app).scan(&selection), query.body);
    (
        [(header::CONTENT_TYPE, "application/json")],
        Body::from_stream(array),
    )
        .into_response()
}

/// Streams the letters as a JSON array with one letter per line, because they may not fit in memory.
fn stream_array(
    scan: DeadLetterScan,
    with_body: bool,
) -> impl Stream<Item = Result<String, DeadLetterError>> {
    let elements = stream::try_unfold((scan, ""), move |(mut scan, separator)| async move {
        let Some((destination, letter)) = scan.next_letter().await? else {
            return Ok(None);
        };
        let element = format!("{separator}{}", letter.to_json(&destination, with_body));
        Ok(Some((element, (scan, ",\n"))))
    });
    let bracket = |text: &str| stream::iter([Ok(text.to_owned())]);
    bracket("[").chain(elements).chain(bracket("]"))
}

pub(super) async fn replay(
    State(app): State<Arc<App>>,
    Query(query): Query<DeadLetterQuery>,
) -> Response {
    match query.explicit_selection() {
        Ok(selection) => match requeue(&app, &selection, query.confirm).await {
            Ok((MovedTotals { letters, items }, Some(warning))) => {
                Json(json!({ "letters": letters, "items": items, "warning": warning }))
                    .into_response()
            }
            result => totals_response(result.map(|(moved, _)| moved)),
        },
        Err(reason) => bad_request(reason),
    }
}

/// Replays dead letters and wakes their destinations. Also returns a warning if a destination is no
/// longer configured, because its data then stays queued.
pub(super) async fn requeue(
    app: &App,
    selection: &DeadLetterSelection,
    is_confirmed: bool,
) -> Result<(MovedTotals, Option<String>), DeadLetterError> {
    let store = open_store(app).confirmed(is_confirmed);
    let queues = app.services().queues();
    let before = store.items();
    let moved = store.replay_waking(selection, &|| queues.rescan()).await;
    queues.rescan();
    let after = store.items();

    let running = [queues.destinations(), queues.backlogs()].concat();
    let is_running = |name: &str| {
        let mut running = running.iter();
        running.any(|other| component_of(other) == component_of(name))
    };
    let removed: Vec<&str> = before
        .iter()
        .filter(|entry| !after.contains(entry) && !is_running(&entry.0))
        .map(|(name, _)| name.as_str())
        .collect();

    let warning = (!removed.is_empty()).then(|| {
        format!(
            "replayed data is queued for {}, which is not in the configuration; restore it, or \
             use `corten queue move` to send an exporter's data to another destination",
            removed.join(", ")
        )
    });
    if let Some(warning) = &warning {
        tracing::warn!("{warning}");
    }
    Ok((moved?, warning))
}

pub(super) async fn remove(
    State(app): State<Arc<App>>,
    Query(query): Query<DeadLetterQuery>,
) -> Response {
    match query.explicit_selection() {
        Ok(selection) => totals_response(open_store(&app).remove(&selection).await),
        Err(reason) => bad_request(reason),
    }
}

fn open_store(app: &App) -> DeadLetters {
    DeadLetters::of_gateway(app.services())
}

fn totals_response(moved: Result<MovedTotals, DeadLetterError>) -> Response {
    match moved {
        Ok(MovedTotals { letters, items }) => {
            Json(json!({ "letters": letters, "items": items })).into_response()
        }
        Err(reason @ DeadLetterError::Unconfirmed { .. }) => {
            (StatusCode::CONFLICT, format!("{reason}\n")).into_response()
        }
        Err(reason) => unavailable_response(&reason),
    }
}

fn bad_request(reason: SelectionError) -> Response {
    (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response()
}

fn unavailable_response(reason: &DeadLetterError) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}
