//! The nodes agree on the routing key of metrics, and a change of key loses no sample.

use std::net::SocketAddr;

use axum::http::Method;
use loadtest::ports;
use protos::prometheus::{LabelSet, SeriesWriter};
use serde_json::{Value, json};
use test_support::{TIMEOUT, http_request, until};

use crate::cluster::{
    nodes::{TestCluster, TestNode, until_active},
    push::OrderedBackend,
};

const CONFIGURATION: &str = r#"
prometheus.receive_http "in" {
	forward_to = [prometheus.remote_write.out.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
	}

	clustering {
		enabled = true
		SERIES_BY
	}
}

otelcol.receiver.otlp "in" {
	http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }

	clustering {
		enabled    = true
		metrics_by = "METRICS_BY"
	}

	output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.exporter.prometheus "out" {
	forward_to = [prometheus.remote_write.out.receiver]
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
"#;

const BY_TARGET: &str = "";
const BY_SERIES: &str = "series_by = []";

const SHORT_BALANCE_INTERVAL: &str = "--cluster.balance-interval=1s";

/// The number of series in a request.
const SERIES: usize = 60;

fn configuration(series_by: &str, metrics_by: &str) -> String {
    CONFIGURATION
        .replace("SERIES_BY", series_by)
        .replace("METRICS_BY", metrics_by)
}

/// The `routingKeys` of the cluster status.
fn keys(series_by: &[&str], metrics_by: &str) -> Value {
    json!({"prometheus.receive_http.in": series_by, "otelcol.receiver.otlp.in": [metrics_by]})
}

/// One sample for each of `count` series, with `instance` taken from the number of the series.
fn write_request(count: usize, instance: fn(usize) -> Option<usize>, time: i64) -> Vec<u8> {
    let mut writer = SeriesWriter::new();
    for series in 0..count {
        let mut set = LabelSet::new();
        let mut labels = Vec::new();
        set.push("__name__", "written_load");
        if let Some(instance) = instance(series) {
            set.push("instance", &instance.to_string());
        }
        set.push("job", "shop");
        set.push("series", &series.to_string());
        set.encode(&mut labels).unwrap();
        writer.sample(&labels, 1.0, time, None);
    }
    let mut encoder = snap::raw::Encoder::new();
    encoder.compress_vec(&writer.take().0).unwrap()
}

fn otlp_request(time: i64) -> Vec<u8> {
    let resource = |series: usize| {
        let attribute =
            |key: &str| json!({"key": key, "value": {"stringValue": series.to_string()}});
        let point = json!({"timeUnixNano": format!("{time}000000"), "asDouble": 1.0});
        json!({
            "resource": {"attributes": [attribute("service.name"), attribute("service.instance.id")]},
            "scopeMetrics": [{"metrics": [{"name": "exported_load", "gauge": {"dataPoints": [point]}}]}],
        })
    };
    let resources: Value = (0..SERIES).map(resource).collect();
    json!({"resourceMetrics": resources})
        .to_string()
        .into_bytes()
}

/// Retries like a client, and returns the first status that is not retryable.
async fn post(address: SocketAddr, path: &str, content_type: &str, body: Vec<u8>) -> u16 {
    let address = address.to_string();
    let headers = [("content-type", content_type), ("x-scope-orgid", "a")];
    let mut status = 503;
    until("the request gets a final response", async || {
        let response = http_request(&address, Method::POST, path, &headers, body.clone()).await;
        status = response.map_or(503, |(status, _)| status);
        ![429, 503].contains(&status)
    })
    .await;
    status
}

/// A cluster whose backend is down until [`RoutedCluster::deliver`].
struct RoutedCluster {
    nodes: Vec<TestNode>,
    cluster: TestCluster,
    flags: &'static [&'static str],
    /// The remote write and the OTLP address of each node.
    receivers: Vec<[SocketAddr; 2]>,
    backend: OrderedBackend,
    backend_address: SocketAddr,
    /// The timestamps of the rounds so far.
    times: Vec<i64>,
}

