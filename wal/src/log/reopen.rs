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
const REST: Duration = Duration::from_millis(250);

/// The file that marks a directory as a RocksDB database.
const CURRENT: &str = "CURRENT";

/// The free space required for an attempt to reopen the store.
const REOPEN_BYTES: u64 = 4 << 20;

/// A failed store that awaits reopening.
pub(crate) struct ReopenState {
    reason: String,
    /// Tolerant after corruption, since a strict open would fail again.
    care: RecoveryMode,
    next: Instant,
    /// The failed store, until its last reader releases it.
    old: Option<Arc<RocksStore>>,
}

impl ReopenState {
    /// The time of the next attempt.
    pub(crate) fn due(&self) -> Instant {
        self.next
    }
}

impl WalWriter {
    /// Checks that the store is writable.
    pub(crate) fn alive(&mut self) -> Result<(), CommitError> {
        if self
            .revival
            .as_ref()
            .is_some_and(|revival| revival.next <= Instant::now())
        {
            self.revive();
        }
        if let Some(revival) = &self.revival {
            return Err(CommitError::Unavailable(revival.reason.clone()));
        }
        Ok(())
    }

    /// Checks that new data can be written.
    pub(crate) fn ready(&mut self) -> Result<(), CommitError> {
        self.alive()?;
        if self.space.is_full() {
            // Reclaim as much space as possible now.
            self.trimmer.hurry();
            self.shared
                .metrics
                .set_health(Some(CommitError::DiskFull.to_string()));
            return Err(CommitError::DiskFull);
        }
        self.shared.metrics.set_health(None);
        Ok(())
    }

    /// Records a failed write. The store stays readable until it is reopened.
    pub(crate) fn broken(&mut self, error: &StoreError) -> CommitError {
        let reason = error.message.clone();
        self.shared.metrics.set_health(Some(reason.clone()));
        // The group's sequences are not reused, because the disk may have them.
        let mut index = self.shared.index();
        index.dirty = index.queues.keys().copied().collect();
        index.tallies.forget_written();
        drop(index);
        self.revival = Some(ReopenState {
            care: if error.damage {
                RecoveryMode::Tolerant
            } else {
                RecoveryMode::Strict
            },
            reason: reason.clone(),
            next: Instant::now() + REST,
            old: None,
        });
        CommitError::Unavailable(reason)
    }

    /// Tries to reopen a failed store.
    pub(crate) fn revive(&mut self) {
        let Some(mut revival) = self.revival.take() else {
            return;
        };
        revival.next = Instant::now() + REST;
        if self.space.is_full() || self.space.free() < REOPEN_BYTES {
            // Opening needs space too. Until then, keep the old store readable.
            revival.reason = CommitError::DiskFull.to_string();
            self.revival = Some(revival);
            return;
        }
        // The replay redoes the checkpoint, whatever its result.
        let _ = self.appender.await_checkpoint();
        if let Some(old) = self.shared.swap_store(None) {
            revival.old = Some(old);
        }
        match revival.old.take().map(Arc::try_unwrap) {
            Some(Err(held)) => {
                // A reader is still reading a chunk.
                revival.old = Some(held);
                revival.next = Instant::now() + Duration::from_millis(10);
                self.revival = Some(revival);
                return;
            }
            Some(Ok(store)) => drop(store),
            None => {}
        }
        match self.reopen(revival.care) {
            Ok(()) => {
                self.shared.metrics.set_health(None);
                crate::log::metrics::WalMetrics::add(&self.shared.metrics.reopened, 1);
            }
            Err(error) => {
                tracing::warn!(reason = error.message, "failed to reopen the WAL; retrying");
                if error.damage {
                    revival.care = RecoveryMode::Tolerant;
                    self.shared
                        .metrics
                        .found(Corruption::of_store(&error.message));
                }
                self.shared.metrics.set_health(Some(error.message.clone()));
                revival.reason = error.message;
                self.revival = Some(revival);
            }
        }
    }

    /// Checks that this is the same disk. A disappearing disk may falsely confirm one last group,
    /// but never more.
    fn check_disk(&self, found: &LoadedMetadata) -> Result<(), StoreError> {
        if found.clock.sequence > self.mark.before() {
            return Ok(());
        }
        Err(StoreError::other(&format!(
            "the WAL in {} is missing acknowledged records; check that the correct disk is \
             mounted, or restart to continue without them",
            recovery::store_path(&self.shared.options.path).display()
        )))
    }

    fn reopen(&mut self, care: RecoveryMode) -> Result<(), StoreError> {
        let path = recovery::store_path(&self.shared.options.path);
        // An unmounted disk leaves an empty directory. Creating a new WAL there would lose all
        // pending data.
        if !path.join(CURRENT).exists() {
            return Err(StoreError::other(&format!(
                "the WAL is no longer in {}; check that its disk is mounted",
                path.display()
            )));
        }
        let store = RocksStore::open(&path, &self.shared.options, care)?;
        let marked = self.mark.marked();
        let mut replayed = replay::recover(&self.shared.options.path, &store, marked.sequence)?;
        if !replayed.has_gaps {
            // Check before writing, or every attempt would write to the wrong disk.
            let mut found = load::parse(store.notes()?)?;
            load::compare(&store, marked.sequence, &mut found)?;
            self.check_disk(&found)?;
        }
        // After a failed sync, the page cache may hold segment data that the disk does not.
        replayed.store(&store, &self.shared.options)?;
        if replayed.has_gaps {
            let (path, marked) = (&self.shared.options.path, Some(marked.sequence));
            rebuild::load(&store, path, marked, &mut replayed.damage)?;
        }
        let loaded = load::load(&store, marked.sequence)?;
        self.check_disk(&loaded)?;
        if loaded.clock.sequence <= marked.sequence {
            self.shared.metrics.found(Corruption {
                sequences: Some((loaded.clock.sequence, marked.sequence)),
                records: Some(marked.sequence + 1 - loaded.clock.sequence),
                ..Corruption::new(
                    None,
                    "the disk lost the latest records after a successful fsync",
                )
            });
        }
        let path = &self.shared.options.path;
        let moved = self.mark.move_to(&recovery::mark_path(path));
        if let Err(error) = moved.and_then(|()| self.shared.handed.move_to(path)) {
            return Err(StoreError::other(&format!(
                "cannot open the WAL's high watermark: {error}"
            )));
        }
        if !replayed.damage.is_empty() {
            let aside = quarantine::pending(path);
            quarantine::add_segments(path, &aside, &replayed.damage);
            quarantine::keep(path, &aside, None);
        }
        self.appender = SegmentAppender::begin(&self.shared.options, &store, &replayed)?;
        for damage in replayed.damage {
            self.shared.metrics.found(damage);
        }
        self.once = Deduplicator::of(&store, &self.shared.options);
        let mut index = self.shared.index();
        index.reconcile(loaded);
        // Rewrite all metadata: the disk may also have silently lost an entry such as a queue's
        // definition.
        let changes = AtomicWriteBatch {
            notes: index.all_notes().collect(),
            ..AtomicWriteBatch::default()
        };
        let wake: Vec<_> = index
            .queues
            .values()
            .map(|queue| queue.wake.clone())
            .collect();
        drop(index);
        store.write(&changes, true)?;
        self.shared.swap_store(Some(store));
        for reader in wake {
            reader.notify_one();
        }
        Ok(())
    }
}
