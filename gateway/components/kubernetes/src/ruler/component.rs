//! The component that syncs rules to a ruler. Only one node of a cluster runs the sync.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use engine::graph::{self, ComponentContext, ComponentError, Health};
use futures::future::BoxFuture;
use http::HeaderValue;
use k8s_openapi::api::core::v1::Namespace;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use support::{blocks::http_client::HttpClient, component_metrics::counter, sharding::LocalShard};
use syntax::{Object, Value};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use transport::backoff::Backoff;

use super::{
    arguments::Arguments,
    client::RulerClient,
    desired::{DesiredState, NamespaceScheme, RulerChange, WrittenGroups},
    groups::PrometheusRule,
    queries::QueryLanguage,
};
use crate::{
    ApiServerConfig, ApiServerConnection, RejectedResource, RejectionReporter,
    watch::{
        Objects, WatchEventCounters, WatchFactory, WatchSelector, WatchStatus, WatchedObjects,
    },
};

/// Debounce delay, since resources often change together.
const PAUSE: Duration = Duration::from_millis(200);

/// The action in events about rejected resources, as in the Prometheus Operator.
const ACTION: &str = "SelectingPrometheusRuleResources";

/// The backoff after a failed update.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// A backend with a ruler, such as Mimir or Loki.
pub trait RulerBackend: Send + Sync + 'static {
    /// The component's arguments.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The query language of its rules.
    const LANGUAGE: QueryLanguage;

    /// Names of the counters of all and of failed updates, without the `_total` suffix.
    const COUNTERS: [&'static str; 2];

    /// The shared arguments.
    fn common(arguments: &Self::Arguments) -> &Arguments;

    /// The naming scheme of ruler namespaces.
    fn naming(arguments: &Self::Arguments) -> NamespaceScheme<'_>;

    /// The API path of rule groups.
    fn path(arguments: &Self::Arguments) -> String;

    /// How often to resync, to revert changes that others made in the ruler.
    fn sync_interval(arguments: &Self::Arguments) -> Duration;
}

/// Syncs a cluster's `PrometheusRule` resources to a ruler.
pub struct RulerSyncer<D: RulerBackend> {
    worker: SyncWorker,
    backend: PhantomData<D>,
}

/// The arguments of any [`RulerBackend`].
trait SyncArguments: Send + Sync {
    fn common(&self) -> &Arguments;
    fn naming(&self) -> NamespaceScheme<'_>;
}

struct BackendArguments<D: RulerBackend>(D::Arguments);

impl<D: RulerBackend> SyncArguments for BackendArguments<D> {
    fn common(&self) -> &Arguments {
        D::common(&self.0)
    }

    fn naming(&self) -> NamespaceScheme<'_> {
        D::naming(&self.0)
    }
}

/// The part of the component that is compiled once for all backends.
struct SyncWorker {
    arguments: Box<dyn SyncArguments>,
    language: QueryLanguage,
    sync_interval: Duration,
    client: RulerClient,
    written: tokio::sync::Mutex<WrittenGroups>,
    /// The most recent desired state, for debug info.
    last: Mutex<DesiredState>,
    updates: Counter,
    failures: Counter,
    ctx: ComponentContext,
}

/// The watched objects.
struct WatchedRules {
    resources: WatchedObjects<PrometheusRule>,
    /// `None` without a namespace selector, because watching namespaces needs an extra permission.
    namespaces: Option<WatchedObjects<Namespace>>,
}

impl<D: RulerBackend> graph::Component for RulerSyncer<D> {
    type Arguments = D::Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: D::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let common = D::common(&arguments);
        let (url, client) = common.at(&D::path(&arguments))?;
        let tenant = Some(&common.tenant_id).filter(|tenant| !tenant.is_empty());
        let tenant = tenant.map(|tenant| HeaderValue::from_str(tenant));
        let tenant = tenant.transpose();

        let worker = SyncWorker {
            client: RulerClient {
                client: HttpClient::new(&client)?,
                url,
                tenant: tenant
                    .map_err(|_| "tenant_id is not a valid HTTP header value".to_owned())?,
            },
            language: D::LANGUAGE,
            sync_interval: D::sync_interval(&arguments),
            arguments: Box::new(BackendArguments::<D>(arguments)),
            written: tokio::sync::Mutex::default(),
            last: Mutex::default(),
            updates: counter(&ctx, D::COUNTERS[0], "Total number of ruler syncs"),
            failures: counter(
                &ctx,
                D::COUNTERS[1],
                "Total number of ruler syncs that failed",
            ),
            ctx,
        };
        Ok(Self {
            worker,
            backend: PhantomData,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        describe_rules(&self.worker.last.lock())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.worker.run(stop).await
    }
}

impl SyncWorker {
    fn run(&self, stop: CancellationToken) -> BoxFuture<'_, Result<(), ComponentError>> {
        Box::pin(async move {
            let access = ApiServerConfig::usual();
            // Two writers would revert each other's changes.
            let elsewhere = "another cluster node is syncing the rules";
            LocalShard::run_on_one_node(&self.ctx, elsewhere, &stop, || self.follow(&access)).await
        })
    }

