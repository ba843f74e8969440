//! Series reach the endpoint complete, once, in order and unchanged.

use std::time::Duration;

use test_support::{eventually, free_address};

use crate::remote_write::{
    endpoint::{ItemValue, MockEndpoint, ReceivedItem, ScriptedResponse},
    gateway::{Gateway, THEN, everything, request, scrape, series},
};

/// Arguments that send without waiting for a full batch.
const AT_ONCE: &str = "queue_config { batch_send_deadline = \"10ms\" }";

fn endpoint(url: &str, more: &str) -> String {
    format!("endpoint {{ url = \"{url}\"\n  {AT_ONCE}\n {more} }}\n")
}

/// The sample times of one series, in arrival order.
fn times(arrived: &[ReceivedItem], instance: &str) -> Vec<i64> {
    let own = arrived
        .iter()
        .filter(|one| one.labels["instance"] == instance);
    own.map(|one| one.timestamp - THEN).collect()
}

#[tokio::test]
async fn all_data_arrives_unchanged_in_both_versions() {
    for (message, knows_v2) in [
        ("prometheus.WriteRequest", false),
        ("prometheus.WriteRequest", true),
        ("io.prometheus.write.v2.Request", true),
        ("io.prometheus.write.v2.Request", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = if knows_v2 {
            MockEndpoint::start().await
        } else {
            MockEndpoint::start().await.knows_v1_only()
        };
        let more = format!("protobuf_message = \"{message}\"\n send_native_histograms = true");
        let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), &more)).await;

        let sent = everything();
        gateway.send(&sent).await;
        let arrived = backend.until(4).await;
        assert_eq!(gateway.drained().await.len(), 0);

        let [counter, exemplar, ended, histogram] = &arrived[..] else {
            panic!("{arrived:?}");
        };
        let is_v2 = knows_v2 && message.contains("v2");
        // Only 2.0 carries start timestamps.
        let bits = 7.0_f64.to_bits();
        let start = if is_v2 { THEN } else { 0 };
        assert_eq!(counter.value, ItemValue::Sample { bits, start });
        assert_eq!(
            (counter.timestamp, exemplar.timestamp),
            (THEN + 2, THEN + 1)
        );
        assert_eq!(counter.labels["path"], "/ü");

        let labels = [("trace_id".to_owned(), "4bf92f3577b34da6".to_owned())].into();
        let bits = 0.7_f64.to_bits();
        assert_eq!(exemplar.value, ItemValue::Exemplar { bits, labels });
        let bits = protos::prometheus::STALE_NAN;
        let start = 0;
        assert_eq!(ended.value, ItemValue::Sample { bits, start });
        use protos::otlp::Message;
        let expected = sent.timeseries[2].histograms[0].encode_to_vec();
        assert_eq!(histogram.value, ItemValue::Histogram(expected));

        let taken = &backend.taken()[0];
        assert_eq!(taken.is_v2, is_v2);
        assert_eq!(
            taken.metadata["requests_total"],
            (1, "Requests.".to_owned())
        );
        gateway.stop().await;
    }
}

#[tokio::test]
async fn endpoint_that_ignores_content_type_falls_back_to_v1() {
    let directory = tempfile::tempdir().unwrap();
    // The endpoint returns 204 for a 2.0 request that it did not understand, without written-count
    // headers.
    let backend = MockEndpoint::start().await;
    backend.respond([ScriptedResponse::status(204)]);
    let more = "protobuf_message = \"io.prometheus.write.v2.Request\"";
    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), more)).await;
    gateway.send(&scrape(3, 1)).await;
    gateway.send(&scrape(3, 2)).await;
    backend.until(6).await;
    let versions: Vec<bool> = backend.seen().iter().map(|taken| taken.is_v2).collect();
    assert!(
        versions[0] && versions[1..].iter().all(|is_v2| !is_v2),
        "{versions:?}"
    );
    gateway.stop().await;
}

