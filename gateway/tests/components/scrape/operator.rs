//! Scraping the targets of changing Prometheus Operator resources.

use axum::{body::Body, http::Response};
use serde_json::{Value, json};
use test_support::{eventually, kubernetes::MockApiServer};

use crate::scrape::graph::{MockTarget, TestGraph, build_response, given, last};

const MONITORS: &str = "/apis/monitoring.coreos.com/v1/servicemonitors";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

fn build_monitor(name: &str, path: &str, more: &Value) -> Value {
    let mut endpoint = json!({
        "port": "web", "path": path, "interval": "600ms", "scrapeTimeout": "500ms",
    });
    let endpoint_fields = endpoint.as_object_mut().unwrap();
    endpoint_fields.extend(more.as_object().unwrap().clone());
    json!({
        "apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor",
        "metadata": { "name": name, "namespace": "shop" },
        "spec": { "selector": { "matchLabels": { "app": "web" } }, "endpoints": [endpoint] },
    })
}

/// A secret with a token, in base64.
fn build_secret(token: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": "login", "namespace": "shop" }, "data": { "token": token },
    })
}

/// Creates two services with endpoints at this address.
fn create_services(api: &MockApiServer, address: &str) {
    let port: u16 = address.rsplit_once(':').unwrap().1.parse().unwrap();
    for app in ["web", "db"] {
        let metadata = json!({ "name": app, "namespace": "shop", "labels": { "app": app } });
        let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata });
        api.set("/api/v1/namespaces/shop/services", app, Some(service));
        let subset = json!({
            "addresses": [{ "ip": "127.0.0.1" }], "ports": [{ "name": "web", "port": port }],
        });
        let endpoints = json!({
            "apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": [subset],
        });
        api.set("/api/v1/namespaces/shop/endpoints", app, Some(endpoints));
    }
}

fn config(label: &str, api: &MockApiServer) -> String {
    format!(
        "test.sink \"{label}\" {{ }}\n\
         prometheus.operator.servicemonitors \"{label}\" {{\n\
         forward_to = [test.sink.{label}.receiver]\n\
         client {{\n api_server = \"http://{}\"\n}}\n}}",
        api.address
    )
}

#[tokio::test]
async fn follows_monitors_and_their_secrets() {
    let exposer = MockTarget::start(|request| {
        let token = request.headers.get("authorization");
        let token = token.map_or("none", |token| token.to_str().unwrap());
        build_response(
            "text/plain",
            format!("a{{token=\"{token}\"}} 1\nunwanted 1\n"),
        )
    })
    .await;
    let api = MockApiServer::start().await;
    create_services(&api, &exposer.address);
    let metrics = json!({ "metricRelabelings": [{
        "action": "drop", "sourceLabels": ["__name__"], "regex": "unwanted",
    }] });
    api.set(
        MONITORS,
        "plain",
        Some(build_monitor("plain", "/plain", &metrics)),
    );
    let token = json!({ "bearerTokenSecret": { "name": "login", "key": "token" } });
    api.set(
        MONITORS,
        "secured",
        Some(build_monitor("secured", "/secured", &token)),
    );
    let broken = json!({ "relabelings": [{ "regex": "(", "targetLabel": "a" }] });
    api.set(
        MONITORS,
        "broken",
        Some(build_monitor("broken", "/broken", &broken)),
    );
    let graph = TestGraph::run(&config("operator", &api)).await;
    eventually(async || last("operator", "a") == Some(Some(1.0))).await;
    let sample = given("operator", "a").remove(0);
    let labels: Vec<(&str, &str)> = sample
        .labels
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let expected = [
        ("__name__", "a"),
        ("endpoint", "web"),
        ("instance", exposer.address.as_str()),
        ("job", "web"),
        ("namespace", "shop"),
        ("service", "web"),
        ("token", "none"),
    ];
    assert_eq!(labels, expected);
    assert!(given("operator", "unwanted").is_empty());
    let id = "prometheus.operator.servicemonitors.operator";
    let info = graph.detail(id).await.1.to_string();
    assert!(
        info.contains("the secret shop/login does not exist"),
        "{info}"
    );
    assert!(info.contains("relabelings[0]: regex"), "{info}");

    let has = |token: &str| {
        let mut samples = given("operator", "a").into_iter();
        samples.any(|sample| sample.labels["token"] == token)
    };
    api.set(SECRETS, "login", Some(build_secret("b25l")));
    eventually(async || has("Bearer one")).await;
    api.set(SECRETS, "login", Some(build_secret("dHdv")));
    eventually(async || has("Bearer two")).await;
    let (health, info) = graph.detail(id).await;
    assert!(
        !format!("{health}{info}").contains("two"),
        "a secret is exposed"
    );

    // The unchanged monitor keeps running, and the deleted monitor's series are marked stale.
    api.set(MONITORS, "secured", None);
    let ended = async || {
        let ends = given("operator", "a").into_iter();
        let mut ends = ends.filter(|sample| sample.value.is_none());
        ends.any(|sample| sample.labels["token"] == "Bearer two")
    };
    eventually(ended).await;
    let count = given("operator", "a").len();
    eventually(async || given("operator", "a").len() > count + 2).await;
    let plain = given("operator", "a").into_iter();
    let mut plain = plain.filter(|sample| sample.labels["token"] == "none");
    // On a busy host a scrape can time out, which also marks its series stale.
    let ups = given("operator", "up");
    let has_failed = |timestamp| {
        ups.iter()
            .any(|up| up.timestamp == timestamp && up.value == Some(0.0))
    };
    assert!(plain.all(|sample| sample.value.is_some() || has_failed(sample.timestamp)));
    graph.stop().await;
}

