//! Checks each model against its backend's responses, over every protocol that carries them.
//!
//! A line in `responses/` has the statuses, the expected outcome and the message. Advice on
//! configuration at the end of a message is omitted.

use http::{HeaderMap, StatusCode, header};
use protos::{prometheus::Version, response::PartialSuccess, status::Status};
use tonic::Code;

use super::*;
use crate::delivery::classify::{
    self,
    remote_write::{ResponseClass, WriteResponse},
};

const SAMPLES: u64 = 10;
const RETRY_AFTER: Duration = Duration::from_secs(6);

fn describe_verdict(verdict: &DeliveryVerdict) -> String {
    match verdict {
        DeliveryVerdict::Rejected(rejection) => {
            format!(
                "{} {:?} {:?}",
                rejection.reason, rejection.valid_items, rejection.cause
            )
        }
        DeliveryVerdict::Dropped {
            items,
            reason,
            message,
        } => {
            assert!(*items >= SAMPLES);
            assert_eq!(message.is_empty(), *reason == DEDUPLICATED);
            (*reason).to_owned()
        }
        DeliveryVerdict::Retry {
            cause: RetryCause::Denied,
            ..
        } => "Denied".to_owned(),
        DeliveryVerdict::Retry {
            cause: RetryCause::Failed | RetryCause::Unanswered,
            after: Some(RETRY_AFTER),
            ..
        } => "Interrupted".to_owned(),
        DeliveryVerdict::Retry {
            cause,
            after: Some(RETRY_AFTER),
            ..
        } => format!("{cause:?}"),
        DeliveryVerdict::TooLarge { after, message } => {
            let is_rate_limit = message.contains("burst");
            assert!(!is_rate_limit || *after == Some(RETRY_AFTER), "{message}");
            "TooLarge".to_owned()
        }

        other => format!("{other:?}"),
    }
}

fn build_headers(status: u16, content_type: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
    if matches!(status, 422 | 429 | 500..) {
        headers.insert(header::RETRY_AFTER, RETRY_AFTER.as_secs().into());
    }
    headers
}

/// Classifies a response to remote write 2.0 if it has a written count, and otherwise to 1.0.
fn classify_write(status: u16, message: &str, written: Option<u64>) -> ResponseClass {
    let mut headers = build_headers(status, "text/plain; charset=utf-8");
    if let Some(written) = written {
        headers.insert("x-prometheus-remote-write-samples-written", written.into());
    }

    let response = WriteResponse {
        sent: written.map_or(Version::V1, |_| Version::V2),
        items: SAMPLES,
        status: StatusCode::from_u16(status).unwrap(),
        headers,
        body: format!("{message}\n").into(),
        retries_429: true,
    };
    response.classify()
}

fn check_remote_write(model: &BackendModel, status: u16, message: &str, expected: &str) {
    let counts: &[Option<u64>] = if model.counts_stored_samples && status == 400 {
        &[None]
    } else {
        &[None, Some(0), Some(SAMPLES)]
    };
    for written in counts {
        let outcome = match classify_write(status, message, *written) {
            ResponseClass::Known(verdict) => describe_verdict(&verdict),
            ResponseClass::ExemplarRejected { .. } => "Ancillary".to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(outcome, expected, "{status} {message}, written {written:?}");
    }
}

fn check_otlp(signal: Signal, status: u16, message: &str, expected: &str) {
    let expected = expected.replace("Ancillary", "invalid Stored Item");
    let details = Status::new(2, message).retry_after(RETRY_AFTER).encode();
    for (content_type, body) in [
        ("text/plain", message.as_bytes()),
        ("application/x-protobuf", &details[..]),
    ] {
        let headers = build_headers(status, content_type);
        let verdict = classify::http(
            signal,
            StatusCode::from_u16(status).unwrap(),
            &headers,
            body,
        );
        assert_eq!(describe_verdict(&verdict), expected, "{status} {message}");
    }

    let code = match status {
        400 => Code::InvalidArgument,
        429 => Code::ResourceExhausted,
        500 => Code::Internal,
        503 => Code::Unavailable,
        _ => return,
    };
    let error = tonic::Status::with_details(code, message, details);
    let verdict = classify::grpc(signal, Err(&error));
    assert_eq!(describe_verdict(&verdict), expected, "{code:?} {message}");
}

fn check_model(model: &BackendModel, signal: Signal, responses: &str) {
    for line in responses.lines() {
        let fields: Vec<&str> = line.splitn(3, " | ").collect();
        let [statuses, expected, message] = fields[..] else {
            panic!("expected three fields: {line}");
        };
        for status in statuses.split(' ').map(|status| status.parse().unwrap()) {
            check_otlp(signal, status, message, expected);
            if signal == Signal::Metrics {
                check_remote_write(model, status, message, expected);
            }
        }
    }

    let responses = responses.to_ascii_lowercase();
    for phrase in model.rules.iter().flat_map(|rule| rule.phrases) {
        assert!(responses.contains(phrase), "no response has {phrase:?}");
    }
}

#[test]
fn written_count_is_used_only_if_it_agrees_with_the_error() {
    for (status, message, written, rejected) in [
        (400, "out of bounds for series {a=\"b\"}", 4, Some(6)),
        (400, "out of bounds for series {a=\"b\"}", 0, Some(SAMPLES)),
        (400, "out of bounds for series {a=\"b\"}", SAMPLES, None),
        (500, "too old sample", 0, None),
        (400, "(err-mimir-sample-out-of-order)", 4, None),
        (400, "unknown error", 4, Some(6)),
        (400, "unknown error", 0, None),
        (400, "unknown error", SAMPLES, None),
    ] {
        let class = classify_write(status, message, Some(written));
        let ResponseClass::Known(DeliveryVerdict::Rejected(rejection)) = class else {
            panic!("{class:?}");
        };
        assert_eq!(rejection.rejected, rejected, "{message}, written {written}");
    }
}

#[test]
fn partial_success_without_a_count_is_not_delivered() {
    let response = PartialSuccess {
        rejected: 0,
        message: "its timestamp is too old (err-mimir-sample-timestamp-too-old)".to_owned(),
    };
    let verdict = classify::grpc(Signal::Metrics, Ok(&response.encode()));
    assert_eq!(
        verdict,
        DeliveryVerdict::Rejected(Rejection {
            is_lower_bound: true,
            ..Rejection::partial_success(1, response.message)
        })
    );
}

#[test]
fn classifies_mimir_responses() {
    let responses = include_str!("responses/mimir.txt");
    check_model(&mimir::MODEL, Signal::Metrics, responses);
}

#[test]
fn classifies_cortex_responses() {
    let responses = include_str!("responses/cortex.txt");
    check_model(&cortex::MODEL, Signal::Metrics, responses);
}

#[test]
fn classifies_thanos_responses() {
    let responses = include_str!("responses/thanos.txt");
    check_model(&thanos::MODEL, Signal::Metrics, responses);
}

#[test]
fn classifies_prometheus_responses() {
    let responses = include_str!("responses/prometheus.txt");
    check_model(&prometheus::MODEL, Signal::Metrics, responses);
}

#[test]
fn classifies_loki_responses() {
    let responses = include_str!("responses/loki.txt");
    check_model(&loki::MODEL, Signal::Logs, responses);
}

#[test]
fn classifies_tempo_responses() {
    let responses = include_str!("responses/tempo.txt");
    check_model(&tempo::MODEL, Signal::Traces, responses);
}

#[test]
fn classifies_pyroscope_responses() {
    let responses = include_str!("responses/pyroscope.txt");
    check_model(&pyroscope::MODEL, Signal::Profiles, responses);
}
