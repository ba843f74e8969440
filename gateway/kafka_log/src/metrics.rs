//! The metrics of the log.

use engine::graph::ComponentContext;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

pub(crate) type TopicLabels = [(&'static str, String); 2];

pub(crate) fn topic_labels(ctx: &ComponentContext, topic: &str) -> TopicLabels {
    [
        ("component_id", ctx.id().to_string()),
        ("topic", topic.to_owned()),
    ]
}

/// The counters of one topic on this node.
pub(crate) struct TopicCounters {
    pub(crate) written: Counter,
    pub(crate) failed: Counter,
    pub(crate) read: Counter,
    pub(crate) invalid: Counter,
}

impl TopicCounters {
    pub(crate) fn new(ctx: &ComponentContext, topic: &str) -> Self {
        let counter = |name: &'static str, help: &str| {
            let family: Family<TopicLabels, Counter> = ctx.services().metrics().family(name, help);
            family.get_or_create_owned(&topic_labels(ctx, topic))
        };
        Self {
            written: counter(
                "corten_kafka_log_written_items",
                "Items that Kafka acknowledged",
            ),
            failed: counter(
                "corten_kafka_log_failed_items",
                "Items that were refused or written to the local WAL because a Kafka write failed",
            ),
            read: counter(
                "corten_kafka_log_read_items",
                "Items copied from Kafka to this node's queues",
            ),
            invalid: counter(
                "corten_kafka_log_invalid_messages",
                "Kafka messages that were skipped because they have no valid envelope",
            ),
        }
    }
}

/// The gauges of all, expiring and expired undelivered messages.
pub(crate) fn lag_gauges(ctx: &ComponentContext) -> [Family<TopicLabels, Gauge>; 3] {
    let metrics = ctx.services().metrics();
    [
        metrics.family(
            "corten_kafka_log_lag_messages",
            "Kafka messages that the tier has not delivered",
        ),
        metrics.family(
            "corten_kafka_log_expiring_messages",
            "Undelivered Kafka messages that are older than half of the topic's retention",
        ),
        metrics.family(
            "corten_kafka_log_expired_messages",
            "Undelivered messages that Kafka has deleted",
        ),
    ]
}
