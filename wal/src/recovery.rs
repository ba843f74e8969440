//! Opens a WAL and verifies that no acknowledged data is missing.
//!
//! The segments are replayed; after a corruption they are moved to RocksDB and started afresh. A
//! torn tail is truncated, which is safe because it was never acknowledged. But corruption can look
//! the same, and RocksDB silently drops whatever follows a corruption in its own log. So the
//! recovered end is compared with the high watermark, and each stream's last record with the
//! metadata. Neither check grows with the backlog.
//!
//! Before RocksDB touches its log files they are hard-linked into a quarantine directory, where
//! they stay if verification fails. Gaps further inside are found and counted exactly when they are
//! read.

pub(crate) mod corruption;
pub(crate) mod foreign;
mod full_disk;
pub(crate) mod load;
pub(crate) mod logfile;
pub(crate) mod quarantine;
pub(crate) mod rebuild;
pub(crate) mod replay;
pub(crate) mod salvage;

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::atomic_file::sync_directory;
use crate::clock::AgeClock;
use crate::error::OpenError;
use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{FORMAT, MetadataKey};
use crate::format::record::{RecordKey, StoredRecord};
use crate::format::version;
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::dedup::Deduplicator;
use crate::options::Options;
use crate::recovery::corruption::Corruption;
use crate::recovery::replay::ReplayResult;
use crate::recovery::salvage::SalvagedData;
use crate::store::high_watermark::HighWatermark;
use crate::store::lock::{DirectoryLock, LockError};
use crate::store::manifest_watermark::ManifestWatermark;
use crate::store::read_watermark::ReadWatermark;
use crate::store::{RecoveryMode, RocksStore, StoreError};

/// The result of recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the WAL was closed cleanly, or is new.
    pub clean: bool,
    /// Acknowledged sequences missing from the end of the WAL.
    pub missing: u64,
    /// Sequences missing from the middle of the segments.
    pub lost: u64,
    /// Streams whose last record is missing or corrupt.
    pub broken_streams: u64,
    /// Whether some data files are unreadable. Their records are counted as lost when a reader
    /// reaches them.
    pub unreadable_files: bool,
    /// Whether RocksDB had to be repaired before it could be opened.
    pub repaired: bool,
    /// All corruptions found.
    pub damage: Vec<Corruption>,
    /// Where corrupt files were quarantined.
    pub quarantined: Option<PathBuf>,
    /// Queues found.
    pub queues: usize,
    /// The pending data, counting each record once per queue.
    pub owed: Counts,
    /// How long opening took.
    pub took: Duration,
}

impl Recovery {
    /// Whether any corruption was found.
    pub fn is_damaged(&self) -> bool {
        self.missing > 0
            || self.broken_streams > 0
            || self.unreadable_files
            || self.repaired
            || !self.damage.is_empty()
    }
}

/// An opened WAL.
pub(crate) struct RecoveredWal<A> {
    pub(crate) store: RocksStore,
    pub(crate) appender: A,
    pub(crate) index: WalIndex,
    pub(crate) high_watermark: HighWatermark,
    pub(crate) clock: AgeClock,
    pub(crate) deduplicator: Deduplicator,
    pub(crate) read_watermark: ReadWatermark,
    pub(crate) recovery: Recovery,
    pub(crate) lock: DirectoryLock,
}

/// The RocksDB directory.
pub(crate) fn store_path(path: &Path) -> PathBuf {
    path.join("store")
}

/// The high watermark file.
pub(crate) fn high_watermark_path(path: &Path) -> PathBuf {
    path.join("mark")
}

