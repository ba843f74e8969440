//! Removes the local copies of messages whose partition has moved to another node.
//!
//! Otherwise both nodes would deliver them, and isolating the duplicates that a metrics backend
//! rejects is slow. A queue can also hold records that are not in Kafka, so each copy has a tag.

use std::collections::HashSet;

use engine::services::Services;

/// The protobuf key of a `fixed64` field with the number 1000, which the engine ignores.
const TAG_KEY: [u8; 2] = [0xc1, 0x3e];

/// Appends a random tag to a record's attributes, and returns it.
pub(crate) fn tag(record: &mut wal::Record) -> u64 {
    let tag: u64 = rand::random();
    let attributes = [&record.attributes[..], &TAG_KEY[..], &tag.to_le_bytes()[..]].concat();
    record.attributes = attributes.into();
    tag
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
        let tag = entry.record.attributes.last_chunk::<8>();
        if tag.is_some_and(|tag| tags.remove(&u64::from_le_bytes(*tag))) {
            queue.ack(entry.position, wal::Outcome::Dropped { reason: "moved" });
        } else {
            kept += 1;
        }
    }
    drop(reader);
    queue.retract_handed_out(handed_out).await;
    Ok(())
}
