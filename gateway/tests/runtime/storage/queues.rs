//! Fair shares, shutdown and the queue commands, tested on the binary with default settings.

use std::{net::SocketAddr, path::Path};

use http::Method;
use loadtest::{
    CheckLevel,
    backend::{BackendOptions, MockBackend},
    client::OtlpProtocol,
    ports,
};
use serde_json::{Value, json};
use test_support::{capture, corten};

const DOWN: &str = "otelcol.exporter.otlphttp.down";
const UP: &str = "otelcol.exporter.otlphttp.up";

/// A gateway that sends logs to a destination that is down, and traces to one that is up.
struct QueueFixture {
    gateway: test_support::Gateway,
    receiver: String,
    backend: MockBackend,
}

impl QueueFixture {
    /// `traces_to` is the input that receives traces, and `more` holds further components.
    async fn start(directory: &Path, traces_to: &str, more: &str, flags: &[&str]) -> Self {
        let [receiver, down, up]: [SocketAddr; 3] = ports::free(3).unwrap().try_into().unwrap();
        let backend = MockBackend::start(BackendOptions {
            protocol: OtlpProtocol::Http,
            address: up,
            check: CheckLevel::Skim,
            destination: None,
        });
        let backend = backend.await.unwrap();

        let configuration = format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{
                    endpoint         = "{receiver}"
                    include_metadata = true
                }}
                output {{
                    logs   = [{DOWN}.input]
                    traces = [{traces_to}.input]
                }}
            }}
            otelcol.exporter.otlphttp "down" {{
                client {{ endpoint = "http://{down}" }}
            }}
            otelcol.exporter.otlphttp "up" {{
                client {{ endpoint = "http://{up}" }}
            }}
            {more}"#
        );

        let gateway = test_support::Gateway::start(directory, &configuration, flags)
            .await
            .unwrap();
        let receiver = receiver.to_string();
        Self {
            gateway,
            receiver,
            backend,
        }
    }

    async fn post(&self, path: &str, tenant: &str, body: Value) -> u16 {
        let headers = [
            ("content-type", "application/json"),
            ("x-scope-orgid", tenant),
        ];
        let response = test_support::http_request(
            &self.receiver,
            Method::POST,
            path,
            &headers,
            body.to_string(),
        );
        response.await.unwrap().0
    }

    async fn send_log(&self, tenant: &str, line: &str) -> u16 {
        let record = json!({ "body": { "stringValue": line } });
        let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
        self.post("/v1/logs", tenant, body).await
    }

    async fn send_span(&self) -> u16 {
        let span = json!({ "traceId": "0123456789abcdef".repeat(2), "spanId": "0123456789abcdef", "name": "work" });
        let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
        self.post("/v1/traces", "a", body).await
    }

    /// Runs `corten queue`, and returns whether it succeeded and its output.
    fn queue(&self, arguments: &[&str]) -> (bool, String) {
        let server = format!("--server={}", self.gateway.admin);
        let (status, text) = capture(corten().arg("queue").args(arguments).arg(server));
        (status.success(), text)
    }

    /// The items queued for a tenant at the destination that is down.
    fn pending(&self, tenant: &str) -> u64 {
        let (_, text) = self.queue(&["list", DOWN, "--json", &format!("--tenant={tenant}")]);
        let list: Value = serde_json::from_str(&text).unwrap();
        list["queues"][0]["items"].as_u64().unwrap_or(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_causes_backpressure_only_for_its_tenant_and_destination() {
    let directory = tempfile::tempdir().unwrap();
    let rig = QueueFixture::start(directory.path(), UP, "", &["--storage.budget=1MiB"]).await;
    let line = test_support::incompressible_text(20_000);
    let mut accepted = 0;
    while rig.send_log("noisy", &line).await == 200 {
        accepted += 1;
        assert!(accepted < 60, "the budget was exceeded");
    }
    assert_eq!(rig.send_log("noisy", &line).await, 503);
    assert_eq!(
        (rig.send_log("quiet", "line").await, rig.send_span().await),
        (200, 200)
    );
    test_support::eventually(async || rig.backend.counts().items == 1).await;
    assert_eq!(rig.pending("noisy"), accepted);
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_commands_need_confirmation_and_affect_only_the_selection() {
    let directory = tempfile::tempdir().unwrap();
    let rig = QueueFixture::start(directory.path(), UP, "", &[]).await;
    for tenant in ["a", "a", "a", "b", "b", "c"] {
        assert_eq!(rig.send_log(tenant, "line").await, 200);
    }
    let (succeeded, text) = rig.queue(&["drop", DOWN, "--tenant=a"]);
    assert!(!succeeded && text.contains("would be deleted: 3"), "{text}");
    assert_eq!(rig.pending("a"), 3);
    let plan = format!("/queues/manage/drop?component={DOWN}&signal=logs&tenant=a&confirm=true");
    assert!(
        rig.gateway
            .get(&plan)
            .await
            .unwrap()
            .1
            .contains("permanently deletes")
    );

    for (arguments, expected) in [
        (&["skip", DOWN, "--tenant=a", "--yes"][..], [2, 2, 1]),
        (&["drop", DOWN, "--tenant=c", "--yes"], [2, 2, 0]),
        (&["retag", DOWN, "--tenant=b", "--to=a", "--yes"], [4, 0, 0]),
        (&["move", DOWN, "--to", UP, "--yes"], [0, 0, 0]),
    ] {
        let (succeeded, text) = rig.queue(arguments);
        assert!(succeeded, "{arguments:?}: {text}");
        assert_eq!(
            ["a", "b", "c"].map(|tenant| rig.pending(tenant)),
            expected,
            "{arguments:?}"
        );
    }
    test_support::eventually(async || rig.backend.counts().items == 4).await;
    let (_, metrics) = rig.gateway.get("/metrics").await.unwrap();
    for row in [
        r#"tenant="a",outcome="dropped",reason="skipped"} 1"#,
        r#"tenant="c",outcome="dropped",reason="discarded"} 1"#,
        r#"tenant="a",outcome="dropped",reason="moved"} 4"#,
    ] {
        assert!(metrics.contains(row), "{row} is missing in:\n{metrics}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn move_to_an_unknown_or_incompatible_destination_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let loki = r#"loki.write "l" { endpoint { url = "http://127.0.0.1:1/push" } }"#;
    let rig = QueueFixture::start(directory.path(), UP, loki, &[]).await;
    assert_eq!(rig.send_log("a", "line").await, 200);
    for (target, error) in [
        (
            "otelcol.exporter.otlphttp.typo",
            "is not a running destination",
        ),
        ("loki.write.l", "different protocols"),
        (DOWN, "the same queue"),
    ] {
        let (succeeded, text) = rig.queue(&["move", DOWN, "--to", target, "--yes"]);
        assert!(!succeeded && text.contains(error), "{target}: {text}");
    }
    assert_eq!(rig.pending("a"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_flushes_stateful_processors_and_reports_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let slow = format!(
        r#"otelcol.processor.tail_sampling "s" {{
            decision_wait = "1h"
            policy {{
                name = "all"
                type = "always_sample"
            }}
            output {{ traces = [otelcol.processor.batch.b.input] }}
        }}
        otelcol.processor.batch "b" {{
            timeout = "1h"
            output {{ traces = [{UP}.input] }}
        }}"#
    );
    let rig = QueueFixture::start(
        directory.path(),
        "otelcol.processor.tail_sampling.s",
        &slow,
        &[],
    )
    .await;
    assert_eq!(
        (rig.send_span().await, rig.send_log("a", "line").await),
        (200, 200)
    );
    rig.gateway.end().await.unwrap();

    assert_eq!(rig.backend.counts().items, 1);
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    let last = log.lines().last().unwrap();
    assert!(
        last.contains("remains in the WAL") && last.contains(&format!("{DOWN}: 1")),
        "{last}"
    );
}

#[tokio::test]
async fn tailing_files_without_a_budget_is_logged_once() {
    let loki = "loki.source.file \"a\" {\ntargets = []\nforward_to = []\n}\n";
    let filelog = "otelcol.receiver.filelog \"a\" {\ninclude = [\"missing.log\"]\noutput { }\n}\n";
    let both = format!("{loki}{filelog}");

    for (configuration, budget, warnings) in [
        (loki, None, 1),
        (filelog, None, 1),
        (&both, None, 1),
        (&both, Some("--storage.budget=1GiB"), 0),
        ("logging { }", None, 0),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut flags = vec!["--stability.level=experimental"];
        flags.extend(budget);
        let gateway = test_support::Gateway::start_in(directory.path(), configuration, &flags, &[])
            .await
            .unwrap();
        let count_warnings = || {
            let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
            log.matches("without --storage.budget").count()
        };

        test_support::eventually(async || count_warnings() >= warnings).await;
        gateway.end().await.unwrap();
        assert_eq!(count_warnings(), warnings, "{configuration}");
    }
}
