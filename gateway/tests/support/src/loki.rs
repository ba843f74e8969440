//! A mock Loki that decodes requests and has configurable responses.

use std::collections::BTreeSet;

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};

pub use crate::store::ResponseMode;
use crate::store::{MockStore, StoreState};

/// A received entry: timestamp, line and structured metadata.
pub type Arrived = (i64, String, Vec<(String, String)>);

/// A mock Loki. When strict, it rejects lines that contain "poison" and stores the rest, like the
/// real one.
pub type Loki = MockStore<Arrived>;

impl Loki {
    /// Starts the server and returns its address.
    pub async fn start() -> (Self, String) {
        Self::serve(Router::new().route("/loki/api/v1/push", post(Self::push))).await
    }

    /// The number of distinct lines in all streams.
    pub fn lines(&self) -> usize {
        let different = |lines: &Vec<Arrived>| lines.iter().collect::<BTreeSet<_>>().len();
        self.lock().taken.values().map(different).sum()
    }

    /// The uncompressed size of the largest request.
    pub fn largest(&self) -> usize {
        let inner = self.lock();
        let bytes = inner.responses.iter().map(|(_, bytes)| *bytes);
        bytes.max().unwrap_or_default()
    }

    /// Waits for this many distinct lines.
    pub async fn until_lines(&self, count: usize) {
        self.until(|loki| loki.lines() >= count).await;
    }

    async fn push(State(loki): State<Self>, headers: HeaderMap, body: Bytes) -> Response {
        let header = |name: &str| {
            let value = headers.get(name).map(|value| value.to_str().unwrap());
            value.unwrap_or_default().to_owned()
        };
        assert_eq!(header("content-type"), "application/x-protobuf");
        assert_eq!(header("content-encoding"), "snappy");
        let plain = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        protos::loki::check(&plain).unwrap();
        let mut inner = loki.lock();
        let (status, message) = inner.ingest(&header("x-scope-orgid"), &plain);
        inner.responses.push((status.as_u16(), plain.len()));
        match status {
            StatusCode::TOO_MANY_REQUESTS => {
                (status, [("retry-after", "1")], message).into_response()
            }
            status => (status, message).into_response(),
        }
    }
}

impl StoreState<Arrived> {
    fn ingest(&mut self, tenant: &str, request: &[u8]) -> (StatusCode, &'static str) {
        if self.blocked_tenant.as_deref() == Some(tenant) {
            return (StatusCode::SERVICE_UNAVAILABLE, "tenant is blocked");
        }
        match self.mood {
            ResponseMode::Down => return (StatusCode::SERVICE_UNAVAILABLE, "empty ring"),
            ResponseMode::Busy => {
                return (
                    StatusCode::TOO_MANY_REQUESTS,
                    "Ingestion rate limit exceeded",
                );
            }
            ResponseMode::Well | ResponseMode::Strict => {}
        }

        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut poisoned = false;
        for stream in protos::loki::streams(request) {
            let key = (tenant.to_owned(), text(stream.labels()));
            for entry in stream.entries() {
                let line = text(entry.line());
                if self.mood == ResponseMode::Strict && line.contains("poison") {
                    poisoned = true;
                    continue;
                }
                let metadata = entry.metadata();
                let metadata = metadata.map(|(name, value)| (text(name), text(value)));
                let arrived = (entry.timestamp_nanoseconds(), line, metadata.collect());
                self.taken.entry(key.clone()).or_default().push(arrived);
            }
        }

        if poisoned {
            (
                StatusCode::BAD_REQUEST,
                "entry too far behind, oldest is\nnow",
            )
        } else {
            (StatusCode::NO_CONTENT, "")
        }
    }
}
