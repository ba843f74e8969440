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
//! a crash needs no recovery beyond that of the WAL. A record that is marked as passable holds none.
//!
//! Series that [wait for another node](super::order) are held in the same way. Their queues lie side by
//! side between level 0 and level 1, and each origin is in at most one of them.

pub(super) mod lead;
pub(super) mod patience;
pub(super) mod stream_marks;

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use protos::Signal;
use tokio::time::Instant;

use self::{
    lead::{BacklogLead, ParkedMinutes},
    patience::ParkedPatience,
    stream_marks::{StreamMark, StreamMarks},
};
use super::{
    RetryCause,
    payload_format::PayloadFormat,
    record::{self, StoredRecord},
};
use crate::batch::QueueLocation;

/// The first level. Its queue exists whenever a deeper or a waiting one does, so one lookup finds them.
pub(super) const FIRST_PARKED: QueueLocation = QueueLocation::Parked(1);

/// The level for data that a limit does not admit. It is retried for minutes, during which it would
/// block the data behind it in a level that other failures use.
pub(super) const LIMITED_PARKED: QueueLocation = QueueLocation::Parked(16);

/// The origins at which a level accepts no new ones, which bounds its index to about 70 MiB.
const ORIGINS_MAX: usize = 1_000_000;

/// The bytes that are read at a time to index a level.
const INDEX_CHUNK_BYTES: usize = 1 << 20;

/// The parked and waiting queues of one signal and tenant.
#[derive(Debug)]
pub(super) struct ParkedQueues {
    format: PayloadFormat,
    /// By depth.
    levels: Mutex<Vec<ParkedLevel>>,
    deliveries: AtomicU64,
    /// It is locked after `levels`.
    lead: Mutex<BacklogLead>,
    pub(super) marks: StreamMarks,
}

#[derive(Debug)]
struct ParkedLevel {
    location: QueueLocation,
    queue: wal::Queue,
    /// For each order key, a position after its last record.
    origin_ends: HashMap<u64, wal::Position>,
    minutes: ParkedMinutes,
    /// The records before this position are in `origin_ends` and `minutes`.
    indexed_end: wal::Position,
    /// An earlier run or configuration has parked the records before this position.
    end_at_open: wal::Position,
    /// The end of the delay that the backend requested for the first data of this level.
    not_before: Option<Instant>,
    /// Whether its last attempt failed, and no outage has ended since.
    is_failing: bool,
    patience: ParkedPatience,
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

    fn add_times(&mut self, times: impl IntoIterator<Item = i64>, end: wal::Position) {
        for time in times {
            self.minutes.add(time, end);
        }
    }

    /// The timestamp of the oldest sample whose series it holds, rounded down.
    fn oldest_sample(&mut self) -> Option<i64> {
        if self.queue.pending_records() == 0 {
            return None;
        }
        self.minutes.oldest(self.queue.first_pending())
    }

    /// Whether it has older data than a queue, for the origins that both have. An inherited queue may
    /// hold the very data for which series wait.
    fn is_below(&self, queue: QueueLocation) -> bool {
        if self.location.is_waiting() {
            !queue.is_bypassed() && !queue.is_inherited()
        } else {
            self.location.depth() > queue.depth()
        }
    }

    /// Whether it has data that the backend is not known to fail on.
    fn is_deliverable(&self) -> bool {
        !self.is_failing && self.queue.pending_records() > 0
    }
}

impl ParkedQueues {
    pub(super) fn new(format: PayloadFormat) -> Self {
        let levels = Mutex::default();
        Self {
            format,
            levels,
            deliveries: AtomicU64::new(0),
            lead: Mutex::default(),
            marks: StreamMarks::default(),
        }
    }

    /// The number of requests with parked data that the backend has accepted.
    pub(super) fn deliveries(&self) -> u64 {
        self.deliveries.load(Ordering::Relaxed)
    }

    pub(super) fn record_delivery(&self) {
        self.deliveries.fetch_add(1, Ordering::Relaxed);
    }

