//! Targets from a Kubernetes API server that restarts and fails.

use axum::{body::Body, http::Response};
use serde_json::{Value, json};
use test_support::{
    eventually,
    kubernetes::{MockApiServer, gone},
};

use crate::discovery::graph::{TestGraph, given, status, until_given};

const PODS: &str = "/api/v1/namespaces/shop/pods";

fn build_pod(name: &str, ip: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": name, "namespace": "shop" },
        "spec": { "containers": [{ "name": "c", "image": "i", "ports": [{ "containerPort": 80 }] }] },
        "status": { "podIP": ip },
    })
}

fn config(sink: &str, api: &MockApiServer, arguments: &str) -> String {
    format!(
        "discovery.kubernetes \"{sink}\" {{\n\
         api_server = \"http://{}\"\n role = \"pod\"\n\
         namespaces {{\n names = [\"shop\"]\n}}\n{arguments}\n}}\n\
         test.sink \"{sink}\" {{\n targets = discovery.kubernetes.{sink}.targets\n}}",
        api.address
    )
}

#[tokio::test]
async fn targets_follow_watch_and_survive_server_outage() {
    let mut api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    let graph = TestGraph::run(&config("k8s_watch", &api, "bearer_token = \"t\"")).await;
    let id = "discovery.kubernetes.k8s_watch";
    let is_healthy = async || graph.health(id).await.0;
    let wait_for_addresses =
        async |expected: &[&str]| until_given("k8s_watch", "__address__", expected).await;
    wait_for_addresses(&["10.0.0.1:80"]).await;
    assert_eq!(given("k8s_watch")[0]["__meta_kubernetes_pod_name"], "a");
    assert!(
        api.requests(false)[0].2 == "Bearer t",
        "{:?}",
        api.requests(false)
    );
    api.set(PODS, "b", Some(build_pod("b", "10.0.0.2")));
    wait_for_addresses(&["10.0.0.1:80", "10.0.0.2:80"]).await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.9")));
    wait_for_addresses(&["10.0.0.2:80", "10.0.0.9:80"]).await;
    api.set(PODS, "b", None);
    wait_for_addresses(&["10.0.0.9:80"]).await;
    let events = graph.metrics("prometheus_sd_kubernetes_events_total");
    for (event, count) in [("add", 2), ("update", 1), ("delete", 1)] {
        let line = format!("role=\"pod\",event=\"{event}\"}} {count}");
        assert!(events.contains(&line), "{line} is not in {events}");
    }

    // A bookmark advances the resource version from which the watch resumes.
    api.send_event(PODS, |version| {
        json!({ "type": "BOOKMARK", "object": {
            "kind": "Pod", "apiVersion": "v1",
            "metadata": { "resourceVersion": version.to_string() },
        } })
    });
    let bookmark = api.version();
    // Once a later event has arrived, the bookmark has been processed.
    api.set(PODS, "c", Some(build_pod("c", "10.0.0.3")));
    wait_for_addresses(&["10.0.0.3:80", "10.0.0.9:80"]).await;
    let lists = api.requests(false).len();
    api.stop().await;
    eventually(async || !is_healthy().await).await;
    assert_eq!(given("k8s_watch").len(), 2);
    api.restart().await;
    // Health recovers without any new event and without listing again.
    eventually(async || is_healthy().await).await;
    assert_eq!(api.requests(false).len(), lists);
    let resumed = api.requests(true).pop().unwrap().1;
    let version = format!("resourceVersion={}", bookmark + 1);
    assert!(resumed.contains(&version), "{resumed}");
    api.set(PODS, "c", None);
    wait_for_addresses(&["10.0.0.9:80"]).await;
}

