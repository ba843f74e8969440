//! A simulated agent. Delivered lines survive its restarts, and pending lines do not.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use encoding_rs::UTF_8;
use rand::{Rng, rngs::StdRng};
use tail::{
    FileRegistry, ReadPosition, ReadSize, TailNotice, TailOptions, TailStart, TailedLine, Tailer,
};

use super::disk::MemoryFileSystem;

pub(crate) struct SimulatedAgent {
    disk: Arc<MemoryFileSystem>,
    known: Arc<FileRegistry>,
    logs: BTreeMap<PathBuf, TailedLog>,
    /// The persisted state: positions by path, and the positions of finished files.
    positions: BTreeMap<PathBuf, ReadPosition>,
    left: BTreeMap<u64, ReadPosition>,
    /// Where to start a log that has no position.
    pub(crate) start: TailStart,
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
            positions: BTreeMap::new(),
            left: BTreeMap::new(),
            start: TailStart::Beginning,
            taken: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Simulates a crash and restart.
    pub(crate) fn restart(&mut self) {
        self.logs.clear();
        let positions = self.positions.values().chain(self.left.values());
        self.known = Arc::new(FileRegistry::new(positions.copied()));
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
            let mut tailed = self.logs.remove(&path).unwrap();
            let rest = tailed.log.leave(true);
            let position = rest.last().map(|line| line.end);
            self.positions
                .extend(position.map(|position| (path.clone(), position)));
            let left = tailed.log.take_left().into_iter();
            self.left
                .extend(left.map(|position| (position.file, position)));
            self.taken
                .extend(rest.into_iter().map(|line| (path.clone(), line.text)));
        }

        let mut paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
        // Start with the paths that have positions, so that they claim their files first.
        paths.sort_by_key(|path| !self.positions.contains_key(path));
        for path in paths {
            if self.logs.contains_key(&path) {
                continue;
            }
            let position = self.positions.get(&path);
            let start = position.map_or(self.start, |position| TailStart::At(*position));
            let options = TailOptions {
                rest_after: None,
                line_bytes_max: tail::LINE_BYTES_MAX,
                encoding: UTF_8,
                format: None,
                initial_delay: std::time::Duration::ZERO,
            };
            let mut log = Tailer::new(self.disk.clone(), self.known.clone(), options, &path, start);
            log.poll(self.disk.now());
            self.positions
                .extend(log.position().map(|position| (path.clone(), position)));
            let pending = Vec::new();
            self.logs.insert(path, TailedLog { log, pending });
        }
    }

    /// Polls all logs without reading, as an agent with a full queue does.
    pub(crate) fn poll(&mut self) {
        for tailed in self.logs.values_mut() {
            tailed.log.poll(self.disk.now());
            self.notices.extend(tailed.log.take_notices());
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
        let tailed = self.logs.get_mut(path).unwrap();
        let mut lines = tailed.log.read_sized(ReadSize::Small, self.disk.now());
        if lines.is_empty() && tailed.log.needs_large_read() {
            lines = tailed.log.read(self.disk.now());
        }
        let found = !lines.is_empty();
        tailed.pending.extend(lines);
        self.notices.extend(tailed.log.take_notices());
        found
    }

    fn read_lines(&mut self, path: &Path, count: usize) {
        let tailed = self.logs.get_mut(path).unwrap();
        let count = count.min(tailed.pending.len());
        for line in tailed.pending.drain(..count) {
            self.positions.insert(path.to_owned(), line.end);
            self.taken.push((path.to_owned(), line.text));
        }
        if tailed.pending.is_empty() {
            let position = tailed.log.position();
            self.positions
                .extend(position.map(|position| (path.to_owned(), position)));
            let left = tailed.log.take_left().into_iter();
            self.left
                .extend(left.map(|position| (position.file, position)));
        }
    }
}
