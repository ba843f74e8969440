//! HTTP and gRPC senders apply their configured backoff in the same way.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{Router, body::Bytes};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use test_support::{Gateway, free_address, http_request, wait_until};
use tokio::{net::TcpListener, time::Instant};

/// The delays before jitter.
const DELAYS_MILLIS: [u64; 10] = [200, 400, 800, 800, 800, 800, 800, 800, 800, 800];

/// The largest jitter of any sender, as a fraction of the delay.
const JITTER_MAX: f64 = 0.5;

const COLLECTOR_ARGUMENTS: &str = r#"client { endpoint = "$URL" }
    retry_on_failure {
        initial_interval = "200ms"
        max_interval = "800ms"
        multiplier = 2
    }"#;

const PUSH_ARGUMENTS: &str = r#"endpoint {
        url = "$URL"
        min_backoff_period = "200ms"
        max_backoff_period = "800ms"
    }"#;

const REMOTE_WRITE_ARGUMENTS: &str = r#"endpoint {
        url = "$URL"
        metadata_config { send = false }
        queue_config {
            batch_send_deadline = "10ms"
            min_backoff = "200ms"
            max_backoff = "800ms"
        }
    }"#;

/// Components, their backoff arguments, and other required arguments.
const SENDERS: [(&str, &str, &str); 11] = [
    ("loki.write", PUSH_ARGUMENTS, ""),
    ("pyroscope.write", PUSH_ARGUMENTS, ""),
    ("prometheus.remote_write", REMOTE_WRITE_ARGUMENTS, ""),
    ("otelcol.exporter.clickhouse", COLLECTOR_ARGUMENTS, ""),
    ("otelcol.exporter.elasticsearch", COLLECTOR_ARGUMENTS, ""),
    ("otelcol.exporter.httplog", COLLECTOR_ARGUMENTS, ""),
    (
        "otelcol.exporter.influxdb",
        COLLECTOR_ARGUMENTS,
        "org = \"a\"\nbucket = \"b\"",
    ),
    ("otelcol.exporter.opensearch", COLLECTOR_ARGUMENTS, ""),
    ("otelcol.exporter.otlp", COLLECTOR_ARGUMENTS, ""),
    ("otelcol.exporter.otlphttp", COLLECTOR_ARGUMENTS, ""),
    (
        "otelcol.exporter.splunkhec",
        COLLECTOR_ARGUMENTS,
        "splunk { token = \"a\" }",
    ),
];

const LOGS: &str = r#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [
    {"timeUnixNano": "1700000000000000000", "body": {"stringValue": "line"}}]}]}]}"#;

const METRICS: &str = r#"{"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "load",
    "gauge": {"dataPoints": [{"timeUnixNano": "1700000000000000000", "asDouble": 1}]}}]}]}]}"#;

/// Starts a server that responds with 503. Returns its URL, and the times of the first request and
/// its retries.
async fn start_unavailable_backend() -> (String, Arc<Mutex<Vec<Instant>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let attempts = Arc::new(Mutex::new(Vec::new()));

    let recorded = attempts.clone();
    let first_body = Arc::new(OnceLock::new());
    let router = Router::new().fallback(move |body: Bytes| {
        // Between retries, a sender can probe the backend with other data.
        if *first_body.get_or_init(|| body.clone()) == body {
            recorded.lock().push(Instant::now());
        }
        std::future::ready(StatusCode::SERVICE_UNAVAILABLE)
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, attempts)
}

/// Returns receivers that forward one signal to each sender.
fn format_receivers(otlp_port: u16, profiles_port: u16) -> String {
    let exporters: Vec<_> = SENDERS
        .iter()
        .filter(|(component, ..)| component.starts_with("otelcol."))
        .map(|(component, ..)| format!("{component}.test.input"))
        .collect();
    let exporters = exporters.join(", ");

    format!(
        r#"otelcol.receiver.otlp "test" {{
            http {{ endpoint = "127.0.0.1:{otlp_port}" }}
            output {{
                logs = [otelcol.exporter.loki.test.input, {exporters}]
                metrics = [otelcol.exporter.prometheus.test.input]
            }}
        }}
        otelcol.exporter.loki "test" {{ forward_to = [loki.write.test.receiver] }}
        otelcol.exporter.prometheus "test" {{ forward_to = [prometheus.remote_write.test.receiver] }}
        pyroscope.receive_http "test" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port = {profiles_port}
            }}
            forward_to = [pyroscope.write.test.receiver]
        }}
        "#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn all_senders_apply_their_backoff() {
    let otlp = free_address();
    let profiles = free_address();
    let mut configuration = format_receivers(otlp.port(), profiles.port());
    let mut backends = Vec::new();
    for (component, arguments, required) in SENDERS {
        let (url, attempts) = start_unavailable_backend().await;
        let arguments = arguments.replace("$URL", &url);
        configuration += &format!("{component} \"test\" {{\n{arguments}\n{required}\n}}\n");
        backends.push((component, attempts));
    }

    let directory = tempfile::tempdir().unwrap();
    let _gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();
    for (address, path, content_type, body) in [
        (otlp, "/v1/logs", "application/json", LOGS),
        (otlp, "/v1/metrics", "application/json", METRICS),
        (profiles, "/ingest?name=app", "text/plain", "main 1\n"),
    ] {
        let headers = [("content-type", content_type)];
        let response = http_request(&address.to_string(), Method::POST, path, &headers, body).await;
        assert!(matches!(response, Ok((200, _))), "{path}: {response:?}");
    }

    for (component, attempts) in backends {
        let has_retried = wait_until(async || attempts.lock().len() > DELAYS_MILLIS.len()).await;
        let delays: Vec<_> = attempts
            .lock()
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .collect();
        assert!(has_retried, "{component}: {delays:?}");

        // With any default maximum, each of these delays would exceed three seconds.
        let is_capped = delays[5..].iter().any(|delay| delay.as_secs() < 3);
        assert!(is_capped, "{component}: {delays:?}");

        // A busy host can lengthen a delay, but cannot shorten it.
        for (delay, millis) in delays.iter().zip(DELAYS_MILLIS) {
            let shortest = Duration::from_millis(millis).mul_f64(1.0 - JITTER_MAX);
            assert!(*delay >= shortest, "{component}: {delays:?}");
        }
    }
}
