//! Runs the Kafka plugins of both Fluent agents against librdkafka's mock cluster.

use std::{fs, time::Duration};

use rdkafka::{
    ClientConfig,
    mocking::MockCluster,
    producer::{FutureProducer, FutureRecord},
};
use serde_json::json;

use super::{assert_documents, start};

#[tokio::test]
async fn fluent_bit_wraps_each_message() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("orders", 1, 1).unwrap();
    let brokers = cluster.bootstrap_servers();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .create()
        .unwrap();
    let message = || FutureRecord::<str, str>::to("orders");
    for record in [
        message().key("a").payload(r#"{"id":1}"#),
        message().payload("text"),
        message().key("deleted"),
    ] {
        producer.send(record, Duration::ZERO).await.unwrap();
    }

    let source = format!(
        "[INPUT];Name kafka;Brokers {brokers};Topics orders;Format json;rdkafka.auto.offset.reset earliest;[FILTER];Name modify;Match *;Copy offset message"
    );
    let expected = [
        json!({"topic": "orders", "partition": 0, "offset": 0, "key": "a", "payload": {"id": 1}}),
        json!({"offset": 1, "key": null, "payload": "text"}),
        json!({"offset": 2, "key": "deleted", "payload": null}),
    ];
    assert_documents("fluentbit", &source, "", &expected).await;
}

#[tokio::test]
async fn fluentd_reads_the_topics_that_fluent_bit_selects() {
    let cluster = MockCluster::new(1).unwrap();
    for topic in ["main", "audit"] {
        cluster.create_topic(topic, 1, 1).unwrap();
    }
    let brokers = cluster.bootstrap_servers();
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.log"), "audit\nunlisted\n").unwrap();
    let producer = format!(
        "[INPUT];Name tail;Path DIR/a.log;Key message;Read_from_Head on;[OUTPUT];Name kafka;Brokers {brokers};Topics main,audit;Topic_Key message;Timestamp_Key sent"
    );
    let _producer = start(directory.path(), "fluentbit", &producer).await;

    let backend = super::BulkBackend::start().await;
    let consumer = format!(
        "<source>;@type kafka_group;brokers {brokers};consumer_group a;topics main, audit;add_prefix kafka;</source>;<filter>;@type record_modifier;<record>;message ${{tag}} ${{record['message']}};</record>;</filter>;{}",
        backend.fluentd_match("kafka.*")
    );
    let consumer_directory = tempfile::tempdir().unwrap();
    let _consumer = start(consumer_directory.path(), "fluentd", &consumer).await;
    backend
        .assert_messages(&["kafka.audit audit", "kafka.main unlisted"])
        .await;
}

#[tokio::test]
async fn filebeat_format_codec_sends_the_bare_message() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("lines", 1, 1).unwrap();
    let brokers = cluster.bootstrap_servers();
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.log"), "a \"b\"\n").unwrap();
    let producer = format!(
        "path.data: DIR;filebeat.inputs: [{{type: log, paths: [DIR/a.log]}}];output.kafka: {{hosts: ['{brokers}'], topic: lines, codec.format.string: '%{{[message]}}'}}"
    );
    let _producer = start(directory.path(), "filebeat", &producer).await;

    let consumer = format!(
        "[INPUT];Name kafka;Brokers {brokers};Topics lines;rdkafka.auto.offset.reset earliest"
    );
    assert_documents("fluentbit", &consumer, "", &[json!({"payload": "a \"b\""})]).await;
}
