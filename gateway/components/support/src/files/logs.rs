//! Schedules the tailing of a component's files. An idle file costs only an occasional poll: no
//! task, thread or buffer.
//!
//! ```text
//! idle, active --poll--> new data: a task reads and forwards it --> active
//! ```

mod revision;
mod start;
mod stop;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::Labels,
    boxed,
    graph::{ComponentError, ErrorContext, StateKind, StatePublisher},
};
use tail::FileRegistry;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

pub use start::ListOrigin;
pub use stop::sources_stopped;

use self::{start::NewLogRule, stop::RunningSources};
use super::{
    FileTargets, LineBuffer, RetainedFiles, SearchPatterns, StartPosition, TailSource,
    file_positions::TailerKey,
    group::{WAIT_MAX, fits_group, forward_group, split_into_groups},
    held_lines::HeldLines,
    open_file::{FileStage, OpenFile},
    reader::{CloseCause, TailedFile},
    retained::SuspendedFiles,
    succession::SourceLease,
};
use crate::{clock, positions::PositionStore, targets::ListVersion};

/// Maximum number of tailed files. Each holds an open file descriptor.
const LOGS_MAX: usize = 100_000;

/// How many unused ranks of a path are searched for a position that is up to date.
const RANKS_SEARCHED: usize = 16;

/// Polling idle files may use one CPU divided by this number.
const POLLING_TIME_SHARE: u32 = 100;

/// Maximum polling interval for idle files.
const QUIET_PAUSE_MAX: Duration = Duration::from_secs(3);

/// How often the time of the last search is saved while the list of files is unchanged.
const SEARCH_TIME_INTERVAL: Duration = Duration::from_secs(300);

/// The tailed files, in all states.
pub struct TailedFiles<S: TailSource> {
    source: Arc<S>,
    wanted: BTreeMap<TailerKey, Labels>,
    /// The version and the patterns of `wanted`.
    version: ListVersion,
    patterns: SearchPatterns,
    /// The open files, with the labels that their lines get.
    running: BTreeMap<TailerKey, Labels>,
    /// Whether the next poll must look for files to open.
    has_unopened: bool,
    new_logs: NewLogRule,
    /// The removed sources whose finished files have been copied.
    predecessors: Vec<Arc<PositionStore<5>>>,
    /// Files that cannot be read.
    skipped: BTreeMap<TailerKey, StatePublisher>,
    states: StatePublisher,
    /// The files known to the tailers of each rank.
    known: Vec<Arc<FileRegistry>>,
    /// Open files that wait for new labels or arguments, with their previous labels.
    detached: BTreeMap<TailerKey, (Labels, OpenFile)>,
    /// Open files that wait for a list which shows whether they are still configured.
    suspended: SuspendedFiles,
    /// Whether removed sources may still have open files for this one.
    is_adopting: bool,
    /// The backups of the previous run whose files are not open yet. `None` until they are loaded.
    backups: Option<BTreeMap<TailerKey, HeldLines>>,
    /// Recently active files, which are polled most often.
    active: Vec<TailedFile<S::Lines>>,
    idle: Vec<TailedFile<S::Lines>>,
    /// The tasks that read files, and return them.
    reading: JoinSet<Vec<TailedFile<S::Lines>>>,
    /// Interrupts all tasks.
    interrupt: CancellationToken,
    /// Interrupts the task of a file that is read on its own.
    tasks: HashMap<TailerKey, CancellationToken>,
    next_poll: Instant,
    next_quiet_poll: Instant,
    next_search_time: Instant,
    _is_running: watch::Receiver<()>,
}

impl<S: TailSource> TailedFiles<S> {
    /// Takes over the open files of the component's previous instance.
    pub fn new(source: Arc<S>) -> Self {
        let now = Instant::now();
        let work = source.work();
        let retained = work.retained.as_ref().map(RetainedFiles::take);
        let (mut files, known) = retained.unwrap_or_default();
        // The source may have been removed and added again.
        files.extend(
            work.positions
                .lease()
                .into_iter()
                .flat_map(SourceLease::withdraw_offers),
        );
        let running = files
            .iter()
            .map(|(key, file)| (key.clone(), file.labels.clone()));
        let running: BTreeMap<TailerKey, Labels> = running.collect();
        let version = ListVersion::of_instance(&work.ctx);
        work.pass.renew(version.revision);
        Self {
            states: work.ctx.states().publisher(),
            new_logs: NewLogRule::new(work.positions.last_search()),
            _is_running: work
                .ctx
                .services()
                .shared_state::<RunningSources>()
                .0
                .subscribe(),
            is_adopting: work.positions.lease().is_some(),
            source,
            wanted: BTreeMap::new(),
            version,
            patterns: SearchPatterns::default(),
            running,
            has_unopened: false,
            predecessors: Vec::new(),
            skipped: BTreeMap::new(),
            known,
            detached: BTreeMap::new(),
            suspended: files,
            backups: None,
            active: Vec::new(),
            idle: Vec::new(),
            reading: JoinSet::new(),
            interrupt: CancellationToken::new(),
            tasks: HashMap::new(),
            next_poll: now,
            next_quiet_poll: now,
            next_search_time: now + SEARCH_TIME_INTERVAL,
        }
    }

