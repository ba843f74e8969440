//! Selects the messages to copy from Kafka, and tracks them until they are delivered.

mod backlog;
mod partition;
mod queued;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Weak,
    time::Duration,
};

use bytes::Bytes;
use engine::{batch::QueueKey, services::Services};
use kafka::{
    PartitionId,
    consumer::{DeliveryWindow, OffsetCommit},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use self::{
    backlog::FenceOffsets,
    partition::AssignedPartition,
    queued::{QueuedMessage, QueuedMessages},
};
use crate::{
    copies::{self, CopyOrigin},
    cursor::{QueueHash, ReadPass},
    envelope::Envelope,
    order::{GroupOrder, LEAD_MAX, MessageTime, RESUME_LEAD},
};

/// The least that a record counts towards the window, which bounds the number of small records.
const RECORD_BYTES_MIN: u64 = 512;

/// Every queue may hold this fraction (1/n) of a window, whatever the others hold.
const GUARANTEE_DIVISOR: u64 = 256;

/// The number of windows that the moving queues share. The stalled queues share one.
const MOVING_WINDOWS: u64 = 3;

/// The age of a queue's oldest copy at which the later ones are checked one by one.
const OVERTAKEN_AGE: Duration = Duration::from_secs(1);

/// A valid message.
pub(crate) struct LogMessage {
    pub(crate) key: QueueKey,
    pub(crate) queue: QueueHash,
    pub(crate) envelope: Envelope,
    pub(crate) payload: Bytes,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) time: MessageTime,
    pub(crate) is_ordered: bool,
}

/// The valid messages that one fetch returned for a partition.
pub(crate) struct PartitionBatch {
    pub(crate) partition: PartitionId,
    pub(crate) pass: ReadPass,
    pub(crate) messages: Vec<LogMessage>,
    /// The offset after the last message.
    pub(crate) end: i64,
}

/// The partitions that this node owns.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PartitionAssignment {
    /// It grows with every change.
    pub(crate) generation: u64,
    pub(crate) partitions: BTreeSet<i32>,
}

/// The progress of all partitions at one time.
pub(crate) struct WindowCheckpoint {
    generation: u64,
    commits: BTreeMap<PartitionId, OffsetCommit>,
}

/// The undelivered messages of one topic on this node.
pub(crate) struct QueueWindow {
    services: Services,
    /// See [`CopyOrigin::topic`].
    pub(crate) topic_hash: u64,
    /// The limit for each queue.
    bytes_max: u64,
    state: Mutex<WindowState>,
}

#[derive(Default)]
struct WindowState {
    partitions: BTreeMap<PartitionId, AssignedPartition>,
    queues: HashMap<QueueHash, QueuedMessages>,
    order: GroupOrder,
    fences: HashMap<QueueHash, Weak<FenceOffsets>>,
    /// The highest number of partitions that a writer has used.
    partition_count: u32,
}

/// Merges batches by the time of writing, and keeps the order of each. Returns the index of the batch
/// with each message.
fn merge_by_time(batches: &mut [PartitionBatch]) -> Vec<(i64, usize, LogMessage)> {
    let mut merged = Vec::new();
    for (index, batch) in batches.iter_mut().enumerate() {
        let mut latest = 0;
        for message in batch.messages.drain(..) {
            latest = message.time.written.max(latest);
            merged.push((latest, index, message));
        }
    }
    merged.sort_by_key(|(time, ..)| *time);
    merged
}

impl QueueWindow {
    pub(crate) fn new(services: Services, topic_hash: u64, bytes_max: u64) -> Self {
        Self {
            services,
            topic_hash,
            bytes_max,
            state: Mutex::default(),
        }
    }

    /// Forgets the state of a previous reader, which may have stopped in the middle of a batch.
    pub(crate) fn clear(&self) {
        *self.state.lock() = WindowState::default();
    }

