//! Watching the frames of gRPC clients: that HTTP/2 was begun, and that pings keep to a rate, as
//! grpc-go's servers do.
//!
//! h2 answers pings by itself and does not say so, so the frames are counted on their way in. A client
//! that pings too often is told so before its connection is closed: only then does it ping less from then on.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

use super::activity::Activity;

/// Pings that come too early before the connection is closed: grpc-go's number.
const STRIKES_MAX: u32 = 2;

/// How seldom a client must ping that may not ping without a call in progress: grpc-go's number.
const SELDOM: Duration = Duration::from_secs(2 * 60 * 60);

/// How long a connection is still read from when its client was told to go: if it were closed with something
/// unread, the client might hear of that alone.
const FAREWELL: Duration = Duration::from_secs(1);

/// What clients may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Least time between two pings.
    pub min_time: Duration,
    /// Whether a client may ping while it has no call in progress.
    pub permit_without_stream: bool,
}

/// A connection whose frames are watched.
#[derive(Debug)]
pub struct Policed<S> {
    stream: S,
    frames: Frames,
    /// Those that go out: between two of them there is room for one of our own.
    answers: Frames,
    /// Set when the client is told to go.
    farewell: Option<Farewell>,
    /// None if clients may ping as they like.
    police: Option<Police>,
    activity: Arc<Activity>,
}

