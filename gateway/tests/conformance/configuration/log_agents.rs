//! Runs the files of Fluent Bit, Fluentd and Filebeat, across edits and a switch of agents.

mod fluent_bit;
#[cfg(feature = "kafka")]
mod kafka;
mod multiline;
mod plugins;

use std::{
    fs,
    io::{self, Read, Write},
    net::{TcpStream, UdpSocket},
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{Router, body::Bytes, http::StatusCode};
use convert::Format;
use flate2::read::GzDecoder;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{Gateway, eventually, free_address};

/// A mock of Elasticsearch's bulk API.
#[derive(Default)]
struct BulkBackend {
    port: u16,
    is_down: AtomicBool,
    documents: Mutex<Vec<Value>>,
}

impl BulkBackend {
    async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = Arc::new(Self {
            port: listener.local_addr().unwrap().port(),
            ..Self::default()
        });
        let shared = backend.clone();
        let router = Router::new().fallback(async move |body: Bytes| shared.store(&body));
        tokio::spawn(async move { axum::serve(listener, router).await });
        backend
    }

    fn store(&self, body: &[u8]) -> Result<String, StatusCode> {
        if self.is_down.load(Ordering::SeqCst) {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }

        let text = io::read_to_string(GzDecoder::new(body)).unwrap();
        let lines: Vec<Value> = text.lines().map(|line| line.parse().unwrap()).collect();
        for operation in lines.chunks(2) {
            let mut document = operation[1].clone();
            document["_index"] = operation[0]["create"]["_index"].clone();
            self.documents.lock().push(document);
        }
        Ok(
            json!({ "items": vec![json!({ "create": { "status": 201 } }); lines.len() / 2] })
                .to_string(),
        )
    }

    /// Waits for `count` documents, and sorts them by their message.
    async fn receive(&self, count: usize) -> Vec<Value> {
        eventually(async || self.documents.lock().len() >= count).await;
        let mut documents = self.documents.lock().clone();
        documents.sort_by_key(|document| document["message"].to_string());
        documents
    }

    async fn assert_messages(&self, expected: &[&str]) {
        let documents = self.receive(expected.len()).await;
        let messages: Vec<_> = documents
            .iter()
            .map(|document| document["message"].as_str().unwrap())
            .collect();
        assert_eq!(messages, expected);
    }

    fn fluentd_match(&self, pattern: &str) -> String {
        format!(
            "<match {pattern}>;@type elasticsearch;host 127.0.0.1;port {};include_timestamp;</match>;",
            self.port
        )
    }

    fn filebeat_config(&self, inputs: &str) -> String {
        format!(
            "path.data: DIR;filebeat.inputs: [{inputs}];output.elasticsearch.hosts: ['127.0.0.1:{}']",
            self.port
        )
    }
}

/// In `source`, a semicolon is a line break, and `DIR` is the directory.
async fn start(directory: &Path, format: &str, source: &str) -> Gateway {
    let source = source
        .replace(';', "\n")
        .replace("DIR", directory.to_str().unwrap());
    let format = format!("--config.format={format}");
    let flags = [format.as_str()];
    let environment = [
        ("TZ", "UTC"),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    Gateway::start_in(directory, &source, &flags, &environment)
        .await
        .unwrap()
}

async fn connect(port: u16) -> TcpStream {
    eventually(async || TcpStream::connect(("127.0.0.1", port)).is_ok()).await;
    TcpStream::connect(("127.0.0.1", port)).unwrap()
}

async fn post(port: u16, tag: &str, body: &str) -> u16 {
    let mut stream = connect(port).await;
    write!(
        stream,
        "POST /{tag} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let mut start = [0; b"HTTP/1.0 200".len()];
    stream.read_exact(&mut start).unwrap();
    String::from_utf8_lossy(&start[9..]).parse().unwrap()
}

#[tokio::test]
async fn backlog_stays_with_its_output_after_an_upgrade_and_edits() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let audit = BulkBackend::start().await;
    let partner = BulkBackend::start().await;
    let port = free_address().port();
    let source = format!(
        "<source>;@type http;bind 127.0.0.1;port {port};format /^(?<message>[a-z]+)$/;</source>;"
    );
    let original = source.clone() + &audit.fluentd_match("audit");

    audit.is_down.store(true, Ordering::SeqCst);
    let gateway = start(directory, "fluentd", &original).await;
    assert_eq!(post(port, "audit", "login").await, 200);
    assert_eq!(post(port, "audit", "does not parse").await, 400);
    gateway.kill().await.unwrap();

    // Earlier versions wrote no history.
    fs::remove_file(directory.join("data/converted-labels.json")).unwrap();
    let replaced = source + &partner.fluentd_match("partner");
    for edited in [&original, &replaced] {
        start(directory, "fluentd", edited)
            .await
            .kill()
            .await
            .unwrap();
    }

    audit.is_down.store(false, Ordering::SeqCst);
    let _gateway = start(
        directory,
        "fluentd",
        &(replaced + &audit.fluentd_match("audit")),
    )
    .await;
    assert_eq!(post(port, "partner", "order").await, 200);
    audit.assert_messages(&["login"]).await;
    partner.assert_messages(&["order"]).await;
}

#[tokio::test]
async fn backlog_stays_with_its_output_after_converting_to_stdout_again() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let audit = BulkBackend::start().await;
    let partner = BulkBackend::start().await;
    let port = free_address().port();
    let convert_matches = |matches: String| {
        let source = format!(
            "<source>;@type http;bind 127.0.0.1;port {port};format none;</source>;{matches}"
        );
        fs::write(directory.join("fluent.conf"), source.replace(';', "\n")).unwrap();
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_corten"))
            .args(["convert", "-f", "fluentd", "fluent.conf"])
            .current_dir(directory)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };

    audit.is_down.store(true, Ordering::SeqCst);
    let gateway = start(
        directory,
        "alloy",
        &convert_matches(audit.fluentd_match("audit")),
    )
    .await;
    assert_eq!(post(port, "audit", "login").await, 200);
    gateway.kill().await.unwrap();

    audit.is_down.store(false, Ordering::SeqCst);
    let edited = convert_matches(partner.fluentd_match("partner") + &audit.fluentd_match("audit"));
    let _gateway = start(directory, "alloy", &edited).await;
    assert_eq!(post(port, "partner", "order").await, 200);
    partner.assert_messages(&["order"]).await;
    audit.assert_messages(&["login"]).await;
}

