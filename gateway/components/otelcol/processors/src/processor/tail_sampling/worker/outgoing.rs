//! Sends the spans of outgoing records to their owners, and returns those that this node must decide
//! after all.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use engine::{
    batch::{Batch, BatchContext, OtlpPayload, QueueKey, RequestMetadata, Tenant},
    cluster::OwnershipSnapshot,
    stateful::{Outbox, Shard},
};
use futures::future::join_all;
use protos::Signal;
use support::clock;
use tokio::{
    sync::watch,
    task::JoinError,
    time::{Instant, sleep, timeout_at},
};

use super::{
    super::{
        arrival::SpanArrival,
        routing::{ROUTING_DELAY, SpanRouting, split_by_owner},
        traces::{PendingRecord, SpanOutcome, SpanRecord},
    },
    SharedState,
};

/// The wait for an owner while the process shuts down.
const DRAIN_OWNER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping worker sends. It leaves the other spans to its successor.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a full outbox is checked for a member that has fallen behind.
const OVERFLOW_POLL: Duration = Duration::from_millis(100);

/// An outgoing record that has been read and not acknowledged.
struct OutgoingRecord {
    accepted_at: SystemTime,
    metadata: RequestMetadata,
    source: SpanRecord,
    spans: u64,
    /// Its shards that stay on this node, and are not indexed yet.
    unindexed: usize,
    /// Its shards that are indexed, and have spans without an outcome.
    indexed: usize,
    lost: Vec<(SpanOutcome, u64)>,
}

impl OutgoingRecord {
    fn arrival(&self) -> SpanArrival {
        SpanArrival::new(self.accepted_at, &self.metadata)
    }

    /// Spans that are later than their owner expects carry their arrival. The owner then decides
    /// them separately if it has dropped the rest of their trace.
    fn metadata_at(&self, now: SystemTime) -> RequestMetadata {
        let age = now.duration_since(self.accepted_at).unwrap_or_default();
        if age < ROUTING_DELAY {
            return self.metadata.clone();
        }
        self.arrival().attach(&SpanArrival::detach(&self.metadata))
    }
}

/// Part of an outgoing record that this node must index.
pub(super) struct LocalShard {
    /// The whole record.
    pub(super) source: SpanRecord,
    pub(super) body: Bytes,
    pub(super) arrival: SpanArrival,
}

/// An outgoing record whose spans all have an outcome.
pub(super) struct CompletedRecord {
    pub(super) position: wal::Position,
    pub(super) lost: Vec<(SpanOutcome, u64)>,
}

pub(super) struct OutgoingSpans {
    common: Arc<SharedState>,
    routing: Arc<SpanRouting>,
    tenant: Tenant,
    owners: watch::Receiver<Arc<OwnershipSnapshot>>,
    outbox: Outbox,
    /// By sequence number.
    records: BTreeMap<u64, OutgoingRecord>,
    /// Shards that now belong to this node, or that no owner has stored.
    local: VecDeque<Shard>,
    completed: Vec<CompletedRecord>,
}

impl OutgoingSpans {
    /// Returns `None` unless the component is clustered.
    pub(super) fn new(common: &Arc<SharedState>, key: &QueueKey) -> Option<Self> {
        Some(Self {
            routing: common.routing.clone()?,
            common: common.clone(),
            tenant: key.tenant.clone(),
            owners: common.ctx.services().cluster().owners(),
            outbox: Outbox::new(&common.ctx, key),
            records: BTreeMap::new(),
            local: VecDeque::new(),
            completed: Vec::new(),
        })
    }

    /// Whether another node owns any trace.
    pub(super) fn has_peers(&self) -> bool {
        let owners = self.owners.borrow().clone();
        self.routing.shared(&owners).is_some()
    }

    /// Whether another record may be added.
    pub(super) fn has_capacity(&mut self) -> bool {
        self.outbox.has_capacity() && self.local.is_empty()
    }

    pub(super) fn has_local(&self) -> bool {
        !self.local.is_empty()
    }

