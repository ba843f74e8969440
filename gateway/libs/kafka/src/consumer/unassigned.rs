//! Finds a topic that no member of a consumer group reads.
//!
//! A group's leader assigns partitions from the coordinator's metadata, which can still lack a new
//! topic. librdkafka joins again only when its own metadata changes, so that topic would stay unread.

use std::{collections::BTreeSet, time::Duration};

use decoders::kafka::read_assignment;
use rdkafka::{consumer::Consumer, error::KafkaResult};

use super::rebalance::GroupConsumer;

/// Returns one of `candidates` that exists, and of which no member has a partition.
pub(super) fn find_unassigned_topic<'t>(
    consumer: &GroupConsumer,
    group: &str,
    mut candidates: BTreeSet<&'t str>,
    timeout: Duration,
) -> KafkaResult<Option<&'t str>> {
    if candidates.is_empty() {
        return Ok(None);
    }
    let metadata = consumer.fetch_metadata(None, timeout)?;
    let topics = metadata.topics().iter();
    let existing: BTreeSet<&str> = topics
        .filter_map(|topic| (!topic.partitions().is_empty()).then_some(topic.name()))
        .collect();
    candidates.retain(|topic| existing.contains(topic));
    if candidates.is_empty() {
        return Ok(None);
    }

    let list = consumer.fetch_group_list(Some(group), timeout)?;
    // In any other state, a new assignment follows.
    let Some(group) = list.groups().iter().find(|group| group.state() == "Stable") else {
        return Ok(None);
    };
    let members = group.members().iter();
    let assignments = members.filter_map(|member| read_assignment(member.assignment()?));
    for (topic, _) in assignments.flatten() {
        candidates.remove(&*topic);
    }
    Ok(candidates.pop_first())
}
