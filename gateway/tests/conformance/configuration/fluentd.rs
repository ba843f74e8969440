//! Compares a converted Fluentd configuration with the documents and files that Fluentd itself wrote.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc};

use axum::{Router, body::Bytes};
use flate2::read::{GzDecoder, MultiGzDecoder};
use parking_lot::Mutex;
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
            .extend(lines.chunks(2).map(without_current_time));
        json!({ "items": vec![json!({ "create": { "status": 201 } }); lines.len() / 2] })
            .to_string()
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    tokio::spawn(async move { axum::serve(listener, bulk_api).await });

    let logs = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/conformance/configuration/fluentd/logs"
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
        let indexed = indexed.lock();
        for document in indexed.iter() {
            assert!(expected.contains(document), "unexpected: {document}");
        }
        expected.iter().all(|document| indexed.contains(document))
    })
    .await;
}

/// The sorted lines of each file.
fn written_files(directory: &Path) -> io::Result<BTreeMap<String, Vec<String>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let file = fs::File::open(directory.join(&name))?;
        let text = if name.ends_with(".gz") {
            io::read_to_string(MultiGzDecoder::new(file))?
        } else {
            io::read_to_string(file)?
        };
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        files.insert(name, lines);
    }
    Ok(files)
}

#[tokio::test]
async fn writes_the_same_files_as_fluentd() {
    let inputs = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/conformance/configuration/fluentd"
    );
    let directory = tempfile::tempdir().unwrap();
    let out = directory.path().join("out");
    let _gateway = Gateway::start_in(
        directory.path(),
        &format!("@include {inputs}/files.conf"),
        &[
            "--config.format=fluentd",
            "--stability.level=public-preview",
        ],
        &[
            ("LOGS", &format!("{inputs}/logs")),
            ("OUT", out.to_str().unwrap()),
            ("TZ", "IST-5:30"),
        ],
    )
    .await
    .unwrap();
    let expected: BTreeMap<String, Vec<String>> =
        serde_json::from_str(include_str!("fluentd/expected_files.json")).unwrap();
    eventually(async || written_files(&out).is_ok_and(|files| files == expected)).await;
}

#[test]
fn errors_in_included_files_name_their_location() {
    for (content, expected) in [
        (
            "\n<source>\n@type exec\n</source>",
            "line 2: a.conf:2: the plugin `exec`",
        ),
        ("<source>", "line 2: a.conf:1: `<source>` has no end tag"),
        ("include a.conf", "no file includes itself"),
    ] {
        let result = convert::convert_with_files(
            convert::Format::Fluentd,
            "\n@include *.conf",
            &[],
            |_| true,
            &|_| Ok(vec![("a.conf".into(), content.to_owned())]),
        );
        let report = result.report(false);
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn wildcards_skip_hidden_files() {
    for (path, skips) in [("/a/*", true), ("/.a/*.log", true), ("/a/.*", false)] {
        let source = format!("<source>\n@type tail\npath {path}\ntag a\nformat none\n</source>");
        let result = convert::convert(convert::Format::Fluentd, &source, &[], |_| true);
        assert_eq!(result.runnable(false).unwrap().contains("**/.*"), skips);
    }
}
