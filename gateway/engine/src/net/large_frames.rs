//! Applies [`LargeFrameLimiter`] to the connections of a server.

use std::{
    io,
    task::{Context, Poll},
};

pub(super) use decoders::http2::{FRAME_MAX, LargeFrameLimiter};
use tokio::io::{AsyncRead, ReadBuf};

use super::reading::ReadFilter;

/// The number of connections per server whose large frames are not split. h2 may retain a frame's
/// buffer until the connection closes.
pub(super) fn whole_connections(bytes: u64) -> usize {
    (bytes / u64::from(FRAME_MAX)).clamp(1, 32) as usize
}

impl ReadFilter for LargeFrameLimiter {
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_read_from(stream, context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decoders::http2::{
        FLAG_END_STREAM, FLAG_PADDED, HEADER, PREFACE, TYPE_DATA, length, with_length,
    };
    use rand::{Rng, SeedableRng, rngs::StdRng};
    use tokio::{io::AsyncReadExt, sync::Semaphore};

    use super::{super::reading::ChunkedStream, *};

    const USUAL: u32 = 100;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let header = [0, 0, 0, kind, flags, 0, 0, 0, stream];
        [&with_length(header, payload.len() as u32)[..], payload].concat()
    }

    fn frames(permits: usize) -> LargeFrameLimiter {
        LargeFrameLimiter::new(USUAL, Arc::new(Semaphore::new(permits)))
    }

    /// Reads `bytes` of payload and returns the lengths of the frames.
    async fn lengths(stream: &mut (impl AsyncRead + Unpin), mut bytes: u32) -> Vec<u32> {
        let mut lengths = Vec::new();
        let mut header = [0; HEADER];
        while bytes > 0 {
            stream.read_exact(&mut header).await.unwrap();
            let mut payload = vec![0; length(header) as usize];
            stream.read_exact(&mut payload).await.unwrap();
            lengths.push(length(header));
            bytes -= length(header);
        }
        lengths
    }

    #[tokio::test]
    async fn splitting_is_independent_of_read_sizes() {
        for seed in 0..300 {
            let mut random = StdRng::seed_from_u64(seed);
            let permits = seed as usize % 2;
            let mut sent = vec![0xff; PREFACE];
            let mut wanted = vec![0xff; PREFACE];
            for stream in 0..20 {
                let length = [0, 1, 99, 100, 101, 200, 201, 777][random.random_range(0..8)];
                let payload: Vec<u8> = (0..length).map(|_| random.random()).collect();
                let flags = random.random_range(0..=FLAG_END_STREAM);
                if length <= USUAL || permits > 0 {
                    let kind = random.random_range(0..10);
                    sent.extend(frame(kind, flags, stream, &payload));
                    wanted.extend(frame(kind, flags, stream, &payload));
                    continue;
                }
                sent.extend(frame(TYPE_DATA, flags, stream, &payload));
                let mut pieces = payload.chunks(USUAL as usize).peekable();
                while let Some(piece) = pieces.next() {
                    let flags = pieces.peek().map_or(flags, |_| 0);
                    wanted.extend(frame(TYPE_DATA, flags, stream, piece));
                }
            }
            let longest = 1 << (seed / 2 % 12);
            let most_room = 1 << (seed / 24);
            let pieces = ChunkedStream::new(&sent, || random.random_range(1..=longest));
            let mut stream = frames(permits).over(pieces);
            let mut got = Vec::new();
            loop {
                let mut room = vec![0; random.random_range(1..=most_room)];
                match stream.read(&mut room).await.unwrap() {
                    0 => break,
                    length => got.extend_from_slice(&room[..length]),
                }
            }
            assert!(got == wanted, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn connection_holds_its_permit_until_it_closes() {
        let permits = Arc::new(Semaphore::new(1));
        let large = frame(TYPE_DATA, 0, 1, &[7; 150]);
        let sent = [&[0; PREFACE][..], &large, &large].concat();
        let connect = async || {
            let mut stream = LargeFrameLimiter::new(USUAL, permits.clone()).over(&sent[..]);
            stream.read_exact(&mut [0; PREFACE]).await.unwrap();
            (lengths(&mut stream, 300).await, stream)
        };
        let (first, open) = connect().await;
        assert_eq!(first, [150, 150]);
        assert_eq!(connect().await.0, [100, 50, 100, 50]);
        drop(open);
        assert_eq!(connect().await.0, first);
    }

    #[tokio::test]
    async fn unsplittable_frames_need_a_permit() {
        for (kind, flags) in [(TYPE_DATA, FLAG_PADDED), (1, 0), (0x42, 0)] {
            for (permits, visible_bytes) in [(0, FRAME_MAX + 1), (1, 150)] {
                let sent = [vec![0; PREFACE], frame(kind, flags, 1, &[7; 150])].concat();
                let mut stream = frames(permits).over(&sent[..]);
                let mut got = Vec::new();
                stream.read_to_end(&mut got).await.unwrap();
                assert_eq!(
                    length(*got[PREFACE..].first_chunk().unwrap()),
                    visible_bytes
                );
            }
        }
    }
}
