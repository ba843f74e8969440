//! The errors of opening the WAL, committing to it, and using a queue.

use std::fmt;
use std::path::PathBuf;

/// Why a WAL could not be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// Another process has the WAL open.
    Locked {
        /// The WAL directory.
        path: PathBuf,
    },
    /// A newer version of Corten wrote it.
    NewerFormat {
        /// The format version on disk.
        found: u32,
        /// The newest format that this version reads.
        supported: u32,
    },
    /// The file system or RocksDB returned an error.
    Failed {
        /// The WAL directory.
        path: PathBuf,
        /// The operation and its error.
        reason: String,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Locked { path } => write!(
                f,
                "the WAL in {} is in use by another process; stop that process, or use a \
                 different storage path",
                path.display()
            ),
            Self::NewerFormat { found, supported } => write!(
                f,
                "the WAL was written in format {found} by a newer version; this one reads formats \
                 up to {supported}: run the newer version, or start with an empty storage path"
            ),
            Self::Failed { path, reason } => {
                write!(f, "cannot open the WAL in {}: {reason}", path.display())
            }
        }
    }
}

impl std::error::Error for OpenError {}

/// Why a commit was refused. None of it will be delivered, except after `Unavailable`, when it may
/// have reached the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitError {
    /// A queue is at one of its limits until its destination accepts data.
    QueueFull {
        /// The queue's name.
        queue: String,
    },
    /// The budget of the WAL, or a queue's fair share of it, is used up.
    LogFull,
    /// A destination with a large backlog must wait until compaction has freed disk space.
    CompactionBehind,
    /// Free disk space is below the reserve.
    DiskFull,
    /// The WAL temporarily cannot write, for this reason. It recovers automatically.
    Unavailable(String),
    /// The queue was removed, for example by a reload.
    QueueRemoved {
        /// The queue's name.
        queue: String,
    },
    /// The commit exceeds a limit, and retrying will not help.
    TooLarge {
        /// The limit, in bytes, records or items.
        limit: u64,
    },
}

impl CommitError {
    /// Whether the same commit may succeed later.
    pub fn is_retryable(&self) -> bool {
        !matches!(self, Self::TooLarge { .. })
    }

    /// Whether a destination has no space in the WAL, although others may have.
    pub fn is_share_full(&self) -> bool {
        matches!(self, Self::LogFull | Self::CompactionBehind)
    }
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::QueueFull { queue } => write!(
                f,
                "the queue {queue:?} is full; retry when its destination has accepted queued \
                 data"
            ),
            Self::LogFull => f.write_str(
                "the WAL is full for this destination or tenant; retry when the backend has accepted queued data",
            ),
            Self::CompactionBehind => f.write_str(
                "compaction of the WAL is behind, so a destination with a large backlog accepts no \
                 data; retry when it has caught up",
            ),
            Self::DiskFull => f.write_str(
                "the disk of the WAL is full; free some space, and writing resumes \
                 automatically",
            ),
            Self::Unavailable(reason) => write!(f, "the WAL cannot write at the moment: {reason}"),
            Self::QueueRemoved { queue } => write!(f, "the queue {queue:?} was removed"),
            Self::TooLarge { limit } => {
                write!(
                    f,
                    "the data is larger than the limit of {limit}; send it in smaller requests"
                )
            }
        }
    }
}

impl std::error::Error for CommitError {}

/// Why a queue could not be opened, read or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The WAL was closed.
    Closed,
    /// The queue was removed, or never existed.
    NoQueue {
        /// The queue's name.
        queue: String,
    },
    /// The queue's only reader is in use.
    ReaderTaken {
        /// The queue's name.
        queue: String,
    },
    /// The name is empty or too long.
    BadName {
        /// The limit, in bytes.
        limit: usize,
    },
    /// The store returned this error. The operation can be retried.
    Store(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the WAL is closed"),
            Self::NoQueue { queue } => write!(f, "there is no queue {queue:?}"),
            Self::ReaderTaken { queue } => write!(f, "the queue {queue:?} already has a reader"),
            Self::BadName { limit } => {
                write!(f, "a queue's name must have between 1 and {limit} bytes")
            }
            Self::Store(reason) => write!(f, "the WAL cannot be read at the moment: {reason}"),
        }
    }
}

impl std::error::Error for Error {}
