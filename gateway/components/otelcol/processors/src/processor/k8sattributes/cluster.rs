//! The watches and object cache shared by all components with the same filter.
//!
//! The cache keeps the union of the fields that its users need. If a new user needs more, all
//! objects are listed again. Other components that watch the same objects share the watch but have
//! their own caches.

use std::{
    collections::HashSet,
    sync::{Arc, Weak},
};

use engine::graph::ComponentError;
use k8s_openapi::{
    NamespaceResourceScope,
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::{Namespace, Node},
    },
};
use kube::{
    Resource, ResourceExt,
    core::metadata::PartialObjectMeta,
    runtime::watcher::{Error, Event},
};
use kubernetes::{
    ApiServerConnection,
    pod_object::PodObject,
    watch::{self, EventHandler, WatchSelector, WatchStatus, WatchedResource, is_refused},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use super::{
    arguments::AuthType,
    object::{self, CachedObject, ObjectKind, RequiredFields},
    table::PodTable,
    view::{ObjectCache, SYSTEM},
};

/// The credentials and filter of a set of watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WatchScope {
    pub(super) auth_type: AuthType,
    /// Empty means all namespaces.
    pub(super) namespace: String,
    /// Empty means all nodes.
    pub(super) node: String,
    pub(super) selector: WatchSelector,
}

/// The active caches.
static CLUSTERS: Mutex<Vec<Weak<ClusterCache>>> = Mutex::new(Vec::new());

/// A set of watches and their cache. The watches stop when the last user drops it.
#[derive(Debug)]
pub(super) struct ClusterCache {
    watch_scope: WatchScope,
    view: Arc<ObjectCache>,
    work: Mutex<WatchTasks>,
}

#[derive(Debug, Default)]
struct WatchTasks {
    wanted: RequiredFields,
    tasks: JoinSet<()>,
}

impl ClusterCache {
    /// Returns the existing cache for this scope, or creates one.
    pub(super) fn shared(watch_scope: &WatchScope) -> Arc<Self> {
        let mut clusters = CLUSTERS.lock();
        clusters.retain(|cluster| cluster.strong_count() > 0);
        let mut known = clusters.iter().filter_map(Weak::upgrade);
        if let Some(cluster) = known.find(|cluster| cluster.watch_scope == *watch_scope) {
            return cluster;
        }
        let cluster = Arc::new(Self {
            watch_scope: watch_scope.clone(),
            view: Arc::default(),
            work: Mutex::default(),
        });
        clusters.push(Arc::downgrade(&cluster));
        cluster
    }

    /// The cached objects.
    pub(super) fn view(&self) -> &Arc<ObjectCache> {
        &self.view
    }

    /// Subscribes a table to pod changes, and makes sure that the cache has the fields it needs.
    ///
    /// # Errors
    /// Fails if the API client cannot be created.
    pub(super) async fn subscribe_table(
        &self,
        table: &Arc<PodTable>,
        wanted: &RequiredFields,
    ) -> Result<(), ComponentError> {
        if self.work().wanted.clone().merge(wanted) {
            let connection = ApiServerConnection::to(&self.watch_scope.auth_type.access()?).await?;
            let mut work = self.work();
            // Another component may have done this in the meantime.
            if work.wanted.merge(wanted) {
                work.tasks = self.watch(&connection, &Arc::new(work.wanted.clone()));
            }
        }
        self.view.follow(table);
        Ok(())
    }

    /// Starts a watch for each required kind.
    fn watch(
        &self,
        connection: &Arc<ApiServerConnection>,
        wanted: &Arc<RequiredFields>,
    ) -> JoinSet<()> {
        let view = &self.view;
        let watch_scope = &self.watch_scope;
        let status = Arc::<WatchStatus>::default();
        let mut tasks = JoinSet::new();
        view.expect(wanted.kinds.keys().copied());
        let mut watches = WatchSpawner {
            watches: watch::WatchFactory {
                connection,
                watch_status: &status,
                tasks: &mut tasks,
            },
            view,
            wanted,
            namespace: Some(&*watch_scope.namespace).filter(|name| !name.is_empty()),
        };

        let all = WatchSelector::default();
        for (kind, keys) in &wanted.kinds {
            match kind {
                ObjectKind::Pod => {
                    watches.within::<PodObject>(*kind, &watch_scope.selector, put_pod)
                }
                // The UID of `kube-system` serves as the cluster's UID.
                ObjectKind::Namespace if keys.are_empty() => {
                    watches.everywhere::<Namespace>(*kind, &select_by_name(SYSTEM));
                }
                ObjectKind::Namespace => watches.everywhere::<Namespace>(*kind, &all),
                ObjectKind::Node => {
                    watches.everywhere::<Node>(*kind, &select_by_name(&watch_scope.node))
                }
                ObjectKind::Deployment => watches.owners::<Deployment>(*kind),
                ObjectKind::ReplicaSet => watches.owners::<ReplicaSet>(*kind),
                ObjectKind::StatefulSet => watches.owners::<StatefulSet>(*kind),
                ObjectKind::DaemonSet => watches.owners::<DaemonSet>(*kind),
                ObjectKind::Job => watches.owners::<Job>(*kind),
            }
        }

        let view = view.clone();
        tasks.spawn(async move {
            loop {
                status.changed().await;
                view.report(status.problem());
            }
        });
        tasks
    }

