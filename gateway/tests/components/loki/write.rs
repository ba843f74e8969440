//! `loki.source.api` and `loki.write` together.

use std::io::Write;

use http::StatusCode;
use protos::loki::Writer;
use test_support::{
    ReceiverGateway, free_port,
    loki::{Loki, ResponseMode},
};

const JSON: (&str, &str) = ("content-type", "application/json");

/// One stream of lines with these numbers, as JSON.
fn numbered(labels: &str, numbers: std::ops::Range<u64>) -> String {
    let values: Vec<String> = numbers
        .map(|number| {
            format!(
                r#"["{}","line {number}"]"#,
                1_700_000_000_000_000_000 + number
            )
        })
        .collect();
    let values = values.join(",");
    format!(r#"{{"streams":[{{"stream":{labels},"values":[{values}]}}]}}"#)
}

fn write(address: &str, more: &str) -> String {
    format!(
        "endpoint {{
            url = \"http://{address}/loki/api/v1/push\"
            batch_wait = \"50ms\"
            min_backoff_period = \"50ms\"
            max_backoff_period = \"200ms\"
            {more}
        }}
        "
    )
}

fn config(write: &str) -> String {
    format!(
        "loki.source.api \"in\" {{
            http {{
                listen_address = \"127.0.0.1\"
                listen_port = PORT
            }}
            forward_to = [loki.write.out.receiver]
            use_incoming_timestamp = true
            labels = {{ via = \"corten\" }}
        }}
        loki.write \"out\" {{
            {write}
            external_labels = {{ cluster = \"eu\" }}
        }}"
    )
}

