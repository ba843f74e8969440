//! Classifies the responses of OTLP backends, following the specification except as described here.
//!
//! OTLP lets a client drop data on 500, 401, `UNKNOWN` or `INTERNAL`. A gateway has acknowledged
//! that data, and such errors are usually transient or the operator's to fix, so they are retried
//! with a [`RetryCause`] that has a patience. Only errors about the data are rejections. The errors
//! of known backends are looked up in their models first; any other error never implies that data
//! was stored.

pub(super) mod capping;
mod cortex;
pub mod exemplars;
pub mod html;
pub mod loki;
mod mimir;
mod model;
mod prometheus;
pub mod pyroscope;
pub mod rejections;
pub mod remote_write;
mod stated_limits;
mod tempo;
mod thanos;

use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode, header};
use protos::{response::PartialSuccess, status};
use tonic::Code;

use super::{
    DeliveryVerdict, Rejection, RetryCause,
    dead_letter::{sanitize_message, to_short_line},
};
use crate::{batch::Signal, net::client::RESPONSE_BYTES_MAX};
use html::is_page;
use model::{ErrorMeaning, find_error};
use rejections::{RejectionCause, ValidItemsOutcome, without_label_values};

/// The longest delay that a backend can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// How much of a response is searched for rejected items. Loki names each line that it rejects.
pub(super) const ERROR_BYTES_MAX: usize = 64 << 10;

/// Phrases with which gRPC servers in Go, C++, Java, .NET and Rust, HTTP servers in Go, and vendors
/// report an oversized message under a status that has other meanings too.
const TOO_LARGE_WORDS: [&str; 7] = [
    "larger than",
    "length too large",
    "exceeds maximum size",
    "exceeds the maximum configured message size",
    "request body too large",
    "message too large",
    "max_size_exceeded",
];

/// How the gRPC client reports a proxy's 413, for which gRPC has only `UNKNOWN`.
const PROXY_TOO_LARGE_WORDS: &str = "server responded with HTTP 413 ";

/// The phrase with which Grafana's backends report a missing tenant. Tempo uses a retryable code
/// for it.
const NO_TENANT_WORDS: &str = "no org id";

/// The body of the 400 with which Go servers reject plain HTTP on a TLS port. Other servers return
/// an HTML page.
pub const NO_TLS_WORDS: &[u8] = b"Client sent an HTTP request to an HTTPS server";

/// Mimir's status for a request that was cancelled, by a proxy's timeout or by a component that
/// shut down.
const CANCELED: u16 = 499;

/// Classifies the error status or the response message of a gRPC call.
pub fn grpc(signal: impl Into<Signal>, result: Result<&[u8], &tonic::Status>) -> DeliveryVerdict {
    let signal: Signal = signal.into();
    let status = match result {
        Ok(message) => {
            return classify_success(signal, PartialSuccess::decode(message).unwrap_or_default());
        }
        Err(status) => status,
    };
    let message = format!(
        "gRPC status {:?}: {}",
        status.code(),
        sanitize_message(status.message())
    );
    let error_text = to_short_line(&without_label_values(status.message()));
    let details = status::Status::decode(status.details()).unwrap_or_default();
    let after = details.delay().map(|delay| delay.min(RETRY_AFTER_MAX));
    let error = status.message();

    let known =
        to_http_status(status.code()).and_then(|status| find_error(signal, Some(status), error));
    if let Some((_, meaning)) = known {
        return meaning.to_verdict(after, message, error);
    }

    match status.code() {
        _ if error_text.contains(NO_TENANT_WORDS) => DeliveryVerdict::denied(message),
        Code::ResourceExhausted | Code::OutOfRange if after.is_none() && is_size(&error_text) => {
            DeliveryVerdict::too_large(message)
        }
        Code::Unknown | Code::Internal | Code::Unavailable if is_internal_size_error(error) => {
            DeliveryVerdict::too_large(message)
        }
        Code::Unknown if error.starts_with(PROXY_TOO_LARGE_WORDS) => {
            DeliveryVerdict::too_large(message)
        }
        // OTLP defines RESOURCE_EXHAUSTED without RetryInfo as permanent, but Tempo can be
        // configured to omit RetryInfo from rate limit errors.
        Code::OutOfRange | Code::ResourceExhausted => {
            DeliveryVerdict::retry(RetryCause::Busy, after, message)
        }
        Code::Unavailable => DeliveryVerdict::retry(RetryCause::Unavailable, after, message),
        Code::Cancelled | Code::DeadlineExceeded | Code::Aborted | Code::DataLoss => {
            DeliveryVerdict::retry(RetryCause::Unanswered, after, message)
        }
        Code::Unknown | Code::Internal => {
            DeliveryVerdict::retry(RetryCause::Failed, after, message)
        }
        Code::PermissionDenied => DeliveryVerdict::retry(RetryCause::Forbidden, None, message),
        Code::Unauthenticated | Code::NotFound | Code::Unimplemented => {
            DeliveryVerdict::denied(message)
        }
        Code::InvalidArgument => unknown_rejection("invalid", message, error),
        Code::AlreadyExists | Code::FailedPrecondition | Code::Ok => {
            unknown_rejection("refused", message, error)
        }
    }
}

