//! What logs that are followed together know of each other's files: a file that is rotated may have a
//! name that belongs to another log, and is not read twice.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::Place;

/// Files that nobody reads any more and whose places are remembered.
pub const LEFT_MAX: usize = 10_000;

/// How long a file is remembered that was seen and that nobody has read.
const SEEN_NANOSECONDS: u64 = 3_600_000_000_000;

/// The files of some logs.
#[derive(Debug, Default)]
pub struct Known(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Logs by their paths.
    logs: HashMap<PathBuf, AtPath>,
    /// When files were first seen that nobody has read yet.
    seen: HashMap<u64, u64>,
    /// By [`crate::Stat::id`].
    files: HashMap<u64, File>,
    /// How far texts were read, by [`Place::text_key`]: a copy or an archive of one has another id.
    texts: HashMap<u64, Vec<Place>>,
    texts_count: usize,
    /// Places that were remembered since some were last forgotten.
    remembered: usize,
}

/// The logs with a path.
#[derive(Debug, Default)]
struct AtPath {
    count: usize,
    /// When it was last certain that there is nothing between what is read and the file at the path.
    settled: u64,
}

#[derive(Debug, Default)]
struct File {
    /// How far it was read.
    place: Option<Place>,
    /// The path of the log that reads it.
    reader: Option<Arc<Path>>,
}

impl Known {
    /// Nothing but how far some files were read before.
    #[must_use]
    pub fn new(places: impl IntoIterator<Item = Place>) -> Self {
        let known = Self::default();
        for place in places {
            known.lock().remember(place);
        }
        known
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add_log(&self, path: &Path) {
        let mut state = self.lock();
        state.logs.entry(path.to_owned()).or_default().count += 1;
    }

    pub(crate) fn remove_log(&self, path: &Path) {
        let logs = &mut self.lock().logs;
        if let Some(log) = logs.get_mut(path) {
            log.count -= 1;
            if log.count == 0 {
                logs.remove(path);
            }
        }
    }

    /// Whether there is a log at a path without links.
    pub(crate) fn is_log(&self, path: &Path) -> bool {
        self.lock().logs.contains_key(path)
    }

    /// The log at a path has come to the file that is there.
    pub(crate) fn settle(&self, path: &Path, now: u64) {
        if let Some(log) = self.lock().logs.get_mut(path) {
            log.settled = log.settled.max(now);
        }
    }

    /// When the log at a path had last come to the file that is there.
    pub(crate) fn settled(&self, path: &Path) -> u64 {
        let state = self.lock();
        state.logs.get(path).map_or(u64::MAX, |log| log.settled)
    }

    /// When a file was first seen that nobody has read yet.
    pub(crate) fn seen(&self, id: u64, now: u64) -> u64 {
        let seen = &mut self.lock().seen;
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

    /// A log reads a file from now on.
    pub(crate) fn enter(&self, id: u64, log: &Arc<Path>) {
        let file = File {
            place: None,
            reader: Some(log.clone()),
        };
        let mut state = self.lock();
        state.seen.remove(&id);
        state.files.insert(id, file);
    }

    /// The path of the log that reads a file.
    pub(crate) fn reader(&self, id: u64) -> Option<Arc<Path>> {
        self.lock().files.get(&id)?.reader.clone()
    }

    /// How far a file was read that nobody reads any more.
    pub(crate) fn place(&self, id: u64) -> Option<Place> {
        let state = self.lock();
        let file = state.files.get(&id).filter(|file| file.reader.is_none());
        file?.place
    }

    /// How far texts with a [`Place::text_key`] were read.
    pub(crate) fn texts(&self, key: u64) -> Vec<Place> {
        let state = self.lock();
        state.texts.get(&key).cloned().unwrap_or_default()
    }

    /// How far a file has been read by the log that reads it.
    pub(crate) fn progress(&self, id: u64) -> Option<Place> {
        let state = self.lock();
        let file = state.files.get(&id).filter(|file| file.reader.is_some());
        file?.place
    }

    /// A log has read a file up to a place.
    pub(crate) fn read(&self, place: Place) {
        if let Some(file) = self.lock().files.get_mut(&place.file) {
            file.place = Some(place);
        }
    }

    /// A file was read up to a place by a log that has gone on from it.
    pub(crate) fn remember(&self, place: Place) {
        self.lock().remember(place);
    }

    /// A log does not read a file any more. Its place is of use only while the file is there. Whether it is
    /// remembered.
    pub(crate) fn leave(&self, place: Place, log: &Arc<Path>, is_there: bool) -> bool {
        let mut state = self.lock();
        let file = state.files.get(&place.file);
        let is_readers = file.and_then(|file| file.reader.as_ref()) == Some(log);
        if is_readers {
            state.files.remove(&place.file);
            match is_there {
                true => state.remember(place),
                false => state.remember_text(place),
            }
        }
        is_readers && is_there
    }
}

impl State {
    /// Remembers a text by itself.
    fn remember_text(&mut self, place: Place) {
        if place.offset == 0 || place.text == 0 {
            return;
        }
        let places = self.texts.entry(place.text_key()).or_default();
        if places.contains(&place) {
            return;
        }
        places.push(place);
        self.texts_count += 1;
        if self.texts_count > 2 * LEFT_MAX {
            let all = self.texts.values().flatten();
            let mut times: Vec<u64> = all.map(|place| place.time).collect();
            times.sort_unstable_by(|one, other| other.cmp(one));
            let oldest = times[LEFT_MAX];
            self.texts.retain(|_, places| {
                places.retain(|place| place.time > oldest);
                !places.is_empty()
            });
            self.texts_count = self.texts.values().map(Vec::len).sum();
        }
    }

    fn remember(&mut self, place: Place) {
        self.remember_text(place);
        let file = self.files.entry(place.file).or_default();
        let how_far = |place: Place| (place.time, place.offset);
        if file
            .place
            .is_none_or(|known| how_far(known) <= how_far(place))
        {
            file.place = Some(place);
        }
        self.remembered += 1;
        if self.remembered > LEFT_MAX {
            self.remembered = 0;
            self.forget();
        }
    }

    /// Forgets files that were written to longest ago, if there are too many that nobody reads.
    fn forget(&mut self) {
        let left = self.files.values().filter(|file| file.reader.is_none());
        let mut times: Vec<u64> = left.filter_map(|file| Some(file.place?.time)).collect();
        if times.len() > LEFT_MAX {
            times.sort_unstable_by(|one, other| other.cmp(one));
            let oldest = times[LEFT_MAX];
            let is_young = |file: &File| file.place.is_some_and(|place| place.time > oldest);
            self.files
                .retain(|_, file| file.reader.is_some() || is_young(file));
        }
    }
}
