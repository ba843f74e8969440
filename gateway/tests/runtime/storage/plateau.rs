//! What a node keeps stays level while bad series arrive, and while components come and go.

use std::path::Path;

use axum::{
    Router,
    http::StatusCode,
    routing::{get, post},
};
use serde_json::{Value, json};
use test_support::{Gateway, free_address, http_request, until};

const TOO_MANY_LABELS: &str = "received a series whose number of labels exceeds the limit (actual: \
                               31, limit: 30) (err-mimir-max-label-names-per-series)";
const TOO_OLD: &str = "too old (err-mimir-sample-timestamp-too-old)";

/// Starts a backend and scrape target. Below `/invalid` and `/old`, it rejects a part of each request.
async fn start_backend() -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let reject =
        |error: &'static str| post(move || async move { (StatusCode::BAD_REQUEST, error) });
    let router = Router::new()
        .route("/metrics", get(|| async { "load 1\n" }))
        .route("/write", post(|| async {}))
        .route("/v1/logs", post(|| async {}))
        .route("/invalid/v1/metrics", reject(TOO_MANY_LABELS))
        .route("/old/v1/metrics", reject(TOO_OLD));
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn post_json(address: &str, path: &str, body: &Value) {
    let headers = [("content-type", "application/json")];
    let response = http_request(
        address,
        "POST".parse().unwrap(),
        path,
        &headers,
        body.to_string(),
    );
    let (status, text) = response.await.unwrap();
    assert_eq!(status, 200, "{text}");
}

async fn read_metrics(gateway: &Gateway) -> String {
    gateway.get("/metrics").await.unwrap().1
}

/// The value of a metric of the OTLP exporter with this label.
async fn exporter_metric(gateway: &Gateway, name: &str, label: &str) -> f64 {
    let series = format!("{name}{{component=\"otelcol.exporter.otlphttp.{label}\"}} ");
    let metrics = read_metrics(gateway).await;
    let value = metrics.lines().find_map(|line| line.strip_prefix(&series));
    value.map_or(0.0, |value| value.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_a_bad_series_stay_level_and_others_stay_until_their_maximum_age() {
    const REQUESTS: u32 = 40;
    const ITEMS: &str = "corten_dead_letter_items";
    const EVICTED: &str = "corten_dead_letter_evicted_items_total";
    let directory = tempfile::tempdir().unwrap();
    let backend = start_backend().await;
    let receiver = free_address().to_string();
    let exporters = ["invalid", "old"].map(|label| {
        format!(
            r#"otelcol.exporter.otlphttp "{label}" {{
                client {{ endpoint = "http://{backend}/{label}" }}
            }}"#
        )
    });
    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{
                metrics = [otelcol.exporter.otlphttp.invalid.input, otelcol.exporter.otlphttp.old.input]
            }}
        }}
        {}"#,
        exporters.join("\n")
    );
    let flags = ["--storage.budget=16MiB"];
    let gateway = Gateway::start(directory.path(), &configuration, &flags)
        .await
        .unwrap();

    let mut sent = 0.0;
    for request in 0..REQUESTS {
        // Hashes keep the request large if it is compressed.
        let hashes = (0..2000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let description: Vec<_> = hashes.map(|hash| format!("{hash:x}")).collect();
        let point = json!({ "timeUnixNano": u64::from(request) + 1, "asInt": 1 });
        let gauge = json!({ "dataPoints": [point, point] });
        let metric = json!({ "name": "load", "description": description.concat(), "gauge": gauge });
        let body = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] });
        post_json(&receiver, "/v1/metrics", &body).await;

        // Merged requests could each exceed the cap.
        sent += 2.0;
        until("the request is a dead letter", async || {
            let evicted = exporter_metric(&gateway, EVICTED, "invalid").await;
            evicted + exporter_metric(&gateway, ITEMS, "invalid").await >= sent
        })
        .await;
    }
    until(
        "only the letters of the bad series are capped",
        async || {
            let bytes = exporter_metric(&gateway, "corten_dead_letter_bytes", "invalid").await;
            (1.0..=f64::from(16 << 20) / 100.0).contains(&bytes)
                && exporter_metric(&gateway, EVICTED, "invalid").await > 0.0
                && exporter_metric(&gateway, ITEMS, "old").await >= sent
        },
    )
    .await;
    gateway.end().await.unwrap();

    let flags = ["--storage.dead-letter-max-age=1ms"];
    let gateway = Gateway::start(directory.path(), &configuration, &flags)
        .await
        .unwrap();
    until("all letters have expired", async || {
        exporter_metric(&gateway, EVICTED, "invalid").await >= sent
            && exporter_metric(&gateway, "corten_dead_letter_expired_items_total", "old").await
                >= sent
    })
    .await;
    gateway.end().await.unwrap();
}

