//! Restores recorded Kafka topics.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    message::{Header, OwnedHeaders},
    mocking::MockCluster,
    producer::{DefaultProducerContext, FutureProducer, FutureRecord},
};
use serde::Deserialize;

use super::recording::Recording;

#[derive(Deserialize)]
struct RecordedPartition {
    messages: Vec<RecordedMessage>,
    /// The position of the consumer group that is named after the topic.
    commit: Option<RecordedCommit>,
}

/// The key and the values are in base64.
#[derive(Deserialize)]
struct RecordedMessage {
    key: Option<String>,
    value: Option<String>,
    headers: BTreeMap<String, String>,
    timestamp: i64,
}

#[derive(Deserialize)]
struct RecordedCommit {
    offset: i64,
    metadata: String,
}

/// Starts a mock broker with the messages and commits of an archive.
pub(super) async fn restore_topics(
    recording: &Recording,
) -> MockCluster<'static, DefaultProducerContext> {
    let cluster = MockCluster::new(1).unwrap();
    let topics: BTreeMap<String, Vec<RecordedPartition>> = recording.read_json("topics.json");
    for (topic, partitions) in &topics {
        let count = i32::try_from(partitions.len()).unwrap();
        cluster.create_topic(topic, count, 1).unwrap();
    }
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", cluster.bootstrap_servers());
    let producer: FutureProducer = client.create().unwrap();
    for (topic, partitions) in &topics {
        let mut commits = TopicPartitionList::new();
        for (number, partition) in (0..).zip(partitions) {
            for message in &partition.messages {
                produce(&producer, topic, number, message).await;
            }
            if let Some(commit) = &partition.commit {
                let mut entry = commits.add_partition(topic, number);
                entry.set_offset(Offset::Offset(commit.offset)).unwrap();
                entry.set_metadata(&commit.metadata);
            }
        }
        if commits.count() > 0 {
            let consumer: BaseConsumer = client.set("group.id", topic).create().unwrap();
            consumer.commit(&commits, CommitMode::Sync).unwrap();
        }
    }
    cluster
}

async fn produce(
    producer: &FutureProducer,
    topic: &str,
    partition: i32,
    message: &RecordedMessage,
) {
    let decode = |text: &str| STANDARD.decode(text).unwrap();
    let mut headers = OwnedHeaders::new();
    for (key, value) in &message.headers {
        headers = headers.insert(Header {
            key,
            value: Some(&decode(value)),
        });
    }
    let key = message.key.as_deref().map(decode);
    let value = message.value.as_deref().map(decode);
    let record = FutureRecord {
        topic,
        partition: Some(partition),
        payload: value.as_ref(),
        key: key.as_ref(),
        timestamp: Some(message.timestamp),
        headers: Some(headers),
    };
    producer.send(record, Duration::ZERO).await.unwrap();
}
