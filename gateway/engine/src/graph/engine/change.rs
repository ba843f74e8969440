//! Applies graph changes that no reload triggered: new items in a `foreach`, new content in a
//! module or a data file, or a new listen address.
//!
//! The whole configuration is evaluated again with the new value. If that fails, only the node's
//! health changes, and it is retried after every other change and periodically.

use std::{sync::Arc, time::Duration};

use syntax::Diagnostics;

use super::{BindPolicy, Engine};
use crate::graph::{Health, node::GraphNode};

/// The retry interval for a failed change, in case a server has recovered.
const RETRY: Duration = Duration::from_secs(60);

impl Engine {
    /// Applies pending changes for the lifetime of the engine.
    pub(super) async fn follow_changes(&self) {
        loop {
            let has_pending_change = self.state.lock().await.nodes.values().any(GraphNode::waits);
            let retry_timer = async {
                if has_pending_change {
                    tokio::time::sleep(RETRY).await
                } else {
                    std::future::pending().await
                }
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = retry_timer => {}
                () = self.expire_retained_items() => {}
            }
            while self.change_one().await {}
        }
    }

    /// Waits until the retained items of a `foreach` expire, and records that as a pending change.
    async fn expire_retained_items(&self) {
        let earliest = {
            let state = self.state.lock().await;
            let nodes = state.nodes.values().filter(|node| !node.stale);
            nodes
                .filter_map(|node| {
                    Some((
                        node.planned.retained.as_ref()?.deadline()?,
                        node.planned.id.clone(),
                    ))
                })
                .min()
        };
        let Some((deadline, id)) = earliest else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until(deadline).await;
        if let Some(node) = self.state.lock().await.nodes.get_mut(&id) {
            node.stale = true;
        }
    }

    /// Tries each pending change. Returns true once one succeeds, because that may enable another.
    async fn change_one(&self) -> bool {
        let _changing = self.changing.lock().await;
        let waiting: Vec<Arc<str>> = {
            let state = self.state.lock().await;
            let waiting = state.nodes.values().filter(|node| node.waits());
            waiting.map(|node| node.planned.id.clone()).collect()
        };

        for id in waiting {
            match self.change(None, Some(&id), BindPolicy::RELOAD).await {
                Ok(changed) => {
                    tracing::info!(
                        component = %id,
                        started = changed.started.len(),
                        updated = changed.updated.len(),
                        replaced = changed.replaced.len(),
                        stopped = changed.stopped.len(),
                        kept = changed.unchanged,
                        "components updated after a module, data file, foreach collection or listen address changed"
                    );
                    return true;
                }
                Err(diagnostics) => self.report_failed_change(&id, diagnostics).await,
            }
        }
        false
    }

    /// Reports why a change was not applied.
    async fn report_failed_change(&self, id: &Arc<str>, mut diagnostics: Diagnostics) {
        diagnostics.sort();
        let lines = diagnostics.iter().map(|diagnostic| {
            let position = diagnostic.file.position(diagnostic.span.start);
            let file = diagnostic.file.name();
            let message = &diagnostic.message;
            format!("{file}:{}:{}: {message}", position.line, position.column)
        });
        let reasons = lines.collect::<Vec<_>>().join("; ");

        let message =
            format!("failed to apply a change; the previous components keep running: {reasons}");
        tracing::error!(component = %id, "{message}");
        if let Some(node) = self.state.lock().await.nodes.get(id) {
            node.health.evaluated(Health::unhealthy(message));
        }
    }
}
