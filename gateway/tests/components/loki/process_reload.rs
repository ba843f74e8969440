//! Lines that are in the queue of a `loki.process` during a reload or a restart.

use std::fs;

use http::Method;
use test_support::{Gateway, free_port, http_request, loki::Loki, wait_until};

const JOIN: &str = r#"stage.multiline {
    firstline = "^START"
    max_wait_time = "1h"
}"#;

const MASK: &str = r#"stage.replace {
    expression = "(secret)"
    replace = "***"
}"#;

/// After one batch, it keeps all later lines in the queue.
const STALL: &str = "stage.limit {
    rate = 0.0001
    burst = 1
}";

fn process(label: &str, stages: &[&str], output: &str) -> String {
    let stages = stages.join("\n");
    format!("loki.process {label:?} {{\n{stages}\nforward_to = [{output}.receiver]\n}}\n")
}

/// The component `loki.process.first`, which forwards to `loki.write.out`.
fn first(stages: &[&str]) -> String {
    process("first", stages, "loki.write.out")
}

fn version_label(version: &str) -> String {
    format!("stage.static_labels {{ values = {{ version = {version:?} }} }}")
}

/// Pushed lines go to `loki.process.first`. The label of each `loki.write` is its tenant.
struct PushPipeline {
    directory: tempfile::TempDir,
    loki: Loki,
    gateway: Gateway,
    source: String,
    api: String,
    write: String,
}

impl PushPipeline {
    async fn start(processors: &str) -> Self {
        Self::start_with_queue(processors, "").await
    }

    async fn start_with_queue(processors: &str, queue: &str) -> Self {
        let (loki, address) = Loki::start().await;
        let port = free_port();
        let source = format!(
            r#"loki.source.api "in" {{
                http {{
                    listen_address = "127.0.0.1"
                    listen_port = {port}
                }}
                forward_to = [loki.process.first.receiver]
            }}"#
        );
        let write = format!(
            r#"loki.write "out" {{
                endpoint {{
                    url = "http://{address}/loki/api/v1/push"
                    tenant_id = "out"
                    batch_wait = "20ms"
                    min_backoff_period = "50ms"
                    max_backoff_period = "100ms"
                    {queue}
                }}
            }}"#
        );
        let directory = tempfile::tempdir().unwrap();
        let config = format!("{source}\n{processors}\n{write}");
        let gateway = Gateway::start(directory.path(), &config, &[]).await;
        Self {
            directory,
            loki,
            gateway: gateway.unwrap(),
            source,
            api: format!("127.0.0.1:{port}"),
            write,
        }
    }

    async fn reload(&self, processors: &str) {
        let config = format!("{}\n{processors}\n{}", self.source, self.write);
        fs::write(self.directory.path().join("config.alloy"), config).unwrap();
        let response = http_request(&self.gateway.admin, Method::POST, "/-/reload", &[], "");
        let (status, text) = response.await.unwrap();
        assert_eq!(status, 200, "{text}");
    }

    /// Kills the gateway, and starts it with other processors.
    async fn restart(mut self, processors: &str) -> Self {
        self.gateway.kill().await.unwrap();
        let config = format!("{}\n{processors}\n{}", self.source, self.write);
        let restarted = Gateway::start(self.directory.path(), &config, &[]).await;
        self.gateway = restarted.unwrap();
        self
    }

    /// Replaces `loki.write.out` by `loki.write.other`.
    async fn reload_with_other_output(&mut self, stages: &[&str]) {
        self.write = self.write.replace("\"out\"", "\"other\"");
        let processors = process("first", stages, "loki.write.other");
        self.reload(&processors).await;
    }

    async fn push(&self, app: &str, lines: &[&str]) {
        let values: Vec<_> = lines.iter().map(|line| ["1", line]).collect();
        let stream = serde_json::json!({ "stream": { "app": app }, "values": values });
        let body = serde_json::json!({ "streams": [stream] }).to_string();
        let json = [("content-type", "application/json")];
        let response = http_request(&self.api, Method::POST, "/loki/api/v1/push", &json, body);
        assert_eq!(response.await.unwrap().0, 204);
    }

    /// Each line as `tenant labels line`, in the order of arrival within a stream.
    fn received(loki: &Loki) -> Vec<String> {
        let mut lines = Vec::new();
        for (tenant, labels) in loki.names() {
            let stream = loki.stream(&tenant, &labels).into_iter();
            lines.extend(stream.map(|(_, line, _)| format!("{tenant} {labels} {line}")));
        }
        lines
    }

    /// Shuts down, which flushes the open records, and returns all lines.
    async fn finish(self) -> Vec<String> {
        self.gateway.end().await.unwrap();
        Self::received(&self.loki)
    }
}

