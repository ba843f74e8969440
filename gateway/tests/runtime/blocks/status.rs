//! `corten status` names the cause of common mistakes.

use std::{fs, path::Path};

use http::Method;
use test_support::{Gateway, capture, corten, free_address, http_request, wait_until};
use tokio::{io::AsyncWriteExt, net::TcpStream};

const LOG_RECORD: &str =
    r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"paid"}}]}]}]}"#;

async fn start(directory: &Path, configuration: &str) -> Gateway {
    let flags = ["--stability.level=experimental"];
    Gateway::start(directory, configuration, &flags)
        .await
        .unwrap()
}

/// Waits until `corten status` exits with `code` and prints all of `texts`.
async fn expect_status(gateway: &Gateway, code: i32, texts: &[&str]) {
    let server = format!("--server={}", gateway.admin);
    let mut last = String::new();
    let is_expected = wait_until(async || {
        let (status, output) = capture(corten().args(["status", &server]));
        last = output;
        status.code() == Some(code) && texts.iter().all(|text| last.contains(text))
    })
    .await;
    assert!(is_expected, "expected {code} and {texts:?}:\n{last}");
    assert_eq!(gateway.get("/-/healthy").await.unwrap().0 == 200, code == 0);
}

async fn post(address: &str, path: &str, body: &'static str) -> u16 {
    let headers = [("content-type", "application/json")];
    http_request(address, Method::POST, path, &headers, body)
        .await
        .unwrap()
        .0
}

/// A receiver whose logs go to an OTLP/HTTP exporter with the given label.
fn relay(from: &str, label: &str, to: &str) -> String {
    format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{from}" }}
            output {{ logs = [otelcol.processor.transform.none.input] }}
        }}
        otelcol.processor.transform "none" {{
            output {{ logs = [otelcol.exporter.otlphttp.{label}.input] }}
        }}
        otelcol.exporter.otlphttp "{label}" {{
            client {{ endpoint = "http://{to}" }}
        }}
        "#
    )
}

/// A receiver that prints log lines.
fn sink(address: &str) -> String {
    format!(
        r#"otelcol.receiver.otlp "sink" {{
            http {{ endpoint = "{address}" }}
            output {{ logs = [otelcol.exporter.loki.sink.input] }}
        }}
        otelcol.exporter.loki "sink" {{ forward_to = [loki.echo.sink.receiver] }}
        loki.echo "sink" {{ }}"#
    )
}

