//! The writer thread: it batches submissions, writes and syncs them as one group, and replies to
//! all callers.
//!
//! The next group accumulates during a sync, and may [linger](super::linger). A failed write is
//! never retried, because the state of the kernel's pages is unknown: the group fails and the store
//! is reopened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::error::{CommitError, Error};
use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::MetadataKey;
use crate::format::record::{StoredRecord, to_millis};
use crate::index::dedup::{self, Committed, Deduplicator};
use crate::index::trim::Trimmer;
use crate::log::appender::SegmentAppender;
use crate::log::group::{CommitGroup, CommitSubmission};
use crate::log::linger::{LingerDeadline, Urgency};
use crate::log::metrics::WalMetrics;
use crate::log::reopen::ReopenState;
use crate::log::shared::SharedState;
use crate::log::stats::QueueStats;
use crate::options::{COUNTS_DELAY, FULL_DELAY, PROGRESS_DELAY, QueueLimits};
use crate::park_hook::{PARK_INTERVAL, run_park_hook};
use crate::space::disk::DiskSpace;
use crate::space::shared_disk_admission::EvictionSurplus;
use crate::space::store_space::StoreSpace;
use crate::store::StoreError;
use crate::store::high_watermark::HighWatermark;
use crate::store::metadata_backup;

/// A request to the writer.
pub(crate) enum WriterJob {
    Commit(CommitSubmission),
    /// Create a queue.
    Create {
        name: String,
        limits: QueueLimits,
        reply: SyncSender<Result<u32, Error>>,
    },
    Remove {
        id: u32,
        /// Keep the queue, and reply `None`, if it has pending records or a reader.
        if_unused: bool,
        reply: SyncSender<Result<Option<QueueStats>, Error>>,
    },
    /// Give each queue with the first name of a pair the second one.
    Rename {
        names: Vec<(String, String)>,
        reply: SyncSender<Result<(), Error>>,
    },
    /// See [`crate::Wal::require_newest_format`].
    RequireFormat {
        is_required: bool,
        reply: SyncSender<Result<(), Error>>,
    },
    /// Drop the queue's undispatched records that are older than the steady time `before_ms`.
    Expire {
        id: u32,
        before_ms: u64,
    },
    /// Drop the records of each pool's capped queues that exceed `bytes_max`.
    Cap {
        bytes_max: u64,
    },
    /// Write progress `delay` after the last progress write, unless a group carries it first.
    Progress {
        delay: Duration,
    },
    /// Write and fsync progress now.
    SyncProgress {
        reply: SyncSender<()>,
    },
    /// Report whether new data can be written.
    CheckWritable {
        syncs: bool,
        reply: SyncSender<Result<(), crate::CommitError>>,
    },
    /// Move everything to RocksDB.
    #[cfg(test)]
    Checkpoint {
        reply: SyncSender<()>,
    },
    /// Write everything and stop.
    Close,
    /// Stop without writing anything more.
    Abort,
}

pub(crate) struct WalWriter {
    pub(crate) shared: Arc<SharedState>,
    inbox: Receiver<WriterJob>,
    /// A job received while a group was being batched.
    deferred_job: Option<WriterJob>,
    /// The deadline for writing progress.
    progress_due: Option<Instant>,
    /// When progress was last written.
    progress_written: Option<Instant>,
    /// The callers that the next group waits for.
    linger: Option<LingerDeadline>,
    /// An upper bound of the pending bytes after the last group.
    live_bytes_max: Option<u64>,
    /// When the eviction of an orphaned queue was last logged.
    pub(crate) eviction_logged: Option<Instant>,
    pub(crate) eviction_surplus: EvictionSurplus,
    pub(crate) appender: SegmentAppender,
    pub(crate) deduplicator: Deduplicator,
    pub(crate) space: DiskSpace,
    pub(crate) store_space: StoreSpace,
    is_closing: bool,
    pub(crate) high_watermark: HighWatermark,
    pub(crate) trimmer: Trimmer,
    pub(crate) reopen_state: Option<ReopenState>,
    /// Whether the records are known not to need the newest format.
    pub(super) may_lower_format: bool,
}

