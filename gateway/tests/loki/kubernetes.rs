//! Reading pod logs and events from a mock Kubernetes API server.

use std::collections::BTreeSet;

use axum::{body::Body, http::Response};
use jiff::Timestamp;
use serde_json::{Value, json};
use test_support::{
    ReceiverGateway, free_port,
    kubernetes::{Instead, MockApiServer, gone},
    loki::Loki,
};

const POD: &str = "/api/v1/namespaces/shop/pods/web";
const EVENTS: &str = "/api/v1/namespaces/shop/events";

/// A time in tenths of a second. The API server resumes logs only at whole seconds.
fn at(tenths: i64) -> Timestamp {
    Timestamp::from_millisecond(1_767_312_000_000 + 100 * tenths).unwrap()
}

fn configuration(source: &str, loki: &str) -> String {
    format!(
        "{source}\nloki.write \"out\" {{\n endpoint {{\n url = \"http://{loki}/loki/api/v1/push\"\n \
         batch_wait = \"20ms\"\n}}\n}}"
    )
}

fn pods(api: &MockApiServer) -> String {
    format!(
        r#"loki.source.kubernetes "in" {{
            client {{
                api_server = "http://{}"
            }}
            targets = [{{
                __meta_kubernetes_namespace = "shop",
                __meta_kubernetes_pod_name = "web",
                __meta_kubernetes_pod_container_name = "main",
                __meta_kubernetes_pod_uid = "uid-web",
                app = "shop",
            }}]
            forward_to = [loki.write.out.receiver]
        }}"#,
        api.address
    )
}

/// Waits until exactly this many lines have been accepted across all restarts. More would mean
/// duplicates.
async fn until_taken(gateway: &ReceiverGateway, component: &str, count: usize) {
    let row = format!(
        "corten_ledger_items_total{{component=\"{component}\",signal=\"logs\",tenant=\"\",\
         outcome=\"accepted\",reason=\"\"}} {count}\n"
    );
    let found = gateway.says("/metrics", &row).await;
    assert!(found, "{row}{}", gateway.page("/metrics").await);
}

/// The distinct lines of a stream. Requests in flight during a kill are delivered twice.
fn lines(loki: &Loki, labels: &str) -> BTreeSet<(i64, String)> {
    let lines = loki.stream("", labels).into_iter();
    lines.map(|(time, line, _)| (time, line)).collect()
}

#[tokio::test]
async fn pod_lines_are_read_once_across_failures() {
    const IN: &str = "loki.source.kubernetes.in";
    let folder = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let mut api = MockApiServer::start().await;
    let mut expected = BTreeSet::new();
    let mut write = |api: &MockApiServer, tenths: i64, line: &str| {
        api.write(POD, at(tenths), line);
        let time = at(tenths).as_nanosecond();
        expected.insert((i64::try_from(time).unwrap(), line.to_owned()));
    };
    api.begin(POD);
    // Lines with the same timestamp stay separate, and stdout and stderr can be out of order.
    for (tenths, line) in [(1, "one"), (1, "two"), (4, "three"), (3, "four"), (5, "")] {
        write(&api, tenths, line);
    }
    let ports = free_port();
    let configuration = configuration(&pods(&api), &address);
    let mut gateway = ReceiverGateway::start(folder.path(), &configuration, ports).await;
    until_taken(&gateway, IN, 5).await;
    // New lines are followed.
    write(&api, 5, "same time");
    until_taken(&gateway, IN, 6).await;

    // The connection breaks.
    api.stop().await;
    write(&api, 5, "same time again");
    api.restart().await;
    until_taken(&gateway, IN, 7).await;

    // The container restarts while the gateway is down. The previous instance's lines come first.
    gateway.kill().await;
    write(&api, 6, "last words");
    api.begin(POD);
    write(&api, 7, "first words");
    gateway = ReceiverGateway::start(folder.path(), &configuration, ports).await;
    until_taken(&gateway, IN, 9).await;

    // The log is rotated while the connection is down, so all remaining lines are new.
    api.stop().await;
    api.rotate(POD);
    write(&api, 8, "in a new file");
    api.restart().await;
    until_taken(&gateway, IN, 10).await;

    // The server throttles, fails and returns unexpected errors.
    let answers: [Instead; 4] = [
        |_| Some(status(429)),
        |_| Some(status(500)),
        |query| query.contains("follow").then(|| status(400)),
        |query| query.contains("follow").then(|| status(410)),
    ];
    for (number, answer) in answers.into_iter().enumerate() {
        let asked = api.asked(false).len();
        api.instead(Some(answer));
        api.stop().await;
        write(&api, 10, &format!("while it fails {number}"));
        api.restart().await;
        for _ in 0..600 {
            if api.asked(false).len() > asked + 1 {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        assert!(
            api.asked(false).len() > asked,
            "the request was not retried"
        );
        api.instead(None);
        until_taken(&gateway, IN, 11 + number).await;
    }
    loki.until_lines(expected.len()).await;
    let labels = "{app=\"shop\", instance=\"shop/web:main\", job=\"loki.source.kubernetes.in\"}";
    assert_eq!(lines(&loki, labels), expected);

    // Deleting the pod ends its reader.
    api.set("/api/v1/namespaces/shop/pods", "web", None);
    api.stop().await;
    api.restart().await;
    let page = format!("/api/v0/web/components/{IN}");
    assert!(gateway.page(&page).await.contains("shop/web:main"));
}

fn status(code: u16) -> Response<Body> {
    let answer = Response::builder().status(code);
    answer.body(Body::from("not now")).unwrap()
}

fn event(object: &str, second: i64, message: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": { "name": format!("{object}.{second}"), "namespace": "shop" },
        "involvedObject": { "name": object, "namespace": "shop" },
        "lastTimestamp": at(10 * second).to_string(), "message": message,
    })
}

