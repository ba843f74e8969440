//! Loads the metadata and reconciles it with the bulk files, which are valid only as far as the
//! metadata covers them.

use std::collections::BTreeMap;

use crate::error::OpenError;
use crate::format::metadata::{
    IdAllocator, MetadataKey, NEWEST_FORMAT, QueueProgress, StreamHead, decode_counter,
    decode_members,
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
    pub(crate) next_ids: IdAllocator,
    pub(crate) queues: BTreeMap<u32, (String, QueueProgress)>,
    pub(crate) streams: BTreeMap<u32, StreamState>,
    /// The names and values of the persistent counters.
    pub(crate) counters: BTreeMap<u32, (String, u64)>,
    /// Streams that still have files but no queues.
    pub(crate) discarded: Vec<u32>,
}

impl LoadedMetadata {
    /// Advances the clock past all cursors, because a record below a cursor would never be
    /// dispatched.
    pub(crate) fn pass_cursors(&mut self) {
        let cursors = self.queues.values().map(|(_, progress)| progress.cursor);
        self.next_ids.sequence = cursors.fold(self.next_ids.sequence, u64::max);
    }

    /// Advances a stream's head to its last record. Needed when newer metadata was lost to
    /// corruption but the record survived in a file.
    pub(crate) fn extend(&mut self, last: &StoredRecord) {
        let Some(stream) = self.streams.get_mut(&last.key.stream) else {
            return;
        };
        if last.key.sequence <= stream.head.sequence {
            return;
        }

        let added = last.total - stream.head.total;
        stream.head = StreamHead {
            sequence: last.key.sequence,
            total: last.total,
        };
        for member in &stream.members {
            if let Some((_, progress)) = self.queues.get_mut(member) {
                progress.ledger.accepted += added.items;
            }
        }
    }
}

/// Refuses a newer format before anything else is read or changed.
pub(crate) fn check_format(
    store: &RocksStore,
    open_error: impl Fn(StoreError) -> OpenError,
) -> Result<(), OpenError> {
    let metadata = match store.read_metadata() {
        Err(error) if error.is_corruption => return Ok(()),
        metadata => metadata.map_err(open_error)?,
    };

    let format = metadata.iter().find(|(key, _)| *key == MetadataKey::Format);
    let format = format.and_then(|(_, value)| <[u8; 4]>::try_from(&value[..]).ok());
    match format.map(u32::from_le_bytes) {
        Some(version) if version > NEWEST_FORMAT => Err(OpenError::NewerFormat {
            found: version,
            supported: NEWEST_FORMAT,
        }),
        _ => Ok(()),
    }
}

/// Reads all metadata and reconciles it with the bulk files. `watermark` is the last sequence known to
/// be acknowledged.
pub(crate) fn load(store: &RocksStore, watermark: u64) -> Result<LoadedMetadata, StoreError> {
    let mut loaded = parse(store.read_metadata()?)?;
    for (from, last) in reconcile_bulk_files(store, watermark, &mut loaded)? {
        store.delete_unacknowledged(from, last)?;
    }
    loaded.pass_cursors();
    Ok(loaded)
}

/// Reconciles the metadata with the bulk files. Returns the invalid ranges ingested by an
/// unfinished group, each as a first sequence and the stream's last key.
pub(crate) fn reconcile_bulk_files(
    store: &RocksStore,
    watermark: u64,
    loaded: &mut LoadedMetadata,
) -> Result<Vec<(u64, RecordKey)>, StoreError> {
    let acknowledged = watermark.max(loaded.next_ids.sequence - 1);
    let mut unfinished = Vec::new();
    for last in store.bulk_ends()? {
        if last.sequence > acknowledged {
            unfinished.push((acknowledged + 1, last));
            // Never reuse its sequence numbers.
            loaded.next_ids.sequence = loaded.next_ids.sequence.max(last.sequence + 1);
        }

        // Nor the ID of a stream whose files await deletion.
        loaded.next_ids.stream = loaded.next_ids.stream.max(last.stream.saturating_add(1));
        match loaded.streams.get(&last.stream) {
            None => loaded.discarded.push(last.stream),
            Some(stream) if stream.head.sequence < last.sequence => {
                if let Ok(Some((key, value))) = store.last(last.stream, acknowledged)
                    && let Ok(stored) = StoredRecord::open(key, value)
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
pub(crate) fn parse(metadata: Vec<MetadataEntry>) -> Result<LoadedMetadata, StoreError> {
    let mut loaded = LoadedMetadata::default();
    let mut progress: BTreeMap<u32, QueueProgress> = BTreeMap::new();
    for (key, value) in metadata {
        let decoded = match key {
            MetadataKey::Format => <[u8; 4]>::try_from(&value[..])
                .map(|bytes| loaded.format = Some(u32::from_le_bytes(bytes)))
                .ok(),
            MetadataKey::Clock => {
                IdAllocator::decode(&value).map(|next_ids| loaded.next_ids = next_ids)
            }
            MetadataKey::Queue(id) => String::from_utf8(value).ok().map(|name| {
                loaded.queues.insert(id, (name, QueueProgress::default()));
            }),
            MetadataKey::Progress(id) => QueueProgress::decode(&value)
                .map(|queue_progress| drop(progress.insert(id, queue_progress))),
            MetadataKey::Stream(id) => decode_members(&value).map(|members| {
                let stream = loaded.streams.entry(id).or_default();
                stream.members = members;
                stream.defined = true;
            }),
            MetadataKey::Counter(id) => {
                decode_counter(&value).map(|counter| drop(loaded.counters.insert(id, counter)))
            }
            MetadataKey::Checkpoint | MetadataKey::Keys(_) => Some(()),
            MetadataKey::Head(id) => StreamHead::decode(&value)
                .map(|head| loaded.streams.entry(id).or_default().head = head),
        };

        if decoded.is_none() {
            return Err(StoreError {
                is_corruption: true,
                ..StoreError::other(&format!("failed to decode the WAL metadata entry {key:?}"))
            });
        }
    }

    for (id, queue_progress) in progress {
        if let Some(queue) = loaded.queues.get_mut(&id) {
            queue.1 = queue_progress;
        }
    }
    Ok(loaded)
}
