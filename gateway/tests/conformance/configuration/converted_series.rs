//! The series that converted Prometheus and Collector configurations write.

use std::{collections::HashMap, sync::Arc};

use axum::{Router, body::Bytes};
use http::{StatusCode, Uri, header::CONTENT_TYPE};
use parking_lot::Mutex;
use prost::Message;
use protos::prometheus::messages::{client, v1::WriteRequest};
use serde_json::json;
use test_support::wait_until;
use tokio::net::TcpListener;

use crate::configuration::{
    collector::{TestCollector, bare_resource, gauge},
    collector_settings::attributes,
};

const PROTOBUF: &str = "application/vnd.google.protobuf";

#[derive(Default)]
struct ServerState {
    /// The content type and body for each path and query.
    pages: HashMap<String, (&'static str, Vec<u8>)>,
    /// A line for each written sample, histogram and metadata entry.
    lines: Vec<String>,
}

/// Serves pages, and receives remote write at `/write`.
struct MockServer {
    address: String,
    state: Arc<Mutex<ServerState>>,
}

impl MockServer {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            address: listener.local_addr().unwrap().to_string(),
            state: Arc::default(),
        };
        let state = server.state.clone();
        let respond = move |uri: Uri, body: Bytes| async move {
            let mut state = state.lock();
            if uri == "/write" {
                state.lines.extend(describe_request(&body));
                return Err(StatusCode::NO_CONTENT);
            }
            let page = state.pages.get(&uri.to_string()).cloned();
            page.map(|(kind, body)| ([(CONTENT_TYPE, kind)], body))
                .ok_or(StatusCode::NOT_FOUND)
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
        server
    }

    fn serve(&self, path: &str, kind: &'static str, body: impl Into<Vec<u8>>) {
        self.state
            .lock()
            .pages
            .insert(path.to_owned(), (kind, body.into()));
    }

    async fn start_gateway(&self, format: &str, yaml: &str) -> TestCollector {
        TestCollector::start(format, &yaml.replace("SERVER", &self.address)).await
    }

    /// Waits for lines, and returns all that were received.
    async fn expect(&self, expected: &[&str]) -> String {
        let read_lines = || self.state.lock().lines.join("\n");
        let has_all = wait_until(async || {
            expected
                .iter()
                .all(|wanted| read_lines().lines().any(|line| line == *wanted))
        })
        .await;
        assert!(has_all, "expected {expected:?} in\n{}", read_lines());
        read_lines()
    }
}

fn describe_request(body: &[u8]) -> Vec<String> {
    let body = snap::raw::Decoder::new().decompress_vec(body).unwrap();
    let mut lines: Vec<_> = protos::prometheus::metadata(&body)
        .map(|entry| format!("metadata {}", entry.family))
        .collect();
    for series in WriteRequest::decode(&*body).unwrap().timeseries {
        let labels: Vec<_> = series
            .labels
            .iter()
            .filter(|label| label.name != "instance")
            .map(|label| format!("{}={}", label.name, label.value))
            .collect();
        let labels = labels.join(",").replace("__name__=", "");
        lines.extend(
            series
                .samples
                .iter()
                .map(|sample| format!("{labels} {}", sample.value)),
        );
        lines.extend(
            series
                .histograms
                .iter()
                .map(|histogram| format!("{labels} schema {}", histogram.schema)),
        );
    }
    lines
}

#[tokio::test]
async fn remote_write_exporter_has_the_collectors_defaults() {
    let server = MockServer::start().await;
    let yaml = "
receivers: {otlp: {protocols: {http: {endpoint: '$OTLP'}}}}
exporters:
  prometheus_remote_write: {http: {endpoint: 'http://SERVER/write'}, namespace: my-shop, send_metadata: true, external_labels: {k8s.zone: eu}}
service: {pipelines: {metrics: {receivers: [otlp], exporters: [prometheus_remote_write]}}}";
    let collector = server.start_gateway("otelcol", yaml).await;
    let point = json!({"count": 1, "zeroCount": 1, "scale": 2, "timeUnixNano": 1});
    let histogram = json!({"name": "wait", "exponentialHistogram": {"aggregationTemporality": 2, "dataPoints": [point]}});
    let resource = json!({"scopeMetrics": [
        {"scope": {"name": "a", "attributes": attributes(&[("x", "1")])}, "metrics": [gauge("rule:x", 5)]},
        {"scope": {"name": "b", "attributes": attributes(&[("y", "2")])}, "metrics": [gauge("rule:x", 9)]},
        {"metrics": [histogram]},
    ]});
    assert_eq!(collector.post("a", resource).await, 200);

    let lines = server
        .expect(&[
            "my_shop_rule:x,k8s_zone=eu,otel_scope_name=a,otel_scope_x=1 5",
            "my_shop_rule:x,k8s_zone=eu,otel_scope_name=b,otel_scope_y=2 9",
            "my_shop_wait,k8s_zone=eu schema 2",
            "metadata my_shop_wait",
        ])
        .await;
    assert!(!lines.contains("target_info"), "{lines}");
}

