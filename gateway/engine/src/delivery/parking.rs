//! The queues for data that keeps failing while the backend accepts other data.
//!
//! ```text
//!   intake ──► level 0 ──► backend
//!                 └─ failing data ──► level 1 ──► backend
//!                                        └─ still failing when the rest recovers ──► level 2 ...
//! ```
//!
//! Each level is an ordinary queue with its own consumer and backoff. One rule keeps the order: while
//! a deeper level *holds* an origin (a series, stream or resource), newer items of that origin are
//! appended to it instead of being sent. Which origins a level holds is derived from its records, so
//! a crash needs no recovery beyond that of the WAL.
//!
//! Series that [wait for another node](super::order) are parked too. Their levels lie side by side
//! between level 0 and level 1, and each origin is in at most one of them.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use protos::Signal;
use tokio::time::Instant;

use super::{payload_format::PayloadFormat, record};
use crate::batch::QueueLocation;

/// The first level. Its queue exists whenever a deeper one does, so one lookup finds parked data.
pub(super) const FIRST_LEVEL: u64 = 1;

/// The first level that holds no log streams. A line that fails on its own goes there, so that the
/// later lines of its stream can pass it.
pub(super) const ITEM_LEVEL: u64 = 2;

/// How far a backlog may get ahead of parked samples that are deliverable. Prometheus and Mimir
/// reject a sample that is an hour behind the newest of any series.
const BACKLOG_LEAD_MAX: Duration = Duration::from_secs(10 * 60);

/// The origins at which a level accepts no new ones, which bounds its index to about 70 MiB.
const ORIGINS_MAX: usize = 1_000_000;

/// The bytes that are read at a time to index a level.
const INDEX_CHUNK_BYTES: usize = 1 << 20;

/// The parked queues of one signal and tenant.
#[derive(Debug)]
pub(super) struct ParkedQueues {
    format: PayloadFormat,
    levels: Mutex<BTreeMap<u64, ParkedLevel>>,
}

#[derive(Debug)]
struct ParkedLevel {
    queue: wal::Queue,
    /// For each order key, a position after its last record.
    origin_ends: HashMap<u64, wal::Position>,
    /// The records before this position are in `origin_ends`.
    indexed_end: wal::Position,
    /// The end of the delay that the backend requested for the first data of this level.
    not_before: Option<Instant>,
    /// Whether its last attempt failed, and no outage has ended since.
    is_failing: bool,
}

impl ParkedLevel {
    fn add_origins(&mut self, origins: impl IntoIterator<Item = u64>, end: wal::Position) {
        let first_pending = self.queue.first_pending();
        for origin in origins {
            if self.origin_ends.len() == self.origin_ends.capacity() {
                self.origin_ends.retain(|_, end| *end > first_pending);
                self.origin_ends.reserve(self.origin_ends.len());
            }
            let known_end = self.origin_ends.entry(origin).or_default();
            *known_end = end.max(*known_end);
        }
    }
}

/// Whether a level has older data than a queue, for the origins that both have. An inherited queue
/// may hold the very data for which a level waits.
fn is_below(level: u64, queue: QueueLocation) -> bool {
    let parked = QueueLocation::Parked(level);
    if parked.is_waiting() {
        !queue.is_parked() && !queue.is_inherited()
    } else {
        parked.depth() > queue.depth()
    }
}

impl ParkedQueues {
    pub(super) fn new(format: PayloadFormat) -> Self {
        let levels = Mutex::default();
        Self { format, levels }
    }

    /// Adds the queue of a level, unless that level is open. Returns whether it did.
    pub(super) fn insert(&self, level: u64, queue: wal::Queue) -> bool {
        let mut levels = self.levels.lock();
        let is_new = !levels.contains_key(&level);
        levels.entry(level).or_insert_with(|| ParkedLevel {
            queue,
            origin_ends: HashMap::new(),
            indexed_end: wal::Position::default(),
            not_before: None,
            is_failing: false,
        });
        is_new
    }