/// The HTTP status under which the models list the errors with this gRPC code.
fn to_http_status(code: Code) -> Option<u16> {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition => Some(400),
        Code::AlreadyExists => Some(409),
        Code::ResourceExhausted => Some(429),
        Code::Unknown | Code::Internal => Some(500),
        Code::Unavailable => Some(503),
        _ => None,
    }
}

/// A rejection that no model lists.
fn unknown_rejection(reason: &'static str, message: String, error: &str) -> DeliveryVerdict {
    DeliveryVerdict::Rejected(Rejection {
        reason,
        message,
        full_message: error.to_owned(),
        ..Rejection::default()
    })
}

/// Classifies the response to an OTLP/HTTP request.
pub fn http(
    signal: impl Into<Signal>,
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
) -> DeliveryVerdict {
    let signal: Signal = signal.into();
    if status.is_success()
        && status.as_u16() != loki::BLOCKED
        && !is_deduplicated(signal, status, body)
    {
        return http_success(signal, headers, body);
    }

    let error = http_error_message(headers, body);
    let meaning = find_error(signal, Some(status.as_u16()), &error).map(|(_, meaning)| meaning);
    http_failure(status, headers, body, &error, meaning)
}

/// Whether a successful status reports that the request came from the standby of an HA pair.
fn is_deduplicated(signal: Signal, status: StatusCode, body: &[u8]) -> bool {
    status == StatusCode::ACCEPTED
        && find_error(signal, Some(202), &String::from_utf8_lossy(body))
            .is_some_and(|(_, meaning)| meaning == ErrorMeaning::Deduplicated)
}

/// Classifies an HTTP error by its meaning in a model, or else by its status.
fn http_failure(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    error: &str,
    meaning: Option<ErrorMeaning>,
) -> DeliveryVerdict {
    let is_page = is_page(headers, body);
    let shown: &str = if is_page {
        &html::page_text(body)
    } else {
        error
    };
    let message = match sanitize_message(shown).as_str() {
        "" => format!("HTTP status {status}"),
        error_text => format!("HTTP status {status}: {error_text}"),
    };
    let after = retry_after(headers, SystemTime::now());
    // A proxy's error page is not a response of the backend, whatever it contains.
    if let Some(meaning) = meaning.filter(|_| !is_page) {
        return meaning.to_verdict(after, message, error);
    }

    let error_text = to_short_line(&without_label_values(error));
    match status.as_u16() {
        _ if error_text.contains(NO_TENANT_WORDS) => DeliveryVerdict::denied(message),
        loki::BLOCKED => ErrorMeaning::Blocked.to_verdict(after, message, error),
        413 => DeliveryVerdict::too_large(message),
        400 if is_size(&error_text) => DeliveryVerdict::too_large(message),
        429 if after.is_none() && is_size(&error_text) => DeliveryVerdict::too_large(message),
        500 | 503 if is_internal_size_error(error) => DeliveryVerdict::too_large(message),
        408 | 425 | 429 => DeliveryVerdict::retry(RetryCause::Busy, after, message),
        503 => DeliveryVerdict::retry(RetryCause::Unavailable, after, message),
        502 | 504 | CANCELED => DeliveryVerdict::retry(RetryCause::Unanswered, after, message),
        500 | 506..=599 => DeliveryVerdict::retry(RetryCause::Failed, after, message),
        403 | 406 => DeliveryVerdict::retry(RetryCause::Forbidden, None, message),
        // Following a redirect would send data and credentials to an address that is not
        // configured.
        300..=399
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
        | 431
        | 501
        | 505 => DeliveryVerdict::denied(message),
        _ if body.starts_with(NO_TLS_WORDS) => DeliveryVerdict::denied(message),
        // A proxy that requires TLS or a client certificate, or a firewall that has read the data.
        _ if is_page => DeliveryVerdict::retry(RetryCause::Forbidden, None, message),
        400 => unknown_rejection("invalid", message, error),
        _ => unknown_rejection("refused", message, error),
    }
}

