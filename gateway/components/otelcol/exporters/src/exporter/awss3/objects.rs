//! Divides the items of a batch into objects, by the partitions of their own times.

use std::{cmp::Reverse, collections::HashMap, ops::RangeInclusive};

use bytes::Bytes;
use indexmap::IndexMap;
use otelcol_shared::s3::item_time::select_items;
use protos::{Metric, Signal};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

/// Limits the uploads for a batch whose timestamps are scattered.
const PARTITIONS_MAX: usize = 64;

/// The most memory that planning takes for an item, which is when each has its own partition.
pub(super) const PLAN_BYTES_PER_ITEM: usize = 256;

/// The items that one object will have.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedObject {
    /// The Unix seconds of its oldest and newest item.
    pub(super) seconds: RangeInclusive<u64>,
    pub(super) is_unpartitioned: bool,
    /// Ascending.
    pub(super) indexes: Vec<usize>,
}

/// Plans an object for each of the partitions with the most items, and one for all the others.
///
/// That one comes first. The rest then fits the limit, so a retry plans the same objects.
pub(super) fn plan_objects(
    seconds: &[u64],
    partition_of: impl Fn(u64) -> String,
) -> Vec<PlannedObject> {
    let mut partitions = IndexMap::<String, Vec<usize>>::new();
    let mut slots = HashMap::<u64, usize>::new();
    for (index, &second) in seconds.iter().enumerate() {
        let slot = *slots.entry(second).or_insert_with(|| {
            let entry = partitions.entry(partition_of(second));
            let slot = entry.index();
            entry.or_default();
            slot
        });
        partitions[slot].push(index);
    }

    let mut lists: Vec<Vec<usize>> = partitions.into_values().collect();
    lists.sort_by_key(|indexes| Reverse(indexes.len()));
    let mut scattered = lists.split_off(lists.len().min(PARTITIONS_MAX)).concat();
    scattered.sort_unstable();

    let plan = |indexes: Vec<usize>, is_unpartitioned: bool| {
        let own = || indexes.iter().map(|index| seconds[*index]);
        let seconds = own().min()?..=own().max()?;
        Some(PlannedObject {
            seconds,
            is_unpartitioned,
            indexes,
        })
    };
    let partitioned = lists.into_iter().filter_map(|indexes| plan(indexes, false));
    plan(scattered, true)
        .into_iter()
        .chain(partitioned)
        .collect()
}

impl PlannedObject {
    /// Copies its items from a request of `items` items.
    pub(super) fn select(&self, signal: Signal, body: &Bytes, items: usize) -> Bytes {
        if self.indexes.len() == items {
            return body.clone();
        }
        let mut wanted = self.indexes.iter().copied().peekable();
        let mut next = 0;
        let part = select_items(signal, body, |_| {
            next += 1;
            wanted.next_if_eq(&(next - 1)).is_some()
        });
        part.map_or_else(Bytes::new, |part| part.body)
    }
}

/// Identifies the items of a request. Splitting reorders the fields around them, so the bytes of an
/// object can differ in a retry that no longer has the other objects' items.
pub(super) fn fingerprint(signal: Signal, body: &[u8]) -> [u8; 16] {
    let mut hasher = Xxh3::new();
    let mut add = |item: &[u8], seed| hasher.update(&xxh3_64_with_seed(item, seed).to_le_bytes());
    for resource in protos::resources(body) {
        let seed = xxh3_64(resource.identity());
        for scope in resource.scopes() {
            let seed = xxh3_64_with_seed(scope.identity(), seed);
            for entry in scope.entries() {
                if signal == Signal::Metrics {
                    let metric = Metric::new(entry);
                    let seed = xxh3_64_with_seed(metric.name().as_bytes(), seed);
                    metric.points().for_each(|point| add(point.bytes(), seed));
                } else {
                    add(entry, seed);
                }
            }
        }
    }
    hasher.digest128().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use otelcol_shared::s3::item_time::item_seconds;
    use protos::Budget;

    use super::*;

    fn plan_by_minute(seconds: &[u64]) -> Vec<PlannedObject> {
        plan_objects(seconds, |second| (second / 60).to_string())
    }

    #[test]
    fn only_partitions_beyond_the_limit_share_an_object_and_a_retry_plans_the_same() {
        let minutes = |count: u64| Vec::from_iter((0..count).map(|minute| minute * 60));
        let within = plan_by_minute(&minutes(64));
        assert_eq!(within.len(), 64);
        assert!(within.iter().all(|object| !object.is_unpartitioned));

        let seconds = [minutes(70), vec![9000, 9059]].concat();
        let objects = plan_by_minute(&seconds);
        let scattered = PlannedObject {
            seconds: 63 * 60..=69 * 60,
            is_unpartitioned: true,
            indexes: (63..70).collect(),
        };
        assert_eq!((objects.len(), &objects[0]), (65, &scattered));
        assert_eq!(objects[1].seconds, 9000..=9059);

        let remaining = [minutes(63), vec![9000, 9059]].concat();
        let retried = plan_by_minute(&remaining);
        let retried = retried.iter().map(|object| &object.seconds);
        assert!(retried.eq(objects[1..].iter().map(|object| &object.seconds)));
    }

    #[test]
    fn object_has_the_same_fingerprint_when_it_is_retried_alone() {
        let request = |service: &str, seconds: u64| {
            let json = format!(
                r#"{{"resourceLogs":[{{"schemaUrl":"url",
                "resource":{{"attributes":[{{"key":"a","value":{{"stringValue":"{service}"}}}}]}},
                "scopeLogs":[{{"logRecords":[{{"timeUnixNano":"{seconds}000000000"}}]}}]}}]}}"#
            );
            protos::json::to_protobuf(Signal::Logs, json.as_bytes(), &Budget::UNLIMITED).unwrap()
        };
        let batch = Bytes::from([request("a", 1), request("a", 61)].concat());
        let objects = plan_by_minute(&item_seconds(Signal::Logs, &batch, 0));
        let second = objects[1].select(Signal::Logs, &batch, 2);

        let identify = |body: &[u8]| fingerprint(Signal::Logs, body);
        assert_eq!(identify(&second), identify(&request("a", 61)));
        assert_ne!(identify(&second), identify(&request("b", 61)));
        assert_ne!(identify(&second), identify(&request("a", 62)));
    }
}
