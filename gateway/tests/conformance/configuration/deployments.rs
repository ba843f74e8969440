//! Runs `examples/deployment` as an edge agent, a gateway tier and a hybrid, with all signals.

use std::{collections::HashMap, fs, io::Read, path::Path, process::Command, sync::Arc};

use axum::{Router, body::Bytes};
use base64::{Engine, prelude::BASE64_STANDARD};
use config::fleet::FleetListing;
use http::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;
use test_support::{Gateway, capture, free_address, free_port, http_request, wait_until};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

/// The variables that name the backends, with the path that each gets on the mock.
const BACKEND_URLS: [(&str, &str); 6] = [
    ("REMOTE_WRITE_URL", "/mimir/push"),
    ("LOKI_PUSH_URL", "/loki/push"),
    ("PYROSCOPE_URL", "/pyroscope"),
    ("OTLP_METRICS_URL", "/mimir"),
    ("OTLP_LOGS_URL", "/loki"),
    ("OTLP_TRACES_URL", "/tempo"),
];

/// The prefix of each backend's variables, and its name. The name is also its path on the mock,
/// its user and its fallback tenant.
const BACKENDS: [(&str, &str); 4] = [
    ("METRICS", "mimir"),
    ("LOGS", "loki"),
    ("TRACES", "tempo"),
    ("PROFILES", "pyroscope"),
];

/// Has characters that a URL must escape.
const PASSWORD: &str = "hunter2 /#@:+%41";

/// Replaces `0.0.0.0` for the gateway's applications, and differs from the example's loopback.
const PUBLIC_HOST: &str = "127.0.0.2";

const AS_SHOP: (&str, &str) = ("x-scope-orgid", "shop");

