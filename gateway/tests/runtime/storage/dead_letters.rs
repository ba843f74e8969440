//! Dead letters, parked data and paused destinations, through metrics, the admin API and the command line.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{Router, body::Bytes, extract::State, http::StatusCode, routing::post};
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{capture, corten, free_address};

/// A backend that rejects poison lines unless it is lenient, and whose firewall blocks some lines.
#[derive(Clone, Default)]
struct RejectingBackend {
    lenient: Arc<AtomicBool>,
    taken: Arc<Mutex<Vec<Bytes>>>,
    refused: Arc<Mutex<u32>>,
}

impl RejectingBackend {
    async fn start(&self) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let router = Router::new()
            .route("/v1/logs", post(Self::receive))
            .with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        address
    }

    async fn receive(State(backend): State<Self>, body: Bytes) -> (StatusCode, &'static str) {
        if count(&body, "suspicious") > 0 {
            return (StatusCode::FORBIDDEN, "blocked by a rule");
        }

        let poison = count(&body, "poison") > 0;
        if poison && !backend.lenient.load(Ordering::Relaxed) {
            *backend.refused.lock() += 1;
            return (StatusCode::BAD_REQUEST, "this line\nis poison");
        }
        backend.taken.lock().push(body);
        (StatusCode::OK, "")
    }

    /// How many times a word has arrived.
    fn arrived(&self, word: &str) -> usize {
        let taken = self.taken.lock();
        taken.iter().map(|body| count(body, word)).sum()
    }
}

fn count(body: &[u8], word: &str) -> usize {
    let windows = body.windows(word.len());
    windows.filter(|window| *window == word.as_bytes()).count()
}

struct Gateway {
    program: test_support::Gateway,
    http: String,
}

impl Gateway {
    async fn start(directory: &Path, backend: &str) -> Self {
        let http = free_address().to_string();
        let configuration = format!(
            "livedebugging {{ enabled = true }}
            otelcol.receiver.otlp \"in\" {{
                http {{ endpoint = \"{http}\" }}
                output {{ logs = [otelcol.exporter.otlphttp.out.input] }}
            }}
            otelcol.exporter.otlphttp \"out\" {{
                client {{
                    endpoint    = \"http://{backend}\"
                    compression = \"none\"
                }}
            }}"
        );
        let program = test_support::Gateway::start(directory, &configuration, &[]).await;
        let program = program.unwrap();
        Self { program, http }
    }

    async fn until(&self, path: &str, text: &str) {
        self.program.until(path, text).await.unwrap();
    }

    async fn admin(&self, method: &str, path: &str) -> (u16, String) {
        send_request(&self.program.admin, method, path, &[], String::new()).await
    }

    async fn end(self) {
        self.program.end().await.unwrap();
    }
}

/// Sends a request and returns the response status and body.
async fn send_request(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: String,
) -> (u16, String) {
    let method = method.parse().unwrap();
    let response = test_support::http_request(address, method, path, headers, body).await;
    response.unwrap()
}

fn logs(lines: &[&str]) -> String {
    let record = |line: &&str| json!({ "body": { "stringValue": line } });
    let records: Vec<Value> = lines.iter().map(record).collect();
    json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }).to_string()
}

