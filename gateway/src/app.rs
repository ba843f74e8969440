//! The running gateway, which `corten run` builds and the admin server operates on.

mod certificates;
mod diagnostics;
mod label_sets;
mod observe;
mod orphans;
pub mod problems;
mod process;
mod profile;
mod rates;
mod remote;
mod shutdown;
pub mod trial;
mod utilization;
mod validation;
mod writer_cpu;

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use sha2::{Digest, Sha256};
use syntax::{Diagnostics, SourceFile};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    diagnostics::{redact_messages, render_redacted},
    validation::check_with_queries,
};
pub use self::{shutdown::DecommissionError, validation::check};
use crate::{
    alloy,
    batch::{Batch, QueueKey},
    cluster::{HandlerGuard, Load},
    delivery::HandoffInbox,
    error::CommandError,
    graph::{BindPolicy, ComponentPort, Definition, Engine, ReloadSummary, Stability},
    label_sets::LabelSetTracker,
    query_check::NodeQueries,
    registry,
    services::Services,
    source_map,
    telemetry::build_info,
    usage::UsageTracker,
};

/// How often this node gossips its load.
const LOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The ID prefix of components in the remote configuration.
pub const REMOTE: &str = "remotecfg";

/// Reads the configuration files at each load.
pub type ReadSources = Box<dyn Fn() -> Result<Vec<SourceFile>, CommandError> + Send + Sync>;

/// The running gateway.
pub struct App {
    engine: Engine,
    /// The graph of the remote configuration.
    remote: Arc<Engine>,
    services: Services,
    sources: ReadSources,
    ready: AtomicBool,
    started: tokio::time::Instant,
    /// The unset variables of a Collector configuration. The conversion has replaced them, so the
    /// graph does not show which components depend on them.
    unset_in_conversion: Mutex<Option<String>>,
    /// Serialises loads. It is true once shutdown has begun, because a load would restart the
    /// graph.
    stopped: tokio::sync::Mutex<bool>,
    /// Cancels a load in progress at shutdown.
    stopping: CancellationToken,
    /// Serialises decommissions and the shutdown.
    components_stopped: tokio::sync::Mutex<bool>,
    /// The namespace and name of the StatefulSet that this node's pod belongs to.
    stateful_set: Option<(String, String)>,
    /// Whether the pod only restarts. The `preStop` hook and the stop signal must agree on it.
    is_restart: tokio::sync::OnceCell<bool>,
    inbox: HandoffInbox,
    _inbox_handler: HandlerGuard,
    loads: Arc<ConfigLoadMetrics>,
    /// The input rate of each component.
    flow: rates::ComponentRates,
    label_sets: LabelSetTracker,
    /// The data volume sent to each destination, by origin.
    usage: Arc<UsageTracker>,
    /// The queries against which the cost page checks its rules.
    queries: NodeQueries,
}

impl App {
    /// Creates a gateway without a configuration.
    pub fn new(services: Services, stability: Stability, sources: ReadSources) -> Self {
        let engine = Engine::new(*registry::REGISTRY, stability, services.clone());
        let loads = Arc::new(ConfigLoadMetrics::new(services.cluster().cluster_name()));
        services.metrics().collect(Box::new(loads.clone()));
        services
            .metrics()
            .collect(Box::new(process::ProcessCollector::new()));
        services
            .metrics()
            .collect(Box::new(certificates::CertificateCollector));

        let ready = AtomicBool::new(false);
        let stopped = tokio::sync::Mutex::default();
        let remote = Arc::new(engine.sibling(REMOTE));
        remote::install(&remote, &services);
        let inbox = HandoffInbox::new(&services);
        let usage = Arc::new(UsageTracker::default());
        let sent_data = services.shared_state::<crate::graph::SentDataSlot>();
        let _ = sent_data.0.set(usage.clone());
        Self {
            engine,
            remote,
            services,
            sources,
            ready,
            started: tokio::time::Instant::now(),
            unset_in_conversion: Mutex::default(),
            stopped,
            stopping: CancellationToken::new(),
            components_stopped: tokio::sync::Mutex::default(),
            stateful_set: None,
            is_restart: tokio::sync::OnceCell::new(),
            _inbox_handler: inbox.serve_peers(),
            inbox,
            loads,
            flow: rates::ComponentRates::default(),
            label_sets: LabelSetTracker::default(),
            usage,
            queries: NodeQueries::default(),
        }
    }

