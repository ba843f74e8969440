//! A backlog never reaches a backend with another URL and another tenant.

use std::path::Path;

use http::Method;
use serde_json::{Value, json};
use test_support::{
    Gateway, capture, corten, eventually, free_address, free_port, http_request,
    loki::{Loki, ResponseMode},
};

const FLAGS: [&str; 1] = ["--storage.drain-timeout=0s"];

const SET_ASIDE: &str = "#~previous-1/";

async fn post_json(port: u16, path: &str, body: &Value) {
    let address = format!("127.0.0.1:{port}");
    let headers = [("content-type", "application/json")];
    eventually(async || {
        let response = http_request(&address, Method::POST, path, &headers, body.to_string());
        matches!(response.await, Ok((200 | 204, _)))
    })
    .await;
}

/// Starts a gateway, and sends it one new line. The exporter's text depends only on `label`.
async fn send_line(directory: &Path, label: &str, backend: &str, tenant: &str) -> Gateway {
    let port = free_port();
    let text = format!(
        r#"loki.source.api "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port    = {port}
            }}
            forward_to = [loki.write.{label}.receiver]
        }}
        loki.write "{label}" {{
            endpoint {{
                url        = "http://" + sys.env("BACKEND") + "/loki/api/v1/push"
                tenant_id  = sys.env("TENANT")
                batch_wait = "10ms"
            }}
        }}"#
    );
    let environment = [("BACKEND", backend), ("TENANT", tenant)];
    let gateway = Gateway::start_in(directory, &text, &FLAGS, &environment).await;
    let stream = json!({"stream": {"job": "a"}, "values": [["1", port.to_string()]]});
    post_json(port, "/loki/api/v1/push", &json!({"streams": [stream]})).await;
    gateway.unwrap()
}

async fn queue_line(directory: &Path, label: &str, backend: &str, tenant: &str) {
    let gateway = send_line(directory, label, backend, tenant).await;
    gateway.end().await.unwrap();
}

/// Leaves one line of the tenant `a` for a backend that is down.
async fn leave_backlog(label: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    queue_line(directory.path(), label, &free_address().to_string(), "a").await;
    directory
}

/// The items of a stopped gateway in the queues whose names contain `part`.
fn queued_items(directory: &Path, part: &str) -> u64 {
    let contents = wal::offline::list(&directory.join("data")).unwrap();
    let queues = contents.queues.iter().map(|queue| &queue.stats);
    let selected = queues.filter(|queue| queue.name.contains(part));
    selected.map(|queue| queue.items).sum()
}

