//! Remote write and Loki pushes behind a load balancer keep their order through a backend outage.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{Method, StatusCode},
    routing::post,
};
use loadtest::ports;
use parking_lot::Mutex;
use protos::prometheus::{self, LabelSet, SeriesWriter};
use serde_json::{Value, json};
use test_support::{TIMEOUT, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, TestNode, command, until_active};

pub(super) const CONFIGURATION: &str = r#"
prometheus.receive_http "in" {
	forward_to = [prometheus.remote_write.out.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("METRICS_PORT"))
	}

	clustering {
		enabled = true
	}
}

prometheus.remote_write "out" {
	endpoint {
		url = "http://" + sys.env("BACKEND") + "/metrics"

		queue_config {
			batch_send_deadline = "100ms"
			max_backoff         = "200ms"
		}
	}
}

loki.source.api "in" {
	forward_to             = [loki.write.out.receiver]
	use_incoming_timestamp = true

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("LOGS_PORT"))
	}

	clustering {
		enabled = true
	}
}

loki.write "out" {
	endpoint {
		url                = "http://" + sys.env("BACKEND") + "/logs"
		batch_wait         = "100ms"
		min_backoff_period = "100ms"
		max_backoff_period = "200ms"
	}
}
"#;

const NODES: usize = 3;
pub(super) const SERIES: usize = 30;
const ROUNDS: usize = 9;

/// The series of a killed node wait this long for its return.
const SHORT_ORDER_TIMEOUT: &str = "--cluster.order-timeout=15s";

/// A backend that, like Prometheus, stores only what is newer than the last item of its series.
#[derive(Clone, Default)]
pub(super) struct OrderedBackend(pub(super) Arc<Mutex<StoredSamples>>);

#[derive(Default)]
pub(super) struct StoredSamples {
    pub(super) is_up: bool,
    metric_requests: usize,
    log_requests: usize,
    pub(super) timestamps: BTreeMap<String, Vec<i64>>,
}

