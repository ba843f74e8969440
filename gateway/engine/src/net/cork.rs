//! Buffers a connection's writes until its task is idle, like `TCP_CORK` does in the kernel.
//!
//! h2 writes and flushes each data frame separately, and Go servers limit frames to 16 KiB. A
//! request of 200 kB would otherwise take a dozen system calls, each of which wakes the backend.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::parts::{BufferChain, BufferRegistry};

/// Maximum number of buffered bytes.
const HELD_MAX: usize = 512 << 10;

/// Slices per vectored write: enough for [`HELD_MAX`] in minimum-size frames, each with its header.
const SLICES: usize = 64;

/// The write size from which a system call is cheaper than a copy.
const DIRECT_MIN: usize = 64 << 10;

/// Buffer capacity that an idle connection retains.
const COPY_BUFFER_BYTES: usize = 16 << 10;

/// A stream whose flush does nothing. Calling [`release`](Self::release) on a clone sends the
/// buffered data.
#[derive(Debug)]
pub(super) struct CorkedStream<S>(Arc<Mutex<CorkState<S>>>);

#[derive(Debug)]
struct CorkState<S> {
    stream: S,
    registry: BufferRegistry,
    pending: BufferChain,
    /// Copied bytes that follow `held`.
    copied: BytesMut,
    /// Whether the stream was written to since the last flush.
    is_dirty: bool,
    /// Whether the writer is waiting for the stream, which only wakes the most recent waker.
    is_awaited: bool,
    /// An error from `release`, returned by the writer's next call.
    failure: Option<io::Error>,
}

impl<S> Clone for CorkedStream<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> CorkedStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(CorkState {
            stream,
            registry: BufferRegistry::default(),
            pending: BufferChain::default(),
            copied: BytesMut::new(),
            is_dirty: false,
            is_awaited: false,
            failure: None,
        })))
    }

    /// Returns the registry of messages that can be buffered without copying.
    pub(super) fn registry(&self) -> BufferRegistry {
        self.inner().registry.clone()
    }

    /// Sends the buffered data. If the stream does not accept all of it, the task is woken to call
    /// this again.
    pub(super) fn release(&self, context: &mut Context<'_>) {
        let mut inner = self.inner();
        if inner.is_awaited || inner.failure.is_some() {
            return;
        }
        if let Poll::Ready(Err(error)) = inner.poll_release(context) {
            inner.failure = Some(error);
        }
    }

    fn inner(&self) -> MutexGuard<'_, CorkState<S>> {
        self.0.lock()
    }

    /// Runs an operation on behalf of the writer.
    fn for_writer<T>(
        &self,
        call: impl FnOnce(&mut CorkState<S>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut inner = self.inner();
        if let Some(failure) = inner.failure.take() {
            return Poll::Ready(Err(failure));
        }
        let polled = call(&mut inner);
        inner.is_awaited = polled.is_pending();
        polled
    }
}

impl<S: AsyncWrite + Unpin> CorkState<S> {
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        if length >= DIRECT_MIN {
            ready!(self.poll_drain(context))?;
            self.is_dirty = true;
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        }

        if self.held_bytes() + length > HELD_MAX {
            ready!(self.poll_drain(context))?;
        }

        for slice in slices {
            match self.registry.share(slice) {
                Some(shared) => {
                    self.seal_copied();
                    self.pending.push(shared);
                }
                None => self.copy(slice),
            }
        }
        Poll::Ready(Ok(length))
    }

    fn held_bytes(&self) -> usize {
        self.pending.remaining() + self.copied.len()
    }

    fn copy(&mut self, slice: &[u8]) {
        if self.copied.capacity() - self.copied.len() < slice.len() {
            // Start a new buffer, because growing this one would copy its contents again.
            self.seal_copied();
            self.copied.reserve(COPY_BUFFER_BYTES.max(slice.len()));
        }
        self.copied.extend_from_slice(slice);
    }

    /// Moves the copied bytes to the end of `held`.
    fn seal_copied(&mut self) {
        if !self.copied.is_empty() {
            self.pending.push(self.copied.split().freeze());
        }
    }

    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.seal_copied();
        while self.pending.has_remaining() {
            self.is_dirty = true;
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.pending.chunks_vectored(&mut slices);
            let stream = Pin::new(&mut self.stream);
            match ready!(stream.poll_write_vectored(context, &slices[..count]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.pending.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_release(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        if self.is_dirty {
            if self.copied.try_reclaim(COPY_BUFFER_BYTES + 1) {
                self.copied = BytesMut::new();
            }
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_dirty = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CorkedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CorkedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.for_writer(|inner| inner.poll_write(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.for_writer(|_| Poll::Ready(Ok(())))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.for_writer(|inner| {
            ready!(inner.poll_release(context))?;
            Pin::new(&mut inner.stream).poll_shutdown(context)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, pin::pin, task::Waker};

    use bytes::Bytes;
    use futures::FutureExt;
    use rand::{Rng, SeedableRng, rngs::StdRng};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex};

    use super::*;

    fn release<S: AsyncWrite + Unpin>(cork: &CorkedStream<S>) {
        cork.release(&mut Context::from_waker(Waker::noop()));
    }

    #[tokio::test]
    async fn frames_are_written_together_on_release() {
        let (near, mut far) = duplex(1 << 20);
        let mut corked = CorkedStream::new(BufWriter::new(near));
        for frame in [&[1; 16 << 10][..], &[2; 9]] {
            corked.write_all(frame).await.unwrap();
            corked.flush().await.unwrap();
        }
        let mut read = vec![0; 1 << 20];
        assert!(far.read(&mut read).now_or_never().is_none());
        release(&corked);
        assert_eq!(far.read(&mut read).await.unwrap(), (16 << 10) + 9);
        assert!(corked.inner().copied.capacity() <= COPY_BUFFER_BYTES);
    }

    #[tokio::test]
    async fn slow_reader_receives_all_bytes_in_order() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let (near, mut far) = duplex(random.random_range(1000..100_000));
            let writes: Vec<Bytes> = (0..60)
                .map(|number| {
                    let longest = [10, 20_000, 20_000, 100_000][random.random_range(0..4)];
                    vec![number; random.random_range(1..longest)].into()
                })
                .collect();
            let whole = writes.concat();
            let reader = tokio::spawn(async move {
                let mut read = Vec::new();
                far.read_to_end(&mut read).await.map(|_| read)
            });
            let cork = CorkedStream::new(near);
            let mut some = BufferChain::default();
            for write in writes.iter().step_by(2) {
                some.push(write.clone());
            }
            let _registered = cork.registry().register(&some);
            let mut writer = pin!(async {
                let mut corked = cork.clone();
                for write in &writes {
                    corked.write_all(write).await.unwrap();
                    assert!(corked.inner().held_bytes() <= HELD_MAX);
                    if random.random_bool(0.02) {
                        tokio::task::yield_now().await;
                    }
                }
                corked.shutdown().await.unwrap();
            });
            poll_fn(|context| {
                let polled = writer.as_mut().poll(context);
                cork.release(context);
                polled
            })
            .await;
            assert!(reader.await.unwrap().unwrap() == whole, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn release_errors_reach_the_writer() {
        let mut corked = CorkedStream::new(duplex(64).0);
        corked.write_all(b"held").await.unwrap();
        release(&corked);
        let error = corked.flush().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
