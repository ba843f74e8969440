//! Sums stay right while rules, processors and nodes come and go.

use std::{net::SocketAddr, path::Path};

use axum::http::Method;
use jiff::Timestamp;
use loadtest::ports;
use protos::prometheus::{LabelSet, Metadata, MetricKind, SeriesWriter, is_stale};
use test_support::{Gateway, TIMEOUT, http_request, until};

use crate::cluster::{
    aggregation::{StoredSeries, start_backend},
    nodes::{TestCluster, until_active},
};

const EXPORTER: &str = "prometheus.remote_write.out.receiver";
const MASK: &str = "prometheus.relabel.mask.receiver";
const RULE: &str = "rule {\nmatch = `depth`\ntype = `gauge`\nwithout = [`pod`]\n}";

/// A receiver that forwards to `first`, and an exporter. `MASK` hides the label `user`.
fn pipeline(first: &str, more: &str) -> String {
    format!(
        r#"prometheus.receive_http "in" {{
            forward_to = [{first}]
            http {{
                listen_address = "127.0.0.1"
                listen_port    = encoding.from_json(sys.env("PORT"))
            }}
        }}
        prometheus.relabel "mask" {{
            forward_to = [{EXPORTER}]
            rule {{
                target_label = "user"
                replacement  = "masked"
            }}
        }}
        prometheus.remote_write "out" {{
            endpoint {{
                url = "http://" + sys.env("BACKEND")
                queue_config {{ batch_send_deadline = "100ms" }}
            }}
        }}
        {more}"#
    )
}

fn aggregating(rule: &str, delay: &str, to: &str) -> String {
    let arguments = format!("interval = `1s`\ndelay = `{delay}`\nforward_to = [{to}]\n{rule}");
    let component = format!("prometheus.aggregate \"all\" {{\n{arguments}\n}}");
    pipeline("prometheus.aggregate.all.receiver", &component)
}

/// Sends one sample for each set of labels, which are written as `label=value ...`.
async fn send(address: SocketAddr, name: &str, series: &[impl AsRef<str>], value: f64) {
    let mut writer = SeriesWriter::new();
    for text in series {
        let pairs = text.as_ref().split(' ').filter_map(|it| it.split_once('='));
        let mut labels = Vec::new();
        let mut set = LabelSet::from_iter(pairs.chain([("__name__", name)]));
        set.encode(&mut labels).unwrap();
        writer.sample(&labels, value, Timestamp::now().as_millisecond(), None);
    }
    if name.ends_with("_total") {
        writer.metadata(&Metadata {
            family: name,
            kind: MetricKind::Counter,
            ..Metadata::default()
        });
    }

    let body = snap::raw::Encoder::new().compress_vec(writer.bytes());
    let (address, body) = (address.to_string(), body.unwrap());
    let headers = [("content-type", "application/x-protobuf")];
    until("the request is accepted", async || {
        let path = "/api/v1/metrics/write";
        let response = http_request(&address, Method::POST, path, &headers, body.clone()).await;
        matches!(response, Ok((204, _)))
    })
    .await;
}

/// The labels and values of the series that a query returns at this time.
fn live_at(stored: &StoredSeries, time: i64) -> Vec<(String, f64)> {
    let stored = stored.lock();
    let last = stored.iter().filter_map(|(labels, samples)| {
        let (_, value) = samples.range(..=time).next_back()?;
        (!is_stale(*value)).then(|| (labels.clone(), *value))
    });
    last.collect()
}

fn live_values(stored: &StoredSeries) -> Vec<f64> {
    let live = live_at(stored, i64::MAX);
    live.into_iter().map(|(_, value)| value).collect()
}

fn assert_sum_never_exceeds(stored: &StoredSeries, sum: f64) {
    let times = Vec::from_iter(stored.lock().values().flat_map(|it| it.keys().copied()));
    for time in times {
        let live = live_at(stored, time);
        let total: f64 = live.iter().map(|(_, value)| value).sum();
        assert!(total <= sum, "{live:?} at {time}");
    }
}

fn assert_never_stored(stored: &StoredSeries, text: &str) {
    let stored = stored.lock();
    assert!(stored.keys().all(|it| !it.contains(text)), "{stored:?}");
}

/// Keeps sending gauges of 1 until the backend's live series have these values.
async fn send_until(stored: &StoredSeries, address: SocketAddr, series: &[&str], values: &[f64]) {
    until(&format!("the live values are {values:?}"), async || {
        send(address, "depth", series, 1.0).await;
        live_values(stored) == values
    })
    .await;
}

async fn request_reload(admin: &str) {
    let response = http_request(admin, Method::POST, "/-/reload", &[], "").await;
    assert_eq!(response.unwrap().0, 200);
}

struct SingleNode {
    directory: tempfile::TempDir,
    receiver: SocketAddr,
    backend: SocketAddr,
    stored: StoredSeries,
}

