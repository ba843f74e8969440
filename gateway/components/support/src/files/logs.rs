//! Schedules the tailing of a component's files. An idle file costs only an occasional poll: no
//! task, thread or buffer.
//!
//! ```text
//! idle, active --poll--> new data: a task reads and forwards it --> active
//! ```

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::Labels,
    boxed,
    graph::{ComponentError, ErrorContext, StateKind, StatePublisher},
};
use tail::{FileRegistry, HostFileSystem, TailStart, Tailer};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    StartPosition, TailSource,
    file_positions::{FilePositions, TailerKey},
    reader::TailedFile,
};
use crate::clock;

/// Maximum number of tailed files. Each holds an open file descriptor.
const LOGS_MAX: usize = 100_000;

/// Polling idle files may use one CPU divided by this number.
const POLLING_TIME_SHARE: u32 = 100;

/// Maximum polling interval for idle files.
const QUIET_PAUSE_MAX: Duration = Duration::from_secs(3);

/// A file that is at most this old when it is discovered counts as new, and is read from the
/// beginning. Older ones may only have been excluded before.
const NEW_NANOSECONDS: u64 = 600_000_000_000;

/// The tailed files, in all states.
pub struct TailedFiles<S: TailSource> {
    source: Arc<S>,
    wanted: BTreeMap<TailerKey, Labels>,
    running: BTreeMap<TailerKey, Labels>,
    /// The time of the previous search. New files did not exist then.
    last_search: Option<u64>,
    /// Files created before this time are old files that the configuration did not match until now.
    /// `None` before the first search.
    old_before: Option<u64>,
    /// Files that cannot be read.
    skipped: BTreeMap<TailerKey, StatePublisher>,
    states: StatePublisher,
    /// The files known to the tailers of each rank.
    known: Vec<Arc<FileRegistry>>,
    /// Recently active files, which are polled most often.
    active: Vec<TailedFile<S::Lines>>,
    idle: Vec<TailedFile<S::Lines>>,
    /// Files being read. A task returns `None` for a file that it closed.
    reading: JoinSet<(TailerKey, Option<TailedFile<S::Lines>>)>,
    next_poll: Instant,
    next_quiet_poll: Instant,
}

impl<S: TailSource> TailedFiles<S> {
    pub fn new(source: Arc<S>) -> Self {
        let now = Instant::now();
        Self {
            states: source.work().ctx.states().publisher(),
            source,
            wanted: BTreeMap::new(),
            running: BTreeMap::new(),
            last_search: None,
            old_before: None,
            skipped: BTreeMap::new(),
            known: Vec::new(),
            active: Vec::new(),
            idle: Vec::new(),
            reading: JoinSet::new(),
            next_poll: now,
            next_quiet_poll: now,
        }
    }

    /// Replaces the set of files to tail.
    ///
    /// # Errors
    /// Fails if the positions cannot be loaded from the WAL.
    #[boxed]
    pub async fn follow(&mut self, targets: Vec<(String, Labels)>) -> Result<(), ComponentError> {
        self.wanted = self.ranked(targets);
        self.last_search = self
            .source
            .work()
            .positions
            .last_search(clock::nanoseconds())?;
        self.old_before = Some(match (self.old_before, self.last_search) {
            (None, Some(since)) => since.min(new_since()),
            _ => 0,
        });
        self.skipped.retain(|key, _| self.wanted.contains_key(key));
        let mut left = Vec::new();
        for tails in [&mut self.active, &mut self.idle] {
            let is_gone = |tail: &mut TailedFile<S::Lines>| {
                self.wanted.get(&tail.key) != self.running.get(&tail.key)
            };
            left.extend(tails.extract_if(.., is_gone));
        }
        left.into_iter().for_each(|tail| self.leave(tail));
        self.begin().await?;
        self.source.work().positions.forget(self.wanted.keys());
        Ok(())
    }

