//! Reads the log of a container that discovery has removed to its end. One that the configuration
//! has removed stops at its committed position.
//!
//! Discovery often removes a container while its last lines are in transit or blocked by a full
//! queue. If the container still runs, its stream never ends, so the end is the first line that is
//! newer than the removal, or a pause.

use std::{sync::OnceLock, time::Duration};

use engine::graph::{ComponentContext, ConfigRevision};
use prometheus_client::metrics::counter::Counter;
use support::{clock, files::incomplete_logs_counter, targets::ListVersion};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// A stream that is idle for this long has no lines in transit.
const IDLE_PERIOD: Duration = Duration::from_secs(2);

/// Bounds the connections that removed containers hold during an outage.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// How often the source of a removed `foreach` item checks whether it must stop.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

/// What a reader does whose target is missing from the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnlistedAction {
    /// Read up to the removal.
    Finish,
    /// Forward nothing until discovery has a result.
    Pause,
    Stop,
}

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

    /// Decides on a target that was last confirmed in `selected`, and that `list` lacks.
    pub(super) fn action(&self, selected: ConfigRevision, list: ListVersion) -> UnlistedAction {
        if selected == list.revision
            || self.has_started() && selected.has_same_supply(list.revision)
        {
            UnlistedAction::Finish
        } else if list.is_partial {
            UnlistedAction::Pause
        } else {
            UnlistedAction::Stop
        }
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

/// Completes when the source of a removed `foreach` item must stop reading.
pub(super) async fn item_interrupted(ctx: &ComponentContext) {
    while !ctx.reload_gate().is_stopped() && ctx.services().shutdown().limits().is_none() {
        sleep(INTERRUPT_INTERVAL).await;
    }
}

/// What a stopped reader has not forwarded. The size of the rest of the log is unknown.
#[derive(Debug, Default)]
pub(super) struct UnreadLog {
    pub(super) container: String,
    /// The lines that it had received.
    pub(super) bytes: u64,
    /// Whether its last attempt to read had failed.
    pub(super) has_failed: bool,
}

/// Logs and counts the containers that were not read to their end.
pub(super) struct UnreadCounters {
    incomplete_logs: Counter,
    unread_bytes: Counter,
}

impl UnreadCounters {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            incomplete_logs: incomplete_logs_counter(ctx),
            unread_bytes: ctx.services().unread_log_bytes().clone(),
        }
    }

    pub(super) fn report(&self, log: &UnreadLog, removal: &TargetRemoval, is_reconfigured: bool) {
        let container = &*log.container;
        if removal.has_started() && (log.bytes > 0 || log.has_failed) {
            tracing::warn!(
                container,
                "failed to read the log of a removed container to its end"
            );
            self.incomplete_logs.inc();
        }
        if is_reconfigured && log.bytes > 0 {
            tracing::info!(
                container,
                unread_bytes = log.bytes,
                "stopped reading a container that is no longer configured"
            );
            self.unread_bytes.inc_by(log.bytes);
        }
    }
}
