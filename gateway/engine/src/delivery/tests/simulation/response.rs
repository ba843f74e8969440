//! The response of a model backend, and its classification by Corten's exporters.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header::IntoHeaderName};
use protos::prometheus::Version;

use super::backend::BackendProtocol;
use crate::delivery::{
    DeliveryVerdict, RetryCause,
    classify::{
        self,
        remote_write::{ResponseClass, WriteResponse},
    },
};

/// The bodies of the errors that no backend's table lists.
pub(super) const UNKNOWN_ERROR: &str = "no";
pub(super) const NO_QUORUM: &str = "at least 2 live replicas required, could only find 1";
pub(super) const PROXY_PAGE: &str = "<html>400 Bad Request</html>";

#[derive(Debug)]
pub(super) enum ModelResponse {
    ConnectionRefused,
    ConnectionReset,
    Http(u16, HeaderMap, Bytes),
}

impl ModelResponse {
    pub(super) fn new(status: u16, body: impl Into<Bytes>) -> Self {
        Self::Http(status, HeaderMap::new(), body.into())
    }

    pub(super) fn with_header(mut self, name: impl IntoHeaderName, value: impl ToString) -> Self {
        if let Self::Http(_, headers, _) = &mut self {
            headers.insert(name, HeaderValue::try_from(value.to_string()).unwrap());
        }
        self
    }

    /// Whether it is an error that does not tell an outage from bad data.
    pub(super) fn is_ambiguous(&self) -> bool {
        let unknown = [UNKNOWN_ERROR, NO_QUORUM, PROXY_PAGE].map(str::as_bytes);
        matches!(self, Self::Http(_, _, body) if unknown.contains(&&body[..]))
    }

    /// Classifies the response to a request of this many items, as the protocol's exporter does.
    pub(super) fn into_verdict(self, protocol: BackendProtocol, items: u64) -> DeliveryVerdict {
        let (status, headers, body) = match self {
            Self::ConnectionRefused => {
                return DeliveryVerdict::retry(RetryCause::Unreachable, None, "connection refused");
            }
            Self::ConnectionReset => return DeliveryVerdict::unanswered("connection reset"),
            Self::Http(status, headers, body) => {
                (StatusCode::from_u16(status).unwrap(), headers, body)
            }
        };
        let sent = match protocol {
            BackendProtocol::RemoteWrite => Version::V1,
            BackendProtocol::RemoteWrite2 => Version::V2,
            BackendProtocol::OtlpMetrics
            | BackendProtocol::OtlpLogs
            | BackendProtocol::OtlpTraces => {
                return classify::http(protocol.signal(), status, &headers, &body);
            }
            BackendProtocol::Loki | BackendProtocol::Pyroscope => {
                let verdict = classify::http(protocol.signal(), status, &headers, &body);
                return classify::retry_server_errors(status, verdict);
            }
        };

        let response = WriteResponse {
            sent,
            items,
            status,
            headers,
            body,
            retries_429: true,
        };
        match response.classify() {
            ResponseClass::Known(verdict) => verdict,
            other => panic!("unexpected response class {other:?}"),
        }
    }
}