/// Runs `corten wal adopt`, and returns whether it succeeded, and its output.
fn adopt(from: &Path, target: &str) -> (bool, String) {
    let from = format!("--from={}", from.join("data").display());
    let (status, output) = capture(corten().args(["wal", "adopt", &from, target]));
    (status.success(), output)
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_does_not_follow_two_successive_edits() {
    for (is_delivered_between, lines, set_aside) in [(false, 1, 2), (true, 4, 0)] {
        let (loki, backend) = Loki::start().await;
        let directory = leave_backlog("out").await;
        let directory = directory.path();
        if is_delivered_between {
            let gateway = send_line(directory, "out", &backend, "a").await;
            loki.until_lines(2).await;
            eventually(async || !has_queued_items(&gateway, "loki.write").await).await;
            gateway.end().await.unwrap();
        }
        loki.set(ResponseMode::Down);
        queue_line(directory, "out", &backend, "a").await;

        loki.set(ResponseMode::Well);
        let gateway = send_line(directory, "out", &backend, "b").await;
        loki.until_lines(lines).await;
        gateway.end().await.unwrap();
        assert_eq!(queued_items(directory, SET_ASIDE), set_aside);
        assert_eq!(loki.lines(), lines);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_exporter_takes_over_only_the_backlog_of_its_account() {
    for (tenant, lines, left) in [("a", 2, 0), ("b", 1, 1)] {
        let (loki, backend) = Loki::start().await;
        let directory = leave_backlog("old").await;
        let gateway = send_line(directory.path(), "new", &backend, tenant).await;
        loki.until_lines(lines).await;
        gateway.end().await.unwrap();
        assert_eq!(queued_items(directory.path(), "loki.write.old"), left);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_keeps_its_account_after_a_rename() {
    let backend = free_address().to_string();
    let directory = leave_backlog("old").await;
    let gateway = send_line(directory.path(), "new", &backend, "a").await;
    eventually(async || gateway.log().contains("took over the queued data")).await;
    gateway.end().await.unwrap();

    queue_line(directory.path(), "new", &backend, "b").await;
    assert!(queued_items(directory.path(), SET_ASIDE) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn adopted_backlog_keeps_its_account() {
    // The tenants of the adopting node before and after the adoption.
    for (before, after, lines, set_aside) in [
        (Some("a"), "a", 3, 0),
        (Some("b"), "b", 2, 1),
        (None, "b", 1, 1),
    ] {
        let (loki, backend) = Loki::start().await;
        let lost = leave_backlog("out").await;
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        if let Some(tenant) = before {
            loki.set(ResponseMode::Down);
            queue_line(directory, "out", &backend, tenant).await;
            loki.set(ResponseMode::Well);
        }
        let target = format!("--storage.path={}", directory.join("data").display());
        let (is_adopted, output) = adopt(lost.path(), &target);
        assert!(is_adopted, "{output}");

        let gateway = send_line(directory, "out", &backend, after).await;
        loki.until_lines(lines).await;
        gateway.end().await.unwrap();
        assert_eq!(queued_items(directory, SET_ASIDE), set_aside, "{before:?}");
        assert_eq!(loki.lines(), lines, "{before:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_node_adopts_only_the_backlog_of_its_account() {
    let backend = free_address().to_string();
    let lost = leave_backlog("out").await;
    let directory = tempfile::tempdir().unwrap();
    for (tenant, left) in [("b", 1), ("a", 0)] {
        let gateway = send_line(directory.path(), "out", &backend, tenant).await;
        let (is_adopted, output) = adopt(lost.path(), &format!("--server={}", gateway.admin));
        assert_eq!(is_adopted, left == 0, "{output}");
        assert_eq!(output.contains("another URL"), left == 1, "{output}");
        assert_eq!(queued_items(lost.path(), "loki.write"), left);
        gateway.end().await.unwrap();
    }

    queue_line(directory.path(), "out", &backend, "b").await;
    assert!(queued_items(directory.path(), SET_ASIDE) > 0);
}

async fn has_queued_items(gateway: &Gateway, part: &str) -> bool {
    let (_, metrics) = gateway.get("/metrics").await.unwrap();
    metrics.lines().any(|line| {
        line.starts_with("corten_queue_items{") && line.contains(part) && !line.ends_with(" 0.0")
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_reroutes_only_within_an_account() {
    let port = free_port();
    let [old, new] = [free_address(), free_address()].map(|address| address.to_string());
    let start = async |directory: &Path, backend: &str, tenant: &str| {
        let text = format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{ endpoint = "127.0.0.1:{port}" }}
                output {{ traces = [otelcol.exporter.loadbalancing.out.input] }}
            }}
            otelcol.exporter.loadbalancing "out" {{
                resolver {{
                    static {{ hostnames = [{backend:?}] }}
                }}
                protocol {{
                    otlp {{
                        client {{
                            headers = {{ "X-Scope-OrgID" = {tenant:?} }}
                            tls {{ insecure = true }}
                        }}
                    }}
                }}
            }}"#
        );
        Gateway::start(directory, &text, &FLAGS).await.unwrap()
    };
    let span = json!({"traceId": "01".repeat(16), "spanId": "01".repeat(8)});
    let body = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});

    let (old_aside, new_aside) = (format!("{old}~previous-1"), format!("{new}~previous-1"));
    for edits in [&[("b", &old_aside)][..], &[("a", &new), ("b", &new_aside)]] {
        let directory = tempfile::tempdir().unwrap();
        let gateway = start(directory.path(), &old, "a").await;
        post_json(port, "/v1/traces", &body).await;
        gateway.end().await.unwrap();

        for (tenant, queue) in edits {
            let gateway = start(directory.path(), &new, tenant).await;
            eventually(async || has_queued_items(&gateway, queue).await).await;
            gateway.end().await.unwrap();
            assert_eq!(queued_items(directory.path(), queue), 1);
        }
    }
}
