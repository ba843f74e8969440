//! Reassembles chunked GELF messages. Each chunk has magic bytes, a message ID, a sequence number
//! and a count.

use std::{collections::HashMap, time::Duration};

use bytes::{Buf, Bytes};
use tokio::time::Instant;

/// The magic bytes of a chunk.
const MAGIC: [u8; 2] = [0x1e, 0x0f];

/// Maximum number of chunks per message.
const CHUNKS_MAX: usize = 128;

/// All chunks must arrive within this time of the first, as the GELF specification requires.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of incomplete messages. Above it, the oldest are dropped.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The incomplete messages.
#[derive(Default)]
pub(super) struct ChunkAssembler {
    waiting: HashMap<u64, PartialMessage>,
    bytes: usize,
    /// Number of dropped messages.
    pub(super) lost: u64,
}

struct PartialMessage {
    chunks: Vec<Option<Bytes>>,
    since: Instant,
}

impl ChunkAssembler {
    /// Adds a packet. Returns a message if the packet is unchunked or completes one.
    pub(super) fn add(&mut self, datagram: Bytes) -> Option<Bytes> {
        self.evict();
        let Some(mut rest) = datagram.strip_prefix(&MAGIC) else {
            return Some(datagram);
        };
        let (Ok(id), Ok(number), Ok(count)) =
            (rest.try_get_u64(), rest.try_get_u8(), rest.try_get_u8())
        else {
            self.lost += 1;
            return None;
        };
        let (number, count) = (usize::from(number), usize::from(count));
        if number >= count || count > CHUNKS_MAX {
            self.lost += 1;
            return None;
        }
        let waiting = self.waiting.entry(id).or_insert_with(|| PartialMessage {
            chunks: vec![None; count],
            since: Instant::now(),
        });
        let place = waiting.chunks.get_mut(number)?;
        if place.is_none() {
            self.bytes += rest.len();
            *place = Some(datagram.slice_ref(rest));
        }
        if waiting.chunks.iter().any(Option::is_none) {
            return None;
        }
        let chunks = self.waiting.remove(&id)?.chunks;
        let message: Vec<u8> = chunks.into_iter().flatten().flatten().collect();
        self.bytes = self.bytes.saturating_sub(message.len());
        Some(message.into())
    }

    fn evict(&mut self) {
        let now = Instant::now();
        loop {
            let oldest = self.waiting.iter().min_by_key(|(_, waiting)| waiting.since);
            let oldest = oldest.filter(|(_, waiting)| {
                now - waiting.since > CHUNK_TIMEOUT || self.bytes > WAITING_BYTES_MAX
            });
            let Some(id) = oldest.map(|(id, _)| *id) else {
                return;
            };
            let chunks = self.waiting.remove(&id).map(|waiting| waiting.chunks);
            let bytes = chunks
                .into_iter()
                .flatten()
                .flatten()
                .map(|chunk| chunk.len());
            self.bytes = self.bytes.saturating_sub(bytes.sum());
            self.lost += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(id: u8, number: u8, count: u8, text: &str) -> Bytes {
        let head = [MAGIC[0], MAGIC[1], 0, 0, 0, 0, 0, 0, 0, id, number, count];
        [&head[..], text.as_bytes()].concat().into()
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_reassembled_in_any_order() {
        let mut chunks = ChunkAssembler::default();
        assert_eq!(chunks.add("{}".into()), Some("{}".into()));
        assert_eq!(chunks.add(chunk(1, 1, 2, "b")), None);
        assert_eq!(chunks.add(chunk(2, 0, 2, "x")), None);
        assert_eq!(chunks.add(chunk(1, 1, 2, "b")), None, "duplicate chunk");
        assert_eq!(chunks.add(chunk(1, 0, 2, "a")), Some("ab".into()));
        for odd in [
            chunk(3, 2, 2, "a"),
            chunk(3, 0, 200, "a"),
            Bytes::from_static(&MAGIC),
        ] {
            assert_eq!(chunks.add(odd), None);
        }
        assert_eq!((chunks.lost, chunks.bytes), (3, 1));
        tokio::time::advance(2 * CHUNK_TIMEOUT).await;
        assert_eq!(
            chunks.add(chunk(2, 1, 2, "y")),
            None,
            "the first chunk has expired"
        );
        assert_eq!((chunks.lost, chunks.waiting.len()), (4, 1));
    }
}
