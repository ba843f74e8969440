//! Discovery from a Docker engine that starts late, changes, returns invalid data and stops.

use std::{path::Path, sync::Arc};

use axum::{Router, body::Body, http::Response};
use parking_lot::Mutex;
use test_support::eventually;
use tokio::task::JoinSet;

use crate::discovery::graph::{MockServer, TestGraph, given, json, status, until_given};

/// A container in the network `n`.
fn container_json(id: &str, ip: &str) -> String {
    format!(
        r#"{{"Id": "{id}", "Names": ["/{id}"], "Labels": {{"a": "b"}},
            "Ports": [{{"PrivatePort": 9100, "Type": "tcp"}}],
            "HostConfig": {{"NetworkMode": "n"}},
            "NetworkSettings": {{"Networks": {{"n": {{"NetworkID": "i", "IPAddress": "{ip}"}}}}}}}}"#
    )
}

/// The engine's status and body for the container list. Its networks do not change.
type Containers = Arc<Mutex<(u16, String)>>;

/// Responds like an engine behind a socket proxy that requires an API version.
fn respond_to(path: &str, containers: &Containers) -> Response<Body> {
    if path == "/_ping" {
        let response = Response::builder().header("Api-Version", "1.51");
        return response.body(Body::empty()).unwrap();
    }
    let Some(path) = path.strip_prefix("/v1.51") else {
        return status(403);
    };
    if path.starts_with("/networks") {
        return json(r#"[{"Id": "i", "Name": "n", "Scope": "local"}]"#);
    }
    match &*containers.lock() {
        (200, body) => json(body.clone()),
        (code, _) => status(*code),
    }
}

/// Listens on a socket until the tasks are dropped.
fn serve_socket(socket: &Path, containers: &Containers, tasks: &mut JoinSet<()>) {
    let listener = tokio::net::UnixListener::bind(socket).unwrap();
    let containers = containers.clone();
    let router = Router::new().fallback(async move |request: axum::extract::Request| {
        respond_to(request.uri().path(), &containers)
    });
    tasks.spawn(async move { axum::serve(listener, router).await.unwrap() });
}

#[tokio::test]
async fn targets_follow_socket_engine_and_survive_its_outage() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("d.sock");
    let graph = TestGraph::run(&format!(
        "discovery.docker \"socket\" {{\n host = \"unix://{}\"\n refresh_interval = \"20ms\"\n}}\n\
         test.sink \"socket\" {{\n targets = discovery.docker.socket.targets\n}}",
        socket.display()
    ))
    .await;
    let is_well = async || graph.health("discovery.docker.socket").await.0;
    let health_contains = async |words: &str| {
        graph
            .health("discovery.docker.socket")
            .await
            .1
            .contains(words)
    };
    eventually(async || health_contains("cannot access the socket").await).await;

    let containers: Containers = Arc::default();
    let set = |code, body: String| *containers.lock() = (code, body);
    set(
        200,
        format!(
            "[{}, {}]",
            container_json("b", "10.0.0.2"),
            container_json("a", "10.0.0.1")
        ),
    );
    let mut tasks = JoinSet::new();
    serve_socket(&socket, &containers, &mut tasks);
    until_given("socket", "__address__", &["10.0.0.1:9100", "10.0.0.2:9100"]).await;
    let first = given("socket").remove(0);
    assert_eq!(first["__meta_docker_container_name"], "/a");
    assert_eq!(first["__meta_docker_network_name"], "n");

    for (code, body) in [
        (500, ""),
        (200, "{}"),
        (200, "[{\"Id\": 7}]"),
        (200, "[{"),
        (200, "<html>"),
    ] {
        eventually(async || is_well().await).await;
        let good = containers.lock().1.clone();
        set(code, body.to_owned());
        eventually(async || !is_well().await).await;
        assert_eq!(given("socket").len(), 2, "{code} {body}");
        set(200, good);
    }
    eventually(async || is_well().await).await;
    // The engine restarts with another container.
    tasks.shutdown().await;
    std::fs::remove_file(&socket).unwrap();
    eventually(async || !is_well().await).await;
    assert_eq!(given("socket").len(), 2);
    set(200, format!("[{}]", container_json("c", "10.0.0.3")));
    serve_socket(&socket, &containers, &mut tasks);
    until_given("socket", "__address__", &["10.0.0.3:9100"]).await;
    set(200, "[]".to_owned());
    until_given("socket", "__address__", &[]).await;
    let failures = graph.metrics("prometheus_sd_docker_failures_total");
    assert!(!failures.ends_with(" 0"), "{failures}");
}

#[tokio::test]
async fn http_engine_gets_credentials_and_filters() {
    let containers: Containers = Arc::default();
    *containers.lock() = (200, format!("[{}]", container_json("a", "fd00::1")));
    let script = containers.clone();
    let server = MockServer::start(move |request| match request.header("authorization") {
        "Basic YTpi" => respond_to(&request.path, &script),
        _ => status(401),
    })
    .await;

    let _graph = TestGraph::run(&format!(
        r#"
        discovery.docker "http" {{
            host             = "{}"
            refresh_interval = "1h"
            basic_auth {{
                username = "a"
                password = "b"
            }}
            filter {{
                name   = "label"
                values = ["x=y"]
            }}
            filter {{
                name   = "label"
                values = ["z"]
            }}
        }}
        test.sink "docker_http" {{
            targets = discovery.docker.http.targets
        }}
        "#,
        server.url
    ))
    .await;
    until_given("docker_http", "__address__", &["[fd00::1]:9100"]).await;

    let requests = server.requests();
    let path = percent_encoding::percent_decode_str(&requests[1].path);
    let path = path.decode_utf8_lossy();
    assert!(path.contains(r#"{"label":["x=y","z"]}"#), "{path}");

    // Without credentials in its own block, a TCP engine receives none.
    let graph = TestGraph::run(&format!(
        "discovery.docker \"tcp\" {{\n host = \"{}\"\n refresh_interval = \"20ms\"\n}}",
        server.url.replace("http://", "tcp://")
    ))
    .await;
    eventually(async || graph.health("discovery.docker.tcp").await.1.contains("401")).await;
}
