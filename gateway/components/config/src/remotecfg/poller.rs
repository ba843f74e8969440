//! The poll loop: fetches the remote configuration for the rollout, and reports the rollout's status.

use std::{collections::BTreeMap, time::Duration};

use engine::{
    graph::{ComponentContext, ComponentError, Health},
    services::{NodeProblem, ProblemKind, ProblemSeverity},
    telemetry::build_info,
};
use rand::Rng;
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use super::{
    Revision,
    api::RemoteConfigClient,
    messages::{
        ConfigStatus, EdgeReport, GetConfigRequest, GetConfigResponse, RegisterCollectorRequest,
        RemoteConfigStatus, RevisionVerdict, effective_config,
    },
    metrics::RemoteConfigMetrics,
    rollout::RolloutStatus,
};

/// Poll jitter, so that gateways that started together do not poll in lockstep.
const JITTER: Duration = Duration::from_millis(100);

/// Timeout for unregistering during shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The list of problems waits for a reload, which must not delay the poll that may bring a repair.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(1);

/// The gateway's identity and poll interval.
#[derive(Clone, Debug)]
pub(super) struct CollectorIdentity {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) poll_frequency: Duration,
}

/// The state between two polls.
#[derive(Debug)]
pub(super) struct ConfigPoller {
    api: RemoteConfigClient,
    identity: CollectorIdentity,
    ctx: ComponentContext,
    metrics: RemoteConfigMetrics,
    offers: watch::Sender<Option<Revision>>,
    status: watch::Receiver<RolloutStatus>,
    is_registered: bool,
    /// The server's hash of the last configuration it sent.
    remote_hash: String,
    /// The API sends the status and the running configuration only when they change.
    sent_status: Option<RemoteConfigStatus>,
    sent_revision: Option<Revision>,
    health_message: String,
    worst_problem: Option<NodeProblem>,
}

impl ConfigPoller {
    pub(super) fn new(
        api: RemoteConfigClient,
        identity: CollectorIdentity,
        ctx: ComponentContext,
        offers: watch::Sender<Option<Revision>>,
        status: watch::Receiver<RolloutStatus>,
    ) -> Self {
        Self {
            api,
            identity,
            metrics: RemoteConfigMetrics::new(ctx.services().metrics()),
            ctx,
            offers,
            status,
            is_registered: false,
            remote_hash: String::new(),
            sent_status: None,
            sent_revision: None,
            health_message: String::new(),
            worst_problem: None,
        }
    }

    /// Polls until it is dropped.
    pub(super) async fn run(&mut self) {
        let mut is_first = true;
        loop {
            let registered = self.register().await;
            let polled = self.poll().await;
            if std::mem::take(&mut is_first) && self.offers.borrow().is_none() {
                // The rollout need not wait any longer before it loads the cache.
                self.offers.send_replace(None);
            }
            let error = polled.and(registered).err();
            self.report_health(error.as_ref());

            let jitter = rand::rng().random_range(Duration::ZERO..JITTER);
            let next_poll = Instant::now() + self.identity.poll_frequency + jitter;
            while let Ok(Ok(())) = timeout_at(next_poll, self.status.changed()).await {
                self.report_health(error.as_ref());
                // This only reports the new status. The next poll repeats it after a failure.
                if let Err(error) = self.get_config().await {
                    tracing::debug!(block = "remotecfg", "failed to report the status: {error}");
                }
            }
        }
    }

    /// Unregisters from the server.
    pub(super) async fn leave(&self) {
        self.metrics.ended();
        let leave = timeout(LEAVE_TIMEOUT, self.api.unregister(&self.identity.id));
        if self.is_registered
            && let Ok(Err(error)) = leave.await
        {
            tracing::warn!(
                block = "remotecfg",
                "failed to unregister from the remote configuration server: {error}"
            );
        }
    }

    async fn register(&mut self) -> Result<(), ComponentError> {
        if !self.is_registered {
            let request = RegisterCollectorRequest {
                id: self.identity.id.clone(),
                name: self.identity.name.clone(),
                local_attributes: self.identity.attributes.clone(),
            };
            self.api.register(&request).await?;
            self.is_registered = true;
        }
        Ok(())
    }

    /// Fetches the configuration, and offers it to the rollout if it has changed.
    async fn poll(&mut self) -> Result<(), ComponentError> {
        let response = self.get_config().await;
        let response = response.inspect_err(|_| self.metrics.failed())?;
        self.metrics.attempted(response.not_modified);
        if response.not_modified {
            return Ok(());
        }

        if !response.hash.is_empty() {
            self.remote_hash = response.hash;
        }
        let revision = Revision::new(&response.content);
        if self.offers.borrow().as_ref() != Some(&revision) {
            self.metrics.received(&revision.hash);
            self.offers.send_replace(Some(revision));
        }
        Ok(())
    }