#[tokio::test]
async fn pushed_lines_reach_every_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let (one, first) = Loki::start().await;
    let (two, second) = Loki::start().await;
    let endpoints = write(&first, "") + &write(&second, "name = \"two\"\ntenant_id = \"fallback\"");
    let gateway = ReceiverGateway::start(directory.path(), &config(&endpoints), free_port()).await;

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(numbered(r#"{"job":"json"}"#, 0..3).as_bytes())
        .unwrap();
    let headers = [
        JSON,
        ("content-encoding", "gzip"),
        ("x-scope-orgid", "team"),
    ];
    let response = gateway
        .post("/loki/api/v1/push", &headers, gzip.finish().unwrap())
        .await;
    assert_eq!(response, (StatusCode::NO_CONTENT, String::new()));

    let mut writer = Writer::default();
    writer.entry(7, "seven \"x\"", [("trace", "abc")].into_iter());
    writer.end_stream(r#"{job="proto", __hidden__="x"}"#);
    let body = snap::raw::Encoder::new()
        .compress_vec(&writer.finish().0)
        .unwrap();
    let response = gateway.post("/api/prom/push", &[], body).await;
    assert_eq!(response.0, StatusCode::NO_CONTENT);

    let response = gateway
        .post("/loki/api/v1/raw", &[], "raw one\r\n\nraw two")
        .await;
    assert_eq!(response.0, StatusCode::NO_CONTENT);

    for (loki, fallback) in [(&one, ""), (&two, "fallback")] {
        loki.until_lines(6).await;
        let json = loki.stream("team", r#"{cluster="eu", job="json", via="corten"}"#);
        let lines: Vec<&str> = json.iter().map(|(_, line, _)| line.as_str()).collect();
        assert_eq!(lines, ["line 0", "line 1", "line 2"]);
        assert_eq!(json[2].0, 1_700_000_000_000_000_002);
        let proto = loki.stream(fallback, r#"{cluster="eu", job="proto", via="corten"}"#);
        let metadata = vec![("trace".to_owned(), "abc".to_owned())];
        assert_eq!(proto, [(7, "seven \"x\"".to_owned(), metadata)]);
        let raw = loki.stream(fallback, r#"{cluster="eu", via="corten"}"#);
        let lines: Vec<&str> = raw.iter().map(|(_, line, _)| line.as_str()).collect();
        assert_eq!(lines, ["raw one", "raw two"]);
        assert!(raw[0].0 < raw[1].0);
    }
    let sent = format!(
        "loki_write_sent_entries_total{{component_id=\"loki.write.out\",component_path=\"/\",host=\"{second}\",tenant=\"team\"}} 3"
    );
    assert!(gateway.wait_for_text("/metrics", &sent).await, "{sent}");
}

/// One client sends numeric labels with raw deflate, as JavaScript loggers do. Another sends a
/// label name for which Loki would reject a merged request.
#[tokio::test]
async fn lenient_input_is_accepted_and_invalid_stream_is_refused_alone() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let gateway =
        ReceiverGateway::start(directory.path(), &config(&write(&address, "")), free_port()).await;

    let push = "/loki/api/v1/push";
    let mut deflate = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
    deflate
        .write_all(numbered(r#"{"level":30,"ok":true}"#, 0..1).as_bytes())
        .unwrap();
    let headers = [JSON, ("content-encoding", "deflate")];
    let response = gateway
        .post(push, &headers, deflate.finish().unwrap())
        .await;
    assert_eq!(response, (StatusCode::NO_CONTENT, String::new()));

    let both = r#"{"streams":[{"stream":{"app.name":"a"},"values":[["1","bad"]]},
        {"stream":{"app":"a"},"values":[["2","good"]]}]}"#;
    let (status, text) = gateway.post(push, &[JSON], both).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(text.contains("app.name"), "{text}");

    loki.until_lines(2).await;
    for labels in [
        r#"{cluster="eu", level="30", ok="true", via="corten"}"#,
        r#"{app="a", cluster="eu", via="corten"}"#,
    ] {
        assert_eq!(loki.stream("", labels).len(), 1, "{labels}");
    }
    let refused = "outcome=\"refused\",reason=\"invalid_labels\"";
    assert!(
        gateway.wait_for_text("/metrics", refused).await,
        "{}",
        gateway.page("/metrics").await
    );
}

#[tokio::test]
async fn acknowledged_lines_survive_kills_and_outages_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    loki.set(ResponseMode::Down);
    let configuration = config(&write(&address, "batch_size = \"4KiB\""));
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    for round in 0..3 {
        for part in 0..10 {
            let start = (round * 10 + part) * 20;
            let body = numbered(r#"{"job":"a"}"#, start..start + 20);
            let response = gateway.post("/loki/api/v1/push", &[JSON], body).await;
            assert_eq!(response.0, StatusCode::NO_CONTENT);
        }
        gateway.kill().await;
        gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    }

    loki.until(|loki| loki.answered(503) > 0).await;
    loki.set(ResponseMode::Well);
    loki.until_lines(600).await;

    let arrived = loki.stream("", r#"{cluster="eu", job="a", via="corten"}"#);
    let mut seen = Vec::new();
    for (time, line, _) in arrived {
        let number: i64 = line.strip_prefix("line ").unwrap().parse().unwrap();
        assert_eq!(
            time,
            1_700_000_000_000_000_000 + number,
            "the timestamp must be unchanged"
        );
        if !seen.contains(&number) {
            seen.push(number);
        }
    }
    assert_eq!(seen, (0..600).collect::<Vec<_>>(), "each line, in order");
    assert!(loki.largest() <= 4096, "{}", loki.largest());
}

#[tokio::test]
async fn request_with_an_unnamed_rejected_line_is_kept_and_not_resent() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    loki.set(ResponseMode::Strict);
    let gateway =
        ReceiverGateway::start(directory.path(), &config(&write(&address, "")), free_port()).await;
    let body = r#"{"streams":[{"stream":{"job":"a"},"values":[["NOW1","one"],["NOW2","poison"],["NOW3","three"]]},
        {"stream":{"job":"b"},"values":[["NOW4","four"]]}]}"#;
    // Old streams would not share a request.
    let now = jiff::Timestamp::now().as_nanosecond() / 10;
    let body = body.replace("NOW", &now.to_string());
    let response = gateway.post("/loki/api/v1/push", &[JSON], body).await;
    assert_eq!(response.0, StatusCode::NO_CONTENT);
    loki.until_lines(3).await;
    let dropped = "reason=\"too_far_behind\"} 4";
    assert!(
        gateway.wait_for_text("/metrics", dropped).await,
        "{}",
        gateway.page("/metrics").await
    );
    let dead_letters = gateway.page("/api/v0/dead-letters").await;
    assert!(dead_letters.contains("too far behind"), "{dead_letters}");
    let lines: Vec<String> = loki
        .stream("", r#"{cluster="eu", job="a", via="corten"}"#)
        .into_iter()
        .map(|(_, line, _)| line)
        .collect();
    assert_eq!(lines, ["one", "three"]);
    assert_eq!(loki.answered(400), 1);
}

#[tokio::test]
async fn rate_limited_lines_are_retried_unless_disabled() {
    let directory = tempfile::tempdir().unwrap();
    let (retrying, first) = Loki::start().await;
    let (dropping, second) = Loki::start().await;
    for loki in [&retrying, &dropping] {
        loki.set(ResponseMode::Busy);
    }
    let endpoints = write(&first, "") + &write(&second, "retry_on_http_429 = false");
    let gateway = ReceiverGateway::start(directory.path(), &config(&endpoints), free_port()).await;
    let body = numbered(r#"{"job":"a"}"#, 0..2);
    let response = gateway.post("/loki/api/v1/push", &[JSON], body).await;
    assert_eq!(response.0, StatusCode::NO_CONTENT);
    assert!(
        gateway
            .wait_for_text("/metrics", "reason=\"rate_limited\"} 2")
            .await
    );
    // The endpoints are independent, so this one may not have had a request yet.
    retrying.until(|loki| loki.answered(429) > 0).await;
    retrying.set(ResponseMode::Well);
    dropping.set(ResponseMode::Well);
    retrying.until_lines(2).await;
    assert!(retrying.answered(429) > 0);
    assert_eq!((dropping.lines(), dropping.answered(429)), (0, 1));
}

#[tokio::test]
async fn invalid_push_is_refused_with_reason() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let gateway =
        ReceiverGateway::start(directory.path(), &config(&write(&address, "")), free_port()).await;

    let push = "/loki/api/v1/push";
    let snappy = |plain: &[u8]| snap::raw::Encoder::new().compress_vec(plain).unwrap();
    for (path, headers, body, status, message) in [
        (
            push,
            &[JSON][..],
            b"{".to_vec(),
            400,
            "not valid Loki push JSON",
        ),
        (push, &[], b"\xff\xff\xff".to_vec(), 400, "not snappy"),
        (push, &[], snappy(b"\x0a\x05x"), 400, "truncated"),
        (
            push,
            &[JSON, ("content-encoding", "br")],
            b"{}".to_vec(),
            400,
            "not supported",
        ),
        (
            push,
            &[JSON, ("x-scope-orgid", "a/b")],
            b"{}".to_vec(),
            400,
            "tenant",
        ),
        ("/nowhere", &[], Vec::new(), 404, "not found"),
    ] {
        let (found, text) = gateway.post(path, headers, body).await;
        assert_eq!(found.as_u16(), status, "{text}");
        assert!(text.contains(message), "{text}");
    }

    // Valid streams in the same request are accepted.
    let body = r#"{"streams":[{"labels":"{oops","entries":[]},
        {"stream":{"job":"a"},"values":[["1","good"]]}]}"#;
    let (status, text) = gateway.post(push, &[JSON], body).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(text.contains("expected ="), "{text}");
    loki.until_lines(1).await;
    assert!(
        gateway
            .wait_for_text("/metrics", "loki_source_api_entries_written_total")
            .await
    );
}

#[tokio::test]
async fn stream_without_labels_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = config(&write(&address, "")).replace("labels = { via = \"corten\" }", "");
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let body = r#"{"streams": [{"stream": {}, "values": [["1", "lost"]]},
        {"stream": {"job": "a"}, "values": [["2", "kept"]]}]}"#;
    let (status, message) = gateway.post("/loki/api/v1/push", &[JSON], body).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(message.contains("no labels"), "{message}");
    loki.until_lines(1).await;
    let stored = loki.stream("", r#"{cluster="eu", job="a"}"#);
    assert_eq!(stored, [(2, "kept".to_owned(), Vec::new())]);
}

