//! State shared by a group of tailers, so that a rotated file whose new name matches another tailed
//! path is not read twice.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;

use crate::{FileStat, ReadPosition};

/// Maximum number of positions remembered for files that are no longer read.
pub const LEFT_MAX: usize = 10_000;

/// How long to remember a file that was seen but never read.
const SEEN_NANOSECONDS: u64 = 3_600_000_000_000;

/// The registry of files shared by a group of tailers.
#[derive(Debug, Default)]
pub struct FileRegistry(Mutex<RegistryState>);

#[derive(Debug, Default)]
struct RegistryState {
    /// The tailed paths.
    logs: HashMap<PathBuf, TailedPath>,
    /// When each unread file was first seen.
    seen: HashMap<u64, u64>,
    /// By [`crate::FileStat::id`].
    files: HashMap<u64, TrackedFile>,
    /// Positions by [`ReadPosition::text_key`], for recognizing copies and compressed versions, which have
    /// other IDs.
    texts: HashMap<u64, Vec<ReadPosition>>,
    texts_count: usize,
    /// Number of positions added since the last eviction.
    remembered: usize,
}

/// The tailers of one path.
#[derive(Debug, Default)]
struct TailedPath {
    count: usize,
    /// The last time at which no unread file lay between the file being read and the file at the
    /// path.
    settled: u64,
}

#[derive(Debug, Default)]
struct TrackedFile {
    /// How far the file was read.
    position: Option<ReadPosition>,
    /// The path of the tailer that reads it.
    reader: Option<Arc<Path>>,
    /// The creation time of the file being read, if known.
    born: Option<u64>,
}

impl FileRegistry {
    /// Creates a registry with the saved positions of earlier files.
    #[must_use]
    pub fn new(positions: impl IntoIterator<Item = ReadPosition>) -> Self {
        let known = Self::default();
        for position in positions {
            known.0.lock().remember(position);
        }
        known
    }

    pub(crate) fn add_log(&self, path: &Path) {
        let mut state = self.0.lock();
        state.logs.entry(path.to_owned()).or_default().count += 1;
    }

    pub(crate) fn remove_log(&self, path: &Path) {
        let logs = &mut self.0.lock().logs;
        if let Some(log) = logs.get_mut(path) {
            log.count -= 1;
            if log.count == 0 {
                logs.remove(path);
            }
        }
    }

    /// Whether this canonical path is being tailed.
    pub(crate) fn is_log(&self, path: &Path) -> bool {
        self.0.lock().logs.contains_key(path)
    }

    /// Records that the tailer of `path` has caught up with the file at that path.
    pub(crate) fn settle(&self, path: &Path, now: u64) {
        if let Some(log) = self.0.lock().logs.get_mut(path) {
            log.settled = log.settled.max(now);
        }
    }

    /// Returns when the tailer of `path` was last caught up.
    pub(crate) fn settled(&self, path: &Path) -> u64 {
        let state = self.0.lock();
        state.logs.get(path).map_or(u64::MAX, |log| log.settled)
    }

    /// Returns when an unread file was first seen.
    pub(crate) fn seen(&self, id: u64, now: u64) -> u64 {
        let seen = &mut self.0.lock().seen;
        if let Some(since) = seen.get_mut(&id) {
            // The clock may have been set back.
            *since = now.min(*since);
            return *since;
        }
        seen.insert(id, now);
        if seen.len().is_multiple_of(LEFT_MAX) {
            seen.retain(|_, since| now.saturating_sub(*since) < SEEN_NANOSECONDS);
        }
        now
    }

    /// Records that a tailer starts reading a file.
    pub(crate) fn enter(&self, stat: &FileStat, log: &Arc<Path>) {
        let file = TrackedFile {
            position: None,
            reader: Some(log.clone()),
            born: stat.born,
        };
        let mut state = self.0.lock();
        state.seen.remove(&stat.id);
        state.files.insert(stat.id, file);
    }

    /// Returns the path of the tailer that reads a file. A tailer that does not hold its file open
    /// may not have noticed that another file has reused the inode.
    pub(crate) fn reader(&self, stat: &FileStat) -> Option<Arc<Path>> {
        let state = self.0.lock();
        let file = state
            .files
            .get(&stat.id)
            .filter(|file| file.born == stat.born)?;
        file.reader.clone()
    }

    /// Returns the position in a file that is no longer being read.
    pub(crate) fn position(&self, id: u64) -> Option<ReadPosition> {
        let state = self.0.lock();
        let file = state.files.get(&id).filter(|file| file.reader.is_none());
        file?.position
    }

