//! The size, number and codec of a queue's requests. They follow the destination's
//! [`Uplink`] if that schedules the requests, and otherwise the queue's own window.

use std::{num::NonZeroU64, time::Duration};

use super::link::BYTES_MIN;
use crate::{
    batch::Codec,
    delivery::{
        QueueSettings, QueueSize, Uplink,
        consumer::{
            QueueConsumer,
            attempt::{
                progress::RequestProgress, request_sender::RequestSender, sub_request::SendState,
            },
            window::merged_request::MergedRequest,
        },
    },
};

/// The minimum interval between requests that are not full. At hundreds of small requests per
/// second, merging a few saves most of the cost on both sides.
const MERGE_INTERVAL: Duration = Duration::from_millis(10);

/// The same towards a Corten, where larger requests save bandwidth.
const ZSTD_MERGE_INTERVAL: Duration = Duration::from_secs(1);

/// Queues with smaller limits than these could fill up during that interval.
const SMALL_QUEUE_BYTES: u64 = 16 << 20;
const SMALL_QUEUE_AGE: Duration = Duration::from_secs(60);

/// Smaller requests compress noticeably worse, which matters most on the slowest links.
const ZSTD_MERGE_BYTES: u64 = 256 << 10;

/// The parts for which a request is enlarged while streams travel alone. The other streams then cost one
/// more round trip for this many.
const SEPARATED_PARTS: usize = 16;

/// The factor on the default concurrency for a link with high latency.
const LONG_LINK_FACTOR: usize = 4;

impl RequestSender {
    /// Whether the destination has an uplink that meets the condition.
    pub(crate) fn uplink_is(&self, condition: fn(&Uplink) -> bool) -> bool {
        self.destination.uplink().is_some_and(condition)
    }

    /// The queue's priority, if the uplink schedules its requests.
    pub(crate) fn uplink_rank(&self) -> Option<usize> {
        let uplink = self.destination.uplink()?;
        uplink
            .is_scheduled()
            .then(|| uplink.rank(self.key.signal, &self.key.tenant))
    }

    fn uplink_window(&self) -> Option<u64> {
        let uplink = self.destination.uplink()?;
        uplink
            .is_scheduled()
            .then(|| uplink.window().max(3 * BYTES_MIN))
    }

    /// The codec in which the destination currently takes bodies.
    pub(crate) fn body_codec(&self) -> Codec {
        if self.uplink_is(Uplink::uses_zstd) {
            Codec::Identity
        } else {
            self.codec
        }
    }

    /// The uncompressed bytes that may be in flight, or waiting for their turn on the uplink.
    pub(crate) fn in_flight_bytes_max(&self) -> u64 {
        self.uplink_window()
            .map_or_else(|| self.link.bytes(), |window| window.saturating_mul(2))
    }

    /// The size up to which records are merged.
    pub(super) fn merge_bytes(&self) -> u64 {
        let Some(window) = self.uplink_window() else {
            return self.link.merge_bytes();
        };

        if self.payload_format.is_ordered() {
            // Requests with the same series cannot overlap, so one must fill the window.
            window
        } else if self.uplink_is(Uplink::uses_zstd) {
            ZSTD_MERGE_BYTES.clamp(window / 2, window)
        } else {
            window / 2
        }
    }

    /// The uncompressed size above which a request is split.
    fn split_bytes(&self) -> Option<u64> {
        let link_limit = self.uplink_window().map(|window| window.saturating_mul(2));
        let link_limit = link_limit.or_else(|| self.link.split_bytes());
        link_limit.into_iter().chain(self.limits.bytes_max()).min()
    }

    /// The memory that a request holds while it is in flight. Splitting decompresses it.
    pub(crate) fn memory_bytes(&self, request: &MergedRequest) -> u64 {
        let is_split = self
            .split_bytes()
            .is_some_and(|max| request.plain_bytes() > max)
            || self
                .limits
                .items_max(request)
                .is_some_and(|max| request.items() > max);
        if is_split {
            request.plain_bytes()
        } else {
            request.memory_bytes(self.body_codec())
        }
    }

    /// The progress of a new request, with the size at which it is split.
    pub(crate) fn plan(&self, request: &MergedRequest, initial: SendState) -> RequestProgress {
        let mut progress = RequestProgress::new(request.items(), initial);
        progress.bytes_max = self
            .split_bytes()
            .filter(|limit| request.plain_bytes() > *limit)
            .and_then(NonZeroU64::new);
        progress
    }
}

impl QueueConsumer {
    /// The size of a merged request that the configuration and the backend allow.
    pub(crate) fn request_bytes_max(&self) -> u64 {
        self.settings
            .merge_bytes_max
            .min(self.sender.limits.bytes_max().unwrap_or(u64::MAX))
    }

    /// The size of a merged request that the memory and the link allow.
    pub(crate) fn merge_bytes_available(&self) -> u64 {
        let shared_bytes = self.ctx.services().memory().plan().merged_requests;
        self.sender
            .permits
            .merge_bytes(shared_bytes)
            .min(self.sender.merge_bytes())
    }

    /// The size up to which records are merged while streams travel alone. Their parts would otherwise be
    /// small, and the round trips would throttle the queue.
    pub(crate) fn separated_bytes_max(&self) -> u64 {
        if self.slot.pair.parked.marks.has_delivered() {
            self.divided_bytes_max(SEPARATED_PARTS)
        } else {
            0
        }
    }

    /// The size of a merged request that is sent in this many parts.
    pub(crate) fn divided_bytes_max(&self, parts: usize) -> u64 {
        if parts <= 1 {
            return 0;
        }
        // Streams do not divide evenly, and a part above the limit needs a second round trip.
        (self.request_bytes_max() / 4 * 3)
            .saturating_mul(parts as u64)
            .min(self.merge_bytes_available())
            .min(self.ctx.services().memory().plan().queue_requests)
    }

    /// The minimum interval between requests that are not full.
    pub(crate) fn merge_interval(&self) -> Duration {
        let QueueSettings { size, budget, .. } = &self.settings;
        let is_large = *size == QueueSize::Unbounded
            && budget.bytes.is_none_or(|bytes| bytes >= SMALL_QUEUE_BYTES)
            && budget.age.is_none_or(|age| age >= SMALL_QUEUE_AGE);
        if is_large && self.sender.uplink_is(Uplink::uses_zstd) {
            ZSTD_MERGE_INTERVAL
        } else {
            MERGE_INTERVAL
        }
    }

    /// The number of requests that may be in flight.
    pub(crate) fn concurrency(&self) -> usize {
        let sender = &self.sender;
        let consumers = self.settings.consumers;
        let window = sender.limit.window();
        // A window of one tests a receiver that has failed.
        if window > 1
            && consumers == QueueSettings::default().consumers
            && sender.uplink_is(Uplink::is_long)
        {
            sender
                .permits
                .extend_once((LONG_LINK_FACTOR - 1) * consumers);
            return self.slot.share(LONG_LINK_FACTOR * window);
        }
        self.slot.share(window)
    }
}
