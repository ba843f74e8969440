//! The component: one node of a cluster keeps a ruler up to date.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use engine::graph::{self, ComponentContext, Health};
use http::HeaderValue;
use k8s_openapi::api::core::v1::Namespace;
use prometheus_client::metrics::counter::Counter;
use syntax::{Object, Value};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    arguments::Arguments,
    client::Client,
    groups::PrometheusRule,
    queries::Language,
    wanted::{Change, Naming, Wanted, Written},
};
use crate::{
    blocks::http_client::HttpClient,
    kubernetes::{
        Access, Connection, Refusal, Refusals,
        watch::{Events, Objects, Seen, Selector, WatchStatus, Watches},
    },
    meters::counter,
    sharding::Share,
};

/// The pause before resources are looked at: many are often changed at once.
const PAUSE: Duration = Duration::from_millis(200);

/// What is done when a resource is refused, as Prometheus's operator calls it.
const ACTION: &str = "SelectingPrometheusRuleResources";

/// The shortest and the longest pause after the ruler has failed.
const RETRIES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// A database that evaluates rules.
pub trait Database: Send + Sync + 'static {
    /// What stands in the component's block.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The language of its queries.
    const LANGUAGE: Language;

    /// The counters of updates, and of those that failed, without their `_total`.
    const COUNTERS: [&'static str; 2];

    /// The arguments that all of them have.
    fn common(arguments: &Self::Arguments) -> &Arguments;

    /// How its namespaces are called.
    fn naming(arguments: &Self::Arguments) -> Naming<'_>;

    /// Where its groups are.
    fn path(arguments: &Self::Arguments) -> String;

    /// How often it is asked for its groups, in case that somebody else has changed them.
    fn sync_interval(arguments: &Self::Arguments) -> Duration;
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// Writes the rules of a cluster to a database.
pub struct Ruler<D: Database> {
    arguments: D::Arguments,
    client: Client,
    written: tokio::sync::Mutex<Written>,
    /// What was wanted last, for people.
    last: Mutex<Wanted>,
    updates: Counter,
    failures: Counter,
    ctx: ComponentContext,
}

/// The objects that are watched.
struct Watched {
    resources: Seen<PrometheusRule>,
    /// Not looked at, which needs a permission of its own, where all of them count.
    namespaces: Option<Seen<Namespace>>,
}

impl<D: Database> graph::Component for Ruler<D> {
    type Arguments = D::Arguments;
    type Exports = Exports;

    fn build(arguments: D::Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let common = D::common(&arguments);
        let (url, client) = common.at(&D::path(&arguments))?;
        let tenant = Some(&common.tenant_id).filter(|tenant| !tenant.is_empty());
        let tenant = tenant.map(|tenant| HeaderValue::from_str(tenant));
        let tenant = tenant.transpose();
        Ok(Self {
            client: Client {
                client: HttpClient::new(&client)?,
                url,
                tenant: tenant.map_err(|_| "tenant_id cannot stand in a header".to_owned())?,
            },
            arguments,
            written: tokio::sync::Mutex::default(),
            last: Mutex::default(),
            updates: counter(&ctx, D::COUNTERS[0], "Updates of the ruler"),
            failures: counter(&ctx, D::COUNTERS[1], "Updates of the ruler that failed"),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let last = self.last.lock();
        show(&last.unwrap_or_else(PoisonError::into_inner))
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let access = Access::usual();
        // Two that write would undo each other's changes.
        let elsewhere = "another node of the cluster writes the rules";
        Share::alone(&self.ctx, elsewhere, &stop, || self.follow(&access)).await
    }
}

impl<D: Database> Ruler<D> {
    /// Follows the cluster, until a watch fails.
    async fn follow(&self, access: &Access) -> Result<(), String> {
        let board = Arc::new(WatchStatus::default());
        let mut tasks = JoinSet::new();
        let connection = Connection::to(access).await?;
        let refusals = Refusals::new(connection.client(), self.ctx.id());
        let common = D::common(&self.arguments);
        let mut watches = Watches {
            connection: &connection,
            board: &board,
            tasks: &mut tasks,
        };
        let label = |label: String| Selector {
            label,
            ..Selector::default()
        };
        let events = Events::default();
        let resources = label(common.rule_selector.selector()?.to_string());
        let namespaces = label(common.rule_namespace_selector.selector()?.to_string());
        let watched = Watched {
            resources: watches.everywhere(&resources, &events),
            namespaces: (!namespaces.label.is_empty())
                .then(|| watches.everywhere(&namespaces, &events)),
        };
        let mut retry = RETRIES.0;
        loop {
            let (resources, namespaces) = tokio::select! {
                biased;
                // Before all is listed nothing may be removed.
                all = watched.all() => all,
                () = board.changed() => {
                    if let Some(problem) = board.problem() {
                        self.ctx.report(Health::unhealthy(problem));
                    }
                    continue;
                }
                _ = tasks.join_next() => return Err("a watch of the cluster has ended".to_owned()),
            };
            let wanted = Wanted::new(
                &resources,
                namespaces.as_ref(),
                common,
                D::naming(&self.arguments),
                D::LANGUAGE,
            );
            let refused = wanted.problems.iter().filter_map(|(place, why)| {
                let resource = resources.get(place)?;
                Some(Refusal::new(&**resource, ACTION, why))
            });
            refusals.are(refused.collect());
            let synced = self.sync(&wanted).await;
            self.updates.inc();
            self.failures.inc_by(u64::from(synced.is_err()));
            let problem = match &synced {
                Ok(is_undone) => is_undone.then(|| {
                    format!(
                        "somebody else removes what is written here: each component and each cluster needs a \
                         prefix of its own, and this is not the only one with {:?}",
                        D::naming(&self.arguments).prefix
                    )
                }),
                Err(why) => Some(why.clone()),
            };
            let problem = problem.or_else(|| board.problem());
            self.report(wanted, problem);
            let pause = match synced {
                Ok(_) => {
                    retry = RETRIES.0;
                    D::sync_interval(&self.arguments)
                }
                Err(why) => {
                    tracing::warn!(component = %self.ctx.id(), "{why}; it is tried again in {retry:?}");
                    let pause = retry;
                    retry = (retry * 2).min(RETRIES.1);
                    pause
                }
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = board.changed() => sleep(PAUSE).await,
            }
        }
    }

    /// Makes the ruler have what is wanted. One change that is refused does not keep others from being made. Whether
    /// somebody else undoes it again and again.
    async fn sync(&self, wanted: &Wanted) -> Result<bool, String> {
        let known = self.client.list().await?;
        let naming = D::naming(&self.arguments);
        let mut written = self.written.lock().await;
        let (mut set, mut failed) = (Vec::new(), None);
        let changes = wanted.changes(&known, &written, naming);
        let is_undone = written.is_undone(&changes, &known);
        for change in changes {
            let made = match change {
                Change::Set(namespace, group) => {
                    let made = self.client.set(namespace, group).await;
                    if made.is_ok() {
                        set.push((namespace.to_owned(), group.clone()));
                    }
                    made
                }
                Change::Remove(namespace, group) => self.client.remove(namespace, group).await,
            };
            failed = failed.or(made.err());
        }
        if !set.is_empty() {
            written.note(set, &self.client.list().await?);
        }
        failed.map_or(Ok(is_undone), Err)
    }

    fn report(&self, wanted: Wanted, problem: Option<String>) {
        let last = self.last.lock();
        let mut last = last.unwrap_or_else(PoisonError::into_inner);
        for (resource, why) in &wanted.problems {
            if last.problems.get(resource) != Some(why) {
                tracing::warn!(component = %self.ctx.id(), "PrometheusRule {resource}: {why}");
            }
        }
        let broken = wanted.problems.iter().next();
        let broken = broken.map(|(resource, why)| format!("PrometheusRule {resource}: {why}"));
        self.ctx.report(match problem.or(broken) {
            Some(problem) => Health::unhealthy(problem),
            None => Health::healthy(format!("{} resources are written", wanted.groups.len())),
        });
        *last = wanted;
    }
}

impl Watched {
    /// All objects, once they have been listed.
    async fn all(&self) -> (Objects<PrometheusRule>, Option<Objects<Namespace>>) {
        let resources = self.resources.objects().await;
        let namespaces = match &self.namespaces {
            Some(namespaces) => Some(namespaces.objects().await),
            None => None,
        };
        (resources, namespaces)
    }
}

/// A block for each of the ruler's namespaces, and for each resource that is broken.
fn show(wanted: &Wanted) -> Vec<(&'static str, Object)> {
    let block = |name: &str, member: &str, value: Value| {
        let mut block = Object::default();
        block.insert("name", Value::from(name));
        block.insert(member, value);
        block
    };
    let written = wanted.groups.iter().map(|(namespace, groups)| {
        let count = Value::from(groups.len() as i64);
        ("rule_namespace", block(namespace, "num_rule_groups", count))
    });
    let broken = wanted.problems.iter().map(|(resource, why)| {
        let why = Value::from(&**why);
        ("prometheus_rule", block(resource, "error", why))
    });
    written.chain(broken).collect()
}
