//! Decides when a queue stops waiting for backlogs that make no progress.
//!
//! A node that only waits cannot tell a stuck peer from a backend outage. It finds out by sending,
//! and waits again if that fails.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use transport::backoff::Backoff;

use crate::cluster::{LogHead, QueueHead};

/// The longest wait, in timeouts. Rare attempts seldom hit the moment at which an outage ends.
const BACKOFF_FACTOR_MAX: u32 = 16;

/// The head of a backlog that precedes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocker {
    Queue(QueueHead),
    Logs { head: LogHead, may_wait: bool },
}

impl Blocker {
    /// Whether the backlog may itself be waiting for another.
    fn may_wait(&self) -> bool {
        match self {
            Self::Queue(head) => head.may_wait,
            Self::Logs { may_wait, .. } => *may_wait,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct StallTracker {
    /// Since when each head has blocked the queue.
    blockers: BTreeMap<Blocker, Instant>,
    changed_at: Option<Instant>,
    /// When a backlog last advanced after all had stood still. An outage may have ended then, and
    /// the other backlogs have their backoffs to finish.
    resumed_at: Option<Instant>,
    /// Whether the queue is sending although it has blockers.
    is_overtaking: bool,
    /// The heads that a completed request has passed.
    overtaken: Vec<Blocker>,
    failed_attempts: u32,
    /// When the last attempt failed, and the wait before the next.
    backoff: Option<(Instant, Duration)>,
}

impl StallTracker {
    /// Records the heads that precede the next record, and returns whether any is still awaited.
    pub(super) fn update(&mut self, mut heads: Vec<Blocker>, timeout: Duration) -> bool {
        heads.retain(|head| !self.overtaken.contains(head));
        heads.sort();
        heads.dedup();

        if !self.blockers.keys().eq(&heads) {
            let now = Instant::now();
            let with_time = |head| (head, self.blockers.get(&head).copied().unwrap_or(now));
            self.blockers = heads.into_iter().map(with_time).collect();
            if self
                .changed_at
                .replace(now)
                .is_some_and(|time| now - time >= timeout / 2)
            {
                self.resumed_at = Some(now);
            }
            self.is_overtaking = false;
            self.failed_attempts = 0;
            self.backoff = None;
        }
        !self.blockers.is_empty()
    }

    pub(super) fn may_pass(&self, head: &Blocker) -> bool {
        self.overtaken.contains(head) || self.is_overtaking && self.blockers.contains_key(head)
    }

    /// Whether a completed request has passed one of these backlogs of logs.
    pub(super) fn has_overtaken(&self, heads: &[LogHead]) -> bool {
        let is_listed = |blocker: &Blocker| matches!(blocker, Blocker::Logs { head, .. } if heads.contains(head));
        self.overtaken.iter().any(is_listed)
    }

    /// Returns whether all blockers have stalled. One that may itself be waiting gets the time to
    /// give up first.
    pub(super) fn try_overtake(&mut self, queue: &str, timeout: Duration) -> bool {
        let has_stalled = |(head, since): (&Blocker, &Instant)| match self.changed_at {
            Some(changed_at) if head.may_wait() => {
                changed_at.elapsed() >= timeout.saturating_add(timeout / 2)
            }
            _ => since.elapsed() >= timeout,
        };
        let is_due = self
            .backoff
            .is_none_or(|(since, wait)| since.elapsed() >= wait)
            && self
                .resumed_at
                .is_none_or(|time| time.elapsed() >= timeout / 2)
            && self.blockers.iter().all(has_stalled);

        let was_overtaking = std::mem::replace(&mut self.is_overtaking, is_due);
        if is_due && !was_overtaking && !timeout.is_zero() {
            tracing::warn!(
                queue,
                "older data on another node or in another queue has not been delivered for \
                 {timeout:?}; sending newer data first"
            );
        }
        is_due
    }

    pub(super) fn record_success(&mut self) {
        const OVERTAKEN_MAX: usize = 1024;

        if std::mem::take(&mut self.is_overtaking) {
            self.overtaken.splice(..0, self.blockers.keys().copied());
            self.overtaken.truncate(OVERTAKEN_MAX);
        }
    }

    pub(super) fn record_failure(&mut self, timeout: Duration) {
        if self.is_overtaking {
            self.failed_attempts += 1;
            let backoff = Backoff::new(timeout, timeout.saturating_mul(BACKOFF_FACTOR_MAX));
            self.backoff = Some((Instant::now(), backoff.base_delay(self.failed_attempts)));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backlog_is_awaited_again_when_another_resumes_after_an_outage() {
        let timeout = Duration::from_secs(120);
        let [first, second] = [1, 2].map(|epoch| Blocker::Queue(QueueHead::open_epoch(epoch)));
        let mut tracker = StallTracker::default();
        tracker.update(vec![first, second], timeout);
        advance(timeout).await;
        assert!(tracker.try_overtake("queue", timeout));
        tracker.record_failure(timeout);

        tracker.update(vec![second], timeout);
        assert!(!tracker.try_overtake("queue", timeout));
        advance(timeout / 2).await;
        assert!(tracker.try_overtake("queue", timeout));
    }
}
