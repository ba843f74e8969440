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

/// Enables `clustering` only in some nodes' samplers. By default, the receivers would then route.
fn partly_clustered(decision_wait: &str, condition: &str) -> String {
    configuration(decision_wait)
        .replace("enabled = true", &format!("enabled = {condition}"))
        .replace("\tgrpc {", "\tclustering {\nenabled = false\n}\ngrpc {")
}

/// Nodes of which the first receives all spans.
struct SamplerNodes {
    cluster: TestCluster,
    nodes: Vec<TestNode>,
    receiver: SocketAddr,
    arrived: Arrived,
    _tasks: JoinSet<()>,
}

impl SamplerNodes {
    async fn start(count: usize, configuration: &str) -> Self {
        let free = ports::free(count + 1).unwrap();
        let (out, grpc) = free.split_first().unwrap();
        let mut tasks = JoinSet::new();
        let arrived = traces::backend(*out, &mut tasks).await;
        let cluster = TestCluster::new(count, configuration);
        let launch = |index: usize| {
            let environment = [("GRPC", grpc[index]), ("BACKEND", *out)]
                .map(|(name, address)| (name.to_owned(), address.to_string().into()));
            cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
        };
        let mut nodes: Vec<_> = (0..count).map(launch).collect();
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;
        for node in &nodes {
            until("the ring has all nodes", async || {
                node.metric("corten_cluster_ring_members").await == count as f64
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
    let mut samplers = SamplerNodes::start(2, &configuration("1s")).await;
    samplers.nodes[1].process.pause().await.unwrap();
    samplers.send().await;
    assert_eq!(samplers.nodes[0].metric(FORWARDED).await, 0.0);

    samplers.nodes[0].process.kill().await.unwrap();
    samplers.nodes[1].process.resume().unwrap();
    samplers.nodes[0].process.restart().unwrap();
    samplers.until_delivered().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_hands_off_waiting_and_undecided_spans() {
    let mut samplers = SamplerNodes::start(2, &configuration("1h")).await;
    samplers.send().await;
    samplers.nodes[0].process.terminate(TIMEOUT).await.unwrap();
    until("the other node has all traces", async || {
        samplers.nodes[1].metric(UNDECIDED).await == TRACES as f64
    })
    .await;
}

/// Only the first node knows the processor that drops a trace. It sends one half of the traces as
/// shards, and hands off the other half when it stops.
#[tokio::test(flavor = "multi_thread")]
async fn spans_keep_their_processors_on_a_node_that_never_had_them() {
    let mut samplers = SamplerNodes::start(2, &configuration("1h")).await;
    let filter = r#"otelcol.processor.filter "first" {
        traces { span = ["span_id == SpanID(0x0000000000000001)"] }
        output { traces = [otelcol.exporter.otlphttp.out.input] }
    }"#;
    let filtered = configuration("1h").replace(
        "exporter.otlphttp.out.input",
        "processor.filter.first.input",
    );
    samplers.cluster.set_configuration(&(filtered + filter));
    samplers.nodes[0].get("/-/reload").await;

    let target = ClientTarget::new(OtlpProtocol::Grpc, samplers.receiver.to_string());
    let client = OtlpClient::new(target);
    for trace in 0..TRACES {
        let request = traces::request_of(vec![traces::span(trace, 0), traces::span(trace, 1)]);
        assert!(matches!(
            client.send(&request).await,
            SendOutcome::Acked { .. }
        ));
    }
    until("the other node has its traces", async || {
        samplers.nodes[0].metric(FORWARDED).await > 0.0
    })
    .await;
    samplers.nodes[0].process.terminate(TIMEOUT).await.unwrap();

    samplers.cluster.set_configuration(&configuration("1s"));
    samplers.nodes[1].get("/-/reload").await;
    samplers.until_delivered().await;
    let arrived = samplers.arrived.lock();
    assert!(
        arrived.values().all(|spans| spans.iter().eq(&[1])),
        "{arrived:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_sends_no_span_to_its_owner_again() {
    let samplers = SamplerNodes::start(2, &configuration("1h")).await;
    samplers.send().await;
    until("each trace is on its owner", async || {
        let local = samplers.nodes[0].metric(UNDECIDED).await;
        local + samplers.nodes[0].metric(FORWARDED).await == TRACES as f64
    })
    .await;
    let forwarded = samplers.nodes[0].metric(FORWARDED).await;
    assert!(forwarded > 0.0);

    samplers.cluster.set_configuration(&configuration("1s"));
    for node in &samplers.nodes {
        node.get("/-/reload").await;
    }
    samplers.until_delivered().await;
    until("the owner has accepted each span once", async || {
        samplers.nodes[1].metric(ACCEPTED).await == forwarded
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_that_their_owner_refuses_are_decided_locally() {
    let only_first = partly_clustered("1s", "sys.env(\"NODE\") == \"node-0\"");
    let samplers = SamplerNodes::start(2, &only_first).await;
    samplers.send().await;
    samplers.until_delivered().await;
    assert!(samplers.nodes[0].metric(FAILOVERS).await > 0.0);
    assert_eq!(samplers.nodes[0].metric(FORWARDED).await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_repeats_no_spans_while_another_owner_refuses_its_own() {
    let not_third = |wait| partly_clustered(wait, "sys.env(\"NODE\") != \"node-2\"");
    let samplers = SamplerNodes::start(3, &not_third("1h")).await;
    let target = ClientTarget::new(OtlpProtocol::Grpc, samplers.receiver.to_string());
    let request = traces::request_of((0..TRACES).map(|trace| traces::span(trace, 0)).collect());
    let outcome = OtlpClient::new(target).send(&request).await;
    assert!(matches!(outcome, SendOutcome::Acked { .. }));
    until("the second node has its spans", async || {
        samplers.nodes[0].metric(FORWARDED).await > 0.0
    })
    .await;
    let forwarded = samplers.nodes[0].metric(FORWARDED).await;

    samplers.cluster.set_configuration(&not_third("1s"));
    for node in &samplers.nodes {
        node.get("/-/reload").await;
    }
    samplers.until_delivered().await;
    until("the owner has accepted each span once", async || {
        samplers.nodes[1].metric(ACCEPTED).await == forwarded
    })
    .await;
}
