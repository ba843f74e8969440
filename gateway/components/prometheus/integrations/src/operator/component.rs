//! The generic operator component, which watches resources of one kind and scrapes the targets they
//! select.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use engine::{
    cluster::{PendingDiscovery, RingKey},
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health,
        UpdateResult,
    },
    relabel::RelabelRules,
};
use kubernetes::{
    ApiServerConnection, RejectionReporter, ServerArguments, references::ReferenceCache,
    watch::WatchSelector,
};
use parking_lot::Mutex;
use prometheus_pipeline::scrape::{JobContext, ReloadState, follow_plans};
use support::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    receivers::prometheus::fanout,
    scrape::{
        schedule::{Plan, is_same_plan},
        status::TargetStatuses,
    },
    sharding::LocalShard,
    shared_fanout::SharedFanout,
};
use syntax::Object;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    cluster::{ClusterWatches, WatchContext, WatchSet},
    job::JobTargets,
    job_cache::{JobCache, ResourceReport},
    lists::DiscoveryTasks,
    monitor::{MonitorKind, MonitorResource},
    plan::{ScraperCache, discovered_targets},
};

/// Minimum and maximum delay between target updates. The delay scales with the duration of the last
/// update.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The delay is this multiple of the duration of the last update.
const PAUSE_FACTOR: u32 = 100;

/// Scrapes the targets defined by resources of kind `M`.
#[derive(Debug)]
pub struct OperatorComponent<M: MonitorKind> {
    arguments: M::Arguments,
    /// The latest `client` block, which supersedes the one in `arguments`.
    client: watch::Sender<ServerArguments>,
    selector: WatchSelector,
    statuses: Arc<TargetStatuses>,
    outputs: SharedFanout,
    reports: Mutex<Vec<ResourceReport>>,
    ctx: ComponentContext,
}

impl<M: MonitorKind> graph::Component for OperatorComponent<M> {
    type Arguments = M::Arguments;
    type Exports = graph::NoExports;

    fn build(mut arguments: M::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let outputs =
            SharedFanout::take_from(&mut M::common_mut(&mut arguments).forward_to, fanout, &ctx);
        let common = M::common(&arguments);
        // Fail early on invalid client settings. Their files are read again in `run`.
        common.client.access()?;
        let label = common.selector.selector()?.to_string();
        Ok(Self {
            client: watch::Sender::new(common.client.clone()),
            selector: WatchSelector {
                label,
                ..WatchSelector::default()
            },
            arguments,
            statuses: Arc::default(),
            outputs,
            reports: Mutex::default(),
            ctx,
        })
    }

    fn update(&self, change: ArgumentChange<'_, M::Arguments>) -> UpdateResult {
        self.outputs.prepare_update(
            &change,
            |arguments| &mut M::common_mut(arguments).forward_to,
            fanout,
            &self.ctx,
            |change| {
                if change.old == change.new {
                    return Ok(Some(ComponentUpdate::nothing()));
                }
                if !change.is_limited_to(|arguments| &mut M::common_mut(arguments).client) {
                    return Ok(None);
                }
                let client = &M::common(change.new).client;
                client.access()?;
                Ok(Some(ComponentUpdate::send(&self.client, client.clone())))
            },
        )
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let reports = self.reports.lock();
        let resources = reports.iter().map(|report| ("crds", report.debug_info()));
        let targets = self.statuses.debug_info("").into_iter();
        resources
            .chain(targets.map(|(_, target)| ("targets", target)))
            .collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let _untrusted = self
            .ctx
            .services()
            .metrics_endpoints()
            .register_untrusted_jobs();
        let common = M::common(&self.arguments);
        let state: Arc<ReloadState> = self.ctx.reload_state();
        let (plans, mut planned) = watch::channel(Plan::new());
        let mut planning = Box::pin(self.publish_plans(&plans, &state));
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            failed = &mut planning => return failed,
            _ = planned.changed() => {}
        }

