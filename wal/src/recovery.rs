//! Opening a log, and the proof that nothing acknowledged is missing from it.
//!
//! The segments are replayed, and after damage moved to RocksDB and begun anew. A torn end is cut off, which is right: nobody
//! was answered for it. But damage may look the same, and RocksDB drops in silence what lies behind
//! damage in its own log. So the recovered end is compared with the
//! high-water mark, and every stream's last record with what the notes say it should be. Neither
//! grows with the backlog. Before RocksDB touches its log files they are linked into a directory
//! beside it; if the proof fails they stay there. Holes further inside are found, and counted
//! exactly, when they are read.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::appender::Appender;
use crate::book::Book;
use crate::counts::Counts;
use crate::damage::Damage;
use crate::disk::sync_directory;
use crate::error::OpenError;
use crate::handed::Handed;
use crate::lock::{Lock, LockError};
use crate::mark::Mark;
use crate::notes::{FORMAT, Key};
use crate::once::Once;
use crate::options::Options;
use crate::record::{Place, Stored};
use crate::replay::{self, Replayed};
use crate::salvage::{self, Salvage};
use crate::store::{Care, Changes, Store, StoreError};
use crate::{format, load, quarantine, rescue};

/// What was found when the log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the log had been closed properly, or is new.
    pub clean: bool,
    /// Acknowledged sequences that are gone from the end of the log.
    pub missing: u64,
    /// Sequences that are gone from the middle of the segments.
    pub lost: u64,
    /// Streams whose last record is gone or damaged.
    pub broken_streams: u64,
    /// Whether there are data files that cannot be read; what they held is counted as it is missed.
    pub unreadable_files: bool,
    /// Whether RocksDB had to be repaired before it could be opened.
    pub repaired: bool,
    /// Every damaged place, by name.
    pub damage: Vec<Damage>,
    /// Where damaged files were put aside.
    pub quarantined: Option<PathBuf>,
    /// Queues found.
    pub queues: usize,
    /// What they owe, each record counted for each of its queues.
    pub owed: Counts,
    /// How long opening took.
    pub took: Duration,
}

impl Recovery {
    /// Whether anything is damaged.
    pub fn is_damaged(&self) -> bool {
        self.missing > 0
            || self.broken_streams > 0
            || self.unreadable_files
            || self.repaired
            || !self.damage.is_empty()
    }
}

/// An open log.
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) appender: Appender,
    pub(crate) book: Book,
    pub(crate) mark: Mark,
    pub(crate) once: Once,
    pub(crate) handed: Handed,
    pub(crate) recovery: Recovery,
    pub(crate) lock: Lock,
}

/// Where RocksDB lives.
pub(crate) fn store_path(path: &Path) -> PathBuf {
    path.join("store")
}

/// Where the high-water mark is.
pub(crate) fn mark_path(path: &Path) -> PathBuf {
    path.join("mark")
}

pub(crate) fn open(options: &Options) -> Result<Opened, OpenError> {
    let began = Instant::now();
    let path = &options.path;
    let failed = |doing: &'static str| {
        move |error: io::Error| OpenError::Failed {
            path: path.clone(),
            reason: format!("{doing}: {error}"),
        }
    };
    create_directory(path).map_err(failed("cannot make the directory"))?;
    let lock = Lock::take(path).map_err(|error| match error {
        LockError::Taken => OpenError::Locked { path: path.clone() },
        LockError::Failed(error) => failed("cannot lock the directory")(error),
    })?;
    format::check(path)?;
    let mut mark = Mark::open(&mark_path(path)).map_err(failed("cannot open the mark"))?;
    let aside = quarantine::put_aside(path).map_err(failed("cannot link the log files"))?;
    let mut recovery = Recovery::default();
    salvage::defuse(&store_path(path), &mut recovery.damage)
        .map_err(failed("cannot look into the log files"))?;
    let store = open_store(options, &mark, &mut recovery)?;
    let refused = |error: StoreError| refused(options, error);
    load::check_format(&store, refused)?;
    let mut replayed = replay::recover(path, &store, mark.marked().sequence).map_err(refused)?;
    recovery.damage.extend(replayed.damage.iter().cloned());
    recovery.lost = replayed.lost;
    if recovery.repaired || !replayed.damage.is_empty() {
        replayed.store(&store, options).map_err(refused)?;
    }
    let has_gaps = recovery.repaired || replayed.has_gaps;
    let loaded = load_book(&store, path, &mark, has_gaps, &mut recovery.damage);
    let (mut book, found_format) = loaded.map_err(refused)?;
    if found_format != Some(FORMAT) {
        let notes = vec![(Key::Format, FORMAT.to_le_bytes().to_vec())];
        let changes = Changes {
            notes,
            ..Changes::default()
        };
        store.write(&changes, true).map_err(refused)?;
    }
    format::write(path).map_err(failed("cannot write the format"))?;
    sync_directory(path).map_err(failed("cannot sync the directory"))?;
    let marked = mark.marked();
    recovery.clean = marked.closed || found_format.is_none();
    check_end(&mark, &aside, &replayed, &mut book, &mut recovery);
    if recovery.missing > 0 {
        replayed.store(&store, options).map_err(refused)?;
        // Or a start that takes nothing would leave the same to be found by the next.
        let notes = vec![(Key::Clock, book.clock.encode())];
        let changes = Changes {
            notes,
            ..Changes::default()
        };
        store.write(&changes, true).map_err(refused)?;
    }
    recovery.broken_streams = inspect(&store, &mut book, &mut recovery.damage).map_err(refused)?;
    recovery.queues = book.queues.len();
    for queue in book.queues.values() {
        recovery.owed += book.owed(queue);
    }
    // Data files that cannot be read stay where they are, and what they held is counted as it is missed.
    if replayed.is_stored {
        let end = book.clock.sequence;
        let last = (recovery.missing > 0).then(|| (end - recovery.missing, end - 1));
        quarantine::add_segments(path, &aside, &recovery.damage);
        recovery.quarantined = quarantine::keep(path, &aside, replayed.before.or(last));
    } else {
        quarantine::forget(path, &aside);
    }
    let appender = Appender::begin(options, &store, &replayed).map_err(refused)?;
    let handed = Handed::open(path).map_err(failed("cannot open what was handed out"))?;
    for (id, queue) in &mut book.queues {
        queue.was_handed(handed.of(*id).min(book.clock.sequence));
    }
    // Not the clock, which may have passed an unfinished group in memory alone.
    let heads = book.streams.values().map(|stream| stream.head.sequence);
    mark.reset(heads.fold(marked.sequence, u64::max))
        .map_err(failed("cannot sync the mark"))?;
    let once = Once::of(&store, options);
    recovery.took = began.elapsed();
    report(&recovery, recovery.missing > 0 || replayed.before.is_some());
    Ok(Opened {
        store,
        appender,
        book,
        mark,
        once,
        handed,
        recovery,
        lock,
    })
}

