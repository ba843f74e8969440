//! Serves the recorded responses of Docker, Kubernetes, Cloudflare and AWS.

use std::sync::Arc;

use axum::{
    Router,
    extract::State,
    http::{StatusCode, Uri},
};
use serde::Deserialize;

use super::{backend::serve, recording::Recording};

#[derive(Deserialize)]
struct RecordedResponse {
    /// The strings that must all occur in the request's URL or body.
    patterns: Vec<String>,
    body: String,
}

/// Returns the server's URL.
pub(super) async fn serve_responses(recording: &Recording) -> String {
    let responses: Vec<RecordedResponse> = recording.read_json("responses.json");
    let router = Router::new().fallback(respond);
    serve(router.with_state(Arc::new(responses))).await
}

async fn respond(
    State(responses): State<Arc<Vec<RecordedResponse>>>,
    uri: Uri,
    body: String,
) -> Result<String, StatusCode> {
    let request = format!("{uri} {body}");
    let occurs = |pattern: &String| request.contains(pattern.as_str());
    responses
        .iter()
        .find(|response| response.patterns.iter().all(occurs))
        .map(|response| response.body.clone())
        .ok_or(StatusCode::SERVICE_UNAVAILABLE)
}
