//! Converts the configured size of a queue to the units of the WAL.
//!
//! Alloy and the Collector count batches or payload bytes, whereas the WAL counts records or stored
//! bytes. A [`CapacityMeter`] reads queued records, and multiplies the WAL's limit by the ratio of
//! their two sizes. It stores nothing, so restarts, evictions and replays need no special handling.
//!
//! It measures again only after new records could have used half of the free space. A large queue
//! that keeps up is therefore hardly ever read. A full queue is measured again after a fixed
//! fraction of its size has been offered.

use std::{
    collections::BTreeMap,
    ops::Add,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use protos::loki;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::{QueueSettings, QueueSize, pair::QueuePair, record};
use crate::batch::{QueueKey, QueueKind, QueueLocation};

/// The bytes that one measurement reads while clients wait. Records beyond them do not count until
/// a later one has read them.
const READ_BYTES_MAX: usize = 4 << 20;

/// The bytes that the WAL adds to each record.
const WAL_HEADER_BYTES: usize = 72;

/// The number of ranges in which a full queue is remembered.
const RANGES: f64 = 256.0;

/// The fraction of its size that a full queue is offered between two measurements.
const FULL_SLACK: f64 = 1.0 / 64.0;

/// Keeps a sum of fractions from being rounded down by a whole record.
const ROUNDING_MARGIN: f64 = 1e-6;

/// Sets the limits of the queues that share one configured size.
#[derive(Debug)]
pub(super) struct CapacityMeter {
    settings: QueueSettings,
    /// The number of measurements that included a new record.
    measurements: AtomicU64,
    state: Arc<Mutex<MeterState>>,
}

#[derive(Debug, Default)]
struct MeterState {
    /// The data that may be staged before the next measurement, in the unit of the WAL.
    credit: u64,
    /// The data that may be offered once the credit is used up, in the unit of the configuration.
    slack: f64,
    /// The average counted size of one unit of the WAL.
    unit_weight: f64,
    /// The weight of the last record that caused a measurement. It stands for those that are staged
    /// but not committed yet.
    newest: (MeteredSize, f64),
    queues: BTreeMap<String, MeteredQueue>,
}

#[derive(Debug)]
struct MeteredQueue {
    queue: wal::Queue,
    /// The records that were read, as ranges with their last position.
    ranges: Vec<(wal::Position, MeteredSize)>,
    unread: wal::Position,
}

/// The size of records in the unit of the WAL, and in that of the configuration.
#[derive(Clone, Copy, Debug, Default)]
struct MeteredSize {
    stored: f64,
    counted: f64,
}

impl Add for MeteredSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            stored: self.stored + other.stored,
            counted: self.counted + other.counted,
        }
    }
}

impl CapacityMeter {
    /// Returns `None` if no size is configured.
    pub(super) fn new(settings: &QueueSettings) -> Option<Arc<Self>> {
        (settings.size != QueueSize::Unbounded).then(|| {
            Arc::new(Self {
                settings: settings.clone(),
                measurements: AtomicU64::new(0),
                state: Arc::default(),
            })
        })
    }

    /// Whether the WAL applies the size to all queues of the destination together.
    pub(super) fn is_shared(&self) -> bool {
        self.settings.limits().policy == wal::Policy::DropOldest
    }

    /// Whether the size is in bytes. [`Self::prepare`] then needs records as they will be stored.
    pub(super) fn counts_bytes(&self) -> bool {
        matches!(
            self.settings.size,
            QueueSize::Bytes(_) | QueueSize::LineBytes(_)
        )
    }

    /// Sets the first limits of a pair that was just opened.
    pub(super) async fn attach(self: &Arc<Self>, wal: &wal::Wal, pair: &QueuePair) {
        let mut state = self.state.clone().lock_owned().await;
        // After a reload, the WAL already counts the queues that this instance has yet to open.
        if state.queues.is_empty() && self.is_shared() {
            let own = wal.iter_queues().filter(|stats| {
                QueueKey::parse(&stats.name).is_some_and(|(owner, _)| *owner == *pair.component)
            });
            for queue in own.filter_map(|stats| wal.find_queue(&stats.name)) {
                state.track(queue);
            }
        }
        self.update(state, pair, None).await;
    }

