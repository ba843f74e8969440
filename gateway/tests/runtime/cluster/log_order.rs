//! New log lines wait for the backlog of another node, which Loki would otherwise reject.
//!
//! The lines carry the timestamps of a three-hour outage, and go to one destination of each protocol.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, Method, StatusCode, Uri},
};
use loadtest::ports;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{TIMEOUT, http_request, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

const CONFIGURATION: &str = r#"
loki.source.api "in" {
	forward_to             = [loki.write.out.receiver, otelcol.receiver.loki.in.receiver]
	use_incoming_timestamp = true

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("PORT"))
	}

	clustering {
		enabled = true
	}
}

loki.write "out" {
	endpoint {
		url     = "http://" + sys.env("BACKEND") + "/push"
		headers = {"X-Node" = sys.env("NODE")}
		// ENDPOINT
	}
}

otelcol.receiver.loki "in" {
	output {
		logs = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint    = "http://" + sys.env("BACKEND")
		compression = "none"
		headers     = {"X-Node" = sys.env("NODE")}
	}
	// EXPORTER
}
"#;

const STREAMS: usize = 20;
const DESTINATIONS: usize = 2;

/// The age of the lines of each push during the outage, in minutes.
const BACKLOG: [i64; 4] = [180, 130, 80, 10];

/// Rejects lines that are over an hour behind the newest of their stream, as Loki does.
#[derive(Clone, Default)]
struct StrictLoki(Arc<Mutex<StoredLines>>);

#[derive(Default)]
struct StoredLines {
    /// The other nodes get 503.
    reachable_from: Vec<&'static str>,
    /// By node and path.
    failures: BTreeMap<(String, String), usize>,
    /// The ages of the stored lines, by path and stream.
    ages: BTreeMap<(String, String), BTreeSet<i64>>,
    rejected: Vec<String>,
}

impl StrictLoki {
    async fn receive(
        State(loki): State<Self>,
        uri: Uri,
        headers: HeaderMap,
        body: Bytes,
    ) -> StatusCode {
        let node = headers["x-node"].to_str().unwrap();
        let path = uri.path().to_owned();
        let stored = &mut *loki.0.lock();
        if !stored.reachable_from.contains(&node) {
            *stored.failures.entry((node.to_owned(), path)).or_default() += 1;
            return StatusCode::SERVICE_UNAVAILABLE;
        }

        let body = match uri.path() {
            "/push" => snap::raw::Decoder::new().decompress_vec(&body).unwrap(),
            _ => body.to_vec(),
        };
        for rest in String::from_utf8_lossy(&body).split("item:").skip(1) {
            let (line, _) = rest.split_once(';').unwrap();
            let (stream, age) = line.split_once('/').unwrap();
            let age: i64 = age.parse().unwrap();
            let ages = stored
                .ages
                .entry((path.clone(), stream.to_owned()))
                .or_default();
            if ages.first().is_some_and(|newest| age > newest + 60) {
                stored.rejected.push(format!("{path} {line}"));
            } else {
                ages.insert(age);
            }
        }
        StatusCode::OK
    }

    fn lines_of_age(&self, age: i64) -> usize {
        let stored = self.0.lock();
        stored
            .ages
            .values()
            .filter(|ages| ages.contains(&age))
            .count()
    }
}

/// Two nodes with a backlog.
struct Outage {
    loki: StrictLoki,
    backend: SocketAddr,
    cluster: TestCluster,
    ports: Vec<SocketAddr>,
    flags: &'static [&'static str],
    nodes: Vec<TestNode>,
}

