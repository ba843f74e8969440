//! Scrapes the targets that the OpenTelemetry Operator's target allocator assigns to this node.
//!
//! The allocator serves the scrape jobs, and the targets of each job and collector. While it is
//! unreachable, the last jobs and targets are scraped. An invalid job is reported as a
//! failure, keeps its last valid settings, and does not affect other jobs.
//!
//! ```alloy
//! prometheus.operator.target_allocator "default" {
//!     endpoint     = "http://gateway-targetallocator"
//!     collector_id = constants.hostname
//!     forward_to   = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod jobs;

use std::{sync::Arc, time::Duration};

use engine::{
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health,
        UpdateResult,
    },
    relabel::RelabelRules,
};
use http::Uri;
use kubernetes::watch::WatchStatus;
use prometheus_pipeline::{
    MetricsReceiver,
    scrape::{self, JobContext, ReloadState, follow_plans},
};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
    receivers::prometheus::fanout,
    scrape::{
        schedule::{Plan, is_same_plan},
        status::TargetStatuses,
    },
    shared_fanout::SharedFanout,
};
use syntax::Object;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::sync::CancellationToken;

use self::jobs::AllocatedJobs;
use super::{lists::DiscoveryTasks, plan::ScraperCache};

/// Time between attempts to read the first jobs. The allocator often starts with the collectors.
const STARTUP_BACKOFF: Duration = Duration::from_secs(1);

/// Minimum time between two plans. All jobs refresh their targets at about the same time.
const PLAN_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Arguments of `prometheus.operator.target_allocator`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The name under which the allocator knows this node, which is that of its pod.
    #[attr]
    collector_id: String,
    /// URL of the target allocator.
    #[attr]
    endpoint: String,
    /// Receivers to forward the scraped series to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Defaults for the jobs: the content of Prometheus's `global` section, in YAML.
    #[attr(default)]
    global_config: String,
    /// Additional delay before the first scrape of a new target.
    #[attr(default = "0s")]
    initial_scrape_offset: Duration,
    /// How often to refresh the jobs.
    #[attr(default = "30s")]
    interval: Duration,
    /// How often to refresh the targets of each job.
    #[attr(default = "30s")]
    refresh_interval: Duration,
    /// Whether to scrape every target once more when Corten shuts down.
    #[attr(default = false)]
    scrape_on_shutdown: bool,
    /// Timeout for reading the jobs.
    #[attr(default = "30s")]
    timeout: Duration,
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.collector_id.is_empty() {
            return Err(ArgumentError::new("collector_id", "must not be empty"));
        }
        for (name, duration) in [
            ("interval", self.interval),
            ("refresh_interval", self.refresh_interval),
            ("timeout", self.timeout),
        ] {
            if duration.is_zero() {
                return Err(ArgumentError::new(name, "must be greater than 0"));
            }
        }
        self.locate_jobs().map(drop)
    }

    fn locate_jobs(&self) -> Result<(Uri, HttpClientArguments), ArgumentError> {
        let url = format!("{}/scrape_configs", self.endpoint.trim_end_matches('/'));
        self.client
            .at(&url)
            .map_err(|error| ArgumentError::new("endpoint", error))
    }
}

/// The `prometheus.operator.target_allocator` component.
#[derive(Debug)]
pub struct Component {
    allocator: watch::Sender<Arc<AllocatorClient>>,
    statuses: Arc<TargetStatuses>,
    outputs: SharedFanout,
    ctx: ComponentContext,
}

