//! Logs follow the decisions of a tail sampler through reloads, a crash and a decommission.

use std::{net::SocketAddr, sync::Arc};

use axum::{Router, body::Bytes, extract, routing::post};
use http::Method;
use loadtest::ports;
use parking_lot::Mutex;
use protos::otlp::{
    ExportLogsServiceRequest, Message,
    common::v1::{AnyValue, any_value},
};
use serde_json::{Value, json};
use test_support::{Gateway, TIMEOUT, free_address, http_request, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, command, until_active};

const FLAGS: &[&str] = &["--stability.level=public-preview"];

/// Values of `decision_wait`. Traces are decided soon after their root span with either.
const HOLD: &str = "1h";
const RELEASE: &str = "1ms";

const TO_ARCHIVE: &str = "other_logs_to = [otelcol.processor.attributes.other.input]";

const SAMPLER_LOGS: &str = "component=\"otelcol.processor.tail_sampling.apps\",signal=\"logs\"";
const DECIDED: &str = "otelcol_processor_tail_sampling_global_count_traces_sampled_total";

/// Records each line as `PATH BODY CARD`.
struct LogBackend {
    address: SocketAddr,
    lines: Arc<Mutex<Vec<String>>>,
}

impl LogBackend {
    async fn start() -> Self {
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let stored = lines.clone();
        let receive = move |extract::Path(path): extract::Path<String>, body: Bytes| async move {
            let request = ExportLogsServiceRequest::decode(body).unwrap();
            let resources = request.resource_logs.into_iter();
            let scopes = resources.flat_map(|resource| resource.scope_logs);
            for record in scopes.flat_map(|scope| scope.log_records) {
                let (body, card) = (text(&record.body), text(&record.attributes[0].value));
                stored.lock().push(format!("{path} {body} {card}"));
            }
        };
        let router = Router::new().route("/{path}/v1/logs", post(receive));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { address, lines }
    }

    /// Waits for this many lines, and returns them sorted.
    async fn lines(&self, count: usize) -> Vec<String> {
        until("the lines arrive", async || {
            self.lines.lock().len() >= count
        })
        .await;
        let mut lines = self.lines.lock().clone();
        lines.sort();
        lines
    }

    /// Both outputs of the sampler set the attribute `card` to `mask`.
    fn configuration(&self, wait: &str, other_logs_to: &str, mask: &str) -> String {
        let backend = self.address;
        let output = |label: &str| {
            format!(
                r#"otelcol.processor.attributes "{label}" {{
                    action {{
                        key    = "card"
                        action = "update"
                        value  = "{mask}"
                    }}
                    output {{ logs = [otelcol.exporter.otlphttp.{label}.input] }}
                }}
                otelcol.exporter.otlphttp "{label}" {{
                    client {{
                        endpoint    = "http://{backend}/{label}"
                        compression = "none"
                    }}
                }}"#
            )
        };
        let (sampled, other) = (output("sampled"), output("other"));
        format!(
            r#"tenancy {{ }}
            otelcol.receiver.otlp "in" {{
                http {{ endpoint = sys.env("RECEIVER") }}
                clustering {{ enabled = false }}
                output {{
                    logs   = [otelcol.processor.tail_sampling.apps.input]
                    traces = [otelcol.processor.tail_sampling.apps.input]
                }}
            }}
            otelcol.processor.tail_sampling "apps" {{
                decision_wait                     = "{wait}"
                decision_wait_after_root_received = "1ms"
                decision_cache                    = {{sampled_cache_size = 1}}
                {other_logs_to}
                policy {{
                    name = "errors"
                    type = "status_code"
                    status_code {{ status_codes = ["ERROR"] }}
                }}
                output {{
                    logs   = [otelcol.processor.attributes.sampled.input]
                    traces = [otelcol.exporter.debug.traces.input]
                }}
            }}
            otelcol.exporter.debug "traces" {{ }}
            {sampled}
            {other}
            "#
        )
    }
}

fn text(value: &Option<AnyValue>) -> &str {
    match value.as_ref().and_then(|value| value.value.as_ref()) {
        Some(any_value::Value::StringValue(text)) => text,
        other => panic!("{other:?}"),
    }
}

fn trace_id(trace: u32) -> String {
    format!("{trace:032x}")
}

async fn send(receiver: SocketAddr, tenant: &str, path: &str, body: Value) {
    let headers = [
        ("content-type", "application/json"),
        ("x-scope-orgid", tenant),
    ];
    let receiver = receiver.to_string();
    let response = http_request(&receiver, Method::POST, path, &headers, body.to_string());
    let (status, text) = response.await.unwrap();
    assert_eq!(status, 200, "{text}");
}

/// Sends the root span of each trace. Those for which `fails` holds are sampled.
async fn send_spans(receiver: SocketAddr, tenant: &str, traces: &[u32], fails: fn(u32) -> bool) {
    let span = |trace: &u32| {
        let status = json!({ "code": if fails(*trace) { 2 } else { 1 } });
        json!({ "traceId": trace_id(*trace), "spanId": "0b".repeat(8), "status": status })
    };
    let spans: Vec<Value> = traces.iter().map(span).collect();
    let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] });
    send(receiver, tenant, "/v1/traces", body).await;
}

