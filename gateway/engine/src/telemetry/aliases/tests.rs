use std::collections::{BTreeMap, HashSet};

use prometheus_client::metrics::{counter::Counter, family::Family};

use super::CollectorNames;
use crate::telemetry::MetricsRegistry;

const EXPORTER: &str = "shop.main/otelcol.exporter.otlphttp.out";

fn count(
    metrics: &MetricsRegistry,
    name: &'static str,
    labels: &[(&'static str, &'static str)],
    value: u64,
) {
    let family: Family<Vec<(&'static str, &'static str)>, Counter> = metrics.family(name, "Help");
    family.get_or_create(&labels.to_vec()).inc_by(value);
}

fn start_component(metrics: &MetricsRegistry, id: &'static str) {
    let labels = [("component_id", id), ("signal", "traces")];
    count(metrics, "corten_component_forwarded_items", &labels, 0);
}

fn deliver(metrics: &MetricsRegistry, destination: &'static str, tenant: &'static str) {
    let labels = [
        ("component", destination),
        ("signal", "traces"),
        ("tenant", tenant),
        ("outcome", "delivered"),
    ];
    count(metrics, "corten_ledger_items", &labels, 2);
}

#[track_caller]
fn assert_exposes(metrics: &MetricsRegistry, expected: &[&str]) {
    let text = metrics.encode().unwrap();
    for line in expected {
        assert!(text.lines().any(|found| found == *line), "{line}\n{text}");
    }
    let mut names = HashSet::new();
    for family in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        assert!(names.insert(family.split(' ').next()), "{text}");
    }
}

#[test]
fn aliased_families_are_exposed_under_both_names() {
    let metrics = MetricsRegistry::default();
    let name = "corten_config_load_failures";
    count(&metrics, name, &[("a", name)], 5);
    assert_exposes(
        &metrics,
        &[
            r#"corten_config_load_failures_total{a="corten_config_load_failures"} 5"#,
            "# TYPE alloy_config_load_failures counter",
            r#"alloy_config_load_failures_total{a="corten_config_load_failures"} 5"#,
        ],
    );
}

#[test]
fn only_upstream_names_get_a_component_path() {
    let metrics = MetricsRegistry::default();
    let labels = [("component_id", "a.b/c.d/local.file.x")];
    count(
        &metrics,
        "corten_component_evaluation_slow_seconds",
        &labels,
        61,
    );
    assert_exposes(
        &metrics,
        &[
            r#"corten_component_evaluation_slow_seconds_total{component_id="a.b/c.d/local.file.x"} 61"#,
            r#"alloy_component_evaluation_slow_seconds{component_id="local.file.x",component_path="/a.b/c.d"} 61"#,
        ],
    );
}

#[test]
fn label_values_that_look_like_labels_are_unchanged() {
    let metrics = MetricsRegistry::default();
    let labels = [
        ("a", "é\"} 1\n,component_id="),
        ("b", "\\"),
        ("component_id", "x"),
    ];
    count(&metrics, "lines", &labels, 1);
    assert_exposes(
        &metrics,
        &[
            r#"lines_total{a="é\"} 1\n,component_id=",b="\\",component_id="x",component_path="/"} 1"#,
        ],
    );
}

#[test]
fn counter_is_exposed_with_and_without_total() {
    let metrics = MetricsRegistry::default();
    count(&metrics, "loki_relabel_cache_hits", &[("a", "b")], 3);
    assert_exposes(
        &metrics,
        &[
            r#"loki_relabel_cache_hits{a="b"} 3"#,
            r#"loki_relabel_cache_hits_total{a="b"} 3"#,
        ],
    );
}

#[test]
fn exporter_counters_start_at_zero_and_sum_tenants_and_endpoints() {
    let metrics = MetricsRegistry::default();
    start_component(&metrics, EXPORTER);
    start_component(&metrics, "otelcol.exporter.loki.converter");
    deliver(&metrics, "otelcol.exporter.otlp.removed", "a");
    let series = format!(
        r#"otelcol_exporter_sent_spans_total{{component_id="otelcol.exporter.otlphttp.out",component_path="/shop.main",exporter="otlp_http/{EXPORTER}"}}"#
    );
    assert_exposes(&metrics, &[format!("{series} 0").as_str()]);

    deliver(&metrics, EXPORTER, "a");
    deliver(
        &metrics,
        "shop.main/otelcol.exporter.otlphttp.out#second",
        "b",
    );
    assert_exposes(&metrics, &[format!("{series} 4").as_str()]);
    let text = metrics.encode().unwrap();
    assert_eq!(
        text.matches("\notelcol_exporter_sent_").count(),
        1,
        "{text}"
    );
}

#[test]
fn collector_labels_replace_those_of_alloy() {
    let metrics = MetricsRegistry::default();
    start_component(&metrics, EXPORTER);
    deliver(&metrics, EXPORTER, "a");
    let names = CollectorNames {
        receivers: &BTreeMap::new(),
        processors: &BTreeMap::new(),
        exporters: &BTreeMap::from([(EXPORTER.to_owned(), "otlphttp/out".to_owned())]),
    };
    let (text, samples) = metrics.encode_for_collector(names).unwrap();
    assert!(!text.contains("otelcol_"), "{text}");
    let [sent] = samples.as_slice() else {
        panic!("{samples:?}")
    };
    assert_eq!(
        (sent.name.as_str(), sent.value),
        ("otelcol_exporter_sent_spans", 2.0)
    );
    assert_eq!(sent.labels, [("exporter", "otlphttp/out".to_owned())]);
}
