//! Sends one request to Pyroscope and classifies the response.

use std::time::SystemTime;

use engine::{
    batch::{INGEST_PATH_KEY, RequestMetadata, Signal, Tenant},
    delivery::{
        BackendAddress, DeliveryVerdict, Destination, ExportRequest, Rejection, SendFuture, Uplink,
        classify,
    },
    graph::ComponentError,
    net::body::media_type,
};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header, uri::PathAndQuery};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use support::blocks::push_endpoint::{PushClient, PushEndpoint};
use tokio::time::Instant;
use tonic::Code;

use super::metrics::WriteMetrics;

/// The path of the push API.
const PUSH: &str = "/push.v1.PusherService/Push";

/// WAL metadata key for the content type of an `/ingest` request.
const CONTENT_TYPE: &str = "content-type";

/// Returns the WAL metadata of an `/ingest` request.
pub(super) fn ingest_metadata(name: &str, query: &str, content_type: &str) -> RequestMetadata {
    let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
    let path = format!("/ingest?name={name}&{query}");
    let pairs = [
        (INGEST_PATH_KEY, path.as_str()),
        (CONTENT_TYPE, content_type),
    ];
    RequestMetadata::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

/// A Pyroscope.
pub(super) struct PyroscopeBackend {
    pusher: PushClient,
    uplink: Uplink,
    /// Whether the configuration sets the tenant header.
    names_tenant: bool,
    retries_429: bool,
    metrics: WriteMetrics,
}

impl PyroscopeBackend {
    /// Creates the client for an endpoint.
    ///
    /// # Errors
    /// A message that names the invalid argument.
    pub(super) fn new(
        endpoint: &PushEndpoint,
        metrics: WriteMetrics,
    ) -> Result<Self, ComponentError> {
        Ok(Self {
            pusher: PushClient::new(endpoint)?,
            uplink: endpoint.link.uplink(),
            names_tenant: endpoint.names_tenant(),
            retries_429: endpoint.retry_on_http_429,
            metrics,
        })
    }

    async fn attempt(&self, request: ExportRequest) -> DeliveryVerdict {
        let metadata_value = |name| request.metadata.values(name).next();
        let (path, kind) = match metadata_value(INGEST_PATH_KEY) {
            Some(path) => (path, "ingest"),
            None => (PUSH, "push"),
        };
        let url = match self.pusher.url() {
            Ok(url) => join_url(url, path),
            Err(error) => {
                return DeliveryVerdict::denied(error.to_string());
            }
        };
        let Some(url) = url else {
            return DeliveryVerdict::rejected("invalid", format!("{path:?} is not a valid path"));
        };

        let mut content = HeaderMap::new();
        let content_type = metadata_value(CONTENT_TYPE).unwrap_or("application/proto");
        if let Ok(value) = HeaderValue::from_str(content_type)
            && !value.is_empty()
        {
            content.insert(header::CONTENT_TYPE, value);
        }

        let permit = self
            .uplink
            .acquire(&request, request.frame.bytes.len())
            .await;
        let tenant = if self.names_tenant {
            Tenant::default()
        } else {
            request.tenant
        };
        let bytes = request.frame.bytes.len() as u64;
        let started = Instant::now();
        let content = (content, request.attempt);
        let response = self.pusher.post(url, content, &tenant, request.frame.bytes);
        let response = response.await;
        self.metrics
            .took(&format!("{kind}_downstream"), started.elapsed());

        let verdict = match response {
            Ok(response) => classify_response(
                response.status(),
                response.headers(),
                response.body(),
                self.retries_429,
            ),
            Err(verdict) => verdict,
        };
        permit.finish(&verdict);

        match &verdict {
            DeliveryVerdict::Delivered => {
                let age = SystemTime::now().duration_since(request.accepted_at);
                let took = age.unwrap_or_default();
                self.metrics.took(&format!("{kind}_endpoint"), took);
                self.metrics.sent.add(request.items, bytes);
            }
            DeliveryVerdict::Retry { cause, .. } if !cause.needs_operator() => {
                self.metrics.retries.inc();
            }
            _ => {}
        }
        verdict
    }
}

impl Destination for PyroscopeBackend {
    fn address(&self) -> BackendAddress {
        self.pusher.address.clone()
    }

    fn url(&self, _: Signal) -> Option<&Uri> {
        self.pusher.url().ok()
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(self.attempt(request))
    }

    fn uplink(&self) -> Option<&Uplink> {
        Some(&self.uplink)
    }

    fn ready(&self) -> Result<(), ComponentError> {
        self.pusher
            .url()
            .map(drop)
            .map_err(|error| error.to_string().into())
    }

    fn lost(&self, _tenant: &Tenant, _reason: &str, items: u64, bytes: u64) {
        self.metrics.dropped.add(items, bytes);
    }
}

/// Appends a path to an endpoint's URL.
fn join_url(url: &Uri, path: &str) -> Option<Uri> {
    let path = format!("{}{path}", url.path().trim_end_matches('/'));
    let mut parts = url.clone().into_parts();
    parts.path_and_query = Some(path.parse::<PathAndQuery>().ok()?);
    Uri::from_parts(parts).ok()
}

/// A Connect error response from the push API.
#[derive(Deserialize)]
struct ConnectError {
    code: String,
    #[serde(default)]
    message: String,
}

/// Classifies a response. Pyroscope returns 422 for any `/ingest` failure, including internal
/// outages, so it is retried until other requests are shown to succeed.
fn classify_response(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    retries_429: bool,
) -> DeliveryVerdict {
    let fault = match media_type(headers) {
        "application/json" if !status.is_success() => {
            serde_json::from_slice::<ConnectError>(body).ok()
        }
        _ => None,
    };
    let known = fault.and_then(|fault| Some((grpc_code(&fault.code)?, fault.message)));
    let verdict = match (status.as_u16(), known) {
        (408 | 413 | 422, _) | (_, None) => classify::http(Signal::Profiles, status, headers, body),
        (_, Some((code, message))) => {
            let status = tonic::Status::new(code, message);
            classify::grpc(Signal::Profiles, Err(&status))
        }
    };

    match verdict {
        DeliveryVerdict::Retry { cause, message, .. }
            if status == StatusCode::TOO_MANY_REQUESTS
                && !retries_429
                && !cause.needs_operator() =>
        {
            DeliveryVerdict::Dropped {
                items: 1,
                reason: "rate_limited",
                message,
            }
        }
        DeliveryVerdict::Rejected(Rejection { message, .. })
            if status == StatusCode::UNPROCESSABLE_ENTITY =>
        {
            classify::pyroscope::server_error(None, &message)
        }
        verdict => classify::retry_server_errors(status, verdict),
    }
}

/// Converts a Connect error code to a gRPC code.
fn grpc_code(name: &str) -> Option<Code> {
    Some(match name {
        "canceled" => Code::Cancelled,
        "unknown" => Code::Unknown,
        "invalid_argument" => Code::InvalidArgument,
        "deadline_exceeded" => Code::DeadlineExceeded,
        "not_found" => Code::NotFound,
        "already_exists" => Code::AlreadyExists,
        "permission_denied" => Code::PermissionDenied,
        "resource_exhausted" => Code::ResourceExhausted,
        "failed_precondition" => Code::FailedPrecondition,
        "aborted" => Code::Aborted,
        "out_of_range" => Code::OutOfRange,
        "unimplemented" => Code::Unimplemented,
        "internal" => Code::Internal,
        "unavailable" => Code::Unavailable,
        "data_loss" => Code::DataLoss,
        "unauthenticated" => Code::Unauthenticated,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict_name(status: u16, content_type: &str, body: &str, retries_429: bool) -> String {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
        let status = StatusCode::from_u16(status).unwrap();
        match classify_response(status, &headers, body.as_bytes(), retries_429) {
            DeliveryVerdict::Delivered => "delivered".to_owned(),
            DeliveryVerdict::Retry { cause, .. } => format!("{cause:?}"),
            DeliveryVerdict::TooLarge { .. } => "too large".to_owned(),
            DeliveryVerdict::Rejected(Rejection { reason, .. })
            | DeliveryVerdict::Dropped { reason, .. } => reason.to_owned(),
            DeliveryVerdict::Itemized(_) => "itemized".to_owned(),
        }
    }

    #[test]
    fn classifies_pyroscope_responses() {
        const JSON: &str = "application/json";
        let fault =
            |code: &str, message: &str| format!(r#"{{"code":"{code}","message":"{message}"}}"#);
        let window = "push series with index 0 and id x failed: profile with labels '{}' is outside of \
                      ingestion window (profile timestamp: 2026-01-01)";
        let series = "resource_exhausted: Maximum active series limit exceeded (9/9)";
        let limited = "Limited(\"series_limit\")";
        for (status, kind, body, expected) in [
            (200, "application/proto", String::new(), "delivered"),
            (200, "text/html", "<html>".to_owned(), "Denied"),
            (
                400,
                JSON,
                fault("invalid_argument", "no profile"),
                "invalid",
            ),
            (
                400,
                JSON,
                fault("invalid_argument", window),
                "not_in_ingestion_window",
            ),
            (
                500,
                JSON,
                fault("unknown", window),
                "not_in_ingestion_window",
            ),
            (500, JSON, fault("unknown", "empty ring"), "Unanswered"),
            (500, JSON, fault("internal", "oops"), "Unanswered"),
            (
                503,
                JSON,
                fault("unavailable", "no ingester"),
                "Unavailable",
            ),
            (
                429,
                JSON,
                fault("resource_exhausted", "push rate limit (1 MB) exceeded"),
                "Busy",
            ),
            (401, JSON, fault("unauthenticated", "no org id"), "Denied"),
            (404, "text/plain", "404 page not found".to_owned(), "Denied"),
            // Errors from /ingest, whose code only repeats the HTTP status.
            (
                400,
                JSON,
                fault("invalid_argument", "name: service name is required"),
                "invalid",
            ),
            (
                408,
                JSON,
                fault("unknown", "error reading request body"),
                "Busy",
            ),
            (
                413,
                JSON,
                fault("unknown", "request body too large"),
                "too large",
            ),
            (422, JSON, fault("unknown", "no healthy ingester"), "Failed"),
            (
                422,
                JSON,
                fault("unknown", window),
                "not_in_ingestion_window",
            ),
            (
                500,
                JSON,
                fault("internal", window),
                "not_in_ingestion_window",
            ),
            (
                422,
                JSON,
                fault("unknown", "resource_exhausted: push rate limit"),
                "Busy",
            ),
            (429, JSON, fault("resource_exhausted", series), limited),
            (422, JSON, fault("unknown", series), limited),
            (502, "text/html", "<html>".to_owned(), "Unanswered"),
        ] {
            assert_eq!(
                verdict_name(status, kind, &body, true),
                expected,
                "{status} {body}"
            );
        }

        let limited = fault("resource_exhausted", "push rate limit exceeded");
        assert_eq!(verdict_name(429, JSON, &limited, false), "rate_limited");
        assert_eq!(verdict_name(503, JSON, "", false), "Unavailable");
    }

    #[test]
    fn paths_are_below_the_endpoints() {
        for (url, expected) in [
            ("http://a:4040", "http://a:4040/ingest?name=x"),
            ("https://a/b/?c=d", "https://a/b/ingest?name=x"),
        ] {
            let found = join_url(&url.parse().unwrap(), "/ingest?name=x").unwrap();
            assert_eq!(found.to_string(), expected);
        }
        let headers = ingest_metadata("a{b=c}", "from=1", "binary/octet-stream");
        let expected = [
            (":path", "/ingest?name=a%7Bb%3Dc%7D&from=1"),
            ("content-type", "binary/octet-stream"),
        ];
        assert_eq!(headers.iter().collect::<Vec<_>>(), expected);
    }
}
