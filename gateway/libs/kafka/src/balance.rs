//! Partition assignment strategies. The group leader computes the assignment with a strategy that
//! all members support.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::cluster::{PartitionId, by_topic};

/// A partition assignment strategy, named as in other Kafka clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssignmentStrategy {
    /// Consecutive partitions of each topic.
    Range,
    /// All partitions in rotation.
    RoundRobin,
    /// Balanced, keeping previous assignments where possible.
    Sticky,
    /// Like `Sticky`, but a partition moves only after its current owner has released it.
    CooperativeSticky,
}

/// A group member and its subscription.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupMember {
    pub(crate) id: String,
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// Its previous assignment, made in `generation`.
    pub(crate) had: Vec<PartitionId>,
    pub(crate) generation: i32,
    /// The partitions that it still owns during the rebalance.
    pub(crate) reads: Vec<PartitionId>,
}

/// The partitions assigned to each member.
pub(crate) type Assignments = BTreeMap<String, Vec<PartitionId>>;

impl AssignmentStrategy {
    /// Returns the strategy's protocol name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Looks up a strategy by its protocol name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Range,
            Self::RoundRobin,
            Self::Sticky,
            Self::CooperativeSticky,
        ];
        all.into_iter().find(|strategy| strategy.name() == name)
    }

    /// Assigns the partitions of `topics` to the members that subscribe to them.
    pub(crate) fn share(
        self,
        members: &[GroupMember],
        topics: &BTreeMap<Arc<str>, Vec<i32>>,
    ) -> Assignments {
        let mut assignments: Assignments = members
            .iter()
            .map(|member| (member.id.clone(), Vec::new()))
            .collect();
        let mut members: Vec<&GroupMember> = members.iter().collect();
        members.sort_by(|one, other| one.id.cmp(&other.id));
        match self {
            Self::Range => range(&members, topics, &mut assignments),
            Self::RoundRobin => round_robin(&members, topics, &mut assignments),
            Self::Sticky => sticky(&members, topics, &mut assignments),
            Self::CooperativeSticky => {
                sticky(&members, topics, &mut assignments);
                for (id, share) in &mut assignments {
                    let others = members.iter().filter(|member| member.id != *id);
                    let taken: BTreeSet<&PartitionId> =
                        others.flat_map(|member| &member.reads).collect();
                    share.retain(|partition| !taken.contains(partition));
                }
            }
        }
        assignments
    }
}

fn partitions(topics: &BTreeMap<Arc<str>, Vec<i32>>) -> impl Iterator<Item = PartitionId> {
    topics.iter().flat_map(|(topic, numbers)| {
        numbers.iter().map(|number| PartitionId {
            topic: topic.clone(),
            number: *number,
        })
    })
}

fn range(
    members: &[&GroupMember],
    topics: &BTreeMap<Arc<str>, Vec<i32>>,
    assignments: &mut Assignments,
) {
    for (topic, numbers) in topics {
        let readers = members
            .iter()
            .filter(|member| member.topics.contains(topic));
        let readers: Vec<_> = readers.collect();
        let mut rest = &numbers[..];
        for (at, reader) in readers.iter().enumerate() {
            // The first members get one extra partition if the division is uneven.
            let count = rest.len().div_ceil(readers.len() - at);
            let (own, others) = rest.split_at(count);
            rest = others;
            let own = own.iter().map(|number| PartitionId {
                topic: topic.clone(),
                number: *number,
            });
            assignments
                .entry(reader.id.clone())
                .or_default()
                .extend(own);
        }
    }
}

fn round_robin(
    members: &[&GroupMember],
    topics: &BTreeMap<Arc<str>, Vec<i32>>,
    assignments: &mut Assignments,
) {
    let mut next = 0;
    for partition in partitions(topics) {
        let wants = |at: &usize| {
            let member = members[at % members.len()];
            member.topics.contains(&partition.topic)
        };
        let found = (next..next + members.len()).find(wants);
        if let Some(at) = found {
            let id = members[at % members.len()].id.clone();
            assignments.entry(id).or_default().push(partition);
            next = at + 1;
        }
    }
}

