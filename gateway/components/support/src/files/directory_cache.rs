//! Lists each directory once per search, because the patterns of all pods start in the same one.

use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Maximum directory entries visited per pattern, so that a mistyped pattern still terminates.
pub(super) const ENTRIES_MAX: usize = 1_000_000;

/// The number of cached entries above which no listing is added, so that `**` does not hold a large
/// tree in memory.
const CACHED_ENTRIES_MAX: usize = 100_000;

/// The directory listings of one search. It never sees later changes.
#[derive(Debug, Default)]
pub struct DirectoryCache {
    listings: HashMap<PathBuf, Arc<DirectoryListing>>,
    entries: usize,
}

#[derive(Debug, Default)]
pub(super) struct DirectoryListing {
    pub(super) entries: Vec<(String, EntryKind)>,
    /// Why the listing is incomplete.
    pub(super) error: Option<io::Error>,
}

/// The type of an entry, after following symlinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryKind {
    File,
    Directory,
    /// Includes symlinks that cannot be followed.
    Other,
}

impl DirectoryCache {
    pub(super) fn list(&mut self, directory: &Path) -> Arc<DirectoryListing> {
        if let Some(listing) = self.listings.get(directory) {
            return listing.clone();
        }

        let mut entries = Vec::new();
        let error = read_entries(directory, &mut entries).err();
        let listing = Arc::new(DirectoryListing { entries, error });
        if self.entries < CACHED_ENTRIES_MAX {
            self.entries += listing.entries.len() + 1;
            self.listings.insert(directory.to_owned(), listing.clone());
        }
        listing
    }
}

fn read_entries(directory: &Path, entries: &mut Vec<(String, EntryKind)>) -> io::Result<()> {
    for entry in fs::read_dir(directory)?.take(ENTRIES_MAX) {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        let file_type = match entry.file_type() {
            Ok(file_type) if !file_type.is_symlink() => Ok(file_type),
            _ => fs::metadata(entry.path()).map(|metadata| metadata.file_type()),
        };
        let kind = match file_type {
            Ok(file_type) if file_type.is_file() => EntryKind::File,
            Ok(file_type) if file_type.is_dir() => EntryKind::Directory,
            _ => EntryKind::Other,
        };
        entries.push((name, kind));
    }
    Ok(())
}