#[tokio::test]
async fn small_requests_are_merged_and_large_ones_split() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let text = format!(
        "endpoint {{
            url = \"{}\"
            queue_config {{
                batch_send_deadline  = \"30s\"
                max_samples_per_send = 100
            }}
        }}",
        backend.url()
    );
    let gateway = Gateway::start(directory.path(), &text).await;

    for moment in 0..10 {
        gateway.send(&scrape(10, moment)).await;
    }
    backend.until(100).await;
    assert_eq!(backend.seen().len(), 1);

    gateway.send(&scrape(450, 10)).await;
    backend.until(500).await;
    gateway.send(&scrape(50, 11)).await;
    backend.until(600).await;
    let sizes: Vec<usize> = backend
        .seen()
        .iter()
        .map(|taken| taken.arrived.len())
        .collect();
    assert_eq!(sizes, [100; 6]);
    gateway.stop().await;
}

#[tokio::test]
async fn series_are_ordered_individually_and_sent_concurrently() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.slow(Duration::from_millis(20));
    let text = format!(
        "endpoint {{
            url = \"{}\"
            queue_config {{
                batch_send_deadline  = \"1ms\"
                max_samples_per_send = 10
            }}
        }}",
        backend.url()
    );
    let gateway = Gateway::start(directory.path(), &text).await;

    backend.respond([503, 200, 503].map(|status| ScriptedResponse {
        keeps: status == 200,
        ..ScriptedResponse::status(status)
    }));
    for moment in 0..20 {
        gateway.send(&scrape(40, moment)).await;
    }

    let arrived = backend.until(800).await;
    for number in 0..40 {
        let times = times(&arrived, &format!("host-{number}"));
        assert_eq!(times, (0..20).collect::<Vec<_>>(), "host-{number}");
    }
    assert!(
        backend.max_concurrent_requests() > 1,
        "requests for different series were not concurrent"
    );
    gateway.stop().await;
}

#[tokio::test]
async fn restart_during_outage_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let text = endpoint(&format!("http://{address}/api/v1/push"), "");
    for run in 0..3 {
        let gateway = Gateway::start(directory.path(), &text).await;
        for moment in 0..10 {
            gateway.send(&scrape(20, run * 10 + moment)).await;
        }
        gateway.stop().await;
    }
    let backend = MockEndpoint::at(address).await;
    let gateway = Gateway::start(directory.path(), &text).await;
    let arrived = backend.until(600).await;
    for number in 0..20 {
        let times = times(&arrived, &format!("host-{number}"));
        assert_eq!(times, (0..30).collect::<Vec<_>>());
    }
    assert_eq!(gateway.drained().await.len(), 0);
    gateway.stop().await;
}

#[tokio::test]
async fn max_keepalive_time_drops_old_samples() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond_with(|_| ScriptedResponse::status(503));
    let wal = "wal {\n min_keepalive_time = \"1ms\"\n max_keepalive_time = \"3s\"\n }";
    // A long backoff would let the second scrape expire too.
    let backoff = "queue_config {\n max_backoff = \"100ms\"\n";
    let text = endpoint(&backend.url(), "").replace("queue_config {", backoff) + wal;
    let gateway = Gateway::start(directory.path(), &text).await;
    gateway.send(&scrape(3, 1)).await;
    let dropped = gateway.drained().await;
    assert_eq!(dropped.values().sum::<u64>(), 3, "{dropped:?}");
    backend.respond_with(|_| ScriptedResponse {
        keeps: true,
        ..ScriptedResponse::status(204)
    });
    gateway.send(&scrape(3, 2)).await;
    backend.until(3).await;
    gateway.stop().await;
}

