//! The requests that converted log and StatsD pipelines send to an HTTP backend.

use std::{
    fs, io::Write, net::TcpStream, os::unix::fs::PermissionsExt, path::PathBuf, process::Command,
    sync::Arc,
};

use axum::{Router, body::Bytes};
use parking_lot::Mutex;
use prost::Message;
use protos::otlp::ExportLogsServiceRequest;
use test_support::{Gateway, eventually, free_address, wait_until};

struct PipelineBench {
    directory: tempfile::TempDir,
    port: u16,
    /// The bodies of all requests, as text.
    received: Arc<Mutex<String>>,
}

impl PipelineBench {
    async fn with_log(content: &str) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bench = Self {
            directory: tempfile::tempdir().unwrap(),
            port: listener.local_addr().unwrap().port(),
            received: Arc::default(),
        };
        fs::write(bench.path("a.log"), content).unwrap();

        let received = bench.received.clone();
        let store = async move |uri: http::Uri, body: Bytes| {
            let text = match uri.path() {
                "/otlp" => {
                    format!("{:?}", ExportLogsServiceRequest::decode(body).unwrap()).into_bytes()
                }
                "/loki" => snap::raw::Decoder::new().decompress_vec(&body).unwrap(),
                _ => body.to_vec(),
            };
            received.lock().push_str(&String::from_utf8_lossy(&text));
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(store)).into_future());
        bench
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// In `source`, a semicolon is a line break, `DIR` is the directory and `PORT` the backend's port.
    async fn start(&self, format: &str, source: &str) -> Gateway {
        let directory = self.directory.path();
        let source = source
            .replace(';', "\n")
            .replace("PORT", &self.port.to_string())
            .replace("DIR", directory.to_str().unwrap());
        let flags = ["--config.format", format, "--stability.level=experimental"];
        let search_path = format!("{}:/usr/bin:/bin", directory.display());
        Gateway::start_in(directory, &source, &flags, &[("PATH", &search_path)])
            .await
            .unwrap()
    }

    async fn start_collector(&self, receiver: &str, pipelines: &[&str]) -> Gateway {
        let (name, _) = receiver.split_once(':').unwrap();
        let mut source = format!("receivers: {{{receiver}}};");
        source += "exporters: {nop: {}, otlp_http: {endpoint: 'http://127.0.0.1:PORT', encoding: json, compression: none}};service:; pipelines:";
        for (pipeline, exporter) in pipelines.iter().zip(["otlp_http", "nop"]) {
            source += &format!(";  {pipeline}: {{receivers: [{name}], exporters: [{exporter}]}}");
        }
        self.start("otelcol", &source).await
    }

    async fn expect(&self, parts: &[&str]) -> String {
        let read = || self.received.lock().clone();
        let has_all = wait_until(async || parts.iter().all(|part| read().contains(part))).await;
        assert!(has_all, "expected {parts:?} in {}", read());
        read()
    }
}

#[tokio::test]
async fn file_log_truncates_and_keeps_offsets_when_a_pipeline_is_added() {
    let bench = PipelineBench::with_log(&format!("first{}\nnext\n", "#".repeat(3 << 20))).await;
    let receiver = "file_log: {include: [DIR/a.log], start_at: beginning, max_log_size: 6, max_log_size_behavior: truncate}";
    let gateway = bench.start_collector(receiver, &["logs/b"]).await;
    bench
        .expect(&["\"first#\"", "next", "receiver/filelogreceiver"])
        .await;
    gateway.end().await.unwrap();

    let mut log = fs::File::options()
        .append(true)
        .open(bench.path("a.log"))
        .unwrap();
    writeln!(log, "last").unwrap();
    let _gateway = bench.start_collector(receiver, &["logs/b", "logs/a"]).await;
    assert_eq!(bench.expect(&["last"]).await.matches('#').count(), 1);
}

