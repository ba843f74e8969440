//! The settings of the log, and the names of its topics.

use std::{collections::BTreeMap, time::Duration};

use kafka::ClusterSettings;
use xxhash_rust::xxh64::xxh64;

/// The longest write timeout. Readers rely on it to recognise the chunks of a failed write.
pub const WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// The smallest usable limit on the size of a Kafka message.
pub const MESSAGE_BYTES_MIN: usize = 16 << 10;

/// Kafka's limit for the length of a topic name.
const TOPIC_BYTES_MAX: usize = 249;

const HELD_SUFFIX: &str = "-held";

/// The use of the local WAL while Kafka is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalFallback {
    /// All data is refused.
    Never,
    /// The data of sources that cannot wait is queued, and written to Kafka later.
    Outbox,
    /// All data is queued, and delivered without passing through Kafka.
    Deliver,
}

/// The settings of a [`KafkaLog`](crate::KafkaLog).
#[derive(Clone, Debug)]
pub struct KafkaLogSettings {
    /// The connection settings.
    pub cluster: ClusterSettings,
    /// The start of the default topic names.
    pub topic_prefix: String,
    /// Topic names that replace the default ones, by destination.
    pub topics: BTreeMap<String, String>,
    /// Whether to create topics and read their configuration.
    pub manages_topics: bool,
    /// The number of partitions of a new topic.
    pub partitions: u16,
    /// The number of replicas of a new topic.
    pub replication_factor: u16,
    /// The lowest acceptable `min.insync.replicas`.
    pub min_insync_replicas: u16,
    /// The retention of a new topic, and of a topic whose configuration is not read.
    pub retention: Duration,
    /// The maximum size of a Kafka message.
    pub message_bytes_max: usize,
    /// The compression codec of Kafka batches.
    pub compression: String,
    /// Whether OTLP logs and traces are split by key, although their delivery is unordered.
    pub splits_unordered: bool,
    /// How long a write waits for the replicas.
    pub write_timeout: Duration,
    /// How long the partitions of a dead node stay unread.
    pub session_timeout: Duration,
    /// The data that goes to the local WAL when a write fails.
    pub fallback: LocalFallback,
    /// The undelivered bytes of a queue at which its further messages stay in Kafka.
    pub window_bytes: u64,
}

impl KafkaLogSettings {
    /// The topic of a destination, which is also the name of its consumer group.
    pub(crate) fn topic_of(&self, destination: &str) -> String {
        let configured = self.topics.get(destination).cloned();
        configured.unwrap_or_else(|| valid_name(format!("{}.{destination}", self.topic_prefix)))
    }

    /// The topic that records which endpoint has which topic.
    pub(crate) fn endpoints_topic(&self) -> String {
        valid_name(format!("{}.endpoints", self.topic_prefix))
    }

    /// Whether a topic has the default name of some endpoint of a component.
    pub(crate) fn is_endpoint_topic(&self, topic: &str, component: &str) -> bool {
        self.owns(topic)
            && topic.starts_with(&replace_invalid(&format!(
                "{}.{component}#",
                self.topic_prefix
            )))
    }

    /// Whether a topic is a queue of this log, even if its destination was removed.
    pub(crate) fn owns(&self, topic: &str) -> bool {
        let rest = topic.strip_prefix(self.topic_prefix.as_str());
        rest.is_some_and(|rest| rest.starts_with('.'))
            && !topic.ends_with(HELD_SUFFIX)
            && topic != self.endpoints_topic()
            || self.topics.values().any(|name| name == topic)
    }
}

/// The topic for the parked records and dead letters of a destination's topic.
pub(crate) fn held_topic(topic: &str) -> String {
    let name = format!("{topic}{HELD_SUFFIX}");
    if is_topic_name(&name) {
        return name;
    }
    format!(
        "{}-{:016x}{HELD_SUFFIX}",
        &topic[..TOPIC_BYTES_MAX / 2],
        xxh64(topic.as_bytes(), 0)
    )
}

/// Whether Kafka accepts the length and the characters of a topic name.
pub fn is_topic_name(name: &str) -> bool {
    (1..=TOPIC_BYTES_MAX).contains(&name.len()) && name.chars().all(is_topic_character)
}

fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Replaces invalid characters. A hash then keeps different names distinct.
fn valid_name(name: String) -> String {
    if is_topic_name(&name) {
        return name;
    }
    with_hash(&name)
}

fn replace_invalid(name: &str) -> String {
    name.replace(|character| !is_topic_character(character), "-")
}

/// A valid topic name that ends in a hash of `name`.
pub(crate) fn with_hash(name: &str) -> String {
    let suffix = format!("-{:08x}", xxh64(name.as_bytes(), 0) >> 32);
    let mut valid = replace_invalid(name);
    valid.truncate(TOPIC_BYTES_MAX - suffix.len());
    valid + &suffix
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn topic_names_are_valid_and_distinct() {
        let names = ["a-b", "a#b", "a/b", &"é".repeat(300), &"é".repeat(301)]
            .map(|name| valid_name(name.to_owned()));
        assert_eq!(names[0], "a-b");
        assert!(names.iter().all(|name| is_topic_name(name)));
        assert_eq!(BTreeSet::from(names).len(), 5);
    }
}
