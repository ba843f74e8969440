//! Replicates a destination's parked records and dead letters.
//!
//! They can wait for days and finish in any order, so an offset cannot describe them. A compacted
//! topic has a key for each, which is deleted when the record leaves its local queue. Each record
//! belongs to a partition of the destination's topic, and the owner of that partition has the local copy.

mod local;

use std::{
    collections::{BTreeSet, HashMap, HashSet, hash_map::Entry},
    time::Duration,
};

use bytes::{Buf, Bytes};
use engine::{
    batch::{QueueKey, QueueKind, QueueLocation, Signal, Tenant, component_of},
    delivery::DeadLetters,
};
use kafka::{PartitionId, consumer::ConsumedRecord, producer::ProducerMessage};
use tokio::time::Instant;

use self::local::{LocalRecords, record_id};
use crate::{
    assembly::ChunkAssembler,
    compacted::CompactedPartition,
    copies::{self, CopyOrigin},
    envelope::{ChunkId, Envelope, EnvelopeError, HeldPlacement, unix_milliseconds},
    reader::{CopyError, TopicReader},
    settings::held_topic,
};

/// How often creating the topic is attempted while that is not allowed.
const CREATE_INTERVAL: Duration = Duration::from_secs(60);

/// The number of records that one write deletes.
const DELETIONS_MAX: usize = 10_000;

/// Each kind has the partition with its number, so that many letters do not delay parked data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeldKind {
    Parked = 0,
    DeadLetters = 1,
}

/// A record in the compacted topic.
struct StoredRecord {
    /// See [`HeldPlacement::partition`].
    partition: i32,
    /// No chunk precedes this offset.
    offset: i64,
    chunks: u32,
    is_complete: bool,
}

/// Keeps the local records of one kind and the compacted topic equal. All methods are cancel safe.
pub(crate) struct HeldReplica<'a> {
    reader: &'a TopicReader,
    kind: HeldKind,
    topic: CompactedPartition<'a>,
    local: LocalRecords,
    stored: HashMap<u64, StoredRecord>,
    /// The local records that another node has finished.
    deleted: HashSet<u64>,
    /// The offset up to which `stored` is current, or `None` if the topic is not known to exist.
    next_offset: Option<i64>,
    next_creation: Instant,
    has_removed_renamed: bool,
}

fn encode_key(id: u64, chunk: u32) -> Option<Bytes> {
    Some(
        [&id.to_be_bytes()[..], &chunk.to_be_bytes()]
            .concat()
            .into(),
    )
}

fn decode_id(message: &ConsumedRecord) -> Option<u64> {
    message.key.clone()?.try_get_u64().ok()
}

impl<'a> HeldReplica<'a> {
    pub(crate) fn new(reader: &'a TopicReader, kind: HeldKind) -> Self {
        Self {
            reader,
            kind,
            topic: CompactedPartition {
                log: &reader.log,
                id: PartitionId {
                    topic: held_topic(&reader.topic.name).into(),
                    number: kind as i32,
                },
                group: reader.topic.name.clone(),
            },
            local: LocalRecords::default(),
            stored: HashMap::new(),
            deleted: HashSet::new(),
            next_offset: None,
            next_creation: Instant::now(),
            has_removed_renamed: false,
        }
    }

    pub(crate) fn has_records(&self) -> bool {
        self.local
            .queues
            .values()
            .any(|tracked| !tracked.ids.is_empty())
    }

    /// The local queues of this kind whose destination a filter selects.
    fn queue_names(&self, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        self.reader.log.ctx.services().wal().queue_names(|name| {
            let kind = QueueKind::parse(name);
            let is_held = match self.kind {
                HeldKind::Parked => kind.location().is_bypassed(),
                HeldKind::DeadLetters => kind.is_dead_letters(),
            };
            is_held && kind.owner().is_some_and(&is_selected)
        })
    }

