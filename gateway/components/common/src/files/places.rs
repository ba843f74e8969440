//! How far files were read, as it is kept in the log together with their lines.
//!
//! A log has a position under its path, whatever its labels are. Files that it has left have one of their own,
//! so that they are known when they turn up under another name.

use std::{
    collections::{HashMap, HashSet},
    sync::Mutex,
};

use engine::{batch::Labels, boxed};
use tail::Place;
use xxhash_rust::xxh64::xxh64;

use crate::positions::{Position, Positions};

/// Files and logs that are not there any more whose positions are remembered: discovery may have lost sight
/// of them.
const GONE_MAX: usize = 10_000;

/// The key under which it is remembered when the component first ran.
const FIRST_RUN: u64 = 1;

/// The key under which it is remembered when logs were last looked for.
const LAST_SEARCH: u64 = 2;

/// The seed of the keys of files, which tells them from paths.
const FILE: u64 = 1;

/// A log among others: a path that has several sets of labels is read for each of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) path: String,
    pub(super) rank: u32,
}

/// How far the files of a component were read.
pub struct Places {
    positions: Positions<5>,
    /// Those that were there at the start.
    before: HashMap<u64, [u64; 5]>,
    /// The keys of positions that were taken over from earlier versions.
    taken_over: Mutex<HashSet<u64>>,
}

impl Key {
    fn number(&self) -> u64 {
        let text = match self.rank {
            0 => self.path.clone(),
            rank => format!("{}\0{rank}", self.path),
        };
        xxh64(text.as_bytes(), 0).max(LAST_SEARCH + 1)
    }
}

/// A place in the numbers of a position. The first is a time, by which old ones are found.
pub fn numbers(place: &Place) -> [u64; 5] {
    [place.time, place.file, place.offset, place.text, place.line]
}

fn place([time, file, offset, text, line]: [u64; 5]) -> Place {
    Place {
        file,
        offset,
        text,
        time,
        line,
    }
}

impl Places {
    #[boxed]
    pub async fn open(log: &wal::Log, component: &str) -> Result<Self, String> {
        let names = ["time", "file", "offset", "text", "line"];
        let positions = Positions::open(log, component, names).await?;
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

    /// All files of which something is known.
    pub(super) fn all(&self) -> impl Iterator<Item = Place> {
        let files = self.before.iter().filter(|(key, _)| **key > LAST_SEARCH);
        files.map(|(_, numbers)| place(*numbers))
    }

    /// The position of a log. Earlier versions had it under the path together with the labels.
    pub(super) fn of(&self, key: &Key, labels: &Labels) -> Result<Position<5>, String> {
        let position = self.positions.of(key.number())?;
        let old = xxh64(format!("{}\0{labels}", key.path).as_bytes(), 0).max(1);
        if position.get().is_none()
            && let Some(numbers) = self.before.get(&old)
        {
            position.set(*numbers);
            let taken_over = self.taken_over.lock();
            taken_over
                .unwrap_or_else(std::sync::PoisonError::into_inner)
                .insert(old);
        }
        Ok(position)
    }

    /// The place of a position, if a file was opened for it.
    pub fn at(position: &Position<5>) -> Option<Place> {
        position.get().map(place).filter(|place| place.file != 0)
    }

    /// Remembers how far files were read that are not read any more.
    pub(super) fn leave(&self, places: Vec<Place>) {
        for place in places {
            let key = xxh64(&place.file.to_le_bytes(), FILE).max(LAST_SEARCH + 1);
            match self.positions.of(key) {
                Ok(position) => position.set(numbers(&place)),
                Err(error) => tracing::error!("cannot remember how far a file was read: {error}"),
            }
        }
    }

    /// Forgets what is of no use any more; these logs are there.
    pub(super) fn forget<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let mut there: HashSet<u64> = keys.map(Key::number).collect();
        there.extend([FIRST_RUN, LAST_SEARCH]);
        let taken_over = self.taken_over.lock();
        let taken_over =
            std::mem::take(&mut *taken_over.unwrap_or_else(std::sync::PoisonError::into_inner));
        if !taken_over.is_empty() {
            self.positions.retain(|key, _| !taken_over.contains(&key));
        }
        self.positions
            .retain_latest(GONE_MAX, |key| there.contains(&key));
    }

    /// When the component first ran, which may be now.
    pub fn first_run(&self, now: u64) -> Result<u64, String> {
        if let Some([time, ..]) = self.before.get(&FIRST_RUN) {
            return Ok(*time);
        }
        self.positions.of(FIRST_RUN)?.set([now, 0, 0, 0, 0]);
        Ok(now)
    }

    /// When logs were last looked for, which is now from now on.
    pub(super) fn last_search(&self, now: u64) -> Result<Option<u64>, String> {
        let position = self.positions.of(LAST_SEARCH)?;
        let before = position.get().map(|[time, ..]| time);
        position.set([now, 0, 0, 0, 0]);
        Ok(before)
    }
}