#[tokio::test]
async fn otlp_logs_are_mapped_as_loki_maps_them() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let gateway =
        ReceiverGateway::start(directory.path(), &config(&write(&address, "")), free_port()).await;
    let body = r#"{"resourceLogs": [{
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}},
            {"key": "host.name", "value": {"stringValue": "h"}}]},
        "scopeLogs": [{"logRecords": [{"timeUnixNano": "1700000000000000007", "severityText": "Info",
            "body": {"stringValue": "hello"}}]}]}]}"#;
    let response = gateway.post("/otlp/v1/logs", &[JSON], body).await;
    assert_eq!(response, (StatusCode::NO_CONTENT, String::new()));
    loki.until_lines(1).await;
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let metadata = vec![pair("severity_text", "Info"), pair("host_name", "h")];
    let labels = r#"{cluster="eu", service_name="shop", via="corten"}"#;
    let expected = (1_700_000_000_000_000_007, "hello".to_owned(), metadata);
    assert_eq!(loki.stream("", labels), [expected]);

    // An OTLP client gets the error as a protobuf status.
    let (status, message) = gateway.post("/otlp/v1/logs", &[JSON], "[]").await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let status = protos::status::Status::decode(message.as_bytes()).unwrap();
    assert!(!status.message.is_empty());
    let headers = [JSON, ("content-encoding", "snappy")];
    let (status, message) = gateway.post("/otlp/v1/logs", &headers, body).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(message.contains("use gzip, zstd or lz4"), "{message}");
}

