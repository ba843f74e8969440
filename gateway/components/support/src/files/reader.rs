//! Tails one file. Lines are read and forwarded before the position advances.

use std::{io::ErrorKind, path::Path, sync::Arc, time::Duration};

use engine::{
    batch::MemoryReservation,
    graph::{StateKind, StatePublisher},
};
use prometheus_client::metrics::counter::Counter;
use tail::{FileStat, FileSystem, HostFileSystem, ReadSize, TailNotice, TailedLine, Tailer};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Flush, LineBuffer, TailContext,
    file_positions::{FilePositions, TailerKey, numbers},
    held_lines::HeldLineStore,
    line_batch::{LineBatch, merge_payloads},
    open_file::{FileStage, OpenFile},
    pacing::ReadPacer,
    pod_log::next_instance_path,
};
use crate::{
    clock,
    positions::TargetPosition,
    source_output::{AttachedState, PipelineRefused},
};

/// How long after its last new data a file is still polled at the highest frequency.
const ACTIVE_PERIOD: Duration = Duration::from_secs(10);

/// The most lines that are processed at once. One read of an archive can return over 100,000 short
/// lines, and each then takes about a kilobyte.
pub(super) const LINES_AT_ONCE: usize = 4096;

/// The memory of a large read, including the copies that a pipeline makes of its lines.
pub(super) const LARGE_READ_BYTES: u64 = 2 << 20;

/// A commit that takes longer counts as blocked. Only then can it be interrupted.
pub(super) const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// How long a removed file stays open for the end of its last line, or for its deletion.
const NEWLINE_WAIT: Duration = Duration::from_secs(60);

/// How long a removed file keeps an incomplete record, in case a renamed source takes it over.
const COMPLETION_WAIT: Duration = Duration::from_secs(2);

/// How long the log of a restarted container must be idle before its last record counts as complete.
const RESTART_WAIT: Duration = Duration::from_millis(500);

/// How long lines are held before they are backed up. A busy log completes its records sooner.
const BACKUP_AFTER: Duration = Duration::from_secs(1);

/// At shutdown, a writer that pauses this long is assumed to be between two records.
const WRITER_PAUSE: Duration = Duration::from_millis(25);

/// How often a file is read again at shutdown to find such a pause.
const WRITER_PAUSE_ATTEMPTS: usize = 8;

/// Why a file is read for the last time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseCause {
    TargetRemoved,
    /// Discovery removed the `foreach` item of its source.
    ItemRemoved,
    Shutdown,
}

/// A tailed file and its buffered lines.
///
/// Methods that take an `interrupt` return `None` after it. No line is lost then, and the file can
/// continue in another task.
pub(super) struct TailedFile<L> {
    pub(super) key: TailerKey,
    pub(super) open: OpenFile,
    /// The committed position.
    pub(super) position: TargetPosition<5>,
    buffer: L,
    /// The output of `buffer` that is not committed yet.
    pub(super) batch: Option<LineBatch>,
    pub(super) batch_started: Instant,
    /// Limits the files that hold lines without a reservation.
    pub(super) turn: Option<OwnedSemaphorePermit>,
    /// The memory of the group that read the lines, if that did not commit them.
    pub(super) reservation: Option<Arc<MemoryReservation>>,
    /// The file at the path when its target was removed. A fast writer must not keep it open.
    removed_at: Option<FileStat>,
    news: Instant,
    held_lines: Option<Arc<HeldLineStore>>,
    /// When a poll first found held lines without a backup.
    held_since: Option<Instant>,
    has_backup_failed: bool,
    component: Arc<str>,
    states: StatePublisher,
    incomplete_files: Counter,
    /// The error in the published state, and whether it waits for a newline. `None` if the state must
    /// be published again.
    published: Option<(Option<ErrorKind>, bool)>,
    /// Whether reading started at the end of the file, and no line has been read since.
    pub(super) waits_at_end: bool,
    /// Whether the last poll found data that has not been read yet.
    pub(super) has_news: bool,
    /// The incomplete records to flush after the last poll.
    pub(super) due_flush: Flush,
    /// Whether there is data to read, flush or commit.
    pub(super) is_due: bool,
}

