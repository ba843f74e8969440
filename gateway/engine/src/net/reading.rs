//! Wraps a connection to intercept its reads. Writes pass through.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// A filter for the reads of a connection.
pub(super) trait ReadFilter: Unpin {
    /// As [`AsyncRead::poll_read`].
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>>;

    /// Applies this filter to `stream`.
    fn over<S>(self, stream: S) -> FilteredStream<Self, S>
    where
        Self: Sized,
    {
        let reader = self;
        FilteredStream { reader, stream }
    }
}

/// Limits each read to this many bytes.
pub(super) struct ShortReads(pub(super) u64);

impl ReadFilter for ShortReads {
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut stream.take(self.0)).poll_read(context, buffer)
    }
}

pub(super) struct FilteredStream<R, S> {
    reader: R,
    stream: S,
}

impl<R: ReadFilter, S: AsyncRead + Unpin> AsyncRead for FilteredStream<R, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { reader, stream } = self.get_mut();
        reader.poll_read(stream, context, buffer)
    }
}

impl<R: ReadFilter, S: AsyncWrite + Unpin> AsyncWrite for FilteredStream<R, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A test stream that returns bytes in pieces, and is pending before each.
#[cfg(test)]
pub(super) struct ChunkedStream {
    left: std::collections::VecDeque<bytes::Bytes>,
    has_paused: bool,
    /// The number of reads that returned data.
    pub(super) reads: usize,
}

#[cfg(test)]
impl ChunkedStream {
    pub(super) fn new(bytes: &[u8], mut length: impl FnMut() -> usize) -> Self {
        let mut bytes = bytes::Bytes::copy_from_slice(bytes);
        let next = || (!bytes.is_empty()).then(|| bytes.split_to(length().min(bytes.len())));
        Self {
            left: std::iter::from_fn(next).collect(),
            has_paused: false,
            reads: 0,
        }
    }
}

#[cfg(test)]
impl AsyncRead for ChunkedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.has_paused, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(piece) = self.left.front_mut() {
            buffer.put_slice(&piece.split_to(piece.len().min(buffer.remaining())));
            self.has_paused = self.left.pop_front_if(|piece| piece.is_empty()).is_none();
            self.reads += 1;
        }
        Poll::Ready(Ok(()))
    }
}
