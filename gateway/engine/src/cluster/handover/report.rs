//! What a node gossips about its handovers.

use std::{collections::BTreeMap, fmt, num::ParseIntError, str::FromStr};

use xxhash_rust::xxh64::xxh64;

use crate::{
    batch::{QueueKey, Signal},
    cluster::order::HandoverBacklogs,
};

/// The tenants of a destination are reported in this many groups, which bounds the size of gossip.
const TENANT_GROUPS: u64 = 16;

/// The most groups in a report. Those with the oldest data are kept.
const GROUPS_MAX: usize = 128;

/// The state of one node. As text: `RING CHANGING_SINCE GROUP:OLDEST...`, in hexadecimal, with `-`
/// for an absent value. `stalls=COUNT` follows unless the count is 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverReport {
    /// The fingerprint of the only ring by which it may route metrics, or `None` if it routes none.
    pub(super) ring: Option<u64>,
    pub(super) backlogs: HandoverBacklogs,
    /// The highest [stall](super::stall) count that it has seen.
    pub(super) stalls: u64,
}

impl HandoverReport {
    /// Whether this node routes by no other ring.
    pub(super) fn agrees_on(&self, ring: u64) -> bool {
        self.ring.is_none_or(|own| own == ring)
    }

    /// The part of the report that still applies after the node has exited.
    pub(super) fn stopped(mut self) -> Self {
        (self.ring, self.backlogs.changing_since) = (None, None);
        self
    }

    /// The oldest backlogs of all these nodes.
    pub(super) fn merge(reports: &[Self]) -> HandoverBacklogs {
        let all = || reports.iter().map(|report| &report.backlogs);
        HandoverBacklogs {
            changing_since: all().filter_map(|one| one.changing_since).min(),
            oldest: oldest_by_group(all().flat_map(|one| one.oldest.clone())),
        }
    }
}

/// Identifies a queue across nodes. Returns `None` unless it holds metrics.
pub(in crate::cluster) fn queue_group(queue: &str) -> Option<u32> {
    let (destination, key) = QueueKey::parse(queue)?;
    let tenants = xxh64(key.tenant.as_str().as_bytes(), 0) % TENANT_GROUPS;
    (key.signal == Signal::Metrics).then(|| xxh64(destination.as_bytes(), tenants) as u32)
}

/// The earliest time of each group.
pub(super) fn oldest_by_group(times: impl Iterator<Item = (u32, u64)>) -> BTreeMap<u32, u64> {
    let mut groups = BTreeMap::new();
    for (group, time) in times {
        let oldest = groups.entry(group).or_insert(time);
        *oldest = time.min(*oldest);
    }
    groups
}

impl fmt::Display for HandoverReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let optional = |value: Option<u64>| value.map_or("-".to_owned(), |it| format!("{it:x}"));
        let (ring, since) = (optional(self.ring), optional(self.backlogs.changing_since));
        write!(formatter, "{ring} {since}")?;
        let mut groups: Vec<_> = self.backlogs.oldest.iter().collect();
        groups.sort_by_key(|(_, oldest)| **oldest);
        for (group, oldest) in groups.into_iter().take(GROUPS_MAX) {
            write!(formatter, " {group:x}:{oldest:x}")?;
        }
        if self.stalls > 0 {
            write!(formatter, " stalls={:x}", self.stalls)?;
        }
        Ok(())
    }
}

impl FromStr for HandoverReport {
    type Err = ParseIntError;

    /// Ignores words that a newer version may have added.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut words = text.split(' ');
        let mut optional = || match words.next().unwrap_or_default() {
            "-" => Ok(None),
            word => u64::from_str_radix(word, 16).map(Some),
        };
        let (ring, changing_since) = (optional()?, optional()?);
        let stalls = words.clone().find_map(|word| word.strip_prefix("stalls="));
        let stalls = u64::from_str_radix(stalls.unwrap_or("0"), 16)?;
        let groups = words.filter_map(|word| {
            let (group, oldest) = word.split_once(':')?;
            let group = u32::from_str_radix(group, 16).ok()?;
            Some((group, u64::from_str_radix(oldest, 16).ok()?))
        });
        let backlogs = HandoverBacklogs {
            changing_since,
            oldest: groups.take(GROUPS_MAX).collect(),
        };
        Ok(Self {
            ring,
            backlogs,
            stalls,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(text: &str) -> HandoverReport {
        text.parse().unwrap()
    }

    #[test]
    fn reports_round_trip_and_keep_the_oldest_groups() {
        for text in ["- -", "ab 10 2:5 1:7", "ab - 2:5 stalls=1f"] {
            assert_eq!(report(text).to_string(), text);
        }
        assert_eq!(report("ab - future 1:7"), report("ab - 1:7"));
        "".parse::<HandoverReport>().unwrap_err();
        let mut large = HandoverReport::default();
        large.backlogs.oldest = (0..1000).map(|n| (n, 1000 - u64::from(n))).collect();
        let sent = report(&large.to_string()).backlogs.oldest;
        assert_eq!(sent.into_values().max(), Some(GROUPS_MAX as u64));
    }

    #[test]
    fn stopped_node_keeps_its_backlog_and_blocks_no_handover() {
        let running = report("ab 10 1:7");
        assert!(running.agrees_on(0xab) && !running.agrees_on(0xcd));
        let stopped = running.stopped();
        assert!(stopped.agrees_on(0xcd));
        let merged = HandoverReport::merge(&[stopped, report("cd 20 1:9 2:3")]);
        assert_eq!(merged, report("- 20 1:7 2:3").backlogs);
    }

    #[test]
    fn only_metrics_queues_are_reported_by_destination() {
        let group = queue_group("a.b/metrics/red");
        assert!(group.is_some());
        assert_ne!(group, queue_group("a.c/metrics/red"));
        assert_eq!(queue_group("a.b/logs/red"), None);
    }
}