    /// Whether any spans wait for their owner.
    pub(super) fn is_sending(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Returns the records that the caller must acknowledge.
    pub(super) fn take_completed(&mut self) -> Vec<CompletedRecord> {
        std::mem::take(&mut self.completed)
    }

    /// The position of the first unacknowledged record.
    pub(super) fn cursor(&self) -> Option<wal::Position> {
        let sequence = self.records.keys().next()?;
        Some(wal::Position::from_sequence(*sequence))
    }

    /// Lowers `read` to precede all spans that are neither delivered nor indexed.
    pub(super) fn limit_position(&self, read: wal::Position) -> wal::Position {
        let local = self.local.iter().map(|shard| shard.sequence);
        let waiting = local.chain(self.outbox.first_sending()).min();
        waiting.map_or(read, |sequence| {
            read.min(wal::Position::from_sequence(sequence.saturating_sub(1)))
        })
    }

    pub(super) fn add(&mut self, entry: &wal::Entry, context: BatchContext, body: Bytes) {
        let sequence = entry.position.sequence();
        let record = OutgoingRecord {
            accepted_at: entry.record.accepted_at,
            metadata: context.metadata,
            source: SpanRecord {
                position: entry.position,
                bytes: body.len(),
                revision: context.revision.clone(),
            },
            spans: entry.record.items,
            unindexed: 0,
            indexed: 0,
            lost: Vec::new(),
        };
        self.records.insert(sequence, record);

        let owners = self.owners.borrow().clone();
        let whole = Shard {
            sequence,
            ring: owners.fingerprint(),
            items: entry.record.items,
            body,
            revision: context.revision,
            queued_at: Instant::now(),
        };
        self.route(whole, &owners);
        self.finish_if_complete(sequence);
    }

    /// Replaces a shard with one for each of its owners.
    fn route(&mut self, shard: Shard, owners: &OwnershipSnapshot) {
        let Some((me, ring)) = self.routing.shared(owners) else {
            return self.keep_local(shard);
        };

        for part in split_by_owner(&shard.body, ring, |owner| owner as u64) {
            let member = &ring.members()[part.bucket as usize];
            let part = Shard {
                sequence: shard.sequence,
                ring: owners.fingerprint(),
                items: part.items,
                body: part.body,
                revision: shard.revision.clone(),
                queued_at: shard.queued_at,
            };
            if member == me {
                self.keep_local(part);
            } else {
                self.outbox.push(member, part);
            }
        }
    }

    fn keep_local(&mut self, shard: Shard) {
        if let Some(record) = self.records.get_mut(&shard.sequence) {
            record.unindexed += 1;
            self.local.push_back(shard);
        }
    }

    /// Follows the ring, stops waiting for owners that are overdue, and starts the calls that are due.
    pub(super) fn advance(&mut self) {
        if self.outbox.is_empty() {
            return;
        }
        let owners = self.owners.borrow_and_update().clone();
        for shard in self.outbox.take_outdated(owners.fingerprint()) {
            self.route(shard, &owners);
        }

        let owner_timeout = if self.common.ctx.services().shutdown().is_draining() {
            DRAIN_OWNER_TIMEOUT
        } else {
            self.routing.owner_timeout
        };
        let expired = self.outbox.take_expired(owner_timeout);
        for shard in expired.into_iter().chain(self.outbox.take_overflow()) {
            self.routing.counters.failovers.inc_by(shard.items);
            self.keep_local(shard);
        }

        let now = clock::now();
        self.outbox.send(|shard| {
            let record = self.records.get(&shard.sequence);
            record.map_or_else(RequestMetadata::default, |record| record.metadata_at(now))
        });
    }

    /// Waits until [`OutgoingSpans::advance`] has work. Cancel-safe.
    pub(super) async fn wait(outgoing: Option<&mut Self>) -> Result<(), JoinError> {
        let Some(outgoing) = outgoing.filter(|outgoing| !outgoing.outbox.is_empty()) else {
            return std::future::pending().await;
        };
        let is_full = !outgoing.outbox.has_capacity();
        let delivered = tokio::select! {
            biased;
            delivered = outgoing.outbox.next_delivered() => delivered?,
            Ok(()) = outgoing.owners.changed() => Vec::new(),
            () = sleep(OVERFLOW_POLL), if is_full => Vec::new(),
        };

        for shard in delivered {
            outgoing.routing.counters.forwarded.inc_by(shard.items);
            outgoing.finish_if_complete(shard.sequence);
        }
        Ok(())
    }

    /// Sends all waiting spans, because the next worker would repeat a partly delivered record.
    pub(super) async fn flush(&mut self) -> Result<(), JoinError> {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        self.outbox.begin_flush();
        self.advance();
        while !self.outbox.is_empty() {
            let Ok(result) = timeout_at(deadline, Self::wait(Some(&mut *self))).await else {
                break;
            };
            result?;
            self.advance();
        }
        self.requeue_undelivered().await;
        Ok(())
    }

    /// Replaces each partly delivered record with one that has only its other spans. One slow owner
    /// would otherwise make the next worker send all spans of that time again.
    async fn requeue_undelivered(&mut self) {
        let mut undelivered: BTreeMap<u64, Vec<Shard>> = BTreeMap::new();
        let waiting = self.outbox.take_all();
        for shard in waiting.into_iter().chain(self.local.drain(..)) {
            undelivered.entry(shard.sequence).or_default().push(shard);
        }

        let now = clock::now();
        let mut commits = Vec::new();
        for (sequence, shards) in undelivered {
            let spans: u64 = shards.iter().map(|shard| shard.items).sum();
            // Indexed spans have no other copy than their record.
            let record = self.records.get(&sequence);
            let Some(record) = record.filter(|it| spans < it.spans && it.indexed == 0) else {
                continue;
            };
            let bodies: Vec<Bytes> = shards.into_iter().map(|shard| shard.body).collect();
            let batch = Batch {
                context: BatchContext {
                    tenant: self.tenant.clone(),
                    metadata: record.metadata_at(now),
                    revision: record.source.revision.clone(),
                    ..BatchContext::default()
                },
                payload: OtlpPayload::plain(Signal::Traces, spans, protos::merge(&bodies)).into(),
            };
            let routing = self.routing.clone();
            commits.push(async move { (sequence, spans, routing.requeue(batch).await) });
        }

        let mut last_refusal = None;
        for (sequence, spans, result) in join_all(commits).await {
            if let Err(refusal) = result {
                last_refusal = Some(refusal);
                continue;
            }
            if let Some(record) = self.records.get_mut(&sequence) {
                record.unindexed = 0;
                record.lost.push((SpanOutcome::HandedOff, spans));
            }
            self.finish_if_complete(sequence);
        }
        if let Some(refusal) = last_refusal {
            let component = self.common.ctx.id();
            tracing::warn!(%component, "failed to requeue spans that wait for their owner; other owners may receive duplicates: {refusal}");
        }
    }

    /// The caller must index the shard, and later pass its outcome to [`OutgoingSpans::complete`].
    pub(super) fn take_local(&mut self) -> Option<LocalShard> {
        let shard = self.local.pop_front()?;
        let record = self.records.get_mut(&shard.sequence)?;
        record.unindexed -= 1;
        record.indexed += 1;
        Some(LocalShard {
            source: record.source.clone(),
            body: shard.body,
            arrival: record.arrival(),
        })
    }

    /// Records the outcome of a local shard. Returns false if its record is not an outgoing one.
    pub(super) fn complete(&mut self, shard: &PendingRecord) -> bool {
        let sequence = shard.source.position.sequence();
        let Some(record) = self.records.get_mut(&sequence) else {
            return false;
        };
        record.indexed -= 1;
        record.lost.extend_from_slice(&shard.lost);
        self.finish_if_complete(sequence);
        true
    }

    fn finish_if_complete(&mut self, sequence: u64) {
        let Entry::Occupied(entry) = self.records.entry(sequence) else {
            return;
        };
        if entry.get().unindexed + entry.get().indexed > 0 || self.outbox.is_sending(sequence) {
            return;
        }

        let mut lost = entry.remove().lost;
        let forwarded = self.outbox.take_forwarded(sequence);
        lost.extend((forwarded > 0).then_some((SpanOutcome::HandedOff, forwarded)));
        let position = wal::Position::from_sequence(sequence);
        self.completed.push(CompletedRecord { position, lost });
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn only_delayed_spans_carry_their_arrival() {
        let at = |second| UNIX_EPOCH + Duration::from_secs(second);
        let record = OutgoingRecord {
            accepted_at: at(100),
            metadata: RequestMetadata::new([("x-team".to_owned(), "a".to_owned())]),
            source: SpanRecord {
                position: wal::Position::default(),
                bytes: 0,
                revision: None,
            },
            spans: 1,
            unindexed: 0,
            indexed: 0,
            lost: Vec::new(),
        };
        assert_eq!(record.metadata_at(at(101)), record.metadata);

        let delayed = record.metadata_at(at(130));
        assert!(SpanArrival::new(at(130), &delayed).may_precede(110));
        assert_eq!(SpanArrival::detach(&delayed), record.metadata);
    }
}
