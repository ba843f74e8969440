//! Taking over what another log owes, because its node does not come back.
//!
//! Records go over in the order of their numbers, and with each group goes a count of how far that has
//! come: it is on the disk exactly when the records are. So an adoption that was interrupted goes on where
//! it ended, however often, and whatever either log has done in between. At the end the other log's queues
//! are removed, so that nobody delivers the same once more.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use super::{OfflineError, Repaired, repair, wait};
use crate::counts::Counts;
use crate::damage::Damage;
use crate::error::Error;
use crate::fetch;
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
    take_over(&log, &source, identity, &mut adopted, tell)?;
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
    adopted: &mut Adopted,
    tell: &dyn Fn(u64, u64),
) -> Result<(), OfflineError> {
    let doing = "take over what the other WAL has queued";
    let progress = log.tally(&format!("adopted {identity:016x}"));
    let progress = progress.map_err(|error| refused(doing, &error))?;
    let mut heirs = Heirs::of(source, log);
    let mut done = progress.get();
    let mut reading = source.owed_reading(READ_CHUNK_BYTES);
    reading.from = reading.from.max(done);
    let first = reading.from;
    while reading.from < reading.to {
        tell(reading.from - first, reading.to - first);
        let store = source.shared().store();
        let store = store.map_err(|error| refused(doing, &error))?;
        let chunk = fetch::merge(&store, &reading, &mut adopted.damage);
        let chunk = chunk.map_err(|error| OfflineError::Failed {
            reason: format!("cannot read the other log: {}", error.message),
        })?;
        let (mut appends, mut taken) = (Vec::new(), Counts::default());
        for stored in &chunk.records {
            if let Some(append) = heirs.append(stored)? {
                appends.push(append);
                taken += stored.counts;
            }
        }
        reading.from = chunk.end;
        if appends.is_empty() {
            continue;
        }
        let counted = vec![(progress.clone(), chunk.end - done)];
        wait(log.submit(None, appends, counted)).map_err(|error| OfflineError::Failed {
            reason: format!("cannot {doing}: {error}"),
        })?;
        done = chunk.end;
        adopted.taken += taken;
    }
    Ok(())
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
