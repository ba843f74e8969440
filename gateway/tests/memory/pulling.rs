//! Sources that fetch their input, against a server with amplifying responses.

use axum::Router;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::Uri;
use test_support::wait_until;
use tokio::net::TcpListener;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    harness::{budget_mib, peak_mib, start_gateway},
    inputs::*,
    pipelines::*,
};

const S3_LISTING: &str = "<ListBucketResult><IsTruncated>false</IsTruncated>\
    <Contents><Key>year=2026/month=01/day=01/hour=01/minute=00/logs_1.binpb.gz</Key>\
    </Contents></ListBucketResult>";

/// Has each target's latest error. The log has only the first, which can be a timeout.
const SCRAPE_STATUS: &str = "/api/v0/web/components/prometheus.scrape.test";

/// Serves `body` at `SERVER` until the gateway's log, metrics or scrape status contain `outcome`.
async fn assert_pull_bounded(pipeline: &str, body: Vec<u8>, outcome: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string();
    let body = Bytes::from(body);
    let routes = Router::new().fallback(move |uri: Uri| {
        let encoding = if uri.path() == "/gzip" {
            "gzip"
        } else {
            "identity"
        };
        let body = match uri.query() {
            Some(query) if query.contains("list-type") => Bytes::from(S3_LISTING),
            _ => body.clone(),
        };
        async move {
            (
                [("content-type", TEXT), ("content-encoding", encoding)],
                body,
            )
        }
    });
    tokio::spawn(async { axum::serve(listener, routes).await });

    let directory = tempfile::tempdir().unwrap();
    let url = format!("http://{server}");
    let environment = [
        ("ALLOY_CLOUDFLARE_API_URL", url.as_str()),
        ("PUBSUB_EMULATOR_HOST", server.as_str()),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let pipeline = pipeline.replace("SERVER", &server) + "logging { level = \"debug\" }";
    let gateway = start_gateway(directory.path(), &pipeline, &environment).await;

    let is_bounded = || peak_mib(&gateway) <= 2 * budget_mib();
    let has_ended = wait_until(async || {
        !is_bounded()
            || gateway.log().contains(outcome)
            || gateway.get("/metrics").await.unwrap().1.contains(outcome)
            || matches!(gateway.get(SCRAPE_STATUS).await, Ok((200, page)) if page.contains(outcome))
    })
    .await;
    println!("{outcome}: {} MiB", peak_mib(&gateway));
    assert!(has_ended && is_bounded(), "{:.4000}", gateway.log());
}

/// A label value that the series cache cannot compress.
fn incompressible() -> String {
    let bytes = (0..3200_u32).flat_map(|id| xxh3_128(&id.to_le_bytes()).to_le_bytes());
    STANDARD.encode(bytes.collect::<Vec<u8>>())
}

#[tokio::test]
async fn prometheus_scrape() {
    let arguments = r#"targets = [
        {__address__ = "SERVER", __metrics_path__ = "/gzip", path = "aLONG"},
        {__address__ = "SERVER", __metrics_path__ = "/gzip", path = "bLONG"},
    ]
    scrape_interval = "2s"
    scrape_timeout  = "2s""#;
    let pipeline = forwarding(
        "prometheus.scrape",
        &arguments.replace("LONG", &incompressible()),
        PROMETHEUS,
    );
    let lines: Vec<_> = (0..COPIES).map(|id| format!("m{id} 1\n")).collect();
    assert_pull_bounded(
        &pipeline,
        gzip(lines.concat().as_bytes()),
        "raise --memory.",
    )
    .await;
}

