//! OTLP data is routed to its owners, and nothing is lost when a node is killed.

use std::{net::SocketAddr, sync::Arc};

use loadtest::{
    CheckLevel, DeliveryOracle, Signal,
    backend::{BackendOptions, MockBackend},
    client::{ClientTarget, OtlpProtocol},
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters},
    ports,
};
use test_support::until;
use tokio::{sync::watch, task::JoinSet};

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	grpc {
		endpoint = sys.env("GRPC")
	}

	clustering {
		enabled = true
	}

	output {
		logs    = [otelcol.exporter.otlphttp.out.input]
		metrics = [otelcol.exporter.otlphttp.out.input]
		traces  = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint = "http://" + sys.env("BACKEND")

		tls {
			insecure = true
		}
	}

	retry_on_failure {
		initial_interval = "100ms"
		max_interval     = "1s"
	}
}
"#;

const NODES: usize = 3;

/// Waits until each of these clients has had ten more requests of 50 items acknowledged.
async fn after_progress(gauges: &[Arc<LoadCounters>]) {
    for gauge in gauges {
        let goal = gauge.sent().acked + 500;
        until("a client makes progress", async || {
            gauge.sent().acked >= goal
        })
        .await;
    }
}

async fn forwarded(nodes: &[TestNode]) -> Vec<f64> {
    let mut forwarded = Vec::new();
    for node in nodes {
        forwarded.push(node.metric("corten_cluster_forwarded_items_total").await);
    }
    forwarded
}

/// Active nodes that deliver to one backend.
struct OtlpCluster {
    nodes: Vec<TestNode>,
    grpc: Vec<SocketAddr>,
    oracle: Arc<DeliveryOracle>,
    _backend: MockBackend,
    _cluster: TestCluster,
}

impl OtlpCluster {
    async fn start(configuration: &str) -> Self {
        let free = ports::free(NODES + 1).unwrap();
        let (backend, grpc) = free.split_first().unwrap();
        let oracle = DeliveryOracle::new(7, &["http"]);
        let _backend = MockBackend::start(BackendOptions {
            protocol: OtlpProtocol::Http,
            address: *backend,
            check: CheckLevel::Verify,
            destination: oracle.destination("http"),
        })
        .await
        .unwrap();
        let cluster = TestCluster::new(NODES, configuration);
        let environment = |index: usize| {
            [("GRPC", grpc[index]), ("BACKEND", *backend)]
                .map(|(name, address)| (name.to_owned(), address.to_string().into()))
        };
        let launch = |index| {
            let name = format!("node-{index}");
            cluster.launch_with(index, &name, &[], environment(index).into())
        };
        let mut nodes: Vec<TestNode> = (0..NODES).map(launch).collect();
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;

        Self {
            nodes,
            grpc: grpc.to_vec(),
            oracle,
            _backend,
            _cluster: cluster,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_without_a_routing_key_stay_on_the_receiving_node() {
    let keys = "enabled = true\nlogs_by = \"none\"\ntraces_by = \"none\"";
    let tier = OtlpCluster::start(&CONFIGURATION.replace("enabled = true", keys)).await;

    for signal in [Signal::Logs, Signal::Traces, Signal::Metrics] {
        for (seed, address) in (0..).zip(&tier.grpc) {
            let profile = RequestProfile {
                seed,
                ..RequestProfile::new(signal, 50)
            };
            let generator = Arc::new(RequestGenerator::new(profile));
            let load = LoadConfig {
                in_flight: 1,
                ..LoadConfig::new(ClientTarget::new(OtlpProtocol::Grpc, address.to_string()))
            };
            let gauges = [Arc::new(LoadCounters::default())];
            let (stop, stopped) = watch::channel(false);
            let (result, ()) = tokio::join!(
                load.run(&generator, &tier.oracle, &gauges[0], &stopped),
                async {
                    after_progress(&gauges).await;
                    stop.send_replace(true);
                }
            );
            result.unwrap();
        }
        let items: f64 = forwarded(&tier.nodes).await.iter().sum();
        assert_eq!(items > 0.0, signal == Signal::Metrics, "{signal:?}");
    }
    until("everything has arrived", async || {
        tier.oracle.outstanding("http") == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn otlp_is_routed_to_owners_and_survives_a_kill() {
    let mut tier = OtlpCluster::start(CONFIGURATION).await;
    let OtlpCluster {
        nodes,
        grpc,
        oracle,
        ..
    } = &mut tier;

    let (stop, stopped) = watch::channel(false);
    let mut loads = JoinSet::new();
    let mut gauges = Vec::new();
    for (index, signal) in (0..NODES).flat_map(|index| Signal::ALL.map(|signal| (index, signal))) {
        let profile = RequestProfile {
            seed: index as u64,
            ..RequestProfile::new(signal, 50)
        };
        let generator = Arc::new(RequestGenerator::new(profile));
        let load = LoadConfig {
            pace: Some(500.0),
            in_flight: 2,
            ..LoadConfig::new(ClientTarget::new(
                OtlpProtocol::Grpc,
                grpc[index].to_string(),
            ))
        };
        let oracle = oracle.clone();
        let gauge = Arc::new(LoadCounters::default());
        let stopped = stopped.clone();
        gauges.push(gauge.clone());
        loads.spawn(async move { load.run(&generator, &oracle, &gauge, &stopped).await });
    }
    after_progress(&gauges).await;
    let mut written = 0.0;
    for node in &*nodes {
        written += node.metric("corten_wal_written_bytes_total").await;
    }
    let sent: u64 = gauges.iter().map(|gauge| gauge.sent().bytes).sum();
    assert!(
        written < 0.75 * sent as f64,
        "shards are not compressed: {written} of {sent} bytes"
    );
    let before = forwarded(nodes).await;
    assert!(before.iter().all(|items| *items > 0.0), "{before:?}");

    // A node is killed under load, and after a restart delivers what it had acknowledged to its
    // peers.
    nodes[1].process.kill().await.unwrap();
    after_progress(&gauges[..Signal::ALL.len()]).await;
    nodes[1].process.restart().unwrap();
    nodes[1].ready().await;
    after_progress(&gauges).await;

    stop.send_replace(true);
    while let Some(load) = loads.join_next().await {
        load.unwrap().unwrap();
    }
    for gauge in &gauges {
        assert_eq!(gauge.refusal(), None);
    }
    until("everything has arrived", async || {
        oracle.outstanding("http") == 0
    })
    .await;
    let verdict = oracle.verdicts().pop().unwrap();
    let total = verdict.total();
    assert!(total.acked > 0);
    assert_eq!(
        (total.missing, total.corrupted, total.invented),
        (0, 0, 0),
        "{total:?}"
    );
    assert_eq!(verdict.undecodable, 0);
}
