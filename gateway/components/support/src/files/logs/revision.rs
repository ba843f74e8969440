//! Decides which open files are still read after a configuration change.
//!
//! | The file | is |
//! |---|---|
//! | has a target | tailed on |
//! | was rotated or deleted, and the new patterns match its path | read to its end |
//! | had been removed by discovery | read to its end, unless its suppliers or its pattern are gone |
//! | may still be discovered | suspended |
//! | otherwise | closed at its committed position |

use std::collections::{BTreeMap, HashSet};

use engine::{
    batch::Labels,
    graph::{ComponentError, ErrorContext},
};

use super::TailedFiles;
use crate::files::{
    LabeledPattern, TailSource,
    file_positions::TailerKey,
    open_file::FileStage,
    retained::{SuspendedFile, SuspendedFiles},
};

impl<S: TailSource> TailedFiles<S> {
    /// Suspends the files that do not continue unchanged with `wanted`, the first list of a new
    /// revision.
    pub(super) async fn suspend_changed(
        &mut self,
        wanted: &BTreeMap<TailerKey, Labels>,
    ) -> Result<(), ComponentError> {
        if !self.interrupt_all().await {
            return Err("a file read timed out during a configuration change".into());
        }
        for file in self.take_waiting() {
            let key = &file.key;
            if file.open.stage == FileStage::Tailing && wanted.get(key) == self.running.get(key) {
                self.schedule_unchanged(file);
            } else {
                self.detach(file);
            }
        }
        self.suspend_detached();
        Ok(())
    }

    pub(super) fn suspend_detached(&mut self) {
        let finishing = self.detached.keys();
        let finishing = finishing.filter(|key| !self.wanted.contains_key(key));
        let paths: Vec<String> = finishing.map(|key| key.path.clone()).collect();
        let matches = self.patterns.targets_of_paths(&paths);
        let matches: HashSet<&str> = matches.iter().filter_map(LabeledPattern::path).collect();

        for (key, (labels, open)) in std::mem::take(&mut self.detached) {
            let file = SuspendedFile {
                labels,
                open,
                committed: self.source.work().positions.saved(&key),
                revision: self.version.revision,
                is_finishing: !self.wanted.contains_key(&key),
                had_pattern: matches.contains(&*key.path),
            };
            self.suspended.insert(key, file);
        }
    }

    /// Resumes or closes the suspended files, as far as the current list shows which stay.
    pub(super) async fn resolve_suspended(&mut self) -> Result<(), ComponentError> {
        let revision = self.version.revision;
        let (listed, unlisted): (SuspendedFiles, SuspendedFiles) =
            std::mem::take(&mut self.suspended)
                .into_iter()
                .partition(|(key, file)| {
                    self.wanted.contains_key(key) || file.revision == revision
                });
        for (key, file) in listed {
            self.resume(key, file)?;
        }
        if unlisted.is_empty() {
            return Ok(());
        }

        // The list shows all that the patterns find, so only other files can be missing from it.
        let find_unsearchable = move || {
            let files = unlisted.iter();
            let files =
                files.filter(|(key, file)| file.is_finishing || !file.open.is_at(&key.path));
            let paths: Vec<String> = files.map(|(key, _)| key.path.clone()).collect();
            (unlisted, paths)
        };
        let (unlisted, paths) = engine::task::run_blocking(find_unsearchable)
            .await
            .context("failed to check for deleted files")?;
        let mut matches = self.match_unlisted(paths).await?;

        let mut removed = SuspendedFiles::new();
        for (key, mut file) in unlisted {
            if let Some(labels) = matches.remove(&key) {
                file.labels = labels;
                self.resume(key, file)?;
            } else if file.is_finishing
                && !file.had_pattern
                && file.revision.has_same_supply(revision)
            {
                self.resume(key, file)?;
            } else if self.version.is_partial {
                self.suspended.insert(key, file);
            } else {
                self.forget_file(&key);
                removed.insert(key, file);
            }
        }
        let closer = self.source.work().closer.clone();
        engine::task::run_blocking(move || closer.stop(removed))
            .await
            .context("failed to close files")
    }

    pub(super) fn resume(&mut self, key: TailerKey, file: SuspendedFile) -> Result<(), wal::Error> {
        self.source.work().positions.restore(&key, file.committed)?;
        self.detached.insert(key, (file.labels, file.open));
        Ok(())
    }

    /// The keys and labels that paths without a target would get if they were found.
    pub(super) async fn match_unlisted(
        &mut self,
        mut paths: Vec<String>,
    ) -> Result<BTreeMap<TailerKey, Labels>, ComponentError> {
        paths.dedup();
        // Another rank of a listed path belongs to a label set that was removed.
        paths.retain(|path| !super::has_path(&self.wanted, path));
        if paths.is_empty() {
            return Ok(BTreeMap::new());
        }
        let patterns = self.patterns.clone();
        let supply = self.source.work().ctx.reload_gate().supply();
        let find = move || {
            [
                patterns.targets_of_paths(&paths),
                supply.targets_of_paths(&paths),
            ]
        };
        let targets = engine::task::run_blocking(find)
            .await
            .context("failed to match the paths of deleted files")?;
        let labeled = targets.iter().flatten().filter_map(|target| {
            let path = LabeledPattern::path(target)?;
            Some((path.to_owned(), self.source.labels(target, path)))
        });
        Ok(self.ranked(labeled.collect()))
    }
}