#[tokio::test]
async fn components_watching_the_same_pods_share_a_watch() {
    let mut api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    let sinks = ["k8s_shared_a", "k8s_shared_b"];
    let both = sinks.map(|sink| config(sink, &api, "")).join("\n");
    let graph = TestGraph::run(&both).await;
    for sink in sinks {
        until_given(sink, "__address__", &["10.0.0.1:80"]).await;
    }
    api.set(PODS, "b", Some(build_pod("b", "10.0.0.2")));
    for sink in sinks {
        until_given(sink, "__address__", &["10.0.0.1:80", "10.0.0.2:80"]).await;
    }
    assert_eq!(
        (api.requests(false).len(), api.requests(true).len()),
        (1, 1)
    );
    // Each component reports the outage.
    api.stop().await;
    for sink in sinks {
        let id = format!("discovery.kubernetes.{sink}");
        eventually(async || !graph.health(&id).await.0).await;
    }
}

#[tokio::test]
async fn expired_resource_version_triggers_relist() {
    let mut api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    api.set(PODS, "b", Some(build_pod("b", "10.0.0.2")));
    let graph = TestGraph::run(&config("k8s_gone", &api, "")).await;
    until_given("k8s_gone", "__address__", &["10.0.0.1:80", "10.0.0.2:80"]).await;

    // Changes expire while the watch is down. The server reports this with an error event.
    api.stop().await;
    api.set(PODS, "a", None);
    api.set(PODS, "c", Some(build_pod("c", "10.0.0.3")));
    api.forget();
    api.restart().await;
    until_given("k8s_gone", "__address__", &["10.0.0.2:80", "10.0.0.3:80"]).await;
    let is_healthy = async || graph.health("discovery.kubernetes.k8s_gone").await.0;
    eventually(async || is_healthy().await).await;

    // The same, reported with an HTTP status.
    api.stop().await;
    api.set(PODS, "b", None);
    api.instead(Some(|query| {
        let status = gone()["object"].to_string();
        let response = Response::builder().status(410).body(Body::from(status));
        query.contains("watch=true").then(|| response.unwrap())
    }));
    api.restart().await;
    until_given("k8s_gone", "__address__", &["10.0.0.3:80"]).await;

    api.instead(None);
    api.set(PODS, "d", Some(build_pod("d", "10.0.0.4")));
    until_given("k8s_gone", "__address__", &["10.0.0.3:80", "10.0.0.4:80"]).await;

    let deleted = graph.metrics("prometheus_sd_kubernetes_events_total");
    assert!(deleted.contains("event=\"delete\"} 2"), "{deleted}");
}

#[tokio::test]
async fn expired_resource_version_is_not_a_failure() {
    let api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    let graph = TestGraph::run(&config("k8s_expired", &api, "")).await;
    until_given("k8s_expired", "__address__", &["10.0.0.1:80"]).await;
    let lists = api.requests(false).len();
    api.send_event(PODS, |_| gone());
    eventually(async || api.requests(false).len() > lists).await;
    api.set(PODS, "b", Some(build_pod("b", "10.0.0.2")));
    until_given(
        "k8s_expired",
        "__address__",
        &["10.0.0.1:80", "10.0.0.2:80"],
    )
    .await;
    let failures = graph.metrics("prometheus_sd_kubernetes_failures_total");
    assert!(failures.ends_with(" 0"), "{failures}");
}

#[tokio::test]
async fn invalid_and_error_responses_keep_targets() {
    let api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    api.instead(Some(|_| {
        let status = json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
            "reason": "Forbidden", "message": "pods is forbidden: User \"x\" cannot list" });
        let response = Response::builder()
            .status(403)
            .body(Body::from(status.to_string()));
        Some(response.unwrap())
    }));
    let graph = TestGraph::run(&config("k8s_rubbish", &api, "")).await;
    let id = "discovery.kubernetes.k8s_rubbish";
    eventually(async || graph.health(id).await.1.contains("forbidden")).await;

    api.instead(Some(|_| {
        Some(crate::discovery::graph::json("{\"items\": 7}"))
    }));
    eventually(async || graph.health(id).await.1.contains("failed to watch /api/v1")).await;
    assert!(given("k8s_rubbish").is_empty());

    api.instead(None);
    until_given("k8s_rubbish", "__address__", &["10.0.0.1:80"]).await;

    // An invalid event does not affect the events around it.
    api.send_event(PODS, |_| json!("rubbish"));
    api.set(PODS, "b", Some(build_pod("b", "10.0.0.2")));
    until_given(
        "k8s_rubbish",
        "__address__",
        &["10.0.0.1:80", "10.0.0.2:80"],
    )
    .await;
    eventually(async || graph.health(id).await.0).await;

    api.instead(Some(|_| Some(status(500))));
    api.set(PODS, "a", None);
    until_given("k8s_rubbish", "__address__", &["10.0.0.2:80"]).await;
}

