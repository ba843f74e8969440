//! `fleet.server`, its commands, and edges that verify its configurations.

use std::{fs, net::TcpListener};

use config::{
    fleet::{EdgeStatus, FleetListing},
    remotecfg::{
        Revision,
        messages::{GetConfigRequest, effective_config},
    },
};
use corten::telemetry::build_info::{self, VERSION};
use http::Method;
use prost::Message;
use test_support::{
    capture, corten, eventually, free_address, free_port, http_request, loki::Loki,
};

use crate::blocks::{build_info::COMMIT, gateway::Gateway};

/// `store-1:a` and `office:b`
const STORE: (&str, &str) = ("authorization", "Basic c3RvcmUtMTph");
const OFFICE: (&str, &str) = ("authorization", "Basic b2ZmaWNlOmI=");

const SECRET_CONTENT: &str = "unknown.component \"hunter2\" { }";

struct FleetGateway {
    gateway: Gateway,
    port: u16,
}

impl FleetGateway {
    async fn start(stable: &str) -> Self {
        let fleet = Self {
            gateway: Gateway::unconfigured().await,
            port: free_port(),
        };
        fs::write(fleet.gateway.directory().join("stable"), stable).unwrap();
        fleet.set_canary("").await;
        eventually(async || {
            tokio::net::TcpStream::connect(("127.0.0.1", fleet.port))
                .await
                .is_ok()
        })
        .await;
        fleet
    }

    fn config(&self, canary: &str) -> String {
        let port = self.port;
        let stable = self.gateway.directory().join("stable");
        format!(
            r#"local.file "stable" {{ filename = {stable:?} }}
            otelcol.auth.basic "edges" {{
                delegates = ["office"]
                htpasswd {{ inline = "store-1:a\noffice:b" }}
            }}
            fleet.server "edges" {{
                insecure = true
                http {{
                    listen_address = "127.0.0.1"
                    listen_port = {port}
                    auth = otelcol.auth.basic.edges.handler
                }}
                group "stores" {{
                    match = {{role = "store"}}
                    tenants = ["store-*"]
                    content = local.file.stable.content
                    canary {{
                        content = {canary:?}
                        percent = 100
                    }}
                }}
                group "rest" {{
                    tenants = ["store-*"]
                    content = "// fallback"
                }}
            }}"#
        )
    }

    async fn set_canary(&self, content: &str) {
        fs::write(self.gateway.directory().join("next"), content).unwrap();
        self.gateway.load(&self.config(content)).await.unwrap();
    }

    /// An edge's local configuration. A reload with another name makes the edge poll at once.
    fn edge_config(&self, name: &str) -> String {
        let port = self.port;
        format!(
            r#"remotecfg {{
                url = "http://127.0.0.1:{port}"
                id = "store-1"
                name = "{name}"
                attributes = {{role = "store"}}
                poll_frequency = "10s"
                basic_auth {{
                    username = "store-1"
                    password = "a"
                }}
                verify {{
                    period = "2s"
                    min_volume = 0
                }}
            }}"#
        )
    }

    async fn call(&self, method: &str, role: &str, headers: &[(&str, &str)]) -> (u16, String) {
        let request = GetConfigRequest {
            id: "<b>edge".into(),
            local_attributes: [
                ("role".to_owned(), role.to_owned()),
                ("collector.version".to_owned(), "0.1.0".to_owned()),
            ]
            .into(),
            effective_config: Some(effective_config(SECRET_CONTENT)),
            ..GetConfigRequest::default()
        };
        let address = format!("127.0.0.1:{}", self.port);
        let path = format!("/collector.v1.CollectorService/{method}");
        let mut headers = headers.to_vec();
        headers.push(("content-type", "application/proto"));
        let body = request.encode_to_vec();
        http_request(&address, Method::POST, &path, &headers, body)
            .await
            .unwrap()
    }

    async fn edges(&self) -> Vec<EdgeStatus> {
        let admin = self.gateway.admin.to_string();
        let response = http_request(&admin, Method::GET, "/api/v0/fleet", &[], "").await;
        let mut listings: Vec<FleetListing> = serde_json::from_str(&response.unwrap().1).unwrap();
        listings.remove(0).edges
    }

    async fn has_edge(&self, state: &str) -> bool {
        self.edges().await.iter().any(|edge| edge.state() == state)
    }

    /// Runs `corten fleet`, and returns its exit status and output.
    async fn command(&self, arguments: &str) -> (i32, String) {
        let mut command = corten();
        command.arg("fleet").args(arguments.split(' '));
        command.arg(format!("--server={}", self.gateway.admin));
        command.current_dir(self.gateway.directory());
        let run = tokio::task::spawn_blocking(move || capture(&mut command));
        let (status, output) = run.await.unwrap();
        (status.code().unwrap(), output)
    }
}

