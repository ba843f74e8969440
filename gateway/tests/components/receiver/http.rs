//! Responses of the HTTP server.

use bytes::Bytes;
use corten::batch::Codec;
use http::{Method, StatusCode};
use protos::{Signal, response::PartialSuccess, status::Status};

use crate::receiver::{
    bodies::{JSON_LOGS, request},
    clients::{Headers, post, send},
    gateway::{Gateway, GatewaySetup},
};

const JSON: (&str, &str) = ("content-type", "application/json");

#[tokio::test]
async fn routes_each_signal_and_keeps_its_compression() {
    let gateway = Gateway::start("http_signals", GatewaySetup::default()).await;
    for (signal, path) in [
        (Signal::Logs, "/v1/logs"),
        (Signal::Metrics, "/v1/metrics"),
        (Signal::Traces, "/v1/traces"),
    ] {
        let body = request(signal, 3);
        for codec in Codec::ALL {
            let encoded = codec.compress(&body);
            let name = if codec == Codec::SnappyFramed {
                "snappy"
            } else {
                codec.as_str()
            };
            let headers = [("content-encoding", name)];

            let response = post(gateway.http, path, &headers, encoded.clone()).await;
            assert_eq!(
                (response.status, response.body),
                (StatusCode::OK, Bytes::new()),
                "{codec}"
            );

            let [batch] = &gateway.arrived()[..] else {
                panic!("not one batch")
            };
            assert_eq!((batch.signal(), batch.items()), (signal.into(), 3));
            let otlp = batch.payload.otlp().unwrap();
            assert_eq!((otlp.frame().codec, &otlp.frame().bytes), (codec, &encoded));
        }
    }
    assert_eq!(gateway.memory.used(), 0);
}

#[tokio::test]
async fn json_is_forwarded_as_protobuf_and_answered_in_json() {
    let gateway = Gateway::start("http_json", GatewaySetup::default()).await;
    let encoded = Codec::Gzip.compress(JSON_LOGS.as_bytes());

    for (headers, body) in [
        (&[JSON][..], Bytes::from_static(JSON_LOGS.as_bytes())),
        (
            &[
                ("content-type", "application/json; charset=utf-8"),
                ("content-encoding", "gzip"),
            ],
            encoded,
        ),
    ] {
        let response = post(gateway.http, "/v1/logs", headers, body).await;
        assert_eq!(
            (response.status, &response.body[..]),
            (StatusCode::OK, &b"{}"[..])
        );
        assert_eq!(response.header("content-type"), Some("application/json"));
        let arrived = gateway.arrived();
        let otlp = arrived[0].payload.otlp().unwrap();
        assert_eq!((otlp.items(), otlp.frame().codec), (1, Codec::Identity));
        assert!(
            protos::check(
                Signal::Logs,
                &otlp.bytes().unwrap(),
                &protos::Budget::default()
            )
            .is_ok()
        );
    }

    let response = post(gateway.http, "/v1/logs", &[JSON], "{\"resourceLogs\":7}").await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert_eq!(Status::decode_json(&response.body).unwrap().code, 3);
    assert_eq!(gateway.memory.used(), 0);
}

/// Builds a request with a valid span and the given encoded one.
fn with_a_valid_span(span: &[u8]) -> Bytes {
    let wrap =
        |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let bad = wrap(1, &wrap(2, &wrap(2, span)));
    [&request(Signal::Traces, 1)[..], &bad].concat().into()
}