/// Sends a line `TENANT-TRACE` for each trace.
async fn send_logs(receiver: SocketAddr, tenant: &str, traces: &[u32]) {
    let record = |trace: &u32| {
        json!({
            "traceId": trace_id(*trace),
            "body": { "stringValue": format!("{tenant}-{trace}") },
            "attributes": [{ "key": "card", "value": { "stringValue": "4111" } }],
        })
    };
    let records: Vec<Value> = traces.iter().map(record).collect();
    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] });
    send(receiver, tenant, "/v1/logs", body).await;
}

async fn reload(admin: &str) {
    let response = http_request(admin, Method::POST, "/-/reload", &[], "");
    let (status, text) = response.await.unwrap();
    assert_eq!(status, 200, "{text}");
}

fn is_odd(trace: u32) -> bool {
    trace % 2 == 1
}

async fn start_gateway(directory: &tempfile::TempDir, text: &str, receiver: SocketAddr) -> Gateway {
    let receiver = receiver.to_string();
    let environment = [("RECEIVER", &*receiver)];
    let gateway = Gateway::start_in(directory.path(), text, FLAGS, &environment);
    gateway.await.unwrap()
}

#[tokio::test]
async fn waiting_logs_keep_their_masking_and_outputs_through_reloads_and_a_crash() {
    let backend = LogBackend::start().await;
    let (directory, receiver) = (tempfile::tempdir().unwrap(), free_address());
    let first = backend.configuration(HOLD, TO_ARCHIVE, "first");
    let gateway = start_gateway(&directory, &first, receiver).await;
    send_spans(receiver, "a", &[1, 2, 3, 4, 5, 6], is_odd).await;
    send_logs(receiver, "a", &[1, 2]).await;
    let search = format!("/missing?q={}", trace_id(1));
    let waiting = gateway.until(&search, "has 1 log record waiting");
    waiting.await.unwrap();

    let file = directory.path().join("config.alloy");
    for (other_logs_to, mask, traces) in [
        (TO_ARCHIVE, "second", [3, 4]),
        ("other_logs_to = []", "third", [5, 6]),
    ] {
        std::fs::write(&file, backend.configuration(HOLD, other_logs_to, mask)).unwrap();
        reload(&gateway.admin).await;
        send_logs(receiver, "a", &traces).await;
    }
    gateway.kill().await.unwrap();

    let without_argument = backend.configuration(RELEASE, "", "fourth");
    let gateway = start_gateway(&directory, &without_argument, receiver).await;
    let expected = [
        "other a-2 first",
        "other a-4 second",
        "sampled a-1 first",
        "sampled a-3 second",
        "sampled a-5 third",
    ];
    assert_eq!(backend.lines(5).await, expected);

    let dropped = "tenant=\"a\",outcome=\"dropped\",reason=\"not_sampled\"} 1";
    let row = format!("{SAMPLER_LOGS},{dropped}");
    gateway.until("/metrics", &row).await.unwrap();
    for (trace, finding) in [
        (1, "sent 1 log record to output.logs"),
        (
            2,
            "sent 1 log record to other_logs_to, because the trace was not",
        ),
        (6, "dropped 1 log record"),
    ] {
        let search = format!("/missing?q={}", trace_id(trace));
        gateway.until(&search, finding).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn decommission_hands_off_the_logs_and_sampled_ids_of_each_tenant() {
    let backend = LogBackend::start().await;
    let cluster = TestCluster::new(3, &backend.configuration(HOLD, TO_ARCHIVE, "masked"));
    let receivers = ports::free(3).unwrap();
    let mut nodes = Vec::new();
    for (index, receiver) in receivers.iter().enumerate() {
        let environment = vec![("RECEIVER".to_owned(), receiver.to_string().into())];
        nodes.push(cluster.launch_with(index, &format!("node-{index}"), FLAGS, environment));
    }
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;

    let traces = Vec::from_iter(1..=60);
    send_spans(receivers[0], "a", &traces, is_odd).await;
    send_spans(receivers[1], "b", &traces, |trace| !is_odd(trace)).await;
    until("all traces are decided", async || {
        let mut decided = 0.0;
        for node in &nodes {
            decided += node.metric(DECIDED).await;
        }
        decided >= 120.0
    })
    .await;
    for tenant in ["a", "b"] {
        send_logs(receivers[2], tenant, &traces).await;
    }

    let decommission = command(&nodes[2], &["cluster", "decommission"]);
    decommission.await.unwrap();
    nodes[2].process.terminate(TIMEOUT).await.unwrap();
    cluster.set_configuration(&backend.configuration(RELEASE, TO_ARCHIVE, "changed"));
    for node in &nodes[..2] {
        reload(&node.admin.to_string()).await;
    }

    let mut expected = Vec::new();
    for trace in traces {
        let (sampled, other) = if is_odd(trace) {
            ("a", "b")
        } else {
            ("b", "a")
        };
        expected.push(format!("sampled {sampled}-{trace} masked"));
        expected.push(format!("other {other}-{trace} masked"));
    }
    expected.sort();
    assert_eq!(backend.lines(120).await, expected);
}

#[tokio::test]
async fn cluster_refuses_logs_in_a_sampler_without_clustering() {
    let backend = LogBackend {
        address: free_address(),
        lines: Arc::default(),
    };
    let arguments = format!("{TO_ARCHIVE}\nclustering {{ enabled = false }}");
    let cluster = TestCluster::new(1, &backend.configuration(HOLD, &arguments, "masked"));
    let environment = vec![("RECEIVER".to_owned(), free_address().to_string().into())];
    let node = cluster.launch_with(0, "node-0", FLAGS, environment);
    until("the load fails", async || {
        node.output().contains("other_logs_to needs clustering")
    })
    .await;
}
