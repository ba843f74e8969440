//! Finds the backlogs that Loki would reject if a record of logs were delivered first.
//!
//! A record waits for a backlog of its destination and tenant that was inherited, or queued before the
//! last change of the ring, if its oldest line is [far ahead](LogHead::is_far_behind) of that
//! backlog's. The oldest backlog never waits, so nodes cannot deadlock.

use std::{collections::BTreeSet, sync::OnceLock, time::SystemTime};

use super::stall::Blocker;
use crate::{
    batch::{QueueKind, QueueLocation, log_times::oldest_line},
    cluster::{DeliverySchedule, LogHead, QueueScopes, unix_milliseconds},
};

/// Identifies a log queue among the backlogs of the cluster.
pub(super) struct LogOrder {
    queue: String,
    location: QueueLocation,
    tenant_scope: u32,
    /// Every scope under which a peer may report a queue of the same destination and tenant.
    peer_scopes: BTreeSet<u32>,
}

/// A record that is decoded at most once, and only if there is a backlog to compare it with.
pub(super) struct OrderedRecord<'a> {
    pub(super) record: &'a wal::Record,
    oldest_line: OnceLock<u32>,
}

impl<'a> OrderedRecord<'a> {
    pub(super) fn new(record: &'a wal::Record) -> Self {
        Self {
            record,
            oldest_line: OnceLock::new(),
        }
    }
}

/// The backlogs that a log queue may have to wait for.
pub(super) struct KnownBacklogs {
    awaited: Vec<LogHead>,
    /// The other queues of this node.
    local: Vec<LogHead>,
}

impl LogOrder {
    pub(super) fn new(
        queue: &str,
        scopes: QueueScopes,
        aliases: &[QueueScopes],
        block_scope: u32,
    ) -> Self {
        let names = aliases.iter().chain([&scopes]);
        let peer_scopes = names.flat_map(|scopes| [scopes.tenant, scopes.destination]);
        Self {
            queue: queue.to_owned(),
            location: QueueKind::parse(queue).location(),
            tenant_scope: scopes.tenant,
            peer_scopes: peer_scopes.chain([QueueScopes::ALL, block_scope]).collect(),
        }
    }

    pub(super) fn backlogs(&self, schedule: &DeliverySchedule) -> KnownBacklogs {
        let peers = self.peer_scopes.iter();
        let peers = peers.flat_map(|scope| schedule.peer_log_heads.in_scope(*scope));
        let mut backlogs = KnownBacklogs {
            awaited: peers.map(|(head, _)| *head).collect(),
            local: Vec::new(),
        };
        for (location, head) in self.local_heads(schedule) {
            if *location == self.location {
                continue;
            }
            backlogs.local.push(*head);
            // The pair orders its first and second queue itself.
            let is_other_source = location.is_inherited() || self.location.is_inherited();
            if is_other_source && head.epoch == LogHead::EARLIER_EPOCH {
                backlogs.awaited.push(*head);
            }
        }
        backlogs
    }

    /// The backlogs that the record has to wait for.
    pub(super) fn blockers(
        &self,
        backlogs: KnownBacklogs,
        next: &OrderedRecord<'_>,
    ) -> Vec<Blocker> {
        let KnownBacklogs { mut awaited, local } = backlogs;
        if awaited.is_empty() {
            return Vec::new();
        }

        let read = || oldest_line(&self.queue, next.record);
        let own_line = *next.oldest_line.get_or_init(read);
        // Local data that was accepted later may be waiting for this record. If its lines are older,
        // other nodes wait for it in turn, so the record takes its place in the order.
        let accepted = unix_milliseconds(next.record.accepted_at);
        let followers = local.iter().filter(|head| head.accepted > accepted);
        let line = followers.fold(own_line, |line, head| line.min(head.oldest_line));

        awaited.retain(|head| head.is_far_behind(line));
        let oldest = awaited.iter().min().copied().unwrap_or_default();
        let blocker = |head: LogHead| Blocker::Logs {
            head,
            may_wait: oldest.is_far_behind(head.oldest_line),
        };
        awaited.into_iter().map(blocker).collect()
    }

