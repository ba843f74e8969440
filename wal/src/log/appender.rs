//! Appends frames to the segments, rotates them, and checkpoints the oldest one.
//!
//! ```text
//!   being checkpointed, then free | sealed | sealed | active
//! ```
//!
//! A record that is delivered before two more segments fill up never reaches RocksDB. Checkpoints
//! run on their own thread. The writer waits for one only when it needs the file, which bounds both
//! disk and memory use. A large backlog reaches RocksDB in any case, so its segments are checkpointed
//! as soon as they are sealed, which frees their memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::{fs, io};

use crate::atomic_file::sync_directory;
use crate::format::frame::AtomicWriteBatch;
use crate::format::frame::{FrameHeader, FrameLayout};
use crate::format::segment::{self, SegmentName, SegmentWriter};
use crate::log::metrics::WalMetrics;
use crate::log::shared::SharedState;
use crate::options::{Options, SEGMENTS};
use crate::recovery::replay::{ReplayResult, ValidSegment};
use crate::store::checkpoint;
use crate::store::{RocksStore, StoreError};

/// The capacity of the copy buffer that is retained between frames.
const STAGING_CAPACITY_MAX: usize = 1 << 20;

/// The most segments in one checkpoint, because the next rotation waits for it.
const CHECKPOINT_SEGMENTS_MAX: usize = 2;

#[derive(Default)]
pub(crate) struct SegmentAppender {
    active: Option<SegmentWriter>,
    /// Oldest first.
    sealed: VecDeque<SealedSegment>,
    /// The running checkpoint, which returns its segments for reuse.
    checkpoint: Option<JoinHandle<Result<Vec<SegmentWriter>, StoreError>>>,
    free: VecDeque<SegmentWriter>,
    /// The number of the newest segment.
    last_segment_number: u64,
    /// The numbers of the last written frame and the last fsynced frame.
    written: u64,
    synced: u64,
    staging: Vec<u8>,
}

struct SealedSegment {
    name: SegmentName,
    /// The number of the first frame after this segment.
    next: u64,
}

impl SegmentAppender {
    /// Continues after the replayed frames, and preallocates all segment files.
    pub(crate) fn open(
        options: &Options,
        store: &RocksStore,
        replayed: &ReplayResult,
    ) -> Result<Self, StoreError> {
        if replayed.is_stored {
            let changes = AtomicWriteBatch {
                metadata: vec![checkpoint::encode_position(replayed.next)],
                ..AtomicWriteBatch::default()
            };
            store.write(&changes, true)?;
        }
        Self::resume(options, replayed).map_err(|error| write_error(&options.path, &error))
    }

    fn resume(options: &Options, replayed: &ReplayResult) -> io::Result<Self> {
        let wal_path = &options.path;
        let valid = &replayed.segments;
        let mut unused_names = segment::list(wal_path)?;
        let mut appender = Self {
            last_segment_number: unused_names.last().map_or(0, |last| last.number()),
            written: replayed.next - 1,
            synced: replayed.next - 1,
            ..Self::default()
        };

        if let Some((last, sealed)) = valid.split_last() {
            appender.active = Some(SegmentWriter::resume(
                wal_path, last.name, last.end, &last.torn,
            )?);
            let sealed = sealed
                .iter()
                .map(|&ValidSegment { name, next, .. }| SealedSegment { name, next });
            appender.sealed = sealed.collect();
        }

        unused_names.retain(|name| valid.iter().all(|valid| valid.name != *name));
        let free_count = SEGMENTS.saturating_sub(valid.len());
        // After corruption, a file may be hard-linked into the quarantine, so it must not be
        // overwritten.
        let reusable = if replayed.is_stored { 0 } else { free_count };
        for name in unused_names.drain(reusable.min(unused_names.len())..) {
            fs::remove_file(wal_path.join(name.path()))?;
        }

        fs::create_dir_all(wal_path.join(segment::DIRECTORY))?;
        for _ in 0..free_count {
            let segment = SegmentWriter::create(
                wal_path,
                appender.next_name(),
                unused_names.pop(),
                options.segment_bytes(),
            )?;
            appender.free.push_back(segment);
        }

        sync_directory(&wal_path.join(segment::DIRECTORY))?;
        sync_directory(wal_path)?;
        Ok(appender)
    }

    /// Writes a frame for the group with these `sequences`. After an error the appender must not be
    /// used again.
    pub(crate) fn append(
        &mut self,
        shared: &Arc<SharedState>,
        changes: &AtomicWriteBatch,
        sequences: Range<u64>,
        sync: bool,
    ) -> Result<(), StoreError> {
        let store = shared.store();
        let store = store.map_err(|error| StoreError::other(&error.to_string()))?;

        let layout = FrameLayout::new(changes);
        let limit = shared.options.segment_bytes();
        let mut segment = match self.active.take() {
            Some(segment) if segment.length() + layout.length() <= limit => segment,
            full => self.rotate(shared, &store, full)?,
        };

        let header = FrameHeader {
            number: self.written + 1,
            synced: self.synced,
            sequences,
        };
        let write_error = |error| write_error(&shared.options.path, &error);
        let appended = segment.append(&layout, &header, &mut self.staging);
        appended.map_err(write_error)?;
        self.written = header.number;

        // A trim deletes records permanently, so the cursors that allow it must be durable first.
        if sync || !changes.trims.is_empty() {
            segment.sync().map_err(write_error)?;
            self.synced = self.written;
        }

        self.active = Some(segment);
        if self.staging.capacity() > STAGING_CAPACITY_MAX {
            self.staging = Vec::new();
        }
        store.buffer().apply(changes);
        Ok(())
    }

