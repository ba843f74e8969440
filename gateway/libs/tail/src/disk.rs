//! The filesystem interface. Tests use an in-memory implementation.

use std::{
    ffi::OsString,
    fs::{File, Metadata},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, MetadataExt},
    },
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use rustix::{
    fs::SeekFrom,
    io::Errno,
    process::{Resource, getrlimit},
};
use xxhash_rust::xxh64::xxh64;

/// A filesystem whose files are read while others write them. Calls may block.
pub trait FileSystem: Send + Sync + 'static {
    /// An open file, which stays readable after it is renamed or deleted.
    type File: Send + Sync + 'static;

    /// Returns the metadata of the file at `path`.
    ///
    /// # Errors
    /// If there is no regular file.
    fn stat(&self, path: &Path) -> io::Result<FileStat>;

    /// Opens the file at `path`.
    ///
    /// # Errors
    /// If the file is missing or unreadable.
    fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// Returns the current metadata of an open file.
    ///
    /// # Errors
    /// If the filesystem fails.
    fn stat_open(&self, file: &Self::File) -> io::Result<FileStat>;

    /// Reads at `offset` and returns the number of bytes read, which is 0 at the end.
    ///
    /// # Errors
    /// If reading fails.
    fn read(&self, file: &Self::File, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Returns the first offset at or after `offset` that is not in a hole, if the filesystem can
    /// tell.
    fn next_data(&self, _file: &Self::File, offset: u64) -> u64 {
        offset
    }

    /// Lists the names in a directory.
    ///
    /// # Errors
    /// If the directory cannot be read.
    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>>;

    /// Returns when an entry of the directory was last created, renamed or removed, in Unix
    /// nanoseconds.
    ///
    /// # Errors
    /// If the directory is missing.
    fn renamed(&self, directory: &Path) -> io::Result<u64>;

    /// Resolves the symlinks in `path`.
    ///
    /// # Errors
    /// If the path does not exist.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;
}

/// File metadata. Times are in Unix nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStat {
    /// The device and inode combined into one number, which is never 0.
    pub id: u64,
    pub size: u64,
    pub modified: u64,
    /// The creation time, if known.
    pub born: Option<u64>,
    /// The number of hard links, which is 0 for a deleted file.
    pub links: u64,
}

/// The host's filesystem.
#[derive(Clone, Copy, Debug)]
pub struct HostFileSystem;

/// An open file. When descriptors run short it is reopened for each read, because a process without
/// free descriptors cannot make connections either.
#[derive(Debug)]
pub struct FileHandle {
    held: Option<File>,
    path: PathBuf,
    /// [`FileStat::id`].
    id: u64,
}

impl FileHandle {
    /// Keeps the file open only if its descriptor is below `descriptors_max`. The kernel assigns
    /// the lowest free number, so that number measures usage.
    fn new(path: &Path, file: File, descriptors_max: u64) -> io::Result<Self> {
        let id = FileStat::from_metadata(&file.metadata()?)?.id;
        let is_held = u64::try_from(file.as_raw_fd()).is_ok_and(|number| number < descriptors_max);
        Ok(Self {
            held: is_held.then_some(file),
            path: path.to_owned(),
            id,
        })
    }

    /// Runs `work` on the file. If it is not held open and its path now names another file, this
    /// fails with `ESTALE`, as on a network filesystem.
    fn with<T>(&self, work: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        if let Some(file) = &self.held {
            return work(file);
        }
        self.stat()?;
        let file = File::open(&self.path)?;
        if FileStat::from_metadata(&file.metadata()?)?.id == self.id {
            work(&file)
        } else {
            Err(Errno::STALE.into())
        }
    }

    fn stat(&self) -> io::Result<FileStat> {
        if let Some(file) = &self.held {
            return FileStat::from_metadata(&file.metadata()?);
        }
        let found = HostFileSystem.stat(&self.path);
        found
            .ok()
            .filter(|stat| stat.id == self.id)
            .ok_or_else(|| Errno::STALE.into())
    }
}

impl FileStat {
    fn from_metadata(metadata: &Metadata) -> io::Result<Self> {
        if !metadata.is_file() {
            let kind = if metadata.is_dir() {
                "a directory"
            } else {
                "a special file"
            };
            let message = format!("expected a regular file, found {kind}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&metadata.dev().to_le_bytes());
        bytes[8..].copy_from_slice(&metadata.ino().to_le_bytes());
        Ok(Self {
            id: xxh64(&bytes, 0).max(1),
            size: metadata.len(),
            modified: metadata.modified().map_or(0, nanoseconds),
            born: metadata.created().ok().map(nanoseconds),
            links: metadata.nlink(),
        })
    }
}

/// Converts `time` to Unix nanoseconds.
#[must_use]
pub fn nanoseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

impl FileSystem for HostFileSystem {
    type File = FileHandle;

    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        FileStat::from_metadata(&std::fs::metadata(path)?)
    }

    fn open(&self, path: &Path) -> io::Result<FileHandle> {
        // Opening a FIFO would block until there is a writer.
        self.stat(path)?;
        let limit = getrlimit(Resource::Nofile).current;
        FileHandle::new(path, File::open(path)?, limit.unwrap_or(u64::MAX) / 2)
    }

    fn stat_open(&self, file: &FileHandle) -> io::Result<FileStat> {
        file.stat()
    }

    fn read(&self, file: &FileHandle, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        file.with(|file| file.read_at(into, offset))
    }

    fn next_data(&self, file: &FileHandle, offset: u64) -> u64 {
        let next = file.with(
            |file| match rustix::fs::seek(file, SeekFrom::Data(offset)) {
                // The hole extends to the end of the file.
                Err(Errno::NXIO) => Ok(file.metadata()?.len()),
                found => Ok(found?),
            },
        );
        next.unwrap_or(offset)
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let entries = std::fs::read_dir(directory)?.flatten();
        Ok(entries.map(|entry| entry.file_name()).collect())
    }

    fn renamed(&self, directory: &Path) -> io::Result<u64> {
        Ok(nanoseconds(std::fs::metadata(directory)?.modified()?))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        std::fs::canonicalize(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_files_that_are_not_held_open() {
        let directory = std::env::temp_dir().join(format!("follow-handle-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let [path, renamed] = ["app.log", "app.log.1"].map(|name| directory.join(name));
        for (most, is_held) in [(u64::MAX, true), (0, false)] {
            std::fs::write(&path, "one\ntwo\n").unwrap();
            let handle = FileHandle::new(&path, File::open(&path).unwrap(), most).unwrap();
            assert_eq!(handle.held.is_some(), is_held);
            let mut bytes = [0; 8];
            assert_eq!(HostFileSystem.read(&handle, 4, &mut bytes).unwrap(), 4);
            assert_eq!(&bytes[..4], b"two\n");
            assert_eq!(
                HostFileSystem.stat_open(&handle).unwrap(),
                HostFileSystem.stat(&path).unwrap()
            );

            std::fs::rename(&path, &renamed).unwrap();
            for is_present in [false, true] {
                let read = HostFileSystem
                    .read(&handle, 0, &mut bytes)
                    .map_err(|error| error.kind());
                let stale = Err(io::ErrorKind::StaleNetworkFileHandle);
                assert_eq!(read, if is_held { Ok(8) } else { stale }, "{is_present}");
                assert_eq!(HostFileSystem.stat_open(&handle).is_ok(), is_held);
                std::fs::write(&path, "another\n").unwrap();
            }
        }
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
