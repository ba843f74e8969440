//! Acknowledged samples reach an endpoint that rejects out-of-order data, while the gateway is
//! killed repeatedly.

use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
    time::Duration,
};

use parking_lot::Mutex;
use protos::otlp::Message;
use test_support::{Gateway, eventually, free_address, wait_until};
use tokio::net::TcpStream;

use crate::remote_write::{
    endpoint::{MockEndpoint, ScriptedResponse},
    gateway::{self, THEN, scrape},
};

const KILLS: u32 = 6;

/// Samples per series between two kills.
const MOMENTS: i64 = 12;

const SERIES: usize = 30;

/// The gateway as a process.
struct GatewayProcess {
    receiver: String,
    gateway: Gateway,
}

impl GatewayProcess {
    async fn start(directory: &Path, receiver: &str, backend: &str) -> Self {
        let (host, port) = receiver.split_once(':').unwrap();
        let text = format!(
            "prometheus.receive_http \"in\" {{
                http {{
                    listen_address = \"{host}\"
                    listen_port    = {port}
                }}
                forward_to = [prometheus.remote_write.out.receiver]
            }}
            prometheus.remote_write \"out\" {{
                endpoint {{
                    url = \"{backend}\"
                    queue_config {{
                        batch_send_deadline  = \"5ms\"
                        max_samples_per_send = 10
                    }}
                }}
            }}"
        );
        let gateway = Gateway::start(directory, &text, &[]).await.unwrap();
        eventually(async || TcpStream::connect(receiver).await.is_ok()).await;
        Self {
            receiver: receiver.to_owned(),
            gateway,
        }
    }

    /// Sends one sample per series, and returns whether the request was acknowledged.
    async fn send(&self, moment: i64) -> bool {
        let compressed = snap::raw::Encoder::new()
            .compress_vec(&scrape(SERIES, moment).encode_to_vec())
            .unwrap();
        let response = gateway::post(&self.receiver, "POST", gateway::PATH, &compressed, &[]).await;
        response.is_ok_and(|response| response.status == 204)
    }
}

/// Responds as Prometheus does: a request with an out-of-order sample is rejected as a whole. Some
/// requests are stored but get an error.
fn enforce_order(endpoint: &MockEndpoint) {
    let newest: Mutex<HashMap<String, i64>> = Mutex::default();
    let requests = Mutex::new(0_u64);
    endpoint.respond_with(move |taken| {
        let mut newest = newest.lock();
        let is_old = taken.arrived.iter().any(|one| {
            let before = newest.get(&one.labels["instance"]);
            before.is_some_and(|before| *before > one.timestamp)
        });
        if is_old {
            return ScriptedResponse {
                body: "out of order sample",
                ..ScriptedResponse::status(400)
            };
        }
        for one in &taken.arrived {
            newest.insert(one.labels["instance"].clone(), one.timestamp);
        }
        let mut requests = requests.lock();
        *requests += 1;
        let status = if requests.is_multiple_of(9) { 500 } else { 204 };
        ScriptedResponse {
            keeps: true,
            ..ScriptedResponse::status(status)
        }
    });
}

#[tokio::test]
async fn acknowledged_samples_survive_kills() {
    let directory = tempfile::tempdir().unwrap();
    let endpoint = MockEndpoint::start().await;
    endpoint.slow(Duration::from_millis(3));
    enforce_order(&endpoint);
    let receiver = free_address().to_string();
    let mut process = GatewayProcess::start(directory.path(), &receiver, &endpoint.url()).await;

    let mut moment = 0;
    for kill in 0..=KILLS {
        for _ in 0..MOMENTS {
            // The client retries until it gets a response.
            eventually(async || process.send(moment).await).await;
            moment += 1;
        }
        if kill < KILLS {
            tokio::time::sleep(Duration::from_millis(u64::from(kill) * 7)).await;
            process.gateway.kill().await.unwrap();
            process = GatewayProcess::start(directory.path(), &receiver, &endpoint.url()).await;
        }
    }

    let samples = || {
        arrived(&endpoint)
            .values()
            .map(BTreeMap::len)
            .sum::<usize>()
    };
    wait_until(async || samples() >= SERIES * moment as usize).await;
    for (instance, samples) in arrived(&endpoint) {
        let expected = (0..moment).map(|moment| (THEN + moment, (moment as f64).to_bits()));
        assert!(samples.into_iter().eq(expected), "{instance}");
    }
    assert_eq!(arrived(&endpoint).len(), SERIES);

    process.gateway.kill().await.unwrap();
    let log = wal::Wal::open(wal::Options::new(directory.path().join("data"))).unwrap();
    let queues = log.queues().into_iter();
    // A stored sample that is sent again is rejected, and kept in case it was not stored.
    let reasons: Vec<_> = queues.flat_map(|queue| queue.dropped.into_keys()).collect();
    assert!(
        reasons
            .iter()
            .all(|reason| reason == "dead_lettered:replayed"),
        "{reasons:?}"
    );
    log.close();
}

/// The distinct samples of each series.
fn arrived(endpoint: &MockEndpoint) -> BTreeMap<String, BTreeMap<i64, u64>> {
    let mut all: BTreeMap<String, BTreeMap<i64, u64>> = BTreeMap::new();
    for one in endpoint.arrived() {
        let crate::remote_write::endpoint::ItemValue::Sample { bits, .. } = one.value else {
            panic!("{one:?}");
        };
        let series = all.entry(one.labels["instance"].clone()).or_default();
        let before = series.insert(one.timestamp, bits);
        assert!(before.is_none_or(|before| before == bits));
    }
    all
}
