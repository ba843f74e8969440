//! All logs of a component. A quiet one costs a look from time to time: no task, no thread and no buffer.
//!
//! ```text
//! quiet, lively --look--> there is something: a task reads and hands on --> lively
//! ```

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{batch::Labels, boxed};
use tail::{Known, Log, Start, System};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    First, Source,
    places::{Key, Places},
    reader::Tail,
};
use crate::clock;

/// Logs that are read at once: each has a handle that is open.
const LOGS_MAX: usize = 100_000;

/// The part of a processor that looks at quiet logs may take: one in so many.
const LOOKING_SHARE: u32 = 100;

/// How long a new line of a quiet log may go unseen for that.
const QUIET_PAUSE_MAX: Duration = Duration::from_secs(3);

/// How long a log may have been there before it is found and is still a new one, all of which is read. It may be an old
/// one that was not wanted before.
const NEW_NANOSECONDS: u64 = 600_000_000_000;

/// The logs that are followed, wherever they are at the moment.
pub struct Logs<S: Source> {
    source: Arc<S>,
    wanted: BTreeMap<Key, Labels>,
    running: BTreeMap<Key, Labels>,
    /// When logs were looked for before the last time. A new one was not there then.
    last_search: Option<u64>,
    /// Files that were made before then are old ones which the configuration did not name until now. Nothing before the
    /// first search.
    old_before: Option<u64>,
    /// Those that cannot be read.
    skipped: BTreeSet<Key>,
    /// What files logs with the same rank have read.
    known: Vec<Arc<Known>>,
    /// Those with news of late, which are looked at most often.
    lively: Vec<Tail<S::Lines>>,
    quiet: Vec<Tail<S::Lines>>,
    /// Those that are being read. One that was left does not come back.
    reading: JoinSet<(Key, Option<Tail<S::Lines>>)>,
    next_look: Instant,
    next_quiet_look: Instant,
}

impl<S: Source> Logs<S> {
    pub fn new(source: Arc<S>) -> Self {
        let now = Instant::now();
        Self {
            source,
            wanted: BTreeMap::new(),
            running: BTreeMap::new(),
            last_search: None,
            old_before: None,
            skipped: BTreeSet::new(),
            known: Vec::new(),
            lively: Vec::new(),
            quiet: Vec::new(),
            reading: JoinSet::new(),
            next_look: now,
            next_quiet_look: now,
        }
    }

    /// Follows these and no others from now on.
    ///
    /// # Errors
    /// If the write-ahead log cannot say how far they were read.
    #[boxed]
    pub async fn follow(&mut self, targets: Vec<(String, Labels)>) -> Result<(), String> {
        self.wanted = self.ranked(targets);
        self.last_search = self
            .source
            .work()
            .places
            .last_search(clock::nanoseconds())?;
        self.old_before = Some(match (self.old_before, self.last_search) {
            (None, Some(since)) => since.min(new_since()),
            _ => 0,
        });
        self.skipped.retain(|key| self.wanted.contains_key(key));
        let mut left = Vec::new();
        for tails in [&mut self.lively, &mut self.quiet] {
            let is_gone = |tail: &mut Tail<S::Lines>| {
                self.wanted.get(&tail.key) != self.running.get(&tail.key)
            };
            left.extend(tails.extract_if(.., is_gone));
        }
        left.into_iter().for_each(|tail| self.leave(tail));
        self.begin().await?;
        self.source.work().places.forget(self.wanted.keys());
        Ok(())
    }