fn sticky(
    members: &[&GroupMember],
    topics: &BTreeMap<Arc<str>, Vec<i32>>,
    assignments: &mut Assignments,
) {
    // If two members claim a partition, the later generation wins.
    let mut owners: HashMap<&PartitionId, &GroupMember> = HashMap::new();
    for member in members {
        for partition in &member.had {
            let owner = owners.entry(partition).or_insert(member);
            if owner.generation < member.generation {
                *owner = member;
            }
        }
    }
    let mut loads: BTreeMap<&str, usize> = members.iter().map(|member| (&*member.id, 0)).collect();
    let mut given: Vec<(PartitionId, &str)> = Vec::new();
    let mut free = Vec::new();
    for partition in partitions(topics) {
        let owner = owners.get(&partition);
        match owner.filter(|owner| owner.topics.contains(&partition.topic)) {
            Some(owner) => {
                *loads.entry(&owner.id).or_default() += 1;
                given.push((partition, &owner.id));
            }
            None => free.push(partition),
        }
    }
    let least = |partition: &PartitionId, loads: &BTreeMap<&str, usize>| {
        let readers = members
            .iter()
            .filter(|member| member.topics.contains(&partition.topic));
        let least = readers.min_by_key(|member| loads[&*member.id]);
        least.map(|member| &*member.id)
    };
    for partition in free {
        if let Some(id) = least(&partition, &loads) {
            *loads.entry(id).or_default() += 1;
            given.push((partition, id));
        }
    }
    // Move partitions from the most loaded members first. Each move reduces an imbalance, so the
    // loop terminates.
    loop {
        let mut givers: Vec<&str> = loads.keys().copied().collect();
        givers.sort_by_key(|id| Reverse(loads[id]));
        let mut moved = false;
        for giver in givers {
            for (partition, owner) in given.iter_mut().filter(|(_, owner)| *owner == giver) {
                let Some(id) = least(partition, &loads) else {
                    continue;
                };
                if loads[giver] > loads[id] + 1 {
                    *loads.entry(giver).or_default() -= 1;
                    *loads.entry(id).or_default() += 1;
                    *owner = id;
                    moved = true;
                }
            }
        }
        if !moved {
            break;
        }
    }
    for (partition, id) in given {
        assignments
            .entry(id.to_owned())
            .or_default()
            .push(partition);
    }
}

/// Encodes the sticky assignor's user data: the previous assignment and its generation.
pub(crate) fn encode_sticky_data(had: &[PartitionId], generation: i32) -> Bytes {
    let topics = by_topic(had);
    let mut written = BytesMut::new();
    written.put_i32(i32::try_from(topics.len()).unwrap_or_default());
    for (topic, numbers) in topics {
        written.put_i16(i16::try_from(topic.len()).unwrap_or_default());
        written.put_slice(topic.as_bytes());
        written.put_i32(i32::try_from(numbers.len()).unwrap_or_default());
        numbers.iter().for_each(|number| written.put_i32(*number));
    }
    written.put_i32(generation);
    written.freeze()
}

