//! Routes that list, replay and delete dead letters, the data that destinations rejected
//! permanently.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    app::App,
    delivery::{DeadLetters, Moved, Selection},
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
}

impl DeadLetterQuery {
    fn selection(&self) -> Result<Selection, String> {
        let signal = self.signal.as_deref().map(str::parse).transpose();
        let ids = self.id.as_deref().unwrap_or_default().split(',');
        Ok(Selection {
            component: self.component.clone(),
            signal: signal
                .map_err(|_| "signal must be logs, metrics, profiles or traces".to_owned())?,
            tenant: self.tenant.clone(),
            ids: ids.filter(|id| !id.is_empty()).map(str::to_owned).collect(),
        })
    }

    /// Returns the selection for an irreversible action, which must not be empty by accident.
    pub(super) fn explicit_selection(&self) -> Result<Selection, String> {
        match self.selection()? {
            selection if selection == Selection::default() && !self.all => Err(
                "select dead letters by component, signal, tenant or id, or set all=true"
                    .to_owned(),
            ),
            selection => Ok(selection),
        }
    }
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    Query(choice): Query<DeadLetterQuery>,
    headers: HeaderMap,
) -> Response {
    if choice.body
        && let Some(refusal) = super::auth::refuse_payloads(&app, &headers)
    {
        return refusal;
    }
    let selection = match choice.selection() {
        Ok(selection) => selection,
        Err(reason) => return refused(&reason),
    };
    match letters(&app).list(&selection).await {
        Ok(kept) => {
            let shown = |component: &str, letter: &crate::delivery::DeadLetter| {
                letter.to_json(component, choice.body)
            };
            let letters = kept.iter().flat_map(|kept| {
                let component = &kept.component;
                kept.letters
                    .iter()
                    .map(move |letter| shown(component, letter))
            });
            Json(letters.collect::<Vec<Value>>()).into_response()
        }
        Err(reason) => later(&reason),
    }
}

pub(super) async fn replay(
    State(app): State<Arc<App>>,
    Query(choice): Query<DeadLetterQuery>,
) -> Response {
    match choice.explicit_selection() {
        Ok(selection) => answer(letters(&app).replay(&selection).await),
        Err(reason) => refused(&reason),
    }
}

pub(super) async fn remove(
    State(app): State<Arc<App>>,
    Query(choice): Query<DeadLetterQuery>,
) -> Response {
    match choice.explicit_selection() {
        Ok(selection) => answer(letters(&app).remove(&selection).await),
        Err(reason) => refused(&reason),
    }
}

fn letters(app: &App) -> DeadLetters {
    DeadLetters::new(app.services().log().clone())
}

fn answer(moved: Result<Moved, String>) -> Response {
    match moved {
        Ok(Moved { letters, items }) => {
            Json(json!({ "letters": letters, "items": items })).into_response()
        }
        Err(reason) => later(&reason),
    }
}

fn refused(reason: &str) -> Response {
    (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response()
}

fn later(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}
