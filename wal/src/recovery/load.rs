//! Reading what the log remembers about itself, and comparing it with the bulk files, which count
//! only as far as the notes go.

use std::collections::BTreeMap;

use crate::error::OpenError;
use crate::format::metadata::{Clock, FORMAT, Head, Key, Progress, decode_members, decode_tally};
use crate::format::record::{Place, Stored};
use crate::index::Stream;
use crate::store::{Store, StoreError};

/// A note as it is read.
pub(crate) type Note = (Key, Vec<u8>);

/// The notes of a log.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) format: Option<u32>,
    pub(crate) clock: Clock,
    pub(crate) queues: BTreeMap<u32, (String, Progress)>,
    pub(crate) streams: BTreeMap<u32, Stream>,
    /// Names and counts of the tallies.
    pub(crate) tallies: BTreeMap<u32, (String, u64)>,
    /// Streams that have files and no queues any more.
    pub(crate) discarded: Vec<u32>,
}

impl Loaded {
    /// A cursor may have passed sequences that the clock does not know of, and a record below it is never handed out.
    pub(crate) fn pass_cursors(&mut self) {
        let cursors = self.queues.values().map(|(_, progress)| progress.cursor);
        self.clock.sequence = cursors.fold(self.clock.sequence, u64::max);
    }

    /// Goes by a stream's last record where the notes are older: they were lost to damage, and the
    /// record, which is in a file, was not.
    pub(crate) fn extend(&mut self, last: &Stored) {
        let Some(stream) = self.streams.get_mut(&last.place.stream) else {
            return;
        };
        if last.place.sequence <= stream.head.sequence {
            return;
        }
        let found = last.total - stream.head.total;
        stream.head = Head {
            sequence: last.place.sequence,
            total: last.total,
        };
        for member in &stream.members {
            if let Some((_, progress)) = self.queues.get_mut(member) {
                progress.ledger.accepted += found.items;
            }
        }
    }
}

/// Refuses a newer format before anything else is read, or changed.
pub(crate) fn check_format(
    store: &Store,
    refused: impl Fn(StoreError) -> OpenError,
) -> Result<(), OpenError> {
    let notes = match store.notes() {
        Err(error) if error.damage => return Ok(()),
        notes => notes.map_err(refused)?,
    };
    let format = notes.iter().find(|(key, _)| *key == Key::Format);
    let format = format.and_then(|(_, note)| <[u8; 4]>::try_from(&note[..]).ok());
    match format.map(u32::from_le_bytes) {
        Some(found) if found > FORMAT => Err(OpenError::NewerFormat {
            found,
            supported: FORMAT,
        }),
        _ => Ok(()),
    }
}

/// Reads all notes and compares them with the bulk files. `marked` is the last sequence known to
/// have been acknowledged.
pub(crate) fn load(store: &Store, marked: u64) -> Result<Loaded, StoreError> {
    let mut loaded = parse(store.notes()?)?;
    for (from, last) in compare(store, marked, &mut loaded)? {
        store.disown(from, last)?;
    }
    loaded.pass_cursors();
    Ok(loaded)
}

/// Compares the notes with the bulk files. Gives what was handed over in a group that was not
/// finished, from a sequence to the last place in its stream: such records do not count.
pub(crate) fn compare(
    store: &Store,
    marked: u64,
    loaded: &mut Loaded,
) -> Result<Vec<(u64, Place)>, StoreError> {
    let acknowledged = marked.max(loaded.clock.sequence - 1);
    let mut unfinished = Vec::new();
    for last in store.bulk_ends()? {
        if last.sequence > acknowledged {
            unfinished.push((acknowledged + 1, last));
            // Its numbers are not used again.
            loaded.clock.sequence = loaded.clock.sequence.max(last.sequence + 1);
        }
        // Nor that of a stream whose files are to be deleted.
        loaded.clock.stream = loaded.clock.stream.max(last.stream.saturating_add(1));
        match loaded.streams.get(&last.stream) {
            None => loaded.discarded.push(last.stream),
            Some(stream) if stream.head.sequence < last.sequence => {
                if let Ok(Some((place, value))) = store.last(last.stream, acknowledged)
                    && let Ok(stored) = Stored::open(place, value)
                {
                    loaded.extend(&stored);
                }
            }
            Some(_) => {}
        }
    }
    Ok(unfinished)
}

/// Makes sense of the notes.
pub(crate) fn parse(notes: Vec<Note>) -> Result<Loaded, StoreError> {
    let mut loaded = Loaded::default();
    let mut progress: BTreeMap<u32, Progress> = BTreeMap::new();
    for (key, note) in notes {
        let read = match key {
            Key::Format => <[u8; 4]>::try_from(&note[..])
                .map(|bytes| loaded.format = Some(u32::from_le_bytes(bytes)))
                .ok(),
            Key::Clock => Clock::decode(&note).map(|clock| loaded.clock = clock),
            Key::Queue(id) => String::from_utf8(note).ok().map(|name| {
                loaded.queues.insert(id, (name, Progress::default()));
            }),
            Key::Progress(id) => {
                Progress::decode(&note).map(|found| drop(progress.insert(id, found)))
            }
            Key::Stream(id) => decode_members(&note).map(|members| {
                let stream = loaded.streams.entry(id).or_default();
                (stream.members, stream.defined) = (members, true);
            }),
            Key::Tally(id) => {
                decode_tally(&note).map(|tally| drop(loaded.tallies.insert(id, tally)))
            }
            Key::Checkpoint | Key::Keys(_) => Some(()),
            Key::Head(id) => {
                Head::decode(&note).map(|head| loaded.streams.entry(id).or_default().head = head)
            }
        };
        if read.is_none() {
            return Err(StoreError {
                damage: true,
                ..StoreError::other(&format!("the note {key:?} cannot be read"))
            });
        }
    }
    for (id, found) in progress {
        if let Some(queue) = loaded.queues.get_mut(&id) {
            queue.1 = found;
        }
    }
    Ok(loaded)
}