/// Decodes another member's sticky user data. If that fails, the member may lose its previous
/// partitions.
pub(crate) fn decode_sticky_data(mut said: &[u8]) -> Option<(Vec<PartitionId>, i32)> {
    let mut had = Vec::new();
    let topics = said.try_get_i32().ok()?;
    for _ in 0..topics {
        let length = usize::try_from(said.try_get_i16().ok()?).ok()?;
        let (name, rest) = said.split_at_checked(length)?;
        said = rest;
        let topic: Arc<str> = std::str::from_utf8(name).ok()?.into();
        for _ in 0..said.try_get_i32().ok()? {
            let number = said.try_get_i32().ok()?;
            had.push(PartitionId {
                topic: topic.clone(),
                number,
            });
        }
    }
    // Version 0 has no generation.
    Some((had, said.try_get_i32().unwrap_or(-1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, topics: &[&str]) -> GroupMember {
        GroupMember {
            id: id.to_owned(),
            topics: topics.iter().copied().map(Arc::from).collect(),
            generation: 1,
            ..GroupMember::default()
        }
    }

    fn topics(of: &[(&str, i32)]) -> BTreeMap<Arc<str>, Vec<i32>> {
        let topics = of.iter();
        topics
            .map(|(name, count)| (Arc::from(*name), (0..*count).collect()))
            .collect()
    }

    fn shown(assignments: &Assignments) -> Vec<String> {
        let share = |(id, share): (&String, &Vec<PartitionId>)| {
            let share = share
                .iter()
                .map(|partition| format!("{}{}", partition.topic, partition.number));
            format!("{id}: {}", share.collect::<Vec<_>>().join(" "))
        };
        assignments.iter().map(share).collect()
    }

    #[test]
    fn assignments_match_other_clients() {
        let members = [member("2", &["a", "b"]), member("1", &["a"])];
        let topics = topics(&[("a", 3), ("b", 2)]);
        let share = |strategy: AssignmentStrategy| shown(&strategy.share(&members, &topics));
        assert_eq!(
            share(AssignmentStrategy::Range),
            ["1: a0 a1", "2: a2 b0 b1"]
        );
        assert_eq!(
            share(AssignmentStrategy::RoundRobin),
            ["1: a0 a2", "2: a1 b0 b1"]
        );
        assert_eq!(
            share(AssignmentStrategy::Sticky),
            ["1: a0 a2", "2: a1 b0 b1"]
        );
    }

    #[test]
    fn sticky_keeps_assignments_while_balanced() {
        let had = |numbers: std::ops::Range<i32>| {
            let partition = |number| PartitionId {
                topic: "a".into(),
                number,
            };
            numbers.map(partition).collect::<Vec<_>>()
        };
        let mut members = [
            member("1", &["a"]),
            member("2", &["a"]),
            member("3", &["a"]),
        ];
        members[0].had = had(0..3);
        members[1].had = had(2..6);
        members[1].generation = 2;
        let topics = topics(&[("a", 6)]);
        let assignments = AssignmentStrategy::Sticky.share(&members, &topics);
        assert_eq!(shown(&assignments), ["1: a0 a1", "2: a4 a5", "3: a2 a3"]);
        // Partitions that the second member still owns are not given to the third yet.
        members[1].reads = had(2..6);
        let assignments = AssignmentStrategy::CooperativeSticky.share(&members, &topics);
        assert_eq!(shown(&assignments), ["1: a0 a1", "2: a4 a5", "3: "]);
    }

    #[test]
    fn unsubscribed_topics_are_not_assigned() {
        let members = [member("1", &["a"])];
        for strategy in [
            AssignmentStrategy::Range,
            AssignmentStrategy::RoundRobin,
            AssignmentStrategy::Sticky,
        ] {
            let assignments = strategy.share(&members, &topics(&[("b", 2)]));
            assert_eq!(shown(&assignments), ["1: "], "{strategy:?}");
            assert_eq!(AssignmentStrategy::named(strategy.name()), Some(strategy));
        }
    }

    #[test]
    fn sticky_user_data_round_trips() {
        let had = vec![
            PartitionId {
                topic: "a".into(),
                number: 3,
            },
            PartitionId {
                topic: "b".into(),
                number: 0,
            },
        ];
        let written = encode_sticky_data(&had, 7);
        assert_eq!(decode_sticky_data(&written), Some((had.clone(), 7)));
        assert_eq!(
            decode_sticky_data(&written[..written.len() - 4]),
            Some((had, -1))
        );
        assert_eq!(decode_sticky_data(&written[..9]), None);
        assert_eq!(decode_sticky_data(&[0x7f, 0xff, 0xff, 0xff, 0, 0]), None);
    }
}