#[tokio::test]
async fn backlog_finishes_through_the_old_stages() {
    let slow = "stage.limit {\nrate = 1\nburst = 1\n}";
    let tenant = r#"stage.static_labels { values = { team = "pay" } }"#;
    let pipeline = PushPipeline::start(&first(&[JOIN, slow, MASK, tenant])).await;
    for _ in 0..2 {
        pipeline.push("old", &["START secret"; 3]).await;
    }
    pipeline.reload(&first(&[JOIN])).await;
    pipeline.push("new", &["START secret"]).await;
    pipeline.loki.until_lines(5).await;

    let mut expected = vec![r#"out {app="new"} START secret"#];
    expected.extend([r#"out {app="old", team="pay"} START ***"#; 6]);
    assert_eq!(pipeline.finish().await, expected);
}

#[tokio::test]
async fn reload_does_not_wait_for_queued_lines() {
    let pipeline = PushPipeline::start(&first(&[JOIN, STALL, MASK])).await;
    pipeline.push("a", &["START one", "START secret"]).await;
    pipeline.loki.until_lines(1).await;
    pipeline.push("a", &["START secret"; 2]).await;

    pipeline.reload(&first(&[JOIN])).await;
    pipeline.reload(&first(&[])).await;
    let received = PushPipeline::received(&pipeline.loki);
    assert_eq!(received, [r#"out {app="a"} START one"#]);
    pipeline.gateway.kill().await.unwrap();
}

#[tokio::test]
async fn record_spans_reloads_that_change_its_labels() {
    let version = |name| first(&[&version_label(name), JOIN]);
    let pipeline = PushPipeline::start(&version("1")).await;
    pipeline.push("a", &["START one", " a"]).await;
    pipeline.reload(&version("2")).await;
    pipeline.push("a", &[" b"]).await;
    pipeline.reload(&version("3")).await;
    pipeline.push("a", &[" c", "START two", " d"]).await;
    pipeline.push("a", &[" e"]).await;

    let expected = [
        "out {app=\"a\", version=\"1\"} START one\n a\n b\n c",
        "out {app=\"a\", version=\"3\"} START two\n d\n e",
    ];
    assert_eq!(pipeline.finish().await, expected);
}

#[tokio::test]
async fn record_is_completed_after_its_stage_is_removed() {
    let pipeline = PushPipeline::start(&first(&[JOIN, MASK])).await;
    pipeline.push("a", &["START secret"]).await;
    pipeline.reload(&first(&[])).await;
    let lines = [" a secret", "START next", " b secret"];
    pipeline.push("a", &lines).await;

    let expected = [
        "out {app=\"a\"} START ***\n a ***",
        "out {app=\"a\"} START next",
        "out {app=\"a\"}  b secret",
    ];
    assert_eq!(pipeline.finish().await, expected);
}

#[tokio::test]
async fn partial_container_lines_span_a_reload() {
    let version = |name| first(&["stage.cri { }", JOIN, &version_label(name)]);
    let pipeline = PushPipeline::start(&version("1")).await;
    let push = async |app, lines: &[&str]| {
        let stamp = |line| format!("2026-01-07T10:00:00Z stdout {line}");
        let lines: Vec<String> = lines.iter().map(stamp).collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        pipeline.push(app, &lines).await;
    };
    push("a", &["F START one"]).await;
    pipeline.reload(&version("2")).await;
    push("a", &["P  a"]).await;
    push("a", &["F b", "P START", "F  two"]).await;

    let expected = [
        "out {app=\"a\", stream=\"stdout\", version=\"1\"} START one\n ab",
        "out {app=\"a\", stream=\"stdout\", version=\"2\"} START two",
    ];
    assert_eq!(pipeline.finish().await, expected);
}

#[tokio::test]
async fn queued_lines_pass_through_the_old_downstream_processors() {
    let relabel = |version: &str| {
        format!(
            r#"loki.relabel "second" {{
                rule {{
                    target_label = "version"
                    replacement = {version:?}
                }}
                forward_to = [loki.process.third.receiver]
            }}"#
        )
    };
    let chain = |version, stages: &[&str]| {
        let first = process("first", &[JOIN], "loki.relabel.second");
        let third = process("third", stages, "loki.write.out");
        format!("{first}{}\n{third}", relabel(version))
    };

    // With `JOIN`, the last processor has a queue of its own.
    let short_join = JOIN.replace("1h", "100ms");
    for stages in [&[MASK][..], &[&short_join, MASK]] {
        for changed in [chain("2", &[]), first(&[JOIN])] {
            let pipeline = PushPipeline::start(&chain("1", stages)).await;
            pipeline.push("a", &["START secret"]).await;
            pipeline.reload(&changed).await;
            pipeline.push("a", &[" a secret", "START next"]).await;
            pipeline.loki.until_lines(1).await;

            let lines = pipeline.finish().await;
            let masked = "out {app=\"a\", version=\"1\"} START ***\n a ***";
            let (old, new): (Vec<_>, Vec<_>) = lines.iter().partition(|line| *line == masked);
            assert_eq!((old.len(), new.len()), (1, 1), "{lines:?}");
            assert!(!new[0].contains("version=\"1\""), "{lines:?}");
        }
    }
}

#[tokio::test]
async fn removed_output_receives_the_lines_that_were_queued_for_it() {
    let mut pipeline = PushPipeline::start(&first(&[JOIN])).await;
    pipeline.push("a", &["START one"]).await;
    pipeline.reload_with_other_output(&[JOIN]).await;
    pipeline.push("b", &["START two"]).await;

    let expected = [r#"other {app="b"} START two"#, r#"out {app="a"} START one"#];
    assert_eq!(pipeline.finish().await, expected);
}

#[tokio::test]
async fn full_removed_output_does_not_block_its_replacement() {
    let queue = "batch_size = \"100B\"\nqueue_config { capacity = \"100B\" }";
    let mut pipeline = PushPipeline::start_with_queue(&first(&[JOIN]), queue).await;
    pipeline.loki.lock().blocked_tenant = Some("out".to_owned());
    let line = format!("START {}", "x".repeat(90));
    for _ in 0..30 {
        pipeline.push("a", &[&line]).await;
    }

    pipeline.reload_with_other_output(&[JOIN]).await;
    pipeline.push("b", &["START one", "START two"]).await;
    pipeline.loki.until_lines(1).await;

    pipeline.loki.lock().blocked_tenant = None;
    let old_lines = || pipeline.loki.stream("out", r#"{app="a"}"#).len();
    assert!(wait_until(async || old_lines() == 29).await);
    assert_eq!(pipeline.finish().await.len(), 32);
}

#[tokio::test]
async fn lines_from_before_a_restart_keep_the_stages_of_the_first_configuration() {
    let stages = first(&[JOIN, MASK]);
    let pipeline = PushPipeline::start(&stages).await;
    pipeline.push("a", &["START secret"]).await;
    let pipeline = pipeline.restart(&stages).await;
    pipeline.push("b", &["START one", "START two"]).await;
    pipeline.loki.until_lines(1).await;
    pipeline.reload(&first(&[JOIN])).await;
    assert_eq!(pipeline.finish().await[0], r#"out {app="a"} START ***"#);
}

#[tokio::test]
async fn record_keeps_its_stages_across_a_restart_that_removes_them() {
    for stages in [&[JOIN][..], &[]] {
        let pipeline = PushPipeline::start(&first(&[JOIN, MASK])).await;
        pipeline.push("a", &["START secret"]).await;
        let pipeline = pipeline.restart(&first(stages)).await;
        pipeline.push("a", &[" a secret", "START secret"]).await;

        let expected = [
            "out {app=\"a\"} START ***\n a ***",
            "out {app=\"a\"} START secret",
        ];
        assert_eq!(pipeline.finish().await, expected);
    }
}

#[tokio::test]
async fn downstream_stages_are_rebuilt_after_a_restart() {
    let chain = |stages: &[&str]| {
        let second = process("second", stages, "loki.write.out");
        process("first", &[JOIN], "loki.process.second") + &second
    };
    let short_join = JOIN.replace("1h", "100ms");
    for (before, after) in [
        (chain(&[MASK]), first(&[JOIN])),
        (chain(&[&short_join, MASK]), chain(&[])),
    ] {
        let pipeline = PushPipeline::start(&before).await;
        pipeline.push("a", &["START secret"]).await;
        let pipeline = pipeline.restart(&after).await;
        pipeline.push("a", &[" a secret", "START next"]).await;
        pipeline.loki.until_lines(1).await;

        let expected = [
            "out {app=\"a\"} START ***\n a ***",
            "out {app=\"a\"} START next",
        ];
        assert_eq!(pipeline.finish().await, expected);
    }
}

#[tokio::test]
async fn queued_lines_keep_the_values_that_their_stages_referenced() {
    for (component, content) in [
        (
            r#"local.file "data" {
                filename = PATH
                detector = "poll"
                poll_frequency = "50ms"
            }"#,
            "encoding.from_json(local.file.data.content)[0][\"labels\"]",
        ),
        (
            r#"discovery.file "data" {
                files = [PATH]
                refresh_interval = "50ms"
            }"#,
            "array.concat(discovery.file.data.targets, [{version = \"0\"}])[0]",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data.json");
        let set_version = |version: &str| {
            let groups = serde_json::json!([{"targets": ["a"], "labels": {"version": version}}]);
            fs::write(directory.path().join("new"), groups.to_string()).unwrap();
            fs::rename(directory.path().join("new"), &path).unwrap();
        };
        set_version("1");
        let component = component.replace("PATH", &format!("{path:?}"));
        let label =
            format!("stage.static_labels {{ values = {{version = {content}[\"version\"]}} }}");
        let pipeline =
            PushPipeline::start(&format!("{component}\n{}", first(&[JOIN, &label]))).await;
        let is_in_effect = async |version: &str| {
            pipeline.push("probe", &["no record"]).await;
            let probe = format!("out {{app=\"probe\", version={version:?}}} no record");
            PushPipeline::received(&pipeline.loki).contains(&probe)
        };

        assert!(wait_until(async || is_in_effect("1").await).await);
        pipeline.push("a", &["START one"]).await;
        set_version("2");
        assert!(wait_until(async || is_in_effect("2").await).await);
        pipeline.push("a", &[" a", "START two"]).await;

        let expected = [
            "out {app=\"a\", version=\"1\"} START one\n a",
            "out {app=\"a\", version=\"2\"} START two",
        ];
        assert_eq!(pipeline.finish().await[..2], expected);
    }
}