#[tokio::test]
async fn events_are_read_once_across_kills_and_expired_versions() {
    const IN: &str = "loki.source.kubernetes_events.in";
    let folder = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let api = MockApiServer::start().await;
    let say = |name: &str, second| api.set(EVENTS, name, Some(event(name, second, name)));
    say("a", 5);
    say("b", 3);
    let source = format!(
        r#"loki.source.kubernetes_events "in" {{
            client {{
                api_server = "http://{}"
            }}
            namespaces = ["shop"]
            forward_to = [loki.write.out.receiver]
        }}"#,
        api.address
    );
    let configuration = configuration(&source, &address);
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(folder.path(), &configuration, ports).await;
    until_taken(&gateway, IN, 2).await;
    // An event that is older than the last one, and one that recurs.
    say("c", 1);
    say("a", 6);
    until_taken(&gateway, IN, 4).await;

    // After a restart, the watch resumes from the stored resource version.
    gateway.kill().await;
    say("d", 2);
    let lists = api.asked(false).len();
    gateway = ReceiverGateway::start(folder.path(), &configuration, ports).await;
    until_taken(&gateway, IN, 5).await;
    assert_eq!(
        api.asked(false).len(),
        lists,
        "the events were listed again"
    );

    // If that version has expired, the events are listed again without duplicates.
    gateway.kill().await;
    say("e", 2);
    api.forget();
    gateway = ReceiverGateway::start(folder.path(), &configuration, ports).await;
    until_taken(&gateway, IN, 6).await;
    // The version can also expire during a watch.
    say("f", 7);
    api.send_event(EVENTS, |_| gone());
    say("g", 8);
    until_taken(&gateway, IN, 8).await;
    loki.until_lines(8).await;
    let labels = "{instance=\"loki.source.kubernetes_events.in\", job=\"loki.source.kubernetes_events\", \
                  namespace=\"shop\"}";
    let found = lines(&loki, labels);
    let found: Vec<&str> = found.iter().map(|(_, line)| &**line).collect();
    assert_eq!(found.len(), 8, "{found:?}");
    assert!(found[0].starts_with("name=c eventRV="), "{found:?}");
    assert!(found[0].ends_with("msg=\"c\" "), "{found:?}");
}

