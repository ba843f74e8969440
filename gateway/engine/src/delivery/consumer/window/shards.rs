//! Sends several Loki batches at once, divided by stream. Consecutive batches usually share a stream,
//! so they would otherwise take one round trip each, whatever `min_shards` is.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::merged_request::MergedRequest;
use crate::delivery::{
    PayloadFormat,
    consumer::{
        QueueConsumer,
        attempt::{progress::RequestProgress, sub_request::SubRequest},
    },
    permits::RequestPermit,
};

/// Lets the dispatcher release the delivered shards of a request that is still in flight.
#[derive(Debug)]
pub(crate) struct ShardTracker(Mutex<ShardState>);

#[derive(Debug, Default)]
struct ShardState {
    /// The permits in addition to the request's own.
    permits: Vec<OwnedSemaphorePermit>,
    delivered_shards: usize,
    delivered_streams: Vec<u64>,
}

impl ShardTracker {
    pub(crate) fn permits(&self) -> usize {
        1 + self.0.lock().permits.len()
    }

    /// Records a delivered part. The other parts in flight share no stream with it.
    pub(crate) fn record_delivered(&self, progress: &RequestProgress, delivered: &SubRequest) {
        let Some(order) = &progress.order else { return };
        let mut left: HashSet<u64> = HashSet::new();
        for sub in progress.pending() {
            left.extend(order.origins(&sub.range));
        }
        for (sub, _) in progress.parking() {
            left.extend(order.origins(&sub.range));
        }
        let mut streams: Vec<u64> = order.origins(&delivered.range).collect();
        streams.dedup();
        streams.retain(|stream| !left.contains(stream));

        let mut state = self.0.lock();
        state.delivered_shards += usize::from(!streams.is_empty());
        state.delivered_streams.extend(streams);
    }

    /// Frees the permits of the delivered shards. Returns their number, and the delivered streams.
    pub(crate) fn release(&self) -> (usize, HashSet<u64>) {
        let mut state = self.0.lock();
        let held = state.permits.len();
        let freed = std::mem::take(&mut state.delivered_shards).min(held);
        state.permits.truncate(held - freed);
        let streams = std::mem::take(&mut state.delivered_streams);
        (freed, streams.into_iter().collect())
    }
}

impl QueueConsumer {
    /// Whether a request may be sent without some of its streams. Limited retries would drop those
    /// with the rest, although they were never sent.
    pub(super) fn may_defer_streams(&self) -> bool {
        self.has_shards() && self.retry.enabled && self.retry.max_elapsed.is_none()
    }

    fn has_shards(&self) -> bool {
        self.sender.payload_format == PayloadFormat::Loki
            && self.settings.request_bytes_max.is_some()
            && self.settings.consumers > 1
    }

    /// The size up to which records are merged for all shards together; zero without shards.
    pub(super) fn sharded_bytes_max(&self) -> u64 {
        if !self.has_shards() {
            return 0;
        }
        self.divided_bytes_max(self.concurrency())
    }

    /// Acquires permits for as many shards as a request can use, if that is more than one. Other
    /// requests of the queue have `permits_in_use`.
    pub(crate) fn acquire_shards(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
        permit: &mut RequestPermit,
        permits_in_use: usize,
    ) -> Option<Arc<ShardTracker>> {
        let mut bytes = request.plain_bytes();
        if progress.is_deferred {
            bytes = bytes / request.items().max(1) * progress.pending_items();
        }
        if !self.has_shards() || bytes <= self.request_bytes_max() {
            return None;
        }
        let useful = (2 * bytes).div_ceil(self.request_bytes_max().max(1));
        let shards = self
            .concurrency()
            .saturating_sub(permits_in_use)
            .min(useful as usize);
        let added = self
            .sender
            .permits
            .try_extend(permit, shards.saturating_sub(1));
        (added > 0).then(|| {
            Arc::new(ShardTracker(Mutex::new(ShardState {
                permits: permit.take_shards(),
                ..ShardState::default()
            })))
        })
    }
}

/// Removes the lines of the held streams from the pending ones, and returns them.
pub(crate) fn take_held_lines(
    request: &MergedRequest,
    progress: &mut RequestProgress,
) -> Vec<SubRequest> {
    if progress.held_streams.is_empty() {
        return Vec::new();
    }
    let held: HashSet<u64> = std::mem::take(&mut progress.held_streams)
        .into_iter()
        .collect();
    request.ensure_order(progress);
    progress.extract_pending(usize::MAX, |_, stream| held.contains(&stream))
}

/// Divides unsent lines into parts that share no stream and have similar numbers of lines.
pub(crate) fn split_by_stream(request: &MergedRequest, progress: &mut RequestProgress) {
    if progress.pending().count() != 1 {
        return;
    }
    let order = progress
        .order
        .clone()
        .unwrap_or_else(|| request.item_order().into());
    let mut lines: BTreeMap<u64, u64> = BTreeMap::new();
    for stream in progress.pending().flat_map(|sub| order.origins(&sub.range)) {
        *lines.entry(stream).or_default() += 1;
    }
    if lines.len() < 2 {
        return;
    }

    let mut streams = Vec::from_iter(lines);
    streams.sort_by_key(|(_, lines)| *lines);
    let mut loads = vec![0; progress.permits().min(streams.len())];
    let mut shard_of = HashMap::new();
    for (stream, lines) in streams.into_iter().rev() {
        if let Some((shard, load)) = loads.iter_mut().enumerate().min_by_key(|(_, load)| **load) {
            *load += lines;
            shard_of.insert(stream, shard);
        }
    }

    progress.order = Some(order);
    for shard in 1..loads.len() {
        for part in progress.extract_pending(1, |_, stream| shard_of.get(&stream) == Some(&shard)) {
            progress.put_back(part);
        }
    }
}
