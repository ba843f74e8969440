//! Queue handles. They are cheap to clone and do not keep the WAL open.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;

use crate::clock::RecordTime;
use crate::error::Error;
use crate::format::record::{Record, RecordKey, StoredRecord, from_millis, to_millis};
use crate::index::counts::Counts;
use crate::index::dispatch::ReadRange;
use crate::index::ledger::Outcome;
use crate::index::window::SequenceStatus;
use crate::log::fetch;
use crate::log::reader::Reader;
use crate::log::shared::SharedState;
use crate::log::stats::{self, QueueStats};
use crate::options::QueueLimits;
use crate::space::pool::Pool;

/// The position of a record in its queue. Later records compare greater, and the default precedes
/// all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub(crate) u64);

type PositionedRecord = (Position, Record);

impl Position {
    pub(super) fn with_time(self, time: SystemTime) -> RecordTime {
        RecordTime {
            sequence: self.0,
            wall_ms: to_millis(time),
        }
    }

    /// The record's sequence number. It is unique in the WAL and never reused, so it can serve as
    /// an idempotency key.
    pub fn sequence(self) -> u64 {
        self.0
    }

    /// The position of the record with this sequence number.
    pub fn from_sequence(sequence: u64) -> Self {
        Self(sequence)
    }
}

/// A named, ordered consumer of the WAL with its own cursor.
#[derive(Clone)]
pub struct Queue {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) id: u32,
    pub(crate) name: Arc<str>,
    pub(crate) wake: Arc<Notify>,
    pub(crate) admission: AdmissionMode,
}

/// Which limits apply to commits through a [`Queue`] handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionMode {
    Normal,
    /// See [`Queue::without_retry`].
    WithoutRetry,
    /// See [`Queue::for_transfer`].
    Transfer,
    /// See [`Queue::for_move`].
    Move,
    /// See [`Queue::unlimited`].
    Unlimited,
}

impl AdmissionMode {
    /// Whether the records leave another queue of the same WAL.
    pub(crate) fn is_transfer(self) -> bool {
        matches!(self, Self::Transfer | Self::Move)
    }
}

impl Queue {
    /// The queue's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a handle whose commits bypass the queue's limits. A reader uses it to requeue part
    /// of a record before acknowledging the record, since only that reader could free space.
    #[must_use]
    pub fn unlimited(&self) -> Self {
        Self {
            admission: AdmissionMode::Unlimited,
            ..self.clone()
        }
    }

    /// Returns a handle for records that move here from another queue of the same WAL. If this
    /// queue is in a pool and empty, such a commit is admitted even when the WAL is full.
    #[must_use]
    pub fn for_transfer(mut self) -> Self {
        if self.admission == AdmissionMode::Normal {
            self.admission = AdmissionMode::Transfer;
        }
        self
    }

    /// Returns a handle for records that are lost if they are refused. Only such a commit evicts
    /// [orphaned](Queue::set_orphaned) queues and [protected](Queue::make_expendable) records.
    #[must_use]
    pub fn without_retry(mut self) -> Self {
        if self.admission == AdmissionMode::Normal {
            self.admission = AdmissionMode::WithoutRetry;
        }
        self
    }

    /// Like [`Queue::for_transfer`], for records that can stay in their source. If this queue is
    /// full, a commit fails instead of dropping older records, whatever the queue's policy.
    #[must_use]
    pub fn for_move(mut self) -> Self {
        self.admission = AdmissionMode::Move;
        self
    }

    /// The totals of a sample of the queue's records, including acknowledged ones. Their ratios are
    /// the average size of a record.
    pub fn size_sample(&self) -> Counts {
        let index = self.shared.index();
        let streams = index
            .queues
            .get(&self.id)
            .into_iter()
            .flat_map(|queue| queue.cursors.keys());
        streams
            .filter_map(|id| index.streams.get(id))
            .fold(Counts::default(), |sum, stream| sum + stream.head.total)
    }

    /// Limits the queue to a fair share of the WAL, until the WAL is closed.
    ///
    /// A commit that exceeds the share fails with [`crate::CommitError::LogFull`], and commits to
    /// other queues are still admitted. No commit is too large for a limit of a queue in a pool:
    /// the queue exceeds its limit by at most one commit. With [`crate::Policy::DropOldest`], the
    /// limits apply to all queues of a destination together, and the largest queue drops first.
    pub fn join_pool(&self, pool: Pool) -> Result<(), Error> {
        let mut index = self.shared.index();
        let queue = index.queues.get_mut(&self.id).ok_or_else(|| self.gone())?;
        queue.pool = Some(pool);
        Ok(())
    }