/// An exporter and a `foreach` item with this name, and other exporters with this backend.
fn churning_configuration(name: &str, receiver: &str, backend: &str) -> String {
    format!(
        r#"tenancy {{ idle_timeout = "10s" }}
        otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{
                logs = [otelcol.exporter.otlphttp.{name}.input, otelcol.exporter.loadbalancing.out.input, otelcol.exporter.loki.out.input]
            }}
        }}
        otelcol.exporter.otlphttp "{name}" {{
            client {{ endpoint = "http://{backend}" }}
        }}
        otelcol.exporter.loadbalancing "out" {{
            resolver {{
                static {{ hostnames = ["{backend}"] }}
            }}
            protocol {{
                otlp {{
                    client {{
                        tls {{ insecure = true }}
                    }}
                }}
            }}
        }}
        prometheus.remote_write "out" {{
            endpoint {{
                url = "http://{backend}/write"
                queue_config {{ batch_send_deadline = "50ms" }}
            }}
        }}
        pyroscope.write "out" {{
            endpoint {{ url = "http://{backend}" }}
        }}
        otelcol.exporter.loki "out" {{
            forward_to = [loki.write.out.receiver]
        }}
        loki.write "out" {{
            endpoint {{ url = "http://{backend}/write" }}
        }}
        foreach "pods" {{
            collection = ["{name}"]
            var        = "pod"
            template {{
                prometheus.scrape "pod" {{
                    targets         = [{{ __address__ = "{backend}", pod = pod }}]
                    scrape_interval = "1s"
                    scrape_timeout  = "1s"
                    forward_to      = [prometheus.remote_write.out.receiver]
                }}
            }}
        }}"#
    )
}

/// Makes every component of a [`churning_configuration`] count items.
async fn use_components(gateway: &Gateway, name: &str, receiver: &str, backend: &str) {
    let record = json!({ "body": { "stringValue": name } });
    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
    post_json(receiver, "/v1/logs", &body).await;
    for series in [
        format!(
            "otlphttp.{name}\",signal=\"logs\",tenant=\"\",outcome=\"delivered\",reason=\"\"}} 1"
        ),
        format!("host=\"{backend}\""),
        format!("corten_ledger_items_total{{component=\"foreach.pods/foreach_{name}_1/"),
        format!(
            "corten_queue_concurrency_limit{{component=\"otelcol.exporter.loadbalancing.out#{backend}"
        ),
    ] {
        gateway.until("/metrics", &series).await.unwrap();
    }
}

async fn start_experimental(directory: &Path, configuration: &str) -> Gateway {
    let flags = [
        "--stability.level=experimental",
        "--storage.drain-timeout=0s",
    ];
    Gateway::start(directory, configuration, &flags)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_components_items_and_backends_leave_no_series() {
    let directory = tempfile::tempdir().unwrap();
    let receiver = free_address().to_string();
    let backends = [
        start_backend().await,
        start_backend().await,
        start_backend().await,
    ];
    let names = ["gone_at_restart", "gone_at_reload", "present"];
    let configuration =
        |round: usize| churning_configuration(names[round], &receiver, &backends[round]);

    let gateway = start_experimental(directory.path(), &configuration(0)).await;
    use_components(&gateway, names[0], &receiver, &backends[0]).await;
    gateway.end().await.unwrap();

    let gateway = start_experimental(directory.path(), &configuration(1)).await;
    use_components(&gateway, names[1], &receiver, &backends[1]).await;
    std::fs::write(directory.path().join("config.alloy"), configuration(2)).unwrap();
    post_json(&gateway.admin, "/-/reload", &Value::Null).await;
    use_components(&gateway, names[2], &receiver, &backends[2]).await;

    let removed = ["gone_at_", &backends[0], &backends[1]];
    until("the removed names have no series", async || {
        let metrics = read_metrics(&gateway).await;
        removed.iter().all(|name| !metrics.contains(name))
    })
    .await;
    assert!(read_metrics(&gateway).await.contains("otlphttp.present"));
    gateway.end().await.unwrap();
}
