//! Limits the [capped](crate::Queue::make_capped) queues of each pool to a small part of the WAL.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use crate::index::WalIndex;
use crate::index::counts::Counts;
use crate::log::shared::SharedState;
use crate::log::writer::{WalWriter, WriterJob};
use crate::space::pool::Pool;

/// The capped queues of a pool may hold one part in this many of the WAL's capacity.
const CAP_PART: u64 = 100;

/// A queue drops one part in this many at a time, because each drop reads a chunk from disk.
const STEP_PART: u64 = 8;
const STEP_BYTES_MAX: u64 = 1 << 20;

/// The drop reason for the cap.
const BUDGET_CAP: &str = "budget_cap";

/// The capped queues of one pool, and their pending totals.
#[derive(Default)]
struct CappedQueues {
    ids: Vec<u32>,
    pending: Counts,
}

/// The greatest holds the most for its weight, or else has the oldest record.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    weighted_bytes: u64,
    oldest_ms: Reverse<Option<u64>>,
    bytes: u64,
    id: u32,
}

impl WalIndex {
    /// Omits the queues with a reader, so that others do not drop records in their place.
    fn capped_queues(&self) -> HashMap<Pool, CappedQueues> {
        let mut pools: HashMap<Pool, CappedQueues> = HashMap::new();
        for (id, queue) in self.backlogs() {
            if let Some(pool) = &queue.expendable_in
                && queue.is_capped
                && !queue.has_reader
            {
                let capped = pools.entry(pool.clone()).or_default();
                capped.ids.push(id);
                capped.pending += self.pending(queue);
            }
        }
        pools
    }

    fn eviction_rank(&self, id: u32) -> Option<EvictionRank> {
        let queue = self.queue(id)?;
        let bytes = self.pending(queue).bytes;
        Some(EvictionRank {
            weighted_bytes: bytes.div_ceil(queue.weight.into()),
            oldest_ms: Reverse(self.oldest_ms(queue)),
            bytes,
            id,
        })
    }
}

/// Requests a drop from the writer if the capped queues of any pool hold too much.
pub(crate) fn check_caps(shared: &SharedState) {
    let index = shared.index();
    let pools = index.capped_queues().into_values();
    let droppable = pools.filter(|capped| capped.pending.records > 1);
    let Some(largest) = droppable.map(|capped| capped.pending.bytes).max() else {
        return;
    };
    let live_bytes = index.live_bytes();
    drop(index);

    let room = shared.room_bytes(live_bytes);
    if let Some(bytes_max) = room.map(|room| room.saturating_add(live_bytes) / CAP_PART)
        && largest > bytes_max
    {
        // The inbox is closed only when the WAL is.
        let _ = shared.inbox.send(WriterJob::Cap { bytes_max });
    }
}

impl WalWriter {
    /// Drops records until the capped queues of each pool hold `bytes_max`, or one record.
    pub(crate) fn enforce_caps(&self, bytes_max: u64) {
        let pools = self.shared.index().capped_queues();
        for capped in pools.into_values() {
            self.enforce_cap(&capped, bytes_max);
        }
        self.shared.schedule_progress_write();
    }

    fn enforce_cap(&self, capped: &CappedQueues, bytes_max: u64) {
        let rank = |id: &u32| self.shared.index().eviction_rank(*id);
        let mut ranks: BinaryHeap<_> = capped.ids.iter().filter_map(rank).collect();
        let Counts {
            mut bytes,
            mut records,
            ..
        } = capped.pending;

        while bytes > bytes_max
            && let Some(largest) = ranks.pop()
        {
            let step = (largest.bytes / STEP_PART).clamp(1, STEP_BYTES_MAX);
            let mut dropped = 0;
            self.drop_while(largest.id, BUDGET_CAP, |stored| {
                let should_drop = dropped < step && records > 1;
                if should_drop {
                    dropped += stored.counts.bytes;
                    records -= 1;
                }
                should_drop
            });
            if dropped > 0 {
                bytes = bytes.saturating_sub(dropped);
                ranks.extend(rank(&largest.id));
            }
        }
    }
}