#[tokio::test]
async fn crds_can_be_installed_later() {
    let (exposer, _) = MockTarget::changing("a 1\n").await;
    let api = MockApiServer::start().await;
    create_services(&api, &exposer.address);
    api.instead(Some(|url| {
        let status = json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 404,
            "reason": "NotFound", "message": "the server could not find the requested resource" });
        let response = Response::builder().status(404);
        let response = response.body(Body::from(status.to_string()));
        url.starts_with(MONITORS).then(|| response.unwrap())
    }));
    let graph = TestGraph::run(&config("missing", &api)).await;
    let id = "prometheus.operator.servicemonitors.missing";
    let health_contains = async |words: &str| graph.detail(id).await.0.contains(words);
    eventually(async || health_contains("install the CustomResourceDefinition").await).await;
    api.instead(None);
    api.set(
        MONITORS,
        "new",
        Some(build_monitor("new", "/metrics", &json!({}))),
    );
    eventually(async || last("missing", "a") == Some(Some(1.0))).await;
    eventually(async || health_contains("1 resources have 1 targets").await).await;
    graph.stop().await;
}

#[tokio::test]
async fn many_namespaces_share_a_cluster_wide_watch_if_allowed() {
    let exposer = MockTarget::start(|_| build_response("text/plain", "a 1\n".to_owned())).await;
    for (label, is_allowed) in [("operator_all", true), ("operator_each", false)] {
        let api = MockApiServer::start().await;
        create_services(&api, &exposer.address);
        for resource in ["services", "endpoints"] {
            let object = api.object(&format!("/api/v1/namespaces/shop/{resource}"), "web");
            api.set(&format!("/api/v1/{resource}"), "web", Some(object));
        }
        for number in 0..30 {
            let mut monitor = build_monitor("other", "/", &json!({}));
            monitor["metadata"]["namespace"] = format!("other-{number}").into();
            api.set(MONITORS, &format!("other-{number}"), Some(monitor));
        }
        api.set(MONITORS, "web", Some(build_monitor("web", "/", &json!({}))));

        if !is_allowed {
            api.instead(Some(|url| {
                let mut all = ["pods", "services", "endpoints"].into_iter();
                let status = json!({ "kind": "Status", "status": "Failure", "code": 403,
                    "reason": "Forbidden", "message": "not all of them" });
                let response = Response::builder().status(403);
                let response = response.body(Body::from(status.to_string()));
                all.any(|kind| url.starts_with(&format!("/api/v1/{kind}?")))
                    .then(|| response.unwrap())
            }));
        }

        let _graph = TestGraph::run(&config(label, &api)).await;
        eventually(async || last(label, "a") == Some(Some(1.0))).await;
        let expected = if is_allowed { 1 } else { 31 };
        eventually(async || {
            let watched = api.requests(true).into_iter();
            watched.filter(|(path, ..)| path.ends_with("/pods")).count() == expected
        })
        .await;
    }
}

#[tokio::test]
async fn new_api_credentials_interrupt_no_scrapes() {
    let (exposer, _) = MockTarget::changing("a 1\n").await;
    let mut api = MockApiServer::start().await;
    create_services(&api, &exposer.address);
    api.set(MONITORS, "a", Some(build_monitor("a", "/a", &json!({}))));
    let config = config("rotated", &api);
    let graph = TestGraph::run(&config).await;
    eventually(async || !exposer.requests().is_empty()).await;

    // The watches cannot sync with the new credentials yet.
    api.stop().await;
    graph
        .load(&config.replace("client {", "client {\nbearer_token = \"new\""))
        .await;
    let before = exposer.requests().len();
    eventually(async || exposer.requests().len() > before + 1).await;

    api.set(MONITORS, "b", Some(build_monitor("b", "/b", &json!({}))));
    api.restart().await;
    eventually(async || {
        exposer
            .requests()
            .iter()
            .any(|request| request.path == "/b")
    })
    .await;
}
