//! Taking over what another log owes, because its node does not come back.
//!
//! Records go over in the order of their numbers, and with each group goes a count of how far that has
//! come: it is on the disk exactly when the records are. So an adoption that was interrupted goes on where
//! it ended, however often, and whatever either log has done in between. At the end the other log's queues
//! are removed, so that nobody delivers the same once more.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use super::{OfflineError, Repaired, repair, wait};
use crate::counts::Counts;
use crate::damage::Damage;
use crate::delivery::Reading;
use crate::error::Error;
use crate::fetch;
use crate::ledger::{Outcome, REQUEUED};
use crate::log::{Append, Log};
use crate::options::{Options, QueueLimits, READ_CHUNK_BYTES};
use crate::queue::Queue;
use crate::record::Stored;

/// The counter whose value tells a log from all others. It is drawn when a log is first adopted.
const IDENTITY: &str = "identity";

/// What [`adopt`] did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adopted {
    /// What was taken over, this time.
    pub taken: Counts,
    /// What had to be repaired before.
    pub repaired: Repaired,
    /// What could not be read.
    pub damage: Vec<Damage>,
}

/// Appends what the log in `from` owes to the queues of the same names in the log in `path`, and empties it.
/// Each record is taken over once, also if this is interrupted and done again. What can be repaired in
/// `from` is repaired first.
///
/// # Errors
/// There is no log in `from`, a process has one of the two open, one is of a newer version, or the disk
/// refuses.
pub fn adopt(path: &Path, from: &Path) -> Result<Adopted, OfflineError> {
    adopt_telling(path, from, &|_, _| {})
}

/// The same, telling now and then how many steps of how many are done.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_telling(
    path: &Path,
    from: &Path,
    tell: &dyn Fn(u64, u64),
) -> Result<Adopted, OfflineError> {
    adopt_in_order(path, from, &|_| false, tell)
}

/// Like [`adopt_telling`], but the queues whose names `is_ordered` accepts end up sorted by the
/// time of acceptance: their own pending records are written again between the adopted ones.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_in_order(
    path: &Path,
    from: &Path,
    is_ordered: &dyn Fn(&str) -> bool,
    tell: &dyn Fn(u64, u64),
) -> Result<Adopted, OfflineError> {
    let folder = |path: &Path| path.canonicalize().ok();
    if folder(path).is_some_and(|here| Some(here) == folder(from)) {
        let reason = format!("{} cannot take itself over", path.display());
        return Err(OfflineError::Failed { reason });
    }
    let mut adopted = Adopted {
        repaired: repair(from)?,
        ..Adopted::default()
    };
    let mut options = Options::new(from);
    // It is only emptied.
    options.disk_reserve_bytes = 0;
    let (source, identity) = identified(&options)?;
    let log = Log::open(Options::new(path))?;
    take_over(&log, &source, identity, is_ordered, &mut adopted, tell)?;
    for queue in source.queues() {
        source
            .remove_queue(&queue.name)
            .map_err(|error| refused("empty the other log", &error))?;
    }
    source.close();
    log.close();
    Ok(adopted)
}

/// Opens a log with the number that tells it from others, which is on the disk then.
fn identified(options: &Options) -> Result<(Log, u64), OfflineError> {
    let tally = |log: &Log| {
        let tally = log.tally(IDENTITY);
        tally.map_err(|error| refused("tell the other log from others", &error))
    };
    let log = Log::open(options.clone())?;
    let identity = tally(&log)?;
    if identity.get() == 0 {
        identity.add(RandomState::new().hash_one(&options.path) >> 1 | 1);
        drop(identity);
        // Closing it syncs everything.
        log.close();
        let log = Log::open(options.clone())?;
        let identity = tally(&log)?.get();
        return Ok((log, identity));
    }
    let identity = identity.get();
    Ok((log, identity))
}

