//! Dissolves a merged backlog that exceeds the burst of a rate limit. As one request, it would
//! deliver one burst per requested delay, and hold all its series meanwhile.

use crate::delivery::consumer::{
    QueueConsumer, attempt::progress::RequestProgress, failure::retry::RetryState,
    window::merged_request::MergedRequest,
};

/// The records that were rate-limited are retried in at most this many requests.
const RETRIES_MAX: usize = 32;

impl QueueConsumer {
    /// Acknowledges the delivered records of a failed request, saves the rate-limited ones as small
    /// requests, and leaves the unsent ones in the queue. Returns whether it did.
    pub(crate) fn dissolve_if_above_burst(
        &self,
        state: &mut RetryState,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) -> bool {
        let Some(failed) = progress
            .failed_range()
            .filter(|_| progress.failures.is_above_burst)
        else {
            return false;
        };
        state.assume_small_burst();

        let sent = request
            .positions()
            .take_while(|(_, span)| span.start < failed.end);
        let (delivered, limited): (Vec<_>, Vec<_>) =
            sent.partition(|(_, span)| span.end <= failed.start);
        for (position, _) in delivered {
            self.acknowledge_record(request, position, &[]);
        }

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