#[tokio::test]
async fn sources_without_data_are_shown_and_stay_healthy() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().display();
    let closed = free_address();
    fs::write(directory.path().join("b.log"), "paid").unwrap();
    fs::write(directory.path().join("a.log"), "paid\n".repeat(100)).unwrap();
    let series: String = (0..100).map(|number| format!("a{number} 1\n")).collect();
    let configuration = format!(
        r#"loki.source.file "a" {{
            targets    = [{{__path__ = "{root}/a.log"}}, {{__path__ = "{root}/*.txt"}}, {{path = "b"}}]
            forward_to = [loki.process.a.receiver]
        }}
        loki.process "a" {{
            stage.json {{ expressions = {{level = ""}} }}
            stage.drop {{ expression = ".*" }}
            forward_to = [loki.echo.a.receiver]
        }}
        loki.source.file "b" {{
            targets    = [{{__path__ = "{root}/b.log"}}]
            forward_to = [loki.echo.a.receiver]
        }}
        otelcol.receiver.filelog "a" {{
            include   = ["{root}/a.log"]
            start_at  = "beginning"
            operators = [{{type = "json_parser", on_error = "drop_quiet"}}]
            output {{ logs = [otelcol.exporter.debug.a.input] }}
        }}
        otelcol.exporter.debug "a" {{ }}
        loki.echo "a" {{ }}
        discovery.file "a" {{ files = ["{root}/*.json"] }}
        discovery.relabel "a" {{
            targets = [{{__address__ = "{closed}"}}]
            rule {{
                source_labels = ["__address__"]
                action        = "drop"
            }}
        }}
        prometheus.exporter.unix "a" {{
            set_collectors = ["textfile"]
            textfile {{ directory = "{root}/gone" }}
        }}
        prometheus.exporter.static "a" {{ text = {series:?} }}
        prometheus.scrape "unix" {{
            targets         = array.concat(prometheus.exporter.unix.a.targets, prometheus.exporter.static.a.targets)
            forward_to      = [prometheus.remote_write.a.receiver]
            scrape_interval = "1s"
            scrape_timeout  = "1s"
        }}
        prometheus.remote_write "a" {{
            endpoint {{
                url = "http://{closed}"
                write_relabel_config {{
                    source_labels = ["job"]
                    action        = "drop"
                }}
            }}
        }}
        prometheus.exporter.redis "a" {{ redis_addr = "{closed}" }}
        prometheus.scrape "a" {{
            targets         = prometheus.exporter.redis.a.targets
            forward_to      = []
            scrape_interval = "1s"
            scrape_timeout  = "1s"
        }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    let causes = [
        "add file_match",
        "warning: loki.source.file.b: waiting for a newline",
        "filelog.a: has dropped all data",
        "gone: No such file",
        "check write_relabel_config",
        "lack the label __path__",
        "stage.json has failed on every line",
        "loki.process.a: has dropped all logs",
        "discovery.file.a: no file matches",
        "discovery.file.a: no other component refers to it",
        "the rules drop all 1 targets",
        "target down: prometheus.exporter.redis.a",
        "forward_to or output is empty",
    ];
    expect_status(&gateway, 0, &causes).await;
    gateway
        .until(&format!("/missing?q={root}/a.log"), "The target is healthy")
        .await
        .unwrap();
    gateway
        .until(&format!("/missing?q={root}/b.txt"), "add file_match")
        .await
        .unwrap();
}

#[tokio::test]
async fn target_without_an_address_is_skipped_and_stays_healthy() {
    let directory = tempfile::tempdir().unwrap();
    let configuration = r#"prometheus.scrape "optional" {
            targets    = [{__address__ = "", job = "a"}, {job = "b"}]
            forward_to = []
        }
        pyroscope.scrape "optional" {
            targets    = [{__address__ = ""}]
            forward_to = []
        }"#;
    let gateway = start(directory.path(), configuration).await;
    let warnings = [
        "prometheus.scrape.optional: has no targets to scrape",
        "pyroscope.scrape.optional: has no targets to scrape",
    ];
    expect_status(&gateway, 0, &warnings).await;
}

#[tokio::test]
async fn source_that_forwards_logs_is_part_of_a_pipeline_without_a_scrape() {
    let directory = tempfile::tempdir().unwrap();
    let closed = free_address();
    let configuration = format!(
        r#"database_observability.mysql "used" {{
            data_source_name = "corten@tcp({closed})/"
            forward_to       = [loki.echo.a.receiver]
        }}
        database_observability.mysql "unused" {{
            data_source_name = "corten@tcp({closed})/"
            forward_to       = []
        }}
        loki.echo "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;

    let server = format!("--server={}", gateway.admin);
    let (_, output) = capture(corten().args(["status", &server]));
    let is_unconnected =
        |label: &str| output.contains(&format!("mysql.{label}: no other component refers to it"));
    assert!(is_unconnected("unused"), "{output}");
    assert!(!is_unconnected("used"), "{output}");
}

#[tokio::test]
async fn missing_field_is_named_with_the_line_of_its_stage() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.log");
    fs::write(&path, "level=info\n").unwrap();
    let configuration = format!(
        r#"loki.process "a" {{
            stage.match {{
                selector = `{{job="a"}}`
                stage.logfmt {{ mapping = {{level = ""}} }}
            }}
            stage.labels {{ values = {{level = ""}} }}
            stage.labels {{ values = {{severity = "level", user = ""}} }}
            forward_to = [loki.echo.a.receiver]
        }}
        loki.source.file "a" {{
            targets    = [{{__path__ = {path:?}, job = "a"}}]
            forward_to = [loki.process.a.receiver]
        }}
        loki.echo "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    let cause = "extracted \"user\" in any log line so far, but stage.labels reads it (";
    expect_status(&gateway, 0, &[cause, ".alloy:7)"]).await;
}

