//! Stops the gateway, and hands its undelivered data to other cluster members.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use super::App;
use crate::delivery::{HandoffInbox, HandoffPurpose, HandoffSummary, hand_off_to_peers};

/// When the default handoff ends, counted from the stop signal. Gossip then takes four more seconds
/// of the 30 that Kubernetes grants by default.
const HANDOFF_DEADLINE: Duration = Duration::from_secs(24);

/// The default drain timeout while other members stay. A slow backend must leave time for the handoff.
const DRAIN_BEFORE_HANDOFF: Duration = Duration::from_secs(12);

/// Why a decommission did not start. The node is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DecommissionError {
    /// Clustering is disabled.
    #[error("this node is not part of a cluster (--cluster.enabled)")]
    NotClustered,
    /// This is the last active member.
    #[error("no other cluster member is active, so none can take over this node's data")]
    NoPeers,
}

impl App {
    /// Stores the data that other nodes hand off to this one.
    pub fn handoff_inbox(&self) -> &HandoffInbox {
        &self.inbox
    }

    /// Stops the components, and hands the data that remains after the drain to other members. It
    /// can be repeated if data remains. The process keeps running, because a supervisor would
    /// restart it and the node would join again.
    ///
    /// # Errors
    /// If there is no member that could receive the data.
    pub async fn decommission(
        &self,
        timeout: Duration,
    ) -> Result<HandoffSummary, DecommissionError> {
        let cluster = self.services.cluster();
        if !cluster.is_clustered() {
            return Err(DecommissionError::NotClustered);
        }
        if cluster.active_peers().is_empty() || !cluster.announce_decommission().await {
            return Err(DecommissionError::NoPeers);
        }

        let mut has_stopped = self.components_stopped.lock().await;
        tracing::info!("decommissioning: undelivered data is handed off to other cluster members");
        self.stop_components(&mut has_stopped, None).await;
        let (summary, ()) = tokio::join!(
            hand_off_to_peers(&self.services, HandoffPurpose::Decommission, timeout),
            self.services.tenants().hand_off_usage(cluster)
        );

        log_handoff(&summary);
        Ok(summary)
    }

    /// Stops the components, and hands undelivered data to the members that stay, as far as a
    /// shutdown of 30 seconds allows. `drain_timeout` is the one that the operator has set.
    pub async fn stop_and_hand_off(&self, drain_timeout: Option<Duration>) {
        let deadline = Instant::now() + HANDOFF_DEADLINE;
        let mut has_stopped = self.components_stopped.lock().await;
        let drain_max = drain_timeout.is_none().then_some(DRAIN_BEFORE_HANDOFF);
        self.stop_components(&mut has_stopped, drain_max).await;

        let timeout = deadline.saturating_duration_since(Instant::now());
        if timeout.is_zero() || self.services.cluster().active_peers().is_empty() {
            return;
        }
        let summary = hand_off_to_peers(&self.services, HandoffPurpose::Shutdown, timeout).await;
        if summary != HandoffSummary::default() {
            log_handoff(&summary);
        }
    }

    /// Stops accepting data, flushes the queues within the drain timeout, and closes the WAL. A
    /// decommission in progress finishes first.
    pub async fn drain(&self) {
        let mut has_stopped = self.components_stopped.lock().await;
        self.stop_components(&mut has_stopped, None).await;
        self.services.cluster().stop().await;
        if let Some(storage) = self.services.storage() {
            self.services.tenants().save_usage(storage).await;
        }
        let wal = self.services.wal().clone();
        let _ = engine::task::run_blocking(move || wal.close()).await;
    }

    /// `drain_max` applies only if another member stays.
    async fn stop_components(&self, has_stopped: &mut bool, drain_max: Option<Duration>) {
        if std::mem::replace(has_stopped, true) {
            return;
        }
        self.stopping.cancel();
        self.services.listeners().begin_shutdown();
        {
            let mut stopped = self.stopped.lock().await;
            *stopped = true;
            self.ready.store(false, Ordering::Relaxed);
        }
        // Peers take over this node's work before its components stop.
        tokio::join!(self.services.cluster().leave(), self.inbox.close());
        // Authentication stays enforced during shutdown.
        self.services.admin_auth().seal();
        self.services.tenants().seal();
        self.services.remote_graph().close().await;
        self.services.listeners().close();
        let drain_max = drain_max.unwrap_or(Duration::MAX);
        tokio::join!(
            self.engine.stop_draining_at_most(drain_max),
            self.remote.stop_draining_at_most(drain_max)
        );
    }
}

fn log_handoff(summary: &HandoffSummary) {
    for (component, error) in &summary.errors {
        tracing::error!(
            component,
            "failed to hand off queued data; it stays in the WAL: {error}"
        );
    }
    tracing::info!(
        items = summary.items,
        remaining_items = summary.remaining_items,
        "handoff ended"
    );
}
