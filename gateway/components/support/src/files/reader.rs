//! Tails one file. Lines are read and forwarded before the position advances.

use std::{io::ErrorKind, sync::Arc, time::Duration};

use engine::graph::{ComponentContext, StateKind, StatePublisher};
use tail::{HostFileSystem, ReadSize, TailNotice, TailedLine, Tailer};
use tokio::time::Instant;

use super::{
    LineForwarder, TailContext,
    file_positions::{FilePositions, TailerKey, numbers},
    pacing::ReadPacer,
};
use crate::clock;

/// How long after its last new data a file is still polled at the highest frequency.
const ACTIVE_PERIOD: Duration = Duration::from_secs(10);

/// The most lines that are processed at once. One read of an archive can return over 100,000 short
/// lines, and each then takes about a kilobyte.
const LINES_AT_ONCE: usize = 4096;

/// The memory of a large read, including the copies that a pipeline makes of its lines.
const LARGE_READ_BYTES: u64 = 2 << 20;

/// A tailed file and its buffered lines.
pub(super) struct TailedFile<L> {
    pub(super) key: TailerKey,
    /// `None` while a blocking read is in progress.
    tailer: Option<Tailer<HostFileSystem>>,
    /// Lines that the tailer has returned and `lines` has not received yet.
    unprocessed: std::vec::IntoIter<TailedLine>,
    lines: L,
    news: Instant,
    component: Arc<str>,
    states: StatePublisher,
    /// The error in the published state, and whether it waits for a newline. `None` if the state must
    /// be published again.
    published: Option<(Option<ErrorKind>, bool)>,
    /// Whether reading started at the end of the file, and no line has been read since.
    pub(super) waits_at_end: bool,
    /// Whether the last poll found work to do.
    pub(super) is_due: bool,
}

impl<L: LineForwarder> TailedFile<L> {
    pub(super) fn new(
        key: TailerKey,
        tailer: Tailer<HostFileSystem>,
        lines: L,
        ctx: &ComponentContext,
    ) -> Self {
        Self {
            key,
            tailer: Some(tailer),
            unprocessed: Vec::new().into_iter(),
            lines,
            news: Instant::now(),
            is_due: false,
            component: ctx.id().clone(),
            states: ctx.states().publisher(),
            published: None,
            waits_at_end: false,
        }
    }

    /// Prepares the sink for the first line. Blocks.
    pub(super) fn prepare(&mut self) {
        self.lines.prepare();
    }

    /// Checks for new data. Blocks.
    pub(super) fn poll(&mut self, now: u64) {
        let has_news = self.tailer.as_mut().is_some_and(|tailer| tailer.poll(now));
        self.publish_state();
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
    /// line is included. Returns whether the file has been deleted.
    pub(super) async fn leave(mut self, work: &TailContext, is_over: bool) -> bool {
        if let Some(tailer) = &mut self.tailer {
            tailer.finish();
        }
        self.read_all(work).await;
        let rest = self.tailer.as_mut().map(|tailer| tailer.leave(is_over));
        self.lines.add(rest.unwrap_or_default());
        self.lines.forward(is_over).await;
        self.save_position(&work.positions);
        self.tailer.as_ref().is_some_and(Tailer::is_deleted)
    }

    async fn read_all(&mut self, work: &TailContext) {
        let mut pacer = ReadPacer::new();
        let budget = work.ctx.services().source_memory();
        let mut reservation = None;
        let mut permit = None;
        loop {
            if self.unprocessed.as_slice().is_empty() {
                reservation = reservation.or_else(|| budget.reserve(LARGE_READ_BYTES).ok());
                if reservation.is_some() || !self.needs_large_read() {
                    permit = None;
                } else if permit.is_none() {
                    permit = work.unreserved_readers.acquire().await.ok();
                }

                let size = if reservation.is_some() || permit.is_some() {
                    ReadSize::Large
                } else {
                    ReadSize::Small
                };
                let lines = self.read(work, size).await;
                if lines.is_empty() && size == ReadSize::Small && self.needs_large_read() {
                    continue;
                }
                self.unprocessed = lines.into_iter();
            }
            let count = self.lines.lines_max().unwrap_or(LINES_AT_ONCE);
            let lines: Vec<_> = if self.unprocessed.len() <= count {
                std::mem::take(&mut self.unprocessed).collect()
            } else {
                self.unprocessed.by_ref().take(count).collect()
            };
            if lines.is_empty() {
                return;
            }
            self.lines.add(lines);
            // Save progress as we go, because catching up may span many rotated files.
            if self.lines.forward_full().await {
                self.save_position(&work.positions);
                pacer
                    .wait_for_exporters(|| work.ctx.services().wal().pending_bytes())
                    .await;
            }
        }
    }

    fn needs_large_read(&self) -> bool {
        self.tailer.as_ref().is_some_and(Tailer::needs_large_read)
    }

    async fn read(&mut self, work: &TailContext, size: ReadSize) -> Vec<TailedLine> {
        let _permit = work.read_permits.acquire().await;
        let Some(mut tailer) = self.tailer.take() else {
            return Vec::new();
        };
        let read = work.reads.run(move || {
            let lines = tailer.read_sized(size, clock::nanoseconds());
            (tailer, lines)
        });
        match read.await {
            Ok((tailer, lines)) => {
                self.lines.grown(tailer.size());
                self.tailer = Some(tailer);
                if !lines.is_empty() && std::mem::take(&mut self.waits_at_end) {
                    self.published = None;
                }
                self.publish_state();
                lines
            }
            Err(error) => {
                let path = &self.key.path;
                tracing::error!(component = %self.component, "stopped reading {path}: {error}");
                self.states.set(
                    path,
                    StateKind::Failed,
                    format_args!("stopped reading {path}: {error}"),
                );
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

    /// Logs the tailer's notices, and publishes its state if that has changed.
    fn publish_state(&mut self) {
        let Some(tailer) = &mut self.tailer else {
            return;
        };
        let mut cause = None;
        for notice in tailer.take_notices() {
            tracing::warn!(component = %self.component, "{notice}");
            if let TailNotice::Unreadable { why, .. } = notice {
                cause = Some(why);
            }
        }
        let error = tailer.last_error();
        let waits_for_newline = tailer.waits_for_newline();
        let current = (error, waits_for_newline);
        if self.published.replace(current) == Some(current) {
            return;
        }

        let path = &self.key.path;
        let (kind, message) = match error {
            None if waits_for_newline => {
                // A writer with a block buffer routinely leaves its last line incomplete.
                let has_lines = tailer
                    .position()
                    .is_some_and(|position| position.offset > 0);
                let kind = if has_lines {
                    StateKind::Working
                } else {
                    StateKind::NoMatch
                };
                (kind, format!("waiting for a newline at the end of {path}"))
            }
            None if self.waits_at_end => (
                StateKind::Working,
                format!(
                    "waiting for new lines at the end of {path}; see start_at or tail_from_end"
                ),
            ),
            None => (StateKind::Working, format!("reading {path}")),
            Some(ErrorKind::NotFound) if path.contains(['*', '?', '[', '{']) => (
                StateKind::NoMatch,
                format!(
                    "no file is named {path}; for a pattern, add file_match {{ enabled = true }}"
                ),
            ),
            Some(ErrorKind::NotFound) => (
                StateKind::NoMatch,
                format!("the file {path} does not exist"),
            ),
            Some(error) => {
                let cause = cause.unwrap_or_else(|| error.to_string());
                (StateKind::Failed, format!("failed to read {path}: {cause}"))
            }
        };
        self.states.set(path, kind, message);
        self.states.set_working(error.is_none());
    }
}
