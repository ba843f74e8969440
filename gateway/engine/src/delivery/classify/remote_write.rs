//! Classifies the responses to remote write 1.0 and 2.0.
//!
//! The specification drops data on 4xx. Corten instead pauses the destination for errors about the
//! client (credentials, path, message type), as for OTLP. After a 400, the error message tells what
//! happened to the rest of the request (see [`super::rejections`]).

use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use protos::{Signal, prometheus::Version};

use super::{
    CANCELED, ERROR_BYTES_MAX,
    exemplars::is_about_exemplars,
    is_above_burst, is_limit, is_page, is_proxy_error, is_size,
    rejections::{KnownRejection, RejectionCause, ValidItemsOutcome, look_up},
    retry_after,
};
use crate::delivery::{DeliveryVerdict, Rejection, RetryCause, dead_letter::words};

/// The headers in which a 2.0 endpoint reports how many samples it wrote.
const WRITTEN: [&str; 2] = [
    "x-prometheus-remote-write-samples-written",
    "x-prometheus-remote-write-histograms-written",
];

/// The header that counts exemplars.
const EXEMPLARS_WRITTEN: &str = "x-prometheus-remote-write-exemplars-written";

/// A response, with what is needed of its request.
#[derive(Debug)]
pub struct WriteResponse {
    /// The version of the request.
    pub sent: Version,
    /// Samples and histograms in the request.
    pub items: u64,
    /// The status code.
    pub status: StatusCode,
    /// The response headers.
    pub headers: HeaderMap,
    /// The body, as far as it was read.
    pub body: Bytes,
    /// Whether 429 is retried.
    pub retries_429: bool,
}

/// The meaning of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseClass {
    /// An outcome for the data.
    Known(DeliveryVerdict),
    /// A 1.0 endpoint rejected an exemplar, and possibly samples too. See [`super::exemplars`].
    ExemplarRejected {
        /// The error message.
        message: String,
    },
    /// The endpoint does not support remote write 2.0.
    UnknownMessage {
        /// The error message.
        message: String,
    },
}

impl WriteResponse {
    /// Classifies the response.
    pub fn classify(&self) -> ResponseClass {
        if self.status.is_success() {
            return self.success();
        }
        let said = String::from_utf8_lossy(&self.body[..self.body.len().min(ERROR_BYTES_MAX)]);
        let message = match words(&said).as_str() {
            "" => format!("HTTP status {}", self.status),
            words => format!("HTTP status {}: {words}", self.status),
        };
        if self.status == StatusCode::UNSUPPORTED_MEDIA_TYPE && self.sent == Version::V2 {
            return ResponseClass::UnknownMessage { message };
        }
        match self.failure(message, &said) {
            DeliveryVerdict::Refused(rejection) if is_about_exemplars(&said) => {
                match rejection.stored {
                    Some(stored) if stored >= self.items => {
                        ResponseClass::Known(DeliveryVerdict::Delivered)
                    }
                    None if self.sent == Version::V1 => ResponseClass::ExemplarRejected {
                        message: rejection.message,
                    },
                    _ => ResponseClass::Known(DeliveryVerdict::Refused(rejection)),
                }
            }
            verdict => ResponseClass::Known(verdict),
        }
    }

    fn success(&self) -> ResponseClass {
        if is_page(&self.headers, &self.body) {
            let message = "the endpoint responded with a web page; it does not accept remote write";
            return ResponseClass::Known(DeliveryVerdict::Pause {
                message: message.to_owned(),
            });
        }
        if self.sent == Version::V1 {
            return ResponseClass::Known(DeliveryVerdict::Delivered);
        }
        let Some(written) = self.written() else {
            // A 1.0 endpoint that ignores the content type has decoded an empty request.
            let message = format!(
                "HTTP status {} without the headers that count written samples",
                self.status
            );
            return ResponseClass::UnknownMessage { message };
        };
        ResponseClass::Known(match self.items.saturating_sub(written) {
            0 => DeliveryVerdict::Delivered,
            // An endpoint that deduplicates replicas reports fewer samples too.
            rejected => DeliveryVerdict::Partial {
                rejected,
                message: "the endpoint reports fewer written samples than were sent".to_owned(),
            },
        })
    }

    /// The number of samples and histograms that a 2.0 endpoint reports as written.
    fn written(&self) -> Option<u64> {
        let count = |name| -> Option<u64> {
            let value = self.headers.get(name)?;
            Some(value.to_str().ok()?.trim().parse().unwrap_or(0))
        };
        let written = WRITTEN.map(count);
        if written == [None, None] && count(EXEMPLARS_WRITTEN).is_none() {
            None
        } else {
            Some(written.into_iter().flatten().sum())
        }
    }

