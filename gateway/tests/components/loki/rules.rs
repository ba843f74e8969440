//! Synchronising Kubernetes rule resources to a ruler.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Router, body::Body, extract::Request, http::Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{ReceiverGateway, free_port, kubernetes::MockApiServer, wait_until};
use tokio::task::JoinSet;

const RESOURCES: &str = "/apis/monitoring.coreos.com/v1/prometheusrules";
const UID: &str = "00000000-0000-0000-0000-000000000001";

/// Rule groups by path, `/namespace/group`.
type Groups = Arc<Mutex<BTreeMap<String, Value>>>;

/// A mock ruler that stores rule groups.
async fn start_ruler(groups: Groups) -> (String, JoinSet<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());

    let handler = move |request: Request| {
        let groups = groups.clone();
        async move {
            let (head, body) = request.into_parts();
            assert_eq!(head.headers["x-scope-orgid"], "team");
            let path = head.uri.path().strip_prefix("/prometheus/config/v1/rules");
            let path = path.unwrap().to_owned();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let mut groups = groups.lock();
            match head.method.as_str() {
                "POST" => {
                    let group: Value = serde_json::from_slice(&body).unwrap();
                    let name = group["name"].as_str().unwrap();
                    groups.insert(format!("{path}/{name}"), group.clone());
                }
                "DELETE" => drop(groups.remove(&path).unwrap()),
                _ => {
                    let mut all: BTreeMap<String, Vec<Value>> = BTreeMap::new();
                    for (path, group) in &*groups {
                        let namespace = path.rsplit_once('/').unwrap().0.trim_matches('/');
                        let namespace = namespace.replace("%2F", "/");
                        all.entry(namespace).or_default().push(group.clone());
                    }
                    return Response::new(Body::from(json!(all).to_string()));
                }
            }
            Response::new(Body::empty())
        }
    };

    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let router = Router::new().fallback(handler);
        axum::serve(listener, router).await.unwrap();
    });
    (url, tasks)
}

fn build_rule_resource(groups: &Value) -> Value {
    json!({
        "apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule",
        "metadata": { "name": "web", "namespace": "shop", "uid": UID },
        "spec": { "groups": groups },
    })
}

async fn wait_for_groups(groups: &Groups, expected: &[&str]) {
    let names = || groups.lock().keys().cloned().collect::<Vec<_>>();
    assert!(
        wait_until(async || names() == expected).await,
        "{:?}",
        names()
    );
}

#[tokio::test]
async fn rules_are_synced_and_unmanaged_groups_are_kept() {
    let directory = tempfile::tempdir().unwrap();
    let api = MockApiServer::start().await;
    let kubeconfig = format!(
        "current-context: c\ncontexts: [{{name: c, context: {{cluster: k}}}}]\n\
         clusters: [{{name: k, cluster: {{server: 'http://{}'}}}}]\n",
        api.address
    );
    std::fs::write(directory.path().join("kubeconfig"), kubeconfig).unwrap();
    let namespace =
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" } });
    api.set("/api/v1/namespaces", "shop", Some(namespace));
    let group = |name: &str| {
        let rule = json!({ "alert": "Down", "expr": "up == 0", "for": "60s" });
        json!({ "name": name, "rules": [rule] })
    };
    api.set(
        RESOURCES,
        "web",
        Some(build_rule_resource(&json!([group("a"), group("b")]))),
    );
    let groups = Groups::default();
    groups.lock().insert("/by-hand/x".to_owned(), group("x"));
    let (url, _tasks) = start_ruler(groups.clone()).await;
    let configuration = format!(
        "mimir.rules.kubernetes \"all\" {{\n address = \"{url}\"\n tenant_id = \"team\"\n\
         extra_query_matchers {{\n matcher {{\n name = \"c\"\n match_type = \"=\"\n value = \"k\"\n}}\n}}\n}}"
    );
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    let path = |name: &str| format!("/alloy%2Fshop%2Fweb%2F{UID}/{name}");
    let a = path("a");
    let b = path("b");
    wait_for_groups(&groups, &[&a, &b, "/by-hand/x"]).await;
    let rule = groups.lock()[&a]["rules"][0].clone();
    let expected = json!({ "alert": "Down", "expr": "up{c=\"k\"} == 0", "for": "1m" });
    assert_eq!(rule, expected);

    // An invalid resource keeps its previous rules, and is reported.
    api.set(
        RESOURCES,
        "web",
        Some(build_rule_resource(&json!([{ "rules": [] }]))),
    );
    let page = "/api/v0/web/components/mimir.rules.kubernetes.all";
    assert!(gateway.wait_for_text(page, "groups[0] has no name").await);
    assert_eq!(groups.lock().len(), 3);
    api.set(
        RESOURCES,
        "web",
        Some(build_rule_resource(&json!([group("b")]))),
    );
    wait_for_groups(&groups, &[&b, "/by-hand/x"]).await;
    api.set(RESOURCES, "web", None);
    wait_for_groups(&groups, &["/by-hand/x"]).await;
    gateway.kill().await;
}