fn pipeline(port: u16, exporter: &str, backend: &str) -> String {
    format!(
        r#"loki.source.api "a" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port = {port}
            }}
            forward_to = [loki.write.{exporter}.receiver]
        }}
        loki.write "{exporter}" {{
            endpoint {{
                url = "http://{backend}/loki/api/v1/push"
                batch_wait = "10ms"
            }}
        }}"#
    )
}

/// Returns whether the line was acknowledged.
async fn push_line(port: u16, number: usize) -> bool {
    let address = format!("127.0.0.1:{port}");
    let stream = serde_json::json!({"stream": {"job": "a"}, "values": [["1", number.to_string()]]});
    let body = serde_json::json!({"streams": [stream]}).to_string();
    let headers = [("content-type", "application/json")];
    let response = http_request(&address, Method::POST, "/loki/api/v1/push", &headers, body).await;
    matches!(response, Ok((204, _)))
}

#[tokio::test]
async fn only_a_login_grants_access_to_a_group() {
    let fleet = FleetGateway::start(SECRET_CONTENT).await;
    let claim = ("x-scope-orgid", "store-1");
    for (role, headers, status, expected) in [
        ("store", vec![STORE], 200, SECRET_CONTENT),
        ("other", vec![STORE], 200, "// fallback"),
        ("store", vec![OFFICE, claim], 403, "no group matches"),
        ("store", vec![claim], 401, "unauthenticated"),
    ] {
        let response = fleet.call("GetConfig", role, &headers).await;
        assert!(
            response.0 == status && response.1.contains(expected),
            "{response:?}"
        );
    }
    assert_eq!(fleet.call("RegisterCollector", "", &[OFFICE]).await.0, 200);

    // One login cannot change the record of another.
    fleet.call("UnregisterCollector", "", &[OFFICE]).await;
    let states: Vec<_> = fleet.edges().await.iter().map(EdgeStatus::state).collect();
    assert_eq!(states, ["stopped", "pending"]);

    let without_login = fleet.config("").replace("auth = ", "// ");
    fleet.gateway.load(&without_login).await.unwrap();
    eventually(async || fleet.gateway.get("/-/healthy", &[]).await.0 == 500).await;
    assert_eq!(fleet.call("GetConfig", "store", &[STORE]).await.0, 401);
}

#[tokio::test]
async fn emptied_file_keeps_the_last_valid_content() {
    let fleet = FleetGateway::start("// first").await;
    let file = fleet.gateway.directory().join("stable");
    let serves = async |content: &str| {
        let (status, body) = fleet.call("GetConfig", "store", &[STORE]).await;
        status == 200 && body.contains(content)
    };

    fs::write(&file, "").unwrap();
    eventually(async || {
        fleet
            .gateway
            .get("/", &[])
            .await
            .1
            .contains("is empty, so it is ignored")
    })
    .await;
    eventually(async || serves("// first").await).await;

    fs::write(&file, "// none").unwrap();
    eventually(async || serves("// none").await).await;
    eventually(async || fleet.gateway.get("/-/healthy", &[]).await.0 == 200).await;
}

#[tokio::test]
async fn content_is_never_displayed() {
    let fleet = FleetGateway::start(SECRET_CONTENT).await;
    fleet.set_canary(SECRET_CONTENT).await;
    fleet.call("GetConfig", "store", &[STORE]).await;
    for path in [
        "/api/v0/fleet",
        "/fleet",
        "/api/v0/web/components/fleet.server.edges",
        "/api/v0/web/components/local.file.stable",
        "/component/fleet.server.edges",
        "/component/local.file.stable",
    ] {
        let (status, page) = fleet.gateway.get(path, &[]).await;
        assert!(status == 200 && !page.contains("hunter2"), "{path}: {page}");
    }
    let (_, page) = fleet.gateway.get("/fleet", &[]).await;
    assert!(page.contains("&lt;b&gt;edge"), "{page}");
}

