//! Decides from a queue's counters whether its exporter has failed.
//!
//! Counters cover every cause, including a backend that hangs and a missing certificate file.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Default)]
pub(super) struct QueueProgress {
    delivered: u64,
    /// Items that the exporter stopped retrying. The first value can be from an earlier run.
    abandoned: Option<u64>,
    /// Since when the queue has had data without delivering any.
    waiting_since: Option<Instant>,
    /// When the exporter was last seen stalled or was last tested, unless it has delivered since.
    failed_at: Option<Instant>,
}

impl QueueProgress {
    /// Records the counters, and returns whether the exporter has delivered nothing for `timeout`,
    /// or is dropping its data instead of delivering it.
    pub(super) fn observe(
        &mut self,
        pending: u64,
        delivered: u64,
        abandoned: u64,
        now: Instant,
        timeout: Duration,
    ) -> bool {
        let has_dropped = self
            .abandoned
            .replace(abandoned)
            .is_some_and(|before| before < abandoned);
        let has_delivered = std::mem::replace(&mut self.delivered, delivered) < delivered;
        if has_delivered {
            self.waiting_since = None;
            self.failed_at = None;
        }
        self.waiting_since = (pending > 0).then_some(self.waiting_since.unwrap_or(now));
        let is_stalled = has_dropped && !has_delivered
            || self
                .waiting_since
                .is_some_and(|since| now - since >= timeout);
        if is_stalled {
            self.failed_at = Some(now);
        }
        is_stalled
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed_at.is_some()
    }

    /// Whether the queue may get a request. A failed exporter with queued data needs no test,
    /// because it retries that data.
    pub(super) fn admits(&self, now: Instant, retry_interval: Duration) -> bool {
        self.failed_at
            .is_none_or(|since| self.waiting_since.is_none() && now - since >= retry_interval)
    }

    pub(super) fn record_request(&mut self, now: Instant) {
        self.failed_at = self.failed_at.and(Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);
    const RETRY: Duration = Duration::from_secs(600);

    #[test]
    fn slow_or_idle_exporter_has_not_failed() {
        let mut progress = QueueProgress::default();
        let start = Instant::now();
        for (step, (pending, delivered)) in
            (0_u32..).zip([(900, 0), (950, 1), (0, 951), (0, 951), (5, 951)])
        {
            assert!(!progress.observe(pending, delivered, 3, start + TIMEOUT * step, TIMEOUT));
        }
    }

    #[test]
    fn failed_exporter_gets_one_test_request_once_its_queue_is_empty() {
        let mut progress = QueueProgress::default();
        let start = Instant::now();
        let failed = start + TIMEOUT;
        let due = start + TIMEOUT + RETRY;
        assert!(!progress.observe(5, 7, 3, start, TIMEOUT));
        assert!(progress.observe(5, 7, 3, failed, TIMEOUT));
        assert!(!progress.admits(due, RETRY));
        progress.observe(0, 7, 3, failed, TIMEOUT);
        assert!(!progress.admits(failed, RETRY) && progress.admits(due, RETRY));
        progress.record_request(due);
        assert!(!progress.admits(due, RETRY));
        assert!(!progress.observe(1, 7, 3, due, TIMEOUT) && progress.has_failed());
        progress.observe(0, 8, 3, due, TIMEOUT);
        assert!(!progress.has_failed());
    }

    #[test]
    fn exporter_that_only_drops_data_has_failed() {
        let mut progress = QueueProgress::default();
        let now = Instant::now();
        for (delivered, abandoned, has_failed) in
            [(0, 5, false), (1, 6, false), (1, 7, true), (2, 7, false)]
        {
            progress.observe(0, delivered, abandoned, now, TIMEOUT);
            assert_eq!(progress.has_failed(), has_failed);
        }
    }
}
