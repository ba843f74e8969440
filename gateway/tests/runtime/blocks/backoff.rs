//! Senders and API clients apply their backoff in the same way.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{Router, body::Bytes};
use http::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use test_support::{Gateway, free_address, http_request, kubernetes::MockApiServer, wait_until};
use tokio::{net::TcpListener, time::Instant};

/// The delays before jitter.
const DELAYS_MILLIS: [u64; 10] = [200, 400, 800, 800, 800, 800, 800, 800, 800, 800];

/// The largest jitter of any component, as a fraction of the delay.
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

/// The number of requests that a client's server fails before it recovers.
const FAILURES: usize = 4;

/// The delays of requests to cloud APIs.
const CLOUD_DELAYS_MILLIS: [u64; FAILURES - 1] = [300, 600, 1200];

/// The delays of Kubernetes watches, which use the backoff of the `kube` crate.
const WATCH_DELAYS_MILLIS: [u64; FAILURES - 1] = [800, 1600, 3200];

/// The delays after a failed sync of rules or of an Alertmanager configuration.
const SYNC_DELAYS_MILLIS: [u64; FAILURES - 1] = [1000, 2000, 4000];

/// A component that retries requests outside the delivery queue.
struct RetryingClient {
    component: &'static str,
    arguments: &'static str,
    /// The path of the retried request.
    path: &'static str,
    /// The delays before jitter.
    delays_millis: [u64; FAILURES - 1],
}

const CLIENTS: [RetryingClient; 12] = [
    RetryingClient {
        component: "remote.vault",
        arguments: r#"server = "$URL"
            path = "secret/app"
            auth.token { token = "a" }
            client_options {
                min_retry_wait = "200ms"
                max_retry_wait = "800ms"
                max_retries = 4
            }"#,
        path: "/v1/secret/data/app",
        delays_millis: [200, 400, 800],
    },
    RetryingClient {
        component: "discovery.ec2",
        arguments: r#"endpoint = "$URL"
            region = "a"
            access_key = "b"
            secret_key = "c""#,
        path: "/",
        delays_millis: CLOUD_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "discovery.kubernetes",
        arguments: r#"api_server = "$URL"
            role = "node""#,
        path: "/api/v1/nodes",
        delays_millis: WATCH_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "otelcol.receiver.k8s_cluster",
        arguments: r#"client { api_server = "$URL" }
            output { metrics = [otelcol.exporter.debug.test.input] }"#,
        path: "/api/v1/nodes",
        delays_millis: WATCH_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "otelcol.receiver.k8sobjects",
        arguments: r#"client { api_server = "$URL" }
            object { name = "pods" }
            output { logs = [otelcol.exporter.debug.test.input] }"#,
        path: "/apis",
        delays_millis: WATCH_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "loki.source.kubernetes_events",
        arguments: r#"client { api_server = "$URL" }
            forward_to = []"#,
        path: "/api/v1/events",
        delays_millis: [1000, 2000, 4000],
    },
    RetryingClient {
        component: "loki.source.kubernetes",
        arguments: r#"client { api_server = "$URL" }
            targets = [{
                __pod_namespace__ = "shop",
                __pod_name__ = "web",
                __pod_container_name__ = "nginx",
                __pod_uid__ = "a",
            }]
            forward_to = []"#,
        path: "/api/v1/namespaces/shop/pods/web",
        delays_millis: [1000, 2000, 4000],
    },
    RetryingClient {
        component: "otelcol.processor.resourcedetection",
        arguments: r#"detectors = ["consul"]
            consul { address = "$URL" }
            fail_on_missing_metadata = true
            timeout = "2m"
            output { logs = [otelcol.exporter.debug.test.input] }"#,
        path: "/v1/agent/self",
        delays_millis: [1000, 2000, 4000],
    },
    RetryingClient {
        component: "otelcol.exporter.splunkhec",
        arguments: r#"client { endpoint = "$URL" }
            splunk {
                token = "a"
                ack_timeout = "2m"
            }"#,
        path: "/services/collector/ack",
        // The first poll follows the write, so its delay of 100 ms is not recorded.
        delays_millis: [200, 400, 800],
    },
    RetryingClient {
        component: "mimir.rules.kubernetes",
        arguments: r#"address = "$URL""#,
        path: "/prometheus/config/v1/rules",
        delays_millis: SYNC_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "loki.rules.kubernetes",
        arguments: r#"address = "$URL""#,
        path: "/loki/api/v1/rules",
        delays_millis: SYNC_DELAYS_MILLIS,
    },
    RetryingClient {
        component: "mimir.alerts.kubernetes",
        arguments: r#"address = "$URL"
            global_config = "{route: {receiver: a}, receivers: [{name: a}]}""#,
        path: "/api/v1/alerts",
        delays_millis: SYNC_DELAYS_MILLIS,
    },
];

/// Contains an acknowledgement ID for Splunk and an empty secret for Vault. The other clients only
/// need to reach their first failures.
const SUCCESS_BODY: &str = r#"{"ackId": 0, "data": {"data": {}}}"#;

const UNAVAILABLE: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "");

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

