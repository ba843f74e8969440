//! What members gossip about their ability to serve, and which of them are at fault.

use std::collections::{BTreeMap, BTreeSet};

use ring::{State, View};
use serde::{Deserialize, Serialize};

/// A member whose condition has not arrived counts as healthy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::cluster) struct MemberCondition {
    /// Why it has left the ring.
    pub(in crate::cluster) withdrawal: Option<String>,
    pub(super) write_error: Option<String>,
    pub(super) is_disk_slow: bool,
    pub(super) is_wal_full: bool,
    /// The members that do not respond to its requests.
    pub(super) unreachable: Vec<String>,
    /// Those of them that have had the time to withdraw.
    pub(super) long_unreachable: Vec<String>,
    /// The discovery components that have had no result since they started.
    pub(super) pending_discoveries: usize,
    /// The number of targets that its clustered components know of.
    pub(super) targets: u64,
    pub(in crate::cluster) is_decommissioning: bool,
}

/// Why a member cannot serve its keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ServingFault {
    #[error("its WAL refuses writes: {0}")]
    Unwritable(String),
    #[error("its disk takes several seconds to complete a write")]
    SlowDisk,
    #[error("its WAL is full")]
    FullWal,
    #[error("other members cannot reach its peer address")]
    Unreachable,
    #[error("it cannot reach the peer addresses of other members")]
    Isolated,
    #[error("its service discovery has no results yet")]
    NoDiscovery,
}

impl MemberCondition {
    pub(in crate::cluster) fn read(view: &View, member: &str) -> Self {
        let condition = view
            .condition(member)
            .and_then(|text| serde_json::from_str(text).ok());
        condition.unwrap_or_default()
    }

    /// Describes a fault that no withdrawal has remedied.
    pub(in crate::cluster) fn describe_fault(&self, view: &View) -> Option<String> {
        let storage = self
            .write_error
            .clone()
            .map(ServingFault::Unwritable)
            .or(self.overload());
        storage.map(|fault| fault.to_string()).or_else(|| {
            let peer = view
                .active()
                .find(|member| self.unreachable.contains(&member.name))?;
            Some(format!("it cannot reach the peer address of {}", peer.name))
        })
    }

    /// A fault that more load could cause on the other members too.
    fn overload(&self) -> Option<ServingFault> {
        self.is_disk_slow
            .then_some(ServingFault::SlowDisk)
            .or(self.is_wal_full.then_some(ServingFault::FullWal))
    }
}

pub(in crate::cluster) fn is_withdrawn(view: &View, member: &str) -> bool {
    view.member(member)
        .is_some_and(|member| member.state == State::Joining)
        && MemberCondition::read(view, member).withdrawal.is_some()
}

/// The active members that at least half of the others cannot reach. They own no keys.
pub(in crate::cluster) fn evicted_members(view: &View) -> Vec<&str> {
    let members = view
        .members()
        .filter(|member| member.state == State::Active || is_withdrawn(view, &member.name));
    let conditions = ClusterConditions(
        members
            .map(|member| {
                (
                    member.name.as_str(),
                    MemberCondition::read(view, &member.name),
                )
            })
            .collect(),
    );
    let is_evicted = |name: &&str| {
        let count = |list: fn(&MemberCondition) -> &[String]| {
            conditions
                .0
                .values()
                .filter(|condition| list(condition).iter().any(|other| other == name))
                .count()
        };
        conditions.0[name].withdrawal.is_none()
            && count(|condition| &condition.long_unreachable) > 0
            && 2 * count(|condition| &condition.unreachable) + 1 >= conditions.0.len()
    };

    let evicted: Vec<&str> = conditions
        .network_faults()
        .into_keys()
        .filter(is_evicted)
        .collect();
    if evicted.len() < view.active().count() {
        evicted
    } else {
        Vec::new()
    }
}

/// The conditions of the members that are active, or would be without a fault.
pub(super) struct ClusterConditions<'a>(BTreeMap<&'a str, MemberCondition>);

impl<'a> ClusterConditions<'a> {
    pub(super) fn new(view: &'a View, own: MemberCondition) -> Self {
        let members = view
            .members()
            .filter(|member| member.state == State::Active || is_withdrawn(view, &member.name));
        let mut conditions: BTreeMap<_, _> = members
            .map(|member| {
                (
                    member.name.as_str(),
                    MemberCondition::read(view, &member.name),
                )
            })
            .collect();
        conditions.insert(view.me(), own);
        Self(conditions)
    }

