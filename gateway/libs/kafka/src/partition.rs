//! Partitions, and their conversion to and from librdkafka's lists.

use std::{collections::BTreeMap, sync::Arc};

use rdkafka::{Offset, TopicPartitionList, topic_partition_list::TopicPartitionListElem};

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition number.
    pub number: i32,
}

impl PartitionId {
    pub(crate) fn from_element(element: &TopicPartitionListElem<'_>) -> Self {
        Self {
            topic: element.topic().into(),
            number: element.partition(),
        }
    }
}

/// An end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionEnd {
    /// The oldest retained record.
    Earliest,
    /// The offset after the newest record.
    Latest,
}

impl PartitionEnd {
    pub(crate) fn offset(self) -> Offset {
        match self {
            Self::Earliest => Offset::Beginning,
            Self::Latest => Offset::End,
        }
    }
}

pub(crate) fn to_list<'p>(
    partitions: impl IntoIterator<Item = &'p PartitionId>,
    offset: impl Fn(&PartitionId) -> Offset,
) -> TopicPartitionList {
    partitions
        .into_iter()
        .map(|id| (id.topic.to_string(), id.number, offset(id)))
        .collect()
}

/// Returns the offsets in a list, omitting partitions that have none.
pub(crate) fn list_offsets(list: &TopicPartitionList) -> BTreeMap<PartitionId, i64> {
    list.elements()
        .iter()
        .filter_map(|element| match (element.error(), element.offset()) {
            (Ok(()), Offset::Offset(offset @ 0..)) => {
                Some((PartitionId::from_element(element), offset))
            }
            _ => None,
        })
        .collect()
}
