//! Orders the outboxes of cluster members, because a series can move while the shared log is down.

use std::time::Duration;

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
    /// The oldest record that is awaited, and since when.
    awaited: Option<(QueueHead, Instant)>,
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
            awaited: None,
        }
    }

    /// Whether the ring did not change between two records, so that they wait for the same data.
    pub fn have_same_epoch(one: &wal::Record, other: &wal::Record) -> bool {
        OrderStamp::read(one).epoch == OrderStamp::read(other).epoch
    }

    /// Whether another outbox, on any member, has samples that precede the record.
    pub fn must_wait(&mut self, record: &wal::Record) -> bool {
        let Some(head) = self.oldest_before(record) else {
            return false;
        };
        self.awaited.take_if(|(awaited, _)| *awaited != head);
        let (_, since) = self.awaited.get_or_insert((head, Instant::now()));
        since.elapsed() < STALL_TIMEOUT
    }

    /// Records that the log is down, so that no member can make progress.
    pub fn restart_timeout(&mut self) {
        self.awaited = None;
    }

    fn oldest_before(&self, record: &wal::Record) -> Option<QueueHead> {
        let scopes = self.scopes?;
        let schedule = self.cluster.schedule()?;
        let peers = schedule.peer_heads.keys().filter(|head| {
            scopes.contains(head.scope)
                || head.block_scope != 0 && head.block_scope == self.block_scope
        });
        let local = schedule.local_heads.get(&scopes.tenant).into_iter();
        let local = local
            .flatten()
            .filter_map(|(location, head)| (*location != self.location).then_some(head));

        // The copies of the log's messages are in queues that never wait. An incomplete handoff
        // leaves the records of one epoch in two outboxes.
        let own = QueueHead::from_record(scopes.tenant, self.location, record);
        let epoch = OrderStamp::read(record).epoch;
        let heads = peers
            .chain(local)
            .filter(|head| head.may_wait && (head.epoch < epoch || head.precedes_on_writer(&own)));
        heads.min().copied()
    }
}