    pub(super) fn faults(&self) -> BTreeMap<&'a str, ServingFault> {
        let mut faults = self.network_faults();

        // Leaving the work to a minority would overload it too, so those that left first stay out.
        let mut overloaded: Vec<_> = self
            .0
            .iter()
            .filter_map(|(name, condition)| Some((*name, condition.overload()?)))
            .collect();
        if overloaded.len() > self.0.len() / 2 {
            overloaded.retain(|(name, _)| self.0[name].withdrawal.is_some());
            overloaded.truncate(self.0.len() / 2);
        }
        faults.extend(overloaded);

        for (name, condition) in &self.0 {
            faults.extend(
                condition
                    .write_error
                    .clone()
                    .map(|error| (*name, ServingFault::Unwritable(error))),
            );
        }

        let healthy: Vec<_> = self
            .0
            .iter()
            .filter(|(name, _)| !faults.contains_key(*name))
            .collect();
        for (name, condition) in self
            .0
            .iter()
            .filter(|(_, condition)| condition.pending_discoveries > 0)
        {
            if healthy.iter().any(|(_, other)| {
                other.pending_discoveries < condition.pending_discoveries
                    && other.targets > condition.targets
            }) {
                faults.entry(name).or_insert(ServingFault::NoDiscovery);
            }
        }
        faults
    }

    /// Blames the member with the most broken links until the rest can reach each other.
    fn network_faults(&self) -> BTreeMap<&'a str, ServingFault> {
        let names: Vec<&str> = self.0.keys().copied().collect();
        let mut outbound = vec![BTreeSet::new(); names.len()];
        let mut inbound = outbound.clone();
        for (from, condition) in self.0.values().enumerate() {
            for to in condition
                .unreachable
                .iter()
                .filter_map(|name| names.binary_search(&name.as_str()).ok())
            {
                outbound[from].insert(to);
                inbound[to].insert(from);
            }
        }

        let mut faults = BTreeMap::new();
        // For example, a firewall blocks the peer port everywhere.
        if inbound
            .iter()
            .all(|senders| 2 * senders.len() >= names.len())
        {
            return faults;
        }

        loop {
            let ranked = self.0.values().enumerate().map(|(member, condition)| {
                let senders = inbound[member].len();
                (
                    senders + outbound[member].len(),
                    condition.withdrawal.is_some(),
                    senders,
                    member,
                )
            });
            let Some((1.., _, senders, member)) = ranked.max() else {
                return faults;
            };

            faults.insert(
                names[member],
                if senders > 0 {
                    ServingFault::Unreachable
                } else {
                    ServingFault::Isolated
                },
            );
            for from in std::mem::take(&mut inbound[member]) {
                outbound[from].remove(&member);
            }
            for to in std::mem::take(&mut outbound[member]) {
                inbound[to].remove(&member);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faulty_members(conditions: [MemberCondition; 3]) -> String {
        ClusterConditions(["a", "b", "c"].into_iter().zip(conditions).collect())
            .faults()
            .into_keys()
            .collect()
    }

    #[test]
    fn broken_links_are_blamed_on_the_fewest_members() {
        for (unreachable, expected) in [
            (["c", "c", ""], "c"),
            (["bc", "", ""], "a"),
            (["b", "ac", "b"], "b"),
            (["b", "", ""], "b"),
            (["x", "", ""], ""),
            (["bc", "ac", "ab"], ""),
        ] {
            let conditions = unreachable.map(|names| MemberCondition {
                unreachable: names.chars().map(String::from).collect(),
                ..MemberCondition::default()
            });
            assert_eq!(faulty_members(conditions), expected, "{unreachable:?}");
        }
    }

    #[test]
    fn discovery_matters_only_if_another_member_knows_more_targets() {
        let condition = |(pending_discoveries, targets)| MemberCondition {
            pending_discoveries,
            targets,
            ..MemberCondition::default()
        };
        assert_eq!(faulty_members([(1, 2), (0, 0), (0, 9)].map(condition)), "a");
        assert_eq!(faulty_members([(1, 0), (1, 5), (1, 6)].map(condition)), "");
    }

    #[test]
    fn overloaded_majority_keeps_its_work() {
        let condition = |is_disk_slow| MemberCondition {
            is_disk_slow,
            ..MemberCondition::default()
        };
        assert_eq!(faulty_members([true, false, false].map(condition)), "a");
        assert_eq!(faulty_members([true, true, false].map(condition)), "");
    }
}