#[tokio::test]
async fn pulled_data_belongs_to_the_default_tenant() {
    let arguments = "pull {\nproject_id = \"p\"\nsubscription = \"s\"\n}";
    let source = forwarding("loki.source.gcplog", arguments, LOKI);
    let entry = STANDARD.encode(r#"{"textPayload":"a"}"#);
    let body =
        format!(r#"{{"receivedMessages":[{{"ackId":"1","message":{{"data":"{entry}"}}}}]}}"#);
    for (policy, outcome) in [
        (
            "default_tenant = \"cloud\"\nlimits { items_per_second = 1 }",
            "tenant=\"cloud\",outcome=\"refused\"",
        ),
        ("allowed_tenants = [\"other\"]", "\ncorten_queue_items{"),
    ] {
        let pipeline = format!("{source}tenancy {{\n{policy}\n}}\n");
        assert_pull_bounded(&pipeline, body.clone().into(), outcome).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn prometheus_scrape_of_large_responses() {
    let target = |id| format!(r#"{{__address__ = "SERVER", id = "{id}"}},"#);
    let targets: String = (0..4).map(target).collect();
    // An unoptimised build needs several seconds to fill a large budget.
    let arguments =
        format!("targets = [{targets}]\nscrape_interval = \"15s\"\nscrape_timeout = \"15s\"");
    let pipeline = forwarding("prometheus.scrape", &arguments, PROMETHEUS);
    let value = incompressible();
    let lines: Vec<_> = (0..16 * budget_mib())
        .map(|id| format!("m{id}{{a=\"{value}\"}} 1\n"))
        .collect();
    assert_pull_bounded(
        &pipeline,
        lines.concat().into(),
        "not available: raise --memory.state-budget",
    )
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn pyroscope_scrape() {
    let arguments = r#"targets = [{__address__ = "SERVER"}]
    scrape_interval = "2s""#;
    let pipeline = forwarding("pyroscope.scrape", arguments, PYROSCOPE);
    assert_pull_bounded(&pipeline, vec![0; 65 << 20], "failed to scrape").await;
}

#[tokio::test]
#[ignore = "long"]
async fn s3() {
    let arguments = r#"start_time = "2026-01-01 01:00"
    end_time = "2026-01-01 01:01"
    s3downloader {
        region              = "eu-west-1"
        s3_bucket           = "test"
        endpoint            = "http://SERVER"
        s3_force_path_style = true
    }"#;
    let pipeline = to_otlp("otelcol.receiver.awss3", arguments, "logs");
    assert_pull_bounded(&pipeline, gzip(&vec![0; 1 << 20]).repeat(1024), "skipping").await;
}

#[tokio::test]
#[ignore = "long"]
async fn cloudflare() {
    let arguments = "api_token = \"t\"\nzone_id = \"z\"";
    let pipeline = forwarding("loki.source.cloudflare", arguments, LOKI);
    let body = format!("{}\n", long()).repeat(COPIES / 8);
    assert_pull_bounded(&pipeline, body.into(), "\ncorten_queue_items{").await;
}

#[tokio::test]
#[ignore = "long"]
async fn pubsub() {
    let arguments = "pull {\nproject_id = \"p\"\nsubscription = \"s\"\n}";
    let pipeline = forwarding("loki.source.gcplog", arguments, LOKI);
    let entry = STANDARD.encode(json(r#"{"jsonPayload":[...]}"#, "[0]", TINY / 4));
    let body =
        format!(r#"{{"receivedMessages":[{{"ackId":"1","message":{{"data":"{entry}"}}}}]}}"#);
    assert_pull_bounded(&pipeline, body.into(), "\ncorten_queue_items{").await;
}

#[tokio::test]
#[ignore = "long"]
async fn pubsub_otlp() {
    let arguments = r#"subscription = "projects/p/subscriptions/s"
    encoding = "otlp_proto_log"
    compression = "gzip""#;
    let pipeline = to_otlp("otelcol.receiver.googlecloudpubsub", arguments, "logs");
    let data = STANDARD.encode(gzip(&vec![0; 1 << 20]).repeat(1024));
    let body = format!(r#"{{"receivedMessages":[{{"ackId":"1","message":{{"data":"{data}"}}}}]}}"#);
    assert_pull_bounded(&pipeline, body.into(), "not acknowledging").await;
}

#[tokio::test]
#[ignore = "long"]
async fn scraping_receivers() {
    for (name, more, outcome) in [
        (
            "otelcol.receiver.kubeletstats",
            "auth_type = \"none\"",
            "parsing it needs more",
        ),
        ("otelcol.receiver.docker_stats", "", "parsing it needs more"),
        ("otelcol.receiver.nginx", "", "stub_status"),
    ] {
        let arguments = format!("endpoint = \"http://SERVER\"\ninitial_delay = \"0s\"\n{more}");
        let pipeline = to_otlp(name, &arguments, "metrics");
        assert_pull_bounded(&pipeline, json("[...]", "[0] ", TINY / 2), outcome).await;
    }
}
