//! Finds out whether the file of a saved position still exists, possibly under a rotated name.

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use crate::{
    FileStat, FileSystem, ReadPosition,
    find::{holds_rotated_files, is_file_of},
    position::{combine_sums, hashed_lengths, head_sum},
};

/// Checks saved positions. It lists each directory once, so use it for one round of checks.
///
/// A file counts as existing if an error prevents the check.
pub struct PresenceCheck<D> {
    disk: D,
    /// `None` for a directory that cannot be listed.
    directories: HashMap<PathBuf, Option<DirectoryFiles>>,
}

/// The files of a directory and of its subdirectories for rotated files.
#[derive(Default)]
struct DirectoryFiles {
    by_id: HashMap<u64, (PathBuf, FileStat)>,
    /// IDs by modification time and size, which survive a change of the device number.
    by_version: HashMap<(u64, u64), Vec<u64>>,
}

impl<D: FileSystem> PresenceCheck<D> {
    /// Starts a round of checks.
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            directories: HashMap::new(),
        }
    }

    /// Whether any file is at `path`.
    pub fn has_path(&self, path: &Path) -> bool {
        !self.disk.stat(path).is_err_and(|error| is_absent(&error))
    }

    /// Whether the file of `position` is at the path `log`, or where a tailer searches its rotated files.
    pub fn has_file(&mut self, log: &Path, position: &ReadPosition) -> bool {
        let disk = &self.disk;
        if disk
            .stat(log)
            .is_ok_and(|stat| is_same_file(disk, log, &stat, position))
        {
            return true;
        }
        let real = disk.resolve(log).unwrap_or_else(|_| log.to_owned());
        let Some(directory) = real.parent() else {
            return false;
        };
        let files = self.directories.entry(directory.to_owned());
        let files = files.or_insert_with(|| {
            let mut files = DirectoryFiles::default();
            files.add(disk, directory, true).ok().map(|()| files)
        });
        files.as_ref().is_none_or(|files| {
            let similar = files.by_version.get(&(position.time, position.offset));
            let ids = [&position.file].into_iter();
            ids.chain(similar.into_iter().flatten())
                .filter_map(|id| files.by_id.get(id))
                .any(|(path, stat)| is_same_file(disk, path, stat, position))
        })
    }
}

impl DirectoryFiles {
    fn add(&mut self, disk: &impl FileSystem, directory: &Path, descends: bool) -> io::Result<()> {
        let names = match disk.names(directory) {
            Err(error) if is_absent(&error) => return Ok(()),
            names => names?,
        };
        for name in names {
            let path = directory.join(name);
            match disk.stat(&path) {
                Ok(stat) => {
                    let version = (stat.modified, stat.size);
                    self.by_version.entry(version).or_default().push(stat.id);
                    self.by_id.insert(stat.id, (path, stat));
                }
                Err(_) if descends && holds_rotated_files(&path) => self.add(disk, &path, false)?,
                Err(_) => {}
            }
        }
        Ok(())
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// The ID is not enough, because a directory with short-lived logs reuses inodes all the time.
fn is_same_file(
    disk: &impl FileSystem,
    path: &Path,
    stat: &FileStat,
    position: &ReadPosition,
) -> bool {
    let is_unmodified = stat.modified == position.time;
    if stat.id == position.file && is_unmodified {
        return true;
    }
    if position.text == 0 {
        return is_file_of(stat, position);
    }
    (is_unmodified || is_file_of(stat, position))
        && stat.size >= position.offset
        && fingerprint(disk, path, position.offset)
            .map_or_else(|error| !is_absent(&error), |sum| sum == position.text)
}

fn fingerprint(disk: &impl FileSystem, path: &Path, offset: u64) -> io::Result<u64> {
    let file = disk.open(path)?;
    let read = |start: u64, length: usize| {
        let mut bytes = vec![0; length];
        if disk.read(&file, start, &mut bytes)? < length {
            return Err(io::Error::from(ErrorKind::UnexpectedEof));
        }
        Ok(bytes)
    };
    let (head, tail) = hashed_lengths(offset);
    let head = head_sum(&read(0, head)?);
    Ok(combine_sums(head, &read(offset - tail as u64, tail)?))
}