    /// Sets the files and directories of `--queries`.
    pub fn with_queries(mut self, paths: Vec<PathBuf>) -> Self {
        self.queries = NodeQueries::new(paths);
        self
    }

    pub(crate) fn queries(&self) -> &NodeQueries {
        &self.queries
    }

    /// Sets the timeouts of shutdown and reload. A component has `deadline` to stop. At shutdown it
    /// first has `drain` to deliver its queues, or `stall` if it makes no progress.
    pub fn stopping_within(
        mut self,
        deadline: Duration,
        drain: Duration,
        stall: Option<Duration>,
    ) -> Self {
        let engine = self.engine.stopping_within(deadline);
        self.engine = engine.draining_for(drain).with_stall_timeout(stall);
        self.remote = Arc::new(self.engine.sibling(REMOTE));
        remote::install(&self.remote, &self.services);
        self
    }

    /// The component graph.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The graph of the remote configuration.
    pub fn remote(&self) -> &Engine {
        &self.remote
    }

    /// The graph that contains the component with this ID.
    pub fn graph_of(&self, id: &str) -> &Engine {
        if is_remote(id) {
            &self.remote
        } else {
            &self.engine
        }
    }

    /// The input of a component in either graph.
    pub async fn port(&self, id: &str) -> Option<Arc<ComponentPort>> {
        self.graph_of(id).port(id).await
    }

    /// The data volume sent to each destination, by origin.
    pub fn usage(&self) -> &UsageTracker {
        &self.usage
    }

    /// The process-wide services.
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Checks that the gateway accepts data: the first load succeeded, its listeners are bound, and
    /// shutdown has not begun.
    ///
    /// A listener that cannot be bound at startup keeps retrying, and the gateway is ready once it
    /// succeeds. Other failures affect only health. Otherwise a load balancer would remove all
    /// gateways during a backend outage, and lose data that their WALs could hold.
    ///
    /// # Errors
    /// The reason why the gateway is not ready.
    pub async fn readiness(&self) -> Result<(), NotReadyError> {
        if !self.ready.load(Ordering::Relaxed) {
            return Err(NotReadyError::NotRunning);
        }
        if let Some(cluster_status) = self.services.cluster().status()
            && cluster_status.superseded
        {
            return Err(NotReadyError::Superseded);
        }
        if let Some(fault) = self.services.cluster().gossip_fault() {
            return Err(NotReadyError::NoGossip(fault));
        }
        if let Some(reason) = self.services.cluster().withdrawal() {
            return Err(NotReadyError::Withdrawn(reason));
        }
        let missing = self.engine.not_listening().await;
        if missing.is_empty() {
            return Ok(());
        }
        Err(NotReadyError::NotListening(missing))
    }

    /// Makes [`App::readiness`] available to components.
    pub fn publish_readiness(self: &Arc<Self>) {
        let app = Arc::downgrade(self);
        self.services.readiness().install(move || {
            let app = app.upgrade();
            Box::pin(async move {
                match app {
                    Some(app) => app.readiness().await.is_ok(),
                    None => false,
                }
            })
        });
    }

    /// The error of the last load, if it failed.
    pub fn load_fault(&self) -> Option<String> {
        self.loads.fault()
    }

