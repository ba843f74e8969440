//! Aggregated totals continue through a crash of a single node, a join and a leave.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{Router, body::Bytes, http::Method, routing::post};
use jiff::Timestamp;
use loadtest::ports;
use parking_lot::Mutex;
use protos::prometheus::{self, LabelSet, SeriesWriter};
use test_support::{TIMEOUT, http_request, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, command, until_active};

const CONFIGURATION: &str = r#"
prometheus.receive_http "in" {
	forward_to = [prometheus.aggregate.all.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("PORT"))
	}
}

prometheus.aggregate "all" {
	interval   = "1s"
	delay      = "1s"
	forward_to = [prometheus.remote_write.out.receiver]

	rule {
		match   = "requests_total"
		type    = "counter"
		without = ["pod"]
	}
}

prometheus.remote_write "out" {
	endpoint {
		url = "http://" + sys.env("BACKEND")

		queue_config { batch_send_deadline = "100ms" }
	}
}
"#;

const ROUTES: usize = 30;
const PODS: u32 = 3;

/// The samples of each series, by timestamp.
pub(crate) type StoredSeries = Arc<Mutex<BTreeMap<String, BTreeMap<i64, f64>>>>;

pub(crate) async fn start_backend(address: SocketAddr) -> StoredSeries {
    let stored = StoredSeries::default();
    let shared = stored.clone();
    let receive = move |body: Bytes| async move {
        let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let mut stored = shared.lock();
        for series in prometheus::series(&body) {
            let samples = series
                .samples()
                .map(|sample| (sample.timestamp, sample.value));
            stored
                .entry(series.labels().to_string())
                .or_default()
                .extend(samples);
        }
    };

    let router = Router::new().route("/", post(receive));
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    stored
}

/// Sends all counters, `increase` above their first value.
async fn send(address: SocketAddr, increase: u32) {
    let mut writer = SeriesWriter::new();
    for route in 0..ROUTES {
        for pod in 0..PODS {
            let pairs = [
                ("__name__", "requests_total".to_owned()),
                ("pod", pod.to_string()),
                ("route", route.to_string()),
            ];
            let mut labels = Vec::new();
            LabelSet::from_iter(pairs).encode(&mut labels).unwrap();
            writer.sample(
                &labels,
                f64::from(1000 + increase),
                Timestamp::now().as_millisecond(),
                None,
            );
        }
    }
    let body = snap::raw::Encoder::new()
        .compress_vec(writer.bytes())
        .unwrap();

    let headers = [("content-type", "application/x-protobuf")];
    let address = address.to_string();
    let response = http_request(
        &address,
        Method::POST,
        "/api/v1/metrics/write",
        &headers,
        body,
    )
    .await;
    assert_eq!(response.unwrap().0, 204);
}

async fn until_totals(stored: &StoredSeries, increase: u32) {
    let total = f64::from(PODS * increase);
    until(&format!("all totals are {total}"), async || {
        let stored = stored.lock();
        stored.len() == ROUTES
            && stored
                .values()
                .all(|samples| samples.values().next_back() == Some(&total))
    })
    .await;
}

#[tokio::test]
async fn aggregated_totals_continue_through_a_crash_a_join_and_a_leave() {
    let cluster = TestCluster::new(2, CONFIGURATION);
    let addresses = ports::free(3).unwrap();
    let stored = start_backend(addresses[2]).await;
    let start = async |index: usize| {
        let environment = vec![
            (
                "PORT".to_owned(),
                addresses[index].port().to_string().into(),
            ),
            ("BACKEND".to_owned(), addresses[2].to_string().into()),
        ];
        let mut node = cluster.launch_with(index, &format!("node-{index}"), &[], environment);
        node.ready().await;
        node
    };

    let mut first = start(0).await;
    // Its join addresses list the second node, which is not running yet.
    assert_eq!(first.cluster_status().await["quorum"], "unjoined");
    command(&first, &["cluster", "forget"]).await.unwrap();
    send(addresses[0], 0).await;
    until_totals(&stored, 0).await;
    send(addresses[0], 1).await;
    first.process.kill().await.unwrap();
    let first = start(0).await;
    until_totals(&stored, 1).await;

    let mut nodes = [first, start(1).await];
    until_active(&nodes).await;
    send(addresses[1], 2).await;
    until_totals(&stored, 2).await;
    for node in &nodes {
        until("the ledger counts aggregated samples", async || {
            node.get("/metrics")
                .await
                .contains(r#"outcome="aggregated""#)
        })
        .await;
    }

    send(addresses[0], 3).await;
    nodes[0].process.terminate(TIMEOUT).await.unwrap();
    until_totals(&stored, 3).await;
    assert!(
        stored
            .lock()
            .values()
            .all(|samples| samples.values().is_sorted())
    );
}