/// Polls the target allocator with one version of the credentials.
#[derive(Debug)]
struct AllocatorClient {
    arguments: Arguments,
    jobs_url: Uri,
    client: HttpClient,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs = SharedFanout::take_from(&mut arguments.forward_to, fanout, &ctx);
        Ok(Self {
            allocator: watch::Sender::new(AllocatorClient::new(arguments, &ctx)?),
            statuses: Arc::default(),
            outputs,
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.outputs.prepare_update(
            &change,
            |arguments| &mut arguments.forward_to,
            fanout,
            &self.ctx,
            |change| {
                if change.old == change.new {
                    return Ok(Some(ComponentUpdate::nothing()));
                }
                if !change.is_limited_to(|arguments| &mut arguments.client) {
                    return Ok(None);
                }
                let allocator = AllocatorClient::new(change.new.clone(), &self.ctx)?;
                Ok(Some(ComponentUpdate::send(&self.allocator, allocator)))
            },
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.statuses.debug_info("")
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let _untrusted = self
            .ctx
            .services()
            .metrics_endpoints()
            .register_untrusted_jobs();
        let state: Arc<ReloadState> = self.ctx.reload_state();
        let mut allocators = self.allocator.subscribe();
        // This job never scrapes. It writes staleness markers and counts targets for all jobs.
        let job = JobContext::new(
            &scrape::Arguments::default(),
            allocators.borrow().client.clone(),
            RelabelRules::default(),
            &self.ctx,
            &state,
        );

        let (sender, mut plans) = watch::channel(Plan::new());
        let scraping = async {
            // After a reload, an empty plan would mark the live series as stale.
            if stop.run_until_cancelled(plans.changed()).await.is_some() {
                follow_plans(
                    Arc::new(job.with_outputs(self.outputs.clone())),
                    plans,
                    &self.ctx,
                    self.statuses.clone(),
                    state.pool.clone(),
                    None,
                    stop,
                )
                .await;
            }
        };
        let planning = async {
            let mut scrapers = ScraperCache::new(self.outputs.clone());
            loop {
                let allocator = allocators.borrow_and_update().clone();
                tokio::select! {
                    _ = allocators.changed() => {}
                    () = allocator.publish_plans(&sender, &mut scrapers, &state) => {}
                }
            }
        };
        tokio::select! {
            () = scraping => Ok(()),
            () = planning => Ok(()),
        }
    }
}

impl AllocatorClient {
    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Arc<Self>, ComponentError> {
        let (jobs_url, client) = arguments.locate_jobs()?;
        Ok(Arc::new(Self {
            arguments,
            jobs_url,
            client: HttpClient::new(&client)?,
            ctx: ctx.clone(),
        }))
    }

    async fn publish_plans(
        &self,
        sender: &watch::Sender<Plan<JobContext>>,
        scrapers: &mut ScraperCache,
        state: &ReloadState,
    ) {
        let mut jobs = AllocatedJobs::default();
        while !jobs.refresh(self).await {
            self.report_health(jobs.first_error(), 0);
            sleep(STARTUP_BACKOFF).await;
        }

        let changes = Arc::new(WatchStatus::default());
        let mut discoveries =
            DiscoveryTasks::new(changes.clone(), self.ctx.services().api_memory().clone());
        let mut has_published = false;
        let mut timer = interval(self.arguments.interval);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        timer.reset();

        loop {
            discoveries.want(
                &jobs
                    .iter()
                    .map(|(_, discovery)| discovery)
                    .collect::<Vec<_>>(),
            );
            if has_published || discoveries.is_settled() {
                let plan = self.build_plan(&jobs, &discoveries, scrapers, state);
                if !has_published || !is_same_plan(&sender.borrow(), &plan) {
                    sender.send_replace(plan);
                }
                has_published = true;
            }

            sleep(PLAN_INTERVAL_MIN).await;
            tokio::select! {
                () = changes.changed() => {}
                _ = timer.tick() => { jobs.refresh(self).await; }
            }
        }
    }

    fn build_plan(
        &self,
        jobs: &AllocatedJobs,
        discoveries: &DiscoveryTasks,
        scrapers: &mut ScraperCache,
        state: &ReloadState,
    ) -> Plan<JobContext> {
        let mut discovery_errors = Vec::new();
        let targets = jobs.iter().map(|(job, discovery)| {
            let result = discoveries.last(discovery);
            discovery_errors.extend(result.problem.map(|error| (job.name.clone(), error)));
            (job.clone(), result.targets.unwrap_or_default())
        });
        let (plan, mut errors) = scrapers.plan(targets, &self.ctx, state);

        errors.extend(discovery_errors);
        let target_error = errors
            .pop_first()
            .map(|(job, error)| format!("job {job:?}: {error}"));
        self.report_health(jobs.first_error().or(target_error), plan.len());
        plan
    }

    fn report_health(&self, error: Option<String>, targets: usize) {
        self.ctx.report(match error {
            Some(error) => Health::unhealthy(error),
            None => Health::healthy(format!("{targets} targets are allocated")),
        });
    }
}
