//! How the web UI receives an action, confirms it and shows its errors.

use std::{collections::VecDeque, sync::Arc};

use axum::{
    body::to_bytes,
    extract::{FromRequest, FromRequestParts, Request},
    http::{
        StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use parking_lot::Mutex;
use ui::CompletedAction;
use url::form_urlencoded;

use super::{HEADERS, PageRequest, UiState};
use crate::admin::action::ActionError;

/// The paths of the pages with actions, after the prefix.
const ACTION_PATHS: [&str; 2] = ["/queues", "/try/"];

/// Maximum size of an action's form and of its error message.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Maximum number of notices that wait for their browsers to follow the redirect.
const NOTICES_MAX: usize = 64;

/// The results of recent actions, by a random ID. Each is shown once, so that neither a reload nor a
/// link reports an action.
#[derive(Clone, Default)]
pub(super) struct ActionNotices(Arc<Mutex<VecDeque<(u64, CompletedAction)>>>);

impl ActionNotices {
    fn add(&self, action: CompletedAction) -> u64 {
        let id = rand::random();
        let mut notices = self.0.lock();
        notices.push_front((id, action));
        notices.truncate(NOTICES_MAX);
        id
    }

    pub(super) fn take(&self, id: u64) -> Option<CompletedAction> {
        let mut notices = self.0.lock();
        let index = notices.iter().position(|(other, _)| *other == id)?;
        notices.remove(index).map(|(_, action)| action)
    }
}

/// A submitted form that this node has rendered. Behind a load balancer it can reach another node,
/// where its IDs and positions mean other data.
pub(super) struct ActionRequest(pub(super) PageRequest);

impl FromRequest<UiState> for ActionRequest {
    type Rejection = ActionError;

    async fn from_request(request: Request, state: &UiState) -> Result<Self, ActionError> {
        let (mut parts, body) = request.into_parts();
        let Ok(page) = PageRequest::from_request_parts(&mut parts, state).await;
        let form = to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| {
            ActionError(
                StatusCode::BAD_REQUEST,
                format!("failed to read the form: {error}"),
            )
        })?;

        let here = page.frame.node.as_str();
        let mut fields = form_urlencoded::parse(&form).into_owned();
        if let Some((_, node)) = fields.find(|(name, node)| name == "node" && node != here) {
            let message = format!(
                "nothing was changed: the page showed the node {node}, but the request reached \
                 {here}; open the page at the address of {node} instead of a load balancer's"
            );
            return Err(ActionError(StatusCode::CONFLICT, message));
        }
        Ok(Self(page))
    }
}

impl PageRequest {
    /// Redirects to the present state of the queues, with a notice of the action.
    pub(super) fn redirect_after(&self, action: CompletedAction) -> Redirect {
        let id = self.notices.add(action);
        Redirect::to(&format!("{}/queues?notice={id}", self.frame.prefix))
    }
}

/// Turns the plain-text errors of actions into pages.
pub(super) async fn show_errors(page: PageRequest, request: Request, next: Next) -> Response {
    let is_action = request
        .uri()
        .path()
        .strip_prefix(page.frame.prefix.as_str())
        .is_some_and(|path| ACTION_PATHS.iter().any(|start| path.starts_with(start)));
    let response = next.run(request).await;

    let headers = response.headers();
    let is_text = headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    // A page names the node and its version, which may need a login.
    let is_locked = headers.contains_key(WWW_AUTHENTICATE) || headers.contains_key(RETRY_AFTER);
    if !is_action || !is_text || is_locked {
        return response;
    }

    let status = response.status();
    let message = to_bytes(response.into_body(), BODY_BYTES_MAX)
        .await
        .unwrap_or_default();
    let failure = page
        .frame
        .failure(String::from_utf8_lossy(&message).trim_end());
    (status, HEADERS, page.respond(failure)).into_response()
}
