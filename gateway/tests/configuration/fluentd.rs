//! Compares a converted Fluentd configuration with the documents that Fluentd itself indexed.

use std::{
    io,
    sync::{Arc, Mutex},
};

use axum::{Router, body::Bytes};
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use test_support::{Gateway, eventually};

fn json_lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Returns the index and the document. The times in the input files are all before 2010.
fn without_current_time(operation: &[Value]) -> Value {
    let mut index = operation[0]["create"]["_index"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut document = operation[1].clone();
    if document["@timestamp"].as_str().unwrap() > "2010" {
        document["@timestamp"] = "now".into();
        index.replace_range(index.len() - "2010.01.01".len().., "today");
    }
    json!([index, document])
}

#[tokio::test]
async fn indexes_the_same_documents_as_fluentd() {
    let indexed = Arc::new(Mutex::new(Vec::<Value>::new()));
    let store = indexed.clone();
    let bulk_api = Router::new().fallback(async move |body: Bytes| {
        let lines = json_lines(&io::read_to_string(GzDecoder::new(&body[..])).unwrap());
        store
            .lock()
            .unwrap()
            .extend(lines.chunks(2).map(without_current_time));
        json!({ "items": vec![json!({ "create": { "status": 201 } }); lines.len() / 2] })
            .to_string()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    tokio::spawn(async move { axum::serve(listener, bulk_api).await });

    let logs = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/configuration/fluentd/logs"
    );
    let directory = tempfile::tempdir().unwrap();
    let _gateway = Gateway::start_in(
        directory.path(),
        include_str!("fluentd/fluent.conf"),
        &[
            "--config.format=fluentd",
            "--stability.level=public-preview",
        ],
        &[("LOGS", logs), ("PORT", &port), ("TZ", "UTC")],
    )
    .await
    .unwrap();
    let expected = json_lines(include_str!("fluentd/expected.jsonl"));
    eventually(async || {
        let indexed = indexed.lock().unwrap();
        for document in indexed.iter() {
            assert!(expected.contains(document), "unexpected: {document}");
        }
        expected.iter().all(|document| indexed.contains(document))
    })
    .await;
}

#[test]
fn wildcards_skip_hidden_files() {
    for (path, skips) in [("/a/*", true), ("/.a/*.log", true), ("/a/.*", false)] {
        let source = format!("<source>\n@type tail\npath {path}\ntag a\nformat none\n</source>");
        let result = convert::convert(convert::Format::Fluentd, &source, &[], |_| true);
        assert_eq!(result.runnable(false).unwrap().contains("**/.*"), skips);
    }
}
