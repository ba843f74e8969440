//! Rebuilds the metadata after a RocksDB repair or a gap in the segments, when entries may be
//! missing or stale and records may have no metadata.
//!
//! Missing entries come from the metadata backup. Records that neither source covers go to a
//! separate queue, so that they are counted and can be exported or removed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{
    IdAllocator, MetadataKey, QueueProgress, StreamHead, decode_counter,
};
use crate::format::record::StoredRecord;
use crate::index::{StreamState, WalIndex};
use crate::recovery::corruption::Corruption;
use crate::recovery::load::{self, LoadedMetadata, MetadataEntry};
use crate::store::metadata_backup;
use crate::store::{RocksStore, StoreError};

/// The queue for records whose queues are unknown.
pub(crate) const RECOVERED: &str = "recovered";

/// Loads the surviving metadata and writes back a consistent version. Without a high watermark, all
/// records found are valid.
pub(crate) fn load(
    store: &RocksStore,
    path: &Path,
    watermark: Option<u64>,
    corruptions: &mut Vec<Corruption>,
) -> Result<WalIndex, StoreError> {
    let stored = match store.read_metadata() {
        Err(error) if error.is_corruption => {
            corruptions.push(Corruption::from_store_error(&error.message));
            Vec::new()
        }
        stored => stored?,
    };

    let mut metadata: Vec<MetadataEntry> = Vec::new();
    for entry in stored {
        match load::parse(vec![entry.clone()]) {
            Ok(_) => metadata.push(entry),
            Err(error) => corruptions.push(Corruption::new(None, error.message)),
        }
    }

    let restored = restore_from_backup(
        &mut metadata,
        metadata_backup::read(path).unwrap_or_default(),
    );
    if restored > 0 {
        let description = format!(
            "restored {restored} missing queue and stream metadata entries from the backup; records \
             acknowledged since the backup are redelivered"
        );
        corruptions.push(Corruption::new(None, description));
    }

    let mut loaded = load::parse(metadata)?;
    let unfinished = load::reconcile_bulk_files(store, watermark.unwrap_or(u64::MAX), &mut loaded)?;
    for (from, last) in unfinished {
        store.delete_unacknowledged(from, last)?;
    }
    loaded.discarded.clear();
    extend_streams(store, &mut loaded, corruptions)?;

    let mut index = WalIndex::load(loaded);
    index.recompute_accepted();
    let changes = AtomicWriteBatch {
        metadata: index.encode_metadata().collect(),
        ..AtomicWriteBatch::default()
    };
    store.write(&changes, true)?;
    Ok(index)
}

/// Adds the entries that exist only in the backup, and returns their number.
fn restore_from_backup(metadata: &mut Vec<MetadataEntry>, backup: Vec<MetadataEntry>) -> usize {
    let known: BTreeSet<Vec<u8>> = metadata.iter().map(|(key, _)| key.bytes()).collect();
    // A counter that was removed and created again has another key.
    let counter_name = |key: &MetadataKey, value: &[u8]| match key {
        MetadataKey::Counter(_) => decode_counter(value).map(|(name, _)| name),
        _ => None,
    };
    let counters: BTreeSet<String> = metadata
        .iter()
        .filter_map(|(key, value)| counter_name(key, value))
        .collect();
    let before = metadata.len();
    let missing = backup.into_iter().filter(|(key, value)| {
        !known.contains(&key.bytes())
            && counter_name(key, value).is_none_or(|name| !counters.contains(&name))
            && load::parse(vec![(*key, value.clone())]).is_ok()
    });
    metadata.extend(missing);
    metadata.len() - before
}