    /// The logs that are meant. Of a path with several sets of labels each keeps its rank, under which its
    /// position is kept, and a new one takes that of one that has gone.
    fn ranked(&self, targets: Vec<(String, Labels)>) -> BTreeMap<Key, Labels> {
        let mut sets: BTreeMap<String, Vec<Labels>> = BTreeMap::new();
        for (path, labels) in targets {
            let sets = sets.entry(path).or_default();
            if !sets.contains(&labels) {
                sets.push(labels);
            }
        }
        let mut wanted = BTreeMap::new();
        for (path, mut sets) in sets {
            let key = |rank| Key {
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
            tracing::error!(limit = LOGS_MAX, "too many files, the others are not read");
            wanted = wanted.into_iter().take(LOGS_MAX).collect();
        }
        wanted
    }

    /// Opens what is wanted and not followed yet.
    async fn begin(&mut self) -> Result<(), String> {
        let new = self.wanted.iter();
        let is_new = |key: &Key| !self.running.contains_key(key) && !self.skipped.contains(key);
        let new = new.filter(|(key, _)| is_new(key));
        let new: Vec<(Key, Labels)> = new.map(|(key, set)| (key.clone(), set.clone())).collect();
        let mut logs = Vec::new();
        for (key, labels) in new {
            let position = match self.source.work().places.of(&key, &labels) {
                Ok(position) => position,
                Err(error) => {
                    let path = &key.path;
                    tracing::error!(path, "not read, for its position is not known: {error}");
                    self.skipped.insert(key);
                    continue;
                }
            };
            let Some(start) = self.start(&key, &labels, Places::at(&position)) else {
                tracing::error!(path = key.path, "skipped for its bad legacy position");
                self.skipped.insert(key);
                continue;
            };
            let rank = key.rank as usize;
            while self.known.len() <= rank {
                self.known
                    .push(Arc::new(Known::new(self.source.work().places.all())));
            }
            let lines = self.source.lines(&key.path, &labels, position);
            self.running.insert(key.clone(), labels);
            logs.push((key, self.known[rank].clone(), start, lines));
        }
        if logs.is_empty() {
            return Ok(());
        }
        // Those that were read before say first which files are theirs.
        logs.sort_by_key(|(_, _, start, ..)| !matches!(start, Start::At(_)));
        let source = self.source.clone();
        let open = move || {
            let tails = logs.into_iter().map(|(key, known, start, lines)| {
                let (disk, options) = (Arc::new(System), source.options(&key.path));
                let log = Log::new(disk, known, options, key.path.as_ref(), start);
                Tail::new(key, log, lines)
            });
            // An older file is left to its log, so all of them have to be known before one is opened.
            let mut tails: Vec<Tail<S::Lines>> = tails.collect();
            for tail in &mut tails {
                tail.prepare();
                tail.look(clock::nanoseconds());
                tail.keep_place(&source.work().places);
            }
            tails
        };
        let opened = tokio::task::spawn_blocking(open).await;
        let opened = opened.map_err(|error| format!("opening files failed: {error}"))?;
        opened.into_iter().for_each(|tail| self.sort(tail));
        self.count();
        Ok(())
    }

    /// Where a log begins; nothing if it is not to be read.
    fn start(&self, key: &Key, labels: &Labels, place: Option<tail::Place>) -> Option<Start> {
        if let Some(place) = place {
            return Some(Start::At(place));
        }
        match (self.source.first(&key.path, labels), self.last_search) {
            (First::Never, _) => None,
            (First::At(Start::End { before }), _) => Some(Start::End {
                before: before.max(self.old_before.unwrap_or_default()),
            }),
            (First::At(start), _) => Some(start),
            (First::Beginning, None) => Some(Start::Beginning),
            (First::Beginning, Some(since)) => Some(Start::New {
                since: since.max(new_since()),
            }),
        }
    }

    /// Waits until it is time to look again. It may be broken off.
    pub async fn until_due(&mut self) {
        loop {
            tokio::select! {
                () = sleep_until(self.next_look) => return,
                Some(read) = self.reading.join_next() => match read {
                    Ok((_, Some(tail))) => {
                        match self.wanted.get(&tail.key) == self.running.get(&tail.key) {
                            true => self.sort(tail),
                            false => self.leave(tail),
                        }
                    }
                    Ok((key, None)) => {
                        self.running.remove(&key);
                        if !self.wanted.keys().any(|wanted| wanted.path == key.path) {
                            self.source.forget(&key.path);
                        }
                        self.count();
                    }
                    Err(error) => tracing::error!("a file is not read any more: {error}"),
                }
            }
        }
    }

    /// Looks at all logs whose turn it is.
    ///
    /// # Errors
    /// If looking has panicked, or the write-ahead log cannot say how far files were read.
    #[boxed]
    pub async fn look(&mut self) -> Result<(), String> {
        // One whose labels have changed begins when it has ended with the old ones.
        if self.running.len() + self.skipped.len() < self.wanted.len() {
            self.begin().await?;
        }
        let started = Instant::now();
        let mut tails = std::mem::take(&mut self.lively);
        let is_quiet_turn = self.next_quiet_look <= started;
        if is_quiet_turn {
            tails.append(&mut self.quiet);
        }
        let look = move || {
            let now = clock::nanoseconds();
            tails.iter_mut().for_each(|tail| tail.look(now));
            tails
        };
        let tails = tokio::task::spawn_blocking(look).await;
        let tails = tails.map_err(|error| format!("looking at files failed: {error}"))?;
        tails.into_iter().for_each(|tail| self.sort(tail));

        let [shortest, longest] = self.source.work().pauses;
        let ended = Instant::now();
        self.next_look = ended + shortest;
        if is_quiet_turn {
            let pause = (ended - started) * LOOKING_SHARE;
            self.next_quiet_look = ended + longest.max(pause.min(QUIET_PAUSE_MAX));
        }

        Ok(())
    }

    /// Puts a log where it belongs.
    fn sort(&mut self, mut tail: Tail<S::Lines>) {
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
        } else if tail.is_lively() {
            self.lively.push(tail);
        } else {
            self.quiet.push(tail);
        }
    }

    /// Reads a log to its end, and lets it go.
    fn leave(&mut self, tail: Tail<S::Lines>) {
        let is_over = !self.wanted.contains_key(&tail.key);
        let source = self.source.clone();
        self.reading.spawn(async move {
            let (key, work) = (tail.key.clone(), source.work());
            if let Ok(_turn) = work.turns.acquire().await {
                tail.leave(work, is_over).await;
            }
            (key, None)
        });
    }

    fn count(&self) {
        self.source.count(self.running.len());
    }

    /// Breaks all off: what was not taken is read again.
    #[boxed]
    pub async fn end(mut self) {
        self.reading.shutdown().await;
        if let Err(error) = self.source.work().places.last_search(clock::nanoseconds()) {
            tracing::error!("cannot remember when files were last looked for: {error}");
        }

        self.source.count(0);
        let paths: HashSet<&String> = self.running.keys().map(|key| &key.path).collect();
        paths.into_iter().for_each(|path| self.source.forget(path));
    }
}

/// Since when a log may be there that is a new one.
fn new_since() -> u64 {
    clock::nanoseconds().saturating_sub(NEW_NANOSECONDS)
}