    /// Assigns keys to targets. A path with several label sets gets one rank per set, under which
    /// its position is stored. Existing sets keep their rank, and new ones reuse free ranks.
    fn ranked(&self, targets: Vec<(String, Labels)>) -> BTreeMap<TailerKey, Labels> {
        let mut sets: BTreeMap<String, Vec<Labels>> = BTreeMap::new();
        for (path, labels) in targets {
            let sets = sets.entry(path).or_default();
            if !sets.contains(&labels) {
                sets.push(labels);
            }
        }

        let mut wanted = BTreeMap::new();
        for (path, mut sets) in sets {
            let key = |rank| TailerKey {
                path: path.clone(),
                rank,
            };
            for (key, labels) in self.running.range(key(0)..=key(u32::MAX)) {
                if let Some(at) = sets.iter().position(|set| set == labels) {
                    wanted.insert(key.clone(), sets.remove(at));
                }
            }
            for labels in sets {
                let free = (0..).map(key).find(|key| !wanted.contains_key(key));
                wanted.extend(free.map(|key| (key, labels)));
            }
        }

        if wanted.len() > LOGS_MAX {
            let message = format!("too many files; skipping those above the limit of {LOGS_MAX}");
            tracing::error!(component = %self.source.work().ctx.id(), "{message}");
            self.states.set("", StateKind::Failed, message);
            wanted = wanted.into_iter().take(LOGS_MAX).collect();
        } else {
            self.states.remove("");
        }
        wanted
    }

    /// Opens the wanted files that are not tailed yet.
    async fn begin(&mut self) -> Result<(), ComponentError> {
        let new = self.wanted.iter();
        let is_new =
            |key: &TailerKey| !self.running.contains_key(key) && !self.skipped.contains_key(key);
        let new = new.filter(|(key, _)| is_new(key));
        let new: Vec<(TailerKey, Labels)> =
            new.map(|(key, set)| (key.clone(), set.clone())).collect();

        let mut files = Vec::new();
        for (key, labels) in new {
            let position = match self.source.work().positions.for_file(&key, &labels) {
                Ok(position) => position,
                Err(error) => {
                    self.skip(key, &format!("its position cannot be loaded: {error}"));
                    continue;
                }
            };
            let Some(start) = self.start(&key, &labels, FilePositions::at(&position)) else {
                self.skip(key, "its legacy position is invalid");
                continue;
            };

            let rank = key.rank as usize;
            while self.known.len() <= rank {
                self.known.push(Arc::new(FileRegistry::new(
                    self.source.work().positions.all(),
                )));
            }
            let lines = self.source.lines(&key.path, &labels, position);
            self.running.insert(key.clone(), labels);
            files.push((key, self.known[rank].clone(), start, lines));
        }

        if files.is_empty() {
            return Ok(());
        }
        // Tailers with a saved position claim their files first.
        files.sort_by_key(|(_, _, start, ..)| !matches!(start, TailStart::At(_)));

        let source = self.source.clone();
        let open = move || {
            let tails = files.into_iter().map(|(key, known, start, lines)| {
                let disk = Arc::new(HostFileSystem);
                let options = source.options(&key.path);
                let tailer = Tailer::new(disk, known, options, key.path.as_ref(), start);
                let mut tail = TailedFile::new(key, tailer, lines, &source.work().ctx);
                tail.waits_at_end = matches!(start, TailStart::End { .. });
                tail
            });
            // A rotated file belongs to its original tailer, so create all tailers before opening
            // any file.
            let mut tails: Vec<TailedFile<S::Lines>> = tails.collect();
            for tail in &mut tails {
                tail.prepare();
                tail.poll(clock::nanoseconds());
                tail.save_position(&source.work().positions);
            }
            tails
        };

        let opened = engine::task::run_blocking(open).await;
        let opened = opened.context("failed to open files")?;
        opened.into_iter().for_each(|tail| self.schedule(tail));
        self.count();
        Ok(())
    }

    fn skip(&mut self, key: TailerKey, cause: &str) {
        let ctx = &self.source.work().ctx;
        let path = &key.path;
        tracing::error!(component = %ctx.id(), path, "skipping file because {cause}");
        let states = ctx.states().publisher();
        states.set(
            path,
            StateKind::Failed,
            format_args!("skipping {path} because {cause}"),
        );
        self.skipped.insert(key, states);
    }

    /// Returns where to start reading a file, or `None` to skip it.
    fn start(
        &self,
        key: &TailerKey,
        labels: &Labels,
        position: Option<tail::ReadPosition>,
    ) -> Option<TailStart> {
        if let Some(position) = position {
            return Some(TailStart::At(position));
        }
        match (self.source.first(&key.path, labels), self.last_search) {
            (StartPosition::Never, _) => None,
            (StartPosition::At(TailStart::End { before }), _) => Some(TailStart::End {
                before: before.max(self.old_before.unwrap_or_default()),
            }),
            (StartPosition::At(start), _) => Some(start),
            (StartPosition::Beginning, None) => Some(TailStart::Beginning),
            (StartPosition::Beginning, Some(since)) => Some(TailStart::New {
                since: since.max(new_since()),
            }),
        }
    }

