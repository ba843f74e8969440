//! Loads configurations and keeps the graph running.

mod change;
mod data_files;
mod detail;
mod draining;
mod follow;
mod inspect;
mod listeners;
mod load;
mod readers;
mod removed;
mod revisions;
mod routes;
mod values;
mod variables;
mod view;

use std::{sync::Arc, time::Duration};

use indexmap::IndexMap;
use syntax::{
    Diagnostics, SourceFile,
    stdlib::{Elsewhere, Environment, Library, System},
};
use tokio::{
    sync::{Mutex, Notify, mpsc},
    time::{Instant, sleep},
};
use tokio_util::task::TaskTracker;

pub use detail::NodeDetail;
pub(super) use follow::expression_scope;
pub use inspect::InspectedComponent;
pub use listeners::BindPolicy;
pub use load::ReloadSummary;
pub(super) use revisions::RevisionLoader;
pub use values::{BlockSource, ComponentValues};
pub use view::{NodeKind, NodeView};

use super::{
    ComponentPort, ComponentRegistry, Stability, TestMode, TestRole,
    export::{ExportPublisher, PublishedExports},
    metrics::EngineMetrics,
    node::GraphNode,
    plan::PlanSettings,
    supervise::StartState,
};
use crate::{
    batch::Consumer,
    boxed,
    services::{DrainLimits, Services},
};
use draining::{DrainingComponents, in_turn, pending_queues};
use readers::GraphReaders;

/// How long a load waits for its components to start. A listener opens or fails well within this
/// time.
const SETTLE_MAX: Duration = Duration::from_secs(5);

/// The default time that a component may take to stop, as in Alloy.
const STOP_DEADLINE: Duration = Duration::from_secs(600);

/// How often a draining component's queue is checked.
const DRAIN_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum time that a removed processor gets at shutdown to flush into its outputs. After a
/// restart, no component would read its queue.
const REMOVED_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// A component graph.
///
/// A process can run several independent graphs, each with its own configuration. All but the first
/// have a prefix on their IDs.
#[derive(Debug)]
pub struct Engine {
    settings: PlanSettings,
    /// The prefix of its node IDs; empty for the main graph.
    prefix: Arc<str>,
    services: Services,
    state: Arc<Mutex<EngineState>>,
    /// Held for a whole graph change, during which the state remains readable.
    changing: Mutex<()>,
    /// Notified when a graph change is pending that no reload triggered.
    changed: Notify,
    /// The tasks that stop removed components.
    leaving: TaskTracker,
    stop_deadline: Duration,
    /// How long components keep delivering pending data at shutdown.
    drain_timeout: Duration,
    /// How long the drain waits for a component that delivers nothing.
    stall_timeout: Option<Duration>,
    metrics: EngineMetrics,
    publisher: ExportPublisher,
    published: Mutex<mpsc::UnboundedReceiver<PublishedExports>>,
    /// Set under `corten test`.
    test_mode: Option<TestMode>,
}

/// The running nodes and their source files.
#[derive(Debug, Default)]
struct EngineState {
    files: Arc<[SourceFile]>,
    nodes: Nodes,
    leaving: DrainingComponents,
    readers: GraphReaders,
}

/// Nodes in dependency order.
pub(super) type Nodes = IndexMap<Arc<str>, GraphNode>;

impl Engine {
    /// Creates an engine with an empty graph.
    pub fn new(
        registry: impl Into<ComponentRegistry>,
        stability: Stability,
        services: Services,
    ) -> Self {
        let settings = PlanSettings {
            registry: registry.into(),
            stability,
            library: standard_library(),
        };
        let engine_metrics = EngineMetrics::new(services.metrics(), Arc::default());
        Self::from_parts(settings, engine_metrics, services)
    }

    fn from_parts(
        settings: PlanSettings,
        engine_metrics: EngineMetrics,
        services: Services,
    ) -> Self {
        let (publisher, published) = ExportPublisher::new(engine_metrics.waiting().clone());
        Self {
            settings,
            prefix: engine_metrics.graph().clone(),
            services,
            state: Arc::default(),
            changing: Mutex::default(),
            changed: Notify::new(),
            leaving: TaskTracker::new(),
            stop_deadline: STOP_DEADLINE,
            drain_timeout: Duration::ZERO,
            stall_timeout: None,
            metrics: engine_metrics,
            publisher,
            published: Mutex::new(published),
            test_mode: None,
        }
    }

