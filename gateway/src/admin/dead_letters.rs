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
use serde_json::{Value, json};

use super::action::{ActionError, run_to_completion};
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
    /// The checksum of the payload, which distinguishes letters that share an ID.
    checksum: Option<u64>,
    /// Excludes the letters that are stored at or after this WAL position.
    before: Option<u64>,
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
            checksum: self.checksum,
            before: self.before.map(wal::Position::from_sequence),
        })
    }

    /// Returns the selection for an irreversible action, which must not be empty by accident.
    fn explicit_selection(&self) -> Result<DeadLetterSelection, SelectionError> {
        let selection = self.selection()?;
        let unfiltered = DeadLetterSelection {
            before: selection.before,
            ..DeadLetterSelection::default()
        };
        if selection == unfiltered && !self.all {
            return Err(SelectionError::Empty);
        }
        Ok(selection)
    }

    /// Replays the selected letters. Also returns a warning if their data stays queued.
    pub(super) async fn replay(
        &self,
        app: Arc<App>,
    ) -> Result<(MovedTotals, Option<String>), ActionError> {
        let selection = self.explicit_selection()?;
        let is_confirmed = self.confirm;
        run_to_completion(async move { requeue(&app, &selection, is_confirmed).await }).await
    }

    /// Deletes the selected letters.
    pub(super) async fn remove(&self, app: &App) -> Result<MovedTotals, ActionError> {
        let selection = self.explicit_selection()?;
        let store = open_store(app);
        run_to_completion(async move { store.remove(&selection).await }).await
    }
}

impl From<SelectionError> for ActionError {
    fn from(error: SelectionError) -> Self {
        Self(StatusCode::BAD_REQUEST, error.to_string())
    }
}

impl From<DeadLetterError> for ActionError {
    fn from(error: DeadLetterError) -> Self {
        let status = match error {
            DeadLetterError::Unconfirmed { .. } => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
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
        Err(reason) => return ActionError::from(reason).into_response(),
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
) -> Result<Json<Value>, ActionError> {
    let (MovedTotals { letters, items }, warning) = query.replay(app).await?;
    let mut response = json!({ "letters": letters, "items": items });
    if let Some(warning) = warning {
        response["warning"] = warning.into();
    }
    Ok(Json(response))
}

/// Replays dead letters and wakes their destinations. Also returns a warning if a destination is no
/// longer configured, because its data then stays queued.
async fn requeue(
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
) -> Result<Json<Value>, ActionError> {
    let MovedTotals { letters, items } = query.remove(&app).await?;
    Ok(Json(json!({ "letters": letters, "items": items })))
}

pub(super) fn open_store(app: &App) -> DeadLetters {
    DeadLetters::of_gateway(app.services())
}
