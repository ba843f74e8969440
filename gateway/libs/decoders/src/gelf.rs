//! Reassembles chunked GELF messages. Each chunk has magic bytes, a message ID, a sequence number
//! and a count.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use bytes::{Buf, Bytes};
use protos::StateCharge;
use tokio::time::Instant;

/// The magic bytes of a chunk.
const MAGIC: [u8; 2] = [0x1e, 0x0f];

/// Maximum number of chunks per message.
const CHUNKS_MAX: usize = 128;

/// All chunks must arrive within this time of the first, as the GELF specification requires.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory of an incomplete message in both tables, and of a chunk beside its content.
const MESSAGE_BYTES: usize = 256;
const CHUNK_BYTES: usize = 64;

/// Incomplete messages may reach this size even if the state budget is used up.
const WAITING_BYTES_MIN: usize = 4 << 20;

/// Maximum size of incomplete messages. Above it, the oldest are dropped.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The incomplete messages.
#[derive(Default)]
pub struct ChunkAssembler {
    waiting: HashMap<u64, PartialMessage>,
    /// The arrival times and IDs of the messages in `waiting`.
    arrivals: BTreeSet<(Instant, u64)>,
    bytes: usize,
    charge: StateCharge,
    /// Number of dropped messages.
    pub lost: u64,
}

struct PartialMessage {
    chunks: Vec<Option<Bytes>>,
    since: Instant,
}

impl PartialMessage {
    fn memory_size(&self) -> usize {
        let content: usize = self.chunks.iter().flatten().map(Bytes::len).sum();
        MESSAGE_BYTES + CHUNK_BYTES * self.chunks.len() + content
    }
}

impl ChunkAssembler {
    pub fn new(charge: StateCharge) -> Self {
        Self {
            charge,
            ..Self::default()
        }
    }

    /// Adds a packet. Returns a message if the packet is unchunked or completes one.
    pub fn add(&mut self, datagram: Bytes) -> Option<Bytes> {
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
        let number = usize::from(number);
        let count = usize::from(count);
        if number >= count || count > CHUNKS_MAX {
            self.lost += 1;
            return None;
        }
        let waiting = self.waiting.entry(id).or_insert_with(|| {
            let message = PartialMessage {
                chunks: vec![None; count],
                since: Instant::now(),
            };
            self.arrivals.insert((message.since, id));
            self.bytes += message.memory_size();
            message
        });
        if waiting.chunks.len() != count {
            self.lost += 1;
            return None;
        }

        let slot = &mut waiting.chunks[number];
        if slot.is_none() {
            self.bytes += rest.len();
            *slot = Some(datagram.slice_ref(rest));
        }
        if waiting.chunks.iter().any(Option::is_none) {
            return None;
        }
        let chunks = self.remove(id)?.chunks;
        Some(chunks.into_iter().flatten().flatten().collect())
    }

    fn remove(&mut self, id: u64) -> Option<PartialMessage> {
        let message = self.waiting.remove(&id)?;
        self.arrivals.remove(&(message.since, id));
        self.bytes -= message.memory_size();
        Some(message)
    }

    fn evict(&mut self) {
        while let Some(&(since, id)) = self.arrivals.first()
            && (since.elapsed() > CHUNK_TIMEOUT || self.is_full())
        {
            self.remove(id);
            self.lost += 1;
        }
        self.charge.set(self.bytes);
    }

    fn is_full(&mut self) -> bool {
        self.bytes > WAITING_BYTES_MAX
            || self.bytes > WAITING_BYTES_MIN && !self.charge.resize(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode_chunk(id: u8, number: u8, count: u8, text: &str) -> Bytes {
        let head = [MAGIC[0], MAGIC[1], 0, 0, 0, 0, 0, 0, 0, id, number, count];
        [&head[..], text.as_bytes()].concat().into()
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_reassembled_in_any_order() {
        let mut chunks = ChunkAssembler::default();
        assert_eq!(chunks.add("{}".into()), Some("{}".into()));
        assert_eq!(chunks.add(encode_chunk(1, 1, 2, "b")), None);
        assert_eq!(chunks.add(encode_chunk(2, 0, 2, "x")), None);
        assert_eq!(
            chunks.add(encode_chunk(1, 1, 2, "b")),
            None,
            "duplicate chunk"
        );
        assert_eq!(chunks.add(encode_chunk(1, 0, 2, "a")), Some("ab".into()));
        for odd in [
            encode_chunk(3, 2, 2, "a"),
            encode_chunk(3, 0, 200, "a"),
            Bytes::from_static(&MAGIC),
        ] {
            assert_eq!(chunks.add(odd), None);
        }
        assert_eq!(
            (chunks.lost, chunks.bytes),
            (3, MESSAGE_BYTES + 2 * CHUNK_BYTES + 1)
        );
        tokio::time::advance(2 * CHUNK_TIMEOUT).await;
        assert_eq!(
            chunks.add(encode_chunk(2, 1, 2, "y")),
            None,
            "the first chunk has expired"
        );
        assert_eq!((chunks.lost, chunks.waiting.len()), (4, 1));
    }

    proptest! {
        #[test]
        fn messages_contain_their_own_chunks_in_order(
            headers in prop::collection::vec((0..3_u8, 0..5_u8, 0..4_u8), 0..60),
        ) {
            let mut assembler = ChunkAssembler::default();
            for (id, number, count) in headers {
                let packet = encode_chunk(id, number, count, &format!("{id}{number}"));
                if let Some(message) = assembler.add(packet) {
                    let chunks = (0..count).map(|number| format!("{id}{number}"));
                    prop_assert_eq!(message, chunks.collect::<String>());
                }
            }
        }
    }
}
