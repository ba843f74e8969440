//! A node leaves with a backlog: which queues move, and with which tenant and rules.

use std::net::SocketAddr;

use loadtest::ports;
use serde_json::json;
use test_support::{TIMEOUT, kubernetes::MockApiServer, until};

use crate::cluster::{
    nodes::{TestCluster, TestNode, command, until_active},
    push::{CONFIGURATION, OrderedBackend, SERIES, send},
};

const HOST_RULE: &str = r#"write_relabel_config {
    target_label = "host"
    replacement = sys.env("NODE")
}
queue_config {"#;

/// Two nodes, of which only `corten-1` has received data. The backend is down.
struct LeavingNode {
    backend: OrderedBackend,
    nodes: Vec<TestNode>,
    _cluster: TestCluster,
}

impl LeavingNode {
    async fn start(configuration: &str, flags: &[&str], variables: &[(&str, String)]) -> Self {
        let (backend, address) = OrderedBackend::start().await;
        let ports = ports::free(4).unwrap();
        let ports: Vec<&[SocketAddr]> = ports.chunks(2).collect();
        let unrouted = configuration.replace("enabled = true", "enabled = false");
        let cluster = TestCluster::new(2, &unrouted);
        let launch = |index: usize| {
            let own = [
                ("METRICS_PORT", ports[index][0].port().to_string()),
                ("LOGS_PORT", ports[index][1].port().to_string()),
                ("BACKEND", address.to_string()),
            ];
            let environment = own.iter().chain(variables);
            let environment = environment.map(|(name, value)| ((*name).to_owned(), value.into()));
            let name = format!("corten-{index}");
            cluster.launch_with(index, &name, flags, environment.collect())
        };
        let mut nodes: Vec<TestNode> = (0..2).map(launch).collect();
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;
        let now = jiff::Timestamp::now().as_millisecond();
        assert_eq!(send(ports[1], now).await, [204; 2]);
        Self {
            backend,
            nodes,
            _cluster: cluster,
        }
    }

    async fn stop(&mut self) {
        let status = self.nodes[1].process.terminate(TIMEOUT).await.unwrap();
        assert!(status.success(), "{}", self.nodes[1].output());
    }

    /// Whether the other node has the samples, and whether it has the lines.
    async fn moved(&self) -> [bool; 2] {
        let page = self.nodes[0].get("/metrics").await;
        ["prometheus.remote_write.out", "loki.write.out"].map(|component| {
            let rows = page
                .lines()
                .filter(|line| line.starts_with("corten_queue_items{") && line.contains(component));
            let items = rows.map(|row| row.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
            items.sum::<f64>() > 0.0
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn samples_never_pass_the_rules_of_another_node() {
    let configuration = CONFIGURATION.replace("queue_config {", HOST_RULE);
    let mut stopped = LeavingNode::start(&configuration, &[], &[]).await;
    stopped.stop().await;
    assert_eq!(stopped.moved().await, [false, true]);

    let removed = LeavingNode::start(&configuration, &[], &[]).await;
    let decommission = command(&removed.nodes[1], &["cluster", "decommission"]);
    decommission.await.unwrap();
    removed.backend.0.lock().is_up = true;
    until("the backend has stored every item", async || {
        removed.backend.items() == 2 * SERIES
    })
    .await;
    let stored = removed.backend.0.lock();
    let series = stored.timestamps.keys();
    let of_source = series.filter(|labels| labels.contains("corten-1"));
    assert_eq!(of_source.count(), SERIES, "{:?}", stored.timestamps);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn decommission_to_another_tenant_fails_and_names_the_difference() {
    let endpoint = "endpoint {\nheaders = {\"X-Scope-OrgID\" = sys.env(\"NODE\")}";
    let configuration = CONFIGURATION.replace("endpoint {", endpoint);
    let test = LeavingNode::start(&configuration, &["--storage.drain-timeout=0s"], &[]).await;

    let decommission = ["cluster", "decommission", "--timeout=5s"];
    let error = command(&test.nodes[1], &decommission).await.unwrap_err();
    assert!(
        error.contains("another tenant (X-Scope-OrgID differs)"),
        "{error}"
    );
    assert_eq!(test.moved().await, [false; 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn pod_keeps_its_logs_only_if_it_restarts() {
    const HOOK: &[&str] = &["cluster", "decommission", "--unless-restarting"];
    let leave = async |replicas: Option<u64>, condition: &str, hook: &[&str], moves_logs: bool| {
        let api = MockApiServer::start().await;
        let stateful_set = json!({"metadata": {}, "spec": {"replicas": replicas}});
        let stateful_sets = "/apis/apps/v1/namespaces/shop/statefulsets";
        api.set(stateful_sets, "corten", Some(stateful_set));
        if replicas.is_some() {
            let conditions = json!([{"type": condition, "status": "True"}]);
            let metadata = json!({"deletionTimestamp": "2027-01-01T00:00:00Z"});
            let pod = json!({"metadata": metadata, "status": {"conditions": conditions}});
            api.set("/api/v1/namespaces/shop/pods", "corten-1", Some(pod));
        }
        let kubeconfig = tempfile::NamedTempFile::new().unwrap();
        let text = json!({
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": format!("http://{}", api.address)}}],
            "users": [{"name": "test", "user": {}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        std::fs::write(&kubeconfig, text.to_string()).unwrap();

        let mut flags = vec![
            "--cluster.statefulset=shop/corten",
            "--storage.drain-timeout=1s",
        ];
        if hook.is_empty() {
            flags.push("--cluster.handoff-timeout=4m");
        }
        let variables = [("KUBECONFIG", kubeconfig.path().display().to_string())];
        let mut test = LeavingNode::start(CONFIGURATION, &flags, &variables).await;
        if !hook.is_empty() {
            command(&test.nodes[1], hook).await.unwrap();
        }
        test.stop().await;
        let output = test.nodes[1].output();
        assert_eq!(test.moved().await, [true, moves_logs], "{hook:?}: {output}");
    };
    tokio::join!(
        Box::pin(leave(Some(2), "Ready", HOOK, false)),
        Box::pin(leave(Some(2), "Ready", &[], false)),
        Box::pin(leave(Some(2), "Ready", &HOOK[..2], true)),
    );
    tokio::join!(
        Box::pin(leave(Some(1), "Ready", HOOK, true)),
        Box::pin(leave(Some(2), "DisruptionTarget", &[], true)),
        Box::pin(leave(None, "Ready", HOOK, true)),
    );
}
