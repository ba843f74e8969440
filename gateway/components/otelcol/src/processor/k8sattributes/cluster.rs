//! What is known of a cluster, once for all who look at it through the same filter.
//!
//! Of an object is kept what one of them wants at least; if somebody comes who wants more, all is listed again.
//! Other components that look at the same objects share the watch, and keep what they need themselves.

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

/// How the cluster is asked, and for which pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sight {
    pub(super) auth_type: AuthType,
    /// Empty for all of them.
    pub(super) namespace: String,
    /// Empty for all of them.
    pub(super) node: String,
    pub(super) selector: Selector,
}

/// Clusters that are looked at.
static CLUSTERS: Mutex<Vec<Weak<Cluster>>> = Mutex::new(Vec::new());

/// The watches of a cluster. They end with the last one who looks at it.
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
    /// The cluster that somebody sees like this already, or a new one.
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

    /// What is known of it.
    pub(super) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Tells a table of all pods from now on, and sees to it that this much is known of them.
    ///
    /// # Errors
    /// If nobody can be asked.
    pub(super) async fn show(&self, table: &Arc<Table>, wanted: &Wanted) -> Result<(), String> {
        if self.work().wanted.clone().merge(wanted) {
            let connection = Connection::to(&self.sight.auth_type.access()?).await?;
            let mut work = self.work();
            // Somebody else may have come first.
            if work.wanted.merge(wanted) {
                work.tasks = self.watch(&connection, &Arc::new(work.wanted.clone()));
            }
        }
        self.view.follow(table);
        Ok(())
    }

    /// Begins to watch all that is wanted.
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
                // Its UID is that of the cluster.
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

/// Selects the object of this name, or all if it is empty.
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

/// Of objects that are no pods nothing is asked for but their metadata.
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

/// Puts what is wanted of an object where it is looked for.
type Put<K> = fn(&View, Kind, &K, &Wanted);

pub(super) fn put_pod(view: &View, _: Kind, pod: &PodObject, wanted: &Wanted) {
    view.put_pod(object::Pod::new(pod, wanted));
}

pub(super) fn put_object<K: Resource>(view: &View, kind: Kind, object: &K, wanted: &Wanted) {
    view.put(kind, Object::new(kind, object.meta(), wanted));
}

/// Keeps what is wanted of the objects of one kind.
struct Keeper<K> {
    view: Arc<View>,
    wanted: Arc<Wanted>,
    kind: Kind,
    put: Put<K>,
    /// The UIDs of those that were listed, while they are.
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
        // Anything else may be over in a moment.
        if is_refused(error) {
            self.view.settle(self.kind, false);
        }
    }
}
