//! The Kubernetes discoverer, which other components also embed.

use std::{convert::Infallible, sync::Arc, time::Duration};

use engine::{boxed, graph::ComponentError};
use k8s_openapi::api::{
    core::v1::{Endpoints, Namespace, Node, Service},
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
};
use kubernetes::{
    ApiServerConfig, ApiServerConnection, own_namespace,
    pod::CachedPod,
    watch::{
        Cacheable, Objects, WatchEventCounters, WatchFactory, WatchSelector, WatchStatus,
        WatchedObjects,
    },
};
use prometheus_client::metrics::counter::Counter;
use tokio::{task::JoinSet, time::Instant};

use super::{Arguments, ClusterObjects, DiscoveryRole, role::PodTargetCache};
use crate::TargetSink;

/// Minimum and maximum delay between rebuilds of the targets. Each update is expensive for
/// downstream components, so the delay grows with the cost.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The delay is this multiple of the time that the last rebuild took.
const PAUSE_FACTOR: u32 = 100;

/// The minimum delay per target, because downstream components process all targets on every update.
const PAUSE_BY_TARGET: Duration = Duration::from_micros(500);

/// Discovers targets in a Kubernetes cluster.
#[derive(Debug)]
pub struct KubernetesDiscovery {
    arguments: Arguments,
    access: ApiServerConfig,
}

/// Watch metrics.
pub struct WatchMetrics<'a> {
    /// Lists and watches that failed.
    pub failures: Counter,
    pub events: &'a EventCounters<'a>,
}

/// Returns the event counters for a kind of object.
type EventCounters<'a> = dyn Fn(DiscoveryRole) -> WatchEventCounters + Send + Sync + 'a;

/// The watches that the role needs.
struct RoleWatches {
    role: DiscoveryRole,
    nodes: Option<WatchedObjects<Node>>,
    namespaces: Option<WatchedObjects<Namespace>>,
    pods: Option<WatchedObjects<CachedPod>>,
    services: Option<WatchedObjects<Service>>,
    endpoints: Option<WatchedObjects<Endpoints>>,
    slices: Option<WatchedObjects<EndpointSlice>>,
    ingresses: Option<WatchedObjects<Ingress>>,
}

impl RoleWatches {
    /// Waits for the initial lists and returns a snapshot.
    async fn world(&self) -> ClusterObjects {
        async fn snapshot_objects<K: Cacheable>(
            watched: &Option<WatchedObjects<K>>,
        ) -> Option<Objects<K>> {
            match watched {
                Some(watched) => Some(watched.objects().await),
                None => None,
            }
        }
        ClusterObjects {
            nodes: snapshot_objects(&self.nodes).await,
            namespaces: snapshot_objects(&self.namespaces).await,
            pods: snapshot_objects(&self.pods).await.unwrap_or_default(),
            services: snapshot_objects(&self.services).await.unwrap_or_default(),
            endpoints: snapshot_objects(&self.endpoints).await.unwrap_or_default(),
            slices: snapshot_objects(&self.slices).await.unwrap_or_default(),
            ingresses: snapshot_objects(&self.ingresses).await.unwrap_or_default(),
        }
    }
}

impl KubernetesDiscovery {
    /// Creates a discoverer without connecting.
    ///
    /// # Errors
    /// Fails if the API server settings are invalid.
    pub fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self {
            access: arguments.server.access()?,
            arguments,
        })
    }

    /// Reports all targets after every change. Returns only on a fatal error.
    pub async fn follow(&self, event_sink: &impl TargetSink, metrics: WatchMetrics<'_>) -> String {
        let status = Arc::new(WatchStatus::new(metrics.failures));
        let mut tasks = JoinSet::new();
        let cluster = match self.watch(&status, &mut tasks, metrics.events).await {
            Ok(cluster) => cluster,
            Err(error) => return error.to_string(),
        };
        tokio::select! {
            never = self.publish(&cluster, &status, event_sink) => match never {},
            Some(ended) = tasks.join_next() => match ended {
                Ok(()) => "a Kubernetes watch ended unexpectedly".to_owned(),
                Err(error) => format!("a Kubernetes watch failed: {error}"),
            },
        }
    }

    /// Starts the watches that the role needs.
    #[boxed]
    async fn watch(
        &self,
        status: &Arc<WatchStatus>,
        tasks: &mut JoinSet<()>,
        events: &EventCounters<'_>,
    ) -> Result<RoleWatches, ComponentError> {
        let arguments = &self.arguments;
        let mut namespaces = arguments.namespaces.names.clone();
        if arguments.namespaces.own_namespace {
            match own_namespace() {
                Ok(own) => namespaces.push(own),
                Err(why) if namespaces.is_empty() => return Err(why.into()),
                Err(why) => tracing::warn!("{why}"),
            }
        }
        // An empty name means all namespaces.
        if namespaces.iter().any(String::is_empty) {
            namespaces.clear();
        }
        namespaces.sort();
        namespaces.dedup();

        let connection = &ApiServerConnection::to(&self.access).await?;
        let mut watches = WatchFactory {
            connection,
            watch_status: status,
            tasks,
        };
        let kind = |kind: DiscoveryRole| {
            let is_wanted = arguments.watches_role(kind);
            is_wanted.then(|| (arguments.selector(kind), events(kind)))
        };
        let is_attached = arguments.attach_metadata.namespace;
        let all = &namespaces;

        Ok(RoleWatches {
            role: arguments.role,
            nodes: kind(DiscoveryRole::Node)
                .map(|(selector, events)| watches.everywhere(&selector, &events)),
            namespaces: is_attached.then(|| {
                watches.everywhere(&WatchSelector::default(), &WatchEventCounters::default())
            }),
            pods: kind(DiscoveryRole::Pod)
                .map(|(selector, events)| watches.namespaced(all, &selector, &events)),
            services: kind(DiscoveryRole::Service)
                .map(|(selector, events)| watches.namespaced(all, &selector, &events)),
            endpoints: kind(DiscoveryRole::Endpoints)
                .map(|(selector, events)| watches.namespaced(all, &selector, &events)),
            slices: kind(DiscoveryRole::EndpointSlice)
                .map(|(selector, events)| watches.namespaced(all, &selector, &events)),
            ingresses: kind(DiscoveryRole::Ingress)
                .map(|(selector, events)| watches.namespaced(all, &selector, &events)),
        })
    }

    /// Rebuilds and reports the targets after every change.
    async fn publish(
        &self,
        cluster: &RoleWatches,
        status: &WatchStatus,
        event_sink: &impl TargetSink,
    ) -> Infallible {
        let mut cache = PodTargetCache::default();
        loop {
            let objects = tokio::select! {
                biased;
                objects = cluster.world() => objects,
                () = status.changed() => {
                    // A watch failed before the initial lists completed.
                    if let Some(message) = status.problem() {
                        event_sink.failed(message);
                    }
                    continue;
                }
            };

            let started = Instant::now();
            let targets = match cluster.role {
                DiscoveryRole::Pod => cache.targets(&objects),
                role => role.targets(&objects),
            };
            let count = u32::try_from(targets.len()).unwrap_or(u32::MAX);
            event_sink.mark_listed();
            event_sink.update(targets, status.problem());
            drop(objects);

            let pause = started.elapsed() * PAUSE_FACTOR;
            let pause = pause.max(PAUSE_BY_TARGET.saturating_mul(count));
            tokio::time::sleep(pause.clamp(PAUSES.0, PAUSES.1)).await;
            status.changed().await;
        }
    }
}
