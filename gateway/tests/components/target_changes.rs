//! Work on unchanged targets continues while other targets, credentials and components change.

use std::{fs, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Request, State},
    response::IntoResponse,
};
use corten::{
    batch::MemoryBudget,
    graph::{Engine, HealthState, Stability, StateKind},
    registry::REGISTRY,
    services::Services,
    telemetry::LogHandle,
};
use parking_lot::Mutex;
use serde_json::json;
use syntax::SourceFile;
use tempfile::TempDir;
use test_support::{eventually, wait_until};
use tokio::{task::JoinSet, time::sleep};

/// The path and `Authorization` header of each request.
type RequestLog = Arc<Mutex<Vec<(String, String)>>>;

/// Serves discovery, tokens, containers and pods. Any other response never ends.
async fn respond(State(requests): State<RequestLog>, request: Request) -> impl IntoResponse {
    let header = |name| {
        request
            .headers()
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    };
    let path = request.uri().path();
    requests
        .lock()
        .push((path.to_owned(), header("authorization").to_owned()));

    let body = match path.rsplit('/').collect::<Vec<_>>()[..] {
        ["discovery", ..] => {
            Some(json!([{"targets": [header("host")], "labels": {"__metrics_path__": "/stays"}}]))
        }
        ["token", ..] => {
            Some(json!({"access_token": "a", "token_type": "Bearer", "expires_in": 3600}))
        }
        ["json" | "_ping", ..] => Some(json!({"State": {"Running": true}})),
        [name, "pods", ..] => Some(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "uid": "u"},
            "status": {"containerStatuses": [{"name": "c", "containerID": "c", "state": {"running": {}}}]},
        })),
        _ => None,
    };
    let (kind, body) = match body {
        Some(body) => ("application/json", Body::from(body.to_string())),
        None => (
            "text/plain",
            Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>()),
        ),
    };
    ([("content-type", kind)], body)
}

/// A graph of real components, and the server that they contact.
struct ChangingGraph {
    engine: Arc<Engine>,
    address: String,
    requests: RequestLog,
    directory: TempDir,
    _tasks: JoinSet<()>,
}

impl ChangingGraph {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(64 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory.path().join("wal"))).unwrap());
        services.set_storage(directory.path().to_owned());
        let engine = Arc::new(Engine::new(*REGISTRY, Stability::Experimental, services));

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let requests = RequestLog::default();
        let router = Router::new().fallback(respond).with_state(requests.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { axum::serve(listener, router).await.unwrap() });
        let followed = engine.clone();
        tasks.spawn(async move { followed.follow().await });
        Self {
            engine,
            address,
            requests,
            directory,
            _tasks: tasks,
        }
    }

    /// Replaces the placeholders in a configuration or a file.
    fn expand(&self, template: &str, version: u32) -> String {
        let file = self.directory.path().join("file");
        template
            .replace(
                "STAYS",
                r#"{__address__ = "ADDRESS", __metrics_path__ = "/stays"}"#,
            )
            .replace(
                "OTHER",
                r#"{__address__ = "ADDRESS", __metrics_path__ = "/VERSION"}"#,
            )
            .replace(
                "TIMING",
                "scrape_interval = \"1s\"\nscrape_timeout = \"1s\"",
            )
            .replace(
                "POLLED_FILE",
                &format!("filename = {file:?}\ndetector = \"poll\"\npoll_frequency = \"50ms\""),
            )
            .replace("ADDRESS", &self.address)
            .replace("VERSION", &format!("v{version}"))
    }

    async fn load(&self, template: &str, version: u32) {
        let files = [SourceFile::new(
            "test.alloy",
            self.expand(template, version),
        )];
        if let Err(diagnostics) = self.engine.load(&files).await {
            panic!("{}", diagnostics.render());
        }
    }

    /// The credentials of each request whose path contains `part`.
    fn credentials(&self, part: &str) -> Vec<String> {
        let requests = self.requests.lock();
        let matching = requests.iter().filter(|(path, _)| path.contains(part));
        matching
            .map(|(_, credentials)| credentials.clone())
            .collect()
    }

    async fn is_reported_down(&self, target: &str) -> bool {
        let nodes = self.engine.view().await;
        let mut states = nodes.iter().flat_map(|node| node.states.all());
        states.any(|state| state.kind == StateKind::Down && state.name.contains(target))
    }

    /// Applies new versions of a configuration or its file until `is_done`.
    async fn change_until(config: &str, file: &str, is_done: impl AsyncFn(&Self) -> bool) -> Self {
        let graph = Self::start().await;
        let changing = async {
            let written = graph.directory.path().join("written");
            for version in 0.. {
                fs::write(&written, graph.expand(file, version)).unwrap();
                fs::rename(&written, written.with_file_name("file")).unwrap();
                if version == 0 || file.is_empty() {
                    graph.load(config, version).await;
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = changing => {}
            is_done = wait_until(async || is_done(&graph).await) => assert!(is_done, "{config}"),
        }
        graph.engine.stop().await;
        graph
    }
}

/// A scrape of the hung target reaches its timeout only if none of the changes cancels it.
async fn assert_scrapes_finish(config: &str, file: &str) -> ChangingGraph {
    ChangingGraph::change_until(config, file, async |graph| {
        graph.is_reported_down("stays").await && graph.credentials("stays").len() > 1
    })
    .await
}

fn scraper(arguments: &str) -> String {
    format!("\nprometheus.scrape \"a\" {{\nTIMING\nforward_to = []\n{arguments}\n}}\n")
}

#[tokio::test]
async fn new_targets_keep_scrapes_and_tokens() {
    let config = scraper(
        r#"targets = [STAYS, OTHER]
        oauth2 {
            client_id     = "a"
            client_secret = "b"
            token_url     = "http://ADDRESS/token"
        }"#,
    );
    let graph = assert_scrapes_finish(&config, "").await;
    // On a busy host the first scrape can time out while it requests the token, so count from the
    // first scrape that had one.
    assert!(!graph.credentials("/token").is_empty());
    let requests = graph.requests.lock();
    let paths = requests.iter().map(|(path, _)| path);
    let mut later = paths.skip_while(|path| path.contains("/token"));
    assert!(later.all(|path| !path.contains("/token")));
}

#[tokio::test]
async fn rotated_password_applies_from_the_next_scrape() {
    let scraper = scraper("targets = [STAYS]\nbearer_token = local.file.a.content");
    let config = format!("local.file \"a\" {{\nPOLLED_FILE\n}}{scraper}");
    ChangingGraph::change_until(&config, "VERSION", async |graph| {
        let tokens = graph.credentials("stays");
        graph.is_reported_down("stays").await && tokens.first() != tokens.last()
    })
    .await;
}

#[tokio::test]
async fn polled_module_keeps_scrapes() {
    let module = format!("declare \"b\" {{{}}}", scraper("targets = [STAYS, OTHER]"));
    assert_scrapes_finish(
        "import.file \"a\" {\nPOLLED_FILE\n}\na.b \"c\" { }",
        &module,
    )
    .await;
}

#[tokio::test]
async fn foreach_keeps_the_scrapes_of_other_items() {
    let scraper = scraper(r#"targets = [{__address__ = "ADDRESS", __metrics_path__ = path}]"#);
    let config = format!(
        r#"local.file "a" {{
            POLLED_FILE
        }}
        foreach "a" {{
            collection = [local.file.a.content, "/stays"]
            var        = "path"
            template {{{scraper}}}
        }}"#
    );
    assert_scrapes_finish(&config, "/VERSION").await;
}