#[tokio::test]
async fn polled_service_that_is_down_is_shown_and_stays_healthy() {
    let directory = tempfile::tempdir().unwrap();
    let closed = free_address();
    let configuration = format!(
        r#"otelcol.receiver.nginx "a" {{
            endpoint      = "http://{closed}/status"
            initial_delay = "0s"
            output {{ metrics = [otelcol.exporter.debug.a.input] }}
        }}
        otelcol.exporter.debug "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    expect_status(&gateway, 0, &["target down: otelcol.receiver.nginx.a"]).await;
}

#[tokio::test]
async fn unreadable_file_is_unhealthy_until_it_can_be_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.log");
    // Unlike missing permissions, a cycle is an error for root too.
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let configuration = format!(
        r#"loki.source.file "a" {{
            targets    = [{{__path__ = {path:?}}}]
            forward_to = [loki.echo.a.receiver]
        }}
        loki.echo "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    expect_status(&gateway, 1, &["failed to read", "symbolic links"]).await;

    fs::remove_file(&path).unwrap();
    fs::write(&path, "paid\n").unwrap();
    expect_status(&gateway, 0, &["Healthy. ", "loki.source.file.a: reading"]).await;
}

#[tokio::test]
async fn mistakes_of_clients_are_shown_with_their_reason() {
    let directory = tempfile::tempdir().unwrap();
    let grpc = free_address().to_string();
    let http = free_address().to_string();
    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            grpc {{ endpoint = "{grpc}" }}
            http {{ endpoint = "{http}" }}
            output {{ metrics = [otelcol.exporter.prometheus.a.input] }}
        }}
        otelcol.exporter.prometheus "a" {{ forward_to = [prometheus.echo.a.receiver] }}
        prometheus.echo "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    expect_status(&gateway, 0, &["Healthy. ", &format!("listening on {grpc}")]).await;

    let delta = r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[
        {"name":"a","sum":{"aggregationTemporality":1,"dataPoints":[{"asInt":"3"}]}}]}]}]}"#;
    assert_eq!(post(&http, "/v1/metrics", delta).await, 200);
    assert_eq!(post(&http, "/metrics?token=a", delta).await, 404);
    let mut connections = Vec::new();
    for (address, first_bytes) in [
        (&grpc, "POST /v1/logs HTTP/1.1\r\n\r\n"),
        (&http, "\x16\x03\x01"),
        (&http, "<13>1 - host app - - - paid\n"),
        (
            &http,
            "OPTIONS /v1/logs HTTP/1.1\r\nHost: a\r\nOrigin: http://shop\r\n\
             Access-Control-Request-Method: POST\r\n\r\n",
        ),
    ] {
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection.write_all(first_bytes.as_bytes()).await.unwrap();
        connections.push(connection);
    }
    let causes = [
        "(reason delta_temporality); last error: Prometheus does not support",
        "404 Not Found for POST /metrics;",
        "sent HTTP/1 to this gRPC port",
        "uses TLS, but the listener does not",
        "neither HTTP nor gRPC",
        "\"http://shop\", which is not an allowed CORS origin",
    ];
    expect_status(&gateway, 0, &causes).await;
}