#[tokio::test]
async fn deltas_are_added_once_per_tenant_and_across_a_reload() {
    let server = MockServer::start().await;
    let yaml = "
receivers: {otlp: {protocols: {http: {endpoint: '$OTLP', include_metadata: true}}}}
exporters: {prometheus_remote_write: {endpoint: 'http://SERVER/write', send_metadata: false}}
service: {pipelines: {metrics: {receivers: [otlp], exporters: [prometheus_remote_write]}}}";
    let collector = server.start_gateway("otelcol", yaml).await;
    // Without a start time, only the receiver's deduplication recognises a retry.
    let send = async |tenant: &str, value: u64, second: u64| {
        let point = json!({"asInt": value, "timeUnixNano": second * 1_000_000_000});
        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]});
        let resource = bare_resource(&[json!({"name": "orders", "sum": sum})]);
        assert_eq!(collector.post(tenant, resource).await, 200);
    };
    send("a", 100, 1).await;
    send("a", 100, 1).await;
    send("b", 7, 1).await;
    collector
        .reload(|text| text.replace("send_metadata: false", "send_metadata: true"))
        .await;
    send("a", 1, 2).await;

    let read_samples = || {
        let lines = server.state.lock().lines.clone();
        let samples = lines.iter().filter_map(|line| {
            let sample = line.strip_prefix("orders_total,collector_instance_id=")?;
            let (instance, value) = sample.split_once(' ')?;
            Some((value.parse::<u64>().ok()?, instance.to_owned()))
        });
        let mut samples: Vec<_> = samples.collect();
        samples.sort();
        samples
    };
    assert!(wait_until(async || read_samples().len() >= 5).await);
    let (values, instances): (Vec<_>, Vec<_>) = read_samples().into_iter().unzip();
    assert_eq!(values, [0, 0, 7, 100, 101]);
    assert!(instances.iter().all(|instance| *instance == instances[0]));
}

#[tokio::test]
async fn allow_list_runs_before_the_limit_and_keeps_up() {
    let server = MockServer::start().await;
    server.serve(
        "/metrics",
        "text/plain",
        "# TYPE \"http.calls\" gauge\n{\"http.calls\"} 3\nnoise 1\n",
    );
    let yaml = "
scrape_configs:
  - job_name: shop
    scrape_interval: 1s
    sample_limit: 1
    static_configs: [{targets: ['SERVER']}]
    metric_relabel_configs:
      - {source_labels: [__name__], regex: 'http.*', action: keep}
      - {regex: (job), replacement: my.$1, action: labelmap}
remote_write: [{url: 'http://SERVER/write'}]";
    let _gateway = server.start_gateway("prometheus", yaml).await;

    let lines = server
        .expect(&[
            "up,job=shop 1",
            "http.calls,job=shop,my.job=shop 3",
            "metadata http.calls",
        ])
        .await;
    assert!(!lines.contains("noise"), "{lines}");
}