        let clustering = common.clustering.as_ref();
        let _handoff_handler = clustering.filter(|it| it.enabled).map(|_| {
            let cluster = self.ctx.services().cluster();
            cluster.serve(self.ctx.id(), state.handoffs.clone())
        });

        // This job never scrapes. It writes staleness markers and counts targets for all jobs.
        let client = HttpClient::new(&HttpClientArguments::default())?;
        let job = JobContext::new(
            &common.scrape(),
            client,
            RelabelRules::default(),
            &self.ctx,
            &state,
        );
        let scraping = follow_plans(
            Arc::new(job.with_outputs(self.outputs.clone())),
            planned,
            &self.ctx,
            self.statuses.clone(),
            state.pool.clone(),
            clustering,
            stop,
        );
        tokio::select! {
            () = scraping => Ok(()),
            failed = planning => failed,
        }
    }
}

impl<M: MonitorKind> OperatorComponent<M> {
    /// Publishes plans, and restarts the watches whenever the API server's credentials change.
    /// The last plan stays in effect until they have synced.
    async fn publish_plans(
        &self,
        plans: &watch::Sender<Plan<JobContext>>,
        state: &ReloadState,
    ) -> Result<(), ComponentError> {
        let mut clients = self.client.subscribe();
        let mut scrapers = ScraperCache::new(self.outputs.clone());
        let mut pending = self.ctx.services().cluster().await_discovery();
        loop {
            let access = clients.borrow_and_update().access()?;
            let watch_context = WatchContext {
                connection: ApiServerConnection::to(&access).await?,
                watch_status: Arc::default(),
            };
            let mut reconciler =
                MonitorReconciler::new(self, state, watch_context, scrapers, pending);
            tokio::select! {
                _ = clients.changed() => {}
                () = reconciler.follow(plans) => {}
            }
            scrapers = reconciler.scrapers;
            pending = reconciler.pending;
        }
    }
}

/// Watches resources and the objects they select or reference, and computes the scrape plan.
struct MonitorReconciler<'a, M: MonitorKind> {
    operator: &'a OperatorComponent<M>,
    state: &'a ReloadState,
    watch_context: WatchContext,
    resources: WatchSet<MonitorResource<M>>,
    cluster: ClusterWatches,
    references: ReferenceCache,
    refusals: RejectionReporter,
    lists: DiscoveryTasks,
    jobs: JobCache<M>,
    scrapers: ScraperCache,
    /// Keeps this node from owning targets until the initial sync has completed.
    pending: Option<PendingDiscovery>,
}

impl<'a, M: MonitorKind> MonitorReconciler<'a, M> {
    fn new(
        operator: &'a OperatorComponent<M>,
        state: &'a ReloadState,
        watch_context: WatchContext,
        scrapers: ScraperCache,
        pending: Option<PendingDiscovery>,
    ) -> Self {
        Self {
            resources: WatchSet::new(operator.selector.clone()),
            cluster: ClusterWatches::default(),
            references: ReferenceCache::new(
                watch_context.connection.client().clone(),
                watch_context.watch_status.clone(),
            ),
            refusals: RejectionReporter::new(watch_context.connection.client(), operator.ctx.id()),
            lists: DiscoveryTasks::new(
                watch_context.watch_status.clone(),
                operator.ctx.services().api_memory().clone(),
            ),
            jobs: JobCache::default(),
            scrapers,
            pending,
            operator,
            state,
            watch_context,
        }
    }

