//! In-process scraping of built-in exporters, followed by relabeling.

use test_support::eventually;

use crate::scrape::graph::{TestGraph, config, given, last};

#[tokio::test]
async fn static_metrics_are_scraped_and_relabelled() {
    let text = r#"
        prometheus.exporter.static "shown" {
            text = "kept{zone=\"eu\"} 1\nkept{zone=\"us\"} 2\ndropped 3\n"
        }
        test.sink "shown" { }
        prometheus.relabel "shown" {
            forward_to = [test.sink.shown.receiver]
            rule {
                source_labels = ["__name__"]
                regex         = "dropped|scrape_.*"
                action        = "drop"
            }
            rule {
                source_labels = ["zone"]
                target_label  = "region"
            }
            rule {
                regex  = "zone"
                action = "labeldrop"
            }
        }
        prometheus.scrape "shown" {
            targets         = prometheus.exporter.static.shown.targets
            forward_to      = [prometheus.relabel.shown.receiver]
            scrape_interval = "600ms"
            scrape_timeout  = "500ms"
        }"#;
    let graph = TestGraph::run(text).await;
    eventually(async || given("shown", "kept").len() >= 4).await;
    let samples = given("shown", "kept");
    assert_eq!(samples[0].value, Some(1.0));
    let labels: Vec<(&str, &str)> = samples[0]
        .labels
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let expected = [
        ("__name__", "kept"),
        ("instance", "prometheus.exporter.static.shown"),
        ("job", "integrations/static"),
        ("region", "eu"),
    ];
    assert_eq!(labels, expected);
    assert_eq!(samples[1].labels["region"], "us");
    assert_eq!(last("shown", "up"), Some(Some(1.0)));
    assert_eq!(given("shown", "dropped").len(), 0);
    assert_eq!(given("shown", "scrape_duration_seconds").len(), 0);

    // Scraping a removed exporter fails.
    let gone = text
        .replace("exporter.static \"shown\"", "exporter.static \"renamed\"")
        .replace(
            "prometheus.exporter.static.shown.targets",
            "[{\"__address__\" = \"alloy.internal:12345\", \
             \"__metrics_path__\" = \"/api/v0/component/prometheus.exporter.static.shown/metrics\"}]",
        );
    graph.load(&gone).await;
    eventually(async || last("shown", "up") == Some(Some(0.0))).await;
    graph.stop().await;
}

#[tokio::test]
async fn corten_scrapes_itself() {
    let scrape = config("own", &[], "");
    let scrape = scrape.replace(
        "targets = []",
        "targets = prometheus.exporter.self.own.targets",
    );
    let graph = TestGraph::run(&format!("prometheus.exporter.self \"own\" {{ }}\n{scrape}")).await;
    let forwarded = "prometheus_forwarded_samples_total";
    eventually(async || last("own", forwarded).is_some_and(|last| last > Some(0.0))).await;
    let sample = given("own", forwarded).remove(0);
    assert_eq!(sample.labels["job"], "integrations/self");
    assert_eq!(sample.labels["component_id"], "prometheus.scrape.own");
    graph.stop().await;
}

#[tokio::test]
async fn invalid_exposition_text_is_rejected() {
    let text = "prometheus.exporter.static \"bad\" { text = \"a b c\" }";
    let error = TestGraph::refuse(text).await;
    assert!(error.contains("Prometheus's text format"), "{error}");
}
