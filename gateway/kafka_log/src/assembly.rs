//! Joins the chunks of large payloads. The chunks of concurrent writes are interleaved.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use tokio::time::Instant;

use crate::{WRITE_TIMEOUT_MAX, envelope::ChunkId};

/// The incomplete payloads of one queue in one partition.
#[derive(Default)]
pub(crate) struct ChunkAssembler {
    payloads: HashMap<u64, PartialPayload>,
}

struct PartialPayload {
    chunks: BTreeMap<u32, Bytes>,
    first_offset: i64,
    first_read: Instant,
    /// If the write was acknowledged, all its chunks precede this offset.
    deadline: Option<i64>,
}

impl ChunkAssembler {
    /// Adds a chunk. If that completes its payload, returns the first offset and the payload.
    pub(crate) fn add(&mut self, id: ChunkId, offset: i64, chunk: Bytes) -> Option<(i64, Bytes)> {
        let partial = self
            .payloads
            .entry(id.payload)
            .or_insert_with(|| PartialPayload {
                chunks: BTreeMap::new(),
                first_offset: offset,
                first_read: Instant::now(),
                deadline: None,
            });
        partial.chunks.insert(id.index, chunk);
        if partial.chunks.len() < id.count as usize {
            return None;
        }
        let complete = self.payloads.remove(&id.payload)?;
        let chunks: Vec<Bytes> = complete.chunks.into_values().collect();
        Some((complete.first_offset, chunks.concat().into()))
    }

    /// The offset from which a new reader would have to read the incomplete payloads.
    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.payloads
            .values()
            .map(|partial| partial.first_offset)
            .min()
    }

    /// Discards the chunks of failed writes, and of payloads that another node has delivered.
    /// `position` is the queue's next offset, and `end` is the partition's end after `fetched`.
    ///
    /// Elapsed time alone is not enough, because reading can pause between two chunks for hours.
    pub(crate) fn expire(&mut self, fetched: Instant, position: i64, end: i64) {
        self.payloads.retain(|_, partial| {
            if fetched > partial.first_read + 2 * WRITE_TIMEOUT_MAX {
                partial.deadline.get_or_insert(end);
            }
            partial.deadline.is_none_or(|deadline| position < deadline)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn half_chunk(payload: u64, index: u32) -> ChunkId {
        ChunkId {
            payload,
            index,
            count: 2,
        }
    }

    #[test]
    fn joins_interleaved_repeated_and_reordered_chunks() {
        let mut chunks = ChunkAssembler::default();
        assert_eq!(chunks.add(half_chunk(1, 0), 10, "a".into()), None);
        assert_eq!(chunks.add(half_chunk(2, 1), 11, "y".into()), None);
        assert_eq!(chunks.add(half_chunk(1, 0), 12, "a".into()), None);
        assert_eq!(
            chunks.add(half_chunk(1, 1), 13, "b".into()),
            Some((10, "ab".into()))
        );
        assert_eq!(chunks.first_offset(), Some(11));
        assert_eq!(
            chunks.add(half_chunk(2, 0), 14, "x".into()),
            Some((11, "xy".into()))
        );
        assert_eq!(chunks.first_offset(), None);
    }

    #[test]
    fn chunks_expire_only_when_the_rest_cannot_follow() {
        let mut chunks = ChunkAssembler::default();
        let before = Instant::now();
        chunks.add(half_chunk(1, 0), 10, "a".into());
        let later = Instant::now() + 3 * WRITE_TIMEOUT_MAX;
        for (fetched, position, end, expected) in [
            (before, 11, 11, Some(10)),
            (later, 11, 20, Some(10)),
            (later, 20, 30, None),
        ] {
            chunks.expire(fetched, position, end);
            assert_eq!(chunks.first_offset(), expected);
        }
    }
}