    /// Lets the queue use what the members of `pool` leave of its share, until the WAL is closed.
    ///
    /// Its oldest records are dropped, with the reason `budget_log`, when the pool needs the space or
    /// the WAL is nearly full. The expendable queue that holds the most for its weight drops first.
    /// Up to half of the share, records are protected: only newer ones of the pool's expendable queues
    /// and commits [without a retry](Queue::without_retry) replace them.
    pub fn make_expendable(&self, pool: Pool) {
        let mut index = self.shared.index();
        if let Some(queue) = index.queues.get_mut(&self.id) {
            queue.expendable_in = Some(pool);
            index.expendable.insert(self.id);
        }
    }

    /// Like [`Queue::make_expendable`], and limits the capped queues of `pool` together to about a
    /// hundredth of the WAL's capacity, or one record. The excess is dropped in the background, with
    /// the reason `budget_cap`. Their records are never protected.
    pub fn make_capped(&self, pool: Pool) {
        self.make_expendable(pool);
        if let Some(queue) = self.shared.index().queues.get_mut(&self.id) {
            queue.is_capped = true;
        }
    }

    /// Declares that the queue stores state, until the WAL is closed. Its records are then not a
    /// [backlog](crate::Wal::backlogs), and do not expire in the background.
    pub fn mark_as_state(&self) {
        if let Some(queue) = self.shared.index().queues.get_mut(&self.id) {
            queue.holds_state = true;
        }
    }

    /// Lets the queue hold `weight` times as much as other queues of its pool when they compete for
    /// space, until the WAL is closed.
    pub fn set_weight(&self, weight: u32) {
        if let Some(queue) = self.shared.index().queues.get_mut(&self.id) {
            queue.weight = weight.max(1);
        }
    }

    /// Marks the queue as having no consumer, or removes the mark. When space runs out, the oldest
    /// records of orphaned queues are dropped, with the reason `orphaned`, before a commit
    /// [without a retry](Queue::without_retry) is refused. Opening the queue removes the mark.
    pub fn set_orphaned(&self, is_orphaned: bool) {
        if let Some(queue) = self.shared.index().queues.get_mut(&self.id) {
            queue.is_orphaned = is_orphaned;
        }
    }

    /// Whether the queue has been removed from the WAL.
    pub fn is_removed(&self) -> bool {
        !self.shared.index().queues.contains_key(&self.id)
    }

    /// Takes the queue's only reader, which starts at the oldest pending record. Records that an
    /// earlier reader dispatched but did not acknowledge are dispatched again.
    pub fn reader(&self) -> Result<Reader, Error> {
        let mut index = self.shared.index();
        let queue = index.queues.get_mut(&self.id).ok_or_else(|| self.gone())?;
        if std::mem::replace(&mut queue.has_reader, true) {
            return Err(Error::ReaderTaken {
                queue: self.name.to_string(),
            });
        }
        Ok(Reader::new(self.clone()))
    }

    /// Rereads dispatched, unacknowledged records, so that a consumer need not keep them in memory.
    /// Returns them in the requested order and omits acknowledged or corrupt ones. Blocks.
    pub fn read_again(&self, positions: &[Position]) -> Result<Vec<(Position, Record)>, Error> {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let key_at = |position: &Position| {
            let stream = queue.window.pending_stream(position.0)?;
            Some(RecordKey::new(stream, position.0))
        };
        let keys: Vec<RecordKey> = positions.iter().filter_map(key_at).collect();
        drop(index);

        let records = fetch::read_records(&self.shared, keys)?.into_iter();
        Ok(records
            .map(|stored| (Position(stored.key.sequence), stored.record()))
            .collect())
    }

    /// Reads about `bytes` of pending records from `from` on, without dispatching them. Also
    /// returns the next position, or `None` at the end. Blocks.
    pub fn peek(
        &self,
        from: Position,
        bytes: usize,
    ) -> Result<(Vec<Record>, Option<Position>), Error> {
        let (entries, next) = self.peek_with_positions(from, bytes)?;
        Ok((
            entries.into_iter().map(|(_, record)| record).collect(),
            next,
        ))
    }

    /// The position after all records that have been committed so far.
    pub fn end(&self) -> Position {
        Position(self.shared.index().visible)
    }

    /// A lower bound of the positions of pending records. It is [`Queue::end`] if there are none, or
    /// if the queue was removed.
    pub fn first_pending(&self) -> Position {
        let index = self.shared.index();
        match index.queues.get(&self.id) {
            Some(queue) if index.pending(queue).records > 0 => Position(queue.cursor()),
            _ => Position(index.visible),
        }
    }

