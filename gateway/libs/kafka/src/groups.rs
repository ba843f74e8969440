//! What groups there are, who is in them, and how far they have read.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::{
    messages::{
        DescribeGroupsRequest, GroupId, ListGroupsRequest, OffsetFetchRequest,
        offset_fetch_request::OffsetFetchRequestTopic,
    },
    protocol::StrBytes,
};

use crate::{
    Error, boxed,
    cluster::{Partition, by_topic, topic_name},
    consumer::assignment,
    wire::Line,
};

/// A group of readers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// How many members it has.
    pub members: usize,
    /// What they read at the moment.
    pub reads: BTreeSet<Partition>,
}

/// The groups that a broker keeps and that are wanted.
///
/// # Errors
/// If it does not answer.
pub async fn kept_by(line: &Line, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Group>, Error> {
    let listed = line.ask(&ListGroupsRequest::default()).await?;
    Error::check(listed.error_code)?;
    let names = listed.groups.iter().map(|group| group.group_id.clone());
    let names: Vec<GroupId> = names.filter(|name| is_wanted(name)).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let request = DescribeGroupsRequest::default().with_groups(names.clone());
    let described = line.ask(&request).await?;
    let described = described.groups.iter();
    let described = described.filter(|group| Error::check(group.error_code).is_ok());
    let mut found: BTreeMap<&str, Group> = described
        .map(|group| {
            let told = group
                .members
                .iter()
                .map(|member| assignment(member.member_assignment.clone()));
            let described = Group {
                name: group.group_id.to_string(),
                members: group.members.len(),
                reads: told.flatten().flatten().collect(),
            };
            (&**group.group_id, described)
        })
        .collect();
    // Groups of the newer kind are listed, too, and described by another request; how far they are is known all the
    // same.
    let groups = names.iter().map(|name| {
        let known = found.remove(&***name);
        known.unwrap_or_else(|| Group {
            name: name.to_string(),
            ..Group::default()
        })
    });
    Ok(groups.collect())
}

/// How far a group has read; those are missing of which it has noted nothing.
///
/// # Errors
/// If the broker that keeps it does not answer.
#[boxed]
pub async fn committed(
    line: &Line,
    group: &str,
    partitions: &[Partition],
) -> Result<BTreeMap<Partition, i64>, Error> {
    let topics = by_topic(partitions).into_iter().map(|(topic, numbers)| {
        OffsetFetchRequestTopic::default()
            .with_name(topic_name(&topic))
            .with_partition_indexes(numbers)
    });
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_topics(Some(topics.collect()));
    let answer = line.ask(&request).await?;
    Error::check(answer.error_code)?;
    let mut committed = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            if Error::check(partition.error_code).is_ok() && partition.committed_offset >= 0 {
                let topic = (**topic.name).into();
                let number = partition.partition_index;
                committed.insert(Partition { topic, number }, partition.committed_offset);
            }
        }
    }
    Ok(committed)
}