#[tokio::test]
async fn forbidden_namespace_affects_only_its_own_events_and_logs() {
    const SOURCES: [(&str, &str, &str); 2] = [
        (
            "loki.source.kubernetes_events.in",
            "events",
            "watching events",
        ),
        (
            "loki.source.kubernetes.in",
            "logs",
            "tailing container logs",
        ),
    ];
    let folder = tempfile::tempdir().unwrap();
    let (_loki, address) = Loki::start().await;
    let api = MockApiServer::start().await;
    api.set(EVENTS, "a", Some(event("a", 1, "a")));
    let theirs = EVENTS.replace("shop", "theirs");
    api.set(&theirs, "b", Some(event("b", 1, "b")));
    for pod in [POD, "/api/v1/namespaces/theirs/pods/web"] {
        api.begin(pod);
        api.write(pod, at(1), "a line");
    }
    api.instead(Some(|asked| {
        let status = json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
            "reason": "Forbidden", "message": "forbidden here" });
        let answer = Response::builder().status(403);
        let answer = answer.body(Body::from(status.to_string())).unwrap();
        asked.contains("/namespaces/theirs/").then_some(answer)
    }));
    let pods = pods(&api);
    let target = &pods[pods.find("[{").unwrap() + 1..=pods.find("}]").unwrap()];
    let both = format!("{target}, {}", target.replace("\"shop\",", "\"theirs\","));
    let source = format!(
        r#"{}
        loki.source.kubernetes_events "in" {{
            client {{
                api_server = "http://{}"
            }}
            namespaces = ["shop", "theirs"]
            forward_to = [loki.write.out.receiver]
        }}"#,
        pods.replace(target, &both),
        api.address
    );
    let configuration = configuration(&source, &address);
    let gateway = ReceiverGateway::start(folder.path(), &configuration, free_port()).await;
    for (id, what, _) in SOURCES {
        until_taken(&gateway, id, 1).await;
        let page = format!("/api/v0/web/components/{id}");
        let problem = format!("failed to read {what} in namespace theirs: forbidden here");
        assert!(
            gateway.says(&page, &problem).await,
            "{}",
            gateway.page(&page).await
        );
    }
    // Its data arrives once access is granted.
    api.instead(None);
    for (id, _, fine) in SOURCES {
        until_taken(&gateway, id, 2).await;
        let page = format!("/api/v0/web/components/{id}");
        assert!(gateway.says(&page, fine).await, "{id}");
    }
}

#[tokio::test]
async fn podlogs_resources_select_pods() {
    const IN: &str = "loki.source.podlogs.in";
    let folder = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let api = MockApiServer::start().await;
    for name in ["web", "db"] {
        let path = format!("/api/v1/namespaces/shop/pods/{name}");
        api.begin(&path);
        api.write(&path, at(1), name);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": name, "namespace": "shop", "uid": format!("uid-{name}"), "labels": { "app": name },
            },
            "spec": { "containers": [{ "name": "main" }] },
        });
        api.set("/api/v1/pods", name, Some(pod));
    }
    let namespace = json!({ "metadata": { "name": "shop" } });
    api.set("/api/v1/namespaces", "shop", Some(namespace));
    let resource = |app: &str| {
        json!({
            "apiVersion": "monitoring.grafana.com/v1alpha2", "kind": "PodLogs",
            "metadata": { "name": "some", "namespace": "shop" },
            "spec": {
                "selector": { "matchLabels": { "app": app } },
                "relabelings": [{ "sourceLabels": ["__meta_kubernetes_pod_label_app"], "targetLabel": "app" }],
            },
        })
    };
    let resources = "/apis/monitoring.grafana.com/v1alpha2/podlogs";
    api.set(resources, "some", Some(resource("web")));
    let source = format!(
        r#"loki.source.podlogs "in" {{
            client {{
                api_server = "http://{}"
            }}
            forward_to = [loki.write.out.receiver]
        }}"#,
        api.address
    );
    let configuration = configuration(&source, &address);
    let gateway = ReceiverGateway::start(folder.path(), &configuration, free_port()).await;
    until_taken(&gateway, IN, 1).await;
    // The resource now selects another pod.
    api.set(resources, "some", Some(resource("db")));
    until_taken(&gateway, IN, 2).await;
    // The deselected pod keeps writing, but is no longer read.
    api.write("/api/v1/namespaces/shop/pods/web", at(2), "unheard");
    api.write("/api/v1/namespaces/shop/pods/db", at(2), "heard");
    until_taken(&gateway, IN, 3).await;
    loki.until_lines(3).await;
    let labels =
        |app| format!("{{app=\"{app}\", instance=\"shop/{app}:main\", job=\"shop/some\"}}");
    assert_eq!(lines(&loki, &labels("web")).len(), 1);
    assert_eq!(lines(&loki, &labels("db")).len(), 2);
}