    /// Creates another engine with the same rules for a separate configuration. Its IDs start with
    /// `prefix` and a slash, which keeps its queues and metrics distinct. It does not allow
    /// configuration blocks, which apply to the whole process.
    #[must_use]
    pub fn sibling(&self, prefix: &str) -> Self {
        let settings = self.settings.clone();
        let services = self.services.clone();
        let sibling = Self::from_parts(settings, self.metrics.for_graph(&prefix.into()), services);
        sibling
            .stopping_within(self.stop_deadline)
            .draining_for(self.drain_timeout)
            .with_stall_timeout(self.stall_timeout)
    }

    /// Puts the engine in test mode.
    #[must_use]
    pub fn with_test_mode(mut self, test_mode: TestMode) -> Self {
        self.settings.library = test_mode.library.clone();
        self.services.shared_log().disable();
        self.test_mode = Some(test_mode);
        self
    }

    /// Sets how long a component may take to stop before it is aborted.
    #[must_use]
    pub fn stopping_within(mut self, deadline: Duration) -> Self {
        self.stop_deadline = deadline;
        self
    }

    /// Sets how long components keep delivering pending data at shutdown.
    #[must_use]
    pub fn draining_for(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Ends a component's drain early if it has delivered nothing for this long.
    #[must_use]
    pub fn with_stall_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.stall_timeout = timeout;
        self
    }

    /// Validates a configuration by building all components, without side effects, and dropping
    /// them.
    ///
    /// A component is not built if it depends on a missing file or, with the [`checking_library`],
    /// an unset environment variable. Only the types of its exports are known then, so a
    /// configuration can be validated on a host where it does not run.
    pub fn check(
        registry: impl Into<ComponentRegistry>,
        stability: Stability,
        library: &Library,
        files: &[SourceFile],
    ) -> Diagnostics {
        Self::inspect(registry.into(), stability, library, files, &mut |_| {})
    }

    /// Waits, with a timeout, until every component has started or failed. One that waits for its
    /// predecessor may take longer, and the predecessor's listener stays open until then.
    #[boxed]
    pub async fn settle(&self) {
        let watches: Vec<_> = {
            let state = self.state.lock().await;
            state
                .nodes
                .values()
                .filter_map(GraphNode::start_watch)
                .collect()
        };

        let settled = watches.into_iter().map(|mut start| async move {
            // An error means that the component is gone.
            let _ = start.wait_for(|start| *start != StartState::Pending).await;
        });
        let _ = tokio::time::timeout(SETTLE_MAX, futures::future::join_all(settled)).await;
    }

    /// The components with listeners that failed to start and are retrying, with their errors.
    #[boxed]
    pub async fn not_listening(&self) -> Vec<String> {
        let state = self.state.lock().await;
        let failed = |node: &GraphNode| match &*node.start_watch()?.borrow() {
            StartState::Failed(reason) => Some(format!("{}: {reason}", node.planned.id)),
            StartState::Pending | StartState::Done => None,
        };
        let servers = state
            .nodes
            .values()
            .filter(|node| !node.listen_addresses().is_empty());
        servers.filter_map(failed).collect()
    }

    /// Stops all components, sources first, so that their data can still flow downstream. A
    /// component stops after those that reference it, and after its queue is delivered or the drain
    /// timeout expires. Independent components stop concurrently. This also waits for components
    /// that a reload removed.
    #[boxed]
    pub async fn stop(&self) {
        self.stop_draining_at_most(Duration::MAX).await;
    }