/// Advances stale stream heads to their last records, and assigns streams without metadata to a
/// queue.
fn extend_streams(
    store: &RocksStore,
    loaded: &mut LoadedMetadata,
    corruptions: &mut Vec<Corruption>,
) -> Result<(), StoreError> {
    for id in store.streams(corruptions)? {
        let last = decode_if_intact(store.last(id, u64::MAX))?;
        let Some(last) = last else { continue };
        let next_ids = IdAllocator {
            sequence: last.key.sequence + 1,
            queue: 1,
            stream: id + 1,
        };
        loaded.next_ids = loaded.next_ids.max(next_ids);

        let members = loaded.streams.get(&id).into_iter();
        let mut members = members.flat_map(|stream| &stream.members);
        let has_known_queue = members.any(|member| loaded.queues.contains_key(member));
        if has_known_queue {
            loaded.extend(&last);
        } else if let Some(first) = decode_if_intact(store.first(id, 0))? {
            adopt_unknown_stream(loaded, &first, &last, corruptions);
        }
    }

    let queues = loaded.queues.keys().last().map_or(1, |last| last + 1);
    let cursors = loaded
        .queues
        .values()
        .flat_map(|(_, progress)| &progress.below);
    let streams = cursors.map(|(id, _)| id).chain(loaded.streams.keys());
    let streams = streams.max().map_or(1, |last| last + 1);

    loaded.pass_cursors();
    loaded.next_ids.queue = loaded.next_ids.queue.max(queues);
    loaded.next_ids.stream = loaded.next_ids.stream.max(streams);
    loaded.streams.retain(|_, stream| stream.defined);
    Ok(())
}

/// The record at one end of a stream, if it is readable.
fn decode_if_intact(
    stored: Result<Option<(crate::format::record::RecordKey, bytes::Bytes)>, StoreError>,
) -> Result<Option<StoredRecord>, StoreError> {
    match stored {
        Err(error) if error.is_corruption => Ok(None),
        stored => Ok(stored?.and_then(|(key, value)| StoredRecord::open(key, value).ok())),
    }
}

/// Assigns an unknown stream to the recovery queue.
fn adopt_unknown_stream(
    loaded: &mut LoadedMetadata,
    first: &StoredRecord,
    last: &StoredRecord,
    corruptions: &mut Vec<Corruption>,
) {
    let existing = loaded
        .queues
        .iter()
        .find(|(_, (name, _))| name == RECOVERED)
        .map(|(id, _)| *id);
    let id = existing.unwrap_or_else(|| {
        let next = loaded.queues.keys().last().map_or(1, |last| last + 1);
        loaded.next_ids.queue.max(next)
    });
    loaded.next_ids.queue = loaded.next_ids.queue.max(id + 1);

    let (_, progress) = loaded.queues.entry(id).or_insert_with(|| {
        let progress = QueueProgress {
            cursor: first.key.sequence,
            ..QueueProgress::default()
        };
        (RECOVERED.to_owned(), progress)
    });
    progress.cursor = progress.cursor.min(first.key.sequence);
    progress.below.push((first.key.stream, first.before()));

    let stream = StreamState {
        members: vec![id],
        head: StreamHead {
            sequence: last.key.sequence,
            total: last.total,
        },
        defined: true,
        ..StreamState::default()
    };
    loaded.streams.insert(first.key.stream, stream);

    let records = (last.total - first.before()).records;
    let description = format!(
        "{records} records belong to unknown queues; they are kept in the \
         queue {RECOVERED:?}"
    );
    corruptions.push(Corruption::new(None, description));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::metadata::encode_counter;

    #[test]
    fn backup_does_not_replace_a_counter_that_was_created_again() {
        let counter = |number, count| (MetadataKey::Counter(number), encode_counter("a", count));
        let mut metadata = vec![counter(9, 2)];
        assert_eq!(restore_from_backup(&mut metadata, vec![counter(5, 1)]), 0);
    }

    #[test]
    fn only_missing_entries_are_restored_from_the_backup() {
        let name = |id: u32, name: &str| (MetadataKey::Queue(id), name.as_bytes().to_vec());
        let mut metadata = vec![name(1, "a"), name(2, "new")];
        let backup = vec![
            name(1, "old"),
            name(3, "c"),
            (MetadataKey::Head(1), b"nonsense".to_vec()),
        ];
        assert_eq!(restore_from_backup(&mut metadata, backup), 1);
        assert_eq!(metadata, [name(1, "a"), name(2, "new"), name(3, "c")]);
    }
}
