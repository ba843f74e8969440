//! Appending to the segments: when the next one is begun, and when an old one is checkpointed.
//!
//! ```text
//!   checkpoint under way, then free | sealed | sealed | written to
//! ```
//!
//! A record has the time in which two segments are filled to be delivered and trimmed. The checkpoint is made by a thread
//! of its own; the writer waits for it only if it needs the file, which bounds both disk and memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::{fs, io};

use crate::checkpoint;
use crate::disk::sync_directory;
use crate::frame::{Header, Layout};
use crate::meters::Meters;
use crate::segment::{self, Name, Segment};
use crate::shared::Shared;
use crate::store::{Changes, Store, StoreError};

/// Segments that are full and wait for their checkpoint.
const SEALED: usize = 2;

/// Segments in all.
pub(crate) const SEGMENTS: usize = SEALED + 2;

/// Room for copies that is kept between two frames.
const STAGING_KEPT: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Appender {
    active: Option<Segment>,
    /// The oldest first.
    sealed: VecDeque<Sealed>,
    /// It ends with the segment to go on in.
    checkpoint: Option<JoinHandle<Result<Segment, StoreError>>>,
    spare: Option<Segment>,
    /// Segments that were begun.
    begun: u64,
    /// The last frame, and the last one that is synced.
    written: u64,
    synced: u64,
    staging: Vec<u8>,
}

struct Sealed {
    name: Name,
    length: u64,
    /// The frame behind its last one.
    next: u64,
}

impl Appender {
    /// Begins with the frame `next` in a log whose store has everything before it, and removes the segments there are.
    pub(crate) fn begin(log: &Path, store: &Store, next: u64) -> Result<Self, StoreError> {
        let changes = Changes {
            notes: vec![checkpoint::position(next)],
            ..Changes::default()
        };
        store.write(&changes, true)?;
        empty(log).map_err(|error| failed(log, &error))?;
        Ok(Self {
            written: next - 1,
            synced: next - 1,
            ..Self::default()
        })
    }

    /// Writes a frame; `sequences` are those of the group that it is of. After an error it must not be used again.
    pub(crate) fn append(
        &mut self,
        shared: &Arc<Shared>,
        changes: &Changes,
        sequences: Range<u64>,
        sync: bool,
    ) -> Result<(), StoreError> {
        let store = shared.store();
        let store = store.map_err(|error| StoreError::other(&error.to_string()))?;
        if self
            .checkpoint
            .as_ref()
            .is_some_and(JoinHandle::is_finished)
        {
            self.await_checkpoint()?;
        }
        let (layout, limit) = (Layout::new(changes), shared.options.segment_bytes());
        let mut segment = match self.active.take() {
            Some(segment) if segment.length() + layout.length() <= limit => segment,
            full => self.rotate(shared, &store, full)?,
        };
        let header = Header {
            number: self.written + 1,
            synced: self.synced,
            sequences,
        };
        let failed = |error| failed(&shared.options.path, &error);
        let appended = segment.append(&layout, &header, &mut self.staging);
        appended.map_err(failed)?;
        self.written = header.number;
        // What is trimmed is gone for good, so the cursors that have passed it must be there for good.
        if sync || !changes.trims.is_empty() {
            segment.sync().map_err(failed)?;
            self.synced = self.written;
        }
        self.active = Some(segment);
        if self.staging.capacity() > STAGING_KEPT {
            self.staging = Vec::new();
        }
        store.buffer().apply(changes);
        Ok(())
    }

    /// Seals a segment, and gives the next one.
    fn rotate(
        &mut self,
        shared: &Arc<Shared>,
        store: &Arc<Store>,
        full: Option<Segment>,
    ) -> Result<Segment, StoreError> {
        let log = &shared.options.path;
        if let Some(full) = full {
            let sealed = self.seal(store, &full);
            sealed.map_err(|error| failed(log, &error))?;
        }
        self.await_checkpoint()?;
        let next = match self.spare.take() {
            Some(spare) => spare,
            None => Segment::begin(log, self.name(), None).map_err(|error| failed(log, &error))?,
        };
        if self.sealed.len() > SEALED {
            self.start_checkpoint(shared, store)?;
        }
        Ok(next)
    }

    fn seal(&mut self, store: &Store, segment: &Segment) -> io::Result<()> {
        if self.synced < self.written {
            segment.sync()?;
            self.synced = self.written;
        }
        store.buffer().seal();
        self.sealed.push_back(Sealed {
            name: segment.name(),
            length: segment.length(),
            next: self.written + 1,
        });
        Ok(())
    }

    fn name(&mut self) -> Name {
        self.begun += 1;
        Name::draw(self.begun)
    }

    fn start_checkpoint(
        &mut self,
        shared: &Arc<Shared>,
        store: &Arc<Store>,
    ) -> Result<(), StoreError> {
        let Some(oldest) = self.sealed.pop_front() else {
            return Ok(());
        };
        let (name, shared, store) = (self.name(), shared.clone(), store.clone());
        let work = move || {
            let (options, log) = (&shared.options, &shared.options.path);
            let bulk_bytes = store.checkpoint(options, Some(oldest.next))?;
            Meters::add(&shared.meters.bulk_bytes, bulk_bytes);
            let spare = match oldest.length <= options.segment_bytes() {
                true => Segment::begin(log, name, Some(oldest.name)),
                // One large commit must not hold its space for ever.
                false => fs::remove_file(log.join(oldest.name.path()))
                    .and_then(|()| Segment::begin(log, name, None)),
            };
            spare.map_err(|error| failed(log, &error))
        };
        let thread = std::thread::Builder::new().name("wal-checkpoint".to_owned());
        let failed = |error| StoreError::other(&format!("cannot start a thread: {error}"));
        self.checkpoint = Some(thread.spawn(work).map_err(failed)?);
        Ok(())
    }

    /// Returns when no checkpoint is under way.
    pub(crate) fn await_checkpoint(&mut self) -> Result<(), StoreError> {
        if let Some(thread) = self.checkpoint.take() {
            let panicked = |_| StoreError::other("a checkpoint ended by a panic");
            self.spare = Some(thread.join().map_err(panicked)??);
        }
        Ok(())
    }

    /// Moves everything to RocksDB, and removes the segments.
    #[cfg(test)]
    pub(crate) fn checkpoint_all(&mut self, shared: &Shared) {
        let (store, options) = (shared.store().unwrap(), &shared.options);
        self.await_checkpoint().unwrap();
        store.buffer().seal();
        let sealed = self.sealed.drain(..).map(|sealed| sealed.next);
        for next in sealed.chain([self.written + 1]) {
            store.checkpoint(options, Some(next)).unwrap();
        }
        (self.active, self.spare, self.synced) = (None, None, self.written);
        empty(&options.path).unwrap();
    }
}

/// Leaves the folder of the segments there, without any.
fn empty(log: &Path) -> io::Result<()> {
    for name in segment::list(log)? {
        fs::remove_file(log.join(name.path()))?;
    }
    fs::create_dir_all(log.join(segment::FOLDER))?;
    sync_directory(log)
}

fn failed(log: &Path, error: &io::Error) -> StoreError {
    let folder = log.join(segment::FOLDER);
    StoreError::other(&format!("cannot write to {}: {error}", folder.display()))
}
