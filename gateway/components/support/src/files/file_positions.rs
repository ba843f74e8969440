//! File positions, stored in the WAL together with the lines.
//!
//! A tailer's position is keyed by its path, regardless of labels. Files that were rotated away get
//! their own position, so that they are recognized under a new name.

use std::{collections::HashSet, sync::Arc};

use engine::{
    batch::Labels,
    boxed,
    graph::{ComponentContext, ComponentError},
};
use parking_lot::Mutex;
use tail::ReadPosition;
use xxhash_rust::xxh64::xxh64;

use super::succession::{Predecessor, SourceLease, source_type};
use crate::{
    clock,
    positions::{PositionStore, TargetPosition},
};

/// The names of the numbers of a position.
pub(crate) const NUMBER_NAMES: [&str; 5] = ["time", "file", "offset", "text", "line"];

/// The key that stores when the component first ran.
pub(super) const FIRST_RUN: u64 = 1;

/// The key that stores the time of the last search.
pub(super) const LAST_SEARCH: u64 = 2;

/// The hash seed that distinguishes file keys from path keys.
const FILE: u64 = 1;

/// The hash seed of the keys that mark a rank as retired.
const RETIRED: u64 = 2;

/// Identifies a tailer. A path with several label sets is read once per set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct TailerKey {
    pub(super) path: String,
    pub(super) rank: u32,
}

/// The file positions of a component.
pub struct FilePositions {
    positions: Arc<PositionStore<5>>,
    last_search: TargetPosition<5>,
    /// `None` for a reader that another component runs, and that has no ID of its own.
    lease: Option<SourceLease>,
    /// The keys of positions migrated from the older key format.
    taken_over: Mutex<HashSet<u64>>,
}

impl TailerKey {
    fn retired_number(&self) -> u64 {
        xxh64(&self.number().to_le_bytes(), RETIRED).max(LAST_SEARCH + 1)
    }

    pub(super) fn number(&self) -> u64 {
        let text = match self.rank {
            0 => self.path.clone(),
            rank => format!("{}\0{rank}", self.path),
        };
        xxh64(text.as_bytes(), 0).max(LAST_SEARCH + 1)
    }
}

/// Encodes a position.
pub fn numbers(read_position: &ReadPosition) -> [u64; 5] {
    [
        read_position.time,
        read_position.file,
        read_position.offset,
        read_position.text,
        read_position.line,
    ]
}

pub(super) fn from_numbers([time, file, offset, text, line]: [u64; 5]) -> ReadPosition {
    ReadPosition {
        file,
        offset,
        text,
        time,
        line,
    }
}

/// Orders the positions in one log.
pub(super) fn progress([time, _, offset, ..]: [u64; 5]) -> (u64, u64) {
    (time, offset)
}

/// The key of a file that is no longer read.
pub(super) fn finished_key(position: &ReadPosition) -> u64 {
    xxh64(&position.file.to_le_bytes(), FILE).max(LAST_SEARCH + 1)
}

impl FilePositions {
    /// Opens the positions that are stored under `name`, for the component in `ctx`.
    #[boxed]
    pub async fn open(ctx: &ComponentContext, name: &str) -> Result<Self, ComponentError> {
        let services = ctx.services();
        let (positions, lease) = if source_type(name).is_some() {
            let lease = SourceLease::acquire(services, ctx.id(), name).await?;
            (lease.positions(), Some(lease))
        } else {
            (
                Arc::new(PositionStore::open(services, name, NUMBER_NAMES).await?),
                None,
            )
        };
        let last_search = positions.for_key(LAST_SEARCH)?;
        if last_search.get().is_none() {
            let replaced = lease.as_ref().and_then(SourceLease::replaced_search_time);
            last_search.set([replaced.unwrap_or_else(clock::nanoseconds), 0, 0, 0, 0]);
        }
        Ok(Self {
            positions,
            last_search,
            lease,
            taken_over: Mutex::default(),
        })
    }

    pub(super) fn lease(&self) -> Option<&SourceLease> {
        self.lease.as_ref()
    }

    /// Iterates over all file positions.
    pub(super) fn all(&self) -> impl Iterator<Item = ReadPosition> {
        let files = self
            .positions
            .entries()
            .into_iter()
            .filter(|(key, _)| *key > LAST_SEARCH);
        files.map(|(_, numbers)| from_numbers(numbers))
    }

    pub(super) fn find_predecessor(&self, key: &TailerKey) -> Predecessor {
        self.lease()
            .map_or(Predecessor::None, |lease| lease.find_predecessor(key))
    }

    /// Copies a tailer's position from another source, if that is later. Returns whether it is.
    pub(super) fn copy_position(
        &self,
        from: &PositionStore<5>,
        key: &TailerKey,
    ) -> Result<bool, wal::Error> {
        let own = self.positions.for_path(key.number(), &key.path)?;
        let later = from
            .get(key.number())
            .filter(|other| Some(progress(*other)) > own.get().map(progress));
        if let Some(later) = later {
            own.set(later);
        }
        Ok(later.is_some())
    }

    /// Copies the files that another source has finished. Returns them and the time of its last search.
    pub(super) fn copy_finished(&self, from: &PositionStore<5>) -> (Vec<ReadPosition>, u64) {
        let finished = from.entries().into_iter().filter_map(|(key, numbers)| {
            let position = from_numbers(numbers);
            let is_later = Some(progress(numbers)) > self.positions.get(key).map(progress);
            (key == finished_key(&position) && is_later).then_some(position)
        });
        let finished: Vec<ReadPosition> = finished.collect();
        for position in &finished {
            self.save_finished(from.path(finished_key(position)).as_deref(), position);
        }
        (
            finished,
            from.get(LAST_SEARCH).map_or(u64::MAX, |[time, ..]| time),
        )
    }

