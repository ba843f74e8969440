//! Runs the Prometheus templates of `receiver_creator` against a mock API server with one pod.

use std::fs;

use axum::{Router, http::Uri, routing::get};
use serde_json::json;
use test_support::{Gateway, eventually, free_address};

use crate::configuration::collector::samples;

const CONFIG: &str = r#"
extensions: {k8s_observer: {auth_type: kubeConfig}}
receivers:
  receiver_creator:
    watch_observers: [k8s_observer]
    receivers:
      prometheus_simple:
        rule: type == "port"
        config: {collection_interval: 1s, labels: {via: simple}}
      prometheus/full:
        rule: type == "port"
        config:
          config:
            scrape_configs:
              - job_name: full
                scrape_interval: 1s
                static_configs: [targets: ['`endpoint`']]
                relabel_configs: [{source_labels: [job], target_label: via}]
exporters: {prometheus: {endpoint: '$A', resource_to_telemetry_conversion: {enabled: true}}}
service:
  extensions: [k8s_observer]
  pipelines: {metrics: {receivers: [receiver_creator], exporters: [prometheus]}}"#;

/// Serves the list of pods and the pod's metrics on one port.
async fn serve_pod() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let pods = json!({"metadata": {"resourceVersion": "1"}, "items": [{
        "metadata": {"name": "cart", "namespace": "shop", "uid": "1"},
        "spec": {"containers": [{"name": "main", "ports": [{"containerPort": port}]}]},
        "status": {"podIP": "127.0.0.1", "phase": "Running", "containerStatuses": [
            {"name": "main", "containerID": "cri://1", "state": {"running": {}}},
        ]},
    }]});

    let list_pods = move |uri: Uri| async move {
        if uri
            .query()
            .is_some_and(|query| query.contains("watch=true"))
        {
            std::future::pending::<()>().await;
        }
        pods.to_string()
    };
    let router = Router::new()
        .route("/api/v1/pods", get(list_pods))
        .route("/metrics", get(async || "orders 7\n"));
    tokio::spawn(async move { axum::serve(listener, router).await });
    port
}

#[tokio::test]
async fn prometheus_templates_scrape_the_pod() {
    let server = format!("http://127.0.0.1:{}", serve_pod().await);
    let kubeconfig = json!({
        "current-context": "mock",
        "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock"}}],
        "clusters": [{"name": "mock", "cluster": {"server": server}}],
        "users": [{"name": "mock", "user": {}}],
    });
    // The test gateway's `KUBECONFIG` is this file.
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();

    let exporter = free_address().to_string();
    let config = CONFIG.replace("$A", &exporter);
    let _gateway = Gateway::start(directory.path(), &config, &["--config.format=otelcol"])
        .await
        .unwrap();

    for via in [r#"via="simple""#, r#"via="full""#] {
        let parts = ["orders{", r#"k8s_pod_name="cart""#, via, "} 7"];
        eventually(async || {
            let lines = samples(&exporter).await;
            lines
                .iter()
                .any(|line| parts.iter().all(|part| line.contains(part)))
        })
        .await;
    }
}
