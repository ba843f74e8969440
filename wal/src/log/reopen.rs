//! The writer's failure handling: it refuses commits while the disk is full, and reopens a failed
//! store.
//!
//! A failed write or sync is not retried, because the kernel may have discarded the pages and would
//! report success the second time. The actual state is read back from disk instead.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::CommitError;
use crate::format::frame::AtomicWriteBatch;
use crate::index::dedup::Deduplicator;
use crate::log::appender::SegmentAppender;
use crate::log::writer::WalWriter;
use crate::recovery;
use crate::recovery::corruption::Corruption;
use crate::recovery::load;
use crate::recovery::load::LoadedMetadata;
use crate::recovery::quarantine;
use crate::recovery::rebuild;
use crate::recovery::replay;
use crate::store::{RecoveryMode, RocksStore, StoreError};

/// The delay before a failed store is reopened.
const REOPEN_BACKOFF: Duration = Duration::from_millis(250);

/// The file that marks a directory as a RocksDB database.
const CURRENT: &str = "CURRENT";

/// The free space required for an attempt to reopen the store.
const REOPEN_BYTES: u64 = 4 << 20;

/// A failed store that awaits reopening.
pub(crate) struct ReopenState {
    reason: String,
    /// Tolerant after corruption, since a strict open would fail again.
    recovery_mode: RecoveryMode,
    next_attempt: Instant,
    /// The failed store, until its last reader releases it.
    old_store: Option<Arc<RocksStore>>,
}

impl ReopenState {
    /// The time of the next attempt.
    pub(crate) fn due(&self) -> Instant {
        self.next_attempt
    }
}

impl WalWriter {
    /// Checks that the store is writable.
    pub(crate) fn ensure_open(&mut self) -> Result<(), CommitError> {
        if self
            .reopen_state
            .as_ref()
            .is_some_and(|reopen_state| reopen_state.next_attempt <= Instant::now())
        {
            self.try_reopen();
        }
        if let Some(reopen_state) = &self.reopen_state {
            return Err(CommitError::Unavailable(reopen_state.reason.clone()));
        }
        Ok(())
    }

    /// Checks that new data can be written.
    pub(crate) fn ensure_writable(&mut self) -> Result<(), CommitError> {
        self.ensure_open()?;
        if self.is_disk_full() {
            // Reclaim as much space as possible now.
            self.trimmer.force_next_trim();
            self.shared
                .metrics
                .set_health(Some(CommitError::DiskFull.to_string()));
            return Err(CommitError::DiskFull);
        }

        self.shared.metrics.set_health(None);
        Ok(())
    }

    /// Records a failed write. The store stays readable until it is reopened.
    pub(crate) fn handle_write_error(&mut self, error: &StoreError) -> CommitError {
        let reason = error.message.clone();
        self.shared.metrics.set_health(Some(reason.clone()));

        // The group's sequences are not reused, because the disk may have them.
        let mut index = self.shared.index();
        index.dirty = index.queues.keys().copied().collect();
        index.counters.mark_all_dirty();
        drop(index);

        self.reopen_state = Some(ReopenState {
            recovery_mode: if error.is_corruption {
                RecoveryMode::Tolerant
            } else {
                RecoveryMode::Strict
            },
            reason: reason.clone(),
            next_attempt: Instant::now() + REOPEN_BACKOFF,
            old_store: None,
        });
        CommitError::Unavailable(reason)
    }

    /// Tries to reopen a failed store.
    pub(crate) fn try_reopen(&mut self) {
        let Some(mut reopen_state) = self.reopen_state.take() else {
            return;
        };

        reopen_state.next_attempt = Instant::now() + REOPEN_BACKOFF;
        self.space.refresh();
        if self.space.is_full() || self.space.free() < REOPEN_BYTES {
            // Opening needs space too. Until then, keep the old store readable.
            reopen_state.reason = CommitError::DiskFull.to_string();
            self.reopen_state = Some(reopen_state);
            return;
        }

        // The replay redoes the checkpoint, whatever its result.
        let _ = self.appender.await_checkpoint();
        if let Some(old) = self.shared.swap_store(None) {
            reopen_state.old_store = Some(old);
        }
        match reopen_state.old_store.take().map(Arc::try_unwrap) {
            Some(Err(in_use)) => {
                // A reader is still reading a chunk.
                reopen_state.old_store = Some(in_use);
                reopen_state.next_attempt = Instant::now() + Duration::from_millis(10);
                self.reopen_state = Some(reopen_state);
                return;
            }
            Some(Ok(store)) => drop(store),
            None => {}
        }

        match self.reopen(reopen_state.recovery_mode) {
            Ok(()) => {
                self.shared.metrics.set_health(None);
                crate::log::metrics::WalMetrics::add(&self.shared.metrics.reopened, 1);
            }
            Err(error) => {
                tracing::warn!(reason = error.message, "failed to reopen the WAL; retrying");
                if error.is_corruption {
                    reopen_state.recovery_mode = RecoveryMode::Tolerant;
                    self.shared
                        .metrics
                        .report_corruption(Corruption::from_store_error(&error.message));
                }
                self.shared.metrics.set_health(Some(error.message.clone()));
                reopen_state.reason = error.message;
                self.reopen_state = Some(reopen_state);
            }
        }
    }

