//! Queued data passes through the processors that it was accepted for.

use std::{fs, path::Path, sync::Arc};

use axum::{Router, body::Bytes, extract, routing::post};
use corten::graph::DataRole;
use http::Method;
use parking_lot::Mutex;
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    common::v1::{AnyValue, KeyValue, any_value::Value},
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use test_support::{Gateway, capture, corten, free_address, http_request, loki::Loki, until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const CARD: &str = "4111111111111111";
const HMAC_KEY: &str = "0123456789abcdef-literal-hmac-key";

/// Values of `decision_wait`. A sampler's own arguments are always the current ones.
const HOLD: &str = "1h";
const RELEASE: &str = "100ms";

const FIRST: &str = "otelcol.processor.tail_sampling.first.input";
const SECOND: &str = "otelcol.processor.tail_sampling.second.input";
const MASK: &str = "otelcol.processor.attributes.mask.input";
const OUT: &str = "otelcol.exporter.otlphttp.out.input";

const FLAGS: &[&str] = &["--stability.level=experimental"];

fn sampler(label: &str, wait: &str, to: &str) -> String {
    format!(
        r#"otelcol.processor.tail_sampling "{label}" {{
            decision_wait = "{wait}"
            policy {{
                name = "all"
                type = "always_sample"
            }}
            output {{ traces = [{to}] }}
        }}
        "#
    )
}

/// Sets the attribute `card` to the value of an expression.
fn mask_with(value: &str, to: &str) -> String {
    format!(
        r#"otelcol.processor.attributes "mask" {{
            action {{
                key = "card"
                action = "update"
                value = {value}
            }}
            output {{ traces = [{to}] }}
        }}
        "#
    )
}

fn mask(to: &str) -> String {
    mask_with(r#""masked""#, to)
}

/// Spans wait in the first sampler, with the masking after it.
fn masked_after_sampler() -> String {
    sampler("first", HOLD, MASK) + &mask(OUT)
}

fn hmac_redaction(blocked: &str) -> String {
    format!(
        r#"otelcol.processor.redaction "hash" {{
            allow_all_keys = true
            blocked_values = [{blocked}]
            hash_function = "hmac-sha256"
            hmac_key = "{HMAC_KEY}" // {HMAC_KEY}
            output {{ traces = [{OUT}] }}
        }}
        "#
    )
}

