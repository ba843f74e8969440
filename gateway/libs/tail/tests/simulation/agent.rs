//! A simulated agent. Delivered lines survive its restarts, and pending lines do not.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use encoding_rs::UTF_8;
use rand::{Rng, rngs::StdRng};
use tail::{FileRegistry, ReadPosition, TailNotice, TailOptions, TailStart, TailedLine, Tailer};

use super::disk::MemoryFileSystem;

pub(crate) struct SimulatedAgent {
    disk: Arc<MemoryFileSystem>,
    known: Arc<FileRegistry>,
    logs: BTreeMap<PathBuf, TailedLog>,
    /// The persisted state: positions by path, and the positions of finished files.
    places: BTreeMap<PathBuf, ReadPosition>,
    left: BTreeMap<u64, ReadPosition>,
    /// All delivered lines and their paths.
    pub(crate) taken: Vec<(PathBuf, String)>,
    pub(crate) notices: Vec<TailNotice>,
}

struct TailedLog {
    log: Tailer<MemoryFileSystem>,
    pending: Vec<TailedLine>,
}

impl SimulatedAgent {
    pub(crate) fn new(disk: Arc<MemoryFileSystem>) -> Self {
        Self {
            disk,
            known: Arc::default(),
            logs: BTreeMap::new(),
            places: BTreeMap::new(),
            left: BTreeMap::new(),
            taken: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Simulates a crash and restart.
    pub(crate) fn restart(&mut self) {
        self.logs.clear();
        let places = self.places.values().chain(self.left.values());
        self.known = Arc::new(FileRegistry::new(places.copied()));
    }

    /// Tails exactly these paths.
    pub(crate) fn follow(&mut self, paths: &[String]) {
        let is_wanted = |path: &Path| paths.iter().any(|wanted| Path::new(wanted) == path);
        let gone: Vec<PathBuf> = self
            .logs
            .keys()
            .filter(|path| !is_wanted(path))
            .cloned()
            .collect();
        for path in gone {
            self.logs.get_mut(&path).unwrap().log.finish();
            while self.read(&path) {}
            self.read_lines(&path, usize::MAX);
            let mut following = self.logs.remove(&path).unwrap();
            let rest = following.log.leave(true);
            let place = rest.last().map(|line| line.end);
            self.places.extend(place.map(|place| (path.clone(), place)));
            let left = following.log.take_left().into_iter();
            self.left.extend(left.map(|place| (place.file, place)));
            self.taken
                .extend(rest.into_iter().map(|line| (path.clone(), line.text)));
        }
        let mut paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
        // Start with the paths that have positions, so that they claim their files first.
        paths.sort_by_key(|path| !self.places.contains_key(path));
        for path in paths {
            if self.logs.contains_key(&path) {
                continue;
            }
            let place = self.places.get(&path);
            let start = place.map_or(TailStart::Beginning, |place| TailStart::At(*place));
            let options = TailOptions {
                rest_after: None,
                line_bytes_max: tail::LINE_BYTES_MAX,
                encoding: UTF_8,
                format: None,
                initial_delay: std::time::Duration::ZERO,
            };
            let mut log = Tailer::new(self.disk.clone(), self.known.clone(), options, &path, start);
            log.poll(self.disk.now());
            self.places
                .extend(log.place().map(|place| (path.clone(), place)));
            let pending = Vec::new();
            self.logs.insert(path, TailedLog { log, pending });
        }
    }

    /// Polls all logs, then reads and delivers a random amount.
    pub(crate) fn work(&mut self, random: &mut StdRng) {
        let paths: Vec<PathBuf> = self.logs.keys().cloned().collect();
        for path in paths {
            if self.logs.get_mut(&path).unwrap().log.poll(self.disk.now()) {
                for _ in 0..random.random_range(1..4) {
                    self.read(&path);
                }
            }
            let count = random.random_range(0..40);
            self.read_lines(&path, count);
        }
    }

    fn read(&mut self, path: &Path) -> bool {
        let following = self.logs.get_mut(path).unwrap();
        let lines = following.log.read(self.disk.now());
        let found = !lines.is_empty();
        following.pending.extend(lines);
        self.notices.extend(following.log.take_notices());
        found
    }

    fn read_lines(&mut self, path: &Path, count: usize) {
        let following = self.logs.get_mut(path).unwrap();
        let count = count.min(following.pending.len());
        for line in following.pending.drain(..count) {
            self.places.insert(path.to_owned(), line.end);
            self.taken.push((path.to_owned(), line.text));
        }
        if following.pending.is_empty() {
            let place = following.log.place();
            self.places
                .extend(place.map(|place| (path.to_owned(), place)));
            let left = following.log.take_left().into_iter();
            self.left.extend(left.map(|place| (place.file, place)));
        }
    }
}
