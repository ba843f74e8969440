//! Lets Loki streams pass a request of which only a failed or slow part is left. Later requests are
//! sent without that part's streams, and then lag in the same way.

use std::{collections::HashSet, time::Duration};

use tokio::time::Instant;

use super::{RequestWindow, WindowScan, merged_request::MergedRequest};
use crate::delivery::{
    PayloadFormat,
    consumer::{attempt::progress::RequestProgress, failure::retry::RetryState},
};

/// The shortest interval at which batches that are not full pass lagging streams.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(500);

impl RequestWindow<'_> {
    pub(in crate::delivery::consumer) fn has_lagging(&self) -> bool {
        self.requests.iter().any(|request| request.is_lagging)
    }

    /// Releases the streams that a request in flight has delivered.
    pub(in crate::delivery::consumer) fn release_streams(
        &mut self,
        first: wal::Position,
        delivered: &HashSet<u64>,
    ) {
        if let Some(index) = self.index_of(first).filter(|_| !delivered.is_empty()) {
            self.retain_streams(index, |stream| !delivered.contains(stream));
        }
    }

    /// Releases the streams that a waiting request has delivered. Series stay held: a restart repeats
    /// the whole request, and the backend would reject samples that newer ones have passed.
    pub(super) fn keep_pending_streams(
        &mut self,
        index: usize,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) {
        let is_partial = progress.is_deferred || progress.pending_items() < request.items();
        if self.format != PayloadFormat::Loki || !is_partial || self.is_sequential() {
            return;
        }
        let order = progress
            .order
            .clone()
            .unwrap_or_else(|| request.item_order().into());
        let mut pending: HashSet<u64> = HashSet::new();
        for sub in progress.pending() {
            pending.extend(order.origins(&sub.range));
        }
        // Zero stands for a record whose streams are unknown.
        let is_unknown = pending.contains(&0);
        self.retain_streams(index, |stream| is_unknown || pending.contains(stream));
    }

    fn retain_streams(&mut self, index: usize, is_pending: impl Fn(&u64) -> bool) {
        self.index_keys();
        let request = &mut self.requests[index];
        request.hashes.retain(is_pending);
        request.hashes.sort_unstable();
        request.hashes.dedup();
        request.is_lagging = true;
        self.reindex();
    }

    /// Whether a blocked request may be sent now, without its held streams.
    pub(super) fn may_pass_lagging(
        &self,
        index: usize,
        state: &RetryState,
        scan: &mut WindowScan,
    ) -> bool {
        let request = &self.requests[index];
        let is_lagging = |blocker: &wal::Position| {
            self.index_of(*blocker)
                .is_some_and(|earlier| self.requests[earlier].is_lagging)
        };
        let may_pass = self.consumer.may_defer_streams()
            && (!request.is_lagging || request.has_failed)
            && !state.policy.is_testing_backend()
            && request.blockers.iter().all(is_lagging)
            && !self
                .requests
                .range(..index)
                .any(|other| self.is_barrier(other, request.epoch));
        if may_pass
            && request.batch.is_some()
            && let Some(due) = self.next_pass.filter(|due| *due > Instant::now())
        {
            scan.wake_by(due);
            return false;
        }
        may_pass
    }

    /// Each deferred request costs the lagging streams a round trip, so they catch up only if the
    /// other streams are sent less often than that.
    pub(in crate::delivery::consumer) fn delay_next_pass(&mut self, latency: Duration) {
        self.next_pass = Some(Instant::now() + PASS_INTERVAL_MIN.max(2 * latency));
    }

    /// The streams that a request must not send yet.
    pub(in crate::delivery::consumer) fn held_streams(&self, index: usize) -> Vec<u64> {
        let mut streams = Vec::new();
        if !self.requests[index].blockers.is_empty() {
            for earlier in self.requests.range(..index) {
                streams.extend_from_slice(&earlier.hashes);
            }
        }
        streams
    }
}