    /// Updates the limits, if necessary, before a record is committed to a pair.
    pub(super) async fn prepare(self: &Arc<Self>, pair: &QueuePair, record: &wal::Record) {
        let arrived_at = self.measurements.load(Ordering::Relaxed);
        let mut state = self.state.clone().lock_owned().await;
        match state
            .credit
            .checked_sub(self.credit_cost(record, state.unit_weight))
        {
            Some(rest) => state.credit = rest,
            // Concurrent requests share one measurement.
            None if self.measurements.load(Ordering::Relaxed) > arrived_at => {}
            None => {
                state.slack -= self.slack_cost(record, state.unit_weight);
                if state.slack <= 0.0 {
                    self.update(state, pair, Some(record.clone())).await;
                }
            }
        }
    }

    /// The credit that a record uses. One that was compressed for the WAL counts with more than its
    /// stored size, and one that compresses worse than the average reaches the WAL's limit early.
    fn credit_cost(&self, record: &wal::Record, unit_weight: f64) -> u64 {
        let stored = self.stored_size(record);
        if !self.counts_bytes() {
            return stored;
        }
        let counted = record::decode(record)
            .ok()
            .filter(|decoded| decoded.is_compressed_for_wal)
            .map_or(stored, |decoded| decoded.frame.plain_length);
        counted.max((stored as f64 * unit_weight) as u64)
    }

    /// An upper bound of a record's counted size that needs no decompression. Until the next
    /// measurement, the WAL counts a small record as an average one.
    fn slack_cost(&self, record: &wal::Record, unit_weight: f64) -> f64 {
        match self.settings.size {
            QueueSize::Requests(_) => self.weigh(record).0.counted.max(unit_weight),
            _ => self.credit_cost(record, unit_weight) as f64,
        }
    }

    #[cfg(test)]
    pub(super) fn measurements(&self) -> u64 {
        self.measurements.load(Ordering::Relaxed)
    }

    async fn update(
        self: &Arc<Self>,
        mut state: OwnedMutexGuard<MeterState>,
        pair: &QueuePair,
        incoming: Option<wal::Record>,
    ) {
        state
            .queues
            .retain(|_, metered| !metered.queue.is_removed());
        for (location, queue) in pair.queues() {
            if self.is_shared() || matches!(location, QueueLocation::First | QueueLocation::Second)
            {
                state.track(queue);
            }
        }

        let meter = self.clone();
        let measured = wal::spawn_blocking(move || meter.measure(&mut state, incoming.as_ref()));
        if let Err(error) = measured.await {
            tracing::warn!(
                component = &*pair.component,
                "failed to update the size limit of a queue: {error}"
            );
        }
    }

    /// Reads new records, and sets the limits and the credit. Blocks.
    fn measure(&self, state: &mut MeterState, incoming: Option<&wal::Record>) {
        if let Some(record) = incoming {
            state.newest = self.weigh(record);
        }
        let (new, batch_records) = state.newest;
        let mut capacity = self.settings.size.amount() as f64;
        // Upstream, the batch that is being filled is not in the queue yet.
        if new.counted * batch_records <= capacity + ROUNDING_MARGIN {
            capacity += new.counted * (batch_records - 1.0);
        }

        let mut sample = new;
        let mut pending = new.stored;
        let mut read_budget = READ_BYTES_MAX;
        for metered in state.queues.values_mut() {
            match self.read(metered, &mut read_budget) {
                Ok(amount) => pending += amount as f64,
                Err(error) => tracing::warn!(
                    queue = metered.queue.name(),
                    "failed to measure the size of a queue: {error}"
                ),
            }
            sample = metered
                .ranges
                .iter()
                .fold(sample, |sum, (_, size)| sum + *size);
        }

        let ratio = if sample.counted > 0.0 {
            sample.stored / sample.counted
        } else {
            1.0
        };
        let mut size = capacity * ratio;
        if read_budget == 0 && sample.counted <= capacity {
            size += (pending - sample.stored).max(0.0);
        }
        let limits = self
            .settings
            .limits_with_size(Some((size + ROUNDING_MARGIN) as u64));
        // Inherited data was admitted under the limits of another node. Setting the limits fails only
        // for a queue that was removed.
        state.queues.retain(|name, metered| {
            QueueKind::parse(name).location().is_inherited()
                || metered.queue.set_limits(limits).is_ok()
        });

        state.credit = 0;
        state.slack = 0.0;
        if incoming.is_some() {
            self.measurements.fetch_add(1, Ordering::Relaxed);
            if read_budget > 0 {
                let free = capacity - pending / ratio;
                state.credit = (free / 2.0) as u64;
                state.unit_weight = ratio.recip();
                state.slack = if free < -ROUNDING_MARGIN {
                    capacity * FULL_SLACK
                } else {
                    (free / 2.0).fract()
                };
            }
        }
    }

