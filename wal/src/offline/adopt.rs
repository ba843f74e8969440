//! Adopts the pending data of another WAL, whose node is permanently lost.
//!
//! Records are copied in sequence order, and each group atomically updates a progress counter. An
//! interrupted adoption therefore resumes where it stopped, even if either WAL was used in between.
//! Finally the source's queues are removed, so that the data is not delivered twice.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use super::{OfflineError, Repaired, repair, wait_for_commit};
use crate::error::Error;
use crate::format::metadata::NEWEST_FORMAT;
use crate::format::record::{Record, StoredRecord, from_millis};
use crate::format::version;
use crate::index::counts::Counts;
use crate::index::dispatch::ReadRange;
use crate::index::ledger::{Outcome, REQUEUED};
use crate::log::fetch;
use crate::log::queue::{Position, Queue};
use crate::log::{Append, CommitOptions, Wal};
use crate::options::{Options, QueueLimits, READ_CHUNK_BYTES};
use crate::recovery::corruption::Corruption;

/// The counter that holds a WAL's random identity, generated when it is first adopted.
const IDENTITY: &str = "identity";

/// The result of [`adopt`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adopted {
    /// The amount adopted by this run.
    pub taken: Counts,
    /// The repairs made to the source first.
    pub repaired: Repaired,
    /// The corruptions found while reading.
    pub damage: Vec<Corruption>,
}

/// The part of a pending record that its consumer has not finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remainder {
    /// All of it.
    Whole,
    /// The items of this record.
    Part(Record),
    /// Only the acknowledgement is missing.
    Nothing,
}

/// Returns the remainder of a queue's record.
pub type FindRemainder = Box<dyn Fn(Position, &Record) -> Remainder + Send + Sync>;

/// By name, the queues whose consumers store their progress as positions, which no other WAL shares.
pub type QueueRemainders = HashMap<String, FindRemainder>;

/// Moves the pending records of the WAL in `from` to the queues of the same names in the WAL in
/// `path`. Each record is adopted exactly once, even if the operation is interrupted and repeated.
/// The source is repaired first.
///
/// # Errors
/// `from` contains no WAL, either WAL is in use or has a newer format, or a disk operation fails.
pub fn adopt(path: &Path, from: &Path) -> Result<Adopted, OfflineError> {
    adopt_telling(path, from, &|_, _| {})
}

/// Like [`adopt`], but periodically reports the completed and total steps.
///
/// # Errors
/// As for [`adopt`].
pub fn adopt_telling(
    path: &Path,
    from: &Path,
    report_progress: &dyn Fn(u64, u64),
) -> Result<Adopted, OfflineError> {
    let prepare = |_: &Wal, _: &Wal| Ok(QueueRemainders::new());
    adopt_in_order(path, from, &|_| false, &prepare, report_progress)
}

/// Like [`adopt_telling`], but the queues whose names `is_ordered` accepts end up sorted by the
/// time of acceptance: their own pending records are written again between the adopted ones.
/// `prepare` receives the source and the target before any record is copied, and returns the
/// remainders of the source.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_in_order(
    path: &Path,
    from: &Path,
    is_ordered: &dyn Fn(&str) -> bool,
    prepare: &dyn Fn(&Wal, &Wal) -> Result<QueueRemainders, Error>,
    report_progress: &dyn Fn(u64, u64),
) -> Result<Adopted, OfflineError> {
    let canonicalize = |path: &Path| path.canonicalize().ok();
    if canonicalize(path).is_some_and(|here| Some(here) == canonicalize(from)) {
        let reason = format!("{} cannot adopt itself", path.display());
        return Err(OfflineError::Failed { reason });
    }

    let mut adopted = Adopted {
        repaired: repair(from)?,
        ..Adopted::default()
    };
    let mut options = Options::new(from);
    // The source is only emptied, so it needs no reserve.
    options.disk_reserve_bytes = 0;
    let (source, identity) = open_with_identity(&options)?;

    let target = Wal::open(Options::new(path))?;
    if version::check(from)? == Some(NEWEST_FORMAT) {
        target
            .require_newest_format(true)
            .map_err(|error| wal_failure("raise the WAL's format", &error))?;
    }
    let remainders =
        prepare(&source, &target).map_err(|error| wal_failure("prepare the adoption", &error))?;
    transfer_records(
        &target,
        &source,
        identity,
        is_ordered,
        remainders,
        &mut adopted,
        report_progress,
    )?;

    for queue in source.queues() {
        source
            .remove_queue(&queue.name)
            .map_err(|error| wal_failure("empty the adopted WAL", &error))?;
    }
    source.close();
    target.close();
    Ok(adopted)
}

