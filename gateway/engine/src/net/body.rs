//! Reads a request body within a size limit, the memory budget and a minimum transfer rate.
//!
//! A body that arrives in one frame is not copied. A very slow one is aborted, because many slow
//! clients could otherwise hold memory indefinitely.

use std::{fmt, future::poll_fn, ops::Deref, pin::Pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, header};
use http_body::{Body, Frame};
use tokio::time::{Instant, timeout_at};

use super::{activity::ConnectionActivity, large_frames::FRAME_MAX};
use crate::batch::BudgetExhausted;

/// How long a body may stall before it is aborted.
pub const STALL: Duration = Duration::from_secs(10);

/// The minimum average rate in bytes per second. It is far below any real link, and far above one
/// byte per `STALL`.
pub const RATE_MIN: u64 = 1024;

/// The initial period during which the rate is not enforced.
pub const RATE_FREE: Duration = Duration::from_secs(20);

/// Limits on a body's share of its connection's traffic while it waits for a frame. The minimum
/// shows that the connection is busy, and the maximum is two rounds of the largest frames.
const SHARE_MIN: u64 = RATE_MIN * STALL.as_secs();
const SHARES_MAX: u64 = 2 * FRAME_MAX as u64;

/// Initial capacity of a body buffer, in bytes.
const CAPACITY_MIN: usize = 8 * 1024;

/// Reserves memory before it is allocated.
pub type Admit<'a> = &'a mut (dyn FnMut(u64) -> Result<(), BudgetExhausted> + Send);

/// Why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// The actual or declared length exceeds the limit.
    TooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// Not enough memory is available.
    Exhausted(BudgetExhausted),
    /// The body arrived too slowly.
    Slow,
    /// The connection or stream was closed or reset.
    Broken,
}

impl fmt::Display for BodyError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { limit } => write!(formatter, "body is larger than {limit} bytes"),
            Self::Exhausted(exhausted) => exhausted.fmt(formatter),
            Self::Slow => formatter.write_str("body arrived too slowly"),
            Self::Broken => {
                formatter.write_str("body is incomplete: the connection or stream was closed")
            }
        }
    }
}

impl std::error::Error for BodyError {}

impl From<BudgetExhausted> for BodyError {
    fn from(exhausted: BudgetExhausted) -> Self {
        Self::Exhausted(exhausted)
    }
}

/// Returns the `Content-Type` without its parameters.
pub fn media_type(headers: &HeaderMap) -> &str {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type.and_then(|value| value.to_str().ok());
    let content_type = content_type.and_then(|content_type| content_type.split(';').next());
    content_type.unwrap_or_default().trim()
}

/// Reads the frames of a body, and fails if they arrive too slowly.
#[derive(Debug)]
pub struct PacedBodyReader<B> {
    body: B,
    started: Instant,
    deadline: Option<Instant>,
    strict: bool,
    received: u64,
    connection: Option<Arc<ConnectionActivity>>,
}

impl<B: Body<Data = Bytes> + Unpin> PacedBodyReader<B> {
    /// Starts the timers. `timeout` limits the whole body.
    pub fn new(body: B, timeout: Option<Duration>) -> Self {
        let started = Instant::now();
        let deadline = timeout.map(|timeout| started + timeout);
        Self {
            body,
            started,
            deadline,
            strict: true,
            received: 0,
            connection: None,
        }
    }

    /// Starts the timers for a body on a connection with large frames. A frame is only visible once
    /// it is complete, and streams take turns, so a waiting body is credited with its share of the
    /// connection's traffic.
    pub(super) fn sharing(body: B, connection: Arc<ConnectionActivity>) -> Self {
        Self {
            connection: Some(connection),
            ..Self::new(body, None)
        }
    }

    /// Enforces only the overall timeout, and no minimum rate.
    pub fn without_minimum_rate(body: B, timeout: Option<Duration>) -> Self {
        Self {
            strict: false,
            ..Self::new(body, timeout)
        }
    }

    /// The length that the client declared.
    pub fn declared(&self) -> Option<u64> {
        self.body.size_hint().exact()
    }

