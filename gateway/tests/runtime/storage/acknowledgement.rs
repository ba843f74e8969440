//! Data is acknowledged only if a destination will store it or a rule drops it, and the tools report
//! what happened to it.

use std::{fs, net::SocketAddr};

use http::Method;
use loadtest::{
    CheckLevel,
    backend::{BackendOptions, MockBackend},
    client::OtlpProtocol,
};
use serde_json::{Value, json};
use test_support::{Gateway, eventually, free_address, http_request};

const DOWN: &str = "otelcol.exporter.otlphttp.down.input";
const UP: &str = "otelcol.exporter.otlphttp.up.input";
const SAMPLER: &str = "otelcol.processor.tail_sampling.all.input";
const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";

/// A gateway that receives traces, and has one backend that is up and one that is down.
struct TracePipeline {
    gateway: Gateway,
    receiver: SocketAddr,
    backend: MockBackend,
    directory: tempfile::TempDir,
}

/// The parts of the configuration that differ between tests.
#[derive(Default)]
struct PipelineOptions<'a> {
    outputs: &'a [&'a str],
    down_arguments: &'a str,
    up_arguments: &'a str,
    components: &'a str,
    flags: &'a [&'a str],
}

impl TracePipeline {
    async fn start(options: PipelineOptions<'_>) -> Self {
        let PipelineOptions {
            outputs,
            down_arguments,
            up_arguments,
            components,
            flags,
        } = options;
        let [receiver, down, up] = [(); 3].map(|()| free_address());
        let backend = MockBackend::start(BackendOptions {
            protocol: OtlpProtocol::Http,
            address: up,
            check: CheckLevel::Skim,
            destination: None,
        });
        let backend = backend.await.unwrap();

        let outputs = outputs.join(", ");
        let configuration = format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{ endpoint = "{receiver}" }}
                output {{ traces = [{outputs}] }}
            }}
            otelcol.exporter.otlphttp "down" {{
                client {{ endpoint = "http://{down}" }}
                {down_arguments}
            }}
            otelcol.exporter.otlphttp "up" {{
                client {{ endpoint = "http://{up}" }}
                {up_arguments}
            }}
            {components}"#
        );
        let directory = tempfile::tempdir().unwrap();
        let gateway = Gateway::start(directory.path(), &configuration, flags)
            .await
            .unwrap();
        Self {
            gateway,
            receiver,
            backend,
            directory,
        }
    }

    /// Sends two spans, of which the second is named `other`.
    async fn send_spans(&self, name: &str) -> u16 {
        let spans = [name, "other"]
            .map(|name| json!({ "traceId": TRACE_ID, "spanId": "0123456789abcdef", "name": name }));
        post(
            self.receiver,
            "/v1/traces",
            json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }),
        )
        .await
    }

    async fn status(&self) -> Value {
        serde_json::from_str(&self.gateway.get("/api/v0/status").await.unwrap().1).unwrap()
    }
}

async fn post(address: SocketAddr, path: &str, body: Value) -> u16 {
    let headers = [("content-type", "application/json")];
    http_request(
        &address.to_string(),
        Method::POST,
        path,
        &headers,
        body.to_string(),
    )
    .await
    .unwrap()
    .0
}

fn sampler() -> String {
    format!(
        r#"otelcol.processor.tail_sampling "all" {{
            decision_wait = "1h"
            policy {{
                name = "all"
                type = "always_sample"
            }}
            output {{ traces = [{UP}] }}
        }}"#
    )
}

