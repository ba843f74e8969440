//! Opens files, and decides where reading starts.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use engine::{
    batch::Labels,
    graph::{ComponentError, ErrorContext, StateKind},
};
use tail::{FileRegistry, HostFileSystem, TailStart, Tailer};

use super::{TailedFiles, has_path};
use crate::{
    clock,
    files::{
        StartPosition, TailSource,
        file_positions::{FilePositions, TailerKey},
        held_lines::{BackupFile, HeldLines},
        open_file::{OpenFile, UncommittedLines},
        reader::TailedFile,
        succession::{Predecessor, SourceLease},
    },
};

/// A file that is at most this old when it is discovered counts as new, and is read from the
/// beginning. Older ones may only have been excluded before.
const NEW_NANOSECONDS: u64 = 600_000_000_000;

/// A file that is older than this is assumed to be in the list of files if it ever will be.
const DISCOVERY_NANOSECONDS: u64 = 60_000_000_000;

/// The origin of a list of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListOrigin {
    /// Targets whose discovery has not answered yet. Files may be missing.
    PendingTargets,
    /// New targets or patterns, which may select files that have existed for a long time.
    NewTargets,
    /// Another search for the same patterns. An additional file has just appeared.
    RepeatedSearch,
}

/// The times that separate new logs, which are read in full, from logs with a history.
pub(super) struct NewLogRule {
    origin: ListOrigin,
    /// The last search of the previous run, which may have had another component ID.
    previous_run: u64,
    /// A log that was created earlier has a history.
    new_since: u64,
}

impl NewLogRule {
    pub(super) fn new(previous_run: u64) -> Self {
        Self {
            origin: ListOrigin::PendingTargets,
            previous_run,
            new_since: previous_run,
        }
    }

    /// Applies to a new list. Until the first complete one, no log can have been excluded.
    pub(super) fn update(&mut self, origin: ListOrigin, last_search: u64) {
        self.origin = origin;
        self.new_since = last_search.min(clock::nanoseconds().saturating_sub(NEW_NANOSECONDS));
    }

    /// Returns where to start a file without a position, or `None` to skip it.
    fn start(&self, configured: StartPosition) -> Option<TailStart> {
        Some(match configured {
            StartPosition::Never => return None,
            StartPosition::At(start) => start,
            StartPosition::Beginning => TailStart::New {
                since: self.previous_run.max(self.new_since),
            },
            StartPosition::End { first_run } => {
                let first_run = first_run.min(self.previous_run);
                let before = match self.origin {
                    ListOrigin::RepeatedSearch => first_run,
                    ListOrigin::PendingTargets | ListOrigin::NewTargets => {
                        first_run.max(self.new_since)
                    }
                };
                TailStart::End { before }
            }
        })
    }
}

impl<S: TailSource> TailedFiles<S> {
    /// Records that the list of files is up to date, unless it is incomplete.
    pub(super) fn save_search_time(&self) {
        if self.new_logs.origin != ListOrigin::PendingTargets {
            let time = clock::nanoseconds().saturating_sub(DISCOVERY_NANOSECONDS);
            self.source.work().positions.advance_last_search(time);
        }
    }

    /// Loads the backups of the files that are wanted, or deleted and still matched, once.
    /// Deletes the others.
    pub(super) async fn load_backups(&mut self) -> Result<(), ComponentError> {
        let store = self.source.work().held_lines.clone();
        let Some(store) = store.filter(|_| self.backups.is_none()) else {
            return Ok(());
        };
        let component = self.source.work().ctx.id().clone();
        let reader = store.clone();
        let load = move || {
            let loaded = reader.load().unwrap_or_else(|error| {
                tracing::warn!(%component, "failed to list the backups of incomplete records: {error}");
                BTreeMap::new()
            });
            loaded
                .into_iter()
                .map(|(key, held)| (!Path::new(&key.path).exists(), key, held))
                .collect::<Vec<_>>()
        };
        let loaded = engine::task::run_blocking(load)
            .await
            .context("failed to load incomplete records")?;

        let mut backups = BTreeMap::new();
        for (is_deleted, key, held) in loaded {
            // A file that stayed open through a reload still owns its backup.
            if self.running.contains_key(&key) {
                continue;
            }
            let paths = std::slice::from_ref(&key.path);
            if self.wanted.contains_key(&key)
                || is_deleted && !self.patterns.targets_of_paths(paths).is_empty()
            {
                backups.insert(key, held);
            } else {
                drop(store.claim(&key));
            }
        }
        self.backups = Some(backups);
        Ok(())
    }

