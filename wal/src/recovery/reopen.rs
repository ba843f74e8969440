//! What the writer does when it cannot write: on a full disk it refuses until there is room, and a
//! store that failed it opens again.
//!
//! A failed write or sync is not tried again, since the kernel may have thrown the pages away and
//! will report success the second time. What the disk really has is read back from it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::CommitError;
use crate::index::dedup::Once;
use crate::log::writer::Writer;
use crate::recovery;
use crate::recovery::corruption::Damage;
use crate::recovery::load;
use crate::recovery::load::Loaded;
use crate::recovery::quarantine;
use crate::recovery::rebuild;
use crate::recovery::replay;
use crate::store::appender::Appender;
use crate::store::{Care, Changes, Store, StoreError};

/// How long a failed store rests before it is opened again.
const REST: Duration = Duration::from_millis(250);

/// The file without which there is no RocksDB in a folder.
const CURRENT: &str = "CURRENT";

/// Free space without which opening the store again is not tried.
const REOPEN_BYTES: u64 = 4 << 20;

/// A store that failed and is to be opened again.
pub(crate) struct Revival {
    reason: String,
    /// How to open the store: what failed because of damage would fail again.
    care: Care,
    next: Instant,
    /// The failed store, until its last reader has let go of it.
    old: Option<Arc<Store>>,
}

impl Revival {
    /// When to try next.
    pub(crate) fn due(&self) -> Instant {
        self.next
    }
}

impl Writer {
    /// Whether the store can be written to.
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

    /// Whether new data can be written.
    pub(crate) fn ready(&mut self) -> Result<(), CommitError> {
        self.alive()?;
        if self.space.is_full() {
            // Whatever can be given back is wanted now.
            self.trimmer.hurry();
            self.shared
                .meters
                .set_health(Some(CommitError::DiskFull.to_string()));
            return Err(CommitError::DiskFull);
        }
        self.shared.meters.set_health(None);
        Ok(())
    }

    /// Takes note of a failed write. The store stays open to readers until it is opened anew.
    pub(crate) fn broken(&mut self, error: &StoreError) -> CommitError {
        let reason = error.message.clone();
        self.shared.meters.set_health(Some(reason.clone()));
        // What the group took is not given out again: the disk may or may not have it.
        let mut book = self.shared.book();
        book.dirty = book.queues.keys().copied().collect();
        book.tallies.forget_written();
        drop(book);
        self.revival = Some(Revival {
            care: if error.damage {
                Care::Tolerant
            } else {
                Care::Strict
            },
            reason: reason.clone(),
            next: Instant::now() + REST,
            old: None,
        });
        CommitError::Unavailable(reason)
    }

    /// Tries to open a failed store again.
    pub(crate) fn revive(&mut self) {
        let Some(mut revival) = self.revival.take() else {
            return;
        };
        revival.next = Instant::now() + REST;
        if self.space.is_full() || self.space.free() < REOPEN_BYTES {
            // Opening needs room too. Until there is some the old store can at least be read.
            revival.reason = CommitError::DiskFull.to_string();
            self.revival = Some(revival);
            return;
        }
        // Whatever has become of it, the replay does it again.
        let _ = self.appender.await_checkpoint();
        if let Some(old) = self.shared.swap_store(None) {
            revival.old = Some(old);
        }
        match revival.old.take().map(Arc::try_unwrap) {
            Some(Err(held)) => {
                // A reader is in the middle of a chunk.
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
                self.shared.meters.set_health(None);
                crate::log::metrics::Meters::add(&self.shared.meters.reopened, 1);
            }
            Err(error) => {
                tracing::warn!(reason = error.message, "cannot open the WAL again yet");
                if error.damage {
                    revival.care = Care::Tolerant;
                    self.shared.meters.found(Damage::of_store(&error.message));
                }
                self.shared.meters.set_health(Some(error.message.clone()));
                revival.reason = error.message;
                self.revival = Some(revival);
            }
        }
    }

    /// While a disk goes away it may say once more that it has something. More than that one group is never missing
    /// from the same disk.
    fn check_disk(&self, found: &Loaded) -> Result<(), StoreError> {
        if found.clock.sequence > self.mark.before() {
            return Ok(());
        }
        Err(StoreError::other(&format!(
            "the WAL in {} has less than was acknowledged; is it the right disk? A restart goes \
             on with what is there",
            recovery::store_path(&self.shared.options.path).display()
        )))
    }

    fn reopen(&mut self, care: Care) -> Result<(), StoreError> {
        let path = recovery::store_path(&self.shared.options.path);
        // An empty folder is what a disk leaves that was taken away. A new log in it would forget all
        // that is owed.
        if !path.join(CURRENT).exists() {
            return Err(StoreError::other(&format!(
                "the WAL is not in {} any more; is its disk mounted?",
                path.display()
            )));
        }
        let store = Store::open(&path, &self.shared.options, care)?;
        let marked = self.mark.marked();
        let mut replayed = replay::recover(&self.shared.options.path, &store, marked.sequence)?;
        if !replayed.has_gaps {
            // Before anything is written to another disk, which each attempt would do again.
            let mut found = load::parse(store.notes()?)?;
            load::compare(&store, marked.sequence, &mut found)?;
            self.check_disk(&found)?;
        }
        // After a failed sync the kernel may show pages of a segment that the disk does not have.
        replayed.store(&store, &self.shared.options)?;
        if replayed.has_gaps {
            let (path, marked) = (&self.shared.options.path, Some(marked.sequence));
            rebuild::load(&store, path, marked, &mut replayed.damage)?;
        }
        let loaded = load::load(&store, marked.sequence)?;
        self.check_disk(&loaded)?;
        if loaded.clock.sequence <= marked.sequence {
            self.shared.meters.found(Damage {
                sequences: Some((loaded.clock.sequence, marked.sequence)),
                records: Some(marked.sequence + 1 - loaded.clock.sequence),
                ..Damage::new(
                    None,
                    "the disk had said that it has the last records, and went away without them",
                )
            });
        }
        let path = &self.shared.options.path;
        let moved = self.mark.move_to(&recovery::mark_path(path));
        if let Err(error) = moved.and_then(|()| self.shared.handed.move_to(path)) {
            return Err(StoreError::other(&format!(
                "cannot open the high-water mark of the WAL: {error}"
            )));
        }
        if !replayed.damage.is_empty() {
            let aside = quarantine::pending(path);
            quarantine::add_segments(path, &aside, &replayed.damage);
            quarantine::keep(path, &aside, None);
        }
        self.appender = Appender::begin(&self.shared.options, &store, &replayed)?;
        for damage in replayed.damage {
            self.shared.meters.found(damage);
        }
        self.once = Once::of(&store, &self.shared.options);
        let mut book = self.shared.book();
        book.reconcile(loaded);
        // What the disk has lost without a word need not be a group: it may be the note that a queue exists.
        let changes = Changes {
            notes: book.all_notes(),
            ..Changes::default()
        };
        let wake: Vec<_> = book
            .queues
            .values()
            .map(|queue| queue.wake.clone())
            .collect();
        drop(book);
        store.write(&changes, true)?;
        self.shared.swap_store(Some(store));
        for reader in wake {
            reader.notify_one();
        }
        Ok(())
    }
}
