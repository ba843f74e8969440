//! WAL and queue statistics.

use std::collections::BTreeMap;
use std::time::SystemTime;

use crate::format::record::from_millis;
use crate::index::WalIndex;
use crate::index::ledger::REQUEUED;
use crate::index::state::QueueState;
use crate::log::metrics::Latency;
use crate::options::QueueLimits;
use crate::recovery::corruption::Corruption;

/// The statistics of one queue. `accepted = delivered + dropped + items` always holds, also across
/// restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStats {
    /// The queue's name.
    pub name: String,
    /// Whether it has been opened since the WAL was opened. If not, it is left from an earlier
    /// configuration.
    pub opened: bool,
    /// The limits it was opened with.
    pub limits: QueueLimits,
    /// Pending records.
    pub records: u64,
    /// Pending items.
    pub items: u64,
    /// Pending bytes, as stored.
    pub bytes: u64,
    /// A close lower bound of the time at which the oldest pending record was accepted.
    pub oldest: Option<SystemTime>,
    /// Items ever committed to it.
    pub accepted: u64,
    /// Items delivered.
    pub delivered: u64,
    /// Items dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Items dispatched since the WAL was opened that had also been dispatched before.
    pub replayed: u64,
    /// Bytes delivered since the WAL was opened, as stored.
    pub delivered_bytes: u64,
}

impl QueueStats {
    /// Adds the statistics of another queue, to report both as one.
    pub fn add(&mut self, other: &Self) {
        self.opened |= other.opened;
        self.records += other.records;
        self.items += other.items;
        self.bytes += other.bytes;
        self.oldest = [self.oldest, other.oldest].into_iter().flatten().min();
        self.accepted += other.accepted;
        self.delivered += other.delivered;
        for (reason, items) in &other.dropped {
            *self.dropped.entry(reason.clone()).or_default() += items;
        }
        self.replayed += other.replayed;
        self.delivered_bytes += other.delivered_bytes;
    }

    /// Whether the item counts add up.
    pub fn balances(&self) -> bool {
        let dropped: u64 = self.dropped.values().sum();
        self.accepted == self.delivered + dropped + self.items
    }
}

/// The statistics of the whole WAL. Counters start at 0 when it is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalStats {
    /// Disk usage in bytes.
    pub disk_bytes: u64,
    /// Pending bytes, counting each record once.
    pub owed_bytes: u64,
    /// The pending bytes at which new data is refused, given the budget and the free disk space.
    pub room_bytes: Option<u64>,
    /// Bytes in RocksDB's memtables.
    pub memtable_bytes: u64,
    /// Bytes of RocksDB's indexes and cached blocks.
    pub table_bytes: u64,
    /// Bytes buffered for readers that keep up.
    pub tail_bytes: u64,
    /// Bytes read from disk for lagging readers and not yet dispatched.
    pub chunk_bytes: u64,
    /// Bytes of commits waiting for the writer.
    pub waiting_bytes: u64,
    /// Bytes used by the deduplication window.
    pub request_bytes: u64,
    /// Requests in the deduplication window.
    pub request_keys: u64,
    /// Commits recognised as duplicates.
    pub duplicates: u64,
    /// Groups written and synced.
    pub groups: u64,
    /// Commits in those groups.
    pub commits: u64,
    /// Records in those groups.
    pub records: u64,
    /// Bytes in those groups.
    pub bytes: u64,
    /// The part of `bytes` that was written as bulk files.
    pub bulk_bytes: u64,
    /// The time taken to write and sync a group.
    pub sync: Latency,
    /// How often the store was reopened after a failure.
    pub reopened: u64,
    /// Corruptions found while and since the WAL was opened.
    pub damaged: u64,
    /// The first of those corruptions, starting with the ones found while opening.
    pub damage: Vec<Corruption>,
    /// Chunks read from disk for lagging readers.
    pub disk_reads: u64,
    /// Why the WAL currently refuses new data.
    pub health: Option<String>,
}

impl WalStats {
    /// The total accounted memory, bounded by [`crate::Options::memory_bytes_max`].
    pub fn memory_bytes(&self) -> u64 {
        self.memtable_bytes
            + self.table_bytes
            + self.tail_bytes
            + self.chunk_bytes
            + self.waiting_bytes
            + self.request_bytes
    }
}

pub(crate) fn collect_queue_stats(index: &WalIndex, queue: &QueueState) -> QueueStats {
    let pending = index.pending(queue);
    let requeued = queue
        .live_ledger
        .dropped
        .get(REQUEUED)
        .copied()
        .unwrap_or(0);
    let dropped = queue
        .live_ledger
        .dropped
        .iter()
        .filter(|(reason, _)| &***reason != REQUEUED);

    QueueStats {
        name: queue.name.to_string(),
        opened: queue.opened,
        limits: queue.limits(),
        records: pending.records,
        items: pending.items,
        bytes: pending.bytes,
        oldest: match pending.records {
            0 => None,
            _ => index.oldest_ms(queue).map(from_millis),
        },
        accepted: queue.persisted_ledger.accepted.saturating_sub(requeued),
        delivered: queue.live_ledger.delivered,
        dropped: dropped
            .map(|(reason, items)| (reason.to_string(), *items))
            .collect(),
        replayed: queue.replayed,
        delivered_bytes: queue.delivered_bytes,
    }
}