    /// Returns a tailer's position. Older versions keyed it by path and labels, so that key is
    /// migrated.
    pub(super) fn for_file(
        &self,
        key: &TailerKey,
        labels: &Labels,
    ) -> Result<TargetPosition<5>, wal::Error> {
        let position = self.positions.for_path(key.number(), &key.path)?;
        self.positions.remove(key.retired_number());
        let old = xxh64(format!("{}\0{labels}", key.path).as_bytes(), 0).max(1);
        if position.get().is_none()
            && let Some(numbers) = self.positions.get(old)
        {
            position.set(numbers);
            self.taken_over.lock().insert(old);
        }
        Ok(position)
    }

    /// The saved position of the path that a symbolic link points to, unless that path is being read.
    pub fn of_link_target(&self, link: &str) -> Option<ReadPosition> {
        let path = std::fs::read_link(link).ok()?.to_str()?.to_owned();
        let key = TailerKey { path, rank: 0 }.number();
        let numbers = self.positions.get(key)?;
        Some(from_numbers(numbers))
            .filter(|position| position.file != 0 && !self.positions.is_in_use(key))
    }

    /// A tailer's committed position.
    pub(super) fn saved(&self, key: &TailerKey) -> Option<[u64; 5]> {
        self.positions.get(key.number())
    }

    /// Sets the position of an open file, which may come from a reader with another store.
    pub(super) fn restore(
        &self,
        key: &TailerKey,
        saved: Option<[u64; 5]>,
    ) -> Result<(), wal::Error> {
        if let Some(saved) = saved {
            self.positions.for_path(key.number(), &key.path)?.set(saved);
        }
        Ok(())
    }

    /// Decodes a position. Returns `None` if no file was opened for it.
    pub fn at(position: &TargetPosition<5>) -> Option<ReadPosition> {
        position
            .get()
            .map(from_numbers)
            .filter(|read_position| read_position.file != 0)
    }

    /// Saves the positions of a log's files that are no longer read.
    pub(super) fn leave(&self, key: &TailerKey, read_positions: &[ReadPosition]) {
        for read_position in read_positions {
            self.save_finished(Some(&key.path), read_position);
        }
    }

    fn save_finished(&self, log: Option<&str>, read_position: &ReadPosition) {
        let key = finished_key(read_position);
        let position = match log {
            Some(log) => self.positions.for_path(key, log),
            None => self.positions.for_key(key),
        };
        match position {
            Ok(position) => position.set(numbers(read_position)),
            Err(error) => tracing::error!("failed to save a file position: {error}"),
        }
    }

    /// Removes the position of a tailer that has ended.
    pub(super) fn remove(&self, key: &TailerKey, position: &TargetPosition<5>) {
        match self.find_predecessor(key) {
            Predecessor::None => self.positions.remove(key.number()),
            // A later position without a file keeps the predecessor's from being copied again.
            Predecessor::Stopping | Predecessor::Stopped(_) => {
                position.set([clock::nanoseconds(), 0, 0, 0, 0])
            }
        }
    }

    /// Records that a tailer has ended while another one goes on reading its path.
    pub(super) fn retire(&self, key: &TailerKey) {
        match self.positions.for_path(key.retired_number(), &key.path) {
            Ok(marker) => marker.set([clock::nanoseconds(), 0, 0, 0, 0]),
            Err(error) => tracing::error!("failed to save a file position: {error}"),
        }
    }

    /// Whether a tailer has a position, and has not been retired.
    pub(super) fn is_current(&self, key: &TailerKey) -> bool {
        self.positions.get(key.number()).is_some()
            && self.positions.get(key.retired_number()).is_none()
    }

    /// Removes the positions in the older key format that have been migrated.
    pub(super) fn remove_migrated(&self) {
        for key in std::mem::take(&mut *self.taken_over.lock()) {
            self.positions.remove(key);
        }
    }

    /// Removes all positions and sets the time of the first run, for reuse by another reader.
    pub fn reset(self, first_run: u64) -> Result<(), wal::Error> {
        self.positions.retain(|key, _| key == LAST_SEARCH);
        self.last_search.set([first_run, 0, 0, 0, 0]);
        self.positions
            .for_key(FIRST_RUN)?
            .set([first_run, 0, 0, 0, 0]);
        Ok(())
    }

    /// Returns when the component first ran, recording `now` on the first run.
    pub fn first_run(&self, now: u64) -> Result<u64, wal::Error> {
        if let Some([time, ..]) = self.positions.get(FIRST_RUN) {
            return Ok(time);
        }
        self.positions.for_key(FIRST_RUN)?.set([now, 0, 0, 0, 0]);
        Ok(now)
    }

    /// The time up to which the component has seen all new files.
    pub(super) fn last_search(&self) -> u64 {
        self.last_search.get().map_or(0, |[time, ..]| time)
    }

    pub(super) fn advance_last_search(&self, time: u64) {
        // The clock may have been set back.
        let time = time.max(self.last_search()).min(clock::nanoseconds());
        self.last_search.set([time, 0, 0, 0, 0]);
    }
}