/// A request that a backend must receive: its path, its tenant, and a string in its body.
type ExpectedRequest = (&'static str, &'static str, &'static str);

const FROM_APPLICATIONS: [ExpectedRequest; 4] = [
    ("/mimir/v1/metrics", "shop", "orders_open"),
    ("/loki/v1/logs", "shop", "order paid"),
    ("/tempo/v1/traces", "shop", "pay order"),
    ("/pyroscope/ingest", "shop", "main;pay"),
];

const FROM_HOST: [ExpectedRequest; 2] = [
    ("/mimir/push", "", "node_memory_MemTotal_bytes"),
    ("/loki/push", "", "host booted"),
];

const FROM_TARGETS: [ExpectedRequest; 1] = [("/mimir/push", "", "listed-target")];

/// A directory with certificates and a log file, and one mock for all backends.
struct Site {
    directory: TempDir,
    backend: String,
    /// Whether the backends have logins and fallback tenants.
    is_secured: bool,
    /// The ports of `agent.alloy`, which the gateway also serves.
    agent_ports: HashMap<&'static str, String>,
    /// The path, tenant and decompressed body of each request to the mock.
    received: Arc<Mutex<Vec<(String, String, String)>>>,
}

/// A running example.
struct ExampleNode {
    gateway: Gateway,
    /// The ports that replace those of the example.
    ports: HashMap<&'static str, String>,
}

impl Site {
    async fn start(is_secured: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut script = Command::new(format!("{EXAMPLES}/edge/certificates.sh"));
        let (status, output) = capture(script.current_dir(directory.path()));
        assert!(status.success(), "{output}");
        fs::write(directory.path().join("boot.log"), "host booted\n").unwrap();

        let received = Arc::<Mutex<Vec<_>>>::default();
        let requests = Arc::clone(&received);
        let record = move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
            let name = uri.path().split('/').nth(1).unwrap();
            let login = headers
                .get("authorization")
                .map(|value| value.to_str().unwrap().to_owned());
            if login != is_secured.then(|| basic_login(name)) {
                return StatusCode::UNAUTHORIZED;
            }

            let tenant = headers.get("x-scope-orgid");
            let tenant = tenant.map_or("", |value| value.to_str().unwrap());
            let request = (uri.path().to_owned(), tenant.to_owned(), decompress(&body));
            requests.lock().push(request);
            StatusCode::OK
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = listener.local_addr().unwrap().to_string();
        tokio::spawn(async { axum::serve(listener, Router::new().fallback(record)).await });
        Self {
            directory,
            backend,
            is_secured,
            agent_ports: allocate_ports(),
            received,
        }
    }

    fn backend_variables(&self) -> Vec<(String, String)> {
        let url =
            |(name, path): (&str, &str)| (name.into(), format!("http://{}{path}", self.backend));
        let mut variables: Vec<(String, String)> = BACKEND_URLS.map(url).into();
        if self.is_secured {
            for (prefix, name) in BACKENDS {
                for (suffix, value) in
                    [("USERNAME", name), ("PASSWORD", PASSWORD), ("TENANT", name)]
                {
                    variables.push((format!("{prefix}_{suffix}"), value.to_owned()));
                }
            }
        }
        variables
    }

    /// Reads an example. Only its ports, paths and agent ID change, and it listens only on loopback.
    fn read_example(&self, file: &str, ports: &HashMap<&str, String>) -> String {
        let text = fs::read_to_string(format!("{EXAMPLES}/deployment/{file}")).unwrap();
        let is_end = |character: char| !character.is_ascii_digit();
        let pieces = text.split_inclusive(is_end).map(|piece| {
            let (number, rest) = piece.split_at(piece.find(is_end).unwrap_or(piece.len()));
            ports.get(number).map_or(number, String::as_str).to_owned() + rest
        });
        let directory = self.directory.path().display();
        pieces
            .collect::<String>()
            .replace(
                "\"true\" = \"0.0.0.0",
                &format!("\"true\" = \"{PUBLIC_HOST}"),
            )
            .replace("0.0.0.0", "127.0.0.1")
            .replace("id  = constants.hostname", "id = sys.env(\"HOSTNAME\")")
            .replace("tls/", &format!("{directory}/tls/"))
            .replace("filename = \"", &format!("filename = \"{directory}/"))
            .replace("targets/", &format!("{directory}/"))
            .replace("/var/log/", &format!("{directory}/"))
    }

    async fn run(&self, name: &str, flags: &[&str], variables: &[(String, String)]) -> ExampleNode {
        let ports = if name == "gateway" {
            allocate_ports()
        } else {
            self.agent_ports.clone()
        };
        let config = self.read_example(&format!("{name}.alloy"), &ports);
        let directory = tempfile::tempdir_in(&self.directory).unwrap().keep();
        let variables: Vec<_> = variables.iter().map(|(k, v)| (&**k, &**v)).collect();
        let gateway = Gateway::start_in(&directory, &config, flags, &variables).await;
        ExampleNode {
            gateway: gateway.unwrap(),
            ports,
        }
    }

    /// Runs the gateway as a cluster of one node, with a scrape target.
    async fn run_gateway(&self, extra: &[(String, String)]) -> ExampleNode {
        let gossip = format!("--cluster.listen-addr={}", free_address());
        let peers = format!("--cluster.peer-listen-addr={}", free_address());
        let flags = [
            "--cluster.enabled",
            "--cluster.insecure-gossip",
            &gossip,
            &peers,
        ];
        write_targets(self.directory.path(), &self.backend);
        for file in ["agent.alloy", "next.alloy"] {
            let text = self.read_example(file, &self.agent_ports);
            fs::write(self.directory.path().join(file), text).unwrap();
        }
        let mut variables = self.backend_variables();
        variables.extend_from_slice(extra);
        self.run("gateway", &flags, &variables).await
    }

    async fn run_managed_agent(&self, gateway: &ExampleNode, host: &str) -> ExampleNode {
        let variables = self.read_example("hybrid.env", &gateway.ports);
        let variables = variables.lines().filter_map(|line| line.split_once('='));
        let variables = variables.chain([("HOSTNAME", host)]);
        let variables: Vec<_> = variables.map(|(k, v)| (k.into(), v.into())).collect();
        let agent = self.run("managed", &[], &variables).await;
        let listed = format!(r#""id":"{host}""#);
        gateway
            .gateway
            .until("/api/v0/fleet", &listed)
            .await
            .unwrap();
        gateway
            .gateway
            .until("/fleet", "loaded, delivery unverified")
            .await
            .unwrap();
        agent
    }

    /// Expects the same requests with each backend's fallback tenant.
    async fn expect_fallback(&self, expected: &[ExpectedRequest], node: &ExampleNode) {
        for &(path, _, body) in expected {
            let tenant = path.split('/').nth(1).unwrap();
            self.expect(&[(path, tenant, body)], node).await;
        }
    }

    async fn expect(&self, expected: &[ExpectedRequest], node: &ExampleNode) {
        for request in expected {
            let has_arrived = async || {
                self.received.lock().iter().any(|(path, tenant, body)| {
                    (&**path, &**tenant) == (request.0, request.1) && body.contains(request.2)
                })
            };
            let has_arrived = wait_until(has_arrived).await;
            assert!(has_arrived, "{request:?}\n{}", node.gateway.log());
        }
    }
}

impl ExampleNode {
    /// Sends one item of each signal and checks the status of each response.
    async fn send_all_signals(&self, host: &str, extra: &[(&str, &str)], expected: u16) {
        let point = json!({"timeUnixNano": "1767225600000000000", "asInt": "1"});
        let metric = json!({"name": "orders_open", "gauge": {"dataPoints": [point]}});
        let record = json!({"body": {"stringValue": "order paid"}});
        let span =
            json!({"name": "pay order", "traceId": "ab".repeat(16), "spanId": "cd".repeat(8)});
        let metrics = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
        let logs = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]});
        let traces = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
        let json = "application/json";
        for (port, path, kind, body) in [
            ("4318", "/v1/metrics", json, metrics.to_string()),
            ("4318", "/v1/logs", json, logs.to_string()),
            ("4318", "/v1/traces", json, traces.to_string()),
            (
                "4040",
                "/ingest?name=shop",
                "text/plain",
                "main;pay 1".to_owned(),
            ),
        ] {
            let address = format!("{host}:{}", self.ports[port]);
            let mut headers = vec![("content-type", kind)];
            headers.extend_from_slice(extra);
            let response = http_request(&address, Method::POST, path, &headers, body).await;
            let (status, text) = response.unwrap();
            assert_eq!(status, expected, "{path}: {text}");
        }
    }
}

