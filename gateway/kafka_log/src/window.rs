//! Tracks the messages that were read from Kafka and are not delivered yet.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::{Mutex, MutexGuard},
};

use engine::services::Services;
use kafka::{PartitionId, consumer::DeliveryWindow};

use crate::{assembly::ChunkAssembler, lock};

/// The least that a record counts towards the window, which bounds the number of small records.
const RECORD_BYTES_MIN: u64 = 512;

/// The undelivered messages of one topic on this node.
pub(crate) struct QueueWindow {
    services: Services,
    bytes_max: u64,
    queued: Mutex<QueuedMessages>,
    pub(crate) chunks: Mutex<HashMap<PartitionId, ChunkAssembler>>,
    /// The first offsets of the batch that is on its way to the queues. A joined payload can start
    /// before the batch.
    pub(crate) copying: Mutex<Vec<(PartitionId, i64)>>,
}

#[derive(Default)]
struct QueuedMessages {
    by_queue: HashMap<String, (wal::Queue, VecDeque<QueuedMessage>)>,
    bytes: u64,
}

struct QueuedMessage {
    partition: PartitionId,
    offset: i64,
    tag: u64,
    bytes: u64,
    /// The record precedes this position in its queue.
    end: wal::Position,
}

impl QueueWindow {
    pub(crate) fn new(services: Services, bytes_max: u64) -> Self {
        Self {
            services,
            bytes_max,
            queued: Mutex::default(),
            chunks: Mutex::default(),
            copying: Mutex::default(),
        }
    }

    /// Adds a message whose record was just committed to `queue`.
    pub(crate) fn add(
        &self,
        queue: wal::Queue,
        partition: PartitionId,
        offset: i64,
        tag: u64,
        bytes: u64,
    ) {
        let (bytes, end) = (bytes.max(RECORD_BYTES_MIN), queue.end());
        let mut queued = lock(&self.queued);
        queued.bytes += bytes;
        let entry = queued.by_queue.entry(queue.name().to_owned());
        let (handle, messages) = entry.or_insert_with(|| (queue.clone(), VecDeque::new()));
        // An idle queue can be removed and created again under the same name.
        *handle = queue;
        messages.push_back(QueuedMessage {
            partition,
            offset,
            tag,
            bytes,
            end,
        });
    }

    /// The tags of the undelivered records of these partitions, by queue.
    pub(crate) fn tags_of(&self, partitions: &[PartitionId]) -> Vec<(wal::Queue, HashSet<u64>)> {
        let mut found = Vec::new();
        for (queue, messages) in self.undelivered().by_queue.values() {
            let wanted = messages
                .iter()
                .filter(|message| partitions.contains(&message.partition));
            let tags: HashSet<u64> = wanted.map(|message| message.tag).collect();
            if !tags.is_empty() {
                found.push((queue.clone(), tags));
            }
        }
        found
    }

    fn undelivered(&self) -> MutexGuard<'_, QueuedMessages> {
        let mut queued = lock(&self.queued);
        let QueuedMessages { by_queue, bytes } = &mut *queued;
        by_queue.retain(|_, (queue, messages)| {
            let pending = queue.first_pending();
            let delivered = messages.partition_point(|message| message.end <= pending);
            *bytes -= messages
                .drain(..delivered)
                .map(|message| message.bytes)
                .sum::<u64>();
            !messages.is_empty()
        });
        queued
    }
}

impl DeliveryWindow for QueueWindow {
    fn is_full(&self) -> bool {
        self.services.shutdown().is_draining() || self.undelivered().bytes >= self.bytes_max
    }

    fn first_pending(&self) -> BTreeMap<PartitionId, i64> {
        let mut first = BTreeMap::<PartitionId, i64>::new();
        let mut lower = |partition: &PartitionId, offset: i64| {
            let lowest = first.entry(partition.clone()).or_insert(offset);
            *lowest = offset.min(*lowest);
        };
        // In the order in which messages move, so that a moving message is seen at least once.
        for (partition, chunks) in lock(&self.chunks).iter() {
            if let Some(offset) = chunks.first_offset() {
                lower(partition, offset);
            }
        }
        for (partition, offset) in lock(&self.copying).iter() {
            lower(partition, *offset);
        }
        for (_, messages) in self.undelivered().by_queue.values() {
            for message in messages {
                lower(&message.partition, message.offset);
            }
        }
        first
    }
}
