//! Making a log openable, and putting back what is whole behind damage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{OfflineError, claim, failed, wait};
use crate::format::record::Stored;
use crate::index::counts::Counts;
use crate::index::dedup::RequestKey;
use crate::log::queue::{Queue, QueueSet};
use crate::log::{Append, Log};
use crate::options::{Options, QueueLimits};
use crate::recovery::Recovery;
use crate::recovery::quarantine;
use crate::recovery::rebuild;
use crate::recovery::salvage::{self, Salvage};

/// How long it is remembered what was put back: a repair that was interrupted may be done again much
/// later.
const REMEMBERED: Duration = Duration::from_secs(365 * 24 * 3600);

/// What [`repair`] did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    /// What was found when the log was opened.
    pub recovery: Recovery,
    /// What was put back from damaged log files, at the end of its queues.
    pub salvaged: Counts,
    /// Records found there that had been delivered or dropped already.
    pub settled: u64,
    /// Acknowledged sequences that are lost for good, as far as can be told: a sequence that was given
    /// to a refused commit counts as well.
    pub lost: u64,
    /// Where damaged files are kept. Nothing was deleted.
    pub quarantined: Vec<PathBuf>,
}

/// Opens a log as the gateway would, which puts damaged files aside, and then puts back what can be
/// got out of them: each record at the end of its queues, with the time at which it was accepted.
///
/// # Errors
/// There is no log, a process has it open, it is of a newer version, or the disk refuses.
pub fn repair(path: &Path) -> Result<Repaired, OfflineError> {
    drop(claim(path)?);
    let mut options = Options::new(path);
    // Whoever repairs a log on a full disk wants it repaired.
    options.disk_reserve_bytes = 0;
    options.request_age = REMEMBERED;
    let log = Log::open(options)?;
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
            .map_err(|error| failed("cannot read the damaged log files", &error))?;
        put_back(&log, salvage, (first, last), &mut repaired)?;
        quarantine::settle(&kept)
            .map_err(|error| failed("cannot note that the records are put back", &error))?;
    }
    repaired.quarantined = quarantine::kept(path);
    log.close();
    Ok(repaired)
}

/// Appends what was found between two sequences to the queues it was for.
fn put_back(
    log: &Log,
    salvage: Salvage,
    (first, last): (u64, u64),
    repaired: &mut Repaired,
) -> Result<(), OfflineError> {
    let mut queues: BTreeMap<u32, Queue> = BTreeMap::new();
    let mut found = 0;
    for (sequence, stored) in &salvage.records {
        found += 1;
        let owing = owing(log, &salvage, stored);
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
        // A repair that was interrupted and is done again puts nothing back twice.
        let done = wait(log.submit(Some(key(*sequence)), vec![append], Vec::new()));
        done.map_err(|error| OfflineError::Failed {
            reason: format!("cannot put a record back: {error}"),
        })?;
        repaired.salvaged += stored.counts;
    }
    repaired.lost += (last - first + 1).saturating_sub(found);
    Ok(())
}

/// The queues that a record is still owed to, as far as the damaged files tell. A stream or a queue
/// of which they do not speak is in the store.
fn owing(log: &Log, salvage: &Salvage, stored: &Stored) -> BTreeMap<u32, String> {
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
            // It was removed.
            continue;
        };
        let cursor = salvage.cursors.get(&member).copied().unwrap_or(0);
        if stored.place.sequence >= cursor {
            owing.insert(member, name);
        }
    }
    owing
}

/// A key that no other record and no client's request has.
fn key(sequence: u64) -> RequestKey {
    let mark = u128::from_le_bytes(*b"put back\0\0\0\0\0\0\0\0");
    RequestKey(mark | u128::from(sequence) << 64)
}