fn basic_login(user: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{user}:{PASSWORD}"))
    )
}

fn allocate_ports() -> HashMap<&'static str, String> {
    let ports = [
        "4040", "4317", "4318", "13100", "14040", "14318", "14320", "19009",
    ];
    ports.map(|port| (port, free_port().to_string())).into()
}

fn write_targets(directory: &Path, address: &str) {
    let groups = json!([{"targets": [address], "labels": {"job": "listed-target"}}]);
    fs::write(directory.join("targets.json"), groups.to_string()).unwrap();
}

/// Returns a body that is in gzip, in Snappy or uncompressed as a string.
fn decompress(body: &[u8]) -> String {
    let mut plain = Vec::new();
    if flate2::read::GzDecoder::new(body)
        .read_to_end(&mut plain)
        .is_err()
    {
        let snappy = snap::raw::Decoder::new().decompress_vec(body);
        plain = snappy.unwrap_or_else(|_| body.to_vec());
    }
    String::from_utf8_lossy(&plain).into_owned()
}

#[tokio::test]
async fn edge_agent_delivers_all_signals() {
    let site = Site::start(false).await;
    let agent = site.run("agent", &[], &site.backend_variables()).await;
    agent.send_all_signals("127.0.0.1", &[AS_SHOP], 200).await;
    site.expect(&FROM_APPLICATIONS, &agent).await;
    site.expect(&FROM_HOST, &agent).await;
}

#[tokio::test]
async fn gateway_tier_delivers_all_signals() {
    let site = Site::start(false).await;
    let gateway = site.run_gateway(&[]).await;
    let receiver = format!("{PUBLIC_HOST}:{}", gateway.ports["4318"]);
    let health = http_request(&receiver, Method::GET, "/-/ready", &[], "").await;
    assert_eq!(health.unwrap().0, 200);
    gateway.send_all_signals(PUBLIC_HOST, &[AS_SHOP], 200).await;
    site.expect(&FROM_APPLICATIONS, &gateway).await;
    site.expect(&FROM_TARGETS, &gateway).await;
}