#[tokio::test]
async fn edges_are_listed_with_and_without_a_commit() {
    build_info::init_commit(COMMIT);
    let fleet = FleetGateway::start("// empty").await;
    let _edge = Gateway::start(&fleet.edge_config("new")).await;
    fleet.call("GetConfig", "store", &[STORE]).await;
    eventually(async || {
        let edges = fleet.edges().await;
        edges
            .iter()
            .any(|edge| edge.version == VERSION && edge.commit == COMMIT)
    })
    .await;

    let (_, page) = fleet.gateway.get("/fleet", &[]).await;
    let (_, table) = fleet.command("status").await;
    let new = format!("{VERSION}+{COMMIT}");
    for version in [new.as_str(), "0.1.0"] {
        assert!(page.contains(&format!("<td>{version}</td>")), "{page}");
        assert!(table.contains(&format!(" {version} ")), "{table}");
    }

    let (_, page) = fleet.gateway.get("/fleet?search=0.1.0", &[]).await;
    assert!(page.contains("<td>0.1.0</td>"), "{page}");
    assert!(!page.contains(&format!("<td>{new}</td>")), "{page}");
}

#[tokio::test]
async fn invalid_arguments_are_rejected() {
    let fleet = FleetGateway::start("").await;
    for (valid, invalid, expected) in [
        ("insecure = true", "", "needs a tls block"),
        ("percent = 100", "percent = 101", "from 0 to 100"),
        ("\"rest\"", "\"stores\"", "duplicated"),
    ] {
        let text = fleet.config("").replace(valid, invalid);
        let error = fleet.gateway.load(&text).await.unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn syntax_error_affects_only_its_group_and_fails_validation() {
    let fleet = FleetGateway::start("hunter2 {").await;
    assert_eq!(fleet.call("GetConfig", "other", &[STORE]).await.0, 200);
    let (status, error) = fleet.call("GetConfig", "store", &[STORE]).await;
    assert_eq!(status, 412);
    assert!(fleet.has_edge("failed").await);

    let file = fleet.gateway.directory().join("gateway.alloy");
    fs::write(&file, fleet.config("")).unwrap();
    let (status, output) = capture(corten().arg("validate").arg(file));
    assert!(!status.success(), "{output}");
    for text in [error, output, fleet.command("status").await.1] {
        assert!(
            text.contains("syntax error at line 1") && !text.contains("hunter2"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn unhealthy_edge_is_listed_first_and_repaired_without_a_trial() {
    let port = free_port();
    let broken = pipeline(port, "a", &free_address().to_string());
    let fleet = FleetGateway::start(&broken).await;
    let edge = Gateway::start(&fleet.edge_config("first")).await;
    eventually(async || push_line(port, 0).await).await;
    eventually(async || fleet.has_edge("unhealthy").await).await;
    fleet.call("GetConfig", "other", &[STORE]).await;
    let (_, table) = fleet.command("status").await;
    let first = table.lines().nth(1).unwrap();
    assert!(
        first.contains("unhealthy: remotecfg/loki.write.a") && table.contains("1 unhealthy"),
        "{table}"
    );

    let (loki, backend) = Loki::start().await;
    let line = format!("// corten:skip_trial = {}", Revision::new(&broken).hash);
    fleet
        .set_canary(&format!("{line}\n{}", pipeline(port, "a", &backend)))
        .await;
    edge.load(&fleet.edge_config("second")).await.unwrap();
    for scope in ["", " --all"] {
        let (status, output) = fleet
            .command(&format!("wait stores next --timeout=1m{scope}"))
            .await;
        assert!(status == 0 && output.contains("trial skipped"), "{output}");
    }
    loki.until_lines(1).await;
    eventually(async || fleet.has_edge("unverified").await).await;
}

#[tokio::test]
async fn wrong_endpoint_is_reverted_without_loss_and_a_good_change_is_verified() {
    let (loki, backend) = Loki::start().await;
    let port = free_port();
    let stable = pipeline(port, "default", &backend);
    let fleet = FleetGateway::start(&stable).await;
    let edge = Gateway::start(&fleet.edge_config("first")).await;
    eventually(async || fleet.has_edge("unverified").await).await;
    assert_eq!(fleet.command("wait stores stable --timeout=1ms").await.0, 2);

    fleet
        .set_canary(&pipeline(port, "renamed", &free_address().to_string()))
        .await;
    edge.load(&fleet.edge_config("second")).await.unwrap();
    let mut acknowledged = 0;
    eventually(async || {
        acknowledged += usize::from(push_line(port, acknowledged).await);
        fleet.has_edge("failed").await
    })
    .await;
    let (status, output) = fleet.command("wait stores next --timeout=1m").await;
    assert!(
        status == 1 && output.contains("queues logs without"),
        "{output}"
    );
    let (_, table) = fleet.command("status").await;
    assert!(table.contains(&Revision::new(&stable).hash), "{table}");
    loki.until_lines(acknowledged).await;

    fleet.set_canary(&pipeline(port, "better", &backend)).await;
    edge.load(&fleet.edge_config("third")).await.unwrap();
    let (status, output) = fleet.command("wait stores next --timeout=2m").await;
    assert_eq!(status, 0, "{output}");
}

#[tokio::test]
async fn backlog_of_another_account_stays_behind_at_a_revert() {
    let (loki, backend) = Loki::start().await;
    let port = free_port();
    let fleet = FleetGateway::start(&pipeline(port, "default", &backend)).await;
    let edge = Gateway::start(&fleet.edge_config("first")).await;
    eventually(async || fleet.has_edge("unverified").await).await;

    let trial = pipeline(port, "renamed", &free_address().to_string());
    let trial = trial.replace("batch_wait", "tenant_id = \"other\"\nbatch_wait");
    fleet.set_canary(&trial).await;
    edge.load(&fleet.edge_config("second")).await.unwrap();
    let mut number = 0;
    let mut push_next = async || {
        number += 1;
        push_line(port, number).await
    };
    eventually(async || push_next().await && fleet.has_edge("failed").await).await;

    // The restored exporter sends nothing until the move has been decided.
    let before = loki.lines();
    eventually(async || push_next().await && loki.lines() > before).await;
    let mut queues = edge.app.services().wal().queues();
    queues.retain(|queue| queue.name.contains("loki.write.renamed"));
    assert!(queues.iter().any(|queue| queue.items > 0), "{queues:?}");
    assert!(queues.iter().all(|queue| queue.items == queue.accepted));
}

#[tokio::test]
async fn data_that_a_wrong_endpoint_rejected_is_delivered_after_the_revert() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let wrong = listener.local_addr().unwrap().to_string();
    let router: axum::Router = axum::Router::new()
        .fallback(|_: axum::body::Bytes| async { http::StatusCode::BAD_REQUEST });
    tokio::spawn(async move { axum::serve(listener, router).await });

    let (loki, backend) = Loki::start().await;
    let port = free_port();
    let fleet = FleetGateway::start(&pipeline(port, "a", &backend)).await;
    let edge = Gateway::start(&fleet.edge_config("first")).await;
    eventually(async || fleet.has_edge("unverified").await).await;

    fleet.set_canary(&pipeline(port, "a", &wrong)).await;
    edge.load(&fleet.edge_config("second")).await.unwrap();
    let mut acknowledged = 0;
    eventually(async || {
        acknowledged += usize::from(push_line(port, acknowledged).await);
        fleet.has_edge("failed").await
    })
    .await;
    loki.until_lines(acknowledged).await;
}

#[tokio::test]
async fn port_in_use_fails_and_the_cache_survives_a_restart() {
    let (_loki, backend) = Loki::start().await;
    let port = free_port();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let fleet = FleetGateway::start(&pipeline(port, "a", &backend)).await;
    let edge = Gateway::start(&fleet.edge_config("a")).await;
    eventually(async || fleet.has_edge("unverified").await).await;

    fleet
        .set_canary(&pipeline(taken.local_addr().unwrap().port(), "a", &backend))
        .await;
    let edge = edge.restart(&fleet.edge_config("a")).await;
    eventually(async || fleet.has_edge("failed").await).await;
    assert!(fleet.edges().await[0].reason.contains("cannot listen"));
    eventually(async || push_line(port, 0).await).await;

    // The port of the remote configuration is free once a reload removes that.
    let local = pipeline(port, "a", &backend);
    let both = format!("{local}\n{}", fleet.edge_config("a"));
    assert!(
        edge.load(&both)
            .await
            .unwrap_err()
            .contains("another component")
    );
    edge.load(&local).await.unwrap();
}