    fn failure(&self, message: String, said: &str) -> DeliveryVerdict {
        let known = look_up(Signal::Metrics, said);
        let after = retry_after(&self.headers, SystemTime::now());
        match self.status.as_u16() {
            413 => DeliveryVerdict::TooLarge { message },
            400 if is_size(said) || said.to_ascii_lowercase().contains("block is too large") => {
                DeliveryVerdict::TooLarge { message }
            }
            429 | 529 if is_limit(&known) => self.refused("refused", message, said, known),
            429 if after.is_none() && is_size(said) => DeliveryVerdict::TooLarge { message },
            429 if is_above_burst(said) => DeliveryVerdict::TooLarge { message },
            429 if !self.retries_429 => DeliveryVerdict::Dropped {
                items: self.items,
                reason: "rate_limited",
                message,
            },
            408 | 425 | 429 => DeliveryVerdict::retry(RetryCause::Busy, after, message),
            503 => DeliveryVerdict::retry(RetryCause::Unavailable, after, message),
            500 if known.is_rollback() => self.refused("refused", message, said, known),
            500 | 502 | 504 | CANCELED | 506..=599 => {
                DeliveryVerdict::Unanswered { after, message }
            }
            300..=399 | 401..=407 | 410 | 411 | 414 | 415 | 421 | 426 | 431 | 501 | 505 => {
                DeliveryVerdict::Pause { message }
            }
            _ if is_proxy_error(&self.headers, &self.body) => DeliveryVerdict::Pause { message },
            // Only Thanos returns 409, and it stores the valid samples.
            409 => {
                let known = KnownRejection {
                    reason: Some("out_of_order"),
                    rest: ValidItemsOutcome::Stored,
                    fault: RejectionCause::Stale,
                };
                self.refused("refused", message, said, known)
            }
            400 => self.refused("invalid", message, said, known),
            _ => self.refused("refused", message, said, known),
        }
    }

