//! Inspects, checks and exports a WAL that no process has open. Only [`repair`] and [`adopt`]
//! modify the disk.

mod adopt;
mod check;
mod repair;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use tokio::sync::oneshot;

pub use adopt::{Adopted, adopt, adopt_in_order, adopt_telling};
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
                "no WAL found in {}; specify the storage path that the gateway uses",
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
    marked: Option<WatermarkValue>,
    /// Acknowledged sequences missing from the end.
    missing: u64,
    format: u32,
    request_keys: u64,
    _lock: DirectoryLock,
}

/// Locks the WAL after checking that it exists, is not in use and has a supported format.
fn claim(path: &Path) -> Result<DirectoryLock, OfflineError> {
    let store = recovery::store_path(path);
    if !store.is_dir() && !path.join(segment::FOLDER).is_dir() {
        return Err(OfflineError::NoLog {
            path: path.to_owned(),
        });
    }
    let locked = || OpenError::Locked {
        path: path.to_owned(),
    };
    let lock = DirectoryLock::take_quietly(path).map_err(|error| match error {
        LockError::Taken => OfflineError::Open(locked()),
        LockError::Failed(error) => failed("cannot lock the WAL", &error),
    })?;
    if lock::is_store_held(&store) {
        return Err(locked().into());
    }
    version::check(path)?;
    Ok(lock)
}

impl ReadOnlyWal {
    fn new(path: &Path) -> Result<Self, OfflineError> {
        let lock = claim(path)?;
        let damaged = |error: StoreError| OfflineError::Damaged {
            path: path.to_owned(),
            reason: error.message,
        };
        let options = Options::new(path);
        let mined = salvage::is_mined(&recovery::store_path(path));
        if mined.map_err(|error| failed("cannot inspect RocksDB's log files", &error))? {
            let reason = "a corrupt log file prevents RocksDB from opening the store";
            return Err(damaged(StoreError::other(reason)));
        }

        let store_path = recovery::store_path(path);
        if let Some(truncation) = ManifestWatermark::find_truncation(&store_path) {
            return Err(damaged(StoreError::other(&truncation.to_string())));
        }
        if let Some((file, _)) = recovery::foreign::find_files(&store_path, "log").first() {
            let reason = format!("{} belongs to another WAL", file.display());
            return Err(damaged(StoreError::other(&reason)));
        }

        let store = RocksStore::open_to_read(&store_path, &options).map_err(damaged)?;
        let refused = |error: StoreError| OpenError::Failed {
            path: path.to_owned(),
            reason: error.message,
        };
        load::check_format(&store, refused)?;
        let marked = HighWatermark::peek(&recovery::mark_path(path));
        let acknowledged = marked.map_or(0, |marked| marked.sequence);
        let replayed = replay::replay(path, &store, acknowledged).map_err(damaged)?;
        let notes = store.notes().map_err(damaged)?;
        let mut loaded = load::parse(notes).map_err(damaged)?;
        load::compare(&store, acknowledged, &mut loaded).map_err(damaged)?;
        let missing = (acknowledged + 1).saturating_sub(loaded.clock.sequence);
        let keys = store.request_keys().map_err(damaged)?;
        Ok(Self {
            path: path.to_owned(),
            format: loaded.format.unwrap_or(FORMAT),
            index: WalIndex::load(loaded),
            // Eight bytes for the time, sixteen for each key.
            request_keys: keys.iter().map(|(_, note)| note.len() as u64 / 16).sum(),
            store,
            replayed,
            marked,
            missing,
            _lock: lock,
        })
    }

    fn contents(&mut self) -> Contents {
        self.learn_ages();
        let index = &self.index;
        let name = |id: &u32| Some(index.queues.get(id)?.name.to_string());
        let mut queues: Vec<QueueContents> = index
            .queues
            .values()
            .map(|queue| QueueContents {
                stats: stats::of_queue(index, queue),
                cursor: queue.cursor(),
            })
            .collect();
        queues.sort_by(|a, b| a.stats.name.cmp(&b.stats.name));
        let streams = index.streams.iter().map(|(id, stream)| StreamContents {
            id: *id,
            queues: stream.members.iter().filter_map(name).collect(),
            last: stream.head.sequence,
            total: stream.head.total,
            owed: stream.head.total - self.settled(*id).1,
        });
        let mut tallies: Vec<(String, u64)> = index
            .tallies
            .all()
            .map(|(_, name, count)| (name.to_owned(), count))
            .collect();
        tallies.sort();
        Contents {
            format: self.format,
            closed: self.marked.is_some_and(|marked| marked.closed),
            disk_bytes: directory_bytes(&self.path),
            queues,
            streams: streams.collect(),
            tallies,
            request_keys: self.request_keys,
            quarantined: quarantine::kept(&self.path),
        }
    }

    /// Reads the acceptance time of each queue's first record.
    fn learn_ages(&mut self) {
        for queue in self.index.queues.values_mut() {
            for stream in queue.below.keys() {
                let first = self.store.first(*stream, queue.next).ok().flatten();
                let first = first.and_then(|(place, value)| {
                    crate::format::record::StoredRecord::open(place, value).ok()
                });
                let first = first.map(|stored| stored.accepted_ms);
                queue.unread_ms = [queue.unread_ms, first].into_iter().flatten().min();
            }
        }
    }

    /// The sequence up to which all queues of a stream have acknowledged, and the amount below it.
    fn settled(&self, stream: u32) -> (u64, Counts) {
        let members = self.index.streams.get(&stream).into_iter();
        let members = members.flat_map(|stream| &stream.members);
        let places = members.filter_map(|member| {
            let queue = self.index.queues.get(member)?;
            Some((queue.cursor(), queue.below.get(&stream)?.below))
        });
        places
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
    let opened = ReadOnlyWal::new(path)?;
    let none = || OfflineError::NoQueue {
        queue: queue.to_owned(),
    };
    let id = opened.index.queue_id(queue).ok_or_else(none)?;
    let state = opened.index.queues.get(&id).ok_or_else(none)?;
    let mut reading = ReadRange {
        streams: state.below.keys().copied().collect(),
        from: state.next,
        to: opened.index.visible,
        bytes: READ_CHUNK_BYTES,
    };
    let mut exported = Exported::default();
    while reading.from < reading.to {
        let chunk = fetch::merge(&opened.store, &reading, &mut exported.damage);
        let chunk = chunk.map_err(|error| OfflineError::Failed {
            reason: format!("cannot read the WAL: {}", error.message),
        })?;
        for stored in &chunk.records {
            let record = ExportedRecord {
                sequence: stored.place.sequence,
                record: stored.record(),
            };
            visit(record).map_err(|error| failed("cannot write the exported records", &error))?;
            exported.counts += stored.counts;
        }
        reading.from = chunk.end;
    }
    Ok(exported)
}

/// Waits until a commit is durable.
fn wait(
    submitted: Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError>,
) -> Result<Committed, CommitError> {
    let stopped = || CommitError::Unavailable("the WAL is closed".to_owned());
    let reply = submitted?;
    // Block on a separate thread, because the caller's thread may be driving a runtime.
    let answer = std::thread::scope(|scope| scope.spawn(|| reply.blocking_recv()).join());
    let answer = answer.map_err(|_| stopped())?;
    answer.unwrap_or_else(|_| Err(stopped()))
}

fn failed(doing: &str, error: &io::Error) -> OfflineError {
    OfflineError::Failed {
        reason: format!("{doing}: {error}"),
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