#[tokio::test]
async fn new_filebeat_path_keeps_offsets() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    for (paths, line, expected) in [
        ("DIR/a.log", "1", &["1"][..]),
        ("DIR/b.log, DIR/a.log", "2", &["1", "2"]),
    ] {
        let mut log = fs::File::options()
            .create(true)
            .append(true)
            .open(directory.path().join("a.log"))
            .unwrap();
        writeln!(log, "{line}").unwrap();

        let source = backend.filebeat_config(&format!("{{type: log, paths: [{paths}]}}"));
        let gateway = start(directory.path(), "filebeat", &source).await;
        backend.assert_messages(expected).await;
        gateway.end().await.unwrap();
    }
}

#[tokio::test]
async fn file_rotated_during_the_switch_is_finished() {
    for (format, pattern, is_copied) in [
        ("fluentd", "a.log", false),
        ("fluentd", "a.log", true),
        ("fluentd", "a.log*", false),
        ("filebeat", "a.log", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = BulkBackend::start().await;
        let [log, rotated, registry] =
            ["a.log", "a.log.1", "registry"].map(|name| directory.path().join(name));
        fs::write(&log, "sent\nunread\n").unwrap();
        let metadata = log.metadata().unwrap();

        let source = if format == "fluentd" {
            fs::write(
                registry,
                format!("{}\t5\t{:x}\n", log.display(), metadata.ino()),
            )
            .unwrap();
            format!(
                "<source>;@type tail;path DIR/{pattern};pos_file DIR/registry;tag a;format none;</source>;"
            ) + &backend.fluentd_match("a")
        } else {
            let file = json!({ "inode": metadata.ino(), "device": metadata.dev() });
            fs::write(
                registry,
                json!([{ "source": log, "offset": 5, "FileStateOS": file }]).to_string(),
            )
            .unwrap();
            backend.filebeat_config("{type: log, paths: [DIR/a.log]}")
        };
        if is_copied {
            fs::copy(&log, rotated).unwrap();
        } else {
            fs::rename(&log, rotated).unwrap();
        }
        fs::write(&log, "newer\n").unwrap();

        let _gateway = start(directory.path(), format, &source).await;
        backend.assert_messages(&["newer", "unread"]).await;
    }
}

#[tokio::test]
async fn fluentd_reads_ruby_times_and_reports_other_lines() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    fs::write(
        directory.path().join("a.log"),
        "8 June 2006 3:04 pm Z\n08 JUN 2006 05:04 PM +02:00\n08 Jun 2006 02:04 PM -0100\nnever\n",
    )
    .unwrap();
    let source = "<source>;@type tail;path DIR/a.log;read_from_head;tag a;format /(?<time>.*)/;time_format %d %b %Y %I:%M %p %z;</source>;";
    let gateway = start(
        directory.path(),
        "fluentd",
        &(source.to_owned() + &backend.fluentd_match("a")),
    )
    .await;

    for document in backend.receive(3).await {
        assert_eq!(
            document["@timestamp"],
            "2006-06-08T15:04:00.000000000+00:00"
        );
    }
    gateway
        .until("/metrics", "reason=\"unparsed\"")
        .await
        .unwrap();
    eventually(async || gateway.log().contains("do not match the parser")).await;
}

