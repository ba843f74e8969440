//! Keeps series and streams in order when their backlog is in several queues, here or on other nodes.
//!
//! A record waits for another queue whose oldest record
//!
//! - is from an ownership epoch before the record's series moved to their node, or
//! - was ahead of it on the same node, before a handoff or a move separated the two.
//!
//! A node's main queue does not stop for the first reason. It [parks](super::parking) those series.
//!
//! Records without an epoch are [compared by time](ClockPosition). Across nodes, [logs] are compared
//! by the timestamps of their lines.

mod logs;
mod stall;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use self::{
    logs::{KnownBacklogs, LogOrder, OrderedRecord},
    stall::{Blocker, StallTracker},
};
use super::{
    PayloadFormat, QueueName,
    pair::{QueuePair, QueueSlot},
    record::{self, StoredRecord},
};
use crate::{
    batch::{QueueKey, QueueLocation, Signal},
    cluster::{
        ClockPosition, ClusterNode, FailingQueues, OrderStamp, QueueHead, QueueScopes,
        unix_milliseconds,
    },
    ledger::Ledger,
    services::{OutageLog, Services},
};

/// The shortest and the longest interval at which a waiting queue checks the others.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// How long a stalled queue is awaited outside a cluster.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How often an awaited queue retries within the order timeout. A waiting node that gives up loses the
/// backlog if an outage has ended since the last retry, so these are frequent. They are rarer if the
/// backend has requested a delay.
const RETRIES_PER_TIMEOUT: u32 = 8;
const DELAYED_RETRIES_PER_TIMEOUT: u32 = 2;
const RETRY_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// A longer wait is logged. Every handover causes a short one.
const LOG_AFTER: Duration = Duration::from_secs(10);

/// The state that the queues of one signal and tenant share.
#[derive(Debug, Default)]
pub(super) struct PairOrder {
    /// Series that moved in this epoch have been delivered, so waiting can save no earlier backlog.
    released_epoch: AtomicU64,
    /// When this node last found the backend down.
    outage_at: Mutex<Option<Instant>>,
}

/// Decides when the records of one ordered queue may be sent.
pub(crate) struct RecordOrder {
    cluster: ClusterNode,
    outage_log: OutageLog,
    ledger: Ledger,
    /// The queue's name and where it reports failures, if it is ordered across nodes.
    failing: Option<(String, FailingQueues)>,
    /// `None` unless the queue holds metrics that are ordered across nodes.
    scopes: Option<QueueScopes>,
    /// The scopes of the other names that peers may have for the queue.
    aliases: Vec<QueueScopes>,
    block_scope: u32,
    /// `None` unless the queue holds logs that are ordered across nodes.
    logs: Option<LogOrder>,
    /// Whether a record follows the data that was accepted before it.
    is_ordered: bool,
    pair: Arc<QueuePair>,
    location: QueueLocation,
    timeout: Duration,
    stalls: Mutex<StallTracker>,
}

impl RecordOrder {
    /// Returns `None` if the queue never waits. Failing data had its turn before it was parked.
    pub(super) fn new(
        services: &Services,
        destination: &QueueName,
        queue: &wal::Queue,
        slot: &QueueSlot,
        format: PayloadFormat,
    ) -> Option<Self> {
        if !format.needs_order() || slot.location.is_parked() {
            return None;
        }
        let cluster = services.cluster();
        // A shared log orders its data itself, and keeps the backlog of a departed node.
        let is_replicated = services
            .shared_log()
            .get()
            .is_some_and(|log| log.replicates(queue.name()));
        let (owner, key) = QueueKey::parse(queue.name())?;
        let is_logs = key.signal == Signal::Logs;
        // Each node writes its logs to a file of its own.
        let is_local = is_logs && services.queues().address_of(owner).is_none();
        let scopes = QueueScopes::of_signal(queue.name(), key.signal)
            .filter(|_| cluster.is_clustered() && !is_replicated && !is_local);
        let timeout = scopes
            .and(cluster.schedule())
            .map_or(LOCAL_TIMEOUT, |schedule| schedule.order_timeout);

        let aliases = scopes
            .iter()
            .flat_map(|_| destination.aliases(services.wal()));
        let aliases = aliases.filter_map(|alias| {
            QueueScopes::of_signal(&key.queue_name(&alias, QueueLocation::First), key.signal)
        });
        let aliases: Vec<_> = aliases.collect();
        let block_scope = scopes.map_or(0, |_| {
            QueueScopes::block_scope(services.wal(), queue.name())
        });

        let logs = scopes.filter(|_| is_logs);
        let logs = logs.map(|scopes| LogOrder::new(queue.name(), scopes, &aliases, block_scope));
        let scopes = scopes.filter(|_| !is_logs);
        (format.is_ordered() || logs.is_some()).then(|| Self {
            cluster: cluster.clone(),
            outage_log: services.outage_log().clone(),
            ledger: services.ledger().clone(),
            failing: scopes
                .and(cluster.schedule())
                .map(|schedule| (queue.name().to_owned(), schedule.failing_queues.clone())),
            scopes,
            aliases,
            block_scope,
            logs,
            is_ordered: format.is_ordered(),
            pair: slot.pair.clone(),
            location: slot.location,
            timeout,
            stalls: Mutex::default(),
        })
    }