/// Recovers the WAL. `resume` prepares the segments for appending, which must succeed before the
/// high watermark is reset.
pub(crate) fn open<A>(
    options: &Options,
    resume: fn(&Options, &RocksStore, &ReplayResult) -> Result<A, StoreError>,
) -> Result<RecoveredWal<A>, OpenError> {
    let started_at = Instant::now();
    let path = &options.path;
    let io_failure = |action: &'static str| {
        move |error: io::Error| OpenError::Failed {
            path: path.clone(),
            reason: match error.kind() {
                io::ErrorKind::PermissionDenied => format!(
                    "{action}: {error}; give user ID {} write access to the directory and its files",
                    rustix::process::geteuid().as_raw()
                ),
                _ => format!("{action}: {error}"),
            },
        }
    };

    create_directory(path).map_err(io_failure("cannot create the WAL directory"))?;
    let lock = DirectoryLock::acquire(path).map_err(|error| match error {
        LockError::Taken => OpenError::Locked { path: path.clone() },
        LockError::Failed(error) => io_failure("cannot lock the WAL directory")(error),
    })?;
    version::check(path)?;
    let mut high_watermark = HighWatermark::open(&high_watermark_path(path))
        .map_err(io_failure("cannot open the high watermark file"))?;

    let mut recovery = Recovery::default();
    foreign::ensure_id(&store_path(path));
    foreign::move_files(&store_path(path), "log", &mut recovery.damage).map_err(io_failure(
        "cannot move another WAL's log files out of the store",
    ))?;
    let may_flush =
        full_disk::make_space(options).map_err(io_failure("cannot free space on the full disk"))?;
    let pending_path = quarantine::link_log_files(path)
        .map_err(io_failure("cannot hard-link RocksDB's log files"))?;
    salvage::invalidate_false_headers(&store_path(path), &mut recovery.damage)
        .map_err(io_failure("cannot inspect the log files"))?;

    let store = open_store(options, &high_watermark, may_flush, &mut recovery)?;
    let open_error = |error: StoreError| open_error(options, error);
    load::check_format(&store, open_error)?;
    let mut replayed =
        replay::recover(path, &store, high_watermark.value().sequence).map_err(open_error)?;
    recovery.damage.extend(replayed.corruptions.iter().cloned());
    recovery.lost = replayed.lost;
    if recovery.repaired || !replayed.corruptions.is_empty() {
        replayed.store(&store, options).map_err(open_error)?;
    }

    let has_gaps = recovery.repaired || replayed.has_gaps;
    let loaded = load_index(
        &store,
        path,
        &high_watermark,
        has_gaps,
        &mut recovery.damage,
    );
    let (mut index, found_format) = loaded.map_err(open_error)?;

    if found_format != Some(FORMAT) {
        let metadata = vec![(MetadataKey::Format, FORMAT.to_le_bytes().to_vec())];
        let changes = AtomicWriteBatch {
            metadata,
            ..AtomicWriteBatch::default()
        };
        store.write(&changes, true).map_err(open_error)?;
    }
    version::write(path).map_err(io_failure("cannot write the format version file"))?;
    sync_directory(path).map_err(io_failure("cannot fsync the WAL directory"))?;

    let watermark = high_watermark.value();
    recovery.clean = watermark.closed || found_format.is_none();
    check_missing_tail(
        &high_watermark,
        &pending_path,
        &replayed,
        &mut index,
        &mut recovery,
    );
    if recovery.missing > 0 {
        replayed.store(&store, options).map_err(open_error)?;
        // Otherwise, if nothing is committed, the next start would report the same loss again.
        let metadata = vec![(MetadataKey::Clock, index.next_ids.encode())];
        let changes = AtomicWriteBatch {
            metadata,
            ..AtomicWriteBatch::default()
        };
        store.write(&changes, true).map_err(open_error)?;
    }

    recovery.broken_streams =
        inspect_streams(&store, &mut index, &mut recovery.damage).map_err(open_error)?;
    recovery.queues = index.queues.len();
    for queue in index.queues.values() {
        recovery.owed += index.pending(queue);
    }

    // Unreadable data files stay in place. Their records are counted as lost when a reader reaches
    // them.
    if replayed.is_stored {
        let end = index.next_ids.sequence;
        let last = (recovery.missing > 0).then(|| (end - recovery.missing, end - 1));
        quarantine::add_segments(path, &pending_path, &recovery.damage);
        recovery.quarantined =
            quarantine::commit_pending(path, &pending_path, replayed.missing_prefix.or(last));
    } else {
        quarantine::discard_pending(path, &pending_path);
    }

    let appender = resume(options, &store, &replayed).map_err(open_error)?;
    let read_watermark =
        ReadWatermark::open(path).map_err(io_failure("cannot open the read watermark file"))?;
    for (id, queue) in &mut index.queues {
        queue.restore_dispatched(read_watermark.get(*id).min(index.next_ids.sequence));
    }

    // Not the clock, which may have skipped an unfinished group in memory only.
    let heads = index.streams.values().map(|stream| stream.head.sequence);
    high_watermark
        .reset(heads.fold(watermark.sequence, u64::max))
        .map_err(io_failure("cannot fsync the high watermark file"))?;

    let clock = AgeClock::load(path, index.next_ids.sequence);
    let deduplicator = Deduplicator::load(&store, options, &clock);
    recovery.took = started_at.elapsed();
    log_recovery(
        &recovery,
        recovery.missing > 0 || replayed.missing_prefix.is_some(),
    );
    Ok(RecoveredWal {
        store,
        appender,
        index,
        high_watermark,
        clock,
        deduplicator,
        read_watermark,
        recovery,
        lock,
    })
}

