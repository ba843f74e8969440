//! Finds the queues that hold old data and are not catching up.

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Ledger, LedgerAccount, QueueLabels};
use crate::batch::{QueueKey, exporter_type};

/// The threshold of the alert `CortenQueueBehind`.
const BEHIND_AGE: Duration = Duration::from_secs(300);

/// The averaging window, which covers two scrapes at the default interval.
const WINDOW: Duration = Duration::from_secs(120);

/// The end of the window, which shows a recovery or an outage sooner.
const RECENT: Duration = Duration::from_secs(60);

/// Rates over a shorter time are noise.
const WINDOW_MIN: Duration = Duration::from_secs(15);

/// A backlog must shrink by this percentage of the input, or noise would hide a constant one.
const CATCH_UP_PERCENT: u64 = 2;

/// How long a queue's report that it is at its limit stays valid. It repeats it every few seconds.
const LIMIT_LIFETIME: Duration = Duration::from_secs(15);

/// How far a queue is behind, and why.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueLag {
    /// The age of the oldest data that is not parked.
    pub age: Duration,
    /// Items accepted per second.
    pub accepted_rate: f64,
    /// Items delivered per second.
    pub delivered_rate: f64,
    /// The last error of a request in the last five minutes. It is not redacted.
    pub last_error: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct LagSample {
    time: Instant,
    accepted: u64,
    delivered: u64,
    queued: u64,
}

impl LagSample {
    fn has_shrunk_since(&self, earlier: &Self) -> bool {
        100 * earlier.queued.saturating_sub(self.queued)
            > CATCH_UP_PERCENT * self.accepted.saturating_sub(earlier.accepted)
    }

    /// The accepted and the delivered items per second.
    fn rates_since(&self, earlier: &Self) -> (f64, f64) {
        let seconds = (self.time - earlier.time).as_secs_f64();
        (
            self.accepted.saturating_sub(earlier.accepted) as f64 / seconds,
            self.delivered.saturating_sub(earlier.delivered) as f64 / seconds,
        )
    }
}

/// A queue's samples since its last outage or pause, oldest first. Rates that included those would
/// make a draining backlog look like a growing one.
#[derive(Debug, Default)]
struct LagWindow(VecDeque<LagSample>);

impl LagWindow {
    fn push(&mut self, sample: LagSample, is_failing: bool) {
        let before = self.first_within(RECENT, sample.time);
        if is_failing && before.is_some_and(|before| before.delivered == sample.delivered) {
            self.0.clear();
        }
        self.0
            .retain(|old| sample.time - old.time < WINDOW + super::INTERVAL / 2);
        self.0.push_back(sample);
    }

    fn first_within(&self, period: Duration, now: Instant) -> Option<&LagSample> {
        self.0
            .iter()
            .find(|sample| now - sample.time < period + super::INTERVAL / 2)
    }

    /// The accepted and the delivered rate, unless the queue is catching up.
    fn rates_if_behind(&self) -> Option<(f64, f64)> {
        let (first, last) = (self.0.front()?, self.0.back()?);
        let is_catching_up = [first, self.first_within(RECENT, last.time)?]
            .into_iter()
            .any(|earlier| last.has_shrunk_since(earlier));
        (last.time - first.time >= WINDOW_MIN && !is_catching_up).then(|| last.rates_since(first))
    }
}

/// Samples only queues with old data, so that current ones use no memory.
#[derive(Debug, Default)]
pub(super) struct LagTracker {
    windows: Mutex<HashMap<QueueLabels, LagWindow>>,
    errors: Mutex<HashMap<QueueLabels, (Instant, String)>>,
    /// The setting because of which each queue last fell behind.
    limits: Mutex<HashMap<QueueLabels, (Instant, &'static str)>>,
}

/// The age of the oldest data, if it is old enough for the queue to be sampled.
pub(super) fn tracked_age(oldest: Option<SystemTime>) -> Option<Duration> {
    oldest?
        .elapsed()
        .ok()
        .filter(|age| *age + WINDOW >= BEHIND_AGE)
}

/// Whether the account is an exporter's, and is expected to deliver.
fn is_sending(account: &LedgerAccount) -> bool {
    account
        .backlog
        .as_ref()
        .is_some_and(|backlog| backlog.pause.is_none() && !backlog.has_no_consumer)
        && exporter_type(&account.component).is_some()
}

impl LagTracker {
    /// Records a sample; call it every [`super::INTERVAL`].
    pub(super) fn observe(&self, time: Instant, accounts: &[LedgerAccount]) {
        self.errors
            .lock()
            .retain(|_, (failed, _)| time - *failed < BEHIND_AGE);
        self.limits
            .lock()
            .retain(|_, (reached, _)| time - *reached < LIMIT_LIFETIME);

        let mut windows = self.windows.lock();
        let mut previous = std::mem::take(&mut *windows);
        for account in accounts {
            if let Some(backlog) = &account.backlog
                && tracked_age(backlog.oldest).is_some()
                && is_sending(account)
            {
                let labels = account.queue_labels();
                let mut window = previous.remove(&labels).unwrap_or_default();
                let sample = LagSample {
                    time,
                    accepted: account.accepted,
                    delivered: account.delivered,
                    queued: backlog.items,
                };
                window.push(sample, backlog.last_failure.is_some());
                windows.insert(labels, window);
            }
        }
    }