fn take_over(
    log: &Log,
    source: &Log,
    identity: u64,
    is_ordered: &dyn Fn(&str) -> bool,
    adopted: &mut Adopted,
    tell: &dyn Fn(u64, u64),
) -> Result<(), OfflineError> {
    let doing = "adopt the other WAL's queued data";
    let counter = |name: String| log.tally(&name).map_err(|error| refused(doing, &error));
    let progress = counter(format!("adopted {identity:016x}"))?;
    let mut foreign = Pending::of(source, log, &|_| true);
    foreign.reading.from = foreign.reading.from.max(progress.get());

    let has_backlog = source
        .queues()
        .into_iter()
        .filter(|queue| queue.records > 0);
    let merged: HashSet<_> = has_backlog
        .map(|queue| queue.name)
        .filter(|name| is_ordered(name))
        .collect();
    let mut own = Pending::of(log, log, &|name| merged.contains(name));
    // An interrupted run must not take the records that it has already merged for unmerged ones.
    let boundary = counter(format!("adopted {identity:016x} before"))?;
    let mut new_boundary = own.reading.to;
    if boundary.get() > 0 {
        (own.reading.to, new_boundary) = (boundary.get(), 0);
    }

    let first = foreign.reading.from;
    loop {
        tell(
            foreign.reading.from - first,
            foreign.reading.to.saturating_sub(first),
        );
        let (mut appends, mut taken, mut bytes) = (Vec::new(), Counts::default(), 0);
        let (mut requeued, mut done) = (Vec::new(), progress.get());
        while bytes < READ_CHUNK_BYTES as u64 {
            let times = (
                own.next_time(&mut adopted.damage)?,
                foreign.next_time(&mut adopted.damage)?,
            );
            let is_own = match times {
                (Some(own), Some(foreign)) => own < foreign,
                (own, _) => own.is_some(),
            };
            let side = if is_own { &mut own } else { &mut foreign };
            let Some(stored) = side.records.pop_front() else {
                break;
            };
            let Some(append) = side.heirs.append(&stored)? else {
                continue;
            };
            bytes += stored.counts.bytes;
            if is_own {
                requeued.push((append.queues.clone(), stored));
            } else {
                taken += stored.counts;
                done = stored.place.sequence + 1;
            }
            appends.push(append);
        }
        if appends.is_empty() {
            return Ok(());
        }
        let counted = vec![
            (progress.clone(), done - progress.get()),
            (boundary.clone(), std::mem::take(&mut new_boundary)),
        ];
        wait(log.submit(None, appends, counted)).map_err(|error| OfflineError::Failed {
            reason: format!("cannot {doing}: {error}"),
        })?;
        adopted.taken += taken;
        let mut book = log.shared().book();
        for (queues, stored) in requeued {
            for &id in queues.ids() {
                book.hand_out(id, &stored);
                book.settle(
                    id,
                    stored.place.sequence,
                    Outcome::Dropped { reason: REQUEUED },
                );
            }
        }
    }
}

/// The pending records of one WAL, in the order of their sequence numbers.
struct Pending<'a> {
    wal: &'a Log,
    reading: Reading,
    records: VecDeque<Stored>,
    heirs: Heirs<'a>,
}

impl<'a> Pending<'a> {
    /// The records of the queues of `wal` that `is_wanted` accepts, to be appended to `target`.
    fn of(wal: &'a Log, target: &'a Log, is_wanted: &dyn Fn(&str) -> bool) -> Self {
        let mut heirs = Heirs::of(wal, target);
        heirs.queues.retain(|_, (name, _)| is_wanted(name));
        let mut reading = wal.owed_reading(READ_CHUNK_BYTES);
        let has_wanted =
            |members: &Vec<u32>| members.iter().any(|id| heirs.queues.contains_key(id));
        reading
            .streams
            .retain(|stream| heirs.streams.get(stream).is_some_and(has_wanted));
        Self {
            wal,
            reading,
            records: VecDeque::new(),
            heirs,
        }
    }

    /// When the next record was accepted, or `None` at the end.
    fn next_time(&mut self, damage: &mut Vec<Damage>) -> Result<Option<u64>, OfflineError> {
        let reading = &mut self.reading;
        while self.records.is_empty() && reading.from < reading.to && !reading.streams.is_empty() {
            let store = self.wal.shared().store();
            let store = store.map_err(|error| refused("read queued data", &error))?;
            let chunk = fetch::merge(&store, reading, damage);
            let chunk = chunk.map_err(|error| OfflineError::Failed {
                reason: format!("cannot read queued data: {}", error.message),
            })?;
            reading.from = chunk.end;
            self.records = chunk.records;
        }
        Ok(self.records.front().map(|stored| stored.accepted_ms))
    }
}

/// The queues of the other log, each with the one of the same name that takes over what it owes.
struct Heirs<'a> {
    log: &'a Log,
    /// The queues of each stream.
    streams: HashMap<u32, Vec<u32>>,
    /// The name of each queue, and the first sequence that it owes.
    queues: BTreeMap<u32, (String, u64)>,
    open: BTreeMap<u32, Queue>,
}

impl<'a> Heirs<'a> {
    fn of(source: &Log, log: &'a Log) -> Self {
        let book = source.shared().book();
        let streams = book.streams.iter();
        let queues = book.queues.iter();
        Self {
            log,
            streams: streams
                .map(|(id, stream)| (*id, stream.members.clone()))
                .collect(),
            queues: queues
                .map(|(id, queue)| (*id, (queue.name.to_string(), queue.next)))
                .collect(),
            open: BTreeMap::new(),
        }
    }

    /// The record for those who are still owed it; none if nobody is.
    fn append(&mut self, stored: &Stored) -> Result<Option<Append>, OfflineError> {
        let members = self.streams.get(&stored.place.stream);
        let mut queues = Vec::new();
        for member in members.into_iter().flatten() {
            let Some((name, next)) = self.queues.get(member) else {
                continue;
            };
            if stored.place.sequence < *next {
                continue;
            }
            let queue = match self.open.get(member) {
                Some(queue) => queue.clone(),
                None => {
                    let queue = self.log.queue(name, QueueLimits::default());
                    queue.map_err(|error| refused("open a queue", &error))?
                }
            };
            self.open.insert(*member, queue.clone());
            queues.push(queue);
        }
        Ok((!queues.is_empty()).then(|| Append {
            queues: queues.into(),
            record: stored.record(),
        }))
    }
}

fn refused(doing: &str, error: &Error) -> OfflineError {
    OfflineError::Failed {
        reason: format!("cannot {doing}: {error}"),
    }
}
