//! A read buffer that a connection only holds while it contains data.
//!
//! h2 reads 8 KiB at a time and TLS 4 KiB, and a system call costs as much as copying ten times
//! that. Permanent buffers for thousands of connections would mostly be empty, so each thread lends
//! out one.

use std::{
    cell::Cell,
    io,
    ops::Range,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, ReadBuf};

use super::reading::ReadFilter;

/// Reads of at least this size bypass the buffer.
const DIRECT_MIN: usize = 32 << 10;

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

pub(super) struct ReadAhead {
    capacity: usize,
    bytes: Vec<u8>,
    unread: Range<usize>,
    /// Whether the last read bypassed the buffer. The next one is then usually a frame header
    /// before another large read.
    was_direct: bool,
}

impl ReadAhead {
    /// Reads up to `capacity` bytes at once.
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            bytes: Vec::new(),
            unread: 0..0,
            was_direct: false,
        }
    }

    fn poll_fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.bytes = SPARE.take();
        if self.bytes.len() < self.capacity {
            self.bytes = vec![0; self.capacity];
        }
        let mut read_buffer = ReadBuf::new(&mut self.bytes[..self.capacity]);
        let polled = Pin::new(stream).poll_read(context, &mut read_buffer);
        self.unread = 0..read_buffer.filled().len();
        polled
    }
}

impl ReadFilter for ReadAhead {
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut polled = Poll::Ready(Ok(()));
        if self.unread.is_empty() {
            let is_large = buffer.remaining() >= DIRECT_MIN.min(self.capacity);
            if is_large || self.was_direct {
                let polled = Pin::new(stream).poll_read(context, buffer);
                if polled.is_ready() {
                    self.was_direct = is_large;
                }
                return polled;
            }
            polled = self.poll_fill(stream, context);
        }

        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.bytes[self.unread.start..][..length]);
        self.unread.start += length;
        if self.unread.is_empty() {
            SPARE.set(std::mem::take(&mut self.bytes));
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng};
    use tokio::io::AsyncReadExt;

    use super::{super::reading::ChunkedStream, *};

    const CAPACITY: usize = 64 << 10;

    #[tokio::test]
    async fn connections_on_one_thread_do_not_mix_bytes() {
        let read = async |seed: u64| {
            let mut random = StdRng::seed_from_u64(seed);
            let sent: Vec<u8> = (0..400_000).map(|_| random.random()).collect();
            let pieces = ChunkedStream::new(&sent, || random.random_range(1..90_000));
            let capacity = [1, 100, CAPACITY, 4 * CAPACITY][seed as usize % 4];
            let mut stream = ReadAhead::new(capacity).over(pieces);
            let mut got = Vec::new();
            while got.len() < sent.len() {
                let mut room = vec![0; 1 << random.random_range(0..17)];
                let length = stream.read(&mut room).await.unwrap();
                assert_ne!(length, 0);
                got.extend_from_slice(&room[..length]);
                tokio::task::yield_now().await;
            }
            assert!(got == sent, "seed {seed}");
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        };
        futures::future::join_all((0..8).map(read)).await;
    }

    #[tokio::test]
    async fn small_reads_share_one_system_call_and_release_the_buffer() {
        let mut pieces = ChunkedStream::new(&[7; CAPACITY], || CAPACITY);
        let mut ahead = ReadAhead::new(CAPACITY);
        for _ in 0..16 {
            let mut room = [0; CAPACITY / 16];
            let mut room = ReadBuf::new(&mut room);
            let read = |context: &mut Context<'_>| ahead.poll_read(&mut pieces, context, &mut room);
            std::future::poll_fn(read).await.unwrap();
            assert_eq!(room.remaining(), 0);
        }
        assert_eq!((pieces.reads, ahead.bytes.capacity()), (1, 0));
    }
}