/// Opens a WAL and returns its identity, persisting a new one if necessary.
fn open_with_identity(options: &Options) -> Result<(Wal, u64), OfflineError> {
    let open_counter = |wal: &Wal| {
        wal.open_counter(IDENTITY)
            .map_err(|error| wal_failure("read the adopted WAL's identity", &error))
    };

    let wal = Wal::open(options.clone())?;
    let identity = open_counter(&wal)?;
    if identity.get() == 0 {
        identity.add(RandomState::new().hash_one(&options.path) >> 1 | 1);
        drop(identity);
        // Closing syncs the identity.
        wal.close();
        let wal = Wal::open(options.clone())?;
        let identity = open_counter(&wal)?.get();
        return Ok((wal, identity));
    }
    let identity = identity.get();
    Ok((wal, identity))
}

fn transfer_records(
    target: &Wal,
    source: &Wal,
    identity: u64,
    is_ordered: &dyn Fn(&str) -> bool,
    remainders: QueueRemainders,
    adopted: &mut Adopted,
    report_progress: &dyn Fn(u64, u64),
) -> Result<(), OfflineError> {
    let action = "adopt the other WAL's queued data";
    let counter = |name: String| {
        target
            .open_counter(&name)
            .map_err(|error| wal_failure(action, &error))
    };
    let progress = counter(format!("adopted {identity:016x}"))?;
    let mut foreign = PendingRecords::new(source, target, &|_| true);
    foreign.remainders = remainders;
    foreign.range.from = foreign.range.from.max(progress.get());

    let has_backlog = source
        .queues()
        .into_iter()
        .filter(|queue| queue.records > 0);
    let merged: HashSet<_> = has_backlog
        .map(|queue| queue.name)
        .filter(|name| is_ordered(name))
        .collect();
    let mut own = PendingRecords::new(target, target, &|name| merged.contains(name));

    // An interrupted run must not take the records that it has already merged for unmerged ones.
    let boundary = counter(format!("adopted {identity:016x} before"))?;
    let mut new_boundary = own.range.to;
    if boundary.get() > 0 {
        own.range.to = boundary.get();
        new_boundary = 0;
    }

    let first = foreign.range.from;
    loop {
        report_progress(
            foreign.range.from - first,
            foreign.range.to.saturating_sub(first),
        );

        let mut appends = Vec::new();
        let mut transferred = Counts::default();
        let mut bytes = 0;
        let mut requeued = Vec::new();
        let mut next_sequence = progress.get();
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
            let Some(mut append) = side.mapping.append(&stored)? else {
                continue;
            };
            append.record.accepted_at = from_millis(side.accepted_ms(&stored));

            let unfinished = side.unfinished(Position::from_sequence(stored.key.sequence), &append);
            let items = unfinished.iter().map(|append| append.record.items).max();
            let counts = items.map_or_else(Counts::default, |items| Counts {
                items,
                ..stored.counts
            });

            bytes += counts.bytes;
            if is_own {
                requeued.push((append.queues, stored));
            } else {
                transferred += counts;
                next_sequence = stored.key.sequence + 1;
            }
            appends.extend(unfinished);
        }

        if appends.is_empty() {
            // Counters wrap, so this resets it for a later adoption from the same WAL.
            boundary.add(boundary.get().wrapping_neg());
            return Ok(());
        }

        let counters = vec![
            (progress.clone(), next_sequence - progress.get()),
            (boundary.clone(), std::mem::take(&mut new_boundary)),
        ];
        wait_for_commit(target.submit(CommitOptions::default(), appends, counters)).map_err(
            |error| OfflineError::Failed {
                reason: format!("cannot {action}: {error}"),
            },
        )?;
        adopted.taken += transferred;

        let mut index = target.shared().index();
        for (queues, stored) in requeued {
            for &id in queues.ids() {
                index.dispatch(id, &stored);
                index.ack(
                    id,
                    stored.key.sequence,
                    Outcome::Dropped { reason: REQUEUED },
                );
            }
        }
    }
}

/// The pending records of one WAL, in the order of their sequence numbers.
struct PendingRecords<'a> {
    wal: &'a Wal,
    range: ReadRange,
    records: VecDeque<StoredRecord>,
    mapping: QueueMapping<'a>,
    remainders: QueueRemainders,
}

