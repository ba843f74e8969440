//! One node's records of the edges. Times are Unix milliseconds, so that nodes can compare them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

use super::listing::FleetSettings;
use crate::remotecfg::messages::{EdgeReport, RevisionVerdict};

/// The clock skew between nodes that merging tolerates. Twice this is below any poll interval.
const SKEW_MILLISECONDS: u64 = 3000;

pub(super) fn now_milliseconds() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.unwrap_or_default().as_millis() as u64
}

/// An ID is self-reported, so it is unique only within a login.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EdgeKey {
    pub(super) id: String,
    pub(super) login: String,
}

/// An edge's requests. Behind a load balancer, each part may be newest on another node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EdgeRecord {
    pub(super) name: String,
    pub(super) contact_time: u64,
    /// Whether the last request unregistered the edge.
    pub(super) has_stopped: bool,
    pub(super) poll: EdgePoll,
    pub(super) status: Option<AlloyStatus>,
}

/// An edge's last poll.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EdgePoll {
    pub(super) time: u64,
    pub(super) group: String,
    pub(super) version: String,
    /// The hash of the last revision that the edge had received.
    pub(super) received: String,
    /// Only Corten sends this.
    pub(super) report: Option<EdgeReport>,
}

/// The status that Alloy sends only when it changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AlloyStatus {
    time: u64,
    verdict: RevisionVerdict,
    reason: String,
    /// Whether a further poll has left it unchanged.
    is_repeated: bool,
}

impl AlloyStatus {
    /// Orders statuses by time. Those of one poll follow each other faster than clocks agree, but
    /// always in this order.
    fn rank(&self) -> u64 {
        let step = match self.verdict {
            RevisionVerdict::Loaded => 2,
            RevisionVerdict::Failed => 1,
            _ => 0,
        };
        self.time + step * SKEW_MILLISECONDS
    }
}

impl EdgeRecord {
    pub(super) fn set_status(&mut self, verdict: RevisionVerdict, reason: String) {
        self.status = Some(AlloyStatus {
            time: self.poll.time,
            verdict,
            reason,
            is_repeated: false,
        });
    }

    /// Applies the next request that this node has received.
    fn update(&mut self, mut next: Self) {
        if next.name.is_empty() {
            next.name = std::mem::take(&mut self.name);
        }
        let is_poll = next.poll.time > 0;
        if !is_poll {
            next.poll = std::mem::take(&mut self.poll);
        }
        if let Some(mut previous) = self.status.take() {
            previous.is_repeated |= is_poll;
            match &mut next.status {
                Some(status) => status.is_repeated = status.verdict == previous.verdict,
                None => next.status = Some(previous),
            }
        }
        *self = next;
    }

    /// Adds another node's record of the same edge.
    pub(super) fn merge(&mut self, mut other: Self) {
        if other.contact_time > self.contact_time {
            std::mem::swap(self, &mut other);
        }
        if self.name.is_empty() {
            self.name = other.name;
        }
        if other.poll.time > self.poll.time {
            self.poll = other.poll;
        }
        self.status = self
            .status
            .take()
            .into_iter()
            .chain(other.status)
            .max_by_key(AlloyStatus::rank);
    }

    /// The verdict on the received revision, and its reason.
    pub(super) fn verdict(&self) -> (RevisionVerdict, &str) {
        match (&self.poll.report, &self.status) {
            (Some(report), _) => (report.verdict(), &report.reason),
            (None, None) => (RevisionVerdict::Unreported, ""),
            (None, Some(status)) => {
                // Alloy also reports a network error as a failure, and corrects that at once.
                let has_lasted =
                    status.is_repeated || self.poll.time > status.time + SKEW_MILLISECONDS;
                match status.verdict {
                    RevisionVerdict::Failed if !has_lasted => (RevisionVerdict::Pending, ""),
                    verdict => (verdict, &status.reason),
                }
            }
        }
    }

    /// The time since the last request.
    pub(super) fn age(&self) -> Duration {
        Duration::from_millis(now_milliseconds().saturating_sub(self.contact_time))
    }

    pub(super) fn is_silent(&self, silent_after: Duration) -> bool {
        let poll_seconds = self
            .poll
            .report
            .as_ref()
            .map_or(0, |report| report.poll_seconds);
        self.age() > silent_after.max(Duration::from_secs(poll_seconds.saturating_mul(3)))
    }
}

/// The edges that have contacted this node.
#[derive(Clone, Debug)]
pub(super) struct EdgeInventory {
    pub(super) edges: BTreeMap<EdgeKey, EdgeRecord>,
    pub(super) start_time: u64,
    /// The groups that have omitted an edge, and still have no space for it.
    pub(super) truncated_groups: BTreeSet<String>,
    /// The number of edges by group. Unmatched edges have the empty name.
    group_sizes: BTreeMap<String, usize>,
}

impl Default for EdgeInventory {
    fn default() -> Self {
        Self {
            edges: BTreeMap::new(),
            start_time: now_milliseconds(),
            truncated_groups: BTreeSet::new(),
            group_sizes: BTreeMap::new(),
        }
    }
}

