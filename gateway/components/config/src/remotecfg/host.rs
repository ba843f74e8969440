//! The effects of a rollout on the process.

use std::{sync::Arc, time::SystemTime};

use engine::services::{QueueGuard, RemoteGraphHandle, RemoteLoad, Services};

use super::{
    Revision,
    backlog::BacklogMove,
    cache::{ConfigCache, TrialRecord},
    metrics::RemoteConfigMetrics,
    replay::replay_since,
    snapshot::DeliverySnapshot,
};

/// The environment of a rollout, which tests simulate.
pub(super) trait RolloutHost {
    /// Replaces the running configuration, or changes nothing and returns the errors.
    async fn load(&self, revision: &Revision, kind: RemoteLoad) -> Result<(), String>;
    async fn snapshot(&self) -> DeliverySnapshot;
    async fn hold_target(&self, backlog: &BacklogMove) -> Vec<QueueGuard>;
    async fn move_backlog(&self, backlog: &BacklogMove);
    async fn replay_dead_letters(&self, start: SystemTime);
    /// Reads the last good configuration and the results of trials.
    async fn read_cache(&self) -> (Option<Revision>, TrialRecord);
    async fn save_config(&self, revision: &Revision);
    async fn save_record(&self, record: &TrialRecord);
}

/// The running process.
pub(super) struct ProcessHost {
    pub(super) services: Services,
    pub(super) graph: Arc<RemoteGraphHandle>,
    pub(super) cache: ConfigCache,
    pub(super) metrics: RemoteConfigMetrics,
}

impl RolloutHost for ProcessHost {
    async fn load(&self, revision: &Revision, kind: RemoteLoad) -> Result<(), String> {
        // As in Alloy, an empty configuration changes nothing.
        if !revision.text.is_empty() {
            let loaded = self.graph.run(revision.text.to_string(), kind).await;
            loaded.map_err(|error| error.to_string())?;
        }
        self.metrics.loaded(&revision.hash);
        Ok(())
    }

    async fn snapshot(&self) -> DeliverySnapshot {
        let problems = self.services.problems().list().await;
        let Some(components) = self.graph.components().await else {
            // A graph that is shutting down must not decide a trial.
            return std::future::pending().await;
        };
        let senders = self.services.queues().destinations();
        DeliverySnapshot::new(&components, &senders, &self.services.ledger().accounts())
            .with_problems(problems)
    }

    async fn hold_target(&self, backlog: &BacklogMove) -> Vec<QueueGuard> {
        backlog.hold_target(&self.services).await
    }

    async fn move_backlog(&self, backlog: &BacklogMove) {
        backlog.apply(&self.services).await;
    }

    async fn replay_dead_letters(&self, start: SystemTime) {
        if let Err(error) = Box::pin(replay_since(&self.services, start)).await {
            tracing::warn!(
                block = "remotecfg",
                "failed to replay the dead letters of a reverted configuration; use `corten dead-letters replay`: {error}"
            );
        }
    }

    async fn read_cache(&self) -> (Option<Revision>, TrialRecord) {
        log_error(self.cache.follow_attributes().await);
        let text = log_error(self.cache.config.read().await);
        let record = log_error(self.cache.read_record().await);
        (text.as_deref().map(Revision::new), record)
    }

    async fn save_config(&self, revision: &Revision) {
        log_error(self.cache.config.write(revision.text.to_string()).await);
    }

    async fn save_record(&self, record: &TrialRecord) {
        log_error(self.cache.write_record(record).await);
    }
}

/// The configuration runs without its cache, so an error there is only logged.
fn log_error<T: Default>(result: Result<T, engine::graph::ComponentError>) -> T {
    result.unwrap_or_else(|error| {
        tracing::error!(block = "remotecfg", "{error}");
        T::default()
    })
}
