//! Reads the logs of containers through the API server of a Kubernetes cluster.

mod container;
mod lines;
mod log;
mod silence;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use common::{clock, kubernetes::ServerArguments, scrape::status::moment, sharding::Clustering};
use engine::{cluster::LoadMeter, discovery::Target, graph::ComponentContext};
use kube::Client;
use syntax::{Object, Value};
use tokio::sync::Semaphore;

use super::{
    outlet::Outlet,
    positions::Position,
    positions_file,
    problems::Problems,
    readers::{Kept, Readers, Source},
};
use crate::LogsReceiver;
pub(super) use container::{Container, IDENTITY};
use log::Log;

/// Logs that are being opened at once. When a thousand connections break at the same time, the API server is
/// to be asked by and by.
const OPENING_MAX: usize = 50;

/// How logs are asked for, and where their lines go.
pub(super) struct Way<'a> {
    pub(super) server: &'a ServerArguments,
    pub(super) forward_to: &'a [LogsReceiver],
    /// Whether a log that was not read before is read from its end on.
    pub(super) from_end: bool,
    pub(super) clustering: Option<&'a Clustering>,
    pub(super) problems: &'a Arc<Problems>,
}

/// What the readers of all containers have in common.
pub(super) struct Pods {
    client: Client,
    outlet: Outlet,
    wal: wal::Log,
    from_end: bool,
    /// Microseconds since 1970 at which Alloy read last, by container.
    left: HashMap<String, String>,
    opening: Semaphore,
    statuses: Arc<Statuses>,
    /// What is wrong, by namespace: thousands of containers may be in one that is forbidden.
    problems: Arc<Problems>,
}

/// How the logs are that are read here.
#[derive(Default)]
struct Statuses(Mutex<BTreeMap<Container, Status>>);

/// How a log is.
#[derive(Clone, Debug, Default)]
struct Status {
    /// When its last line was written, or when what is wrong was seen.
    time: Option<SystemTime>,
    error: Option<String>,
}

impl Status {
    /// Something is wrong.
    fn trouble(error: String) -> Self {
        Self {
            time: Some(SystemTime::now()),
            error: Some(error),
        }
    }
}

/// What instances of a component leave to the next.
#[derive(Default)]
pub(super) struct PodsKept {
    server: Mutex<Option<ServerArguments>>,
    readers: Arc<Kept<Pods, 3>>,
    statuses: Arc<Statuses>,
}

impl PodsKept {
    /// The readers of a component, which go on with the connections of those before if they are of the same
    /// server.
    ///
    /// # Errors
    /// If the way to the API server, or a position, cannot be had.
    pub(super) async fn readers(
        &self,
        ctx: &ComponentContext,
        way: Way<'_>,
    ) -> Result<Readers<Pods, 3>, String> {
        let server = Some(way.server.clone());
        let before = std::mem::replace(&mut *lock(&self.server), server.clone());
        if before != server {
            self.readers.forget_rests();
        }
        let pods = Pods {
            client: way.server.access()?.connect(Arc::new(())).await?,
            outlet: Outlet::new(ctx, way.forward_to),
            wal: ctx.services().log().clone(),
            from_end: way.from_end,
            left: positions_file::cursors_of_alloy(ctx).await?,
            opening: Semaphore::new(OPENING_MAX),
            statuses: self.statuses.clone(),
            problems: way.problems.clone(),
        };
        Readers::new(ctx, Arc::new(pods), self.readers.clone(), way.clustering).await
    }

