//! Decides when parked data that keeps failing counts as rejected.

use std::time::Duration;

use tokio::time::Instant;

/// The consecutive failures that any patience needs. If a backend fails one request in three, that
/// happens once in 43 million requests.
const FAILURES_MIN: u32 = 16;

/// How many more records each accepted request can vouch for. It limits the dead letters of a backend
/// that is down but for an occasional request.
const RECORDS_PER_ACCEPTED: u64 = 64;

/// Whether this many consecutive failures in this time have used up a patience.
pub(in crate::delivery) fn is_used_up(
    patience: Duration,
    (failures, elapsed): (u32, Duration),
) -> bool {
    failures >= FAILURES_MIN && elapsed >= patience
}

/// The longest backoff with which enough attempts fit into a patience.
pub(in crate::delivery) fn backoff_max(patience: Duration) -> Duration {
    patience / FAILURES_MIN
}

/// The failures of one parked queue. They are counted for the queue and not for each record, so that
/// a client that keeps sending bad data cannot fill it.
#[derive(Debug, Default)]
pub(super) struct ParkedPatience {
    /// The requests that the backend has accepted since the last outage.
    accepted: u64,
    /// The oldest records, behind which the backend has accepted other data.
    vouched_records: u64,
    /// The record that last ran out of patience. Its other parts need no voucher of their own.
    rejected_record: Option<wal::Position>,
    streak: Option<FailureStreak>,
}

#[derive(Debug)]
struct FailureStreak {
    first: Instant,
    last: Instant,
    failures: u32,
}

impl ParkedPatience {
    /// Records that the backend accepted other data while the queue had this many records.
    pub(super) fn vouch(&mut self, records: u64) {
        self.accepted += 1;
        self.vouched_records = records.min(self.accepted * RECORDS_PER_ACCEPTED);
    }

    /// Forgets the failures, after data that had failed was accepted.
    pub(super) fn restart(&mut self) {
        self.streak = None;
        self.rejected_record = None;
    }

    /// Records a failure of a record, and returns whether it counts as a rejection.
    pub(super) fn runs_out(&mut self, patience: Duration, record: wal::Position) -> bool {
        if self.rejected_record == Some(record) {
            return true;
        }
        if self.vouched_records == 0 {
            return false;
        }

        let now = Instant::now();
        self.streak.take_if(|streak| now - streak.last > patience);
        let streak = self.streak.get_or_insert(FailureStreak {
            first: now,
            last: now,
            failures: 0,
        });
        streak.last = now;
        streak.failures = streak.failures.saturating_add(1);

        let has_run_out = is_used_up(patience, (streak.failures, now - streak.first));
        if has_run_out {
            self.vouched_records -= 1;
            self.rejected_record = Some(record);
        }
        has_run_out
    }

    /// Whether failures are being counted, so that retries should be frequent.
    pub(super) fn is_running(&self) -> bool {
        self.vouched_records > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(16);

    /// Fails a record once per second, and returns after how many seconds it counts as rejected.
    async fn seconds_until_rejected(patience: &mut ParkedPatience, record: u64) -> Option<u32> {
        for second in 0..100 {
            if patience.runs_out(PATIENCE, wal::Position::from_sequence(record)) {
                return Some(second);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_vouched_records_run_out_and_only_the_first_waits() {
        let mut patience = ParkedPatience::default();
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, None);

        patience.vouch(2);
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(16));
        assert_eq!(seconds_until_rejected(&mut patience, 1).await, Some(0));
        assert_eq!(seconds_until_rejected(&mut patience, 2).await, Some(0));
        assert_eq!(seconds_until_rejected(&mut patience, 3).await, None);

        patience.vouch(1);
        assert_eq!(seconds_until_rejected(&mut patience, 3).await, Some(16));
    }
}
