//! The verdicts of the *Why missing?* page agree with what the backends store.

use std::{fs, net::SocketAddr};

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use protos::prometheus::{LabelSet, SeriesWriter};
use serde_json::json;
use test_support::{Gateway, free_address, http_request, loki::Loki, until, wait_until};

use crate::cluster::aggregation::start_backend;

const ARRIVES: &str = "reaches a destination";

pub(crate) fn encode_query(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// The `http` block of a receiver.
pub(crate) fn http_block(address: SocketAddr) -> String {
    let port = address.port();
    format!("http {{\nlisten_address = \"127.0.0.1\"\nlisten_port = {port}\n}}")
}

/// Sends one sample of each series with remote write.
pub(crate) async fn write_series(
    address: SocketAddr,
    tenant: &str,
    series: &[Vec<(&str, String)>],
) {
    let mut writer = SeriesWriter::new();
    for pairs in series {
        let mut labels = Vec::new();
        let mut set = LabelSet::from_iter(pairs.iter().cloned());
        set.encode(&mut labels).unwrap();
        writer.sample(&labels, 1.0, jiff::Timestamp::now().as_millisecond(), None);
    }
    let body = snap::raw::Encoder::new()
        .compress_vec(writer.bytes())
        .unwrap();
    let headers = [
        ("content-type", "application/x-protobuf"),
        ("x-scope-orgid", tenant),
    ];
    let (address, path) = (address.to_string(), "/api/v1/metrics/write");
    let response = http_request(&address, Method::POST, path, &headers, body).await;
    assert_eq!(response.unwrap().0, 204);
}

async fn push_streams(address: SocketAddr, streams: &[(&str, &str)]) {
    let now = jiff::Timestamp::now().as_nanosecond().to_string();
    let streams = Vec::from_iter(streams.iter().map(
        |(app, level)| json!({ "stream": { "app": app, "level": level }, "values": [[now, "paid"]] }),
    ));
    let body = json!({ "streams": streams }).to_string();
    let headers = [("content-type", "application/json")];
    let (address, path) = (address.to_string(), "/loki/api/v1/push");
    let response = http_request(&address, Method::POST, path, &headers, body).await;
    assert_eq!(response.unwrap().0, 204);
}

async fn search(gateway: &Gateway, query: &str) -> String {
    let path = format!("/missing?q={}", encode_query(query));
    gateway.get(&path).await.unwrap().1
}

/// Returns the page once it contains `text`.
async fn search_until(gateway: &Gateway, query: &str, text: &str) -> String {
    let mut page = String::new();
    let is_found = wait_until(async || {
        page = search(gateway, query).await;
        page.contains(text)
    })
    .await;
    assert!(is_found, "{query} lacks {text:?}: {page}");
    page
}

fn log_pipeline(source: SocketAddr, loki: &str, rule: &str) -> String {
    let http = http_block(source);
    format!(
        r#"loki.source.api "in" {{
            {http}
            forward_to = [filter.logs.input]
        }}
        declare "filter" {{
            argument "next" {{ }}
            loki.relabel "rules" {{
                {rule}
                forward_to = [argument.next.value]
            }}
            export "input" {{ value = loki.relabel.rules.receiver }}
        }}
        filter "logs" {{ next = loki.write.out.receiver }}
        loki.write "out" {{
            external_labels = {{ region = "eu" }}
            endpoint {{ url = "http://{loki}/loki/api/v1/push" }}
        }}"#
    )
}

const DROP_API_DEBUG: &str = r#"rule {
    source_labels = ["app", "level"]
    regex         = "api;debug"
    action        = "drop"
}"#;

const LOGS_DROPPED: &str = "Rule 1 of filter.logs/loki.relabel.rules drops";

