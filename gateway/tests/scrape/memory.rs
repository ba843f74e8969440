//! Scrapes that are large for the memory limit.

use corten::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
use test_support::eventually;

use crate::graph::{MockTarget, TestGraph, config, given, last};

fn create_services(budget: u64) -> Services {
    Services::new(MemoryBudget::new(budget), LogHandle::start())
}

fn histogram(buckets: usize) -> String {
    let lines: Vec<_> = (1..buckets)
        .map(|le| format!("h_bucket{{le=\"{le}\"}} 1\n"))
        .collect();
    let lines = lines.concat();
    format!("# TYPE h histogram\n{lines}h_bucket{{le=\"+Inf\"}} 1\nh_count 1\nh_sum 1\n")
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
        .filter(|bucket| bucket.timestamp == time)
        .count()
}

async fn wait_for_error(graph: &TestGraph, label: &str, error: &str) {
    eventually(async || graph.debug_info(label).await.to_string().contains(error)).await;
}

#[tokio::test]
async fn scrape_larger_than_the_request_budget_arrives_once() {
    let (target, _) = MockTarget::changing(&histogram(2000)).await;
    let text = slow_config("batched", &[target.target("")]).replace("{ }", "{ refusals = 1 }");
    let services = create_services(128 << 10);
    let graph = TestGraph::run_with(&text, services.clone()).await;

    assert_eq!(count_buckets("batched").await, 2000);
    graph.stop().await;
    assert_eq!(services.memory().used(), 0);
}

#[tokio::test]
async fn target_that_does_not_fit_fails_alone() {
    let (large, _) = MockTarget::changing(&histogram(20_000)).await;
    let (small, _) = MockTarget::changing(&histogram(3)).await;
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
async fn scrape_is_converted_to_otlp_whole_or_fails() {
    let (target, body) = MockTarget::changing(&histogram(1300)).await;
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
    let graph = TestGraph::run_with(&text, create_services(2 << 20)).await;
    assert_eq!(count_buckets("converted").await, 1300);

    *body.lock() = Some(histogram(6000));
    wait_for_error(&graph, "converted", "convert to OTLP: raise --memory.limit").await;
    eventually(async || last("converted", "up") == Some(Some(0.0))).await;
}
