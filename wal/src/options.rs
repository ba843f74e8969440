//! What an operator can set about the log, with the reason for each default.

use std::path::PathBuf;
use std::time::Duration;

use crate::log::fetch::AHEAD_BYTES;
use crate::store::appender::SEGMENTS;
use crate::store::tuning::TABLE_BYTES;

/// The largest single commit. RocksDB takes values of up to 4 GiB; a commit is held in memory about
/// four times on its way (caller, group, memtable, log buffer), so the limit is far below that.
pub const COMMIT_BYTES_MAX: usize = 256 << 20;

/// How much a reader that is behind takes from the disk at once; two such chunks may be in memory
/// for each queue that is behind, as long as `Options::chunks_bytes` allows. At 600 MB/s a chunk is
/// 3 ms of reading, against which the cost of a new seek is nothing.
pub const READ_CHUNK_BYTES: usize = 2 << 20;

/// The smallest chunk that is read at once, however many readers are behind: a seek of a disk costs as
/// much as reading about so much.
pub const READ_CHUNK_BYTES_MIN: usize = 64 << 10;

/// How long progress waits for a group to ride with, after some was written, before it is written by itself.
pub const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// The same for counts alone. Nothing is delivered twice for them, and each write goes to the disk.
pub(crate) const COUNTS_DELAY: Duration = Duration::from_millis(100);

/// The same for everything while the disk is full: each write takes a block of a segment, and the checkpoint that
/// would free the next one may find no room.
pub(crate) const FULL_DELAY: Duration = Duration::from_millis(500);

/// What happens to new data when a budget is used up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The commit is refused as a whole, and the client is told to come back.
    #[default]
    Refuse,
    /// The oldest records nobody has been handed yet are dropped and counted.
    DropOldest,
}

/// The budget of one queue. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLimits {
    /// Bytes as stored.
    pub bytes: Option<u64>,
    /// Records.
    pub records: Option<u64>,
    /// Items.
    pub items: Option<u64>,
    /// Age of the oldest record, by the time it was accepted.
    pub age: Option<Duration>,
    /// What to do at the limit.
    pub policy: Policy,
}

/// The settings of a [`crate::Log`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of the log; created when missing, used by one process at a time.
    pub path: PathBuf,
    /// Bytes that may be owed in the whole log before new data is refused or the oldest dropped.
    /// `None` leaves only `disk_reserve_bytes`.
    pub budget_bytes: Option<u64>,
    /// What to do at `budget_bytes`.
    pub policy: Policy,
    /// Space to leave on the file system, the segments included. Below it commits are refused, so that there is room
    /// to record progress and to give space back. 256 MiB holds the segments, RocksDB's log files,
    /// one flush and one compaction.
    pub disk_reserve_bytes: u64,
    /// Memory for the write buffer, which is also what the segments take on the disk; RocksDB's memtables
    /// have half as much again. Both are allocated as they fill. Data that is settled before half of this
    /// was written behind it is written only once.
    pub memtable_bytes: usize,
    /// Memory for one queue's records on their way to a reader that keeps up.
    pub tail_bytes: usize,
    /// Memory for all such records of all queues together.
    pub tails_bytes: usize,
    /// Memory for what readers that are behind have read from the disk, of all queues together. The
    /// more of them there are, the smaller are the chunks they read; below `READ_CHUNK_BYTES_MIN`
    /// they do not go, and a single record may be larger.
    pub chunks_bytes: usize,
    /// Bytes of commits that may wait for the writer. Beyond that commits are refused at once: a disk
    /// that is slow must show as refusals and not as memory. 128 MiB is a second of a slow disk.
    pub waiting_bytes_max: usize,
    /// How long after a group the next may wait for its callers to come back, when there were
    /// several. An idle log never waits. 1 ms is about one sync of a network disk.
    pub linger: Duration,
    /// A group is closed at this size. At 8 MiB the syncs cost less than writing the group.
    pub group_bytes_max: usize,
    /// A stream's part of a checkpoint of this size or more is written as a file of its own. That takes
    /// four syncs instead of one; below 4 MiB and on a slow disk they cost more than is saved by
    /// leaving out RocksDB's log.
    pub bulk_bytes_min: u64,
    /// A stream that owes so much is behind: what it gets will be in RocksDB sooner or later, so a part of a
    /// group that is large enough for a file goes there at once, and not through the segments.
    pub behind_bytes: u64,
    /// Requests whose repetition is recognised: at most so many are remembered. A million take about
    /// 50 MB of memory and 17 MB of disk; without a commit with a key they take nothing.
    pub request_keys_max: usize,
    /// How long a request with a key is remembered; zero is not at all. Clients give up repeating one
    /// within minutes: the official SDKs after one, the Collector's exporters after five.
    pub request_age: Duration,
}

