//! Consuming a Kafka topic while the gateway is killed.

use std::time::Duration;

use kafka::stand_in::MockBroker;
use test_support::{
    ReceiverGateway, free_port,
    loki::{Loki, ResponseMode},
};
use tokio::time::{sleep, timeout};

fn config(address: &str, brokers: &str, password: &str) -> String {
    format!(
        "loki.relabel \"kafka\" {{
            forward_to = []
            rule {{
                source_labels = [\"__meta_kafka_topic\", \"__meta_kafka_partition\"]
                target_label = \"from\"
            }}
        }}
        loki.source.kafka \"in\" {{
            brokers = [\"{brokers}\"]
            topics = [\"^event\"]
            group_id = \"group\"
            labels = {{ job = \"kafka\" }}
            relabel_rules = loki.relabel.kafka.rules
            forward_to = [loki.write.out.receiver]
            authentication {{
                type = \"sasl\"
                sasl_config {{
                    user = \"reader\"
                    password = \"{password}\"
                }}
            }}
        }}
        loki.write \"out\" {{
            endpoint {{
                url = \"http://{address}/loki/api/v1/push\"
                batch_wait = \"20ms\"
                min_backoff_period = \"50ms\"
                max_backoff_period = \"100ms\"
            }}
        }}"
    )
}

/// The lines of a partition. A record that was read twice appears twice.
fn lines(loki: &Loki, partition: usize) -> Vec<String> {
    let labels = format!(r#"{{from="events;{partition}", job="kafka"}}"#);
    let mut entries = loki.stream("", &labels);
    entries.sort();
    entries.dedup();
    entries.into_iter().map(|(_, line, _)| line).collect()
}

#[tokio::test]
async fn each_record_is_read_once_across_kills() {
    let folder = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let broker = MockBroker::start(&[("events", 2), ("others", 1)]).await;
    broker.admit("reader", "secret");
    broker.write("others", 0, &["unrelated record"]);
    broker.write("events", 0, &["one", "two"]);
    broker.write("events", 1, &["three"]);
    let config = config(&address, &broker.place(), "secret");
    let ports = free_port();
    let gateway = ReceiverGateway::start(folder.path(), &config, ports).await;
    loki.until_lines(3).await;

    // Records in the WAL are not read again after a kill, even if their offset was not committed to
    // the group.
    loki.set(ResponseMode::Down);
    broker.write("events", 0, &["four"]);
    let taken = "corten_ledger_items_total{component=\"loki.source.kafka.in\",signal=\"logs\",tenant=\"\",\
                 outcome=\"accepted\",reason=\"\"} 4\n";
    assert!(gateway.says("/metrics", taken).await);
    gateway.kill().await;
    broker.write("events", 0, &["five"]);
    loki.set(ResponseMode::Well);
    let gateway = ReceiverGateway::start(folder.path(), &config, ports).await;
    loki.until_lines(5).await;
    assert_eq!(lines(&loki, 0), ["one", "two", "four", "five"]);
    assert_eq!(lines(&loki, 1), ["three"]);
    assert_eq!(loki.lines(), 5);
    drop(gateway);
}

#[tokio::test]
async fn invalid_password_is_reported_and_fixed_by_reload() {
    let folder = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let broker = MockBroker::start(&[("events", 1)]).await;
    broker.admit("reader", "secret");
    broker.write("events", 0, &["one"]);
    let wrong = config(&address, &broker.place(), "guessed");
    let gateway = ReceiverGateway::start(folder.path(), &wrong, free_port()).await;
    let page = "/api/v0/web/components/loki.source.kafka.in";
    assert!(gateway.says(page, "unhealthy").await);
    assert_eq!(loki.lines(), 0);
    let right = config(&address, &broker.place(), "secret");
    std::fs::write(folder.path().join("config.alloy"), right).unwrap();
    gateway.page("/-/reload").await;
    loki.until_lines(1).await;
    assert_eq!(lines(&loki, 0), ["one"]);
    let told = async {
        while broker.committed("events", 0) != Some(1) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(Duration::from_secs(20), told).await.is_ok());
}