#[tokio::test]
async fn requests_use_namespaces_selectors_and_metadata() {
    let api = MockApiServer::start().await;
    let slices = |namespace: &str| {
        format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices")
    };
    let slice = |namespace: &str, address: &str| {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": { "name": "s", "namespace": namespace },
            "addressType": "IPv4", "ports": [{ "port": 80 }],
            "endpoints": [{ "addresses": [address], "nodeName": "n1" }],
        })
    };
    api.set(&slices("one"), "s", Some(slice("one", "10.0.0.1")));
    api.set(&slices("two"), "s", Some(slice("two", "10.0.0.2")));
    api.set(&slices("three"), "s", Some(slice("three", "10.0.0.3")));

    let object = |kind: &str, name: &str| {
        json!({ "apiVersion": "v1", "kind": kind,
            "metadata": { "name": name, "labels": { "zone": "a" } } })
    };
    api.set("/api/v1/nodes", "n1", Some(object("Node", "n1")));
    api.set(
        "/api/v1/namespaces",
        "two",
        Some(object("Namespace", "two")),
    );

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("kubeconfig");
    let file = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
         clusters: [{{name: k, cluster: {{server: 'http://{}'}}}}]\n\
         users: [{{name: u, user: {{token: secret-token}}}}]\n",
        api.address
    );
    std::fs::write(&path, file).unwrap();

    let _graph = TestGraph::run(&format!(
        r#"
        discovery.kubernetes "k8s_slices" {{
            kubeconfig_file = "{}"
            role            = "endpointslice"
            namespaces {{
                names = ["two", "one"]
            }}
            selectors {{
                role  = "endpointslice"
                label = "app=web"
                field = "metadata.name=s"
            }}
            selectors {{
                role  = "node"
                label = "pool=b"
            }}
            attach_metadata {{
                node      = true
                namespace = true
            }}
        }}
        test.sink "k8s_slices" {{
            targets = discovery.kubernetes.k8s_slices.targets
        }}
        "#,
        path.display()
    ))
    .await;
    until_given("k8s_slices", "__address__", &["10.0.0.1:80", "10.0.0.2:80"]).await;
    let found = given("k8s_slices");
    assert_eq!(found[0]["__meta_kubernetes_node_label_zone"], "a");
    assert_eq!(found[1]["__meta_kubernetes_namespace_label_zone"], "a");
    assert!(!found[0].contains_key("__meta_kubernetes_namespace_label_zone"));

    let requests = api.requests(false);
    assert!(
        requests
            .iter()
            .all(|requests| requests.2 == "Bearer secret-token"),
        "{requests:?}"
    );
    let query = |path: &str| {
        let found = requests.iter().find(|request| request.0 == path);
        let query = &found
            .unwrap_or_else(|| panic!("{path} is not in {requests:?}"))
            .1;
        percent_encoding::percent_decode_str(query)
            .decode_utf8()
            .unwrap()
            .into_owned()
    };
    for namespace in ["one", "two"] {
        let query = query(&slices(namespace));
        assert!(query.contains("labelSelector=app=web"), "{query}");
        assert!(query.contains("fieldSelector=metadata.name=s"), "{query}");
    }
    assert!(query("/api/v1/nodes").contains("labelSelector=pool=b"));
    assert!(!query("/api/v1/namespaces/one/pods").contains("labelSelector"));

    // A change to a node updates all its targets.
    let mut moved = object("Node", "n1");
    moved["metadata"]["labels"]["zone"] = "b".into();
    api.set("/api/v1/nodes", "n1", Some(moved));
    until_given(
        "k8s_slices",
        "__meta_kubernetes_node_label_zone",
        &["b", "b"],
    )
    .await;
}

