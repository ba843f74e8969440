//! Round trips of series through OTLP, and optional scrape features.

use test_support::eventually;

use crate::scrape::graph::{MockTarget, TestGraph, build_response, config, given, last};

#[tokio::test]
async fn series_survive_otlp_round_trip() {
    let text = r##"
        prometheus.exporter.static "there" {
            text = "# TYPE h histogram\nh_bucket{le=\"1\"} 1\nh_bucket{le=\"+Inf\"} 3\nh_count 3\nh_sum 4\n# TYPE c counter\nc_total{a=\"b\"} 5\n"
        }
        prometheus.scrape "there" {
            targets         = prometheus.exporter.static.there.targets
            forward_to      = [otelcol.receiver.prometheus.there.receiver]
            scrape_interval = "600ms"
            scrape_timeout  = "500ms"
        }
        otelcol.receiver.prometheus "there" {
            output {
                metrics = [otelcol.exporter.prometheus.back.input]
            }
        }
        otelcol.exporter.prometheus "back" {
            forward_to = [test.sink.back.receiver]
        }
        test.sink "back" { }"##;

    let graph = TestGraph::run(text).await;
    eventually(async || last("back", "up") == Some(Some(1.0))).await;

    let buckets = given("back", "h_bucket");
    let bounds: Vec<_> = buckets
        .iter()
        .take(2)
        .map(|bucket| (&*bucket.labels["le"], bucket.value))
        .collect();
    assert_eq!(bounds, [("1", Some(1.0)), ("+Inf", Some(3.0))]);
    assert_eq!(last("back", "h_sum"), Some(Some(4.0)));

    let counter = given("back", "c_total").remove(0);
    let labels: Vec<(&str, &str)> = counter
        .labels
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let expected = [
        ("__name__", "c_total"),
        ("a", "b"),
        ("instance", "prometheus.exporter.static.there"),
        ("job", "integrations/static"),
    ];
    assert_eq!(
        (labels.as_slice(), counter.value),
        (&expected[..], Some(5.0))
    );
    assert_eq!(last("back", "target_info"), Some(Some(1.0)));

    // A metric that disappears is marked stale after the round trip.
    let gone = text.replace("c_total{a=\\\"b\\\"} 5\\n", "");
    graph.load(&gone).await;
    eventually(async || last("back", "c_total") == Some(None)).await;
    graph.stop().await;
}

#[tokio::test]
async fn failed_scrapes_are_logged_to_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("failures.json");
    let exposer = MockTarget::start(|_| build_response("text/plain", "a b\n")).await;
    let arguments = format!("scrape_failure_log_file = {file:?}\njob_name = \"j\"");
    let graph = TestGraph::run(&config("written", &[exposer.target("")], &arguments)).await;
    let lines = || std::fs::read_to_string(&file).unwrap_or_default();
    eventually(async || lines().lines().count() > 1).await;
    graph.stop().await;
    let line: serde_json::Value = serde_json::from_str(lines().lines().next().unwrap()).unwrap();
    assert_eq!(
        (&line["level"], &line["job_name"]),
        (&"ERROR".into(), &"j".into())
    );
    assert_eq!(
        line["target"],
        format!("http://{}/metrics", exposer.address)
    );
    assert!(line["msg"].as_str().unwrap().contains("line 1"), "{line}");
}

#[tokio::test]
async fn every_argument_of_a_scrape_is_honoured() {
    let (exposer, _) = MockTarget::changing("# TYPE a gauge\na 1\n").await;
    let arguments = "enable_type_and_unit_labels = true\n\
                     honor_metadata = true\n\
                     convert_classic_histograms_to_nhcb = true\n\
                     scrape_classic_histograms = true\n\
                     native_histogram_bucket_limit = 10\n\
                     native_histogram_min_bucket_factor = 1.1\n\
                     start_timestamp_zero_ingestion = true";
    let graph = TestGraph::run(&config("all", &[exposer.target("")], arguments)).await;
    eventually(async || last("all", "a") == Some(Some(1.0))).await;
    assert_eq!(given("all", "a").remove(0).labels["__type__"], "gauge");
    graph.stop().await;
}