#[tokio::test]
async fn invalid_spans_are_rejected_as_partial_success() {
    let gateway = Gateway::start("http_invalid", GatewaySetup::default()).await;
    let trace = [&[0x0a, 16][..], &[7; 16]].concat();

    for (span, expected) in [
        (&b""[..], "no trace id"),
        (
            &b"\x0a\x08abcdefgh\x12\x08abcdefgh"[..],
            "trace id has 8 bytes",
        ),
        (&trace[..], "no span id"),
    ] {
        let encoded = Codec::Gzip.compress(&with_a_valid_span(span));
        let headers = [("content-encoding", "gzip")];
        let response = post(gateway.http, "/v1/traces", &headers, encoded).await;
        assert_eq!(response.status, StatusCode::OK);
        let partial = PartialSuccess::decode(&response.body).unwrap();
        assert_eq!(partial.rejected, 1);
        assert!(partial.message.contains(expected), "{}", partial.message);
        let arrived = gateway.arrived();
        let otlp = arrived[0].payload.otlp().unwrap();
        assert_eq!((otlp.items(), otlp.frame().codec), (1, Codec::Identity));
        assert_eq!(otlp.bytes().unwrap(), request(Signal::Traces, 1));
    }

    // A request with only an invalid span.
    let response = post(
        gateway.http,
        "/v1/traces",
        &[],
        b"\x0a\x04\x12\x02\x12\x00".to_vec(),
    )
    .await;
    assert_eq!(response.status, StatusCode::OK);
    let partial = PartialSuccess::decode(&response.body).unwrap();
    assert_eq!(partial.rejected, 1);
    assert!(
        partial.message.contains("no trace id"),
        "{}",
        partial.message
    );
    assert!(gateway.arrived().is_empty());
    assert_eq!(gateway.memory.used(), 0);
}

/// C clients send arbitrary bytes in strings, and the Collector accepts them.
#[tokio::test]
async fn invalid_utf8_is_accepted() {
    let gateway = Gateway::start("http_text", GatewaySetup::default()).await;
    // A log record with an invalid byte in its severity text.
    let body = b"\x0a\x09\x12\x07\x12\x05\x1a\x03a\xffb".to_vec();
    let response = post(gateway.http, "/v1/logs", &[], body).await;
    assert_eq!(
        (response.status, response.body),
        (StatusCode::OK, Bytes::new())
    );
    let arrived = gateway.arrived();
    let bytes = arrived[0].payload.otlp().unwrap().bytes().unwrap();
    assert!(bytes.ends_with(b"a?b"), "{bytes:?}");
}

#[tokio::test]
async fn refusals_use_the_otlp_status_codes() {
    for (outcome, http, code, delay) in [
        ("unavailable", 503, 14, true),
        ("throttled", 429, 8, true),
        ("invalid", 400, 3, false),
        ("too_large", 413, 8, false),
        ("denied", 403, 7, false),
    ] {
        let gateway = Gateway::start(
            "http_refusals",
            GatewaySetup {
                outcome,
                ..GatewaySetup::default()
            },
        )
        .await;

        let protobuf = post(gateway.http, "/v1/logs", &[], request(Signal::Logs, 1)).await;
        let json = post(gateway.http, "/v1/logs", &[JSON], JSON_LOGS).await;
        for (response, content_type) in [
            (&protobuf, "application/x-protobuf"),
            (&json, "application/json"),
        ] {
            assert_eq!(response.status, http);
            assert_eq!(response.header("content-type"), Some(content_type));
            // 2.5 s, rounded up.
            assert_eq!(response.header("retry-after"), delay.then_some("3"));
        }

        let decoded = [
            Status::decode(&protobuf.body).unwrap(),
            Status::decode_json(&json.body).unwrap(),
        ];
        for status in decoded {
            assert_eq!(
                (status.code, &*status.message),
                (code, &*format!("the sink is {outcome}"))
            );
            assert_eq!(status.delay().is_some(), delay);
        }
        gateway.stop().await;
    }
}

