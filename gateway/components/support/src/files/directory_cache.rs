//! Lists each directory once per search, because the patterns of all pods start in the same one.
//! Later searches reuse the listing of an unchanged directory, which costs one `stat`.

use std::{
    collections::HashMap,
    ffi::OsString,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;

/// Maximum directory entries visited per pattern, so that a mistyped pattern still terminates.
pub(super) const ENTRIES_MAX: usize = 1_000_000;

/// The number of cached entries above which no listing is added, so that `**` does not hold a large
/// tree in memory.
const CACHED_ENTRIES_MAX: usize = 100_000;

/// How long a directory must have been unchanged for its listing to be reused. A second change in the
/// same tick of the filesystem's clock leaves its timestamps as they are.
const UNCHANGED_MIN: Duration = Duration::from_secs(2);

/// How often all listings expire. Timestamps do not show a change to the target of a symlink, and
/// network filesystems may cache them.
const RELIST_INTERVAL: Duration = Duration::from_secs(10);

/// Directory listings. A search never sees the changes that follow its first use of a listing.
#[derive(Debug, Default)]
pub struct DirectoryCache {
    /// Keyed by the bytes of the path, which hash faster than its components.
    listings: HashMap<OsString, CachedListing>,
    entries: usize,
    /// The number of the current search.
    search: u64,
    /// Only directories that last changed by this time are reused. `None` if there is only one search.
    changed_by: Option<SystemTime>,
    expires: Option<Instant>,
}

#[derive(Debug)]
struct CachedListing {
    listing: Arc<DirectoryListing>,
    /// The last search that read or verified it.
    search: u64,
}

#[derive(Debug, Default)]
pub(super) struct DirectoryListing {
    directory: PathBuf,
    /// `None` if later searches must not reuse the listing.
    version: Option<DirectoryVersion>,
    pub(super) entries: Vec<(String, EntryKind)>,
    /// Why the listing is incomplete.
    pub(super) error: Option<io::Error>,
}

/// The type of an entry, after following symlinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryKind {
    File,
    Directory,
    /// A special file, or an entry that has not been inspected.
    Other,
    /// An entry that cannot be inspected, such as a broken symlink.
    Broken,
}

/// The identity and timestamps of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DirectoryVersion {
    device: u64,
    inode: u64,
    modified: SystemTime,
    /// Unlike `modified`, it follows a `chmod` and cannot be set back.
    status_changed: SystemTime,
}

impl DirectoryVersion {
    fn read(directory: &Path) -> Option<Self> {
        let metadata = fs::metadata(directory).ok()?;
        let status_changed = Duration::new(
            metadata.ctime().try_into().ok()?,
            metadata.ctime_nsec().try_into().ok()?,
        );
        Some(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            modified: metadata.modified().ok()?,
            status_changed: UNIX_EPOCH.checked_add(status_changed)?,
        })
    }
}

impl DirectoryCache {
    /// Starts a search that sees the changes so far.
    pub(super) fn begin_search(&mut self) {
        // File timestamps come from the system clock, even if `clock::now` is set.
        self.begin_search_at(Instant::now(), SystemTime::now());
    }

    fn begin_search_at(&mut self, now: Instant, system_time: SystemTime) {
        self.search += 1;
        self.changed_by = system_time.checked_sub(UNCHANGED_MIN);
        if self.expires.is_none_or(|expires| expires <= now) {
            self.expires = Some(now + RELIST_INTERVAL);
            self.listings = HashMap::new();
            self.entries = 0;
        }
    }

    pub(super) fn list(&mut self, directory: &Path) -> Arc<DirectoryListing> {
        if let Some(listing) = self.get(directory) {
            return listing;
        }

        let has_capacity = self.entries < CACHED_ENTRIES_MAX;
        let changed_by = self.changed_by.filter(|_| has_capacity);
        let listing = Arc::new(DirectoryListing::read(directory, changed_by));
        if has_capacity {
            self.entries += listing.weight();
            let cached = CachedListing {
                listing: listing.clone(),
                search: self.search,
            };
            self.listings.insert(directory.into(), cached);
        }
        listing
    }

    /// Whether [`Self::list`] would return this listing again.
    pub(super) fn is_current(&mut self, listing: &Arc<DirectoryListing>) -> bool {
        self.get(&listing.directory)
            .is_some_and(|cached| Arc::ptr_eq(&cached, listing))
    }

    /// Returns the cached listing, or removes it if it may be outdated.
    fn get(&mut self, directory: &Path) -> Option<Arc<DirectoryListing>> {
        let key = directory.as_os_str();
        let cached = self.listings.get_mut(key)?;
        if cached.search == self.search || cached.listing.is_unchanged() {
            cached.search = self.search;
            return Some(cached.listing.clone());
        }
        self.entries -= cached.listing.weight();
        self.listings.remove(key);
        None
    }
}

impl DirectoryListing {
    fn read(directory: &Path, changed_by: Option<SystemTime>) -> Self {
        // The version is read first, so that a change during the listing outdates it.
        let version = changed_by.and_then(|time| {
            DirectoryVersion::read(directory)
                .filter(|version| version.modified.max(version.status_changed) <= time)
        });
        let mut entries = Vec::new();
        let error = read_entries(directory, &mut entries).err();
        // An error can end, and a link's target can appear, without a change to this directory.
        let is_complete =
            error.is_none() && entries.iter().all(|(_, kind)| *kind != EntryKind::Broken);
        Self {
            directory: directory.to_owned(),
            version: version.filter(|_| is_complete),
            entries,
            error,
        }
    }

    /// Whether later searches may reuse it.
    pub(super) fn is_reusable(&self) -> bool {
        self.version.is_some()
    }

    fn is_unchanged(&self) -> bool {
        self.is_reusable() && self.version == DirectoryVersion::read(&self.directory)
    }

    /// How much it counts towards [`CACHED_ENTRIES_MAX`].
    fn weight(&self) -> usize {
        self.entries.len() + 1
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
            Ok(_) => EntryKind::Other,
            Err(_) => EntryKind::Broken,
        };
        entries.push((name, kind));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
