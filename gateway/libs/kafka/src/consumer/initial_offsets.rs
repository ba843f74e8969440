//! Looks up where a group starts in partitions that have no committed offset.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rdkafka::{consumer::Consumer, error::KafkaResult};

use super::rebalance::GroupConsumer;
use crate::{
    PartitionEnd, PartitionId,
    partition::{list_offsets, to_list},
};

/// Omits the partitions whose offset is not available yet.
pub(super) fn fetch_initial_offsets(
    consumer: &GroupConsumer,
    partitions: &BTreeSet<PartitionId>,
    end: PartitionEnd,
    timeout: Duration,
) -> BTreeMap<PartitionId, i64> {
    if partitions.is_empty() {
        return BTreeMap::new();
    }

    let result = select_with_leader(consumer, partitions, timeout).and_then(|available| {
        if available.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = to_list(&available, |_| end.offset());
        Ok(list_offsets(&consumer.offsets_for_times(request, timeout)?))
    });
    result.unwrap_or_else(|error| {
        let message = format!("failed to look up initial offsets, will retry: {error}");
        consumer.context().warn("initial offsets", &message);
        BTreeMap::new()
    })
}

/// librdkafka looks up no offset until every requested partition has a leader.
fn select_with_leader(
    consumer: &GroupConsumer,
    partitions: &BTreeSet<PartitionId>,
    timeout: Duration,
) -> KafkaResult<Vec<PartitionId>> {
    let mut available = Vec::new();
    for topic in consumer.fetch_metadata(None, timeout)?.topics() {
        for partition in topic.partitions() {
            let id = PartitionId {
                topic: topic.name().into(),
                number: partition.id(),
            };
            if partition.leader() >= 0 && partitions.contains(&id) {
                available.push(id);
            }
        }
    }
    Ok(available)
}
