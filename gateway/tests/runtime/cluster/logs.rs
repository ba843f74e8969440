//! Container logs and their read positions when nodes join and leave.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use test_support::{TIMEOUT, kubernetes::MockApiServer, loki::Loki, until};

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

const PODS: usize = 20;
const READ: &str = "corten_ledger_items_total{component=\"loki.source.kubernetes.in\"";

fn pod_path(pod: usize) -> String {
    format!("/api/v1/namespaces/shop/pods/web-{pod}")
}

fn configuration(api: &MockApiServer, loki: &str) -> String {
    let target = |pod| {
        format!(
            "{{__pod_namespace__ = \"shop\", __pod_name__ = \"web-{pod}\", __pod_uid__ = \"uid-web-{pod}\", \
             __pod_container_name__ = \"main\"}},\n"
        )
    };
    let targets: String = (0..PODS).map(target).collect();
    format!(
        r#"loki.source.kubernetes "in" {{
            targets = [{targets}]
            forward_to = [loki.write.out.receiver]
            client {{
                api_server = "http://{}"
            }}
            clustering {{
                enabled = true
            }}
        }}
        loki.write "out" {{
            endpoint {{
                url = "http://{loki}/loki/api/v1/push"
                batch_wait = "20ms"
            }}
        }}"#,
        api.address
    )
}

/// The number of lines that a node has accepted.
async fn accepted_lines(node: &TestNode) -> f64 {
    let page = node.get("/metrics").await;
    let rows = page
        .lines()
        .filter(|line| line.starts_with(READ) && line.contains("accepted"));
    let values = rows.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum()
}

/// Writes one line per container and round. The text identifies the line, so duplicates can be
/// counted.
struct LogWriters<'a> {
    api: &'a MockApiServer,
    loki: &'a Loki,
    rounds: usize,
}

impl LogWriters<'_> {
    /// Writes a round and waits until all lines have arrived.
    async fn write(&mut self) {
        for pod in 0..PODS {
            let line = format!("line {}", self.rounds);
            self.api.write(&pod_path(pod), Timestamp::now(), &line);
        }
        self.rounds += 1;
        self.loki.until_lines(PODS * self.rounds).await;
    }

    /// The number of lines that arrived more than once.
    fn repeated(&self) -> usize {
        let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
        for (tenant, labels) in self.loki.names() {
            for (_, line, _) in self.loki.stream(&tenant, &labels) {
                *counts.entry((labels.clone(), line)).or_default() += 1;
            }
        }
        assert_eq!(counts.len(), PODS * self.rounds);
        counts.values().filter(|count| **count > 1).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn container_logs_are_sharded_and_resume_after_handoff() {
    let api = MockApiServer::start().await;
    (0..PODS).for_each(|pod| api.begin(&pod_path(pod)));
    let (loki, address) = Loki::start().await;
    let mut writers = LogWriters {
        api: &api,
        loki: &loki,
        rounds: 0,
    };
    let cluster = TestCluster::new(2, &configuration(&api, &address));
    let mut nodes = cluster.start(&[]).await;
    // Until the nodes have found each other, each reads every container.
    until_active(&nodes).await;
    until("each container has one reader", async || {
        (0..PODS).all(|pod| api.readers(&pod_path(pod)) == 1)
    })
    .await;
    writers.write().await;
    writers.write().await;
    until("both nodes read lines", async || {
        accepted_lines(&nodes[0]).await > 0.0 && accepted_lines(&nodes[1]).await > 0.0
    })
    .await;

    // A graceful shutdown hands the positions off, so there are no duplicates.
    nodes[1].process.terminate(TIMEOUT).await.unwrap();
    writers.write().await;
    assert_eq!(writers.repeated(), 0, "{}", nodes[0].output());

    // After a restart the node resumes at the other node's positions.
    nodes[1] = cluster.launch(1, "node-1", &[]);
    nodes[1].ready().await;
    let before = accepted_lines(&nodes[1]).await;
    until("the restarted node reads again", async || {
        writers.write().await;
        accepted_lines(&nodes[1]).await > before
    })
    .await;
    assert_eq!(writers.repeated(), 0, "{}", nodes[1].output());

    // A killed node hands nothing off. The other starts a little earlier, so nothing is missing.
    nodes[1].process.kill().await.unwrap();
    writers.write().await;
    assert!(writers.repeated() > 0, "expected duplicates after a kill");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn crash_of_a_lagging_node_leaves_no_gap() {
    let api = MockApiServer::start().await;
    (0..PODS).for_each(|pod| api.begin(&pod_path(pod)));
    let (loki, address) = Loki::start().await;
    let cluster = TestCluster::new(2, &configuration(&api, &address));
    let mut nodes = cluster.start(&[]).await;
    until_active(&nodes).await;
    until("each container has one reader", async || {
        (0..PODS).all(|pod| api.readers(&pod_path(pod)) == 1)
    })
    .await;

    let write_old_lines = |hours, line| {
        let time = Timestamp::now() - SignedDuration::from_hours(hours);
        (0..PODS).for_each(|pod| api.write(&pod_path(pod), time, line));
    };
    write_old_lines(2, "read");
    loki.until_lines(PODS).await;
    nodes[1].process.kill().await.unwrap();
    write_old_lines(1, "unread");

    until("every container's unread line has arrived", async || {
        let streams = loki.names().into_iter();
        let entries = streams.flat_map(|(tenant, labels)| loki.stream(&tenant, &labels));
        entries
            .filter(|(_, line, _)| line.contains("unread"))
            .count()
            == PODS
    })
    .await;
}