    /// Scans the local queues, and returns the records to pass to [`Self::delete_finished`].
    async fn scan_local(&mut self) -> Result<Vec<u64>, wal::Error> {
        let wal = self.reader.log.ctx.services().wal();
        let names = self.queue_names(|owner| *owner == *self.reader.destination);
        self.local.scan(wal, names).await
    }

    /// Writes the new local records to Kafka. Returns those to pass to [`Self::delete_finished`].
    pub(crate) async fn write_new(&mut self) -> Result<Vec<u64>, CopyError> {
        let finished = self.scan_local().await?;
        if !self.has_records() || !self.ensure_topic().await? {
            return Ok(finished);
        }

        for tracked in self.local.queues.values_mut() {
            while tracked.written_end < tracked.scanned_end {
                let (records, next) =
                    copies::read_pending(&tracked.queue, tracked.written_end, tracked.scanned_end)
                        .await?;
                let mut messages = Vec::new();
                let mut written = Vec::new();
                for (position, record) in records {
                    if let Some(&id) = tracked.ids.get(&position)
                        && !self.deleted.contains(&id)
                        && self
                            .stored
                            .get(&id)
                            .is_none_or(|stored| !stored.is_complete)
                        && let Some((partition, chunks)) =
                            encode_record(self.reader, tracked.queue.name(), id, &record)
                    {
                        let offset = self.next_offset.unwrap_or_default();
                        written.push((
                            id,
                            StoredRecord {
                                partition,
                                offset,
                                chunks: chunks.len() as u32,
                                is_complete: true,
                            },
                        ));
                        messages.extend(chunks);
                    }
                }

                self.topic.write(messages).await?;
                self.stored.extend(written);
                tracked.written_end = next;
            }
        }
        Ok(finished)
    }

    /// Deletes records from Kafka that have left the local queues.
    pub(crate) async fn delete_finished(&mut self, mut ids: Vec<u64>) -> Result<(), CopyError> {
        ids.retain(|id| self.local.contains(*id) && !self.local.is_pending(*id));
        for ids in ids.chunks(DELETIONS_MAX) {
            let mut tombstones = Vec::new();
            for &id in ids {
                let chunks = self.stored.get(&id).map_or(0, |stored| stored.chunks);
                tombstones.extend((0..chunks).map(|chunk| ProducerMessage {
                    key: encode_key(id, chunk),
                    ..ProducerMessage::default()
                }));
            }

            self.topic.write(tombstones).await?;
            for id in ids {
                self.stored.remove(id);
                self.local.forget(*id);
            }
        }
        Ok(())
    }

    /// Makes the local queues hold exactly the stored records of these partitions.
    pub(crate) async fn follow_assignment(
        &mut self,
        owned: &BTreeSet<i32>,
    ) -> Result<(), CopyError> {
        self.scan_local().await?;
        self.read_changes().await?;
        if !self.has_removed_renamed && !self.stored.is_empty() {
            self.remove_renamed().await?;
        }
        self.has_removed_renamed = true;

        // A recreated topic can have fewer partitions.
        let layout = self.reader.topic.state.lock().layout;
        let count = layout.map_or(i32::MAX, |layout| layout.partitions.get() as i32);
        let is_owned = |stored: &StoredRecord| {
            owned.contains(&stored.partition) || owned.contains(&0) && stored.partition >= count
        };
        let released = self.local.release(|id| {
            self.deleted.contains(&id)
                || self
                    .stored
                    .get(&id)
                    .is_some_and(|stored| stored.is_complete && !is_owned(stored))
        });
        for (queue, positions) in released {
            copies::remove_records(self.reader.log.ctx.services(), &queue, positions).await?;
        }
        self.deleted.clear();

        let missing = self.stored.iter().filter(|(id, stored)| {
            stored.is_complete && is_owned(stored) && !self.local.contains(**id)
        });
        let missing = missing.map(|(id, stored)| (*id, stored.offset)).collect();
        self.restore(missing).await
    }

