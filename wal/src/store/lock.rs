//! The exclusive lock on a WAL directory.
//!
//! RocksDB's own lock is not enough: it does not cover the work before RocksDB is opened or the
//! offline tools, and it does not exclude other users in the same process.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

/// The lock file in the WAL directory. It is empty and never removed.
const LOCK: &str = "lock";

/// Holds the lock until dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    file: Option<File>,
}

/// Why a directory could not be locked.
#[derive(Debug)]
pub(crate) enum LockError {
    /// The lock is already held.
    Taken,
    Failed(io::Error),
}

impl DirectoryLock {
    /// Locks a WAL for writing.
    pub(crate) fn acquire(path: &Path) -> Result<Self, LockError> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK))
            .map_err(LockError::Failed)?;
        Self::lock_file(file)
    }

    /// Locks a WAL for reading without creating the lock file. If the file is missing, nothing is
    /// locked, and only [`is_store_held`] detects a process that has the WAL open.
    pub(crate) fn acquire_existing(path: &Path) -> Result<Self, LockError> {
        match File::open(path.join(LOCK)) {
            Ok(file) => Self::lock_file(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self { file: None }),
            Err(error) => Err(LockError::Failed(error)),
        }
    }

    fn lock_file(file: File) -> Result<Self, LockError> {
        match file.try_lock() {
            Ok(()) => Ok(Self { file: Some(file) }),
            Err(TryLockError::WouldBlock) => Err(LockError::Taken),
            // The file system has no such locks. RocksDB's lock, which is of a different kind,
            // still applies.
            Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => {
                Ok(Self { file: Some(file) })
            }
            Err(TryLockError::Error(error)) => Err(LockError::Failed(error)),
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough, because a forked child holds the descriptor until it execs.
        let unlocked = self.file.as_ref().map(File::unlock);
        if let Some(Err(error)) = unlocked {
            tracing::debug!(%error, "cannot unlock the directory of the WAL");
        }
    }
}

/// Whether a process holds RocksDB's lock. This keeps the offline tools from changing a running WAL
/// whose lock file was deleted, or whose file system has no `flock`. Must not be called while this
/// process has the store open, because that would release its lock.
pub(crate) fn is_store_held(store: &Path) -> bool {
    let Ok(file) = File::options()
        .read(true)
        .write(true)
        .open(store.join("LOCK"))
    else {
        return false;
    };

    let result =
        rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive);
    matches!(
        result,
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        drop(DirectoryLock::acquire_existing(directory.path()).unwrap());
        assert!(
            !directory.path().join(LOCK).exists(),
            "a read lock creates no file"
        );
        let result = DirectoryLock::acquire(directory.path()).unwrap();
        for again in [
            DirectoryLock::acquire(directory.path()),
            DirectoryLock::acquire_existing(directory.path()),
        ] {
            assert!(matches!(again, Err(LockError::Taken)));
        }
        drop(result);
        drop(DirectoryLock::acquire(directory.path()).unwrap());
        assert!(!is_store_held(directory.path()));
    }
}