/// A request with a span of the one trace that all tests use.
fn span_request(name: &str) -> Vec<u8> {
    let value = Some(Value::StringValue(CARD.to_owned()));
    let span = Span {
        trace_id: vec![1; 16],
        span_id: rand::random::<u64>().to_be_bytes().to_vec(),
        name: name.to_owned(),
        attributes: vec![KeyValue {
            key: "card".to_owned(),
            value: Some(AnyValue { value }),
            ..KeyValue::default()
        }],
        ..Span::default()
    };
    let scope_spans = vec![ScopeSpans {
        spans: vec![span],
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

/// Counts the occurrences of a text in the files of a directory.
fn count_on_disk(directory: &Path, text: &str) -> usize {
    let count = |path: &Path| {
        if path.is_dir() {
            return count_on_disk(path, text);
        }
        String::from_utf8_lossy(&fs::read(path).unwrap())
            .matches(text)
            .count()
    };
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| count(&entry.unwrap().path())).sum()
}

/// A receiver, and a backend that records each span as `PATH NAME CARD`.
struct TracePipeline {
    directory: tempfile::TempDir,
    receiver: String,
    backend: String,
    arrived: Arc<Mutex<Vec<String>>>,
    gateway: Option<Gateway>,
}

impl TracePipeline {
    async fn new() -> Self {
        let arrived = Arc::<Mutex<Vec<String>>>::default();
        let spans = arrived.clone();
        let receive = move |extract::Path(path): extract::Path<String>, body: Bytes| async move {
            let resources = ExportTraceServiceRequest::decode(body)
                .unwrap()
                .resource_spans;
            let scopes = resources.into_iter().flat_map(|it| it.scope_spans);
            for span in scopes.flat_map(|scope| scope.spans) {
                let card = span.attributes.iter().find(|it| it.key == "card").unwrap();
                let Some(Value::StringValue(card)) = &card.value.as_ref().unwrap().value else {
                    panic!("{card:?}");
                };
                spans.lock().push(format!("{path} {} {card}", span.name));
            }
        };
        let router = Router::new().route("/{path}/v1/traces", post(receive));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self {
            directory: tempfile::tempdir().unwrap(),
            receiver: free_address().to_string(),
            backend,
            arrived,
            gateway: None,
        }
    }

    /// Starts a gateway, and sends the span `old`.
    async fn with_queued_span(blocks: &str) -> Self {
        let mut pipeline = Self::new().await;
        pipeline.restart(blocks).await;
        pipeline.send("old").await;
        pipeline
    }

    fn exporter(&self, label: &str, path: &str) -> String {
        format!(
            r#"otelcol.exporter.otlphttp "{label}" {{
                client {{
                    endpoint = "http://{}/{path}"
                    compression = "none"
                }}
            }}
            "#,
            self.backend
        )
    }

    /// Adds a receiver that sends to `to`, and the exporter `out`.
    fn configuration(&self, to: &str, blocks: &str) -> String {
        let receiver = format!(
            r#"otelcol.receiver.otlp "in" {{
                http {{ endpoint = "{}" }}
                output {{ traces = [{to}] }}
            }}
            "#,
            self.receiver
        );
        receiver + blocks + &self.exporter("out", "out")
    }

    fn gateway(&self) -> &Gateway {
        self.gateway.as_ref().unwrap()
    }

    fn storage(&self) -> std::path::PathBuf {
        self.directory.path().join("data")
    }

    async fn kill(&mut self) {
        if let Some(gateway) = self.gateway.take() {
            gateway.kill().await.unwrap();
        }
    }

    async fn restart(&mut self, blocks: &str) {
        self.restart_with(&self.configuration(FIRST, blocks)).await;
    }

    async fn restart_with(&mut self, configuration: &str) {
        self.kill().await;
        let gateway = Gateway::start(self.directory.path(), configuration, FLAGS).await;
        self.gateway = Some(gateway.unwrap());
    }

    async fn post(&self, path: &str) -> (u16, String) {
        let response = http_request(&self.gateway().admin, Method::POST, path, &[], "");
        response.await.unwrap()
    }

    async fn try_reload(&self, to: &str, blocks: &str) -> (u16, String) {
        let file = self.directory.path().join("config.alloy");
        fs::write(file, self.configuration(to, blocks)).unwrap();
        self.post("/-/reload").await
    }

    async fn reload(&self, to: &str, blocks: &str) {
        let (status, text) = self.try_reload(to, blocks).await;
        assert_eq!(status, 200, "{text}");
    }

    async fn send(&self, name: &str) {
        let body = span_request(name);
        let headers = [("content-type", "application/x-protobuf")];
        let response = http_request(&self.receiver, Method::POST, "/v1/traces", &headers, body);
        assert_eq!(response.await.unwrap().0, 200);
    }

    /// Waits for this many different spans, and returns them sorted. A kill can repeat some.
    async fn arrived(&self, count: usize) -> Vec<String> {
        let distinct = || {
            let mut arrived = self.arrived.lock().clone();
            arrived.sort();
            arrived.dedup();
            arrived
        };
        until("the spans arrive", async || distinct().len() >= count).await;
        distinct()
    }

    fn format(&self) -> String {
        let line = fs::read_to_string(self.storage().join("format")).unwrap();
        line.trim_end().rsplit(' ').next().unwrap().to_owned()
    }
}

