//! Sends several Loki batches at once, divided by stream. Consecutive batches usually share a stream,
//! so they would otherwise take one round trip each, whatever `min_shards` is.

use std::collections::{BTreeMap, HashMap};

use super::{QueueConsumer, merged_request::MergedRequest};
use crate::delivery::{PayloadFormat, bisect::progress::RequestProgress, permits::RequestPermit};

impl QueueConsumer {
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
        // Streams do not divide evenly, and a shard above the limit needs a second round trip.
        let shard_bytes = self.request_bytes_max() / 4 * 3;
        shard_bytes
            .saturating_mul(self.concurrency() as u64)
            .min(self.merge_bytes_available())
            .min(self.ctx.services().memory().plan().queue_requests)
    }

    /// Extends a permit to as many shards as a request can use, and returns their number. Other
    /// requests of the queue have `permits_in_use`.
    pub(super) fn acquire_shards(
        &self,
        request: &MergedRequest,
        permit: &mut RequestPermit,
        permits_in_use: usize,
    ) -> usize {
        if !self.has_shards() || request.plain_bytes() <= self.request_bytes_max() {
            return 1;
        }
        let useful = (2 * request.plain_bytes()).div_ceil(self.request_bytes_max().max(1));
        let shards = self
            .concurrency()
            .saturating_sub(permits_in_use)
            .min(useful as usize);
        1 + self
            .sender
            .permits
            .try_extend(permit, shards.saturating_sub(1))
    }
}

/// Divides a new request into parts that share no stream and have similar numbers of lines.
pub(super) fn split_by_stream(request: &MergedRequest, progress: &mut RequestProgress) {
    let order = request.item_order();
    let mut lines: BTreeMap<u64, u64> = BTreeMap::new();
    for stream in order.origins(&(0..request.items())) {
        *lines.entry(stream).or_default() += 1;
    }
    if lines.len() < 2 {
        return;
    }

    let mut streams = Vec::from_iter(lines);
    streams.sort_by_key(|(_, lines)| *lines);
    let mut loads = vec![0; progress.shards.min(streams.len())];
    let mut shard_of = HashMap::new();
    for (stream, lines) in streams.into_iter().rev() {
        if let Some((shard, load)) = loads.iter_mut().enumerate().min_by_key(|(_, load)| **load) {
            *load += lines;
            shard_of.insert(stream, shard);
        }
    }

    progress.order = Some(order.into());
    for shard in 1..loads.len() {
        for part in progress.extract_pending(1, |_, stream| shard_of.get(&stream) == Some(&shard)) {
            progress.put_back(part);
        }
    }
}
