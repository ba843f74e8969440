//! Tails one file. Lines are read and forwarded before the position advances.

use std::time::Duration;

use tail::{HostFileSystem, TailedLine, Tailer};
use tokio::time::Instant;

use super::{
    LineForwarder, TailContext,
    file_positions::{FilePositions, TailerKey, numbers},
    pacing::ReadPacer,
};
use crate::clock;

/// How long after its last new data a file is still polled at the highest frequency.
const ACTIVE_PERIOD: Duration = Duration::from_secs(10);

/// The most lines that are processed at once. One read can return over 100,000 short lines, and each
/// then takes about a kilobyte.
const LINES_AT_ONCE: usize = 4096;

/// A tailed file and its buffered lines.
pub(super) struct TailedFile<L> {
    pub(super) key: TailerKey,
    /// `None` while a blocking read is in progress.
    tailer: Option<Tailer<HostFileSystem>>,
    /// Lines that the tailer has returned and `lines` has not received yet.
    unprocessed: std::vec::IntoIter<TailedLine>,
    lines: L,
    news: Instant,
    /// Whether the last poll found work to do.
    pub(super) is_due: bool,
}

impl<L: LineForwarder> TailedFile<L> {
    pub(super) fn new(key: TailerKey, tailer: Tailer<HostFileSystem>, lines: L) -> Self {
        Self {
            key,
            tailer: Some(tailer),
            unprocessed: Vec::new().into_iter(),
            lines,
            news: Instant::now(),
            is_due: false,
        }
    }

    /// Prepares the sink for the first line. Blocks.
    pub(super) fn prepare(&mut self) {
        self.lines.prepare();
    }

    /// Checks for new data. Blocks.
    pub(super) fn poll(&mut self, now: u64) {
        let has_news = self.tailer.as_mut().is_some_and(|tailer| {
            let has_news = tailer.poll(now);
            log_error(tailer);
            has_news
        });
        if has_news {
            self.news = Instant::now();
        }
        self.is_due = has_news || self.lines.is_late();
    }

    /// Whether the file should be polled at the highest frequency.
    pub(super) fn is_active(&self) -> bool {
        self.news.elapsed() < ACTIVE_PERIOD || !self.lines.is_empty()
    }

    /// Reads and forwards the available lines.
    pub(super) async fn work(&mut self, work: &TailContext) {
        self.read_all(work).await;
        self.lines.forward(false).await;
        self.save_position(&work.positions);
        let tailer = self.tailer.as_ref().filter(|_| self.lines.is_empty());
        if let Some((position, bytes)) =
            tailer.and_then(|tailer| Some((tailer.position()?, tailer.size())))
        {
            self.lines.reached_end(&position, bytes);
        }
    }

    /// Reads and forwards all remaining data before closing. If `is_over`, an unterminated last
    /// line is included.
    pub(super) async fn leave(mut self, work: &TailContext, is_over: bool) {
        if let Some(tailer) = &mut self.tailer {
            tailer.finish();
        }
        self.read_all(work).await;
        let rest = self.tailer.as_mut().map(|tailer| tailer.leave(is_over));
        self.lines.add(rest.unwrap_or_default());
        self.lines.forward(is_over).await;
        self.save_position(&work.positions);
    }

    async fn read_all(&mut self, work: &TailContext) {
        let mut pacer = ReadPacer::new();
        loop {
            if self.unprocessed.as_slice().is_empty() {
                self.unprocessed = self.read(work).await.into_iter();
            }
            let count = self.lines.lines_max().unwrap_or(LINES_AT_ONCE);
            let lines: Vec<_> = self.unprocessed.by_ref().take(count).collect();
            if lines.is_empty() {
                return;
            }
            self.lines.add(lines);
            // Save progress as we go, because catching up may span many rotated files.
            if self.lines.forward_full().await {
                self.save_position(&work.positions);
                pacer
                    .wait_for_exporters(|| work.services.wal().pending_bytes())
                    .await;
            }
        }
    }

    async fn read(&mut self, work: &TailContext) -> Vec<TailedLine> {
        let (Some(mut tailer), Ok(_turn)) = (self.tailer.take(), work.reads.acquire().await) else {
            return Vec::new();
        };
        let read = engine::task::run_blocking(move || {
            let lines = tailer.read(clock::nanoseconds());
            log_error(&mut tailer);
            (tailer, lines)
        });
        match read.await {
            Ok((tailer, lines)) => {
                self.lines.grown(tailer.size());
                self.tailer = Some(tailer);
                lines
            }
            Err(error) => {
                tracing::error!(path = self.key.path, "stopped reading file: {error}");
                Vec::new()
            }
        }
    }

    /// Saves positions that no line carries: the start of a new file, the end of skipped content,
    /// and the offsets of rotated files.
    pub(super) fn save_position(&mut self, positions: &FilePositions) {
        let is_forwarded = self.lines.is_empty() && self.unprocessed.as_slice().is_empty();
        let Some(tailer) = self.tailer.as_mut().filter(|_| is_forwarded) else {
            return;
        };
        if let Some(position) = tailer.position() {
            self.lines.position().set(numbers(&position));
        }
        positions.leave(tailer.take_left());
    }
}

fn log_error(tailer: &mut Tailer<HostFileSystem>) {
    for notice in tailer.take_notices() {
        tracing::warn!("{notice}");
    }
}
