//! The process-wide services that components use: the WAL, the memory budget, listeners and
//! metrics.

mod backend_address;
mod configured;
mod dead_letter_limits;
mod fan_out;
mod outage_log;
mod problems;
mod queue_memory;
mod queue_registry;
mod readiness;
mod remote_graph;
mod shutdown;
mod state_budget;
mod tenant_lifetime;
mod tolerance;

use std::{
    any::Any,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Semaphore, SemaphorePermit};

pub use self::tolerance::{OutageTolerance, outage_tolerance, seconds_until_backpressure};
pub use crate::batch::backend_account::BackendAccount;
pub use crate::batch::shared_log::{
    BacklogFence, SharedEndpoint, SharedLog, SharedLogSlot, UnreadData,
};
pub use backend_address::{
    AddressDifference, AddressDigest, AddressScope, BackendAddress, RecordRules, basic_user,
};
pub use configured::ConfiguredComponents;
pub(crate) use dead_letter_limits::{limit_dead_letters, limit_stored_dead_letters};
pub use fan_out::{FanOutRegistry, SharedRequest};
pub use outage_log::OutageLog;
pub use problems::{NodeProblem, ProblemId, ProblemKind, ProblemProbe, ProblemSeverity};
pub(crate) use queue_memory::{QueueCharge, QueueMemory};
pub use queue_registry::{DestinationLimits, QueueGuard, QueueLock, QueueLockRegistry};
pub use readiness::ReadinessProbe;
pub use remote_graph::{RemoteComponent, RemoteEngine, RemoteGraph, RemoteGraphHandle, RemoteLoad};
pub use shutdown::{DrainLimits, ShutdownState};
pub use state_budget::StateBudget;

use crate::{
    batch::{MemoryBudget, QueueKind},
    cluster::ClusterNode,
    ledger::Ledger,
    net::{AdminAuth, ListenerRegistry},
    storage,
    telemetry::{LiveDebugging, LogHandle, MetricsEndpoints, MetricsRegistry},
    tenancy::TenantRegistry,
    trace_tracker::TraceTracker,
};

/// The WAL creates one queue at a time, so more threads would only wait.
const CONCURRENT_OPENS: usize = 4;

/// The requests whose retries are acknowledged without being stored again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeduplicationScope {
    /// Those from another Corten, which have an ID.
    RequestIds,
    /// Also those that would inflate a total, and that no client repeats on purpose: delta points
    /// with timestamps, and spans that reach a component that counts them.
    Counted,
    /// All OTLP requests and timestamped profiles.
    All,
}

/// Handles to the process-wide services. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Services {
    shared: Arc<ServicesInner>,
    metrics: MetricsRegistry,
}

#[derive(Debug)]
struct ServicesInner {
    wal: OnceLock<wal::Wal>,
    cluster: OnceLock<ClusterNode>,
    storage: OnceLock<PathBuf>,
    deduplication: OnceLock<DeduplicationScope>,
    /// Has one reference per component that counts spans, plus one.
    span_counters: Arc<()>,
    memory: MemoryBudget,
    api_memory: MemoryBudget,
    scrape_connections: OnceLock<Arc<tokio::sync::Semaphore>>,
    queue_memory: QueueMemory,
    source_memory: MemoryBudget,
    unread_log_bytes: Counter,
    state_budget: StateBudget,
    listeners: ListenerRegistry,
    admin_auth: AdminAuth,
    remote_graph: RemoteGraph,
    ledger: Ledger,
    tenants: TenantRegistry,
    queues: QueueLockRegistry,
    open_permits: Semaphore,
    outage_log: OutageLog,
    readiness: ReadinessProbe,
    problems: ProblemProbe,
    fan_out: FanOutRegistry,
    shared_log: Arc<SharedLogSlot>,
    shutdown: ShutdownState,
    configured: ConfiguredComponents,
    shared_states: parking_lot::Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    live_debugging: LiveDebugging,
    metrics_endpoints: MetricsEndpoints,
    /// The process's registry, even if `Services::metrics` is a discarded one.
    metrics: MetricsRegistry,
    logs: LogHandle,
    trace_tracker: TraceTracker,
}