    /// Removes the stored records from the queues that an endpoint had before it was edited.
    async fn remove_renamed(&self) -> Result<(), wal::Error> {
        let services = self.reader.log.ctx.services();
        let destination = &*self.reader.destination;
        let running = services.queues().destinations();
        let names = self.queue_names(|owner| {
            owner != destination
                && component_of(owner) == component_of(destination)
                && running.iter().all(|name| **name != *owner)
        });

        let mut renamed = LocalRecords::default();
        renamed.scan(services.wal(), names).await?;
        let released = renamed.release(|id| {
            self.stored
                .get(&id)
                .is_some_and(|stored| stored.is_complete)
        });
        for (queue, positions) in released {
            copies::remove_records(services, &queue, positions).await?;
        }
        Ok(())
    }

    async fn ensure_topic(&mut self) -> Result<bool, CopyError> {
        if self.next_offset.is_none() && Instant::now() >= self.next_creation {
            if self.topic.exists().await?
                || self
                    .topic
                    .create(2, "parked data and dead letters are not replicated")
                    .await?
            {
                self.read_changes().await?;
                self.next_offset.get_or_insert(0);
            } else {
                self.next_creation = Instant::now() + CREATE_INTERVAL;
            }
        }
        Ok(self.next_offset.is_some())
    }

    /// Brings `stored` up to date.
    async fn read_changes(&mut self) -> Result<(), CopyError> {
        let offsets = if self.topic.exists().await? {
            Some(self.topic.offsets().await?)
        } else {
            None
        };
        // If the topic was deleted, the local records are written again.
        if offsets.as_ref().map(|offsets| offsets.end) < self.next_offset {
            self.next_offset = None;
            self.stored.clear();
            for tracked in self.local.queues.values_mut() {
                tracked.written_end = wal::Position::default();
            }
        }
        let Some(offsets) = offsets else {
            return Ok(());
        };

        let mut scan = self
            .topic
            .scan(offsets.start.max(self.next_offset.unwrap_or_default())..offsets.end)?;
        while let Some(messages) = scan.next_batch().await? {
            for message in &messages {
                self.apply_change(message)?;
            }
        }
        self.next_offset = Some(offsets.end);
        Ok(())
    }

    fn apply_change(&mut self, message: &ConsumedRecord) -> Result<(), EnvelopeError> {
        let Some(id) = decode_id(message) else {
            return Ok(());
        };
        if message.value.is_none() {
            self.stored.remove(&id);
            self.deleted.extend(self.local.is_pending(id).then_some(id));
            return Ok(());
        }

        let (held, chunk) = match Envelope::read(message, self.reader.family) {
            Ok((
                _,
                Envelope {
                    held: Some(held),
                    chunk,
                    ..
                },
            )) => (held, chunk),
            Ok(_) | Err(EnvelopeError::Invalid) => return Ok(()),
            Err(error) => return Err(error),
        };
        let stored = self.stored.entry(id).or_insert(StoredRecord {
            partition: held.partition,
            offset: message.offset,
            chunks: 1,
            is_complete: false,
        });
        // If two nodes wrote the record, all must agree on its owner.
        stored.partition = held.partition;
        stored.chunks = stored.chunks.max(chunk.map_or(1, |chunk| chunk.count));
        stored.is_complete |= chunk.is_none_or(|chunk| chunk.index + 1 == chunk.count);
        self.deleted.remove(&id);
        Ok(())
    }

