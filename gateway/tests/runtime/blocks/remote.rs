//! The `remotecfg` block against a mock server.

use std::sync::Arc;

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing,
};
use config::remotecfg::messages::{
    ConfigStatus, GetConfigRequest, GetConfigResponse, RegisterCollectorRequest,
    UnregisterCollectorRequest,
};
use parking_lot::Mutex;
use prost::Message;
use test_support::{TIMEOUT, eventually, free_address};
use tokio::{net::TcpListener, task::JoinHandle, time::Duration};

use crate::blocks::{gateway::Gateway, live::send_log};

/// How the server responds to a request for the configuration.
#[derive(Clone, Copy, Default, PartialEq)]
enum ResponseMode {
    /// A valid response.
    #[default]
    Good,
    /// No response.
    Silent,
    /// A body above the size limit.
    Endless,
    /// Invalid protobuf.
    Garbled,
    /// An HTML page.
    Page,
}

/// The server's configuration and the requests it has received.
#[derive(Default)]
struct ServerState {
    mode: ResponseMode,
    content: String,
    hash: String,
    registered: Vec<RegisterCollectorRequest>,
    polls: Vec<GetConfigRequest>,
    unregistered: Vec<String>,
}

struct MockServer {
    url: String,
    state: Arc<Mutex<ServerState>>,
    task: JoinHandle<()>,
}

impl MockServer {
    async fn start(content: &str) -> Self {
        let state = Arc::new(Mutex::new(ServerState::default()));
        let router = Router::new()
            .route(
                "/fleet/collector.v1.CollectorService/{method}",
                routing::post(handle_request),
            )
            .with_state(state.clone());
        let listener = TcpListener::bind(free_address()).await.unwrap();
        let url = format!("http://{}/fleet/", listener.local_addr().unwrap());
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        let server = Self { url, state, task };
        server.set_content(content);
        server
    }

    fn set_mode(&self, mode: ResponseMode) {
        self.state.lock().mode = mode;
    }

    fn set_content(&self, content: &str) {
        let mut state = self.state.lock();
        state.content = content.to_owned();
        state.hash = format!("hash of {content}");
        state.polls.clear();
    }

