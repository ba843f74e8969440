//! Selects the messages to copy from Kafka, and tracks them until they are delivered.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use engine::{batch::QueueKey, services::Services};
use kafka::{
    PartitionId,
    consumer::{ConsumedRecord, DeliveryWindow, OffsetCommit},
};
use tokio::time::Instant;

use crate::{
    assembly::ChunkAssembler,
    copies,
    cursor::{PartitionCursor, QueueHash, ReadPass},
    envelope::Envelope,
    lock,
};

/// The least that a record counts towards the window, which bounds the number of small records.
const RECORD_BYTES_MIN: u64 = 512;

/// A queue whose oldest copy has this age is stalled, and no longer counts towards the totals.
const STALL_AGE: Duration = Duration::from_secs(10);

/// Divides the window of a stalled queue, so that an outage does not copy a window per tenant.
const STALL_DIVISOR: u64 = 256;

/// The total of all queues, in windows, at which the group member pauses.
const HEAD_WINDOWS: u64 = 3;

/// The total at which catching up pauses. It is lower, so that a backlog does not delay new data.
const CATCH_UP_WINDOWS: u64 = 2;

/// The valid messages that one fetch returned for a partition.
pub(crate) struct PartitionBatch {
    pub(crate) partition: PartitionId,
    pub(crate) pass: ReadPass,
    pub(crate) messages: Vec<(QueueKey, Envelope, ConsumedRecord)>,
    /// The offset after the last message.
    pub(crate) end: i64,
}

/// The undelivered messages of one topic on this node.
pub(crate) struct QueueWindow {
    services: Services,
    /// The limit for each queue.
    bytes_max: u64,
    state: Mutex<WindowState>,
}

#[derive(Default)]
struct WindowState {
    partitions: BTreeMap<PartitionId, AssignedPartition>,
    queues: HashMap<QueueHash, QueuedMessages>,
}

#[derive(Default)]
struct AssignedPartition {
    cursor: PartitionCursor,
    chunks: HashMap<QueueHash, ChunkAssembler>,
    is_closing: bool,
}

#[derive(Default)]
struct QueuedMessages {
    queue: Option<wal::Queue>,
    messages: VecDeque<QueuedMessage>,
    bytes: u64,
}

struct QueuedMessage {
    partition: i32,
    offset: i64,
    tag: u64,
    bytes: u64,
    read_at: Instant,
    /// The record precedes this position in its queue. It is `None` until the record is in the WAL.
    end: Option<wal::Position>,
}

impl QueuedMessages {
    fn is_stalled(&self) -> bool {
        let oldest = self.messages.front();
        oldest.is_some_and(|message| message.read_at.elapsed() >= STALL_AGE)
    }

    fn remove_delivered(&mut self) {
        let pending = self.queue.as_ref().map(wal::Queue::first_pending);
        let is_delivered =
            |message: &QueuedMessage| message.end.is_some() && message.end <= pending;
        let delivered = self.messages.partition_point(is_delivered);
        for message in self.messages.drain(..delivered) {
            self.bytes -= message.bytes;
        }
    }
}

impl QueueWindow {
    pub(crate) fn new(services: Services, bytes_max: u64) -> Self {
        Self {
            services,
            bytes_max,
            state: Mutex::default(),
        }
    }

    /// Forgets the state of a previous reader, which may have stopped in the middle of a batch.
    pub(crate) fn clear(&self) {
        *lock(&self.state) = WindowState::default();
    }

    /// Returns the records to copy. The caller must report each to [`Self::copied`], in order,
    /// before it selects or revokes anything else.
    pub(crate) fn select(&self, batches: Vec<PartitionBatch>) -> Vec<(QueueKey, wal::Record)> {
        let mut state = self.undelivered();
        let (full, read_at) = (self.full_queues(&state), Instant::now());
        let has_space = |queue: QueueHash| !full.contains(&queue);
        let WindowState { partitions, queues } = &mut *state;
        let mut selected = Vec::new();
        for batch in batches {
            let Some(AssignedPartition { cursor, chunks, .. }) =
                partitions.get_mut(&batch.partition)
            else {
                continue;
            };
            for (key, envelope, message) in batch.messages {
                let hash = QueueHash::of(&key);
                let (mut offset, mut payload) = (message.offset, message.value.unwrap_or_default());
                if !cursor.select(batch.pass, hash, offset, has_space(hash)) {
                    continue;
                }
                if let Some(id) = envelope.chunk {
                    let Some(joined) = chunks.entry(hash).or_default().add(id, offset, payload)
                    else {
                        continue;
                    };
                    (offset, payload) = joined;
                }
                let mut record = envelope.into_record(payload, message.timestamp);
                let bytes =
                    RECORD_BYTES_MIN.max((record.payload.len() + record.attributes.len()) as u64);
                let queued = queues.entry(hash).or_default();
                queued.bytes += bytes;
                queued.messages.push_back(QueuedMessage {
                    partition: batch.partition.number,
                    offset,
                    tag: copies::tag(
                        &mut record,
                        batch.partition.number,
                        offset,
                        message.timestamp,
                    ),
                    bytes,
                    read_at,
                    end: None,
                });
                selected.push((key, record));
            }
            cursor.advance(batch.pass, batch.end, has_space);
        }
        selected
    }