    /// Copies records to the local queues, given their IDs and offsets.
    async fn restore(&mut self, mut missing: HashMap<u64, i64>) -> Result<(), CopyError> {
        let (Some(&start), Some(end)) = (missing.values().min(), self.next_offset) else {
            return Ok(());
        };
        let services = self.reader.log.ctx.services();
        // A consumer finds the series and streams of parked records when it starts again.
        let mut stopped_consumers = HashMap::new();
        let mut chunks = ChunkAssembler::default();

        let mut scan = self.topic.scan(start..end)?;
        while !missing.is_empty()
            && let Some(messages) = scan.next_batch().await?
        {
            let mut appends = Vec::new();
            let mut ids = Vec::new();
            let mut items = 0;
            for message in messages {
                let id = decode_id(&message).filter(|id| missing.contains_key(id));
                let (Some(id), Ok((key, envelope))) =
                    (id, Envelope::read(&message, self.reader.family))
                else {
                    continue;
                };
                let value = message.value.unwrap_or_default();
                let joined = match envelope.chunk {
                    // After compaction, the chunks can be those of several writes.
                    Some(chunk) => chunks.add(
                        ChunkId {
                            payload: id ^ u64::from(chunk.count),
                            ..chunk
                        },
                        message.offset,
                        value,
                    ),
                    None => Some((message.offset, value)),
                };
                let (Some((_, payload)), Some(held)) = (joined, envelope.held) else {
                    continue;
                };

                let record = envelope.into_record(payload, message.timestamp);
                let queue = self.open_queue(&key, held.level, &record).await?;
                if record_id(queue.name(), &record) != id {
                    continue;
                }
                if self.kind == HeldKind::Parked {
                    items += record.items;
                    for name in [
                        key.queue_name(&self.reader.destination, QueueLocation::First),
                        queue.name().to_owned(),
                    ] {
                        if let Entry::Vacant(entry) = stopped_consumers.entry(name) {
                            let guard = services.queues().lock_of(entry.key()).preempt().await;
                            entry.insert(guard);
                        }
                    }
                }
                missing.remove(&id);
                ids.push(id);
                appends.push(wal::Append {
                    queues: (&queue).into(),
                    record,
                });
            }

            services.wal().commit(appends).await?;
            self.reader.topic.counters.read.inc_by(items);
            for id in ids {
                self.local.expect(id);
            }
        }

        // The rest was deleted and compacted meanwhile, or its write failed.
        self.stored.retain(|id, _| !missing.contains_key(id));
        Ok(())
    }

    async fn open_queue(
        &self,
        key: &QueueKey,
        level: u64,
        record: &wal::Record,
    ) -> Result<wal::Queue, wal::Error> {
        let reader = self.reader;
        if self.kind == HeldKind::DeadLetters {
            let letters = DeadLetters::of_gateway(reader.log.ctx.services());
            return letters
                .queue_for_records(
                    &reader.destination,
                    key.tenant.as_str(),
                    std::slice::from_ref(record),
                )
                .await;
        }

        // The engine looks for parked data only if the first level exists.
        reader.open_queue(key, QueueLocation::Parked(1)).await?;
        reader
            .open_queue(key, QueueLocation::from_stored_level(level))
            .await
    }
}

/// Returns the partition that a record belongs to, and its messages.
fn encode_record(
    reader: &TopicReader,
    queue: &str,
    id: u64,
    record: &wal::Record,
) -> Option<(i32, Vec<ProducerMessage>)> {
    let kind = QueueKind::parse(queue);
    let key = match kind {
        // A letter has its signal in its attributes.
        QueueKind::DeadLetters { tenant, .. } => QueueKey {
            signal: Signal::Logs,
            tenant: Tenant::new(tenant).ok()?,
        },
        _ => kind.owner_and_key()?.1,
    };
    let partition = match CopyOrigin::read(record) {
        Some(origin) => origin.partition,
        None => reader
            .topic
            .window
            .assignment()
            .partitions
            .pop_first()
            .unwrap_or_default(),
    };

    let mut envelope = Envelope::new(reader.family, &key, record);
    envelope.held = Some(HeldPlacement {
        partition,
        level: kind.location().stored_level(),
        accepted_at: unix_milliseconds(record.accepted_at),
    });
    let Some(mut messages) =
        envelope.into_messages(&record.payload, 0, reader.log.settings.message_bytes_max)
    else {
        tracing::warn!(
            queue,
            "a record is not replicated, because its headers exceed half of max_message_size"
        );
        return None;
    };
    for (chunk, message) in (0..).zip(&mut messages) {
        message.key = encode_key(id, chunk);
    }
    Some((partition, messages))
}