/// Adapts a verdict to a protocol whose senders retry every 5xx, so that such a response never makes
/// a dead letter unless a model knows the error.
pub fn retry_server_errors(status: StatusCode, mut verdict: DeliveryVerdict) -> DeliveryVerdict {
    if status.is_server_error()
        && let DeliveryVerdict::Retry { cause, .. } = &mut verdict
    {
        *cause = match *cause {
            RetryCause::Failed => RetryCause::Unanswered,
            RetryCause::Denied | RetryCause::Forbidden => RetryCause::Unavailable,
            other => other,
        };
    }
    verdict
}

fn http_success(signal: Signal, headers: &HeaderMap, body: &[u8]) -> DeliveryVerdict {
    if is_page(headers, body) {
        let message = "the endpoint responded with a web page; check its URL".to_owned();
        return DeliveryVerdict::denied(message);
    }
    // Only a list of errors is this long. It is truncated, so any item may be among them.
    if body.len() >= RESPONSE_BYTES_MAX
        && matches!(
            content_type(headers),
            "application/x-protobuf" | "application/json"
        )
    {
        let message = "the backend's report of rejected items is too large to read".to_owned();
        return DeliveryVerdict::Rejected(Rejection {
            reason: "partial_success",
            message,
            valid_items: ValidItemsOutcome::Stored,
            ..Rejection::default()
        });
    }

    let partial = match content_type(headers) {
        "application/x-protobuf" => PartialSuccess::decode(body).ok(),
        "application/json" => match signal.otlp() {
            Some(signal) => PartialSuccess::decode_json(signal, body).ok(),
            None => PartialSuccess::decode_profiles_json(body).ok(),
        },
        _ => None,
    };
    classify_success(signal, partial.unwrap_or_default())
}

fn classify_success(signal: Signal, partial: PartialSuccess) -> DeliveryVerdict {
    let message = sanitize_message(&partial.message);
    match u64::try_from(partial.rejected) {
        Ok(rejected) if rejected > 0 => DeliveryVerdict::partial_success(rejected, partial.message),
        _ if message.is_empty() => DeliveryVerdict::Delivered,
        // Mimir does not count the points of every error, but it has rejected at least one.
        _ if matches!(
            find_error(signal, None, &partial.message),
            Some((_, ErrorMeaning::Rejected(.., cause))) if cause != RejectionCause::EmptyMetric
        ) =>
        {
            DeliveryVerdict::Rejected(Rejection {
                is_lower_bound: true,
                ..Rejection::partial_success(1, partial.message)
            })
        }
        _ => {
            tracing::warn!("backend accepted all data with a warning: {message}");
            DeliveryVerdict::Delivered
        }
    }
}

/// The error message in an HTTP body, which is a `Status` or text. Loki sends a `Status` as
/// `application/octet-stream`.
fn http_error_message(headers: &HeaderMap, body: &[u8]) -> String {
    let decoded = match content_type(headers) {
        "application/x-protobuf" | "application/octet-stream" => status::Status::decode(body).ok(),
        "application/json" => status::Status::decode_json(body).ok(),
        // Loki's OTLP endpoint can label a status as text. No text starts with the tag of its message.
        _ if body.starts_with(b"\x12") => status::Status::decode(body).ok(),
        _ => None,
    };
    match decoded {
        Some(status) if !status.message.is_empty() => status.message,
        _ => String::from_utf8_lossy(&body[..body.len().min(ERROR_BYTES_MAX)]).into_owned(),
    }
}

