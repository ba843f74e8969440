//! Sends OTLP to `otelcol.exporter.prometheus_pull` and scrapes it.

use serde_json::{Value, json};
use test_support::eventually;

use crate::configuration::collector::{TestCollector, bare_resource, gauge, get, samples};

async fn start_collector(arguments: &str) -> TestCollector {
    let config = r#"
otelcol.receiver.otlp "a" {
    http { endpoint = "$OTLP" }
    tenant { }
    output { metrics = [otelcol.exporter.prometheus_pull.a.input] }
}
otelcol.auth.bearer "a" { token = "sesame" }
otelcol.exporter.prometheus_pull "a" {
    endpoint = "$A"
    ARGUMENTS
}"#;
    TestCollector::start("alloy", &config.replace("ARGUMENTS", arguments)).await
}

fn build_attributes(pairs: &[(&str, &str)]) -> Value {
    pairs
        .iter()
        .map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } }))
        .collect()
}

fn build_sum(name: &str, temporality: u8, point: Value) -> Value {
    json!({ "name": name, "sum": {
        "aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point],
    } })
}

async fn assert_dropped(collector: &TestCollector, reason: &str) {
    collector
        .gateway
        .until("/metrics", &format!("reason=\"{reason}\""))
        .await
        .unwrap();
}

#[tokio::test]
async fn resource_and_scope_become_labels_and_one_target_info() {
    let collector = start_collector("namespace = \"app\"\nconst_labels = {env = \"prod\"}").await;
    for host in ["old", "new"] {
        let resource = build_attributes(&[
            ("service.namespace", "eu"),
            ("service.name", "shop"),
            ("service.instance.id", "1"),
            ("host.name", host),
        ]);
        let scope = json!({ "name": "lib", "attributes": build_attributes(&[("a.b", "c")]) });
        let resource = json!({
            "resource": { "attributes": resource },
            "scopeMetrics": [{ "scope": scope, "metrics": [gauge("up", 1)] }],
        });
        assert_eq!(collector.post("a", resource).await, 200);
    }
    assert_eq!(
        samples(&collector.a).await,
        [
            r#"app_target_info{host_name="new",instance="1",job="eu/shop"} 1"#,
            r#"app_up{env="prod",instance="1",job="eu/shop",otel_scope_a_b="c",otel_scope_name="lib"} 1"#,
        ]
    );
}

#[tokio::test]
async fn names_follow_the_strategy_and_the_scrapers_escaping() {
    let labels = build_attributes(&[("a.b", "1"), ("a_b", "2")]);
    let mut metric = build_sum(
        "io:disk.read",
        2,
        json!({ "asInt": 1, "timeUnixNano": 1, "attributes": labels }),
    );
    metric["unit"] = "By".into();

    for (strategy, utf8, escaped) in [
        (
            "UnderscoreEscapingWithSuffixes",
            r#"io:disk_read_bytes_total{a_b="1;2"} 1"#,
            "_bytes_total",
        ),
        (
            "UnderscoreEscapingWithoutSuffixes",
            r#"io:disk_read{a_b="1;2"} 1"#,
            "",
        ),
        (
            "NoUTF8EscapingWithSuffixes",
            r#"{"io:disk.read_bytes_total","a.b"="1",a_b="2"} 1"#,
            "_bytes_total",
        ),
        (
            "NoTranslation",
            r#"{"io:disk.read","a.b"="1",a_b="2"} 1"#,
            "",
        ),
    ] {
        let collector = start_collector(&format!("translation_strategy = {strategy:?}")).await;
        collector.send(std::slice::from_ref(&metric)).await;
        let (_, page) = get(&collector.a, "/metrics", "text/plain;escaping=allow-utf-8").await;
        assert_eq!(page.lines().last(), Some(utf8));
        assert_eq!(
            samples(&collector.a).await,
            [format!("io:disk_read{escaped}{{a_b=\"1;2\"}} 1")]
        );
    }
}

#[tokio::test]
async fn deltas_add_up_once_and_old_cumulative_points_are_ignored() {
    let collector = start_collector("").await;
    for (start, time, value, delta, cumulative) in [
        (1, 2, 5, 5, 5),
        (2, 3, 2, 7, 2),
        (2, 3, 2, 7, 2),
        (1, 2, 5, 7, 2),
        (8, 9, 1, 8, 1),
        (3, 4, 2, 10, 1),
        (0, 10, 3, 13, 3),
        (10, 10, 1, 14, 1),
        (10, 10, 1, 15, 1),
    ] {
        let point = json!({ "asInt": value, "startTimeUnixNano": start, "timeUnixNano": time });
        collector
            .send(&[build_sum("c", 2, point.clone()), build_sum("d", 1, point)])
            .await;
        assert_eq!(
            samples(&collector.a).await,
            [format!("c_total {cumulative}"), format!("d_total {delta}")]
        );
    }
    collector
        .send(&[build_sum("c", 2, json!({ "flags": 1, "timeUnixNano": 10 }))])
        .await;
    assert_eq!(samples(&collector.a).await, ["d_total 15"]);
}