fn move_queue(gateway: &Gateway, from: &str, to: &str) {
    let server = format!("--server={}", gateway.admin);
    let (status, output) = test_support::capture(
        test_support::corten().args(["queue", "move", from, "--to", to, "--yes", &server]),
    );
    assert!(status.success(), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queue_is_skipped_only_for_a_complete_copy_or_by_its_policy() {
    let components = sampler()
        + &format!(
            r#"
        otelcol.connector.servicegraph "graph" {{
            output {{ metrics = [{UP}] }}
        }}
        otelcol.connector.spanlogs "logs" {{
            spans = true
            output {{ logs = [{UP}] }}
        }}
        otelcol.processor.filter "some" {{
            traces {{ span = [`name == "other"`] }}
            output {{ traces = [{UP}] }}
        }}"#
        );
    for (policy, outputs, expected) in [
        ("refuse", &[DOWN, UP][..], 200),
        ("refuse", &[DOWN, SAMPLER], 503),
        (
            "refuse",
            &[DOWN, "otelcol.connector.servicegraph.graph.input"],
            503,
        ),
        (
            "refuse",
            &[DOWN, "otelcol.connector.spanlogs.logs.input"],
            503,
        ),
        (
            "refuse",
            &[DOWN, "otelcol.processor.filter.some.input"],
            503,
        ),
        ("block", &[DOWN, UP], 503),
        ("drop_newest", &[DOWN], 200),
    ] {
        let pipeline = TracePipeline::start(PipelineOptions {
            outputs,
            down_arguments: &format!("sending_queue {{\nqueue_size = 1\non_full = {policy:?}\n}}"),
            components: &components,
            ..PipelineOptions::default()
        })
        .await;
        assert_eq!(pipeline.send_spans("first").await, 200);
        assert_eq!(
            pipeline.send_spans("second").await,
            expected,
            "{policy} {outputs:?}"
        );

        let status = pipeline.status().await;
        let cause = match expected {
            200 => "otlphttp.down: dropped 2 items of traces (reason queue_full)",
            _ => "otlp.in: refused traces (reason queue_full)",
        };
        assert!(
            status["summary"].as_str().unwrap().contains(cause),
            "{status}"
        );
        assert_eq!(status["disk"]["lastsSeconds"], 0, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drop_newest_also_applies_when_the_share_of_the_wal_is_full() {
    let pipeline = TracePipeline::start(PipelineOptions {
        outputs: &[DOWN, UP],
        down_arguments: r#"sending_queue { on_full = "drop_newest" }"#,
        flags: &["--storage.budget=1MiB"],
        ..PipelineOptions::default()
    })
    .await;

    for requests in 1..=30 {
        assert_eq!(
            pipeline
                .send_spans(&test_support::incompressible_text(50_000))
                .await,
            200
        );
        eventually(async || pipeline.backend.counts().items == 2 * requests).await;
    }
    pipeline
        .gateway
        .until("/", "(reason log_full)")
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn push_that_reaches_no_destination_is_refused() {
    for (outputs, expected) in [
        ("", 503),
        ("loki.write.empty.receiver", 503),
        ("loki.write.empty.receiver, loki.echo.console.receiver", 204),
    ] {
        let address = free_address();
        let port = address.port();
        let configuration = format!(
            r#"loki.source.api "in" {{
                http {{
                    listen_address = "127.0.0.1"
                    listen_port    = {port}
                }}
                forward_to = [{outputs}]
            }}
            loki.write "empty" {{ }}
            loki.echo "console" {{ }}"#
        );
        let directory = tempfile::tempdir().unwrap();
        let _gateway = Gateway::start(directory.path(), &configuration, &[])
            .await
            .unwrap();

        let body = json!({ "streams": [{ "stream": { "job": "a" }, "values": [["1", "line"]] }] });
        assert_eq!(
            post(address, "/loki/api/v1/push", body).await,
            expected,
            "{outputs}"
        );

        let file = directory.path().join("config.alloy");
        let (_, report) = test_support::capture(test_support::corten().arg("validate").arg(file));
        assert_eq!(
            report.contains("has no output"),
            outputs.is_empty(),
            "{report}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_configuration_refuses_a_signal_without_an_endpoint() {
    let address = free_address();
    let configuration = include_str!("../../../../examples/default.alloy")
        .replace("0.0.0.0:4317", &free_address().to_string())
        .replace("0.0.0.0:4318", &address.to_string());
    let directory = tempfile::tempdir().unwrap();
    let _gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [{}] }] }] });
    assert_eq!(post(address, "/v1/logs", body).await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_sampler_flushes_into_its_output_at_shutdown() {
    for flags in [&[][..], &["--storage.drain-timeout=0s"]] {
        let pipeline = TracePipeline::start(PipelineOptions {
            outputs: &[SAMPLER],
            components: &sampler(),
            flags,
            ..PipelineOptions::default()
        })
        .await;
        assert_eq!(pipeline.send_spans("work").await, 200);

        let file = pipeline.directory.path().join("config.alloy");
        let configuration = fs::read_to_string(&file)
            .unwrap()
            .replace(&sampler(), "")
            .replace(SAMPLER, UP);
        fs::write(file, &configuration).unwrap();
        let reload = http_request(&pipeline.gateway.admin, Method::POST, "/-/reload", &[], "");
        assert_eq!(reload.await.unwrap().0, 200);
        pipeline.gateway.end().await.unwrap();

        let _restarted = Gateway::start(pipeline.directory.path(), &configuration, &[])
            .await
            .unwrap();
        eventually(async || pipeline.backend.counts().items >= 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_neither_drops_nor_waits_for_traces_that_are_not_sampled_yet() {
    let (all, errors) = (
        "\"always_sample\"",
        "\"status_code\"\nstatus_code { status_codes = [\"ERROR\"] }",
    );
    let pipeline = TracePipeline::start(PipelineOptions {
        outputs: &[SAMPLER],
        components: &sampler().replace(all, errors),
        flags: &["--storage.drain-timeout=1h"],
        ..PipelineOptions::default()
    })
    .await;
    assert_eq!(pipeline.send_spans("work").await, 200);
    pipeline.gateway.end().await.unwrap();
    assert_eq!(pipeline.backend.counts().items, 0);

    let file = pipeline.directory.path().join("config.alloy");
    let configuration = fs::read_to_string(file).unwrap().replace(errors, all);
    let restarted = Gateway::start(pipeline.directory.path(), &configuration, &[]).await;
    restarted.unwrap().end().await.unwrap();
    assert_eq!(pipeline.backend.counts().items, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_search_reports_the_outcome_at_each_destination() {
    let pipeline = TracePipeline::start(PipelineOptions {
        outputs: &[DOWN, UP],
        down_arguments: "retry_on_failure { enabled = false }",
        ..PipelineOptions::default()
    })
    .await;
    let search = format!("/missing?q={TRACE_ID}");
    pipeline.gateway.get(&search).await.unwrap();

    assert_eq!(pipeline.send_spans("work").await, 200);
    for outcome in [
        "otlphttp.down dropped 2 spans (reason retry_disabled)",
        "delivered 2 spans",
    ] {
        pipeline.gateway.until(&search, outcome).await.unwrap();
    }
    assert_eq!(
        pipeline.status().await["disk"]["limitedBy"],
        "the retry limit of otelcol.exporter.otlphttp.down"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_backlog_survives_a_small_queue_that_drops_its_oldest_data() {
    let pipeline = TracePipeline::start(PipelineOptions {
        outputs: &[DOWN],
        up_arguments: "sending_queue {\nqueue_size = 4\non_full = \"drop_oldest\"\n}",
        ..PipelineOptions::default()
    })
    .await;
    // More than two steps of a move.
    for _ in 0..24 {
        assert_eq!(
            pipeline
                .send_spans(&test_support::incompressible_text(500_000))
                .await,
            200
        );
    }

    move_queue(
        &pipeline.gateway,
        "otelcol.exporter.otlphttp.down",
        "otelcol.exporter.otlphttp.up",
    );
    eventually(async || pipeline.backend.counts().items == 48).await;
    let status = pipeline.status().await;
    assert!(
        !status["summary"].as_str().unwrap().contains("dropped"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_samples_pass_the_relabeling_rules_of_their_target() {
    let [receiver, down, up] = [(); 3].map(|()| free_address());
    let listener = tokio::net::TcpListener::bind(up).await.unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(async || ())).into_future());

    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{ metrics = [otelcol.exporter.prometheus.convert.input] }}
        }}
        otelcol.exporter.prometheus "convert" {{
            forward_to = [prometheus.remote_write.source.receiver]
        }}
        prometheus.remote_write "source" {{
            endpoint {{ url = "http://{down}/source" }}
        }}
        prometheus.remote_write "target" {{
            endpoint {{
                url = "http://{up}/"
                write_relabel_config {{
                    source_labels = ["__name__"]
                    regex         = "revenue"
                    action        = "drop"
                }}
            }}
        }}"#
    );
    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    let metric = json!({ "name": "revenue", "gauge": { "dataPoints": [{ "asInt": "1", "timeUnixNano": "1700000000000000000" }] } });
    let body = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] });
    assert_eq!(post(receiver, "/v1/metrics", body).await, 200);

    move_queue(
        &gateway,
        "prometheus.remote_write.source",
        "prometheus.remote_write.target",
    );
    gateway
        .until("/metrics", r#"reason="write_relabel"} 1"#)
        .await
        .unwrap();
}