impl RoutedCluster {
    async fn start(count: usize, configuration: &str, flags: &'static [&'static str]) -> Self {
        let (backend, backend_address) = OrderedBackend::start().await;
        let ports = ports::free(2 * count).unwrap();
        let mut routed = Self {
            nodes: Vec::new(),
            cluster: TestCluster::new(count, configuration),
            flags,
            receivers: ports.chunks(2).map(|pair| [pair[0], pair[1]]).collect(),
            backend,
            backend_address,
            times: Vec::new(),
        };
        routed.nodes = (0..count).map(|index| routed.launch(index)).collect();
        for node in &mut routed.nodes {
            node.ready().await;
        }
        until_active(&routed.nodes).await;
        routed
    }

    fn launch(&self, index: usize) -> TestNode {
        let [write, otlp] = self.receivers[index];
        let environment = [
            ("WRITE_PORT", write.port().to_string()),
            ("OTLP_PORT", otlp.port().to_string()),
            ("BACKEND", self.backend_address.to_string()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.into()));
        let name = format!("node-{index}");
        self.cluster
            .launch_with(index, &name, self.flags, environment.into())
    }

    async fn restart(&mut self, index: usize) {
        let status = self.nodes[index].process.terminate(TIMEOUT).await.unwrap();
        assert!(status.success());
        self.nodes[index] = self.launch(index);
        self.nodes[index].ready().await;
        until_active(&self.nodes).await;
    }

    async fn reload_all(&self, configuration: &str) {
        self.cluster.set_configuration(configuration);
        for node in &self.nodes {
            node.get("/-/reload").await;
        }
    }

    async fn until_keys(&self, keys: &Value) {
        for node in &self.nodes {
            until(&format!("the routing keys are {keys}"), async || {
                let status = node.cluster_status().await;
                status["routingKeys"] == *keys && status["pendingRoutingKeys"] == json!({})
            })
            .await;
        }
    }

    /// The values of a metric on the nodes, in ascending order.
    async fn sorted(&self, metric: &str) -> Vec<usize> {
        let mut values = Vec::new();
        for node in &self.nodes {
            values.push(node.metric(metric).await as usize);
        }
        values.sort_unstable();
        values
    }

    /// Sends a round of remote write to the next node, and returns the status.
    async fn write(&mut self, count: usize, instance: fn(usize) -> Option<usize>) -> u16 {
        let start = || jiff::Timestamp::now().as_millisecond() - 600_000;
        let time = self.times.last().map_or_else(start, |last| last + 100);
        self.times.push(time);
        let [address, _] = self.receivers[self.times.len() % self.nodes.len()];
        let body = write_request(count, instance, time);
        post(
            address,
            "/api/v1/metrics/write",
            "application/x-protobuf",
            body,
        )
        .await
    }

    /// Sends a round of both protocols to each node. Each series has its own target or resource.
    async fn send_rounds(&mut self) {
        for [_, otlp] in self.receivers.clone() {
            assert_eq!(self.write(SERIES, Some).await, 204);
            let body = otlp_request(*self.times.last().unwrap());
            assert_eq!(
                post(otlp, "/v1/metrics", "application/json", body).await,
                200
            );
        }
    }

    /// Ends the outage, and waits until `count` series have all rounds. The backend discards a sample
    /// that was overtaken.
    async fn deliver(&self, count: usize) {
        self.backend.0.lock().is_up = true;
        until("the backend has stored every sample", async || {
            let stored = self.backend.0.lock();
            let series = stored.timestamps.iter();
            let complete =
                series.filter(|(labels, times)| labels.contains("_load") && **times == self.times);
            complete.count() == count
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_without_a_clustering_block_keep_samples_in_order() {
    let mut configuration = configuration(BY_TARGET, "resource");
    while let Some(start) = configuration.find("\tclustering {") {
        let length = configuration[start..].find('}').unwrap();
        configuration.replace_range(start..=start + length, "");
    }
    let mut cluster = RoutedCluster::start(3, &configuration, &[]).await;

    cluster.send_rounds().await;
    cluster.restart(1).await;
    cluster.send_rounds().await;

    cluster.deliver(2 * SERIES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_of_routing_keys_during_an_outage_keeps_samples_in_order() {
    let initial = configuration(BY_SERIES, "resource");
    let mut cluster = RoutedCluster::start(2, &initial, &[SHORT_BALANCE_INTERVAL]).await;
    cluster.until_keys(&keys(&[], "resource")).await;
    cluster.send_rounds().await;

    let by_target = ["cluster", "instance", "job"].as_slice();
    for (changed, expected) in [
        (configuration(BY_SERIES, "service"), keys(&[], "service")),
        (
            configuration(BY_TARGET, "service"),
            keys(by_target, "service"),
        ),
        (initial, keys(&[], "resource")),
    ] {
        cluster.reload_all(&changed).await;
        cluster.send_rounds().await;
        cluster.until_keys(&expected).await;
        cluster.send_rounds().await;
    }
    cluster.deliver(2 * SERIES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn canary_and_restarts_change_no_routing_key() {
    let stable = configuration(BY_TARGET, "resource");
    let canary = configuration(BY_SERIES, "service");
    let agreed = keys(&["cluster", "instance", "job"], "resource");
    let mut cluster = RoutedCluster::start(3, &stable, &["--storage.drain-timeout=0s"]).await;
    cluster.until_keys(&agreed).await;
    cluster.send_rounds().await;

    cluster.cluster.set_configuration(&canary);
    cluster.nodes[0].get("/-/reload").await;
    cluster.send_rounds().await;

    // The oldest member decides, and each node is the oldest at some point.
    for (index, configuration) in [(1, &stable), (2, &stable), (0, &canary)] {
        cluster.cluster.set_configuration(configuration);
        cluster.restart(index).await;
        cluster.send_rounds().await;
        cluster.until_keys(&agreed).await;
        for output in cluster.nodes.iter().map(TestNode::output) {
            assert!(!output.contains("the routing key has changed"), "{output}");
        }
    }

    cluster.reload_all(&canary).await;
    cluster.until_keys(&keys(&[], "service")).await;
    let output = cluster.nodes[1].output();
    assert!(output.contains("the routing key has changed"), "{output}");
    cluster.send_rounds().await;
    cluster.deliver(2 * SERIES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn target_has_one_owner_but_series_without_instance_have_all() {
    let configuration = configuration(BY_TARGET, "resource");
    let flags = &["--cluster.balance-interval=1h"];
    let mut cluster = RoutedCluster::start(3, &configuration, flags).await;
    for _ in 0..3 {
        assert_eq!(cluster.write(SERIES, |_| Some(0)).await, 204);
    }
    until("one node has queued all samples", async || {
        cluster.sorted("corten_queue_items").await == [0, 0, 3 * SERIES]
    })
    .await;

    assert_eq!(cluster.write(SERIES, |_| None).await, 204);
    until("every node has queued samples", async || {
        !cluster.sorted("corten_queue_items").await.contains(&0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_target_is_spread_during_an_outage_without_loss() {
    let configuration = configuration(BY_TARGET, "resource");
    let mut cluster = RoutedCluster::start(3, &configuration, &[SHORT_BALANCE_INTERVAL]).await;
    until("the target is spread over all nodes", async || {
        assert_eq!(cluster.write(SERIES, |_| Some(0)).await, 204);
        let is_spread = cluster.nodes[0].cluster_status().await["spread"] == 1;
        is_spread && !cluster.sorted("corten_queue_items").await.contains(&0)
    })
    .await;
    cluster.deliver(SERIES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn series_count_once_and_stay_limited_after_a_change_of_key() {
    const ACTIVE: &str = "corten_tenant_active_series";
    let with_limit = |series_by: &str| {
        configuration(series_by, "resource") + "tenancy {\nlimits { active_series = 330 }\n}\n"
    };
    // Without balancing, the default is a key for each series, and the one job is never spread.
    let flags = &["--cluster.balance-interval=0s"];
    let mut cluster = RoutedCluster::start(2, &with_limit(""), flags).await;
    cluster.until_keys(&keys(&[], "resource")).await;
    until("both nodes count their series", async || {
        assert_eq!(cluster.write(300, Some).await, 204);
        let counts = cluster.sorted(ACTIVE).await;
        counts[0] > 0 && counts[0] + counts[1] == 300
    })
    .await;

    cluster
        .reload_all(&with_limit("series_by = [\"job\"]"))
        .await;
    cluster.until_keys(&keys(&["job"], "resource")).await;
    until("only the new owner counts the series", async || {
        assert_eq!(cluster.write(300, Some).await, 204);
        cluster.sorted(ACTIVE).await == [0, 300]
    })
    .await;

    until("new series fill the limit", async || {
        assert_eq!(cluster.write(400, Some).await, 400);
        cluster.sorted(ACTIVE).await == [0, 330]
    })
    .await;
}
