//! Keeps series and streams in order when their backlog is in several queues, here or on other nodes.
//!
//! A record waits for another queue whose oldest record
//!
//! - is from an ownership epoch before the record's series moved to their node, or
//! - was ahead of it on the same node, before a handoff or a move separated the two.
//!
//! A node's main queue does not stop for the first reason. It [parks](super::parking) those series.
//!
//! Records without an epoch are [compared by time](ClockPosition).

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

use self::stall::StallTracker;
use super::{
    QueueName,
    pair::{QueuePair, QueueSlot},
    record::{self, StoredRecord},
};
use crate::{
    batch::{QueueKey, QueueLocation},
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
    /// `None` if the queue is not ordered across nodes.
    scopes: Option<QueueScopes>,
    /// The scopes of the other names that peers may have for the queue.
    aliases: Vec<QueueScopes>,
    block_scope: u32,
    pair: Arc<QueuePair>,
    location: QueueLocation,
    timeout: Duration,
    stalls: Mutex<StallTracker>,
}

impl RecordOrder {
    /// Returns `None` for failing data, which had its turn before it was parked.
    pub(super) fn new(
        services: &Services,
        destination: &QueueName,
        queue: &wal::Queue,
        slot: &QueueSlot,
    ) -> Option<Self> {
        let cluster = services.cluster();
        // A shared log orders its data itself, and keeps the backlog of a departed node.
        let is_replicated = services
            .shared_log()
            .get()
            .is_some_and(|log| log.replicates(queue.name()));
        let scopes = QueueScopes::from_name(queue.name())
            .filter(|_| cluster.is_clustered() && !is_replicated);
        let timeout = scopes
            .and(cluster.schedule())
            .map_or(LOCAL_TIMEOUT, |schedule| schedule.order_timeout);

        let (_, key) = QueueKey::parse(queue.name())?;
        let aliases = scopes
            .iter()
            .flat_map(|_| destination.aliases(services.wal()));
        let aliases = aliases.filter_map(|alias| {
            QueueScopes::from_name(&key.queue_name(&alias, QueueLocation::First))
        });

        (!slot.location.is_parked()).then(|| Self {
            cluster: cluster.clone(),
            outage_log: services.outage_log().clone(),
            ledger: services.ledger().clone(),
            failing: scopes
                .and(cluster.schedule())
                .map(|schedule| (queue.name().to_owned(), schedule.failing_queues.clone())),
            scopes,
            aliases: aliases.collect(),
            block_scope: scopes.map_or(0, |_| {
                QueueScopes::block_scope(services.wal(), queue.name())
            }),
            pair: slot.pair.clone(),
            location: slot.location,
            timeout,
            stalls: Mutex::default(),
        })
    }

    /// Whether the queue is ordered across nodes.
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
        let blockers = self.blockers(record);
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
        loop {
            let blockers = self.blockers(record);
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
    fn members_with(&self, heads: &[QueueHead]) -> BTreeSet<String> {
        let members = heads
            .iter()
            .filter_map(|head| self.cluster.schedule()?.peer_heads.get(head).cloned());
        members.flatten().collect()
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
    fn blockers(&self, record: &wal::Record) -> Vec<QueueHead> {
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