    /// Runs a function on a level, if it is open.
    fn with_level<T>(
        &self,
        location: QueueLocation,
        function: impl FnOnce(&mut ParkedLevel) -> T,
    ) -> Option<T> {
        let mut levels = self.levels.lock();
        let level = levels.iter_mut().find(|level| level.location == location);
        level.map(function)
    }

    /// Adds the queue of a level, unless that level is open. Returns whether it did.
    pub(super) fn insert(&self, location: QueueLocation, queue: wal::Queue) -> bool {
        let mut levels = self.levels.lock();
        let Err(index) =
            levels.binary_search_by_key(&location.depth(), |level| level.location.depth())
        else {
            return false;
        };
        let level = ParkedLevel {
            location,
            end_at_open: queue.end(),
            queue,
            origin_ends: HashMap::new(),
            minutes: ParkedMinutes::default(),
            indexed_end: wal::Position::default(),
            not_before: None,
            is_failing: false,
            patience: ParkedPatience::default(),
        };
        levels.insert(index, level);
        true
    }

    pub(super) fn remove(&self, location: QueueLocation) {
        self.levels
            .lock()
            .retain(|level| level.location != location);
    }

    pub(super) fn queue(&self, location: QueueLocation) -> Option<wal::Queue> {
        self.with_level(location, |level| level.queue.clone())
    }

    pub(super) fn queues(&self) -> Vec<(QueueLocation, wal::Queue)> {
        let levels = self.levels.lock();
        let queue = |level: &ParkedLevel| (level.location, level.queue.clone());
        levels.iter().map(queue).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        let levels = self.levels.lock();
        levels
            .iter()
            .all(|level| level.queue.pending_records() == 0)
    }

    /// Whether a level below this queue may hold any origin. Frees the origins of empty levels.
    pub(super) fn holds_any(&self, below: QueueLocation) -> bool {
        let mut holds_any = false;
        let mut levels = self.levels.lock();
        for level in levels.iter_mut().filter(|level| level.is_below(below)) {
            if level.queue.pending_records() == 0 {
                level.origin_ends = HashMap::new();
            }
            holds_any |= !level.origin_ends.is_empty();
        }
        holds_any
    }

    /// For each of these origins that a level below this queue holds, the level with its newest data.
    pub(super) fn holders(
        &self,
        below: QueueLocation,
        origins: &[u64],
    ) -> HashMap<u64, QueueLocation> {
        let mut holders = HashMap::new();
        let levels = self.levels.lock();
        for level in levels.iter().filter(|level| level.is_below(below)) {
            let first_pending = level.queue.first_pending();
            for origin in origins {
                if level.origin_ends.get(origin) > Some(&first_pending) {
                    holders.entry(*origin).or_insert(level.location);
                }
            }
        }
        holders
    }

    /// Removes the marks of the recovered streams that no level below this queue holds.
    pub(super) fn unmark_recovered(&self, below: QueueLocation) {
        let recovered = self.marks.recovered();
        let holders = self.holders(below, &recovered);
        self.marks.unmark(
            recovered
                .into_iter()
                .filter(|stream| !holders.contains_key(stream)),
        );
    }

    /// Whether a level has space to index these origins.
    pub(super) fn can_hold(
        &self,
        location: QueueLocation,
        mut origins: impl Iterator<Item = u64>,
    ) -> bool {
        let has_space = self.with_level(location, |level| {
            // A wait ends by itself, and must not stop the series that have not moved.
            if level.origin_ends.len() < ORIGINS_MAX
                || location.is_waiting()
                || origins.all(|origin| level.origin_ends.contains_key(&origin))
            {
                return true;
            }

            let first_pending = level.queue.first_pending();
            level.origin_ends.retain(|_, end| *end > first_pending);
            level.origin_ends.len() < ORIGINS_MAX
        });
        has_space.unwrap_or(true)
    }

