//! Coordinates the flush of queued data when the process shuts down.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// How long a stateful component's input must be quiet during a drain before it flushes.
const FLUSH_DELAY: Duration = Duration::from_millis(100);

/// How long components may keep working at shutdown.
#[derive(Clone, Copy, Debug)]
pub struct DrainLimits {
    /// When the shutdown started.
    pub started_at: tokio::time::Instant,
    /// The drain timeout.
    pub timeout: Duration,
    /// How long to wait for a component that makes no progress.
    pub stall_timeout: Option<Duration>,
}

/// The drain state of the process.
#[derive(Debug, Default)]
pub struct ShutdownState {
    draining: CancellationToken,
    limits: OnceLock<DrainLimits>,
    timeouts: Mutex<HashMap<Arc<str>, Duration>>,
    /// The queues that keep their data, each with the items that it had accepted by then.
    retained: Mutex<HashMap<Arc<str>, u64>>,
}

impl ShutdownState {
    /// Records that the process shuts down. Only the first call takes effect.
    pub fn begin(&self, limits: DrainLimits) {
        self.limits.get_or_init(|| limits);
    }

    /// The limits of the shutdown, once it has started. Until then, only reloads stop components.
    pub fn limits(&self) -> Option<DrainLimits> {
        self.limits.get().copied()
    }

    /// Starts the drain: exporters cancel their backoff and batch waits, and stateful components
    /// flush.
    pub fn begin_drain(&self) {
        self.draining.cancel();
    }

    /// Whether the drain has started.
    pub fn is_draining(&self) -> bool {
        self.draining.is_cancelled()
    }

    /// Completes when the drain has started.
    pub async fn draining(&self) {
        self.draining.cancelled().await;
    }

    /// Completes shortly after the drain has started. As a branch of a worker's `select!` loop, it
    /// completes once the worker has read all of its input.
    pub async fn flush_due(&self) {
        self.draining().await;
        tokio::time::sleep(FLUSH_DELAY).await;
    }

    /// Declares that a queue keeps its remaining data for the next run. The drain waits for it again
    /// only if it accepts more.
    pub fn retain_queue(&self, queue: &wal::QueueStats) {
        let mut retained = self.retained.lock();
        retained.insert(Arc::from(&*queue.name), queue.accepted);
    }

    /// Whether the drain has nothing left to wait for in a queue that has data.
    pub fn is_retained(&self, queue: &wal::QueueStats) -> bool {
        self.retained.lock().get(&*queue.name) == Some(&queue.accepted)
    }

    /// Overrides the drain timeout for one component. `None` removes the override.
    pub fn set_timeout(&self, component: &Arc<str>, timeout: Option<Duration>) {
        match timeout {
            Some(timeout) => self.timeouts().insert(component.clone(), timeout),
            None => self.timeouts().remove(component),
        };
    }

    /// The drain timeout that a component's arguments set.
    pub fn timeout_of(&self, component: &str) -> Option<Duration> {
        self.timeouts().get(component).copied()
    }

    fn timeouts(&self) -> MutexGuard<'_, HashMap<Arc<str>, Duration>> {
        self.timeouts.lock()
    }
}
