//! Tracks which lines of the queued records have been forwarded.
//!
//! A record stays queued while any of its lines is held, and a crash can lose its acknowledgement.
//! Each round therefore commits a marker with its output, which lists the held lines of the records
//! that the round changed. The next worker processes only those lines, in their original order.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use engine::{
    batch::QueueKey,
    delivery::{body_of, remainder_of},
    graph::{ComponentError, StoredQueue},
};
use wal::offline::{FindRemainder, Remainder};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::stored::{ProgressMarker, RecordProgress, StoredLines};

/// How much of the queue is read at a time to find its markers.
const SCAN_BYTES: usize = 1 << 20;

/// Identifies a record. The position alone would match other records after `wal adopt`.
pub(super) fn identify_record(position: wal::Position, body: &[u8]) -> u64 {
    xxh3_64_with_seed(body, position.sequence())
}

/// Reads the markers of a queue that is adopted, so that only the held lines of a record move.
pub(crate) fn read_progress(stored: &StoredQueue<'_>) -> Result<FindRemainder, wal::Error> {
    let key = stored.key.clone();
    // With unreadable markers, lines are repeated rather than lost.
    let progress = QueueProgress::restore(&key, &stored.queue).unwrap_or_default();
    Ok(Box::new(move |position, record| {
        let find = || {
            let (_, body) = body_of(&key, record).ok()?;
            let held = progress.restored.get(&identify_record(position, &body))?;
            let (body, lines) = StoredLines::read(&body).ok()?.select(held);
            Some(remainder_of(record, body, lines))
        };
        find().unwrap_or(Remainder::Whole)
    }))
}

struct OpenRecord {
    position: wal::Position,
    progress: RecordProgress,
    /// The ID of the last marker that lists the record.
    marker: Option<u64>,
}

#[derive(Default)]
pub(super) struct QueueProgress {
    /// The held lines of the records that an earlier worker processed, by record ID.
    restored: HashMap<u64, Vec<u32>>,
    /// Unacknowledged records, by the number of their first line.
    records: BTreeMap<usize, OpenRecord>,
    /// The keys of the records that the current round has changed.
    changed: BTreeSet<usize>,
    /// The markers that were read from the queue, with their IDs.
    markers: Vec<(u64, wal::Position)>,
}

impl QueueProgress {
    /// Reads the markers of earlier workers. Blocks.
    pub(super) fn restore(key: &QueueKey, queue: &wal::Queue) -> Result<Self, ComponentError> {
        let mut restored = HashMap::new();
        let end = queue.end();
        let mut next = Some(queue.first_pending());
        while let Some(from) = next.filter(|from| *from < end) {
            let (records, following) = queue.peek_with_positions(from, SCAN_BYTES)?;
            for (_, record) in records.iter().filter(|(_, record)| record.items == 0) {
                let (_, body) = body_of(key, record)?;
                for progress in StoredLines::read(&body)?.marker.unwrap_or_default().records {
                    restored.insert(progress.record_id, progress.held);
                }
            }
            next = following;
        }

        Ok(Self {
            restored,
            ..Self::default()
        })
    }

    /// The indexes of a record's remaining lines, if an earlier worker has forwarded the others.
    pub(super) fn take_restored(&mut self, record_id: u64) -> Option<Vec<u32>> {
        self.restored.remove(&record_id)
    }

    /// Adds a record of the current round, whose lines are numbered from `first`.
    pub(super) fn add_record(
        &mut self,
        first: usize,
        lines: usize,
        position: wal::Position,
        progress: RecordProgress,
    ) {
        if progress.held.len() < lines {
            self.changed.insert(first);
        }
        self.records.insert(
            first,
            OpenRecord {
                position,
                progress,
                marker: None,
            },
        );
    }

    pub(super) fn add_marker(&mut self, id: u64, position: wal::Position) {
        self.markers.push((id, position));
    }

    /// Returns the marker to commit with the round's output, and the records to acknowledge after it.
    pub(super) fn end_round(
        &mut self,
        released: &BTreeSet<usize>,
    ) -> (ProgressMarker, Vec<wal::Position>) {
        for line in released {
            let record = self.records.range(..=line).next_back();
            self.changed.extend(record.map(|(first, _)| *first));
        }

        let mut marker = ProgressMarker {
            id: rand::random(),
            records: Vec::new(),
        };
        let mut finished = Vec::new();
        for first in std::mem::take(&mut self.changed) {
            let Some(record) = self.records.get_mut(&first) else {
                continue;
            };
            let held = &mut record.progress.held;
            held.retain(|index| !released.contains(&(first + *index as usize)));
            record.marker = Some(marker.id);
            marker.records.push(record.progress.clone());
            if record.progress.held.is_empty() {
                finished.push(record.position);
                self.records.remove(&first);
            }
        }

        (marker, finished)
    }

    /// Removes the markers that no record needs. All records before them must have been processed.
    pub(super) fn take_obsolete_markers(&mut self) -> Vec<wal::Position> {
        let needed: HashSet<u64> = self
            .records
            .values()
            .filter_map(|record| record.marker)
            .collect();
        let obsolete = self.markers.extract_if(.., |(id, _)| !needed.contains(id));

        obsolete.map(|(_, position)| position).collect()
    }
}
