//! Opens the WAL, commits to it and closes it.

pub(crate) mod appender;
pub(crate) mod cleaner;
pub(crate) mod counter;
pub(crate) mod fetch;
mod format_requirement;
pub(crate) mod group;
pub(crate) mod linger;
pub(crate) mod manage;
pub(crate) mod metrics;
pub(crate) mod queue;
pub(crate) mod reader;
pub(crate) mod reopen;
pub(crate) mod reservation;
pub(crate) mod shared;
pub(crate) mod stats;
pub(crate) mod sync_schedule;
mod watermark_writer;
pub(crate) mod writer;

use std::fmt;
use std::future::Future;
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::error::{CommitError, Error, OpenError};
use crate::format::record::{HEADER, LARGE, Record, UnsequencedRecord};
use crate::format::segment;
use crate::index::dedup::{Committed, RequestKey};
use crate::index::dispatch::ReadRange;
use crate::log::cleaner::CleanerThread;
use crate::log::counter::PersistentCounter;
use crate::log::group::CommitSubmission;
use crate::log::linger::Urgency;
use crate::log::queue::{AdmissionMode, Position, Queue, QueueSet};
use crate::log::reservation::MemoryReservation;
use crate::log::shared::SharedState;
use crate::log::stats::{QueueStats, WalStats};
use crate::log::writer::{WalWriter, WriterJob};
use crate::options::{COMMIT_BYTES_MAX, Options, QueueLimits};
use crate::recovery::{self, RecoveredWal, Recovery};
use crate::space::disk;
use crate::space::pool::Pool;
use crate::space::shared_disk::{GUARANTEED_BYTES, SharedDiskLimits, SharedDiskSpace};
use crate::store::RocksStore;
use crate::store::lock::DirectoryLock;

/// Maximum length of a queue name in bytes. The name is also a metric label.
pub const NAME_BYTES_MAX: usize = 512;

/// The size of the smallest payload that [`CommitOptions::shares_payloads`] applies to.
pub const SHARED_BYTES_MIN: usize = LARGE;

/// The options of [`Wal::commit_with`].
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitOptions {
    /// If a commit with this key is within [`Options::request_age`] and
    /// [`Options::request_keys_max`], including across restarts, nothing is appended or counted,
    /// and the result is [`Committed::Duplicate`].
    pub key: Option<RequestKey>,
    /// Whether large payloads are retained instead of copied. Only their length is charged, so a
    /// payload must not be a slice of a much larger allocation.
    pub shares_payloads: bool,
    /// Whether the commit may wait to share an fsync.
    pub urgency: Urgency,
}

/// One record to append to a set of queues.
#[derive(Clone, Debug)]
pub struct Append {
    /// The queues to append to. If the set is empty, nothing is written.
    pub queues: QueueSet,
    /// The record to append.
    pub record: Record,
}

/// A write-ahead log with one cursor per queue. Cheap to clone; closed when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Wal {
    inner: Arc<WalInner>,
}

struct WalInner {
    shared: Arc<SharedState>,
    recovery: Recovery,
    /// The sequence number of the first record of this run.
    first_sequence: u64,
    running: Mutex<Option<WalThreads>>,
    /// Becomes true when the writer returns. A panic drops the sender instead.
    has_writer_returned: watch::Receiver<bool>,
}

// A panic cannot leave `running` inconsistent.
impl RefUnwindSafe for WalInner {}

/// The threads and the lock of an open WAL.
struct WalThreads {
    writer: JoinHandle<()>,
    cleaner: CleanerThread,
    lock: DirectoryLock,
}

impl Wal {
    /// Opens or creates a WAL. This blocks, for a time that does not depend on the size of the
    /// backlog.
    pub fn open(options: Options) -> Result<Self, OpenError> {
        Self::open_with_limits(options, SharedDiskLimits::default())
    }