    fn claim_backup(&mut self, key: &TailerKey) -> Option<(HeldLines, BackupFile)> {
        let held = self.backups.as_mut()?.remove(key)?;
        Some((held, self.source.work().held_lines.as_ref()?.claim(key)))
    }

    /// Starts to tail the wanted files that are not tailed yet.
    pub(super) async fn begin(&mut self) -> Result<(), ComponentError> {
        let is_new =
            |key: &TailerKey| !self.running.contains_key(key) && !self.skipped.contains_key(key);
        let new = self.wanted.iter().filter(|(key, _)| is_new(key));
        let mut new: Vec<(TailerKey, Labels)> =
            new.map(|(key, set)| (key.clone(), set.clone())).collect();
        // A deleted file is closed like a removed target, which flushes the lines of its backup.
        for key in self.backups.iter().flat_map(BTreeMap::keys) {
            if !self.wanted.contains_key(key) {
                new.push((key.clone(), Labels::default()));
            }
        }

        self.has_unopened = false;
        for (key, _) in &new {
            self.has_unopened |= !self.copy_position(key)?;
        }
        if self.has_unopened {
            // The predecessor's positions also determine where the other files start.
            new.clear();
        }
        if self.is_adopting && !self.has_unopened && !self.version.is_partial {
            self.adopt_deleted().await?;
        }
        new.retain(|(key, _)| !self.detached.contains_key(key));
        let files = self.open(new).await?;
        self.schedule_polled(files);
        self.count();
        Ok(())
    }

    /// Takes over the open files of removed sources that no search finds, because they were deleted.
    async fn adopt_deleted(&mut self) -> Result<(), ComponentError> {
        let source = self.source.clone();
        let work = source.work();
        let Some(mut paths) = work.positions.lease().and_then(SourceLease::offered_paths) else {
            self.has_unopened = true;
            return Ok(());
        };
        paths.retain(|path| !has_path(&self.running, path));
        let find_deleted = move || {
            paths.retain(|path| !Path::new(path).exists());
            paths
        };
        let paths = engine::task::run_blocking(find_deleted)
            .await
            .context("failed to check for deleted files")?;
        for (key, labels) in self.match_unlisted(paths).await? {
            self.has_unopened |= !self.copy_position(&key)?;
            if let Some((previous, _)) = self.detached.get_mut(&key) {
                *previous = labels;
            }
        }
        self.is_adopting = self.has_unopened;
        if !self.is_adopting {
            work.ctx.reload_gate().end_adoption();
        }
        Ok(())
    }

    /// Copies a file's position from a removed source. Returns false if that is still reading it.
    fn copy_position(&mut self, key: &TailerKey) -> Result<bool, wal::Error> {
        let source = self.source.clone();
        let positions = &source.work().positions;
        let store = match positions.find_predecessor(key) {
            Predecessor::None => return Ok(true),
            Predecessor::Stopping => return Ok(false),
            Predecessor::Stopped(store) => store,
        };
        if let Some(file) = positions
            .lease()
            .and_then(|lease| lease.take_offer(&store, key))
        {
            self.detached
                .insert(key.clone(), (Labels::default(), file.open));
        }
        if positions.copy_position(&store, key)?
            && !self
                .predecessors
                .iter()
                .any(|known| Arc::ptr_eq(known, &store))
        {
            tracing::info!(
                component = %source.work().ctx.id(),
                "resuming at the read positions of a file source that is no longer configured"
            );
            let (finished, last_search) = positions.copy_finished(&store);
            for known in &self.known {
                finished
                    .iter()
                    .for_each(|position| known.remember(*position));
            }
            self.new_logs.previous_run = self.new_logs.previous_run.min(last_search);
            self.new_logs.new_since = self.new_logs.new_since.min(last_search);
            self.predecessors.push(store);
        }
        Ok(true)
    }

