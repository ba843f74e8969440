//! Dissolves a merged backlog that exceeds the burst of a rate limit. As one request, it would
//! deliver one burst per requested delay, and hold all its series meanwhile.

use std::time::Duration;

use tokio::time::Instant;

use crate::delivery::{
    Uplink,
    consumer::{
        QueueConsumer, attempt::progress::RequestProgress, failure::retry::RetryState,
        window::merged_request::MergedRequest,
    },
};

/// The records that were rate-limited are retried in at most this many requests.
const RETRIES_MAX: usize = 32;

/// For how long after the last rate limit a backlog is not merged, once that has exceeded the burst.
const SMALL_BURST_LIFETIME: Duration = Duration::from_secs(60);

/// Whether a backlog is sent in the batches in which it arrived.
#[derive(Debug, Default)]
pub(crate) struct SmallBurst {
    until: Option<Instant>,
}

impl SmallBurst {
    pub(crate) fn is_assumed(&self) -> bool {
        self.until.is_some_and(|until| until > Instant::now())
    }

    fn assume(&mut self) {
        self.until = Some(Instant::now() + SMALL_BURST_LIFETIME);
    }
}

impl QueueConsumer {
    /// Marks a failed request that merges several batches, and was rate-limited after a split. It
    /// `is_too_large` without one if it was rate-limited before, or if the error states that.
    pub(crate) fn check_burst(
        &self,
        state: &mut RetryState,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        is_too_large: bool,
    ) {
        let is_rate_limited = progress.failures.is_rate_limited();
        if is_rate_limited && state.small_burst.is_assumed() {
            state.small_burst.assume();
        }
        let is_split = progress.pending().any(|sub| sub.items() < request.items());
        progress.is_above_burst = is_rate_limited
            && (is_too_large || is_split)
            && request.has_several_batches(self.settings.merging)
            && !self.sender.uplink_is(Uplink::is_corten);
    }

    /// Acknowledges the delivered records of a failed request, saves the rate-limited ones as small
    /// requests, and leaves the unsent ones in the queue. Returns whether it did.
    pub(crate) fn dissolve_if_above_burst(
        &self,
        state: &mut RetryState,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) -> bool {
        let Some(failed) = progress.failed_range().filter(|_| progress.is_above_burst) else {
            return false;
        };
        state.small_burst.assume();

        let sent = request
            .positions()
            .take_while(|(_, span)| span.start < failed.end);
        let (delivered, limited): (Vec<_>, Vec<_>) =
            sent.partition(|(_, span)| span.end <= failed.start);
        self.acknowledge_records(request, progress, &vec![Vec::new(); delivered.len()]);

        for records in limited.chunks(limited.len().div_ceil(RETRIES_MAX).max(1)) {
            let (first, span) = &records[0];
            let end = records[records.len() - 1].1.end;
            let pending = failed.start.saturating_sub(span.start)..end - span.start;
            let positions = records.iter().map(|(position, _)| *position).collect();
            state.save(*first, progress.for_records(positions, pending));
        }
        true
    }
}
