//! Runs Fluentd's third-party plugins, and the regular expressions that need backtracking.

use std::{fs, io::Write, sync::Arc};

use axum::{
    Router,
    http::{HeaderMap, Uri},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{eventually, free_address};

use super::{BulkBackend, assert_documents, connect, start};

const TAIL: &str = "<source>;@type tail;path DIR/a.log;tag a;read_from_head true";

/// Fluentd wrote `grok.jsonl` from the same configuration.
#[tokio::test]
async fn grok_and_record_modifier_give_the_records_of_fluentd() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("a.log"),
        include_str!("../fluentd/grok.txt"),
    )
    .unwrap();
    let _gateway = start(
        directory.path(),
        "fluentd",
        include_str!("../fluentd/grok.conf"),
    )
    .await;

    let expected = include_str!("../fluentd/grok.jsonl");
    let read_output = || fs::read_to_string(directory.path().join("out.a.log")).unwrap_or_default();
    eventually(async || read_output().matches('\n').count() >= expected.lines().count()).await;
    assert_eq!(read_output(), expected);
}

#[tokio::test]
async fn fluent_bit_parsers_support_lookarounds() {
    let source = r"[PARSER];Name a;Format regex;Regex ^(?<id>[a\-z]+) \[(?<data.raw>.*?)(?<!\\)\](?<message>.*);[INPUT];Name tail;Path DIR/a.log;Read_from_Head on;Parser a";
    let expected = [
        json!({"id": "a-z", "data.raw": r"b\]c", "message": "d"}),
        json!({"log": "b [c]d"}),
    ];
    assert_documents("fluentbit", source, "a-z [b\\]c]d\nb [c]d\n", &expected).await;
}

/// Returns the target, the credentials and the body of an output's first request.
async fn capture_request(output: &str, lines: &str) -> [String; 3] {
    let source = format!("{TAIL};format json;</source>;<match a>;{output} PORT;</match>");
    capture_first_request("fluentd", &source, lines).await
}