    /// Whether a level has ordered data that the backend is not known to fail on.
    pub(super) fn has_deliverable(&self) -> bool {
        self.format.needs_order() && self.levels.lock().iter().any(ParkedLevel::is_deliverable)
    }

    /// Records that items of these origins were committed to a level.
    pub(super) fn hold(&self, location: QueueLocation, origins: impl IntoIterator<Item = u64>) {
        if self.format.needs_order() {
            self.with_level(location, |level| {
                level.add_origins(origins, level.queue.end());
            });
        }
    }

    /// Records that samples with these timestamps were committed to a level, which holds their series.
    pub(super) fn add_times(&self, location: QueueLocation, times: impl IntoIterator<Item = i64>) {
        self.with_level(location, |level| level.add_times(times, level.queue.end()));
    }

    /// Reads the origins of the records that an earlier run has parked. Blocks.
    pub(super) fn index(&self) -> Result<(), wal::Error> {
        for (location, queue) in self.queues() {
            let end = queue.end();
            let indexed_end = || self.with_level(location, |level| level.indexed_end);

            while self.format.needs_order()
                && queue.pending_records() > 0
                && let Some(from) = indexed_end().filter(|from| *from < end)
            {
                let (records, next) = queue.peek_with_positions(from, INDEX_CHUNK_BYTES)?;
                for (position, record) in records {
                    // An unreadable record holds no origins; it will not be sent.
                    let Ok(stored) = record::decode(&record) else {
                        continue;
                    };
                    if self.with_level(location, |level| position < level.end_at_open) == Some(true)
                    {
                        self.restore_marks(location, &stored);
                    }
                    if stored.is_passable {
                        continue;
                    }
                    let origins = self.read_origins(&stored);
                    let record_end = wal::Position::from_sequence(position.sequence() + 1);
                    let oldest = self.read_oldest_sample(&stored);
                    self.with_level(location, |level| {
                        level.add_origins(origins, record_end);
                        level.add_times(oldest, record_end);
                    });
                }
                self.with_level(location, |level| {
                    level.indexed_end = level.indexed_end.max(next.unwrap_or(end));
                });
            }
        }
        Ok(())
    }

    /// Marks the streams of a record that an earlier run has parked for one of Loki's limits.
    fn restore_marks(&self, location: QueueLocation, stored: &StoredRecord) {
        if stored.is_throttled {
            self.marks
                .mark(self.read_origins(stored), StreamMark::Throttled);
        } else if location == LIMITED_PARKED && self.format.signal() == Signal::Logs {
            self.marks.suspect(self.read_origins(stored));
        }
    }

    fn read_origins(&self, stored: &StoredRecord) -> Vec<u64> {
        let runs = stored
            .plain()
            .map(|body| self.format.runs(&stored.metadata, &body));
        runs.iter()
            .flatten()
            .map(|run| self.format.order_key(run.identity))
            .collect()
    }

    fn read_oldest_sample(&self, stored: &StoredRecord) -> Option<i64> {
        let body = self.format.has_series().then(|| stored.plain())?.ok()?;
        let samples = self.format.samples(&body);
        samples.iter().map(|sample| sample.time).min()
    }

    /// Delays the first attempt of an empty level. One with data has a backoff of its own.
    pub(super) fn delay(&self, location: QueueLocation, delay: Duration) {
        self.with_level(location, |level| {
            if level.queue.pending_records() == 0 {
                level.not_before = Some(Instant::now() + delay);
            }
        });
    }

    /// When the consumer of a level may make its next attempt, if it was delayed.
    pub(super) fn not_before(&self, location: QueueLocation) -> Option<Instant> {
        self.with_level(location, |level| level.not_before)?
    }

    pub(super) fn record_failure(&self, location: QueueLocation) {
        self.with_level(location, |level| level.is_failing = true);
    }

    /// Records that a queue delivers again, in which case the deeper ones may do so too.
    pub(super) fn record_recovery(&self, location: QueueLocation) {
        for level in self.levels.lock().iter_mut() {
            level.is_failing &= location.is_parked() && level.location.depth() < location.depth();
        }
    }

