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
    FLAG_END_STREAM, FLAG_PADDED, HEADER, Header, PREFACE, TYPE_DATA, length, with_length,
};

/// The maximum frame size that is advertised to clients. An SDK's batch fits into it.
pub const FRAME_MAX: u32 = 1 << 20;

/// Splits the large frames of one connection, unless it gets a permit.
pub struct LargeFrameLimiter {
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
    pub fn new(frame_size: u32, permits: Arc<Semaphore>) -> Self {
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

    /// As [`AsyncRead::poll_read`].
    pub fn poll_read_from(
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
