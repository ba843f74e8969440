//! Inspects, checks and exports a WAL that no process has open. Only [`repair`] and [`adopt`]
//! modify the disk.

mod adopt;
mod check;
mod repair;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use tokio::sync::oneshot;

pub use adopt::{
    Adopted, FindRemainder, QueueRemainders, Remainder, adopt, adopt_in_order, adopt_telling,
};
pub use check::{Check, check};
pub use repair::{Repaired, repair};

use crate::error::{CommitError, OpenError};
use crate::format::metadata::FORMAT;
use crate::format::record::Record;
use crate::format::segment;
use crate::format::version;
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::dedup::Committed;
use crate::index::dispatch::ReadRange;
use crate::log::fetch;
use crate::log::stats::{self, QueueStats};
use crate::options::{Options, READ_CHUNK_BYTES};
use crate::recovery;
use crate::recovery::corruption::Corruption;
use crate::recovery::load;
use crate::recovery::quarantine;
use crate::recovery::replay::{self, ReplayResult};
use crate::recovery::salvage;
use crate::store::high_watermark::{HighWatermark, WatermarkValue};
use crate::store::lock::{self, DirectoryLock, LockError};
use crate::store::manifest_watermark::ManifestWatermark;
use crate::store::{RocksStore, StoreError};

/// An error of an offline operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OfflineError {
    /// The directory contains no WAL.
    NoLog {
        /// The directory.
        path: PathBuf,
    },
    /// The WAL is open in another process, or has a newer format.
    Open(OpenError),
    /// The WAL must be repaired before it can be read.
    Damaged {
        /// The directory.
        path: PathBuf,
        /// RocksDB's error message.
        reason: String,
    },
    /// The queue does not exist.
    NoQueue {
        /// The requested name.
        queue: String,
    },
    /// A file system operation failed.
    Failed {
        /// The operation and its error.
        reason: String,
    },
}

impl fmt::Display for OfflineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLog { path } => write!(
                f,
                "no WAL found in {}; specify the storage path that the gateway uses, which it logs \
                 at startup",
                path.display()
            ),
            Self::Open(error) => error.fmt(f),
            Self::Damaged { path, reason } => write!(
                f,
                "the WAL in {} cannot be read before it is repaired: {reason}",
                path.display()
            ),
            Self::NoQueue { queue } => {
                write!(
                    f,
                    "there is no queue {queue:?}; list the WAL to see their names"
                )
            }
            Self::Failed { reason } => f.write_str(reason),
        }
    }
}

impl std::error::Error for OfflineError {}

impl From<OpenError> for OfflineError {
    fn from(error: OpenError) -> Self {
        Self::Open(error)
    }
}

/// The contents of a WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The format version.
    pub format: u32,
    /// Whether it was closed cleanly.
    pub closed: bool,
    /// The total size of its files.
    pub disk_bytes: u64,
    /// Its queues, by name.
    pub queues: Vec<QueueContents>,
    /// The streams, each of which stores the records for one set of queues.
    pub streams: Vec<StreamContents>,
    /// Its persistent counters, by name.
    pub tallies: Vec<(String, u64)>,
    /// Stored deduplication keys, which may have expired.
    pub request_keys: u64,
    /// Quarantined corrupt files.
    pub quarantined: Vec<PathBuf>,
}

/// A queue and its progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueContents {
    /// Its statistics.
    pub stats: QueueStats,
    /// All sequences below this are acknowledged.
    pub cursor: u64,
}

/// A set of queues and the records stored for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamContents {
    /// Its ID.
    pub id: u32,
    /// Its queues, by name.
    pub queues: Vec<String>,
    /// The sequence of its last record.
    pub last: u64,
    /// Everything ever appended to it.
    pub total: Counts,
    /// The part that is pending in at least one queue.
    pub owed: Counts,
}

/// A record yielded by [`export`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedRecord {
    /// Its sequence number, unique in the WAL.
    pub sequence: u64,
    /// The record as it was appended.
    pub record: Record,
}

/// The result of [`export`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    /// The amount exported.
    pub counts: Counts,
    /// The corruptions found while reading.
    pub damage: Vec<Corruption>,
}

/// A WAL opened read-only.
struct ReadOnlyWal {
    path: PathBuf,
    store: RocksStore,
    index: WalIndex,
    replayed: ReplayResult,
    /// The high watermark, if it is readable.
    watermark: Option<WatermarkValue>,
    /// Acknowledged sequences missing from the end.
    missing: u64,
    format: u32,
    request_keys: u64,
    _lock: DirectoryLock,
}

