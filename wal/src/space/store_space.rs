//! Keeps the store's maintenance within the space that is set aside for it.
//!
//! The shares divide the space for pending records, and never see a compaction's second copy. If
//! maintenance falls so far behind that its next step would not fit, the pools with a large backlog
//! wait for it. The data of a destination that keeps up never reaches the store, so it flows on.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::log::shared::SharedState;
use crate::log::writer::WalWriter;
use crate::options::Options;
use crate::space::shared_disk::GUARANTEED_BYTES;
use crate::store::RocksStore;
use crate::store::files::FileKind;

/// How long a measurement is used. Another process writing 1 GB/s uses a third of the default
/// reserve in that time; the WAL's own writes are subtracted immediately.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes for a record's key and lengths in an SST file.
const KEY_BYTES: u64 = 16;

/// The keys may take one part in this many of a budget. Beyond that, they count as pending data.
const KEYS_PART: u64 = 50;

/// Shared files are rewritten only for at least one part in this many of their size.
const GARBAGE_PART: u64 = 50;

/// Backlogs wait once the garbage is this many times the spare space. Rewriting starts at one.
const GARBAGE_RATIO_MAX: u64 = 4;

/// Garbage that is left alone while there is space, in addition to half of the pending bytes.
const SLACK_BYTES: u64 = 64 << 20;

/// One measurement of the store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoreUsage {
    budget_bytes: Option<u64>,
    live_bytes: u64,
    key_bytes: u64,
    file_bytes: u64,
    shared_file_bytes: u64,
    /// These are in RocksDB's log files too.
    memtable_bytes: u64,
    /// Acknowledged records that are still in files.
    pub(crate) garbage_bytes: u64,
    /// The part of `garbage_bytes` that the last rewrite could not find.
    unexplained_bytes: u64,
    /// The maximum output of the running or next compaction, if there is one.
    compaction_bytes: Option<u64>,
}

impl StoreUsage {
    pub(crate) fn measure(shared: &SharedState, store: &RocksStore) -> Self {
        let shared_file_bytes = store.file_bytes(FileKind::Shared);
        let file_bytes = shared_file_bytes + store.file_bytes(FileKind::Bulk);
        let memtable_bytes = store.memtable_bytes();
        // Without a backlog, the streams need not be visited.
        if file_bytes < garbage_bytes_min(&shared.options) {
            return Self {
                file_bytes,
                memtable_bytes,
                ..Self::default()
            };
        }

        let stored_bytes = file_bytes + memtable_bytes + store.buffer().bytes();
        let live = shared.index().live();
        let key_bytes = live.records * KEY_BYTES;
        let garbage_bytes = stored_bytes
            .saturating_sub(live.bytes + key_bytes)
            .min(file_bytes);
        let unexplained = &shared.unexplained_bytes;
        let next_compaction = || {
            let lagging = store.upper_level_bytes() + memtable_bytes;
            lagging.max(shared.options.compaction_bytes().min(shared_file_bytes))
        };
        let default_budget = shared.shared_disk.default_budget_bytes;
        Self {
            budget_bytes: shared.options.budget_bytes.or(default_budget),
            live_bytes: live.bytes,
            key_bytes,
            file_bytes,
            shared_file_bytes,
            memtable_bytes,
            garbage_bytes,
            unexplained_bytes: unexplained
                .fetch_min(garbage_bytes, Ordering::Relaxed)
                .min(garbage_bytes),
            compaction_bytes: store.is_compacting().then(next_compaction),
        }
    }

    /// Whether there is enough garbage to look for files to delete.
    pub(crate) fn has_garbage(&self, options: &Options) -> bool {
        self.garbage_bytes >= garbage_bytes_min(options)
    }

    /// Whether rewriting files is worth its cost. The store may grow by `disk_headroom`.
    pub(crate) fn needs_rewrite(&self, options: &Options, disk_headroom: u64) -> bool {
        let spare = self.headroom_bytes(options, disk_headroom);
        let spare = spare.saturating_sub(self.step_bytes(options));
        self.reclaimable_bytes(options) > spare.min(self.live_bytes / 2 + SLACK_BYTES)
    }

    /// The garbage, or zero if it is too little for a rewrite.
    fn reclaimable_bytes(&self, options: &Options) -> u64 {
        let bytes = self.garbage_bytes - self.unexplained_bytes;
        if bytes < self.rewrite_bytes_min(options) {
            0
        } else {
            bytes
        }
    }

    fn rewrite_bytes_min(&self, options: &Options) -> u64 {
        garbage_bytes_min(options).max(self.shared_file_bytes / GARBAGE_PART)
    }

