//! Looks up where a group starts in partitions that have no committed offset.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rdkafka::{
    consumer::Consumer,
    error::{KafkaError, KafkaResult},
};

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

    let log_error = |error: &KafkaError| {
        let message = format!("failed to look up initial offsets, will retry: {error}");
        consumer.context().warn("initial offsets", &message);
    };
    let by_leader = group_by_leader(consumer, partitions, timeout)
        .inspect_err(log_error)
        .unwrap_or_default();

    // librdkafka returns no offsets if any leader in a request is missing or fails.
    let mut offsets = BTreeMap::new();
    for partitions in by_leader.values() {
        match consumer.offsets_for_times(to_list(partitions, |_| end.offset()), timeout) {
            Ok(response) => offsets.extend(list_offsets(&response)),
            Err(error) => log_error(&error),
        }
    }
    offsets
}

/// Omits the partitions that have no leader.
fn group_by_leader(
    consumer: &GroupConsumer,
    partitions: &BTreeSet<PartitionId>,
    timeout: Duration,
) -> KafkaResult<BTreeMap<i32, Vec<PartitionId>>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for topic in consumer.fetch_metadata(None, timeout)?.topics() {
        for partition in topic.partitions() {
            let id = PartitionId {
                topic: topic.name().into(),
                number: partition.id(),
            };
            if partition.leader() >= 0 && partitions.contains(&id) {
                by_leader.entry(partition.leader()).or_default().push(id);
            }
        }
    }
    Ok(by_leader)
}