    pub(super) fn remove(&self, level: u64) {
        self.levels.lock().remove(&level);
    }

    pub(super) fn queue(&self, level: u64) -> Option<wal::Queue> {
        self.levels
            .lock()
            .get(&level)
            .map(|parked| parked.queue.clone())
    }

    pub(super) fn queues(&self) -> Vec<(u64, wal::Queue)> {
        let levels = self.levels.lock();
        let queue = |(level, parked): (&u64, &ParkedLevel)| (*level, parked.queue.clone());
        levels.iter().map(queue).collect()
    }

    /// Whether newer items must wait behind the items of their origin in this level.
    fn keeps_order(&self, level: u64) -> bool {
        match self.format {
            PayloadFormat::Loki | PayloadFormat::Otlp(Signal::Logs) => level < ITEM_LEVEL,
            format => format.has_series(),
        }
    }

    /// Whether a level below this one may hold any origin. Frees the origins of empty levels.
    pub(super) fn holds_any(&self, below: QueueLocation) -> bool {
        let mut holds_any = false;
        for (level, parked) in self
            .levels
            .lock()
            .iter_mut()
            .filter(|(level, _)| is_below(**level, below))
        {
            if parked.queue.pending_records() == 0 {
                parked.origin_ends = HashMap::new();
            } else {
                holds_any |= self.keeps_order(*level);
            }
        }
        holds_any
    }

    /// For each of these origins that a level below this one holds, the level with its newest data.
    pub(super) fn holders(&self, below: QueueLocation, origins: &[u64]) -> HashMap<u64, u64> {
        let mut holders = HashMap::new();
        let levels = self.levels.lock();
        let mut deeper: Vec<_> = levels
            .iter()
            .filter(|(level, _)| is_below(**level, below))
            .collect();
        deeper.sort_by_key(|(level, _)| QueueLocation::Parked(**level).depth());

        for (level, parked) in deeper {
            let first_pending = parked.queue.first_pending();
            for origin in origins {
                if parked.origin_ends.get(origin) > Some(&first_pending) {
                    holders.entry(*origin).or_insert(*level);
                }
            }
        }
        holders
    }

    /// Whether a level has space to index these origins.
    pub(super) fn can_hold(&self, level: u64, mut origins: impl Iterator<Item = u64>) -> bool {
        let mut levels = self.levels.lock();
        let Some(parked) = levels.get_mut(&level) else {
            return true;
        };
        // A wait ends by itself, and must not stop the series that have not moved.
        if parked.origin_ends.len() < ORIGINS_MAX
            || QueueLocation::Parked(level).is_waiting()
            || origins.all(|origin| parked.origin_ends.contains_key(&origin))
        {
            return true;
        }

        let first_pending = parked.queue.first_pending();
        parked.origin_ends.retain(|_, end| *end > first_pending);
        parked.origin_ends.len() < ORIGINS_MAX
    }

    /// Whether a level has ordered data that the backend is not known to fail on.
    pub(super) fn has_deliverable(&self) -> bool {
        self.levels.lock().iter().any(|(level, parked)| {
            self.keeps_order(*level) && !parked.is_failing && parked.queue.pending_records() > 0
        })
    }

    /// Records that items of these origins were committed to a level.
    pub(super) fn hold(&self, level: u64, origins: impl IntoIterator<Item = u64>) {
        if self.keeps_order(level)
            && let Some(parked) = self.levels.lock().get_mut(&level)
        {
            parked.add_origins(origins, parked.queue.end());
        }
    }

