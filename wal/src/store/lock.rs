//! One process at a time.
//!
//! RocksDB locks its own directory, but only once it has begun to open it. What is done before that,
//! and what the offline tools do beside it, needs a lock as well; and one that holds inside a
//! process too, which RocksDB's does not.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

/// The file that is locked, in the directory of the log. It stays there and is empty.
const LOCK: &str = "lock";

/// Holds a log's directory until it is dropped.
#[derive(Debug)]
pub(crate) struct Lock {
    file: Option<File>,
}

/// Why a directory could not be locked.
#[derive(Debug)]
pub(crate) enum LockError {
    /// Somebody else has it.
    Taken,
    Failed(io::Error),
}

impl Lock {
    /// Locks the directory of a log that is to be written to.
    pub(crate) fn take(path: &Path) -> Result<Self, LockError> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK))
            .map_err(LockError::Failed)?;
        Self::of(file)
    }

    /// Locks the directory of a log that is only read, and makes no file for that: without one,
    /// nobody of this version has it open.
    pub(crate) fn take_quietly(path: &Path) -> Result<Self, LockError> {
        match File::open(path.join(LOCK)) {
            Ok(file) => Self::of(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self { file: None }),
            Err(error) => Err(LockError::Failed(error)),
        }
    }

    fn of(file: File) -> Result<Self, LockError> {
        match file.try_lock() {
            Ok(()) => Ok(Self { file: Some(file) }),
            Err(TryLockError::WouldBlock) => Err(LockError::Taken),
            // A file system without locks: there is RocksDB's own, which is of another kind.
            Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => {
                Ok(Self { file: Some(file) })
            }
            Err(TryLockError::Error(error)) => Err(LockError::Failed(error)),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough: a process that is being started holds it until it runs.
        let unlocked = self.file.as_ref().map(File::unlock);
        if let Some(Err(error)) = unlocked {
            tracing::debug!(%error, "cannot unlock the directory of the WAL");
        }
    }
}

/// Whether a process holds RocksDB's own lock, as one of an older version would that has no other.
/// Not to be asked by a process that has this store open: asking would let its lock go.
pub(crate) fn is_store_held(store: &Path) -> bool {
    let Ok(file) = File::options()
        .read(true)
        .write(true)
        .open(store.join("LOCK"))
    else {
        return false;
    };
    let held = rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive);
    matches!(
        held,
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_held_by_one_at_a_time() {
        let folder = tempfile::tempdir().unwrap();
        drop(Lock::take_quietly(folder.path()).unwrap());
        assert!(
            !folder.path().join(LOCK).exists(),
            "reading leaves no trace"
        );
        let held = Lock::take(folder.path()).unwrap();
        for again in [Lock::take(folder.path()), Lock::take_quietly(folder.path())] {
            assert!(matches!(again, Err(LockError::Taken)));
        }
        drop(held);
        drop(Lock::take(folder.path()).unwrap());
        assert!(!is_store_held(folder.path()));
    }
}
