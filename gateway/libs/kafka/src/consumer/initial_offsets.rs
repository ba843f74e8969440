//! Looks up where a group starts in partitions that have no committed offset.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::resume_unwind,
    thread,
    time::{Duration, SystemTime},
};

use rdkafka::{
    Offset,
    consumer::Consumer,
    error::{KafkaError, KafkaResult},
};

use super::rebalance::GroupConsumer;
use crate::{
    PartitionEnd, PartitionId,
    partition::{list_offsets, to_list},
};

/// Where to start reading a partition.
#[derive(Clone, Copy)]
pub(super) enum StartPosition {
    At(PartitionEnd),
    /// The first record with this timestamp or a later one, or else the latest offset.
    Since(SystemTime),
}

/// Omits the partitions whose offset is not available yet.
pub(super) fn fetch_initial_offsets(
    consumer: &GroupConsumer,
    partitions: &BTreeSet<PartitionId>,
    start: StartPosition,
    timeout: Duration,
) -> BTreeMap<PartitionId, i64> {
    if partitions.is_empty() {
        return BTreeMap::new();
    }

    let log_failure = |cause: &str| {
        let message = format!("failed to look up initial offsets, will retry: {cause}");
        consumer.context().warn("initial offsets", &message);
    };
    let log_error = |error: &KafkaError| log_failure(&error.to_string());
    let by_leader = group_by_leader(consumer, partitions, timeout)
        .inspect_err(log_error)
        .unwrap_or_default();

    // librdkafka returns no offsets if any leader in a request is missing or fails. The requests
    // are concurrent, because consecutive timeouts could exceed the group's rebalance timeout.
    let mut offsets = BTreeMap::new();
    thread::scope(|scope| {
        let lookups: Vec<_> = by_leader
            .values()
            .map(|led| scope.spawn(move || fetch_from_leader(consumer, led, start, timeout)))
            .collect();
        for lookup in lookups {
            let result = lookup.join().unwrap_or_else(|panic| resume_unwind(panic));
            offsets.extend(result.inspect_err(log_error).unwrap_or_default());
        }
    });

    if let Some(missing) = partitions.iter().find(|id| !offsets.contains_key(id)) {
        let PartitionId { topic, number } = missing;
        log_failure(&format!(
            "partition {number} of topic {topic:?} has no available leader"
        ));
    }
    offsets
}

fn fetch_from_leader(
    consumer: &GroupConsumer,
    partitions: &[PartitionId],
    start: StartPosition,
    timeout: Duration,
) -> KafkaResult<BTreeMap<PartitionId, i64>> {
    let look_up = |query| consumer.offsets_for_times(to_list(partitions, |_| query), timeout);
    let since = match start {
        StartPosition::At(end) => return Ok(list_offsets(&look_up(end.offset())?)),
        StartPosition::Since(time) => time.duration_since(SystemTime::UNIX_EPOCH),
    };
    let timestamp = since.unwrap_or_default().as_millis() as i64;

    // In the opposite order, a record written between the two requests would be skipped.
    let mut offsets = list_offsets(&look_up(Offset::End)?);
    for element in look_up(Offset::Offset(timestamp))?.elements() {
        // An error must not be mistaken for a partition without newer records.
        element.error()?;
        if let Offset::Offset(first_newer @ 0..) = element.offset()
            && let Some(offset) = offsets.get_mut(&PartitionId::from_element(&element))
        {
            *offset = first_newer.min(*offset);
        }
    }
    Ok(offsets)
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