    pub(crate) fn assignment(&self) -> PartitionAssignment {
        let state = self.state.lock();
        PartitionAssignment {
            generation: state.order.generation,
            partitions: state.partitions.keys().map(|id| id.number).collect(),
        }
    }

    /// Records that the parked records of an assignment are in the local queues.
    pub(crate) fn set_restored(&self, assignment: &PartitionAssignment) {
        for assigned in self.state.lock().partitions.values_mut() {
            assigned.is_restored |= assigned.generation <= assignment.generation;
        }
    }

    /// Whether messages would be deferred only because the assignment is new.
    pub(crate) fn is_preparing(&self) -> bool {
        let state = self.state.lock();
        state.order.changed_at.is_some() && state.order.progress.is_none()
            || state
                .partitions
                .values()
                .any(|assigned| !assigned.is_restored)
    }

    /// Returns the records to copy. The caller must report each to [`Self::copied`], in order,
    /// before it selects or revokes anything else.
    pub(crate) fn select(&self, mut batches: Vec<PartitionBatch>) -> Vec<(QueueKey, wal::Record)> {
        let state = &mut *self.undelivered();
        let full = self.full_queues(state);
        let read_at = Instant::now();

        let mut selected = Vec::new();
        for (_, index, message) in merge_by_time(&mut batches) {
            if message.time.partitions > state.partition_count
                && std::mem::replace(&mut state.partition_count, message.time.partitions) > 0
            {
                state.order.record_change();
            }

            let batch = &batches[index];
            let partition = batch.partition.number;
            let time = message.is_ordered.then_some(message.time);
            let is_admitted = !full.contains(&message.queue)
                && state.admits(message.queue, partition, message.offset, time, LEAD_MAX);
            let Some(assigned) = state.partitions.get_mut(&batch.partition) else {
                continue;
            };
            if !assigned.select(batch.pass, &message, is_admitted && assigned.is_restored) {
                continue;
            }

            let joined = match message.envelope.chunk {
                Some(id) => assigned.chunks.entry(message.queue).or_default().add(
                    id,
                    message.offset,
                    message.payload,
                ),
                None => Some((message.offset, message.payload)),
            };
            let Some((offset, payload)) = joined else {
                continue;
            };
            let tag = copies::compute_tag(&payload, partition, offset, message.timestamp);
            let mut record = message.envelope.into_record(payload, message.timestamp);
            CopyOrigin {
                topic: self.topic_hash,
                partition,
                tag,
            }
            .write(&mut record);
            state
                .queues
                .entry(message.queue)
                .or_default()
                .push(QueuedMessage {
                    partition,
                    offset,
                    tag,
                    bytes: RECORD_BYTES_MIN
                        .max((record.payload.len() + record.attributes.len()) as u64),
                    items: record.items,
                    sampled: message.time.sampled,
                    partition_count: message.time.partitions,
                    read_at,
                    end: None,
                    position: None,
                });
            selected.push((message.key, record));
        }

        for batch in batches {
            if let Some(assigned) = state.partitions.get_mut(&batch.partition) {
                assigned.cursor.advance(batch.pass, batch.end);
                assigned.prune_unread();
            }
        }
        selected
    }

    /// Records that the next selected record of `key` is in `queue`, at `position` if that is known.
    pub(crate) fn copied(
        &self,
        key: &QueueKey,
        queue: wal::Queue,
        position: Option<wal::Position>,
    ) {
        if let Some(queued) = self.state.lock().queues.get_mut(&QueueHash::from_key(key)) {
            let next = queued
                .messages
                .partition_point(|message| message.end.is_some());
            if let Some(message) = queued.messages.get_mut(next) {
                message.end = Some(queue.end());
                message.position = position;
            }
            // An idle queue can be removed and created again under the same name.
            queued.queue = Some(queue);
        }
    }

