//! Consuming a Kafka topic while the gateway is killed.

use std::time::Duration;

use rdkafka::{
    ClientConfig,
    message::{Header, OwnedHeaders},
    mocking::MockCluster,
    producer::{FutureProducer, FutureRecord},
};
use test_support::{
    ReceiverGateway, free_port,
    loki::{Loki, ResponseMode},
};

fn render_config(address: &str, brokers: &str) -> String {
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
fn received_lines(loki: &Loki, partition: usize) -> Vec<String> {
    let labels = format!(r#"{{from="events;{partition}", job="kafka"}}"#);
    let mut entries = loki.stream("", &labels);
    entries.sort();
    entries.dedup();
    entries.into_iter().map(|(_, line, _)| line).collect()
}

#[tokio::test]
async fn each_record_is_read_once_across_kills() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(1).unwrap();
    mock.create_topic("events", 2, 1).unwrap();
    mock.create_topic("others", 1, 1).unwrap();
    let brokers = mock.bootstrap_servers();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .create()
        .unwrap();
    let write = async |topic: &str, partition: i32, line: &str| {
        let record = FutureRecord::<(), str>::to(topic)
            .partition(partition)
            .payload(line);
        producer.send(record, Duration::ZERO).await.unwrap();
    };
    write("others", 0, "unrelated record").await;
    write("events", 0, "one").await;
    write("events", 0, "two").await;
    write("events", 1, "three").await;
    let config = render_config(&address, &brokers);
    let ports = free_port();
    let gateway = ReceiverGateway::start(directory.path(), &config, ports).await;
    loki.until_lines(3).await;

    // Records in the WAL are not read again after a kill, even if their offset was not committed to
    // the group.
    loki.set(ResponseMode::Down);
    write("events", 0, "four").await;
    let taken = "corten_ledger_items_total{component=\"loki.source.kafka.in\",signal=\"logs\",tenant=\"\",\
                 outcome=\"accepted\",reason=\"\"} 4\n";
    assert!(gateway.wait_for_text("/metrics", taken).await);
    gateway.kill().await;
    write("events", 0, "five").await;
    loki.set(ResponseMode::Well);
    let gateway = ReceiverGateway::start(directory.path(), &config, ports).await;
    loki.until_lines(5).await;
    assert_eq!(received_lines(&loki, 0), ["one", "two", "four", "five"]);
    assert_eq!(received_lines(&loki, 1), ["three"]);
    assert_eq!(loki.lines(), 5);
    drop(gateway);
}

#[tokio::test]
async fn record_header_names_the_tenant_under_the_tenancy_policy() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(1).unwrap();
    mock.create_topic("events", 1, 1).unwrap();
    let brokers = mock.bootstrap_servers();

    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .create()
        .unwrap();
    for (key, value) in [
        ("X-Scope-OrgID", "denied"),
        ("x-scope-orgid", "a"),
        ("team", "b"),
    ] {
        let headers = OwnedHeaders::new().insert(Header {
            key,
            value: Some(value),
        });
        let record = FutureRecord::<(), str>::to("events")
            .headers(headers)
            .payload(value);
        producer.send(record, Duration::ZERO).await.unwrap();
    }

    let policy = r#"
        tenancy {
            allowed_tenants = ["a", "rest"]
            default_tenant = "rest"
        }"#;
    let config = render_config(&address, &brokers) + policy;
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

    loki.until_lines(2).await;
    for (tenant, line) in [("a", "a"), ("rest", "b")] {
        assert_eq!(
            loki.stream(tenant, r#"{from="events;0", job="kafka"}"#)[0].1,
            line
        );
    }
    assert!(
        gateway
            .wait_for_text("/metrics", r#"tenant="denied",outcome="refused""#)
            .await
    );
    assert_eq!(loki.lines(), 2);
}

#[tokio::test]
async fn limited_tenant_delays_only_its_own_partition() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(1).unwrap();
    mock.create_topic("events", 2, 1).unwrap();
    let brokers = mock.bootstrap_servers();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .create()
        .unwrap();
    let write = async |partition: i32, tenant: &str, line: &str| {
        let headers = OwnedHeaders::new().insert(Header {
            key: "X-Scope-OrgID",
            value: Some(tenant),
        });
        let record = FutureRecord::<(), str>::to("events")
            .partition(partition)
            .headers(headers)
            .payload(line);
        producer.send(record, Duration::ZERO).await.unwrap();
    };
    let policy = "\ntenancy {\nlimits { queue_bytes = \"1B\" }\n}";
    let config = render_config(&address, &brokers) + policy;
    loki.set(ResponseMode::Down);
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let has_counted = async |tenant: &str, outcome: &str| {
        let series = format!(r#"kafka.in",signal="logs",tenant="{tenant}",outcome="{outcome}""#);
        gateway.wait_for_text("/metrics", &series).await
    };
    write(0, "noisy", "one").await;
    assert!(has_counted("noisy", "accepted").await);
    write(0, "noisy", "two").await;
    assert!(has_counted("noisy", "refused").await);
    write(0, "noisy", "three").await;
    write(1, "quiet", "other").await;
    assert!(has_counted("quiet", "accepted").await);

    loki.set(ResponseMode::Well);
    loki.until_lines(4).await;
    let mut entries = loki.stream("noisy", r#"{from="events;0", job="kafka"}"#);
    entries.sort();
    let lines: Vec<_> = entries.into_iter().map(|(_, line, _)| line).collect();
    assert_eq!(lines, ["one", "two", "three"]);
}

#[tokio::test]
async fn otlp_receiver_sends_the_record_header_only_after_an_opt_in() {
    for (setting, tenant) in [("", ""), ("tenant_header = \"X-Scope-OrgID\"", "a")] {
        let directory = tempfile::tempdir().unwrap();
        let (loki, address) = Loki::start().await;
        let mock = MockCluster::new(1).unwrap();
        mock.create_topic("lines", 1, 1).unwrap();
        let brokers = mock.bootstrap_servers();

        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", &brokers)
            .create()
            .unwrap();
        let headers = OwnedHeaders::new().insert(Header {
            key: "X-Scope-OrgID",
            value: Some("a"),
        });
        let record = FutureRecord::<(), str>::to("lines")
            .headers(headers)
            .payload("line");
        producer.send(record, Duration::ZERO).await.unwrap();

        let config = format!(
            r#"otelcol.receiver.kafka "in" {{
                brokers          = ["{brokers}"]
                protocol_version = "2.1.0"
                initial_offset   = "earliest"
                {setting}
                logs {{
                    topics   = ["lines"]
                    encoding = "text"
                }}
                output {{ logs = [otelcol.exporter.loki.convert.input] }}
            }}
            otelcol.exporter.loki "convert" {{ forward_to = [loki.write.out.receiver] }}
            loki.write "out" {{
                endpoint {{ url = "http://{address}/loki/api/v1/push" }}
            }}"#
        );
        let _gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

        loki.until_lines(1).await;
        assert_eq!(loki.stream(tenant, r#"{exporter="OTLP"}"#).len(), 1);
    }
}