    /// Opens and polls the `new` files and the detached ones.
    pub(super) async fn open(
        &mut self,
        new: Vec<(TailerKey, Labels)>,
    ) -> Result<Vec<TailedFile<S::Lines>>, ComponentError> {
        let source = self.source.clone();
        let positions = &source.work().positions;
        let mut all: Vec<_> = new
            .into_iter()
            .map(|(key, labels)| (key, labels, None))
            .collect();
        for (key, (labels, open)) in std::mem::take(&mut self.detached) {
            let labels = self.wanted.get(&key).cloned().unwrap_or(labels);
            all.push((key, labels, Some(open)));
        }

        let mut files = Vec::new();
        for (key, labels, open) in all {
            let backup = self.claim_backup(&key).filter(|_| open.is_none());
            let position = match positions.for_file(&key, &labels) {
                Ok(position) => position,
                Err(error) => {
                    self.skip(key, &format!("its position cannot be loaded: {error}"));
                    continue;
                }
            };
            let backup = backup.and_then(|(held, file)| Some((held.after(position.get()?)?, file)));
            let held_end = backup
                .as_ref()
                .and_then(|(held, _)| held.lines.last())
                .map(|line| line.end);
            let saved = held_end
                .or_else(|| FilePositions::at(&position))
                .map(TailStart::At);
            let Some(start) =
                saved.or_else(|| self.new_logs.start(source.first(&key.path, &labels)))
            else {
                self.skip(key, "its legacy position is invalid");
                continue;
            };

            let rank = key.rank as usize;
            while self.known.len() <= rank {
                self.known
                    .push(Arc::new(FileRegistry::new(positions.all())));
            }
            let mut restored = UncommittedLines::default();
            if let Some((held, file)) = backup {
                for (_, finished) in &held.finished {
                    self.known[rank].remember(*finished);
                }
                restored = UncommittedLines::restored(held, file);
            }
            let lines = source.lines(&key.path, &labels, &position);
            self.running.insert(key.clone(), labels);
            files.push((
                start,
                key,
                self.known[rank].clone(),
                open,
                restored,
                position,
                lines,
            ));
        }
        if files.is_empty() {
            return Ok(Vec::new());
        }
        // Tailers with a saved position claim their files first.
        files.sort_by_key(|(start, ..)| !matches!(start, TailStart::At(_)));

        let open = move || {
            let work = source.work();
            let files = files.into_iter().map(
                |(start, key, known, mut open, restored, position, lines)| {
                    let options = source.options(&key.path);
                    let is_unusable = |open: &mut OpenFile| {
                        !open
                            .tailer
                            .as_mut()
                            .is_some_and(|tailer| tailer.set_options(options))
                    };
                    if let Some(unusable) = open.take_if(is_unusable) {
                        work.closer.abandon(&key.path, unusable, position.get());
                    }
                    if let Some(open) = &mut open {
                        open.set_registry(&known);
                    }
                    let open = open.unwrap_or_else(|| {
                        let disk = Arc::new(HostFileSystem);
                        OpenFile::new(
                            Tailer::new(disk, known, options, key.path.as_ref(), start),
                            restored,
                        )
                    });
                    let mut file = TailedFile::new(key, open, position, lines, work);
                    file.waits_at_end = matches!(start, TailStart::End { .. });
                    file
                },
            );
            // A rotated file belongs to its original tailer, so create all tailers before opening
            // any file.
            let mut files: Vec<TailedFile<S::Lines>> = files.collect();
            for file in &mut files {
                file.prepare();
                file.poll(clock::nanoseconds());
                file.save_position(&work.positions);
            }
            files
        };
        engine::task::run_blocking(open)
            .await
            .context("failed to open files")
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
        self.running.remove(&key);
        self.skipped.insert(key, states);
    }
}