    /// Waits until the gateway reports this status, and returns the error message.
    async fn wait_for_status(&self, status: ConfigStatus) -> String {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let found = self.state.lock().polls.iter().find_map(|request| {
                let reported = request.remote_config_status.as_ref()?;
                (reported.status() == status).then(|| reported.error_message.clone())
            });
            if let Some(reason) = found {
                return reason;
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "status {status:?} was not reported"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

async fn handle_request(
    State(state): State<Arc<Mutex<ServerState>>>,
    Path(method): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    // ann:secret
    if headers
        .get(header::AUTHORIZATION)
        .is_none_or(|value| value != "Basic YW5uOnNlY3JldA==")
    {
        let error = r#"{"code":"unauthenticated","message":"who are you?"}"#;
        return (StatusCode::UNAUTHORIZED, error).into_response();
    }
    assert_eq!(headers[header::CONTENT_TYPE], "application/proto");
    assert_eq!(headers["connect-protocol-version"], "1");

    let mode = state.lock().mode;
    let proto = [(header::CONTENT_TYPE, "application/proto")];
    match mode {
        ResponseMode::Good => {}
        ResponseMode::Silent => std::future::pending().await,
        ResponseMode::Endless => return (proto, vec![0; 17 << 20]).into_response(),
        ResponseMode::Garbled => return (proto, vec![0xff; 100]).into_response(),
        ResponseMode::Page => return "<html>".into_response(),
    }

    let mut state = state.lock();
    let response = match method.as_str() {
        "RegisterCollector" => {
            state
                .registered
                .push(RegisterCollectorRequest::decode(body).unwrap());
            Vec::new()
        }
        "UnregisterCollector" => {
            state
                .unregistered
                .push(UnregisterCollectorRequest::decode(body).unwrap().id);
            Vec::new()
        }
        "GetConfig" => {
            let request = GetConfigRequest::decode(body).unwrap();
            let not_modified = request.hash == state.hash;
            state.polls.push(request);
            let response = GetConfigResponse {
                content: if not_modified {
                    String::new()
                } else {
                    state.content.clone()
                },
                hash: state.hash.clone(),
                not_modified,
            };
            response.encode_to_vec()
        }
        other => panic!("no method {other}"),
    };
    (proto, response).into_response()
}

fn remotecfg_block(url: &str, name: &str, password: &str) -> String {
    format!(
        "remotecfg {{
            url        = \"{url}\"
            id         = \"gateway-1\"
            name       = \"{name}\"
            attributes = {{\"stage\" = \"test\"}}
            basic_auth {{
                username = \"ann\"
                password = \"{password}\"
            }}
        }}
        otelcol.exporter.debug \"local\" {{ }}"
    )
}

/// A pipeline with a receiver at this address.
fn remote_pipeline(receiver: std::net::SocketAddr) -> String {
    format!(
        "otelcol.receiver.otlp \"r\" {{
            http {{
                endpoint = \"{receiver}\"
            }}
            output {{
                logs = [otelcol.exporter.debug.d.input]
            }}
        }}
        otelcol.exporter.debug \"d\" {{ }}"
    )
}

async fn remote_components(gateway: &Gateway) -> String {
    gateway.get(COMPONENTS, &[]).await.1
}

/// Waits until the admin server's response contains `expected`.
async fn wait_for_text(gateway: &Gateway, path: &str, expected: &str) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let (_, text) = gateway.get(path, &[]).await;
        if text.contains(expected) {
            return;
        }
        let is_late = tokio::time::Instant::now() > deadline;
        assert!(!is_late, "{expected:?} is not in {text}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

const COMPONENTS: &str = "/api/v0/web/remotecfg/components";
const BLOCK: &str = "/api/v0/web/components/remotecfg";

#[tokio::test]
async fn remote_configuration_runs_alongside_local_one() {
    let receiver = free_address();
    let good = remote_pipeline(receiver);
    let server = MockServer::start(&good).await;
    let gateway = Gateway::start(&remotecfg_block(&server.url, "first", "secret")).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    send_log(receiver, "hello").await;
    {
        let state = server.state.lock();
        let registered = &state.registered[0];
        assert_eq!((&*registered.id, &*registered.name), ("gateway-1", "first"));
        let attributes = &registered.local_attributes;
        assert_eq!(attributes["stage"], "test");
        assert_eq!(attributes["collector.os"], std::env::consts::OS);
        assert_eq!(attributes["collector.version"], env!("CARGO_PKG_VERSION"));
        let last = state.polls.last().unwrap();
        // It is reported once, when it starts to run, which can be before it is cached and applied.
        let mut polls = state.polls.iter().rev();
        let effective = polls.find_map(|poll| poll.effective_config.as_ref());
        let effective = effective.unwrap().config_map.as_ref().unwrap();
        assert_eq!(effective.config_map[""].body, good.as_bytes());
        assert_eq!(last.hash, state.hash);
    }
    let components = remote_components(&gateway).await;
    assert!(
        components.contains("\"localID\":\"otelcol.receiver.otlp.r\""),
        "{components}"
    );
    assert!(
        components.contains("\"moduleID\":\"remotecfg\""),
        "{components}"
    );
    let (_, local) = gateway.get("/api/v0/web/components", &[]).await;
    assert!(
        local.contains("debug.local") && !local.contains("receiver"),
        "{local}"
    );
    let (_, page) = gateway.get("/graph", &[]).await;
    assert!(page.contains("href=\"/graph/remotecfg\""), "{page}");
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    for line in [
        "remotecfg_last_load_successful 1",
        "remotecfg_load_failures_total 0",
        "remotecfg_load_attempts_total 1",
    ] {
        assert!(
            metrics.lines().any(|found| found == line),
            "{line}\n{metrics}"
        );
    }

    // An invalid configuration is reported, and the previous one keeps running.
    server.set_content("otelcol.exporter.debug \"d\" { }\nlogging { }\nnonsense \"x\" { }");
    gateway
        .load(&remotecfg_block(&server.url, "second", "secret"))
        .await
        .unwrap();
    let reason = server.wait_for_status(ConfigStatus::Failed).await;
    assert!(
        reason.contains("remotecfg:3:1: cannot find the definition"),
        "{reason}"
    );
    assert!(reason.contains("\"logging\" is not allowed"), "{reason}");
    send_log(receiver, "still there").await;
    assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
    wait_for_text(&gateway, BLOCK, "partly failing").await;
    assert_eq!(gateway.get("/-/healthy", &[]).await.0, 200);

    // It also keeps running if the server rejects the credentials.
    gateway
        .load(&remotecfg_block(&server.url, "second", "wrong"))
        .await
        .unwrap();
    wait_for_text(&gateway, BLOCK, "who are you?").await;
    eventually(async || gateway.get("/-/healthy", &[]).await.0 == 200).await;
    send_log(receiver, "still there").await;
    let left = server.state.lock().unregistered.clone();
    assert!(left.is_empty(), "a reload must not unregister");

    // Removing the block stops the remote components.
    gateway.load("").await.unwrap();
    tokio::time::timeout(TIMEOUT, async {
        while remote_components(&gateway).await.contains("otelcol") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .unwrap();
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    assert!(!metrics.contains("remotecfg_hash{"), "{metrics}");
}

#[tokio::test]
async fn unregisters_on_block_removal_and_shutdown() {
    let server = MockServer::start("otelcol.exporter.debug \"d\" { }").await;
    let text = remotecfg_block(&server.url, "first", "secret");
    let gateway = Gateway::start(&text).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    gateway.load("").await.unwrap();
    let left = |times: usize| {
        let state = server.state.clone();
        async move {
            let deadline = tokio::time::Instant::now() + TIMEOUT;
            while state.lock().unregistered.len() < times {
                assert!(
                    tokio::time::Instant::now() < deadline,
                    "the gateway did not unregister"
                );
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    left(1).await;
    server.set_content("otelcol.exporter.debug \"e\" { }");
    gateway.load(&text).await.unwrap();
    server.wait_for_status(ConfigStatus::Applied).await;
    gateway.app.drain().await;
    left(2).await;
    assert_eq!(server.state.lock().unregistered, ["gateway-1", "gateway-1"]);
}

#[tokio::test]
async fn cached_configuration_runs_while_server_is_down() {
    let receiver = free_address();
    let server = MockServer::start(&remote_pipeline(receiver)).await;
    let text = remotecfg_block(&server.url, "first", "secret");
    let gateway = Gateway::start(&text).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    server.task.abort();
    let gateway = gateway.restart(&text).await;
    wait_for_text(&gateway, COMPONENTS, "otelcol.receiver.otlp.r").await;
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    assert!(metrics.contains("remotecfg_hash{hash="), "{metrics}");
    assert!(
        !metrics.contains("remotecfg_last_received_hash{"),
        "{metrics}"
    );
}

#[tokio::test]
async fn hanging_or_invalid_server_keeps_configuration_running() {
    let receiver = free_address();
    let server = MockServer::start(&remote_pipeline(receiver)).await;
    let text = remotecfg_block(&server.url, "first", "secret");
    let gateway = Gateway::start(&text).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    for (mode, expected) in [
        (ResponseMode::Endless, "larger than"),
        (ResponseMode::Garbled, "failed to decode the response"),
        (ResponseMode::Page, "not an alloy-remote-config API server"),
    ] {
        server.set_mode(mode);
        let other = remotecfg_block(&server.url, expected, "secret");
        gateway.load(&other).await.unwrap();
        wait_for_text(&gateway, BLOCK, expected).await;
        assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
        send_log(receiver, "still there").await;
    }
    // The cached configuration starts without waiting for an unresponsive server.
    server.set_mode(ResponseMode::Silent);
    let gateway = gateway.restart(&text).await;
    wait_for_text(&gateway, COMPONENTS, "otelcol.receiver.otlp.r").await;
    assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    assert!(
        metrics.contains("remotecfg_load_attempts_total 0"),
        "the first poll should still be pending: {metrics}"
    );
}

#[tokio::test]
async fn corrupt_cache_does_not_prevent_startup() {
    let server = MockServer::start("otelcol.exporter.debug \"d\" { }").await;
    let text = remotecfg_block(&server.url, "first", "secret");
    let gateway = Gateway::start(&text).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    let cached = std::fs::read_dir(gateway.directory().join("remotecfg")).unwrap();
    let cached: Vec<_> = cached
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_none())
        .collect();
    assert_eq!(cached.len(), 1, "{cached:?}");
    std::fs::write(&cached[0], b"otelcol.\xff{").unwrap();
    server.task.abort();
    let gateway = gateway.restart(&text).await;
    wait_for_text(&gateway, BLOCK, "unhealthy").await;
    assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
    let (_, local) = gateway.get("/api/v0/web/components", &[]).await;
    assert!(local.contains("debug.local"), "{local}");
    let remote = remote_components(&gateway).await;
    assert!(!remote.contains("otelcol"), "{remote}");
}

#[tokio::test]
#[ignore = "long"]
async fn polling_detects_changed_and_unchanged_configuration() {
    let server = MockServer::start("otelcol.exporter.debug \"d\" { }").await;
    let text = remotecfg_block(&server.url, "first", "secret")
        .replace("remotecfg {", "remotecfg {\npoll_frequency = \"10s\"");
    let gateway = Gateway::start(&text).await;
    server.wait_for_status(ConfigStatus::Applied).await;
    wait_for_text(&gateway, "/metrics", "remotecfg_last_load_not_modified 1\n").await;
    server.set_content("otelcol.exporter.debug \"d\" {");
    let reason = server.wait_for_status(ConfigStatus::Failed).await;
    assert!(reason.contains("remotecfg:1"), "{reason}");
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    assert!(
        metrics.contains("remotecfg_last_load_successful 0\n"),
        "{metrics}"
    );
    server.set_content("otelcol.exporter.debug \"d\" { }");
    server.wait_for_status(ConfigStatus::Applied).await;
    wait_for_text(&gateway, "/metrics", "remotecfg_last_load_successful 1\n").await;
    // A missing module is retried even if the remote configuration is unchanged.
    let module = gateway.directory().join("module.alloy");
    let import = format!(
        "import.file \"m\" {{ filename = \"{}\" }}",
        module.display()
    );
    server.set_content(&import);
    let reason = server.wait_for_status(ConfigStatus::Failed).await;
    assert!(reason.contains("import.file.m"), "{reason}");
    std::fs::write(module, "").unwrap();
    server.wait_for_status(ConfigStatus::Applied).await;
}

#[tokio::test]
async fn invalid_remotecfg_arguments_are_rejected() {
    let gateway = Gateway::start("remotecfg { }").await;
    for (text, expected) in [
        ("poll_frequency = \"5s\"", "must be at least \\\"10s\\\""),
        (
            "attributes = {\"collector.os\" = \"plan9\"}",
            "are reserved",
        ),
        ("url = \"ftp://a\"", "must start with http://"),
        (
            "bearer_token = \"a\"\nbearer_token_file = \"b\"",
            "mutually exclusive",
        ),
        (
            "url = \"http://a\"\nproxy_url = \"gopher://b\"",
            "proxy_url",
        ),
        ("urll = \"http://a\"", "urll"),
    ] {
        let refused = gateway
            .load(&format!("remotecfg {{\n{text}\n}}"))
            .await
            .unwrap_err();
        assert!(refused.contains(&expected.replace('\\', "")), "{refused}");
    }
}
