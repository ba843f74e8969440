//! State shared by the writer, the readers and all handles.

use std::panic::RefUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::AgeClock;
use crate::error::Error;
use crate::index::WalIndex;
use crate::log::fetch::RecordFetcher;
use crate::log::linger::CommitCounter;
use crate::log::metrics::WalMetrics;
use crate::log::watermark_writer::PendingWatermarks;
use crate::log::writer::WriterJob;
use crate::options::{COUNTS_DELAY, Options, PROGRESS_DELAY};
use crate::space::disk::{self, DiskUsage};
use crate::space::shared_disk::{SharedDiskLimits, SharedDiskSpace};
use crate::store::RocksStore;
use crate::store::read_watermark::ReadWatermark;

/// Polling interval while waiting for a reader to finish its chunk.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) struct SharedState {
    pub(crate) options: Options,
    /// Empty on a dedicated volume.
    pub(crate) shared_disk: SharedDiskLimits,
    /// This lock is poisoned by a panic, so that a partly updated index is never used.
    index: std::sync::Mutex<WalIndex>,
    /// `None` while the store is being reopened, and after the WAL is closed.
    store: Mutex<Option<Arc<RocksStore>>>,
    pub(crate) inbox: mpsc::Sender<WriterJob>,
    pub(crate) arrivals: CommitCounter,
    pub(crate) fetcher: RecordFetcher,
    pub(crate) read_watermark: ReadWatermark,
    pub(crate) pending_watermarks: PendingWatermarks,
    pub(crate) clock: AgeClock,
    pub(crate) metrics: WalMetrics,
    /// Bytes that readers have read from disk but not yet dispatched.
    pub(crate) chunks: Arc<AtomicUsize>,
    /// Bytes of commits waiting for the writer.
    pub(crate) waiting: Arc<AtomicUsize>,
    /// Commits and disk reads whose result has not been sent yet.
    pub(crate) in_progress: AtomicUsize,
    /// See [`crate::enable_lockstep`].
    pub(crate) is_lockstep: bool,
    /// By how much the store could grow on the disk, when the writer last measured it.
    pub(crate) disk_headroom: AtomicU64,
    /// Bytes in the store's files that are not pending, but that no rewrite frees.
    pub(crate) unexplained_bytes: AtomicU64,
    pub(crate) cleaner: OnceLock<Thread>,
    /// Whether the writer has been notified of unwritten progress.
    progress_scheduled: AtomicBool,
    /// Whether the writer has been notified of changed counters.
    pub(crate) counters_scheduled: AtomicBool,
    closed: AtomicBool,
}

// The public handles are unwind safe: only the index can be left inconsistent by a panic.
impl RefUnwindSafe for SharedState {}

impl SharedState {
    pub(crate) fn new(
        options: Options,
        shared_disk: SharedDiskLimits,
        index: WalIndex,
        store: RocksStore,
        read_watermark: ReadWatermark,
        clock: AgeClock,
        inbox: mpsc::Sender<WriterJob>,
    ) -> Self {
        Self {
            options,
            shared_disk,
            index: std::sync::Mutex::new(index),
            store: Mutex::new(Some(Arc::new(store))),
            inbox,
            arrivals: CommitCounter::default(),
            fetcher: RecordFetcher::default(),
            read_watermark,
            pending_watermarks: PendingWatermarks::default(),
            clock,
            metrics: WalMetrics::default(),
            chunks: Arc::default(),
            waiting: Arc::default(),
            in_progress: AtomicUsize::new(0),
            is_lockstep: crate::lockstep::is_enabled(),
            disk_headroom: AtomicU64::new(u64::MAX),
            unexplained_bytes: AtomicU64::new(0),
            cleaner: OnceLock::new(),
            progress_scheduled: AtomicBool::new(false),
            counters_scheduled: AtomicBool::new(false),
            closed: AtomicBool::new(false),
        }
    }