/// Loads the notes, of which some may be gone; also the format, if the log was there before.
fn load_book(
    store: &Store,
    path: &Path,
    mark: &Mark,
    has_gaps: bool,
    damage: &mut Vec<Damage>,
) -> Result<(Book, Option<u32>), StoreError> {
    if has_gaps {
        let marked = mark.was_found().then(|| mark.marked().sequence);
        return Ok((rescue::load(store, path, marked, damage)?, Some(FORMAT)));
    }
    let loaded = load::load(store, mark.marked().sequence)?;
    let format = loaded.format;
    Ok((Book::load(loaded), format))
}

/// Compares the end of the log with what was acknowledged.
fn check_end(
    mark: &Mark,
    aside: &Path,
    replayed: &Replayed,
    book: &mut Book,
    recovery: &mut Recovery,
) {
    if !mark.was_found() {
        if book.clock.sequence > 1 {
            let what = "the high-water mark is gone or damaged; whether acknowledged records are \
                        missing from the end of the WAL cannot be told";
            recovery.damage.push(Damage::new(Some("mark".into()), what));
        }
        return;
    }
    let marked = mark.marked().sequence;
    let next = book.clock.sequence;
    recovery.missing = (marked + 1).saturating_sub(next);
    book.clock.sequence = next.max(marked + 1);
    book.visible = book.clock.sequence;
    if recovery.missing == 0 {
        return;
    }
    // Whole files only: what they hold is looked at when somebody asks for a repair.
    let found = salvage::read(aside, |_| false).unwrap_or_else(|error| {
        tracing::warn!(%error, path = %aside.display(), "cannot look into the log files");
        Salvage::default()
    });
    let first = found.damage.into_iter().chain(found.torn).next();
    let place = first.unwrap_or_else(|| replayed.cut());
    recovery.damage.push(Damage {
        sequences: Some((next, marked)),
        records: Some(recovery.missing),
        ..place
    });
}

fn report(recovery: &Recovery, may_be_repaired: bool) {
    if recovery.is_damaged() {
        tracing::error!(
            missing = recovery.missing,
            broken_streams = recovery.broken_streams,
            unreadable_files = recovery.unreadable_files,
            repaired = recovery.repaired,
            quarantined = recovery
                .quarantined
                .as_ref()
                .map(|kept| display(kept.display())),
            "the WAL was damaged while it was closed"
        );
        for damage in &recovery.damage {
            tracing::error!(%damage, "a part of the WAL is damaged");
        }
        if may_be_repaired {
            tracing::error!(
                "to put back what may be whole behind the damage, stop the process and run \
                 `corten wal repair`"
            );
        }
    }
    tracing::info!(
        clean = recovery.clean,
        queues = recovery.queues,
        records = recovery.owed.records,
        items = recovery.owed.items,
        bytes = recovery.owed.bytes,
        took = ?recovery.took,
        "the WAL is open"
    );
}