impl<L: LineBuffer> TailedFile<L> {
    pub(super) fn new(
        key: TailerKey,
        open: OpenFile,
        position: TargetPosition<5>,
        buffer: L,
        work: &TailContext,
    ) -> Self {
        Self {
            key,
            open,
            position,
            buffer,
            batch: None,
            batch_started: Instant::now(),
            turn: None,
            reservation: None,
            removed_at: None,
            news: Instant::now(),
            held_lines: work.held_lines.clone(),
            held_since: None,
            has_backup_failed: false,
            component: work.ctx.id().clone(),
            states: work.ctx.states().publisher(),
            incomplete_files: work.closer.incomplete_files.clone(),
            published: None,
            waits_at_end: false,
            has_news: false,
            due_flush: Flush::Expired,
            is_due: false,
        }
    }

    /// Prepares the buffer for the first line. Blocks.
    pub(super) fn prepare(&mut self) {
        self.buffer.prepare();
        if let Some(tailer) = &self.open.tailer {
            self.buffer.grown(tailer.size());
        }
    }

    /// Checks for new data. Blocks.
    pub(super) fn poll(&mut self, now: u64) {
        self.has_news = self.open.stage != FileStage::Closed
            && self
                .open
                .tailer
                .as_mut()
                .is_some_and(|tailer| tailer.poll(now));
        self.publish_state();
        if self.has_news {
            self.news = Instant::now();
        }
        self.due_flush = if self.holds_final_record() {
            Flush::Everything
        } else {
            Flush::Expired
        };
        self.is_due = self.has_news
            || self.batch.is_some()
            || self.open.lines.has_unprocessed()
            || self.needs_flush();
        self.back_up_held_lines();
    }

    /// Backs up the lines of a record that stays incomplete. Blocks.
    fn back_up_held_lines(&mut self) {
        let batched = self.batch.as_ref().map_or(0, |batch| batch.lines);
        if !self.open.lines.needs_backup(batched)
            || self.held_since.get_or_insert_with(Instant::now).elapsed() < BACKUP_AFTER
        {
            return;
        }
        self.held_since = None;
        let (Some(store), Some(start)) = (&self.held_lines, self.position.get()) else {
            return;
        };
        let result = self.open.lines.back_up(store, &self.key, start);
        let had_failed = std::mem::replace(&mut self.has_backup_failed, result.is_err());
        if !had_failed && let Err(error) = result {
            let path = &self.key.path;
            tracing::warn!(
                component = %self.component,
                "failed to back up an incomplete record of {path} in the storage directory: {error}"
            );
        }
    }

    /// Whether lines of a container that has restarted are held. Nothing can follow them, and the
    /// kubelet deletes their file at the next restart. Blocks.
    fn holds_final_record(&self) -> bool {
        !self.open.lines.is_empty()
            && self.news.elapsed() >= RESTART_WAIT
            && next_instance_path(&self.key.path).is_some_and(|next| next.exists())
    }

    fn needs_flush(&self) -> bool {
        self.due_flush == Flush::Everything || self.buffer.is_late()
    }

    /// Whether the file should be polled at the highest frequency.
    pub(super) fn is_active(&self) -> bool {
        self.news.elapsed() < ACTIVE_PERIOD || !self.open.lines.is_empty()
    }

    /// Whether the file was deleted and has been read to its end.
    pub(super) fn is_deleted(&self) -> bool {
        self.open.tailer.as_deref().is_some_and(Tailer::is_deleted)
    }

    pub(super) fn needs_large_read(&self) -> bool {
        self.open
            .tailer
            .as_deref()
            .is_some_and(Tailer::needs_large_read)
    }

    /// The bytes after the last line that was read from the current file.
    pub(super) fn unread_bytes(&self) -> u64 {
        let tailer = self.open.tailer.as_ref();
        let unread = tailer.and_then(|tailer| tailer.size().checked_sub(tailer.position()?.offset));
        unread.unwrap_or_default()
    }

