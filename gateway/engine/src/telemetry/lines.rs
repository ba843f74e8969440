//! Writes Corten's own log lines to standard error, and buffers them for the `logging` block's
//! `write_to`.
//!
//! To prevent a feedback loop, lines logged while forwarding lines, and lines that only display
//! telemetry, are written but not buffered.

use std::{
    collections::VecDeque,
    fmt, io,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};
use tokio::sync::Notify;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use super::logs::SHOWN;

/// Maximum buffered lines: about a busy minute at level `info`.
const LINES_MAX: usize = 4096;

/// Maximum buffered bytes.
const BYTES_MAX: usize = 4 << 20;

tokio::task_local! {
    static QUIET: ();
}

/// Runs a future without buffering the lines that it logs.
pub async fn quietly<F: Future>(future: F) -> F::Output {
    QUIET.scope((), future).await
}

/// A log line, without its line ending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalLogLine {
    /// The time in nanoseconds since the Unix epoch.
    pub time_nanoseconds: i64,
    /// The formatted line.
    pub text: String,
}

/// The buffer of log lines. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct InternalLogBuffer {
    shared: Arc<LogBufferState>,
}

#[derive(Debug, Default)]
struct LogBufferState {
    buffer: Mutex<LineBuffer>,
    lines_added: Notify,
}

#[derive(Debug)]
struct LineBuffer {
    lines: VecDeque<InternalLogLine>,
    bytes: usize,
    dropped: u64,
    /// Whether lines are buffered. This is true at startup, because the configuration may forward
    /// them.
    is_open: bool,
    /// The number of the current subscription, or 0 if there has been none.
    subscription: u64,
}

impl Default for LineBuffer {
    fn default() -> Self {
        Self {
            lines: VecDeque::new(),
            bytes: 0,
            dropped: 0,
            is_open: true,
            subscription: 0,
        }
    }
}

impl LineBuffer {
    fn push(&mut self, line: InternalLogLine) {
        self.bytes += line.text.len();
        self.lines.push_back(line);
        while self.lines.len() > LINES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.lines.pop_front() else {
                break;
            };
            self.bytes -= oldest.text.len();
            self.dropped += u64::from(self.subscription > 0);
        }
    }

    fn close(&mut self) {
        self.is_open = false;
        self.lines.clear();
        self.bytes = 0;
    }
}

impl InternalLogBuffer {
    /// Subscribes to buffered and future lines, replacing any previous subscription.
    pub fn subscribe(&self) -> LogSubscription {
        let mut buffer = self.shared.buffer();
        buffer.subscription += 1;
        buffer.is_open = true;
        LogSubscription {
            shared: self.shared.clone(),
            number: buffer.subscription,
        }
    }

    /// Stops buffering if the first configuration did not subscribe.
    pub fn configured(&self) {
        let mut buffer = self.shared.buffer();
        if buffer.subscription == 0 {
            buffer.close();
        }
    }

    /// The collector for the number of dropped lines.
    pub fn collector(&self) -> Box<dyn Collector> {
        Box::new(DroppedCounter(self.shared.clone()))
    }
}

/// A subscription to log lines.
#[derive(Debug)]
pub struct LogSubscription {
    shared: Arc<LogBufferState>,
    number: u64,
}

impl LogSubscription {
    /// Waits for lines and returns at most `limit`, oldest first. Returns none once the subscription
    /// is replaced.
    pub async fn take(&self, limit: usize) -> Vec<InternalLogLine> {
        loop {
            let lines_added = self.shared.lines_added.notified();
            {
                let mut buffer = self.shared.buffer();
                if buffer.subscription != self.number {
                    return Vec::new();
                }
                if !buffer.lines.is_empty() {
                    return drain_lines(&mut buffer, limit);
                }
            }
            lines_added.await;
        }
    }

    /// Returns the buffered lines without waiting.
    pub fn rest(&self) -> Vec<InternalLogLine> {
        let mut buffer = self.shared.buffer();
        if buffer.subscription == self.number {
            drain_lines(&mut buffer, LINES_MAX)
        } else {
            Vec::new()
        }
    }

    /// Counts lines that could not be forwarded.
    pub fn lose(&self, lines: usize) {
        self.shared.buffer().dropped += lines as u64;
    }
}

impl Drop for LogSubscription {
    fn drop(&mut self) {
        let mut buffer = self.shared.buffer();
        if buffer.subscription == self.number {
            buffer.close();
        }
    }
}

fn drain_lines(buffer: &mut LineBuffer, limit: usize) -> Vec<InternalLogLine> {
    let count = buffer.lines.len().min(limit);
    let drained: Vec<InternalLogLine> = buffer.lines.drain(..count).collect();
    buffer.bytes -= drained.iter().map(|line| line.text.len()).sum::<usize>();
    drained
}