    /// Returns the next frame, or `None` at the end.
    ///
    /// # Errors
    /// If the body is incomplete or too slow.
    pub async fn frame(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        // Most frames are already buffered and need no timer.
        let body = &mut self.body;
        let ready = poll_fn(|context| Poll::Ready(Pin::new(&mut *body).poll_frame(context))).await;
        let frame = match ready {
            Poll::Ready(frame) => frame,
            Poll::Pending => self.wait().await?,
        };

        let frame = frame.transpose().map_err(|_| BodyError::Broken)?;
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.received += data.len() as u64;
        }
        Ok(frame)
    }

    /// Returns the next non-empty data frame, or `None` at the end.
    ///
    /// # Errors
    /// If the body is incomplete or too slow.
    pub async fn data(&mut self) -> Result<Option<Bytes>, BodyError> {
        while let Some(frame) = self.frame().await? {
            if let Ok(data) = frame.into_data()
                && !data.is_empty()
            {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    async fn wait(&mut self) -> Result<Option<Result<Frame<Bytes>, B::Error>>, BodyError> {
        let mut bodies = 1;
        let mut shares = 0;
        loop {
            let before = self.connection_bytes(&mut bodies);
            let frame_deadline = self.frame_deadline(Instant::now());
            let next = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context));
            let Some(end) = frame_deadline else {
                return Ok(next.await);
            };
            if let Ok(frame) = timeout_at(end, next).await {
                return Ok(frame);
            }

            let share = (self.connection_bytes(&mut bodies) - before) / bodies;
            shares += share;
            if share < SHARE_MIN || shares > SHARES_MAX {
                return Err(BodyError::Slow);
            }
            self.received += share;
        }
    }

    /// Returns the total bytes received on the connection, and raises `bodies` to the number now in
    /// flight.
    fn connection_bytes(&self, bodies: &mut u64) -> u64 {
        self.connection.as_ref().map_or(0, |connection| {
            *bodies = (*bodies).max(connection.in_flight() as u64);
            connection.received()
        })
    }

    /// Returns the deadline for the next frame.
    fn frame_deadline(&self, now: Instant) -> Option<Instant> {
        if !self.strict {
            return self.deadline;
        }

        let stalled = now + STALL;
        let earned = Duration::from_secs(self.received / RATE_MIN);
        let frame_deadline = stalled.min(self.started + RATE_FREE + earned);
        Some(
            self.deadline
                .map_or(frame_deadline, |deadline| frame_deadline.min(deadline)),
        )
    }
}

/// Reads a whole body.
///
/// # Errors
/// If it exceeds `limit`, is too slow or incomplete, or if `admit` fails.
pub async fn read<B: Body<Data = Bytes> + Unpin>(
    body: &mut PacedBodyReader<B>,
    limit: u64,
    admit: Admit<'_>,
) -> Result<Bytes, BodyError> {
    let declared = body.declared();
    if declared.is_some_and(|length| length > limit) {
        return Err(BodyError::TooLarge { limit });
    }

    let mut buffer = BodyBuffer::default();
    while let Some(data) = body.data().await? {
        if (buffer.len() + data.len()) as u64 > limit {
            return Err(BodyError::TooLarge { limit });
        }
        if buffer.is_empty() && declared == Some(data.len() as u64) {
            admit(data.len() as u64)?;
            return Ok(data);
        }

        let expected = declared.and_then(|length| usize::try_from(length).ok());
        buffer.extend(&data, expected, admit)?;
    }
    Ok(buffer.freeze())
}

/// A buffer that reserves memory before it grows. It grows with the bytes received, and not with
/// the length that the client declares, so that slow uploads cannot hold memory that they do not
/// use.
#[derive(Debug, Default)]
pub(super) struct BodyBuffer(Vec<u8>);

impl BodyBuffer {
    /// Appends `data`. `expected` is the final length, if it is known.
    pub(super) fn extend(
        &mut self,
        data: &[u8],
        expected: Option<usize>,
        admit: Admit<'_>,
    ) -> Result<(), BodyError> {
        let length = self.0.len() + data.len();
        let capacity = self.0.capacity();
        if length > capacity {
            let new_capacity = match expected {
                // Larger steps mean fewer copies, and cannot overshoot when the final length is
                // known.
                Some(expected) => (4 * length).max(CAPACITY_MIN).min(expected),
                None => (2 * capacity).max(CAPACITY_MIN),
            };
            let new_capacity = new_capacity.max(length);
            admit((new_capacity - capacity) as u64)?;
            self.0.reserve_exact(new_capacity - self.0.len());
        }
        self.0.extend_from_slice(data);
        Ok(())
    }

    pub(super) fn freeze(self) -> Bytes {
        self.0.into()
    }
}