impl Services {
    /// Creates the services. The WAL is opened later, and never during validation.
    pub fn new(memory: MemoryBudget, logs: LogHandle) -> Self {
        let metrics = MetricsRegistry::default();
        metrics.collect(logs.lines().collector());
        metrics.collect(logs.spans().collector());

        let state_budget = StateBudget::default();
        let plan = memory.plan();
        let tenants = TenantRegistry::new(plan.tenant_series);
        tenants.set_state_accounts(state_budget.clone());
        memory.set_weights(tenants.weights());
        metrics.collect(Box::new(tenants.clone()));
        metrics.collect(Box::new(state_budget.clone()));

        let ledger = Ledger::new(&metrics);
        let shared = ServicesInner {
            queue_memory: QueueMemory::new(state_budget.clone()),
            state_budget,
            source_memory: MemoryBudget::new(plan.source_batches),
            unread_log_bytes: metrics.single(
                "corten_unread_log_bytes",
                "Bytes of log files and container logs that were not forwarded because a configuration change stopped their reader",
                Counter::default,
            ),
            tenants,
            scrape_connections: OnceLock::new(),
            wal: OnceLock::new(),
            cluster: OnceLock::new(),
            storage: OnceLock::new(),
            deduplication: OnceLock::new(),
            span_counters: Arc::default(),
            api_memory: MemoryBudget::new(plan.api_responses),
            listeners: ListenerRegistry::new(&metrics).with_memory(memory.clone()),
            memory,
            admin_auth: AdminAuth::default(),
            remote_graph: RemoteGraph::default(),
            shared_log: ledger.shared_log(),
            ledger,
            queues: QueueLockRegistry::default(),
            open_permits: Semaphore::new(CONCURRENT_OPENS),
            outage_log: OutageLog::default(),
            readiness: ReadinessProbe::default(),
            problems: ProblemProbe::default(),
            fan_out: FanOutRegistry::default(),
            shutdown: ShutdownState::default(),
            configured: ConfiguredComponents::default(),
            shared_states: parking_lot::Mutex::default(),
            live_debugging: LiveDebugging::default(),
            metrics_endpoints: MetricsEndpoints::default(),
            metrics: metrics.clone(),
            logs,
            trace_tracker: TraceTracker::default(),
        };
        let shared = Arc::new(shared);
        shared.ledger.set_configured_limits(Arc::downgrade(&shared));
        Self { shared, metrics }
    }

    /// The same services with a component's own metrics registry, which is removed with the
    /// component.
    #[must_use]
    pub fn for_component(&self, component: &Arc<str>) -> Self {
        Self {
            shared: self.shared.clone(),
            metrics: self.metrics.for_component(component),
        }
    }