#[tokio::test]
async fn renamed_discovery_keeps_scrapes() {
    let discovery = r#"discovery.http "VERSION" { url = "http://ADDRESS/discovery" }"#;
    let scraper = scraper("targets = discovery.http.VERSION.targets");
    assert_scrapes_finish(&format!("{discovery}{scraper}"), "").await;
}

#[tokio::test]
async fn retained_targets_are_no_duplicates_and_fit_the_limit() {
    let target = |path: &str, label: &str| {
        format!(r#"{{__address__ = "ADDRESS", __metrics_path__ = "/{path}", a = "{label}"}}"#)
    };
    let config = |targets: String| {
        let scraper = scraper(&format!("targets = {targets}\ntarget_limit = 3"));
        format!("discovery.http \"a\" {{ url = \"http://ADDRESS/hangs\" }}{scraper}")
    };
    let graph = ChangingGraph::start().await;
    let has_only = async |expected: [&str; 3]| {
        let detail = graph.engine.detail("prometheus.scrape.a").await.unwrap();
        let shown = syntax::status::statements_to_json(&detail.debug_info).to_string();
        detail.debug_info.len() == 3 && expected.iter().all(|label| shown.contains(label))
    };

    let old = [
        target("a", "before"),
        target("b", "retained"),
        target("c", "surplus"),
    ];
    graph.load(&config(format!("[{}]", old.join(","))), 0).await;
    eventually(async || has_only(["before", "retained", "surplus"]).await).await;

    let new = [target("a", "edited"), target("d", "added")].join(",");
    graph
        .load(
            &config(format!("array.concat([{new}], discovery.http.a.targets)")),
            0,
        )
        .await;
    eventually(async || has_only(["edited", "added", "retained"]).await).await;
    graph.engine.stop().await;
}

#[tokio::test]
async fn each_invalid_target_and_file_is_listed_until_it_is_removed() {
    let graph = ChangingGraph::start().await;
    let path = |name: &str| graph.directory.path().join(format!("{name}.json"));
    for (name, text) in [("a", "[]"), ("b", "{"), ("c", "{")] {
        fs::write(path(name), text).unwrap();
    }
    let discovery = format!("discovery.file \"a\" {{ files = [{:?}] }}", path("*"));
    let view = async |id: &str| graph.engine.detail(id).await.unwrap().view;
    let failures = async |id: &str| view(id).await.states.of_kind(StateKind::Failed, 0).1;

    let invalid =
        scraper(r#"targets = [{__address__ = "ADDRESS/a"}, {__address__ = "ADDRESS/b"}]"#);
    graph.load(&format!("{discovery}{invalid}"), 0).await;
    eventually(async || failures("prometheus.scrape.a").await == 2).await;
    eventually(async || failures("discovery.file.a").await == 2).await;
    assert_eq!(
        view("discovery.file.a").await.health.state,
        HealthState::Healthy
    );

    fs::remove_file(path("c")).unwrap();
    graph
        .load(&format!("{discovery}{}", scraper("targets = []")), 0)
        .await;
    eventually(async || failures("prometheus.scrape.a").await == 0).await;
    eventually(async || failures("discovery.file.a").await == 1).await;
    graph.engine.stop().await;
}

#[tokio::test]
async fn renamed_output_keeps_scrapes() {
    let output = r#"prometheus.relabel "VERSION" { forward_to = [] }"#;
    let scraper =
        scraper("targets = [STAYS]").replace("[]", "[prometheus.relabel.VERSION.receiver]");
    assert_scrapes_finish(&format!("{output}{scraper}"), "").await;
}

#[tokio::test]
async fn new_targets_keep_probes() {
    let exporter = r#"prometheus.exporter.blackbox "a" {
        config  = "{modules: {http_2xx: {prober: http}}}"
        targets = [
            {name = "a", address = "http://ADDRESS/stays"},
            {name = "b", address = "http://ADDRESS/VERSION"},
        ]
    }"#;
    let scraper = scraper("targets = prometheus.exporter.blackbox.a.targets");
    assert_scrapes_finish(&format!("{exporter}{scraper}"), "").await;
}

#[tokio::test]
async fn new_targets_keep_profile_scrapes() {
    let config = r#"pyroscope.scrape "a" {
        TIMING
        forward_to = []
        targets    = [
            {__address__ = "ADDRESS", __profile_path__ = "/stays"},
            {__address__ = "ADDRESS", __profile_path__ = "/VERSION"},
        ]
        profiling_config {
            profile.process_cpu { enabled = false }
        }
    }"#;
    assert_scrapes_finish(config, "").await;
}

