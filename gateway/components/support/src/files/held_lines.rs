//! Backs up the lines of incomplete records, because their file may be deleted after a crash.
//!
//! The committed position stays before these lines, and decides which of them are still needed. A
//! backup that is outdated therefore causes no duplicates or gaps. Backups are not fsynced, because
//! most are deleted within seconds.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use engine::graph::ComponentContext;
use tail::{ReadPosition, TailedLine};
use xxhash_rust::xxh64::xxh64;

use super::file_positions::{TailerKey, from_numbers, numbers};

/// The text, end, `is_first`, `has_carriage_return` and `is_partial` of a line.
type StoredLine = (String, [u64; 5], bool, bool, bool);

/// The path and rank of a tailer, followed by the fields of [`HeldLines`].
type StoredBackup = (
    String,
    u32,
    [u64; 5],
    Vec<StoredLine>,
    Vec<(usize, [u64; 5])>,
);

/// The uncommitted lines of one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HeldLines {
    /// The position before the first line.
    pub(super) start: [u64; 5],
    pub(super) lines: Vec<TailedLine>,
    /// The final positions of rotated files, each with the number of lines that precede it.
    pub(super) finished: Vec<(usize, ReadPosition)>,
}

impl HeldLines {
    /// Keeps the lines that follow `committed`. Returns `None` if there are none.
    pub(super) fn after(mut self, committed: [u64; 5]) -> Option<Self> {
        let ends = self.lines.iter().map(|line| numbers(&line.end));
        let count = std::iter::once(self.start)
            .chain(ends)
            .position(|end| end == committed)?;
        self.start = committed;
        self.lines.drain(..count);
        for (preceding, _) in &mut self.finished {
            *preceding = preceding.saturating_sub(count);
        }
        (!self.lines.is_empty()).then_some(self)
    }
}

/// Deletes a backup when it is dropped.
pub(super) struct BackupFile {
    path: PathBuf,
    is_kept: bool,
}

impl BackupFile {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            is_kept: false,
        }
    }

    /// Leaves the backup for the next run.
    pub(super) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for BackupFile {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_file(&self.path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!("failed to delete {}: {error}", self.path.display());
        }
    }
}

/// The backups of one component.
pub(super) struct HeldLineStore {
    directory: PathBuf,
    /// The start of the component's file names.
    prefix: String,
}

impl HeldLineStore {
    /// Returns `None` without a storage directory.
    pub(super) fn new(ctx: &ComponentContext) -> Option<Self> {
        Some(Self {
            directory: ctx.services().storage()?.join("held_lines"),
            prefix: format!("{:016x}-", xxh64(ctx.id().as_bytes(), 0)),
        })
    }

    fn path(&self, key: &TailerKey) -> PathBuf {
        self.directory
            .join(format!("{}{:016x}.json", self.prefix, key.number()))
    }

    /// Takes ownership of a backup that [`Self::load`] has returned.
    pub(super) fn claim(&self, key: &TailerKey) -> BackupFile {
        BackupFile::new(self.path(key))
    }

    /// Replaces the backup in `current`. Blocks.
    pub(super) fn save(
        &self,
        key: &TailerKey,
        held: HeldLines,
        current: &mut Option<BackupFile>,
    ) -> io::Result<()> {
        let lines = held.lines.into_iter().map(|line| {
            (
                line.text,
                numbers(&line.end),
                line.is_first,
                line.has_carriage_return,
                line.is_partial,
            )
        });
        let finished = held
            .finished
            .into_iter()
            .map(|(preceding, end)| (preceding, numbers(&end)));
        let stored: StoredBackup = (
            key.path.clone(),
            key.rank,
            held.start,
            lines.collect(),
            finished.collect(),
        );

        let path = self.path(key);
        let temporary = BackupFile::new(path.with_extension("tmp"));
        fs::create_dir_all(&self.directory)?;
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        options
            .open(&temporary.path)?
            .write_all(&serde_json::to_vec(&stored)?)?;
        fs::rename(&temporary.path, &path)?;
        temporary.keep();

        // A file that was taken over from a renamed source has its backup under another name.
        if current.as_ref().is_none_or(|backup| backup.path != path) {
            *current = Some(BackupFile::new(path));
        }
        Ok(())
    }

