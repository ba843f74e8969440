//! Looking at a log that no process has open: what it holds, whether it is whole, and getting the
//! data out of it. Only [`repair`] and [`adopt`] change anything on the disk.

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

use crate::book::Book;
use crate::counts::Counts;
use crate::damage::Damage;
use crate::delivery::Reading;
use crate::error::{CommitError, OpenError};
use crate::load;
use crate::lock::{self, Lock, LockError};
use crate::mark::{Mark, Marked};
use crate::notes::FORMAT;
use crate::once::Committed;
use crate::options::{Options, READ_CHUNK_BYTES};
use crate::record::Record;
use crate::replay::{self, Replayed};
use crate::stats::{self, QueueStats};
use crate::store::{Store, StoreError};
use crate::{fetch, format, quarantine, recovery, salvage, segment};

/// Why nothing can be said of a log, or done with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OfflineError {
    /// There is no log in this directory.
    NoLog {
        /// The directory.
        path: PathBuf,
    },
    /// It cannot be opened: a process has it open, or it is of a newer version.
    Open(OpenError),
    /// It cannot be read before it is repaired.
    Damaged {
        /// The directory.
        path: PathBuf,
        /// RocksDB's words.
        reason: String,
    },
    /// There is no such queue.
    NoQueue {
        /// The name that was asked for.
        queue: String,
    },
    /// The file system refused.
    Failed {
        /// What was being done, and what was said.
        reason: String,
    },
}

impl fmt::Display for OfflineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLog { path } => write!(
                f,
                "there is no log in {}; name the storage path that the gateway runs with",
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

/// What is in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The version of its format.
    pub format: u32,
    /// Whether it was closed properly.
    pub closed: bool,
    /// Bytes of its files.
    pub disk_bytes: u64,
    /// Its queues, by name.
    pub queues: Vec<QueueContents>,
    /// Its streams: the sets of queues that records are stored for.
    pub streams: Vec<StreamContents>,
    /// Its tallies, by name.
    pub tallies: Vec<(String, u64)>,
    /// Requests whose repetition would be recognised, if their time is not over.
    pub request_keys: u64,
    /// Damaged files that were put aside.
    pub quarantined: Vec<PathBuf>,
}

/// A queue, and how far it has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueContents {
    /// Its account.
    pub stats: QueueStats,
    /// Everything below this sequence is settled.
    pub cursor: u64,
}

/// A set of queues, and the records that are stored for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamContents {
    /// Its number.
    pub id: u32,
    /// Its queues, by name.
    pub queues: Vec<String>,
    /// The sequence of its last record.
    pub last: u64,
    /// All it ever had.
    pub total: Counts,
    /// What some queue still owes of it.
    pub owed: Counts,
}

/// A record on its way out of the log, as [`export`] hands it over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedRecord {
    /// Its number, unique in the log.
    pub sequence: u64,
    /// What was appended.
    pub record: Record,
}

/// What [`export`] has handed over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    /// How much.
    pub counts: Counts,
    /// What could not be read.
    pub damage: Vec<Damage>,
}

/// A log that is open for reading.
struct Opened {
    path: PathBuf,
    store: Store,
    book: Book,
    replayed: Replayed,
    /// What the mark says, if it can be read.
    marked: Option<Marked>,
    /// Acknowledged sequences that are gone from the end.
    missing: u64,
    format: u32,
    request_keys: u64,
    _lock: Lock,
}

/// Makes sure that there is a log, that nobody has it open and that it is of no newer version.
fn claim(path: &Path) -> Result<Lock, OfflineError> {
    let store = recovery::store_path(path);
    if !store.is_dir() && !path.join(segment::FOLDER).is_dir() {
        return Err(OfflineError::NoLog {
            path: path.to_owned(),
        });
    }
    let locked = || OpenError::Locked {
        path: path.to_owned(),
    };
    let lock = Lock::take_quietly(path).map_err(|error| match error {
        LockError::Taken => OfflineError::Open(locked()),
        LockError::Failed(error) => failed("cannot lock the WAL", &error),
    })?;
    if lock::is_store_held(&store) {
        return Err(locked().into());
    }
    format::check(path)?;
    Ok(lock)
}