    /// Forgets the copies that were finished while an earlier one is pending. The caller must keep
    /// records from being copied meanwhile.
    pub(crate) async fn remove_finished(&self) -> Result<(), wal::Error> {
        let mut overtaken = Vec::new();
        for (hash, queued) in &self.undelivered().queues {
            if let Some(queue) = &queued.queue
                && queued
                    .messages
                    .front()
                    .is_some_and(|message| message.read_at.elapsed() >= OVERTAKEN_AGE)
                && queue.pending_records() != queued.messages.len() as u64
            {
                overtaken.push((*hash, queue.clone(), queued.located_end));
            }
        }

        for (hash, queue, from) in overtaken {
            let end = queue.end();
            let pending = copies::find_pending(&queue, from).await?;
            let positions: HashMap<_, _> = pending
                .into_iter()
                .map(|(position, origin)| (origin.tag, position))
                .collect();
            if let Some(queued) = self.state.lock().queues.get_mut(&hash) {
                queued.located_end = end;
                queued.retain(|message| {
                    message.position = message
                        .position
                        .or_else(|| positions.get(&message.tag).copied());
                    message.end.is_none()
                        || message
                            .position
                            .is_some_and(|position| queue.is_pending(position))
                });
            }
        }
        Ok(())
    }

    /// For each partition, the oldest or newest offset of the deferred queues that can continue.
    pub(crate) fn catch_up_offsets(&self, oldest: bool) -> BTreeMap<PartitionId, i64> {
        if self.is_full() {
            return BTreeMap::new();
        }

        let state = self.undelivered();
        let full = self.full_queues(&state);
        let open = state
            .partitions
            .iter()
            .filter(|(_, assigned)| assigned.is_restored && !assigned.is_closing);
        open.filter_map(|(id, assigned)| {
            let ready = assigned.cursor.deferred.iter().filter_map(|(queue, next)| {
                let ordered = assigned
                    .unread
                    .get(queue)
                    .filter(|unread| unread.is_ordered);
                let time = ordered.map(|unread| unread.front);
                let is_ready = !full.contains(queue)
                    && state.admits(*queue, id.number, *next, time, RESUME_LEAD);
                is_ready.then_some(*next)
            });
            let offset = if oldest { ready.min() } else { ready.max() };
            Some((id.clone(), offset?))
        })
        .collect()
    }

    /// Forgets partitions, and returns the tags of their undelivered records by queue.
    pub(crate) fn revoke(&self, partitions: &[PartitionId]) -> Vec<(wal::Queue, HashSet<u64>)> {
        let numbers: HashSet<i32> = partitions.iter().map(|id| id.number).collect();
        let mut state = self.undelivered();
        state
            .partitions
            .retain(|id, _| !numbers.contains(&id.number));
        state.order.record_change();

        let mut undelivered = Vec::new();
        for queued in state.queues.values_mut() {
            let mut tags = HashSet::new();
            queued.retain(|message| {
                let is_revoked = numbers.contains(&message.partition);
                tags.extend(is_revoked.then_some(message.tag));
                !is_revoked
            });
            if !tags.is_empty() {
                queued.reset_newest_sample();
                undelivered.extend(queued.queue.clone().map(|queue| (queue, tags)));
            }
        }
        undelivered
    }

    /// Stops waiting for messages that cannot arrive. `start` and `end` are the ends of the
    /// partition, fetched after `fetched`.
    pub(crate) fn expire(&self, partition: &PartitionId, fetched: Instant, start: i64, end: i64) {
        let mut state = self.state.lock();
        let Some(assigned) = state.partitions.get_mut(partition) else {
            return;
        };
        if start >= assigned.cursor.head {
            assigned.cursor.deferred.clear();
            assigned.prune_unread();
        }

        let AssignedPartition { cursor, chunks, .. } = assigned;
        chunks.retain(|queue, chunks| {
            let position = cursor.deferred.get(queue).unwrap_or(&cursor.head);
            chunks.expire(fetched, *position, end);
            chunks.first_offset().is_some()
        });
    }

