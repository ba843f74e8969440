//! The progress of one request: which sub-requests are left, and which items were lost.
//!
//! Sub-requests are index ranges into the request's [`ItemOrder`], so the progress survives while
//! the bodies are dropped from memory, and a retry resumes where the last attempt ended. Of two
//! pending items of one origin, the one that must arrive first has the lower index.

mod parking;
mod partition;

use std::{
    borrow::Cow,
    collections::{HashSet, VecDeque},
    num::NonZeroU64,
    ops::Range,
    sync::Arc,
};

use tokio::time::Instant;

pub(crate) use self::parking::{ParkScope, REQUEUED};
use super::sub_request::{SendState, SubRequest};
use crate::{
    delivery::{
        PayloadFormat,
        bisect::item_order::ItemOrder,
        consumer::{
            failure::{policy::RequestFailures, retryable::RetryableFailure},
            window::shards::ShardTracker,
        },
    },
    ledger::DEAD_LETTERED,
};

/// What a retry needs in order to resume a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestProgress {
    /// The request's records, ascending. Empty until it is saved for a retry.
    pub(crate) records: Arc<[wal::Position]>,
    pub(crate) failures: RequestFailures,
    /// Whether its last attempt showed that it exceeds the burst of a rate limit.
    pub(crate) is_above_burst: bool,
    /// Set while the current attempt has several permits.
    pub(crate) shards: Option<Arc<ShardTracker>>,
    /// The streams that the current attempt omits, because earlier requests have lines of them.
    pub(crate) held_streams: Vec<u64>,
    /// The oldest timestamp of the samples that the current attempt omits, because they are far ahead
    /// of others.
    pub(crate) held_from: Option<i64>,
    /// Whether only such streams or samples are left, so that it waits without having failed.
    pub(crate) is_deferred: bool,
    /// The streams that Loki might have been refusing when they were sent. They are parked as well.
    pub(super) suspected_streams: HashSet<u64>,
    /// When the first attempt was made.
    pub(crate) since: Option<Instant>,
    /// Whether any attempt may have stored something.
    pub(crate) reached_backend: bool,
    /// Whether the backend has accepted any of it.
    pub(crate) has_accepted_part: bool,
    /// The index ranges of the halves that the backend has accepted.
    pub(super) accepted_halves: Vec<Range<u64>>,
    /// The size limit of sub-requests, after a request was too large or timed out.
    pub(crate) bytes_max: Option<NonZeroU64>,
    /// The order of the items, once they are divided by anything but size.
    pub(crate) order: Option<Arc<ItemOrder>>,
    /// The failure for which items are marked for parking.
    pub(crate) park_cause: Option<RetryableFailure>,
    parking: Vec<(SubRequest, ParkScope)>,
    items: u64,
    /// The sub-requests to send, by index.
    pending: VecDeque<SubRequest>,
    losses: Vec<UndeliveredItems>,
}

/// Items that are not counted as delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UndeliveredItems {
    pub(crate) range: Range<u64>,
    /// The reason in the ledger.
    pub(crate) reason: &'static str,
    /// The backend's error message. Only losses that have one become dead letters.
    pub(crate) message: Option<String>,
    /// The sub-request among whose items the rejected ones are, if the backend did not name them.
    /// `range` then only gives their number.
    pub(crate) partly_stored: Option<Range<u64>>,
    /// See [`crate::delivery::DeadLetter::is_capped`].
    pub(crate) is_capped: bool,
}

impl RequestProgress {
    /// The progress of a request that is yet to be sent.
    pub(crate) fn new(items: u64, initial: SendState) -> Self {
        Self {
            items,
            pending: [SubRequest::new(0..items, initial)].into(),
            ..Self::default()
        }
    }

    /// The progress of some of the records as a request of their own, whose last items are pending.
    pub(crate) fn for_records(&self, records: Arc<[wal::Position]>, pending: Range<u64>) -> Self {
        Self {
            records,
            failures: self.failures,
            since: self.since,
            bytes_max: self.bytes_max,
            reached_backend: pending.start > 0,
            items: pending.end,
            pending: [SubRequest::new(pending, SendState::Unsent)].into(),
            ..Self::default()
        }
    }

