//! Holds back the samples of a request that would make failing samples too old for the backend.
//!
//! While some series fail, a backlog advances in steps of 30 minutes. Held samples are not parked
//! either, because a parked queue that recovers would then get ahead of the other series.

use std::{collections::HashSet, ops::Range};

use super::{
    progress::{REQUEUED, RequestProgress},
    sub_request::SubRequest,
};
use crate::{
    batch::QueueLocation,
    delivery::{
        consumer::{QueueConsumer, window::merged_request::MergedRequest},
        parking::lead::live_from,
    },
};

impl QueueConsumer {
    /// Removes the pending samples that are far ahead of older ones in this request or in a parked
    /// queue, and returns them. Live samples stay, unless they are behind a backlog that is held.
    pub(crate) fn take_far_ahead(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Vec<SubRequest> {
        progress.held_from = None;
        let parked = &self.slot.pair.parked;
        let health = &self.sender.health;
        if !request.payload_format.has_series()
            || !parked.has_samples() && !health.is_partly_failing(request.first_position())
        {
            return Vec::new();
        }

        let samples = request.samples();
        let time_of = |item: u64| Some(samples.get(item as usize)?.time);
        let pending = progress
            .pending()
            .flat_map(|sub| progress.items(&sub.range));
        let times: Vec<i64> = pending.filter_map(time_of).collect();
        let oldest = times.iter().min().copied();
        let Some(limit) = parked.lead_limit(self.slot.location, oldest) else {
            return Vec::new();
        };

        progress.held_from = first_held(times, limit);
        if progress.held_from.is_none() {
            return Vec::new();
        }
        request.ensure_order(progress);
        progress.extract_pending(usize::MAX, |item, _| time_of(item) > Some(limit))
    }

    /// Whether a probe of these items is far ahead of any parked samples, including this queue's.
    pub(crate) fn is_probe_far_ahead(&self, request: &MergedRequest, items: &Range<u64>) -> bool {
        let parked = &self.slot.pair.parked;
        let Some(limit) = parked.lead_limit(QueueLocation::First, None) else {
            return false;
        };
        let samples = request.samples();
        let probed = items.clone().filter_map(|item| samples.get(item as usize));
        first_held(probed.map(|sample| sample.time), limit)
            .is_some_and(|time| parked.must_wait(QueueLocation::First, time))
    }

    /// Records how far the backend has advanced. Samples that are older than that need not wait.
    pub(super) fn record_newest_delivered(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) {
        let losses = progress.losses();
        // A backend does not always name the samples that it rejects.
        if !request.payload_format.has_series() || losses.iter().any(|loss| loss.reason != REQUEUED)
        {
            return;
        }
        self.slot.pair.parked.record_newest_delivered(|| {
            let parked = losses.iter().flat_map(|loss| progress.items(&loss.range));
            let parked: HashSet<u64> = parked.collect();
            let samples = (0..).zip(request.samples());
            let delivered = samples.filter(|(item, _)| !parked.contains(item));
            delivered.map(|(_, sample)| sample.time).max()
        });
    }
}

/// The oldest of these timestamps that is above the limit, unless it is live.
fn first_held(times: impl IntoIterator<Item = i64>, limit: i64) -> Option<i64> {
    let oldest = times.into_iter().filter(|time| *time > limit).min();
    oldest.filter(|time| *time < live_from())
}