    /// Reads and forwards the available lines.
    pub(super) async fn work(
        &mut self,
        work: &TailContext,
        interrupt: &CancellationToken,
    ) -> Option<()> {
        // A batch from a group needs no turn, so blocked files do not use up the turns of others.
        self.commit(work, interrupt).await?;
        if self.has_news || self.open.lines.has_unprocessed() || self.needs_flush() {
            self.read_all(work, interrupt).await?;
            self.take_batch(self.due_flush);
            self.commit(work, interrupt).await?;
        }
        self.caught_up(work);
        Some(())
    }

    /// Ends the work on the data of one poll.
    pub(super) fn caught_up(&mut self, work: &TailContext) {
        self.is_due = false;
        self.reservation = None;
        self.save_position(&work.positions);
        if let Some(tailer) = self
            .open
            .tailer
            .as_ref()
            .filter(|_| self.open.lines.is_empty())
            && let Some(position) = tailer.position()
        {
            self.buffer.reached_end(&position, tailer.size());
        }
    }

    /// Reads and forwards all remaining data, including incomplete records.
    pub(super) async fn close(
        &mut self,
        work: &TailContext,
        interrupt: &CancellationToken,
        cause: CloseCause,
    ) -> Option<()> {
        let is_shutdown = cause == CloseCause::Shutdown;
        let path = self.key.path.clone();
        let finish = move |tailer: &mut Tailer<HostFileSystem>| {
            tailer.poll(clock::nanoseconds());
            tailer.finish();
            HostFileSystem
                .stat(Path::new(&path))
                .ok()
                .filter(|_| !is_shutdown)
        };
        self.removed_at = self.with_tailer(work, finish).await.flatten();
        if self.open.stage == FileStage::Tailing {
            self.open.stage = FileStage::Finishing;
        }

        self.commit(work, interrupt).await?;
        self.read_all(work, interrupt).await?;
        if is_shutdown {
            for _ in 0..WRITER_PAUSE_ATTEMPTS {
                sleep(WRITER_PAUSE).await;
                if !self.read_all(work, interrupt).await? {
                    break;
                }
            }
        }
        self.take_batch(Flush::Nothing);
        self.commit(work, interrupt).await?;
        self.turn = None;

        if !is_shutdown && self.open.stage != FileStage::Closed {
            self.wait_for_completion(work, interrupt).await?;
            self.save_position(&work.positions);
            // While the file exists, a later reader can complete an unterminated line.
            let takes_rest = self.removed_at.is_none() || self.open.is_unlinked();
            let rest = self
                .open
                .tailer
                .as_mut()
                .map(|tailer| tailer.leave(takes_rest));
            self.open.stage = FileStage::Closed;
            self.accept(rest.unwrap_or_default());
            self.process();
        }
        self.take_batch(Flush::Everything);
        self.commit(work, interrupt).await?;
        self.caught_up(work);
        Some(())
    }

    /// Gives the incomplete line or record at the end of a removed file some time.
    async fn wait_for_completion(
        &mut self,
        work: &TailContext,
        interrupt: &CancellationToken,
    ) -> Option<()> {
        let started = Instant::now();
        while self.removed_at.is_some() && work.ctx.services().shutdown().limits().is_none() {
            let lacks_newline = self.unread_bytes() > 0 && !self.has_outgrown_removal();
            let limit = if lacks_newline {
                NEWLINE_WAIT
            } else {
                COMPLETION_WAIT
            };
            if started.elapsed() >= limit || !lacks_newline && self.open.lines.is_empty() {
                break;
            }
            interrupt
                .run_until_cancelled(sleep(COMPLETION_WAIT / 4))
                .await?;
            if lacks_newline {
                self.read_all(work, interrupt).await?;
                self.turn = None;
            }
        }
        Some(())
    }

    /// Commits the incomplete records after an interrupt, unless the pipeline is blocked.
    pub(super) async fn flush(&mut self, work: &TailContext, interrupt: &CancellationToken) {
        if self.batch.is_none() {
            self.take_batch(Flush::Everything);
            self.commit(work, interrupt).await;
        }
    }

