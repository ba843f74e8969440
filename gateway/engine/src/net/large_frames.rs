//! Limits how many connections may pass large HTTP/2 frames to h2 in one piece.
//!
//! A message that arrives in one frame is not copied, but h2 buffers an incomplete frame outside
//! the memory budget. Clients may therefore send large frames, and on all but a few connections
//! these are split into normal ones before h2 reads them.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore},
};

use super::{
    pings::{HEADER, PREFACE},
    reading::ReadFilter,
};

/// The maximum frame size that is advertised to clients. An SDK's batch fits into it.
pub(super) const FRAME_MAX: u32 = 1 << 20;

/// The number of connections per server whose large frames are not split. h2 may retain a frame's
/// buffer until the connection closes.
pub(super) const WHOLE_CONNECTIONS: usize = 32;

const TYPE_DATA: u8 = 0;
const FLAG_END_STREAM: u8 = 1;
const FLAG_PADDED: u8 = 8;

/// A frame header: length (3 bytes), type, flags, stream ID (4 bytes).
type Header = [u8; HEADER];

pub(super) struct LargeFrameLimiter {
    /// Maximum size of a normal frame.
    frame_size: u32,
    permits: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    /// Bytes until the next header.
    remaining: usize,
    /// The header for the remainder of a frame that is being split.
    rest: Option<Header>,
    /// A header that arrived in pieces or was synthesized. `header_filled` is the number of bytes received
    /// of an incomplete one, and `unread` the number still to be passed on.
    header: Header,
    header_filled: usize,
    unread: usize,
}

impl LargeFrameLimiter {
    /// Creates the state for a new connection.
    pub(super) fn new(frame_size: u32, permits: Arc<Semaphore>) -> Self {
        Self {
            frame_size,
            permits,
            permit: None,
            remaining: PREFACE,
            rest: None,
            header: [0; HEADER],
            header_filled: 0,
            unread: 0,
        }
    }

    /// Rewrites the headers in received bytes, and returns how many bytes can be passed on now.
    fn scan_frames(&mut self, bytes: &mut [u8]) -> usize {
        let mut offset = 0;
        loop {
            let passed = self.remaining.min(bytes.len() - offset);
            self.remaining -= passed;
            offset += passed;
            let Some(header) = bytes[offset..].first_chunk_mut() else {
                self.header_filled = bytes.len() - offset;
                self.header[..self.header_filled].copy_from_slice(&bytes[offset..]);
                return offset;
            };
            *header = self.begin(*header);
            offset += HEADER;
        }
    }

    /// Returns the header to pass on in place of the client's.
    fn begin(&mut self, header: Header) -> Header {
        let length = length(header);
        let [_, _, _, kind, flags, ..] = header;
        self.remaining = length as usize;
        if length <= self.frame_size || length > FRAME_MAX || self.has_permit() {
            return header;
        }

        if kind == TYPE_DATA && flags & FLAG_PADDED == 0 {
            self.split_frame(header)
        } else {
            // No known client sends such a frame. h2 closes the connection with FRAME_SIZE_ERROR.
            with_length(header, FRAME_MAX + 1)
        }
    }

    fn has_permit(&mut self) -> bool {
        if self.permit.is_none() {
            self.permit = self.permits.clone().try_acquire_owned().ok();
        }
        self.permit.is_some()
    }

    /// Returns the header of the first part of a frame.
    fn split_frame(&mut self, mut header: Header) -> Header {
        let length = length(header);
        let first = length.min(self.frame_size);
        self.remaining = first as usize;
        if length > first {
            self.rest = Some(with_length(header, length - first));
            header[4] &= !FLAG_END_STREAM;
        }
        with_length(header, first)
    }
}

impl ReadFilter for LargeFrameLimiter {
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        while buffer.filled().len() == before && buffer.remaining() > 0 {
            if self.unread > 0 {
                let length = self.unread.min(buffer.remaining());
                buffer.put_slice(&self.header[HEADER - self.unread..][..length]);
                self.unread -= length;
            } else if let Some(rest) = self.rest.take_if(|_| self.remaining == 0) {
                self.header = self.split_frame(rest);
                self.unread = HEADER;
            } else if self.header_filled == HEADER {
                self.header = self.begin(self.header);
                self.header_filled = 0;
                self.unread = HEADER;
            } else if self.header_filled > 0 {
                let mut missing = ReadBuf::new(&mut self.header[self.header_filled..]);
                ready!(Pin::new(&mut *stream).poll_read(context, &mut missing))?;
                match missing.filled().len() {
                    0 => break,
                    length => self.header_filled += length,
                }
            } else {
                // Do not read past a position where a header may have to be inserted.
                let beyond = self.rest.map_or(self.frame_size, |_| 0);
                let mut stream = (&mut *stream).take(self.remaining as u64 + u64::from(beyond));
                ready!(Pin::new(&mut stream).poll_read(context, buffer))?;
                let visible_bytes = match &mut buffer.filled_mut()[before..] {
                    [] => break,
                    bytes => self.scan_frames(bytes),
                };
                buffer.set_filled(before + visible_bytes);
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn length([high, middle, low, ..]: Header) -> u32 {
    u32::from_be_bytes([0, high, middle, low])
}

fn with_length(mut header: Header, length: u32) -> Header {
    header[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    header
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng};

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