impl OrderedBackend {
    pub(super) async fn start() -> (Self, SocketAddr) {
        let backend = Self::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new()
            .route("/metrics", post(Self::write))
            .route("/logs", post(Self::push))
            .with_state(backend.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        (backend, address)
    }

    async fn write(State(backend): State<Self>, body: Bytes) -> StatusCode {
        let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        backend.0.lock().metric_requests += 1;
        backend.store(prometheus::series(&body).flat_map(|series| {
            let item = move |time| (series.labels().to_string(), time);
            series.samples().map(|sample| sample.timestamp).map(item)
        }))
    }

    async fn push(State(backend): State<Self>, body: Bytes) -> StatusCode {
        let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        backend.0.lock().log_requests += 1;
        backend.store(protos::loki::streams(&body).flat_map(|stream| {
            let item = move |time| (String::from_utf8_lossy(stream.labels()).into_owned(), time);
            stream
                .entries()
                .map(protos::loki::Entry::timestamp_nanoseconds)
                .map(item)
        }))
    }

    fn store(&self, items: impl Iterator<Item = (String, i64)>) -> StatusCode {
        let mut stored = self.0.lock();
        if !stored.is_up {
            // A 503 would cause probes, which may overtake log lines as far as Loki allows.
            return StatusCode::TOO_MANY_REQUESTS;
        }
        for (series, time) in items {
            let times = stored.timestamps.entry(series).or_default();
            if times.last() < Some(&time) {
                times.push(time);
            }
        }
        StatusCode::NO_CONTENT
    }

    pub(super) fn items(&self) -> usize {
        let stored = self.0.lock();
        stored.timestamps.values().map(Vec::len).sum()
    }
}

/// Sends one sample of every series and one entry of every stream, and returns both statuses.
pub(super) async fn send(ports: &[SocketAddr], milliseconds: i64) -> [u16; 2] {
    let mut writer = SeriesWriter::new();
    let mut streams: Vec<Value> = Vec::new();
    for pod in (0..SERIES).map(|pod| pod.to_string()) {
        let mut set = LabelSet::new();
        let mut labels = Vec::new();
        set.push("__name__", "load");
        set.push("pod", &pod);
        set.encode(&mut labels).unwrap();
        writer.sample(&labels, 1.0, milliseconds, None);
        let values = [[format!("{milliseconds}000000"), "line".to_owned()]];
        streams.push(json!({ "stream": { "app": pod }, "values": values }));
    }

    let samples = snap::raw::Encoder::new()
        .compress_vec(&writer.take().0)
        .unwrap();
    let entries = json!({ "streams": streams }).to_string().into_bytes();

    let post = async |address: SocketAddr, path: &str, kind: &str, body: Vec<u8>| {
        let address = address.to_string();
        let headers = [("content-type", kind)];
        let response =
            test_support::http_request(&address, Method::POST, path, &headers, body).await;
        response.unwrap().0
    };
    [
        post(
            ports[0],
            "/api/v1/metrics/write",
            "application/x-protobuf",
            samples,
        )
        .await,
        post(ports[1], "/loki/api/v1/push", "application/json", entries).await,
    ]
}

async fn start_nodes(
    cluster: &TestCluster,
    ports: &[&[SocketAddr]],
    backend: SocketAddr,
    flags: &[&str],
) -> Vec<TestNode> {
    let launch = |index: usize| {
        let environment = [
            ("METRICS_PORT", ports[index][0].port().to_string()),
            ("LOGS_PORT", ports[index][1].port().to_string()),
            ("BACKEND", backend.to_string()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.into()));
        cluster.launch_with(index, &format!("node-{index}"), flags, environment.into())
    };
    let mut nodes: Vec<TestNode> = (0..ports.len()).map(launch).collect();
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn series_and_streams_stay_in_order_behind_a_load_balancer() {
    let (backend, address) = OrderedBackend::start().await;
    let ports = ports::free(2 * NODES).unwrap();
    let ports: Vec<&[SocketAddr]> = ports.chunks(2).collect();
    let cluster = TestCluster::new(NODES, CONFIGURATION);
    let mut nodes = start_nodes(&cluster, &ports, address, &[SHORT_ORDER_TIMEOUT]).await;

    let start = jiff::Timestamp::now().as_millisecond() - 600_000;
    let time = |round: usize| start + 15_000 * round as i64;
    for round in 0..ROUNDS {
        assert_eq!(send(ports[round % NODES], time(round)).await, [204; 2]);
    }
    backend.0.lock().is_up = true;
    until("the backend has stored every item", async || {
        backend.items() == 2 * SERIES * ROUNDS
    })
    .await;

    // While a dead node still owns its series, the client must retry: no other node stores them.
    nodes[2].process.kill().await.unwrap();
    until("the other nodes have taken over", async || {
        let statuses = send(ports[0], time(ROUNDS)).await;
        assert!(statuses.iter().all(|status| [204, 503].contains(status)));
        statuses == [204; 2]
    })
    .await;
    until("the backend has stored the last round", async || {
        backend.items() == 2 * SERIES * (ROUNDS + 1)
    })
    .await;
    assert!(
        nodes[0]
            .metric("corten_cluster_forwarded_items_total")
            .await
            > 0.0
    );
    let failovers = nodes[0].metric("corten_cluster_failover_items_total");
    assert_eq!(failovers.await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_node_acknowledges_samples_only_after_it_has_rejoined() {
    let (backend, address) = OrderedBackend::start().await;
    let ports = ports::free(4).unwrap();
    let ports: Vec<&[SocketAddr]> = ports.chunks(2).collect();
    let cluster = TestCluster::new(2, CONFIGURATION);
    let nodes = start_nodes(&cluster, &ports, address, &[]).await;
    let start = jiff::Timestamp::now().as_millisecond() - 600_000;
    let send_round = async |node: usize, round: i64| {
        until("the samples are accepted", async || {
            send(ports[node], start + 15_000 * round).await[0] == 204
        })
        .await;
    };

    nodes[1].process.pause().await.unwrap();
    until_active(&nodes[..1]).await;
    send_round(0, 0).await;
    nodes[1].process.resume().unwrap();
    send_round(1, 1).await;
    assert_eq!(nodes[0].metric("corten_cluster_ring_members").await, 2.0);
    send_round(0, 2).await;

    backend.0.lock().is_up = true;
    until("the backend has stored every sample", async || {
        let stored = backend.0.lock();
        let series = stored.timestamps.iter();
        let complete = series.filter(|(labels, times)| labels.contains("pod") && times.len() == 3);
        complete.count() == SERIES
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_hands_off_to_the_same_tenant_unless_a_timeout_is_zero() {
    let stop_with = async |flags: &[&str], per_node_header: &str, hands_off: bool| {
        let endpoint =
            format!("endpoint {{\nheaders = {{\"{per_node_header}\" = sys.env(\"LOGS_PORT\")}}");
        let (backend, address) = OrderedBackend::start().await;
        let ports = ports::free(4).unwrap();
        let ports: Vec<&[SocketAddr]> = ports.chunks(2).collect();
        let cluster = TestCluster::new(2, &CONFIGURATION.replace("endpoint {", &endpoint));
        let mut nodes = start_nodes(&cluster, &ports, address, flags).await;
        let start = jiff::Timestamp::now().as_millisecond() - 600_000;
        let send_round = async |round: i64| {
            until("the round is accepted", async || {
                send(ports[0], start + 15_000 * round).await == [204; 2]
            })
            .await;
        };

        until("both nodes own series", async || {
            nodes[0].metric("corten_cluster_ring_members").await == 2.0
        })
        .await;
        send_round(0).await;
        assert!(nodes[1].process.terminate(TIMEOUT).await.unwrap().success());
        let output = nodes[1].output();
        assert_eq!(
            output.contains("no data remains queued"),
            hands_off,
            "{flags:?}: {output}"
        );
        if hands_off {
            send_round(1).await;
            backend.0.lock().is_up = true;
            until("the backend has stored every item", async || {
                backend.items() == 2 * SERIES * 2
            })
            .await;
        }
    };
    tokio::join!(
        Box::pin(stop_with(&[], "X-Node", true)),
        Box::pin(stop_with(&[], "X-Scope-OrgID", false)),
        Box::pin(stop_with(
            &["--cluster.handoff-timeout=0s"],
            "X-Node",
            false
        )),
        Box::pin(stop_with(&["--storage.drain-timeout=0s"], "X-Node", false)),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn backlogs_of_removed_nodes_are_delivered_before_newer_data() {
    let (backend, address) = OrderedBackend::start().await;
    let ports = ports::free(2 * NODES).unwrap();
    let ports: Vec<&[SocketAddr]> = ports.chunks(2).collect();
    let cluster = TestCluster::new(NODES, CONFIGURATION);
    let mut nodes = start_nodes(
        &cluster,
        &ports,
        address,
        &["--storage.drain-timeout=0s", SHORT_ORDER_TIMEOUT],
    )
    .await;
    let start = jiff::Timestamp::now().as_millisecond() - 600_000;
    let send_round = async |round: i64| {
        until("the round is accepted", async || {
            send(ports[0], start + 15_000 * round).await == [204; 2]
        })
        .await;
    };
    let decommission = ["cluster", "decommission"];

    send_round(0).await;
    command(&nodes[2], &decommission).await.unwrap();
    assert_eq!(nodes[2].metric("corten_queue_items").await, 0.0);
    assert!(nodes[2].process.terminate(TIMEOUT).await.unwrap().success());
    until_active(&nodes[..2]).await;
    send_round(1).await;

    nodes[1].process.kill().await.unwrap();
    until_active(&nodes[..1]).await;
    send_round(2).await;
    let from = format!("--from={}", cluster.storage(1).display());
    command(&nodes[0], &["wal", "adopt", &from]).await.unwrap();

    let error = command(&nodes[0], &decommission).await.unwrap_err();
    assert!(error.contains("no other cluster member"), "{error}");
    send_round(3).await;
    // A request that was built before the adoption must fail before the backend recovers.
    let requests = || {
        let stored = backend.0.lock();
        (stored.metric_requests, stored.log_requests)
    };
    let (metrics_before, logs_before) = requests();
    until("the queues have retried", async || {
        let (metrics, logs) = requests();
        metrics >= metrics_before + 5 && logs >= logs_before + 5
    })
    .await;
    backend.0.lock().is_up = true;
    until("the backend has stored every item", async || {
        backend.items() == 2 * SERIES * 4
    })
    .await;
}