    /// Whether the committed position may be in a file that cannot be opened again.
    pub(super) fn may_be_irreplaceable(&self) -> bool {
        let current = self.open.tailer.as_deref().and_then(Tailer::position);
        let committed = FilePositions::at(&self.position);
        self.open.is_unlinked()
            || current.map(|position| position.file) != committed.map(|position| position.file)
    }

    /// Whether all unread data was written after the target was removed.
    fn has_outgrown_removal(&self) -> bool {
        let (Some(end), Some(tailer)) = (self.removed_at, &self.open.tailer) else {
            return false;
        };
        tailer.size() > end.size
            && tailer
                .position()
                .is_some_and(|position| position.file == end.id && position.offset >= end.size)
    }

    /// Reads to the end, and commits full batches. Returns whether there were any lines.
    async fn read_all(
        &mut self,
        work: &TailContext,
        interrupt: &CancellationToken,
    ) -> Option<bool> {
        if self.turn.is_none() {
            let turn = work.turns.clone().acquire_owned();
            self.turn = interrupt.run_until_cancelled(turn).await?.ok();
        }
        let mut pacer = ReadPacer::new();
        let budget = work.ctx.services().source_memory();
        let mut reservation = None;
        let mut permit = None;
        let mut has_lines = false;
        while !interrupt.is_cancelled() {
            if !self.open.lines.has_unprocessed() && !self.has_outgrown_removal() {
                reservation = reservation.or_else(|| budget.reserve(LARGE_READ_BYTES).ok());
                if reservation.is_some() || !self.needs_large_read() {
                    permit = None;
                } else if permit.is_none() {
                    permit = interrupt
                        .run_until_cancelled(work.unreserved_readers.acquire())
                        .await?
                        .ok();
                }

                let size = if reservation.is_some() || permit.is_some() {
                    ReadSize::Large
                } else {
                    ReadSize::Small
                };
                let read = self.with_tailer(work, move |tailer| {
                    tailer.read_sized(size, clock::nanoseconds())
                });
                let lines = read.await.unwrap_or_default();
                let is_deferred =
                    lines.is_empty() && size == ReadSize::Small && self.needs_large_read();
                self.accept(lines);
                if is_deferred {
                    continue;
                }
            }
            if !self.open.lines.has_unprocessed() {
                return Some(has_lines);
            }
            has_lines = true;
            self.process();
            if self.buffer.is_full() {
                self.take_batch(Flush::Nothing);
                self.commit(work, interrupt).await?;
                pacer
                    .wait_for_exporters(|| work.ctx.services().wal().pending_bytes())
                    .await;
            }
        }
        None
    }