    /// Records that the next selected record of `key` was committed to `queue`.
    pub(crate) fn copied(&self, key: &QueueKey, queue: wal::Queue) {
        if let Some(queued) = lock(&self.state).queues.get_mut(&QueueHash::of(key)) {
            let next = queued
                .messages
                .partition_point(|message| message.end.is_some());
            if let Some(message) = queued.messages.get_mut(next) {
                message.end = Some(queue.end());
            }
            // An idle queue can be removed and created again under the same name.
            queued.queue = Some(queue);
        }
    }

    /// For each partition, the oldest or newest offset of the deferred queues that have space.
    pub(crate) fn catch_up_offsets(&self, oldest: bool) -> BTreeMap<PartitionId, i64> {
        let state = self.undelivered();
        if self.must_pause(&state, CATCH_UP_WINDOWS) {
            return BTreeMap::new();
        }
        let full = self.full_queues(&state);
        let open = state
            .partitions
            .iter()
            .filter(|(_, assigned)| !assigned.is_closing);
        open.filter_map(|(id, assigned)| {
            let deferred = assigned.cursor.deferred.iter();
            let ready = deferred
                .filter(|(queue, _)| !full.contains(*queue))
                .map(|(_, next)| *next);
            let offset = if oldest { ready.min() } else { ready.max() };
            Some((id.clone(), offset?))
        })
        .collect()
    }

    /// Forgets partitions, and returns the tags of their undelivered records by queue.
    pub(crate) fn revoke(&self, partitions: &[PartitionId]) -> Vec<(wal::Queue, HashSet<u64>)> {
        let numbers: HashSet<i32> = partitions.iter().map(|id| id.number).collect();
        let (mut state, mut found) = (self.undelivered(), Vec::new());
        state
            .partitions
            .retain(|id, _| !numbers.contains(&id.number));
        for QueuedMessages {
            queue,
            messages,
            bytes,
        } in state.queues.values_mut()
        {
            let mut tags = HashSet::new();
            messages.retain(|message| {
                let is_revoked = numbers.contains(&message.partition);
                if is_revoked {
                    tags.insert(message.tag);
                    *bytes -= message.bytes;
                }
                !is_revoked
            });
            if !tags.is_empty() {
                found.extend(queue.clone().map(|queue| (queue, tags)));
            }
        }
        found
    }

    /// Stops waiting for messages that cannot arrive. `start` and `end` are the ends of the
    /// partition, fetched after `fetched`.
    pub(crate) fn expire(&self, partition: &PartitionId, fetched: Instant, start: i64, end: i64) {
        let mut state = lock(&self.state);
        let Some(AssignedPartition { cursor, chunks, .. }) = state.partitions.get_mut(partition)
        else {
            return;
        };
        if start >= cursor.head {
            cursor.deferred.clear();
        }
        chunks.retain(|queue, chunks| {
            let position = cursor.deferred.get(queue).unwrap_or(&cursor.head);
            chunks.expire(fetched, *position, end);
            chunks.first_offset().is_some()
        });
    }

    fn full_queues(&self, state: &WindowState) -> HashSet<QueueHash> {
        let full = state.queues.iter().filter(|(_, queued)| {
            let divisor = if queued.is_stalled() {
                STALL_DIVISOR
            } else {
                1
            };
            queued.bytes >= self.bytes_max / divisor
        });
        full.map(|(queue, _)| *queue).collect()
    }

    fn must_pause(&self, state: &WindowState, windows: u64) -> bool {
        let moving = state.queues.values().filter(|queued| !queued.is_stalled());
        let bytes: u64 = moving.map(|queued| queued.bytes.min(self.bytes_max)).sum();
        self.services.shutdown().is_draining() || bytes / windows >= self.bytes_max
    }

    fn undelivered(&self) -> MutexGuard<'_, WindowState> {
        let mut state = lock(&self.state);
        state.queues.retain(|_, queued| {
            queued.remove_delivered();
            !queued.messages.is_empty()
        });
        state
    }
}

impl DeliveryWindow for QueueWindow {
    fn is_full(&self) -> bool {
        self.must_pause(&self.undelivered(), HEAD_WINDOWS)
    }

    fn open(&self, partition: &PartitionId, commit: &OffsetCommit) -> i64 {
        let assigned = AssignedPartition {
            cursor: PartitionCursor::restore(commit),
            ..AssignedPartition::default()
        };
        let head = assigned.cursor.head;
        lock(&self.state)
            .partitions
            .insert(partition.clone(), assigned);
        head
    }

    fn drain(&self, partitions: &[PartitionId]) -> bool {
        let numbers: HashSet<i32> = partitions.iter().map(|id| id.number).collect();
        let mut state = self.undelivered();
        for (id, assigned) in &mut state.partitions {
            assigned.is_closing |= numbers.contains(&id.number);
        }
        let mut messages = state.queues.values().flat_map(|queued| &queued.messages);
        !messages.any(|message| numbers.contains(&message.partition))
    }

    fn commits(&self) -> BTreeMap<PartitionId, OffsetCommit> {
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
        commits
    }
}