    /// Reads all backups, and deletes those that are incomplete. Blocks.
    pub(super) fn load(&self) -> io::Result<BTreeMap<TailerKey, HeldLines>> {
        let mut backups = BTreeMap::new();
        if !self.directory.try_exists()? {
            return Ok(backups);
        }
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if !entry
                .file_name()
                .to_string_lossy()
                .starts_with(self.prefix.as_str())
            {
                continue;
            }
            let file = BackupFile::new(entry.path());
            if file
                .path
                .extension()
                .is_some_and(|extension| extension == "tmp")
            {
                continue;
            }
            match read_backup(&file.path) {
                Ok((key, held)) => {
                    backups.insert(key, held);
                    file.keep();
                }
                Err(error) => tracing::warn!(
                    path = %file.path.display(),
                    "failed to read the backup of an incomplete record; using its log file instead: {error}"
                ),
            }
        }
        Ok(backups)
    }
}

fn read_backup(file: &Path) -> io::Result<(TailerKey, HeldLines)> {
    let (path, rank, start, lines, finished): StoredBackup =
        serde_json::from_slice(&fs::read(file)?)?;
    let lines = lines
        .into_iter()
        .map(
            |(text, end, is_first, has_carriage_return, is_partial)| TailedLine {
                text,
                end: from_numbers(end),
                is_first,
                has_carriage_return,
                is_partial,
            },
        );
    let finished = finished
        .into_iter()
        .map(|(preceding, end)| (preceding, from_numbers(end)));
    let held = HeldLines {
        start,
        lines: lines.collect(),
        finished: finished.collect(),
    };
    Ok((TailerKey { path, rank }, held))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(offset: u64) -> [u64; 5] {
        [7, 1, offset, u64::MAX, 0]
    }

    /// The lines from `start` to the end of a rotated file at offset 3.
    fn held_from(start: u64) -> HeldLines {
        let lines = (start + 1..=3).map(|offset| TailedLine {
            text: format!("\"ä\" {offset}"),
            end: from_numbers(position(offset)),
            is_first: offset == 1,
            has_carriage_return: offset == 2,
            is_partial: offset == 3,
        });
        let lines: Vec<TailedLine> = lines.collect();
        HeldLines {
            start: position(start),
            finished: vec![(lines.len(), from_numbers(position(3)))],
            lines,
        }
    }

    #[test]
    fn only_uncommitted_lines_are_restored() {
        for offset in 0..5 {
            let expected = (1..3).contains(&offset).then(|| held_from(offset));
            assert_eq!(held_from(1).after(position(offset)), expected);
        }
    }

    #[test]
    fn latest_backup_is_loaded_and_no_file_remains() {
        let directory = tempfile::tempdir().unwrap();
        let [store, other] = ["a-", "b-"].map(|prefix| HeldLineStore {
            directory: directory.path().join("held_lines"),
            prefix: prefix.to_owned(),
        });
        assert!(store.load().unwrap().is_empty());

        let key = TailerKey {
            path: "/app.log".to_owned(),
            rank: 1,
        };
        let mut backup = None;
        store.save(&key, held_from(2), &mut backup).unwrap();
        store.save(&key, held_from(0), &mut backup).unwrap();
        for name in ["a-1.json", "a-2.tmp"] {
            fs::write(store.directory.join(name), "[").unwrap();
        }
        assert!(other.load().unwrap().is_empty());
        assert_eq!(store.load().unwrap(), BTreeMap::from([(key, held_from(0))]));

        drop(backup);
        assert_eq!(fs::read_dir(&store.directory).unwrap().count(), 0);
    }
}
