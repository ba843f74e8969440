//! Returns the data that a trial queued for a renamed exporter to the restored one.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{QueueLocation, component_of, exact_name, exporter_type},
    delivery::{QueueAdmin, QueueOperation, QueueSelector},
    services::{QueueGuard, Services},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::snapshot::DeliverySnapshot;

/// How long a restored exporter may take to start, and how often that is checked.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(10);

/// A move of one signal from a destination of the trial to the one that it replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BacklogMove {
    from: String,
    to: String,
    signal: String,
}

impl BacklogMove {
    /// Pairs destinations only one to one, because any other data could reach the wrong backend.
    /// An unpaired backlog is reported as a queue without a consumer.
    pub(super) fn plan(before: &DeliverySnapshot, trial: &DeliverySnapshot) -> Vec<Self> {
        let mut moves = Vec::new();
        for (from, signal) in trial.queues.keys() {
            let is_alike = |name: &&String| {
                let is_unused = trial.queues.keys().all(|(other, _)| other != *name);
                exporter_type(name) == exporter_type(from)
                    && (is_unused || trial.queues.contains_key(&((*name).clone(), *signal)))
            };
            let added: Vec<_> = trial
                .destinations
                .difference(&before.destinations)
                .filter(is_alike)
                .collect();
            let removed: Vec<_> = before
                .destinations
                .difference(&trial.destinations)
                .filter(is_alike)
                .collect();
            if let [to] = removed[..]
                && added == [from]
            {
                moves.push(Self {
                    from: from.clone(),
                    to: to.clone(),
                    signal: signal.to_string(),
                });
            }
        }
        moves
    }

    /// Whether a configuration has the target, and does not read the backlog itself.
    pub(super) fn applies_to(&self, running: &DeliverySnapshot) -> bool {
        let has = |name: &str| running.components.contains(component_of(name));
        has(&self.to) && !has(&self.from)
    }

    fn selector(&self) -> QueueSelector {
        QueueSelector {
            component: Some(exact_name(&self.from)),
            signal: self.signal.parse().ok(),
            ..QueueSelector::default()
        }
    }

    /// Keeps the target from sending newer data, after which a backend would reject the backlog as
    /// out of order.
    pub(super) async fn hold_target(&self, services: &Services) -> Vec<QueueGuard> {
        let mut guards = Vec::new();
        let sources = QueueAdmin::new(services).list(&self.selector());
        for source in sources {
            if source.stats.records > 0 {
                let queue = source.key.queue_name(&self.to, QueueLocation::First);
                let lock = services.queues().lock_of(&queue);
                guards.push(lock.preempt().await);
            }
        }
        guards
    }

    /// Moves the queued data, if there is any.
    pub(super) async fn apply(&self, services: &Services) {
        let Self { from, to, signal } = self;
        let admin = QueueAdmin::new(services);
        let selector = self.selector();
        let queues = admin.list(&selector);
        if queues.iter().all(|queue| queue.stats.records == 0) {
            return;
        }

        let deadline = Instant::now() + START_TIMEOUT;
        let target = Arc::<str>::from(to.as_str());
        while !services.queues().destinations().contains(&target) && Instant::now() < deadline {
            sleep(START_POLL).await;
        }
        if !admin.admit_automatic_move(from, to) {
            tracing::warn!(
                %from, %to, %signal,
                "the backlog of a reverted configuration is for another URL and another tenant or \
                 user; use `corten queue move` or `corten queue drop`"
            );
            return;
        }
        let operation = QueueOperation::Move { to: to.clone() };
        match admin.apply(&selector, &operation).await {
            Ok(_) => {
                tracing::info!(%from, %to, %signal, "moved the backlog of a reverted configuration")
            }
            Err(error) => tracing::warn!(
                %from, %to, %signal,
                "failed to move the backlog of a reverted configuration; use `corten queue move`: {error}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::Signal::{self, Logs, Traces};

    use super::*;

    /// The labels of the planned sources and targets.
    fn plan(good: &[(&str, Signal)], trial: &[(&str, Signal)]) -> Vec<String> {
        let prefix = "remotecfg/otelcol.exporter.otlp.";
        let mut snapshot = DeliverySnapshot::new(&[], &[], &[]);
        let [before, trial] = [good, trial].map(|exporters| {
            snapshot.destinations.clear();
            for (label, signal) in exporters {
                let name = format!("{prefix}{label}");
                snapshot.destinations.insert(name.clone());
                snapshot.queues.entry((name, *signal)).or_default();
            }
            snapshot.clone()
        });
        let moves = BacklogMove::plan(&before, &trial).into_iter();
        moves
            .map(|one| format!("{} {}", one.from, one.to).replace(prefix, ""))
            .collect()
    }

    #[test]
    fn only_unambiguous_replacements_are_moved() {
        assert_eq!(
            plan(&[("a", Logs), ("b", Traces)], &[("c", Traces), ("d", Logs)]),
            ["c b", "d a"]
        );
        assert!(plan(&[("a", Logs)], &[("a", Logs), ("copy", Logs)]).is_empty());
        assert!(plan(&[("a", Logs)], &[("b", Logs), ("c", Logs)]).is_empty());
        assert!(plan(&[("a", Logs), ("b", Logs)], &[("c", Logs)]).is_empty());
        assert!(plan(&[("a", Traces)], &[("b", Logs)]).is_empty());
    }
}
