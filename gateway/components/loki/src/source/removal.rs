//! Reads the log of a removed container to its end.
//!
//! Discovery often removes a container while its last lines are in transit or blocked by a full
//! queue. If the container still runs, its stream never ends, so the end is the first line that is
//! newer than the removal, or a pause.

use std::{sync::OnceLock, time::Duration};

use prometheus_client::metrics::counter::Counter;
use support::clock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// A stream that is idle for this long has no lines in transit.
const IDLE_PERIOD: Duration = Duration::from_secs(2);

/// Bounds the connections that removed containers hold during an outage.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Notifies a running reader that its target was removed.
#[derive(Debug, Default)]
pub(super) struct TargetRemoval {
    started: CancellationToken,
    /// Unix nanoseconds.
    time: OnceLock<u64>,
}

impl TargetRemoval {
    pub(super) fn start(&self) {
        self.time.get_or_init(clock::nanoseconds);
        self.started.cancel();
    }

    pub(super) fn has_started(&self) -> bool {
        self.started.is_cancelled()
    }

    pub(super) async fn started(&self) {
        self.started.cancelled().await;
    }

    /// Completes when the reader must stop, even if it has unread lines.
    pub(super) async fn timed_out(&self) {
        self.started().await;
        sleep(READ_TIMEOUT).await;
    }

    /// Whether a line with this timestamp was written after the removal.
    pub(super) fn precedes(&self, line_time: u64) -> bool {
        self.time.get().is_some_and(|time| *time < line_time)
    }

    /// Waits for `read`. Returns `None` if the target is removed and its stream is idle.
    pub(super) async fn unless_idle<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        let idle = async {
            self.started().await;
            sleep(IDLE_PERIOD).await;
        };
        tokio::select! {
            biased;
            result = read => Some(result),
            () = idle => None,
        }
    }

    /// Waits before the next attempt. The last attempt starts at once, while the log may still exist.
    pub(super) async fn backoff(&self, delay: Duration) {
        self.started.run_until_cancelled(sleep(delay)).await;
    }
}

/// Logs and counts a removed container whose reader was blocked or failing when it stopped.
pub(super) fn report_incomplete(container: &str, incomplete_logs: &Counter) {
    tracing::warn!(
        container,
        "failed to read the log of a removed container to its end"
    );
    incomplete_logs.inc();
}