#[tokio::test]
async fn full_store_of_a_service_graph_is_shown() {
    let directory = tempfile::tempdir().unwrap();
    let http = free_address().to_string();
    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{http}" }}
            output {{ traces = [otelcol.connector.servicegraph.a.input] }}
        }}
        otelcol.connector.servicegraph "a" {{
            store {{ max_items = 1 }}
            output {{ metrics = [otelcol.exporter.debug.a.input] }}
        }}
        otelcol.exporter.debug "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;

    let calls = r#"{"resourceSpans":[{
        "resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},
        "scopeSpans":[{"spans":[
            {"traceId":"11111111111111111111111111111111","spanId":"1111111111111111","kind":3},
            {"traceId":"11111111111111111111111111111111","spanId":"2222222222222222","kind":3}
        ]}]}]}"#;
    assert_eq!(post(&http, "/v1/traces", calls).await, 200);
    expect_status(&gateway, 0, &["the store is full; raise max_items"]).await;
}

#[tokio::test]
async fn loop_is_refused_but_another_pipeline_of_the_node_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let own = free_address().to_string();
    let gateway = start(directory.path(), &relay(&own, "out", &own)).await;
    assert_eq!(post(&own, "/v1/logs", LOG_RECORD).await, 200);
    expect_status(&gateway, 1, &["own receiver otelcol.receiver.otlp.in"]).await;
    gateway.kill().await.unwrap();

    let other = free_address().to_string();
    let gateway = start(
        directory.path(),
        &(relay(&own, "out", &other) + &sink(&other)),
    )
    .await;
    assert!(wait_until(async || gateway.log().contains("paid")).await);
    expect_status(&gateway, 0, &["Healthy. "]).await;
}

#[tokio::test]
async fn backlog_has_no_consumer_unless_only_the_label_changed() {
    let directory = tempfile::tempdir().unwrap();
    let own = free_address().to_string();
    let backend = free_address().to_string();
    let gateway = start(directory.path(), &relay(&own, "old", &backend)).await;
    assert_eq!(post(&own, "/v1/logs", LOG_RECORD).await, 200);
    gateway.kill().await.unwrap();

    let elsewhere = free_address().to_string();
    let gateway = start(directory.path(), &relay(&own, "other", &elsewhere)).await;
    expect_status(
        &gateway,
        1,
        &[
            "otlphttp.old has no consumer",
            "`corten queue drop otelcol.exporter.otlphttp.old --yes`",
            " no consumer\n",
        ],
    )
    .await;
    gateway.kill().await.unwrap();

    let gateway = start(
        directory.path(),
        &(relay(&own, "new", &backend) + &sink(&backend)),
    )
    .await;
    assert!(wait_until(async || gateway.log().contains("paid")).await);
    expect_status(&gateway, 0, &["Healthy. "]).await;
}

#[test]
fn validate_warns_about_a_time_layout_without_fields() {
    let file = tempfile::Builder::new()
        .suffix(".alloy")
        .tempfile()
        .unwrap();
    for (layout, warns) in [("%Y-%m-%d", true), ("2006-01-02", false), ("UnixMs", false)] {
        let stage = format!("stage.timestamp {{\nsource = \"t\"\nformat = \"{layout}\"\n}}");
        fs::write(
            &file,
            format!("loki.process \"a\" {{\nforward_to = []\n{stage}\n}}"),
        )
        .unwrap();
        let (_, output) = capture(corten().arg("validate").arg(file.path()));
        assert_eq!(output.contains("matches no timestamp"), warns, "{output}");
    }
}

#[test]
fn validate_names_the_converter_between_families() {
    let file = tempfile::Builder::new()
        .suffix(".alloy")
        .tempfile()
        .unwrap();
    fs::write(
        &file,
        sink("127.0.0.1:0").replace(
            "otelcol.exporter.loki.sink.input",
            "loki.echo.sink.receiver",
        ),
    )
    .unwrap();
    let (_, output) = capture(corten().arg("validate").arg(file.path()));
    assert!(output.contains("through otelcol.exporter.loki"), "{output}");
}

