//! Finds the files that were rotated after another agent stopped reading them.

use std::{
    collections::HashMap,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use tail::{FileSystem, HostFileSystem, ReadPosition};

use super::{LegacyPositions, file_fingerprint, follows_line};

/// A file as the agent last saw it.
#[derive(Debug)]
pub(super) struct FollowedFile {
    pub(super) path: PathBuf,
    pub(super) key: FileKey,
    pub(super) offset: u64,
}

/// What identifies a file after a rename.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum FileKey {
    Inode(u64),
    Fingerprint(String),
}

impl LegacyPositions {
    /// Records where each rotated log resumes, and blocks. From there, its tailer continues through
    /// the later rotated files to the current one.
    pub(super) fn find_rotated(&mut self, is_included: impl Fn(&Path) -> bool) {
        let mut directories = HashMap::new();
        let mut unrotated = Vec::new();
        for file in std::mem::take(&mut self.followed) {
            // Fluentd stores the inode 0 for a file that it has not opened.
            if file.key == FileKey::Inode(0) {
                continue;
            }

            let target =
                fs::canonicalize(&file.path).unwrap_or_else(|_| Path::new(".").join(&file.path));
            let position = if read_keys(&target).contains(&file.key) {
                if self.verify_position(&target, &file).is_some() {
                    unrotated.push(file.path);
                    continue;
                }
                self.find_copy(&target, file.offset)
            } else {
                let siblings = directories
                    .entry(target.with_file_name(""))
                    .or_insert_with_key(|directory| index_directory(directory));
                let renamed = siblings.get(&file.key);
                // An included file has its own tailer, which resumes it.
                if renamed.is_some_and(|path| is_included(path)) {
                    continue;
                }
                renamed.and_then(|renamed| self.verify_position(renamed, &file))
            };

            match position {
                Some(position) => {
                    // The agent may also list older files of this log, which it has finished.
                    let latest = self.rotated.entry(file.path).or_insert(position);
                    if (position.time, position.offset) > (latest.time, latest.offset) {
                        *latest = position;
                    }
                }
                None => self.missing.push((file.path, file.offset)),
            }
        }

        for path in unrotated {
            self.rotated.remove(&path);
        }
    }

    fn verify_position(&self, path: &Path, file: &FollowedFile) -> Option<ReadPosition> {
        let is_reused = matches!(file.key, FileKey::Inode(_))
            && path.metadata().ok()?.created().ok() > self.saved;
        read_position(path, file.offset).filter(|_| !is_reused)
    }

    /// Finds the first copy that `copytruncate` made after the agent stopped.
    fn find_copy(&self, path: &Path, offset: u64) -> Option<ReadPosition> {
        let name = path.file_name()?.to_str()?;
        let copies = fs::read_dir(path.parent()?)
            .ok()?
            .flatten()
            .filter_map(|entry| {
                let copy_name = entry.file_name();
                let suffix = copy_name
                    .to_str()?
                    .strip_prefix(name)?
                    .strip_prefix(['.', '-'])?;
                let is_numbered = suffix
                    .bytes()
                    .all(|byte| byte.is_ascii_digit() || byte == b'-');
                let modified = entry.metadata().ok()?.modified().ok();
                (is_numbered && modified >= self.saved).then(|| (modified, entry.path()))
            });
        read_position(&copies.min()?.1, offset)
    }
}

fn read_position(path: &Path, offset: u64) -> Option<ReadPosition> {
    let stat = HostFileSystem.stat(path).ok()?;
    let is_valid = offset == 0 || follows_line(&File::open(path).ok()?, offset);
    is_valid.then(|| ReadPosition {
        file: stat.id,
        offset,
        time: stat.modified.max(stat.born.unwrap_or(0)),
        ..ReadPosition::default()
    })
}

fn read_keys(path: &Path) -> Vec<FileKey> {
    // Opening a FIFO would block.
    let Some(metadata) = path.metadata().ok().filter(fs::Metadata::is_file) else {
        return Vec::new();
    };
    let mut keys = vec![FileKey::Inode(metadata.ino())];
    keys.extend(
        File::open(path)
            .ok()
            .as_ref()
            .and_then(file_fingerprint)
            .map(FileKey::Fingerprint),
    );
    keys
}

fn index_directory(directory: &Path) -> HashMap<FileKey, PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .flat_map(|entry| {
            read_keys(&entry.path())
                .into_iter()
                .map(move |key| (key, entry.path()))
        })
        .collect()
}
