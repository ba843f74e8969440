//! A clustered sampler acknowledges spans after the local fsync, and then sends them to their owners.

use std::net::SocketAddr;

use loadtest::{
    client::{ClientTarget, OtlpClient, OtlpProtocol, SendOutcome},
    ports,
};
use test_support::{TIMEOUT, until};
use tokio::task::JoinSet;

use crate::cluster::{
    nodes::{TestCluster, TestNode, until_active},
    traces::{self, Arrived},
};

const TRACES: u64 = 40;

const ACCEPTED: &str = "corten_ledger_items_total{component=\"otelcol.processor.tail_sampling.errors\",\
     signal=\"traces\",tenant=\"\",outcome=\"accepted\",reason=\"\"}";
const FAILOVERS: &str = "corten_cluster_failover_items_total";
const FORWARDED: &str = "corten_cluster_forwarded_items_total";
const UNDECIDED: &str = "otelcol_processor_tail_sampling_sampling_traces_on_memory";

/// Samples every span, so that the tests do not depend on when it reaches its owner.
fn configuration(decision_wait: &str) -> String {
    traces::CONFIGURATION
        .replace("\"10s\"", &format!("{decision_wait:?}"))
        .replace("[\"ERROR\"]", "[\"ERROR\", \"OK\"]")
}

/// Two nodes, of which the first receives all spans.
struct SamplerPair {
    cluster: TestCluster,
    nodes: Vec<TestNode>,
    receiver: SocketAddr,
    arrived: Arrived,
    _tasks: JoinSet<()>,
}

impl SamplerPair {
    async fn start(configuration: &str) -> Self {
        let free = ports::free(3).unwrap();
        let (out, grpc) = free.split_first().unwrap();
        let mut tasks = JoinSet::new();
        let arrived = traces::backend(*out, &mut tasks).await;
        let cluster = TestCluster::new(2, configuration);
        let launch = |index: usize| {
            let environment = [("GRPC", grpc[index]), ("BACKEND", *out)]
                .map(|(name, address)| (name.to_owned(), address.to_string().into()));
            cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
        };
        let mut nodes = vec![launch(0), launch(1)];
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;
        for node in &nodes {
            until("the ring has both nodes", async || {
                node.metric("corten_cluster_ring_members").await == 2.0
            })
            .await;
        }

        Self {
            cluster,
            nodes,
            receiver: grpc[0],
            arrived,
            _tasks: tasks,
        }
    }

    async fn send(&self) {
        let target = ClientTarget::new(OtlpProtocol::Grpc, self.receiver.to_string());
        let client = OtlpClient::new(target);
        for trace in 0..TRACES {
            let outcome = client.send(&traces::request(trace, 0)).await;
            assert!(matches!(outcome, SendOutcome::Acked { .. }));
        }
    }

    async fn until_delivered(&self) {
        until("all traces are delivered", async || {
            self.arrived.lock().len() as u64 == TRACES
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_of_a_paused_owner_are_acknowledged_and_survive_a_kill() {
    let mut pair = SamplerPair::start(&configuration("1s")).await;
    pair.nodes[1].process.pause().await.unwrap();
    pair.send().await;
    assert_eq!(pair.nodes[0].metric(FORWARDED).await, 0.0);

    pair.nodes[0].process.kill().await.unwrap();
    pair.nodes[1].process.resume().unwrap();
    pair.nodes[0].process.restart().unwrap();
    pair.until_delivered().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_hands_off_waiting_and_undecided_spans() {
    let mut pair = SamplerPair::start(&configuration("1h")).await;
    pair.send().await;
    pair.nodes[0].process.terminate(TIMEOUT).await.unwrap();
    until("the other node has all traces", async || {
        pair.nodes[1].metric(UNDECIDED).await == TRACES as f64
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_sends_no_span_to_its_owner_again() {
    let pair = SamplerPair::start(&configuration("1h")).await;
    pair.send().await;
    until("each trace is on its owner", async || {
        let local = pair.nodes[0].metric(UNDECIDED).await;
        local + pair.nodes[0].metric(FORWARDED).await == TRACES as f64
    })
    .await;
    let forwarded = pair.nodes[0].metric(FORWARDED).await;
    assert!(forwarded > 0.0);

    pair.cluster.set_configuration(&configuration("1s"));
    for node in &pair.nodes {
        node.get("/-/reload").await;
    }
    pair.until_delivered().await;
    until("the owner has accepted each span once", async || {
        pair.nodes[1].metric(ACCEPTED).await == forwarded
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_that_their_owner_refuses_are_decided_locally() {
    let only_first = "enabled = sys.env(\"NODE\") == \"node-0\"";
    let pair = SamplerPair::start(&configuration("1s").replace("enabled = true", only_first)).await;
    pair.send().await;
    pair.until_delivered().await;
    assert!(pair.nodes[0].metric(FAILOVERS).await > 0.0);
    assert_eq!(pair.nodes[0].metric(FORWARDED).await, 0.0);
}