#[tokio::test]
async fn outside_a_pod_health_names_required_arguments() {
    let graph = TestGraph::run("discovery.kubernetes \"k8s_pod\" { role = \"node\" }").await;
    let id = "discovery.kubernetes.k8s_pod";
    eventually(async || {
        graph
            .health(id)
            .await
            .1
            .contains("set api_server or kubeconfig_file")
    })
    .await;
}

#[tokio::test]
async fn invalid_kubernetes_arguments_are_rejected() {
    for (arguments, expected) in [
        ("role = \"pods\"", "should be one of"),
        ("role = \"pod\"\n api_server = \"h:1\"", "api_server"),
    ] {
        let text = format!("discovery.kubernetes \"x\" {{\n {arguments}\n}}");
        let refused = TestGraph::refuse(&text).await;
        assert!(refused.contains(expected), "{refused}\nnot: {expected}");
    }
}

#[tokio::test]
async fn ignored_arguments_are_accepted_and_last_selector_wins() {
    let api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    let arguments = "enable_http2 = false\n selectors {\n role = \"pod\"\n label = \"a=1\"\n}\n\
                     selectors {\n role = \"pod\"\n label = \"b=2\"\n}\n\
                     selectors {\n role = \"service\"\n}\n attach_metadata {\n namespace = false\n}";
    let _graph = TestGraph::run(&config("k8s_selectors", &api, arguments)).await;
    until_given("k8s_selectors", "__address__", &["10.0.0.1:80"]).await;
    let requests = api.requests(false);
    assert!(
        requests[0].1.contains("labelSelector=b%3D2"),
        "{requests:?}"
    );
    assert!(
        requests.iter().all(|requests| requests.0 == PODS),
        "{requests:?}"
    );
}

#[tokio::test]
async fn forbidden_namespace_affects_only_its_own_targets() {
    let api = MockApiServer::start().await;
    api.set(PODS, "a", Some(build_pod("a", "10.0.0.1")));
    api.instead(Some(|url| {
        let status = json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
            "reason": "Forbidden", "message": "pods is forbidden in theirs" });
        let response = Response::builder().status(403);
        let response = response.body(Body::from(status.to_string()));
        url.contains("/namespaces/theirs/")
            .then(|| response.unwrap())
    }));
    let text = config("k8s_forbidden", &api, "").replace("[\"shop\"]", "[\"shop\", \"theirs\"]");
    let graph = TestGraph::run(&text).await;
    until_given("k8s_forbidden", "__address__", &["10.0.0.1:80"]).await;
    let id = "discovery.kubernetes.k8s_forbidden";
    eventually(async || graph.health(id).await.1.contains("theirs")).await;
    // Its targets appear once access is granted.
    let theirs = PODS.replace("shop", "theirs");
    let mut other = build_pod("b", "10.0.0.2");
    other["metadata"]["namespace"] = "theirs".into();
    api.set(&theirs, "b", Some(other));
    api.instead(None);
    until_given(
        "k8s_forbidden",
        "__address__",
        &["10.0.0.1:80", "10.0.0.2:80"],
    )
    .await;
}

#[tokio::test]
async fn lists_by_label_from_the_watch_cache() {
    let by_label = "selectors {\n role = \"pod\"\n label = \"!app\"\n}";
    for (sink, selectors, is_cached) in [("k8s_cached", by_label, true), ("k8s_paged", "", false)] {
        let api = MockApiServer::start().await;
        let _graph = TestGraph::run(&config(sink, &api, selectors)).await;
        eventually(async || !api.requests(false).is_empty()).await;

        let (_, query, _) = api.requests(false).remove(0);
        assert_eq!(query.contains("resourceVersion=0"), is_cached, "{query}");
        assert_eq!(query.contains("limit="), !is_cached, "{query}");
    }
}