    /// Returns the first plan after the initial sync. An earlier plan would mark live series as
    /// stale.
    async fn first(&mut self) -> Plan<JobContext> {
        let limit = M::common(&self.operator.arguments).informer_sync_timeout;
        let deadline = Instant::now() + limit;
        loop {
            self.reconcile_once();
            if self.is_settled() || Instant::now() >= deadline {
                return self.plan();
            }
            if let Some(problem) = self.watch_context.watch_status.problem() {
                self.operator.ctx.report(Health::unhealthy(problem));
            }
            tokio::select! {
                () = self.watch_context.watch_status.changed() => {}
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Publishes a plan after the initial sync and after each change.
    async fn follow(&mut self, plans: &watch::Sender<Plan<JobContext>>) {
        plans.send_replace(self.first().await);
        let mut pause = PAUSES.0;
        loop {
            sleep(pause).await;
            self.watch_context.watch_status.changed().await;
            let began = Instant::now();
            self.reconcile_once();
            let plan = self.plan();
            plans.send_if_modified(|last| {
                let has_changed = !is_same_plan(last, &plan);
                if has_changed {
                    *last = plan;
                }
                has_changed
            });
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSES.0, PAUSES.1);
        }
    }

    /// Rebuilds jobs from the resources, and updates the watches they need.
    fn reconcile_once(&mut self) {
        let arguments = &self.operator.arguments;
        let namespaces = &M::common(arguments).namespaces;
        let namespaces: BTreeSet<&str> = match namespaces.as_slice() {
            [] => [""].into(),
            names => names.iter().map(String::as_str).collect(),
        };
        self.resources.want(&self.watch_context, &namespaces);
        let resources = self.resources.objects();
        self.jobs.update(&resources, arguments, &self.references);
        let sources = self.jobs.jobs().map(|job| &job.source);
        let objects = sources.clone().filter_map(|source| match source {
            JobTargets::Objects(objects) => Some(objects),
            _ => None,
        });
        self.cluster.want(&self.watch_context, objects);
        let lists = sources.filter_map(|source| match source {
            JobTargets::List(list) => Some(&**list),
            _ => None,
        });
        self.lists.want(&lists.collect::<Vec<_>>());
    }

    fn is_settled(&self) -> bool {
        self.resources.is_settled()
            && self.jobs.is_settled()
            && self.cluster.is_settled()
            && self.lists.is_settled()
    }

    /// Computes the targets to scrape from the current state.
    fn plan(&mut self) -> Plan<JobContext> {
        let mut objects = self.cluster.world();
        let jobs = self.jobs.jobs().map(|job| {
            let targets = discovered_targets(&mut objects, job, &self.lists);
            (job.clone(), targets)
        });
        let ctx = &self.operator.ctx;
        let (plan, mut faults) = self.scrapers.plan(jobs, ctx, self.state);
        for job in self.jobs.jobs() {
            if let JobTargets::List(list) = &job.source
                && let Some(problem) = self.lists.last(list).problem
            {
                faults.insert(job.name.clone(), problem);
            }
        }

        let reports = self.jobs.reports(&faults);
        // All cluster nodes see the same resources, so only a resource's owner on the ring reports
        // events for it.
        let clustering = M::common(&self.operator.arguments).clustering.as_ref();
        let shard = LocalShard::new(ctx, clustering);
        let refused = self.jobs.refusals(&reports).filter(|refusal| {
            let key = RingKey::from_identity(refusal.resource_path().as_bytes());
            shard.other_owner(key).is_none()
        });
        self.refusals.replace_all(refused.collect());

        let problem = self.watch_context.watch_status.problem();
        let mut problems = reports.iter().filter_map(|report| report.problem(M::KIND));
        let has_listed = self.resources.has_listed();
        match problem.or_else(|| problems.next()) {
            Some(problem) => ctx.report_failure(problem, has_listed),
            None if !self.is_settled() => ctx.report_failure(
                "waiting for the initial response from the API server",
                has_listed,
            ),
            None => {
                let message = format!("{} resources have {} targets", reports.len(), plan.len());
                ctx.report(Health::healthy(message));
            }
        }
        let mut reported = self.operator.reports.lock();
        for report in &reports {
            report.log(&reported, M::KIND, ctx.id());
        }
        *reported = reports;
        if self.is_settled() {
            self.pending.take();
        }
        plan
    }
}