    /// The other members that have this backlog.
    pub(super) fn members_with(schedule: &DeliverySchedule, head: &LogHead) -> Vec<String> {
        let reported = schedule.peer_log_heads.in_scope(head.scope).iter();
        let reported = reported.filter(|(other, _)| other == head);
        reported.map(|(_, member)| member.to_string()).collect()
    }

    /// Whether current logs wait for this queue.
    pub(super) fn is_awaited(&self, schedule: &DeliverySchedule) -> bool {
        self.local_heads(schedule).iter().any(|(location, head)| {
            *location == self.location
                && head.epoch == LogHead::EARLIER_EPOCH
                && head.is_old(SystemTime::now())
        })
    }

    fn local_heads<'a>(&self, schedule: &'a DeliverySchedule) -> &'a [(QueueLocation, LogHead)] {
        let heads = schedule.local_log_heads.get(&self.tenant_scope);
        heads.map_or(&[], Vec::as_slice)
    }
}

impl KnownBacklogs {
    pub(super) fn awaited(&self) -> &[LogHead] {
        &self.awaited
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::batch::Signal;

    const MAIN: &str = "loki.write.a/logs/red";
    const INHERITED: &str = "inherited-queue/1/loki.write.a/logs/red";

    fn scopes(queue: &str) -> QueueScopes {
        QueueScopes::of_signal(queue, Signal::Logs).unwrap()
    }

    fn head(queue: &str, line_minute: u32, accepted_minute: u64) -> LogHead {
        LogHead {
            oldest_line: 60 * line_minute,
            accepted: 60_000 * accepted_minute,
            scope: scopes(queue).tenant,
            ..LogHead::default()
        }
    }

    /// The minute of each backlog that a record of this minute waits for, and whether it may wait itself.
    fn blockers(schedule: &DeliverySchedule, queue: &str, minute: u64) -> Vec<(u32, bool)> {
        let record = wal::Record {
            payload: bytes::Bytes::new(),
            attributes: bytes::Bytes::new(),
            items: 1,
            accepted_at: UNIX_EPOCH + Duration::from_secs(60 * minute),
        };
        let order = LogOrder::new(queue, scopes(queue), &[], 0);
        let blockers = order.blockers(order.backlogs(schedule), &OrderedRecord::new(&record));
        let describe = |blocker| match blocker {
            Blocker::Logs { head, may_wait } => (head.oldest_line / 60, may_wait),
            Blocker::Queue(_) => unreachable!(),
        };
        blockers.into_iter().map(describe).collect()
    }

    #[test]
    fn logs_wait_only_for_far_older_ones_of_their_destination_and_tenant() {
        let mut schedule = DeliverySchedule::default();
        for (queue, minute) in [
            (MAIN, 100),
            (MAIN, 140),
            ("loki.write.a/logs/blue", 1),
            ("loki.write.b/logs/red", 1),
        ] {
            let head = head(queue, minute, minute.into());
            schedule.peer_log_heads.insert(head, &"peer".into());
        }
        assert_eq!(blockers(&schedule, MAIN, 130), []);
        assert_eq!(blockers(&schedule, MAIN, 131), [(100, false)]);
        assert_eq!(blockers(&schedule, MAIN, 171), [(100, false), (140, true)]);
    }

    #[test]
    fn logs_wait_for_a_backlog_that_this_node_has_inherited() {
        let mut schedule = DeliverySchedule::default();
        let heads = vec![(QueueLocation::Inherited(1), head(MAIN, 100, 100))];
        schedule.local_log_heads.insert(scopes(MAIN).tenant, heads);
        assert_eq!(blockers(&schedule, MAIN, 200), [(100, false)]);
        assert_eq!(blockers(&schedule, INHERITED, 200), []);
    }

    /// The main queue waits for the inherited one, and the peer for the main queue.
    #[test]
    fn queue_that_the_oldest_lines_follow_does_not_wait() {
        let mut schedule = DeliverySchedule::default();
        let peer = head(MAIN, 100, 100);
        schedule.peer_log_heads.insert(peer, &"peer".into());
        let heads = vec![(QueueLocation::First, head(MAIN, 10, 201))];
        schedule.local_log_heads.insert(scopes(MAIN).tenant, heads);
        assert_eq!(blockers(&schedule, INHERITED, 200), []);
        assert_eq!(blockers(&schedule, INHERITED, 202).len(), 2);
    }
}