impl<S> Policed<S> {
    /// Watches a connection from its first byte.
    pub fn new(stream: S, policy: Option<Policy>, activity: Arc<Activity>) -> Self {
        Self {
            stream,
            frames: Frames::after(PREFACE),
            answers: Frames::after(0),
            farewell: None,
            police: policy.map(Police::new),
            activity,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Policed<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Some(farewell) = &mut this.farewell {
            return farewell.poll(&mut this.stream, context);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        this.activity.hear(buffer.filled().len() - before);
        if this.police.is_none() && this.frames.has_begun {
            return Poll::Ready(Ok(()));
        }
        let pings = this.frames.pings(&buffer.filled()[before..]);
        if this.frames.has_begun {
            this.activity.greet();
        }
        let Some(police) = &mut this.police else {
            return Poll::Ready(Ok(()));
        };
        for _ in 0..pings {
            let (streams, answered) = (this.activity.in_flight(), this.activity.answered());
            if !police.allows(Instant::now(), streams > 0, answered) {
                buffer.set_filled(before);
                // In the middle of an answer's frame the client would take it for a part of that.
                let frame = match this.answers.are_whole() {
                    true => go_away(this.frames.last_stream),
                    false => Vec::new(),
                };
                let farewell = this.farewell.insert(Farewell::new(frame));
                return farewell.poll(&mut this.stream, context);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Policed<S> {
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
        if this.farewell.is_some() {
            // Nothing comes after the last word.
            return Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()));
        }
        let stream = Pin::new(&mut this.stream);
        let written = ready!(stream.poll_write_vectored(context, slices))?;
        if this.police.is_some() {
            let mut left = written;
            for slice in slices {
                let part = left.min(slice.len());
                this.answers.pings(&slice[..part]);
                left -= part;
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

// === farewell ===

/// What is said to a client that has to go, and how long it is still listened to.
#[derive(Debug)]
struct Farewell {
    /// What is not written yet.
    frame: Vec<u8>,
    is_flushed: bool,
    until: Pin<Box<Sleep>>,
}

impl Farewell {
    fn new(frame: Vec<u8>) -> Self {
        Self {
            frame,
            is_flushed: false,
            until: Box::pin(sleep(FAREWELL)),
        }
    }

    /// Says it, and then reads what still comes until the client has left or its time is up.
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

/// The frame by which grpc-go's clients learn to ping half as often.
fn go_away(last_stream: u32) -> Vec<u8> {
    const ENHANCE_YOUR_CALM: u32 = 11;
    const WORDS: &[u8] = b"too_many_pings";
    let length = u8::try_from(8 + WORDS.len()).expect("it is short");
    let head = [0, 0, length, TYPE_GO_AWAY, 0, 0, 0, 0, 0];
    let numbers = [last_stream.to_be_bytes(), ENHANCE_YOUR_CALM.to_be_bytes()].concat();
    [&head, &numbers[..], WORDS].concat()
}

// === frames ===

/// Bytes of the text with which a client opens HTTP/2.
pub(super) const PREFACE: usize = 24;

/// Bytes in front of each frame: length, type, flags, stream.
pub(super) const HEADER: usize = 9;

const TYPE_HEADERS: u8 = 1;
const TYPE_PING: u8 = 6;
const TYPE_GO_AWAY: u8 = 7;
const FLAG_ACK: u8 = 1;

/// Walks from frame to frame without looking into them.
#[derive(Debug)]
struct Frames {
    /// Bytes until the next header.
    skip: usize,
    header: [u8; HEADER],
    have: usize,
    /// Whether the preface and the first frame's header were there.
    has_begun: bool,
    /// The number of the last request.
    last_stream: u32,
}

impl Frames {
    /// Frames that come after so many bytes of something else.
    fn after(skip: usize) -> Self {
        Self {
            skip,
            header: [0; HEADER],
            have: 0,
            has_begun: false,
            last_stream: 0,
        }
    }

    /// Whether the last frame has ended, and no other has begun.
    fn are_whole(&self) -> bool {
        self.skip == 0 && self.have == 0
    }

    /// How many pings begin in these bytes; acknowledgements of our own are none.
    fn pings(&mut self, mut bytes: &[u8]) -> u32 {
        let mut pings = 0;
        while !bytes.is_empty() {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            if self.skip > 0 || bytes.is_empty() {
                break;
            }
            let taken = (HEADER - self.have).min(bytes.len());
            self.header[self.have..self.have + taken].copy_from_slice(&bytes[..taken]);
            self.have += taken;
            bytes = &bytes[taken..];
            if self.have == HEADER {
                let [high, middle, low, kind, flags, stream @ ..] = self.header;
                if kind == TYPE_HEADERS {
                    self.last_stream = self.last_stream.max(u32::from_be_bytes(stream));
                }
                self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.have = 0;
                self.has_begun = true;
                pings += u32::from(kind == TYPE_PING && flags & FLAG_ACK == 0);
            }
        }
        pings
    }
}

// === police ===

#[derive(Debug)]
struct Police {
    policy: Policy,
    last: Option<Instant>,
    answered: u64,
    strikes: u32,
}

impl Police {
    fn new(policy: Policy) -> Self {
        Self {
            policy,
            last: None,
            answered: 0,
            strikes: 0,
        }
    }

    /// Whether one more ping at this moment is borne. An answer since the last one pardons all.
    fn allows(&mut self, now: Instant, busy: bool, answered: u64) -> bool {
        let last = self.last.replace(now);
        if std::mem::replace(&mut self.answered, answered) != answered {
            self.strikes = 0;
            return true;
        }
        let lawful = busy || self.policy.permit_without_stream;
        let least = if lawful { self.policy.min_time } else { SELDOM };
        if last.is_some_and(|last| now < last + least) {
            self.strikes += 1;
        }
        self.strikes <= STRIKES_MAX
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn frame(kind: u8, flags: u8, length: usize) -> Vec<u8> {
        let [_, size @ ..] = u32::try_from(length).unwrap().to_be_bytes();
        let mut frame = [&size[..], &[kind, flags, 0, 0, 0, 1]].concat();
        frame.resize(HEADER + length, TYPE_PING);
        frame
    }

    #[test]
    fn pings_are_counted_however_the_bytes_are_cut() {
        let mut bytes = vec![b'P'; PREFACE];
        for (kind, flags, length) in [(4, 0, 6), (6, 0, 8), (0, 0, 300), (6, 1, 8), (6, 0, 8)] {
            bytes.extend(frame(kind, flags, length));
        }
        for size in [1, 2, 7, 9, 10, 64, bytes.len()] {
            let mut frames = Frames::after(PREFACE);
            let pings: u32 = bytes.chunks(size).map(|chunk| frames.pings(chunk)).sum();
            assert_eq!(pings, 2, "in chunks of {size}");
        }
    }

    #[test]
    fn http2_has_begun_with_its_first_frame() {
        let bytes = [vec![b'P'; PREFACE], frame(4, 0, 0)].concat();
        let mut frames = Frames::after(PREFACE);
        frames.pings(&bytes[..bytes.len() - 1]);
        assert!(!frames.has_begun);
        frames.pings(&bytes[bytes.len() - 1..]);
        assert!(frames.has_begun);
    }

    #[tokio::test]
    async fn a_client_that_has_begun_is_not_silent() {
        for policy in [
            None,
            Some(Policy {
                min_time: Duration::from_secs(60),
                permit_without_stream: false,
            }),
        ] {
            let (mut client, server) = tokio::io::duplex(1024);
            let activity = Arc::new(Activity::new());
            let mut server = Policed::new(server, policy, activity.clone());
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
    async fn a_client_that_pings_too_often_hears_why_it_has_to_go() {
        let policy = Policy {
            min_time: Duration::from_secs(60),
            permit_without_stream: true,
        };
        for is_whole in [true, false] {
            let (mut client, server) = tokio::io::duplex(4096);
            let activity = Arc::new(Activity::new());
            let mut server = Policed::new(server, Some(policy), activity);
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
            let mut heard = Vec::new();
            client.read_to_end(&mut heard).await.unwrap();
            let expected = if is_whole { go_away(1) } else { Vec::new() };
            assert_eq!(heard[sent..], expected);
        }
    }

    #[tokio::test]
    async fn the_third_early_ping_is_too_much() {
        let policy = Policy {
            min_time: Duration::from_secs(60),
            permit_without_stream: false,
        };
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut police = Police::new(policy);
        assert!(police.allows(at(0), true, 0));
        assert!(police.allows(at(60), true, 0));
        assert!(police.allows(at(70), true, 0));
        assert!(police.allows(at(80), true, 0));
        assert!(!police.allows(at(90), true, 0));
        // An answer in between starts the count anew.
        assert!(police.allows(at(95), true, 1));
        assert!(police.allows(at(100), true, 1));
        // Without a call, even a minute is too early.
        let mut idle = Police::new(policy);
        let verdicts: Vec<_> = (0..4).map(|n| idle.allows(at(n * 61), false, 0)).collect();
        assert_eq!(verdicts, [true, true, true, false]);
    }
}
