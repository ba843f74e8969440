//! Lists consumer groups, their members and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::{
    messages::{
        DescribeGroupsRequest, GroupId, ListGroupsRequest, OffsetFetchRequest,
        offset_fetch_request::OffsetFetchRequestTopic,
    },
    protocol::StrBytes,
};

use crate::{
    KafkaError, boxed,
    cluster::{PartitionId, by_topic, topic_name},
    consumer::assignment,
    wire::BrokerClient,
};

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroup {
    /// The group ID.
    pub name: String,
    /// The number of members.
    pub members: usize,
    /// The partitions currently assigned to its members.
    pub reads: BTreeSet<PartitionId>,
}

/// Describes the selected groups that a broker coordinates.
///
/// # Errors
/// If the broker does not respond.
pub async fn coordinated_by(
    client: &BrokerClient,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<ConsumerGroup>, KafkaError> {
    let listed = client.send(&ListGroupsRequest::default()).await?;
    KafkaError::check(listed.error_code)?;
    let names = listed.groups.iter().map(|group| group.group_id.clone());
    let names: Vec<GroupId> = names.filter(|name| is_wanted(name)).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let request = DescribeGroupsRequest::default().with_groups(names.clone());
    let described = client.send(&request).await?;
    let described = described.groups.iter();
    let described = described.filter(|group| KafkaError::check(group.error_code).is_ok());
    let mut found: BTreeMap<&str, ConsumerGroup> = described
        .map(|group| {
            let told = group
                .members
                .iter()
                .map(|member| assignment(member.member_assignment.clone()));
            let described = ConsumerGroup {
                name: group.group_id.to_string(),
                members: group.members.len(),
                reads: told.flatten().flatten().collect(),
            };
            (&**group.group_id, described)
        })
        .collect();
    // Groups that use the new consumer protocol (KIP-848) are listed but need another describe
    // request. Their offsets are still available.
    let groups = names.iter().map(|name| {
        let known = found.remove(&***name);
        known.unwrap_or_else(|| ConsumerGroup {
            name: name.to_string(),
            ..ConsumerGroup::default()
        })
    });
    Ok(groups.collect())
}

/// Fetches a group's committed offsets, omitting partitions that have none.
///
/// # Errors
/// If the coordinator does not respond.
#[boxed]
pub async fn committed(
    client: &BrokerClient,
    group: &str,
    partitions: &[PartitionId],
) -> Result<BTreeMap<PartitionId, i64>, KafkaError> {
    let topics = by_topic(partitions).into_iter().map(|(topic, numbers)| {
        OffsetFetchRequestTopic::default()
            .with_name(topic_name(&topic))
            .with_partition_indexes(numbers)
    });
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_topics(Some(topics.collect()));
    let answer = client.send(&request).await?;
    KafkaError::check(answer.error_code)?;
    let mut committed = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            if KafkaError::check(partition.error_code).is_ok() && partition.committed_offset >= 0 {
                let topic = (**topic.name).into();
                let number = partition.partition_index;
                committed.insert(PartitionId { topic, number }, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}