#[tokio::test]
async fn invalid_points_are_counted_and_do_not_affect_others() {
    let collector = start_collector("").await;
    let point = |key, value| json!({ "asInt": 1, "timeUnixNano": 1, "attributes": build_attributes(&[(key, value)]) });
    let long = "x".repeat(40_000);
    collector
        .send(&[
            gauge("a_total", 1),
            build_sum("a", 2, point("k", "v")),
            build_sum("b", 2, point("__name__", "v")),
            build_sum("c", 2, point("k", &long)),
        ])
        .await;
    assert_eq!(samples(&collector.a).await, ["a_total 1"]);
    for reason in ["type_conflict", "invalid_name", "too_large"] {
        assert_dropped(&collector, reason).await;
    }
}

#[tokio::test]
async fn series_are_limited_survive_reloads_and_expire() {
    let collector = start_collector("max_memory = \"2KiB\"\nmetric_expiration = \"1h\"").await;
    collector
        .send(&[gauge("a", 1), gauge("b", 1), gauge("a", 2)])
        .await;
    assert_dropped(&collector, "too_many_series").await;
    collector.reload(|config| config.replace("1h", "2h")).await;
    assert_eq!(samples(&collector.a).await, ["a 2"]);
    collector.reload(|config| config.replace("2h", "1ms")).await;
    eventually(async || samples(&collector.a).await.is_empty()).await;
    collector.reload(|config| config.replace("1ms", "1h")).await;
    collector.send(&[gauge("b", 1)]).await;
    assert_eq!(samples(&collector.a).await, ["b 1"]);
}

#[tokio::test]
async fn tenant_label_separates_tenants() {
    let collector = start_collector("tenant_label = \"team\"").await;
    for (tenant, value) in [("a", 1), ("b", 2)] {
        assert_eq!(
            collector
                .post(tenant, bare_resource(&[gauge("m", value)]))
                .await,
            200
        );
    }
    assert_eq!(
        samples(&collector.a).await,
        [r#"m{team="a"} 1"#, r#"m{team="b"} 2"#]
    );
}

#[tokio::test]
async fn one_tenant_cannot_keep_another_out() {
    let collector = start_collector("max_memory = \"64KiB\"").await;
    for (tenant, count) in [("large", 200), ("small", 10), ("large", 201)] {
        let metrics: Vec<_> = (0..count)
            .map(|index| gauge(&format!("{tenant}_{index}"), 1))
            .collect();
        assert_eq!(collector.post(tenant, bare_resource(&metrics)).await, 200);
    }

    let exposed = samples(&collector.a).await;
    let count = |tenant: &str| {
        exposed
            .iter()
            .filter(|line| line.starts_with(tenant))
            .count()
    };
    assert_eq!(count("small"), 10);
    assert!((20..40).contains(&count("large")), "{exposed:?}");
}

#[tokio::test]
async fn auth_is_enforced() {
    let collector = start_collector("auth = otelcol.auth.bearer.a.handler").await;
    for (token, expected) in [("Bearer other", 401), ("Bearer sesame", 200)] {
        let headers = [("authorization", token)];
        let response =
            test_support::http_request(&collector.a, http::Method::GET, "/metrics", &headers, "")
                .await;
        assert_eq!(response.unwrap().0, expected);
    }
}

#[tokio::test]
async fn deltas_of_replicas_add_up_but_not_those_of_tenants() {
    let collector = start_collector("send_timestamps = true").await;
    for (tenant, host, time) in [("a", "x", 9), ("a", "y", 9), ("a", "z", 5), ("b", "w", 9)] {
        let point = json!({ "asInt": 1, "timeUnixNano": time * 1_000_000 });
        let mut resource = bare_resource(&[build_sum("d", 1, point)]);
        resource["resource"] = json!({ "attributes": build_attributes(&[("host.name", host)]) });
        assert_eq!(collector.post(tenant, resource).await, 200);
    }
    assert_eq!(samples(&collector.a).await, ["d_total 3 9"]);
    assert_dropped(&collector, "tenant_conflict").await;
}

#[tokio::test]
async fn counter_without_its_suffix_has_no_exemplar() {
    let collector =
        start_collector("add_metric_suffixes = false\nenable_open_metrics = true").await;
    let exemplar = json!({ "asInt": 1, "spanId": "1".repeat(16) });
    let point = json!({ "asInt": 1, "timeUnixNano": 1, "exemplars": [exemplar] });
    collector
        .send(&[
            build_sum("a", 2, point.clone()),
            build_sum("b_total", 2, point),
        ])
        .await;
    let (_, page) = get(&collector.a, "/metrics", "application/openmetrics-text").await;
    assert!(
        page.contains("\na 1\n") && page.contains("b_total 1 # {"),
        "{page}"
    );
}