    /// A `target` block for each of these containers that is read here.
    pub(super) fn show(&self, containers: &[Named]) -> Vec<(&'static str, Object)> {
        let statuses = lock(&self.statuses.0);
        let shown = containers.iter().filter_map(|named| {
            let status = statuses.get(&named.container)?;
            let mut shown = Object::default();
            shown.insert("labels", object(named.container.labels.iter()));
            shown.insert("discovery_labels", object(named.target.iter()));
            if let Some(error) = &status.error {
                shown.insert("last_error", Value::from(&**error));
            }
            shown.insert("update_time", Value::from(moment(status.time)));
            Some(("target", shown))
        });
        shown.collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Labels as a value of the language.
pub(super) fn object<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    Value::object(labels.map(|(name, value)| (name.to_owned(), Value::from(value))))
}

impl Pods {
    /// Where a log begins that was not read here before, in nanoseconds since 1970.
    fn start(&self, container: &Container) -> u64 {
        let left = self.left.get(&container.identity());
        match left.and_then(|left| left.parse::<u64>().ok()) {
            // Lines have nanoseconds, which are not in it.
            Some(microseconds) => microseconds.saturating_add(1).saturating_mul(1000),
            None if self.from_end => clock::nanoseconds(),
            None => 0,
        }
    }

    fn note(&self, container: &Container, status: Status) {
        let mut statuses = lock(&self.statuses.0);
        match statuses.get_mut(container) {
            Some(known) => *known = status,
            None => drop(statuses.insert(container.clone(), status)),
        }
    }

    /// The logs of a namespace may not be read.
    fn refused(&self, namespace: &str, why: &str) {
        let why = format!("cannot read the logs of {namespace}: {why}");
        if !self.problems.has(namespace) && self.problems.add(namespace, &why) {
            tracing::warn!("{why}");
        }
    }

    fn forget(&self, container: &Container) -> Status {
        let mut statuses = lock(&self.statuses.0);
        let status = statuses.remove(container);
        let namespace = &container.namespace;
        if self.problems.has(namespace) && statuses.keys().all(|it| it.namespace != *namespace) {
            self.problems.remove(namespace);
        }
        status.unwrap_or_default()
    }
}

impl Source<3> for Pods {
    const NAMES: [&'static str; 3] = ["time", "lines", "instance"];

    type Thing = Container;
    type Reader = Log;

    fn reader(
        self: &Arc<Self>,
        container: &Container,
        position: Position<3>,
        rest: Option<log::Rest>,
        toll: LoadMeter,
    ) -> Log {
        Log::new(self.clone(), container.clone(), position, rest, toll)
    }
}

/// A container to read, with the target that it is and a name that stays the same when labels change.
#[derive(Clone, Debug)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) container: Container,
    target: Target,
}

/// Gives containers their names. One that is there with several sets of labels is read for each.
pub(super) fn named(containers: impl IntoIterator<Item = (Container, Target)>) -> Vec<Named> {
    let mut all: BTreeMap<String, BTreeMap<Container, Target>> = BTreeMap::new();
    for (container, target) in containers {
        let of_name = all.entry(container.identity()).or_default();
        of_name.entry(container).or_insert(target);
    }
    let named = all.into_iter().flat_map(|(identity, containers)| {
        let containers = containers.into_iter().enumerate();
        containers.map(move |(number, (container, target))| Named {
            name: format!("{identity}#{number}"),
            container,
            target,
        })
    });
    named.collect()
}

/// What there is to read.
pub(super) fn things(containers: &[Named]) -> Vec<(String, Container)> {
    let things = containers.iter();
    let things = things.map(|named| (named.name.clone(), named.container.clone()));
    things.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_read_once_for_each_set_of_labels() {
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
            let names = named(containers).into_iter().map(|named| named.name);
            names.collect::<Vec<_>>()
        };
        let ports = [("__address__", "h:1"), ("__address__", "h:2")];
        assert_eq!(found(&ports), ["shop/web-1:nginx:u#0"]);
        // With another label it has the name that it had.
        assert_eq!(found(&[("ready", "true")]), found(&ports));
        let two = found(&[("team", "b"), ("team", "a"), ("team", "b")]);
        assert_eq!(two, ["shop/web-1:nginx:u#0", "shop/web-1:nginx:u#1"]);
    }
}
