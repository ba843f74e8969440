//! Scrape targets that change, fail, return invalid data and disappear.

use std::{collections::BTreeMap, io::Write};

use axum::{body::Body, response::Response};
use protos::otlp::Message;
use protos::prometheus::messages::client;
use test_support::eventually;

use crate::scrape::graph::{MockTarget, TestGraph, build_response, config, given, last};

#[tokio::test]
async fn target_is_scraped_fails_and_recovers() {
    let (exposer, text) = MockTarget::changing("a{b=\"c\"} 1\n").await;
    let config = config(
        "life",
        &[exposer.target("\"zone\" = \"eu\", \"__meta_x\" = \"y\",")],
        "",
    );
    let graph = TestGraph::run(&config).await;
    eventually(async || last("life", "up") == Some(Some(1.0))).await;
    let sample = given("life", "a").remove(0);
    let expected = [
        ("__name__", "a"),
        ("b", "c"),
        ("instance", exposer.address.as_str()),
        ("job", "prometheus.scrape.life"),
        ("zone", "eu"),
    ];
    let labels: Vec<(&str, &str)> = sample
        .labels
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    assert_eq!(labels, expected);
    let up = given("life", "up").remove(0);
    assert_eq!(up.timestamp, sample.timestamp);
    assert_eq!(up.labels.len(), 4);
    assert_eq!(last("life", "scrape_samples_scraped"), Some(Some(1.0)));
    let request = exposer.requests().remove(0);
    assert_eq!(request.path, "/metrics");
    assert_eq!(request.headers["accept-encoding"], "gzip");

    *text.lock() = Some("d 1\n".to_owned());
    eventually(async || last("life", "a") == Some(None)).await;
    assert_eq!(last("life", "d"), Some(Some(1.0)));
    *text.lock() = None;
    eventually(async || last("life", "up") == Some(Some(0.0))).await;
    assert_eq!(last("life", "d"), Some(None));
    *text.lock() = Some("d broken\n".to_owned());
    let downs = given("life", "up").len();
    eventually(async || given("life", "up").len() > downs + 1).await;
    assert_eq!(last("life", "up"), Some(Some(0.0)));
    *text.lock() = Some("d 2\n".to_owned());
    eventually(async || last("life", "d") == Some(Some(2.0))).await;
    graph.stop().await;
}

#[tokio::test]
async fn all_exposition_formats_give_the_same_series() {
    let family = client::MetricFamily {
        name: "a".to_owned(),
        kind: Some(1),
        metric: vec![client::Metric {
            gauge: Some(client::Number { value: 7.0 }),
            ..client::Metric::default()
        }],
        ..client::MetricFamily::default()
    };
    let protobuf = family.encode_length_delimited_to_vec();

    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"a 7\n").unwrap();
    let gzip = gzip.finish().unwrap();

    let exposer = MockTarget::start(move |request| match request.path.as_str() {
        "/text" => build_response("text/plain", "a 7\n"),
        "/open" => build_response(
            "application/openmetrics-text; version=1.0.0",
            "a 7\n# EOF\n",
        ),
        "/proto" => build_response(
            "application/vnd.google.protobuf; encoding=delimited",
            protobuf.clone(),
        ),
        "/gzip" => {
            let mut response = build_response("text/plain", gzip.clone());
            let value = "gzip".parse().unwrap();
            response.headers_mut().insert("content-encoding", value);
            response
        }
        path => panic!("{path}"),
    })
    .await;

    for (label, path) in [
        ("text", "/text"),
        ("open", "/open"),
        ("proto", "/proto"),
        ("gzip", "/gzip"),
    ] {
        let target = exposer.target(&format!("\"__metrics_path__\" = \"{path}\","));
        let graph = TestGraph::run(&config(label, &[target], "")).await;
        eventually(async || last(label, "a") == Some(Some(7.0))).await;
        graph.stop().await;
    }
}

