//! Creates the job and resolves the targets for one version of the arguments.

use engine::{
    discovery::Target,
    graph::{ComponentContext, ComponentError, StateKind, StatePublisher},
    relabel::RelabelRules,
};
use support::{
    blocks::{http_client::HttpClient, rule},
    scrape::planner::{ResolvedTargets, ScrapeSettings},
    sharding::ClusteringBlock,
};

use super::{Arguments, JobContext, ReloadState, failures::FailureLog, resolve_one};

/// The arguments without their targets, and the values that are built from them.
#[derive(Debug)]
pub(super) struct JobSettings {
    arguments: Arguments,
    client: HttpClient,
    rules: RelabelRules,
}

impl JobSettings {
    /// Keeps the connections and tokens of `previous`, unless the client's arguments have changed.
    pub(super) fn new(
        arguments: Arguments,
        previous: Option<&Self>,
    ) -> Result<Self, ComponentError> {
        let client = match previous {
            Some(previous) if previous.arguments.client == arguments.client => {
                previous.client.clone()
            }
            _ => HttpClient::new(&arguments.client)?,
        };
        Ok(Self {
            rules: rule::compile(&arguments.metric_relabel_configs)?,
            arguments,
            client,
        })
    }

    pub(super) fn job_name<'a>(&'a self, ctx: &'a ComponentContext) -> &'a str {
        match self.arguments.job_name.as_str() {
            "" => ctx.id(),
            name => name,
        }
    }

    /// Opens `scrape_failure_log_file`. If that fails, scraping continues without it.
    async fn open_failure_log(
        &self,
        states: &StatePublisher,
        ctx: &ComponentContext,
    ) -> Option<FailureLog> {
        let path = &self.arguments.scrape_failure_log_file;
        if path.is_empty() {
            return None;
        }
        match FailureLog::open(path, self.job_name(ctx)).await {
            Ok(log) => Some(log),
            Err(error) => {
                tracing::error!(component = %ctx.id(), "{error}");
                states.set("", StateKind::Failed, error);
                None
            }
        }
    }
}

impl ScrapeSettings for JobSettings {
    type Job = JobContext;

    fn clustering(&self) -> Option<ClusteringBlock> {
        self.arguments.clustering.clone()
    }

    fn target_limit(&self) -> u64 {
        self.arguments.target_limit
    }

    fn resolve(&self, target: &Target, ctx: &ComponentContext) -> ResolvedTargets {
        vec![resolve_one(
            &self.arguments,
            Some(self.job_name(ctx)),
            target,
        )]
    }

    async fn create_job(
        &self,
        is_over_limit: bool,
        states: &StatePublisher,
        ctx: &ComponentContext,
    ) -> JobContext {
        let failures = self.open_failure_log(states, ctx).await;
        let state = ctx.reload_state::<ReloadState>();
        let job = JobContext::new(
            &self.arguments,
            self.client.clone(),
            self.rules.clone(),
            ctx,
            &state,
        );
        let job = job.with_failures(failures);
        if is_over_limit {
            job.with_too_many()
        } else {
            job
        }
    }
}