fn content_type(headers: &HeaderMap) -> &str {
    let value = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    value
        .and_then(|value| value.split(';').next())
        .unwrap_or_default()
        .trim()
}

/// Whether a request was too large for a gRPC call between the components of a backend.
fn is_internal_size_error(error: &str) -> bool {
    let error = without_label_values(error);
    error.contains("message larger than max") || error.contains("decompression larger than max")
}

fn is_size(message: &str) -> bool {
    let message = without_label_values(message).to_ascii_lowercase();
    TOO_LARGE_WORDS.iter().any(|text| message.contains(text))
}

/// Parses `Retry-After` as seconds or a date, clamped to [0, 1 h]. Other values are ignored.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let digits = value.strip_prefix(['-', '+']).unwrap_or(value);
    let delay = if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        let seconds = digits.parse().unwrap_or(u64::MAX);
        if value.starts_with('-') {
            Duration::ZERO
        } else {
            Duration::from_secs(seconds)
        }
    } else {
        let date = httpdate::parse_http_date(value).ok()?;
        date.duration_since(now).unwrap_or_default()
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::delivery::dead_letter::WORDS_BYTES_MAX;

    pub(super) fn verdict_name(verdict: &DeliveryVerdict) -> &'static str {
        match verdict {
            DeliveryVerdict::Delivered => "delivered",
            DeliveryVerdict::Retry { cause, .. } => match cause {
                RetryCause::Unreachable | RetryCause::Busy | RetryCause::Unavailable => "retry",
                RetryCause::Unready => "unready",
                RetryCause::Throttled => "throttled",
                RetryCause::Limited(_) => "limited",
                RetryCause::Unanswered => "unanswered",
                RetryCause::Failed => "failed",
                RetryCause::Denied => "denied",
                RetryCause::Forbidden => "forbidden",
            },
            DeliveryVerdict::TooLarge { .. } => "too large",
            DeliveryVerdict::Dropped { reason, .. }
            | DeliveryVerdict::Rejected(Rejection { reason, .. }) => reason,
            DeliveryVerdict::Itemized(_) => "itemized",
        }
    }

    #[test]
    fn classifies_every_grpc_code() {
        for (code, text, verdict) in [
            (Code::Cancelled, "", "unanswered"),
            (Code::Unknown, "", "failed"),
            (Code::InvalidArgument, "", "invalid"),
            (Code::DeadlineExceeded, "", "unanswered"),
            (Code::NotFound, "", "denied"),
            (Code::AlreadyExists, "", "refused"),
            (Code::PermissionDenied, "", "forbidden"),
            (
                Code::ResourceExhausted,
                "ingestion rate limit exceeded",
                "retry",
            ),
            (Code::FailedPrecondition, "TRACE_TOO_LARGE", "refused"),
            (Code::Aborted, "", "unanswered"),
            (Code::OutOfRange, "", "retry"),
            (Code::Unimplemented, "unknown service", "denied"),
            (Code::Internal, "", "failed"),
            (Code::Unavailable, "", "retry"),
            (Code::DataLoss, "", "unanswered"),
            (Code::Unauthenticated, "", "denied"),
            // Go, C++, Java, .NET, Rust.
            (
                Code::ResourceExhausted,
                "grpc: received message larger than max (9 vs. 4)",
                "too large",
            ),
            (
                Code::ResourceExhausted,
                "SERVER: Received message larger than max",
                "too large",
            ),
            (
                Code::ResourceExhausted,
                "gRPC message exceeds maximum size 4: 9",
                "too large",
            ),
            (
                Code::ResourceExhausted,
                "Received message exceeds the maximum configured message size.",
                "too large",
            ),
            (
                Code::OutOfRange,
                "Error, decoded message length too large: found 9",
                "too large",
            ),
            // The size of something other than the message.
            (
                Code::InvalidArgument,
                "attribute larger than 2048",
                "invalid",
            ),
        ] {
            let status = tonic::Status::new(code, text);
            assert_eq!(
                verdict_name(&grpc(Signal::Traces, Err(&status))),
                verdict,
                "{code:?} {text}"
            );
        }
    }

    /// The messages of Tempo's distributor, and of the ingesters of older versions.
    #[test]
    fn classifies_tempo_errors() {
        const RATE: &str = "RATE_LIMITED: ingestion rate limit (local: 15000000 bytes/s, global: 0 \
                            bytes/s, burst: 20000000 bytes) exceeded while adding 42 bytes for user a. \
                            consider increasing the limit or reducing ingestion rate.";
        const BURST: &str = "RATE_LIMITED: batch size (42 bytes) exceeds ingestion limit (local: 15 \
                             bytes/s, global: 0 bytes/s, burst: 20 bytes) while adding 42 bytes for \
                             user a. consider reducing batch size or increasing rate limit.";
        const NO_BURST: &str = "RATE_LIMITED: batch size (42 bytes) exceeds ingestion limit (local: 0 \
                                bytes/s, global: 0 bytes/s, burst: 0 bytes) while adding 42 bytes for \
                                user a. consider reducing batch size or increasing rate limit.";
        const LIVE: &str = "LIVE_TRACES_EXCEEDED max live traces exceeded for tenant a: per-user \
                            traces limit (local: 10000 global: 0 actual local: 10000) exceeded";
        const LARGE: &str = "TRACE_TOO_LARGE: max size of trace (5000000) exceeded while adding 42 \
                             bytes to trace 1 for tenant a";

        let retry_delay = Some(Duration::from_secs(5));
        for (code, text, delay, http_status, verdict) in [
            (Code::ResourceExhausted, RATE, retry_delay, 429, "retry"),
            // With `retry_info_enabled: false`.
            (Code::ResourceExhausted, RATE, None, 429, "retry"),
            (
                Code::ResourceExhausted,
                BURST,
                retry_delay,
                429,
                "too large",
            ),
            (Code::ResourceExhausted, BURST, None, 429, "too large"),
            (Code::ResourceExhausted, NO_BURST, retry_delay, 429, "retry"),
            (Code::FailedPrecondition, LIVE, None, 500, "retry"),
            (Code::FailedPrecondition, LARGE, None, 500, "refused"),
            (
                Code::InvalidArgument,
                "trace ids must be 128 bit, received 64 bits",
                None,
                400,
                "invalid",
            ),
            (
                Code::InvalidArgument,
                "span ids must be 64 bit and not all zero, received 0 bits",
                None,
                400,
                "invalid",
            ),
            // A multi-tenant Tempo without the X-Scope-OrgID header.
            (Code::Unavailable, "no org id", None, 503, "denied"),
        ] {
            let mut rpc_status = status::Status::new(code as i32, text);
            if let Some(delay) = delay {
                rpc_status = rpc_status.retry_after(delay);
            }
            let details = rpc_status.encode();

            let response = tonic::Status::with_details(code, text, details.clone());
            let actual = grpc(Signal::Traces, Err(&response));
            assert_eq!(verdict_name(&actual), verdict, "{text}");
            if let DeliveryVerdict::Retry { after, .. } = actual {
                assert_eq!(after, delay, "{text}");
            }

            let actual = classify_response(http_status, "application/x-protobuf", details);
            assert_eq!(verdict_name(&actual), verdict, "{text}");
        }
    }

    #[test]
    fn retry_info_is_honoured_and_clamped() {
        for (delay, after) in [(7, 7), (3600, 3600), (1_000_000_000, 3600), (0, 0)] {
            let details = status::Status::new(8, "").retry_after(Duration::from_secs(delay));
            let text = "request larger than the limit";
            let status =
                tonic::Status::with_details(Code::ResourceExhausted, text, details.encode());
            let DeliveryVerdict::Retry { after: found, .. } = grpc(Signal::Traces, Err(&status))
            else {
                panic!()
            };
            assert_eq!(found, Some(Duration::from_secs(after)));
        }
    }

    /// Classifies an HTTP response to a traces request.
    fn classify_response(
        status: u16,
        content_type: &str,
        body: impl AsRef<[u8]>,
    ) -> DeliveryVerdict {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
        http(
            Signal::Traces,
            StatusCode::from_u16(status).unwrap(),
            &headers,
            body.as_ref(),
        )
    }

    #[test]
    fn proxy_page_is_shown_as_its_title() {
        let page = "<html><head><title>502 Bad Gateway</title></head><body>nginx</body></html>";
        assert_eq!(
            classify_response(502, "text/html", page).message(),
            "HTTP status 502 Bad Gateway: 502 Bad Gateway"
        );
    }

    /// Loki reports this with a 2xx status by default.
    #[test]
    fn blocked_ingestion_is_not_delivered() {
        const ALL: &str =
            "ingestion blocked for user 'a' until '2030-01-01T00:00:00Z' with status code";
        const SOME: &str = "ingestion blocked for user 'a' (policy: 'b') until '2030-01-01T00:00:00Z' with \
                            status code";
        for status in [260, 400, 403] {
            let status = StatusCode::from_u16(status).unwrap();
            let judge =
                |message: &str| http(Signal::Logs, status, &HeaderMap::new(), message.as_bytes());
            let DeliveryVerdict::Dropped { items, reason, .. } = judge(ALL) else {
                panic!("{status}");
            };
            assert_eq!((items, reason), (u64::MAX, "blocked_ingestion"));
            let DeliveryVerdict::Rejected(refused) = judge(SOME) else {
                panic!("{status}");
            };
            assert_eq!(
                (refused.reason, refused.valid_items),
                ("blocked_ingestion", ValidItemsOutcome::Stored)
            );
        }
    }

    #[test]
    fn classifies_every_http_status() {
        let mut table = vec![
            (200, "delivered"),
            (202, "delivered"),
            (204, "delivered"),
            (301, "denied"),
            (304, "denied"),
            (307, "denied"),
            (400, "invalid"),
            (401, "denied"),
            (402, "denied"),
            (403, "forbidden"),
            (404, "denied"),
            (405, "denied"),
            (406, "forbidden"),
            (407, "denied"),
            (408, "retry"),
            (409, "refused"),
            (410, "denied"),
            (413, "too large"),
            (415, "denied"),
            (418, "refused"),
            (421, "denied"),
            (422, "refused"),
            (425, "retry"),
            (429, "retry"),
            (431, "denied"),
            (501, "denied"),
            (503, "retry"),
            (505, "denied"),
        ];
        table.extend([499, 502, 504].map(|status| (status, "unanswered")));
        table.extend([500, 506, 507, 520, 524, 599].map(|status| (status, "failed")));
        for (status, verdict) in table {
            assert_eq!(
                verdict_name(&classify_response(status, "text/plain", "")),
                verdict,
                "{status}"
            );
        }

        let actual = classify_response(400, "text/plain", "http: request body too large\n");
        assert_eq!(verdict_name(&actual), "too large");
        let actual = classify_response(400, "text/plain", "OTLP_MESSAGE_MAX_SIZE_EXCEEDED");
        assert_eq!(verdict_name(&actual), "too large");
        let actual = classify_response(
            429,
            "text/plain",
            "grpc: received message larger than max (9 vs. 4)",
        );
        assert_eq!(verdict_name(&actual), "too large");

        for (body, verdict) in [
            ("<!DOCTYPE html><html>", "denied"),
            ("", "delivered"),
            ("ok", "delivered"),
        ] {
            let actual = classify_response(200, "text/html; charset=utf-8", body);
            assert_eq!(verdict_name(&actual), verdict, "{body:?}");
        }
    }

    #[test]
    fn proxy_errors_are_not_rejections() {
        const PAGE: &str =
            "<html>\r\n<head><title>400 The plain HTTP request was sent to HTTPS port</title>";
        const GO: &str = "Client sent an HTTP request to an HTTPS server.\n";
        for (status, content_type, body, verdict) in [
            (400, "text/html", PAGE, "forbidden"),
            (422, "text/html; charset=utf-8", PAGE, "forbidden"),
            (400, "text/plain", GO, "denied"),
            (400, "text/plain", "<html> is an invalid label", "invalid"),
            (413, "text/html", PAGE, "too large"),
            (429, "text/html", PAGE, "retry"),
            (503, "text/html", PAGE, "retry"),
        ] {
            let actual = classify_response(status, content_type, body);
            assert_eq!(verdict_name(&actual), verdict, "{status} {body}");
        }
    }

    #[test]
    fn truncated_partial_success_is_not_a_delivery() {
        let response = PartialSuccess {
            rejected: 3,
            message: "x".repeat(RESPONSE_BYTES_MAX),
        };
        let body = response.encode().slice(..RESPONSE_BYTES_MAX);
        assert_eq!(
            verdict_name(&classify_response(200, "application/x-protobuf", body)),
            "partial_success"
        );
    }

    #[test]
    fn partial_success_counts_what_was_rejected() {
        let encode = |rejected, message: &str| {
            PartialSuccess {
                rejected,
                message: message.to_owned(),
            }
            .encode()
        };

        for (body, verdict) in [
            (encode(3, "no"), DeliveryVerdict::partial_success(3, "no")),
            (encode(0, "deprecated"), DeliveryVerdict::Delivered),
            (encode(-1, ""), DeliveryVerdict::Delivered),
            (Bytes::new(), DeliveryVerdict::Delivered),
            (Bytes::from_static(b"\xff\xff"), DeliveryVerdict::Delivered),
        ] {
            assert_eq!(grpc(Signal::Traces, Ok(&body)), verdict);
            assert_eq!(
                classify_response(200, "application/x-protobuf", body),
                verdict
            );
        }

        let json = r#"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"no"}}"#;
        let verdict = DeliveryVerdict::partial_success(2, "no");
        assert_eq!(classify_response(200, "application/json", json), verdict);
    }

    #[test]
    fn error_messages_are_truncated_and_escaped() {
        let DeliveryVerdict::Rejected(Rejection { message, .. }) = classify_response(
            400,
            "text/plain",
            format!("a\nb\x1b[31m{}", "x".repeat(9999)),
        ) else {
            panic!()
        };
        assert!(
            message.starts_with("HTTP status 400 Bad Request: a\\nb\\u{1b}[31mxxx"),
            "{message}"
        );
        assert!(message.len() < WORDS_BYTES_MAX + 50 && !message.contains('\x1b'));
        let status = status::Status::new(3, "bad span").encode();
        // Loki's content type.
        let DeliveryVerdict::Rejected(Rejection { message, .. }) =
            classify_response(400, "application/octet-stream", &status)
        else {
            panic!()
        };
        assert_eq!(message, "HTTP status 400 Bad Request: bad span");
        let DeliveryVerdict::Rejected(Rejection { message, .. }) =
            classify_response(400, "application/x-protobuf", status)
        else {
            panic!()
        };
        assert_eq!(message, "HTTP status 400 Bad Request: bad span");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_within_an_hour() {
        let now = httpdate::parse_http_date("Thu, 01 Jan 2026 00:00:00 GMT").unwrap();
        for (value, seconds) in [
            ("5", Some(5)),
            (" 5 ", Some(5)),
            ("-5", Some(0)),
            ("1000000000", Some(3600)),
            ("99999999999999999999999", Some(3600)),
            ("Thu, 01 Jan 2026 00:00:30 GMT", Some(30)),
            ("Wed, 31 Dec 2025 00:00:00 GMT", Some(0)),
            ("Fri, 01 Jan 2027 00:00:00 GMT", Some(3600)),
            ("soon", None),
            ("1.5", None),
            ("-", None),
            ("", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::RETRY_AFTER, value.parse().unwrap());
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(retry_after(&headers, now), expected, "{value:?}");
        }
        assert_eq!(retry_after(&HeaderMap::new(), now), None);
    }

    #[test]
    fn quoted_label_value_does_not_deny_drop_or_split() {
        for value in [
            NO_TENANT_WORDS,
            "ingestion blocked for user",
            TOO_LARGE_WORDS[0],
        ] {
            let body = format!(r#"entry for stream '{{error="{value}"}}' has timestamp too old"#);
            let verdict = super::http(
                Signal::Logs,
                StatusCode::BAD_REQUEST,
                &HeaderMap::new(),
                body.as_bytes(),
            );
            assert!(
                matches!(verdict, DeliveryVerdict::Rejected(_)),
                "{verdict:?}"
            );
        }
    }
}
