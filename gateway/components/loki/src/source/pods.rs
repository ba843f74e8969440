//! Tails container logs through the Kubernetes API server.

mod container;
mod idle_timeout;
mod log;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::SystemTime,
};

use engine::{
    cluster::LoadMeter,
    discovery::Target,
    graph::{ComponentContext, ComponentError, ReadPass, StateKind, StateList, StatePublisher},
};
use kube::Client;
use kubernetes::ServerArguments;
use parking_lot::Mutex;
use support::{
    clock, rate_limited_log::RateLimitedLog, scrape::status::format_time,
    sharding::ClusteringBlock, shared_fanout::SharedFanout,
};
use syntax::{Object, Value};
use tokio::sync::Semaphore;

use super::{
    positions::TargetPosition,
    positions_file,
    readers::{ReaderFactory, ReaderManager, ReaderState},
    source_output::SourceOutput,
};
pub(super) use container::{Container, IDENTITY};
use log::ContainerTailer;

/// Maximum number of logs being opened concurrently. Protects the API server when many connections
/// break at once.
const OPENING_MAX: usize = 50;

/// The settings of a component's tailers.
pub(super) struct TailerOptions<'a> {
    pub(super) server: &'a ServerArguments,
    pub(super) outputs: SharedFanout,
    /// Whether to start at the end of logs that have no saved position.
    pub(super) from_end: bool,
    pub(super) clustering: Option<&'a ClusteringBlock>,
    /// Describes the arguments with which the component discovers its own targets.
    pub(super) selection: String,
}

/// State shared by all tailers.
pub(super) struct PodLogSource {
    client: Mutex<Client>,
    output: SourceOutput,
    wal: wal::Wal,
    from_end: bool,
    /// Positions imported from Alloy, as Unix microseconds by container.
    left: HashMap<String, String>,
    opening: Semaphore,
    statuses: Arc<TailerStatuses>,
    /// Current errors by namespace, because a forbidden namespace may have thousands of containers.
    forbidden: StatePublisher,
    states: StateList,
    limits: RateLimitedLog,
}

/// The status of each log that this node reads.
#[derive(Default)]
struct TailerStatuses(Mutex<BTreeMap<Container, TailerStatus>>);

/// The status of one log.
#[derive(Clone, Debug, Default)]
struct TailerStatus {
    /// The time of the last line or error.
    time: Option<SystemTime>,
    error: Option<String>,
}

impl TailerStatus {
    fn failed(error: String) -> Self {
        Self {
            time: Some(SystemTime::now()),
            error: Some(error),
        }
    }
}

/// State that is kept across reloads.
#[derive(Default)]
pub(super) struct TailerState {
    server: Mutex<Option<ServerArguments>>,
    selection: Mutex<String>,
    readers: Arc<ReaderState<PodLogSource, 3>>,
    statuses: Arc<TailerStatuses>,
}

impl TailerState {
    /// Creates the readers. They reuse existing connections if the API server is unchanged.
    ///
    /// # Errors
    /// Fails if the client cannot be created or the positions cannot be loaded.
    pub(super) async fn readers(
        &self,
        ctx: &ComponentContext,
        options: TailerOptions<'_>,
    ) -> Result<ReaderManager<PodLogSource, 3>, ComponentError> {
        let before = self.server.lock().replace(options.server.clone());
        if before.is_some_and(|before| !before.has_same_server(options.server)) {
            self.readers.clear_reusable_state();
            self.readers.stop_finishing(ctx);
        }
        let before = std::mem::replace(&mut *self.selection.lock(), options.selection.clone());
        if before != options.selection {
            self.readers.stop_finishing(ctx);
        }
        let pods = PodLogSource {
            client: Mutex::new(options.server.access()?.connect_for_logs().await?),
            output: SourceOutput::to(ctx, options.outputs),
            wal: ctx.services().wal().clone(),
            from_end: options.from_end,
            left: positions_file::cursors_of_alloy(ctx).await?,
            opening: Semaphore::new(OPENING_MAX),
            statuses: self.statuses.clone(),
            forbidden: ctx.states().publisher(),
            states: ctx.states().clone(),
            limits: RateLimitedLog::for_component(ctx),
        };
        ReaderManager::new(
            ctx,
            Arc::new(pods),
            self.readers.clone(),
            options.clustering,
        )
        .await
    }

    /// Returns a `target` debug block for each container that this node reads.
    pub(super) fn debug_info(&self, containers: &[NamedContainer]) -> Vec<(&'static str, Object)> {
        let statuses = self.statuses.0.lock();
        let shown = containers.iter().filter_map(|named| {
            let status = statuses.get(&named.container)?;
            let mut shown = Object::default();
            shown.insert("labels", labels_to_value(named.container.labels.iter()));
            shown.insert("discovery_labels", Value::capsule(named.target.clone()));
            if let Some(error) = &status.error {
                shown.insert("last_error", Value::from(&**error));
            }
            shown.insert("update_time", Value::from(format_time(status.time)));
            Some(("target", shown))
        });
        shown.collect()
    }
}

