//! The write buffer: an in-memory copy of the data that is in the segments but not yet in RocksDB.
//!
//! Records are shared with the tails and removed when they are trimmed, so those of a destination
//! that keeps up never reach RocksDB. For metadata, each segment keeps the latest value of every
//! key.

use std::collections::{BTreeMap, HashMap, VecDeque};

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::MetadataKey;
use crate::format::record::{RecordKey, StoredRecord};

/// The memory counted for each record in addition to its bytes.
const OVERHEAD: u64 = size_of::<StoredRecord>() as u64;

#[derive(Default)]
pub(crate) struct WriteBuffer {
    /// By stream, in sequence order.
    records: BTreeMap<u32, VecDeque<StoredRecord>>,
    bytes: u64,
    /// One for each sealed segment, oldest first.
    sealed: VecDeque<SegmentDelta>,
    /// For the active segment.
    open: SegmentDelta,
}

/// The combined changes of a segment's frames, without the records.
#[derive(Default)]
struct SegmentDelta {
    /// `None` marks a deleted entry. Ascending keys would leave half of a `BTreeMap` empty.
    metadata: HashMap<MetadataKey, Option<Box<[u8]>>>,
    trims: BTreeMap<u32, (u64, u64)>,
    keys_below: Option<u64>,
    /// The segment's records are below this sequence number.
    end: u64,
}

impl SegmentDelta {
    fn trims(&self) -> impl Iterator<Item = (u32, u64, u64)> {
        let trims = self.trims.iter();
        trims.map(|(stream, (from, to))| (*stream, *from, *to))
    }
}

impl WriteBuffer {
    /// Applies the contents of a frame.
    pub(crate) fn apply(&mut self, changes: &AtomicWriteBatch) {
        for stored in &changes.records {
            // With many tenants, most streams have a single record here.
            let records = self
                .records
                .entry(stored.key.stream)
                .or_insert_with(|| VecDeque::with_capacity(1));
            records.push_back(stored.clone());
            self.bytes += stored.counts.bytes + OVERHEAD;
            self.open.end = stored.key.sequence + 1;
        }

        for (key, value) in &changes.metadata {
            match self.open.metadata.entry(*key).or_default() {
                Some(buffered) if buffered.len() == value.len() => buffered.copy_from_slice(value),
                buffered => *buffered = Some(value.as_slice().into()),
            }
        }
        for key in &changes.deleted_keys {
            self.open.metadata.insert(*key, None);
        }

        for &(stream, from, to) in &changes.trims {
            let trim = self.open.trims.entry(stream).or_insert((from, to));
            *trim = (trim.0.min(from), trim.1.max(to));
            self.drop_below(stream, to);
        }
        self.open.keys_below = self.open.keys_below.max(changes.keys_below);
    }

    fn drop_below(&mut self, stream: u32, to: u64) {
        let Some(records) = self.records.get_mut(&stream) else {
            return;
        };

        for stored in records.drain(..count_below(records, to)) {
            self.bytes -= stored.counts.bytes + OVERHEAD;
        }
        if records.is_empty() {
            self.records.remove(&stream);
        }
    }

    /// Starts collecting changes for the next segment.
    pub(crate) fn seal(&mut self) {
        self.sealed.push_back(std::mem::take(&mut self.open));
    }

    /// The remaining changes of the oldest sealed segment, with records grouped by stream.
    pub(crate) fn oldest(&self) -> AtomicWriteBatch {
        let mut changes = AtomicWriteBatch::default();
        let Some(delta) = self.sealed.front() else {
            return changes;
        };

        for records in self.records.values() {
            let sealed_records = records.range(..count_below(records, delta.end));
            changes.records.extend(sealed_records.cloned());
        }

        for (key, value) in &delta.metadata {
            match value {
                Some(value) => changes.metadata.push((*key, value.to_vec())),
                None => changes.deleted_keys.push(*key),
            }
        }

        changes.trims = delta.trims().collect();
        changes.keys_below = delta.keys_below;
        changes
    }

    /// Removes the oldest sealed segment's changes once RocksDB has them.
    pub(crate) fn remove_oldest(&mut self) {
        let end = self.sealed.pop_front().map_or(0, |delta| delta.end);
        for stream in self.records.keys().copied().collect::<Vec<_>>() {
            self.drop_below(stream, end);
        }
    }

    fn deltas(&self) -> impl Iterator<Item = &SegmentDelta> {
        self.sealed.iter().chain([&self.open])
    }

    /// All buffered trims.
    pub(crate) fn trims(&self) -> Vec<(u32, u64, u64)> {
        self.deltas().flat_map(SegmentDelta::trims).collect()
    }

    /// Applies the buffered changes for the wanted keys to metadata read from RocksDB.
    pub(crate) fn overlay_metadata(
        &self,
        metadata: &mut BTreeMap<MetadataKey, Vec<u8>>,
        is_wanted: impl Fn(MetadataKey) -> bool,
    ) {
        for delta in self.deltas() {
            for (key, value) in delta.metadata.iter().filter(|(key, _)| is_wanted(**key)) {
                match value {
                    Some(value) => metadata.insert(*key, value.to_vec()),
                    None => metadata.remove(key),
                };
            }
            if let Some(below) = delta.keys_below {
                metadata
                    .retain(|key, _| !matches!(key, MetadataKey::Keys(first) if *first < below));
            }
        }
    }

    /// The records of a stream, starting at `from`.
    pub(crate) fn records(&self, from: RecordKey) -> impl Iterator<Item = &StoredRecord> {
        let records = self.records.get(&from.stream).into_iter();
        records.flat_map(move |records| records.range(count_below(records, from.sequence)..))
    }

    /// The memory used by the buffered records.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The number of records below `sequence`.
fn count_below(records: &VecDeque<StoredRecord>, sequence: u64) -> usize {
    records.partition_point(|stored| stored.key.sequence < sequence)
}
