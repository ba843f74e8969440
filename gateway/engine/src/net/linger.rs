//! Lingering close, which lets a client read the last response before the connection ends.
//!
//! A request that is refused for its headers or size gets its response while the body is still
//! arriving. Closing at that point makes the kernel send a reset, which many clients treat as a
//! network error and retry indefinitely. The rest of the body is therefore read and discarded, as
//! other servers do.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

/// Idle time after which lingering ends.
const SILENCE: Duration = Duration::from_millis(500);

/// Lingering only starts if data is unread or was read this recently, so that a reload does not wait
/// for idle connections.
const JUST_NOW: Duration = Duration::from_millis(50);

/// Maximum lingering time, enough for 60 MB at 100 Mbit/s.
const LINGER_MAX: Duration = Duration::from_secs(5);

/// Size of the discard buffer.
const PIECE_BYTES: usize = 16 << 10;

/// A connection that lingers after its last response.
#[derive(Debug)]
pub(super) struct LingeringStream<S> {
    stream: S,
    /// When data last arrived.
    last_read_at: Instant,
    end: Option<LingerDeadlines>,
}

/// The deadlines for lingering.
#[derive(Debug)]
struct LingerDeadlines {
    latest: Instant,
    silence: Pin<Box<Sleep>>,
}

impl<S> LingeringStream<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            last_read_at: Instant::now(),
            end: None,
        }
    }
}

impl<S: AsyncRead + Unpin> LingeringStream<S> {
    /// Discards input until the client closes, becomes idle or runs out of time.
    fn poll_discard(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(end) = &mut self.end else {
            return Poll::Ready(());
        };

        let mut scratch = [0; PIECE_BYTES];
        loop {
            let mut scratch = ReadBuf::new(&mut scratch);
            match Pin::new(&mut self.stream).poll_read(context, &mut scratch) {
                Poll::Ready(Ok(())) if !scratch.filled().is_empty() => {}
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return end.silence.as_mut().poll(context),
            }

            let now = Instant::now();
            if now >= end.latest {
                return Poll::Ready(());
            }
            end.silence.as_mut().reset(end.latest.min(now + SILENCE));
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LingeringStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.last_read_at = Instant::now();
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringStream<S> {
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
        slices: &[io::IoSlice<'_>],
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
        if self.end.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
            let now = Instant::now();
            let is_sending = now.duration_since(self.last_read_at) <= JUST_NOW;
            let silence = if is_sending { SILENCE } else { Duration::ZERO };
            self.end = Some(LingerDeadlines {
                latest: now + LINGER_MAX,
                silence: Box::pin(sleep_until(now + silence)),
            });
        }
        self.poll_discard(context).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sending_client_can_read_the_response() {
        let (mut client, server) = duplex(1024);
        let mut server = LingeringStream::new(server);
        client.write_all(b"head").await.unwrap();
        assert_eq!(server.read(&mut [0; 4]).await.unwrap(), 4);
        server.write_all(b"refused").await.unwrap();
        let sends = async {
            for _ in 0..20 {
                client.write_all(&[0; 4096]).await.unwrap();
                tokio::time::sleep(SILENCE / 2).await;
            }
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            response
        };
        let started_at = Instant::now();
        let (ended, response) = tokio::join!(
            async {
                server.shutdown().await.unwrap();
                started_at.elapsed()
            },
            sends
        );
        assert_eq!(response, "refused");
        assert!(
            (LINGER_MAX..LINGER_MAX + SILENCE).contains(&ended),
            "{ended:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn unread_body_is_discarded_after_a_slow_refusal() {
        let (mut client, server) = duplex(1024);
        let mut server = LingeringStream::new(server);
        let refuses = async move {
            tokio::time::sleep(JUST_NOW * 2).await;
            server.shutdown().await.unwrap();
            drop(server);
        };
        let (sent, ()) = tokio::join!(client.write_all(&[0; 4096]), refuses);
        sent.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_closes_immediately() {
        let (_client, server) = duplex(1024);
        let mut server = LingeringStream::new(server);
        tokio::time::sleep(JUST_NOW * 2).await;
        let started_at = Instant::now();
        server.shutdown().await.unwrap();
        assert_eq!(started_at.elapsed(), Duration::ZERO);
    }
}