#[tokio::test]
async fn statsd_forwards_its_interval_at_shutdown() {
    let bench = PipelineBench::with_log("").await;
    let address = free_address();
    let gateway = bench
        .start_collector(
            &format!("statsd: {{endpoint: '{address}', transport: tcp}}"),
            &["metrics"],
        )
        .await;
    eventually(async || TcpStream::connect(address).is_ok()).await;
    TcpStream::connect(address)
        .unwrap()
        .write_all(b"hits:2|c\r\nhits:1|c|@0.1\nwait:2.5|ms\ninvalid\n")
        .unwrap();
    eventually(async || gateway.log().contains("invalid StatsD line")).await;

    gateway.end().await.unwrap();
    bench
        .expect(&[r#""asInt":"12""#, r#""asDouble":2.5"#])
        .await;
}

#[tokio::test]
async fn journald_resumes_at_its_cursor() {
    let format_entry = |number: u8| {
        let cursor = format!("s=1;i={number};b=1;m=1;t=1;x=1");
        format!(
            r#"{{"__CURSOR":"{cursor}","__REALTIME_TIMESTAMP":"7","MESSAGE":"entry {number}"}}"#
        ) + "\n"
    };
    let bench = PipelineBench::with_log(&format_entry(1)).await;
    let mock = "#!/bin/sh\ncd \"${0%/*}\"\necho \"$@\" >flags\nexec tail --pid=$PPID -f a.log\n";
    fs::write(bench.path("journalctl"), mock).unwrap();
    fs::set_permissions(bench.path("journalctl"), fs::Permissions::from_mode(0o755)).unwrap();

    let gateway = bench
        .start_collector("journald: {units: [ssh]}", &["logs"])
        .await;
    bench.expect(&["entry 1", r#""timeUnixNano":"7000""#]).await;
    let flags = fs::read_to_string(bench.path("flags")).unwrap();
    assert!(
        flags.contains("--all"),
        "long messages would be null: {flags}"
    );

    let mut log = fs::OpenOptions::new()
        .append(true)
        .open(bench.path("a.log"))
        .unwrap();
    write!(log, "{}\n{}", "x".repeat(10 << 20), format_entry(3)).unwrap();
    bench.expect(&["entry 3"]).await;
    gateway
        .until("/api/v0/status", "dropped a journal entry above")
        .await
        .unwrap();
    gateway.end().await.unwrap();

    fs::write(bench.path("a.log"), format_entry(3) + &format_entry(4)).unwrap();
    let _gateway = bench
        .start_collector("journald: {units: [ssh], all: false}", &["logs"])
        .await;
    assert_eq!(
        bench.expect(&["entry 4"]).await.matches("entry 3").count(),
        1
    );
    let flags = fs::read_to_string(bench.path("flags")).unwrap();
    assert!(
        flags.contains(";i=3;") && flags.contains("--unit=ssh") && !flags.contains("--all"),
        "{flags}"
    );
}

#[tokio::test]
async fn journald_reads_earlier_boots() {
    let entries = |numbers: &[u8]| -> String {
        let entry = |number: &u8| {
            let cursor = format!("s=1;i={number};b=1;m=1;t=1;x=1");
            format!(
                r#"{{"__CURSOR":"{cursor}","__REALTIME_TIMESTAMP":"7","MESSAGE":"entry {number}"}}"#
            ) + "\n"
        };
        numbers.iter().map(entry).collect()
    };
    let bench = PipelineBench::with_log(&entries(&[1])).await;
    fs::write(bench.path("all.log"), entries(&[0, 1])).unwrap();
    // As in systemd 250 and later, `--follow` prints only the current boot, which is `a.log`.
    let mock = r#"#!/bin/sh
cd "${0%/*}"
case "$*" in *--follow*) exec tail --pid=$PPID -f a.log;; *) exec cat all.log;; esac
"#;
    fs::write(bench.path("journalctl"), mock).unwrap();
    fs::set_permissions(bench.path("journalctl"), fs::Permissions::from_mode(0o755)).unwrap();

    let receiver = "journald: {start_at: beginning}";
    let gateway = bench.start_collector(receiver, &["logs"]).await;
    bench.expect(&["entry 0", "entry 1"]).await;
    gateway.end().await.unwrap();

    fs::write(bench.path("all.log"), entries(&[1, 2, 3])).unwrap();
    fs::write(bench.path("a.log"), entries(&[3, 4])).unwrap();
    let _gateway = bench.start_collector(receiver, &["logs"]).await;
    let received = bench.expect(&["entry 2", "entry 3", "entry 4"]).await;
    assert_eq!(received.matches("\"entry ").count(), 5);
}

#[tokio::test]
async fn fluent_bit_outputs_encode_records_and_parse_failures_are_counted() {
    let bench = PipelineBench::with_log(
        "{\"time\":\"17\",\"log\":\"[1]\",\"app\":\"shop\",\"id\":2}\nplain\n",
    )
    .await;
    let source = [
"[PARSER];Name p;Format json;Time_Format %s;[INPUT];Name tail;Path DIR/a.log;Read_From_Head on;Parser p",
"Name http;Port PORT;Format json_lines;Json_Date_Format epoch;Http_User a;Http_Passwd b",
"Name opentelemetry;Port PORT;Logs_Uri /otlp;Logs_Severity_Text_Message_Key app;Logs_Body_Key_Attributes on",
"Name grafana-loki;Url http://127.0.0.1:PORT/loki;LabelKeys app",
"Name file;File DIR/out;Format template;Template {time} {app}/{id} {other}",
].join(";[OUTPUT];Match *;");
    let gateway = bench.start("fluentbit", &source).await;

    bench
        .expect(&[
            "{\"date\":17,\"log\":\"[1]\",\"app\":\"shop\",\"id\":2}\n",
            r#""log":"plain"}"#,
            r#"severity_text: "shop""#,
            r#"body: Some(AnyValue { value: Some(StringValue("[1]"))"#,
            r#"key: "id""#,
            r#"{app="shop", job="fluent-bit"}"#,
            r#"{"id":2,"log":[1]}"#,
        ])
        .await;
    eventually(async || {
        fs::read_to_string(bench.path("out"))
            .is_ok_and(|text| text.starts_with("17.000000 shop/2 {other}\n"))
    })
    .await;

    let counter =
        r#"corten_unparsed_records_total{component_id="otelcol.processor.transform.tail_input"} 1"#;
    gateway.until("/metrics", counter).await.unwrap();
    eventually(async || gateway.log().contains("does not match the parser")).await;
}

#[tokio::test]
async fn fluentd_posts_a_json_array() {
    let bench = PipelineBench::with_log("{\"time\":1.5,\"n\":1}\n").await;
    let source = [
"<source>;@type tail;path DIR/a.log;read_from_head;tag a;format json;</source>",
"<filter>;@type record_transformer;enable_ruby;<record>;at ${time.utc.iso8601(3)};</record>;</filter>",
"<match>;@type http;endpoint http://127.0.0.1:PORT;json_array true;</match>",
].join(";");
    let _gateway = bench.start("fluentd", &source).await;
    bench
        .expect(&[r#"[{"n":1,"at":"1970-01-01T00:00:01.500Z"}]"#])
        .await;
}

#[test]
fn converting_again_keeps_each_label_with_its_backend() {
    let directory = tempfile::tempdir().unwrap();
    for hosts in [
        &["audit"][..],
        &["partner"],
        &["partner"],
        &["third", "partner", "audit"],
    ] {
        let mut source = "<source>\n@type forward\n</source>\n".to_owned();
        for host in hosts {
            source += &format!("<match {host}>\n@type elasticsearch\nhost {host}\n</match>\n");
        }
        fs::write(directory.path().join("fluent.conf"), source).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_corten"))
            .args([
                "convert",
                "-f",
                "fluentd",
                "-o",
                "config.alloy",
                "fluent.conf",
            ])
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    let text = fs::read_to_string(directory.path().join("config.alloy")).unwrap();
    for (label, host) in [
        ("elasticsearch", "audit"),
        ("elasticsearch_2", "partner"),
        ("elasticsearch_3", "third"),
    ] {
        let block = format!("\"{label}\" {{\n\tclient {{\n\t\tendpoint = \"http://{host}:");
        assert!(text.contains(&block), "{host} in {text}");
    }
}