impl<'a> PendingRecords<'a> {
    /// The records of the queues of `wal` that `is_wanted` accepts, to be appended to `target`.
    fn new(wal: &'a Wal, target: &'a Wal, is_wanted: &dyn Fn(&str) -> bool) -> Self {
        let mut mapping = QueueMapping::new(wal, target);
        mapping.queues.retain(|_, (name, _)| is_wanted(name));

        let mut range = wal.pending_range(READ_CHUNK_BYTES);
        let has_wanted =
            |members: &Vec<u32>| members.iter().any(|id| mapping.queues.contains_key(id));
        range
            .streams
            .retain(|stream| mapping.streams.get(stream).is_some_and(has_wanted));

        Self {
            wal,
            range,
            records: VecDeque::new(),
            mapping,
            remainders: QueueRemainders::new(),
        }
    }

    /// Reduces the append of the record at `position` to the items that each queue still needs.
    fn unfinished(&self, position: Position, append: &Append) -> Vec<Append> {
        let mut appends = Vec::new();
        let mut whole = Vec::new();
        for queue in append.queues.queues() {
            // Records can be acknowledged ahead of the cursor.
            let own = self.wal.find_queue(queue.name());
            if own.is_some_and(|own| !own.is_pending(position)) {
                continue;
            }

            let find = self.remainders.get(queue.name());
            match find.map_or(Remainder::Whole, |find| find(position, &append.record)) {
                Remainder::Whole => whole.push(queue.clone()),
                Remainder::Part(record) => appends.push(Append {
                    queues: queue.into(),
                    record,
                }),
                Remainder::Nothing => {}
            }
        }

        if !whole.is_empty() {
            appends.push(Append {
                queues: whole.into(),
                record: append.record.clone(),
            });
        }
        appends
    }

    /// When the next record was accepted, or `None` at the end.
    fn next_time(
        &mut self,
        corruptions: &mut Vec<Corruption>,
    ) -> Result<Option<u64>, OfflineError> {
        let range = &mut self.range;
        while self.records.is_empty() && range.from < range.to && !range.streams.is_empty() {
            let store = self.wal.shared().store();
            let store = store.map_err(|error| wal_failure("read queued data", &error))?;
            let chunk = fetch::merge(&store, range, corruptions);
            let chunk = chunk.map_err(|error| OfflineError::Failed {
                reason: format!("cannot read queued data: {}", error.message),
            })?;
            range.from = chunk.end;
            self.records = chunk.records;
        }
        Ok(self.records.front().map(|stored| self.accepted_ms(stored)))
    }

    /// The other WAL does not know the steps of this one's clock.
    fn accepted_ms(&self, stored: &StoredRecord) -> u64 {
        self.wal.shared().clock.corrected_ms(stored.accepted())
    }
}

/// Maps the source's queues to the target's queues of the same names.
struct QueueMapping<'a> {
    target: &'a Wal,
    /// The queues of each stream.
    streams: HashMap<u32, Vec<u32>>,
    /// Each queue's name and first pending sequence.
    queues: BTreeMap<u32, (String, u64)>,
    open: BTreeMap<u32, Queue>,
}

impl<'a> QueueMapping<'a> {
    fn new(source: &Wal, target: &'a Wal) -> Self {
        let index = source.shared().index();
        let streams = index.streams.iter();
        let queues = index.queues.iter();
        Self {
            target,
            streams: streams
                .map(|(id, stream)| (*id, stream.members.clone()))
                .collect(),
            queues: queues
                .map(|(id, queue)| (*id, (queue.name.to_string(), queue.next)))
                .collect(),
            open: BTreeMap::new(),
        }
    }

    /// Builds an append for the queues in which the record is pending, if there are any.
    fn append(&mut self, stored: &StoredRecord) -> Result<Option<Append>, OfflineError> {
        let members = self.streams.get(&stored.key.stream);
        let mut queues = Vec::new();
        for member in members.into_iter().flatten() {
            let Some((name, next)) = self.queues.get(member) else {
                continue;
            };
            if stored.key.sequence < *next {
                continue;
            }

            let queue = match self.open.get(member) {
                Some(queue) => queue.clone(),
                None => {
                    let queue = self.target.queue(name, QueueLimits::default());
                    queue.map_err(|error| wal_failure("open a queue", &error))?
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

fn wal_failure(action: &str, error: &Error) -> OfflineError {
    OfflineError::Failed {
        reason: format!("cannot {action}: {error}"),
    }
}