    /// Syncs on every change until a watch fails.
    async fn follow(&self, access: &ApiServerConfig) -> Result<(), ComponentError> {
        let status = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let connection = ApiServerConnection::to(access).await?;
        let refusals = RejectionReporter::new(connection.client(), self.ctx.id());
        let common = self.arguments.common();
        let mut watches = WatchFactory {
            connection: &connection,
            watch_status: &status,
            tasks: &mut tasks,
        };
        let label = |label: String| WatchSelector {
            label,
            ..WatchSelector::default()
        };
        let events = WatchEventCounters::default();
        let resources = label(common.rule_selector.selector()?.to_string());
        let namespaces = label(common.rule_namespace_selector.selector()?.to_string());
        let watched = WatchedRules {
            resources: watches.everywhere(&resources, &events),
            namespaces: (!namespaces.label.is_empty())
                .then(|| watches.everywhere(&namespaces, &events)),
        };

        let mut backoff = BACKOFF;
        let mut retry_at: Option<Instant> = None;
        loop {
            let (resources, namespaces) = tokio::select! {
                biased;
                // Nothing may be deleted before the initial lists are complete.
                all = watched.all() => all,
                () = status.changed() => {
                    if let Some(problem) = status.problem() {
                        self.ctx.report(Health::unhealthy(problem));
                    }
                    continue;
                }
                _ = tasks.join_next() => return Err("a Kubernetes watch ended unexpectedly".into()),
            };

            let desired = DesiredState::new(
                &resources,
                namespaces.as_ref(),
                common,
                self.arguments.naming(),
                self.language,
            );
            let refused = desired.problems.iter().filter_map(|(key, why)| {
                let resource = resources.get(key)?;
                Some(RejectedResource::new(&**resource, ACTION, why))
            });
            refusals.replace_all(refused.collect());

            // A change that does not affect the rules must not shorten the backoff.
            let is_backing_off = retry_at.is_some_and(|retry_at| Instant::now() < retry_at)
                && *self.last.lock() == desired;
            if !is_backing_off {
                retry_at = match self.sync_and_report(desired, &status).await {
                    Ok(()) => {
                        backoff.reset();
                        None
                    }
                    Err(why) => {
                        let delay = backoff.next_delay();
                        tracing::warn!(component = %self.ctx.id(), "{why}; retrying in {delay:.1?}");
                        Some(Instant::now() + delay)
                    }
                };
            }

            let pause = match retry_at {
                Some(retry_at) => retry_at.saturating_duration_since(Instant::now()),
                None => self.sync_interval,
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = status.changed() => sleep(PAUSE).await,
            }
        }
    }

    /// Applies the desired state, and updates the component's metrics and health.
    async fn sync_and_report(
        &self,
        desired: DesiredState,
        status: &WatchStatus,
    ) -> Result<(), ComponentError> {
        let synced = self.sync(&desired).await;
        self.updates.inc();
        self.failures.inc_by(u64::from(synced.is_err()));

        let problem = match &synced {
            Ok(is_contested) => is_contested.then(|| {
                format!(
                    "another writer keeps deleting these rule groups; give each component and \
                     cluster a unique namespace prefix instead of {:?}",
                    self.arguments.naming().prefix
                )
            }),
            Err(error) => Some(error.to_string()),
        };
        self.report(desired, problem.or_else(|| status.problem()));
        synced.map(drop)
    }

    /// Applies the desired state, continuing past failed changes. Returns whether another writer
    /// keeps deleting this component's groups.
    async fn sync(&self, desired: &DesiredState) -> Result<bool, ComponentError> {
        let known = self.client.list().await?;
        let naming = self.arguments.naming();
        let mut written = self.written.lock().await;
        let mut set = Vec::new();
        let mut failed = None;
        let changes = desired.changes(&known, &written, naming);
        let is_contested = written.is_contested(&changes, &known);
        for change in changes {
            let result = match change {
                RulerChange::Set(namespace, group) => {
                    let result = self.client.set(namespace, group).await;
                    if result.is_ok() {
                        set.push((namespace.to_owned(), group.clone()));
                    }
                    result
                }
                RulerChange::Remove(namespace, group) => self.client.remove(namespace, group).await,
            };
            failed = failed.or(result.err());
        }
        if !set.is_empty() {
            written.record(set, &self.client.list().await?);
        }
        failed.map_or(Ok(is_contested), Err)
    }

    fn report(&self, desired: DesiredState, problem: Option<String>) {
        let mut last = self.last.lock();
        for (resource, why) in &desired.problems {
            if last.problems.get(resource) != Some(why) {
                tracing::warn!(component = %self.ctx.id(), "PrometheusRule {resource}: {why}");
            }
        }
        let broken = desired.problems.iter().next();
        let broken = broken.map(|(resource, why)| format!("PrometheusRule {resource}: {why}"));
        self.ctx.report(match problem.or(broken) {
            Some(problem) => Health::unhealthy(problem),
            None => Health::healthy(format!("synced {} resources", desired.groups.len())),
        });
        *last = desired;
    }
}

impl WatchedRules {
    /// Waits for the initial lists and returns all objects.
    async fn all(&self) -> (Objects<PrometheusRule>, Option<Objects<Namespace>>) {
        let resources = self.resources.objects().await;
        let namespaces = match &self.namespaces {
            Some(namespaces) => Some(namespaces.objects().await),
            None => None,
        };
        (resources, namespaces)
    }
}

/// Returns a debug block for each ruler namespace and each invalid resource.
fn describe_rules(desired: &DesiredState) -> Vec<(&'static str, Object)> {
    let block = |name: &str, member: &str, value: Value| {
        let mut block = Object::default();
        block.insert("name", Value::from(name));
        block.insert(member, value);
        block
    };
    let written = desired.groups.iter().map(|(namespace, groups)| {
        let count = Value::from(groups.len() as i64);
        ("rule_namespace", block(namespace, "num_rule_groups", count))
    });
    let broken = desired.problems.iter().map(|(resource, why)| {
        let why = Value::from(&**why);
        ("prometheus_rule", block(resource, "error", why))
    });
    written.chain(broken).collect()
}