#[tokio::test]
async fn partial_success_is_reported() {
    let setup = GatewaySetup {
        outcome: "partial",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http_partial", setup).await;
    let expected = PartialSuccess {
        rejected: 1,
        message: "one is too old".to_owned(),
    };
    let response = post(gateway.http, "/v1/logs", &[], request(Signal::Logs, 5)).await;
    assert_eq!(response.status, StatusCode::OK);
    assert_eq!(PartialSuccess::decode(&response.body).unwrap(), expected);
    let response = post(gateway.http, "/v1/logs", &[JSON], JSON_LOGS).await;
    assert_eq!(
        PartialSuccess::decode_json(Signal::Logs, &response.body).unwrap(),
        expected
    );
}

#[tokio::test]
async fn malformed_requests_get_specific_errors() {
    let gateway = Gateway::start("http_requests", GatewaySetup::default()).await;
    let logs = "/v1/logs";
    let protobuf = ("content-type", "application/x-protobuf");
    let cases: [(Method, &str, Headers<'_>, u16); 9] = [
        (Method::POST, "/v1/profiles", &[protobuf], 404),
        (Method::POST, "/", &[protobuf], 404),
        (Method::GET, logs, &[protobuf], 405),
        (Method::OPTIONS, logs, &[protobuf], 405),
        (Method::POST, logs, &[], 415),
        (Method::POST, logs, &[("content-type", "text/plain")], 415),
        (
            Method::POST,
            logs,
            &[protobuf, ("content-encoding", "br")],
            415,
        ),
        (
            Method::POST,
            logs,
            &[protobuf, ("content-encoding", "gzip, gzip")],
            415,
        ),
        (
            Method::POST,
            logs,
            &[
                protobuf,
                ("content-encoding", "gzip"),
                ("content-encoding", "gzip"),
            ],
            415,
        ),
    ];

    for (method, path, headers, status) in cases {
        let response = send(gateway.http, method.clone(), path, headers, "").await;
        assert_eq!(response.status, status, "{method} {path} {headers:?}");
        assert_eq!(response.header("allow"), (status == 405).then_some("POST"));
        let encodings = headers.iter().any(|(name, _)| *name == "content-encoding");
        assert_eq!(response.header("accept-encoding").is_some(), encodings);
        assert!(!response.body.is_empty());
    }

    let empty = post(gateway.http, logs, &[], "").await;
    assert_eq!(empty.status, StatusCode::OK);
    assert!(gateway.arrived().is_empty());
}

#[tokio::test]
async fn paths_and_encodings_are_as_configured() {
    let http = "logs_url_path = \"otlp/logs\"\ncompression_algorithms = [\"\", \"zstd\"]";
    let gateway = Gateway::start(
        "http_configured",
        GatewaySetup {
            http,
            ..GatewaySetup::default()
        },
    )
    .await;
    let body = request(Signal::Logs, 1);
    assert_eq!(
        post(gateway.http, "/otlp/logs", &[], body.clone())
            .await
            .status,
        200
    );
    assert_eq!(
        post(gateway.http, "/v1/logs", &[], body.clone())
            .await
            .status,
        404
    );
    for (codec, status) in [(Codec::Zstd, 200), (Codec::Gzip, 415)] {
        let headers = [("content-encoding", codec.as_str())];
        let response = post(gateway.http, "/otlp/logs", &headers, codec.compress(&body)).await;
        assert_eq!(response.status, status, "{codec}");
    }
}

#[tokio::test]
async fn write_timeout_returns_a_retryable_error() {
    let http = "write_timeout = \"30ms\"";
    let outcome = "never";
    let gateway = Gateway::start(
        "http_late",
        GatewaySetup {
            http,
            outcome,
            ..GatewaySetup::default()
        },
    )
    .await;
    let response = post(gateway.http, "/v1/logs", &[], request(Signal::Logs, 1)).await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(response.header("retry-after"), Some("1"));
    assert_eq!(gateway.memory.used(), 0);
}

#[tokio::test]
async fn cors_allows_only_configured_origins() {
    let http = "cors {\nallowed_origins = [\"https://*.example\"]\nmax_age = 600\n}";
    let gateway = Gateway::start(
        "http_cors",
        GatewaySetup {
            http,
            ..GatewaySetup::default()
        },
    )
    .await;
    for (origin, allowed) in [("https://a.example", true), ("https://evil.test", false)] {
        let headers = [
            ("origin", origin),
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", "content-type"),
        ];
        let response = send(gateway.http, Method::OPTIONS, "/v1/traces", &headers, "").await;
        assert_eq!(response.status, StatusCode::NO_CONTENT);
        let expected = allowed.then_some(origin);
        assert_eq!(response.header("access-control-allow-origin"), expected);

        let headers = [("origin", origin)];
        let response = post(
            gateway.http,
            "/v1/traces",
            &headers,
            request(Signal::Traces, 1),
        )
        .await;
        assert_eq!(response.status, StatusCode::OK);
        assert_eq!(response.header("access-control-allow-origin"), expected);
    }
}