impl WalWriter {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        inbox: Receiver<WriterJob>,
        appender: SegmentAppender,
        high_watermark: HighWatermark,
        deduplicator: Deduplicator,
    ) -> Self {
        let space = DiskSpace::new(&shared.options);
        let mut trimmer = Trimmer::new(shared.options.memtable_bytes);
        // Trim points are not stored, and files are reclaimed only up to them.
        trimmer.force_next_trim();
        Self {
            shared,
            inbox,
            deferred_job: None,
            progress_due: None,
            progress_written: None,
            linger: None,
            live_bytes_max: None,
            eviction_logged: None,
            eviction_surplus: EvictionSurplus::default(),
            appender,
            deduplicator,
            space,
            store_space: StoreSpace::default(),
            is_closing: false,
            high_watermark,
            trimmer,
            reopen_state: None,
            may_lower_format: false,
        }
    }

    pub(crate) fn run(mut self) {
        loop {
            // A flood of refused commits must not starve progress writes.
            if self.progress_due.is_some_and(|due| due <= Instant::now()) {
                self.write_progress(false);
            }

            match self.next_job() {
                Ok(WriterJob::Commit(first)) => self.write_group(first),
                Ok(WriterJob::Progress { delay }) => self.expect_progress(delay),
                Ok(WriterJob::Create {
                    name,
                    limits,
                    reply,
                }) => {
                    let _ = reply.send(self.create(&name, limits));
                }
                Ok(WriterJob::Remove {
                    id,
                    if_unused,
                    reply,
                }) => {
                    let _ = reply.send(self.remove(id, if_unused));
                }
                Ok(WriterJob::Rename { names, reply }) => {
                    let _ = reply.send(self.rename(&names));
                }
                Ok(WriterJob::RequireFormat { is_required, reply }) => {
                    let _ = reply.send(self.require_newest_format(is_required));
                }
                Ok(WriterJob::SyncProgress { reply }) => {
                    self.write_progress(true);
                    let _ = reply.send(());
                }
                Ok(WriterJob::CheckWritable { syncs, reply }) => {
                    if syncs && self.ensure_writable().is_ok() {
                        self.write_progress(true);
                    }
                    let _ = reply.send(self.ensure_writable());
                }
                Ok(WriterJob::Expire { id, before_ms }) => self.expire(id, before_ms),
                Ok(WriterJob::Cap { bytes_max }) => self.enforce_caps(bytes_max),
                #[cfg(test)]
                Ok(WriterJob::Checkpoint { reply }) => {
                    self.appender.checkpoint_all(&self.shared);
                    let _ = reply.send(());
                }
                Err(RecvTimeoutError::Timeout) => self.on_timer(),
                Ok(WriterJob::Close) | Err(RecvTimeoutError::Disconnected) => return self.close(),
                // The checkpoint thread must not outlive the lock on the directory.
                Ok(WriterJob::Abort) => return drop(self.appender.await_checkpoint()),
            }
        }
    }

    fn next_job(&mut self) -> Result<WriterJob, RecvTimeoutError> {
        if let Some(job) = self.deferred_job.take() {
            return Ok(job);
        }
        if let Ok(job) = self.inbox.try_recv() {
            return Ok(job);
        }

        run_park_hook();
        // Linger before receiving, so that the first returning caller does not wake the writer
        // needlessly.
        if let Some(linger) = self.linger.take() {
            self.shared.arrivals.wait(&linger, 0);
        }

        let due = match &self.reopen_state {
            Some(reopen_state) => [Some(reopen_state.due()), None],
            None => [self.progress_due, self.trimmer.due_at(&self.shared.index())],
        };
        match due.into_iter().flatten().min() {
            Some(due) => self
                .inbox
                .recv_timeout(due.saturating_duration_since(Instant::now())),
            None => loop {
                match self.inbox.recv_timeout(PARK_INTERVAL) {
                    Err(RecvTimeoutError::Timeout) => run_park_hook(),
                    received => return received,
                }
            },
        }
    }

    /// Schedules a progress write. After an idle period it is immediate, which reduces duplicates
    /// after a kill.
    fn expect_progress(&mut self, delay: Duration) {
        if self.shared.is_lockstep {
            return;
        }

        let delay = if self.is_disk_full() {
            FULL_DELAY
        } else {
            delay
        };

        let now = Instant::now();
        let due = self
            .progress_written
            .map_or(now, |last| now.max(last + delay));
        self.progress_due = Some(self.progress_due.map_or(due, |other| other.min(due)));
    }

    fn on_timer(&mut self) {
        if self.reopen_state.is_some() {
            self.try_reopen();
        }
        self.write_progress(false);
    }

    /// Batches a group starting with `first` and commits it.
    fn write_group(&mut self, first: CommitSubmission) {
        let limit = self.shared.options.group_bytes_max;
        let mut bytes = first.waiting.bytes();
        let mut submissions = vec![first];
        let mut may_defer = true;
        while bytes < limit {
            let weight = self.shared.arrivals.weight();
            let Ok(job) = self.inbox.try_recv() else {
                let deferral = std::mem::take(&mut may_defer).then(|| {
                    let group = submissions.iter().map(|submission| submission.urgency);
                    LingerDeadline::of_deferral(weight, group)
                });
                let Some(linger) = deferral.flatten().or_else(|| self.linger.take()) else {
                    break;
                };
                self.shared.arrivals.wait(&linger, bytes);
                continue;
            };
            match job {
                WriterJob::Commit(submission) => {
                    bytes += submission.waiting.bytes();
                    submissions.push(submission);
                }
                // The group carries the progress unless it is refused.
                WriterJob::Progress { delay } => self.expect_progress(delay),
                other => {
                    self.deferred_job = Some(other);
                    break;
                }
            }
        }

        let commits = submissions.len();
        self.commit(submissions);
        self.shared.in_progress.fetch_sub(commits, Ordering::AcqRel);
    }

    fn commit(&mut self, submissions: Vec<CommitSubmission>) {
        if let Err(error) = self.ensure_writable() {
            if error == CommitError::DiskFull {
                self.evict_for_disk(submissions.iter().all(CommitSubmission::can_retry));
            }
            for submission in submissions {
                let _ = submission.reply.send(Err(error.clone()));
            }
            return;
        }

        let options = &self.shared.options;
        let disk_bytes = self.space.available();
        let shared_disk = self.shared.shared_disk_space(|| self.space.usage());
        let mut group = CommitGroup::new(
            &self.shared.index(),
            options,
            disk_bytes,
            shared_disk,
            self.live_bytes_max,
        );
        group.set_aside(self.store_space.reserve);

        let next_sequence = self.shared.index().next_ids.sequence;
        let now_ms = self.shared.clock.observe(next_sequence);
        self.deduplicator.evict_expired(now_ms);
        // The callers of deferrable commits were idle, so they are not expected to commit again.
        let mut busy_callers = 0;
        for submission in submissions {
            let is_busy = u64::from(submission.urgency == Urgency::Immediate);
            if submission
                .key
                .is_some_and(|key| self.deduplicator.contains(key))
            {
                busy_callers += is_busy;
                // The original may be in this group, so reply together with the group.
                WalMetrics::add(&self.shared.metrics.duplicates, 1);
                group.replies.push((submission.reply, Committed::Duplicate));
                continue;
            }
            match self.admit(&mut group, &submission) {
                Ok(()) => {
                    busy_callers += is_busy;
                    self.deduplicator.insert(submission.key);
                    self.shared.index().add_to_group(&mut group, submission);
                }
                Err(error) => drop(submission.reply.send(Err(error))),
            }
        }

        self.live_bytes_max = Some(group.live_bytes_max());
        let replies = std::mem::take(&mut group.replies);
        let result = if group.records.is_empty() {
            self.deduplicator.roll_back(&group.keys);
            self.expect_progress(PROGRESS_DELAY);
            Ok(())
        } else {
            self.write(group, now_ms)
        };

        let max_wait = self.shared.options.linger;
        self.linger = self.shared.arrivals.expect(busy_callers, max_wait);
        for (reply, committed) in replies {
            // The data is committed even if the caller has gone.
            let _ = reply.send(result.clone().map(|()| committed));
        }
    }

    /// Writes a group together with all progress, and makes it visible to readers.
    fn write(&mut self, mut group: CommitGroup, now_ms: u64) -> Result<(), CommitError> {
        let expects_counters = self.shared.counters_scheduled.load(Ordering::Acquire);
        let mut changes = self.collect_changes(Some(&group));
        let keys = std::mem::take(&mut group.keys);
        let first_sequence = group
            .records
            .first()
            .map_or(0, |stored| stored.key.sequence);
        if !keys.is_empty() {
            let value = dedup::encode(to_millis(SystemTime::now()), &keys);
            changes
                .metadata
                .push((MetadataKey::Keys(first_sequence), value));
        }

        let started_at = Instant::now();
        let (small, large) = group.split(&self.shared.index(), &self.shared.options);
        changes.records = small;
        // Bulk files are valid only once the metadata refers to them, so write it last.
        let written = large.values().try_for_each(|records| self.ingest(records));
        let sequences = first_sequence..first_sequence + group.records.len() as u64;
        let append = |()| {
            self.appender
                .append(&self.shared, &changes, sequences, true)
        };

        if let Err(error) = written.and_then(append) {
            for (counter, count) in &group.counters {
                counter.cell.roll_back(*count);
            }
            self.deduplicator.roll_back(&keys);
            return Err(self.handle_write_error(&error));
        }

        self.shared.metrics.observe_sync(started_at.elapsed());
        self.deduplicator.publish(first_sequence, now_ms, keys);
        self.deduplicator.evict_expired(now_ms);
        self.shared.metrics.observe_deduplicator(&self.deduplicator);

        let mut index = self.shared.index();
        let readers = index.publish(&group, &self.shared.options);
        let durable = index.next_ids.sequence - 1;
        self.trimmer.record_trims(&mut index, &changes.trims);
        drop(index);

        // Before the metrics, whose change schedules the watermark's fsync.
        self.high_watermark.set(durable, group.records.len() as u64);

        let metrics = &self.shared.metrics;
        WalMetrics::add(&metrics.groups, 1);
        WalMetrics::add(&metrics.commits, group.commits);
        WalMetrics::add(&metrics.records, group.records.len() as u64);
        WalMetrics::add(&metrics.bytes, group.bytes);

        self.space.wrote(group.bytes);
        self.store_space.written_bytes += group.bytes;

        // Callers that change a counter after each commit would otherwise wake the writer each time.
        if expects_counters {
            self.shared
                .counters_scheduled
                .store(true, Ordering::Release);
            self.expect_progress(COUNTS_DELAY);
        }

        // Just before the replies, so that one wakeup of the runtime serves both.
        for reader in readers {
            reader.notify_one();
        }
        Ok(())
    }

    /// The metadata and trims to write now, including those of a group.
    fn collect_changes(&mut self, group: Option<&CommitGroup>) -> AtomicWriteBatch {
        self.progress_due = None;
        self.progress_written = Some(Instant::now());
        self.shared.clear_scheduled_writes();

        let mut index = self.shared.index();
        let mut changed_queues = std::mem::take(&mut index.dirty);
        let mut changes = AtomicWriteBatch::default();
        if let Some(group) = group {
            changed_queues.extend(group.added.keys());
            for (id, head) in &group.heads {
                index.encode_stream(*id, *head, &mut changes.metadata);
            }
            changes
                .metadata
                .push((MetadataKey::Clock, index.next_ids.encode()));
        }

        let no_additions = BTreeMap::new();
        let added = group.map_or(&no_additions, |group| &group.added);
        index.encode_progress(&changed_queues, added, &mut changes.metadata);
        index.counters.encode_changes(&mut changes);

        changes.trims = self.trimmer.take_due_trims(&index);
        changes.keys_below = self.deduplicator.take_trim_point();
        changes
    }

    fn ingest(&self, records: &[StoredRecord]) -> Result<(), StoreError> {
        let store = self
            .shared
            .store()
            .map_err(|error| StoreError::other(&error.to_string()))?;
        let bytes = records.iter().map(|stored| stored.counts.bytes).sum();
        WalMetrics::add(&self.shared.metrics.bulk_bytes, bytes);
        store.ingest(records)
    }

    /// Writes changes that belong to no group.
    pub(crate) fn put(&mut self, changes: &AtomicWriteBatch, sync: bool) -> Result<(), StoreError> {
        self.appender.append(&self.shared, changes, 0..0, sync)
    }

    /// Writes all progress.
    pub(crate) fn write_progress(&mut self, sync: bool) {
        if self.reopen_state.is_some() {
            // The index keeps the progress, which is written once the store is reopened.
            self.progress_due = None;
            self.shared.clear_scheduled_writes();
            return;
        }

        let mut changes = self.collect_changes(None);
        if self.is_closing {
            self.shared
                .index()
                .encode_final_progress(&mut changes.metadata);
        }
        let is_empty = changes.metadata.is_empty()
            && changes.deleted_keys.is_empty()
            && changes.trims.is_empty();
        if is_empty && changes.keys_below.is_none() && !sync {
            return;
        }

        // Cursors and the high watermark pass the sequences of a failed group, so these must not be
        // reused after a restart.
        let next_ids = self.shared.index().next_ids;
        changes
            .metadata
            .push((MetadataKey::Clock, next_ids.encode()));
        match self.put(&changes, sync) {
            Ok(()) => self
                .trimmer
                .record_trims(&mut self.shared.index(), &changes.trims),
            Err(error) => drop(self.handle_write_error(&error)),
        }
    }

    fn close(&mut self) {
        if self.reopen_state.is_some() {
            self.try_reopen();
        }

        self.trimmer.force_next_trim();
        self.is_closing = true;
        self.write_progress(true);
        self.shared.clock.save();
        // A failed checkpoint is redone after the restart.
        let _ = self.appender.await_checkpoint();

        if self.reopen_state.is_none() {
            let index = self.shared.index();
            let durable = index.visible - 1;
            let metadata = metadata_backup::encode(index.encode_metadata());
            drop(index);
            if let Err(error) = metadata_backup::write(&self.shared.options.path, &metadata) {
                tracing::warn!(%error, "failed to back up the WAL metadata");
            }
            self.high_watermark.close(durable);
        }
    }
}