#[tokio::test]
async fn target_labels_enable_native_histograms_of_any_schema() {
    let server = MockServer::start().await;
    let encode_family = |name: &str, kind, histogram| {
        let metric = client::Metric {
            histogram: Some(histogram),
            ..Default::default()
        };
        let family = client::MetricFamily {
            name: name.to_owned(),
            kind: Some(kind),
            metric: vec![metric],
            ..Default::default()
        };
        family.encode_length_delimited_to_vec()
    };
    let classic = client::Histogram {
        sample_count: 2,
        ..Default::default()
    };
    let native = client::Histogram {
        schema: 10,
        positive_span: vec![client::BucketSpan {
            offset: 1,
            length: 2,
        }],
        positive_delta: vec![1, 0],
        ..classic.clone()
    };
    server.serve(
        "/metrics",
        PROTOBUF,
        [
            encode_family("fine", 4, native),
            encode_family("queued", 5, classic),
        ]
        .concat(),
    );
    let yaml = "
scrape_configs:
  - job_name: shop
    scrape_interval: 1s
    static_configs:
      - targets: ['SERVER']
        labels: {__scrape_native_histograms__: 'true', __convert_classic_histograms_to_nhcb__: 'true'}
remote_write:
  - {url: 'http://SERVER/write'}
  - {url: 'http://SERVER/write', name: floats, send_native_histograms: false}";
    let collector = server.start_gateway("prometheus", yaml).await;

    server
        .expect(&[
            "fine,job=shop schema 8",
            "scrape_samples_scraped,job=shop 2",
        ])
        .await;
    collector
        .gateway
        .until("/metrics", "reason=\"native_histograms_disabled\"")
        .await
        .unwrap();
}

#[tokio::test]
async fn target_allocator_adds_and_removes_jobs() {
    let server = MockServer::start().await;
    let yaml = "
receivers:
  prometheus:
    config: {global: {scrape_interval: 1s}}
    target_allocator: {endpoint: 'http://SERVER', collector_id: pod0, interval: 100ms}
exporters: {prometheus_remote_write: {endpoint: 'http://SERVER/write', disable_scope_info: true}}
service: {pipelines: {metrics: {receivers: [prometheus], exporters: [prometheus_remote_write]}}}";
    let collector = server.start_gateway("otelcol", yaml).await;
    let jobs = json!({
        "broken": {"job_name": "broken", "scheme": "ftp"},
        "monitor/shop": {
            "job_name": "monitor/shop",
            "kubernetes_sd_configs": [{"role": "endpoints"}],
            "relabel_configs": [
                {"source_labels": ["__address__"], "modulus": 1, "target_label": "__tmp_hash", "action": "hashmod"},
                {"source_labels": ["__tmp_hash"], "regex": "$(SHARD)", "action": "keep"},
                {"source_labels": ["__meta_pod"], "separator": ";", "regex": null, "target_label": "pod", "replacement": "$1"},
            ],
            "metric_relabel_configs": [{"regex": "id", "action": "labeldrop"}],
        },
    });
    let targets = json!([{"targets": [server.address], "labels": {"__meta_pod": "cart"}}]);
    server.serve("/metrics", "text/plain", "orders{id=\"1\"} 3\n");
    server.serve(
        "/jobs/monitor%2Fshop/targets?collector_id=pod0",
        "application/json",
        targets.to_string(),
    );
    server.serve("/scrape_configs", "application/json", jobs.to_string());
    server.expect(&["orders,job=monitor/shop,pod=cart 3"]).await;
    assert!(collector.gateway.log().contains("invalid job"));

    server.serve("/scrape_configs", "application/json", "{}");
    server.expect(&["up,job=monitor/shop,pod=cart NaN"]).await;
}

#[tokio::test]
async fn last_scrape_happens_at_shutdown_and_not_at_a_reload() {
    let server = MockServer::start().await;
    server.serve("/metrics", "text/plain", "orders 3\n");
    let yaml = "
receivers:
  prometheus:
    initial_scrape_offset: 1h
    scrape_on_shutdown: true
    config:
      scrape_configs:
        - {job_name: removed, scrape_interval: 1s, static_configs: [{targets: ['SERVER']}]}
        - {job_name: shop, scrape_interval: 10s, static_configs: [{targets: ['SERVER']}]}
exporters: {prometheus_remote_write: {endpoint: 'http://SERVER/write', disable_scope_info: true}}
service: {pipelines: {metrics: {receivers: [prometheus], exporters: [prometheus_remote_write]}}}";
    let collector = server.start_gateway("otelcol", yaml).await;
    collector
        .reload(|text| text.replace("- {job_name: removed", "# {"))
        .await;
    collector.gateway.end().await.unwrap();

    let lines = server.expect(&["orders,job=shop 3"]).await;
    assert_eq!(lines.matches("orders").count(), 1, "{lines}");
}