/// Converts labels to a configuration value.
pub(super) fn labels_to_value<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    Value::capsule(Target::new(labels))
}

impl PodLogSource {
    /// Uses new credentials from the next request. Open log streams continue.
    ///
    /// # Errors
    /// Fails if the client cannot be created.
    pub(super) async fn replace_client(
        &self,
        server: &ServerArguments,
    ) -> Result<(), ComponentError> {
        let client = server.access()?.connect_for_logs().await?;
        *self.client.lock() = client;
        Ok(())
    }

    /// Returns the Unix time in nanoseconds at which to start a log that has no saved position.
    fn start(&self, container: &Container) -> u64 {
        let left = self.left.get(&container.identity());
        match left.and_then(|left| left.parse::<u64>().ok()) {
            // Round up, because lines have nanosecond timestamps.
            Some(microseconds) => microseconds.saturating_add(1).saturating_mul(1000),
            None if self.from_end => clock::nanoseconds(),
            None => 0,
        }
    }

    fn record(&self, container: &Container, status: TailerStatus) {
        let mut statuses = self.statuses.0.lock();
        match statuses.get_mut(container) {
            Some(known) => *known = status,
            None => drop(statuses.insert(container.clone(), status)),
        }
    }

    /// Reports that access to a namespace's logs is forbidden.
    fn refused(&self, namespace: &str, why: &str) {
        let why = format!("failed to read logs in namespace {namespace}: {why}");
        if !self.forbidden.contains(namespace)
            && self.forbidden.set(namespace, StateKind::Failed, &why)
        {
            tracing::warn!("{why}");
        }
    }

    fn forget(&self, container: &Container) -> TailerStatus {
        let mut statuses = self.statuses.0.lock();
        let status = statuses.remove(container);
        let namespace = &container.namespace;
        if self.forbidden.contains(namespace)
            && statuses.keys().all(|it| it.namespace != *namespace)
        {
            self.forbidden.remove(namespace);
        }
        status.unwrap_or_default()
    }
}

impl ReaderFactory<3> for PodLogSource {
    const NAMES: [&'static str; 3] = ["time", "lines", "instance"];

    type Target = Container;
    type Reader = ContainerTailer;

    fn skips_history(&self) -> bool {
        self.from_end
    }

    fn reader(
        self: &Arc<Self>,
        container: &Container,
        position: TargetPosition<3>,
        rest: Option<log::ReusableState>,
        load: LoadMeter,
        pass: ReadPass,
    ) -> ContainerTailer {
        ContainerTailer::new(self.clone(), container.clone(), position, rest, load, pass)
    }
}

/// A container to read, with its target and a name that is stable across label changes.
#[derive(Clone, Debug)]
pub(super) struct NamedContainer {
    pub(super) name: String,
    pub(super) container: Container,
    target: Target,
}

/// Assigns names to containers. A container that appears with several label sets is read once per
/// set.
pub(super) fn name_containers(
    containers: impl IntoIterator<Item = (Container, Target)>,
) -> Vec<NamedContainer> {
    let mut all: BTreeMap<String, BTreeMap<Container, Target>> = BTreeMap::new();
    for (container, target) in containers {
        let of_name = all.entry(container.identity()).or_default();
        of_name.entry(container).or_insert(target);
    }
    let named = all.into_iter().flat_map(|(identity, containers)| {
        let containers = containers.into_iter().enumerate();
        containers.map(move |(number, (container, target))| NamedContainer {
            name: format!("{identity}#{number}"),
            container,
            target,
        })
    });
    named.collect()
}

/// Converts containers to the input of [`ReaderManager::set`].
pub(super) fn reader_targets(containers: &[NamedContainer]) -> Vec<(String, Container)> {
    let targets = containers.iter();
    let targets = targets.map(|named| (named.name.clone(), named.container.clone()));
    targets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_is_read_once_per_label_set() {
        let found = |sets: &[(&str, &str)]| {
            let containers = sets.iter().map(|label| {
                let known = [
                    ("__pod_namespace__", "shop"),
                    ("__pod_name__", "web-1"),
                    ("__pod_container_name__", "nginx"),
                    ("__pod_uid__", "u"),
                ];
                let target = Target::new(known.into_iter().chain([*label]));
                (Container::new(&target, "a.b", false).unwrap(), target)
            });
            let names = name_containers(containers)
                .into_iter()
                .map(|named| named.name);
            names.collect::<Vec<_>>()
        };
        let ports = [("__address__", "h:1"), ("__address__", "h:2")];
        assert_eq!(found(&ports), ["shop/web-1:nginx:u#0"]);
        // The name does not depend on the labels.
        assert_eq!(found(&[("ready", "true")]), found(&ports));
        let two = found(&[("team", "b"), ("team", "a"), ("team", "b")]);
        assert_eq!(two, ["shop/web-1:nginx:u#0", "shop/web-1:nginx:u#1"]);
    }
}