#[tokio::test]
async fn each_endpoint_has_its_own_queue() {
    let directory = tempfile::tempdir().unwrap();
    let one = MockEndpoint::start().await;
    let other = MockEndpoint::start().await;
    other.respond_with(|_| ScriptedResponse::status(503));
    let text = |names: &[(&str, &MockEndpoint)]| -> String {
        let blocks = names
            .iter()
            .map(|(name, backend)| endpoint(&backend.url(), &format!("name = \"{name}\"")));
        blocks.collect()
    };
    let gateway = Gateway::start(directory.path(), &text(&[("a", &one), ("b", &other)])).await;
    for moment in 0..5 {
        gateway.send(&scrape(10, moment)).await;
    }
    one.until(50).await;
    assert_eq!(gateway.queue("prometheus.remote_write.out#b/").0, 50);
    gateway.stop().await;
    // The backlog follows the endpoint's name, not its position.
    other.respond_with(|_| ScriptedResponse {
        keeps: true,
        ..ScriptedResponse::status(204)
    });
    let gateway = Gateway::start(directory.path(), &text(&[("b", &other), ("a", &one)])).await;
    other.until(50).await;
    gateway.drained().await;
    assert_eq!(one.arrived().len(), 50);
    gateway.stop().await;
}

#[tokio::test]
async fn backlog_survives_endpoint_changes() {
    let directory = tempfile::tempdir().unwrap();
    let first = MockEndpoint::start().await;
    let second = MockEndpoint::start().await;
    first.respond_with(|_| ScriptedResponse::status(503));
    let one = endpoint(&first.url(), "");
    let two = endpoint(&second.url(), "");

    let gateway = Gateway::start(directory.path(), &one).await;
    gateway.send(&scrape(10, 1)).await;
    gateway.stop().await;

    // An endpoint is added before it, and both receive new samples.
    let gateway = Gateway::start(directory.path(), &(two.clone() + &one)).await;
    gateway.send(&scrape(10, 2)).await;
    second.until(10).await;
    gateway.stop().await;

    first.respond_with(|_| ScriptedResponse {
        keeps: true,
        ..ScriptedResponse::status(204)
    });
    let gateway = Gateway::start(directory.path(), &(two.clone() + &one)).await;
    let arrived = first.until(20).await;
    assert_eq!(times(&arrived, "host-3"), [1, 2]);

    // The first endpoint is removed. Its backlog goes to its replacement, before newer samples.
    first.respond_with(|_| ScriptedResponse::status(503));
    gateway.send(&scrape(10, 3)).await;
    second.until(20).await;
    gateway.stop().await;

    let third = MockEndpoint::start().await;
    let both = two + &endpoint(&third.url(), "");
    let gateway = Gateway::start(directory.path(), &both).await;
    gateway.send(&scrape(10, 4)).await;
    let arrived = third.until(20).await;
    assert_eq!(times(&arrived, "host-3"), [3, 4]);
    gateway.drained().await;
    gateway.stop().await;
}

#[tokio::test]
async fn unnamed_endpoint_is_identified_by_url() {
    let directory = tempfile::tempdir().unwrap();
    let one = MockEndpoint::start().await;
    let other = MockEndpoint::start().await;
    let text = endpoint(&one.url(), "") + &endpoint(&other.url(), "");
    let gateway = Gateway::start(directory.path(), &text).await;
    gateway.send(&scrape(3, 1)).await;
    one.until(3).await;
    other.until(3).await;
    gateway.stop().await;
}

