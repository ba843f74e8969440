//! Makes a WAL openable and restores intact records that follow a corruption.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{OfflineError, io_failure, lock_directory, wait_for_commit};
use crate::format::record::StoredRecord;
use crate::index::counts::Counts;
use crate::index::dedup::RequestKey;
use crate::log::queue::{Queue, QueueSet};
use crate::log::{Append, CommitOptions, Wal};
use crate::options::{Options, QueueLimits};
use crate::recovery::Recovery;
use crate::recovery::quarantine;
use crate::recovery::rebuild;
use crate::recovery::salvage::{self, SalvagedData};

/// How long restored records are deduplicated. An interrupted repair may be repeated much later.
const REQUEST_KEY_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// The result of [`repair`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    /// The result of recovery.
    pub recovery: Recovery,
    /// The amount restored from corrupt log files to the end of the queues.
    pub salvaged: Counts,
    /// Records in those files that had already been delivered or dropped.
    pub settled: u64,
    /// An upper bound of the acknowledged sequences that are permanently lost. It includes the
    /// sequences of refused commits.
    pub lost: u64,
    /// Where the corrupt files are kept. Nothing is deleted.
    pub quarantined: Vec<PathBuf>,
}

/// Opens a WAL as the gateway would, which quarantines corrupt files, and then salvages their
/// records. Each is appended to its queues with its original acceptance time.
///
/// # Errors
/// The WAL does not exist, is in use or has a newer format, or a disk operation fails.
pub fn repair(path: &Path) -> Result<Repaired, OfflineError> {
    drop(lock_directory(path)?);
    let mut options = Options::new(path);
    // A repair must also work on a full disk.
    options.disk_reserve_bytes = 0;
    options.request_age = REQUEST_KEY_AGE;

    let wal = Wal::open(options)?;
    let mut repaired = Repaired {
        recovery: wal.recovery().clone(),
        lost: wal.recovery().lost,
        ..Repaired::default()
    };

    for directory in quarantine::list_directories(path) {
        let Some((first, last)) = quarantine::read_lost_range(&directory) else {
            continue;
        };
        let salvage = salvage::read(&directory, |sequence| (first..=last).contains(&sequence))
            .map_err(|error| io_failure("cannot read the quarantined RocksDB log files", &error))?;
        restore_records(&wal, salvage, (first, last), &mut repaired)?;
        quarantine::mark_salvaged(&directory)
            .map_err(|error| io_failure("cannot mark the quarantined files as salvaged", &error))?;
    }

    repaired.quarantined = quarantine::list_directories(path);
    wal.close();
    Ok(repaired)
}

/// Appends the salvaged records between two sequences to their queues.
fn restore_records(
    wal: &Wal,
    salvage: SalvagedData,
    (first, last): (u64, u64),
    repaired: &mut Repaired,
) -> Result<(), OfflineError> {
    let mut queues: BTreeMap<u32, Queue> = BTreeMap::new();
    let mut found_records = 0;
    for (sequence, stored) in &salvage.records {
        found_records += 1;
        let pending = pending_queues(wal, &salvage, stored);
        if pending.is_empty() {
            repaired.settled += 1;
            continue;
        }

        let mut set = Vec::new();
        for (id, name) in pending {
            let queue = match queues.get(&id) {
                Some(queue) => queue.clone(),
                None => wal.queue(&name, QueueLimits::default()).map_err(|error| {
                    OfflineError::Failed {
                        reason: format!("cannot open the queue {name:?}: {error}"),
                    }
                })?,
            };
            queues.insert(id, queue.clone());
            set.push(queue);
        }

        let append = Append {
            queues: QueueSet::from(set),
            record: stored.record(),
        };
        // The key makes a repeated repair idempotent.
        let result = wait_for_commit(wal.submit(
            CommitOptions {
                key: Some(restore_request_key(*sequence)),
                ..CommitOptions::default()
            },
            vec![append],
            Vec::new(),
        ));
        result.map_err(|error| OfflineError::Failed {
            reason: format!("cannot restore a record: {error}"),
        })?;
        repaired.salvaged += stored.counts;
    }

    repaired.lost += (last - first + 1).saturating_sub(found_records);
    Ok(())
}

/// The queues in which a record is still pending, according to the corrupt files. Streams and
/// queues that these do not mention are looked up in the store.
fn pending_queues(
    wal: &Wal,
    salvage: &SalvagedData,
    stored: &StoredRecord,
) -> BTreeMap<u32, String> {
    let members = salvage
        .streams
        .get(&stored.key.stream)
        .cloned()
        .or_else(|| wal.stream_members(stored.key.stream));
    let Some(members) = members else {
        return BTreeMap::from([(u32::MAX, rebuild::RECOVERED.to_owned())]);
    };

    let mut pending = BTreeMap::new();
    for member in members {
        let name = salvage.queues.get(&member).cloned();
        let Some(name) = name.or_else(|| wal.queue_name(member)) else {
            // The queue was removed.
            continue;
        };
        let cursor = salvage.cursors.get(&member).copied().unwrap_or(0);
        if stored.key.sequence >= cursor {
            pending.insert(member, name);
        }
    }
    pending
}

/// A key that differs from those of all other records and client requests.
fn restore_request_key(sequence: u64) -> RequestKey {
    let prefix = u128::from_le_bytes(*b"put back\0\0\0\0\0\0\0\0");
    RequestKey(prefix | u128::from(sequence) << 64)
}