impl Deref for BodyBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::task::Context;

    use super::*;

    /// A body of unknown or known length that sends a chunk at each interval.
    struct SlowBody {
        chunks: Vec<Bytes>,
        interval: Duration,
        declared: Option<u64>,
        sleep: Option<Pin<Box<tokio::time::Sleep>>>,
    }

    impl SlowBody {
        fn new(chunks: &[&'static [u8]], declared: Option<u64>) -> Self {
            let chunks = chunks
                .iter()
                .rev()
                .map(|chunk| Bytes::from_static(chunk))
                .collect();
            Self {
                chunks,
                interval: Duration::ZERO,
                declared,
                sleep: None,
            }
        }
    }

    impl Body for SlowBody {
        type Data = Bytes;
        type Error = std::io::Error;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
            if !self.interval.is_zero() {
                let interval = self.interval;
                let sleep = self
                    .sleep
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(interval)));
                std::task::ready!(sleep.as_mut().poll(context));
                self.sleep = None;
            }
            Poll::Ready(self.chunks.pop().map(|chunk| Ok(Frame::data(chunk))))
        }

        fn size_hint(&self) -> http_body::SizeHint {
            self.declared
                .map_or_else(http_body::SizeHint::new, http_body::SizeHint::with_exact)
        }
    }

    async fn read_drip(drip: SlowBody, limit: u64) -> Result<(Bytes, u64), BodyError> {
        let mut taken = 0;
        let mut admit = |bytes| {
            taken += bytes;
            Ok(())
        };
        let bytes = read(&mut PacedBodyReader::new(drip, None), limit, &mut admit).await?;
        Ok((bytes, taken))
    }

    #[tokio::test]
    async fn bodies_within_the_limit_are_read() {
        let (bytes, taken) = read_drip(SlowBody::new(&[b"abc"], Some(3)), 3)
            .await
            .unwrap();
        assert_eq!((&bytes[..], taken), (&b"abc"[..], 3));
        let (bytes, taken) = read_drip(SlowBody::new(&[b"abc", b"", b"de"], Some(5)), 5)
            .await
            .unwrap();
        assert_eq!((&bytes[..], taken), (&b"abcde"[..], 5));
        let (bytes, taken) = read_drip(SlowBody::new(&[b"abc", b"de"], None), 5)
            .await
            .unwrap();
        assert_eq!((&bytes[..], taken), (&b"abcde"[..], CAPACITY_MIN as u64));
        assert_eq!(
            read_drip(SlowBody::new(&[], None), 5)
                .await
                .unwrap()
                .0
                .len(),
            0
        );
    }

    #[tokio::test]
    async fn oversized_body_is_refused_without_reserving_memory() {
        for declared in [Some(6), None] {
            let mut admit = |_| panic!("reserved memory");
            let mut body = PacedBodyReader::new(SlowBody::new(&[b"abcdef"], declared), None);
            let response = read(&mut body, 5, &mut admit).await;
            assert_eq!(response, Err(BodyError::TooLarge { limit: 5 }));
        }
    }

    #[tokio::test]
    async fn exhausted_memory_is_reported() {
        let none = BudgetExhausted { wanted: 3, free: 0 };
        for declared in [Some(3), None] {
            let mut body = PacedBodyReader::new(SlowBody::new(&[b"abc"], declared), None);
            let response = read(&mut body, 5, &mut |_| Err(none)).await;
            assert_eq!(response, Err(BodyError::Exhausted(none)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_bodies_time_out() {
        for (milliseconds, response) in [(1, Err(BodyError::Slow)), (5_000, Ok(1))] {
            let mut drip = SlowBody::new(&[b"x"], None);
            drip.interval = Duration::from_millis(20);
            let mut body = PacedBodyReader::new(drip, Some(Duration::from_millis(milliseconds)));
            let read = read(&mut body, 1 << 20, &mut |_| Ok(())).await;
            assert_eq!(read.map(|bytes| bytes.len()), response, "{milliseconds} ms");
        }
    }

    #[tokio::test]
    async fn deadline_combines_stall_rate_and_timeout() {
        // Seconds since the start, bytes received, overall timeout, and the expected deadline.
        for (now, received, timeout, until) in [
            (0, 0, None, 10),
            (9, 0, None, 19),
            (15, 0, None, 20),
            (15, 3 * 1024, None, 23),
            (100, 1 << 20, None, 110),
            (100, 1 << 20, Some(105), 105),
            (0, 0, Some(60), 10),
        ] {
            let seconds = Duration::from_secs;
            let mut body = PacedBodyReader::new(SlowBody::new(&[], None), timeout.map(seconds));
            body.received = received;
            let frame_deadline = body.frame_deadline(body.started + seconds(now));
            assert_eq!(
                frame_deadline,
                Some(body.started + seconds(until)),
                "{now} {received}"
            );
        }
        let body = PacedBodyReader::without_minimum_rate(SlowBody::new(&[], None), None);
        assert_eq!(body.frame_deadline(body.started), None);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_body_is_credited_while_its_connection_is_busy() {
        // Bodies on the connection, its bytes per second, and the seconds until a body without
        // frames is aborted.
        for (bodies, rate, seconds) in [
            (1, 0, 10),
            (1, 1000, 10),
            (1, 60_000, 40),
            (10, 250_000, 90),
            (100, 100_000, 10),
            (2, 10_000_000, 10),
        ] {
            let connection = Arc::new(ConnectionActivity::new());
            let _in_flight: Vec<_> = (0..bodies).map(|_| connection.begin()).collect();
            let silent = futures::stream::pending::<Result<Frame<Bytes>, std::io::Error>>();
            let mut body = PacedBodyReader::sharing(
                http_body_util::StreamBody::new(silent),
                connection.clone(),
            );
            let carry = async {
                tokio::time::sleep(Duration::from_millis(500)).await;
                loop {
                    connection.record_received(rate);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            };
            let started_at = Instant::now();
            tokio::select! {
                frame = body.frame() => assert_eq!(frame.err(), Some(BodyError::Slow)),
                () = carry => {}
            }
            assert_eq!(
                started_at.elapsed().as_secs(),
                seconds,
                "{bodies} at {rate}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_reserved_as_the_body_arrives() {
        let mut drip = SlowBody::new(&[&[0; 4096], &[0; 4096]], Some(16 << 20));
        drip.interval = Duration::from_secs(1);
        let (bytes, taken) = read_drip(drip, 16 << 20).await.unwrap();
        assert_eq!((bytes.len(), taken), (8192, 16384));
    }
}
