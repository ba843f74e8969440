//! A cache of the objects of one kind in one namespace or cluster.

use std::{
    any::Any,
    collections::{HashSet, hash_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use k8s_openapi::api::core::v1::Node;
use kube::{
    Resource, ResourceExt,
    runtime::watcher::{self, Event},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{
    connection::WatchListeners,
    watch::{EventHandler, Objects, WatchedResource, is_refused, key},
};

/// The cached form of an API object.
pub trait Cacheable: Send + Sync + Sized + 'static {
    /// The object as the API server returns it.
    type Object: WatchedResource;

    fn keep(object: Self::Object) -> Self;

    /// Whether the two are equivalent, in which case subscribers are not notified of the update.
    fn is_same(&self, _: &Self) -> bool {
        false
    }
}

/// Most kinds have few objects, so they are cached almost unchanged.
impl<K: WatchedResource> Cacheable for K {
    type Object = K;

    fn keep(mut object: K) -> K {
        // Managed fields are about half of an object's size.
        object.managed_fields_mut().clear();
        if let Some(node) = (&mut object as &mut dyn Any).downcast_mut::<Node>()
            && let Some(status) = &mut node.status
        {
            // The image list is most of a node's size.
            status.images = None;
        }
        object
    }
}

/// Converts an object to its key and cached form.
pub fn keyed<K: Cacheable>(object: K::Object) -> (String, Arc<K>) {
    (key(object.meta()), Arc::new(K::keep(object)))
}

/// The cached objects.
pub(crate) struct ObjectStore<K> {
    objects: Mutex<Objects<K>>,
    /// Whether the initial list is complete.
    is_ready: watch::Sender<bool>,
    /// Whether access was denied before any list succeeded.
    is_refused: AtomicBool,
}

impl<K> Default for ObjectStore<K> {
    fn default() -> Self {
        Self {
            objects: Mutex::default(),
            is_ready: watch::Sender::new(false),
            is_refused: AtomicBool::new(false),
        }
    }
}

impl<K> ObjectStore<K> {
    /// Waits for the initial list.
    pub(crate) async fn ready(&self) {
        // This fails only if the sender is dropped, and `self` owns it.
        let _ = self
            .is_ready
            .subscribe()
            .wait_for(|is_ready| *is_ready)
            .await;
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.is_ready.borrow()
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    pub(crate) fn len(&self) -> usize {
        self.objects().len()
    }

    /// Copies the objects into `objects`, if the initial list is complete.
    pub(crate) fn add_to(&self, objects: &mut Objects<K>) {
        if self.is_ready() {
            let known = self.objects();
            let known = known.iter();
            objects.extend(known.map(|(key, object)| (key.clone(), object.clone())));
        }
    }

    fn objects(&self) -> MutexGuard<'_, Objects<K>> {
        self.objects.lock()
    }
}

/// Applies watch events to a store.
pub(crate) struct Reflector<K> {
    store: Arc<ObjectStore<K>>,
    listeners: Arc<WatchListeners>,
    /// The keys seen by the list in progress.
    listed: HashSet<String>,
}

impl<K: Cacheable> Reflector<K> {
    pub(crate) fn new(store: &Arc<ObjectStore<K>>, listeners: &Arc<WatchListeners>) -> Self {
        Self {
            store: store.clone(),
            listeners: listeners.clone(),
            listed: HashSet::new(),
        }
    }

    /// Inserts or updates an object and returns whether it changed.
    fn put(&self, object: K::Object) -> bool {
        let (key, object) = keyed::<K>(object);
        match self.store.objects().entry(key) {
            Entry::Occupied(known) if known.get().is_same(&object) => return false,
            Entry::Occupied(mut known) => {
                known.insert(object);
                self.listeners.count(|events| &events.updated, 1);
            }
            Entry::Vacant(entry) => {
                entry.insert(object);
                self.listeners.count(|events| &events.added, 1);
            }
        }
        true
    }

    /// Removes the objects that the last list did not contain.
    fn keep_listed(&mut self) {
        let listed = std::mem::take(&mut self.listed);
        let mut objects = self.store.objects();
        let before = objects.len();
        objects.retain(|key, _| listed.contains(key));
        let gone = before - objects.len();
        self.listeners.count(|events| &events.deleted, gone);
    }
}

impl<K: Cacheable> EventHandler<K::Object> for Reflector<K> {
    fn handle_event(&mut self, event: Event<K::Object>) {
        let has_changed = match event {
            Event::Init => {
                self.listed.clear();
                false
            }
            Event::InitApply(object) => {
                self.listed.insert(key(object.meta()));
                self.put(object);
                false
            }
            Event::InitDone => {
                self.keep_listed();
                self.store.is_refused.store(false, Ordering::Relaxed);
                self.store.is_ready.send_replace(true);
                true
            }
            Event::Apply(object) => self.put(object),
            Event::Delete(object) => {
                let gone = self.store.objects().remove(&key(object.meta()));
                self.listeners
                    .count(|events| &events.deleted, gone.iter().count());
                true
            }
        };
        if has_changed {
            self.listeners.notice();
        }
    }

    fn failed(&mut self, error: &watcher::Error) {
        let is_refused = !self.store.is_ready() && is_refused(error);
        self.store.is_refused.store(is_refused, Ordering::Relaxed);
    }
}
