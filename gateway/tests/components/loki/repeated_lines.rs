//! Equal lines without a time get distinct times, because Loki would keep only one of them.

use std::fs;

use test_support::{ReceiverGateway, free_port, loki::Loki};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{
    filelog::way,
    invalid_items::{ENDPOINT, LISTEN, OUTPUT, loki_source},
};

const COUNT: usize = 50;

/// Checks that `send` results in [`COUNT`] lines with increasing times.
async fn check_source(source: &str, send: impl AsyncFnOnce(&ReceiverGateway)) {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = format!("{source}\n{}", way(&address, "none"));
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    send(&gateway).await;

    let times = |loki: &Loki| -> Vec<i64> {
        let streams = loki.names().into_iter();
        let entries = streams.flat_map(|(tenant, labels)| loki.stream(&tenant, &labels));
        entries.map(|(time, ..)| time).collect()
    };
    loki.until(|loki| times(loki).len() >= COUNT).await;
    let times = times(&loki);
    assert_eq!(times.len(), COUNT, "{source}");
    assert!(times.is_sorted_by(|a, b| a < b), "{source}: {times:?}");
}

/// Posts `template`, in which `...` stands for a list of equal items.
async fn check_post(source: &str, path: &str, template: &str, item: &str) {
    let body = template.replace("...", &[item; COUNT].join(","));
    check_source(source, async |gateway| {
        let headers = [("content-type", "application/json")];
        let (status, message) = gateway.post(path, &headers, body).await;
        assert!(status.is_success(), "{source}: {message}");
    })
    .await;
}

fn receiver(name: &str, arguments: &str) -> String {
    format!("otelcol.receiver.{name} \"in\" {{\n{arguments}\n{OUTPUT}\n}}")
}

#[tokio::test]
async fn loki_push() {
    let template = r#"{"streams": [{"stream": {"a": "b"}, "values": [...]}]}"#;
    let http = format!("http {{\n{ENDPOINT}\n}}");
    for source in [receiver("loki_push", &http), loki_source("api")] {
        check_post(&source, "/loki/api/v1/push", template, r#"["1", "x"]"#).await;
    }
}

#[tokio::test]
async fn otlp() {
    let template = r#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [...]}]}]}"#;
    let record = r#"{"body": {"stringValue": "x"}}"#;
    let source = receiver("otlp", &format!("http {{\n{ENDPOINT}\n}}"));
    check_post(&source, "/v1/logs", template, record).await;
    let source =
        loki_source("api").replace("forward_to", "use_incoming_timestamp = true\nforward_to");
    check_post(&source, "/otlp/v1/logs", template, record).await;
}

#[tokio::test]
async fn splunk_hec() {
    let source = receiver("splunkhec", ENDPOINT);
    check_post(&source, "/services/collector", "[...]", r#"{"event": "x"}"#).await;
}

#[tokio::test]
async fn datadog() {
    let source = receiver("datadog", ENDPOINT);
    check_post(&source, "/api/v2/logs", "[...]", r#"{"message": "x"}"#).await;
}

#[tokio::test]
async fn faro() {
    let source = format!(
        "faro.receiver \"in\" {{\nserver {{\n{LISTEN}\n}}\noutput {{\nlogs = [loki.write.out.receiver]\n}}\n}}"
    );
    check_post(
        &source,
        "/collect",
        r#"{"logs": [...]}"#,
        r#"{"message": "x"}"#,
    )
    .await;
}

#[tokio::test]
async fn tcplog() {
    let source = receiver("tcplog", "listen_address = \"127.0.0.1:PORT\"");
    check_source(&source, async |gateway| {
        let mut stream = TcpStream::connect(&gateway.api).await.unwrap();
        stream.write_all(&b"x\n".repeat(COUNT)).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn filelog() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.log");
    fs::write(&path, "x\n".repeat(COUNT)).unwrap();
    let arguments = format!("include = [{path:?}]\nstart_at = \"beginning\"");
    check_source(&receiver("filelog", &arguments), async |_| {}).await;
}
