//! The housekeeping thread: reclaims disk space and memory, and expires old records.

use std::fs::File;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::log::shared::SharedState;
use crate::log::sync_schedule::SyncSchedule;
use crate::log::writer::WriterJob;
use crate::park_hook::run_park_hook;
use crate::recovery;
use crate::space::cap::check_caps;
use crate::space::disk;
use crate::space::reclaim::reclaim_disk_space;
use crate::store::metadata_backup::MetadataBackup;

/// The interval between housekeeping rounds.
const INTERVAL: Duration = Duration::from_millis(500);

/// The interval between fsyncs of the watermarks under light load. With the wait for the next round,
/// they lag by less than ten seconds.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(9);

/// The amount of data that counts as one more write, so that a few large groups are a heavy load.
const BYTES_PER_WRITE: u64 = 4 << 10;

/// The size above which memtables are flushed early.
const MEMTABLE_BYTES: u64 = 1 << 20;

/// The minimum interval between early flushes, each of which costs a few fsyncs.
const FLUSH_INTERVAL: Duration = Duration::from_secs(20);

/// The handle of the housekeeping thread. Dropping it stops the thread.
pub(crate) struct CleanerThread {
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl CleanerThread {
    pub(crate) fn start(shared: &Arc<SharedState>) -> std::io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let state = Arc::downgrade(shared);
        let thread = std::thread::Builder::new()
            .name("wal-keep".to_owned())
            .spawn(move || run_maintenance(&state, &stopped))?;
        shared.cleaner.get_or_init(|| thread.thread().clone());
        Ok(Self {
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for CleanerThread {
    fn drop(&mut self) {
        self.stop.take();
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The thread returns no result.
            let _ = thread.join();
        }
    }
}

fn run_maintenance(shared: &Weak<SharedState>, stopped: &mpsc::Receiver<()>) {
    let mut watermarks = SyncSchedule::new(WATERMARK_INTERVAL, Instant::now());
    let mut backup = MetadataBackup::new();
    let mut flusher = MemtableFlusher::default();
    let mut next_round = Instant::now() + INTERVAL;
    loop {
        std::thread::park_timeout(next_round.saturating_duration_since(Instant::now()));
        let is_running = stopped.try_recv() == Err(mpsc::TryRecvError::Empty);
        let Some(shared) = shared.upgrade().filter(|_| is_running) else {
            return;
        };

        match reclaim_disk_space(&shared) {
            Ok(true) => shared.wake_cleaner(),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "failed to reclaim WAL disk space"),
        }
        if Instant::now() < next_round {
            continue;
        }

        next_round = Instant::now() + INTERVAL;
        sync_watermarks(&shared, &mut watermarks);
        shared.index().prune_backlogged();
        expire_old_records(&shared);
        check_caps(&shared);
        back_up_metadata(&shared, &mut backup);
        if let Err(error) = flusher.flush_if_needed(&shared) {
            tracing::debug!(%error, "failed to flush the WAL's memtables");
        }
        run_park_hook();
    }
}

/// Flushes memtables early when they hold mostly acknowledged data. Such a flush writes almost
/// nothing. Without it, a WAL that receives a few kilobytes per second would eventually use as much
/// memory as one under full load.
#[derive(Default)]
struct MemtableFlusher {
    /// The number of trims at the last check.
    trims: u64,
    flushed_at: Option<Instant>,
}

impl MemtableFlusher {
    fn flush_if_needed(&mut self, shared: &SharedState) -> Result<(), Error> {
        let index = shared.index();
        // Acknowledged data that has not been trimmed would be written to a file.
        let is_trimmed = std::mem::replace(&mut self.trims, index.trims_done) != index.trims_done;
        if !is_trimmed
            || self
                .flushed_at
                .is_some_and(|last| last.elapsed() < FLUSH_INTERVAL)
        {
            return Ok(());
        }

        let live_bytes = index.live_bytes();
        drop(index);

        let store = shared.store()?;
        let memtable_bytes = store.memtable_bytes();
        if memtable_bytes < MEMTABLE_BYTES
            || live_bytes > memtable_bytes / 4
            || disk::usable_bytes(&shared.options) == Some(0)
        {
            return Ok(());
        }

        self.flushed_at = Some(Instant::now());
        store
            .trim()
            .and_then(|()| store.flush())
            .map_err(|error| Error::Store(error.message))
    }
}

/// A running total that measures the WAL's load.
fn count_writes(shared: &SharedState) -> u64 {
    let metrics = &shared.metrics;
    metrics.groups.load(Ordering::Relaxed) + metrics.bytes.load(Ordering::Relaxed) / BYTES_PER_WRITE
}

/// Bounds how far the watermarks can lag behind the WAL after a power cut.
fn sync_watermarks(shared: &SharedState, schedule: &mut SyncSchedule) {
    let writes = count_writes(shared) + shared.read_watermark.writes();
    let now = Instant::now();
    if !schedule.is_due(writes, now) {
        return;
    }
    schedule.record_sync(writes, now);

    if let Err(error) = shared.read_watermark.sync() {
        tracing::debug!(%error, "failed to fsync the WAL's read watermark");
    }
    let file = File::open(recovery::high_watermark_path(&shared.options.path));
    if let Err(error) = file.and_then(|file| file.sync_data()) {
        tracing::debug!(%error, "failed to fsync the WAL's high watermark");
    }
}

/// Refreshes the metadata backup.
fn back_up_metadata(shared: &SharedState, backup: &mut MetadataBackup) {
    let Some(metadata) = backup.encode_if_due(&mut shared.index(), count_writes(shared)) else {
        return;
    };
    if let Err(error) = backup.write(&shared.options.path, &metadata) {
        tracing::debug!(%error, "failed to back up WAL metadata");
    }
}

/// Asks the writer to drop records that exceed their queue's age limit.
fn expire_old_records(shared: &SharedState) {
    let now_ms = shared.clock.now_ms();
    let index = shared.index();
    let mut jobs = Vec::new();
    for (id, queue) in index.backlogs() {
        let Some(age) = queue.expiry_age(index.expendable_age) else {
            continue;
        };
        let before_ms = now_ms.saturating_sub(age.as_millis() as u64);
        let has_expired = queue
            .unread_since
            .is_some_and(|time| shared.clock.steady_ms(time) < before_ms);
        if has_expired {
            jobs.push(WriterJob::Expire { id, before_ms });
        }
    }
    let has_backlog = index.backlogs().next().is_some();
    drop(index);

    if has_backlog {
        shared.clock.save_if_due();
    }
    for job in jobs {
        // The inbox is closed only when the WAL is.
        let _ = shared.inbox.send(job);
    }
}
