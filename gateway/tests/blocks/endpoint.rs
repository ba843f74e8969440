//! Exporting Corten's own spans to the OTLP endpoint in the environment, with remote sampling.

use std::process::Stdio;

use axum::{Json, Router, routing};
use protos::otlp::{ExportTraceServiceRequest, Message};
use tokio::process::{Child, Command};

use crate::{
    gateway::PATIENCE,
    live::{pipeline, send_log},
    own::{backend, until},
};

/// Starts a gateway process that is killed when the handle is dropped.
async fn start(text: &str, folder: &std::path::Path, environment: &[(&str, &str)]) -> Child {
    let admin = loadtest::ports::free(1).unwrap()[0].to_string();
    let path = folder.join("config.alloy");
    std::fs::write(&path, text).unwrap();
    let child = Command::new(env!("CARGO_BIN_EXE_corten"))
        .arg("run")
        .arg(&path)
        .arg(format!("--server.http.listen-addr={admin}"))
        .arg(format!("--storage.path={}", folder.join("data").display()))
        .envs(environment.iter().copied())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !loadtest::fetch::get(&admin, "/-/ready")
        .await
        .is_ok_and(|(status, _)| status == 200)
        && tokio::time::Instant::now() < deadline
        && environment
            .iter()
            .all(|(name, _)| !name.ends_with("PROTOCOL"))
    {
        tokio::time::sleep(std::time::Duration::from_millis(25)).await;
    }
    child
}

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

    let receiver = loadtest::ports::free(1).unwrap()[0];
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
    let _gateway = start(&text, folder.path(), &environment).await;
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
    let gateway = start("tracing { }", folder.path(), &environment).await;
    let ended = tokio::time::timeout(PATIENCE, gateway.wait_with_output()).await;
    let ended = ended.unwrap().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success());
    assert!(
        said.contains("OTEL_EXPORTER_OTLP_PROTOCOL=grpc is not supported"),
        "{said}"
    );
}