    fn work(&self) -> MutexGuard<'_, WatchTasks> {
        self.work.lock()
    }
}

/// Selects the object with this name, or all objects if it is empty.
fn select_by_name(name: &str) -> WatchSelector {
    let field = match name {
        "" => String::new(),
        name => format!("metadata.name={name}"),
    };
    WatchSelector {
        field,
        ..WatchSelector::default()
    }
}

/// Starts watches.
struct WatchSpawner<'a> {
    watches: watch::WatchFactory<'a>,
    view: &'a Arc<ObjectCache>,
    wanted: &'a Arc<RequiredFields>,
    namespace: Option<&'a str>,
}

/// For objects other than pods, only the metadata is requested.
type Metadata<K> = PartialObjectMeta<K>;

impl WatchSpawner<'_> {
    fn everywhere<K>(&mut self, kind: ObjectKind, selector: &WatchSelector)
    where
        Metadata<K>: WatchedResource,
    {
        let reflector = self.reflector::<Metadata<K>>(kind, put_object);
        self.watches.subscribe_everywhere(selector, reflector);
    }

    fn owners<K>(&mut self, kind: ObjectKind)
    where
        Metadata<K>: WatchedResource + Resource<Scope = NamespaceResourceScope>,
    {
        self.within::<Metadata<K>>(kind, &WatchSelector::default(), put_object);
    }

    fn within<K>(&mut self, kind: ObjectKind, selector: &WatchSelector, put: Put<K>)
    where
        K: WatchedResource + Resource<Scope = NamespaceResourceScope>,
    {
        let reflector = self.reflector(kind, put);
        self.watches
            .subscribe_within(self.namespace, selector, reflector);
    }

    fn reflector<K>(&self, kind: ObjectKind, put: Put<K>) -> CacheReflector<K> {
        CacheReflector {
            view: self.view.clone(),
            wanted: self.wanted.clone(),
            kind,
            put,
            listed: HashSet::new(),
        }
    }
}

/// Stores the required fields of an object in the cache.
type Put<K> = fn(&ObjectCache, ObjectKind, &K, &RequiredFields);

pub(super) fn put_pod(view: &ObjectCache, _: ObjectKind, pod: &PodObject, wanted: &RequiredFields) {
    view.put_pod(object::CachedPod::new(pod, wanted));
}

pub(super) fn put_object<K: Resource>(
    view: &ObjectCache,
    kind: ObjectKind,
    object: &K,
    wanted: &RequiredFields,
) {
    view.put(kind, CachedObject::new(kind, object.meta(), wanted));
}

/// Mirrors the objects of one kind into the cache.
struct CacheReflector<K> {
    view: Arc<ObjectCache>,
    wanted: Arc<RequiredFields>,
    kind: ObjectKind,
    put: Put<K>,
    /// The UIDs seen during the current list.
    listed: HashSet<String>,
}

impl<K: WatchedResource> EventHandler<K> for CacheReflector<K> {
    fn handle_event(&mut self, event: Event<K>) {
        let uid = |object: &K| object.uid().unwrap_or_default();
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => {
                self.listed.insert(uid(&object));
                (self.put)(&self.view, self.kind, &object, &self.wanted);
            }
            Event::InitDone => {
                self.view
                    .retain(self.kind, &std::mem::take(&mut self.listed));
                self.view.settle(self.kind, true);
            }
            Event::Apply(object) => (self.put)(&self.view, self.kind, &object, &self.wanted),
            Event::Delete(object) => self.view.remove(self.kind, &uid(&object)),
        }
    }

    fn failed(&mut self, error: &Error) {
        // Other errors may be transient.
        if is_refused(error) {
            self.view.settle(self.kind, false);
        }
    }
}
