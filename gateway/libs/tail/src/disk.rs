//! What is asked of a file system. Tests have one in memory.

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

/// A file system with files that are read while others write them. Its calls may block.
pub trait Disk: Send + Sync + 'static {
    /// An open file: it can be read also when it has another name, or none.
    type File: Send + Sync + 'static;

    /// What a path leads to.
    ///
    /// # Errors
    /// If there is no file.
    fn stat(&self, path: &Path) -> io::Result<Stat>;

    /// Opens what a path leads to.
    ///
    /// # Errors
    /// If there is no file, or it may not be read.
    fn open(&self, path: &Path) -> io::Result<Self::File>;

    /// What an open file is now.
    ///
    /// # Errors
    /// If the file system does not answer.
    fn stat_open(&self, file: &Self::File) -> io::Result<Stat>;

    /// Reads bytes at an offset. How many there were; 0 is the end.
    ///
    /// # Errors
    /// If they cannot be read.
    fn read(&self, file: &Self::File, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Where the next bytes are behind an offset that are not in a hole, as far as the file system tells.
    fn next_data(&self, _file: &Self::File, offset: u64) -> u64 {
        offset
    }

    /// The names in a folder.
    ///
    /// # Errors
    /// If it cannot be read.
    fn names(&self, folder: &Path) -> io::Result<Vec<OsString>>;

    /// When a name in a folder was last made, changed or removed: nanoseconds since 1970.
    ///
    /// # Errors
    /// If there is no folder.
    fn renamed(&self, folder: &Path) -> io::Result<u64>;

    /// The path without links.
    ///
    /// # Errors
    /// If it leads nowhere.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;
}

/// What a file system says about a file. Times are nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Device and inode as one number, which is never 0.
    pub id: u64,
    pub size: u64,
    pub modified: u64,
    /// When it was made, where that is known.
    pub born: Option<u64>,
    /// How many names it has: a removed one has none.
    pub links: u64,
}

/// The file system of the machine.
#[derive(Clone, Copy, Debug)]
pub struct System;

/// An open file of the machine. Where descriptors run short it is opened only while it is read: a program that has none
/// left cannot connect to anything either.
#[derive(Debug)]
pub struct Handle {
    held: Option<File>,
    path: PathBuf,
    /// [`Stat::id`].
    id: u64,
}

impl Handle {
    /// A file that is held open if its descriptor is below a number: a new one has the lowest that is free.
    fn new(path: &Path, file: File, descriptors_max: u64) -> io::Result<Self> {
        let id = Stat::of(&file.metadata()?)?.id;
        let is_held = u64::try_from(file.as_raw_fd()).is_ok_and(|number| number < descriptors_max);
        Ok(Self {
            held: is_held.then_some(file),
            path: path.to_owned(),
            id,
        })
    }

    /// Does something with the file. If it is not held open, and another one has its path by now, it is stale like one that
    /// a network file system has forgotten.
    fn with<T>(&self, work: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        if let Some(file) = &self.held {
            return work(file);
        }
        self.stat()?;
        let file = File::open(&self.path)?;
        match Stat::of(&file.metadata()?)?.id == self.id {
            true => work(&file),
            false => Err(Errno::STALE.into()),
        }
    }

    fn stat(&self) -> io::Result<Stat> {
        if let Some(file) = &self.held {
            return Stat::of(&file.metadata()?);
        }
        let found = System.stat(&self.path);
        found
            .ok()
            .filter(|stat| stat.id == self.id)
            .ok_or_else(|| Errno::STALE.into())
    }
}

impl Stat {
    fn of(about: &Metadata) -> io::Result<Self> {
        if !about.is_file() {
            let what = if about.is_dir() {
                "a folder"
            } else {
                "no file"
            };
            let why = format!("it is {what}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&about.dev().to_le_bytes());
        bytes[8..].copy_from_slice(&about.ino().to_le_bytes());
        Ok(Self {
            id: xxh64(&bytes, 0).max(1),
            size: about.len(),
            modified: about.modified().map_or(0, nanoseconds),
            born: about.created().ok().map(nanoseconds),
            links: about.nlink(),
        })
    }
}

/// A time as nanoseconds since 1970.
#[must_use]
pub fn nanoseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

impl Disk for System {
    type File = Handle;

    fn stat(&self, path: &Path) -> io::Result<Stat> {
        Stat::of(&std::fs::metadata(path)?)
    }

    fn open(&self, path: &Path) -> io::Result<Handle> {
        // Opening a pipe would wait for a writer.
        self.stat(path)?;
        let limit = getrlimit(Resource::Nofile).current;
        Handle::new(path, File::open(path)?, limit.unwrap_or(u64::MAX) / 2)
    }

    fn stat_open(&self, file: &Handle) -> io::Result<Stat> {
        file.stat()
    }

    fn read(&self, file: &Handle, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        file.with(|file| file.read_at(into, offset))
    }

    fn next_data(&self, file: &Handle, offset: u64) -> u64 {
        let next = file.with(
            |file| match rustix::fs::seek(file, SeekFrom::Data(offset)) {
                // The hole is the end of the file.
                Err(Errno::NXIO) => Ok(file.metadata()?.len()),
                found => Ok(found?),
            },
        );
        next.unwrap_or(offset)
    }

    fn names(&self, folder: &Path) -> io::Result<Vec<OsString>> {
        let entries = std::fs::read_dir(folder)?.flatten();
        Ok(entries.map(|entry| entry.file_name()).collect())
    }

    fn renamed(&self, folder: &Path) -> io::Result<u64> {
        Ok(nanoseconds(std::fs::metadata(folder)?.modified()?))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        std::fs::canonicalize(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_need_not_be_held_open() {
        let folder = std::env::temp_dir().join(format!("follow-handle-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let [path, renamed] = ["app.log", "app.log.1"].map(|name| folder.join(name));
        for (most, is_held) in [(u64::MAX, true), (0, false)] {
            std::fs::write(&path, "one\ntwo\n").unwrap();
            let handle = Handle::new(&path, File::open(&path).unwrap(), most).unwrap();
            assert_eq!(handle.held.is_some(), is_held);
            let mut bytes = [0; 8];
            assert_eq!(System.read(&handle, 4, &mut bytes).unwrap(), 4);
            assert_eq!(&bytes[..4], b"two\n");
            assert_eq!(
                System.stat_open(&handle).unwrap(),
                System.stat(&path).unwrap()
            );

            std::fs::rename(&path, &renamed).unwrap();
            for is_there in [false, true] {
                let read = System
                    .read(&handle, 0, &mut bytes)
                    .map_err(|error| error.kind());
                let stale = Err(io::ErrorKind::StaleNetworkFileHandle);
                assert_eq!(read, if is_held { Ok(8) } else { stale }, "{is_there}");
                assert_eq!(System.stat_open(&handle).is_ok(), is_held);
                std::fs::write(&path, "another\n").unwrap();
            }
        }
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
