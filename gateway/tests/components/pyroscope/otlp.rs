//! OTLP profiles from `otelcol.receiver.otlp` to `otelcol.exporter.otlphttp`.

use axum::{Router, routing::post};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use protos::profiles::HTTP_PATH;
use serde_json::{Value, json};
use test_support::{ReceiverGateway, TIMEOUT, free_port};
use tokio::{net::TcpListener, sync::mpsc, time::timeout};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

const CONFIG: &str = r#"
tenancy {
    from.data { resource_attribute = "team" }
}
otelcol.receiver.otlp "in" {
    http { endpoint = "127.0.0.1:PORT" }
    output { profiles = [otelcol.connector.routing.teams.input] }
}
otelcol.connector.routing "teams" {
    route {
        tenants = ["c"]
        output { }
    }
    route {
        tenants = ["a", "b"]
        output { profiles = [otelcol.exporter.otlphttp.out.input] }
    }
}
otelcol.auth.headers "tenant" {
    header {
        key = "X-Scope-OrgID"
        from_context = "X-Scope-OrgID"
    }
}
otelcol.exporter.otlphttp "out" {
    encoding = "json"
    client {
        endpoint = "http://BACKEND"
        compression = "none"
        auth = otelcol.auth.headers.tenant.handler
    }
}"#;

/// One profile for each of the tenants `a` and `b`, with this sample type.
fn request(types: [&str; 2]) -> String {
    let resources = [1, 2].map(|index| {
        json!({
            "resource": {"attributes": [{"key": "team", "value": {"stringValueStrindex": index}}]},
            "scopeProfiles": [{"profiles": [{"sampleType": {"typeStrindex": index + 2}}]}],
        })
    });
    let strings = ["", "a", "b", types[0], types[1]];
    json!({"resourceProfiles": resources, "dictionary": {"stringTable": strings}}).to_string()
}

#[tokio::test]
async fn backlog_survives_a_kill_and_dictionaries_stay_separate() {
    let directory = tempfile::tempdir().unwrap();
    // This listener never responds, so all requests stay queued.
    let stalled = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = |backend: &TcpListener| {
        CONFIG.replace("BACKEND", &backend.local_addr().unwrap().to_string())
    };
    let gateway = ReceiverGateway::start(directory.path(), &config(&stalled), free_port()).await;
    for types in [["cpu", "wall"], ["heap", "lock"]] {
        let response = gateway.post(HTTP_PATH, &JSON, request(types)).await;
        assert_eq!(response, (StatusCode::OK, "{}".to_owned()));
    }
    let dangling = request(["cpu", "wall"]).replace(r#","wall""#, "");
    let (status, message) = gateway.post(HTTP_PATH, &JSON, dangling).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(message.contains("type_strindex is 4"), "{message}");
    gateway.kill().await;

    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _gateway = ReceiverGateway::start(directory.path(), &config(&backend), free_port()).await;
    let (sender, mut requests) = mpsc::unbounded_channel();
    let record = move |headers: HeaderMap, body: Bytes| async move {
        sender.send((headers, body)).unwrap();
    };
    tokio::spawn(axum::serve(backend, Router::new().route(HTTP_PATH, post(record))).into_future());
    let mut expected = vec![("a", "cpu"), ("a", "heap"), ("b", "lock"), ("b", "wall")];
    while !expected.is_empty() {
        let (headers, body) = timeout(TIMEOUT, requests.recv()).await.unwrap().unwrap();
        let body: Value = serde_json::from_slice(&body).unwrap();
        let index = expected.iter().position(|&(tenant, kind)| {
            headers["x-scope-orgid"] == tenant
                && body["dictionary"]["stringTable"] == json!(["", kind])
        });
        expected.remove(index.unwrap_or_else(|| panic!("unexpected request: {headers:?} {body}")));
    }
}
