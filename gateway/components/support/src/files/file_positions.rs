//! File positions, stored in the WAL together with the lines.
//!
//! A tailer's position is keyed by its path, regardless of labels. Files that were rotated away get
//! their own position, so that they are recognized under a new name.

use std::collections::{HashMap, HashSet};

use engine::{batch::Labels, boxed};
use parking_lot::Mutex;
use tail::ReadPosition;
use xxhash_rust::xxh64::xxh64;

use crate::positions::{PositionStore, TargetPosition};

/// Number of removed files and paths whose positions are retained, in case discovery lost them
/// temporarily.
const GONE_MAX: usize = 10_000;

/// The key that stores when the component first ran.
const FIRST_RUN: u64 = 1;

/// The key that stores the time of the last search.
const LAST_SEARCH: u64 = 2;

/// The hash seed that distinguishes file keys from path keys.
const FILE: u64 = 1;

/// Identifies a tailer. A path with several label sets is read once per set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct TailerKey {
    pub(super) path: String,
    pub(super) rank: u32,
}

/// The file positions of a component.
pub struct FilePositions {
    positions: PositionStore<5>,
    /// The positions that existed at startup.
    before: HashMap<u64, [u64; 5]>,
    /// The keys of positions migrated from the older key format.
    taken_over: Mutex<HashSet<u64>>,
}

impl TailerKey {
    fn number(&self) -> u64 {
        let text = match self.rank {
            0 => self.path.clone(),
            rank => format!("{}\0{rank}", self.path),
        };
        xxh64(text.as_bytes(), 0).max(LAST_SEARCH + 1)
    }
}

/// Encodes a position. The first number is a time, which is used to evict old positions.
pub fn numbers(read_position: &ReadPosition) -> [u64; 5] {
    [
        read_position.time,
        read_position.file,
        read_position.offset,
        read_position.text,
        read_position.line,
    ]
}

fn from_numbers([time, file, offset, text, line]: [u64; 5]) -> ReadPosition {
    ReadPosition {
        file,
        offset,
        text,
        time,
        line,
    }
}

impl FilePositions {
    #[boxed]
    pub async fn open(log: &wal::Wal, component: &str) -> Result<Self, wal::Error> {
        let names = ["time", "file", "offset", "text", "line"];
        let positions = PositionStore::open(log, component, names).await?;
        let mut before = HashMap::new();
        positions.retain(|key, numbers| {
            before.insert(key, numbers);
            true
        });
        Ok(Self {
            positions,
            before,
            taken_over: Mutex::default(),
        })
    }

    /// Iterates over all file positions that existed at startup.
    pub(super) fn all(&self) -> impl Iterator<Item = ReadPosition> {
        let files = self.before.iter().filter(|(key, _)| **key > LAST_SEARCH);
        files.map(|(_, numbers)| from_numbers(*numbers))
    }

    /// Returns a tailer's position. Older versions keyed it by path and labels, so that key is
    /// migrated.
    pub(super) fn for_file(
        &self,
        key: &TailerKey,
        labels: &Labels,
    ) -> Result<TargetPosition<5>, wal::Error> {
        let position = self.positions.for_key(key.number())?;
        let old = xxh64(format!("{}\0{labels}", key.path).as_bytes(), 0).max(1);
        if position.get().is_none()
            && let Some(numbers) = self.before.get(&old)
        {
            position.set(*numbers);
            self.taken_over.lock().insert(old);
        }
        Ok(position)
    }

    /// Decodes a position. Returns `None` if no file was opened for it.
    pub fn at(position: &TargetPosition<5>) -> Option<ReadPosition> {
        position
            .get()
            .map(from_numbers)
            .filter(|read_position| read_position.file != 0)
    }

    /// Saves the positions of files that are no longer read.
    pub(super) fn leave(&self, read_positions: Vec<ReadPosition>) {
        for read_position in read_positions {
            let key = xxh64(&read_position.file.to_le_bytes(), FILE).max(LAST_SEARCH + 1);
            match self.positions.for_key(key) {
                Ok(position) => position.set(numbers(&read_position)),
                Err(error) => tracing::error!("failed to save a file position: {error}"),
            }
        }
    }

    /// Removes the position of a tailer that has ended.
    pub(super) fn remove(&self, key: &TailerKey) {
        self.positions.remove(key.number());
    }

    /// Evicts obsolete positions, keeping those of `keys`.
    pub(super) fn forget<'a>(&self, keys: impl Iterator<Item = &'a TailerKey>) {
        let mut there: HashSet<u64> = keys.map(TailerKey::number).collect();
        there.extend([FIRST_RUN, LAST_SEARCH]);
        let taken_over = std::mem::take(&mut *self.taken_over.lock());
        if !taken_over.is_empty() {
            self.positions.retain(|key, _| !taken_over.contains(&key));
        }
        self.positions
            .retain_latest(GONE_MAX, |key| there.contains(&key));
    }

    /// Removes all positions and sets the time of the first run, for reuse by another reader.
    pub fn reset(self, first_run: u64) -> Result<(), wal::Error> {
        self.positions.retain(|_, _| false);
        self.positions
            .for_key(FIRST_RUN)?
            .set([first_run, 0, 0, 0, 0]);
        Ok(())
    }

    /// Returns when the component first ran, recording `now` on the first run.
    pub fn first_run(&self, now: u64) -> Result<u64, wal::Error> {
        if let Some([time, ..]) = self.before.get(&FIRST_RUN) {
            return Ok(*time);
        }
        self.positions.for_key(FIRST_RUN)?.set([now, 0, 0, 0, 0]);
        Ok(now)
    }

    /// Returns the time of the last search and replaces it with `now`.
    pub(super) fn last_search(&self, now: u64) -> Result<Option<u64>, wal::Error> {
        let position = self.positions.for_key(LAST_SEARCH)?;
        let before = position.get().map(|[time, ..]| time);
        position.set([now, 0, 0, 0, 0]);
        Ok(before)
    }
}
