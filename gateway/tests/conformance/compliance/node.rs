//! An in-process graph with its own WAL.

use std::{fs, path::Path, time::Duration};

use corten::{
    batch::MemoryBudget,
    graph::{Engine, ReloadSummary, Stability},
    registry::REGISTRY,
    services::Services,
    telemetry::LogHandle,
};
use tempfile::TempDir;
use test_support::TIME_SCALE;
use tokio::time::timeout;

use crate::compliance::example::ReferenceExample;

/// A generous limit for stopping while remote services do not respond.
const STOP_MAX: Duration = Duration::from_secs(20).saturating_mul(TIME_SCALE);

pub(crate) struct TestNode {
    pub(crate) engine: Engine,
    pub(crate) services: Services,
    _folder: TempDir,
}

impl TestNode {
    pub(crate) fn new() -> Self {
        // Use tmpfs, because fsyncs for thousands of WALs would dominate the run time.
        let directory = tempfile::tempdir_in("/run").unwrap();
        let services = Services::new(MemoryBudget::new(64 << 20), LogHandle::start());
        let log = wal::Options::new(directory.path().join("log"));
        services.open(wal::Wal::open(log).unwrap());
        services.set_storage(directory.path().to_owned());
        Self {
            engine: Engine::new(*REGISTRY, Stability::Experimental, services.clone()),
            services,
            _folder: directory,
        }
    }

    /// Runs an example, and waits until its components have started or failed to.
    pub(crate) async fn load(&self, example: &ReferenceExample) -> Result<ReloadSummary, String> {
        let loaded = self.engine.load(&example.files()).await;
        let loaded = loaded.map_err(|found| {
            // Omit the source lines, which may contain a secret.
            let messages = found
                .iter()
                .flat_map(|one| [&one.message].into_iter().chain(&one.notes));
            messages.cloned().collect::<Vec<_>>().join("; ")
        })?;
        self.engine.settle().await;
        Ok(loaded)
    }

    pub(crate) fn metrics(&self) -> String {
        self.services.metrics().encode().unwrap()
    }

    pub(crate) async fn stop(self) -> Result<(), String> {
        let stopped = timeout(STOP_MAX, self.engine.stop()).await;
        stopped.map_err(|_| format!("it did not stop within {STOP_MAX:?}"))
    }
}

/// The number of open sockets in this process.
pub(crate) fn count_sockets() -> usize {
    let handles = fs::read_dir("/proc/self/fd").unwrap().flatten();
    let targets = handles.filter_map(|handle| fs::read_link(handle.path()).ok());
    let sockets = targets.filter(|target| target.to_string_lossy().starts_with("socket:"));
    sockets.count()
}

/// Runs `test` on each component's example, and returns the failures.
pub(crate) async fn check_each_example(
    directory: &Path,
    test: impl AsyncFnMut(&TestNode, &ReferenceExample) -> Result<(), String>,
) -> Vec<String> {
    check_every_nth_example(directory, 1, test).await
}

/// Like [`check_each_example`], for every `step`th component.
pub(crate) async fn check_every_nth_example(
    directory: &Path,
    step: usize,
    mut test: impl AsyncFnMut(&TestNode, &ReferenceExample) -> Result<(), String>,
) -> Vec<String> {
    let mut faults = Vec::new();
    for example in ReferenceExample::all(directory).into_iter().step_by(step) {
        let node = TestNode::new();
        let tried = test(&node, &example).await.and(node.stop().await);
        let name = example.definition.name;
        faults.extend(tried.map_err(|error| format!("{name}: {error}")).err());
    }
    faults
}

/// Returns an error if the condition is false.
pub(crate) fn require(condition: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    condition.then_some(()).ok_or_else(otherwise)
}