    /// Whether a record that was committed to this queue is neither acknowledged nor evicted.
    pub fn is_pending(&self, position: Position) -> bool {
        let index = self.shared.index();
        index.queues.get(&self.id).is_some_and(|queue| {
            position.0 >= queue.cursor()
                && queue.window.status(position.0) != SequenceStatus::Done
                && queue.acked_before(position.0).is_none()
        })
    }

    /// Like [`Queue::peek`], with the position of each record.
    pub fn peek_with_positions(
        &self,
        from: Position,
        bytes: usize,
    ) -> Result<(Vec<PositionedRecord>, Option<Position>), Error> {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let range = ReadRange {
            streams: queue.cursors.keys().copied().collect(),
            from: from.0.max(queue.cursor()),
            to: index.visible,
            bytes,
        };
        drop(index);

        if range.from >= range.to {
            return Ok((Vec::new(), None));
        }
        let chunk = fetch::read(&self.shared, &range)?;

        let index = self.shared.index();
        let queue = index.queues.get(&self.id).ok_or_else(|| self.gone())?;
        let is_pending = |stored: &&StoredRecord| {
            queue.window.status(stored.key.sequence) != SequenceStatus::Done
        };
        let records = chunk.records.iter().filter(is_pending);
        let records = records.map(|stored| (Position(stored.key.sequence), stored.record()));
        let next = (chunk.end < range.to).then_some(Position(chunk.end));
        Ok((records.collect(), next))
    }

    /// Records the outcome of a record. Records may be acknowledged in any order. Returns false if
    /// the record was already acknowledged or evicted: the first outcome counts.
    pub fn ack(&self, position: Position, outcome: Outcome<'_>) -> bool {
        let was_pending = self.shared.index().ack(self.id, position.0, outcome);
        if was_pending {
            self.shared.schedule_progress_write();
        }
        was_pending
    }

    /// Persists the acknowledgements that are ahead of the oldest pending record, shortly after the
    /// call. Otherwise a crash dispatches those records again. It takes time proportional to their number.
    pub fn save_acks(&self) {
        let mut index = self.shared.index();
        if index
            .queues
            .get_mut(&self.id)
            .is_some_and(|queue| queue.save_acks())
        {
            index.dirty.insert(self.id);
            drop(index);
            self.shared.schedule_progress_write();
        }
    }

    /// Changes the queue's limits. Records that are already queued are not affected.
    pub fn set_limits(&self, limits: QueueLimits) -> Result<(), Error> {
        let mut index = self.shared.index();
        index
            .queues
            .get_mut(&self.id)
            .ok_or_else(|| self.gone())?
            .set_limits(limits);
        Ok(())
    }

    /// Makes the two queues share one budget: pending data in either counts for both, and eviction
    /// takes the oldest record of the two. Both must have the same limits.
    pub fn share_budget(&self, other: &Self) -> Result<(), Error> {
        let mut index = self.shared.index();
        for (queue, sibling) in [(self, other), (other, self)] {
            let state = index
                .queues
                .get_mut(&queue.id)
                .ok_or_else(|| queue.gone())?;
            state.sibling = Some(sibling.id);
        }
        Ok(())
    }

