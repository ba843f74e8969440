//! WAL operations in the `corten` binary: deduplication, kills and the offline `corten wal`
//! commands.

use std::{
    fs::{self, File},
    net::SocketAddr,
    os::unix::fs::FileExt,
    path::Path,
    process::Command,
    time::Duration,
};

use http::Method;
use loadtest::{
    CheckLevel,
    backend::{BackendOptions, MockBackend},
    client::OtlpProtocol,
    ports,
};
use serde_json::{Value, json};
use test_support::{capture, corten, eventually, program};

/// The only queue in these tests. Its backend is down.
const QUEUE: &str = "otelcol.exporter.otlphttp.away/logs/";

struct Gateway {
    program: test_support::Gateway,
    http: String,
    /// The backend's address, on which nothing listens yet.
    away: SocketAddr,
}

impl Gateway {
    async fn start(directory: &Path) -> Self {
        Self::start_with(directory, &[]).await
    }

    async fn start_with(directory: &Path, flags: &[&str]) -> Self {
        let free = ports::free(2).unwrap();
        let http = free[0].to_string();
        let away = free[1];
        let configuration = format!(
            "otelcol.receiver.otlp \"in\" {{
                http {{ endpoint = \"{http}\" }}
                output {{ logs = [otelcol.exporter.otlphttp.away.input] }}
            }}
            otelcol.exporter.otlphttp \"away\" {{
                client {{ endpoint = \"http://{away}\" }}
                retry_on_failure {{ initial_interval = \"100ms\" }}
            }}"
        );
        // The flag's old name.
        let flags = [&["--storage.deduplication-window=10m"], flags].concat();
        let program = test_support::Gateway::start(directory, &configuration, &flags);
        Self {
            program: program.await.unwrap(),
            http,
            away,
        }
    }

    /// Sends a log line, which must be accepted.
    async fn send(&self, line: &str) {
        let record = json!({ "body": { "stringValue": line } });
        let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
        let json = [("content-type", "application/json")];
        let method = Method::POST;
        let body = body.to_string();
        let response =
            test_support::http_request(&self.http, method, "/v1/logs", &json, body).await;
        assert_eq!(response.unwrap().0, 200);
    }

    async fn admin_get(&self, path: &str) -> (u16, String) {
        self.program.get(path).await.unwrap()
    }

    async fn kill(self) {
        self.program.kill().await.unwrap();
    }
}

fn wal(command: &str, data: &Path, more: &[&str]) -> (Option<i32>, String) {
    let storage = format!("--storage.path={}", data.display());
    let (status, text) = capture(corten().args(["wal", command, &storage]).args(more));
    (status.code(), text)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_retries_that_would_inflate_a_total_are_deduplicated_by_default() {
    let sum = |temporality: u8, time: &str| {
        let point = json!({ "asInt": "1", "timeUnixNano": time });
        let sum = json!({ "aggregationTemporality": temporality, "dataPoints": [point] });
        let metrics = json!([{ "name": "calls", "sum": sum }]);
        json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": metrics }] }] })
    };
    let span = json!({ "traceId": "ab".repeat(16), "spanId": "cd".repeat(8), "name": "get" });
    let traces = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
    let line = json!({ "body": { "stringValue": "ok" }, "timeUnixNano": "5" });
    let logs = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [line] }] }] });
    // The receiver, the request, and whether its retry is a duplicate by default.
    let requests = [
        (0, "traces", traces.clone(), true),
        (1, "traces", traces, false),
        (1, "logs", logs, false),
        (1, "metrics", sum(1, "5"), true),
        (1, "metrics", sum(1, "0"), false),
        (1, "metrics", sum(2, "5"), false),
    ];

    for (window, is_on) in [
        (None, true),
        (Some("--storage.deduplication-window=0s"), false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let free = ports::free(3).unwrap();
        let (sampled, plain, away) = (free[0], free[1], free[2]);
        let configuration = format!(
            r#"otelcol.receiver.otlp "sampled" {{
                http {{
                    endpoint = "{sampled}"
                    include_metadata = true
                }}
                output {{ traces = [otelcol.processor.tail_sampling.all.input] }}
            }}
            otelcol.processor.tail_sampling "all" {{
                policy {{
                    name = "all"
                    type = "always_sample"
                }}
                output {{ traces = [otelcol.connector.count.all.input] }}
            }}
            otelcol.receiver.otlp "plain" {{
                http {{ endpoint = "{plain}" }}
                output {{
                    logs    = [otelcol.connector.count.all.input]
                    metrics = [otelcol.exporter.otlphttp.away.input]
                    traces  = [otelcol.exporter.otlphttp.away.input]
                }}
            }}
            otelcol.connector.count "all" {{
                output {{ metrics = [otelcol.exporter.otlphttp.away.input] }}
            }}
            otelcol.exporter.otlphttp "away" {{
                client {{ endpoint = "http://{away}" }}
            }}"#
        );
        let flags = Vec::from_iter(window.into_iter().chain(["--stability.level=experimental"]));
        let gateway = test_support::Gateway::start(directory.path(), &configuration, &flags);
        let gateway = gateway.await.unwrap();

        let mut expected = 0;
        for (receiver, signal, body, is_duplicate) in &requests {
            let (address, path) = (free[*receiver].to_string(), format!("/v1/{signal}"));
            for id in ["first", "second"] {
                let json = [("content-type", "application/json"), ("x-request-id", id)];
                let body = body.to_string();
                let response =
                    test_support::http_request(&address, Method::POST, &path, &json, body);
                assert_eq!(response.await.unwrap().0, 200);
            }

            expected += u64::from(*is_duplicate && is_on);
            let metrics = gateway.get("/metrics").await.unwrap().1;
            let rows = metrics
                .lines()
                .filter(|row| row.contains("outcome=\"repeated\""));
            let values = rows.map(|row| row.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
            assert_eq!(values.sum::<u64>(), expected, "{window:?}: {body}");
        }
        gateway.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_the_limit_of_a_shared_file_system() {
    let budget = "--storage.default-budget=200MiB";
    for (flags, mebibytes, warns) in [
        (&[budget][..], 200_u64, false),
        (&[budget, "--storage.budget=300MiB"], 300, false),
        (&[budget, "--storage.min-free=100%"], 128, true),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let gateway = Gateway::start_with(directory.path(), flags).await;
        gateway.send("one").await;

        let status = json_of(&gateway.admin_get("/api/v0/status").await.1);
        let bytes = ["queuedBytes", "freeBytes"].map(|key| status["disk"][key].as_u64().unwrap());
        assert_eq!(bytes[0] + bytes[1], mebibytes << 20, "{flags:?}");
        let warnings = status["warnings"].to_string();
        assert_eq!(warnings.contains("--storage.min-free"), warns, "{warnings}");
        gateway.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_shown_only_on_a_terminal() {
    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path()).await;
    gateway.send("one").await;
    gateway.kill().await;

    let data = directory.path().join("data");
    assert!(!wal("export", &data, &[]).1.contains("exporting"));

    for (command, expected) in [
        ("export --storage.path=data >lines", "exporting"),
        ("repair --storage.path=data", "repairing"),
        ("adopt --storage.path=other --from=data", "adopting"),
    ] {
        // script(1) gives it a terminal.
        let output = Command::new("script")
            .args(["-qec", &format!("\"$CORTEN\" wal {command}"), "/dev/null"])
            .envs([
                ("CORTEN", program()),
                ("TERM", "xterm"),
                ("SHELL", "/bin/sh"),
            ])
            .current_dir(directory.path())
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && printed.contains(expected),
            "{printed}"
        );
    }

    let lines = std::fs::read_to_string(directory.path().join("lines")).unwrap();
    assert_eq!(json_of(&lines)["queue"], QUEUE);
}

fn json_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_request_is_stored_once_across_kills() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");

    for run in 1..=2 {
        let gateway = Gateway::start(directory.path()).await;
        for line in ["one", "two", "one"] {
            gateway.send(line).await;
        }
        let (_, metrics) = gateway.admin_get("/metrics").await;
        let row = |outcome: &str, items: u32| {
            let labels = "component=\"otelcol.receiver.otlp.in\",signal=\"logs\",tenant=\"\"";
            format!(
                "corten_ledger_items_total{{{labels},outcome=\"{outcome}\",reason=\"\"}} {items}\n"
            )
        };
        assert!(metrics.contains(&row("accepted", 2)), "{metrics}");
        assert!(
            metrics.contains(&row("repeated", if run == 1 { 1 } else { 4 })),
            "{metrics}"
        );
        assert!(
            metrics.contains("corten_wal_deduplication_requests 2.0\n"),
            "{metrics}"
        );
        assert!(
            metrics.contains("corten_redelivered_items_total{"),
            "{metrics}"
        );
        let (code, words) = wal("list", &data, &[]);
        assert!(
            code == Some(1) && words.contains("in use"),
            "{code:?} {words}"
        );
        // Counts that have no commit of their own reach the disk a few milliseconds later.
        tokio::time::sleep(Duration::from_secs(2)).await;
        gateway.kill().await;
    }

    let (code, list) = wal("list", &data, &["--output=json"]);
    let list = json_of(&list);
    assert_eq!((code, &list["closed"]), (Some(0), &json!(false)));
    assert_eq!(list["queues"][0]["name"], QUEUE);
    assert_eq!(list["queues"][0]["records"], 2);
    assert_eq!(list["requestsRemembered"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_is_listed_checked_exported_and_repaired() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    for command in ["list", "check", "export", "repair"] {
        let (code, words) = wal(command, &data, &[]);
        assert!(code == Some(1) && words.contains("no WAL found"), "{words}");
    }
    let gateway = Gateway::start(directory.path()).await;
    for number in 0..40 {
        gateway
            .send(&format!(
                "line {number} {}",
                test_support::incompressible_text(2000)
            ))
            .await;
    }
    gateway.kill().await;

    let (code, text) = wal("list", &data, &[]);
    assert!(code == Some(0) && text.contains(QUEUE), "{code:?} {text}");
    let (code, text) = wal("check", &data, &[]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("all acknowledged data is intact"), "{text}");
    let (code, text) = wal("export", &data, &["--queue", QUEUE]);
    assert_eq!((code, text.lines().count()), (Some(0), 40), "{text}");
    let first = json_of(text.lines().next().unwrap());
    assert_eq!(
        (&first["signal"], &first["items"]),
        (&json!("logs"), &json!(1))
    );
    assert!(
        first["body"].is_string() && first["sequence"].is_u64(),
        "{first}"
    );
    let (code, words) = wal("export", &data, &["--queue=nobody"]);
    assert!(code == Some(1) && words.contains("nobody"), "{words}");

    // Corrupt a record in the middle of the acknowledged data.
    let segments = fs::read_dir(data.join("segments")).unwrap();
    let segment = segments.map(|entry| entry.unwrap().path()).min().unwrap();
    let bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(8).position(|text| text == b"line 10 ");
    let file = File::options().write(true).open(&segment).unwrap();
    file.write_all_at(b"damage", at.unwrap() as u64).unwrap();
    let (code, text) = wal("check", &data, &["--output=json"]);
    let check = json_of(&text);
    assert_eq!((code, &check["sound"]), (Some(3), &json!(false)), "{check}");
    let gone = check["lost"]["records"].as_u64().unwrap();
    assert!(
        gone == 1 && check["damage"][0]["offset"].is_u64(),
        "{check}"
    );

    // The gateway runs with the remaining data, and reports the corruption.
    let gateway = Gateway::start(directory.path()).await;
    let (status, words) = gateway.admin_get("/-/healthy").await;
    let name = segment.file_name().unwrap().to_str().unwrap();
    assert!(status == 500 && words.contains(name), "{status} {words}");
    let (_, metrics) = gateway.admin_get("/metrics").await;
    assert!(
        !metrics.contains("corten_wal_corruptions_total 0\n"),
        "{metrics}"
    );
    gateway.kill().await;

    let (code, text) = wal("repair", &data, &["--output=json"]);
    let repaired = json_of(&text);
    assert_eq!(code, Some(0), "{repaired}");
    assert_eq!(
        repaired["putBack"]["records"], 0,
        "startup already kept the intact records"
    );
    assert!(data.join("quarantine/damage-1").join(name).exists());
    let (_, text) = wal("export", &data, &[]);
    // Each line appears once.
    let mut bodies: Vec<String> = text
        .lines()
        .map(|line| json_of(line)["body"].to_string())
        .collect();
    bodies.sort();
    bodies.dedup();
    assert_eq!((text.lines().count(), bodies.len()), (39, 39));
}

/// The pending items in all queues of a WAL.
fn pending_items(data: &Path) -> u64 {
    let (code, listed) = wal("list", data, &["--output=json"]);
    assert_eq!(code, Some(0), "{listed}");
    let listed = json_of(&listed);
    let queues = listed["queues"].as_array().unwrap();
    queues
        .iter()
        .map(|queue| queue["items"].as_u64().unwrap())
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_adopt_delivers_pending_data_of_dead_node() {
    let directory = tempfile::tempdir().unwrap();
    let [dead, alive] = ["dead", "alive"].map(|name| directory.path().join(name));
    for (path, lines) in [(&dead, 3), (&alive, 1)] {
        fs::create_dir(path).unwrap();
        let gateway = Gateway::start(path).await;
        for line in 0..lines {
            gateway.send(&line.to_string()).await;
        }
        gateway.kill().await;
    }
    let [dead, alive] = [dead, alive].map(|path| path.join("data"));
    let from = format!("--from={}", dead.display());
    for taken in [3, 0] {
        let (code, output) = wal("adopt", &alive, &[&*from, "--output=json"]);
        assert_eq!(code, Some(0), "{output}");
        assert_eq!(json_of(&output)["takenOver"]["items"], taken, "{output}");
        assert_eq!((pending_items(&dead), pending_items(&alive)), (0, 4));
    }
}

#[tokio::test]
async fn existing_wal_in_file_storage_is_bypassed_only_if_it_is_unwritable() {
    const CONFIG: &str = "--config=yaml:
receivers: {nop: }
exporters: {debug: }
extensions: {file_storage: {directory: volume}}
service:
  extensions: [file_storage]
  pipelines: {logs: {receivers: [nop], exporters: [debug]}}
";
    // Even root cannot open a directory for writing.
    for (file, starts) in [("lock", true), ("mark", false)] {
        let directory = tempfile::tempdir().unwrap();
        let stored = directory.path().join("volume/corten");
        let log = wal::Wal::open(wal::Options::new(&stored)).unwrap();
        let append = wal::Append {
            queues: (&log.queue(QUEUE, wal::QueueLimits::default()).unwrap()).into(),
            record: wal::Record {
                payload: "data".into(),
                attributes: bytes::Bytes::new(),
                items: 1,
                accepted_at: std::time::SystemTime::now(),
            },
        };
        log.commit(vec![append]).await.unwrap();
        log.close();
        let (file, saved) = (stored.join(file), directory.path().join("saved"));
        fs::rename(&file, &saved).unwrap();
        fs::create_dir(&file).unwrap();

        let output = directory.path().join("log");
        let mut process = tokio::process::Command::from(corten())
            .args(["--server.http.listen-addr=127.0.0.1:0", CONFIG])
            .current_dir(&directory)
            .env("CORTEN_STORAGE_PATH", "default")
            .stderr(File::create(&output).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let read = || fs::read_to_string(&output).unwrap();
        eventually(async || read().contains("is ready") || process.try_wait().unwrap().is_some())
            .await;
        let output = read();
        assert!(output.contains("volume/corten"), "{output}");
        assert_eq!(output.contains("is ready"), starts, "{output}");
        assert_eq!(output.contains("corten wal adopt"), starts, "{output}");
        assert_eq!(directory.path().join("default").exists(), starts);

        fs::remove_dir(&file).unwrap();
        fs::rename(&saved, &file).unwrap();
        assert_eq!(pending_items(&stored), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_drains_backlog_within_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--storage.drain-timeout=60s"];
    let mut gateway = Gateway::start_with(directory.path(), &flags).await;
    for line in ["one", "two", "three"] {
        gateway.send(line).await;
    }
    gateway.program.process.ask_to_end().unwrap();
    eventually(async || gateway.admin_get("/-/ready").await.0 == 503).await;
    eventually(async || std::net::TcpStream::connect(&gateway.http).is_err()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let ended = gateway.program.process.exited().unwrap();
    assert_eq!(ended, None, "it must wait for its backlog");
    let (status, words) = gateway.admin_get("/-/ready").await;
    assert!(
        status == 503 && words.contains("stopping"),
        "{status} {words}"
    );
    let refused = std::net::TcpStream::connect(&gateway.http);
    assert!(refused.is_err(), "new connections must be refused");

    let backend = MockBackend::start(BackendOptions {
        protocol: OtlpProtocol::Http,
        address: gateway.away,
        check: CheckLevel::Skim,
        destination: None,
    });
    let backend = backend.await.unwrap();
    gateway.program.ended().await.unwrap();
    assert_eq!(backend.counts().items, 3);
    assert_eq!(pending_items(&directory.path().join("data")), 0);
}