/// In `source`, `PORT` is the backend's port.
async fn capture_first_request(format: &str, source: &str, lines: &str) -> [String; 3] {
    let requests = Arc::new(Mutex::new(Vec::<[String; 3]>::new()));
    let captured = requests.clone();
    let router = Router::new().fallback(async move |uri: Uri, headers: HeaderMap, body: String| {
        let credentials = headers["authorization"].to_str().unwrap().to_owned();
        captured.lock().push([uri.to_string(), credentials, body]);
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move { axum::serve(listener, router).await });

    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.log"), lines).unwrap();
    let source = source.replace("PORT", &port.to_string());
    let _gateway = start(directory.path(), format, &source).await;
    eventually(async || !requests.lock().is_empty()).await;
    requests.lock().remove(0)
}

#[tokio::test]
async fn influxdb_gets_one_point_for_each_complete_record() {
    let output = "@type influxdb;dbname a&b;time_precision ms;tag_keys host;host 127.0.0.1;port";
    let lines = r#"{"empty":""}
{"null":null,"a":1}
{"host":"only a tag"}
{"time":1234567890.5,"host":"a b","count":1,"load":1.0,"up":true,"a,b":"\"c\\"}
"#;
    let [target, credentials, body] = capture_request(output, lines).await;

    assert_eq!(target, "/write?db=a%26b&precision=ms");
    assert_eq!(credentials, "Basic cm9vdDpyb290");
    assert_eq!(
        body.trim_end(),
        r#"a,host=a\ b count=1i,load=1.0,up=true,a\,b="\"c\\" 1234567890500"#
    );
}

#[tokio::test]
async fn splunk_gets_the_record_without_its_metadata_fields() {
    let output = "@type splunk_hec;hec_token secret;host_key node.name;source app:${tag};index main;protocol http;hec_host 127.0.0.1;hec_port";
    let lines = "{}\n{\"time\":1234567890.5,\"node\":{\"name\":\"web\"},\"a\":1}\n";
    let [target, credentials, body] = capture_request(output, lines).await;

    assert_eq!(target, "/services/collector");
    assert_eq!(credentials, "Splunk secret");
    let expected = json!({"time": "1234567890.5", "host": "web", "source": "app:a", "index": "main", "event": r#"{"node":{},"a":1}"#});
    assert_eq!(body.parse::<Value>().unwrap(), expected);
}

#[tokio::test]
async fn grep_and_record_reformer_emit_events_again() {
    let source = [
        TAIL,
        "tag raw.web;format json;</source>",
        "<match raw.*>;@type grep;input_key log;regexp ^GET;exclude1 log health;</match>",
        "<match greped.**>;@type grep;remove_tag_prefix greped.raw;add_tag_suffix ok;</match>",
        "<match web.ok>;@type record_reformer;enable_ruby false;tag ${next};message ${tag} ${log}",
        r##"zone "#{ENV['NO_ZONE'] ? ENV['NO_ZONE'] : 'eu'}""##,
        "renew_record true;keep_keys id,log;remove_keys log;<record>;text ${id};</record>;</match>;",
    ];
    let lines = r#"{"log":"PUT /","next":"a"}
{"log":"GET /health","next":"a"}
{"log":"GET /","next":"a","id":7}
"#;
    let expected = json!({"message": "web.ok GET /", "zone": "eu", "id": 7, "text": "7", "log": null, "next": null});
    assert_documents("fluentd", &source.join(";"), lines, &[expected]).await;
}

#[tokio::test]
async fn elasticsearch_dynamic_builds_the_index_from_strings() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("a.log"),
        "{}\n{\"app\":1}\n{\"app\":\"Web\"}\n",
    )
    .unwrap();
    let backend = BulkBackend::start().await;
    let output =
        "@type elasticsearch_dynamic;index_name ${tag_parts[0]}-${record['app']};host 127.0.0.1";
    let source = format!(
        "{TAIL};format json;</source>;<match a>;{output};port {};</match>",
        backend.port
    );
    let _gateway = start(directory.path(), "fluentd", &source).await;

    assert_eq!(
        backend.receive(1).await,
        [json!({"app": "Web", "_index": "a-web"})]
    );
}

#[tokio::test]
async fn s3_key_splits_the_tag_at_each_delimiter() {
    let source = "[INPUT];Name tail;Path DIR/a.log;Tag a.-b-c;Read_from_Head on;[OUTPUT];Name s3;Match *;bucket logs;endpoint http://127.0.0.1:PORT;upload_timeout 1s;s3_key_format /$TAG[2]/$TAG[1]/$TAG[0]/$TAG[3]/$UUID;s3_key_format_tag_delimiters .-";
    let [target, ..] = capture_first_request("fluentbit", source, "line\n").await;

    assert!(target.starts_with("/logs/c/b/a/a.-b-c%5B3%5D/"), "{target}");
}

/// Ruby's `Time.parse` reads each of these as 1234567890.
#[tokio::test]
async fn common_times_need_no_format_and_others_keep_their_event() {
    let times = [
        "2009-02-13T23:31:30Z",
        "2009-02-14T08:31:30.5+0900",
        "2009-02-13 23:31:30,123",
        "2009/02/14 00:31:30 +01:00",
        "Fri Feb 13 23:31:30 2009",
        "Fri, 13 Feb 2009 23:31:30 GMT",
    ];
    let source = format!(
        "{TAIL};format /(?<time>.*)/;</source>;<filter>;@type record_transformer;enable_ruby;<record>;message ${{time.to_i}};</record>;</filter>;"
    );
    let lines = times.join("\n") + "\n13th of February\n";

    let mut expected = vec![json!({"message": 1_234_567_890, "time": null}); times.len()];
    expected.push(json!({"time": "13th of February"}));
    assert_documents("fluentd", &source, &lines, &expected).await;
}

#[tokio::test]
async fn fluent_bit_variables_have_defaults() {
    let source = "[INPUT];Name tail;Path DIR/a.log;Read_from_Head on;[FILTER];Name modify;Match *;Add site at-${NO_SITE:-main};Add zone ${TZ:-none}";
    let expected = json!({"site": "at-main", "zone": "UTC"});
    assert_documents("fluentbit", source, "a\n", &[expected]).await;
}

#[tokio::test]
async fn fluent_bit_syslog_has_a_default_parser() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let port = free_address().port();
    let source = format!(
        "[PARSER];Name syslog-rfc5424;Format regex;Regex >1 (?<message>.*);[INPUT];Name syslog;Mode tcp;Listen 127.0.0.1;Port {port};[OUTPUT];Name es;Port {}",
        backend.port
    );
    let _gateway = start(directory.path(), "fluentbit", &source).await;

    connect(port).await.write_all(b"<13>1 text\n").unwrap();
    backend.assert_messages(&["text"]).await;
}

#[tokio::test]
async fn fluent_bit_sends_raw_splunk_events_unwrapped() {
    let source = "[INPUT];Name tail;Path DIR/a.log;Key event;Read_from_Head on;[OUTPUT];Name splunk;Port PORT;Splunk_Token secret;Splunk_Send_Raw on;Event_Host unused";
    let request = capture_first_request("fluentbit", source, "a\n").await;
    assert_eq!(
        request,
        [
            "/services/collector/event",
            "Splunk secret",
            r#"{"event":"a"}"#
        ]
    );
}