#[tokio::test]
async fn dropped_entries_start_at_zero_and_include_a_full_queue() {
    let directory = tempfile::tempdir().unwrap();
    let (strict, first) = Loki::start().await;
    strict.set(ResponseMode::Strict);
    let (busy, second) = Loki::start().await;
    busy.set(ResponseMode::Busy);
    let small =
        "batch_size = \"1B\"\nqueue_config {\n capacity = \"1B\"\n block_on_overflow = false\n }";
    let endpoints = write(&first, "") + &write(&second, small);
    let gateway = ReceiverGateway::start(directory.path(), &config(&endpoints), free_port()).await;
    let expect = async |host: &str, reason: &str, entries: u64| {
        let row = format!(
            "loki_write_dropped_entries_total{{component_id=\"loki.write.out\",component_path=\"/\",\
             host=\"{host}\",tenant=\"\",reason=\"{reason}\"}} {entries}\n"
        );
        assert!(gateway.wait_for_text("/metrics", &row).await, "{row}");
    };
    expect(&first, "ingester_error", 0).await;
    expect(&first, "too_far_behind", 0).await;

    let body = r#"{"streams":[{"stream":{"job":"a"},"values":[["1","poison"]]}]}"#;
    gateway.post("/loki/api/v1/push", &[JSON], body).await;
    expect(&first, "too_far_behind", 1).await;
    expect(&second, "queue_is_full", 0).await;

    let body = numbered(r#"{"job":"a"}"#, 0..2);
    gateway.post("/loki/api/v1/push", &[JSON], body).await;
    expect(&second, "queue_is_full", 2).await;
}
