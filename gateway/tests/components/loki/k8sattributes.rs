//! Adding pod metadata to logs, with a mock API server.

use serde_json::json;
use test_support::{ReceiverGateway, free_port, kubernetes::MockApiServer, loki::Loki};

const PODS: &str = "/api/v1/pods";

/// Two chained processors and a discovery component that all watch the same pods.
const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
    http {
        endpoint = "127.0.0.1:PORT"
    }
    output {
        logs = [otelcol.processor.k8sattributes.one.input]
    }
}
otelcol.processor.k8sattributes "one" {
    auth_type = "kubeConfig"
    output {
        logs = [otelcol.processor.k8sattributes.two.input]
    }
}
otelcol.processor.k8sattributes "two" {
    auth_type = "kubeConfig"
    output {
        logs = [otelcol.exporter.loki.out.input]
    }
}
otelcol.exporter.loki "out" {
    forward_to = [loki.write.out.receiver]
}
discovery.kubernetes "pods" {
    role            = "pod"
    kubeconfig_file = sys.env("KUBECONFIG")
}
"#;

#[tokio::test]
async fn first_log_record_already_has_pod_metadata() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let api = MockApiServer::start().await;
    let file = format!(
        "current-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
         clusters: [{{name: k, cluster: {{server: 'http://{}'}}}}]\nusers: []\n",
        api.address
    );
    std::fs::write(directory.path().join("kubeconfig"), file).unwrap();
    let write = format!(
        "loki.write \"out\" {{\nendpoint {{\nurl = \"http://{address}/loki/api/v1/push\"\nbatch_wait = \
         \"20ms\"\n}}\n}}"
    );
    let configuration = format!("{CONFIGURATION}{write}");
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;

    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [{
        "timeUnixNano": "1767312000000000000", "body": { "stringValue": "hello" },
    }] }] }] });
    let headers = [("content-type", "application/json")];
    let sent = gateway.post("/v1/logs", &headers, body.to_string());
    // The client is on loopback, and its pod appears shortly after its first record.
    let known = async {
        while api.requests(true).iter().all(|(path, ..)| path != PODS) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": "web", "namespace": "shop", "uid": "u1" },
            "spec": { "nodeName": "n1", "containers": [{ "name": "main" }] },
            "status": { "podIP": "127.0.0.1" },
        });
        api.set(PODS, "web", Some(pod));
    };
    let ((status, response), ()) = tokio::join!(sent, known);
    assert_eq!(status, 200, "{response}");

    loki.until_lines(1).await;
    let (_, line, _) = loki.stream("", "{exporter=\"OTLP\"}").remove(0);
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    let expected = json!({ "k8s.namespace.name": "shop", "k8s.node.name": "n1", "k8s.pod.name": "web",
        "k8s.pod.uid": "u1" });
    assert_eq!(line["resources"], expected);

    // A component that starts after the initial list needs its own list, but shares the watch.
    assert!(
        gateway
            .wait_for_text("/api/v0/web/components", "found 1 targets")
            .await
    );
    while api.watches() != 1 {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let lists = api.requests(false).len();
    assert!(lists <= 2, "too many list requests: {lists}");
}
