//! The error type and the task of the actions that the API and the web UI share.

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};

/// An error response with a plain-text message.
pub(super) struct ActionError(pub(super) StatusCode, pub(super) String);

impl IntoResponse for ActionError {
    fn into_response(self) -> Response {
        (self.0, format!("{}\n", self.1)).into_response()
    }
}

/// Runs an action in a task of its own, so that it finishes if the client disconnects. A browser
/// does that on a double click.
pub(super) async fn run_to_completion<T, E>(
    action: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, ActionError>
where
    T: Send + 'static,
    E: Into<ActionError> + Send + 'static,
{
    match engine::task::spawn(action).await {
        Ok(result) => result.map_err(Into::into),
        Err(error) => Err(ActionError(
            StatusCode::INTERNAL_SERVER_ERROR,
            error.to_string(),
        )),
    }
}