#[tokio::test]
async fn source_is_unhealthy_only_while_nothing_works() {
    let directory = tempfile::tempdir().unwrap();
    let logs = directory.path().join("logs");
    fs::create_dir(&logs).unwrap();
    // Unlike a missing permission, a cycle also stops root.
    std::os::unix::fs::symlink("cycle", logs.join("cycle")).unwrap();
    let pattern = format!("{}/{{app,cycle}}/*.log", logs.display());
    let configuration = format!(
        r#"local.file_match "a" {{
            path_targets = [{{__path__ = "{pattern}"}}]
            sync_period  = "100ms"
        }}
        otelcol.receiver.filelog "a" {{
            include = ["{pattern}"]
            output {{ logs = [otelcol.exporter.debug.a.input] }}
        }}
        otelcol.exporter.debug "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    let failures = [
        "file_match.a: failed to search",
        "filelog.a: failed to search",
    ];
    expect_status(&gateway, 1, &failures).await;

    fs::create_dir(logs.join("app")).unwrap();
    fs::write(logs.join("app/idle.log"), "").unwrap();
    expect_status(&gateway, 0, &failures).await;
    let (_, metrics) = gateway.get("/metrics").await.unwrap();
    assert!(metrics.contains("corten_component_partly_failing 2\n"));
}

#[tokio::test]
async fn configuration_without_components_is_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let gateway = start(directory.path(), "logging { }").await;
    expect_status(
        &gateway,
        0,
        &["warning: this node: the configuration has no components"],
    )
    .await;
}

#[tokio::test]
async fn stages_without_a_source_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.log");
    fs::write(&path, "{\"level\":\"info\"}\n").unwrap();
    let configuration = format!(
        r#"loki.source.file "a" {{
            targets    = [{{__path__ = {path:?}}}]
            forward_to = [loki.process.a.receiver]
        }}
        loki.process "a" {{
            stage.json {{ expressions = {{level = "", optional = ""}} }}
            stage.labels {{ values = {{level = "", optional = "", app = "ap"}} }}
            stage.regex {{
                source     = "mesage"
                expression = "(?P<word>.+)"
            }}
            stage.tenant {{ label = "team" }}
            stage.output {{ source = "level" }}
            forward_to = [loki.echo.a.receiver]
        }}
        loki.echo "a" {{ }}"#
    );
    let gateway = start(directory.path(), &configuration).await;
    let causes = [
        "with 3 warnings",
        "extracted \"ap\"",
        "extracted \"mesage\"",
        "no label \"team\"",
    ];
    expect_status(&gateway, 0, &causes).await;
}

#[tokio::test]
async fn failing_exporter_names_its_unset_variables_and_the_destination_that_it_will_stop() {
    let directory = tempfile::tempdir().unwrap();
    let [front, back, closed] = [(); 3].map(|()| free_address().to_string());
    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{front}" }}
            output {{ logs = [otelcol.exporter.otlphttp.main.input, mirror.required.input, mirror.optional.input] }}
        }}
        otelcol.exporter.otlphttp "main" {{
            client {{ endpoint = "http://{back}" }}
        }}
        declare "mirror" {{
            argument "on_full" {{ }}
            otelcol.exporter.otlphttp "a" {{
                client {{ endpoint = "http://{closed}" }}
                sending_queue {{ on_full = argument.on_full.value }}
            }}
            export "input" {{ value = otelcol.exporter.otlphttp.a.input }}
        }}
        mirror "required" {{ on_full = "refuse" + sys.env("CORTEN_TEST_UNSET") }}
        mirror "optional" {{ on_full = "drop_newest" }}
        {}"#,
        sink(&back)
    );
    let gateway = start(directory.path(), &configuration).await;
    assert_eq!(post(&front, "/v1/logs", LOG_RECORD).await, 200);
    let texts = [
        "2 destinations are failing",
        "the environment variable CORTEN_TEST_UNSET is not set",
        "warning: mirror.required/otelcol.exporter.otlphttp.a: otelcol.exporter.otlphttp.main will stop",
        "on_full = \"drop_oldest\"",
    ];
    expect_status(&gateway, 0, &texts).await;
    let (_, status) = gateway.get("/api/v0/status").await.unwrap();
    for text in ["will stop", "is not set"] {
        assert_eq!(status.matches(text).count(), 1, "{status}");
    }
}