    /// The definition of a component type.
    pub fn definition(name: &str) -> Option<&'static Definition> {
        registry::REGISTRY.definition(name)
    }

    /// Formats a batch for live debugging.
    pub fn describe(batch: &Batch) -> String {
        registry::describe(batch)
    }

    /// The WAL's problems: why it refuses writes, and corruption found since the start. Corruption
    /// is reported until the process exits, because the lost data does not come back.
    pub fn log_problems(&self) -> Vec<String> {
        self.services.wal().problems()
    }

    /// Reads the configuration and replaces the running one. Waits a few seconds at most for the
    /// components to start; [`App::readiness`] reports the result.
    ///
    /// # Errors
    /// If the configuration is unreadable or invalid, or a reload cannot bind a listener. Nothing
    /// changes then.
    pub async fn load(&self) -> Result<(), LoadError> {
        let stopped = self.stopped.lock().await;
        if *stopped {
            return Err(LoadError::Stopping);
        }

        // Fetching modules can take minutes, and nothing changes until it is done, so it can be
        // cancelled.
        let result = self
            .stopping
            .run_until_cancelled(self.read_and_load())
            .await;
        let result = result.ok_or(LoadError::Stopping)?;
        match &result {
            Ok(hash) => self.loads.succeeded(hash),
            Err(error) => self.loads.failed(error),
        }
        drop(stopped);
        self.refresh_label_sets().await;

        let cluster = self.services.cluster();
        cluster.set_configuration(&result?).await;
        // Without the lock, so that shutdown does not wait for this.
        self.engine.settle().await;
        self.services.admin_auth().configured();
        self.services.logs().lines().configured();

        let stopped = self.stopped.lock().await;
        if !*stopped {
            cluster.activate().await;
        }
        self.ready.store(!*stopped, Ordering::Relaxed);
        Ok(())
    }

    /// Like [`App::load`], and logs each error.
    ///
    /// # Errors
    /// As [`App::load`].
    pub async fn reload(&self) -> Result<(), LoadError> {
        let result = self.load().await;
        match &result {
            Ok(()) => {}
            Err(error @ (LoadError::Stopping | LoadError::Unreadable(_))) => {
                tracing::error!("{error}");
            }
            Err(LoadError::Wrong(diagnostics)) => {
                for line in diagnostic_lines(diagnostics) {
                    tracing::error!("{line}");
                }
            }
        }
        if matches!(result, Err(LoadError::Unreadable(_) | LoadError::Wrong(_))) {
            tracing::error!("failed to reload the configuration; the previous one keeps running");
        }
        result
    }

    async fn read_and_load(&self) -> Result<String, LoadError> {
        let files = (self.sources)().map_err(LoadError::Unreadable)?;
        // Removing the `remotecfg` block also frees the ports of the remote configuration.
        let mut released = self.remote.listen_addresses().await;
        if !released.is_empty() && files.iter().any(has_remotecfg) {
            released.clear();
        }
        let policy = if self.loads.hash.lock().is_none() {
            BindPolicy::Retry
        } else {
            BindPolicy::Require {
                released: &released,
            }
        };

        let loaded = self.engine.load_with(&files, policy).await;
        let loaded = loaded.map_err(|mut diagnostics| {
            diagnostics = alloy::annotate(&files, diagnostics);
            diagnostics.sort();
            LoadError::Wrong(source_map::relocate(&diagnostics))
        })?;
        *self.unset_in_conversion.lock() = files
            .iter()
            .find_map(source_map::unset_variables)
            .map(str::to_owned);
        log_reload(&loaded, "configuration loaded");
        self.warn_about_orphans().await;
        Ok(hash_files(&files))
    }

    /// Logs how much data is still queued, and where. Call it after [`App::drain`].
    pub fn log_remaining_data(&self) {
        let mut pending: BTreeMap<String, u64> = BTreeMap::new();
        for queue in self
            .services
            .wal()
            .queues()
            .iter()
            .filter(|queue| queue.items > 0)
        {
            if let Some((destination, _)) = QueueKey::parse(&queue.name) {
                *pending.entry(destination.to_owned()).or_default() += queue.items;
            }
        }

        let items_in_kafka = self.services.shared_log().items_left();
        if let Some(items @ 1..) = items_in_kafka {
            tracing::warn!(
                items,
                "undelivered data remains in Kafka for the next owner of this node's partitions"
            );
        }
        if pending.is_empty() {
            return match items_in_kafka {
                Some(_) => tracing::info!("stopped; the local WAL is empty"),
                None => tracing::info!("stopped; no data remains queued"),
            };
        }
        let items: u64 = pending.values().sum();
        let queues = pending
            .iter()
            .map(|(destination, items)| format!("{destination}: {items}"));
        let queues = queues.collect::<Vec<_>>().join(", ");
        let path = self
            .services
            .storage()
            .map(|path| path.display().to_string());
        tracing::warn!(
            items,
            queues,
            path,
            "stopped; undelivered data remains in the WAL and is sent at the next start"
        );
    }

    /// Periodically gossips this node's load.
    pub async fn report_load(&self) {
        loop {
            tokio::time::sleep(LOAD_INTERVAL).await;
            let memory = self.services.memory();
            let percent = memory.used().saturating_mul(100) / memory.limit().max(1);
            let load = Load {
                owed_bytes: self.services.wal().room().0,
                memory_percent: u8::try_from(percent).unwrap_or(u8::MAX),
            };
            self.services.cluster().set_load(load).await;
        }
    }
}

