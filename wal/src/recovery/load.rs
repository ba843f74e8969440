//! Loads the metadata and reconciles it with the bulk files, which are valid only as far as the
//! metadata covers them.

use std::collections::BTreeMap;

use crate::error::OpenError;
use crate::format::metadata::{
    FORMAT, IdAllocator, MetadataKey, QueueProgress, StreamHead, decode_members, decode_tally,
};
use crate::format::record::{RecordKey, StoredRecord};
use crate::index::StreamState;
use crate::store::{RocksStore, StoreError};

/// A raw metadata entry.
pub(crate) type MetadataEntry = (MetadataKey, Vec<u8>);

/// The parsed metadata of a WAL.
#[derive(Default)]
pub(crate) struct LoadedMetadata {
    pub(crate) format: Option<u32>,
    pub(crate) clock: IdAllocator,
    pub(crate) queues: BTreeMap<u32, (String, QueueProgress)>,
    pub(crate) streams: BTreeMap<u32, StreamState>,
    /// The names and values of the persistent counters.
    pub(crate) tallies: BTreeMap<u32, (String, u64)>,
    /// Streams that still have files but no queues.
    pub(crate) discarded: Vec<u32>,
}

impl LoadedMetadata {
    /// Advances the clock past all cursors, because a record below a cursor would never be
    /// dispatched.
    pub(crate) fn pass_cursors(&mut self) {
        let cursors = self.queues.values().map(|(_, progress)| progress.cursor);
        self.clock.sequence = cursors.fold(self.clock.sequence, u64::max);
    }

    /// Advances a stream's head to its last record. Needed when newer metadata was lost to
    /// corruption but the record survived in a file.
    pub(crate) fn extend(&mut self, last: &StoredRecord) {
        let Some(stream) = self.streams.get_mut(&last.place.stream) else {
            return;
        };
        if last.place.sequence <= stream.head.sequence {
            return;
        }
        let found = last.total - stream.head.total;
        stream.head = StreamHead {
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

/// Refuses a newer format before anything else is read or changed.
pub(crate) fn check_format(
    store: &RocksStore,
    refused: impl Fn(StoreError) -> OpenError,
) -> Result<(), OpenError> {
    let notes = match store.notes() {
        Err(error) if error.damage => return Ok(()),
        notes => notes.map_err(refused)?,
    };
    let format = notes.iter().find(|(key, _)| *key == MetadataKey::Format);
    let format = format.and_then(|(_, note)| <[u8; 4]>::try_from(&note[..]).ok());
    match format.map(u32::from_le_bytes) {
        Some(found) if found > FORMAT => Err(OpenError::NewerFormat {
            found,
            supported: FORMAT,
        }),
        _ => Ok(()),
    }
}

/// Reads all metadata and reconciles it with the bulk files. `marked` is the last sequence known to
/// be acknowledged.
pub(crate) fn load(store: &RocksStore, marked: u64) -> Result<LoadedMetadata, StoreError> {
    let mut loaded = parse(store.notes()?)?;
    for (from, last) in compare(store, marked, &mut loaded)? {
        store.disown(from, last)?;
    }
    loaded.pass_cursors();
    Ok(loaded)
}

/// Reconciles the metadata with the bulk files. Returns the invalid ranges ingested by an
/// unfinished group, each as a first sequence and the stream's last key.
pub(crate) fn compare(
    store: &RocksStore,
    marked: u64,
    loaded: &mut LoadedMetadata,
) -> Result<Vec<(u64, RecordKey)>, StoreError> {
    let acknowledged = marked.max(loaded.clock.sequence - 1);
    let mut unfinished = Vec::new();
    for last in store.bulk_ends()? {
        if last.sequence > acknowledged {
            unfinished.push((acknowledged + 1, last));
            // Never reuse its sequence numbers.
            loaded.clock.sequence = loaded.clock.sequence.max(last.sequence + 1);
        }
        // Nor the ID of a stream whose files await deletion.
        loaded.clock.stream = loaded.clock.stream.max(last.stream.saturating_add(1));
        match loaded.streams.get(&last.stream) {
            None => loaded.discarded.push(last.stream),
            Some(stream) if stream.head.sequence < last.sequence => {
                if let Ok(Some((place, value))) = store.last(last.stream, acknowledged)
                    && let Ok(stored) = StoredRecord::open(place, value)
                {
                    loaded.extend(&stored);
                }
            }
            Some(_) => {}
        }
    }
    Ok(unfinished)
}

/// Parses the metadata entries.
pub(crate) fn parse(notes: Vec<MetadataEntry>) -> Result<LoadedMetadata, StoreError> {
    let mut loaded = LoadedMetadata::default();
    let mut progress: BTreeMap<u32, QueueProgress> = BTreeMap::new();
    for (key, note) in notes {
        let read = match key {
            MetadataKey::Format => <[u8; 4]>::try_from(&note[..])
                .map(|bytes| loaded.format = Some(u32::from_le_bytes(bytes)))
                .ok(),
            MetadataKey::Clock => IdAllocator::decode(&note).map(|clock| loaded.clock = clock),
            MetadataKey::Queue(id) => String::from_utf8(note).ok().map(|name| {
                loaded.queues.insert(id, (name, QueueProgress::default()));
            }),
            MetadataKey::Progress(id) => {
                QueueProgress::decode(&note).map(|found| drop(progress.insert(id, found)))
            }
            MetadataKey::Stream(id) => decode_members(&note).map(|members| {
                let stream = loaded.streams.entry(id).or_default();
                (stream.members, stream.defined) = (members, true);
            }),
            MetadataKey::Tally(id) => {
                decode_tally(&note).map(|tally| drop(loaded.tallies.insert(id, tally)))
            }
            MetadataKey::Checkpoint | MetadataKey::Keys(_) => Some(()),
            MetadataKey::Head(id) => StreamHead::decode(&note)
                .map(|head| loaded.streams.entry(id).or_default().head = head),
        };
        if read.is_none() {
            return Err(StoreError {
                damage: true,
                ..StoreError::other(&format!("failed to decode the WAL metadata entry {key:?}"))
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
