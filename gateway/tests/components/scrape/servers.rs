//! Exporters that query a server or receive pushed metrics.

use std::{
    io::Write,
    net::{TcpStream, UdpSocket},
    os::unix::net::UnixDatagram,
};

use loadtest::ports;
use test_support::{eventually, free_address};

use crate::scrape::graph::{TestGraph, config, given, last};

/// A configuration that scrapes an exporter.
fn scraping(name: &str, exporter: &str, arguments: &str) -> String {
    let scrape = config(name, &[], "");
    let targets = format!("targets = prometheus.exporter.{exporter}.{name}.targets");
    let scrape = scrape.replace("targets = []", &targets);
    format!("prometheus.exporter.{exporter} \"{name}\" {{\n{arguments}\n}}\n{scrape}")
}

#[tokio::test]
async fn statsd_metrics_are_scraped() {
    let free = ports::free(2).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("statsd.sock");
    // Leave a stale socket file, as a killed process would.
    drop(UnixDatagram::bind(&socket).unwrap());
    let arguments = format!(
        "listen_udp = \"{}\"\nlisten_tcp = \"{}\"\nlisten_unixgram = \"{}\"",
        free[0],
        free[1],
        socket.display()
    );
    let graph = TestGraph::run(&scraping("statsd", "statsd", &arguments)).await;
    eventually(async || last("statsd", "up") == Some(Some(1.0))).await;

    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    sender.send_to(b"sent:1|c|#by:udp", free[0]).unwrap();
    let mut stream = TcpStream::connect(free[1]).unwrap();
    stream.write_all(b"sent:1|c|#by:tcp\nsent:1|c").unwrap();
    stream.write_all(b"|#by:tcp\n").unwrap();
    let sender = UnixDatagram::unbound().unwrap();
    sender.send_to(b"sent:1|c|#by:unix", &socket).unwrap();

    for (by, count) in [("udp", 1.0), ("tcp", 2.0), ("unix", 1.0)] {
        eventually(async || {
            let sent = given("statsd", "sent");
            let mut sent = sent.iter().rev().filter(|sample| sample.labels["by"] == by);
            sent.next()
                .is_some_and(|sample| sample.value == Some(count))
        })
        .await;
    }
    let sample = given("statsd", "sent").remove(0);
    assert_eq!(sample.labels["job"], "integrations/statsd");
    assert_eq!(
        sample.labels["instance"],
        "prometheus.exporter.statsd.statsd"
    );

    graph.stop().await;
    assert!(!socket.exists());
}

#[tokio::test]
async fn unreachable_server_is_down_and_password_is_hidden() {
    let free = free_address();
    let arguments = format!("redis_addr = \"redis://me:hidden@{free}\"");
    let graph = TestGraph::run(&scraping("gone", "redis", &arguments)).await;
    eventually(async || last("gone", "redis_up") == Some(Some(0.0))).await;
    let error = given("gone", "redis_exporter_last_scrape_error").remove(0);
    assert_eq!(error.labels["instance"], format!("redis://{free}"));
    assert_eq!(error.labels["job"], "integrations/redis");
    assert!(!format!("{error:?}").contains("hidden"), "{error:?}");
    graph.stop().await;
}
