//! Classifies responses according to the OTLP specification.

use std::time::{Duration, SystemTime};

use http::HeaderMap;
use prost::Message;

use crate::rpc::{ExportResponse, Status, code};

/// The maximum retry delay that is honoured.
const DELAY_MAX: Duration = Duration::from_secs(3600);

/// The outcome of sending a request once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// Accepted, except for `rejected` items, which must not be retried.
    Acked {
        /// Items rejected by a partial success.
        rejected: u64,
    },
    /// Not accepted. Retry after the delay, or after the client's backoff.
    Retryable {
        /// The delay that the server requested.
        delay: Option<Duration>,
        /// A description of the status.
        reason: String,
        /// Whether the request was sent. It is false if no connection could be opened.
        sent: bool,
    },
    /// Refused permanently.
    Refused {
        /// A description of the status.
        reason: String,
    },
    /// Sent without a response, so it may have been accepted.
    Lost {
        /// A description of the failure.
        reason: String,
    },
}

impl SendOutcome {
    /// Classifies a gRPC status and its details.
    pub(super) fn from_grpc(status: i32, headers: &HeaderMap, body: &[u8]) -> Self {
        if status == 0 {
            return Self::from_response(body);
        }

        let delay = headers
            .get("grpc-status-details-bin")
            .and_then(|header| Status::from_header(header.as_bytes()))
            .and_then(|status| status.retry_delay())
            .map(|delay| delay.min(DELAY_MAX));
        let message = headers
            .get("grpc-message")
            .and_then(|text| text.to_str().ok());
        let reason = format!("grpc status {status} {}", message.unwrap_or_default());

        let retryable = match status {
            code::CANCELLED
            | code::DEADLINE_EXCEEDED
            | code::ABORTED
            | code::OUT_OF_RANGE
            | code::UNAVAILABLE
            | code::DATA_LOSS => true,
            code::RESOURCE_EXHAUSTED => delay.is_some(),
            _ => false,
        };
        if retryable {
            Self::Retryable {
                delay,
                reason,
                sent: true,
            }
        } else {
            Self::Refused { reason }
        }
    }

    /// Classifies an HTTP status.
    pub(super) fn from_http(status: u16, headers: &HeaderMap, body: &[u8]) -> Self {
        match status {
            200..=299 => Self::from_response(body),
            429 | 502 | 503 | 504 => Self::Retryable {
                delay: headers
                    .get("retry-after")
                    .and_then(|text| retry_after(text.to_str().ok()?)),
                reason: format!("http status {status}"),
                sent: true,
            },
            _ => Self::Refused {
                reason: format!("http status {status}"),
            },
        }
    }

    fn from_response(body: &[u8]) -> Self {
        match ExportResponse::decode(body) {
            Ok(response) => {
                let rejected = response
                    .partial_success
                    .map_or(0, |partial| partial.rejected);
                Self::Acked {
                    rejected: u64::try_from(rejected).unwrap_or(0),
                }
            }
            Err(_) => Self::Lost {
                reason: "the response cannot be decoded".into(),
            },
        }
    }
}

/// Parses seconds or an HTTP date. A date in the past gives a delay of zero.
fn retry_after(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse::<f64>() {
        let seconds = seconds.clamp(0.0, DELAY_MAX.as_secs_f64());
        return seconds
            .is_finite()
            .then(|| Duration::from_secs_f64(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(
        date.duration_since(SystemTime::now())
            .unwrap_or_default()
            .min(DELAY_MAX),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify_outcome(outcome: &SendOutcome) -> (&'static str, Option<u64>) {
        match outcome {
            SendOutcome::Acked { rejected } => ("acked", Some(*rejected)),
            SendOutcome::Retryable { delay, .. } => ("retry", delay.map(|delay| delay.as_secs())),
            SendOutcome::Refused { .. } => ("refused", None),
            SendOutcome::Lost { .. } => ("lost", None),
        }
    }

    #[test]
    fn http_statuses_follow_the_specification() {
        let cases = [
            (200, None, ("acked", Some(0))),
            (429, None, ("retry", None)),
            (429, Some("7"), ("retry", Some(7))),
            (502, None, ("retry", None)),
            (503, Some("-5"), ("retry", Some(0))),
            (503, Some("999999999999"), ("retry", Some(3600))),
            (
                503,
                Some("Fri, 01 Jan 2100 00:00:00 GMT"),
                ("retry", Some(3600)),
            ),
            (
                503,
                Some("Thu, 01 Jan 1970 00:00:00 GMT"),
                ("retry", Some(0)),
            ),
            (503, Some("soon"), ("retry", None)),
            (504, None, ("retry", None)),
            (400, None, ("refused", None)),
            (401, None, ("refused", None)),
            (404, None, ("refused", None)),
            (408, None, ("refused", None)),
            (413, None, ("refused", None)),
            (500, None, ("refused", None)),
        ];
        for (status, after, expected) in cases {
            let mut headers = HeaderMap::new();
            if let Some(after) = after {
                headers.insert("retry-after", after.parse().unwrap());
            }
            let outcome = SendOutcome::from_http(status, &headers, &[]);
            assert_eq!(classify_outcome(&outcome), expected, "{status} {after:?}");
        }
    }

    #[test]
    fn grpc_statuses_follow_the_specification() {
        for status in 0..=16 {
            for delay in [None, Some(2.0)] {
                let mut headers = HeaderMap::new();
                let header = Status::new(status, "", delay).to_header();
                headers.insert("grpc-status-details-bin", header.parse().unwrap());
                let expected = match status {
                    0 => ("acked", Some(0)),
                    1 | 4 | 10 | 11 | 14 | 15 => ("retry", delay.map(|_| 2)),
                    8 if delay.is_some() => ("retry", Some(2)),
                    _ => ("refused", None),
                };
                let outcome = SendOutcome::from_grpc(status, &headers, &[]);
                assert_eq!(classify_outcome(&outcome), expected, "{status} {delay:?}");
            }
        }
    }
}
