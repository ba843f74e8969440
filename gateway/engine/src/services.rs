//! What the process offers to all components: the log, the memory budget, the listeners, metrics.

mod beside;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

pub use beside::{Beside, BesideHold, RunBeside, Running};

use crate::{
    batch::MemoryBudget,
    cluster::ClusterNode,
    ledger::Ledger,
    net::{AdminAuth, Listeners},
    storage,
    telemetry::{LiveDebugging, Logs, Metrics, MetricsEndpoints},
    trail::Trail,
};

/// Handles to what exists once in the process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Services {
    shared: Arc<Shared>,
    metrics: Metrics,
}

#[derive(Debug)]
struct Shared {
    log: OnceLock<wal::Log>,
    tier: OnceLock<ClusterNode>,
    storage: OnceLock<PathBuf>,
    memory: MemoryBudget,
    listeners: Listeners,
    gate: AdminAuth,
    beside: Beside,
    ledger: Ledger,
    live_debugging: LiveDebugging,
    metrics_endpoints: MetricsEndpoints,
    /// Of the process, also for those whose own metrics nobody wants to see.
    metrics: Metrics,
    logs: Logs,
    trail: Trail,
}

impl Services {
    /// Services around a memory budget; the log is opened later, and never where a configuration
    /// is only checked.
    pub fn new(memory: MemoryBudget, logs: Logs) -> Self {
        let metrics = Metrics::default();
        metrics.collect(logs.lines().collector());
        metrics.collect(logs.spans().collector());
        let shared = Shared {
            log: OnceLock::new(),
            tier: OnceLock::new(),
            storage: OnceLock::new(),
            memory,
            listeners: Listeners::new(&metrics),
            gate: AdminAuth::default(),
            beside: Beside::default(),
            ledger: Ledger::new(&metrics),
            live_debugging: LiveDebugging::default(),
            metrics_endpoints: MetricsEndpoints::default(),
            metrics: metrics.clone(),
            logs,
            trail: Trail::default(),
        };
        Self {
            shared: Arc::new(shared),
            metrics,
        }
    }

    /// The same services for a component, whose own metrics go when it does.
    #[must_use]
    pub fn of(&self, component: &Arc<str>) -> Self {
        Self {
            shared: self.shared.clone(),
            metrics: self.metrics.of(component),
        }
    }

    /// The same services for components whose own metrics nobody wants to see. What they are
    /// accountable for is shown all the same: the ledger is another matter.
    #[must_use]
    pub fn unmeasured(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            metrics: Metrics::default(),
        }
    }

    /// Gives the components their log.
    pub fn open(&self, log: wal::Log) {
        storage::show(&log, &self.metrics);
        self.shared.ledger.follow(log.clone());
        let already = self.shared.log.set(log).is_err();
        debug_assert!(!already, "the log is opened once");
    }

    /// The log of the process.
    ///
    /// # Panics
    /// Before `open`: components touch the log only when they run.
    pub fn log(&self) -> &wal::Log {
        self.shared
            .log
            .get()
            .expect("components run only after the log was opened")
    }

    /// The log of the process, if it was opened.
    pub fn opened_log(&self) -> Option<&wal::Log> {
        self.shared.log.get()
    }

    /// Whether the log is to recognise a request that comes again.
    pub fn remembers_requests(&self) -> bool {
        let log = self.shared.log.get();
        log.is_some_and(wal::Log::remembers_requests)
    }

    /// Gives the components their cluster, before any of them runs. Without one the node is alone.
    pub fn join(&self, tier: ClusterNode) {
        let already = self.shared.tier.set(tier).is_err();
        debug_assert!(
            !already,
            "a cluster is joined once, before anybody asks for it"
        );
    }

    /// The node's place in the cluster.
    pub fn tier(&self) -> &ClusterNode {
        self.shared.tier.get_or_init(ClusterNode::alone)
    }

    /// Names the folder in which the process keeps what is to survive it.
    pub fn keep_in(&self, folder: PathBuf) {
        self.shared.ledger.keep_halts_in(&folder);
        let already = self.shared.storage.set(folder).is_err();
        debug_assert!(!already, "the folder is named once");
    }

    /// The folder in which the process keeps what is to survive it; none where nothing runs.
    pub fn storage(&self) -> Option<&Path> {
        self.shared.storage.get().map(PathBuf::as_path)
    }

    /// The budget from which everything in flight is reserved.
    pub fn memory(&self) -> &MemoryBudget {
        &self.shared.memory
    }

    /// The sockets on which the process listens, kept open across reloads.
    pub fn listeners(&self) -> &Listeners {
        &self.shared.listeners
    }

    /// How the admin server encrypts and whom it lets in.
    pub fn gate(&self) -> &AdminAuth {
        &self.shared.gate
    }

    /// A second configuration, beside the one from the files.
    pub fn beside(&self) -> &Beside {
        &self.shared.beside
    }

    /// What was accepted, refused, delivered and dropped.
    pub fn ledger(&self) -> &Ledger {
        &self.shared.ledger
    }

    /// Whether people may watch what flows.
    pub fn live_debugging(&self) -> &LiveDebugging {
        &self.shared.live_debugging
    }

    /// What components show to scrapers.
    pub fn metrics_endpoints(&self) -> &MetricsEndpoints {
        &self.shared.metrics_endpoints
    }

    /// Where the spans of traces went lately.
    pub fn trail(&self) -> &Trail {
        &self.shared.trail
    }

    /// The process's own logs.
    pub fn logs(&self) -> &Logs {
        &self.shared.logs
    }

    /// All metrics of the process: what `/metrics` shows.
    pub fn process_metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// The registry for a component's own metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}