impl EdgeInventory {
    /// Each group has its own limit, so that a login cannot affect groups that it cannot access.
    pub(super) fn record(&mut self, key: EdgeKey, request: EdgeRecord, max_edges: usize) {
        let record = match self.edges.remove(&key) {
            Some(mut record) => {
                if let Some(size) = self.group_sizes.get_mut(&record.poll.group) {
                    *size -= 1;
                }
                record.update(request);
                record
            }
            None => request,
        };
        let size = self
            .group_sizes
            .entry(record.poll.group.clone())
            .or_default();
        if *size < max_edges {
            *size += 1;
            self.edges.insert(key, record);
        } else {
            self.truncated_groups.insert(record.poll.group);
        }
    }

    /// Removes expired edges. In a full group, stopped and silent ones yield to running ones.
    pub(super) fn expire(&mut self, settings: &FleetSettings) {
        self.edges.retain(|_, record| {
            let needs_space = self.truncated_groups.contains(&record.poll.group);
            let is_gone = record.has_stopped || record.is_silent(settings.silent_after);
            record.age() < settings.expire_after && !(needs_space && is_gone)
        });
        let mut sizes = BTreeMap::<String, usize>::new();
        for record in self.edges.values() {
            *sizes.entry(record.poll.group.clone()).or_default() += 1;
        }
        self.truncated_groups.retain(|group| {
            sizes
                .get(group)
                .is_some_and(|size| *size >= settings.max_edges)
        });
        self.group_sizes = sizes;
    }
}

#[cfg(test)]
mod tests {
    use super::{
        RevisionVerdict::{Failed, Loaded, Pending, Unreported},
        *,
    };

    fn poll(time: u64, verdict: Option<RevisionVerdict>) -> EdgeRecord {
        let mut record = EdgeRecord {
            contact_time: time,
            poll: EdgePoll {
                time,
                ..EdgePoll::default()
            },
            ..EdgeRecord::default()
        };
        if let Some(verdict) = verdict {
            record.set_status(verdict, String::new());
        }
        record
    }

    #[test]
    fn alloys_status_is_kept_and_a_failure_needs_two_polls() {
        let mut record = EdgeRecord::default();
        for (sent, expected) in [
            (None, Unreported),
            (Some(Failed), Pending),
            (Some(Loaded), Loaded),
            (None, Loaded),
            (Some(Failed), Pending),
            (None, Failed),
        ] {
            record.update(poll(1, sent));
            assert_eq!(record.verdict().0, expected);
        }
    }

    #[test]
    fn nodes_agree_on_an_edge_behind_a_load_balancer() {
        for (one, other, expected) in [
            (poll(1000, Some(Failed)), poll(11_000, None), Failed),
            (
                poll(1000, Some(Loaded)),
                poll(11_000, Some(Failed)),
                Pending,
            ),
            // The second node's clock is behind.
            (poll(1000, Some(Failed)), poll(500, Some(Loaded)), Loaded),
        ] {
            for (mut merged, added) in [(one.clone(), other.clone()), (other, one)] {
                merged.merge(added);
                assert_eq!(merged.verdict().0, expected);
            }
        }
    }

    #[test]
    fn full_inventory_evicts_only_silent_edges() {
        let settings = FleetSettings {
            groups: Vec::new(),
            max_edges: 2,
            silent_after: Duration::from_secs(300),
            expire_after: Duration::from_secs(3600),
        };
        let mut inventory = EdgeInventory::default();
        for (id, age) in [
            ("expired", 4000),
            ("silent", 400),
            ("running", 0),
            ("new", 0),
            ("new", 0),
            ("excess", 0),
        ] {
            let key = EdgeKey {
                id: id.into(),
                login: String::new(),
            };
            inventory.record(key, poll(now_milliseconds() - age * 1000, None), 2);
            inventory.expire(&settings);
        }
        let ids: Vec<_> = inventory.edges.keys().map(|key| key.id.as_str()).collect();
        assert_eq!(ids, ["new", "running"]);
        assert!(inventory.truncated_groups.contains(""));
    }

    #[test]
    fn full_group_leaves_space_in_the_others() {
        let mut inventory = EdgeInventory::default();
        // The edge "d" tries to enter a full group through another one.
        for (id, group) in [
            ("a", ""),
            ("b", ""),
            ("c", "offices"),
            ("d", "stores"),
            ("d", "offices"),
            ("e", "stores"),
            ("e", "stores"),
        ] {
            let key = EdgeKey {
                id: id.into(),
                login: String::new(),
            };
            let mut request = poll(1, None);
            request.poll.group = group.into();
            inventory.record(key, request, 1);
        }
        let ids: Vec<_> = inventory.edges.keys().map(|key| key.id.as_str()).collect();
        assert_eq!(ids, ["a", "c", "e"]);
        assert_eq!(Vec::from_iter(inventory.truncated_groups), ["", "offices"]);
    }
}