#[tokio::test]
async fn filebeat_refuses_an_unset_variable() {
    let directory = tempfile::tempdir().unwrap();
    let source = "filebeat.inputs: [{type: log, paths: ['logs/${UNSET_APP}/*.log']}]\noutput.elasticsearch.hosts: ['127.0.0.1:1']";
    assert!(
        Gateway::start(directory.path(), source, &["--config.format=filebeat"])
            .await
            .is_err()
    );
    let log = fs::read_to_string(directory.path().join("log")).unwrap();
    assert!(log.contains("`UNSET_APP` is not set"), "{log}");
}

#[tokio::test]
async fn filebeat_network_inputs_build_events() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let [tcp, syslog, udp] = [(); 3].map(|()| free_address());
    let inputs = format!(
        "{{type: tcp, host: '{tcp}'}}, {{type: syslog, protocol.tcp.host: '{syslog}'}}, {{type: udp, host: '{udp}'}}"
    );
    let _gateway = start(
        directory.path(),
        "filebeat",
        &backend.filebeat_config(&inputs),
    )
    .await;

    let mut client = connect(tcp.port()).await;
    client.write_all(b"1 plain\r\n").unwrap();
    connect(syslog.port())
        .await
        .write_all(b"<34>Oct 11 22:14:15 web su[7]: failed\n")
        .unwrap();
    backend.assert_messages(&["1 plain", "failed"]).await;

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    eventually(async || {
        socket.send_to(b"one\npacket", udp).unwrap();
        backend.documents.lock().len() > 2
    })
    .await;

    let documents = backend.receive(3).await;
    assert_eq!(
        documents[0]["log"]["source"]["address"],
        client.local_addr().unwrap().to_string()
    );
    assert_eq!(
        documents[1]["process"],
        json!({ "program": "su", "pid": 7 })
    );
    assert_eq!(documents[1]["syslog"]["severity_label"], "Critical");
    assert_eq!(documents[2]["message"], "one\npacket");
}

#[tokio::test]
async fn fluent_bit_parses_filters_and_routes_records() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let inputs = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/conformance/configuration/fluent_bit"
    );
    let source = format!(
        "@SET INPUTS={inputs};@SET PORT={};@INCLUDE {inputs}/records.conf",
        backend.port
    );
    let _gateway = start(directory.path(), "fluentbit", &source).await;

    let expected: Vec<Value> = include_str!("fluent_bit/expected.jsonl")
        .lines()
        .map(|line| line.parse().unwrap())
        .collect();
    assert_eq!(backend.receive(expected.len()).await, expected);
}

#[tokio::test]
async fn fluent_bit_parses_access_logs_with_the_stock_nginx_parser() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let log = directory.path().join("access.log");
    let line = r#"192.0.2.1 - ann [07/Jan/2026:11:00:01 +0100] "GET /a?b HTTP/1.1" 200 5 "-" "curl/8" "-""#;
    fs::write(&log, format!("{line}\n")).unwrap();
    let source = format!(
        "[INPUT];Name tail;Path {};Read_From_Head on;Parser nginx;[OUTPUT];Name es;Match *;Port {}",
        log.display(),
        backend.port
    );
    let _gateway = start(directory.path(), "fluentbit", &source).await;

    let expected = json!({
        "_index": "fluent-bit", "@timestamp": "2026-01-07T10:00:01.000Z",
        "remote": "192.0.2.1", "host": "-", "user": "ann", "method": "GET", "path": "/a?b",
        "code": "200", "size": "5", "referer": "-", "agent": "curl/8",
    });
    assert_eq!(backend.receive(1).await, [expected]);
}

#[test]
fn fluent_bit_plugins_convert_to_valid_components() {
    let conversion = convert::convert(
        Format::Fluentbit,
        include_str!("fluent_bit/plugins.yaml"),
        &[],
        |_| true,
    );
    let text = conversion
        .runnable(false)
        .unwrap_or_else(|| panic!("{}", conversion.report(false)));
    let diagnostics = corten::app::check(
        corten::graph::Stability::GenerallyAvailable,
        &[syntax::SourceFile::new("", text)],
    );
    assert!(!diagnostics.has_errors(), "{diagnostics:?}");
}

