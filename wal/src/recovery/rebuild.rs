//! Rebuilds the metadata after a RocksDB repair or a gap in the segments, when entries may be
//! missing or stale and records may have no metadata.
//!
//! Missing entries come from the metadata backup. Records that neither source covers go to a
//! separate queue, so that they are counted and can be exported or removed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{IdAllocator, QueueProgress, StreamHead};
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
    marked: Option<u64>,
    damage: &mut Vec<Corruption>,
) -> Result<WalIndex, StoreError> {
    let found = match store.notes() {
        Err(error) if error.damage => {
            damage.push(Corruption::of_store(&error.message));
            Vec::new()
        }
        found => found?,
    };
    let mut notes: Vec<MetadataEntry> = Vec::new();
    for note in found {
        match load::parse(vec![note.clone()]) {
            Ok(_) => notes.push(note),
            Err(error) => damage.push(Corruption::new(None, error.message)),
        }
    }
    let lent = lend(&mut notes, metadata_backup::read(path).unwrap_or_default());
    if lent > 0 {
        let what = format!(
            "restored {lent} missing queue and stream metadata entries from the backup; records \
             acknowledged since the backup are redelivered"
        );
        damage.push(Corruption::new(None, what));
    }
    let mut loaded = load::parse(notes)?;
    let unfinished = load::compare(store, marked.unwrap_or(u64::MAX), &mut loaded)?;
    for (from, last) in unfinished {
        store.disown(from, last)?;
    }
    loaded.discarded.clear();
    grow(store, &mut loaded, damage)?;
    let mut index = WalIndex::load(loaded);
    index.balance();
    let changes = AtomicWriteBatch {
        notes: index.all_notes().collect(),
        ..AtomicWriteBatch::default()
    };
    store.write(&changes, true)?;
    Ok(index)
}

/// Adds the entries that exist only in the backup, and returns their number.
fn lend(notes: &mut Vec<MetadataEntry>, copy: Vec<MetadataEntry>) -> usize {
    let known: BTreeSet<Vec<u8>> = notes.iter().map(|(key, _)| key.bytes()).collect();
    let before = notes.len();
    let gone = copy.into_iter().filter(|(key, note)| {
        !known.contains(&key.bytes()) && load::parse(vec![(*key, note.clone())]).is_ok()
    });
    notes.extend(gone);
    notes.len() - before
}

/// Advances stale stream heads to their last records, and assigns streams without metadata to a
/// queue.
fn grow(
    store: &RocksStore,
    loaded: &mut LoadedMetadata,
    damage: &mut Vec<Corruption>,
) -> Result<(), StoreError> {
    for id in store.streams(damage)? {
        let last = edge(store.last(id, u64::MAX))?;
        let Some(last) = last else { continue };
        let clock = IdAllocator {
            sequence: last.place.sequence + 1,
            queue: 1,
            stream: id + 1,
        };
        loaded.clock = loaded.clock.max(clock);
        let members = loaded.streams.get(&id).into_iter();
        let mut members = members.flat_map(|stream| &stream.members);
        let known = members.any(|member| loaded.queues.contains_key(member));
        if known {
            loaded.extend(&last);
        } else if let Some(first) = edge(store.first(id, 0))? {
            adopt(loaded, &first, &last, damage);
        }
    }
    let queues = loaded.queues.keys().last().map_or(1, |last| last + 1);
    let read = loaded
        .queues
        .values()
        .flat_map(|(_, progress)| &progress.below);
    let streams = read.map(|(id, _)| id).chain(loaded.streams.keys());
    let streams = streams.max().map_or(1, |last| last + 1);
    loaded.pass_cursors();
    loaded.clock.queue = loaded.clock.queue.max(queues);
    loaded.clock.stream = loaded.clock.stream.max(streams);
    loaded.streams.retain(|_, stream| stream.defined);
    Ok(())
}

/// The record at one end of a stream, if it is readable.
fn edge(
    found: Result<Option<(crate::format::record::RecordKey, bytes::Bytes)>, StoreError>,
) -> Result<Option<StoredRecord>, StoreError> {
    match found {
        Err(error) if error.damage => Ok(None),
        found => Ok(found?.and_then(|(place, value)| StoredRecord::open(place, value).ok())),
    }
}

/// Assigns an unknown stream to the recovery queue.
fn adopt(
    loaded: &mut LoadedMetadata,
    first: &StoredRecord,
    last: &StoredRecord,
    damage: &mut Vec<Corruption>,
) {
    let existing = loaded
        .queues
        .iter()
        .find(|(_, (name, _))| name == RECOVERED)
        .map(|(id, _)| *id);
    let id = existing.unwrap_or_else(|| {
        let next = loaded.queues.keys().last().map_or(1, |last| last + 1);
        loaded.clock.queue.max(next)
    });
    loaded.clock.queue = loaded.clock.queue.max(id + 1);
    let (_, progress) = loaded.queues.entry(id).or_insert_with(|| {
        let progress = QueueProgress {
            cursor: first.place.sequence,
            ..QueueProgress::default()
        };
        (RECOVERED.to_owned(), progress)
    });
    progress.cursor = progress.cursor.min(first.place.sequence);
    progress.below.push((first.place.stream, first.before()));
    let stream = StreamState {
        members: vec![id],
        head: StreamHead {
            sequence: last.place.sequence,
            total: last.total,
        },
        defined: true,
        ..StreamState::default()
    };
    loaded.streams.insert(first.place.stream, stream);
    let records = (last.total - first.before()).records;
    let what = format!(
        "{records} records belong to unknown queues; they are kept in the \
         queue {RECOVERED:?}"
    );
    damage.push(Corruption::new(None, what));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::metadata::MetadataKey;

    #[test]
    fn only_missing_entries_are_restored_from_the_backup() {
        let name = |id: u32, name: &str| (MetadataKey::Queue(id), name.as_bytes().to_vec());
        let mut notes = vec![name(1, "a"), name(2, "new")];
        let copy = vec![
            name(1, "old"),
            name(3, "c"),
            (MetadataKey::Head(1), b"nonsense".to_vec()),
        ];
        assert_eq!(lend(&mut notes, copy), 1);
        assert_eq!(notes, [name(1, "a"), name(2, "new"), name(3, "c")]);
    }
}
