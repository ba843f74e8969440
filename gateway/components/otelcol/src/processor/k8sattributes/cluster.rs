//! The watches and object cache shared by all components with the same filter.
//!
//! The cache keeps the union of the fields that its users need. If a new user needs more, all
//! objects are listed again. Other components that watch the same objects share the watch but have
//! their own caches.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use common::kubernetes::{
    Connection,
    pod_object::PodObject,
    watch::{self, Selector, Taker, WatchStatus, Watched, is_refused},
};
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
use tokio::task::JoinSet;

use super::{
    arguments::AuthType,
    object::{self, Kind, Object, Wanted},
    table::Table,
    view::{SYSTEM, View},
};

/// The credentials and filter of a set of watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sight {
    pub(super) auth_type: AuthType,
    /// Empty means all namespaces.
    pub(super) namespace: String,
    /// Empty means all nodes.
    pub(super) node: String,
    pub(super) selector: Selector,
}

/// The active caches.
static CLUSTERS: Mutex<Vec<Weak<Cluster>>> = Mutex::new(Vec::new());

/// A set of watches and their cache. The watches stop when the last user drops it.
#[derive(Debug)]
pub(super) struct Cluster {
    sight: Sight,
    view: Arc<View>,
    work: Mutex<Work>,
}

#[derive(Debug, Default)]
struct Work {
    wanted: Wanted,
    tasks: JoinSet<()>,
}

impl Cluster {
    /// Returns the existing cache for this scope, or creates one.
    pub(super) fn seen(sight: &Sight) -> Arc<Self> {
        let mut clusters = CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner);
        clusters.retain(|cluster| cluster.strong_count() > 0);
        let mut known = clusters.iter().filter_map(Weak::upgrade);
        if let Some(cluster) = known.find(|cluster| cluster.sight == *sight) {
            return cluster;
        }
        let cluster = Arc::new(Self {
            sight: sight.clone(),
            view: Arc::default(),
            work: Mutex::default(),
        });
        clusters.push(Arc::downgrade(&cluster));
        cluster
    }

    /// The cached objects.
    pub(super) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Subscribes a table to pod changes, and makes sure that the cache has the fields it needs.
    ///
    /// # Errors
    /// Fails if the API client cannot be created.
    pub(super) async fn show(&self, table: &Arc<Table>, wanted: &Wanted) -> Result<(), String> {
        if self.work().wanted.clone().merge(wanted) {
            let connection = Connection::to(&self.sight.auth_type.access()?).await?;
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
    fn watch(&self, connection: &Arc<Connection>, wanted: &Arc<Wanted>) -> JoinSet<()> {
        let (view, sight) = (&self.view, &self.sight);
        let (board, mut tasks) = (Arc::<WatchStatus>::default(), JoinSet::new());
        view.expect(wanted.kinds.keys().copied());
        let mut watches = Watches {
            watches: watch::Watches {
                connection,
                board: &board,
                tasks: &mut tasks,
            },
            view,
            wanted,
            namespace: Some(&*sight.namespace).filter(|name| !name.is_empty()),
        };
        let all = Selector::default();
        for (kind, keys) in &wanted.kinds {
            match kind {
                Kind::Pod => watches.within::<PodObject>(*kind, &sight.selector, put_pod),
                // The UID of `kube-system` serves as the cluster's UID.
                Kind::Namespace if keys.are_empty() => {
                    watches.everywhere::<Namespace>(*kind, &named(SYSTEM));
                }
                Kind::Namespace => watches.everywhere::<Namespace>(*kind, &all),
                Kind::Node => watches.everywhere::<Node>(*kind, &named(&sight.node)),
                Kind::Deployment => watches.owners::<Deployment>(*kind),
                Kind::ReplicaSet => watches.owners::<ReplicaSet>(*kind),
                Kind::StatefulSet => watches.owners::<StatefulSet>(*kind),
                Kind::DaemonSet => watches.owners::<DaemonSet>(*kind),
                Kind::Job => watches.owners::<Job>(*kind),
            }
        }
        let view = view.clone();
        tasks.spawn(async move {
            loop {
                board.changed().await;
                view.report(board.problem());
            }
        });
        tasks
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Selects the object with this name, or all objects if it is empty.
fn named(name: &str) -> Selector {
    let field = match name {
        "" => String::new(),
        name => format!("metadata.name={name}"),
    };
    Selector {
        field,
        ..Selector::default()
    }
}

/// Starts watches.
struct Watches<'a> {
    watches: watch::Watches<'a>,
    view: &'a Arc<View>,
    wanted: &'a Arc<Wanted>,
    namespace: Option<&'a str>,
}

/// For objects other than pods, only the metadata is requested.
type Metadata<K> = PartialObjectMeta<K>;

impl Watches<'_> {
    fn everywhere<K>(&mut self, kind: Kind, selector: &Selector)
    where
        Metadata<K>: Watched,
    {
        let keeper = self.keeper::<Metadata<K>>(kind, put_object);
        self.watches.tell_everywhere(selector, keeper);
    }

    fn owners<K>(&mut self, kind: Kind)
    where
        Metadata<K>: Watched + Resource<Scope = NamespaceResourceScope>,
    {
        self.within::<Metadata<K>>(kind, &Selector::default(), put_object);
    }

    fn within<K>(&mut self, kind: Kind, selector: &Selector, put: Put<K>)
    where
        K: Watched + Resource<Scope = NamespaceResourceScope>,
    {
        let keeper = self.keeper(kind, put);
        self.watches.tell_within(self.namespace, selector, keeper);
    }

    fn keeper<K>(&self, kind: Kind, put: Put<K>) -> Keeper<K> {
        Keeper {
            view: self.view.clone(),
            wanted: self.wanted.clone(),
            kind,
            put,
            listed: HashSet::new(),
        }
    }
}

/// Stores the required fields of an object in the cache.
type Put<K> = fn(&View, Kind, &K, &Wanted);

pub(super) fn put_pod(view: &View, _: Kind, pod: &PodObject, wanted: &Wanted) {
    view.put_pod(object::Pod::new(pod, wanted));
}

pub(super) fn put_object<K: Resource>(view: &View, kind: Kind, object: &K, wanted: &Wanted) {
    view.put(kind, Object::new(kind, object.meta(), wanted));
}

/// Mirrors the objects of one kind into the cache.
struct Keeper<K> {
    view: Arc<View>,
    wanted: Arc<Wanted>,
    kind: Kind,
    put: Put<K>,
    /// The UIDs seen during the current list.
    listed: HashSet<String>,
}

impl<K: Watched> Taker<K> for Keeper<K> {
    fn take(&mut self, event: Event<K>) {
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