    /// The same services with a metrics registry that is not exposed. The ledger is still exposed.
    #[must_use]
    pub fn unmeasured(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            metrics: MetricsRegistry::default(),
        }
    }

    /// The memory budget for the state of components.
    pub fn state_budget(&self) -> &StateBudget {
        &self.shared.state_budget
    }

    /// The memory that open queues use.
    pub(crate) fn queue_memory(&self) -> &QueueMemory {
        &self.shared.queue_memory
    }

    /// Installs the WAL.
    pub fn open(&self, wal: wal::Wal) {
        storage::register_metrics(&wal, &self.metrics);
        self.shared.ledger.follow(wal.clone());
        self.shared.tenants.follow(wal.clone());
        limit_stored_dead_letters(&wal);
        let is_revisions =
            |name: &str| matches!(QueueKind::parse(name), QueueKind::Revisions { .. });
        let revisions = wal.queue_names(is_revisions);
        for queue in revisions.iter().filter_map(|name| wal.find_queue(name)) {
            queue.mark_as_state();
        }
        let already = self.shared.wal.set(wal).is_err();
        debug_assert!(!already, "the WAL is opened once");
    }

    /// The WAL of the process.
    ///
    /// # Panics
    /// Before [`Services::open`]. Components access the WAL only when they run.
    pub fn wal(&self) -> &wal::Wal {
        self.shared
            .wal
            .get()
            .expect("components run only after the WAL was opened")
    }

    /// The WAL, if it has been opened.
    pub fn opened_wal(&self) -> Option<&wal::Wal> {
        self.shared.wal.get()
    }

    /// Restricts deduplication, before any component runs. Otherwise it covers all requests.
    pub fn set_deduplication(&self, scope: DeduplicationScope) {
        self.shared.deduplication.get_or_init(|| scope);
    }

    /// The requests that are deduplicated.
    pub fn deduplication(&self) -> DeduplicationScope {
        if !self.opened_wal().is_some_and(wal::Wal::remembers_requests) {
            return DeduplicationScope::RequestIds;
        }
        let scope = self.shared.deduplication.get().copied();
        scope.unwrap_or(DeduplicationScope::All)
    }

    /// Each component that counts spans holds a clone.
    pub(crate) fn span_counters(&self) -> &Arc<()> {
        &self.shared.span_counters
    }

    /// Installs the cluster node, before any component runs. Without it the node runs standalone.
    pub fn join(&self, cluster: ClusterNode) {
        let already = self.shared.cluster.set(cluster).is_err();
        debug_assert!(!already, "the cluster is joined once, before its first use");
    }

    /// This process's cluster node.
    pub fn cluster(&self) -> &ClusterNode {
        self.shared.cluster.get_or_init(ClusterNode::alone)
    }

    /// Sets the storage directory.
    pub fn set_storage(&self, directory: PathBuf) {
        self.shared.ledger.restore_pauses(&directory);
        self.shared.tenants.restore_usage(&directory);
        let already = self.shared.storage.set(directory).is_err();
        debug_assert!(!already, "the storage directory is set once");
    }

    /// The storage directory; `None` during validation.
    pub fn storage(&self) -> Option<&Path> {
        self.shared.storage.get().map(PathBuf::as_path)
    }

    /// The memory budget for data in flight.
    pub fn memory(&self) -> &MemoryBudget {
        &self.shared.memory
    }

    /// The memory budget for the responses of discovery and cloud exporters. It is separate, so that
    /// clients cannot make them fail, and a long listing cannot make receivers refuse data.
    pub fn api_memory(&self) -> &MemoryBudget {
        &self.shared.api_memory
    }

    /// The budget for large batches from files and container logs. It is separate from the budget
    /// for requests, because a blocked pipeline holds its batches indefinitely.
    pub fn source_memory(&self) -> &MemoryBudget {
        &self.shared.source_memory
    }

    /// The listening sockets, which stay open across reloads.
    pub fn listeners(&self) -> &ListenerRegistry {
        &self.shared.listeners
    }

    /// One permit for each connection that may stay open between scrapes.
    pub fn scrape_connections(&self) -> Arc<tokio::sync::Semaphore> {
        /// The HTTP and TLS buffers of a connection that has received a large response.
        const CONNECTION_BYTES: u64 = 96 << 10;
        let bytes = self.memory().plan().scrape_connections;
        let permits = (bytes / CONNECTION_BYTES).min(1 << 20) as usize;
        let create = || Arc::new(tokio::sync::Semaphore::new(permits));
        self.shared.scrape_connections.get_or_init(create).clone()
    }

    /// The TLS and authentication settings of the admin server.
    pub fn admin_auth(&self) -> &AdminAuth {
        &self.shared.admin_auth
    }

    /// Runs the configuration that `remotecfg` fetches.
    pub fn remote_graph(&self) -> &RemoteGraph {
        &self.shared.remote_graph
    }

    /// The counts of accepted, refused, delivered and dropped items.
    pub fn ledger(&self) -> &Ledger {
        &self.shared.ledger
    }

    /// The limits and usage of tenants.
    pub fn tenants(&self) -> &TenantRegistry {
        &self.shared.tenants
    }

    /// The running destinations and the locks of their queues.
    pub fn queues(&self) -> &QueueLockRegistry {
        &self.shared.queues
    }

    /// Hold the result while a blocking thread opens a tenant's stored state. Otherwise, tenants that
    /// start together get one thread each.
    pub async fn acquire_open_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.shared.open_permits.acquire().await.ok()
    }

    /// Limits the messages that every tenant's queue would log during an outage.
    pub fn outage_log(&self) -> &OutageLog {
        &self.shared.outage_log
    }

    /// The readiness of the process.
    pub fn readiness(&self) -> &ReadinessProbe {
        &self.shared.readiness
    }

    /// The destinations that receive the same requests.
    pub fn fan_out(&self) -> &FanOutRegistry {
        &self.shared.fan_out
    }

    /// The problems of the node, as `corten status` lists them.
    pub fn problems(&self) -> &ProblemProbe {
        &self.shared.problems
    }

    /// The replicated log that replaces the WAL as the queue of destinations, if there is one.
    pub fn shared_log(&self) -> &SharedLogSlot {
        &self.shared.shared_log
    }

    /// The drain state of the process.
    pub fn shutdown(&self) -> &ShutdownState {
        &self.shared.shutdown
    }

    /// The IDs in the running configurations.
    pub fn configured(&self) -> &ConfiguredComponents {
        &self.shared.configured
    }

    /// State that all components share. There is one value per type, which starts as the default.
    pub fn shared_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut states = self.shared.shared_states.lock();
        for state in states.iter() {
            if let Ok(state) = Arc::clone(state).downcast::<T>() {
                return state;
            }
        }
        let state = Arc::new(T::default());
        states.push(state.clone());
        state
    }

    /// Whether live debugging is enabled.
    pub fn live_debugging(&self) -> &LiveDebugging {
        &self.shared.live_debugging
    }

    /// The metrics endpoints of exporter components.
    pub fn metrics_endpoints(&self) -> &MetricsEndpoints {
        &self.shared.metrics_endpoints
    }

    /// Tracks which components recent traces passed through.
    pub fn trace_tracker(&self) -> &TraceTracker {
        &self.shared.trace_tracker
    }

    /// The process's own logs.
    pub fn logs(&self) -> &LogHandle {
        &self.shared.logs
    }

    /// The registry behind `/metrics`.
    pub fn process_metrics(&self) -> &MetricsRegistry {
        &self.shared.metrics
    }

    /// The bytes that log readers left unread because the configuration changed. The counter belongs to
    /// the process, because the metrics of a removed component disappear.
    pub fn unread_log_bytes(&self) -> &Counter {
        &self.shared.unread_log_bytes
    }

    /// The registry for a component's own metrics.
    pub fn metrics(&self) -> &MetricsRegistry {
        &self.metrics
    }
}