/// Loads the metadata, which may be incomplete, and the format version of an existing WAL.
fn load_index(
    store: &RocksStore,
    path: &Path,
    high_watermark: &HighWatermark,
    has_gaps: bool,
    corruptions: &mut Vec<Corruption>,
) -> Result<(WalIndex, Option<u32>), StoreError> {
    if has_gaps {
        let watermark = high_watermark
            .was_found()
            .then(|| high_watermark.value().sequence);
        return Ok((
            rebuild::load(store, path, watermark, corruptions)?,
            Some(FORMAT),
        ));
    }

    let loaded = load::load(store, high_watermark.value().sequence)?;
    let format = loaded.format;
    Ok((WalIndex::load(loaded), format))
}

/// Compares the end of the WAL with the high watermark.
fn check_missing_tail(
    high_watermark: &HighWatermark,
    pending_path: &Path,
    replayed: &ReplayResult,
    index: &mut WalIndex,
    recovery: &mut Recovery,
) {
    if !high_watermark.was_found() {
        if index.next_ids.sequence > 1 {
            let description = "the high watermark is missing or corrupt, so records lost from the end \
                        of the WAL cannot be detected";
            recovery
                .damage
                .push(Corruption::new(Some("mark".into()), description));
        }
        return;
    }

    let watermark = high_watermark.value().sequence;
    let next = index.next_ids.sequence;
    recovery.missing = (watermark + 1).saturating_sub(next);
    index.next_ids.sequence = next.max(watermark + 1);
    index.visible = index.next_ids.sequence;
    if recovery.missing == 0 {
        return;
    }

    // Only locate the corruption. The records are examined by a repair.
    let salvaged = salvage::read(pending_path, |_| false).unwrap_or_else(|error| {
        tracing::warn!(%error, path = %pending_path.display(), "cannot inspect the log files");
        SalvagedData::default()
    });
    let first = salvaged.corruptions.into_iter().chain(salvaged.torn).next();
    let location = first.unwrap_or_else(|| replayed.describe_truncation());
    recovery.damage.push(Corruption {
        sequences: Some((next, watermark)),
        records: Some(recovery.missing),
        ..location
    });
}

