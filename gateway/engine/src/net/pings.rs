//! Inspects the frames of gRPC clients, to detect the HTTP/2 preface and to enforce a ping rate as
//! grpc-go does.
//!
//! h2 answers pings without reporting them, so they are counted before h2 reads them. A client that
//! pings too often gets a GOAWAY with `too_many_pings`, which is what makes it reduce its rate.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use decoders::http2::{Http2FrameTracker, PREFACE, TYPE_GO_AWAY};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

use super::activity::ConnectionActivity;

/// The number of early pings that are tolerated, as in grpc-go.
const STRIKES_MAX: u32 = 2;

/// The minimum ping interval without a call in flight, unless such pings are permitted. The same as
/// in grpc-go.
const IDLE_PING_INTERVAL_MIN: Duration = Duration::from_secs(2 * 60 * 60);

/// How long to keep reading after GOAWAY. Closing with unread data sends a reset, which can hide
/// the GOAWAY from the client.
const GO_AWAY_LINGER: Duration = Duration::from_secs(1);

/// The keepalive enforcement policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PingPolicy {
    /// Minimum time between two pings.
    pub min_time: Duration,
    /// Whether a client may ping without a call in flight.
    pub permit_without_stream: bool,
}

/// A connection whose frames are inspected.
#[derive(Debug)]
pub struct PingLimitedStream<S> {
    stream: S,
    frames: Http2FrameTracker,
    /// Outgoing frames. A GOAWAY can only be inserted between two of them.
    sent_frames: Http2FrameTracker,
    /// Set once the client has violated the policy.
    closing: Option<GoAway>,
    /// `None` if pings are not limited.
    enforcer: Option<PingEnforcer>,
    activity: Arc<ConnectionActivity>,
}