impl LogBufferState {
    fn buffer(&self) -> MutexGuard<'_, LineBuffer> {
        self.buffer.lock()
    }

    fn push_line(&self, text: &[u8]) {
        let mut buffer = self.buffer();
        if !buffer.is_open {
            return;
        }

        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        buffer.push(InternalLogLine {
            time_nanoseconds: i64::try_from(now.as_nanos()).unwrap_or(i64::MAX),
            text: String::from_utf8_lossy(text).trim_end().to_owned(),
        });
        drop(buffer);
        self.lines_added.notify_waiters();
    }
}

/// Writes lines to standard error and to the buffer.
#[derive(Debug)]
pub(super) struct LogWriter {
    lines: InternalLogBuffer,
}

impl LogWriter {
    pub(super) fn new(lines: InternalLogBuffer) -> Self {
        Self { lines }
    }
}

/// Writes one line.
#[derive(Debug)]
pub(super) struct LineWriter<'a> {
    buffer: Option<&'a LogBufferState>,
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        let is_quiet = QUIET.try_with(|()| ()).is_ok();
        LineWriter {
            buffer: (!is_quiet).then_some(&*self.lines.shared),
        }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LineWriter<'a> {
        match metadata.target() {
            SHOWN => LineWriter { buffer: None },
            _ => self.make_writer(),
        }
    }
}

impl io::Write for LineWriter<'_> {
    /// The subscriber writes one whole line per call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(shared) = self.buffer {
            shared.push_line(line);
        }
        if cfg!(test) {
            // The simulations log thousands of lines. The test harness shows those of failed tests.
            return tracing_subscriber::fmt::TestWriter::new().write(line);
        }

        // A closed standard error must not stop buffering.
        let _ = io::stderr().write_all(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct DroppedCounter(Arc<LogBufferState>);

impl fmt::Debug for DroppedCounter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DroppedCounter")
    }
}

impl Collector for DroppedCounter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        ConstCounter::new(self.0.buffer().dropped).encode(encoder.encode_descriptor(
            "corten_logging_lines_dropped",
            "Number of Corten's own log lines that were not forwarded to the write_to receivers",
            None,
            MetricType::Counter,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(lines: &[InternalLogLine]) -> Vec<&str> {
        lines.iter().map(|line| &*line.text).collect()
    }

    #[tokio::test]
    async fn startup_lines_are_buffered_for_the_first_subscriber() {
        let lines = InternalLogBuffer::default();
        lines.shared.push_line(b"starting\n");
        let subscriber = lines.subscribe();
        lines.configured();
        lines.shared.push_line(b"ready\n");
        assert_eq!(messages(&subscriber.take(1).await), ["starting"]);
        assert_eq!(messages(&subscriber.take(9).await), ["ready"]);
        // A new subscription takes over, and dropping the old one does not affect it.
        let next = lines.subscribe();
        lines.shared.push_line(b"reloaded\n");
        assert!(subscriber.take(9).await.is_empty());
        drop(subscriber);
        assert_eq!(messages(&next.rest()), ["reloaded"]);
        drop(next);
        lines.shared.push_line(b"unwanted\n");
        assert!(lines.subscribe().rest().is_empty());

        let lines = InternalLogBuffer::default();
        lines.shared.push_line(b"starting\n");
        lines.configured();
        assert!(lines.subscribe().rest().is_empty());
    }

    #[test]
    fn overflow_drops_and_counts_the_oldest_lines() {
        let lines = InternalLogBuffer::default();
        let wanted = lines.subscribe();
        for number in 0..LINES_MAX + 3 {
            lines.shared.push_line(format!("{number}\n").as_bytes());
        }
        let rest = wanted.rest();
        assert_eq!((rest.len(), &*rest[0].text), (LINES_MAX, "3"));
        assert_eq!(lines.shared.buffer().dropped, 3);
        let long = vec![b'x'; BYTES_MAX / 2 + 1];
        for _ in 0..3 {
            lines.shared.push_line(&long);
        }
        assert_eq!(wanted.rest().len(), 1);
        assert_eq!(lines.shared.buffer().dropped, 5);
        assert_eq!(lines.shared.buffer().bytes, 0);
    }

    #[tokio::test]
    async fn quiet_lines_are_not_buffered() {
        let lines = InternalLogBuffer::default();
        let writer = LogWriter::new(lines.clone());
        assert!(writer.make_writer().buffer.is_some());
        let is_buffered = quietly(async { writer.make_writer().buffer.is_some() }).await;
        assert!(!is_buffered);
    }
}
