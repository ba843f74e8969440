//! Orders the outboxes of cluster members, because a series can move while the shared log is down.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    batch::{QueueKey, QueueKind, QueueLocation},
    cluster::{ClusterNode, OrderStamp, QueueHead, QueueScopes},
    services::Services,
};

/// How long an outbox that makes no progress is awaited. It exceeds the time in which a node
/// notices that the log is down.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Decides when the records of an [outbox](QueueLocation::is_outbox) may be written.
pub struct PeerOutboxes {
    cluster: ClusterNode,
    /// `None` unless the outbox holds metrics whose order matters.
    scopes: Option<QueueScopes>,
    block_scope: u32,
    location: QueueLocation,
    /// The records that are awaited, and since when.
    awaited: BTreeMap<QueueHead, Instant>,
}

impl PeerOutboxes {
    /// Creates the state for the outbox with this name.
    pub fn new(services: &Services, queue: &str) -> Self {
        let is_ordered = QueueKey::parse(queue)
            .is_some_and(|(destination, _)| services.queues().is_ordered(destination));
        let cluster = services.cluster().clone();
        let scopes = QueueScopes::from_name(queue).filter(|_| is_ordered && cluster.is_clustered());
        Self {
            cluster,
            scopes,
            block_scope: scopes.map_or(0, |_| QueueScopes::block_scope(services.wal(), queue)),
            location: QueueKind::parse(queue).location(),
            awaited: BTreeMap::new(),
        }
    }

    /// Whether the outbox is ordered by epochs. Otherwise, it never waits here.
    pub fn has_epochs(&self) -> bool {
        self.scopes.is_some()
    }

    /// Whether the ring did not change between two records, so that they wait for the same data.
    pub fn have_same_epoch(one: &wal::Record, other: &wal::Record) -> bool {
        OrderStamp::read(one).epoch == OrderStamp::read(other).epoch
    }

    /// Whether another outbox, on any member, has samples that precede the record.
    pub fn must_wait(&mut self, record: &wal::Record) -> bool {
        let heads = self.heads_before(record).into_iter();
        let since = |head| {
            self.awaited
                .get(&head)
                .copied()
                .unwrap_or_else(Instant::now)
        };
        self.awaited = heads.map(|head| (head, since(head))).collect();
        self.awaited
            .values()
            .any(|since| since.elapsed() < STALL_TIMEOUT)
    }

    /// Records that the log is down, so that no member can make progress.
    pub fn restart_timeout(&mut self) {
        self.awaited.clear();
    }

    fn heads_before(&self, record: &wal::Record) -> Vec<QueueHead> {
        let Some((scopes, schedule)) = self.scopes.zip(self.cluster.schedule()) else {
            return Vec::new();
        };
        let peers = schedule.peer_heads.keys().filter(|head| {
            scopes.contains(head.scope)
                || head.block_scope != 0 && head.block_scope == self.block_scope
        });
        let local = schedule.local_heads.get(&scopes.tenant).into_iter();
        let local = local
            .flatten()
            .filter_map(|(location, head)| (*location != self.location).then_some(head));

        // An incomplete handoff leaves the records of one epoch in two outboxes.
        let own = QueueHead::from_record(scopes.tenant, self.location, record);
        let epoch = OrderStamp::read(record).epoch;
        let heads = peers
            .chain(local)
            .filter(|head| head.is_outbox && (head.epoch < epoch || head.precedes_on_writer(&own)));
        heads.copied().collect()
    }
}
