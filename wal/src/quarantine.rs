//! Keeping damaged files. RocksDB deletes its log files once it has recovered from them, also when
//! it could not read them to the end; a link to each is kept until the log is known to be whole.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::damage::Damage;
use crate::recovery::store_path;
use crate::segment;

/// Says in a folder of damaged log files which sequences they hold that are not in the store.
const LOST: &str = "lost";

/// Where damaged files are kept.
pub(crate) fn folder(path: &Path) -> PathBuf {
    path.join("quarantine")
}

/// Where files are put aside until it is known whether they are kept.
pub(crate) fn pending(path: &Path) -> PathBuf {
    folder(path).join("pending")
}

/// Links RocksDB's log files into a directory of their own.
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

/// Puts the segments aside too in which there is damage.
pub(crate) fn add_segments(path: &Path, aside: &Path, damage: &[Damage]) {
    let files = damage.iter().filter_map(|damage| damage.file.as_deref());
    for name in files.filter_map(|file| file.strip_prefix(segment::FOLDER).ok()) {
        let file = path.join(segment::FOLDER).join(name);
        match create_private(aside).and_then(|()| fs::hard_link(file, aside.join(name))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                tracing::warn!(%error, "cannot keep a damaged segment");
            }
            _ => {}
        }
    }
}

/// Forgets the files put aside: the log is whole.
pub(crate) fn forget(path: &Path, aside: &Path) {
    if !aside.exists() {
        return;
    }
    if let Err(error) = fs::remove_dir_all(aside) {
        tracing::warn!(%error, "cannot remove the links to the log files");
    }
    // Fails, as it should, while older damage is kept in there.
    let _ = fs::remove_dir(folder(path));
}

/// Keeps the files put aside, and what the repair of a store has set aside in it. `lost` are the
/// first and the last sequence that are missing from the store.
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
            tracing::warn!(%error, "cannot keep the damaged files");
            None
        }
    }
}

/// The sequences that a folder in quarantine holds and the store does not, the first and the last.
pub(crate) fn lost(kept: &Path) -> Option<(u64, u64)> {
    let text = fs::read_to_string(kept.join(LOST)).ok()?;
    let (first, last) = text.trim_end().split_once(' ')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// The folders in quarantine, in order.
pub(crate) fn kept(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder(path)) else {
        return Vec::new();
    };
    let mut kept: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    kept.retain(|path| path.is_dir());
    kept.sort();
    kept
}

/// Notes that what could be got out of a folder was.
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