#[tokio::test]
async fn reload_that_moves_the_masking_masks_each_span_once() {
    let pipeline = TracePipeline::with_queued_span(&masked_after_sampler()).await;
    let moved = |wait| mask_with(r#""in front""#, FIRST) + &sampler("first", wait, OUT);
    pipeline.reload(MASK, &moved(HOLD)).await;
    pipeline.send("new").await;
    pipeline.reload(MASK, &moved(RELEASE)).await;
    assert_eq!(
        pipeline.arrived(2).await,
        ["out new in front", "out old masked"]
    );
}

#[tokio::test]
async fn request_in_flight_keeps_the_masking_that_a_reload_moves() {
    let mut pipeline = TracePipeline::new().await;
    pipeline.restart(&masked_after_sampler()).await;
    let body = span_request("late");
    let head = format!(
        "POST /v1/traces HTTP/1.1\r\nhost: test\r\ncontent-type: application/x-protobuf\r\n\
         expect: 100-continue\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let mut client = TcpStream::connect(&pipeline.receiver).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    let mut interim = [0; 25];
    client.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    let moved = mask_with(r#""in front""#, FIRST)
        + &sampler("first", RELEASE, OUT)
        + "otelcol.exporter.debug \"added\" { }\n";
    let finish_request = async {
        let added = pipeline
            .gateway()
            .until("/api/v0/web/components", "debug.added");
        added.await.unwrap();
        client.write_all(&body).await.unwrap();
        let mut status = [0; 12];
        client.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    };
    tokio::join!(pipeline.reload(MASK, &moved), finish_request);
    assert_eq!(pipeline.arrived(1).await, ["out late masked"]);
}

#[tokio::test]
async fn unset_variable_of_a_removed_processor_makes_dead_letters() {
    let replacement = mask_with(r#"sys.env("REPLACEMENT")"#, OUT);
    let blocks = sampler("first", HOLD, MASK) + &replacement;
    let mut pipeline = TracePipeline::new().await;
    let configuration = pipeline.configuration(FIRST, &blocks);
    let environment = [("REPLACEMENT", "masked")];
    let gateway = Gateway::start_in(
        pipeline.directory.path(),
        &configuration,
        FLAGS,
        &environment,
    )
    .await;
    pipeline.gateway = Some(gateway.unwrap());
    pipeline.send("old").await;

    pipeline.restart(&sampler("first", RELEASE, OUT)).await;
    let cause = "REPLACEMENT, which is no longer set";
    let letters = pipeline.gateway().until("/api/v0/dead-letters", cause);
    letters.await.unwrap();
    assert!(pipeline.arrived.lock().is_empty());
}

#[tokio::test]
async fn restart_rebuilds_the_processors_of_queued_spans_only() {
    let mut pipeline = TracePipeline::with_queued_span(&masked_after_sampler()).await;
    pipeline.restart(&sampler("first", RELEASE, OUT)).await;
    pipeline.send("new").await;
    let expected = [format!("out new {CARD}"), "out old masked".to_owned()];
    assert_eq!(pipeline.arrived(2).await, expected);
}

#[tokio::test]
async fn second_queue_continues_under_the_configuration_of_the_first() {
    let chain =
        |first, second, to| sampler("first", first, SECOND) + &sampler("second", second, to);
    let mut pipeline =
        TracePipeline::with_queued_span(&(chain(HOLD, HOLD, MASK) + &mask(OUT))).await;
    pipeline.restart(&chain(RELEASE, HOLD, OUT)).await;
    let queued = "corten_ledger_items_total{component=\"otelcol.processor.tail_sampling.second\",\
         signal=\"traces\",tenant=\"\",outcome=\"accepted\",reason=\"\"} 1";
    pipeline.gateway().until("/metrics", queued).await.unwrap();

    pipeline.restart(&chain(RELEASE, RELEASE, OUT)).await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
}

#[tokio::test]
async fn sampler_that_a_restart_removes_decides_with_its_last_arguments() {
    let mut pipeline = TracePipeline::with_queued_span(&masked_after_sampler()).await;
    pipeline.reload(FIRST, &sampler("first", "3s", OUT)).await;
    pipeline.send("new").await;

    pipeline
        .restart_with(&pipeline.configuration(OUT, ""))
        .await;
    let expected = [format!("out new {CARD}"), "out old masked".to_owned()];
    assert_eq!(pipeline.arrived(2).await, expected);
}

#[tokio::test]
async fn removed_exporter_gets_an_orphaned_queue_after_a_restart() {
    let mut pipeline = TracePipeline::new().await;
    let mirror = pipeline.exporter("mirror", "mirror");
    let outputs = format!(
        "{OUT}, otelcol.exporter.otlphttp.mirror.input, otelcol.exporter.debug.console.input"
    );
    let blocks = sampler("first", HOLD, MASK) + &mask(&outputs) + &mirror;
    pipeline
        .restart(&(blocks + "otelcol.exporter.debug \"console\" { }\n"))
        .await;
    pipeline.send("old").await;

    pipeline.restart(&sampler("first", RELEASE, OUT)).await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
    pipeline
        .reload(FIRST, &(sampler("first", RELEASE, OUT) + &mirror))
        .await;
    assert_eq!(
        pipeline.arrived(2).await,
        ["mirror old masked", "out old masked"]
    );
}

#[tokio::test]
async fn renamed_exporter_gets_the_spans_of_its_previous_label() {
    let mut pipeline = TracePipeline::with_queued_span(&masked_after_sampler()).await;
    let renamed = pipeline
        .configuration(FIRST, &sampler("first", RELEASE, OUT))
        .replace("otlphttp.out.", "otlphttp.renamed.")
        .replace("otlphttp \"out\"", "otlphttp \"renamed\"");
    pipeline.restart_with(&renamed).await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
}

#[tokio::test]
async fn removed_loki_write_keeps_its_tenant_and_labels() {
    let (loki, address) = Loki::start().await;
    let (directory, api) = (tempfile::tempdir().unwrap(), free_address());
    let write = |label| {
        format!(
            r#"loki.write "{label}" {{
                external_labels = {{ via = "{label}" }}
                endpoint {{
                    url = "http://{address}/loki/api/v1/push"
                    tenant_id = "{label}"
                }}
            }}
            "#
        )
    };
    let process = |to: &str| {
        format!(
            r#"loki.source.api "in" {{
                http {{
                    listen_address = "127.0.0.1"
                    listen_port = {}
                }}
                forward_to = [loki.process.join.receiver]
            }}
            loki.process "join" {{
                stage.multiline {{
                    firstline = "^start"
                    max_wait_time = "1h"
                }}
                forward_to = [{to}]
            }}
            "#,
            api.port()
        ) + &write("main")
    };
    let start = async |blocks: String| {
        Gateway::start(directory.path(), &blocks, &[])
            .await
            .unwrap()
    };

    let both = process("loki.write.main.receiver, loki.write.mirror.receiver") + &write("mirror");
    let gateway = start(both).await;
    let body = r#"{"streams": [{"stream": {"app": "a"}, "values": [["1", "start"]]}]}"#;
    let json = [("content-type", "application/json")];
    let address = api.to_string();
    let response = http_request(&address, Method::POST, "/loki/api/v1/push", &json, body);
    assert_eq!(response.await.unwrap().0, 204);
    gateway.kill().await.unwrap();

    // The first record ends when the next one starts.
    let gateway = start(process("loki.write.main.receiver")).await;
    let response = http_request(&address, Method::POST, "/loki/api/v1/push", &json, body);
    assert_eq!(response.await.unwrap().0, 204);
    loki.until_lines(1).await;
    gateway.kill().await.unwrap();

    let _gateway = start(process("loki.write.main.receiver") + &write("mirror")).await;
    let stream = ("mirror".to_owned(), r#"{app="a", via="mirror"}"#.to_owned());
    loki.until(|loki| loki.names().contains(&stream)).await;
}

#[tokio::test]
async fn pattern_is_stored_and_the_secret_comes_from_the_current_configuration() {
    let to = "otelcol.processor.redaction.hash.input";
    let blocks = sampler("first", HOLD, to) + &hmac_redaction(r#""4[0-9]{15}""#);
    let mut pipeline = TracePipeline::with_queued_span(&blocks).await;
    pipeline.kill().await;
    assert!(count_on_disk(&pipeline.storage(), "4[0-9]{15}") > 0);
    assert_eq!(count_on_disk(&pipeline.storage(), HMAC_KEY), 0);

    pipeline
        .restart(&(sampler("first", RELEASE, to) + &hmac_redaction("")))
        .await;
    let arrived = pipeline.arrived(1).await;
    assert_eq!(
        arrived[0].strip_prefix("out old ").unwrap().len(),
        64,
        "{arrived:?}"
    );
}

#[tokio::test]
async fn unloadable_revision_makes_dead_letters_whose_replay_needs_a_confirmation() {
    let to = "otelcol.processor.redaction.hash.input";
    let blocks = sampler("first", HOLD, to) + &hmac_redaction(r#""4[0-9]{15}""#);
    let mut pipeline = TracePipeline::with_queued_span(&blocks).await;
    pipeline
        .restart(&(sampler("first", RELEASE, MASK) + &mask(OUT)))
        .await;
    let cause = "hmac_key of otelcol.processor.redaction.hash was not stored";
    let letters = "/api/v0/dead-letters";
    pipeline.gateway().until(letters, cause).await.unwrap();

    let (status, text) = pipeline.post("/api/v0/dead-letters/replay?all=true").await;
    assert_eq!(status, 409, "{text}");
    assert!(
        pipeline
            .gateway()
            .get(letters)
            .await
            .unwrap()
            .1
            .contains(cause)
    );
    assert!(pipeline.arrived.lock().is_empty());

    let server = format!("--server={}", pipeline.gateway().admin);
    let (status, text) =
        capture(corten().args(["dead-letters", "replay", "--all", "--yes", &server]));
    assert!(status.success(), "{text}");
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
}

#[tokio::test]
async fn removed_modules_and_foreach_items_are_rebuilt() {
    let inner = mask_with(
        r#"argument.settings.value.prefix + "ed""#,
        "argument.to.value",
    );
    let blocks = format!(
        r#"declare "masking" {{
            argument "settings" {{ }}
            argument "to" {{ }}
            {inner}
            export "input" {{ value = {MASK} }}
        }}
        foreach "apps" {{
            collection = [{{ name = "shop", prefix = PREFIX, token = "{HMAC_KEY}" }}]
            var = "app"
            id = "name"
            template {{
                masking "cards" {{
                    settings = {{ prefix = "ma" + app["prefix"], key = "{HMAC_KEY}" }}
                    to = {OUT}
                }}
                SAMPLER
                otelcol.receiver.otlp "in" {{
                    http {{ endpoint = "RECEIVER" }}
                    output {{ traces = [{FIRST}] }}
                }}
            }}
        }}
        "#
    );
    let mut pipeline = TracePipeline::new().await;
    let blocks = blocks.replace("RECEIVER", &pipeline.receiver) + &pipeline.exporter("out", "out");
    let configuration = |prefix, wait, to| {
        let sampler = sampler("first", wait, to);
        blocks
            .replace("PREFIX", prefix)
            .replace("SAMPLER", &sampler)
    };
    pipeline
        .restart_with(&configuration(r#""sk""#, HOLD, "masking.cards.input"))
        .await;
    pipeline.send("old").await;
    pipeline.kill().await;
    assert_eq!(count_on_disk(&pipeline.storage(), HMAC_KEY), 0);

    pipeline
        .restart_with(&configuration(r#""rk""#, RELEASE, OUT))
        .await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
}

#[tokio::test]
async fn queued_spans_keep_the_arguments_of_a_changed_data_file() {
    let mut pipeline = TracePipeline::new().await;
    let file = pipeline.directory.path().join("replacement");
    fs::write(&file, "before").unwrap();
    let blocks = |wait| {
        format!("local.file \"text\" {{ filename = {file:?} }}\n")
            + &sampler("first", wait, MASK)
            + &mask_with("convert.nonsensitive(local.file.text.content)", OUT)
    };
    pipeline.restart(&blocks(HOLD)).await;
    pipeline.send("old").await;

    let edited = pipeline.directory.path().join("edited");
    fs::write(&edited, "after").unwrap();
    fs::rename(edited, &file).unwrap();
    until("the processor has the new text", async || {
        let log = pipeline.gateway().log();
        log.lines()
            .any(|line| line.contains("updated after") && line.contains("attributes.mask"))
    })
    .await;
    // The message precedes the end of the change, which this request waits for.
    pipeline
        .gateway()
        .get("/api/v0/web/components")
        .await
        .unwrap();
    pipeline.send("new").await;
    pipeline.reload(FIRST, &blocks(RELEASE)).await;
    assert_eq!(
        pipeline.arrived(2).await,
        ["out new after", "out old before"]
    );
}

#[tokio::test]
async fn reload_is_refused_beyond_sixteen_earlier_revisions() {
    let version = |number: usize, wait| {
        sampler("first", wait, MASK) + &mask_with(&format!("\"{number}\""), OUT)
    };
    let pipeline = TracePipeline::with_queued_span(&version(0, HOLD)).await;
    for number in 1..=16 {
        pipeline.reload(FIRST, &version(number, HOLD)).await;
        pipeline.send("old").await;
    }
    let (status, text) = pipeline.try_reload(FIRST, &version(17, HOLD)).await;
    assert_eq!(status, 400, "{text}");
    assert!(text.contains("16 earlier configurations"), "{text}");

    pipeline.reload(FIRST, &version(16, RELEASE)).await;
    assert_eq!(pipeline.arrived(17).await.len(), 17);
    until("the revisions are released", async || {
        pipeline.try_reload(FIRST, &version(17, HOLD)).await.0 == 200
    })
    .await;
}

#[tokio::test]
async fn format_is_raised_only_while_an_earlier_revision_has_data() {
    let mut pipeline = TracePipeline::with_queued_span(&masked_after_sampler()).await;
    pipeline.restart(&masked_after_sampler()).await;
    assert_eq!(pipeline.format(), "2");

    pipeline.reload(FIRST, &sampler("first", HOLD, OUT)).await;
    until("the format is raised", async || pipeline.format() == "3").await;
    pipeline.restart(&sampler("first", HOLD, OUT)).await;
    assert_eq!(pipeline.format(), "3");

    pipeline
        .reload(FIRST, &sampler("first", RELEASE, OUT))
        .await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
    until("the format is lowered", async || pipeline.format() == "2").await;
}

#[tokio::test]
async fn format_is_raised_until_a_sampler_has_no_log_queue() {
    let mut pipeline = TracePipeline::new().await;
    // The short timeout makes sweeps frequent. It does not apply to data without a tenant.
    let blocks = sampler("first", RELEASE, OUT) + "tenancy { idle_timeout = \"10s\" }\n";
    let with_logs = pipeline
        .configuration(FIRST, &blocks)
        .replacen("output {", &format!("output {{\nlogs = [{FIRST}]\n"), 1)
        .replace(
            &format!("output {{ traces = [{OUT}]"),
            &format!("other_logs_to = []\noutput {{\nlogs = [{OUT}]\ntraces = [{OUT}]"),
        );
    pipeline.restart_with(&with_logs).await;
    assert_eq!(pipeline.format(), "2");

    let record = serde_json::json!({"traceId": "01".repeat(16)});
    let body = serde_json::json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]});
    let headers = [("content-type", "application/json")];
    let (receiver, body) = (&pipeline.receiver, body.to_string());
    let response = http_request(receiver, Method::POST, "/v1/logs", &headers, body);
    assert_eq!(response.await.unwrap().0, 200);
    assert_eq!(pipeline.format(), "3");
    pipeline.restart_with(&with_logs).await;
    assert_eq!(pipeline.format(), "3");

    pipeline.reload(FIRST, &blocks).await;
    until("the format is lowered", async || pipeline.format() == "2").await;
    pipeline.kill().await;
    let mut list = corten();
    list.args(["wal", "list", "--storage.path"]);
    let listed = list.arg(pipeline.storage()).output().unwrap();
    let queues = String::from_utf8(listed.stdout).unwrap();
    assert!(queues.starts_with("format 2"), "{queues}");
    assert!(!queues.contains("first/logs/"), "{queues}");
}

#[tokio::test]
async fn samplers_and_a_destination_share_one_stored_copy() {
    let mut pipeline = TracePipeline::new().await;
    let blocks = sampler("first", HOLD, OUT) + &sampler("second", HOLD, MASK) + &mask(OUT);
    let to = format!("{FIRST}, {SECOND}, {OUT}");
    pipeline
        .restart_with(&pipeline.configuration(&to, &blocks))
        .await;
    pipeline.send("old").await;
    assert_eq!(pipeline.arrived(1).await, [format!("out old {CARD}")]);
    pipeline.kill().await;
    assert_eq!(count_on_disk(&pipeline.storage(), CARD), 1);

    let blocks = sampler("first", HOLD, OUT) + &sampler("second", RELEASE, OUT);
    pipeline.restart(&blocks).await;
    assert_eq!(pipeline.arrived(2).await[1], "out old masked");
}

#[tokio::test]
async fn adopted_spans_keep_their_revision() {
    for is_running in [false, true] {
        let mut lost = TracePipeline::with_queued_span(&masked_after_sampler()).await;
        lost.kill().await;
        let mut pipeline = TracePipeline::new().await;
        let blocks = sampler("first", RELEASE, OUT);
        pipeline.restart(&blocks).await;

        let mut target = format!("--server={}", pipeline.gateway().admin);
        if !is_running {
            pipeline.kill().await;
            target = format!("--storage.path={}", pipeline.storage().display());
        }
        let from = format!("--from={}", lost.storage().display());
        let (status, text) = capture(corten().args(["wal", "adopt", &from, &target]));
        assert!(status.success(), "{text}");
        if !is_running {
            pipeline.restart(&blocks).await;
        }
        assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
    }
}

#[cfg(feature = "kafka")]
#[tokio::test]
async fn revision_in_kafka_survives_the_loss_of_the_disk() {
    let mock = rdkafka::mocking::MockCluster::new(2).unwrap();
    for topic in [
        "endpoints",
        "otelcol.processor.tail_sampling.first",
        "otelcol.exporter.otlphttp.out",
    ] {
        mock.create_topic(&format!("corten.{topic}"), 1, 2).unwrap();
    }
    let log = format!(
        r#"kafka_log {{
            brokers = ["{}"]
            manage_topics = false
            session_timeout = "6s"
            write_timeout = "30s"
        }}
        "#,
        mock.bootstrap_servers()
    );
    let mut pipeline = TracePipeline::with_queued_span(&(masked_after_sampler() + &log)).await;
    pipeline.kill().await;
    fs::remove_dir_all(pipeline.storage()).unwrap();

    pipeline
        .restart(&(sampler("first", RELEASE, OUT) + &log))
        .await;
    assert_eq!(pipeline.arrived(1).await, ["out old masked"]);
}

/// A new component must decide whether it is stateful, and a new exporter whether it has a queue.
#[test]
fn stateful_components_and_exporters_without_a_queue_are_declared() {
    let names = |role, has_orphan| {
        let mut table = corten::registry::TABLE.to_vec();
        table.retain(|it| it.data_role() == Some(role) && it.has_orphan() == has_orphan);
        let mut names: Vec<_> = table.iter().map(|it| it.name).collect();
        names.sort_unstable();
        names.join(" ").replace("otelcol.", "")
    };
    assert_eq!(
        names(DataRole::Queue, true),
        "connector.exceptions connector.host_info connector.servicegraph connector.spanmetrics \
         processor.interval processor.tail_sampling"
    );
    assert_eq!(names(DataRole::Queue, false), "prometheus.aggregate");
    assert_eq!(names(DataRole::QueuedStages, false), "loki.process");
    assert_eq!(
        names(DataRole::State, false),
        "processor.cumulativetodelta processor.deltatocumulative processor.metric_start_time"
    );
    // No queue precedes `pyroscope.write`.
    assert_eq!(
        names(DataRole::Exporter, false),
        "loki.echo exporter.debug exporter.prometheus_pull prometheus.echo pyroscope.write"
    );
}