    fn refused(
        &self,
        reason: &'static str,
        message: String,
        said: &str,
        known: KnownRejection,
    ) -> DeliveryVerdict {
        let stored = self.written().filter(|_| self.sent == Version::V2);
        let refused = Rejection {
            reason,
            message,
            said: said.to_owned(),
            stored,
            ..Rejection::default()
        };
        let refused = refused.known(known);
        DeliveryVerdict::Refused(Rejection {
            // In 2.0, the samples that are reported as written are stored.
            rest: stored.map_or(refused.rest, |_| ValidItemsOutcome::Stored),
            ..refused
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, body: &'static str) -> WriteResponse {
        WriteResponse {
            sent: Version::V1,
            items: 5,
            status: StatusCode::from_u16(status).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::from_static(body.as_bytes()),
            retries_429: true,
        }
    }

    fn word(judgement: &ResponseClass) -> &'static str {
        match judgement {
            ResponseClass::UnknownMessage { .. } => "unknown message",
            ResponseClass::ExemplarRejected { .. } => "exemplar",
            ResponseClass::Known(DeliveryVerdict::Delivered) => "delivered",
            ResponseClass::Known(DeliveryVerdict::Partial { .. }) => "partial",
            ResponseClass::Known(DeliveryVerdict::Dropped { reason, .. }) => reason,
            ResponseClass::Known(DeliveryVerdict::Retry { .. }) => "retry",
            ResponseClass::Known(DeliveryVerdict::Throttled { .. }) => "throttled",
            ResponseClass::Known(DeliveryVerdict::Unanswered { .. }) => "unanswered",
            ResponseClass::Known(DeliveryVerdict::Failed { .. }) => "failed",
            ResponseClass::Known(DeliveryVerdict::TooLarge { .. }) => "too large",
            ResponseClass::Known(DeliveryVerdict::Refused(Rejection { reason, .. })) => reason,
            ResponseClass::Known(DeliveryVerdict::Pause { .. }) => "pause",
            ResponseClass::Known(DeliveryVerdict::Unready { .. }) => "unready",
            ResponseClass::Known(DeliveryVerdict::Itemized(_)) => "itemized",
        }
    }

    #[test]
    fn written_count_decides_after_an_exemplar_error() {
        for (written, expected) in [(5, "delivered"), (2, "invalid")] {
            let mut response = answer(400, "(err-mimir-exemplar-labels-missing)");
            response.sent = Version::V2;
            response.headers.insert(WRITTEN[0], written.into());
            assert_eq!(word(&response.classify()), expected);
        }
    }

    #[test]
    fn classifies_every_status() {
        for status in 200..600 {
            let expected = match status {
                200..300 => "delivered",
                300..400 | 401..=407 | 410 | 411 | 414 | 415 | 421 | 426 | 431 | 501 | 505 => {
                    "pause"
                }
                400 => "invalid",
                413 => "too large",
                408 | 425 | 429 | 503 => "retry",
                409 => "out_of_order",
                499..600 => "unanswered",
                _ => "refused",
            };
            let found = answer(status, "").classify();
            assert_eq!(word(&found), expected, "{status}");
        }
    }

    #[test]
    fn classifies_400_by_its_message() {
        for (body, expected, rest) in [
            (
                "out of order sample",
                "out_of_order",
                ValidItemsOutcome::Refused,
            ),
            (
                "failed pushing to ingester: the sample has been rejected because another sample \
                 with the same timestamp, but a different value, has already been ingested \
                 (err-mimir-sample-duplicate-timestamp)",
                "out_of_order",
                ValidItemsOutcome::Stored,
            ),
            (
                "per-user series limit of 1 exceeded (err-mimir-max-series-per-user)",
                "series_limit",
                ValidItemsOutcome::Stored,
            ),
            (
                "snappy: decoded block is too large",
                "too large",
                ValidItemsOutcome::Unknown,
            ),
            (
                "http: request body too large",
                "too large",
                ValidItemsOutcome::Unknown,
            ),
            ("label name too long", "invalid", ValidItemsOutcome::Unknown),
            ("", "invalid", ValidItemsOutcome::Unknown),
            (
                "out of order exemplar",
                "exemplar",
                ValidItemsOutcome::Unknown,
            ),
        ] {
            let judgement = answer(400, body).classify();
            assert_eq!(word(&judgement), expected, "{body}");
            if let ResponseClass::Known(DeliveryVerdict::Refused(refused)) = judgement {
                assert_eq!(refused.rest, rest, "{body}");
            }
        }
    }

    #[test]
    fn proxy_errors_pause_instead_of_rejecting_data() {
        let go = answer(400, "Client sent an HTTP request to an HTTPS server.\n");
        assert_eq!(word(&go.classify()), "pause");
        let mut page = answer(400, "<html><title>400 No required SSL certificate was sent");
        assert_eq!(word(&page.classify()), "invalid");
        let html = "text/html".parse().unwrap();
        page.headers.insert("content-type", html);
        assert_eq!(word(&page.classify()), "pause");
    }

    #[test]
    fn timestamp_error_with_status_500_is_a_rejection() {
        for (body, expected) in [
            ("too old sample\n", "out_of_order"),
            (
                "store locally for endpoint 127.0.0.1:1: out of bounds",
                "out_of_order",
            ),
            (
                "at least 2 live replicas required, could only find 1",
                "unanswered",
            ),
            ("conflict", "unanswered"),
        ] {
            assert_eq!(word(&answer(500, body).classify()), expected, "{body}");
        }
        assert_eq!(word(&answer(503, "too old sample").classify()), "retry");
    }

    #[test]
    fn series_limit_is_a_rejection_under_any_status() {
        let body = "exceeded the active series limit, set to 1. 3 series were rejected from this \
                    request of a total of 5 (err-mimir-max-active-series)";
        for retries_429 in [true, false] {
            let mut answer = answer(429, body);
            answer.retries_429 = retries_429;
            assert_eq!(word(&answer.classify()), "series_limit");
        }
    }

    #[test]
    fn written_count_of_v2_marks_the_rest_as_stored() {
        let mut answer = answer(400, "out of order sample for series {a=\"b\"}");
        answer.sent = Version::V2;
        let name = "x-prometheus-remote-write-samples-written";
        answer.headers.insert(name, "4".parse().unwrap());
        let ResponseClass::Known(DeliveryVerdict::Refused(refused)) = answer.classify() else {
            panic!("expected a rejection");
        };
        assert_eq!(
            (refused.rest, refused.stored),
            (ValidItemsOutcome::Stored, Some(4))
        );
    }

    #[test]
    fn rate_limit_is_retried_unless_disabled() {
        let mut limited = answer(429, "");
        limited.headers.insert("retry-after", "7".parse().unwrap());
        let ResponseClass::Known(DeliveryVerdict::Retry { after, .. }) = limited.classify() else {
            panic!("expected a retry");
        };
        assert_eq!(after.unwrap().as_secs(), 7);
        limited.retries_429 = false;
        let ResponseClass::Known(DeliveryVerdict::Dropped { items, .. }) = limited.classify()
        else {
            panic!("expected a drop");
        };
        assert_eq!(items, 5);
    }

    #[test]
    fn v2_success_requires_written_headers() {
        for (headers, expected) in [
            (&[][..], "unknown message"),
            (&[("samples", "5")], "delivered"),
            (
                &[("samples", "3"), ("histograms", "2"), ("exemplars", "9")],
                "delivered",
            ),
            (&[("samples", "3")], "partial"),
            (&[("exemplars", "0")], "partial"),
            (&[("samples", "nonsense")], "partial"),
        ] {
            let mut answer = answer(204, "");
            answer.sent = Version::V2;
            for (name, value) in headers {
                let name = format!("x-prometheus-remote-write-{name}-written");
                let name: http::HeaderName = name.parse().unwrap();
                answer.headers.insert(name, value.parse().unwrap());
            }
            assert_eq!(word(&answer.classify()), expected, "{headers:?}");
        }
        let mut unknown = answer(415, "");
        unknown.sent = Version::V2;
        assert_eq!(word(&unknown.classify()), "unknown message");
        let mut page = answer(200, "<html><body>log in");
        page.headers
            .insert("content-type", "text/html".parse().unwrap());
        assert_eq!(word(&page.classify()), "pause");
    }
}
