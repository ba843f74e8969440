//! Default routing of the receivers that translate other protocols to OTLP, from start to end.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{
    Router,
    extract::{Path, State},
    http::{Method, StatusCode},
    routing::post,
};
use loadtest::ports;
use parking_lot::Mutex;
use protos::prometheus::{LabelSet, SeriesWriter};
use serde_json::{Value, json};
use test_support::{http_request, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

const RECEIVERS: [&str; 4] = [
    "datadog",
    "influxdb",
    "prometheus_remote_write",
    "splunkhec",
];
const HOSTS: usize = 24;

const DESTINATION: &str = r#"
otelcol.processor.attributes "label" {
	action {
		key    = "generation"
		action = "insert"
		value  = GENERATION
	}

	output { metrics = [otelcol.exporter.otlphttp.out.input] }
}

otelcol.exporter.otlphttp "out" {
	encoding = "json"

	client {
		endpoint    = "http://" + sys.env("BACKEND") + "/" + sys.env("NODE")
		compression = "none"
	}
}
"#;

fn configuration(generation: u32) -> String {
    let receivers = RECEIVERS.map(|name| {
        format!(
            "otelcol.receiver.{name} \"in\" {{\nendpoint = sys.env(\"{name}\")\n\
             output {{ metrics = [otelcol.processor.attributes.label.input] }}\n}}\n"
        )
    });
    receivers.concat() + &DESTINATION.replace("GENERATION", &generation.to_string())
}

#[derive(Default)]
struct Backend {
    rejects_second_node: bool,
    /// The node that delivered each host's data.
    senders: BTreeMap<String, String>,
}

async fn store(
    State(backend): State<Arc<Mutex<Backend>>>,
    Path(node): Path<String>,
    body: String,
) -> StatusCode {
    let mut backend = backend.lock();
    if backend.rejects_second_node && node == "node-1" {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    for host in body.split('"').filter(|text| text.starts_with("host-")) {
        backend.senders.insert(host.to_owned(), node.clone());
    }
    StatusCode::OK
}

/// The path, content type and body of a request with one data point for each host.
fn request(receiver: &str, seconds: i64) -> (&'static str, &'static str, Vec<u8>) {
    let hosts = (0..HOSTS).map(|number| format!("host-{receiver}-{number}"));
    match receiver {
        "datadog" => {
            let series =
                hosts.map(|host| json!({"metric": "load", "host": host, "points": [[seconds, 1]]}));
            let body = json!({"series": series.collect::<Value>()}).to_string();
            ("/api/v1/series", "application/json", body.into_bytes())
        }
        "influxdb" => {
            let lines = hosts.map(|host| format!("load,host.name={host} value=1 {seconds}"));
            let body = Vec::from_iter(lines).join("\n");
            ("/write?precision=s", "text/plain", body.into_bytes())
        }
        "splunkhec" => {
            let fields = json!({"metric_name:load": 1});
            let event =
                |host| json!({"time": seconds, "event": "metric", "host": host, "fields": fields});
            let body: String = hosts.map(|host: String| event(host).to_string()).collect();
            ("/services/collector", "application/json", body.into_bytes())
        }
        _ => {
            let mut writer = SeriesWriter::new();
            for host in hosts {
                let (mut set, mut labels) = (LabelSet::new(), Vec::new());
                set.push("__name__", "load");
                set.push("instance", &host);
                set.push("job", "node");
                set.encode(&mut labels).unwrap();
                writer.sample(&labels, 1.0, seconds * 1000, None);
            }
            let body = snap::raw::Encoder::new().compress_vec(&writer.take().0);
            ("/api/v1/write", "application/x-protobuf", body.unwrap())
        }
    }
}

async fn send(addresses: &[SocketAddr], seconds: i64) {
    for (receiver, address) in RECEIVERS.into_iter().zip(addresses) {
        let (path, content_type, body) = request(receiver, 1_700_000_000 + seconds);
        let (address, headers) = (address.to_string(), [("content-type", content_type)]);
        let response = http_request(&address, Method::POST, path, &headers, body).await;
        let (status, text) = response.unwrap();
        assert!((200..300).contains(&status), "{receiver}: {status} {text}");
    }
}

async fn until_routed(nodes: &[TestNode], is_routed: bool) {
    for node in nodes {
        until(&format!("routed is {is_routed}"), async || {
            let status = node.cluster_status().await;
            let routes = status["routing"].as_array().unwrap().iter();
            routes.filter(|it| it["routed"] == is_routed).count() == RECEIVERS.len()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routing_outlasts_a_rollout_and_ends_with_a_handover() {
    let backend = Arc::<Mutex<Backend>>::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend_address = listener.local_addr().unwrap().to_string();
    let router = Router::new().route("/{node}/v1/metrics", post(store));
    let router = router.with_state(backend.clone());
    tokio::spawn(async move { axum::serve(listener, router).await });

    let cluster = TestCluster::new(2, &configuration(1));
    let addresses = [(); 2].map(|()| ports::free(RECEIVERS.len()).unwrap());
    let mut nodes = Vec::new();
    for (index, addresses) in addresses.iter().enumerate() {
        let mut environment = vec![("BACKEND".to_owned(), backend_address.clone().into())];
        for (name, address) in RECEIVERS.into_iter().zip(addresses) {
            environment.push((name.to_owned(), address.to_string().into()));
        }
        let flags = ["--stability.level=experimental"];
        nodes.push(cluster.launch_with(index, &format!("node-{index}"), &flags, environment));
    }
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    until_routed(&nodes, true).await;

    let deliver = async |addresses: &[SocketAddr], seconds| {
        send(addresses, seconds).await;
        let has_all = async || backend.lock().senders.len() == RECEIVERS.len() * HOSTS;
        until("the backend has every host", has_all).await;
        std::mem::take(&mut backend.lock().senders)
    };
    let owners = deliver(&addresses[0], 0).await;
    for receiver in RECEIVERS {
        for node in ["node-0", "node-1"] {
            let mut owned = owners.iter().filter(|(_, owner)| *owner == node);
            assert!(owned.any(|(host, _)| host.contains(receiver)), "{owners:?}");
        }
    }
    assert_eq!(deliver(&addresses[1], 1).await, owners);

    cluster.set_configuration(&configuration(2));
    nodes[0].get("/-/reload").await;
    for (seconds, addresses) in (2..).zip(&addresses) {
        assert_eq!(deliver(addresses, seconds).await, owners);
    }

    // The second node gets a backlog, and then each node has a file of its own.
    backend.lock().rejects_second_node = true;
    send(&addresses[0], 4).await;
    cluster.set_configuration(&configuration(3));
    nodes[1].get("/-/reload").await;
    until_routed(&nodes, false).await;
    send(&addresses[0], 5).await;
    until("the new points wait for the other backlog", async || {
        nodes[0].metric("corten_queue_waiting_items").await == (RECEIVERS.len() * HOSTS) as f64
    })
    .await;
}