    /// Updates the ranges of a queue, and returns its pending data in the unit of the WAL.
    fn read(&self, metered: &mut MeteredQueue, budget: &mut usize) -> Result<u64, wal::Error> {
        let MeteredQueue {
            queue,
            ranges,
            unread,
        } = metered;
        let pending = match self.settings.size {
            QueueSize::Unbounded | QueueSize::Requests(_) => queue.pending_records(),
            // Both units are the same.
            QueueSize::Items(_) => return Ok(queue.stats()?.items),
            QueueSize::Bytes(_) | QueueSize::LineBytes(_) => queue.pending_bytes(),
        };
        ranges.retain(|(last, _)| queue.is_pending(*last));
        if pending == 0 || *budget == 0 {
            return Ok(pending);
        }

        let end = queue.end();
        let (records, next) = queue.peek_with_positions(*unread, *budget)?;
        *unread = next.unwrap_or(end);
        let range_max = self.settings.size.amount() as f64 / RANGES;
        for (position, record) in records {
            *unread = wal::Position::from_sequence(position.sequence() + 1).max(*unread);
            *budget = budget.saturating_sub(record.payload.len());
            let (size, _) = self.weigh(&record);
            match ranges.last_mut() {
                Some(range) if range.1.counted < range_max => *range = (position, range.1 + size),
                _ => ranges.push((position, size)),
            }
        }
        if next.is_some() {
            *budget = 0;
        }
        Ok(pending)
    }

    fn stored_size(&self, record: &wal::Record) -> u64 {
        match self.settings.size {
            QueueSize::Unbounded | QueueSize::Requests(_) => 1,
            QueueSize::Items(_) => record.items,
            QueueSize::Bytes(_) | QueueSize::LineBytes(_) => {
                (record.payload.len() + record.attributes.len() + WAL_HEADER_BYTES) as u64
            }
        }
    }

    /// The size of a record, and the number of such records that make a batch.
    fn weigh(&self, record: &wal::Record) -> (MeteredSize, f64) {
        let stored = self.stored_size(record) as f64;
        // The consumer reports a record that cannot be decoded.
        let Ok(decoded) = record::decode(record) else {
            return (
                MeteredSize {
                    stored,
                    counted: stored,
                },
                1.0,
            );
        };
        let mut batch_items = decoded.merging.map_or(1, |merging| merging.items.max(1));
        if matches!(self.settings.size, QueueSize::Requests(_)) {
            // Upstream, a batch consists of whole requests of the source.
            batch_items = batch_items
                .checked_next_multiple_of(u64::from(decoded.source_batch_items))
                .unwrap_or(batch_items);
        }
        let batch_records = batch_items.div_ceil(record.items.max(1)) as f64;

        let counted = match self.settings.size {
            QueueSize::Unbounded | QueueSize::Items(_) => stored,
            QueueSize::Requests(_) => 1.0 / batch_records,
            QueueSize::Bytes(_) => decoded.frame.plain_length.max(1) as f64,
            QueueSize::LineBytes(_) => decoded
                .plain()
                .map_or(stored, |body| line_bytes(&body) as f64),
        };
        // A record that was staged compressed counts with its smaller size.
        let counted = if decoded.is_compressed_for_wal {
            counted
        } else {
            counted.min(stored)
        };
        (MeteredSize { stored, counted }, batch_records)
    }
}

impl MeterState {
    fn track(&mut self, queue: wal::Queue) {
        self.queues
            .entry(queue.name().to_owned())
            .or_insert(MeteredQueue {
                queue,
                ranges: Vec::new(),
                unread: wal::Position::default(),
            });
    }
}

/// The size of a push request's lines and structured metadata. An empty line counts as one byte.
fn line_bytes(body: &[u8]) -> usize {
    let entries = loki::streams(body).flat_map(|stream| stream.entries());
    let sizes = entries.map(|entry| {
        let metadata = entry
            .metadata()
            .map(|(name, value)| name.len() + value.len());
        entry.line().len().max(1) + metadata.sum::<usize>()
    });
    sizes.sum()
}