    /// The items of the attempt that failed, if the backend has all earlier items and no others.
    pub(crate) fn failed_range(&self) -> Option<Range<u64>> {
        // Without an item order, the parts are sent one after the other.
        let is_known = self.order.is_none()
            && self.losses.is_empty()
            && self.pending().all(|sub| sub.state == SendState::Unsent);
        self.pending
            .front()
            .filter(|_| is_known)
            .map(|sub| sub.range.clone())
    }

    /// The number of permits that the current attempt holds.
    pub(crate) fn permits(&self) -> usize {
        self.shards.as_ref().map_or(1, |shards| shards.permits())
    }

    /// The number of items in the whole request.
    pub(crate) fn request_items(&self) -> u64 {
        self.items
    }

    /// Removes the sub-requests to send next: the first, and the halves behind it that can be sent
    /// concurrently with it.
    pub(crate) fn next_wave(&mut self, format: PayloadFormat, limit: usize) -> Vec<SubRequest> {
        if let Some(order) = self.order.clone().filter(|_| self.shards.is_some()) {
            return self.next_shards(&order, limit.min(self.permits()));
        }

        let mut busy = HashSet::new();
        let is_concurrent = |sub: &&SubRequest| {
            let Some(order) = self.order.as_ref().filter(|_| sub.is_half) else {
                return false;
            };
            let keys = || {
                let origins = order.origins(&sub.range);
                origins.map(|origin| format.order_key(origin))
            };
            let is_free = !keys().any(|key| busy.contains(&key));
            if is_free && format.needs_order() {
                busy.extend(keys());
            }
            is_free
        };
        let concurrent = self.pending.iter().take(limit).take_while(is_concurrent);
        let length = concurrent.count().max(1).min(self.pending.len());
        self.pending.drain(..length).collect()
    }

    /// Removes the sub-requests that share no origin with an earlier one.
    fn next_shards(&mut self, order: &ItemOrder, limit: usize) -> Vec<SubRequest> {
        let mut busy = HashSet::new();
        let mut wave = Vec::new();
        for sub in std::mem::take(&mut self.pending) {
            let is_free = wave.len() < limit
                && !order
                    .origins(&sub.range)
                    .any(|origin| busy.contains(&origin));
            busy.extend(order.origins(&sub.range));
            if is_free {
                wave.push(sub);
            } else {
                self.pending.push_back(sub);
            }
        }
        wave
    }