fn command(arguments: &[&str], data: &Path) -> (bool, String) {
    let storage = format!("--storage.path={}", data.display());
    let (status, text) = capture(
        corten()
            .args(["wal", "dead-letters"])
            .args(arguments)
            .arg(storage),
    );
    (status.success(), text)
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_items_are_kept_listed_and_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let backend = RejectingBackend::default();
    let address = backend.start().await;
    let gateway = Gateway::start(directory.path(), &address).await;
    let json = [("content-type", "application/json")];
    let lines = ["good 1", "poison 1", "good 2", "poison 2", "good 3"];
    let (status, response) =
        send_request(&gateway.http, "POST", "/v1/logs", &json, logs(&lines)).await;
    assert_eq!(status, 200, "{response}");
    let labels = "component=\"otelcol.exporter.otlphttp.out\",signal=\"logs\",tenant=\"\"";
    let row = |outcome: &str, reason: &str, items: u32| {
        let outcome = format!("outcome=\"{outcome}\",reason=\"{reason}\"");
        format!("corten_ledger_items_total{{{labels},{outcome}}} {items}")
    };
    gateway
        .until("/metrics", &row("dead_lettered", "invalid", 2))
        .await;
    gateway.until("/metrics", &row("delivered", "", 3)).await;
    let stored_metric = "corten_dead_letter_items{component=\"otelcol.exporter.otlphttp.out\"} 2";
    gateway.until("/metrics", stored_metric).await;
    assert!(*backend.refused.lock() >= 2, "nothing was refused");

    let (status, list) = gateway.admin("GET", "/api/v0/dead-letters?body=true").await;
    let list: Vec<Value> = serde_json::from_str(&list).unwrap();
    assert_eq!((status, list.len()), (200, 2));
    let message = list[0]["message"].as_str().unwrap();
    assert!(message.ends_with("this line\\nis poison"), "{message}");
    assert_eq!(list[0]["reason"], "invalid");
    assert!(list[0]["body"].is_string());

    // Requests without a selection, and cross-site requests, change nothing.
    assert_eq!(gateway.admin("DELETE", "/api/v0/dead-letters").await.0, 400);
    let foreign = [("origin", "http://evil.example")];
    let path = "/api/v0/dead-letters/replay?all=true";
    let admin = &gateway.program.admin;
    let response = send_request(admin, "POST", path, &foreign, String::new()).await;
    assert_eq!(response.0, 403);
    assert_eq!(gateway.admin("GET", path).await.0, 405);
    assert_eq!(
        gateway
            .admin("GET", "/api/v0/dead-letters?nonsense=1")
            .await
            .0,
        400
    );

    // Replay one dead letter while the backend still rejects it.
    let path = format!(
        "/api/v0/dead-letters/replay?id={}",
        list[0]["id"].as_str().unwrap()
    );
    let (status, moved) = gateway.admin("POST", &path).await;
    assert_eq!((status, &*moved), (200, "{\"letters\":1,\"items\":1}"));
    gateway
        .until("/metrics", &row("dead_lettered", "invalid", 3))
        .await;
    gateway.until("/metrics", stored_metric).await;
    let (open, output) = command(&["list"], &data);
    assert!(!open && output.contains("in use"), "{output}");
    gateway.end().await;

    let (succeeded, text) = command(&["list", "--signal=logs"], &data);
    assert!(succeeded && text.lines().count() == 2, "{text}");
    let (succeeded, text) = command(&["export"], &data);
    let first: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert!(succeeded && first["body"].is_string(), "{text}");
    let id = format!("--id={}", first["id"].as_str().unwrap());
    let (succeeded, text) = command(&["remove"], &data);
    assert!(!succeeded && text.contains("--all"), "{text}");
    let (succeeded, text) = command(&["remove", &id], &data);
    assert!(succeeded && text.starts_with("1 dead letters"), "{text}");
    let (succeeded, text) = command(&["replay", "--all"], &data);
    assert!(succeeded && text.starts_with("1 dead letters"), "{text}");
    let (succeeded, text) = command(&["list"], &directory.path().join("nowhere"));
    assert!(!succeeded && text.contains("no WAL"), "{text}");

    backend.lenient.store(true, Ordering::Relaxed);
    let gateway = Gateway::start(directory.path(), &address).await;
    gateway.until("/metrics", &row("delivered", "", 4)).await;
    gateway
        .until("/metrics", &stored_metric.replace("} 2", "} 0"))
        .await;
    gateway.end().await;
    assert_eq!((backend.arrived("good"), backend.arrived("poison")), (3, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_for_a_removed_destination_warns() {
    let directory = tempfile::tempdir().unwrap();
    let address = RejectingBackend::default().start().await;
    let gateway = Gateway::start(directory.path(), &address).await;
    let json = [("content-type", "application/json")];
    let response = send_request(&gateway.http, "POST", "/v1/logs", &json, logs(&["poison"])).await;
    assert_eq!(response.0, 200, "{response:?}");
    let rejected = "outcome=\"dead_lettered\",reason=\"invalid\"} 1";
    gateway.until("/metrics", rejected).await;
    gateway.end().await;

    let program = test_support::Gateway::start(directory.path(), "logging { }", &[]).await;
    let program = program.unwrap();
    let http = String::new();
    let gateway = Gateway { program, http };
    let path = "/api/v0/dead-letters/replay?all=true";
    let (status, moved) = gateway.admin("POST", path).await;
    assert_eq!(status, 200, "{moved}");
    let warning = "queued for otelcol.exporter.otlphttp.out, which is not in the configuration";
    assert!(moved.contains(warning), "{moved}");
    gateway.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_destination_receives_nothing_until_resumed() {
    const DESTINATION: &str = "otelcol.exporter.otlphttp.out";
    let directory = tempfile::tempdir().unwrap();
    let backend = RejectingBackend::default();
    let address = backend.start().await;
    let gateway = Gateway::start(directory.path(), &address).await;
    let json = [("content-type", "application/json")];
    let send = async |gateway: &Gateway, line: &str| {
        let response = send_request(&gateway.http, "POST", "/v1/logs", &json, logs(&[line])).await;
        assert_eq!(response.0, 200, "{}", response.1);
    };
    let row = |name: &str, more: &str, value: u32| {
        format!("{name}{{component=\"{DESTINATION}\",signal=\"logs\",tenant=\"\"{more}}} {value}")
    };
    let delivered = |items| {
        let outcome = ",outcome=\"delivered\",reason=\"\"";
        row("corten_ledger_items_total", outcome, items)
    };
    let remote = |arguments: &[&str], gateway: &Gateway| {
        let server = format!("--server=http://{}", gateway.program.admin);
        let (status, text) = capture(corten().args(arguments).arg(server));
        (status.success(), text)
    };
    send(&gateway, "good 1").await;
    gateway.until("/metrics", &delivered(1)).await;

    // GET requests and cross-site requests cannot pause a destination.
    let path = format!("/api/v0/queues/pause?component={DESTINATION}");
    let foreign = [("origin", "http://evil.example")];
    let response = send_request(
        &gateway.program.admin,
        "POST",
        &path,
        &foreign,
        String::new(),
    )
    .await;
    assert_eq!(response.0, 403);
    assert_eq!(gateway.admin("GET", &path).await.0, 405);
    let (is_done, output) = remote(&["queue", "pause", "otelcol.exporter.otlp.out"], &gateway);
    assert!(!is_done && output.contains(DESTINATION), "{output}");

    let paused = remote(&["queue", "pause", DESTINATION], &gateway);
    assert_eq!(paused, (true, format!("paused: {DESTINATION}\n")));
    send(&gateway, "good 2").await;
    gateway
        .until("/metrics", &row("corten_queue_items", "", 1))
        .await;
    let (is_healthy, output) = remote(&["status"], &gateway);
    assert!(
        is_healthy && output.contains("corten queue resume"),
        "{output}"
    );
    gateway.end().await;

    let gateway = Gateway::start(directory.path(), &address).await;
    gateway
        .until("/metrics", &row("corten_queue_paused", "", 1))
        .await;
    gateway
        .until("/metrics", &row("corten_queue_items", "", 1))
        .await;
    assert_eq!(backend.arrived("good"), 1);
    let endpoint = format!("{DESTINATION}#eu");
    let (is_done, output) = remote(&["queue", "resume", &endpoint], &gateway);
    let instead = format!("resume {DESTINATION}\n");
    assert!(!is_done && output.ends_with(&instead), "{output}");
    let resumed = remote(&["queue", "resume", DESTINATION], &gateway);
    assert_eq!(resumed, (true, format!("resumed: {DESTINATION}\n")));
    gateway.until("/metrics", &delivered(2)).await;
    gateway.end().await;
    assert_eq!(backend.arrived("good"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn parked_items_are_exposed_and_can_be_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let backend = RejectingBackend::default();
    let gateway = Gateway::start(directory.path(), &backend.start().await).await;
    let json = [("content-type", "application/json")];
    let body = logs(&["good 1", "suspicious", "good 2"]);
    assert_eq!(
        send_request(&gateway.http, "POST", "/v1/logs", &json, body)
            .await
            .0,
        200
    );

    let labels = r#"component="otelcol.exporter.otlphttp.out",signal="logs",tenant="""#;
    for metric in ["corten_queue_parked_items", "corten_queue_items"] {
        gateway
            .until("/metrics", &format!("{metric}{{{labels}}} 1"))
            .await;
    }
    assert_eq!(backend.arrived("good"), 2);
    gateway
        .until("/-/healthy", "All Corten components are healthy")
        .await;

    let drop = [
        "queue",
        "drop",
        "otelcol.exporter.otlphttp.out",
        "--parked",
        "--yes",
    ];
    let (status, output) = capture(
        corten()
            .args(drop)
            .arg(format!("--server=http://{}", gateway.program.admin)),
    );
    assert!(
        status.success() && output.contains("items deleted: 1"),
        "{output}"
    );
    gateway.end().await;
}
