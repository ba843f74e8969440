//! Decides how long the cluster waits for an absent member.
//!
//! The wait protects the samples on that member's disk, and delays newer ones on all other nodes. It
//! is therefore long only if there may be a backlog to protect.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::QueueScopes;

/// Queued metrics of this age are a backlog, and not a batch that is about to be sent.
const BACKLOG_AGE: Duration = Duration::from_secs(30);

/// A backend that fails for less than this does not extend a wait in progress.
const OUTAGE_MIN: Duration = Duration::from_secs(5);

/// How long series that moved wait for an absent member, and a minority refuses pushed metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderTimeout {
    /// Applies if no backlog is at stake.
    pub short: Duration,
    /// Applies otherwise, and to a running member that makes no progress.
    pub long: Duration,
    /// How long a minority refuses pushed metrics without evidence that the other members are gone.
    /// They are then probably running, and reachable for its clients.
    pub partition: Duration,
}

impl OrderTimeout {
    /// The timeouts without `--cluster.order-timeout`.
    pub const DEFAULT: Self = Self {
        short: Duration::from_secs(30),
        long: Duration::from_secs(120),
        partition: Duration::from_secs(300),
    };

    /// The same timeout in every situation.
    pub const fn fixed(timeout: Duration) -> Self {
        Self {
            short: timeout,
            long: timeout,
            partition: timeout,
        }
    }
}

/// The wait for an absent member, or of a minority for the majority.
#[derive(Clone, Copy, Debug)]
pub(super) struct OrderWait {
    pub(super) since: Instant,
    timeout: OrderTimeout,
    is_long: bool,
}

impl OrderWait {
    pub(super) fn start(timeout: OrderTimeout, is_long: bool) -> Self {
        Self {
            since: Instant::now(),
            timeout,
            is_long,
        }
    }

    /// A wait that has ended stays ended, because newer samples have been sent since.
    pub(super) fn extend_if(&mut self, condition: bool) {
        self.is_long |= condition && self.is_running();
    }

    pub(super) fn is_running(&self) -> bool {
        let OrderTimeout { short, long, .. } = self.timeout;
        self.since.elapsed() < if self.is_long { long } else { short }
    }
}

/// Since when the requests of each ordered metrics queue have failed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailingQueues(Arc<Mutex<HashMap<String, Instant>>>);

impl FailingQueues {
    pub(crate) fn insert(&self, queue: &str) {
        let mut queues = self.0.lock();
        queues.entry(queue.to_owned()).or_insert_with(Instant::now);
    }

    pub(crate) fn remove(&self, queue: &str) {
        self.0.lock().remove(queue);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(super) fn has_outage(&self) -> bool {
        let queues = self.0.lock();
        queues.values().any(|since| since.elapsed() >= OUTAGE_MIN)
    }
}

/// Whether old metrics are queued for a backend. This does not read from disk.
pub(super) fn has_metrics_backlog(wal: &wal::Wal, now: SystemTime) -> bool {
    // Data from the future was accepted by another clock, so its age is unknown.
    let is_old = |accepted: SystemTime| {
        let age = now.duration_since(accepted);
        age.unwrap_or_else(|ahead| ahead.duration()) > BACKLOG_AGE
    };
    wal.backlogs().iter().any(|queue| {
        queue.oldest.is_some_and(is_old) && QueueScopes::from_name(&queue.name).is_some()
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_is_extended_only_while_it_runs() {
        let explicit = OrderTimeout::fixed(Duration::from_secs(50));
        for (timeout, extended_at, expected) in [
            (OrderTimeout::DEFAULT, 29, 120),
            (OrderTimeout::DEFAULT, 30, 30),
            (explicit, 0, 50),
            (explicit, 60, 50),
            (OrderTimeout::fixed(Duration::ZERO), 0, 0),
        ] {
            let mut wait = OrderWait::start(timeout, false);
            for second in 0..130 {
                wait.extend_if(second == extended_at);
                assert_eq!(wait.is_running(), second < expected, "{wait:?}");
                advance(Duration::from_secs(1)).await;
            }
        }
    }

    #[tokio::test]
    async fn only_old_metrics_for_a_backend_are_a_backlog() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let now = SystemTime::now();
        for (name, age, expected) in [
            ("loki.write.a/logs/t", 100, false),
            ("prometheus.aggregate.a/metrics/t", 100, false),
            ("prometheus.remote_write.a/metrics/t", 25, false),
            ("otelcol.exporter.otlp.a/metrics/t", 35, true),
        ] {
            let queue = wal.queue(name, wal::QueueLimits::default()).unwrap();
            let append = wal::Append {
                queues: (&queue).into(),
                record: wal::Record {
                    payload: Bytes::from_static(b"data"),
                    attributes: Bytes::new(),
                    items: 1,
                    accepted_at: now - Duration::from_secs(age),
                },
            };
            wal.commit(vec![append]).await.unwrap();
            assert_eq!(has_metrics_backlog(&wal, now), expected, "{name}");
        }
    }
}
