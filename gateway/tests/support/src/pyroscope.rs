//! A mock Pyroscope that decodes requests and has configurable responses.

mod profile;

use std::io::Read;

use axum::{
    Json, Router,
    body::Bytes,
    extract::{RawQuery, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};
use prost::Message;

use crate::store::MockStore;
pub use crate::store::ResponseMode;
pub use profile::{PprofProfile, gzip};

/// A body that is invalid in every `/ingest` format.
pub const BAD: &[u8] = b"bad";

/// A received profile.
#[derive(Clone, Debug, PartialEq)]
pub enum ReceivedProfile {
    Pushed(PprofProfile),
    /// The query without the name and times, the content type, and the body.
    Ingested(String, String, Vec<u8>),
}

/// A mock Pyroscope. When down, it returns 503 for pushes and 422 for `/ingest`, like the real one.
/// When strict, it rejects negative timestamps as too old, and fails on [`BAD`].
pub type Pyroscope = MockStore<ReceivedProfile>;

impl Pyroscope {
    /// Starts the server and returns its address.
    pub async fn start() -> (Self, String) {
        let routes = Router::new()
            .route("/push.v1.PusherService/Push", post(Self::push))
            .route("/ingest", post(Self::ingest));
        Self::serve(routes).await
    }

    /// The distinct timestamps of the profiles with these labels.
    pub fn times(&self, labels: &str) -> Vec<i64> {
        let pushed = self
            .stream("", labels)
            .into_iter()
            .filter_map(|arrived| match arrived {
                ReceivedProfile::Pushed(profile) => Some(profile.time),
                ReceivedProfile::Ingested(..) => None,
            });
        let mut times: Vec<i64> = pushed.collect();
        times.sort_unstable();
        times.dedup();
        times
    }

    /// The number of profiles received, including duplicates.
    pub fn count(&self) -> usize {
        self.lock().taken.values().map(Vec::len).sum()
    }

    async fn push(State(pyroscope): State<Self>, headers: HeaderMap, body: Bytes) -> Response {
        assert_eq!(headers["content-type"], "application/proto");
        protos::pyroscope::check(&body).unwrap();
        let mut received = Vec::new();
        for series in protos::pyroscope::series(&body) {
            let labels = series
                .labels()
                .map(|(name, value)| format!("{name}={value}"));
            let labels = labels.collect::<Vec<_>>().join(",");
            for profile in series.profiles() {
                let mut plain = Vec::new();
                let mut gzip = flate2::read::GzDecoder::new(profile.bytes);
                gzip.read_to_end(&mut plain).unwrap();
                protos::pprof::check(&plain).unwrap();
                let profile = PprofProfile::decode(&*plain).unwrap();
                received.push((labels.clone(), ReceivedProfile::Pushed(profile)));
            }
        }
        pyroscope.ingest_request(
            &headers,
            body.len(),
            received,
            StatusCode::SERVICE_UNAVAILABLE,
        )
    }

    async fn ingest(
        State(pyroscope): State<Self>,
        RawQuery(query): RawQuery,
        headers: HeaderMap,
        body: Bytes,
    ) -> Response {
        let mut name = String::new();
        let mut rest = Vec::new();
        let mut times = 0;
        let query = query.unwrap();

        for part in query.split('&') {
            match part.split_once('=').unwrap() {
                ("name", value) => {
                    let value = percent_encoding::percent_decode_str(value);
                    name = value.decode_utf8().unwrap().into_owned();
                }
                ("from" | "until", value) => {
                    assert!(value.parse::<u64>().unwrap() > 1_700_000_000);
                    times += 1;
                }
                _ => rest.push(part),
            }
        }
        assert_eq!(times, 2, "the request must have a time range");

        let kind = headers
            .get("content-type")
            .map(|kind| kind.to_str().unwrap());
        let kind = kind.unwrap_or_default().to_owned();
        let arrived = ReceivedProfile::Ingested(rest.join("&"), kind, body.to_vec());
        let down = StatusCode::UNPROCESSABLE_ENTITY;
        pyroscope.ingest_request(&headers, body.len(), vec![(name, arrived)], down)
    }

    fn ingest_request(
        &self,
        headers: &HeaderMap,
        bytes: usize,
        received: Vec<(String, ReceivedProfile)>,
        down: StatusCode,
    ) -> Response {
        let tenant = headers.get("x-scope-orgid");
        let tenant = tenant.map_or("", |tenant| tenant.to_str().unwrap());
        let mut inner = self.lock();

        let is_old = |arrived: &ReceivedProfile| matches!(arrived, ReceivedProfile::Pushed(one) if one.time < 0);
        let is_bad = |arrived: &ReceivedProfile| matches!(arrived, ReceivedProfile::Ingested(.., body) if body == BAD);
        let refused = match inner.mood {
            ResponseMode::Down => Some((down, "unavailable", "no healthy ingester")),
            ResponseMode::Busy => {
                let message = "push rate limit (4 MiB) exceeded while adding 1 MiB";
                Some((StatusCode::TOO_MANY_REQUESTS, "resource_exhausted", message))
            }
            ResponseMode::Strict if received.iter().any(|(_, arrived)| is_old(arrived)) => {
                let message = "profile with labels '{}' is outside of ingestion window";
                Some((StatusCode::BAD_REQUEST, "invalid_argument", message))
            }
            ResponseMode::Strict if received.iter().any(|(_, arrived)| is_bad(arrived)) => {
                Some((down, "unknown", "cannot make a profile of it"))
            }
            ResponseMode::Well | ResponseMode::Strict => None,
        };

        if let Some((status, code, message)) = refused {
            inner.responses.push((status.as_u16(), bytes));
            let fault = serde_json::json!({ "code": code, "message": message });
            return (status, Json(fault)).into_response();
        }

        inner.responses.push((200, bytes));
        for (labels, arrived) in received {
            let key = (tenant.to_owned(), labels);
            inner.taken.entry(key).or_default().push(arrived);
        }
        StatusCode::OK.into_response()
    }
}