/// Whether an ID belongs to the remote configuration.
fn is_remote(id: &str) -> bool {
    id.split_once('/').is_some_and(|(first, _)| first == REMOTE)
}

fn has_remotecfg(file: &SourceFile) -> bool {
    let (file, _) = syntax::parse(file);
    file.body
        .blocks()
        .any(|block| block.name.dotted() == REMOTE)
}

fn log_reload(loaded: &ReloadSummary, message: &str) {
    for line in diagnostic_lines(&source_map::relocate(&loaded.warnings)) {
        tracing::warn!("{line}");
    }
    tracing::info!(
        started = loaded.started.len(),
        replaced = loaded.replaced.len(),
        stopped = loaded.stopped.len(),
        kept = loaded.unchanged,
        updated = loaded.updated.len(),
        "{message}"
    );
}

/// Formats each diagnostic as one line.
fn diagnostic_lines(diagnostics: &Diagnostics) -> impl Iterator<Item = String> {
    diagnostics.iter().map(|diagnostic| {
        let at = diagnostic.file.position(diagnostic.span.start);
        let file = diagnostic.file.name();
        let message = crate::telemetry::redact::text(&diagnostic.message);
        format!("{file}:{}:{}: {message}", at.line, at.column)
    })
}

/// The most errors that are reported to the remote configuration server.
const MISTAKES_MAX: usize = 20;

/// Formats the diagnostics as one line for the remote configuration server.
fn summarize_diagnostics(diagnostics: &Diagnostics) -> String {
    let mut all = diagnostic_lines(diagnostics);
    let mut text = all
        .by_ref()
        .take(MISTAKES_MAX)
        .collect::<Vec<_>>()
        .join("; ");
    let more = all.count();
    if more > 0 {
        let _ = write!(text, "; and {more} more");
    }
    text
}

/// Why a configuration was not loaded.
#[derive(Debug)]
pub enum LoadError {
    /// The gateway is shutting down.
    Stopping,
    /// A file cannot be read; the message names it.
    Unreadable(CommandError),
    /// The configuration is invalid.
    Wrong(Diagnostics),
}

impl fmt::Display for LoadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopping => formatter.write_str(
                "the gateway is stopping and cannot load a configuration; restart it instead",
            ),
            Self::Unreadable(reason) => write!(formatter, "{reason}"),
            Self::Wrong(diagnostics) => {
                formatter.write_str(render_redacted(diagnostics).trim_end())
            }
        }
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Unreadable(error) => Some(&**error),
            Self::Stopping | Self::Wrong(_) => None,
        }
    }
}

/// Why the gateway is not ready.
#[derive(Debug, thiserror::Error)]
pub enum NotReadyError {
    /// The gateway is starting or stopping.
    #[error("the first configuration is not loaded yet, or the gateway is stopping")]
    NotRunning,
    /// Another process uses this node's name.
    #[error(
        "another process has joined the cluster with this node's name and taken over its work; \
         stop one of them or change --cluster.node-name"
    )]
    Superseded,
    /// The node receives no gossip. Holds the likely cause.
    #[error("this node receives no gossip from its cluster: {0}")]
    NoGossip(String),
    /// The node cannot serve its keys, and other members can. Holds the reason.
    #[error("this node has withdrawn from the cluster's ring: {0}")]
    Withdrawn(String),
    /// Components cannot listen. Holds one message for each.
    #[error("some components failed to start and are retrying: {}", .0.join("; "))]
    NotListening(Vec<String>),
}