    /// Sends a request with the current status.
    async fn get_config(&mut self) -> Result<GetConfigResponse, ComponentError> {
        self.update_worst_problem().await;
        let problem = self.worst_problem.as_ref();
        let rollout = self.status.borrow_and_update().clone();
        let status = api_status(&rollout);
        let running = rollout.running.as_ref();
        let is_status_new = self.sent_status.take().as_ref() != Some(&status);
        let is_revision_new = self.sent_revision.take().as_ref() != running;
        let effective = running.filter(|revision| is_revision_new && !revision.text.is_empty());
        let request = GetConfigRequest {
            id: self.identity.id.clone(),
            hash: self.remote_hash.clone(),
            local_attributes: self.identity.attributes.clone(),
            remote_config_status: is_status_new.then(|| status.clone()),
            effective_config: effective.map(|revision| effective_config(&revision.text)),
            report: Some(EdgeReport {
                offered: rollout.offered,
                verdict: rollout.verdict.into(),
                reason: rollout.reason,
                running: running
                    .map(|revision| revision.hash.clone())
                    .unwrap_or_default(),
                queued_items: self.queued_items(),
                poll_seconds: self.identity.poll_frequency.as_secs(),
                problem: problem.map(ToString::to_string).unwrap_or_default(),
                is_unhealthy: problem.is_some_and(makes_edge_unhealthy),
                commit: build_info::commit().to_owned(),
            }),
        };

        let started = Instant::now();
        let response = self.api.get_config(&request).await?;
        self.metrics.observe_duration(started.elapsed());
        self.sent_status = Some(status);
        self.sent_revision = rollout.running;
        Ok(response)
    }

    /// Skips this block's own problems, which are the verdict and earlier failed polls.
    async fn update_worst_problem(&mut self) {
        let listed = timeout(PROBLEMS_TIMEOUT, self.ctx.services().problems().list()).await;
        if let Ok(problems) = listed {
            let others = problems.into_iter().filter(|problem| {
                problem.severity != ProblemSeverity::Starting
                    && problem.id.component.as_deref() != Some(&**self.ctx.id())
            });
            self.worst_problem = others.min_by_key(|problem| !makes_edge_unhealthy(problem));
        }
    }

    fn queued_items(&self) -> u64 {
        let accounts = self.ctx.services().ledger().accounts().into_iter();
        accounts
            .filter_map(|account| Some(account.backlog?.items))
            .sum()
    }

    /// Updates the block's health, and logs a change. `error` is that of the last poll.
    fn report_health(&mut self, error: Option<&ComponentError>) {
        let RolloutStatus {
            offered,
            verdict,
            reason,
            running,
        } = self.status.borrow().clone();
        let is_healthy = error.is_none() && verdict != RevisionVerdict::Failed;
        self.metrics.set_successful(is_healthy && running.is_some());

        let mut parts = Vec::from_iter(error.map(ToString::to_string));
        if !offered.is_empty() {
            let separator = if reason.is_empty() { "" } else { ": " };
            let verdict = verdict.describe();
            parts.push(format!(
                "remote configuration {offered} {verdict}{separator}{reason}"
            ));
        }
        let message = parts.join("; ");
        if is_healthy {
            self.ctx.report(Health::healthy(&message));
        } else {
            self.ctx.report_failure(&message, running.is_some());
        }

        if message == self.health_message {
            return;
        }
        if message.is_empty() {
            tracing::info!(block = "remotecfg", "the server responds again");
        } else if is_healthy {
            tracing::info!(block = "remotecfg", "{message}");
        } else {
            tracing::error!(block = "remotecfg", "{message}");
        }
        self.health_message = message;
    }
}

/// In a large fleet, some edge always has an old dead letter or a target that is down, which would
/// keep the alert firing.
fn makes_edge_unhealthy(problem: &NodeProblem) -> bool {
    problem.severity >= ProblemSeverity::Retrying
        && !matches!(
            problem.id.kind,
            ProblemKind::DeadLetters | ProblemKind::TargetDown
        )
}

/// The status that every server understands. A failed poll is not a failed configuration.
fn api_status(rollout: &RolloutStatus) -> RemoteConfigStatus {
    let (status, error) = match rollout.verdict {
        _ if rollout.offered.is_empty() => (ConfigStatus::Unset, ""),
        RevisionVerdict::Loaded | RevisionVerdict::Verified => (ConfigStatus::Applied, ""),
        RevisionVerdict::Failed => (ConfigStatus::Failed, rollout.reason.as_str()),
        _ => (ConfigStatus::Applying, ""),
    };
    RemoteConfigStatus {
        status: status.into(),
        error_message: error.to_owned(),
    }
}
