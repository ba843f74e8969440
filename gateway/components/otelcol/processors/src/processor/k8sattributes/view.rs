//! The cache of watched Kubernetes objects.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Arc, Weak},
};

use kubernetes::watch::join;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;

use super::{
    object::{CachedObject, CachedPod, ObjectKind},
    table::PodTable,
};

/// The namespace whose UID serves as the cluster's UID.
pub(super) const SYSTEM: &str = "kube-system";

/// The sync state of the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncStatus {
    /// Kinds whose initial list has neither completed nor been forbidden.
    pub(super) expected: BTreeSet<ObjectKind>,
    /// Whether the pods have been listed.
    pub(super) has_pods: bool,
    /// The current watch error, if any.
    pub(super) problem: Option<String>,
}

/// The cached objects.
#[derive(Debug, Default)]
pub(super) struct ObjectCache {
    known: RwLock<CachedObjects>,
    status: watch::Sender<SyncStatus>,
}

#[derive(Debug, Default)]
struct CachedObjects {
    /// Keyed by UID.
    pods: HashMap<Box<str>, Arc<CachedPod>>,
    /// Keyed by UID, and also by name for kinds that are looked up by name.
    objects: BTreeMap<ObjectKind, HashMap<Box<str>, Arc<CachedObject>>>,
    /// The tables that receive pod changes.
    tables: Vec<Weak<PodTable>>,
}

impl CachedObjects {
    /// Replaces or removes the pod with this UID, and updates all tables.
    fn replace(&mut self, uid: &str, pod: Option<Arc<CachedPod>>) {
        let old = match &pod {
            Some(pod) => self.pods.insert(uid.into(), pod.clone()),
            None => self.pods.remove(uid),
        };
        self.tables.retain(|table| {
            let table = table.upgrade();
            let updated = table.map(|table| table.replace(old.as_ref(), pod.as_ref()));
            updated.is_some()
        });
    }
}

/// Returns an object's name key, if its kind is looked up by name.
fn name_key(kind: ObjectKind, object: &CachedObject) -> Option<Box<str>> {
    let has_alias = matches!(
        kind,
        ObjectKind::Namespace | ObjectKind::Node | ObjectKind::Deployment
    );
    has_alias.then(|| join(&object.namespace, &object.name).into())
}

impl ObjectCache {
    /// Subscribes to the sync state.
    pub(super) fn status(&self) -> watch::Receiver<SyncStatus> {
        self.status.subscribe()
    }

    /// Whether the pods have been listed.
    pub(super) fn has_pods(&self) -> bool {
        self.status.borrow().has_pods
    }

    /// Marks these kinds as waiting for their initial list.
    pub(super) fn expect(&self, kinds: impl Iterator<Item = ObjectKind>) {
        self.status.send_modify(|status| {
            status.expected = kinds.collect();
            status.problem = None;
        });
    }

    /// Records that a kind's initial list has completed or is forbidden.
    pub(super) fn settle(&self, kind: ObjectKind, is_listed: bool) {
        self.status.send_if_modified(|status| {
            let has_more = kind == ObjectKind::Pod && is_listed && !status.has_pods;
            status.has_pods |= has_more;
            status.expected.remove(&kind) || has_more
        });
    }

    pub(super) fn report(&self, problem: Option<String>) {
        self.status.send_modify(|status| status.problem = problem);
    }

    /// Sends all current pods and future changes to a table.
    pub(super) fn follow(&self, table: &Arc<PodTable>) {
        let mut known = self.write();
        for pod in known.pods.values() {
            table.replace(None, Some(pod));
        }
        known.tables.push(Arc::downgrade(table));
    }

    pub(super) fn put_pod(&self, pod: CachedPod) {
        let mut known = self.write();
        // Most pod updates affect only fields that are not cached.
        let old = known.pods.get(&pod.object.uid);
        if old.is_none_or(|old| **old != pod) {
            let uid = pod.object.uid.clone();
            known.replace(&uid, Some(Arc::new(pod)));
        }
    }

    pub(super) fn put(&self, kind: ObjectKind, object: CachedObject) {
        let object = Arc::new(object);
        let mut known = self.write();
        let objects = known.objects.entry(kind).or_default();
        if let Some(alias) = name_key(kind, &object) {
            objects.insert(alias, object.clone());
        }
        objects.insert(object.uid.clone(), object);
    }

    /// Removes an object by UID.
    pub(super) fn remove(&self, kind: ObjectKind, uid: &str) {
        let mut known = self.write();
        if kind == ObjectKind::Pod {
            return known.replace(uid, None);
        }
        let objects = known.objects.entry(kind).or_default();
        // Another object may have taken the name.
        if let Some(object) = objects.remove(uid)
            && let Some(alias) = name_key(kind, &object)
            && objects
                .get(&alias)
                .is_some_and(|found| found.uid == object.uid)
        {
            objects.remove(&alias);
        }
    }

    /// Removes all objects of a kind except those with these UIDs.
    pub(super) fn retain(&self, kind: ObjectKind, uids: &HashSet<String>) {
        let mut known = self.write();
        if kind == ObjectKind::Pod {
            let gone = known.pods.keys().filter(|uid| !uids.contains(&***uid));
            for uid in gone.cloned().collect::<Vec<_>>() {
                known.replace(&uid, None);
            }
        } else {
            let objects = known.objects.entry(kind).or_default();
            objects.retain(|_, object| uids.contains(&*object.uid));
        }
    }

    /// Looks up an object by UID, or by namespace and name.
    pub(super) fn object(&self, kind: ObjectKind, key: &str) -> Option<Arc<CachedObject>> {
        self.read().objects.get(&kind)?.get(key).cloned()
    }

    /// Returns the pod's namespace, node or owner of the given kind.
    pub(super) fn parent(&self, kind: ObjectKind, pod: &CachedPod) -> Option<Arc<CachedObject>> {
        let object = &pod.object;
        let owner = |kind: &str| {
            let mut owners = object.owners.iter();
            owners
                .find(|owner| *owner.kind == *kind)
                .map(|owner| &*owner.uid)
        };
        match kind {
            ObjectKind::Pod => None,
            ObjectKind::Namespace => self.object(kind, &join("", &object.namespace)),
            ObjectKind::Node => self.object(kind, &join("", &pod.node)),
            ObjectKind::Deployment => {
                let set = self.parent(ObjectKind::ReplicaSet, pod);
                let known = set.as_ref().and_then(|set| set.controller("Deployment"));
                match known {
                    Some(deployment) => self.object(kind, &deployment.uid),
                    None => self.object(kind, &join(&object.namespace, pod.deployment.as_deref()?)),
                }
            }
            ObjectKind::ReplicaSet => self.object(kind, owner("ReplicaSet")?),
            ObjectKind::StatefulSet => self.object(kind, owner("StatefulSet")?),
            ObjectKind::DaemonSet => self.object(kind, owner("DaemonSet")?),
            ObjectKind::Job => self.object(kind, owner("Job")?),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, CachedObjects> {
        self.known.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, CachedObjects> {
        self.known.write()
    }
}