    /// Reads the origins of the records that an earlier run has parked. Blocks.
    pub(super) fn index(&self) -> Result<(), wal::Error> {
        for (level, queue) in self.queues() {
            let end = queue.end();
            let indexed_end = || {
                self.levels
                    .lock()
                    .get(&level)
                    .map(|parked| parked.indexed_end)
            };

            while self.keeps_order(level)
                && queue.pending_records() > 0
                && let Some(from) = indexed_end().filter(|from| *from < end)
            {
                let (records, next) = queue.peek_with_positions(from, INDEX_CHUNK_BYTES)?;
                for (position, record) in records {
                    let origins = self.read_origins(&record);
                    let record_end = wal::Position::from_sequence(position.sequence() + 1);
                    if let Some(parked) = self.levels.lock().get_mut(&level) {
                        parked.add_origins(origins, record_end);
                    }
                }
                if let Some(parked) = self.levels.lock().get_mut(&level) {
                    parked.indexed_end = parked.indexed_end.max(next.unwrap_or(end));
                }
            }
        }
        Ok(())
    }

    /// An unreadable record has no origins; it will not be sent.
    fn read_origins(&self, record: &wal::Record) -> Vec<u64> {
        let stored = record::decode(record).ok();
        let body = stored.and_then(|stored| stored.plain().ok());
        let runs = body.map(|body| self.format.runs(&body)).unwrap_or_default();
        runs.iter()
            .map(|run| self.format.order_key(run.identity))
            .collect()
    }

    /// Delays the first attempt of an empty level. One with data has a backoff of its own.
    pub(super) fn delay(&self, level: u64, delay: Duration) {
        if let Some(parked) = self.levels.lock().get_mut(&level)
            && parked.queue.pending_records() == 0
        {
            parked.not_before = Some(Instant::now() + delay);
        }
    }

    /// When the consumer of a level may make its next attempt, if it was delayed.
    pub(super) fn not_before(&self, level: u64) -> Option<Instant> {
        self.levels.lock().get(&level)?.not_before
    }

    pub(super) fn record_failure(&self, level: u64) {
        if let Some(parked) = self.levels.lock().get_mut(&level) {
            parked.is_failing = true;
        }
    }

    /// Records that a level delivers again, in which case the deeper ones may do so too.
    pub(super) fn record_recovery(&self, level: u64) {
        for (_, parked) in self.levels.lock().range_mut(level..) {
            parked.is_failing = false;
        }
    }

    /// Whether sending the backlog of a level's queue could make deliverable samples in a deeper
    /// level too old for the backend. Current data never waits.
    pub(super) fn is_far_ahead(&self, location: QueueLocation, queue: &wal::Queue) -> bool {
        if !self.format.has_series() {
            return false;
        }

        let levels = self.levels.lock();
        let deliverable = levels
            .iter()
            .filter(|(level, _)| is_below(**level, location))
            .filter(|(_, parked)| !parked.is_failing && parked.queue.pending_records() > 0);
        let oldest_parked = deliverable
            .filter_map(|(_, parked)| parked.queue.oldest())
            .min();
        oldest_parked.is_some_and(|oldest_parked| {
            queue.oldest().is_some_and(|oldest| {
                oldest_parked + BACKLOG_LEAD_MAX < oldest
                    && oldest + BACKLOG_LEAD_MAX < SystemTime::now()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn full_level_accepts_only_known_origins_until_it_has_delivered() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let queue = wal.queue("parked", wal::QueueLimits::default()).unwrap();
        let record = wal::Record {
            payload: "data".into(),
            attributes: bytes::Bytes::new(),
            items: 1,
            accepted_at: SystemTime::now(),
        };
        wal.commit(vec![wal::Append {
            queues: (&queue).into(),
            record,
        }])
        .await
        .unwrap();

        let parked = ParkedQueues::new(PayloadFormat::Prometheus);
        parked.insert(FIRST_LEVEL, queue.clone());
        parked.hold(FIRST_LEVEL, 1..=ORIGINS_MAX as u64);
        assert!(parked.can_hold(FIRST_LEVEL, 1..3));
        assert!(!parked.can_hold(FIRST_LEVEL, 0..3));

        let mut reader = queue.reader().unwrap();
        queue.ack(
            reader.next().await.unwrap().position,
            wal::Outcome::Delivered,
        );
        assert!(parked.can_hold(FIRST_LEVEL, 0..3));
        wal.close();
    }
}