    /// Like [`Wal::open`], with limits that apply if the file system is shared.
    pub fn open_with_limits(
        mut options: Options,
        limits: SharedDiskLimits,
    ) -> Result<Self, OpenError> {
        options.fit_segments_to_budget();
        let RecoveredWal {
            store,
            appender,
            index,
            high_watermark,
            clock,
            deduplicator,
            read_watermark,
            recovery,
            lock,
        } = recovery::open(&options, appender::SegmentAppender::open)?;
        let path = options.path.clone();
        recovery::restrict_access(&path);
        let limits = limits.applicable_to(&options);
        clock.save();

        let first_sequence = index.visible;
        let (inbox, jobs) = mpsc::channel();
        let shared = Arc::new(SharedState::new(
            options,
            limits,
            index,
            store,
            read_watermark,
            clock,
            inbox,
        ));
        let spawn_error = |error: std::io::Error| OpenError::Failed {
            path: path.clone(),
            reason: format!("cannot start a thread: {error}"),
        };

        for corruption in &recovery.damage {
            shared.metrics.record_corruption(corruption.clone());
        }
        shared.metrics.observe_deduplicator(&deduplicator);

        let writer = WalWriter::new(shared.clone(), jobs, appender, high_watermark, deduplicator);
        let (returned, has_writer_returned) = watch::channel(false);
        let writer = std::thread::Builder::new()
            .name("wal-write".to_owned())
            .spawn(move || {
                writer.run();
                returned.send_replace(true);
            })
            .map_err(spawn_error)?;
        let cleaner = CleanerThread::start(&shared).map_err(spawn_error)?;

        let running = Mutex::new(Some(WalThreads {
            writer,
            cleaner,
            lock,
        }));
        Ok(Self {
            inner: Arc::new(WalInner {
                shared,
                recovery,
                first_sequence,
                running,
                has_writer_returned,
            }),
        })
    }

    /// Sets whether 0.3.0 would misread some records, apart from those of the
    /// [queues that need the newest format](Options::needs_newest_format). The format stays across
    /// restarts, and is not lowered before the first call. This blocks.
    pub fn require_newest_format(&self, is_required: bool) -> Result<(), Error> {
        self.submit_job(|reply| WriterJob::RequireFormat { is_required, reply })?
    }

    /// Whether commits with a key are deduplicated.
    pub fn remembers_requests(&self) -> bool {
        self.inner.shared.options.request_age > Duration::ZERO
    }

    /// The limit on pending bytes, if there is one.
    pub fn budget_bytes(&self) -> Option<u64> {
        self.inner.shared.options.budget_bytes
    }

    /// The limits for a shared file system that apply. There are none on a dedicated volume.
    pub fn shared_disk_limits(&self) -> SharedDiskLimits {
        self.inner.shared.shared_disk
    }

    /// Whether the queues have only [`GUARANTEED_BYTES`], because more would leave less than
    /// [`SharedDiskLimits::min_free`].
    pub fn has_only_guaranteed_space(&self) -> bool {
        let budget = self.budget_bytes();
        let is_limiting = |space: SharedDiskSpace| space.is_only_guaranteed(self.pending_bytes());
        budget.is_none_or(|budget| budget > GUARANTEED_BYTES)
            && self.shared_disk_space().is_some_and(is_limiting)
    }

    /// The approximate maximum memory use.
    pub fn memory_bytes_max(&self) -> u64 {
        self.inner.shared.options.memory_bytes_max()
    }

    /// What recovery found when the WAL was opened.
    pub fn recovery(&self) -> &Recovery {
        &self.inner.recovery
    }

    /// Whether a record was committed before a crash, which may have lost its acknowledgement.
    pub fn predates_crash(&self, position: Position) -> bool {
        !self.inner.recovery.clean && position.sequence() < self.inner.first_sequence
    }

