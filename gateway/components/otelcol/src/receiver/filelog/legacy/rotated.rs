//! Reports files that were rotated out of `include` after another agent stopped reading them.

use std::{
    collections::HashMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// A file as the agent last saw it.
#[derive(Debug)]
pub(crate) struct FollowedFile {
    pub(super) path: PathBuf,
    pub(super) inode: u64,
    pub(super) offset: u64,
}

/// Returns a warning for each file that may have lines that neither agent reads, and blocks.
pub(crate) fn warnings(followed: &[FollowedFile], included: &[String]) -> Vec<String> {
    let included = by_inode(included.iter().map(PathBuf::from));
    let (mut directories, mut warnings) = (HashMap::new(), Vec::new());
    // Fluentd stores the inode 0 for a file that it has not opened.
    for file in followed.iter().filter(|file| file.inode != 0) {
        let (path, offset) = (file.path.display(), file.offset);
        let current = included.get(&file.inode);
        if current.is_some_and(|(_, length)| *length >= offset) {
            continue;
        }
        let directory = Path::new(".").join(&file.path).with_file_name("");
        let siblings = directories
            .entry(directory)
            .or_insert_with_key(|directory: &PathBuf| {
                let entries = fs::read_dir(directory).into_iter().flatten().flatten();
                by_inode(entries.map(|entry| entry.path()))
            });
        match siblings.get(&file.inode) {
Some((_, length)) if *length == offset => {}
Some((renamed, length)) if *length > offset => warnings.push(format!(
"{} bytes of {path} are unread; add {} to include to resume at its legacy position", length - offset, renamed.display())),
_ => warnings.push(format!("{path} was moved, truncated or deleted after its legacy position was saved; any lines that followed byte {offset} are not read")),
}
    }
    warnings
}

/// The path and the length of each file.
fn by_inode(paths: impl Iterator<Item = PathBuf>) -> HashMap<u64, (PathBuf, u64)> {
    paths
        .filter_map(|path| {
            let metadata = path.metadata().ok()?;
            Some((metadata.ino(), (path, metadata.len())))
        })
        .collect()
}
