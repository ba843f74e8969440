//! Responses of HTTP receivers.

use std::time::Duration;

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE, RETRY_AFTER},
};
use http_body_util::Full;
use tokio::time::timeout;

use super::activity::CloseConnection;
use crate::batch::{Refusal, RefusalCause, RefusalKind};

/// Waits for the outcome of a request for at most `limit`, and returns a retryable refusal after
/// that.
///
/// # Errors
/// If the request is refused or the time runs out.
pub async fn within<T>(
    limit: Option<Duration>,
    submitted: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let Some(limit) = limit else {
        return submitted.await;
    };
    match timeout(limit, submitted).await {
        Ok(result) => result,
        Err(_) => {
            let message = "the data was not written to the WAL within server_write_timeout";
            Err(Refusal::unavailable("timeout", message))
        }
    }
}

/// A response with a complete body.
pub type HttpResponse = Response<Full<Bytes>>;

/// Builds a plain text response.
pub fn plain(status: StatusCode, text: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// The 405 response for methods other than POST.
pub fn only_post() -> HttpResponse {
    let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "only POST is allowed\n");
    let headers = response.headers_mut();
    headers.insert(ALLOW, HeaderValue::from_static("POST"));
    response
}

/// Converts a refusal to a response. Retryable refusals get 429 or 503, with `Retry-After`.
pub fn refuse(refusal: &Refusal) -> HttpResponse {
    let status = match refusal.kind {
        RefusalKind::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        RefusalKind::Throttled { .. } => StatusCode::TOO_MANY_REQUESTS,
        RefusalKind::Invalid => StatusCode::BAD_REQUEST,
        RefusalKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        RefusalKind::Unauthenticated => StatusCode::UNAUTHORIZED,
        RefusalKind::Denied => StatusCode::FORBIDDEN,
    };

    let mut response = plain(status, format!("{}\n", refusal.message));
    set_retry_after(&mut response, refusal);
    response
}

/// Adds `Retry-After` if the refusal is retryable, and ends the connection if the retry should reach
/// another node.
pub fn set_retry_after(response: &mut HttpResponse, refusal: &Refusal) {
    if refusal.has_cause(RefusalCause::NoQuorum) {
        response.extensions_mut().insert(CloseConnection);
    }
    if let RefusalKind::Unavailable { retry_after } | RefusalKind::Throttled { retry_after } =
        refusal.kind
    {
        // Round up to at least one second, because immediate retries would add to the overload.
        let seconds = retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0);
        let headers = response.headers_mut();
        headers.insert(RETRY_AFTER, seconds.max(1).into());
    }
}
