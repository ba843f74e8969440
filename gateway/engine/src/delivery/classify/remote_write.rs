//! Classifies the responses to remote write 1.0 and 2.0.
//!
//! The specification drops data on 4xx. Corten instead retries errors about the
//! client (credentials, path, message type), as for OTLP. After a 400, the error message tells what
//! happened to the rest of the request (see [`super::rejections`]).

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use protos::prometheus::Version;

use super::{
    ERROR_BYTES_MAX, http_failure, is_deduplicated, is_page,
    model::{BackendModel, ErrorMeaning, find_error},
    rejections::ValidItemsOutcome,
    retry_server_errors,
};
use crate::{
    batch::Signal,
    delivery::{DeliveryVerdict, Rejection},
};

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
    /// The endpoint rejected an exemplar or metadata, and possibly samples too. See
    /// [`super::exemplars`].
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
        if self.status.is_success() && !is_deduplicated(Signal::Metrics, self.status, &self.body) {
            return self.success();
        }

        let status = self.status.as_u16();
        let error = String::from_utf8_lossy(&self.body[..self.body.len().min(ERROR_BYTES_MAX)]);
        let (model, meaning) = find_error(Signal::Metrics, Some(status), &error).unzip();

        let verdict = match http_failure(self.status, &self.headers, &self.body, &error, meaning) {
            DeliveryVerdict::Rejected(rejection) => {
                return self.classify_rejection(rejection, model, meaning);
            }
            DeliveryVerdict::Retry { message, .. } if status == 415 && self.sent == Version::V2 => {
                return ResponseClass::UnknownMessage { message };
            }
            DeliveryVerdict::Retry { cause, message, .. }
                if status == 429 && !self.retries_429 && !cause.needs_operator() =>
            {
                DeliveryVerdict::Dropped {
                    items: self.items,
                    reason: "rate_limited",
                    message,
                }
            }
            DeliveryVerdict::Dropped {
                reason, message, ..
            } => DeliveryVerdict::Dropped {
                items: self.items,
                reason,
                message,
            },
            // Unlike OTLP, remote write requires a retry of every 5xx.
            verdict => retry_server_errors(self.status, verdict),
        };
        ResponseClass::Known(verdict)
    }

    fn success(&self) -> ResponseClass {
        if is_page(&self.headers, &self.body) {
            let message = "the endpoint responded with a web page; it does not accept remote write";
            return ResponseClass::Known(DeliveryVerdict::denied(message));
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
            rejected => DeliveryVerdict::partial_success(
                rejected,
                "the endpoint reports fewer written samples than were sent",
            ),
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

    /// Adds the number of rejected samples to a rejection, if the written count can be trusted.
    fn classify_rejection(
        &self,
        mut rejection: Rejection,
        model: Option<&BackendModel>,
        meaning: Option<ErrorMeaning>,
    ) -> ResponseClass {
        let has_count = self.sent == Version::V2 && self.status.is_client_error();
        // Zero from an unknown backend may mean a rollback, rather than that no sample is valid.
        let is_reliable = |count: u64| model.map_or(count > 0, |model| model.counts_stored_samples);
        let written = self
            .written()
            .filter(|count| has_count && is_reliable(*count));
        let is_ancillary = meaning == Some(ErrorMeaning::Ancillary);

        match written {
            Some(count) if count < self.items => {
                rejection.rejected = Some(self.items - count);
                rejection.valid_items = ValidItemsOutcome::Stored;
            }
            Some(_) if is_ancillary => return ResponseClass::Known(DeliveryVerdict::Delivered),
            None if is_ancillary => {
                return ResponseClass::ExemplarRejected {
                    message: rejection.message,
                };
            }
            // A count of all samples contradicts an error about one of them.
            _ => {}
        }
        ResponseClass::Known(DeliveryVerdict::Rejected(rejection))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::classify::tests::verdict_name;

    fn write_response(status: u16, body: &'static str) -> WriteResponse {
        WriteResponse {
            sent: Version::V1,
            items: 5,
            status: StatusCode::from_u16(status).unwrap(),
            headers: HeaderMap::new(),
            body: Bytes::from_static(body.as_bytes()),
            retries_429: true,
        }
    }

    fn class_name(class: &ResponseClass) -> &'static str {
        match class {
            ResponseClass::UnknownMessage { .. } => "unknown message",
            ResponseClass::ExemplarRejected { .. } => "exemplar",
            ResponseClass::Known(verdict) => verdict_name(verdict),
        }
    }

    #[test]
    fn written_count_decides_after_an_exemplar_error() {
        for (written, expected) in [(5, "delivered"), (2, "invalid")] {
            let mut response = write_response(400, "out of order exemplar for series {}");
            response.sent = Version::V2;
            response.headers.insert(WRITTEN[0], written.into());
            assert_eq!(class_name(&response.classify()), expected);
        }
    }

    #[test]
    fn classifies_every_status() {
        for status in 200..600 {
            let expected = match status {
                200..300 => "delivered",
                403 | 406 => "forbidden",
                300..400
                | 401
                | 402
                | 404
                | 405
                | 407
                | 410
                | 411
                | 414
                | 415
                | 421
                | 426
                | 431 => "denied",
                400 => "invalid",
                413 => "too large",
                408 | 425 | 429 | 501 | 503 | 505 => "retry",
                499..600 => "unanswered",
                _ => "refused",
            };
            let class = write_response(status, "").classify();
            assert_eq!(class_name(&class), expected, "{status}");
        }
    }

    #[test]
    fn classifies_400_by_its_message() {
        for (body, expected, rest) in [
            (
                "out of order sample",
                "out_of_order",
                ValidItemsOutcome::RolledBack,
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
            let class = write_response(400, body).classify();
            assert_eq!(class_name(&class), expected, "{body}");
            if let ResponseClass::Known(DeliveryVerdict::Rejected(refused)) = class {
                assert_eq!(refused.valid_items, rest, "{body}");
            }
        }
    }

    #[test]
    fn proxy_errors_are_not_rejections() {
        let go = write_response(400, "Client sent an HTTP request to an HTTPS server.\n");
        assert_eq!(class_name(&go.classify()), "denied");
        let mut page = write_response(400, "<html><title>400 No required SSL certificate was sent");
        assert_eq!(class_name(&page.classify()), "invalid");
        let html = "text/html".parse().unwrap();
        page.headers.insert("content-type", html);
        assert_eq!(class_name(&page.classify()), "forbidden");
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
            assert_eq!(
                class_name(&write_response(500, body).classify()),
                expected,
                "{body}"
            );
        }
        assert_eq!(
            class_name(&write_response(503, "too old sample").classify()),
            "retry"
        );
    }

    #[test]
    fn series_limit_is_a_rejection_under_any_status() {
        let body = "exceeded the active series limit, set to 1. 3 series were rejected from this \
                    request of a total of 5 (err-mimir-max-active-series)";
        for retries_429 in [true, false] {
            let mut response = write_response(429, body);
            response.retries_429 = retries_429;
            assert_eq!(class_name(&response.classify()), "series_limit");
        }
    }

    #[test]
    fn written_count_of_v2_marks_the_rest_as_stored() {
        let mut response = write_response(400, "out of order sample for series {a=\"b\"}");
        response.sent = Version::V2;
        let name = "x-prometheus-remote-write-samples-written";
        response.headers.insert(name, "4".parse().unwrap());
        let ResponseClass::Known(DeliveryVerdict::Rejected(refused)) = response.classify() else {
            panic!("expected a rejection");
        };
        assert_eq!(
            (refused.valid_items, refused.rejected),
            (ValidItemsOutcome::Stored, Some(1))
        );
    }

    #[test]
    fn rate_limit_is_retried_unless_disabled() {
        let mut limited = write_response(429, "");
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
            (&[("samples", "3")], "partial_success"),
            (&[("exemplars", "0")], "partial_success"),
            (&[("samples", "nonsense")], "partial_success"),
        ] {
            let mut response = write_response(204, "");
            response.sent = Version::V2;
            for (name, value) in headers {
                let name = format!("x-prometheus-remote-write-{name}-written");
                let name: http::HeaderName = name.parse().unwrap();
                response.headers.insert(name, value.parse().unwrap());
            }
            assert_eq!(class_name(&response.classify()), expected, "{headers:?}");
        }
        let mut unknown = write_response(415, "");
        unknown.sent = Version::V2;
        assert_eq!(class_name(&unknown.classify()), "unknown message");
        let mut page = write_response(200, "<html><body>log in");
        page.headers
            .insert("content-type", "text/html".parse().unwrap());
        assert_eq!(class_name(&page.classify()), "denied");
    }
}
