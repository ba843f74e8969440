//! Makes a WAL openable and restores intact records that follow a corruption.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{OfflineError, claim, failed, wait};
use crate::format::record::StoredRecord;
use crate::index::counts::Counts;
use crate::index::dedup::RequestKey;
use crate::log::queue::{Queue, QueueSet};
use crate::log::{Append, Wal};
use crate::options::{Options, QueueLimits};
use crate::recovery::Recovery;
use crate::recovery::quarantine;
use crate::recovery::rebuild;
use crate::recovery::salvage::{self, SalvagedData};

/// How long restored records are deduplicated. An interrupted repair may be repeated much later.
const REMEMBERED: Duration = Duration::from_secs(365 * 24 * 3600);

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
    drop(claim(path)?);
    let mut options = Options::new(path);
    // A repair must also work on a full disk.
    options.disk_reserve_bytes = 0;
    options.request_age = REMEMBERED;
    let log = Wal::open(options)?;
    let mut repaired = Repaired {
        recovery: log.recovery().clone(),
        lost: log.recovery().lost,
        ..Repaired::default()
    };
    for kept in quarantine::kept(path) {
        let Some((first, last)) = quarantine::lost(&kept) else {
            continue;
        };
        let salvage = salvage::read(&kept, |sequence| (first..=last).contains(&sequence))
            .map_err(|error| failed("cannot read the quarantined RocksDB log files", &error))?;
        put_back(&log, salvage, (first, last), &mut repaired)?;
        quarantine::settle(&kept)
            .map_err(|error| failed("cannot mark the quarantined files as salvaged", &error))?;
    }
    repaired.quarantined = quarantine::kept(path);
    log.close();
    Ok(repaired)
}

/// Appends the salvaged records between two sequences to their queues.
fn put_back(
    log: &Wal,
    salvage: SalvagedData,
    (first, last): (u64, u64),
    repaired: &mut Repaired,
) -> Result<(), OfflineError> {
    let mut queues: BTreeMap<u32, Queue> = BTreeMap::new();
    let mut found = 0;
    for (sequence, stored) in &salvage.records {
        found += 1;
        let owing = pending_queues(log, &salvage, stored);
        if owing.is_empty() {
            repaired.settled += 1;
            continue;
        }
        let mut set = Vec::new();
        for (id, name) in owing {
            let queue = match queues.get(&id) {
                Some(queue) => queue.clone(),
                None => log.queue(&name, QueueLimits::default()).map_err(|error| {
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
        let done = wait(log.submit(Some(key(*sequence)), vec![append], Vec::new()));
        done.map_err(|error| OfflineError::Failed {
            reason: format!("cannot restore a record: {error}"),
        })?;
        repaired.salvaged += stored.counts;
    }
    repaired.lost += (last - first + 1).saturating_sub(found);
    Ok(())
}

/// The queues in which a record is still pending, according to the corrupt files. Streams and
/// queues that these do not mention are looked up in the store.
fn pending_queues(
    log: &Wal,
    salvage: &SalvagedData,
    stored: &StoredRecord,
) -> BTreeMap<u32, String> {
    let members = salvage
        .streams
        .get(&stored.place.stream)
        .cloned()
        .or_else(|| log.stream_members(stored.place.stream));
    let Some(members) = members else {
        return BTreeMap::from([(u32::MAX, rebuild::RECOVERED.to_owned())]);
    };
    let mut owing = BTreeMap::new();
    for member in members {
        let name = salvage.queues.get(&member).cloned();
        let Some(name) = name.or_else(|| log.queue_name(member)) else {
            // The queue was removed.
            continue;
        };
        let cursor = salvage.cursors.get(&member).copied().unwrap_or(0);
        if stored.place.sequence >= cursor {
            owing.insert(member, name);
        }
    }
    owing
}

/// A key that differs from those of all other records and client requests.
fn key(sequence: u64) -> RequestKey {
    let mark = u128::from_le_bytes(*b"put back\0\0\0\0\0\0\0\0");
    RequestKey(mark | u128::from(sequence) << 64)
}
