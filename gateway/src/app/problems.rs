//! Computes the node's list of problems. `corten status`, `corten cluster status`, the web UI and the
//! fleet only present it. The readiness and health probes do not use it, because a restart fixes
//! few of these problems.

mod backpressure;
mod certificates;
mod cluster;
mod components;
mod incidents;
mod log_budgets;
mod parked;
mod queues;

use std::{
    cmp::Reverse,
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};

use support::line_budget::BudgetDirectory;

use self::cluster::list_cluster_problems;
pub use self::{
    log_budgets::is_being_thinned,
    parked::describe_parked,
    queues::{describe_lag, describe_pause, describe_scope},
};
use super::{App, REMOTE};
use crate::{
    cluster::ClusterStatus,
    graph::{NodeKind, NodeView},
    ledger::{LedgerAccount, RecentIncidents},
    net::tls::expiry::certificate_expiries,
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

/// The most losses, refusals, thinned services, accounts with parked data and states of one component
/// that are listed.
const LISTED_MAX: usize = 20;

/// How long a new process may take to find its cluster.
const JOIN_GRACE: Duration = Duration::from_secs(10);

/// The problems, and the state from which they were computed.
pub struct NodeDiagnosis {
    /// The problems, worst first.
    pub problems: Vec<NodeProblem>,
    /// The components of both graphs.
    pub views: Vec<NodeView>,
    /// The ledger.
    pub accounts: Vec<LedgerAccount>,
    /// Whether data was lost before a restart, possibly within the last hour.
    pub has_undated_loss: bool,
}

impl App {
    /// Lists the current problems.
    pub async fn diagnose(&self) -> NodeDiagnosis {
        let views = self.components().await;
        let accounts = self.services.ledger().accounts();
        let recent = self.recent_incidents(&views, &accounts);

        let mut problems = incidents::list(&recent, &views);
        problems.extend(self.node_problems(&views));
        problems.extend(certificates::list(
            certificate_expiries(),
            SystemTime::now(),
        ));
        if let Some(status) = self.services.cluster().status() {
            problems.extend(self.cluster_problems(&status));
        }
        // Components exit during a shutdown.
        if !self.stopping.is_cancelled() {
            for view in &views {
                problems.extend(components::list(
                    &self.services,
                    view,
                    &accounts,
                    &recent.refusals,
                ));
            }
        }
        problems.extend(queues::list(&self.services, &views, &accounts));
        problems.extend(backpressure::list(&self.services, &accounts));
        let budgets = BudgetDirectory::of(&self.services).usage(0);
        problems.extend(log_budgets::list(&budgets));
        problems.sort_by_key(|problem| (Reverse(problem.severity), problem.id.kind));
        self.name_unset_variables(&mut problems).await;

        NodeDiagnosis {
            problems,
            views,
            accounts,
            has_undated_loss: recent.has_undated_loss,
        }
    }

    /// The part of the list that concerns the cluster. It does not wait for a reload.
    pub fn cluster_problems(&self, status: &ClusterStatus) -> Vec<NodeProblem> {
        list_cluster_problems(status, self.started.elapsed() < JOIN_GRACE)
    }

    /// Makes the list available to components.
    pub fn publish_problems(self: &Arc<Self>) {
        let app = Arc::downgrade(self);
        self.services.problems().install(move || {
            let app = app.upgrade();
            Box::pin(async move {
                match app {
                    Some(app) => app.diagnose().await.problems,
                    None => Vec::new(),
                }
            })
        });
    }

    fn recent_incidents(&self, views: &[NodeView], accounts: &[LedgerAccount]) -> RecentIncidents {
        let forwarding = views.iter().filter(|view| view.forwards_data);
        let forwarding: HashSet<&str> = forwarding.map(|view| &*view.id).collect();
        self.services
            .ledger()
            .update_incidents(accounts, |id| forwarding.contains(id))
    }

    fn node_problems(&self, views: &[NodeView]) -> Vec<NodeProblem> {
        let mut problems = Vec::new();
        if let Some(fault) = self.load_fault() {
            let message = format!(
                "failed to load the configuration; the previous one is still running: {fault}"
            );
            problems.push(
                NodeProblem::new(
                    ProblemKind::Configuration,
                    ProblemSeverity::Unhealthy,
                    &message,
                )
                .with_subject("load"),
            );
        }

        let does_work = |view: &NodeView| {
            matches!(view.kind, NodeKind::Component | NodeKind::Custom) || *view.id == *REMOTE
        };
        if self.ready.load(Ordering::Relaxed) && !views.iter().any(does_work) {
            let message = "the configuration has no components, so no data is collected; check \
                 whether its file or directory is empty or not mounted";
            problems.push(
                NodeProblem::new(
                    ProblemKind::Configuration,
                    ProblemSeverity::Warning,
                    message,
                )
                .with_subject("empty"),
            );
        }

        let faults = self.log_problems();
        if !faults.is_empty() {
            problems.push(NodeProblem::new(
                ProblemKind::Wal,
                ProblemSeverity::Unhealthy,
                &faults.join("; "),
            ));
        }
        if self.services.wal().has_only_guaranteed_space() {
            let message = format!(
                "the queues are limited to {} MiB, because the free space on the WAL's shared file \
                 system is near or below --storage.min-free; free up disk space, lower that \
                 setting, or use a dedicated volume",
                wal::GUARANTEED_BYTES >> 20
            );
            problems.push(
                NodeProblem::new(ProblemKind::Wal, ProblemSeverity::Warning, &message)
                    .with_subject("space"),
            );
        }
        problems
    }

    /// Adds a component's unset variables to its worst problem that they can explain. An unset
    /// variable alone is not a problem, because many are optional.
    async fn name_unset_variables(&self, problems: &mut [NodeProblem]) {
        let mut checked = HashSet::new();
        for problem in problems {
            let is_unrelated = matches!(
                problem.id.kind,
                ProblemKind::ComponentStarting
                    | ProblemKind::DataLoss
                    | ProblemKind::Paused
                    | ProblemKind::SharedBackpressure
                    | ProblemKind::Thinning
            );
            if let Some(id) = &problem.id.component
                && !is_unrelated
                && checked.insert(id.clone())
            {
                let names = Vec::from_iter(self.graph_of(id).unset_variables(id).await);
                problem.message += &match names.as_slice() {
                    [] => match &*self.unset_in_conversion.lock() {
                        Some(names) => format!(
                            "; the configuration refers to unset environment variables: {names}"
                        ),
                        None => continue,
                    },
                    [name] => format!("; the environment variable {name} is not set"),
                    names => format!(
                        "; the environment variables {} are not set",
                        names.join(", ")
                    ),
                };
            }
        }
    }
}
