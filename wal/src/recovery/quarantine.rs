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
pub(crate) fn folder(path: &Path) -> PathBuf {
    path.join("quarantine")
}

/// Where files are linked until verification decides whether to keep them.
pub(crate) fn pending(path: &Path) -> PathBuf {
    folder(path).join("pending")
}

/// Hard-links RocksDB's log files into the pending directory.
pub(crate) fn put_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = pending(path);
    let Ok(entries) = fs::read_dir(store_path(path)) else {
        return Ok(aside);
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
        create_private(&aside)?;
        match fs::hard_link(entry.path(), aside.join(entry.file_name())) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(aside)
}

/// Adds the corrupt segments to the pending directory.
pub(crate) fn add_segments(path: &Path, aside: &Path, damage: &[Corruption]) {
    let files = damage.iter().filter_map(|damage| damage.file.as_deref());
    for name in files.filter_map(|file| file.strip_prefix(segment::FOLDER).ok()) {
        let file = path.join(segment::FOLDER).join(name);
        match create_private(aside).and_then(|()| fs::hard_link(file, aside.join(name))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                tracing::warn!(%error, "cannot quarantine a corrupt segment");
            }
            _ => {}
        }
    }
}

/// Removes the pending links after successful verification.
pub(crate) fn forget(path: &Path, aside: &Path) {
    if !aside.exists() {
        return;
    }
    if let Err(error) = fs::remove_dir_all(aside) {
        tracing::warn!(%error, "cannot remove the hard links to RocksDB's log files");
    }
    // Fails, as intended, if the quarantine holds older files.
    let _ = fs::remove_dir(folder(path));
}

/// Quarantines the pending files and those that RocksDB's repair set aside. `lost` is the first and
/// last sequence missing from the store.
pub(crate) fn keep(path: &Path, aside: &Path, lost: Option<(u64, u64)>) -> Option<PathBuf> {
    let left_out = store_path(path).join("lost");
    if !aside.exists() && !left_out.exists() {
        return None;
    }
    let quarantine = folder(path);
    let kept = (1..)
        .map(|number: u32| quarantine.join(format!("damage-{number}")))
        .find(|kept| !kept.exists())?;
    let keep = || -> io::Result<()> {
        create_private(&quarantine)?;
        if aside.exists() {
            fs::rename(aside, &kept)?;
        } else {
            fs::create_dir(&kept)?;
        }
        if left_out.exists() {
            fs::rename(&left_out, kept.join("store"))?;
        }
        match lost {
            Some((first, last)) => fs::write(kept.join(LOST), format!("{first} {last}\n")),
            None => Ok(()),
        }
    };
    match keep() {
        Ok(()) => Some(kept),
        Err(error) => {
            tracing::warn!(%error, "cannot quarantine the corrupt files");
            None
        }
    }
}

/// The first and last sequence that a quarantine directory holds and the store does not.
pub(crate) fn lost(kept: &Path) -> Option<(u64, u64)> {
    let text = fs::read_to_string(kept.join(LOST)).ok()?;
    let (first, last) = text.trim_end().split_once(' ')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// The quarantine directories, sorted.
pub(crate) fn kept(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder(path)) else {
        return Vec::new();
    };
    let mut kept: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    kept.retain(|path| path.is_dir());
    kept.sort();
    kept
}

/// Marks a quarantine directory as salvaged.
pub(crate) fn settle(kept: &Path) -> io::Result<()> {
    fs::rename(kept.join(LOST), kept.join("salvaged"))
}

/// Creates a directory and its parents, accessible to their owner only.
pub(crate) fn create_private(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}
