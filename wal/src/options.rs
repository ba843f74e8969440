//! WAL settings and the rationale for their defaults.

use std::path::PathBuf;
use std::time::Duration;

/// An allowance for the blocks that one read's iterators hold. There are two iterators per stream, and
/// one stream per set of destinations.
const ITERATOR_BYTES: usize = 16 << 20;

/// The number of segment files.
pub(crate) const SEGMENTS: usize = 4;

/// The largest block cache, shared by all column families. Records are read once and sequentially, so it
/// only serves metadata and range deletions.
const BLOCK_CACHE_BYTES: usize = 8 << 20;

/// The limit on open data files. A 10 GB backlog has thousands, and each needs a descriptor.
pub(crate) const OPEN_FILES: i32 = 256;

/// The memory for the cache and the indexes of all open files. A 64 MiB file with 32 KiB blocks has
/// a 60 kB index.
const TABLE_BYTES: usize = BLOCK_CACHE_BYTES + OPEN_FILES as usize * (60 << 10);

/// The largest commit. RocksDB accepts values of up to 4 GiB, but a commit is held in memory about
/// four times (caller, group, memtable, log buffer).
pub const COMMIT_BYTES_MAX: usize = 256 << 20;

/// How much a lagging reader reads from disk at once. Each lagging queue may hold two chunks,
/// within `Options::chunks_bytes`. At 600 MB/s a chunk takes 3 ms, so the cost of a seek is
/// negligible.
pub const READ_CHUNK_BYTES: usize = 2 << 20;

/// The smallest chunk, however many readers lag. A disk seek costs about as much as reading this
/// amount.
pub const READ_CHUNK_BYTES_MIN: usize = 64 << 10;

/// How long after a progress write further progress waits for a group before it is written on its
/// own.
pub const PROGRESS_DELAY: Duration = Duration::from_millis(10);

/// The delay when only counters have changed. Losing them causes no duplicates, and each write hits
/// the disk.
pub(crate) const COUNTS_DELAY: Duration = Duration::from_millis(100);

/// The delay while the disk is full. Each write consumes a segment block, and the checkpoint that
/// would free the next segment may have no space.
pub(crate) const FULL_DELAY: Duration = Duration::from_millis(500);

/// What happens to new data when a budget is exhausted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The whole commit is refused, and the client is told to retry.
    #[default]
    Refuse,
    /// The oldest undispatched records are dropped and counted.
    DropOldest,
}

/// The limits of one queue. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLimits {
    /// Bytes as stored.
    pub bytes: Option<u64>,
    /// Records.
    pub records: Option<u64>,
    /// Items.
    pub items: Option<u64>,
    /// The age of the oldest record since it was accepted.
    pub age: Option<Duration>,
    /// The policy when the limit is reached.
    pub policy: Policy,
}

/// The settings of a [`crate::Wal`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The WAL directory. It is created if missing and used by one process at a time.
    pub path: PathBuf,
    /// The limit on pending bytes in the whole WAL. See also [`crate::SharedDiskLimits`].
    pub budget_bytes: Option<u64>,
    /// The policy when `budget_bytes` is reached.
    pub policy: Policy,
    /// Space to keep free on the file system, including the segments. Below it commits are refused,
    /// so that progress can still be recorded and space reclaimed. 256 MiB holds the segments,
    /// RocksDB's log files, one flush and one compaction.
    pub disk_reserve_bytes: u64,
    /// Memory for the write buffer, which equals the size of the segments on disk. RocksDB's
    /// memtables get half as much on top. Both are allocated on demand. Data that is acknowledged
    /// before half of this amount has been written after it is written only once.
    pub memtable_bytes: usize,
    /// Memory for buffering one queue's records for a reader that keeps up.
    pub tail_bytes: usize,
    /// The same for all queues together.
    pub tails_bytes: usize,
    /// Memory for the chunks of all lagging readers. Chunks shrink as more readers lag, down to
    /// `READ_CHUNK_BYTES_MIN`; a single record may be larger.
    pub chunks_bytes: usize,
    /// Bytes of commits that may wait for the writer. Further commits are refused at once, so that
    /// a slow disk causes backpressure instead of memory growth. 128 MiB is one second of a slow
    /// disk.
    pub waiting_bytes_max: usize,
    /// How long a group may wait for the callers of the previous group, if there were several. 2 ms
    /// covers a round trip to another availability zone.
    pub linger: Duration,
    /// The size at which a group is closed. At 8 MiB the syncs cost less than writing the group.
    pub group_bytes_max: usize,
    /// A stream's part of a checkpoint is written as a bulk file from this size on. That takes four
    /// syncs instead of one, which on a slow disk and below 4 MiB costs more than bypassing
    /// RocksDB's log saves.
    pub bulk_bytes_min: u64,
    /// A stream with this many pending bytes is lagging. Its data will end up in RocksDB anyway, so
    /// a large enough part of a group is written there directly and bypasses the segments.
    pub behind_bytes: u64,
    /// The maximum number of deduplication keys. A million take about 50 MB of memory and 17 MB of
    /// disk; nothing is allocated until a commit has a key.
    pub request_keys_max: usize,
    /// How long a deduplication key is kept; zero disables deduplication. Clients stop retrying
    /// within minutes: the official SDKs after one, the Collector's exporters after five.
    pub request_age: Duration,
    /// Selects by name the queues that 0.3.0 would misread. While one exists, the WAL has the newest
    /// format, which that release refuses.
    pub needs_newest_format: fn(&str) -> bool,
}