    /// Runs a blocking call on the tailer, unless that is closed.
    async fn with_tailer<T: Send + 'static>(
        &mut self,
        work: &TailContext,
        call: impl FnOnce(&mut Tailer<HostFileSystem>) -> T + Send + 'static,
    ) -> Option<T> {
        let _permit = work.read_permits.acquire().await;
        let mut tailer = self
            .open
            .tailer
            .take_if(|_| self.open.stage != FileStage::Closed)?;
        match work.reads.run(move || (call(&mut tailer), tailer)).await {
            Ok((result, tailer)) => {
                self.open.tailer = Some(tailer);
                Some(result)
            }
            Err(error) => {
                let path = &self.key.path;
                tracing::error!(component = %self.component, "stopped reading {path}: {error}");
                self.states.set(
                    path,
                    StateKind::Failed,
                    format_args!("stopped reading {path}: {error}"),
                );
                None
            }
        }
    }

    /// Keeps the lines that the tailer has just returned.
    pub(super) fn accept(&mut self, lines: Vec<TailedLine>) {
        let Some(tailer) = &mut self.open.tailer else {
            return;
        };
        self.buffer.grown(tailer.size());
        if !lines.is_empty() && std::mem::take(&mut self.waits_at_end) {
            self.published = None;
        }
        self.open.lines.push(lines, tailer.take_left());
        self.publish_state();
    }

    /// Passes a bounded number of lines to the buffer.
    pub(super) fn process(&mut self) {
        let count = self.buffer.lines_max().unwrap_or(LINES_AT_ONCE);
        self.buffer.add(self.open.lines.process(count));
    }

    /// Moves the buffer's records to the batch.
    pub(super) fn take_batch(&mut self, flush: Flush) {
        let next = self.buffer.take_batch(flush);
        if next.is_some() {
            self.held_since = None;
        }
        match (&mut self.batch, next) {
            (Some(batch), Some(next)) => batch.append(next),
            (None, next) => {
                self.batch = next;
                self.batch_started = Instant::now();
            }
            (Some(_), None) => {}
        }
    }

    /// Whether the committed position is the one after the batch.
    pub(super) fn is_at_batch_end(&self) -> bool {
        self.position.get() == self.batch.as_ref().map(|batch| batch.end)
    }

    /// Forwards the batch, and commits its position together with it.
    async fn commit(&mut self, work: &TailContext, interrupt: &CancellationToken) -> Option<()> {
        let Some(batch) = &self.batch else {
            return Some(());
        };
        let drops = batch.drops.clone();
        let Some(payload) = merge_payloads(&batch.payloads) else {
            work.output.dropped(drops);
            self.position.set(batch.end);
            self.committed(work);
            return Some(());
        };
        let notes = self.position.to(batch.end);
        let moves_position = !notes.is_empty();
        let attached = AttachedState {
            notes,
            drops,
            ..AttachedState::default()
        };

        let mut forward = Box::pin(work.output.forward(payload, attached));
        let result = loop {
            let attempt = tokio::select! {
                biased;
                attempt = timeout(BLOCKED_AFTER, &mut forward) => attempt,
                () = revoked(work, interrupt) => break None,
            };
            match attempt {
                Ok(result) => break Some(result),
                Err(_) if interrupt.is_cancelled() => break None,
                Err(_) => {
                    if let Some(turn) = &mut self.turn
                        && let Ok(spare) = work.blocked_turns.clone().try_acquire_owned()
                    {
                        *turn = spare;
                    }
                    // The poll opens the log's next files, which may be deleted before their turn.
                    let poll = self.with_tailer(work, |tailer| tailer.poll(clock::nanoseconds()));
                    let has_news = poll.await == Some(true);
                    self.has_news |= has_news;
                }
            }
        };
        drop(forward);

        if let Some(result) = result {
            result.unwrap_or_else(PipelineRefused::skip);
        } else {
            work.wait_for_commits().await;
            if !(moves_position && self.is_at_batch_end()) {
                return None;
            }
        }
        self.committed(work);
        Some(())
    }

    /// Releases the batch after its commit.
    pub(super) fn committed(&mut self, work: &TailContext) {
        if let Some(batch) = self.batch.take() {
            *work.last_commit.lock() = Some(Instant::now());
            self.open.lines.commit(batch.lines);
            self.buffer.committed(&batch);
            // Catching up may span many rotated files.
            self.save_position(&work.positions);
        }
    }

    /// Saves positions that no line carries: the start of a new file, the end of skipped content,
    /// and the offsets of rotated files.
    pub(super) fn save_position(&mut self, positions: &FilePositions) {
        if let Some(tailer) = self
            .open
            .tailer
            .as_ref()
            .filter(|_| self.open.lines.is_empty())
            && let Some(position) = tailer.position()
        {
            self.position.set(numbers(&position));
        }
        positions.leave(&self.key, &self.open.lines.take_finished());
    }

    /// Logs the tailer's notices, and publishes its state if that has changed.
    fn publish_state(&mut self) {
        let Some(tailer) = &mut self.open.tailer else {
            return;
        };
        let mut cause = None;
        for notice in tailer.take_notices() {
            tracing::warn!(component = %self.component, "{notice}");
            if let TailNotice::Unreadable { why, .. } = notice {
                cause = Some(why);
            } else {
                self.incomplete_files.inc();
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

/// Completes on an interrupt after a configuration change, when waiting for a commit is pointless.
async fn revoked(work: &TailContext, interrupt: &CancellationToken) {
    interrupt.cancelled().await;
    if !work.pass.is_revoked() {
        std::future::pending::<()>().await;
    }
}
