//! Watches the Kubernetes objects that scrape jobs need.
//!
//! All jobs share the watches, because they are expensive in a large cluster and hundreds of
//! resources select from the same namespaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use discovery::kubernetes::{ClusterObjects, DiscoveryRole};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        core::v1::{Endpoints, Node, Service},
        discovery::v1::EndpointSlice,
        networking::v1::Ingress,
    },
};
use kube::Resource;
use kubernetes::{
    ApiServerConnection,
    pod::CachedPod,
    watch::{
        self, Cacheable, StatusListener, WatchEventCounters, WatchFactory, WatchSelector,
        WatchStatus, WatchedObjects,
    },
};
use tokio::task::JoinSet;

use super::job::ObjectSelector;

/// Namespace name that means all namespaces.
const EVERYWHERE: &str = "";

/// Above this many namespaces, a single cluster-wide watch is used if RBAC allows it. It costs less
/// than hundreds of namespaced watches.
const NAMESPACES_MAX: usize = 30;

/// The API server connection and the status shared by all watches.
#[derive(Clone)]
pub(super) struct WatchContext {
    pub(super) connection: Arc<ApiServerConnection>,
    pub(super) watch_status: Arc<WatchStatus>,
}

/// The watches for one kind of object, by namespace.
pub(super) struct WatchSet<K: Cacheable> {
    selector: WatchSelector,
    by_namespace: BTreeMap<String, NamespaceWatch<K>>,
    /// Whether a cluster-wide watch was forbidden.
    is_confined: bool,
}

struct NamespaceWatch<K: Cacheable> {
    seen: WatchedObjects<K>,
    /// Aborted on drop.
    _tasks: JoinSet<()>,
}

impl<K: Cacheable> NamespaceWatch<K> {
    /// Whether the initial listing succeeded.
    fn is_known(&self) -> bool {
        self.seen.is_settled() && !self.seen.is_refused()
    }
}

impl<K: Cacheable> Default for WatchSet<K> {
    fn default() -> Self {
        Self::new(WatchSelector::default())
    }
}

impl<K: Cacheable> WatchSet<K> {
    pub(super) fn new(selector: WatchSelector) -> Self {
        Self {
            selector,
            by_namespace: BTreeMap::new(),
            is_confined: false,
        }
    }

    /// Whether each initial listing has finished or was forbidden.
    pub(super) fn is_settled(&self) -> bool {
        self.by_namespace
            .values()
            .all(|watch| watch.seen.is_settled())
    }

    /// Whether any initial listing has succeeded.
    pub(super) fn has_listed(&self) -> bool {
        self.by_namespace.values().any(NamespaceWatch::is_known)
    }

    /// A snapshot of the objects.
    pub(super) fn objects(&self) -> watch::Objects<K> {
        let mut objects = watch::Objects::new();
        for watch in self.by_namespace.values() {
            watch.seen.listed(&mut objects);
        }
        objects
    }