impl SingleNode {
    async fn new() -> Self {
        let addresses = ports::free(2).unwrap();
        Self {
            directory: tempfile::tempdir().unwrap(),
            receiver: addresses[0],
            backend: addresses[1],
            stored: start_backend(addresses[1]).await,
        }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    async fn start(&self, configuration: &str) -> Gateway {
        let (port, backend) = (self.receiver.port().to_string(), self.backend.to_string());
        let environment = [("PORT", port.as_str()), ("BACKEND", backend.as_str())];
        let started = Gateway::start_in(self.path(), configuration, &[], &environment);
        started.await.unwrap()
    }

    async fn reload(&self, gateway: &Gateway, configuration: &str) {
        std::fs::write(self.path().join("config.alloy"), configuration).unwrap();
        request_reload(&gateway.admin).await;
    }

    async fn send_until(&self, series: &[&str], values: &[f64]) {
        send_until(&self.stored, self.receiver, series, values).await;
    }
}

#[tokio::test]
async fn sum_does_not_double_when_a_rule_or_its_component_comes_and_goes() {
    for without_rule in [aggregating("", "1s", MASK), pipeline(MASK, "")] {
        let node = SingleNode::new().await;
        let gateway = node.start(&without_rule).await;
        node.send_until(&["pod=a", "pod=b"], &[1.0, 1.0]).await;

        node.reload(&gateway, &aggregating(RULE, "1s", MASK)).await;
        node.send_until(&["pod=a", "pod=b", "pod=new"], &[3.0])
            .await;
        assert_never_stored(&node.stored, "new");

        node.reload(&gateway, &without_rule).await;
        node.send_until(&["pod=a", "pod=b"], &[1.0, 1.0]).await;
        assert_sum_never_exceeds(&node.stored, 3.0);
    }
}

#[tokio::test]
async fn rule_that_a_restart_adds_or_removes_ends_the_series_that_it_replaces() {
    let node = SingleNode::new().await;
    for (rule, values) in [("", &[1.0, 1.0][..]), (RULE, &[2.0]), ("", &[1.0, 1.0])] {
        let gateway = node.start(&aggregating(rule, "1s", EXPORTER)).await;
        node.send_until(&["pod=a", "pod=b"], values).await;
        gateway.end().await.unwrap();
    }
    assert_sum_never_exceeds(&node.stored, 2.0);
}

#[tokio::test]
async fn markers_pass_the_processors_that_their_series_passed() {
    let node = SingleNode::new().await;
    let series = ["pod=a user=alice", "pod=b user=alice"];
    let gateway = node.start(&aggregating("", "1s", MASK)).await;
    node.send_until(&series, &[1.0, 1.0]).await;

    let rule = RULE.replace("[`pod`]", "[`pod`, `user`]");
    node.reload(&gateway, &aggregating(&rule, "1s", EXPORTER))
        .await;
    node.send_until(&series, &[2.0]).await;
    assert_never_stored(&node.stored, "alice");
}

#[tokio::test]
async fn open_window_keeps_its_masking_through_a_reload_or_a_restart() {
    for is_restarted in [false, true] {
        let node = SingleNode::new().await;
        let mut gateway = node.start(&aggregating(RULE, "1h", MASK)).await;
        send(node.receiver, "depth", &["pod=a user=alice"], 1.0).await;

        let unmasked = aggregating(RULE, "1s", EXPORTER);
        if is_restarted {
            gateway.end().await.unwrap();
            gateway = node.start(&unmasked).await;
        } else {
            node.reload(&gateway, &unmasked).await;
        }
        until("the window is stored", async || {
            live_values(&node.stored) == [1.0]
        })
        .await;
        assert_never_stored(&node.stored, "alice");
        gateway.end().await.unwrap();
    }
}

fn environment(receiver: SocketAddr, backend: SocketAddr) -> Vec<(String, std::ffi::OsString)> {
    vec![
        ("PORT".to_owned(), receiver.port().to_string().into()),
        ("BACKEND".to_owned(), backend.to_string().into()),
    ]
}

#[tokio::test]
async fn rollout_stores_no_partial_gauge() {
    const GROUPS: usize = 8;
    const PODS: usize = 16;
    let label = |it: usize| format!("group={} pod={}", it % GROUPS, it / GROUPS);
    let series = Vec::from_iter((0..GROUPS * PODS).map(label));
    let series = Vec::from_iter(series.iter().map(String::as_str));

    for without_rule in [pipeline(EXPORTER, ""), aggregating("", "1s", EXPORTER)] {
        let addresses = ports::free(3).unwrap();
        let stored = start_backend(addresses[2]).await;
        let cluster = TestCluster::new(2, &without_rule);
        let mut nodes = [0, 1].map(|index| {
            let environment = environment(addresses[index], addresses[2]);
            cluster.launch_with(index, &format!("node-{index}"), &[], environment)
        });
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;
        send_until(&stored, addresses[0], &series, &[1.0; GROUPS * PODS]).await;

        cluster.set_configuration(&aggregating(RULE, "1s", EXPORTER));
        request_reload(&nodes[0].admin.to_string()).await;
        // Several windows close in this time.
        let end = Timestamp::now().as_millisecond() + 6000;
        until("every input is still forwarded", async || {
            send(addresses[0], "depth", &series, 1.0).await;
            let stored = stored.lock();
            let current = stored
                .values()
                .filter(|it| it.keys().next_back() > Some(&end));
            current.count() == GROUPS * PODS
        })
        .await;

        request_reload(&nodes[1].admin.to_string()).await;
        send_until(&stored, addresses[0], &series, &[PODS as f64; GROUPS]).await;
        for (labels, samples) in stored.lock().iter().filter(|(it, _)| !it.contains("pod")) {
            let is_complete = samples.values().all(|value| *value == PODS as f64);
            assert!(is_complete, "{labels}: {samples:?}");
        }
    }
}

#[tokio::test]
async fn gauge_stops_counting_the_inputs_of_a_node_that_has_removed_the_component() {
    const GROUPS: usize = 16;
    let addresses = ports::free(3).unwrap();
    let stored = start_backend(addresses[2]).await;
    let unrouted =
        |text: String| text.replacen("http {", "clustering { enabled = false }\nhttp {", 1);
    let cluster = TestCluster::new(2, &unrouted(aggregating(RULE, "1s", EXPORTER)));
    let mut nodes = [0, 1].map(|index| {
        let environment = environment(addresses[index], addresses[2]);
        cluster.launch_with(index, &format!("node-{index}"), &[], environment)
    });
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    let send_both = async || {
        for (pod, address) in addresses[..2].iter().enumerate() {
            let series = Vec::from_iter((0..GROUPS).map(|it| format!("group={it} pod={pod}")));
            send(*address, "depth", &series, 1.0).await;
        }
    };
    until("every sum has both inputs", async || {
        send_both().await;
        live_values(&stored) == [2.0; GROUPS]
    })
    .await;

    cluster.set_configuration(&unrouted(pipeline(EXPORTER, "")));
    request_reload(&nodes[0].admin.to_string()).await;
    until("each input counts once", async || {
        send_both().await;
        live_values(&stored) == [1.0; 2 * GROUPS]
    })
    .await;

    request_reload(&nodes[1].admin.to_string()).await;
    until("only the inputs are live", async || {
        send_both().await;
        let live = live_at(&stored, i64::MAX);
        live.len() == 2 * GROUPS && live.iter().all(|(labels, _)| labels.contains("pod"))
    })
    .await;
}

#[tokio::test]
async fn baselines_of_pushed_series_move_with_them() {
    let deltas = format!(
        r#"otelcol.receiver.prometheus "all" {{
            output {{ metrics = [otelcol.processor.cumulativetodelta.all.input] }}
        }}
        otelcol.processor.cumulativetodelta "all" {{
            initial_value = "drop"
            output {{ metrics = [otelcol.processor.deltatocumulative.all.input] }}
        }}
        otelcol.processor.deltatocumulative "all" {{
            output {{ metrics = [otelcol.exporter.prometheus.all.input] }}
        }}
        otelcol.exporter.prometheus "all" {{
            include_target_info = false
            forward_to          = [{EXPORTER}]
        }}"#
    );
    let addresses = ports::free(3).unwrap();
    let stored = start_backend(addresses[2]).await;
    let cluster = TestCluster::new(
        2,
        &pipeline("otelcol.receiver.prometheus.all.receiver", &deltas),
    );
    let start = async |index: usize| {
        let environment = environment(addresses[index], addresses[2]);
        let flags = ["--stability.level=experimental"];
        let mut node = cluster.launch_with(index, &format!("node-{index}"), &flags, environment);
        node.ready().await;
        node
    };
    // A series without `instance` has a key of its own.
    let labels = |it| [format!("job=a instance={it}"), format!("job=a route={it}")];
    let series = Vec::from_iter((0..20).flat_map(labels));
    let count = async |index: usize, value: f64| {
        send(addresses[index], "requests_total", &series, value).await;
    };

    let mut nodes = vec![start(0).await];
    until_active(&nodes).await;
    count(0, 1000.0).await;
    count(0, 1001.0).await;
    nodes.push(start(1).await);
    until_active(&nodes).await;
    count(1, 1011.0).await;
    nodes[0].process.terminate(TIMEOUT).await.unwrap();
    count(1, 1111.0).await;
    until("every total includes all increases", async || {
        live_values(&stored) == [111.0; 40]
    })
    .await;
}