    /// Waits until the next poll is due. Cancel-safe.
    pub async fn until_due(&mut self) {
        loop {
            tokio::select! {
                () = sleep_until(self.next_poll) => return,
                Some(read) = self.reading.join_next() => match read {
                    Ok((_, Some(tail))) => {
                        if self.wanted.get(&tail.key) == self.running.get(&tail.key) { self.schedule(tail) } else { self.leave(tail) }
                    }
                    Ok((key, None)) => {
                        self.running.remove(&key);
                        if !self.wanted.keys().any(|wanted| wanted.path == key.path) {
                            self.source.forget(&key.path);
                        }
                        self.count();
                    }
                    // The file's state is gone, so the component must restart from its saved positions.
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(error) => tracing::error!("file reader task failed: {error}"),
                }
            }
        }
    }

    /// Polls the files that are due.
    ///
    /// # Errors
    /// Fails if polling panics or the positions cannot be loaded from the WAL.
    #[boxed]
    pub async fn poll_files(&mut self) -> Result<(), ComponentError> {
        // A file whose labels changed is reopened once its old tailer has finished.
        if self.running.len() + self.skipped.len() < self.wanted.len() {
            self.begin().await?;
        }
        let started = Instant::now();
        let mut tails = std::mem::take(&mut self.active);
        let is_quiet_turn = self.next_quiet_poll <= started;
        if is_quiet_turn {
            tails.append(&mut self.idle);
        }
        let look = move || {
            let now = clock::nanoseconds();
            tails.iter_mut().for_each(|tail| tail.poll(now));
            tails
        };
        let tails = engine::task::run_blocking(look).await;
        let tails = tails.context("failed to poll files")?;
        tails.into_iter().for_each(|tail| self.schedule(tail));

        let [shortest, longest] = self.source.work().pauses;
        let ended = Instant::now();
        self.next_poll = ended + shortest;
        if is_quiet_turn {
            let pause = (ended - started) * POLLING_TIME_SHARE;
            self.next_quiet_poll = ended + longest.max(pause.min(QUIET_PAUSE_MAX));
        }

        Ok(())
    }

    /// Starts reading a file, or files it as active or idle.
    fn schedule(&mut self, mut tail: TailedFile<S::Lines>) {
        if tail.is_due {
            tail.is_due = false;
            let source = self.source.clone();
            self.reading.spawn(async move {
                let work = source.work();
                if let Ok(_turn) = work.turns.acquire().await {
                    tail.work(work).await;
                }
                (tail.key.clone(), Some(tail))
            });
        } else if tail.is_active() {
            self.active.push(tail);
        } else {
            self.idle.push(tail);
        }
    }

    /// Reads a file to its end and closes it.
    fn leave(&mut self, tail: TailedFile<S::Lines>) {
        let is_over = !self.wanted.contains_key(&tail.key);
        let labels = self.running.get(&tail.key).cloned().unwrap_or_default();
        let source = self.source.clone();
        self.reading.spawn(async move {
            let key = tail.key.clone();
            let work = source.work();
            if let Ok(_turn) = work.turns.acquire().await {
                let is_deleted = tail.leave(work, is_over).await;
                // With any other start, the position keeps a new file at this path from being skipped.
                if is_over
                    && is_deleted
                    && source.first(&key.path, &labels) == StartPosition::Beginning
                {
                    work.positions.remove(&key);
                }
            }
            (key, None)
        });
    }

    fn count(&self) {
        self.source.count(self.running.len());
    }

    /// Reads every open file to its end, even if it has been deleted, and closes it.
    #[boxed]
    pub async fn drain(&mut self) {
        self.wanted.clear();
        let mut idle = std::mem::take(&mut self.active);
        idle.append(&mut self.idle);
        idle.into_iter().for_each(|tail| self.leave(tail));

        while let Some(read) = self.reading.join_next().await {
            match read {
                Ok((_, Some(tail))) => self.leave(tail),
                Ok((_, None)) => {}
                Err(error) => tracing::error!("file reader task failed: {error}"),
            }
        }
    }

    /// Stops all reads. Lines that were not committed are read again later.
    #[boxed]
    pub async fn end(mut self) {
        self.reading.shutdown().await;
        if let Err(error) = self
            .source
            .work()
            .positions
            .last_search(clock::nanoseconds())
        {
            tracing::error!("failed to save the time of the last file search: {error}");
        }

        self.source.count(0);
        let paths: HashSet<&String> = self.running.keys().map(|key| &key.path).collect();
        paths.into_iter().for_each(|path| self.source.forget(path));
    }
}

/// The earliest creation time of a file that counts as new.
fn new_since() -> u64 {
    clock::nanoseconds().saturating_sub(NEW_NANOSECONDS)
}
