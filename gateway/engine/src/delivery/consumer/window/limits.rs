//! Bounds how far a consumer reads beyond the request that it is building.

use super::{RequestWindow, WindowBody};
use crate::delivery::{
    OnFull, QueueSize, consumer::QueueConsumer, permits::WindowMemory, record::StoredRecord,
};

/// Enough for one batch per header value at the default `metadata_cardinality_limit`.
const REQUESTS_MAX: usize = 1024;

/// The memory of one queue's unsent requests.
const MEMORY_BYTES_MAX: u64 = 16 << 20;

/// The memory of a series hash in the index, and of a record apart from its body.
const HASH_BYTES: u64 = 24;
const RECORD_BYTES: u64 = 256;

/// The memory of a line in the saved progress of a request.
const ITEM_BYTES: u64 = 16;

/// The records that may pass a failed request. The WAL keeps them until that request completes.
const PASSING_RECORDS_MAX: u64 = 1 << 16;

/// Those records do not count towards the queue's limits, so their size is limited too: to the queue's
/// byte budget, or else to the default. An unlimited queue would keep them on disk anyway.
const PASSING_BYTES_DEFAULT: u64 = 1 << 30;
const PASSING_BYTES_MIN: u64 = 1 << 20;

/// Records that were read cannot be evicted, so they may fill only this fraction (1/n) of a queue
/// that makes space by eviction.
const EVICTING_QUEUE_PART: u64 = 4;

pub(in crate::delivery::consumer) struct WindowLimits {
    memory: WindowMemory,
    evicts: bool,
    passing_bytes_max: u64,
}

impl WindowLimits {
    pub(in crate::delivery::consumer) fn new(consumer: &QueueConsumer) -> Self {
        Self {
            memory: consumer.sender.permits.window_memory(),
            evicts: consumer.settings.budget.on_full == OnFull::DropOldest,
            passing_bytes_max: match consumer.settings.budget.bytes {
                Some(bytes) => bytes.max(PASSING_BYTES_MIN),
                None if consumer.settings.size == QueueSize::Unbounded => u64::MAX,
                None => PASSING_BYTES_DEFAULT,
            },
        }
    }

    /// Charges the window's memory, and returns whether another record may be read.
    pub(in crate::delivery::consumer) fn has_space(&mut self, window: &RequestWindow<'_>) -> bool {
        let mut size = wal::Counts::default();
        let mut memory_bytes = 0;
        let mut unsent = 0;
        let mut is_ahead = false;
        let mut has_batch = false;
        for request in &window.requests {
            if request.has_failed {
                let passing = window.read - request.read_before - request.size;
                if passing.records > PASSING_RECORDS_MAX || passing.bytes > self.passing_bytes_max {
                    return false;
                }
            }
            match request.body {
                WindowBody::InFlight(_) => continue,
                WindowBody::Loaded(_) => memory_bytes += request.size.bytes,
                WindowBody::Unloaded(_) if request.is_lagging => {
                    memory_bytes += request.size.items * ITEM_BYTES
                }
                WindowBody::Unloaded(_) => {}
            }
            memory_bytes +=
                request.hashes.len() as u64 * HASH_BYTES + request.size.records * RECORD_BYTES;
            size += request.size;
            unsent += 1;
            if !request.has_failed {
                is_ahead |= request.batch.is_none() || std::mem::replace(&mut has_batch, true);
            }
        }

        // A single batch is limited by the size of a request, and is not charged.
        let has_memory = self.memory.resize(if is_ahead { memory_bytes } else { 0 });
        let is_within =
            |used, limit: Option<u64>| limit.is_none_or(|limit| used < limit / EVICTING_QUEUE_PART);
        let is_evictable =
            || {
                !self.evicts
                    || window.consumer.queue.stats().is_ok_and(
                        |wal::QueueStats { limits, .. }| {
                            is_within(size.records, limits.records)
                                && is_within(size.items, limits.items)
                                && is_within(size.bytes, limits.bytes)
                        },
                    )
            };
        unsent < REQUESTS_MAX
            && (!is_ahead || has_memory && memory_bytes < MEMORY_BYTES_MAX && is_evictable())
    }
}

pub(super) fn record_size(record: &StoredRecord) -> wal::Counts {
    wal::Counts {
        records: 1,
        items: record.items,
        bytes: record.frame.bytes.len() as u64,
    }
}