#[tokio::test]
async fn only_removed_targets_are_marked_stale() {
    let (stays, _) = MockTarget::changing("a 1\n").await;
    let (goes, _) = MockTarget::changing("b 1\n").await;
    let both = config("change", &[stays.target(""), goes.target("")], "");
    let graph = TestGraph::run(&both).await;
    eventually(async || last("change", "a").is_some() && last("change", "b").is_some()).await;
    graph.load(&config("change", &[stays.target("")], "")).await;
    eventually(async || last("change", "b") == Some(None)).await;
    let count = given("change", "a").len();
    eventually(async || given("change", "a").len() > count + 2).await;
    assert!(
        given("change", "a")
            .iter()
            .all(|sample| sample.value.is_some())
    );
    let ends = given("change", "up")
        .into_iter()
        .filter(|up| up.value.is_none());
    let ends: Vec<String> = ends.map(|up| up.labels["instance"].clone()).collect();
    assert_eq!(ends, [goes.address.as_str()]);
    // Only the first scrape of a target adds series.
    let added: f64 = given("change", "scrape_series_added")
        .iter()
        .filter(|sample| sample.labels["instance"] == stays.address)
        .filter_map(|sample| sample.value)
        .sum();
    assert_eq!(added, 1.0);
    graph.stop().await;
}

#[tokio::test]
async fn parameters_paths_and_credentials_are_sent() {
    let (exposer, _) = MockTarget::changing("a 1\n").await;
    let target = exposer.target("\"__param_module\" = \"x y\",");
    let arguments = "params = {\"module\" = [\"http\", \"more\"], \"t\" = [\"1\"]}\n\
                     metrics_path = \"/probe\"\n job_name = \"mine\"\n\
                     basic_auth {\n username = \"me\"\n password = \"p\"\n}";
    let graph = TestGraph::run(&config("sent", &[target], arguments)).await;
    eventually(async || last("sent", "a").is_some()).await;
    let request = exposer.requests().remove(0);
    assert_eq!(request.path, "/probe?module=x%20y&module=more&t=1");
    assert_eq!(request.headers["authorization"], "Basic bWU6cA==");
    let accept = request.headers["accept"].to_str().unwrap();
    assert!(
        accept
            .starts_with("application/openmetrics-text;version=1.0.0;escaping=underscores;q=0.6,")
    );
    let seconds = request.headers["x-prometheus-scrape-timeout-seconds"]
        .to_str()
        .unwrap();
    assert_eq!(seconds, "0.5");
    assert_eq!(given("sent", "a")[0].labels["job"], "mine");
    graph.stop().await;
}

#[tokio::test]
async fn malicious_responses_fail_the_scrape() {
    let bomb = {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        for _ in 0..2000 {
            gzip.write_all(&b"# a comment\n".repeat(1000)).unwrap();
        }
        gzip.finish().unwrap()
    };

    let exposer = MockTarget::start(move |request| match request.path.as_str() {
        "/bomb" => {
            let mut response = build_response("text/plain", bomb.clone());
            response
                .headers_mut()
                .insert("content-encoding", "gzip".parse().unwrap());
            response
        }
        "/long" => build_response(
            "text/plain",
            format!("a{{b=\"{}\"}} 1\n", "x".repeat(2 << 20)),
        ),
        "/redirect" => Response::builder()
            .status(302)
            .header("location", "/redirect")
            .body(Body::empty())
            .unwrap(),
        "/many" => build_response("text/plain", "a 1\nb 1\nc 1\n"),
        _ => build_response("text/plain", "a 1 # no exemplars here\n"),
    })
    .await;

    let cases = [
        ("bomb", "/bomb", "body_size_limit = 1000000", -1.0..=-1.0),
        // Above the line limit. The exact size depends on how the body is chunked.
        ("long", "/long", "", 1048577.0..=f64::INFINITY),
        ("redirect", "/redirect", "", 0.0..=0.0),
        ("many", "/many", "sample_limit = 2", 12.0..=12.0),
        ("comment", "/comment", "", 24.0..=24.0),
    ];

    for (label, path, arguments, size) in cases {
        let target = exposer.target(&format!("\"__metrics_path__\" = \"{path}\", \"__scrape_interval__\" = \"2s\", \"__scrape_timeout__\" = \"2s\","));
        let arguments = format!("{arguments}\n extra_metrics = true");
        let graph = TestGraph::run(&config(label, &[target], &arguments)).await;
        eventually(async || last(label, "up").is_some()).await;
        assert_eq!(last(label, "up"), Some(Some(0.0)), "{label}");
        let reported = last(label, "scrape_body_size_bytes").flatten();
        assert!(
            reported.is_some_and(|reported| size.contains(&reported)),
            "{label}: {reported:?}"
        );
        assert_eq!(last(label, "a"), None, "{label}");
        graph.stop().await;
    }
}

