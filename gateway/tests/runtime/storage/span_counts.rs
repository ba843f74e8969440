//! The counts of a span connector survive reloads while its output is refused.

use std::{fs, sync::Arc};

use axum::{Router, body::Bytes, routing::post};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use test_support::{Gateway, free_address, http_request, until};

const RELOADS: usize = 6;

#[tokio::test]
async fn reloads_during_an_outage_lose_no_deltas() {
    // The request bodies, or `None` during the outage.
    let arrived = Arc::<Mutex<Option<String>>>::default();
    let bodies = arrived.clone();
    let receive = move |body: Bytes| async move {
        let mut bodies = bodies.lock();
        let Some(bodies) = bodies.as_mut() else {
            return StatusCode::SERVICE_UNAVAILABLE;
        };
        bodies.push_str(&String::from_utf8_lossy(&body));
        StatusCode::OK
    };
    let router = Router::new().route("/v1/metrics", post(receive));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });

    let receiver = free_address().to_string();
    let configuration = |revision: usize| {
        // Each new interval replaces the connector. Only the last one ends.
        let interval = format!("{}ms", 100 + (RELOADS - revision) * 3_600_000);
        format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{ endpoint = "{receiver}" }}
                output {{ traces = [otelcol.connector.spanmetrics.x.input] }}
            }}
            otelcol.connector.spanmetrics "x" {{
                aggregation_temporality = "DELTA"
                metrics_flush_interval = "{interval}"
                histogram {{
                    explicit {{ }}
                }}
                output {{ metrics = [otelcol.processor.attributes.x.input] }}
            }}
            otelcol.processor.attributes "x" {{
                action {{
                    key = "revision"
                    action = "insert"
                    value = {revision}
                }}
                output {{ metrics = [otelcol.exporter.otlphttp.out.input] }}
            }}
            otelcol.exporter.otlphttp "out" {{
                client {{
                    endpoint = "http://{backend}"
                    compression = "none"
                }}
                sending_queue {{ queue_size = 1 }}
                retry_on_failure {{
                    initial_interval = "100ms"
                    max_interval = "100ms"
                }}
            }}
            "#
        )
    };

    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path(), &configuration(0), &[]).await;
    let gateway = gateway.unwrap();
    let names = Vec::from_iter((0..RELOADS).map(|number| format!("operation-{number}")));
    for (revision, name) in (1..).zip(&names) {
        let span = json!({ "traceId": "ab".repeat(16), "spanId": "cd".repeat(8), "name": name });
        let service = json!({ "key": "service.name", "value": { "stringValue": "shop" } });
        let resource = json!({
            "resource": { "attributes": [service] },
            "scopeSpans": [{ "spans": [span] }],
        });
        let body = json!({ "resourceSpans": [resource] }).to_string();
        let headers = [("content-type", "application/json")];
        let sent = http_request(&receiver, Method::POST, "/v1/traces", &headers, body);
        assert_eq!(sent.await.unwrap().0, 200);

        let file = directory.path().join("config.alloy");
        fs::write(file, configuration(revision)).unwrap();
        let reloaded = http_request(&gateway.admin, Method::POST, "/-/reload", &[], "");
        assert_eq!(reloaded.await.unwrap().0, 200);
    }

    *arrived.lock() = Some(String::new());
    let count = |name: &String| {
        let bodies = arrived.lock();
        bodies.as_ref().unwrap().matches(name.as_str()).count()
    };
    let is_complete = async || names.iter().all(|name| count(name) > 0);
    until("all spans are counted", is_complete).await;
    gateway.end().await.unwrap();
    // One point for the calls, and one for the durations.
    assert_eq!(Vec::from_iter(names.iter().map(count)), [2; RELOADS]);
}
