//! Receivers deliver the valid items of a request, and count the invalid ones.

use test_support::{ReceiverGateway, free_port, loki::Loki};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::filelog::way;

pub(super) const LISTEN: &str = "listen_address = \"127.0.0.1\"\nlisten_port = PORT";
pub(super) const ENDPOINT: &str = "endpoint = \"127.0.0.1:PORT\"";
pub(super) const OUTPUT: &str = "output {\nlogs = [otelcol.processor.attributes.hints.input]\n}";

pub(super) fn loki_source(name: &str) -> String {
    format!(
        "loki.source.{name} \"in\" {{\nhttp {{\n{LISTEN}\n}}\nforward_to = [loki.write.out.receiver]\n}}"
    )
}

/// Checks that `send` results in two lines at the backend and `invalid` lost items in the ledger.
async fn check_source(source: &str, invalid: u64, send: impl AsyncFnOnce(&ReceiverGateway)) {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = format!("{source}\n{}", way(&address, "none"));
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    send(&gateway).await;
    loki.until_lines(2).await;
    let metrics = gateway.page("/metrics").await;
    let counts = metrics
        .lines()
        .filter(|line| line.starts_with("corten_ledger_items_total"))
        .filter(|line| line.contains("\"refused\"") || line.contains("\"dropped\""))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), invalid);
}

async fn check_post(source: &str, path: &str, body: &'static str, status: u16, invalid: u64) {
    check_source(source, invalid, async |gateway| {
        let response = gateway
            .post(path, &[("content-type", "application/json")], body)
            .await;
        assert_eq!(response.0.as_u16(), status, "{}", response.1);
    })
    .await;
}

#[tokio::test]
async fn loki_json() {
    let body = r#"{"streams": [
        {"stream": {"a": "b"}, "values": [["1", "one"], [2, "x"], ["3", "x", {"n": 5}], ["4", "two \ud83d"]]},
        {"labels": {"a": 1}, "values": [["5", "x"], ["6", "x"]]}]}"#;
    check_post(&loki_source("api"), "/loki/api/v1/push", body, 400, 4).await;
}

#[tokio::test]
async fn otlp_json() {
    let body = r#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "one"}},
        {"traceId": "undefined"}, {"traceId": "00ff"}, {"body": {"stringValue": "two"}}]}]}]}"#;
    let source = format!("otelcol.receiver.otlp \"in\" {{\nhttp {{\n{ENDPOINT}\n}}\n{OUTPUT}\n}}");
    check_post(&source, "/v1/logs", body, 200, 2).await;
    check_post(&loki_source("api"), "/otlp/v1/logs", body, 400, 2).await;
}

#[tokio::test]
async fn splunk_hec() {
    let body = r#"{"event": "one"}{"event": ""}{"event": "x", "time": "now"}
        {"event": "x", "fields": {"a": {}}}{"fields": {"metric_name:a": 1}}{"event": "two"}"#;
    let source = format!("otelcol.receiver.splunkhec \"in\" {{\n{ENDPOINT}\n{OUTPUT}\n}}");
    check_post(&source, "/services/collector", body, 200, 4).await;
}

#[tokio::test]
async fn datadog_logs() {
    let body = r#"[{"message": "one"}, "x", {"message": "two \ud83d"}]"#;
    let source = format!("otelcol.receiver.datadog \"in\" {{\n{ENDPOINT}\n{OUTPUT}\n}}");
    check_post(&source, "/api/v2/logs", body, 202, 1).await;
}

#[tokio::test]
async fn heroku() {
    let body = "19 <1>1 - h a p - one\n4 <1>\nno length\n19 <1>1 - h a p - two\n\n";
    check_post(&loki_source("heroku"), "/heroku/api/v1/drain", body, 204, 2).await;
}

#[tokio::test]
async fn firehose() {
    // Plain text, no data, truncated gzip, and a CloudWatch event with a lone surrogate.
    let body = r#"{"records": [{"data": "b25l"}, {}, {"data": "H4sIAAAA"},
        {"data": "H4sIAAAAAAACA6tWKi5NKk4uyiwoyczPc8vMKUktKlayyivNydFRyslPdy1LzSsBCkRXK+WmFhcnpqcqWSmVlOcrxJSmWBinKNXG1gIApGxJVkMAAAA="}]}"#;
    check_post(
        &loki_source("awsfirehose"),
        "/awsfirehose/api/v1/push",
        body,
        200,
        2,
    )
    .await;
}

#[tokio::test]
async fn faro() {
    let body = r#"{"logs": [{"message": "one"}, 7, {"message": "two \ud83d"}]}"#;
    let source = format!(
        "faro.receiver \"in\" {{\nserver {{\n{LISTEN}\n}}\noutput {{\nlogs = [loki.write.out.receiver]\n}}\n}}"
    );
    check_post(&source, "/collect", body, 202, 1).await;
}

#[tokio::test]
async fn fluent_forward() {
    let source = format!("otelcol.receiver.fluentforward \"in\" {{\n{ENDPOINT}\n{OUTPUT}\n}}");
    check_source(&source, 7, async |gateway| {
        // Not an array, not MessagePack, and truncated. Each ends its connection.
        for event in [b"\x80", b"\xc1", b"\x93"] {
            let mut stream = TcpStream::connect(&gateway.api).await.unwrap();
            stream.write_all(event).await.unwrap();
            stream.shutdown().await.unwrap();
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        }
        let events: [&[u8]; 5] = [
            // The compression is corrupt or unknown.
            b"\x93\xa1t\xc4\x01x\x81\xaacompressed\xa4gzip",
            b"\x93\xa1t\xc4\x01x\x81\xaacompressed\xa3rar",
            // The tag is not a string.
            b"\x93\xc0\x01\x80",
            // The second packed entry is truncated.
            b"\x92\xa1t\xc4\x0c\x92\x01\x81\xa3log\xa3one\x92",
            b"\x94\xa1t\x02\x81\xa3log\xa3two\x81\xa5chunk\xa1c",
        ];
        let mut stream = TcpStream::connect(&gateway.api).await.unwrap();
        stream.write_all(&events.concat()).await.unwrap();
        let mut ack = [0; 7];
        stream.read_exact(&mut ack).await.unwrap();
        assert_eq!(&ack, b"\x81\xa3ack\xa1c");
    })
    .await;
}
