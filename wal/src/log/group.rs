//! A group: the commits that are written with one fsync.
//!
//! Each commit is [admitted](crate::space) or refused as a whole, based on the pending data and the
//! group so far. The index changes only once the group is on disk, so a failed write leaves nothing
//! to undo.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, oneshot};

use crate::error::CommitError;
use crate::format::metadata::StreamHead;
use crate::format::record::{RecordKey, StoredRecord, UnsequencedRecord};
use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::index::dedup::{Committed, RequestKey};
use crate::log::counter::PersistentCounter;
use crate::log::linger::Urgency;
use crate::log::queue::{AdmissionMode, Queue, QueueSet};
use crate::log::reservation::MemoryReservation;
use crate::options::Options;
use crate::space::fair_share::UsageByPool;
use crate::space::shared_disk::SharedDiskSpace;
use crate::space::store_space::MaintenanceReserve;

/// One caller's commit.
pub(crate) struct CommitSubmission {
    /// The records, each with its queues.
    pub(crate) appends: Vec<(QueueSet, UnsequencedRecord)>,
    /// The counter changes that are part of the commit.
    pub(crate) counters: Vec<(PersistentCounter, u64)>,
    /// The deduplication key.
    pub(crate) key: Option<RequestKey>,
    pub(crate) urgency: Urgency,
    pub(crate) waiting: MemoryReservation,
    pub(crate) reply: Reply,
}

/// The channel for a commit's result.
pub(crate) type Reply = oneshot::Sender<Result<Committed, CommitError>>;

impl CommitSubmission {
    /// Bytes of the commit as stored.
    pub(crate) fn bytes(&self) -> u64 {
        let appends = self.appends.iter();
        appends.map(|(_, record)| record.counts().bytes).sum()
    }

    /// The queues of all records.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.appends.iter().flat_map(|(queues, _)| queues.queues())
    }

    /// Whether a queue's older records may be dropped to make space for this commit.
    pub(crate) fn may_evict(&self) -> bool {
        self.queues()
            .all(|queue| queue.admission != AdmissionMode::Move)
    }

    /// Whether a refusal loses nothing, because the sender still has the records.
    pub(crate) fn can_retry(&self) -> bool {
        self.queues()
            .all(|queue| queue.admission != AdmissionMode::WithoutRetry)
    }

    /// The error for a commit to a removed queue.
    pub(crate) fn removed(&self, id: u32) -> CommitError {
        let queue = self.queues().find(|queue| queue.id == id);
        let queue = queue.map_or_else(String::new, |queue| queue.name.to_string());
        CommitError::QueueRemoved { queue }
    }
}

#[derive(Default)]
pub(crate) struct CommitGroup {
    pub(crate) records: Vec<StoredRecord>,
    pub(crate) heads: BTreeMap<u32, StreamHead>,
    pub(crate) added: BTreeMap<u32, Counts>,
    /// The counter changes, which are reverted if the write fails.
    pub(crate) counters: Vec<(PersistentCounter, u64)>,
    pub(crate) commits: u64,
    /// The commits' memory reservations, held until the group is written.
    waiting: Vec<MemoryReservation>,
    /// The callers to notify after the write, with their results.
    pub(crate) replies: Vec<(Reply, Committed)>,
    /// The deduplication keys of the commits.
    pub(crate) keys: Vec<u128>,
    pub(crate) bytes: u64,
    /// Pending bytes of the whole WAL, including this group. Exact if there is a budget, and an
    /// upper bound otherwise.
    live_bytes: u64,
    pub(crate) budget_bytes: Option<u64>,
    /// Free disk space above the reserve, before this group is written.
    disk_bytes: u64,
    /// The space within the limits for a shared file system, before this group is written.
    pub(crate) shared_disk: Option<SharedDiskSpace>,
    /// See [`MaintenanceReserve::backlog_bytes_max`].
    pub(crate) backlog_bytes_max: Option<u64>,
    pub(crate) usage: Option<UsageByPool>,
}

impl CommitGroup {
    /// Starts a group. `live_bytes_max` is the previous group's upper bound; it saves visiting every
    /// stream while there is no budget and the disk has plenty of space.
    pub(crate) fn new(
        index: &WalIndex,
        options: &Options,
        disk_bytes: u64,
        shared_disk: Option<SharedDiskSpace>,
        live_bytes_max: Option<u64>,
    ) -> Self {
        let is_enough = |bytes: &u64| {
            let free = shared_disk.map_or(u64::MAX, |space| space.free_bytes(*bytes));
            options.budget_bytes.is_none() && *bytes < disk_bytes.min(free) / 8
        };
        let estimate = live_bytes_max.filter(is_enough);
        let live_bytes = estimate.unwrap_or_else(|| index.live_bytes());
        let with_orphans = |budget| index.budget_with_orphans(budget, live_bytes);
        Self {
            live_bytes,
            budget_bytes: options.budget_bytes.map(with_orphans),
            disk_bytes,
            shared_disk,
            ..Self::default()
        }
    }

    /// Leaves space for the store's maintenance.
    pub(super) fn set_aside(&mut self, reserve: MaintenanceReserve) {
        self.disk_bytes = self.disk_bytes.saturating_sub(reserve.disk_bytes);
        if let Some(space) = &mut self.shared_disk {
            *space = space.after_writing(reserve.disk_bytes + reserve.step_bytes);
        }
        if let Some(budget) = &mut self.budget_bytes {
            *budget = budget.saturating_sub(reserve.budget_bytes);
        }
        self.backlog_bytes_max = reserve.backlog_bytes_max;
    }