impl Outage {
    async fn start(endpoint: &str, exporter: &str, flags: &'static [&'static str]) -> Self {
        let loki = StrictLoki::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = listener.local_addr().unwrap();
        let router = Router::new()
            .fallback(StrictLoki::receive)
            .with_state(loki.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });

        let configuration = CONFIGURATION
            .replace("// ENDPOINT", endpoint)
            .replace("// EXPORTER", exporter);
        let mut outage = Self {
            loki,
            backend,
            cluster: TestCluster::new(2, &configuration),
            ports: ports::free(2).unwrap(),
            flags,
            nodes: Vec::new(),
        };
        outage.nodes = vec![outage.launch(0), outage.launch(1)];
        for node in &mut outage.nodes {
            node.ready().await;
        }
        until_active(&outage.nodes).await;
        for age in BACKLOG {
            outage.push(age).await;
        }
        outage
    }

    fn launch(&self, index: usize) -> TestNode {
        let environment = vec![
            (
                "PORT".to_owned(),
                self.ports[index].port().to_string().into(),
            ),
            ("BACKEND".to_owned(), self.backend.to_string().into()),
        ];
        self.cluster
            .launch_with(index, ["a", "b"][index], self.flags, environment)
    }

    async fn start_second_node_again(&mut self) {
        self.nodes[1] = self.launch(1);
        self.nodes[1].ready().await;
        until_active(&self.nodes).await;
    }

    /// Sends one line of every stream.
    async fn push(&self, age: i64) {
        let time = (jiff::Timestamp::now().as_second() - 60 * age) * 1_000_000_000;
        let stream = |number: usize| {
            let values = [[time.to_string(), format!("item:{number}/{age};")]];
            json!({ "stream": { "app": number.to_string() }, "values": values })
        };
        let body = json!({ "streams": Vec::from_iter((0..STREAMS).map(stream)) }).to_string();
        let address = self.ports[0].to_string();
        let headers = [("content-type", "application/json")];
        until("the lines are accepted", async || {
            let path = "/loki/api/v1/push";
            let response = http_request(&address, Method::POST, path, &headers, body.clone());
            response.await.unwrap().0 == 204
        })
        .await;
    }

    async fn until_failed(&self, node: &str, attempts: usize) {
        until("the node has retried", async || {
            let stored = self.loki.0.lock();
            let failures = stored.failures.iter();
            let enough = failures.filter(|((name, _), count)| name == node && **count >= attempts);
            enough.count() == DESTINATIONS
        })
        .await;
    }

    /// Waits until the status of a node names the member that each destination waits for.
    async fn until_waiting(&self, index: usize, member: &str) {
        until("the new lines wait", async || {
            let status = self.nodes[index].get("/api/v0/status").await;
            let status: Value = serde_json::from_str(&status).unwrap();
            let waiting_for = format!(r#""waitingFor":["{member}"]"#);
            status.to_string().matches(&waiting_for).count() == DESTINATIONS
        })
        .await;
    }

    async fn until_stored(&self, age: i64) {
        until("the lines are stored", async || {
            assert_eq!(self.loki.0.lock().rejected, [""; 0]);
            self.loki.lines_of_age(age) == DESTINATIONS * STREAMS
        })
        .await;
    }

    async fn until_all_stored(&self) {
        for age in BACKLOG.into_iter().chain([0]) {
            self.until_stored(age).await;
        }
    }

    /// The second node hands its backlog to the first, and returns to the same streams.
    async fn check_restart(mut self) {
        let stopped = self.nodes[1].process.terminate(TIMEOUT).await;
        assert!(stopped.unwrap().success());
        self.start_second_node_again().await;
        self.loki.0.lock().reachable_from = vec!["b"];
        self.push(0).await;
        self.until_waiting(1, "a").await;

        self.loki.0.lock().reachable_from.push("a");
        self.until_all_stored().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_node_waits_for_its_backlog_on_a_node_with_a_long_backoff() {
    let endpoint = "min_backoff_period = \"5m\"";
    let exporter = "retry_on_failure {\ninitial_interval = \"5m\"\nmax_interval = \"5m\"\n}";
    let outage = Outage::start(endpoint, exporter, &["--cluster.order-timeout=24s"]).await;
    outage.check_restart().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn restart_in_a_long_outage_loses_no_line_with_default_backoffs() {
    let outage = Outage::start("", "", &[]).await;
    outage.until_failed("a", 6).await;
    outage.check_restart().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_a_crashed_node_wait_for_its_return() {
    let mut outage = Outage::start("", "", &[]).await;
    // The node reports its backlog during these retries.
    outage.until_failed("b", 5).await;
    outage.nodes[1].process.kill().await.unwrap();
    outage.loki.0.lock().reachable_from = vec!["a", "b"];
    outage.push(0).await;
    outage.until_waiting(0, "b").await;

    outage.start_second_node_again().await;
    outage.until_all_stored().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_a_stopped_node_ends_with_the_timeout_or_is_turned_off() {
    let check = async |endpoint, exporter, flags| {
        let mut outage = Outage::start(endpoint, exporter, flags).await;
        outage.loki.0.lock().reachable_from = vec!["a"];
        outage.nodes[1].process.terminate(TIMEOUT).await.unwrap();
        outage.push(0).await;
        outage.until_stored(0).await;
        assert!(outage.loki.lines_of_age(BACKLOG[0]) < DESTINATIONS * STREAMS);
    };
    tokio::join!(
        Box::pin(check(
            "",
            "",
            &["--cluster.handoff-timeout=0s", "--cluster.order-timeout=3s"]
        )),
        Box::pin(check(
            "accepts_out_of_order = true",
            "sending_queue {\naccepts_out_of_order = true\n}",
            &["--cluster.handoff-timeout=0s", "--cluster.order-timeout=1h"],
        )),
    );
}