/// The SHA-256 of all files, in order.
fn hash_files(files: &[SourceFile]) -> String {
    let mut sum = Sha256::new();
    for file in files {
        sum.update(source_map::identity(file));
    }
    format!("{:x}", sum.finalize())
}

/// The build information, under Alloy's label names.
fn build_labels() -> [(&'static str, &'static str); 4] {
    [
        ("goarch", std::env::consts::ARCH),
        ("goos", std::env::consts::OS),
        ("revision", build_info::commit()),
        ("version", build_info::VERSION),
    ]
}

/// The state behind the `corten_config_*` metrics.
#[derive(Debug)]
struct ConfigLoadMetrics {
    /// The cluster name, which Alloy exposes as a label of the configuration hash.
    cluster: String,
    hash: Mutex<Option<String>>,
    succeeded_at: AtomicU64,
    last_succeeded: AtomicBool,
    failures: AtomicU64,
    /// The error of the last load, if it failed.
    fault: Mutex<Option<String>>,
}

impl ConfigLoadMetrics {
    fn new(cluster: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            hash: Mutex::default(),
            succeeded_at: AtomicU64::new(0),
            last_succeeded: AtomicBool::new(false),
            failures: AtomicU64::new(0),
            fault: Mutex::default(),
        }
    }

    fn succeeded(&self, hash: &str) {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        *self.hash.lock() = Some(hash.to_owned());
        self.succeeded_at.store(now.as_secs(), Ordering::Relaxed);
        self.last_succeeded.store(true, Ordering::Relaxed);
        *self.fault.lock() = None;
    }

    fn failed(&self, error: &LoadError) {
        let fault = match error {
            LoadError::Wrong(diagnostics) => summarize_diagnostics(diagnostics),
            other => other.to_string(),
        };
        *self.fault.lock() = Some(fault);
        self.last_succeeded.store(false, Ordering::Relaxed);
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }
}

impl Collector for ConfigLoadMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let hash = self.hash.lock().clone();
        let mut family = encoder.encode_descriptor(
            "corten_config_hash",
            "Hash of the running configuration",
            None,
            MetricType::Gauge,
        )?;
        if let Some(hash) = &hash {
            let labels = [("cluster_name", &self.cluster), ("sha256", hash)];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
        }

        let mut family = encoder.encode_descriptor(
            "corten_build_info",
            "Build information in labels; the value is always 1",
            None,
            MetricType::Gauge,
        )?;
        let labels = build_labels();
        ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;

        let mut gauge = |name, help, value: f64| {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
        };
        gauge(
            "corten_config_last_load_successful",
            "Whether the last configuration load succeeded",
            f64::from(u8::from(self.last_succeeded.load(Ordering::Relaxed))),
        )?;
        gauge(
            "corten_config_last_load_success_timestamp_seconds",
            "Time of the last successful configuration load, in seconds since the Unix epoch",
            self.succeeded_at.load(Ordering::Relaxed) as f64,
        )?;
        ConstCounter::new(self.failures.load(Ordering::Relaxed)).encode(encoder.encode_descriptor(
            "corten_config_load_failures",
            "Number of failed configuration loads",
            None,
            MetricType::Counter,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batch::MemoryBudget, telemetry::LogHandle};

    #[tokio::test]
    async fn load_is_refused_during_shutdown() {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        let text = "otelcol.exporter.debug \"d\" { }";
        let sources = move || Ok(vec![SourceFile::new("test.alloy", text)]);
        let app = App::new(services, Stability::Experimental, Box::new(sources));
        app.load().await.unwrap();
        app.readiness().await.unwrap();
        app.drain().await;
        assert!(matches!(app.reload().await, Err(LoadError::Stopping)));
        assert!(app.engine().view().await.is_empty());
        assert!(app.readiness().await.is_err());
    }
}