    /// Opens a queue, or creates one that starts at the current end of the WAL, and sets its
    /// limits. Creating a queue is an fsynced write.
    pub fn queue(&self, name: &str, limits: QueueLimits) -> Result<Queue, Error> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::BadName {
                limit: NAME_BYTES_MAX,
            });
        }

        let shared = &self.inner.shared;
        let existing = shared.index().queue_id(name);
        let id = match existing {
            Some(id) => id,
            None => {
                let name = name.to_owned();
                self.submit_job(|reply| WriterJob::Create {
                    name,
                    limits,
                    reply,
                })??
            }
        };

        let mut index = shared.index();
        let Some(queue) = index.queues.get_mut(&id) else {
            return Err(no_queue(name));
        };
        queue.set_limits(limits);
        queue.opened = true;
        queue.is_orphaned = false;
        let name = queue.name.clone();
        let wake = queue.wake.clone();

        Ok(Queue {
            shared: shared.clone(),
            id,
            name,
            wake,
            admission: AdmissionMode::Normal,
        })
    }

    /// Makes the other pools leave space for this one, even if it has no queue yet, until the result
    /// is dropped.
    #[must_use]
    pub fn reserve_share(&self, pool: Pool) -> Arc<Pool> {
        let pool = Arc::new(pool);
        let mut index = self.inner.shared.index();
        index.reserved_shares.retain(|pool| pool.strong_count() > 0);
        index.reserved_shares.push(Arc::downgrade(&pool));
        pool
    }

    /// Drops the records of [expendable](Queue::make_expendable) queues at this age, with the reason
    /// `budget_age`, until the WAL is closed.
    pub fn expire_expendable_after(&self, age: Duration) {
        self.inner.shared.index().expendable_age = Some(age);
    }

    /// The [age](Queue::age) that a record with this acceptance time has after it moves to another
    /// queue. A record from an earlier release then ages by the wall clock.
    pub fn age_after_move(&self, accepted_at: SystemTime) -> Duration {
        let time = Position(u64::MAX).with_time(accepted_at);
        self.inner.shared.clock.age(time)
    }

    /// Looks up a queue without changing its limits.
    pub fn find_queue(&self, name: &str) -> Option<Queue> {
        let shared = &self.inner.shared;
        let index = shared.index();
        let id = index.queue_id(name)?;
        let queue = index.queues.get(&id)?;
        Some(Queue {
            shared: shared.clone(),
            id,
            name: queue.name.clone(),
            wake: queue.wake.clone(),
            admission: AdmissionMode::Normal,
        })
    }

    /// The names that a filter selects. Commits wait while it runs, and it must not use the WAL.
    pub fn queue_names(&self, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let index = self.inner.shared.index();
        let names = index.queues.values().map(|queue| &*queue.name);
        names
            .filter(|name| is_selected(name))
            .map(str::to_owned)
            .collect()
    }

    /// The statistics of all queues, including those not opened in this run.
    pub fn queues(&self) -> Vec<QueueStats> {
        let index = self.inner.shared.index();
        index
            .queues
            .values()
            .map(|queue| stats::collect_queue_stats(&index, queue))
            .collect()
    }

    /// Like [`Wal::queues`], but reads a few queues at a time. It is not one snapshot, and neither
    /// blocks commits for long nor holds the statistics of all queues.
    pub fn iter_queues(&self) -> impl Iterator<Item = QueueStats> {
        const CHUNK: usize = 64;
        let mut next = 0_u32;
        let chunks = std::iter::from_fn(move || {
            let index = self.inner.shared.index();
            let mut chunk = Vec::new();
            for (id, queue) in index.queues.range(next..).take(CHUNK) {
                chunk.push(stats::collect_queue_stats(&index, queue));
                next = id + 1;
            }
            (!chunk.is_empty()).then_some(chunk)
        });
        chunks.flatten()
    }

    /// The number of queues.
    pub fn queue_count(&self) -> usize {
        self.inner.shared.index().queues.len()
    }

    /// The statistics of the queues with pending records, except those that
    /// [store state](Queue::mark_as_state). Other queues do not add to its cost.
    pub fn backlogs(&self) -> Vec<QueueStats> {
        let index = self.inner.shared.index();
        index
            .backlogs()
            .map(|(_, queue)| stats::collect_queue_stats(&index, queue))
            .collect()
    }

    /// Returns `None` while a queue that is not expendable has a backlog. Otherwise returns a number
    /// that grows with each new record and each created or removed queue, so that a periodic task
    /// can skip counts that have not changed.
    pub fn idle_revision(&self) -> Option<u64> {
        let index = self.inner.shared.index();
        let created = u64::from(index.next_ids.queue);
        let removed = created.saturating_sub(index.queues.len() as u64);
        let is_idle = index
            .backlogs()
            .all(|(_, queue)| queue.expendable_in.is_some());
        is_idle.then_some(index.visible + created + removed)
    }

    /// Removes a queue and reclaims its space. Its pending items count as dropped. The final
    /// statistics are returned and not retained.
    pub fn remove_queue(&self, name: &str) -> Result<QueueStats, Error> {
        self.remove(name, false)?.ok_or_else(|| no_queue(name))
    }

    /// Removes a queue unless it has pending records or a reader. The writer decides, because a
    /// commit may be in flight while the queue looks empty. Such a commit either keeps the queue or
    /// is refused.
    pub fn remove_unused_queue(&self, name: &str) -> Result<Option<QueueStats>, Error> {
        self.remove(name, true)
    }

    /// Renames queues in one fsynced write. Each pair has the old name and the new one. The queues
    /// leave their pools, and existing handles keep working under the old name. A queue that does not
    /// exist is skipped, and a new name that is invalid or in use fails the whole call.
    pub fn rename_queues(&self, names: Vec<(String, String)>) -> Result<(), Error> {
        self.submit_job(|reply| WriterJob::Rename { names, reply })?
    }

    fn remove(&self, name: &str, if_unused: bool) -> Result<Option<QueueStats>, Error> {
        let id = self.inner.shared.index().queue_id(name);
        let id = id.ok_or_else(|| no_queue(name))?;
        self.submit_job(|reply| WriterJob::Remove {
            id,
            if_unused,
            reply,
        })?
    }

    /// Opens the persistent counter with this name.
    pub fn open_counter(&self, name: &str) -> Result<PersistentCounter, Error> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::BadName {
                limit: NAME_BYTES_MAX,
            });
        }

        let shared = &self.inner.shared;
        let cell = shared.index().counters.open(name);
        let shared = shared.clone();
        Ok(PersistentCounter { cell, shared })
    }

    /// Removes a counter unless it has a handle, and adds its value to `total` in the same write.
    /// Returns whether it was removed.
    pub fn remove_counter(&self, name: &str, total: Option<&PersistentCounter>) -> bool {
        let shared = &self.inner.shared;
        let mut index = shared.index();
        let Some(count) = index.counters.remove(name) else {
            return false;
        };
        if let Some(total) = total {
            total.cell.add(count);
        }
        drop(index);

        shared.schedule_counter_write();
        true
    }

    /// All persistent counters.
    pub fn counters(&self) -> Vec<PersistentCounter> {
        let shared = &self.inner.shared;
        let cells: Vec<_> = shared.index().counters.cells().cloned().collect();
        let counter = |cell| PersistentCounter {
            cell,
            shared: shared.clone(),
        };
        cells.into_iter().map(counter).collect()
    }

    /// Commits all appends or none. The future completes when they are fsynced or refused. Dropping
    /// it does not cancel the commit.
    pub fn commit(
        &self,
        appends: Vec<Append>,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<> {
        self.commit_counting(appends, Vec::new())
    }

    /// Like [`Wal::commit`], and increments counters atomically with the records.
    pub fn commit_counting(
        &self,
        appends: Vec<Append>,
        counters: Vec<(PersistentCounter, u64)>,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<> {
        let submitted = self.submit(CommitOptions::default(), appends, counters);
        async move { await_commit(submitted).await.map(|_| ()) }
    }

    /// Like [`Wal::commit_counting`], with options.
    pub fn commit_with(
        &self,
        mut options: CommitOptions,
        appends: Vec<Append>,
        counters: Vec<(PersistentCounter, u64)>,
    ) -> impl Future<Output = Result<Committed, CommitError>> + Send + use<> {
        options.key = options.key.filter(|_| self.remembers_requests());
        await_commit(self.submit(options, appends, counters))
    }

    pub(crate) fn submit(
        &self,
        options: CommitOptions,
        appends: Vec<Append>,
        counters: Vec<(PersistentCounter, u64)>,
    ) -> Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError> {
        let shared = &self.inner.shared;
        let mut bytes: usize = 0;
        for append in &appends {
            let record = &append.record;
            bytes = bytes
                .saturating_add(HEADER)
                .saturating_add(record.payload.len())
                .saturating_add(record.attributes.len());
            if let Some(queue) = append
                .queues
                .queues()
                .iter()
                .find(|queue| !Arc::ptr_eq(&queue.shared, shared))
            {
                let reason = format!("the queue {:?} belongs to another WAL", queue.name);
                return Err(CommitError::Unavailable(reason));
            }
        }
        if bytes > COMMIT_BYTES_MAX {
            return Err(CommitError::TooLarge {
                limit: COMMIT_BYTES_MAX as u64,
            });
        }

        let limit = shared.options.waiting_bytes_max;
        let Some(waiting) = MemoryReservation::acquire(&shared.waiting, bytes, limit) else {
            let reason =
                format!("{limit} bytes are already waiting to be written; the disk is too slow");
            return Err(CommitError::Unavailable(reason));
        };

        let encode_record = if options.shares_payloads {
            UnsequencedRecord::sharing
        } else {
            UnsequencedRecord::new
        };
        let urgency = options.urgency.for_size(bytes);
        let appends = appends
            .into_iter()
            .map(|append| (append.queues, encode_record(&append.record)))
            .collect();
        let (reply, receiver) = oneshot::channel();
        shared.in_progress.fetch_add(1, Ordering::AcqRel);
        // If the writer is gone, the reply channel is dropped with the job, which the caller
        // detects.
        let _ = shared.inbox.send(WriterJob::Commit(CommitSubmission {
            appends,
            counters,
            key: options.key,
            urgency,
            waiting,
            reply,
        }));
        shared.arrivals.add(urgency);
        shared.wait_in_lockstep();
        Ok(receiver)
    }

    /// The bytes that are pending for at least one queue.
    pub fn pending_bytes(&self) -> u64 {
        self.inner.shared.index().live_bytes()
    }

    /// The pending bytes, and the remaining capacity or `None` if it is unlimited.
    /// The space of [expendable](Queue::make_expendable) queues is not pending, and counts as
    /// remaining unless it is protected.
    pub fn room(&self) -> (u64, Option<u64>) {
        let index = self.inner.shared.index();
        let live = index.live_bytes();
        let expendable = index.expendable_bytes(None);
        drop(index);

        let remaining = self.shared().room_bytes(live).map(|free| {
            if expendable == 0 {
                return free;
            }
            let index = self.inner.shared.index();
            let mut group = group::CommitGroup::default();
            let scope = index.scope_of_all_pools(true, free.saturating_add(live), &mut group);
            free.saturating_add(index.evictable_bytes(&scope))
        });
        (live.saturating_sub(expendable), remaining)
    }

    /// Whether a new queue in `pool` could hold `bytes` while an eighth of the WAL stays free, and
    /// without shrinking the share of another queue so far that it drops records.
    pub fn has_spare_space(&self, pool: &Pool, bytes: u64) -> bool {
        let (live, free) = self.room();
        let index = self.inner.shared.index();
        free.is_none_or(|free| index.has_spare_space(pool, bytes, live, free))
    }

    /// The bytes of commits that are waiting for the writer.
    pub fn waiting_bytes(&self) -> u64 {
        self.inner.shared.waiting.load(Ordering::Relaxed) as u64
    }

    /// Whether the WAL's threads are working on a commit or a disk read. A test on a paused clock
    /// must not advance the clock until they have finished.
    pub fn is_busy(&self) -> bool {
        let shared = &self.inner.shared;
        !shared.is_closed() && shared.in_progress.load(Ordering::Acquire) > 0
    }

    /// The bytes written since the WAL was opened.
    pub fn written_bytes(&self) -> u64 {
        let metrics = &self.inner.shared.metrics;
        metrics.bytes.load(Ordering::Relaxed)
    }

    /// The reason the WAL is refusing commits, if any, and the corruption found since it was
    /// opened.
    pub fn problems(&self) -> Vec<String> {
        let metrics = &self.inner.shared.metrics;
        let corruption = metrics.corruptions().into_iter();
        let corruption =
            corruption.map(|corruption| format!("WAL corruption was detected: {corruption}"));
        metrics.health().into_iter().chain(corruption).collect()
    }

    /// Statistics for the whole WAL. This calls `stat` on each of its files.
    pub fn stats(&self) -> WalStats {
        let shared = &self.inner.shared;
        let metrics = &shared.metrics;
        let index = shared.index();
        let pending_bytes = index.live_bytes();
        let tail_bytes = index.tails_bytes as u64;
        drop(index);

        let store = shared.store();
        let path = &shared.options.path;
        let memory = |measure: fn(&RocksStore) -> u64| store.as_deref().map_or(0, measure);
        WalStats {
            disk_bytes: directory_bytes(&recovery::store_path(path))
                + directory_bytes(&path.join(segment::DIRECTORY)),
            owed_bytes: pending_bytes,
            room_bytes: self.shared().room_bytes(pending_bytes),
            memtable_bytes: memory(RocksStore::memtable_bytes)
                + memory(|store| store.buffer().bytes()),
            table_bytes: memory(RocksStore::table_bytes),
            tail_bytes,
            chunk_bytes: shared.chunks.load(Ordering::Relaxed) as u64,
            waiting_bytes: shared.waiting.load(Ordering::Relaxed) as u64,
            request_bytes: metrics.request_bytes.load(Ordering::Relaxed),
            request_keys: metrics.request_keys.load(Ordering::Relaxed),
            duplicates: metrics.duplicates.load(Ordering::Relaxed),
            groups: metrics.groups.load(Ordering::Relaxed),
            commits: metrics.commits.load(Ordering::Relaxed),
            records: metrics.records.load(Ordering::Relaxed),
            bytes: metrics.bytes.load(Ordering::Relaxed),
            bulk_bytes: metrics.bulk_bytes.load(Ordering::Relaxed),
            sync: metrics.latency(),
            reopened: metrics.reopened.load(Ordering::Relaxed),
            damaged: metrics.damaged.load(Ordering::Relaxed),
            damage: metrics.corruptions(),
            disk_reads: metrics.disk_reads.load(Ordering::Relaxed),
            health: metrics.health(),
        }
    }

    fn shared_disk_space(&self) -> Option<SharedDiskSpace> {
        let shared = &self.inner.shared;
        shared.shared_disk_space(|| disk::read_usage(&shared.options.path))
    }

    pub(crate) fn shared(&self) -> &SharedState {
        &self.inner.shared
    }

    /// A read of all pending records, in chunks of `bytes`.
    pub(crate) fn pending_range(&self, bytes: usize) -> ReadRange {
        let index = self.inner.shared.index();
        let next = index.queues.values().map(|queue| queue.next);
        ReadRange {
            streams: index.streams.keys().copied().collect(),
            from: next.min().unwrap_or(index.visible),
            to: index.visible,
            bytes,
        }
    }

    /// The queues of a stream.
    pub(crate) fn stream_members(&self, stream: u32) -> Option<Vec<u32>> {
        let index = self.inner.shared.index();
        index
            .streams
            .get(&stream)
            .map(|stream| stream.members.clone())
    }

    /// The name of a queue by ID.
    pub(crate) fn queue_name(&self, id: u32) -> Option<String> {
        let index = self.inner.shared.index();
        index.queues.get(&id).map(|queue| queue.name.to_string())
    }

    /// The number of request keys on disk.
    #[cfg(test)]
    pub(crate) fn written_request_keys(&self) -> usize {
        let keys = self.inner.shared.store().unwrap().request_keys().unwrap();
        keys.iter().map(|(_, value)| value.len() / 16).sum()
    }

    /// Moves everything to RocksDB's data files.
    #[cfg(test)]
    pub(crate) fn flush(&self) {
        self.checkpoint();
        self.inner.shared.store().unwrap().flush().unwrap();
    }

    /// Moves everything to RocksDB's log file.
    #[cfg(test)]
    pub(crate) fn checkpoint(&self) {
        self.submit_job(|reply| WriterJob::Checkpoint { reply })
            .unwrap();
    }

    /// Fsyncs the cursors and counters without waiting for the next commit. This blocks. If the disk
    /// fails, they are written when it has recovered.
    pub fn sync_progress(&self) -> Result<(), Error> {
        self.submit_job(|reply| WriterJob::SyncProgress { reply })
    }

    /// Checks that the disk can store new data, with a write and an fsync if `syncs` is set. This
    /// blocks until earlier commits are written.
    pub fn check_writable(&self, syncs: bool) -> Result<(), CommitError> {
        self.submit_job(|reply| WriterJob::CheckWritable { syncs, reply })
            .map_err(|error| CommitError::Unavailable(error.to_string()))?
    }

    /// Completes only if the writer thread panics, after which every commit fails. The future does
    /// not keep the WAL open.
    pub fn writer_panicked(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut has_returned = self.inner.has_writer_returned.clone();
        async move {
            let has_panicked = has_returned.wait_for(|returned| *returned).await.is_err();
            if !has_panicked {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Writes all progress, fsyncs and closes the WAL. This blocks. Remaining handles return
    /// [`Error::Closed`].
    pub fn close(self) {
        self.inner.stop(WriterJob::Close);
    }

    /// Closes the WAL without writing the latest progress, which leaves its files as a killed
    /// process does. This blocks.
    pub fn abort(self) {
        self.inner.stop(WriterJob::Abort);
    }

    fn submit_job<T>(
        &self,
        job: impl FnOnce(mpsc::SyncSender<T>) -> WriterJob,
    ) -> Result<T, Error> {
        let (reply, receiver) = mpsc::sync_channel(1);
        let shared = &self.inner.shared;
        shared.inbox.send(job(reply)).map_err(|_| Error::Closed)?;
        // The job must not wait behind deferred commits.
        shared.arrivals.add(Urgency::Immediate);
        receiver.recv().map_err(|_| Error::Closed)
    }
}

impl WalInner {
    fn stop(&self, last_job: WriterJob) {
        let running = self.running.lock().take();
        let Some(WalThreads {
            writer,
            cleaner,
            lock,
        }) = running
        else {
            return;
        };

        drop(cleaner);
        // An error means that the writer has already stopped.
        let _ = self.shared.inbox.send(last_job);
        if writer.join().is_err() {
            tracing::error!("the WAL writer panicked");
        }

        self.shared.close_store();
        drop(lock);
    }
}

impl Drop for WalInner {
    fn drop(&mut self) {
        self.stop(WriterJob::Close);
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Wal")
            .field(&self.inner.shared.options.path)
            .finish()
    }
}

fn no_queue(name: &str) -> Error {
    let queue = name.to_owned();
    Error::NoQueue { queue }
}

/// Waits for the outcome of a commit.
async fn await_commit(
    submitted: Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError>,
) -> Result<Committed, CommitError> {
    let stopped = || CommitError::Unavailable(Error::Closed.to_string());
    submitted?.await.unwrap_or_else(|_| Err(stopped()))
}

/// The total size of the files in a directory, ignoring files that disappear meanwhile.
fn directory_bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else {
        return 0;
    };
    let sizes = entries.flatten().filter_map(|entry| entry.metadata().ok());
    sizes.map(|metadata| metadata.len()).sum()
}