impl Opened {
    fn new(path: &Path) -> Result<Self, OfflineError> {
        let lock = claim(path)?;
        let damaged = |error: StoreError| OfflineError::Damaged {
            path: path.to_owned(),
            reason: error.message,
        };
        let options = Options::new(path);
        let mined = salvage::is_mined(&recovery::store_path(path));
        if mined.map_err(|error| failed("cannot look into the log files", &error))? {
            let reason = "a log file is damaged so that nothing can be read until it is changed";
            return Err(damaged(StoreError::other(reason)));
        }
        let store = Store::open_to_read(&recovery::store_path(path), &options).map_err(damaged)?;
        let refused = |error: StoreError| OpenError::Failed {
            path: path.to_owned(),
            reason: error.message,
        };
        load::check_format(&store, refused)?;
        let marked = Mark::peek(&recovery::mark_path(path));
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
            book: Book::load(loaded),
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
        let book = &self.book;
        let name = |id: &u32| Some(book.queues.get(id)?.name.to_string());
        let mut queues: Vec<QueueContents> = book
            .queues
            .values()
            .map(|queue| QueueContents {
                stats: stats::of_queue(book, queue),
                cursor: queue.cursor(),
            })
            .collect();
        queues.sort_by(|a, b| a.stats.name.cmp(&b.stats.name));
        let streams = book.streams.iter().map(|(id, stream)| StreamContents {
            id: *id,
            queues: stream.members.iter().filter_map(name).collect(),
            last: stream.head.sequence,
            total: stream.head.total,
            owed: stream.head.total - self.settled(*id).1,
        });
        let mut tallies: Vec<(String, u64)> = book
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

    /// Learns how old the first record of each queue is.
    fn learn_ages(&mut self) {
        for queue in self.book.queues.values_mut() {
            for stream in queue.below.keys() {
                let first = self.store.first(*stream, queue.next).ok().flatten();
                let first =
                    first.and_then(|(place, value)| crate::record::Stored::open(place, value).ok());
                let first = first.map(|stored| stored.accepted_ms);
                queue.unread_ms = [queue.unread_ms, first].into_iter().flatten().min();
            }
        }
    }

    /// What every queue of a stream is done with: the sequence up to which, and how much.
    fn settled(&self, stream: u32) -> (u64, Counts) {
        let members = self.book.streams.get(&stream).into_iter();
        let members = members.flat_map(|stream| &stream.members);
        let places = members.filter_map(|member| {
            let queue = self.book.queues.get(member)?;
            Some((queue.cursor(), queue.below.get(&stream)?.below))
        });
        places
            .min_by_key(|(cursor, below)| (below.records, *cursor))
            .unwrap_or_default()
    }
}

/// Says what is in a log.
///
/// # Errors
/// There is no log, a process has it open, it is of a newer version, or it has to be repaired.
pub fn list(path: &Path) -> Result<Contents, OfflineError> {
    Ok(Opened::new(path)?.contents())
}

/// Hands over what a queue owes, oldest first; the queue still owes it afterwards.
///
/// # Errors
/// As [`list`]; there is no such queue; or `visit` fails.
pub fn export(
    path: &Path,
    queue: &str,
    mut visit: impl FnMut(ExportedRecord) -> io::Result<()>,
) -> Result<Exported, OfflineError> {
    let opened = Opened::new(path)?;
    let none = || OfflineError::NoQueue {
        queue: queue.to_owned(),
    };
    let id = opened.book.queue_id(queue).ok_or_else(none)?;
    let state = opened.book.queues.get(&id).ok_or_else(none)?;
    let mut reading = Reading {
        streams: state.below.keys().copied().collect(),
        from: state.next,
        to: opened.book.visible,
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
            visit(record).map_err(|error| failed("cannot write what is exported", &error))?;
            exported.counts += stored.counts;
        }
        reading.from = chunk.end;
    }
    Ok(exported)
}

/// Waits until a commit is on the disk.
fn wait(
    submitted: Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError>,
) -> Result<Committed, CommitError> {
    let stopped = || CommitError::Unavailable("the WAL is closed".to_owned());
    let reply = submitted?;
    // In a thread of its own: the caller's may be one that drives a runtime.
    let answer = std::thread::scope(|scope| scope.spawn(|| reply.blocking_recv()).join());
    let answer = answer.map_err(|_| stopped())?;
    answer.unwrap_or_else(|_| Err(stopped()))
}

fn failed(doing: &str, error: &io::Error) -> OfflineError {
    OfflineError::Failed {
        reason: format!("{doing}: {error}"),
    }
}

/// The size of all files below a directory.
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