/// Starts a server that responds with `failure` to the first requests for `path`. Returns its URL and
/// the times of those requests. It then recovers, because a gateway cannot start without its secrets.
async fn start_recovering_server(
    path: &'static str,
    failure: (StatusCode, &'static str),
) -> (String, Arc<Mutex<Vec<Instant>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let attempts = Arc::new(Mutex::new(Vec::new()));

    let recorded = attempts.clone();
    let router = Router::new().fallback(move |uri: Uri, _body: Bytes| {
        let mut times = recorded.lock();
        let response = if uri.path() == path && times.len() < FAILURES {
            times.push(Instant::now());
            failure
        } else {
            (StatusCode::OK, SUCCESS_BODY)
        };
        std::future::ready(response)
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, attempts)
}

/// Returns a kubeconfig file for components that have no argument for the API server.
fn format_kubeconfig(api_server: &MockApiServer) -> String {
    let address = api_server.address;
    format!(
        r#"current-context: test
contexts: [{{name: test, context: {{cluster: test, user: test}}}}]
clusters: [{{name: test, cluster: {{server: "http://{address}"}}}}]
users: [{{name: test, user: {{}}}}]
"#
    )
}

/// Waits for a retry after each of `delays_millis`, and checks that no retry was early. Returns the
/// measured delays.
async fn check_delays(
    component: &str,
    attempts: &Mutex<Vec<Instant>>,
    delays_millis: &[u64],
) -> Vec<Duration> {
    let has_retried = wait_until(async || attempts.lock().len() > delays_millis.len()).await;
    let delays: Vec<_> = attempts
        .lock()
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .collect();
    assert!(has_retried, "{component}: {delays:?}");

    // A busy host can lengthen a delay, but cannot shorten it.
    for (delay, millis) in delays.iter().zip(delays_millis) {
        let shortest = Duration::from_millis(*millis).mul_f64(1.0 - JITTER_MAX);
        assert!(*delay >= shortest, "{component}: {delays:?}");
    }
    delays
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
        let delays = check_delays(component, &attempts, &DELAYS_MILLIS).await;

        // With any default maximum, each of these delays would exceed three seconds.
        let is_capped = delays[5..].iter().any(|delay| delay.as_secs() < 3);
        assert!(is_capped, "{component}: {delays:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_clients_apply_their_backoff() {
    let otlp = free_address().to_string();
    let mut configuration = format!(
        r#"otelcol.receiver.otlp "test" {{
            http {{ endpoint = "{otlp}" }}
            output {{ logs = [otelcol.exporter.splunkhec.test.input] }}
        }}
        otelcol.exporter.debug "test" {{ }}
        "#
    );
    let mut servers = Vec::new();
    for client in CLIENTS {
        let (url, attempts) = start_recovering_server(client.path, UNAVAILABLE).await;
        let component = client.component;
        let arguments = client.arguments.replace("$URL", &url);
        configuration += &format!("{component} \"test\" {{\n{arguments}\n}}\n");
        servers.push((client, attempts));
    }

    let directory = tempfile::tempdir().unwrap();
    let api_server = MockApiServer::start().await;
    let kubeconfig = format_kubeconfig(&api_server);
    std::fs::write(directory.path().join("kubeconfig"), kubeconfig).unwrap();
    let flags = ["--stability.level=experimental"];
    let _gateway = Gateway::start(directory.path(), &configuration, &flags)
        .await
        .unwrap();

    // The Splunk exporter polls for acknowledgements only after a write.
    let headers = [("content-type", "application/json")];
    let response = http_request(&otlp, Method::POST, "/v1/logs", &headers, LOGS).await;
    assert!(matches!(response, Ok((200, _))), "{response:?}");

    for (client, attempts) in servers {
        check_delays(client.component, &attempts, &client.delays_millis).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ec2_metadata_client_applies_its_backoff() {
    let path = "/latest/meta-data/instance-id";
    let (url, attempts) = start_recovering_server(path, UNAVAILABLE).await;
    let configuration = r#"otelcol.processor.resourcedetection "test" {
            detectors = ["ec2"]
            ec2 { max_attempts = 4 }
            timeout = "2m"
            output { }
        }"#;

    let directory = tempfile::tempdir().unwrap();
    let environment = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", url.as_str())];
    let _gateway = Gateway::start_in(directory.path(), configuration, &[], &environment)
        .await
        .unwrap();

    check_delays("ec2 detector", &attempts, &[100, 200, 400]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_without_a_started_container_is_polled_with_backoff() {
    let pending_pod = r#"{"metadata": {"name": "web", "namespace": "shop", "uid": "a"}}"#;
    let component = "loki.source.kubernetes";
    let client = CLIENTS.iter().find(|client| client.component == component);
    let client = client.unwrap();
    let (url, attempts) = start_recovering_server(client.path, (StatusCode::OK, pending_pod)).await;
    let arguments = client.arguments.replace("$URL", &url);
    let configuration = format!("{component} \"test\" {{\n{arguments}\n}}\n");

    let directory = tempfile::tempdir().unwrap();
    let _gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    check_delays(component, &attempts, &[1000, 2000, 4000]).await;
}
