//! `loki.source.awsfirehose` with compressed records.

use std::io::Write;

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use test_support::{ReceiverGateway, free_port, loki::Loki};

use super::{filelog::way, invalid_items::loki_source};

#[tokio::test]
async fn gzipped_records_that_are_not_from_cloudwatch_are_forwarded() {
    let others = [
        "plain text",
        r#"{"level": "info"}"#,
        r#"{"logEvents": [{"id": 1}]}"#,
        "[]",
    ];
    let subscription = r#"{"messageType": "DATA_MESSAGE", "logEvents": [{"message": "event"}]}"#;
    let records = others.into_iter().chain([subscription]).map(|text| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        json!({"data": STANDARD.encode(encoder.finish().unwrap())})
    });
    let body = json!({"records": records.collect::<Vec<_>>()}).to_string();

    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = format!("{}\n{}", loki_source("awsfirehose"), way(&address, "none"));
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let (status, message) = gateway.post("/awsfirehose/api/v1/push", &[], body).await;
    assert!(status.is_success(), "{message}");

    loki.until_lines(others.len() + 1).await;
    let (tenant, labels) = loki.names().remove(0);
    let entries = loki.stream(&tenant, &labels);
    let lines: Vec<&str> = entries.iter().map(|(_, line, _)| line.as_str()).collect();
    assert_eq!(lines, [&others[..], &["event"]].concat());
}
