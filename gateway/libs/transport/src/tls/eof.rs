//! Accepts a TLS connection that ends between two records without `close_notify`, as Go does.
//!
//! Small HTTP servers end a response this way. rustls reports it like a truncated record, so a
//! wrapper below TLS tells the two apart, and a wrapper above TLS accepts the harmless one.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::record::RecordCursor;

/// One of the two wrappers around a TLS layer.
#[derive(Debug)]
pub struct EofStream<S> {
    inner: S,
    /// Present below TLS.
    cursor: Option<RecordCursor>,
}

impl<S> EofStream<S> {
    /// Wraps the transport, before the handshake.
    pub fn below_tls(inner: S) -> Self {
        Self {
            inner,
            cursor: Some(RecordCursor::default()),
        }
    }

    /// Wraps a TLS stream whose transport is wrapped by [`Self::below_tls`].
    pub fn above_tls(inner: S) -> Self {
        Self {
            inner,
            cursor: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EofStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(cx, buffer));
        let received = &buffer.filled()[start..];
        let is_eof = received.is_empty() && buffer.remaining() > 0;

        Poll::Ready(match (result, &mut self.cursor) {
            (Ok(()), Some(cursor)) if is_eof && cursor.is_inside_record() => Err(io::Error::new(
                ErrorKind::InvalidData,
                "the connection ended inside a TLS record",
            )),
            (Ok(()), Some(cursor)) => {
                cursor.advance(received);
                Ok(())
            }
            (Err(error), None) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            (result, _) => result,
        })
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EofStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// Ends as rustls does without `close_notify`.
    struct MissingCloseNotify;

    impl AsyncRead for MissingCloseNotify {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Ready(Err(ErrorKind::UnexpectedEof.into()))
        }
    }

    #[tokio::test]
    async fn connection_may_end_only_between_records() {
        let records = [23, 3, 3, 0, 2, 9, 9, 23, 3, 3, 0, 1, 9];
        for length in 0..=records.len() {
            let tls = EofStream::below_tls(&records[..length]).chain(MissingCloseNotify);
            let result = EofStream::above_tls(tls).read_to_end(&mut Vec::new()).await;
            assert_eq!(result.is_ok(), [0, 7, 13].contains(&length), "{length}");
        }
    }
}