/// Whether a directory contains a WAL.
pub fn exists(path: &Path) -> bool {
    recovery::store_path(path).is_dir() || path.join(segment::DIRECTORY).is_dir()
}

/// Whether this process may write to the existing WAL in `path`.
pub fn is_writable(path: &Path) -> bool {
    !matches!(DirectoryLock::acquire(path), Err(LockError::Failed(_)))
}

/// Locks the WAL after checking that it exists, is not in use and has a supported format.
fn lock_directory(path: &Path) -> Result<DirectoryLock, OfflineError> {
    let store = recovery::store_path(path);
    if !exists(path) {
        return Err(OfflineError::NoLog {
            path: path.to_owned(),
        });
    }

    let locked = || OpenError::Locked {
        path: path.to_owned(),
    };
    let lock = DirectoryLock::acquire_existing(path).map_err(|error| match error {
        LockError::Taken => OfflineError::Open(locked()),
        LockError::Failed(error) => io_failure("cannot lock the WAL", &error),
    })?;
    if lock::is_store_held(&store) {
        return Err(locked().into());
    }

    version::check(path)?;
    Ok(lock)
}

impl ReadOnlyWal {
    fn new(path: &Path) -> Result<Self, OfflineError> {
        let lock = lock_directory(path)?;
        let corruption_error = |error: StoreError| OfflineError::Damaged {
            path: path.to_owned(),
            reason: error.message,
        };

        let options = Options::new(path);
        let has_false_headers = salvage::has_false_recycled_headers(&recovery::store_path(path));
        if has_false_headers
            .map_err(|error| io_failure("cannot inspect RocksDB's log files", &error))?
        {
            let reason = "a corrupt log file prevents RocksDB from opening the store";
            return Err(corruption_error(StoreError::other(reason)));
        }

        let store_path = recovery::store_path(path);
        if let Some(truncation) = ManifestWatermark::find_truncation(&store_path) {
            return Err(corruption_error(StoreError::other(&truncation.to_string())));
        }
        if let Some((file, _)) = recovery::foreign::find_files(&store_path, "log").first() {
            let reason = format!("{} belongs to another WAL", file.display());
            return Err(corruption_error(StoreError::other(&reason)));
        }

        let store = RocksStore::open_to_read(&store_path, &options).map_err(corruption_error)?;
        let open_error = |error: StoreError| OpenError::Failed {
            path: path.to_owned(),
            reason: error.message,
        };
        load::check_format(&store, open_error)?;

        let watermark = HighWatermark::peek(&recovery::high_watermark_path(path));
        let acknowledged = watermark.map_or(0, |watermark| watermark.sequence);
        let replayed = replay::replay(path, &store, acknowledged).map_err(corruption_error)?;
        let metadata = store.read_metadata().map_err(corruption_error)?;
        let mut loaded = load::parse(metadata).map_err(corruption_error)?;
        load::reconcile_bulk_files(&store, acknowledged, &mut loaded).map_err(corruption_error)?;
        let missing = (acknowledged + 1).saturating_sub(loaded.next_ids.sequence);
        let keys = store.request_keys().map_err(corruption_error)?;

        // Only the file records format 3, but the file can be missing.
        let format = version::check(path)?.max(loaded.format);

        Ok(Self {
            path: path.to_owned(),
            format: format.unwrap_or(FORMAT),
            index: WalIndex::load(loaded),
            // Eight bytes for the time, sixteen for each key.
            request_keys: keys.iter().map(|(_, value)| value.len() as u64 / 16).sum(),
            store,
            replayed,
            watermark,
            missing,
            _lock: lock,
        })
    }

