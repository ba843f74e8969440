//! Stops the gateway, and hands its undelivered data to other cluster members.

use std::{sync::atomic::Ordering, time::Duration};

use kubernetes::termination::confirm_restart;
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

    /// Sets the namespace and name of the StatefulSet that tells a restart from a removal.
    #[must_use]
    pub fn in_stateful_set(mut self, stateful_set: Option<(String, String)>) -> Self {
        self.stateful_set = stateful_set;
        self
    }

    /// Whether this terminating node is certain to return with its disk.
    async fn is_restart(&self) -> bool {
        let (Some((namespace, name)), Some(pod)) =
            (&self.stateful_set, self.services.cluster().member())
        else {
            return false;
        };
        let look_up = async || {
            let result = confirm_restart(namespace, name, &pod).await;
            match &result {
                Ok(()) => tracing::info!(
                    "the pod restarts; queued logs, traces and profiles stay on its volume"
                ),
                Err(reason) => tracing::info!("the pod may not return with its volume: {reason}"),
            }
            result.is_ok()
        };
        *self.is_restart.get_or_init(look_up).await
    }

    /// Like [`App::decommission`], but a pod that only restarts hands off just the data that other
    /// members wait for.
    ///
    /// # Errors
    /// As [`App::decommission`].
    pub async fn decommission_unless_restarting(
        &self,
        timeout: Duration,
    ) -> Result<HandoffSummary, DecommissionError> {
        if !self.is_restart().await {
            return self.decommission(timeout).await;
        }
        let mut has_stopped = self.components_stopped.lock().await;
        self.stop_components(&mut has_stopped, None).await;
        Ok(HandoffSummary {
            is_restart: true,
            ..self
                .hand_off_to_staying(HandoffPurpose::Restart, timeout)
                .await
        })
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
        let purpose = if self.is_restart().await {
            HandoffPurpose::Restart
        } else {
            HandoffPurpose::Shutdown
        };
        let mut has_stopped = self.components_stopped.lock().await;
        let drain_max = drain_timeout.is_none().then_some(DRAIN_BEFORE_HANDOFF);
        self.stop_components(&mut has_stopped, drain_max).await;

        let timeout = deadline.saturating_duration_since(Instant::now());
        self.hand_off_to_staying(purpose, timeout).await;
    }

    async fn hand_off_to_staying(
        &self,
        purpose: HandoffPurpose,
        timeout: Duration,
    ) -> HandoffSummary {
        if timeout.is_zero() || self.services.cluster().active_peers().is_empty() {
            return HandoffSummary::default();
        }
        let summary = hand_off_to_peers(&self.services, purpose, timeout).await;
        if summary != HandoffSummary::default() {
            log_handoff(&summary);
        }
        summary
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