impl<S> PingLimitedStream<S> {
    /// Wraps a new connection.
    pub fn new(stream: S, policy: Option<PingPolicy>, activity: Arc<ConnectionActivity>) -> Self {
        Self {
            stream,
            frames: Http2FrameTracker::after(PREFACE),
            sent_frames: Http2FrameTracker::after(0),
            closing: None,
            enforcer: policy.map(PingEnforcer::new),
            activity,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingLimitedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(closing) = &mut this.closing {
            return closing.poll(&mut this.stream, context);
        }

        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        this.activity
            .record_received(buffer.filled().len() - before);
        if this.enforcer.is_none() && this.frames.has_begun {
            return Poll::Ready(Ok(()));
        }

        let pings = this.frames.count_pings(&buffer.filled()[before..]);
        if this.frames.has_begun {
            this.activity.greet();
        }

        let Some(enforcer) = &mut this.enforcer else {
            return Poll::Ready(Ok(()));
        };
        for _ in 0..pings {
            let streams = this.activity.open_streams();
            let responses = this.activity.answered();
            if !enforcer.allows(Instant::now(), streams > 0, responses) {
                buffer.set_filled(before);
                // In the middle of a response frame, the client would read a GOAWAY as payload.
                let frame = if this.sent_frames.is_at_boundary() {
                    go_away(this.frames.last_stream)
                } else {
                    Vec::new()
                };
                let closing = this.closing.insert(GoAway::new(frame));
                return closing.poll(&mut this.stream, context);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PingLimitedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.closing.is_some() {
            // Nothing is sent after the GOAWAY.
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }

        let stream = Pin::new(&mut this.stream);
        let written = ready!(stream.poll_write_vectored(context, slices))?;
        if this.enforcer.is_some() {
            let mut remaining = written;
            for slice in slices {
                let part = remaining.min(slice.len());
                this.sent_frames.count_pings(&slice[..part]);
                remaining -= part;
            }
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

/// Sends a GOAWAY and drains the connection.
#[derive(Debug)]
struct GoAway {
    /// The bytes that are not written yet.
    frame: Vec<u8>,
    is_flushed: bool,
    until: Pin<Box<Sleep>>,
}

impl GoAway {
    fn new(frame: Vec<u8>) -> Self {
        Self {
            frame,
            is_flushed: false,
            until: Box::pin(sleep(GO_AWAY_LINGER)),
        }
    }

    /// Writes the frame, then discards input until the client closes or the time runs out.
    fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let ended = || Poll::Ready(Err(io::Error::other("client sends too many pings")));
        if self.until.as_mut().poll(context).is_ready() {
            return ended();
        }

        while !self.frame.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(context, &self.frame)) {
                Ok(written) if written > 0 => drop(self.frame.drain(..written)),
                _ => return ended(),
            }
        }
        if !self.is_flushed {
            if ready!(Pin::new(&mut *stream).poll_flush(context)).is_err() {
                return ended();
            }
            self.is_flushed = true;
        }

        let mut unread = [0; 1024];
        loop {
            let mut unread = ReadBuf::new(&mut unread);
            match ready!(Pin::new(&mut *stream).poll_read(context, &mut unread)) {
                Ok(()) if !unread.filled().is_empty() => {}
                _ => return ended(),
            }
        }
    }
}

/// Builds the GOAWAY frame that makes grpc-go clients double their ping interval.
fn go_away(last_stream: u32) -> Vec<u8> {
    const ENHANCE_YOUR_CALM: u32 = 11;
    const DEBUG_DATA: &[u8] = b"too_many_pings";
    let length = u8::try_from(8 + DEBUG_DATA.len()).expect("the payload is shorter than 256 bytes");
    let head = [0, 0, length, TYPE_GO_AWAY, 0, 0, 0, 0, 0];
    let numbers = [last_stream.to_be_bytes(), ENHANCE_YOUR_CALM.to_be_bytes()].concat();
    [&head, &numbers[..], DEBUG_DATA].concat()
}

#[derive(Debug)]
struct PingEnforcer {
    policy: PingPolicy,
    last: Option<Instant>,
    responses: u64,
    strikes: u32,
}

impl PingEnforcer {
    fn new(policy: PingPolicy) -> Self {
        Self {
            policy,
            last: None,
            responses: 0,
            strikes: 0,
        }
    }

    /// Whether another ping is tolerated now. A response since the last ping resets the strikes.
    fn allows(&mut self, now: Instant, busy: bool, responses: u64) -> bool {
        let last = self.last.replace(now);
        if std::mem::replace(&mut self.responses, responses) != responses {
            self.strikes = 0;
            return true;
        }

        let is_permitted = busy || self.policy.permit_without_stream;
        let interval_min = if is_permitted {
            self.policy.min_time
        } else {
            IDLE_PING_INTERVAL_MIN
        };
        if last.is_some_and(|last| now < last + interval_min) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES_MAX
    }
}

#[cfg(test)]
mod tests {
    use decoders::http2::{HEADER, TYPE_HEADERS, TYPE_PING};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn frame(kind: u8, flags: u8, length: usize) -> Vec<u8> {
        let [_, size @ ..] = u32::try_from(length).unwrap().to_be_bytes();
        let mut frame = [&size[..], &[kind, flags, 0, 0, 0, 1]].concat();
        frame.resize(HEADER + length, TYPE_PING);
        frame
    }

    #[test]
    fn pings_are_counted_across_reads() {
        let mut bytes = vec![b'P'; PREFACE];
        for (kind, flags, length) in [(4, 0, 6), (6, 0, 8), (0, 0, 300), (6, 1, 8), (6, 0, 8)] {
            bytes.extend(frame(kind, flags, length));
        }
        for size in [1, 2, 7, 9, 10, 64, bytes.len()] {
            let mut frames = Http2FrameTracker::after(PREFACE);
            let pings: u32 = bytes
                .chunks(size)
                .map(|chunk| frames.count_pings(chunk))
                .sum();
            assert_eq!(pings, 2, "in chunks of {size}");
        }
    }

    #[test]
    fn http2_starts_with_the_first_frame() {
        let bytes = [vec![b'P'; PREFACE], frame(4, 0, 0)].concat();
        let mut frames = Http2FrameTracker::after(PREFACE);
        frames.count_pings(&bytes[..bytes.len() - 1]);
        assert!(!frames.has_begun);
        frames.count_pings(&bytes[bytes.len() - 1..]);
        assert!(frames.has_begun);
    }

    #[tokio::test]
    async fn client_is_not_silent_after_the_preface() {
        for policy in [
            None,
            Some(PingPolicy {
                min_time: Duration::from_secs(60),
                permit_without_stream: false,
            }),
        ] {
            let (mut client, server) = tokio::io::duplex(1024);
            let activity = Arc::new(ConnectionActivity::new());
            let mut server = PingLimitedStream::new(server, policy, activity.clone());
            let mut buffer = [0; 64];
            client.write_all(&[b'P'; PREFACE]).await.unwrap();
            assert_eq!(server.read(&mut buffer).await.unwrap(), PREFACE);
            assert!(activity.is_silent());
            client.write_all(&frame(4, 0, 0)).await.unwrap();
            assert_eq!(server.read(&mut buffer).await.unwrap(), HEADER);
            assert!(!activity.is_silent());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn excessive_pings_get_goaway() {
        let policy = PingPolicy {
            min_time: Duration::from_secs(60),
            permit_without_stream: true,
        };
        for is_whole in [true, false] {
            let (mut client, server) = tokio::io::duplex(4096);
            let activity = Arc::new(ConnectionActivity::new());
            let mut server = PingLimitedStream::new(server, Some(policy), activity);
            let settings = frame(4, 0, 6);
            let sent = if is_whole { settings.len() } else { HEADER };
            server.write_all(&settings[..sent]).await.unwrap();
            let request = frame(TYPE_HEADERS, 0, 3);
            let pings = frame(TYPE_PING, 0, 8).repeat(10);
            let all = [vec![b'P'; PREFACE], request, pings].concat();
            client.write_all(&all).await.unwrap();
            let error = server.read(&mut [0; 4096]).await.unwrap_err();
            assert_eq!(error.to_string(), "client sends too many pings");
            server
                .write_all(b"an answer that comes too late")
                .await
                .unwrap();
            drop(server);
            let mut last_received = Vec::new();
            client.read_to_end(&mut last_received).await.unwrap();
            let expected = if is_whole { go_away(1) } else { Vec::new() };
            assert_eq!(last_received[sent..], expected);
        }
    }

    #[tokio::test]
    async fn third_early_ping_is_a_violation() {
        let policy = PingPolicy {
            min_time: Duration::from_secs(60),
            permit_without_stream: false,
        };
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut enforcer = PingEnforcer::new(policy);
        assert!(enforcer.allows(at(0), true, 0));
        assert!(enforcer.allows(at(60), true, 0));
        assert!(enforcer.allows(at(70), true, 0));
        assert!(enforcer.allows(at(80), true, 0));
        assert!(!enforcer.allows(at(90), true, 0));
        // A response resets the count.
        assert!(enforcer.allows(at(95), true, 1));
        assert!(enforcer.allows(at(100), true, 1));
        // Without a call, even a minute is too early.
        let mut idle = PingEnforcer::new(policy);
        let verdicts: Vec<_> = (0..4).map(|n| idle.allows(at(n * 61), false, 0)).collect();
        assert_eq!(verdicts, [true, true, true, false]);
    }
}
