//! Decides when parked data that keeps failing counts as rejected.

use std::time::Duration;

use tokio::time::Instant;

use crate::delivery::RetryCause;

/// The consecutive failures that any patience needs. If a backend fails one request in three, that
/// happens once in 43 million requests.
const FAILURES_MIN: u32 = 16;

/// How many more records each accepted request lets expire. It limits the dead letters of a backend
/// that is down but for an occasional request.
const RECORDS_PER_ACCEPTED: u64 = 64;

/// A number of consecutive failures, and the time since the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConsecutiveFailures {
    pub(crate) count: u32,
    pub(crate) elapsed: Duration,
}

/// Whether these failures have used up a patience.
pub(in crate::delivery) fn is_used_up(patience: Duration, failures: ConsecutiveFailures) -> bool {
    failures.count >= FAILURES_MIN && failures.elapsed >= patience
}

/// The longest backoff with which enough attempts fit into a patience.
pub(in crate::delivery) fn backoff_max(patience: Duration) -> Duration {
    patience / FAILURES_MIN
}

/// The failures of one parked queue. Its records wait side by side and not in turn, so that a client
/// that keeps sending bad data cannot fill it.
#[derive(Debug, Default)]
pub(super) struct ParkedPatience {
    /// The requests that the backend has accepted since the last outage.
    accepted: u64,
    /// The oldest records, behind which the backend has accepted other data.
    passed_records: u64,
    /// The record that last ran out of patience. Its other parts are not counted again.
    rejected_record: Option<wal::Position>,
    /// The records before this position have waited through a whole streak.
    waited_end: wal::Position,
    /// The cause of the latest failure.
    cause: Option<RetryCause>,
    streak: Option<PatienceStreak>,
}

/// The failures that count towards the current patience.
#[derive(Debug)]
struct PatienceStreak {
    first: Instant,
    last: Instant,
    failures: u32,
    /// The end of the queue at the first failure.
    queue_end: wal::Position,
}

impl ParkedPatience {
    /// Records that the backend accepted other data while the queue had this many records.
    pub(super) fn record_accepted(&mut self, records: u64) {
        self.accepted += 1;
        self.passed_records = records.min(self.accepted * RECORDS_PER_ACCEPTED);
        if records == 0 {
            self.cause = None;
        }
    }

    /// Stops counting failures until the backend accepts data again. Those counted so far stay valid,
    /// or else an occasional failure of other data would keep any patience from running out.
    pub(super) fn record_outage(&mut self) {
        self.accepted = 0;
        self.passed_records = 0;
        self.rejected_record = None;
    }

    /// Forgets the failures, after data that had failed was accepted.
    pub(super) fn restart(&mut self) {
        self.streak = None;
        self.rejected_record = None;
        self.waited_end = wal::Position::default();
    }

    /// Records a failure of a record, and returns whether it counts as a rejection.
    pub(super) fn runs_out(
        &mut self,
        cause: RetryCause,
        record: wal::Position,
        queue_end: wal::Position,
    ) -> bool {
        // Another error may be the start of an outage, which only an accepted request disproves.
        if self.cause.replace(cause).is_some_and(|last| last != cause) {
            self.passed_records = 0;
            self.rejected_record = None;
        }
        if self.rejected_record == Some(record) {
            return true;
        }
        let Some(patience) = cause.patience().filter(|_| self.passed_records > 0) else {
            return false;
        };

        if record >= self.waited_end {
            self.extend_streak(patience, queue_end);
        }
        let has_run_out = record < self.waited_end;
        if has_run_out {
            self.passed_records -= 1;
            self.rejected_record = Some(record);
        }
        has_run_out
    }

    fn extend_streak(&mut self, patience: Duration, queue_end: wal::Position) {
        let now = Instant::now();
        self.streak.take_if(|streak| now - streak.last > patience);
        let streak = self.streak.get_or_insert(PatienceStreak {
            first: now,
            last: now,
            failures: 0,
            queue_end,
        });
        streak.last = now;
        streak.failures += 1;

        let failures = ConsecutiveFailures {
            count: streak.failures,
            elapsed: now - streak.first,
        };
        if is_used_up(patience, failures) {
            self.waited_end = streak.queue_end;
            self.streak = None;
        }
    }

    /// Whether failures are being counted, so that retries should be frequent.
    pub(super) fn is_running(&self) -> bool {
        self.passed_records > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(record: u64) -> wal::Position {
        wal::Position::from_sequence(record)
    }

    /// Fails a record once per second, and returns after how many seconds it counts as rejected. One
    /// more record is queued behind it.
    async fn seconds_until_rejected(patience: &mut ParkedPatience, record: u64) -> Option<u32> {
        for second in 0..100 {
            if patience.runs_out(
                RetryCause::Forbidden,
                position(record),
                position(record + 2),
            ) {
                return Some(second);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_passed_records_run_out_and_they_wait_side_by_side() {
        let mut patience = ParkedPatience::default();
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, None);

        patience.record_accepted(2);
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(15));
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(0));
        assert_eq!(seconds_until_rejected(&mut patience, 2).await, Some(0));
        assert_eq!(seconds_until_rejected(&mut patience, 3).await, None);

        patience.record_accepted(1);
        assert_eq!(seconds_until_rejected(&mut patience, 3).await, Some(15));
    }

    #[tokio::test(start_paused = true)]
    async fn record_that_is_parked_later_has_its_own_patience() {
        let mut patience = ParkedPatience::default();
        patience.record_accepted(3);
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(15));
        assert_eq!(seconds_until_rejected(&mut patience, 3).await, Some(15));
    }

    #[tokio::test(start_paused = true)]
    async fn new_error_counts_only_after_the_backend_accepts_more_data() {
        let mut patience = ParkedPatience::default();
        patience.record_accepted(1);
        assert!(!patience.runs_out(RetryCause::Unanswered, position(1), position(3)));
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, None);

        patience.record_accepted(1);
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(15));
    }
}
