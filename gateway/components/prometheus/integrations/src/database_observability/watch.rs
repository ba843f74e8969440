//! Runs database observers: forwards their log entries, labels their targets and exposes their
//! metrics.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use collectors::observability::{
    CONNECTION_INFO, DatabaseObserver, EventSender, LogLine, ObserverEvent, ProviderInfo,
    ServerIdentity,
};
use engine::{
    batch::{Labels, LokiEntry, LokiPayload},
    cluster::RingKey,
    discovery::Target,
    graph::{ArgumentChange, ComponentContext, ComponentError, Health, UpdateResult},
    telemetry::{IN_PROCESS_ADDRESS, MetricsEndpoint, MetricsEndpoints},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared, join_all},
};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use support::{
    receivers::loki::{LogsReceiver, fanout},
    sharding::{ClusteringBlock, LocalShard},
    shared_fanout::SharedFanout,
    source_output::{AttachedState, PipelineRefused, SourceOutput},
    targets::TargetFeed,
    time::log_time,
};
use tokio::{
    sync::{mpsc::Receiver, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// The `job` label of all logs and metrics.
const JOB: &str = "integrations/db-o11y";

/// Delay before retrying an unreachable server.
const PAUSE: Duration = Duration::from_secs(10);

/// Maximum number of failures in the health message.
const SHOWN: usize = 3;

/// Databases of one component.
#[derive(Debug)]
pub(super) struct DatabaseMonitor<O> {
    ctx: ComponentContext,
    outputs: SharedFanout,
    clustering: Option<ClusteringBlock>,
    databases: Vec<Arc<MonitoredDatabase<O>>>,
    /// Targets of external exporters.
    feed: TargetFeed<()>,
    /// The latest list of `feed`. The embedded exporter is used only while it is empty.
    external_targets: watch::Sender<Vec<Target>>,
    /// Server identities by instance. Kept across reloads so that scraping continues.
    identities: Arc<ServerIdentities>,
    /// Collector errors by database and collector name.
    failures: Mutex<BTreeMap<(String, &'static str), String>>,
}

#[derive(Debug, Default)]
struct ServerIdentities(Mutex<BTreeMap<String, ServerIdentity>>);

/// A database.
pub(super) struct MonitoredDatabase<O> {
    /// Empty if the component has only one database.
    pub(super) name: String,
    /// The value of the `instance` label.
    pub(super) instance: String,
    pub(super) provider: Option<ProviderInfo>,
    pub(super) observer: O,
    /// The metrics collection in flight, shared by concurrent scrapes.
    pub(super) look: Mutex<Option<WeakShared<IdentityLookup>>>,
}

type IdentityLookup = BoxFuture<'static, Result<MetricsEndpoint, ComponentError>>;

impl<O: DatabaseObserver> DatabaseMonitor<O> {
    pub(super) fn new(
        ctx: ComponentContext,
        mut forward_to: Vec<LogsReceiver>,
        clustering: Option<ClusteringBlock>,
        databases: Vec<MonitoredDatabase<O>>,
        external_targets: Vec<Target>,
    ) -> Self {
        Self {
            identities: ctx.reload_state(),
            feed: TargetFeed::new((), external_targets.clone(), &ctx),
            outputs: SharedFanout::take_from(&mut forward_to, fanout, &ctx),
            ctx,
            clustering,
            databases: databases.into_iter().map(Arc::new).collect(),
            external_targets: watch::Sender::new(external_targets),
            failures: Mutex::default(),
        }
    }

    /// Prepares an update that keeps the connections, if only receivers and targets have changed.
    pub(super) fn prepare_update<A: Clone + PartialEq>(
        &self,
        change: &ArgumentChange<'_, A>,
        forward_to: fn(&mut A) -> &mut Vec<LogsReceiver>,
        targets: fn(&mut A) -> &mut Vec<Target>,
    ) -> UpdateResult {
        self.outputs
            .prepare_update(change, forward_to, fanout, &self.ctx, |change| {
                self.feed.prepare_update(change, targets, |_| Ok(None))
            })
    }

    pub(super) fn ctx(&self) -> &ComponentContext {
        &self.ctx
    }

    pub(super) fn observers(&self) -> impl Iterator<Item = &O> {
        self.databases.iter().map(|database| &database.observer)
    }

    /// Returns the scrape targets of all identified servers.
    pub(super) fn targets(&self) -> Vec<Target> {
        let identities = self.identities.0.lock();
        let known = self.databases.iter().filter_map(|database| {
            let identity = identities.get(&database.instance)?;
            Some(database.labelled(
                &self.path(database),
                identity,
                &self.external_targets.borrow(),
            ))
        });
        known.flatten().collect()
    }

    /// Monitors the databases until stopped. `publish` exports changed targets.
    pub(super) async fn run(&self, stop: &CancellationToken, publish: impl Fn() + Sync) {
        let metrics_endpoints = self.ctx.services().metrics_endpoints();
        let _open: Vec<_> = self
            .databases
            .iter()
            .map(|database| {
                let shown = database.clone();
                let identities = self.identities.clone();
                let external_targets = self.external_targets.subscribe();
                metrics_endpoints.open(&self.path(database), move |_| {
                    let uses_exporter = external_targets.borrow().is_empty();
                    shown.lookup_identity(&identities, uses_exporter)
                })
            })
            .collect();

        let output = SourceOutput::to(&self.ctx, self.outputs.clone());

        let (mine, others): (Vec<_>, Vec<_>) =
            self.databases.iter().map(|_| watch::channel(false)).unzip();
        let followed = self.databases.iter().zip(others);
        let followed = followed.map(|(database, is_mine)| {
            let followed = self.follow(database, is_mine, &output, &publish);
            followed.boxed()
        });
        let mut lists = self.feed.subscribe();
        let publishing = async {
            loop {
                self.external_targets
                    .send_replace(lists.next_list().await.all());
                publish();
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = publishing => {}
            () = self.share(&mine) => {}
            _ = join_all(followed) => {}
        }
    }

    /// Publishes which databases this node owns whenever that changes.
    async fn share(&self, mine: &[watch::Sender<bool>]) {
        let mut share = LocalShard::new(&self.ctx, self.clustering.as_ref());
        let keys = self.databases.iter();
        let keys: Vec<_> = keys
            .map(|database| RingKey::from_identity(database.instance.as_bytes()))
            .collect();
        loop {
            let owned = share.acquire(&keys).await;
            for (mine, is_mine) in mine.iter().zip(&owned) {
                mine.send_replace(*is_mine);
            }
            if !owned.contains(&true) {
                self.ctx
                    .report(Health::healthy("other cluster nodes monitor the databases"));
            }
            share.changed().await;
        }
    }

    /// Monitors a database while this node owns it.
    async fn follow(
        &self,
        database: &MonitoredDatabase<O>,
        mut is_mine: watch::Receiver<bool>,
        output: &SourceOutput,
        publish: &(impl Fn() + Sync),
    ) {
        while is_mine.wait_for(|is_mine| *is_mine).await.is_ok() {
            tokio::select! {
                _ = is_mine.wait_for(|is_mine| !is_mine) => {}
                () = self.watch(database, output, publish) => {}
            }
            self.identities.0.lock().remove(&database.instance);
            self.failures
                .lock()
                .retain(|(instance, _), _| *instance != database.instance);
            publish();
        }
    }

    async fn watch(
        &self,
        database: &MonitoredDatabase<O>,
        output: &SourceOutput,
        publish: &(impl Fn() + Sync),
    ) {
        loop {
            let identity = database.observer.identify().await;
            self.record_result(
                database,
                "connection",
                identity.as_ref().err().map(ToString::to_string),
            );
            if let Ok(identity) = identity {
                let instance = database.instance.clone();
                let before = self.identities.0.lock().insert(instance, identity.clone());
                if before.as_ref() != Some(&identity) {
                    publish();
                }
                let (sender, events) = EventSender::new();
                tokio::select! {
                    () = database.observer.run(&identity, sender) => {}
                    () = self.listen(database, &identity, events, output) => {}
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Handles observer events until the server's identity changes.
    async fn listen(
        &self,
        database: &MonitoredDatabase<O>,
        identity: &ServerIdentity,
        mut events: Receiver<ObserverEvent>,
        output: &SourceOutput,
    ) {
        let mut was_down = false;
        while let Some(event) = events.recv().await {
            let (collector, error) = match event {
                ObserverEvent::Lines(lines) => {
                    let lines = database.streams(identity, lines);
                    // Metrics must not wait for an output of logs if they are all that is used.
                    let output = if self.outputs.current().is_empty() {
                        output.without_backpressure()
                    } else {
                        output.clone()
                    };
                    let forwarded = output.forward(lines, AttachedState::default()).await;
                    forwarded.unwrap_or_else(PipelineRefused::skip);
                    continue;
                }
                ObserverEvent::Looked { collector, error } => (collector, error),
            };
            if collector == CONNECTION_INFO {
                let is_back = was_down && error.is_none();
                was_down = error.is_some();
                let now = database.observer.identify();
                if is_back && now.await.is_ok_and(|now| now != *identity) {
                    return;
                }
            }
            self.record_result(database, collector, error);
        }
    }

    /// Records a collector's result and reports any change.
    fn record_result(
        &self,
        database: &MonitoredDatabase<O>,
        collector: &'static str,
        error: Option<String>,
    ) {
        let mut failures = self.failures.lock();
        let key = (database.instance.clone(), collector);
        let changed = match error {
            Some(why) if failures.get(&key) != Some(&why) => {
                let component = &**self.ctx.id();
                tracing::warn!(component, "{collector} of {}: {why}", database.instance);
                failures.insert(key, why);
                true
            }
            Some(_) => false,
            None => failures.remove(&key).is_some() || failures.is_empty(),
        };
        if changed {
            self.ctx.report(if failures.is_empty() {
                Health::healthy("monitoring the database")
            } else {
                let some = failures.iter().take(SHOWN);
                let some =
                    some.map(|((instance, name), why)| format!("{name} of {instance}: {why}"));
                Health::unhealthy(some.collect::<Vec<_>>().join("; "))
            });
        }
    }

    /// Returns the URL path segment of a database.
    fn path(&self, database: &MonitoredDatabase<O>) -> String {
        match &*database.name {
            "" => self.ctx.id().to_string(),
            name => format!("{}/db/{name}", self.ctx.id()),
        }
    }
}

impl<O: DatabaseObserver> MonitoredDatabase<O> {
    /// Returns the internal and external targets, with labels that identify the server.
    fn labelled(&self, path: &str, identity: &ServerIdentity, external: &[Target]) -> Vec<Target> {
        let own = Target::new([
            ("__address__", IN_PROCESS_ADDRESS),
            ("__scheme__", "http"),
            ("__metrics_path__", &*MetricsEndpoints::path_of(path)),
            ("instance", &*self.instance),
            ("job", JOB),
        ]);
        let provider = self.provider.iter().flat_map(ProviderInfo::labels);
        let server: Vec<_> = provider.chain([("server_id", &*identity.id)]).collect();
        let targets = std::iter::once(&own).chain(external);
        let labelled =
            targets.map(|target| Target::new(target.iter().chain(server.iter().copied())));
        labelled.collect()
    }

    fn streams(&self, identity: &ServerIdentity, lines: Vec<LogLine>) -> LokiPayload {
        let labels = |op: &'static str| {
            let labels = [
                ("instance", &*self.instance),
                ("job", JOB),
                ("op", op),
                ("server_id", &*identity.id),
            ];
            Arc::new(Labels::from_iter(labels))
        };
        let mut streams: BTreeMap<&'static str, Arc<Labels>> = BTreeMap::new();
        LokiPayload::gather(lines.into_iter().map(|line| {
            let labels = streams.entry(line.op).or_insert_with(|| labels(line.op));
            let entry = LokiEntry {
                timestamp_nanoseconds: line.time.unwrap_or_else(log_time),
                line: line.text,
                metadata: Vec::new(),
            };
            (labels.clone(), entry)
        }))
    }

    /// Joins the collection in flight or starts one.
    fn lookup_identity(
        self: &Arc<Self>,
        identities: &Arc<ServerIdentities>,
        uses_exporter: bool,
    ) -> Shared<IdentityLookup> {
        let mut under_way = self.look.lock();
        let running = under_way.as_ref().and_then(WeakShared::upgrade);
        if let Some(look) = running.filter(|look| look.peek().is_none()) {
            return look;
        }
        let database = self.clone();
        let identities = identities.clone();
        let look = async move {
            let identity = identities.0.lock().get(&database.instance).cloned();
            let mut page = Exposition::new();
            database.observer.write(identity.as_ref(), &mut page).await;
            if uses_exporter {
                database.observer.write_exporter_metrics(&mut page).await;
            }
            Ok(MetricsEndpoint {
                content_type: Exposition::CONTENT_TYPE,
                body: page.finish().into(),
            })
        };
        let look = look.boxed().shared();
        *under_way = look.downgrade();
        look
    }
}

impl<O: fmt::Debug> fmt::Debug for MonitoredDatabase<O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.observer.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use collectors::{ConnectError, observability::ObserveError};

    use super::*;

    /// An observer that collects nothing.
    #[derive(Debug)]
    struct MockObserver;

    impl DatabaseObserver for MockObserver {
        async fn identify(&self) -> Result<ServerIdentity, ObserveError> {
            Err(ConnectError::Timeout.into())
        }

        async fn run(&self, _: &ServerIdentity, _: EventSender) {}

        async fn write(&self, _: Option<&ServerIdentity>, _: &mut Exposition) {}

        async fn write_exporter_metrics(&self, _: &mut Exposition) {}
    }

    #[test]
    fn logs_and_targets_identify_the_server() {
        let database = MonitoredDatabase {
            name: String::new(),
            instance: "postgresql://db:5432/app".to_owned(),
            provider: ProviderInfo::gcp("shop:us-central1:db"),
            observer: MockObserver,
            look: Mutex::default(),
        };
        let identity = ServerIdentity {
            id: "abc".to_owned(),
            version: "17.2".to_owned(),
        };

        let external = [Target::new([("__address__", "other:9187"), ("job", "x")])];
        let targets = database.labelled("database_observability.postgres.db", &identity, &external);
        let shown: Vec<String> = targets.iter().map(|target| format!("{target:?}")).collect();
        assert_eq!(
            shown,
            [
                "{\"__address__\": \"alloy.internal:12345\", \"__metrics_path__\": \
                 \"/api/v0/component/database_observability.postgres.db/metrics\", \"__scheme__\": \"http\", \
                 \"instance\": \"postgresql://db:5432/app\", \"job\": \"integrations/db-o11y\", \
                 \"provider_account\": \"shop\", \"provider_name\": \"gcp\", \"provider_region\": \"us-central1\", \
                 \"server_id\": \"abc\"}",
                "{\"__address__\": \"other:9187\", \"job\": \"x\", \"provider_account\": \"shop\", \
                 \"provider_name\": \"gcp\", \"provider_region\": \"us-central1\", \"server_id\": \"abc\"}",
            ]
        );

        let line = |op, time| LogLine {
            op,
            time,
            text: "x".to_owned(),
        };
        let lines = vec![line("a", Some(7)), line("b", None), line("a", Some(8))];
        let loki = database.streams(&identity, lines);
        assert_eq!(loki.streams().len(), 2);
        assert_eq!(
            loki.streams()[0].labels.to_string(),
            "{instance=\"postgresql://db:5432/app\", job=\"integrations/db-o11y\", op=\"a\", server_id=\"abc\"}"
        );
        assert!(loki.streams()[1].entries[0].timestamp_nanoseconds > 8);
    }
}