#[tokio::test]
async fn new_endpoints_keep_the_schedule_of_http_checks() {
    let config = r#"otelcol.receiver.httpcheck "a" {
        collection_interval = "500ms"
        target { endpoints = ["http://ADDRESS/stays", "http://ADDRESS/VERSION"] }
        output { }
    }"#;
    // A restart would repeat the initial delay of one second.
    ChangingGraph::change_until(config, "", async |graph| {
        graph.credentials("stays").len() > 1
            && graph.credentials("/v").len() > graph.credentials("/v0").len()
    })
    .await;
}

#[tokio::test]
async fn new_outputs_keep_the_token_of_a_scraping_receiver() {
    let config = r#"otelcol.receiver.nginx "a" {
        endpoint            = "http://ADDRESS/json"
        collection_interval = "50ms"
        timeout             = "1m"
        oauth2 {
            client_id     = "a"
            client_secret = "b"
            token_url     = "http://ADDRESS/token"
        }
        output { metrics = [otelcol.processor.batch.VERSION.input] }
    }
    otelcol.processor.batch "VERSION" {
        output { }
    }"#;
    let graph = ChangingGraph::start().await;
    for version in 0..2 {
        graph.load(config, version).await;
        // One scrape may have started before the reload.
        let started = graph.credentials("/json").len() + 1;
        eventually(async || graph.credentials("/json").len() > started).await;
    }
    assert_eq!(graph.credentials("/token").len(), 1);
    graph.engine.stop().await;
}

/// Each version adds a container and changes the token.
async fn assert_log_stays_open(config: &str) {
    let graph = ChangingGraph::start().await;
    for version in 0..3 {
        graph.load(config, version).await;
        let added = format!("/v{version}/log");
        eventually(async || {
            graph.credentials(&added) == [format!("Bearer v{version}")]
                && !graph.credentials("/stays/log").is_empty()
        })
        .await;
    }
    assert_eq!(graph.credentials("/stays/log"), ["Bearer v0"]);
    graph.engine.stop().await;
}

#[tokio::test]
async fn new_containers_and_credentials_keep_docker_logs_open() {
    let config = r#"loki.source.docker "a" {
        host       = "http://ADDRESS"
        forward_to = []
        targets    = [
            {__meta_docker_container_id = "stays", __meta_unused = "VERSION"},
            {__meta_docker_container_id = "VERSION"},
        ]
        http_client_config { bearer_token = "VERSION" }
    }"#;
    assert_log_stays_open(config).await;
}

#[tokio::test]
async fn new_pods_and_credentials_keep_pod_logs_open() {
    let config = r#"loki.source.kubernetes "a" {
        forward_to = []
        targets    = [{__pod_name__ = "stays", POD}, {__pod_name__ = "VERSION", POD}]
        client {
            api_server   = "http://ADDRESS"
            bearer_token = "VERSION"
        }
    }"#;
    let pod = r#"__pod_namespace__ = "n", __pod_container_name__ = "c", __pod_uid__ = "u""#;
    assert_log_stays_open(&config.replace("POD", pod)).await;
}
