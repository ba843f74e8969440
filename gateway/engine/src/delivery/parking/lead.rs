//! Limits how far a backlog gets ahead of parked samples. Prometheus and Mimir reject a sample that is
//! an hour behind the newest of any series. All timestamps are in Unix milliseconds.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use crate::{cluster::unix_milliseconds, delivery::consumer::window::order::LEAD_MAX};

/// How long a backlog waits for parked samples that keep failing.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// The age up to which a sample is live, so that it never waits.
const LIVE_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// How often the timestamps of a delivered request are read, which costs its decompression.
const SAMPLING_INTERVAL: Duration = Duration::from_secs(10);

const MINUTE: i64 = 60_000;

/// The minutes of which a parked queue has samples, each with a position after its last record.
#[derive(Debug, Default)]
pub(super) struct ParkedMinutes(BTreeMap<i64, wal::Position>);

impl ParkedMinutes {
    /// Records that a record before `end` has a sample with this timestamp.
    pub(super) fn add(&mut self, time: i64, end: wal::Position) {
        let known_end = self.0.entry(time.div_euclid(MINUTE)).or_default();
        *known_end = end.max(*known_end);
    }

    /// The start of the oldest minute that has pending samples.
    pub(super) fn oldest(&mut self, first_pending: wal::Position) -> Option<i64> {
        loop {
            let entry = self.0.first_entry()?;
            if *entry.get() > first_pending {
                return Some(entry.key().saturating_mul(MINUTE));
            }
            entry.remove();
        }
    }
}

/// The state of the wait, which the queues of one signal and tenant share.
#[derive(Debug, Default)]
pub(super) struct BacklogLead {
    /// When a backlog first waited for the data that is parked now.
    waiting_since: Option<Instant>,
    /// The newest timestamp that the backend is known to have, and when it was last updated.
    delivered: Option<i64>,
    sampled_at: Option<Instant>,
}

impl BacklogLead {
    /// The newest timestamp that does no harm to a pending sample of time `oldest`.
    pub(super) fn limit(&self, oldest: i64) -> i64 {
        let limit = oldest.saturating_add(LEAD_MAX.as_millis() as i64);
        limit.max(self.delivered.unwrap_or(limit))
    }

    pub(super) fn begin_wait(&mut self) {
        self.waiting_since.get_or_insert_with(Instant::now);
    }

    pub(super) fn end_wait(&mut self) {
        self.waiting_since = None;
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.waiting_since
            .is_some_and(|since| since.elapsed() >= WAIT_MAX)
    }

    /// Returns whether the caller should read the timestamps of the request that it has delivered.
    pub(super) fn start_sampling(&mut self) -> bool {
        let is_due = self
            .sampled_at
            .is_none_or(|at| at.elapsed() >= SAMPLING_INTERVAL);
        if is_due {
            self.sampled_at = Some(Instant::now());
        }
        is_due
    }

    pub(super) fn record_delivered(&mut self, newest: Option<i64>) {
        self.delivered = self.delivered.max(newest);
    }
}

/// The timestamp from which on samples are live.
pub(in crate::delivery) fn live_from() -> i64 {
    let now = unix_milliseconds(SystemTime::now()) as i64;
    #[cfg(test)]
    let now = crate::delivery::tests::clock::current_timestamp().unwrap_or(now);
    now - LIVE_AGE_MAX.as_millis() as i64
}
