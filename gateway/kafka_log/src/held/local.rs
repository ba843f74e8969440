//! Tracks the records in a destination's parked queues or dead-letter queues.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use engine::batch::QueueKind;
use xxhash_rust::xxh64::xxh64;

use crate::{copies, cursor::QueueHash, envelope::unix_milliseconds};

/// Identifies a record on all nodes. The attributes name the origin of a parked record and the
/// rejection of a letter, so equal data from two requests has two IDs.
pub(super) fn record_id(queue: &str, record: &wal::Record) -> u64 {
    let kind = QueueKind::parse(queue);
    let fields = [
        kind.owner_and_key()
            .map_or(0, |(_, key)| QueueHash::from_key(&key).0),
        kind.location().stored_level(),
        unix_milliseconds(record.accepted_at),
        xxh64(&record.attributes, 0),
    ];
    xxh64(
        &record.payload,
        xxh64(fields.map(u64::to_le_bytes).as_flattened(), 0),
    )
}

pub(super) struct TrackedQueue {
    pub(super) queue: wal::Queue,
    /// The statistics at the last scan.
    stats: Option<wal::QueueStats>,
    pub(super) ids: BTreeMap<wal::Position, u64>,
    /// The records before these positions are in `ids`, and in Kafka.
    pub(super) scanned_end: wal::Position,
    pub(super) written_end: wal::Position,
}

#[derive(Default)]
pub(super) struct LocalRecords {
    pub(super) queues: BTreeMap<String, TrackedQueue>,
    /// The number of pending records with each ID. A letter is rewritten when later ones are removed.
    counts: HashMap<u64, u32>,
    /// The IDs whose count has fallen.
    finishing: HashSet<u64>,
}

impl LocalRecords {
    pub(super) fn contains(&self, id: u64) -> bool {
        self.counts.contains_key(&id)
    }

    pub(super) fn is_pending(&self, id: u64) -> bool {
        self.counts.get(&id) > Some(&0)
    }

    /// Adds a record that was just committed, because it may finish before the next scan.
    pub(super) fn expect(&mut self, id: u64) {
        self.counts.entry(id).or_default();
        self.finishing.insert(id);
    }

    pub(super) fn forget(&mut self, id: u64) {
        self.counts.remove(&id);
        self.finishing.remove(&id);
    }

    /// Scans the queues, and returns the IDs that were finished before it began. The records that
    /// replace them have therefore been found.
    pub(super) async fn scan(
        &mut self,
        wal: &wal::Wal,
        names: Vec<String>,
    ) -> Result<Vec<u64>, wal::Error> {
        let mut finished: Vec<u64> = self.finishing.iter().copied().collect();
        for (_, removed) in self
            .queues
            .extract_if(.., |_, tracked| tracked.queue.is_removed())
        {
            for id in removed.ids.into_values() {
                self.counts.entry(id).and_modify(|count| *count -= 1);
                self.finishing.insert(id);
            }
        }

        for name in names {
            if let Some(queue) = wal.find_queue(&name) {
                self.scan_queue(name, queue).await?;
            }
        }
        self.finishing.retain(|id| self.counts.get(id) == Some(&0));
        finished.retain(|id| self.finishing.contains(id));
        Ok(finished)
    }

    async fn scan_queue(&mut self, name: String, queue: wal::Queue) -> Result<(), wal::Error> {
        let tracked = self.queues.entry(name).or_insert_with(|| TrackedQueue {
            queue,
            stats: None,
            ids: BTreeMap::new(),
            scanned_end: wal::Position::default(),
            written_end: wal::Position::default(),
        });
        let queue = &tracked.queue;
        let stats = Some(queue.stats()?);
        if stats == tracked.stats {
            return Ok(());
        }

        let end = queue.end();
        while tracked.scanned_end < end {
            let records;
            (records, tracked.scanned_end) =
                copies::read_pending(queue, tracked.scanned_end, end).await?;
            for (position, record) in records {
                let id = record_id(queue.name(), &record);
                if tracked.ids.insert(position, id).is_none() {
                    *self.counts.entry(id).or_default() += 1;
                }
            }
        }

        // Most records finish in order, so the others are checked only if the numbers differ.
        let first_pending = queue.first_pending();
        let remaining = tracked.ids.len() - tracked.ids.range(..first_pending).count();
        let reached = if remaining as u64 == queue.pending_records() {
            first_pending
        } else {
            end
        };
        for (_, id) in tracked
            .ids
            .extract_if(..reached, |position, _| !queue.is_pending(*position))
        {
            self.counts.entry(id).and_modify(|count| *count -= 1);
            self.finishing.insert(id);
        }
        tracked.stats = stats;
        Ok(())
    }

    /// Stops tracking records that the caller removes, so that they do not count as finished. Those
    /// that it fails to remove are found again.
    pub(super) fn release(
        &mut self,
        is_released: impl Fn(u64) -> bool,
    ) -> Vec<(wal::Queue, BTreeSet<wal::Position>)> {
        let mut released = Vec::new();
        for tracked in self.queues.values_mut() {
            let mut positions = BTreeSet::new();
            for (position, id) in tracked.ids.extract_if(.., |_, id| is_released(*id)) {
                self.counts.remove(&id);
                positions.insert(position);
            }
            if let Some(first) = positions.first() {
                tracked.scanned_end = tracked.scanned_end.min(*first);
                tracked.stats = None;
                released.push((tracked.queue.clone(), positions));
            }
        }
        released
    }
}