    /// Checks that this is the same disk. A disappearing disk may falsely confirm one last group,
    /// but never more.
    fn check_disk(&self, on_disk: &LoadedMetadata) -> Result<(), StoreError> {
        if on_disk.next_ids.sequence > self.high_watermark.previous_sequence() {
            return Ok(());
        }
        Err(StoreError::other(&format!(
            "the WAL in {} is missing acknowledged records; check that the correct disk is \
             mounted, or restart to continue without them",
            recovery::store_path(&self.shared.options.path).display()
        )))
    }

    fn reopen(&mut self, recovery_mode: RecoveryMode) -> Result<(), StoreError> {
        let path = recovery::store_path(&self.shared.options.path);
        // An unmounted disk leaves an empty directory. Creating a new WAL there would lose all
        // pending data.
        if !path.join(CURRENT).exists() {
            return Err(StoreError::other(&format!(
                "the WAL is no longer in {}; check that its disk is mounted",
                path.display()
            )));
        }

        let store = RocksStore::open(&path, &self.shared.options, recovery_mode)?;
        let watermark = self.high_watermark.value();
        let mut replayed = replay::recover(&self.shared.options.path, &store, watermark.sequence)?;
        if !replayed.has_gaps {
            // Check before writing, or every attempt would write to the wrong disk.
            let mut on_disk = load::parse(store.read_metadata()?)?;
            load::reconcile_bulk_files(&store, watermark.sequence, &mut on_disk)?;
            self.check_disk(&on_disk)?;
        }

        // After a failed sync, the page cache may hold segment data that the disk does not.
        replayed.store(&store, &self.shared.options)?;
        if replayed.has_gaps {
            let path = &self.shared.options.path;
            let watermark = Some(watermark.sequence);
            rebuild::load(&store, path, watermark, &mut replayed.corruptions)?;
        }

        let loaded = load::load(&store, watermark.sequence)?;
        self.check_disk(&loaded)?;
        if loaded.next_ids.sequence <= watermark.sequence {
            self.shared.metrics.report_corruption(Corruption {
                sequences: Some((loaded.next_ids.sequence, watermark.sequence)),
                records: Some(watermark.sequence + 1 - loaded.next_ids.sequence),
                ..Corruption::new(
                    None,
                    "the disk lost the latest records after a successful fsync",
                )
            });
        }

        let path = &self.shared.options.path;
        let moved = self
            .high_watermark
            .move_to(&recovery::high_watermark_path(path));
        if let Err(error) = moved.and_then(|()| self.shared.read_watermark.move_to(path)) {
            return Err(StoreError::other(&format!(
                "cannot open the WAL's high watermark: {error}"
            )));
        }

        if !replayed.corruptions.is_empty() {
            let pending_path = quarantine::pending_path(path);
            quarantine::add_segments(path, &pending_path, &replayed.corruptions);
            quarantine::commit_pending(path, &pending_path, None);
        }

        self.appender = SegmentAppender::open(&self.shared.options, &store, &replayed)?;
        for corruption in replayed.corruptions {
            self.shared.metrics.report_corruption(corruption);
        }
        self.deduplicator = Deduplicator::load(&store, &self.shared.options, &self.shared.clock);

        let mut index = self.shared.index();
        index.reconcile(loaded);
        // Rewrite all metadata: the disk may also have silently lost an entry such as a queue's
        // definition.
        let changes = AtomicWriteBatch {
            metadata: index.encode_metadata().collect(),
            ..AtomicWriteBatch::default()
        };
        let readers: Vec<_> = index
            .queues
            .values()
            .map(|queue| queue.wake.clone())
            .collect();
        drop(index);

        store.write(&changes, true)?;
        self.shared.swap_store(Some(store));
        for reader in readers {
            reader.notify_one();
        }
        Ok(())
    }
}