    /// How much the store may still grow, in the budget and on the disk.
    fn headroom_bytes(&self, options: &Options, disk_headroom: u64) -> u64 {
        let Some(budget) = self.budget_bytes else {
            return disk_headroom;
        };

        // A backlog from before the budget was lowered drains without being rewritten all the time.
        let budget = budget.max(self.live_bytes);
        let limit = budget.saturating_add(options.maintenance_bytes(budget));
        let used = self.live_bytes + self.key_bytes + self.garbage_bytes;
        disk_headroom.min(limit.saturating_sub(used))
    }

    /// The most that one compaction writes while compactions keep up.
    fn step_bytes(&self, options: &Options) -> u64 {
        let rewritten = self.shared_file_bytes + options.segment_bytes();
        options.compaction_bytes().min(rewritten)
    }

    /// The space that new data must leave for maintenance.
    fn reserve(&self, options: &Options, disk_headroom: u64) -> MaintenanceReserve {
        let headroom = self.headroom_bytes(options, disk_headroom);
        let spare = headroom.saturating_sub(self.step_bytes(options));
        let is_behind = self.compaction_bytes.is_some_and(|bytes| bytes > headroom)
            || self.reclaimable_bytes(options) / GARBAGE_RATIO_MAX > spare;

        // Without this, a queue that drops its oldest data would fill the disk with garbage before
        // a rewrite pays off.
        let garbage_allowance = (2 * self.rewrite_bytes_min(options)).min(self.live_bytes);
        let free_keys = options.budget_bytes.unwrap_or(u64::MAX) / KEYS_PART;
        MaintenanceReserve {
            disk_bytes: garbage_allowance.saturating_sub(self.garbage_bytes),
            step_bytes: self.step_bytes(options).min(self.live_bytes),
            budget_bytes: self.key_bytes.saturating_sub(free_keys),
            backlog_bytes_max: is_behind.then(|| headroom.max(options.compaction_bytes())),
        }
    }
}

/// Less garbage than this is not worth a write to the manifest.
fn garbage_bytes_min(options: &Options) -> u64 {
    options.compaction_bytes() / 8
}

/// The space that new data must leave for maintenance.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MaintenanceReserve {
    /// Disk space for garbage.
    pub(crate) disk_bytes: u64,
    /// Disk space for a compaction. The WAL's reserve includes it, but the space that a shared file
    /// system must keep free does not.
    pub(crate) step_bytes: u64,
    pub(crate) budget_bytes: u64,
    /// While maintenance is behind, a pool that holds more than this is refused.
    pub(crate) backlog_bytes_max: Option<u64>,
}

/// The writer's view of the store's space.
#[derive(Default)]
pub(crate) struct StoreSpace {
    pub(crate) reserve: MaintenanceReserve,
    /// Bytes committed since the last measurement.
    pub(crate) written_bytes: u64,
    measured_at: Option<Instant>,
    /// The free space and the store's files together, which a finished compaction leaves unchanged.
    free_and_stored_bytes: u64,
}

impl WalWriter {
    /// Whether less than the reserve is free, apart from the output of a running compaction.
    pub(crate) fn is_disk_full(&mut self) -> bool {
        let store_space = &self.store_space;
        let is_old = |at: Instant| at.elapsed() >= MEASURE_INTERVAL;
        if store_space.measured_at.is_none_or(is_old)
            || store_space.written_bytes >= self.shared.options.segment_bytes() / 4
        {
            self.measure_space();
        }
        self.space.is_full()
    }

    fn measure_space(&mut self) {
        let shared = &self.shared;
        let usage = shared.store().map(|it| StoreUsage::measure(shared, &it));
        let usage = usage.unwrap_or_default();

        // RocksDB does not report unfinished files, so they show as space that is neither free nor
        // stored.
        self.space.refresh();
        let stored_bytes = usage.file_bytes + usage.memtable_bytes;
        let found = self.space.free().saturating_add(stored_bytes);
        let missing = self.store_space.free_and_stored_bytes.saturating_sub(found);
        let unfinished = missing.min(usage.compaction_bytes.unwrap_or(0));
        self.space.count_as_free(unfinished, &shared.options);

        let reserve = shared.options.compaction_reserve_bytes();
        let mut disk_headroom = self.space.available().saturating_add(reserve);
        if let Some(space) = shared.shared_disk_space(|| self.space.usage()) {
            // The guaranteed bytes can be maintained however little is free.
            let guaranteed = (GUARANTEED_BYTES + reserve).saturating_sub(stored_bytes);
            disk_headroom = disk_headroom.min(space.surplus_bytes().max(guaranteed));
        }

        shared.disk_headroom.store(disk_headroom, Ordering::Relaxed);
        if usage.needs_rewrite(&shared.options, disk_headroom) {
            shared.wake_cleaner();
        }
        self.store_space = StoreSpace {
            reserve: usage.reserve(&shared.options, disk_headroom),
            written_bytes: 0,
            measured_at: Some(Instant::now()),
            free_and_stored_bytes: found + unfinished,
        };
    }
}