    /// Whether the queue is ordered across nodes by epochs.
    pub(super) fn has_epochs(&self) -> bool {
        self.scopes.is_some()
    }

    /// Whether series that moved here in this epoch have to wait.
    pub(super) fn has_backlog_before(&self, epoch: u64) -> bool {
        if self.timeout.is_zero() || self.scopes.is_none() || self.is_released(epoch) {
            return false;
        }
        self.local_heads()
            .iter()
            .chain(&self.peer_heads())
            .any(|head| head.epoch < epoch)
    }

    /// Whether a record has to wait for older data in another queue.
    pub(super) fn must_wait(&self, record: &wal::Record) -> bool {
        let blockers = self.blockers(&OrderedRecord::new(record));
        blockers.iter().any(|head| !self.stalls().may_pass(head))
    }

    /// Whether a record may join the request that starts with `first`. A request stays within one
    /// epoch, so that the epochs of its parked parts ascend.
    pub(super) fn may_merge(&self, first: &StoredRecord, next: &wal::Record) -> bool {
        (self.scopes.is_none() || OrderStamp::read(next).epoch == first.stamp.epoch)
            && !self.must_wait(next)
    }

    /// Waits until a record may be sent, or until the data before it has stalled. Cancel safe.
    pub(super) async fn wait_for_turn(&self, queue: &str, record: &wal::Record) {
        let started = Instant::now();
        let mut is_logged = false;
        let record = OrderedRecord::new(record);
        loop {
            let blockers = self.blockers(&record);
            let members = self.members_with(&blockers);
            if !self.stalls().update(blockers, self.timeout) {
                return;
            }

            if !self.has_recent_outage() && self.stalls().try_overtake(queue, self.timeout) {
                return;
            }
            if started.elapsed() >= LOG_AFTER
                && !std::mem::replace(&mut is_logged, true)
                && self.outage_log.admits("order", queue)
            {
                tracing::info!(
                    queue,
                    members = Vec::from_iter(members.iter().map(String::as_str)).join(", "),
                    "waiting for another node or queue to deliver older data"
                );
            }
            let _waiting = self.ledger.record_wait(queue, members);
            sleep((started.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        }
    }

    /// Completes when a failed request has to be retried despite its backoff, because other nodes would
    /// otherwise stop waiting for it. Cancel safe.
    pub(super) async fn until_retry_is_overdue(&self, is_delay_requested: bool) {
        if self.timeout.is_zero() || self.scopes.is_none() && self.logs.is_none() {
            return std::future::pending().await;
        }
        let retries = if is_delay_requested {
            DELAYED_RETRIES_PER_TIMEOUT
        } else {
            RETRIES_PER_TIMEOUT
        };
        loop {
            sleep((self.timeout / retries).max(RETRY_INTERVAL_MIN)).await;
            if self.is_awaited() {
                return;
            }
        }
    }

    /// Whether the queue passes a stalled backlog of logs, for which a new consumer would wait again.
    pub(super) fn has_overtaken_logs(&self) -> bool {
        self.log_backlogs()
            .is_some_and(|(_, backlogs)| self.stalls().has_overtaken(backlogs.awaited()))
    }

    /// Records that the request that starts with this record has left the queue.
    pub(super) fn record_completed(&self, first: &StoredRecord) {
        self.stalls().record_success();
        self.clear_failure();
        if self.location.is_waiting() {
            self.pair
                .order
                .released_epoch
                .fetch_max(first.stamp.owned_since, Ordering::Relaxed);
        }
    }

    /// Records the latest of this many consecutive failures.
    pub(super) fn record_failure(&self, failures: u32) {
        self.stalls().record_failure(self.timeout);
        if let Some((queue, failing)) = &self.failing {
            failing.insert(queue);
        }
        if failures > 1 && self.location == QueueLocation::First {
            *self.outage_at() = Some(Instant::now());
        }
    }

    fn clear_failure(&self) {
        if let Some((queue, failing)) = &self.failing {
            failing.remove(queue);
        }
    }

    /// The other members that have these backlogs.
    fn members_with(&self, blockers: &[Blocker]) -> BTreeSet<String> {
        let members = blockers.iter().filter_map(|blocker| {
            let schedule = self.cluster.schedule()?;
            match blocker {
                Blocker::Queue(head) => schedule.peer_heads.get(head).cloned(),
                Blocker::Logs { head, .. } => Some(LogOrder::members_with(&schedule, head)),
            }
        });
        members.flatten().collect()
    }

    /// Whether this node reports the queue as a backlog that others may wait for.
    fn is_awaited(&self) -> bool {
        let Some(schedule) = self.cluster.schedule() else {
            return false;
        };
        if let Some(logs) = &self.logs {
            return logs.is_awaited(&schedule);
        }
        let heads = self
            .scopes
            .and_then(|scopes| schedule.local_heads.get(&scopes.tenant));
        heads.is_some_and(|heads| heads.iter().any(|(location, _)| *location == self.location))
    }

    /// During an outage no backlog makes progress, and afterwards its node has a backoff to finish.
    fn has_recent_outage(&self) -> bool {
        self.outage_at()
            .is_some_and(|time| time.elapsed() < self.timeout / 2)
    }

    fn is_released(&self, epoch: u64) -> bool {
        epoch <= self.pair.order.released_epoch.load(Ordering::Relaxed)
    }

    /// The heads of the queues that the consumer has to wait for before it sends a record.
    fn blockers(&self, next: &OrderedRecord<'_>) -> Vec<Blocker> {
        let mut blockers = self
            .log_backlogs()
            .map_or_else(Vec::new, |(logs, backlogs)| logs.blockers(backlogs, next));
        if self.is_ordered {
            let heads = self.preceding_heads(next.record);
            blockers.extend(heads.into_iter().map(Blocker::Queue));
        }
        blockers
    }

    /// A copy, so that the schedule is not locked while a record is decoded.
    fn log_backlogs(&self) -> Option<(&LogOrder, KnownBacklogs)> {
        let logs = self.logs.as_ref()?;
        Some((logs, logs.backlogs(&*self.cluster.schedule()?)))
    }

    /// The heads of the queues with data that was accepted before a record.
    fn preceding_heads(&self, record: &wal::Record) -> Vec<QueueHead> {
        let mut local = self.local_heads();
        let peers = self.peer_heads();
        if local.is_empty() && peers.is_empty() {
            return Vec::new();
        }

        let own = QueueHead::from_record(QueueScopes::ALL, self.location, record);
        let has_epoch = own.writer != 0 && self.scopes.is_some();
        let clock = ClockPosition {
            accepted: own.accepted,
            barrier: (!has_epoch).then(|| self.barrier(record)),
            is_inherited: self.location.is_inherited(),
        };
        let owned_since = OrderStamp::read(record).owned_since;
        let waits_for_epochs = has_epoch
            && (self.location.is_inherited()
                || self.location.is_waiting() && !self.is_released(owned_since));

        let precedes = |head: &QueueHead| {
            waits_for_epochs && head.epoch < owned_since || head.precedes_on_writer(&own)
        };
        local.retain(|head| {
            *head == QueueHead::default() || precedes(head) || clock.follows_local(head)
        });
        local.extend(
            peers
                .into_iter()
                .filter(|head| precedes(head) || clock.follows_peer(head)),
        );
        local
    }

    fn barrier(&self, record: &wal::Record) -> u64 {
        if self.location.is_inherited() {
            return record::barrier(record);
        }
        let accepted = unix_milliseconds(record.accepted_at);
        let handover = self
            .cluster
            .schedule()
            .and_then(|schedule| schedule.handover_times.at_or_before(accepted));
        handover.unwrap_or_default()
    }

    fn peer_heads(&self) -> Vec<QueueHead> {
        let Some((scopes, schedule)) = self.scopes.zip(self.cluster.schedule()) else {
            return Vec::new();
        };
        schedule
            .peer_heads
            .keys()
            .filter(|head| {
                self.aliases
                    .iter()
                    .chain([&scopes])
                    .any(|scopes| scopes.contains(head.scope))
                    || head.block_scope != 0 && head.block_scope == self.block_scope
            })
            .copied()
            .collect()
    }

    /// The heads of the pair's queues from other sources. Parking orders the node's own queues among
    /// themselves. An inherited queue that has not been read yet has the default head.
    fn local_heads(&self) -> Vec<QueueHead> {
        let pending = self.pair.oldest_of_other_sources(self.location);
        let Some((scopes, schedule)) = self.scopes.zip(self.cluster.schedule()) else {
            let times = pending
                .into_iter()
                .map(|(_, oldest)| unix_milliseconds(oldest));
            return times
                .map(|oldest| QueueHead::unstamped(QueueScopes::ALL, oldest))
                .collect();
        };

        let scanned = schedule
            .local_heads
            .get(&scopes.tenant)
            .map_or(&[][..], Vec::as_slice);
        let mut heads = Vec::new();
        for (location, head) in scanned {
            let is_other_source = location.is_inherited() || self.location.is_inherited();
            if is_other_source && *location != self.location && !location.is_parked() {
                // Two queues that alternate record by record cannot wait for each scan.
                let oldest = pending.iter().find(|(other, _)| other == location);
                let oldest = oldest.map_or(0, |(_, oldest)| unix_milliseconds(*oldest));
                heads.push(QueueHead {
                    accepted: head.accepted.max(oldest),
                    ..*head
                });
            }
        }

        let is_unread = |location: QueueLocation| {
            location.is_inherited() && scanned.iter().all(|(other, _)| *other != location)
        };
        if pending
            .iter()
            .map(|(location, _)| *location)
            .chain([self.location])
            .any(is_unread)
        {
            heads.push(QueueHead::default());
        }
        heads
    }

    fn stalls(&self) -> MutexGuard<'_, StallTracker> {
        self.stalls.lock()
    }

    fn outage_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pair.order.outage_at.lock()
    }
}

impl Drop for RecordOrder {
    fn drop(&mut self) {
        self.clear_failure();
    }
}
