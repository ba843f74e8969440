//! Identifies, finds and removes the local copies of messages.
//!
//! A copy is removed when its partition moves to another node, and reused when its message is read
//! again after a restart. A queue can also hold records that are not in Kafka, so each copy names its
//! origin.

use std::{collections::BTreeSet, time::Duration};

use engine::services::Services;
use prost::Message;
use tokio::time::timeout;
use xxhash_rust::xxh64::xxh64;

/// How much of a queue is read at a time.
const SCAN_BYTES: usize = 1 << 20;

/// How long a removal waits for a record before checking whether it was evicted.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const MOVED: wal::Outcome<'static> = wal::Outcome::Dropped { reason: "moved" };

/// The attribute that the engine keeps when it parks a part of a record. Its last value applies.
#[derive(Message)]
struct OriginAttribute {
    #[prost(bytes = "vec", optional, tag = "999")]
    origin: Option<Vec<u8>>,
}

/// The message that a record was copied from.
#[derive(Clone, Copy, Message)]
pub(crate) struct CopyOrigin {
    /// A hash of the brokers and the topic's name.
    #[prost(fixed64, tag = "1")]
    pub(crate) topic: u64,
    #[prost(int32, tag = "2")]
    pub(crate) partition: i32,
    #[prost(fixed64, tag = "3")]
    pub(crate) tag: u64,
}

impl CopyOrigin {
    pub(crate) fn read(record: &wal::Record) -> Option<Self> {
        let origin = OriginAttribute::decode(&*record.attributes).ok()?.origin;
        Self::decode(&*origin.filter(|origin| !origin.is_empty())?).ok()
    }

    pub(crate) fn write(self, record: &mut wal::Record) {
        let origin = Some(self.encode_to_vec());
        let attribute = OriginAttribute { origin }.encode_to_vec();
        record.attributes = [&record.attributes[..], &attribute[..]].concat().into();
    }

    /// Makes a record that has moved from another queue an original.
    pub(crate) fn erase(record: &mut wal::Record) {
        if Self::read(record).is_some() {
            Self::default().write(record);
        }
    }
}

/// Identifies a message. The timestamp and the payload distinguish those of a recreated topic.
pub(crate) fn compute_tag(payload: &[u8], partition: i32, offset: i64, timestamp: i64) -> u64 {
    let origin = [i64::from(partition), offset, timestamp].map(i64::to_le_bytes);
    xxh64(payload, xxh64(origin.as_flattened(), 0))
}

/// Reads some of the pending records in `from..end`, and returns them with the position to continue at.
pub(crate) async fn read_pending(
    queue: &wal::Queue,
    from: wal::Position,
    end: wal::Position,
) -> Result<(Vec<(wal::Position, wal::Record)>, wal::Position), wal::Error> {
    let queue = queue.clone();
    let read = move || {
        let (mut records, next) = queue.peek_with_positions(from, SCAN_BYTES)?;
        records.retain(|(position, _)| *position < end && queue.is_pending(*position));
        Ok((records, next.unwrap_or(end).min(end)))
    };
    tokio::task::spawn_blocking(read)
        .await
        .unwrap_or(Err(wal::Error::Closed))
}

/// Returns the pending copies in a queue, starting at a position.
pub(crate) async fn find_pending(
    queue: &wal::Queue,
    mut from: wal::Position,
) -> Result<Vec<(wal::Position, CopyOrigin)>, wal::Error> {
    let end = queue.end();
    let mut copies = Vec::new();
    while from < end && queue.pending_records() > 0 {
        let records;
        (records, from) = read_pending(queue, from, end).await?;
        copies.extend(
            records
                .iter()
                .filter_map(|(position, record)| Some((*position, CopyOrigin::read(record)?))),
        );
    }
    Ok(copies)
}

/// Removes records that another node reads from Kafka. It is cancel safe.
pub(crate) async fn remove_records(
    services: &Services,
    queue: &wal::Queue,
    mut positions: BTreeSet<wal::Position>,
) -> Result<(), wal::Error> {
    let _guard = services.queues().lock_of(queue.name()).preempt().await;
    // A sampler keeps its reader, but has usually read all records.
    positions.retain(|position| !queue.ack(*position, MOVED) && queue.is_pending(*position));
    if positions.is_empty() {
        return Ok(());
    }

    let handed_out = queue.handed_out();
    let mut reader = queue.reader()?;
    for position in positions {
        while queue.is_pending(position) && !queue.ack(position, MOVED) {
            if let Ok(entry) = timeout(READ_TIMEOUT, reader.next()).await {
                entry?;
            }
        }
    }
    drop(reader);
    queue.retract_handed_out(handed_out).await;
    Ok(())
}

/// Finds a queue without changing its limits, or creates it and makes its component read it.
pub(crate) async fn open_queue(
    services: &Services,
    name: String,
    pool: wal::Pool,
) -> Result<wal::Queue, wal::Error> {
    if let Some(queue) = services.wal().find_queue(&name) {
        return Ok(queue);
    }

    let wal = services.wal().clone();
    let create = move || wal.queue(&name, wal::QueueLimits::default());
    let queue = tokio::task::spawn_blocking(create)
        .await
        .unwrap_or(Err(wal::Error::Closed))?;
    queue.join_pool(pool)?;
    services.queues().rescan();
    Ok(queue)
}
