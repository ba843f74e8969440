//! Fails over from a backend that never responds.

use std::{net::TcpListener, time::Duration};

use http::Method;
use serde_json::json;
use test_support::{eventually, http_request};

use crate::configuration::collector::{TestCollector, bare_resource, gauge, samples};

/// The secondary is a receiver of the same gateway, whose data is exposed with its tenant.
const CONFIG: &str = r#"
otelcol.receiver.otlp "clients" {
    http {
        endpoint         = "$OTLP"
        include_metadata = true
    }
    output { metrics = [otelcol.connector.failover.default.input] }
}
otelcol.connector.failover "default" {
    backlog         = "move"
    retry_interval  = "1s"
    failure_timeout = "200ms"
    priority_level { metrics = [otelcol.exporter.otlphttp.primary.input] }
    priority_level { metrics = [otelcol.exporter.otlphttp.secondary.input] }
}
otelcol.exporter.otlphttp "primary" {
    client {
        endpoint = "http://$HUNG"
        timeout  = "$CLIENT_TIMEOUT"
    }
    $PRIMARY
}
otelcol.auth.headers "tenant" {
    header {
        key          = "X-Scope-OrgID"
        from_context = "team"
    }
}
otelcol.exporter.otlphttp "secondary" {
    client {
        endpoint = "http://$B"
        auth     = otelcol.auth.headers.tenant.handler
    }
}
otelcol.receiver.otlp "secondary" {
    http { endpoint = "$B" }
    tenant { }
    output { metrics = [otelcol.exporter.prometheus_pull.default.input] }
}
otelcol.exporter.prometheus_pull "default" {
    endpoint     = "$A"
    tenant_label = "tenant"
}
otelcol.extension.internal_metrics "default" {
    endpoint      = ""
    push_interval = "100ms"
    output { metrics = [otelcol.exporter.prometheus_pull.default.input] }
}"#;

async fn start_collector(client_timeout: &str, primary: &str) -> (TestCollector, TcpListener) {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = CONFIG
        .replace("$CLIENT_TIMEOUT", client_timeout)
        .replace("$HUNG", &hung.local_addr().unwrap().to_string())
        .replace("$PRIMARY", primary);
    (TestCollector::start("alloy", &config).await, hung)
}

async fn has_sample(collector: &TestCollector, prefix: &str, suffix: &str) -> bool {
    let lines = samples(&collector.a).await;
    lines
        .iter()
        .any(|line| line.starts_with(prefix) && line.ends_with(suffix))
}

async fn send_gauge(collector: &TestCollector, team: &str, value: u64) -> u16 {
    let headers = [("content-type", "application/json"), ("team", team)];
    let body = json!({ "resourceMetrics": [bare_resource(&[gauge("m", value)])] }).to_string();
    let response = http_request(&collector.otlp, Method::POST, "/v1/metrics", &headers, body);
    response.await.unwrap().0
}

#[tokio::test]
async fn moved_backlog_has_the_headers_that_only_the_secondary_forwards() {
    let (collector, _hung) = start_collector("100ms", "").await;
    for (tenant, value) in [("a", 1), ("b", 2)] {
        assert_eq!(send_gauge(&collector, tenant, value).await, 200);
    }
    let primary = r#"exporter="otelcol.exporter.otlphttp.primary""#;
    for (series, value) in [
        (r#"m{tenant="a"}"#.to_owned(), " 1"),
        (r#"m{tenant="b"}"#.to_owned(), " 2"),
        (
            format!("otelcol_exporter_queue_size{{data_type=\"metrics\",{primary}"),
            " 0",
        ),
        (
            format!("otelcol_exporter_send_failed_metric_points_total{{{primary}"),
            " 0",
        ),
    ] {
        eventually(async || has_sample(&collector, &series, value).await).await;
    }
}

#[tokio::test]
async fn exporter_without_a_queue_fails_if_its_clients_time_out() {
    let (collector, _hung) = start_collector("1h", "sending_queue { enabled = false }").await;
    let mut attempt = 0;
    eventually(async || {
        attempt += 1;
        let limit = Duration::from_millis(50 * attempt);
        tokio::time::timeout(limit, send_gauge(&collector, "a", attempt)).await == Ok(200)
    })
    .await;
    eventually(async || has_sample(&collector, "m{", "").await).await;
}
