//! Fluent Bit files with a Loki output, and the data that 0.3.0 stored for them.

use std::{
    fs,
    io::{Read, Write},
    os::unix::fs::symlink,
    path::Path,
};

use serde_json::{Value, json};
use test_support::{
    free_address,
    loki::{Loki, ResponseMode},
};

use super::{assert_documents, connect, start};

const TAIL: &str = "[INPUT];Name tail;Path DIR/a.log;Read_from_Head on";

fn loki_output(address: &str, settings: &str) -> String {
    let (host, port) = address.split_once(':').unwrap();
    format!(";[OUTPUT];Name loki;Host {host};Port {port};{settings}")
}

fn loki_write(address: &str, settings: &str) -> String {
    format!(
        r#"loki.write "loki" {{;endpoint {{;url = "http://{address}/loki/api/v1/push";{settings};}};}};"#
    )
}

fn append(path: &Path, text: &str) {
    let mut file = fs::File::options().append(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

/// Waits for `count` lines. Returns all of them with their tenant and labels, sorted by line.
async fn receive(loki: &Loki, count: usize) -> Vec<[String; 3]> {
    loki.until_lines(count).await;
    let mut lines = Vec::new();
    for (tenant, labels) in loki.names() {
        for (_, line, _) in loki.stream(&tenant, &labels) {
            lines.push([line, tenant.clone(), labels.clone()]);
        }
    }
    lines.sort();
    lines
}

async fn assert_lines(loki: &Loki, expected: &[&str]) {
    let received = receive(loki, expected.len()).await;
    let lines: Vec<_> = received.iter().map(|[line, ..]| line.as_str()).collect();
    assert_eq!(lines, expected);
}

/// Runs components that 0.3.0 generated until `queue` holds one line, and then kills them.
async fn store_one_line(directory: &Path, components: &str, queue: &str) {
    let source = format!("// corten:converted-from fluentbit;{components}");
    let gateway = start(directory, "alloy", &source).await;
    test_support::eventually(async || {
        let (_, metrics) = gateway.get("/metrics").await.unwrap();
        metrics.lines().any(|line| {
            line.starts_with("corten_queue_items{")
                && line.contains(queue)
                && line.ends_with(" 1.0")
        })
    })
    .await;
    gateway.kill().await.unwrap();

    let path = directory.join("data/converted-labels.json");
    let mut history: Vec<Value> = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    for component in &mut history {
        let fields = component.as_object_mut().unwrap();
        fields.remove("has_match_filter").unwrap();
    }
    fs::write(path, Value::from(history).to_string()).unwrap();
}

fn file_source(path: &str, receiver: &str) -> String {
    format!(
        r#"loki.source.file "tail" {{;targets = [{{__path__ = "{path}", job = "a"}}];forward_to = [{receiver}.receiver];}};"#
    )
}

#[tokio::test]
async fn offsets_and_backlog_of_0_3_0_carry_over() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (loki, address) = Loki::start().await;
    fs::write(directory.join("a.log"), "first\n").unwrap();

    // The tenant has another expression in the converted file, and the output gets a route.
    loki.set(ResponseMode::Down);
    let components = file_source("DIR/a.log", "loki.write.loki")
        + &loki_write(&address, r#"tenant_id = "co" + "re""#);
    store_one_line(directory, &components, "loki.write.loki").await;

    append(&directory.join("a.log"), "second\n");
    loki.set(ResponseMode::Well);
    let source = TAIL.to_owned() + &loki_output(&address, "Match tail.*;Tenant_ID core");
    let _gateway = start(directory, "fluentbit", &source).await;
    assert_lines(&loki, &["first", r#"{"log":"second"}"#]).await;
}

#[tokio::test]
async fn container_link_resumes_at_the_offset_of_the_pod_log() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (loki, address) = Loki::start().await;
    let pod_log = directory.join("pods/shop_web_1/app/0.log");
    fs::create_dir_all(pod_log.parent().unwrap()).unwrap();
    fs::write(&pod_log, "first\n").unwrap();
    symlink(&pod_log, directory.join("a.log")).unwrap();

    loki.set(ResponseMode::Down);
    let components =
        file_source(pod_log.to_str().unwrap(), "loki.write.loki") + &loki_write(&address, "");
    store_one_line(directory, &components, "loki.write.loki").await;

    append(&pod_log, "second\n");
    loki.set(ResponseMode::Well);
    let source = "[INPUT];Name tail;Path DIR/a.log".to_owned() + &loki_output(&address, "Match *");
    let _gateway = start(directory, "fluentbit", &source).await;
    assert_lines(&loki, &["first", r#"{"log":"second"}"#]).await;
}

#[tokio::test]
async fn pod_logs_are_read_if_their_links_are_not_mounted() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (loki, address) = Loki::start().await;
    let pod_log = directory.join("var/log/pods/shop_web_1/app/0.log");
    fs::create_dir_all(pod_log.parent().unwrap()).unwrap();
    fs::write(&pod_log, "first\n").unwrap();

    loki.set(ResponseMode::Down);
    let components =
        file_source(pod_log.to_str().unwrap(), "loki.write.loki") + &loki_write(&address, "");
    store_one_line(directory, &components, "loki.write.loki").await;

    append(&pod_log, "second\n");
    loki.set(ResponseMode::Well);
    let source = "[INPUT];Name tail;Tag kube.*;Path DIR/var/log/containers/*.log".to_owned()
        + &loki_output(&address, "Match kube.*.var.log.containers.web_shop_app-*");
    let _gateway = start(directory, "fluentbit", &source).await;
    assert_lines(&loki, &["first", r#"{"log":"second"}"#]).await;
}

#[tokio::test]
async fn bracket_in_a_class_is_literal_if_it_opens_no_class() {
    let source = format!("{TAIL};[FILTER];Name grep;Match *;Regex log ^[^[]");
    assert_documents("fluentbit", &source, "[a]\nb\n", &[json!({"log": "b"})]).await;
}

#[tokio::test]
async fn lines_that_0_3_0_queued_for_joining_pass_through_the_filters() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (loki, address) = Loki::start().await;
    fs::write(directory.join("a.log"), "1 first\n").unwrap();

    let process = r#"loki.process "tail" {;stage.multiline {;firstline = "^[0-9]";max_wait_time = "1h";};forward_to = [loki.write.loki.receiver];};"#;
    let components =
        file_source("DIR/a.log", "loki.process.tail") + process + &loki_write(&address, "");
    store_one_line(directory, &components, "loki.process.tail").await;
    // 0.3.0 stored no revisions.
    let wal = wal::Wal::open(wal::Options::new(directory.join("data"))).unwrap();
    wal.remove_queue("revisions:loki.process.tail").unwrap();
    wal.close();

    append(&directory.join("a.log"), "2 second\n more\n");
    let source = format!(
        "[PARSER];Name start;Format regex;Regex ^(?<id>[0-9]) (?<text>.*)$;{TAIL};Multiline on;Parser_Firstline start;Multiline_Flush 1;[FILTER];Name modify;Match *;Remove id{}",
        loki_output(&address, "Match *")
    );
    let _gateway = start(directory, "fluentbit", &source).await;
    assert_lines(
        &loki,
        &[r#"{"text":"first"}"#, r#"{"text":"second\n more"}"#],
    )
    .await;
}

#[tokio::test]
async fn loki_takes_labels_and_the_tenant_from_fields() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let lines = "{\"app\":\"a\",\"team\":\"red\"}\n{\"app\":\"b\"}\n{\"app\":\"debug\"}\n";
    fs::write(directory.path().join("a.log"), lines).unwrap();

    let source = format!(
        "{TAIL};Parser json;[FILTER];Name grep;Match *;Regex app ^(?!debug){}",
        loki_output(
            &address,
            "Match *;Label_Keys app;Tenant_ID other;Tenant_ID_Key team"
        )
    );
    let _gateway = start(directory.path(), "fluentbit", &source).await;
    assert_eq!(
        receive(&loki, 2).await,
        [
            [r#"{"app":"a","team":"red"}"#, "red", r#"{app="a"}"#],
            [r#"{"app":"b"}"#, "other", r#"{app="b"}"#],
        ]
    );
}

#[tokio::test]
async fn otlp_logs_become_records() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let port = free_address().port();
    let source = format!(
        "[INPUT];Name opentelemetry;Listen 127.0.0.1;Port {port}{}",
        loki_output(&address, "Match v1_logs;Labels job=otlp")
    );
    let _gateway = start(directory.path(), "fluentbit", &source).await;

    let attribute = |key, value| json!([{"key": key, "value": {"stringValue": value}}]);
    let record = json!({
        "severityNumber": 9,
        "body": {"stringValue": "text"},
        "attributes": attribute("fluent.tag", "other"),
    });
    let body = json!({"resourceLogs": [{
        "resource": {"attributes": attribute("service.instance.id", "a")},
        "scopeLogs": [{"logRecords": [record]}],
    }]})
    .to_string();
    let mut stream = connect(port).await;
    write!(
        stream,
        "POST /v1/logs HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    let mut status = [0; b"HTTP/1.0 200".len()];
    stream.read_exact(&mut status).unwrap();
    assert!(status.ends_with(b"200"));

    let [line, _, labels] = receive(&loki, 1).await.remove(0);
    assert_eq!([line, labels], [r#"{"log":"text"}"#, r#"{job="otlp"}"#]);
}

#[tokio::test]
async fn throttle_keeps_the_records_of_one_window() {
    let source = format!("{TAIL};[FILTER];Name throttle;Match *;Rate 1;Window 2;Interval 1h");
    let expected = ["a", "b"].map(|log| json!({"log": log, "flb-key": "tail.0"}));
    assert_documents("fluentbit", &source, "a\nb\nc\nd\n", &expected).await;
}

#[tokio::test]
async fn filters_apply_in_order_to_matching_tags() {
    let source = format!(
        "{TAIL};Tag app.web;Path_Key source;\
         [FILTER];Name modify;Match app.*;Set stage prod;\
         [FILTER];Name modify;Match *.web;Rename stage env;\
         [FILTER];Name grep;Match db.*;Exclude log .;\
         [FILTER];Name grep;Match *;Exclude source debug;Regex log /^GET/"
    );
    let expected = [json!({"log": "GET /", "env": "prod", "stage": null})];
    assert_documents("fluentbit", &source, "POST /\nGET /\n", &expected).await;
}