    fn start(
        &self,
        watch_context: &WatchContext,
        watch: impl FnOnce(&mut WatchFactory<'_>) -> WatchedObjects<K>,
    ) -> NamespaceWatch<K> {
        let mut tasks = JoinSet::new();
        let seen = watch(&mut WatchFactory {
            connection: &watch_context.connection,
            watch_status: &watch_context.watch_status,
            tasks: &mut tasks,
        });
        NamespaceWatch {
            seen,
            _tasks: tasks,
        }
    }

    /// Stops the watches that are no longer needed, and clears their errors.
    fn retain(&mut self, watch_context: &WatchContext, is_wanted: impl Fn(&str) -> bool) {
        self.by_namespace.retain(|namespace, _| {
            let stays = is_wanted(namespace);
            if !stays {
                let namespace = Some(&**namespace).filter(|name| *name != EVERYWHERE);
                watch_context
                    .watch_status
                    .set_healthy(&K::Object::url_path(&(), namespace));
            }
            stays
        });
    }
}

impl<K> WatchSet<K>
where
    K: Cacheable,
    K::Object: Resource<Scope = NamespaceResourceScope>,
{
    /// Sets the namespaces to watch. Old watches stay until the new ones have synced, because a new
    /// one may cover the same objects.
    pub(super) fn want(&mut self, watch_context: &WatchContext, namespaces: &BTreeSet<&str>) {
        let all = self.by_namespace.get(EVERYWHERE);
        let knows_all =
            all.is_some_and(NamespaceWatch::is_known) && namespaces.contains(EVERYWHERE);
        let is_wanted = |namespace: &str| {
            if knows_all {
                namespace == EVERYWHERE
            } else {
                namespaces.contains(namespace)
            }
        };
        for namespace in namespaces.iter().filter(|namespace| is_wanted(namespace)) {
            if !self.by_namespace.contains_key(*namespace) {
                let names = Some((*namespace).to_owned()).filter(|name| name != EVERYWHERE);
                let names: Vec<String> = names.into_iter().collect();
                let events = WatchEventCounters::default();
                let watch = self.start(watch_context, |watches| {
                    watches.namespaced(&names, &self.selector, &events)
                });
                self.by_namespace.insert((*namespace).to_owned(), watch);
            }
        }
        if self.is_settled() {
            self.retain(watch_context, is_wanted);
        }
    }

    /// Like [`Self::want`], but may watch all namespaces instead. The caller filters by namespace.
    fn ensure_watches(&mut self, watch_context: &WatchContext, namespaces: &BTreeSet<&str>) {
        let all = self.by_namespace.get(EVERYWHERE);
        self.is_confined |= all.is_some_and(|all| all.seen.is_refused());
        if namespaces.len() > NAMESPACES_MAX && !self.is_confined {
            self.want(watch_context, &BTreeSet::from([EVERYWHERE]))
        } else {
            self.want(watch_context, namespaces)
        }
    }
}

/// The watches for all kinds of objects that can become targets.
#[derive(Default)]
pub(super) struct ClusterWatches {
    nodes: WatchSet<Node>,
    pods: WatchSet<CachedPod>,
    services: WatchSet<Service>,
    endpoints: WatchSet<Endpoints>,
    slices: WatchSet<EndpointSlice>,
    ingresses: WatchSet<Ingress>,
}

impl ClusterWatches {
    /// Updates the watches to cover `sources`.
    pub(super) fn want<'a>(
        &mut self,
        watch_context: &WatchContext,
        sources: impl Iterator<Item = &'a ObjectSelector> + Clone,
    ) {
        let namespaces_for = |kind: DiscoveryRole| -> BTreeSet<&str> {
            let sources = sources.clone();
            let needing = sources.filter(|source| source.role.needs().contains(&kind));
            let names = needing.flat_map(|source| match source.namespaces.as_slice() {
                [] => vec![EVERYWHERE],
                names => names.iter().map(String::as_str).collect(),
            });
            names.collect()
        };

        self.pods
            .ensure_watches(watch_context, &namespaces_for(DiscoveryRole::Pod));
        self.services
            .ensure_watches(watch_context, &namespaces_for(DiscoveryRole::Service));
        self.endpoints
            .ensure_watches(watch_context, &namespaces_for(DiscoveryRole::Endpoints));
        self.slices
            .ensure_watches(watch_context, &namespaces_for(DiscoveryRole::EndpointSlice));
        self.ingresses
            .ensure_watches(watch_context, &namespaces_for(DiscoveryRole::Ingress));

        if sources.clone().any(|source| source.has_nodes) {
            if self.nodes.by_namespace.is_empty() {
                let selector = WatchSelector::default();
                let events = WatchEventCounters::default();
                let nodes = self.nodes.start(watch_context, |watches| {
                    watches.everywhere(&selector, &events)
                });
                self.nodes.by_namespace.insert(EVERYWHERE.to_owned(), nodes);
            }
        } else {
            self.nodes.retain(watch_context, |_| false)
        }
    }

    /// Whether each initial listing has finished or was forbidden.
    pub(super) fn is_settled(&self) -> bool {
        self.nodes.is_settled()
            && self.pods.is_settled()
            && self.services.is_settled()
            && self.endpoints.is_settled()
            && self.slices.is_settled()
            && self.ingresses.is_settled()
    }

    /// A snapshot of all watched objects.
    pub(super) fn world(&self) -> ClusterObjects {
        // If nodes cannot be listed, targets are built without node metadata.
        let knows_nodes = self
            .nodes
            .by_namespace
            .values()
            .any(NamespaceWatch::is_known);
        ClusterObjects {
            nodes: knows_nodes.then(|| self.nodes.objects()),
            namespaces: None,
            pods: self.pods.objects(),
            services: self.services.objects(),
            endpoints: self.endpoints.objects(),
            slices: self.slices.objects(),
            ingresses: self.ingresses.objects(),
        }
    }
}
