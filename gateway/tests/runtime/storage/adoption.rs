//! `corten wal adopt` moves only the items that stateful components have not finished.

use std::{path::Path, sync::Arc};

use axum::{Router, body::Bytes, routing::post};
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use test_support::{
    Gateway, capture, corten, free_address, http_request,
    loki::{Loki, ResponseMode},
    until,
};

const JSON: &[(&str, &str)] = &[("content-type", "application/json")];

/// Adopts the WAL of the stopped gateway in `lost`, and returns the adopting gateway.
async fn adopt(lost: &Path, directory: &Path, configuration: &str, is_running: bool) -> Gateway {
    let start = async || Gateway::start(directory, configuration, &[]).await.unwrap();
    let run = |target: String| {
        let from = format!("--from={}", lost.join("data").display());
        let (status, text) = capture(corten().args(["wal", "adopt", &from, &target]));
        assert!(status.success(), "{text}");
    };

    let gateway = start().await;
    if is_running {
        run(format!("--server={}", gateway.admin));
        return gateway;
    }
    gateway.end().await.unwrap();
    run(format!(
        "--storage.path={}",
        directory.join("data").display()
    ));
    start().await
}

#[tokio::test]
async fn spans_that_a_sampler_has_forwarded_are_not_adopted() {
    for is_running in [false, true] {
        let arrived = Arc::<Mutex<String>>::default();
        let bodies = arrived.clone();
        let receive = move |body: Bytes| async move {
            bodies.lock().push_str(&String::from_utf8_lossy(&body));
        };
        let router = Router::new().route("/v1/traces", post(receive));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });

        let receiver = free_address().to_string();
        let configuration = |wait: &str, statuses: &str| {
            format!(
                r#"otelcol.receiver.otlp "in" {{
                    http {{ endpoint = "{receiver}" }}
                    output {{ traces = [otelcol.processor.tail_sampling.x.input] }}
                }}
                otelcol.processor.tail_sampling "x" {{
                    decision_wait = "{wait}"
                    policy {{
                        name = "status"
                        type = "status_code"
                        status_code {{ status_codes = [{statuses}] }}
                    }}
                    output {{ traces = [otelcol.exporter.otlphttp.out.input] }}
                }}
                otelcol.exporter.otlphttp "out" {{
                    client {{
                        endpoint = "http://{backend}"
                        compression = "none"
                    }}
                }}
                "#
            )
        };

        let [lost, adopter] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let errors_only = configuration("1h", r#""ERROR""#);
        let gateway = Gateway::start(lost.path(), &errors_only, &[])
            .await
            .unwrap();
        let span = |id: u8, name: &str, code: u8| {
            json!({
                "traceId": format!("{id:032x}"), "spanId": format!("{id:016x}"),
                "name": name, "status": { "code": code },
            })
        };
        let spans = [span(1, "forwarded", 2), span(2, "undecided", 0)];
        let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] });
        let sent = http_request(
            &receiver,
            Method::POST,
            "/v1/traces",
            JSON,
            body.to_string(),
        );
        assert_eq!(sent.await.unwrap().0, 200);
        gateway.end().await.unwrap();

        let all = configuration("100ms", r#""ERROR", "UNSET""#);
        let gateway = adopt(lost.path(), adopter.path(), &all, is_running).await;
        let count = |name: &str| arrived.lock().matches(name).count();
        until("the other span arrives", async || count("undecided") > 0).await;
        gateway.end().await.unwrap();
        assert_eq!(["forwarded", "undecided"].map(count), [1, 1]);
    }
}

#[tokio::test]
async fn lines_that_multiline_has_forwarded_are_not_adopted() {
    for is_running in [false, true] {
        let (loki, address) = Loki::start().await;
        loki.set(ResponseMode::Down);
        let api = free_address();
        let configuration = format!(
            r#"loki.source.api "in" {{
                    http {{
                        listen_address = "127.0.0.1"
                        listen_port = {}
                    }}
                    forward_to = [loki.process.join.receiver]
                }}
                loki.process "join" {{
                    stage.multiline {{
                        firstline = "^start"
                        max_wait_time = "1h"
                    }}
                    forward_to = [loki.write.out.receiver]
                }}
                loki.write "out" {{
                    endpoint {{ url = "http://{address}/loki/api/v1/push" }}
                }}
                "#,
            api.port()
        );

        let [lost, adopter] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let gateway = Gateway::start(lost.path(), &configuration, &[]).await;
        let gateway = gateway.unwrap();
        let values = [["1", "start forwarded"], ["2", "start held"]];
        let body = json!({ "streams": [{ "stream": { "app": "a" }, "values": values }] });
        let (api, path) = (api.to_string(), "/loki/api/v1/push");
        let sent = http_request(&api, Method::POST, path, JSON, body.to_string());
        assert_eq!(sent.await.unwrap().0, 204);
        loki.until(|loki| loki.answered(503) > 0).await;
        gateway.kill().await.unwrap();

        // The drain at shutdown forwards the held line.
        loki.set(ResponseMode::Well);
        let gateway = adopt(lost.path(), adopter.path(), &configuration, is_running).await;
        loki.until_lines(1).await;
        gateway.end().await.unwrap();

        let lines = loki.stream("", r#"{app="a"}"#);
        let mut lines: Vec<_> = lines.into_iter().map(|(_, line, _)| line).collect();
        lines.sort();
        assert_eq!(lines, ["start forwarded", "start held"]);
    }
}