    /// Returns the current progress, which is committed once it is passed to [`Self::publish`].
    pub(crate) fn checkpoint(&self) -> WindowCheckpoint {
        let state = self.undelivered();
        let mut pending = HashMap::<i32, Vec<(QueueHash, i64)>>::new();
        for (queue, queued) in &state.queues {
            for message in &queued.messages {
                pending
                    .entry(message.partition)
                    .or_default()
                    .push((*queue, message.offset));
            }
        }
        let mut commits = BTreeMap::new();
        for (id, assigned) in &state.partitions {
            let chunks = assigned.chunks.iter();
            let partial =
                chunks.filter_map(|(queue, chunks)| Some((*queue, chunks.first_offset()?)));
            let copied = pending.remove(&id.number).unwrap_or_default();
            commits.insert(id.clone(), assigned.cursor.commit(partial.chain(copied)));
        }
        WindowCheckpoint {
            generation: state.order.generation,
            commits,
        }
    }

    pub(crate) fn publish(&self, checkpoint: WindowCheckpoint) {
        let mut state = self.state.lock();
        for (id, commit) in checkpoint.commits {
            if let Some(assigned) = state.partitions.get_mut(&id)
                && assigned.generation <= checkpoint.generation
            {
                assigned.checkpoint = commit;
            }
        }
    }

    fn full_queues(&self, state: &WindowState) -> HashSet<QueueHash> {
        let guaranteed = (self.bytes_max / GUARANTEE_DIVISOR).max(1);
        let large = state
            .queues
            .iter()
            .filter(|(_, queued)| queued.bytes >= guaranteed);
        let (stalled, moving): (Vec<_>, Vec<_>) =
            large.partition(|(_, queued)| queued.is_stalled());

        let mut full = HashSet::new();
        for (queues, windows) in [(stalled, 1), (moving, MOVING_WINDOWS)] {
            let share = self.bytes_max / (queues.len() as u64).div_ceil(windows).max(1);
            full.extend(
                queues
                    .into_iter()
                    .filter(|(_, queued)| queued.bytes >= share)
                    .map(|(queue, _)| *queue),
            );
        }
        full
    }

    fn undelivered(&self) -> MutexGuard<'_, WindowState> {
        let mut state = self.state.lock();
        state.queues.retain(|_, queued| {
            queued.remove_passed();
            !queued.is_unused()
        });
        state
    }
}

impl DeliveryWindow for QueueWindow {
    /// The group member reads on while queues are full, because it counts their messages.
    fn is_full(&self) -> bool {
        self.services.shutdown().is_draining()
    }

    fn open(&self, partition: &PartitionId, commit: &OffsetCommit) -> i64 {
        let mut state = self.state.lock();
        state.order.record_change();
        let assigned = AssignedPartition::new(commit, state.order.generation);
        let head = assigned.cursor.head;
        state.partitions.insert(partition.clone(), assigned);
        head
    }

    fn drain(&self, partitions: &[PartitionId]) -> bool {
        let numbers: HashSet<i32> = partitions.iter().map(|id| id.number).collect();
        let mut state = self.undelivered();
        for (id, assigned) in &mut state.partitions {
            assigned.is_closing |= numbers.contains(&id.number);
        }
        if state
            .queues
            .values()
            .flat_map(|queued| &queued.messages)
            .any(|message| numbers.contains(&message.partition))
        {
            return false;
        }
        drop(state);

        let current = self.checkpoint().commits;
        let published = self.commits();
        partitions
            .iter()
            .all(|id| current.get(id) == published.get(id))
    }

    fn commits(&self) -> BTreeMap<PartitionId, OffsetCommit> {
        let state = self.state.lock();
        state
            .partitions
            .iter()
            .map(|(id, assigned)| (id.clone(), assigned.checkpoint.clone()))
            .collect()
    }
}
