//! Preserves corrupt files. RocksDB deletes its log files after recovery even if it could not read
//! them to the end, so a hard link to each is kept until the WAL is verified.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::format::segment;
use crate::recovery::corruption::Corruption;
use crate::recovery::store_path;

/// The file in a quarantine directory that lists the sequences missing from the store.
const LOST: &str = "lost";

/// The quarantine directory.
pub(crate) fn root_path(path: &Path) -> PathBuf {
    path.join("quarantine")
}

/// Where files are linked until verification decides whether to keep them.
pub(crate) fn pending_path(path: &Path) -> PathBuf {
    root_path(path).join("pending")
}

/// Hard-links RocksDB's log files into the pending directory.
pub(crate) fn link_log_files(path: &Path) -> io::Result<PathBuf> {
    let pending = pending_path(path);
    let Ok(entries) = fs::read_dir(store_path(path)) else {
        return Ok(pending);
    };

    for entry in entries {
        let entry = entry?;
        if entry
            .path()
            .extension()
            .is_none_or(|extension| extension != "log")
        {
            continue;
        }
        create_private(&pending)?;
        match fs::hard_link(entry.path(), pending.join(entry.file_name())) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(pending)
}

/// Adds the corrupt segments to the pending directory.
pub(crate) fn add_segments(path: &Path, pending: &Path, corruptions: &[Corruption]) {
    let files = corruptions
        .iter()
        .filter_map(|corruptions| corruptions.file.as_deref());
    for name in files.filter_map(|file| file.strip_prefix(segment::DIRECTORY).ok()) {
        let file = path.join(segment::DIRECTORY).join(name);
        match create_private(pending).and_then(|()| fs::hard_link(file, pending.join(name))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                tracing::warn!(%error, "cannot quarantine a corrupt segment");
            }
            _ => {}
        }
    }
}

/// Removes the pending links after successful verification.
pub(crate) fn discard_pending(path: &Path, pending: &Path) {
    if !pending.exists() {
        return;
    }
    if let Err(error) = fs::remove_dir_all(pending) {
        tracing::warn!(%error, "cannot remove the hard links to RocksDB's log files");
    }
    // Fails, as intended, if the quarantine holds older files.
    let _ = fs::remove_dir(root_path(path));
}

/// Quarantines the pending files and those that RocksDB's repair set aside. `lost_range` is the first and
/// last sequence missing from the store.
pub(crate) fn commit_pending(
    path: &Path,
    pending: &Path,
    lost_range: Option<(u64, u64)>,
) -> Option<PathBuf> {
    let unrepaired_files = store_path(path).join("lost");
    if !pending.exists() && !unrepaired_files.exists() {
        return None;
    }

    let quarantine = root_path(path);
    let directory = (1..)
        .map(|number: u32| quarantine.join(format!("damage-{number}")))
        .find(|directory| !directory.exists())?;

    let move_files = || -> io::Result<()> {
        create_private(&quarantine)?;
        if pending.exists() {
            fs::rename(pending, &directory)?;
        } else {
            fs::create_dir(&directory)?;
        }
        if unrepaired_files.exists() {
            fs::rename(&unrepaired_files, directory.join("store"))?;
        }
        match lost_range {
            Some((first, last)) => fs::write(directory.join(LOST), format!("{first} {last}\n")),
            None => Ok(()),
        }
    };

    match move_files() {
        Ok(()) => Some(directory),
        Err(error) => {
            tracing::warn!(%error, "cannot quarantine the corrupt files");
            None
        }
    }
}

/// The first and last sequence that a quarantine directory holds and the store does not.
pub(crate) fn read_lost_range(directory: &Path) -> Option<(u64, u64)> {
    let text = fs::read_to_string(directory.join(LOST)).ok()?;
    let (first, last) = text.trim_end().split_once(' ')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// The quarantine directories, sorted.
pub(crate) fn list_directories(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(root_path(path)) else {
        return Vec::new();
    };
    let mut directories: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    directories.retain(|path| path.is_dir());
    directories.sort();
    directories
}

/// Marks a quarantine directory as salvaged.
pub(crate) fn mark_salvaged(directory: &Path) -> io::Result<()> {
    fs::rename(directory.join(LOST), directory.join("salvaged"))
}

/// Creates a directory and its parents, accessible to their owner only.
pub(crate) fn create_private(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}