    /// The sub-requests that are left.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &SubRequest> {
        self.pending.iter()
    }

    /// The numbers of the items in this range, ascending.
    pub(crate) fn items(&self, range: &Range<u64>) -> Vec<u64> {
        let Some(order) = &self.order else {
            return range.clone().collect();
        };
        let mut items = order.items(range).to_vec();
        // A range of lost items can span several sub-requests.
        items.sort_unstable();
        items
    }

    pub(crate) fn pending_items(&self) -> u64 {
        self.pending().map(SubRequest::items).sum()
    }

    /// Returns a sub-request to the pending ones.
    pub(crate) fn put_back(&mut self, sub: SubRequest) {
        let is_before = |other: &SubRequest| other.range.start < sub.range.start;
        let index = self.pending.partition_point(is_before);
        self.pending.insert(index, sub);
    }

    /// Splits a sub-request at these indexes.
    pub(crate) fn split(&mut self, sub: &SubRequest, at: &[u64]) {
        let mut start = sub.range.start;
        for end in at.iter().copied().chain([sub.range.end]) {
            self.put_back(SubRequest {
                retries: 0,
                ..sub.part(start..end)
            });
            start = end;
        }
    }

    /// Records that a number of a sub-request's items were dropped. The backend does not name them,
    /// so they are booked at its end.
    pub(crate) fn drop_some(&mut self, sub: &SubRequest, items: u64, reason: &'static str) {
        self.lose(last_items(sub, items), reason, None);
    }

    /// Records that the backend stored a sub-request, except for at most this many items.
    pub(crate) fn reject_some(
        &mut self,
        sub: &SubRequest,
        items: u64,
        reason: &'static str,
        message: String,
        is_capped: bool,
    ) {
        self.losses.push(UndeliveredItems {
            range: last_items(sub, items),
            reason,
            message: Some(message),
            partly_stored: Some(sub.range.clone()),
            is_capped,
        });
    }

    /// Records that the items in a range are lost.
    pub(crate) fn lose(
        &mut self,
        range: Range<u64>,
        reason: &'static str,
        message: Option<String>,
    ) {
        if range.is_empty() {
            return;
        }
        match self.losses.last_mut() {
            Some(last)
                if last.range.end == range.start
                    && last.reason == reason
                    && last.message == message
                    && last.partly_stored.is_none() =>
            {
                last.range.end = range.end;
            }
            _ => self.losses.push(UndeliveredItems {
                range,
                reason,
                message,
                partly_stored: None,
                is_capped: false,
            }),
        }
    }

    /// Makes the items that were rejected with this reason pending again, because the backend
    /// turned out to reject everything.
    pub(crate) fn revoke_rejections(&mut self, reason: &str) {
        let is_revoked = |loss: &mut UndeliveredItems| {
            loss.reason == reason && loss.message.is_some() && loss.partly_stored.is_none()
        };
        let revoked: Vec<UndeliveredItems> = self.losses.extract_if(.., is_revoked).collect();
        for loss in revoked {
            if let Some(order) = &mut self.order {
                Arc::make_mut(order).sort(&loss.range);
            }
            self.put_back(SubRequest::new(loss.range, SendState::MaybeStored));
        }
    }

    /// Drops everything that is pending, or is yet to be parked.
    pub(crate) fn drop_pending(&mut self, reason: &'static str) {
        self.end_parking(false);
        for sub in std::mem::take(&mut self.pending) {
            self.lose(sub.range, reason, None);
        }
    }

    pub(crate) fn losses(&self) -> &[UndeliveredItems] {
        &self.losses
    }

    /// Counts the would-be dead letters as dropped, because they cannot be stored.
    pub(crate) fn discard_dead_letters(&mut self) {
        for loss in &mut self.losses {
            loss.message = None;
        }
    }
}

fn last_items(sub: &SubRequest, items: u64) -> Range<u64> {
    sub.range.end - items.min(sub.items())..sub.range.end
}

impl UndeliveredItems {
    pub(crate) fn items(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The reason under which the queue counts these items.
    pub(crate) fn outcome(&self) -> Cow<'static, str> {
        match self.message {
            Some(_) => format!("{DEAD_LETTERED}{}", self.reason).into(),
            None => self.reason.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::bisect::item_order::ItemRun;

    fn next_ranges(progress: &mut RequestProgress, format: PayloadFormat) -> Vec<(u64, u64)> {
        let wave = progress.next_wave(format, 3).into_iter();
        wave.map(|sub| (sub.range.start, sub.range.end)).collect()
    }

    #[test]
    fn size_splits_are_sent_one_by_one_in_order() {
        let format = PayloadFormat::OtlpProfiles;
        let mut progress = RequestProgress::new(10, SendState::Unsent);
        let whole = progress.next_wave(format, 3).remove(0);
        progress.split(&whole, &[3, 7]);

        for expected in [&[(0, 3)][..], &[(3, 7)], &[(7, 10)], &[]] {
            assert_eq!(next_ranges(&mut progress, format), expected);
        }
    }

    #[test]
    fn halves_are_concurrent_until_they_share_a_series() {
        for (format, expected) in [
            (PayloadFormat::Prometheus, &[(0, 1), (1, 2)][..]),
            (PayloadFormat::OtlpProfiles, &[(0, 1), (1, 2), (2, 3)]),
        ] {
            let runs = [1, 2, 1, 3].map(|identity| ItemRun { identity, items: 1 });
            let mut progress = RequestProgress::new(4, SendState::Unsent);
            progress.order = Some(Arc::new(ItemOrder::new(runs)));
            let mut whole = progress.next_wave(format, 3).remove(0);
            whole.is_half = true;
            progress.split(&whole, &[1, 2, 3]);

            assert_eq!(next_ranges(&mut progress, format), expected);
        }
    }
}