    fn contents(&mut self) -> Contents {
        self.load_queue_ages();
        let index = &self.index;
        let name = |id: &u32| Some(index.queues.get(id)?.name.to_string());
        let mut queues: Vec<QueueContents> = index
            .queues
            .values()
            .map(|queue| QueueContents {
                stats: stats::collect_queue_stats(index, queue),
                cursor: queue.cursor(),
            })
            .collect();
        queues.sort_by(|a, b| a.stats.name.cmp(&b.stats.name));

        let streams = index.streams.iter().map(|(id, stream)| StreamContents {
            id: *id,
            queues: stream.members.iter().filter_map(name).collect(),
            last: stream.head.sequence,
            total: stream.head.total,
            owed: stream.head.total - self.slowest_cursor(*id).1,
        });

        let mut counters: Vec<(String, u64)> = index
            .counters
            .all()
            .map(|(_, name, count)| (name.to_owned(), count))
            .collect();
        counters.sort();

        Contents {
            format: self.format,
            closed: self.watermark.is_some_and(|watermark| watermark.closed),
            disk_bytes: directory_bytes(&self.path),
            queues,
            streams: streams.collect(),
            tallies: counters,
            request_keys: self.request_keys,
            quarantined: quarantine::list_directories(&self.path),
        }
    }

    /// Reads the acceptance time of each queue's first record.
    fn load_queue_ages(&mut self) {
        for queue in self.index.queues.values_mut() {
            for stream in queue.cursors.keys() {
                let first = self.store.first(*stream, queue.next).ok().flatten();
                let first = first.and_then(|(key, value)| {
                    crate::format::record::StoredRecord::open(key, value).ok()
                });
                let first = first.map(|stored| stored.accepted());
                queue.unread_since = [queue.unread_since, first].into_iter().flatten().min();
            }
        }
    }

    /// The sequence up to which all queues of a stream have acknowledged, and the amount below it.
    fn slowest_cursor(&self, stream: u32) -> (u64, Counts) {
        let members = self.index.streams.get(&stream).into_iter();
        let members = members.flat_map(|stream| &stream.members);
        let cursors = members.filter_map(|member| {
            let queue = self.index.queues.get(member)?;
            Some((queue.cursor(), queue.cursors.get(&stream)?.below))
        });
        cursors
            .min_by_key(|(cursor, below)| (below.records, *cursor))
            .unwrap_or_default()
    }
}

/// Lists the contents of a WAL.
///
/// # Errors
/// The WAL does not exist, is in use, has a newer format, or must be repaired.
pub fn list(path: &Path) -> Result<Contents, OfflineError> {
    Ok(ReadOnlyWal::new(path)?.contents())
}

/// Visits a queue's pending records, oldest first. They remain pending.
///
/// # Errors
/// As for [`list`]; also if the queue does not exist or `visit` fails.
pub fn export(
    path: &Path,
    queue: &str,
    mut visit: impl FnMut(ExportedRecord) -> io::Result<()>,
) -> Result<Exported, OfflineError> {
    let wal = ReadOnlyWal::new(path)?;
    let no_queue = || OfflineError::NoQueue {
        queue: queue.to_owned(),
    };
    let id = wal.index.queue_id(queue).ok_or_else(no_queue)?;
    let state = wal.index.queues.get(&id).ok_or_else(no_queue)?;

    let mut range = ReadRange {
        streams: state.cursors.keys().copied().collect(),
        from: state.next,
        to: wal.index.visible,
        bytes: READ_CHUNK_BYTES,
    };

    let mut exported = Exported::default();
    while range.from < range.to {
        let chunk = fetch::merge(&wal.store, &range, &mut exported.damage);
        let chunk = chunk.map_err(|error| OfflineError::Failed {
            reason: format!("cannot read the WAL: {}", error.message),
        })?;
        for stored in &chunk.records {
            let record = ExportedRecord {
                sequence: stored.key.sequence,
                record: stored.record(),
            };
            visit(record)
                .map_err(|error| io_failure("cannot write the exported records", &error))?;
            exported.counts += stored.counts;
        }
        range.from = chunk.end;
    }
    Ok(exported)
}

/// Waits until a commit is durable.
fn wait_for_commit(
    submitted: Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError>,
) -> Result<Committed, CommitError> {
    let stopped = || CommitError::Unavailable("the WAL is closed".to_owned());
    let reply = submitted?;
    // Block on a separate thread, because the caller's thread may be driving a runtime.
    let result = std::thread::scope(|scope| scope.spawn(|| reply.blocking_recv()).join());
    let result = result.map_err(|_| stopped())?;
    result.unwrap_or_else(|_| Err(stopped()))
}

fn io_failure(action: &str, error: &io::Error) -> OfflineError {
    OfflineError::Failed {
        reason: format!("{action}: {error}"),
    }
}

/// The total size of all files below a directory.
fn directory_bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else {
        return 0;
    };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    });
    sizes.sum()
}
