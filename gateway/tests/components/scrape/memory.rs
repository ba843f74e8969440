//! Scrapes that are large for the memory limit.

use corten::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
use test_support::eventually;

use crate::scrape::graph::{MockTarget, TestGraph, config, given, last};

fn create_services(budget: u64) -> Services {
    Services::new(MemoryBudget::new(budget), LogHandle::start())
}

/// Histograms with one bucket each. Their counts follow all the buckets.
fn histograms(count: usize) -> String {
    let buckets = (0..count).map(|id| format!("h_bucket{{id=\"{id}\",le=\"1\"}} 1\n"));
    let counts = (0..count).map(|id| format!("h_count{{id=\"{id}\"}} 1\n"));
    let lines: Vec<_> = buckets.chain(counts).collect();
    format!("# TYPE h histogram\n{}", lines.concat())
}

/// Allows time to parse thousands of series on a busy host.
fn slow_config(label: &str, targets: &[String]) -> String {
    config(label, targets, "")
        .replace("600ms", "3s")
        .replace("500ms", "3s")
}

/// Waits for a successful scrape, and returns the number of its buckets that arrived.
async fn count_buckets(label: &str) -> usize {
    let find_success = || {
        given(label, "up")
            .into_iter()
            .find(|up| up.value == Some(1.0))
    };
    eventually(async || find_success().is_some()).await;
    let time = find_success().unwrap().timestamp;
    given(label, "h_bucket")
        .iter()
        .filter(|bucket| bucket.timestamp == time && bucket.labels["le"] != "+Inf")
        .count()
}

async fn wait_for_error(graph: &TestGraph, label: &str, error: &str) {
    eventually(async || graph.debug_info(label).await.to_string().contains(error)).await;
}

#[tokio::test]
async fn scrape_larger_than_the_request_budget_arrives_once() {
    let (target, _) = MockTarget::changing(&histograms(1000)).await;
    let text = slow_config("batched", &[target.target("")]).replace("{ }", "{ refusals = 1 }");
    let services = create_services(128 << 10);
    let graph = TestGraph::run_with(&text, services.clone()).await;

    assert_eq!(count_buckets("batched").await, 1000);
    graph.stop().await;
    assert_eq!(services.memory().used(), 0);
}

#[tokio::test]
async fn invalid_batch_does_not_drop_the_rest_of_its_scrape() {
    let page = format!("refused_by_sink 1\n{}", histograms(1000));
    let (target, _) = MockTarget::changing(&page).await;
    let text = slow_config("invalid_batch", &[target.target("")]);
    let _graph = TestGraph::run_with(&text, create_services(128 << 10)).await;

    let buckets = count_buckets("invalid_batch").await;
    assert!((900..1000).contains(&buckets), "{buckets}");
}

#[tokio::test]
async fn target_that_does_not_fit_fails_alone() {
    let (large, _) = MockTarget::changing(&histograms(10_000)).await;
    let (small, _) = MockTarget::changing(&histograms(3)).await;
    let text = [
        slow_config("unfit", &[large.target("")]),
        slow_config("neighbour", &[small.target("")]),
    ];
    let services = create_services(1 << 20);
    services.state_budget().set_limit(1 << 20);
    let graph = TestGraph::run_with(&text.join("\n"), services).await;

    wait_for_error(&graph, "unfit", "raise --memory.state-budget").await;
    eventually(async || last("unfit", "up") == Some(Some(0.0))).await;
    assert!(given("unfit", "h_bucket").is_empty());
    assert_eq!(count_buckets("neighbour").await, 3);
}

#[tokio::test]
async fn scrape_too_large_to_convert_at_once_keeps_its_histograms() {
    let (target, _) = MockTarget::changing(&histograms(1300)).await;
    let text = slow_config("converted", &[target.target("")])
        .replace("test.sink.converted", "prometheus.relabel.between")
        + r#"
        prometheus.relabel "between" {
            forward_to = [otelcol.receiver.prometheus.there.receiver]
        }
        otelcol.receiver.prometheus "there" {
            output {
                metrics = [otelcol.exporter.prometheus.back.input]
            }
        }
        otelcol.exporter.prometheus "back" {
            forward_to = [test.sink.converted.receiver]
        }"#;
    let _graph = TestGraph::run_with(&text, create_services(1 << 20)).await;
    assert_eq!(count_buckets("converted").await, 1300);
}

const SUM: &str = r#"aggregate_on_attributes("sum", []) where metric.name == "pod""#;
const DESCRIBE: &str = r#"set(metric.description, "a")"#;

fn pods(count: usize) -> String {
    let lines: Vec<_> = (0..count)
        .map(|id| format!("pod{{id=\"{id}\"}} 1\n"))
        .collect();
    lines.concat()
}

/// Scrapes a target through a module that applies an OTTL statement.
fn transforming_config(label: &str, target: &MockTarget, statement: &str) -> String {
    let scrape =
        slow_config(label, &[target.target("")]).replace(&format!("test.sink.{label}"), "edit.all");
    format!(
        r#"{scrape}
        edit "all" {{ to = test.sink.{label}.receiver }}
        declare "edit" {{
            argument "to" {{ }}
            export "receiver" {{ value = otelcol.receiver.prometheus.there.receiver }}
            otelcol.receiver.prometheus "there" {{
                output {{ metrics = [otelcol.processor.transform.all.input] }}
            }}
            otelcol.processor.transform "all" {{
                statements {{ metric = [`{statement}`] }}
                output {{ metrics = [otelcol.exporter.prometheus.back.input] }}
            }}
            otelcol.exporter.prometheus "back" {{ forward_to = [argument.to.value] }}
        }}"#
    )
}

#[tokio::test]
async fn combined_scrape_stays_whole_or_fails() {
    let (target, page) = MockTarget::changing(&pods(1000)).await;
    let text = transforming_config("summed", &target, SUM);
    let budget = MemoryBudget::with_request_max(128 << 10, 2 << 20);
    let graph = TestGraph::run_with(&text, Services::new(budget, LogHandle::start())).await;
    eventually(async || last("summed", "pod") == Some(Some(1000.0))).await;

    *page.lock() = Some(pods(4000));
    wait_for_error(&graph, "summed", "raise --memory.limit").await;
    eventually(async || last("summed", "up") == Some(Some(0.0))).await;
    assert_eq!(last("summed", "pod"), Some(None));

    *page.lock() = Some(pods(1000));
    eventually(async || last("summed", "up") == Some(Some(1.0))).await;
    for sum in given("summed", "pod") {
        assert!(sum.value.is_none() || sum.value == Some(1000.0), "{sum:?}");
    }
}

#[tokio::test]
async fn reload_decides_whether_a_large_scrape_is_split() {
    let (target, _) = MockTarget::changing(&pods(2500)).await;
    let [streaming, summing] =
        [DESCRIBE, SUM].map(|statement| transforming_config("resummed", &target, statement));
    let graph = TestGraph::run_with(&streaming, create_services(1 << 20)).await;
    eventually(async || last("resummed", "up") == Some(Some(1.0))).await;

    graph.load(&summing).await;
    wait_for_error(&graph, "resummed", "transform.all combines data points").await;
    eventually(async || last("resummed", "up") == Some(Some(0.0))).await;

    graph.load(&streaming).await;
    eventually(async || last("resummed", "up") == Some(Some(1.0))).await;
    assert!(
        given("resummed", "pod")
            .iter()
            .all(|pod| pod.labels.contains_key("id"))
    );
}