/// The least memory for memtables: below it RocksDB does little but write small files.
pub(crate) const MEMTABLE_BYTES_MIN: usize = 4 << 20;

/// The least size at which a group is closed: a sync should carry more than one request of usual size.
const GROUP_BYTES_MIN: usize = 1 << 20;

/// What a table with a million entries, its list of groups and both their spare room come to, for
/// each request remembered.
const REQUEST_BYTES: usize = 56;

impl Options {
    /// The most memory that the log takes up with these settings, about. A memtable may grow by one
    /// checkpoint beyond its size, and three of records wait for the disk before writing does; a reading
    /// thread holds what it reads ahead.
    pub fn memory_bytes_max(&self) -> u64 {
        let rocksdb = self.rocksdb_bytes() * 7 / 4 + self.segment_bytes() as usize;
        let memtables = self.memtable_bytes + rocksdb + self.group_bytes_max;
        let reading = 2 * AHEAD_BYTES + self.chunks_bytes;
        let requests = match self.request_age.is_zero() {
            true => 0,
            false => self.request_keys_max * REQUEST_BYTES,
        };
        let bytes = memtables
            + TABLE_BYTES
            + self.tails_bytes
            + self.waiting_bytes_max
            + reading
            + requests;
        bytes as u64
    }

    /// The size at which a segment is full.
    pub(crate) fn segment_bytes(&self) -> u64 {
        (self.memtable_bytes / SEGMENTS) as u64
    }

    /// Memory for RocksDB's memtables.
    pub(crate) fn rocksdb_bytes(&self) -> usize {
        self.memtable_bytes / 2
    }

    /// The same settings for a process that has about so many bytes for its data: a part of it for
    /// each purpose where the default would be more.
    #[must_use]
    pub fn within(mut self, bytes: u64) -> Self {
        let part = |of: u64| usize::try_from(bytes / of).unwrap_or(usize::MAX);
        let at_most = |setting: &mut usize, part: usize| *setting = (*setting).min(part);
        at_most(&mut self.memtable_bytes, part(4).max(MEMTABLE_BYTES_MIN));
        at_most(&mut self.tails_bytes, part(4));
        at_most(&mut self.tail_bytes, part(16));
        at_most(&mut self.chunks_bytes, part(8).max(READ_CHUNK_BYTES));
        at_most(&mut self.waiting_bytes_max, part(2));
        at_most(&mut self.group_bytes_max, part(16).max(GROUP_BYTES_MIN));
        self
    }

    /// The defaults, for a log in `path`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            budget_bytes: None,
            policy: Policy::Refuse,
            disk_reserve_bytes: 256 << 20,
            memtable_bytes: 64 << 20,
            tail_bytes: 16 << 20,
            tails_bytes: 64 << 20,
            chunks_bytes: 64 << 20,
            waiting_bytes_max: 128 << 20,
            linger: Duration::from_millis(1),
            group_bytes_max: 8 << 20,
            bulk_bytes_min: 4 << 20,
            behind_bytes: 32 << 20,
            request_keys_max: 1 << 20,
            request_age: Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_fit_into_the_memory_of_the_process() {
        let usual = Options::new("x").within(256 << 20);
        assert_eq!(usual.memtable_bytes, Options::new("x").memtable_bytes);
        let small = Options::new("x").within(32 << 20);
        assert_eq!(
            (small.memtable_bytes, small.tails_bytes),
            (8 << 20, 8 << 20)
        );
        assert!(small.memory_bytes_max() < usual.memory_bytes_max() / 2);
        let none = Options::new("x").within(0);
        assert!(none.memtable_bytes > 0 && none.group_bytes_max > 0 && none.chunks_bytes > 0);
        let mut mindful = usual.clone();
        mindful.request_age = Duration::from_secs(600);
        assert!(mindful.memory_bytes_max() > usual.memory_bytes_max());
    }
}