    /// Like [`Engine::stop`], with an upper limit on the drain timeout for as long as another
    /// cluster member stays.
    #[boxed]
    pub async fn stop_draining_at_most(&self, drain_max: Duration) {
        // Sources still write to the shared log after its block has stopped.
        let _shared_log = self.services.shared_log().get();
        let started_at = Instant::now();
        self.services.shutdown().begin(DrainLimits {
            started_at,
            timeout: self.limit_drain_timeout(drain_max),
            stall_timeout: self.stall_timeout,
        });
        let EngineState {
            mut nodes, leaving, ..
        } = std::mem::take(&mut *self.state.lock().await);

        let removed = &leaving.rejoin(&mut nodes);
        let must_flush = removed
            .iter()
            .any(|id| !pending_queues(&self.services, id).is_empty());
        if must_flush || !self.drain_timeout.is_zero() {
            self.services.shutdown().begin_drain();
        }

        self.metrics.running(Vec::new());

        let stops = in_turn(nodes)
            .into_iter()
            .map(|(id, node, turn)| async move {
                turn.wait().await;
                // Data that was queued for it before a reload may be flushed only now.
                let drain_timeout = self.limit_drain_timeout(drain_max);
                let hold_max = drain_timeout.saturating_add(REMOVED_FLUSH_TIMEOUT);
                while node.is_held() && started_at.elapsed() < hold_max {
                    sleep(DRAIN_INTERVAL).await;
                }
                if removed.contains(&id) {
                    self.flush_removed(&id).await;
                }
                self.drain(&id, started_at, drain_max).await;
                node.stop(self.stop_deadline).await;
                drop(turn);
            });
        futures::future::join_all(stops.collect::<Vec<_>>()).await;

        self.leaving.close();
        self.leaving.wait().await;
        self.announce_routes(&Nodes::new());
    }

    fn limit_drain_timeout(&self, drain_max: Duration) -> Duration {
        if drain_max < self.drain_timeout && !self.services.cluster().active_peers().is_empty() {
            drain_max
        } else {
            self.drain_timeout
        }
    }

    async fn flush_removed(&self, component: &str) {
        let deadline = Instant::now() + REMOVED_FLUSH_TIMEOUT;
        while Instant::now() < deadline && !pending_queues(&self.services, component).is_empty() {
            sleep(DRAIN_INTERVAL).await;
        }
    }

    /// Waits until a component's queues are empty, apart from paused ones, or its drain timeout ends.
    async fn drain(&self, component: &str, started_at: Instant, drain_max: Duration) {
        let own_timeout = self.services.shutdown().timeout_of(component);
        let timeout = || own_timeout.unwrap_or_else(|| self.limit_drain_timeout(drain_max));
        let stall_timeout = self.stall_timeout.filter(|_| own_timeout.is_none());
        let paused = self.services.ledger().paused_queues();
        let mut lowest_pending = u64::MAX;
        let mut progressed_at = Instant::now();

        while started_at.elapsed() < timeout() {
            let queues = pending_queues(&self.services, component).into_iter();
            let running =
                queues.filter(|(destination, _)| paused.find_pause(destination).is_none());
            let pending: u64 = running.map(|(_, items)| items).sum();
            if pending < lowest_pending {
                lowest_pending = pending;
                progressed_at = Instant::now();
            }
            if pending == 0 || stall_timeout.is_some_and(|limit| progressed_at.elapsed() >= limit) {
                return;
            }
            sleep(DRAIN_INTERVAL).await;
        }
    }

    /// The removed components that are still delivering their queues.
    #[boxed]
    pub async fn leaving(&self) -> Vec<Arc<str>> {
        self.state.lock().await.leaving.ids()
    }

    /// A node's behaviour, which differs only in test mode.
    fn test_role(&self, node: &GraphNode) -> TestRole {
        let test_mode = self.test_mode.as_ref();
        test_mode.map_or(TestRole::Runs, |mode| (mode.part)(&node.planned.name()))
    }

    /// Redirects the input of a component that is only built ([`TestRole::Mocked`]).
    #[boxed]
    pub async fn mock_component(&self, id: &str, consumer: Arc<dyn Consumer>) {
        let state = self.state.lock().await;
        let runtime = state.nodes.get(id).and_then(|node| node.work.as_ref());
        if let Some(runtime) = runtime {
            runtime.port.set_consumer(Some(consumer));
        }
    }

    /// The input of a component, if it exists.
    #[boxed]
    pub async fn port(&self, id: &str) -> Option<Arc<ComponentPort>> {
        let state = self.state.lock().await;
        Some(state.nodes.get(id)?.work.as_ref()?.port.clone())
    }
}

/// The functions available to expressions.
pub fn standard_library() -> Library {
    build_library(System)
}

/// Like [`standard_library`], for validating a configuration that may run on another host.
pub fn checking_library() -> Library {
    build_library(Elsewhere)
}

fn build_library(environment: impl Environment + 'static) -> Library {
    Library::new(Arc::new(environment), env!("CARGO_PKG_VERSION"))
}