#[test]
fn fluent_bit_lua_is_an_error_at_its_line() {
    let source = "\u{feff}[INPUT]\r\nName forward\r\n[FILTER]\r\nName lua\r\nMatch *\r\n[OUTPUT]\r\nName es\r\nMatch *";
    let report = convert::convert(Format::Fluentbit, source, &[], |_| true).report(false);
    assert!(
        report.starts_with("(Error) line 3: the `lua` filter"),
        "{report}"
    );
}

#[test]
fn single_fluent_bit_output_needs_no_match() {
    for output in ["es", "loki\nDrop_Single_Key raw"] {
        let source = format!("[INPUT]\nName tail\nPath /a.log\n[OUTPUT]\nName {output}\n");
        let [implicit, explicit] = [source.clone(), source + "Match *"]
            .map(|source| convert::convert(Format::Fluentbit, &source, &[], |_| true));
        assert_eq!(implicit.accepted(false).unwrap(), explicit.text.unwrap());
    }
}

/// Runs `source` on the file `DIR/a.log`, and compares the documents' fields with those of `expected`.
async fn assert_documents(format: &str, source: &str, lines: &str, expected: &[Value]) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.log"), lines).unwrap();
    let backend = BulkBackend::start().await;
    let source = match format {
        "fluentd" => source.to_owned() + &backend.fluentd_match("a"),
        "filebeat" => backend.filebeat_config(source),
        _ => format!(
            "{source};[OUTPUT];Name es;Include_Tag_Key on;Port {}",
            backend.port
        ),
    };
    let _gateway = start(directory.path(), format, &source).await;

    let documents = backend.receive(expected.len()).await;
    assert_eq!(documents.len(), expected.len(), "{documents:?}");
    for (document, fields) in documents.iter().zip(expected) {
        for (key, value) in fields.as_object().unwrap() {
            assert_eq!(&document[key], value, "{key} in {document}");
        }
    }
}

#[tokio::test]
async fn fluentd_parses_csv_apache_and_null_values() {
    for (parser, lines, expected) in [
        (
            "csv;keys a,b,c,d,e;null_value_pattern ^-$",
            "\nstray\"quote\n\"x,\"\"y\",,\"\",-\n",
            json!({"a": "x,\"y", "b": null, "c": "", "d": null, "e": null}),
        ),
        (
            "json;null_empty_string;no_such_parameter 1",
            "{\"a\":\"\",\"b\":{\"c\":\"\"}}\n",
            json!({"a": null, "b": {"c": ""}}),
        ),
        (
            "apache",
            "web - - [28/Feb/2013:12:00:00 +0900] \"GET /a HTTP/1.1\" 200 7\n",
            json!({"user": "-", "path": "/a", "code": "200"}),
        ),
    ] {
        let source = format!(
            "<source>;@type tail;path DIR/a.log;read_from_head;tag a;format {parser};</source>;"
        );
        assert_documents("fluentd", &source, lines, &[expected]).await;
    }
}

#[tokio::test]
async fn fluentd_udp_packet_is_one_event() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let port = free_address().port();
    let source =
        format!("<source>;@type udp;bind 127.0.0.1;port {port};tag a;format none;</source>;");
    let _gateway = start(
        directory.path(),
        "fluentd",
        &(source + &backend.fluentd_match("a")),
    )
    .await;

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    eventually(async || {
        socket
            .send_to(b"1 one\npacket\n", ("127.0.0.1", port))
            .unwrap();
        !backend.documents.lock().is_empty()
    })
    .await;
    assert_eq!(backend.receive(1).await[0]["message"], "1 one\npacket");
}

#[tokio::test]
async fn fluent_bit_parses_logfmt_and_takes_the_tag_from_the_path() {
    let source = "[PARSER];Name pairs;Format logfmt;Time_Format %F%t%T;[INPUT];Name tail;Path DIR/a.log;\
        Read_from_Head on;Parser pairs;Tag app.<file>.<other>;Tag_Regex /(?<file>[a-z]+)[.]log$";
    let lines =
        "time=\"2020-07-01 02:27:16\" message=\"a \\\"b\\\"\" bare empty=\"\"\ntime=never\n";
    let expected = [
        json!({"@timestamp": "2020-07-01T02:27:16.000Z", "message": "a \"b\"", "bare": true, "empty": ""}),
        json!({"log": "time=never", "flb-key": "app.a._"}),
    ];
    assert_documents("fluentbit", source, lines, &expected).await;
}

#[tokio::test]
async fn settings_that_filebeat_ignores_have_no_effect() {
    let input = "{type: filestream, paths: [DIR/a.log], seek_to_end: true, fields: [a: b], processors: {add_tags.tags: [c]}}";
    let expected = json!({"message": "line", "fields": null, "tags": null});
    assert_documents("filebeat", input, "line\n", &[expected]).await;
}
