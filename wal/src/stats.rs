//! The log's figures, for metrics and for those who ask.

use std::collections::BTreeMap;
use std::time::SystemTime;

use crate::book::Book;
use crate::damage::Damage;
use crate::ledger::REQUEUED;
use crate::meters::Latency;
use crate::options::QueueLimits;
use crate::record::from_millis;
use crate::state::QueueState;

/// The account of one queue. `accepted = delivered + dropped + items` holds at every moment, also
/// across restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStats {
    /// The queue's name.
    pub name: String,
    /// Whether it was opened since the log was; otherwise an earlier configuration left it.
    pub opened: bool,
    /// The budget it was opened with.
    pub limits: QueueLimits,
    /// Records it owes.
    pub records: u64,
    /// Items it owes.
    pub items: u64,
    /// Bytes it owes, as stored.
    pub bytes: u64,
    /// When the oldest record it owes was accepted, or a little earlier.
    pub oldest: Option<SystemTime>,
    /// Items ever committed to it.
    pub accepted: u64,
    /// Items delivered.
    pub delivered: u64,
    /// Items dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Items handed out since the log was opened that had been handed out before.
    pub replayed: u64,
    /// Bytes delivered since the log was opened, as stored.
    pub delivered_bytes: u64,
}

impl QueueStats {
    /// Adds the account of another queue, where two are one to those who ask.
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

    /// Whether the account adds up.
    pub fn balances(&self) -> bool {
        let dropped: u64 = self.dropped.values().sum();
        self.accepted == self.delivered + dropped + self.items
    }
}

/// The figures of the whole log. Counters begin at 0 when it is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogStats {
    /// Bytes the log takes on the disk.
    pub disk_bytes: u64,
    /// Bytes that some queue owes, each counted once.
    pub owed_bytes: u64,
    /// Bytes that it may owe before new data is refused, as far as its budget and the free space of
    /// the disk say so.
    pub room_bytes: Option<u64>,
    /// Bytes in RocksDB's memtables.
    pub memtable_bytes: u64,
    /// Bytes of RocksDB's indexes and cached blocks.
    pub table_bytes: u64,
    /// Bytes on their way to readers that keep up.
    pub tail_bytes: u64,
    /// Bytes read from the disk for readers that are behind, and not handed out yet.
    pub chunk_bytes: u64,
    /// Bytes of commits that wait for the writer.
    pub waiting_bytes: u64,
    /// Bytes of the window in which repeated requests are recognised.
    pub request_bytes: u64,
    /// Requests in that window.
    pub request_keys: u64,
    /// Commits that were recognised as repetitions.
    pub duplicates: u64,
    /// Groups written and synced.
    pub groups: u64,
    /// Commits in them.
    pub commits: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes in them.
    pub bytes: u64,
    /// Of these, bytes that were written as files of their own.
    pub bulk_bytes: u64,
    /// How long writing and syncing a group took.
    pub sync: Latency,
    /// How often the store was opened again after a failure.
    pub reopened: u64,
    /// Damaged places found since the log was opened, and when it was.
    pub damaged: u64,
    /// Damage by name, what was found when the log was opened first; the first of it.
    pub damage: Vec<Damage>,
    /// Chunks read back from the disk for readers that were behind.
    pub disk_reads: u64,
    /// Why the log does not take new data at the moment.
    pub health: Option<String>,
}

impl LogStats {
    /// All memory the log takes up, as far as it is counted: [`crate::Options::memory_bytes_max`] is
    /// what it may come to.
    pub fn memory_bytes(&self) -> u64 {
        self.memtable_bytes
            + self.table_bytes
            + self.tail_bytes
            + self.chunk_bytes
            + self.waiting_bytes
            + self.request_bytes
    }
}

pub(crate) fn of_queue(book: &Book, queue: &QueueState) -> QueueStats {
    let owed = book.owed(queue);
    let requeued = queue.live.dropped.get(REQUEUED).copied().unwrap_or(0);
    let dropped = queue
        .live
        .dropped
        .iter()
        .filter(|(reason, _)| &***reason != REQUEUED);
    QueueStats {
        name: queue.name.to_string(),
        opened: queue.opened,
        limits: queue.limits,
        records: owed.records,
        items: owed.items,
        bytes: owed.bytes,
        oldest: book.oldest_ms(queue).map(from_millis),
        accepted: queue.kept.accepted.saturating_sub(requeued),
        delivered: queue.live.delivered,
        dropped: dropped
            .map(|(reason, items)| (reason.to_string(), *items))
            .collect(),
        replayed: queue.replayed,
        delivered_bytes: queue.delivered_bytes,
    }
}
