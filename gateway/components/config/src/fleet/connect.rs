//! The server side of Connect's unary protocol, with protobuf messages.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use engine::{
    batch::Refusal,
    net::{
        body::{PacedBodyReader, media_type},
        reservation::RequestReservation,
        response::{HttpResponse, plain, refuse},
    },
};
use http::{HeaderValue, Method, StatusCode, header, request::Parts};
use hyper::body::Incoming;

/// A request can contain the edge's whole configuration, which is limited to 16 MiB.
const REQUEST_BYTES_MAX: u64 = 17 << 20;

const PROTOBUF: &str = "application/proto";

/// An error response, with its HTTP status and message.
pub(super) struct ConnectError(pub(super) StatusCode, pub(super) String);

impl ConnectError {
    pub(super) fn invalid(cause: impl std::fmt::Display) -> Self {
        Self(StatusCode::BAD_REQUEST, format!("invalid request: {cause}"))
    }
}

impl From<Refusal> for ConnectError {
    fn from(refusal: Refusal) -> Self {
        Self(refuse(&refusal).status(), refusal.message.into_owned())
    }
}

/// Reads the message from the body of a POST, or from the query of a GET.
pub(super) async fn read_message(
    head: &Parts,
    body: Incoming,
    timeout: Option<Duration>,
    memory: &mut RequestReservation,
) -> Result<Bytes, ConnectError> {
    let unsupported = || {
        ConnectError(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            format!("only uncompressed {PROTOBUF} is supported"),
        )
    };
    if head.method == Method::GET {
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let parameter = |name: &str| {
            let mut pairs = url::form_urlencoded::parse(query);
            pairs
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.into_owned())
                .unwrap_or_default()
        };
        let is_compressed = !matches!(parameter("compression").as_str(), "" | "identity");
        if parameter("encoding") != "proto" || parameter("base64") != "1" || is_compressed {
            return Err(unsupported());
        }
        let message = BASE64_URL_SAFE_NO_PAD.decode(parameter("message").trim_end_matches('='));
        return message.map(Bytes::from).map_err(ConnectError::invalid);
    }

    let encoding = head.headers.get(header::CONTENT_ENCODING);
    if media_type(&head.headers) != PROTOBUF || encoding.is_some_and(|name| name != "identity") {
        return Err(unsupported());
    }
    let mut body = PacedBodyReader::new(body, timeout);
    Ok(memory.read_body(&mut body, REQUEST_BYTES_MAX).await?)
}

/// Builds the response for an encoded message or an error.
pub(super) fn to_response(result: Result<Bytes, ConnectError>) -> HttpResponse {
    let (mut response, content_type) = match result {
        Ok(message) => (plain(StatusCode::OK, message), PROTOBUF),
        Err(ConnectError(status, message)) => {
            let code = match status.as_u16() {
                401 => "unauthenticated",
                403 => "permission_denied",
                404 | 415 => "unimplemented",
                412 => "failed_precondition",
                413 | 429 => "resource_exhausted",
                503 => "unavailable",
                _ => "invalid_argument",
            };
            let error = serde_json::json!({"code": code, "message": message});
            (plain(status, error.to_string()), "application/json")
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // A proxy must not serve one edge's configuration to another client.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