#[tokio::test]
async fn refused_samples_are_retried() {
    let (exposer, _) = MockTarget::changing("a 1\n").await;
    let target =
        exposer.target("\"__scrape_interval__\" = \"5s\", \"__scrape_timeout__\" = \"5s\",");
    let config = config("again", &[target], "").replace(
        "test.sink \"again\" { }",
        "test.sink \"again\" {\n refusals = 2\n}",
    );
    let graph = TestGraph::run(&config).await;
    eventually(async || last("again", "a").is_some()).await;
    assert_eq!(
        exposer.requests().len(),
        1,
        "the samples are those of the first scrape"
    );
    graph.stop().await;
}

#[tokio::test]
async fn target_limit_prevents_scraping() {
    let (exposer, _) = MockTarget::changing("a 1\n").await;
    let targets = [
        exposer.target("\"n\" = \"1\","),
        exposer.target("\"n\" = \"2\","),
    ];
    let graph = TestGraph::run(&config("over", &targets, "target_limit = 1")).await;
    eventually(async || given("over", "up").len() > 1).await;
    assert_eq!(last("over", "up"), Some(Some(0.0)));
    assert!(exposer.requests().is_empty());
    graph.stop().await;
}

#[tokio::test]
async fn invalid_scrape_arguments_are_rejected() {
    let table = [
        ("scheme = \"ftp\"", "must be \"http\" or \"https\""),
        ("scrape_protocols = [\"Text\"]", "should be one of"),
        (
            "scrape_protocols = [\"PrometheusText0.0.4\", \"PrometheusText0.0.4\"]",
            "twice",
        ),
        (
            "scrape_native_histograms = true\n scrape_protocols = [\"PrometheusText0.0.4\"]",
            "PrometheusProto",
        ),
        (
            "metric_name_escaping_scheme = \"x\"",
            "must be \"allow-utf-8\"",
        ),
        (
            "metric_name_escaping_scheme = \"allow-utf-8\"",
            "metric_name_validation_scheme",
        ),
    ];
    for (arguments, expected) in table {
        let refused = TestGraph::refuse(&config("refused", &[], arguments)).await;
        assert!(refused.contains(expected), "{refused}\nnot: {expected}");
    }
}

#[tokio::test]
async fn debug_info_shows_target_status() {
    let (exposer, text) = MockTarget::changing("a 1\n").await;
    let targets = [exposer.target("zone = \"b\"")];
    let graph = TestGraph::run(&config("shown", &targets, "")).await;
    eventually(async || !exposer.requests().is_empty()).await;
    let reported = async || {
        let info = graph.debug_info("shown").await;
        assert_eq!(info[0]["name"], "target");
        let body = info[0]["body"].as_array().unwrap().clone();
        let pair = |attribute: serde_json::Value| {
            let name = attribute["name"].as_str().unwrap().to_owned();
            (name, attribute["value"]["value"].clone())
        };
        body.into_iter().map(pair).collect::<BTreeMap<_, _>>()
    };
    eventually(async || reported().await["health"] == "up").await;
    let up = reported().await;
    assert_eq!(up["job"], "prometheus.scrape.shown");
    assert_eq!(up["url"], format!("http://{}/metrics", exposer.address));
    assert!(!up.contains_key("last_error"), "{up:?}");
    let labels = up["labels"].to_string();
    assert!(
        labels.contains("zone") && !labels.contains("__"),
        "{labels}"
    );
    *text.lock() = None;
    eventually(async || reported().await["health"] == "down").await;
    let error = reported().await["last_error"].to_string();
    assert!(error.contains("503"), "{error}");
    graph.stop().await;
}