    /// Returns the positions with this [`ReadPosition::text_key`].
    pub(crate) fn read_positions(&self, key: u64) -> Vec<ReadPosition> {
        let state = self.0.lock();
        state.texts.get(&key).cloned().unwrap_or_default()
    }

    /// Returns the position in a file that is being read.
    pub(crate) fn progress(&self, id: u64) -> Option<ReadPosition> {
        let state = self.0.lock();
        let file = state.files.get(&id).filter(|file| file.reader.is_some());
        file?.position
    }

    /// Updates the position in a file that is being read.
    pub(crate) fn read(&self, position: ReadPosition) {
        if let Some(file) = self.0.lock().files.get_mut(&position.file) {
            file.position = Some(position);
        }
    }

    /// Records the position in a file that its tailer has moved on from.
    pub fn remember(&self, position: ReadPosition) {
        self.0.lock().remember(position);
    }

    /// Removes a position whose lines were read but not delivered, so that they are read again.
    pub(crate) fn forget(&self, position: &ReadPosition) {
        let state = &mut *self.0.lock();
        let file = state.files.get(&position.file);
        if file.is_some_and(|file| file.reader.is_none()) {
            state.files.remove(&position.file);
        }
        if let Some(positions) = state.texts.get_mut(&position.text_key()) {
            let count = positions.len();
            positions.retain(|known| known.file != position.file);
            state.texts_count -= count - positions.len();
        }
    }

    /// Records that a tailer stops reading a file. Returns whether the position is kept, which is
    /// useful only while the file exists.
    pub(crate) fn leave(&self, position: ReadPosition, log: &Arc<Path>, exists: bool) -> bool {
        let mut state = self.0.lock();
        let file = state.files.get(&position.file);
        let is_readers = file.and_then(|file| file.reader.as_ref()) == Some(log);
        if is_readers {
            state.files.remove(&position.file);
            if exists {
                state.remember(position)
            } else {
                state.remember_text(position)
            }
        }
        is_readers && exists
    }
}

impl RegistryState {
    /// Indexes a position by its contents.
    fn remember_text(&mut self, position: ReadPosition) {
        if position.offset == 0 || position.text == 0 {
            return;
        }
        let positions = self.texts.entry(position.text_key()).or_default();
        if positions.contains(&position) {
            return;
        }
        positions.push(position);
        self.texts_count += 1;
        if self.texts_count > 2 * LEFT_MAX {
            let all = self.texts.values().flatten();
            let mut times: Vec<u64> = all.map(|position| position.time).collect();
            times.sort_by(|one, other| other.cmp(one));
            let oldest = times[LEFT_MAX];
            self.texts.retain(|_, positions| {
                positions.retain(|position| position.time > oldest);
                !positions.is_empty()
            });
            self.texts_count = self.texts.values().map(Vec::len).sum();
        }
    }

    fn remember(&mut self, position: ReadPosition) {
        self.remember_text(position);
        let file = self.files.entry(position.file).or_default();
        let progress = |position: ReadPosition| (position.time, position.offset);
        if file
            .position
            .is_none_or(|known| progress(known) <= progress(position))
        {
            file.position = Some(position);
        }
        self.remembered += 1;
        if self.remembered > LEFT_MAX {
            self.remembered = 0;
            self.forget();
        }
    }

    /// Evicts the least recently modified files if too many finished ones are remembered.
    fn forget(&mut self) {
        let left = self.files.values().filter(|file| file.reader.is_none());
        let mut times: Vec<u64> = left.filter_map(|file| Some(file.position?.time)).collect();
        if times.len() > LEFT_MAX {
            times.sort_by(|one, other| other.cmp(one));
            let oldest = times[LEFT_MAX];
            let is_young =
                |file: &TrackedFile| file.position.is_some_and(|position| position.time > oldest);
            self.files
                .retain(|_, file| file.reader.is_some() || is_young(file));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_reuses_an_inode_has_no_reader() {
        let born_at = |time| FileStat {
            id: 7,
            size: 0,
            modified: time,
            born: Some(time),
            links: 1,
        };
        let path: Arc<Path> = Path::new("app.log").into();
        let registry = FileRegistry::default();
        registry.enter(&born_at(1), &path);

        assert_eq!(registry.reader(&born_at(1)), Some(path));
        assert_eq!(registry.reader(&born_at(2)), None);
    }
}
