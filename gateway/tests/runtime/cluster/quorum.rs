//! What clients and operators see of a node whose majority has crashed.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use loadtest::ports;
use test_support::{TIMEOUT, until};
use tokio::{net::TcpStream, time::timeout};

use crate::cluster::nodes::{TestCluster, command, until_active};

const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	http { endpoint = sys.env("HTTP") }
	grpc { endpoint = sys.env("GRPC") }
	clustering { enabled = true }

	output {
		logs    = [otelcol.exporter.otlphttp.out.input]
		metrics = [otelcol.exporter.otlphttp.out.input]
		traces  = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client { endpoint = "http://" + sys.env("BACKEND") }
}

prometheus.scrape "backend" {
	targets    = [{"__address__" = sys.env("BACKEND")}]
	forward_to = []

	clustering { enabled = true }
}
"#;

const ONE_LOG_RECORD: &[u8] = b"\x0a\x04\x12\x02\x12\x00";
const ONE_SPAN: &[u8] = b"\x0a\x20\x12\x1e\x12\x1c\x0a\x100123456789abcdef\x12\x0801234567";
const ONE_DATA_POINT: &[u8] = b"\x0a\x0b\x12\x09\x12\x07\x0a\x01m\x2a\x02\x0a\x00";
const EXPORT_METRICS: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";

#[derive(Clone, Copy, PartialEq)]
enum Protocol {
    Http1,
    Http2,
    Grpc,
}

/// Returns the gRPC or HTTP status. After a refusal, waits until the node closes the connection.
async fn export(address: SocketAddr, protocol: Protocol, path: &str, message: &[u8]) -> u16 {
    let (content_type, prefix) = match protocol {
        Protocol::Grpc => ("application/grpc", vec![0, 0, 0, 0, message.len() as u8]),
        _ => ("application/x-protobuf", Vec::new()),
    };
    let request = Request::post(format!("http://{address}{path}"))
        .header("host", address.to_string())
        .header("content-type", content_type)
        .body(Full::new(Bytes::from([&prefix[..], message].concat())))
        .unwrap();

    // A client closes its connection when the sender is dropped.
    let (mut http1_sender, mut http2_sender) = (None, None);
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (connection, response) = if protocol == Protocol::Http1 {
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        (
            tokio::spawn(connection),
            http1_sender.insert(sender).send_request(request).await,
        )
    } else {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream)
            .await
            .unwrap();
        (
            tokio::spawn(connection),
            http2_sender.insert(sender).send_request(request).await,
        )
    };

    let (head, _) = response.unwrap().into_parts();
    let grpc_status = head.headers.get("grpc-status");
    let status = grpc_status.map_or(head.status.as_u16(), |code| {
        code.to_str().unwrap().parse().unwrap()
    });
    if status != 200 {
        assert!(
            timeout(TIMEOUT / 2, connection).await.is_ok(),
            "the connection stays open after {status}"
        );
    }
    status
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_refuses_only_metrics_until_the_others_are_forgotten() {
    let cluster = TestCluster::new(3, CONFIGURATION);
    let addresses = ports::free(7).unwrap();
    let mut nodes = [0, 1, 2].map(|index| {
        let environment = [("HTTP", index), ("GRPC", index + 3), ("BACKEND", 6)]
            .map(|(name, port)| (name.to_owned(), addresses[port].to_string().into()));
        cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
    });
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    until("the cluster has formed", async || {
        nodes[0].cluster_status().await["quorum"] == "majority"
    })
    .await;

    for node in &mut nodes[1..] {
        node.process.kill().await.unwrap();
    }
    until_active(&nodes[..1]).await;
    let survivor = &nodes[0];
    until("the survivor scrapes the target", async || {
        survivor.targets().await == 1.0
    })
    .await;
    survivor.get("/-/ready").await;

    for (port, protocol, path, message, expected) in [
        (0, Protocol::Http1, "/v1/logs", ONE_LOG_RECORD, 200),
        (0, Protocol::Http1, "/v1/traces", ONE_SPAN, 200),
        (0, Protocol::Http1, "/v1/metrics", ONE_DATA_POINT, 503),
        (0, Protocol::Http2, "/v1/metrics", ONE_DATA_POINT, 503),
        (
            3,
            Protocol::Grpc,
            EXPORT_METRICS,
            ONE_DATA_POINT,
            tonic::Code::Unavailable as u16,
        ),
    ] {
        assert_eq!(
            export(addresses[port], protocol, path, message).await,
            expected,
            "{path}"
        );
    }

    command(survivor, &["cluster", "status"]).await.unwrap_err();
    assert!(survivor.get("/api/v0/status").await.contains("no quorum"));
    command(survivor, &["cluster", "forget"]).await.unwrap();
    command(survivor, &["cluster", "status"]).await.unwrap();
    assert_eq!(
        export(addresses[0], Protocol::Http1, "/v1/metrics", ONE_DATA_POINT).await,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn minority_discards_only_the_failed_scrapes_of_clustered_targets() {
    let closed = ports::free(1).unwrap()[0];
    let scrapers = [("shared", true), ("own", false)].map(|(name, is_clustered)| {
        format!(
            r#"prometheus.scrape "{name}" {{
                targets = [{{"__address__" = "{closed}", "kind" = "{name}_target"}}]
                scrape_interval = "500ms"
                scrape_timeout = "500ms"
                forward_to = [prometheus.echo.out.receiver]
                clustering {{ enabled = {is_clustered} }}
            }}
            "#
        )
    });
    let cluster = TestCluster::new(3, &(scrapers.concat() + "prometheus.echo \"out\" { }\n"));
    let mut nodes = cluster.start(&[]).await;
    until_active(&nodes).await;
    for node in &mut nodes[1..] {
        node.process.kill().await.unwrap();
    }
    until_active(&nodes[..1]).await;

    let samples = |kind: &str| nodes[0].output().matches(kind).count();
    let until_more_samples = async |kind: &str| {
        let before = samples(kind);
        until("failed scrapes are forwarded", async || {
            samples(kind) >= before + 20
        })
        .await;
    };
    until_more_samples("own_target").await;
    let before = samples("shared_target");
    until_more_samples("own_target").await;
    assert_eq!(samples("shared_target"), before);

    command(&nodes[0], &["cluster", "forget"]).await.unwrap();
    until_more_samples("shared_target").await;
}
