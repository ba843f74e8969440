//! Identifies the local copies of messages, so that each message is delivered from one copy.
//!
//! A copy is removed when its partition moves to another node, and reused when its message is read
//! again after a restart. A queue can also hold records that are not in Kafka, so each copy has a tag.

use std::collections::HashSet;

use engine::{batch::QueueKey, services::Services};
use xxhash_rust::xxh64::xxh64;

/// The protobuf key of a `fixed64` field with the number 1000, which the engine ignores.
const TAG_KEY: [u8; 2] = [0xc1, 0x3e];

/// How much of a queue is read at a time to find its copies.
const SCAN_BYTES: usize = 1 << 20;

/// Appends the tag of its message to a record's attributes, and returns it. The timestamp and the
/// payload distinguish the messages of a recreated topic.
pub(crate) fn tag(record: &mut wal::Record, partition: i32, offset: i64, timestamp: i64) -> u64 {
    let origin = [i64::from(partition), offset, timestamp].map(i64::to_le_bytes);
    let tag = xxh64(&record.payload, xxh64(origin.as_flattened(), 0));
    let attributes = [&record.attributes[..], &TAG_KEY[..], &tag.to_le_bytes()[..]].concat();
    record.attributes = attributes.into();
    tag
}

pub(crate) fn read_tag(record: &wal::Record) -> Option<u64> {
    let (rest, tag) = record.attributes.split_last_chunk::<8>()?;
    rest.ends_with(&TAG_KEY).then(|| u64::from_le_bytes(*tag))
}

/// Returns the tags of a destination's pending copies. Blocks.
pub(crate) fn find_pending(wal: &wal::Wal, destination: &str) -> Result<HashSet<u64>, wal::Error> {
    let mut queues = wal.queues();
    queues.retain(|stats| {
        QueueKey::parse(&stats.name).is_some_and(|(owner, _)| owner == destination)
    });

    let mut tags = HashSet::new();
    for queue in queues
        .iter()
        .filter_map(|stats| wal.find_queue(&stats.name))
    {
        let end = queue.end();
        let mut next = Some(queue.first_pending());
        while let Some(from) = next.filter(|from| *from < end) {
            let (records, following) = queue.peek_with_positions(from, SCAN_BYTES)?;
            tags.extend(records.iter().filter_map(|(_, record)| read_tag(record)));
            next = following;
        }
    }
    Ok(tags)
}

/// Removes the pending records that have these tags. It is cancel safe.
pub(crate) async fn remove(
    services: &Services,
    queue: &wal::Queue,
    mut tags: HashSet<u64>,
) -> Result<(), wal::Error> {
    let _guard = services.queues().lock_of(queue.name()).preempt().await;
    let (handed_out, mut reader) = (queue.handed_out(), queue.reader()?);
    let mut kept = 0;
    while !tags.is_empty() && kept < queue.pending_records() {
        let entry = reader.next().await?;
        if read_tag(&entry.record).is_some_and(|tag| tags.remove(&tag)) {
            queue.ack(entry.position, wal::Outcome::Dropped { reason: "moved" });
        } else {
            kept += 1;
        }
    }
    drop(reader);
    queue.retract_handed_out(handed_out).await;
    Ok(())
}