/// The minimum memtable memory. Below it RocksDB mostly writes small files.
pub(crate) const MEMTABLE_BYTES_MIN: usize = 4 << 20;

/// The minimum group size limit, so that a sync covers more than one typical request.
const GROUP_BYTES_MIN: usize = 1 << 20;

/// Memory per deduplication key, including the list of groups and spare capacity, at a million
/// entries.
const REQUEST_BYTES: usize = 56;

/// The minimum limit on deduplication keys: five minutes of 200 requests per second.
const REQUEST_KEYS_MIN: usize = 1 << 16;

impl Options {
    /// The approximate maximum memory use with these settings. A memtable may exceed its size by
    /// one checkpoint, three record memtables may await a flush before writes stall, and each
    /// reading thread holds its iterators' blocks.
    pub fn memory_bytes_max(&self) -> u64 {
        let rocksdb = self.rocksdb_bytes() * 7 / 4 + self.segment_bytes() as usize;
        let memtables = self.memtable_bytes + rocksdb + self.group_bytes_max;
        let read_buffers = 2 * ITERATOR_BYTES + self.chunks_bytes;
        let requests = if self.request_age.is_zero() {
            0
        } else {
            self.request_keys_max * REQUEST_BYTES
        };

        let bytes = memtables
            + TABLE_BYTES
            + self.tails_bytes
            + self.waiting_bytes_max
            + read_buffers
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

    /// Memory for the blocks that RocksDB has read.
    pub(crate) fn block_cache_bytes(&self) -> usize {
        (self.memtable_bytes.max(MEMTABLE_BYTES_MIN) / 4).min(BLOCK_CACHE_BYTES)
    }

    /// Scales the settings down for a process that has about `bytes` of memory for data.
    #[must_use]
    pub fn within(mut self, bytes: u64) -> Self {
        let part = |divisor: u64| usize::try_from(bytes / divisor).unwrap_or(usize::MAX);
        let at_most = |setting: &mut usize, part: usize| *setting = (*setting).min(part);

        at_most(&mut self.memtable_bytes, part(4).max(MEMTABLE_BYTES_MIN));
        at_most(&mut self.tails_bytes, part(4));
        at_most(&mut self.tail_bytes, part(16));
        at_most(&mut self.chunks_bytes, part(8).max(READ_CHUNK_BYTES));
        at_most(&mut self.waiting_bytes_max, part(2));
        at_most(&mut self.group_bytes_max, part(16).max(GROUP_BYTES_MIN));
        at_most(
            &mut self.request_keys_max,
            (part(4) / REQUEST_BYTES).max(REQUEST_KEYS_MIN),
        );
        // Otherwise a backlog would fill level 0 with small files, and every read and compaction
        // holds a block of each.
        self.bulk_bytes_min = self.bulk_bytes_min.min(self.segment_bytes() / 2);
        self
    }

    /// The default settings for a WAL in `path`.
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
            linger: Duration::from_millis(2),
            group_bytes_max: 8 << 20,
            bulk_bytes_min: 4 << 20,
            behind_bytes: 32 << 20,
            request_keys_max: 1 << 20,
            request_age: Duration::ZERO,
            needs_newest_format: |_| false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_scale_down_to_available_memory() {
        let usual = Options::new("x").within(256 << 20);
        assert_eq!(usual.memtable_bytes, Options::new("x").memtable_bytes);
        let small = Options::new("x").within(32 << 20);
        assert_eq!(
            (small.memtable_bytes, small.tails_bytes),
            (8 << 20, 8 << 20)
        );
        assert!(small.memory_bytes_max() < usual.memory_bytes_max() / 2);
        assert_eq!(usual.bulk_bytes_min, Options::new("x").bulk_bytes_min);
        assert_eq!(small.bulk_bytes_min, 1 << 20);
        assert_eq!(small.block_cache_bytes(), 2 << 20);
        assert!(small.request_keys_max * REQUEST_BYTES <= 8 << 20);
        let none = Options::new("x").within(0);
        assert!(none.memtable_bytes > 0 && none.group_bytes_max > 0 && none.chunks_bytes > 0);
        let mut mindful = usual.clone();
        mindful.request_age = Duration::from_secs(600);
        assert!(mindful.memory_bytes_max() > usual.memory_bytes_max());
    }
}