#[tokio::test]
async fn endpoint_metrics_are_exposed() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond([ScriptedResponse::status(503)]);
    let text = endpoint(
        &backend.url(),
        "name = \"mimir\"\n send_native_histograms = true",
    );
    let gateway = Gateway::start(directory.path(), &text).await;

    gateway.send(&everything()).await;
    gateway
        .send(&request(vec![series(
            &[("__name__", "late")],
            &[(1.0, THEN + 60_000)],
        )]))
        .await;
    backend.until(5).await;
    gateway.drained().await;

    let metrics = gateway.metrics();
    let labels = format!(
        "{{component_id=\"prometheus.remote_write.out\",component_path=\"/\",remote_name=\"mimir\",url=\"{}\"}}",
        backend.url()
    );
    let component = "{component_id=\"prometheus.remote_write.out\",component_path=\"/\"}";
    for (name, labels, value) in [
        ("storage_samples_total", &*labels, "3"),
        ("storage_histograms_total", &labels, "1"),
        ("storage_exemplars_total", &labels, "1"),
        ("storage_metadata_total", &labels, "1"),
        (
            "storage_queue_highest_sent_timestamp_seconds",
            &labels,
            "1700000060.0",
        ),
        ("storage_shards", &labels, "0"),
        ("storage_shards_max", &labels, "50"),
        ("storage_max_samples_per_send", &labels, "2000"),
        ("storage_samples_in_total", component, "3"),
        ("storage_histograms_in_total", component, "1"),
        (
            "storage_highest_timestamp_in_seconds",
            component,
            "1700000060.0",
        ),
        ("write_wal_samples_appended_total", component, "4"),
    ] {
        let line = format!("prometheus_remote_{name}{labels} {value}\n");
        assert!(metrics.contains(&line), "{line} is not in\n{metrics}");
    }
    for name in [
        "samples_retried_total",
        "bytes_total",
        "sent_batch_duration_seconds_count",
    ] {
        let line = format!("prometheus_remote_storage_{name}{labels} ");
        let value = metrics
            .split_once(&line)
            .map(|(_, rest)| rest.split('\n').next().unwrap());
        assert!(
            value.is_some_and(|value| value != "0"),
            "{name} is {value:?}"
        );
    }
    gateway.stop().await;
}

#[tokio::test]
async fn long_series_is_split_at_the_maximum_and_stays_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
    let samples: Vec<_> = (0..4500).map(|offset| (1.0, THEN + offset)).collect();
    let labels = [("__name__", "up"), ("instance", "host-0")];

    gateway
        .send(&request(vec![series(&labels, &samples)]))
        .await;
    backend.until(4500).await;

    let requests: Vec<_> = backend
        .seen()
        .iter()
        .map(|request| times(&request.arrived, "host-0"))
        .collect();
    assert!(requests.iter().map(Vec::len).eq([2000, 2000, 500]));
    assert!(requests.concat().is_sorted());
    gateway.stop().await;
}

#[tokio::test]
async fn parked_samples_reach_a_replacing_endpoint_before_newer_ones() {
    let directory = tempfile::tempdir().unwrap();
    let unchanged = MockEndpoint::start().await;
    let old = MockEndpoint::start().await;
    let new = MockEndpoint::start().await;
    let queue = "queue_config {\nbatch_send_deadline = \"10ms\"\nmax_samples_per_send = 2\n}";
    let arguments = |backend: &MockEndpoint| {
        endpoint(&unchanged.url(), "") + &endpoint(&backend.url(), "").replace(AT_ONCE, queue)
    };
    old.respond_with(|request| {
        let is_valid = times(&request.arrived, "host-1").is_empty();
        ScriptedResponse::status(if is_valid { 204 } else { 500 })
    });

    let gateway = Gateway::start(directory.path(), &arguments(&old)).await;
    for moment in 0..12 {
        gateway.send(&scrape(2, moment)).await;
    }
    eventually(async || gateway.queue("parked-queue/").0 == 12 && gateway.queue("").0 == 12).await;
    gateway.stop().await;

    new.slow(Duration::from_millis(100));
    let gateway = Gateway::start(directory.path(), &arguments(&new)).await;
    gateway.send(&scrape(2, 12)).await;
    assert_eq!(
        times(&new.until(14).await, "host-1"),
        Vec::from_iter(0..=12)
    );
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn default_queue_never_drops_acknowledged_samples_for_space() {
    let backend = MockEndpoint::start().await;
    let directory = tempfile::tempdir().unwrap();
    let endpoint = format!("endpoint {{ url = {:?} }}", backend.url());
    let gateway = Gateway::start(directory.path(), &endpoint).await;
    gateway.send(&scrape(1, 1)).await;

    let queues = gateway.services.wal().queues();
    let policies: Vec<_> = queues.iter().map(|queue| queue.limits.policy).collect();
    assert_eq!(policies, [wal::Policy::Refuse]);
    gateway.stop().await;
}