fn log_recovery(recovery: &Recovery, may_be_repaired: bool) {
    if recovery.is_damaged() {
        tracing::error!(
            missing = recovery.missing,
            broken_streams = recovery.broken_streams,
            unreadable_files = recovery.unreadable_files,
            repaired = recovery.repaired,
            quarantined = recovery
                .quarantined
                .as_ref()
                .map(|directory| display(directory.display())),
            "detected WAL corruption during recovery"
        );
        for corruption in &recovery.damage {
            tracing::error!(damage = %corruption, "found a corrupt region in the WAL");
        }
        if may_be_repaired {
            tracing::error!(
                "to restore intact records after the corrupt region, stop the process and run \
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
        "opened the WAL"
    );
}

fn open_store(
    options: &Options,
    high_watermark: &HighWatermark,
    may_flush: bool,
    recovery: &mut Recovery,
) -> Result<RocksStore, OpenError> {
    let path = store_path(&options.path);
    let open_error = |error| open_error(options, error);
    // Without its CURRENT file, RocksDB treats the directory as empty and deletes its contents.
    let lacks_current_file = !path.join("CURRENT").exists() && has_data(&path, high_watermark);
    let truncation = ManifestWatermark::find_truncation(&path);

    for recovery_mode in [RecoveryMode::Strict, RecoveryMode::Tolerant] {
        if lacks_current_file || truncation.is_some() {
            break;
        }
        match RocksStore::open_with(&path, options, recovery_mode, may_flush).and_then(probe_store)
        {
            Ok(store) => {
                recovery.unreadable_files = recovery_mode == RecoveryMode::Tolerant;
                return Ok(store);
            }
            Err(error) if error.is_corruption => {
                let corruption = Corruption::from_store_error(&error.message);
                if !recovery.damage.contains(&corruption) {
                    recovery.damage.push(corruption);
                }
            }
            Err(error) => return Err(open_error(error)),
        }
    }

    if lacks_current_file {
        let description = "RocksDB's CURRENT file is missing";
        let file = Some("store/CURRENT".into());
        recovery.damage.push(Corruption::new(file, description));
    }
    recovery.damage.extend(truncation);

    // RocksDB checks each SST file's unique ID against the manifest, which a repair discards.
    foreign::move_files(&path, "sst", &mut recovery.damage).map_err(|error| {
        let message = format!("cannot move another WAL's SST files out of the store: {error}");
        open_error(StoreError::other(&message))
    })?;
    recovery.repaired = true;
    repair_store(&path, options).map_err(|error| OpenError::Failed {
        path: options.path.clone(),
        reason: error,
    })
}

/// Runs RocksDB's repair. It would mistake bulk files for metadata, because they do not name their
/// column family, so all files are linked elsewhere first and the bulk files are ingested again.
fn repair_store(path: &Path, options: &Options) -> Result<RocksStore, String> {
    let rescue_path = path.with_extension("rescue");
    let link = || -> io::Result<()> {
        crate::recovery::quarantine::create_private(&rescue_path)?;
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry
                .path()
                .extension()
                .is_some_and(|extension| extension == "sst")
            {
                fs::hard_link(entry.path(), rescue_path.join(entry.file_name()))?;
            }
        }
        Ok(())
    };
    let unlink = || match fs::remove_dir_all(&rescue_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };

    let link_error =
        |error: io::Error| format!("cannot link the data files for the repair: {error}");
    unlink().and_then(|()| link()).map_err(link_error)?;
    let repaired = RocksStore::repair(path, options)
        .and_then(|()| RocksStore::open(path, options, RecoveryMode::Tolerant))
        .map_err(|error| error.message)?;

    let mut files: Vec<PathBuf> = fs::read_dir(&rescue_path)
        .map_err(link_error)?
        .flatten()
        .map(|entry| entry.path())
        .collect();
    files.sort();
    repaired.adopt(&files).map_err(|error| error.message)?;
    unlink().map_err(link_error)?;
    Ok(repaired)
}

fn open_error(options: &Options, error: StoreError) -> OpenError {
    let path = options.path.clone();
    if error.is_locked {
        return OpenError::Locked { path };
    }
    OpenError::Failed {
        path,
        reason: error.message,
    }
}

/// Verifies the last record of each stream with pending data and reads the age of the first.
/// Returns the number of streams that fail verification.
fn inspect_streams(
    store: &RocksStore,
    index: &mut WalIndex,
    corruptions: &mut Vec<Corruption>,
) -> Result<u64, StoreError> {
    let mut broken = 0;
    for (id, stream) in &index.streams {
        let members: Vec<u32> = stream.members.clone();
        let has_pending = members
            .iter()
            .filter_map(|member| index.queues.get(member))
            .any(|queue| {
                queue
                    .cursors
                    .get(id)
                    .is_some_and(|cursor| cursor.below != stream.head.total)
            });
        if !has_pending {
            continue;
        }

        let key = RecordKey::new(*id, stream.head.sequence);
        let last = match store.get(key) {
            Err(error) if error.is_corruption => {
                corruptions.push(Corruption::from_store_error(&error.message));
                None
            }
            other => other?,
        };
        let last = last.and_then(|value| StoredRecord::open(key, value).ok());
        let is_intact = last.is_some_and(|last| last.total == stream.head.total);
        if !is_intact {
            broken += 1;
            let description = format!("the last record of stream {id} is missing or unreadable");
            corruptions.push(Corruption {
                sequences: Some((stream.head.sequence, stream.head.sequence)),
                ..Corruption::new(None, description)
            });
        }

        for member in members {
            let Some(queue) = index.queues.get_mut(&member) else {
                continue;
            };
            let first = match store.first(*id, queue.next) {
                Err(error) if error.is_corruption => None,
                other => other?,
            };
            let first = first.and_then(|(key, value)| StoredRecord::open(key, value).ok());
            let first = first.map(|stored| stored.accepted());
            queue.unread_since = [queue.unread_since, first].into_iter().flatten().min();
        }
    }
    Ok(broken)
}

/// Makes the directories with records accessible to their owner only: records hold payloads and
/// forwarded headers. The storage directory itself may be a mount point that others manage.
pub(crate) fn restrict_access(path: &Path) {
    for directory in [
        store_path(path),
        path.join(crate::format::segment::DIRECTORY),
    ] {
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
    // The entry in the parent directory must also survive a power failure, or the WAL is lost with
    // it.
    match path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        Some(parent) => sync_directory(parent),
        None => sync_directory(Path::new(".")),
    }
}

/// A manifest without a high watermark is left by a first start that was killed, and holds no data.
fn has_data(path: &Path, high_watermark: &HighWatermark) -> bool {
    let Ok(entries) = fs::read_dir(path) else {
        return false;
    };
    entries.flatten().any(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.ends_with(".sst")
            || name.ends_with(".log")
            || name.starts_with("MANIFEST") && high_watermark.was_found()
    })
}

/// Checks that the store's metadata parses and that its files are readable.
fn probe_store(store: RocksStore) -> Result<RocksStore, StoreError> {
    load::parse(store.read_metadata()?)?;
    store.probe()
}
