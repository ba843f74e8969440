//! Exporting Corten's own spans to the OTLP endpoint in the environment, with remote sampling.

use axum::{Json, Router, routing};
use protos::otlp::{ExportTraceServiceRequest, Message};
use test_support::{Gateway, free_address};

use crate::{
    live::{pipeline, send_log},
    self_telemetry::{backend, until},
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
    let folder = tempfile::tempdir().unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*backend),
        ("OTEL_SERVICE_NAME", "corten-test"),
    ];
    let text = pipeline(&tracing, receiver);
    let _gateway = Gateway::start_in(folder.path(), &text, &[], &environment)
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
    let folder = tempfile::tempdir().unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
    ];
    let started = Gateway::start_in(folder.path(), "tracing { }", &[], &environment).await;
    let error = started
        .err()
        .expect("the gateway must not start")
        .to_string();
    assert!(error.contains("exited with exit status: 1"), "{error}");
    let said = std::fs::read_to_string(folder.path().join("log")).unwrap();
    assert!(
        said.contains("OTEL_EXPORTER_OTLP_PROTOCOL=grpc is not supported"),
        "{said}"
    );
}