    /// The setting because of which a queue is falling behind, if any.
    pub(super) fn limiting_setting(&self, labels: &QueueLabels) -> Option<&'static str> {
        let (reached, setting) = *self.limits.lock().get(labels)?;
        (reached.elapsed() < LIMIT_LIFETIME).then_some(setting)
    }

    /// The lag of a queue, given the time of its oldest data that is not parked.
    pub(super) fn lag(
        &self,
        labels: &QueueLabels,
        oldest: Option<SystemTime>,
    ) -> Option<Box<QueueLag>> {
        let age = tracked_age(oldest).filter(|age| *age >= BEHIND_AGE)?;
        let (accepted_rate, delivered_rate) = self.windows.lock().get(labels)?.rates_if_behind()?;
        let last_error = self
            .errors
            .lock()
            .get(labels)
            .map(|(_, error)| error.clone());
        Some(Box::new(QueueLag {
            age,
            accepted_rate,
            delivered_rate,
            last_error,
        }))
    }
}

impl Ledger {
    /// Records the error of a request, which is shown if its queue falls behind.
    pub fn record_request_error(&self, queue: &str, message: &str) {
        if let Some(labels) = self.labels_of_queue(queue) {
            let error = (Instant::now(), message.to_owned());
            self.shared.lag.errors.lock().insert(labels, error);
        }
    }

    /// Records that a queue is falling behind only because of this setting.
    pub(crate) fn record_limit_reached(&self, queue: &str, setting: &'static str) {
        if let Some(labels) = self.labels_of_queue(queue) {
            let limit = (Instant::now(), setting);
            self.shared.lag.limits.lock().insert(labels, limit);
        }
    }

    fn labels_of_queue(&self, queue: &str) -> Option<QueueLabels> {
        let (component, key) = QueueKey::parse(queue)?;
        Some(QueueLabels {
            component: component.to_owned(),
            signal: key.signal.as_str(),
            tenant: self.shared.tenants.label_for(&key.tenant).to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples four minutes. `totals` maps a second to the accepted and delivered items, and to
    /// whether the queue is failing. Returns the seconds at which it was behind.
    fn seconds_behind(totals: impl Fn(u64) -> (u64, u64, bool)) -> Vec<u64> {
        let start = Instant::now();
        let mut window = LagWindow::default();
        let is_behind = |second: &u64| {
            let (accepted, delivered, is_failing) = totals(*second);
            let time = start + Duration::from_secs(*second);
            window.push(
                LagSample {
                    time,
                    accepted,
                    delivered,
                    queued: 10_000 + accepted - delivered,
                },
                is_failing,
            );
            window.rates_if_behind().is_some()
        };
        (0..=240).step_by(5).filter(is_behind).collect()
    }

    #[test]
    fn backlog_that_does_not_shrink_is_behind_without_interruption() {
        let always: Vec<u64> = (15..=240).step_by(5).collect();
        assert_eq!(
            seconds_behind(|second| (20 * second, 10 * second, second % 10 < 5)),
            always
        );
        assert_eq!(
            seconds_behind(|second| (20 * second, 20 * second, false)),
            always
        );
        assert_eq!(seconds_behind(|_| (7, 0, false)), always);
    }

    #[test]
    fn outage_and_the_drain_after_it_are_not_behind() {
        for input in [0, 20] {
            let behind = seconds_behind(|second| {
                (
                    input * second,
                    22 * second.saturating_sub(100),
                    second <= 100,
                )
            });
            assert!(behind.is_empty(), "{behind:?}");
        }
    }

    #[test]
    fn lag_ends_within_a_minute_of_a_recovery() {
        let behind = seconds_behind(|second| {
            (
                20 * second,
                10 * second + 12 * second.saturating_sub(120),
                false,
            )
        });
        assert_eq!(behind.last(), Some(&170));
    }
}