#[tokio::test]
async fn stream_arrives_only_if_its_labels_were_seen_together_since_the_reload() {
    let (loki, backend) = Loki::start().await;
    let (directory, source) = (tempfile::tempdir().unwrap(), free_address());
    let configuration = log_pipeline(source, &backend, "");
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();
    let streams = [("api", "debug"), ("api", "info"), ("web", "debug")];
    let dropped = r#"{app="api", level="debug"}"#;

    push_streams(source, &streams).await;
    loki.until_lines(3).await;
    for query in [
        dropped,
        r#"{app=~"a.*"}"#,
        r#"{app = "web", region = "eu"}"#,
    ] {
        search_until(&gateway, query, ARRIVES).await;
    }
    search_until(&gateway, r#"{app="web", level="info"}"#, "No matching").await;

    let configuration = log_pipeline(source, &backend, DROP_API_DEBUG);
    fs::write(directory.path().join("config.alloy"), configuration).unwrap();
    assert_eq!(gateway.get("/-/reload").await.unwrap().0, 200);
    assert!(search(&gateway, dropped).await.contains("No matching"));

    push_streams(source, &streams).await;
    loki.until_lines(5).await;
    let stored = loki.stream("", r#"{app="api", level="debug", region="eu"}"#);
    assert_eq!(stored.len(), 1);
    search_until(&gateway, "app=web level=debug", ARRIVES).await;
    let page = search_until(&gateway, dropped, &format!("{LOGS_DROPPED} it.")).await;
    assert!(!page.contains(ARRIVES), "{page}");
    search_until(&gateway, "app=api", &format!("{LOGS_DROPPED} some")).await;

    search_until(&gateway, "{app=", "invalid selector").await;
    search_until(&gateway, r#"{app="api"} |= "paid""#, "line filters").await;
}

#[tokio::test]
async fn rule_is_named_only_for_the_signal_and_the_series_that_it_sees() {
    let (loki, backend) = Loki::start().await;
    let [logs, metrics, mimir] = [(); 3].map(|()| free_address());
    let stored = start_backend(mimir).await;
    let configuration = format!(
        r#"{}
        prometheus.receive_http "in" {{
            {}
            forward_to = [prometheus.relabel.allow.receiver]
        }}
        prometheus.relabel "allow" {{
            rule {{
                source_labels = ["__name__"]
                regex         = "up"
                action        = "keep"
            }}
            forward_to = [prometheus.remote_write.out.receiver]
        }}
        prometheus.remote_write "out" {{
            endpoint {{
                url = "http://{mimir}"
                queue_config {{ batch_send_deadline = "100ms" }}
            }}
        }}"#,
        log_pipeline(logs, &backend, DROP_API_DEBUG),
        http_block(metrics),
    );
    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    let series = |name: &str, app: &str| {
        let pairs = [("__name__", name), ("app", app), ("user", "CANARY")];
        Vec::from(pairs.map(|(name, value)| (name, value.to_owned())))
    };
    write_series(
        metrics,
        "shop",
        &[series("up", "api"), series("go_threads", "web")],
    )
    .await;
    push_streams(logs, &[("api", "debug"), ("bank", "info")]).await;
    loki.until_lines(1).await;
    until("the allowed series is stored", async || {
        stored.lock().len() == 1
    })
    .await;

    let allowlist = "Rule 1 of prometheus.relabel.allow drops it.";
    let page = search_until(&gateway, "go_threads", allowlist).await;
    assert!(!page.contains("CANARY"), "{page}");
    search_until(&gateway, "up", ARRIVES).await;

    let headline = format!("{LOGS_DROPPED} some of the matching logs.");
    let page = search_until(&gateway, r#"{app="api"}"#, &headline).await;
    assert!(
        !page.contains(ARRIVES) && !page.contains(allowlist),
        "{page}"
    );

    for query in [
        "10.9.9.9:9090",
        "/var/log/absent.log",
        "checkout",
        "go_absent",
    ] {
        let page = search(&gateway, query).await;
        assert!(
            page.contains("No matching") && !page.contains("Rule 1"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn evidence_ends_when_a_referenced_value_changes_a_rule() {
    let (directory, source) = (tempfile::tempdir().unwrap(), free_address());
    let file = directory.path().join("regex");
    fs::write(&file, "none").unwrap();
    let configuration = format!(
        r#"loki.source.api "in" {{
            {}
            forward_to = [loki.relabel.rules.receiver]
        }}
        local.file "regex" {{ filename = "{}" }}
        loki.relabel "rules" {{
            rule {{
                source_labels = ["app"]
                regex         = local.file.regex.content
                action        = "drop"
            }}
            forward_to = [loki.echo.out.receiver]
        }}
        loki.echo "out" {{ }}"#,
        http_block(source),
        file.display(),
    );
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();
    push_streams(source, &[("api", "info")]).await;
    search_until(&gateway, "app=api", ARRIVES).await;

    fs::write(&file, "api").unwrap();
    until("the new rule is named", async || {
        push_streams(source, &[("api", "info")]).await;
        let page = search(&gateway, "app=api").await;
        page.contains("Rule 1 of loki.relabel.rules drops it.") && !page.contains(ARRIVES)
    })
    .await;
}

#[tokio::test]
async fn target_that_is_found_by_an_internal_label_is_followed_to_the_destination() {
    let configuration = r#"prometheus.exporter.static "a" { text = "orders_total 1\n" }
        discovery.relabel "a" {
            targets = prometheus.exporter.static.a.targets
            rule {
                target_label = "__meta_team"
                replacement  = "checkout"
            }
        }
        prometheus.scrape "a" {
            targets         = discovery.relabel.a.output
            scrape_interval = "1s"
            scrape_timeout  = "1s"
            forward_to      = [prometheus.echo.out.receiver]
        }
        prometheus.echo "out" { }"#;
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--stability.level=experimental"];
    let gateway = Gateway::start(directory.path(), configuration, &flags)
        .await
        .unwrap();
    let headline = format!("The target is healthy. Matching data {ARRIVES}");
    search_until(&gateway, "__meta_team=checkout", &headline).await;
}