    /// The space within the limits for a shared file system, if any apply.
    pub(crate) fn shared_disk_space(
        &self,
        disk: impl FnOnce() -> Option<DiskUsage>,
    ) -> Option<SharedDiskSpace> {
        if self.shared_disk.is_empty() {
            return None;
        }
        let buffered_bytes = self.store().map_or(0, |store| store.buffer().bytes());
        Some(self.shared_disk.space(disk(), buffered_bytes))
    }

    /// The least of the remaining budget, the usable disk space and the space on a shared disk.
    pub(crate) fn room_bytes(&self, pending_bytes: u64) -> Option<u64> {
        let options = &self.options;
        let budget = options.budget_bytes;
        let budget = budget.map(|budget| budget.saturating_sub(pending_bytes));
        let shared_disk = self.shared_disk_space(|| disk::read_usage(&options.path));
        let shared_disk = shared_disk.map(|space| space.free_bytes(pending_bytes));
        let limits = [budget, disk::usable_bytes(options), shared_disk];
        limits.into_iter().flatten().min()
    }

    /// Locks the index. It never waits or does I/O, so the lock is held for microseconds.
    pub(crate) fn index(&self) -> std::sync::MutexGuard<'_, WalIndex> {
        self.index
            .lock()
            .expect("the index is only poisoned by a panic that has stopped the WAL")
    }

    /// The store, unless it is being reopened.
    pub(crate) fn store(&self) -> Result<Arc<RocksStore>, Error> {
        let slot = self.store.lock();
        match slot.as_ref() {
            Some(store) => Ok(store.clone()),
            None if self.is_closed() => Err(Error::Closed),
            None => Err(Error::Store(
                "the WAL store is being reopened after a failed write".to_owned(),
            )),
        }
    }

    /// Replaces or removes the store, and returns the old one.
    pub(crate) fn swap_store(&self, store: Option<RocksStore>) -> Option<Arc<RocksStore>> {
        let mut slot = self.store.lock();
        std::mem::replace(&mut *slot, store.map(Arc::new))
    }

    /// Notifies the writer, once, of unwritten progress.
    pub(crate) fn schedule_progress_write(&self) {
        self.schedule_once(&self.progress_scheduled, PROGRESS_DELAY);
    }

    /// Notifies the writer, once, of changed counters.
    pub(crate) fn schedule_counter_write(&self) {
        self.schedule_once(&self.counters_scheduled, COUNTS_DELAY);
    }

    fn schedule_once(&self, is_scheduled: &AtomicBool, delay: Duration) {
        if !is_scheduled.swap(true, Ordering::AcqRel) {
            // A closed inbox means that the WAL is closed, and closing wrote all progress.
            let _ = self.inbox.send(WriterJob::Progress { delay });
        }
    }

    /// Clears the notifications before the writer writes all progress.
    pub(crate) fn clear_scheduled_writes(&self) {
        self.progress_scheduled.store(false, Ordering::Release);
        self.counters_scheduled.store(false, Ordering::Release);
    }

    /// Makes the housekeeping thread reclaim disk space before its next round.
    pub(crate) fn wake_cleaner(&self) {
        if let Some(cleaner) = self.cleaner.get() {
            cleaner.unpark();
        }
    }

    pub(crate) fn wait_in_lockstep(&self) {
        while self.is_lockstep && !self.is_closed() && self.in_progress.load(Ordering::Acquire) > 0
        {
            std::thread::sleep(std::time::Duration::from_micros(20));
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Closes the store once no reader uses it, and wakes all waiters.
    pub(crate) fn close_store(&self) {
        self.closed.store(true, Ordering::Release);
        self.fetcher.close();

        let mut store = self.swap_store(None);
        while let Some(reference) = store.take() {
            if let Err(reference) = Arc::try_unwrap(reference) {
                // A reader is still reading a chunk.
                std::thread::sleep(CLOSE_POLL_INTERVAL);
                store = Some(reference);
            }
        }

        for queue in self.index().queues.values() {
            queue.wake.notify_one();
        }
    }
}
