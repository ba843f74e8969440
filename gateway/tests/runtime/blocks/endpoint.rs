//! Exporting Corten's own spans to the OTLP endpoint in the environment, with remote sampling.

use axum::{Json, Router, routing};
use protos::otlp::{ExportTraceServiceRequest, Message};
use test_support::{Gateway, free_address};

use crate::blocks::{
    live::{pipeline, send_log},
    self_telemetry::{backend, exporter, until},
};

#[tokio::test]
async fn spans_go_to_otlp_endpoint_from_environment() {
    let (backend, mut bodies) = backend().await;
    // The fraction samples nothing, and the remote strategy samples everything.
    let strategies = Router::new().route(
        "/sampling",
        routing::get(|| async {
            Json(serde_json::json!({"probabilisticSampling": {"samplingRate": 1.0}}))
        }),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sampling = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, strategies).await });

    let receiver = free_address();
    let tracing = format!(
        "tracing {{
            sampling_fraction = 0
            sampler {{
                jaeger_remote {{
                    url = \"http://{sampling}/sampling\"
                }}
            }}
        }}"
    );
    let directory = tempfile::tempdir().unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*backend),
        ("OTEL_SERVICE_NAME", "corten-test"),
    ];
    let text = pipeline(&tracing, receiver);
    let _gateway = Gateway::start_in(directory.path(), &text, &[], &environment)
        .await
        .unwrap();
    // The strategy may not have been fetched before the first request.
    let sends = async {
        loop {
            send_log(receiver, "hello").await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let arrives = until(&mut bodies, |body| {
        let request = ExportTraceServiceRequest::decode(body).unwrap();
        let text = format!("{:?}", request.resource_spans[0].resource);
        assert!(text.contains("corten-test"), "{text}");
        let spans = &request.resource_spans[0].scope_spans[0].spans;
        spans
            .iter()
            .any(|span| span.name == "otelcol.processor.batch.b")
            .then_some(())
    });
    tokio::select! {
        () = arrives => {}
        () = sends => {}
    }
}

#[tokio::test]
async fn unsupported_otlp_protocol_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
    ];
    let started = Gateway::start_in(directory.path(), "tracing { }", &[], &environment).await;
    let error = started
        .err()
        .expect("the gateway must not start")
        .to_string();
    assert!(error.contains("exited with exit status: 1"), "{error}");
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    assert!(
        log.contains("OTEL_EXPORTER_OTLP_PROTOCOL=http/json is not supported"),
        "{log}"
    );
}

#[tokio::test]
async fn spans_are_exported_over_grpc_with_headers() {
    let (backend, mut bodies) = backend().await;
    let endpoint = free_address().to_string();
    let receiver = free_address();
    let relay = format!(
        r#"otelcol.auth.bearer "relay" {{ token = "sesame" }}
        otelcol.receiver.otlp "relay" {{
            grpc {{
                endpoint = "{endpoint}"
                auth     = otelcol.auth.bearer.relay.handler
            }}
            output {{ traces = [otelcol.exporter.otlphttp.backend.input] }}
        }}
        {}"#,
        exporter(&backend)
    );

    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let _relay = Gateway::start(directories[0].path(), &relay, &[])
        .await
        .unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*endpoint),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_INSECURE", "true"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        (
            "OTEL_EXPORTER_OTLP_HEADERS",
            "authorization=Bearer%20sesame",
        ),
    ];
    let text = pipeline("tracing { sampling_fraction = 1 }", receiver);
    let _gateway = Gateway::start_in(directories[1].path(), &text, &[], &environment)
        .await
        .unwrap();

    // Tracing may start after the receiver.
    let sends = async {
        loop {
            send_log(receiver, "hello").await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let arrives = until(&mut bodies, |body| {
        let request = ExportTraceServiceRequest::decode(body).unwrap();
        let mut spans = request.resource_spans[0].scope_spans[0].spans.iter();
        spans
            .any(|span| span.name == "otelcol.processor.batch.b")
            .then_some(())
    });
    tokio::select! {
        () = arrives => {}
        () = sends => {}
    }
}