    /// Measures the WAL again after records were dropped.
    pub(crate) fn measure(&mut self, index: &WalIndex) {
        self.live_bytes = index.live_bytes() + self.bytes;
        self.usage = None;
    }

    pub(crate) fn live_bytes_max(&self) -> u64 {
        self.live_bytes
    }

    /// Bytes that both the budget and the disk have space for after this group.
    pub(crate) fn free_bytes(&self) -> u64 {
        let budget = self.budget_bytes.unwrap_or(u64::MAX);
        let disk = self.disk_bytes.saturating_sub(self.bytes);
        disk.min(budget.saturating_sub(self.live_bytes))
    }

    /// Bytes that a shared file system has space for after this group.
    pub(crate) fn free_bytes_within(&self, space: SharedDiskSpace) -> u64 {
        space.after_writing(self.bytes).free_bytes(self.live_bytes)
    }

    pub(crate) fn added_to(&self, id: u32) -> Counts {
        self.added.get(&id).copied().unwrap_or_default()
    }

    /// Splits the records into those for the frame, and by stream those written directly as SST
    /// files, because there are many and their stream has a backlog.
    pub(crate) fn split(
        &self,
        index: &WalIndex,
        options: &Options,
    ) -> (Vec<StoredRecord>, BTreeMap<u32, Vec<StoredRecord>>) {
        if self.bytes < options.bulk_bytes_min {
            return (self.records.clone(), BTreeMap::new());
        }

        let mut bytes: BTreeMap<u32, u64> = BTreeMap::new();
        for stored in &self.records {
            *bytes.entry(stored.key.stream).or_default() += stored.counts.bytes;
        }
        bytes.retain(|id, bytes| {
            let pending = index
                .streams
                .get(id)
                .map_or(0, |stream| index.stream_bytes(*id, stream));
            *bytes >= options.bulk_bytes_min && pending >= options.behind_bytes
        });

        let mut small = Vec::new();
        let mut large = BTreeMap::<u32, Vec<StoredRecord>>::new();
        for stored in &self.records {
            let stream = stored.key.stream;
            if bytes.contains_key(&stream) {
                large.entry(stream).or_default().push(stored.clone());
            } else {
                small.push(stored.clone());
            }
        }
        (small, large)
    }
}

impl WalIndex {
    /// Adds an admitted commit to the group, and assigns its sequence numbers.
    pub(crate) fn add_to_group(&mut self, group: &mut CommitGroup, submission: CommitSubmission) {
        for (queues, record) in submission.appends {
            if queues.ids().is_empty() {
                continue;
            }

            let counts = record.counts();
            let stream = self.stream_of(queues.ids());
            let sequence = self.next_ids.sequence;
            self.next_ids.sequence += 1;
            let head = group.heads.entry(stream).or_insert_with(|| {
                self.streams
                    .get(&stream)
                    .map_or_else(StreamHead::default, |state| state.head)
            });
            let stored = record.seal(RecordKey::new(stream, sequence), head.sequence, head.total);
            *head = StreamHead {
                sequence,
                total: stored.total,
            };
            group.records.push(stored);

            for id in queues.ids() {
                *group.added.entry(*id).or_default() += counts;
                if let Some(usage) = &mut group.usage
                    && let Some(pool) = self.queues.get(id).and_then(|queue| queue.pool.as_ref())
                {
                    usage.add(pool, counts);
                }
            }
            group.bytes += counts.bytes;
            group.live_bytes += counts.bytes;
        }

        for (counter, count) in &submission.counters {
            counter.cell.add(*count);
        }
        group.counters.extend(submission.counters);
        group.commits += 1;
        group.keys.extend(submission.key.map(|key| key.0));
        group.waiting.push(submission.waiting);
        group.replies.push((submission.reply, Committed::Appended));
    }

    /// Makes a durable group visible to readers, and returns those to wake.
    pub(crate) fn publish(&mut self, group: &CommitGroup, options: &Options) -> Vec<Arc<Notify>> {
        self.unmark_admitting(group);
        for (id, added) in &group.added {
            let Some(queue) = self.queues.get(id) else {
                continue;
            };
            let was_empty = self.pending(queue).records == 0;
            let Some(queue) = self.queues.get_mut(id) else {
                continue;
            };
            queue.persisted_ledger.accepted += added.items;
            if was_empty {
                // Its first record sets it. Other records of the group may have any age.
                queue.unread_since = None;
                self.backlogged.insert(*id);
            }
        }

        for (id, head) in &group.heads {
            if let Some(stream) = self.streams.get_mut(id) {
                stream.head = *head;
                stream.defined = true;
                self.untrimmed.insert(*id);
            }
        }

        for stored in &group.records {
            self.cache_in_tails(stored, options);
        }

        self.visible = self.next_ids.sequence;
        let queues = group.added.keys().filter_map(|id| self.queues.get(id));
        queues.map(|queue| queue.wake.clone()).collect()
    }

    /// Appends a record to the tails of its queues. A tail that grows too large is disabled.
    fn cache_in_tails(&mut self, stored: &StoredRecord, options: &Options) {
        let Some(stream) = self.streams.get(&stored.key.stream) else {
            return;
        };
        for id in &stream.members {
            let Some(queue) = self.queues.get_mut(id) else {
                continue;
            };
            queue.unread_since.get_or_insert(stored.accepted());
            if queue
                .tail
                .from()
                .is_none_or(|from| stored.key.sequence < from)
            {
                continue;
            }

            self.tails_bytes += queue.tail.push(stored.clone());
            if queue.tail.bytes() > options.tail_bytes || self.tails_bytes > options.tails_bytes {
                self.tails_bytes -= queue.tail.turn_off();
            }
        }
    }
}