    /// Replaces the set of files to tail with `targets`, which were selected from `found`. Files whose
    /// target is unchanged are not affected.
    ///
    /// # Errors
    /// Fails if the positions cannot be loaded from the WAL.
    #[boxed]
    pub async fn follow(
        &mut self,
        targets: Vec<(String, Labels)>,
        found: &FileTargets,
    ) -> Result<(), ComponentError> {
        let origin = found.origin;
        let wanted = self.limited(self.ranked(targets));
        if found.version.revision != self.version.revision {
            self.suspend_changed(&wanted).await?;
        }
        self.wanted = wanted;
        self.version = found.version;
        self.patterns = found.patterns.clone();
        self.source.work().pass.renew(self.version.revision);
        self.new_logs
            .update(origin, self.source.work().positions.last_search());
        self.skipped.retain(|key, _| self.wanted.contains_key(key));
        self.load_backups().await?;
        self.resolve_suspended().await?;
        self.apply_changes();
        self.begin().await?;
        self.source.work().positions.remove_migrated();
        if origin == ListOrigin::NewTargets {
            self.save_search_time();
        }
        Ok(())
    }

    /// Reschedules the files whose target was removed or has other labels.
    fn apply_changes(&mut self) {
        let has_changed = |key: &TailerKey| self.wanted.get(key) != self.running.get(key);
        for (_, task) in self.tasks.extract_if(|key, _| has_changed(key)) {
            task.cancel();
        }
        let mut changed = Vec::new();
        for files in [&mut self.active, &mut self.idle] {
            changed.extend(files.extract_if(.., |file| has_changed(&file.key)));
        }
        changed.into_iter().for_each(|file| self.schedule(file));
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
                let unused = || (0..).map(key).filter(|key| !wanted.contains_key(key));
                let current = unused()
                    .take(RANKS_SEARCHED)
                    .find(|key| self.source.work().positions.is_current(key));
                let free = current.or_else(|| unused().next());
                wanted.extend(free.map(|key| (key, labels)));
            }
        }
        wanted
    }

    fn limited(&self, mut wanted: BTreeMap<TailerKey, Labels>) -> BTreeMap<TailerKey, Labels> {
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

    /// Waits until the next poll is due. Cancel-safe.
    pub async fn until_due(&mut self) {
        loop {
            // Without active or unopened files, only the poll of the idle files has work to do.
            let due = if self.active.is_empty() && !self.has_unopened {
                self.next_poll.max(self.next_quiet_poll)
            } else {
                self.next_poll
            };
            tokio::select! {
                () = sleep_until(due) => return,
                Some(result) = self.reading.join_next() => {
                    for file in self.collect(result) {
                        self.schedule(file);
                    }
                }
            }
        }
    }

    /// Returns the files of a task that has ended, apart from those that it closed.
    fn collect(
        &mut self,
        result: Result<Vec<TailedFile<S::Lines>>, JoinError>,
    ) -> Vec<TailedFile<S::Lines>> {
        let mut files = match result {
            Ok(files) => files,
            // The file's state is gone, so the component must restart from its saved positions.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(error) => {
                tracing::error!("file reader task failed: {error}");
                return Vec::new();
            }
        };
        for file in &mut files {
            file.turn = None;
            self.tasks.remove(&file.key);
        }

        let is_done = |file: &mut TailedFile<S::Lines>| {
            file.open.stage == FileStage::Closed && file.open.lines.is_empty()
        };
        for file in files.extract_if(.., is_done) {
            let key = &file.key;
            let labels = self.forget_file(key);
            // With any other start, the position keeps a new file at this path from being skipped.
            if file.is_deleted()
                && self.source.first(&key.path, &labels) == StartPosition::Beginning
            {
                self.source.work().positions.remove(key, &file.position);
            }
        }
        files
    }

    /// Records that a file is no longer open. Returns its labels.
    fn forget_file(&mut self, key: &TailerKey) -> Labels {
        let labels = self.running.remove(key).unwrap_or_default();
        if !has_path(&self.running, &key.path) {
            self.source.forget(&key.path);
        }
        if has_path(&self.wanted, &key.path) && !self.wanted.contains_key(key) {
            self.source.work().positions.retire(key);
        }
        self.has_unopened |= self.wanted.contains_key(key);
        self.count();
        labels
    }

    /// Polls the files that are due.
    ///
    /// # Errors
    /// Fails if polling panics or the positions cannot be loaded from the WAL.
    #[boxed]
    pub async fn poll_files(&mut self) -> Result<(), ComponentError> {
        if self.has_unopened {
            self.begin().await?;
        }
        let started = Instant::now();
        if self.next_search_time <= started {
            self.next_search_time = started + SEARCH_TIME_INTERVAL;
            self.save_search_time();
        }
        let is_quiet_turn = self.next_quiet_poll <= started;
        let files = if is_quiet_turn {
            self.take_waiting()
        } else {
            std::mem::take(&mut self.active)
        };
        let (files, cpu_time) = poll_all(files).await?;
        self.schedule_polled(files);

        let [shortest, longest] = self.source.work().pauses;
        let ended = Instant::now();
        self.next_poll = ended + shortest;
        if is_quiet_turn {
            let pause = cpu_time * POLLING_TIME_SHARE;
            self.next_quiet_poll = ended + longest.max(pause.min(QUIET_PAUSE_MAX));
        }

        Ok(())
    }

    /// Removes the active and the idle files.
    fn take_waiting(&mut self) -> Vec<TailedFile<S::Lines>> {
        let mut files = std::mem::take(&mut self.idle);
        files.append(&mut self.active);
        files
    }

    /// Like [`Self::schedule`], but reads files with little new data in groups.
    fn schedule_polled(&mut self, files: Vec<TailedFile<S::Lines>>) {
        let mut small = Vec::new();
        for file in files {
            if file.open.stage != FileStage::Tailing || !self.wanted.contains_key(&file.key) {
                self.close(file, CloseCause::TargetRemoved);
            } else if file.is_due && fits_group(&file) {
                small.push(file);
            } else {
                self.schedule_unchanged(file);
            }
        }
        for group in split_into_groups(small) {
            let source = self.source.clone();
            let interrupt = self.interrupt.clone();
            self.reading
                .spawn(async move { forward_group(group, source.work(), &interrupt).await });
        }
    }

    /// Decides what happens next to a file that no task holds.
    fn schedule(&mut self, file: TailedFile<S::Lines>) {
        let wanted = self.wanted.get(&file.key);
        if wanted.is_none() || file.open.stage != FileStage::Tailing {
            self.close(file, CloseCause::TargetRemoved);
        } else if wanted == self.running.get(&file.key) {
            self.schedule_unchanged(file);
        } else {
            self.detach(file);
        }
    }

    fn schedule_unchanged(&mut self, mut file: TailedFile<S::Lines>) {
        if file.is_due {
            let source = self.source.clone();
            let interrupt = self.interrupt.child_token();
            self.tasks.insert(file.key.clone(), interrupt.clone());
            self.reading.spawn(async move {
                file.work(source.work(), &interrupt).await;
                vec![file]
            });
        } else if file.is_active() {
            if file.batch.is_some() {
                self.next_poll = self.next_poll.min(file.batch_started + WAIT_MAX);
            }
            self.active.push(file);
        } else {
            self.idle.push(file);
        }
    }

    fn detach(&mut self, file: TailedFile<S::Lines>) {
        let TailedFile { key, mut open, .. } = file;
        open.lines.rewind();
        let labels = self.running.get(&key).cloned().unwrap_or_default();
        self.detached.insert(key, (labels, open));
        self.has_unopened = true;
    }

    /// Reads a file to its end and closes it.
    fn close(&mut self, mut file: TailedFile<S::Lines>, cause: CloseCause) {
        let source = self.source.clone();
        let interrupt = self.interrupt.child_token();
        // Further changes of the targets do not concern the file, but a successor may claim it.
        if cause != CloseCause::TargetRemoved {
            self.tasks.insert(file.key.clone(), interrupt.clone());
        }
        self.reading.spawn(async move {
            let closed = file.close(source.work(), &interrupt, cause).await;
            if closed.is_none() && cause == CloseCause::Shutdown {
                file.flush(source.work(), &interrupt).await;
            }
            vec![file]
        });
    }

    fn count(&self) {
        self.source.count(self.running.len());
    }
}

/// Whether `files` has any rank of `path`.
fn has_path(files: &BTreeMap<TailerKey, Labels>, path: &str) -> bool {
    let first = TailerKey {
        path: path.to_owned(),
        rank: 0,
    };
    let next = files.range(first..).next();
    next.is_some_and(|(next, _)| next.path == path)
}

/// Checks files for new data. Also returns the CPU time that this took.
async fn poll_all<L: LineBuffer>(
    mut files: Vec<TailedFile<L>>,
) -> Result<(Vec<TailedFile<L>>, Duration), ComponentError> {
    if files.is_empty() {
        return Ok((files, Duration::ZERO));
    }
    let poll = move || {
        let started = clock::thread_cpu_time();
        let now = clock::nanoseconds();
        files.iter_mut().for_each(|file| file.poll(now));
        (files, clock::thread_cpu_time().saturating_sub(started))
    };
    engine::task::run_blocking(poll)
        .await
        .context("failed to poll files")
}