fn open_store(options: &Options, mark: &Mark, recovery: &mut Recovery) -> Result<Store, OpenError> {
    let path = store_path(&options.path);
    let refused = |error| refused(options, error);
    // Without its CURRENT file RocksDB takes the directory for empty and deletes what is in it.
    let headless = !path.join("CURRENT").exists() && has_data(&path, mark);
    for care in [Care::Strict, Care::Tolerant] {
        if headless {
            break;
        }
        match Store::open(&path, options, care).and_then(Store::probe) {
            Ok(store) => {
                recovery.unreadable_files = care == Care::Tolerant;
                return Ok(store);
            }
            Err(error) if error.damage => {
                let damage = Damage::of_store(&error.message);
                if !recovery.damage.contains(&damage) {
                    recovery.damage.push(damage);
                }
            }
            Err(error) => return Err(refused(error)),
        }
    }
    if headless {
        let what = "the file that names the manifest is gone";
        let file = Some("store/CURRENT".into());
        recovery.damage.push(Damage::new(file, what));
    }
    recovery.repaired = true;
    repair(&path, options).map_err(|error| OpenError::Failed {
        path: options.path.clone(),
        reason: error,
    })
}

/// Lets RocksDB save what it can. It would take bulk files for notes, since they do not say what
/// family they are of; so all files are kept aside, and those that are bulk files handed over again.
fn repair(path: &Path, options: &Options) -> Result<Store, String> {
    let aside = path.with_extension("rescue");
    let link = || -> io::Result<()> {
        crate::quarantine::create_private(&aside)?;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry
                .path()
                .extension()
                .is_some_and(|extension| extension == "sst")
            {
                fs::hard_link(entry.path(), aside.join(entry.file_name()))?;
            }
        }
        Ok(())
    };
    let unlink = || match fs::remove_dir_all(&aside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let words = |error: io::Error| format!("cannot keep the data files aside: {error}");
    unlink().and_then(|()| link()).map_err(words)?;
    let repaired = Store::repair(path, options)
        .and_then(|()| Store::open(path, options, Care::Tolerant))
        .map_err(|error| error.message)?;
    let mut files: Vec<PathBuf> = fs::read_dir(&aside)
        .map_err(words)?
        .flatten()
        .map(|entry| entry.path())
        .collect();
    files.sort();
    repaired.adopt(&files).map_err(|error| error.message)?;
    unlink().map_err(words)?;
    Ok(repaired)
}

fn refused(options: &Options, error: StoreError) -> OpenError {
    let path = options.path.clone();
    if error.locked {
        return OpenError::Locked { path };
    }
    OpenError::Failed {
        path,
        reason: error.message,
    }
}

/// Compares the last record of each stream that owes something with what it should be, and learns
/// how old the first one is; gives the number of streams that are not as they should be.
fn inspect(store: &Store, book: &mut Book, damage: &mut Vec<Damage>) -> Result<u64, StoreError> {
    let mut broken = 0;
    for (id, stream) in &book.streams {
        let members: Vec<u32> = stream.members.clone();
        let owing = members
            .iter()
            .filter_map(|member| book.queues.get(member))
            .any(|queue| {
                queue
                    .below
                    .get(id)
                    .is_some_and(|place| place.below != stream.head.total)
            });
        if !owing {
            continue;
        }
        let place = Place::new(*id, stream.head.sequence);
        let last = match store.get(place) {
            Err(error) if error.damage => {
                damage.push(Damage::of_store(&error.message));
                None
            }
            other => other?,
        };
        let last = last.and_then(|value| Stored::open(place, value).ok());
        let whole = last.is_some_and(|last| last.total == stream.head.total);
        if !whole {
            broken += 1;
            let what = format!("the last record of stream {id} is gone or cannot be read");
            damage.push(Damage {
                sequences: Some((stream.head.sequence, stream.head.sequence)),
                ..Damage::new(None, what)
            });
        }
        for member in members {
            let Some(queue) = book.queues.get_mut(&member) else {
                continue;
            };
            let first = match store.first(*id, queue.next) {
                Err(error) if error.damage => None,
                other => other?,
            };
            let first = first.and_then(|(place, value)| Stored::open(place, value).ok());
            let first = first.map(|stored| stored.accepted_ms);
            queue.unread_ms = [queue.unread_ms, first].into_iter().flatten().min();
        }
    }
    Ok(broken)
}

/// Makes the directories with records accessible to their owner only: records hold payloads and
/// forwarded headers. The storage directory itself may be a mount point that others manage.
pub(crate) fn restrict_access(path: &Path) {
    for directory in [store_path(path), path.join(crate::segment::FOLDER)] {
        if let Err(error) = fs::set_permissions(&directory, fs::Permissions::from_mode(0o700)) {
            let directory = directory.display();
            tracing::warn!(%directory, %error, "failed to restrict access to the WAL to its owner");
        }
    }
}

fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path)?;
    // The entry in the parent must survive a power cut too, or the log is gone with it.
    match path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        Some(parent) => sync_directory(parent),
        None => sync_directory(Path::new(".")),
    }
}

/// A manifest alone is also what a first start leaves that is killed, and that has made no mark.
fn has_data(path: &Path, mark: &Mark) -> bool {
    let Ok(entries) = fs::read_dir(path) else {
        return false;
    };
    entries.flatten().any(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.ends_with(".sst")
            || name.ends_with(".log")
            || name.starts_with("MANIFEST") && mark.was_found()
    })
}