#[tokio::test]
#[ignore = "long"]
async fn hybrid_delivers_all_signals() {
    let site = Site::start(false).await;
    let gateway = site.run_gateway(&[]).await;
    let agent = site.run_managed_agent(&gateway, "edge-1").await;
    agent.send_all_signals("127.0.0.1", &[AS_SHOP], 200).await;
    site.expect(&FROM_APPLICATIONS, &agent).await;
    site.expect(&FROM_HOST, &agent).await;
}

#[tokio::test]
async fn gateway_has_one_canary_among_two_agents() {
    for (listed, canary, other) in [("", "edge-1", "edge-2"), ("web-1, db-1", "db-1", "db-2")] {
        let site = Site::start(false).await;
        let variable = ("CANARY_IDS".to_owned(), listed.to_owned());
        let node = site.run_gateway(&[variable]).await;
        for id in [canary, other] {
            let agent = site.run_managed_agent(&node, id).await;
            // The agents use the same ports.
            agent.gateway.kill().await.unwrap();
        }

        let change =
            site.read_example("agent.alloy", &site.agent_ports) + "loki.echo \"new\" { }\n";
        fs::write(site.directory.path().join("next.alloy"), change).unwrap();
        node.gateway.until("/fleet", "(canary)").await.unwrap();

        let (_, body) = node.gateway.get("/api/v0/fleet").await.unwrap();
        let listings: Vec<FleetListing> = serde_json::from_str(&body).unwrap();
        let edges = listings[0].edges.iter();
        let roles: HashMap<_, _> = edges.map(|edge| (&*edge.id, edge.is_canary)).collect();
        assert_eq!(roles, HashMap::from([(canary, true), (other, false)]));
    }
}

#[tokio::test]
async fn edge_agent_sends_logins_and_fallback_tenants() {
    let site = Site::start(true).await;
    let agent = site.run("agent", &[], &site.backend_variables()).await;
    agent.send_all_signals("127.0.0.1", &[AS_SHOP], 200).await;
    agent.send_all_signals("127.0.0.1", &[], 200).await;
    site.expect(&FROM_APPLICATIONS, &agent).await;
    site.expect_fallback(&FROM_APPLICATIONS, &agent).await;
    site.expect_fallback(&FROM_HOST, &agent).await;
}

#[tokio::test]
async fn gateway_with_application_password_requires_it() {
    let site = Site::start(true).await;
    let variable = ("APPLICATION_PASSWORD".to_owned(), PASSWORD.to_owned());
    let gateway = site.run_gateway(&[variable]).await;
    let receiver = format!("{PUBLIC_HOST}:{}", gateway.ports["4318"]);
    let health = http_request(&receiver, Method::GET, "/-/ready", &[], "").await;
    assert_eq!(health.unwrap().0, 200);
    gateway.send_all_signals(PUBLIC_HOST, &[AS_SHOP], 401).await;

    let login = basic_login("application");
    let headers = [("authorization", login.as_str()), AS_SHOP];
    gateway.send_all_signals(PUBLIC_HOST, &headers, 200).await;
    gateway
        .send_all_signals(PUBLIC_HOST, &headers[..1], 200)
        .await;
    site.expect(&FROM_APPLICATIONS, &gateway).await;
    site.expect_fallback(&FROM_APPLICATIONS, &gateway).await;
}

#[tokio::test]
async fn gateway_with_backend_passwords_admits_only_agents_and_loopback() {
    let site = Site::start(true).await;
    let gateway = site.run_gateway(&[]).await;
    gateway.send_all_signals("127.0.0.1", &[AS_SHOP], 200).await;
    for port in ["4040", "4317", "4318"] {
        let address = format!("{PUBLIC_HOST}:{}", gateway.ports[port]);
        tokio::net::TcpStream::connect(address).await.unwrap_err();
    }

    let agent = site.run_managed_agent(&gateway, "edge-1").await;
    agent.send_all_signals("127.0.0.1", &[], 200).await;
    site.expect(&FROM_APPLICATIONS, &gateway).await;
    site.expect_fallback(&FROM_APPLICATIONS, &gateway).await;
    site.expect_fallback(&FROM_HOST, &gateway).await;
}