    /// A snapshot of the queue's statistics.
    pub fn stats(&self) -> Result<QueueStats, Error> {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id).ok_or_else(|| self.gone())?;
        Ok(stats::collect_queue_stats(&index, queue))
    }

    /// The number of pending records. Cheaper than [`Queue::stats`].
    pub fn pending_records(&self) -> u64 {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id);
        queue.map_or(0, |queue| index.pending(queue).records)
    }

    /// The stored size of the pending records. Cheaper than [`Queue::stats`].
    pub fn pending_bytes(&self) -> u64 {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id);
        queue.map_or(0, |queue| index.pending(queue).bytes)
    }

    /// Waits until the queue has pending records or is removed, or the WAL is closed. It needs much
    /// less memory than a waiting [`Reader`]. Cancel-safe.
    pub async fn until_pending(&self) {
        while self.release_if_empty() && !self.shared.is_closed() {
            self.wake.notified().await;
        }
        // A reader may be waiting for the same notification.
        self.wake.notify_one();
    }

    /// Returns whether the queue exists and is empty, and frees its buffers if so.
    fn release_if_empty(&self) -> bool {
        let index = &mut *self.shared.index();
        let queue = index.queues.get(&self.id);
        if queue.is_none_or(|queue| index.pending(queue).records > 0) {
            return false;
        }

        if let Some(queue) = index
            .queues
            .get_mut(&self.id)
            .filter(|queue| !queue.has_reader)
        {
            index.tails_bytes -= queue.release_buffers();
        }
        true
    }

    /// Records before this position have been dispatched, possibly before a restart, so the
    /// destination may have them.
    pub fn handed_out(&self) -> Position {
        let index = self.shared.index();
        let queue = index.queues.get(&self.id);
        queue.map_or(Position::default(), |queue| Position(queue.dispatched))
    }

    /// The end of the last [persisted watermark](crate::Reader::persist_watermark). Unlike
    /// [`Queue::handed_out`], it omits records that were read and never prepared for sending.
    pub fn read_watermark(&self) -> Position {
        Position(self.shared.read_watermark.get(self.id))
    }

    /// Records that nothing from `position` on has reached the destination although it was handed
    /// out, for example because the connection was refused. This lowers [`Queue::handed_out`], also
    /// across a restart. Does nothing while the queue has a reader.
    pub async fn retract_handed_out(&self, position: Position) {
        {
            let mut index = self.shared.index();
            let Some(queue) = index.queues.get_mut(&self.id) else {
                return;
            };
            if queue.has_reader || queue.dispatched <= position.0 {
                return;
            }
            queue.dispatched = position.0;
            queue.dispatched_before_restart = queue.dispatched_before_restart.min(position.0);
            index.dirty.insert(self.id);
        }

        self.shared.schedule_progress_write();
        // It fails only when the runtime shuts down.
        let _ = self.shared.write_watermark(self.id, position.0).await;
    }

    /// A close lower bound of the time at which the oldest pending record was accepted.
    pub fn oldest(&self) -> Option<SystemTime> {
        let index = self.shared.index();
        index
            .oldest_ms(index.queues.get(&self.id)?)
            .map(from_millis)
    }

    /// The most that the oldest pending record may have aged. Unlike [`Queue::age`], it includes
    /// time that is uncertain, so use it where assuming a young record would lose data.
    pub fn oldest_age_max(&self) -> Option<Duration> {
        let index = self.shared.index();
        let oldest = index.oldest(index.queues.get(&self.id)?)?;
        Some(self.shared.clock.age_max(oldest))
    }

    /// The time that is known to have passed since `time`, which was read from the wall clock for
    /// the record at `position` before its commit. It excludes steps of the wall clock, and the
    /// time between two boots of the host. Use it for every limit on age.
    pub fn age(&self, position: Position, time: SystemTime) -> Duration {
        self.shared.clock.age(position.with_time(time))
    }

    /// A time as in [`Queue::age`], plus the steps that the wall clock has made since. Use it for a
    /// record that moves to another WAL, which does not know these steps.
    pub fn corrected_time(&self, position: Position, time: SystemTime) -> SystemTime {
        from_millis(self.shared.clock.corrected_ms(position.with_time(time)))
    }

    fn gone(&self) -> Error {
        Error::NoQueue {
            queue: self.name.to_string(),
        }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queue").field(&self.name).finish()
    }
}

/// The target queues of an append, sorted once and reusable for many appends.
#[derive(Clone, Debug)]
pub struct QueueSet(QueueSetMembers);

#[derive(Clone, Debug)]
enum QueueSetMembers {
    /// The common case, which needs no allocation.
    One(Queue),
    Any {
        queues: Arc<[Queue]>,
        ids: Arc<[u32]>,
    },
}

impl QueueSet {
    /// Adds a queue if it is not in the set.
    pub fn insert(&mut self, queue: &Queue) {
        *self = self.queues().iter().chain([queue]).cloned().collect();
    }

    pub(crate) fn queues(&self) -> &[Queue] {
        match &self.0 {
            QueueSetMembers::One(queue) => std::slice::from_ref(queue),
            QueueSetMembers::Any { queues, .. } => queues,
        }
    }

    pub(crate) fn ids(&self) -> &[u32] {
        match &self.0 {
            QueueSetMembers::One(queue) => std::slice::from_ref(&queue.id),
            QueueSetMembers::Any { ids, .. } => ids,
        }
    }
}

impl From<Vec<Queue>> for QueueSet {
    fn from(mut queues: Vec<Queue>) -> Self {
        queues.sort_unstable_by_key(|queue| queue.id);
        queues.dedup_by_key(|queue| queue.id);
        Self(QueueSetMembers::Any {
            ids: queues.iter().map(|queue| queue.id).collect(),
            queues: queues.into(),
        })
    }
}

impl From<&Queue> for QueueSet {
    fn from(queue: &Queue) -> Self {
        Self(QueueSetMembers::One(queue.clone()))
    }
}

impl FromIterator<Queue> for QueueSet {
    fn from_iter<I: IntoIterator<Item = Queue>>(queues: I) -> Self {
        queues.into_iter().collect::<Vec<_>>().into()
    }
}
