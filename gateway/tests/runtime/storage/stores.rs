//! Per-document outcomes and failover, counted at the backend.

use std::{collections::HashSet, fs, ops::Range, sync::Arc};

use axum::{Json, Router, routing::post};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{Gateway, eventually, free_address, http_request};

/// A bulk API for documents whose body is a number.
#[derive(Default)]
struct MockIndex {
    is_down: bool,
    throttled: HashSet<u64>,
    stored: Vec<u64>,
}

impl MockIndex {
    /// Rejects numbers from 1000 on, and throttles each multiple of 3 once.
    fn index(&mut self, document: &str) -> Value {
        let document: Value = serde_json::from_str(document).unwrap();
        let number: u64 = document["body"].as_str().unwrap().parse().unwrap();
        let status = if self.is_down || number.is_multiple_of(3) && self.throttled.insert(number) {
            429
        } else if number >= 1000 {
            400
        } else {
            self.stored.push(number);
            self.stored.sort_unstable();
            201
        };
        json!({ "create": { "status": status } })
    }
}

/// Starts a mock, and returns it with an exporter that is labelled `primary`.
async fn start_index() -> (Arc<Mutex<MockIndex>>, String) {
    let index = Arc::new(Mutex::new(MockIndex::default()));
    let shared = index.clone();
    let bulk = move |body: String| {
        let documents = body.lines().skip(1).step_by(2);
        let items: Vec<_> = documents.map(|line| shared.lock().index(line)).collect();
        std::future::ready(Json(json!({ "items": items })))
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let exporter = format!(
        r#"otelcol.exporter.opensearch "primary" {{
            client {{
                endpoint    = "http://{}"
                compression = "none"
            }}
            retry_on_failure {{ max_interval = "50ms" }}
        }}"#,
        listener.local_addr().unwrap()
    );
    tokio::spawn(axum::serve(listener, Router::new().route("/_bulk", post(bulk))).into_future());
    (index, exporter)
}

fn receiver(address: &str, to: &str) -> String {
    format!(
        "otelcol.receiver.otlp \"in\" {{\nhttp {{ endpoint = {address:?} }}\noutput {{ logs = [{to}.input] }}\n}}\n"
    )
}

async fn send(address: &str, numbers: impl Iterator<Item = u64>) {
    let records: Vec<_> = numbers
        .map(|number| json!({ "body": { "stringValue": number.to_string() } }))
        .collect();
    let body =
        json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }).to_string();
    let headers = [("content-type", "application/json")];
    let response = http_request(address, Method::POST, "/v1/logs", &headers, body).await;
    assert_eq!(response.unwrap().0, 200);
}

#[tokio::test]
async fn bulk_errors_store_each_valid_document_once() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address().to_string();
    let (index, exporter) = start_index().await;
    let config = receiver(&address, "otelcol.exporter.opensearch.primary") + &exporter;
    let gateway = Gateway::start(directory.path(), &config, &[])
        .await
        .unwrap();
    send(&address, (0..50).chain(1000..1007).chain(50..100)).await;
    for row in [
        r#"outcome="delivered",reason=""} 100"#,
        r#"outcome="dead_lettered",reason="invalid"} 7"#,
    ] {
        gateway.until("/metrics", row).await.unwrap();
    }
    assert_eq!(index.lock().stored, Vec::from_iter(0..100_u64));
}

#[tokio::test]
async fn failover_backlog_waits_or_moves_after_a_kill() {
    for backlog in ["wait", "move"] {
        let directory = tempfile::tempdir().unwrap();
        let address = free_address().to_string();
        let (index, exporter) = start_index().await;
        let path = directory.path().join("secondary.json");
        let config = |timeout: &str| {
            let receiver = receiver(&address, "otelcol.connector.failover.default");
            format!(
                r#"{receiver}{exporter}
                otelcol.exporter.file "secondary" {{ path = {path:?} }}
                otelcol.connector.failover "default" {{
                    backlog         = {backlog:?}
                    failure_timeout = {timeout:?}
                    priority_level {{ logs = [otelcol.exporter.opensearch.primary.input] }}
                    priority_level {{ logs = [otelcol.exporter.file.secondary.input] }}
                }}"#
            )
        };
        let in_file = |numbers: Range<u64>| {
            let text = fs::read_to_string(&path).unwrap_or_default();
            numbers
                .filter(|number| text.contains(&format!("\"{number}\"")))
                .count()
        };
        let failed = |count: u8| {
            format!("failed_outputs{{component_id=\"otelcol.connector.failover.default\"}} {count}")
        };
        index.lock().is_down = true;
        let gateway = Gateway::start(directory.path(), &config("1h"), &[])
            .await
            .unwrap();
        send(&address, 1..21).await;
        gateway.kill().await.unwrap();

        let gateway = Gateway::start(directory.path(), &config("300ms"), &[])
            .await
            .unwrap();
        if backlog == "move" {
            eventually(async || in_file(1..21) == 20).await;
            continue;
        }
        gateway.until("/metrics", &failed(1)).await.unwrap();
        send(&address, 21..31).await;
        eventually(async || in_file(21..31) == 10).await;
        index.lock().is_down = false;
        // Until the backlog is gone, a slow retry can cause another failover.
        let drained = r#"outcome="delivered",reason=""} 20"#;
        gateway.until("/metrics", drained).await.unwrap();
        gateway.until("/metrics", &failed(0)).await.unwrap();
        send(&address, 31..41).await;
        eventually(async || index.lock().stored.len() == 30).await;
        assert_eq!(in_file(1..41), 10);
    }
}