    /// Records that the backend accepted data, which has passed the data that is parked now.
    pub(super) fn record_accepted(&self) {
        for level in self.levels.lock().iter_mut() {
            level
                .patience
                .record_accepted(level.queue.pending_records());
        }
    }

    /// Records that data which is not parked fails too, so the failures say nothing about the data.
    pub(super) fn record_outage(&self) {
        for level in self.levels.lock().iter_mut() {
            level.patience.record_outage();
        }
    }

    pub(super) fn restart_patience(&self, location: QueueLocation) {
        self.with_level(location, |level| level.patience.restart());
    }

    /// Whether the failures of a level count towards its patience.
    pub(super) fn is_patience_running(&self, location: QueueLocation) -> bool {
        self.with_level(location, |level| level.patience.is_running()) == Some(true)
    }

    /// Records a failure of a level's record, and returns whether it counts as a rejection.
    pub(super) fn runs_out_of_patience(
        &self,
        location: QueueLocation,
        cause: RetryCause,
        record: wal::Position,
    ) -> bool {
        let runs_out =
            |level: &mut ParkedLevel| level.patience.runs_out(cause, record, level.queue.end());
        self.with_level(location, runs_out) == Some(true)
    }

    /// Whether any level has samples that a backlog must not get far ahead of.
    pub(super) fn has_samples(&self) -> bool {
        let mut levels = self.levels.lock();
        let has_samples = levels
            .iter_mut()
            .any(|level| level.oldest_sample().is_some());
        if !has_samples {
            self.lead.lock().end_wait();
        }
        has_samples
    }

    /// The newest timestamp that a queue may send without making the samples of a deeper level, or its
    /// `own_oldest` one, too old for the backend. After a long wait, samples that fail no longer count.
    pub(super) fn lead_limit(&self, queue: QueueLocation, own_oldest: Option<i64>) -> Option<i64> {
        let mut levels = self.levels.lock();
        let lead = self.lead.lock();
        let is_overdue = lead.is_overdue();
        let deeper = levels
            .iter_mut()
            .filter(|level| level.is_below(queue) && !(is_overdue && level.is_failing));
        let oldest = deeper.filter_map(ParkedLevel::oldest_sample);
        let oldest = oldest.chain(own_oldest.filter(|_| !is_overdue)).min()?;
        Some(lead.limit(oldest))
    }

    /// Whether a queue must wait before it sends a sample of this time. That starts the wait's timeout.
    pub(super) fn must_wait(&self, queue: QueueLocation, time: i64) -> bool {
        let limit = self.lead_limit(queue, None);
        let must_wait = limit.is_some_and(|limit| time > limit);
        if must_wait {
            self.lead.lock().begin_wait();
        }
        must_wait
    }

    /// Records the newest timestamp of a delivered request. It is read only occasionally.
    pub(super) fn record_newest_delivered(&self, read_newest: impl FnOnce() -> Option<i64>) {
        let is_due = self.lead.lock().start_sampling();
        if is_due {
            let newest = read_newest();
            self.lead.lock().record_delivered(newest);
        }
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
            accepted_at: std::time::SystemTime::now(),
        };
        wal.commit(vec![wal::Append {
            queues: (&queue).into(),
            record,
        }])
        .await
        .unwrap();

        let parked = ParkedQueues::new(PayloadFormat::Prometheus);
        parked.insert(FIRST_PARKED, queue.clone());
        parked.hold(FIRST_PARKED, 1..=ORIGINS_MAX as u64);
        assert!(parked.can_hold(FIRST_PARKED, 1..3));
        assert!(!parked.can_hold(FIRST_PARKED, 0..3));

        let mut reader = queue.reader().unwrap();
        queue.ack(
            reader.next().await.unwrap().position,
            wal::Outcome::Delivered,
        );
        assert!(parked.can_hold(FIRST_PARKED, 0..3));
        wal.close();
    }
}