    /// Seals the full segment and returns the next one.
    fn rotate(
        &mut self,
        shared: &Arc<SharedState>,
        store: &Arc<RocksStore>,
        full: Option<SegmentWriter>,
    ) -> Result<SegmentWriter, StoreError> {
        let wal_path = &shared.options.path;
        if let Some(full) = full {
            let sealed = self.seal(store, &full);
            sealed.map_err(|error| write_error(wal_path, &error))?;
        }

        self.await_checkpoint()?;
        let next = loop {
            if let Some(next) = self.free.pop_front() {
                break next;
            }
            // The previous process ended before this checkpoint finished.
            self.start_checkpoint(shared, store, 1)?;
            self.await_checkpoint()?;
        };

        if !self.sealed.is_empty() && is_buffering_backlog(shared, store) {
            self.start_checkpoint(
                shared,
                store,
                self.sealed.len().min(CHECKPOINT_SEGMENTS_MAX),
            )?;
        } else if self.free.is_empty() {
            self.start_checkpoint(shared, store, 1)?;
        }
        Ok(next)
    }

    fn seal(&mut self, store: &RocksStore, segment: &SegmentWriter) -> io::Result<()> {
        if self.synced < self.written {
            segment.sync()?;
            self.synced = self.written;
        }

        store.buffer().seal();
        self.sealed.push_back(SealedSegment {
            name: segment.name(),
            next: self.written + 1,
        });
        Ok(())
    }

    fn next_name(&mut self) -> SegmentName {
        self.last_segment_number += 1;
        SegmentName::with_random_salt(self.last_segment_number)
    }

    fn start_checkpoint(
        &mut self,
        shared: &Arc<SharedState>,
        store: &Arc<RocksStore>,
        count: usize,
    ) -> Result<(), StoreError> {
        let mut segments = Vec::new();
        for _ in 0..count {
            let oldest = self
                .sealed
                .pop_front()
                .ok_or_else(|| StoreError::other("no sealed WAL segment is available"))?;
            segments.push((oldest, self.next_name()));
        }

        let shared = shared.clone();
        let store = store.clone();
        let work = move || {
            segments
                .into_iter()
                .map(|(sealed, name)| checkpoint_segment(&shared, &store, &sealed, name))
                .collect::<Result<Vec<_>, _>>()
        };

        // The writer sees the error only when it needs the file. Until then it can write cursors,
        // which frees space.
        let work = move || {
            work().inspect_err(|error| {
                tracing::warn!(reason = error.message, "WAL checkpoint failed")
            })
        };

        let thread = std::thread::Builder::new().name("wal-checkpoint".to_owned());
        let spawn_error = |error| StoreError::other(&format!("failed to start a thread: {error}"));
        self.checkpoint = Some(thread.spawn(work).map_err(spawn_error)?);
        Ok(())
    }

    /// Waits for the running checkpoint, if any.
    pub(crate) fn await_checkpoint(&mut self) -> Result<(), StoreError> {
        if let Some(thread) = self.checkpoint.take() {
            let panicked = |_| StoreError::other("the checkpoint thread panicked");
            self.free.extend(thread.join().map_err(panicked)??);
        }
        Ok(())
    }

    /// Moves everything to RocksDB and resets the segments.
    #[cfg(test)]
    pub(crate) fn checkpoint_all(&mut self, shared: &SharedState) {
        let store = shared.store().unwrap();
        let options = &shared.options;
        self.await_checkpoint().unwrap();
        store.buffer().seal();
        let sealed = self.sealed.drain(..).map(|sealed| sealed.next);
        for next in sealed.chain([self.written + 1]) {
            store.checkpoint(options, Some(next)).unwrap();
        }
        let mut replayed = ReplayResult::default();
        replayed.next = self.written + 1;
        replayed.is_stored = true;
        *self = Self::resume(options, &replayed).unwrap();
    }
}

/// Whether the pending data exceeds the sealed segments, and much of the recent data belongs to it.
fn is_buffering_backlog(shared: &SharedState, store: &RocksStore) -> bool {
    let segment_bytes = shared.options.segment_bytes();
    let buffered_bytes = store.buffer().bytes();
    buffered_bytes > segment_bytes * 3 / 4
        && shared.index().live_bytes() > segment_bytes * (SEGMENTS as u64 - 1)
}

/// Moves a segment's pending records to RocksDB, and returns its file under a new name.
fn checkpoint_segment(
    shared: &SharedState,
    store: &RocksStore,
    sealed: &SealedSegment,
    name: SegmentName,
) -> Result<SegmentWriter, StoreError> {
    let options = &shared.options;
    let bulk_bytes = store.checkpoint(options, Some(sealed.next))?;
    WalMetrics::add(&shared.metrics.bulk_bytes, bulk_bytes);

    let sync_name = |free| sync_directory(&options.path.join(segment::DIRECTORY)).map(|()| free);
    SegmentWriter::create(
        &options.path,
        name,
        Some(sealed.name),
        options.segment_bytes(),
    )
    .and_then(sync_name)
    .map_err(|error| write_error(&options.path, &error))
}

fn write_error(wal_path: &Path, error: &io::Error) -> StoreError {
    let directory = wal_path.join(segment::DIRECTORY);
    StoreError::other(&format!(
        "failed to write to {}: {error}",
        directory.display()
    ))
}
