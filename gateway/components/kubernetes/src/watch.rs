//! Watches Kubernetes objects and signals changes.

use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    fmt::Debug,
    sync::Arc,
};

use futures::StreamExt;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{
    Resource,
    runtime::watcher::{self, Config, DefaultBackoff, Event},
};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use serde::de::DeserializeOwned;
use tokio::{sync::Notify, task::JoinSet};

use super::store::ObjectStore;
pub use super::store::{Cacheable, keyed};
use super::{
    client::{WatchOpenedListener, explain},
    connection::{ApiServerConnection, WatchListener},
    event_stream::{WatchRequest, is_undecodable_list},
    feed::{SharedWatch, StoreHandle},
    labels::{name, namespace},
};

/// Objects per list page. A page is in memory both as JSON and as decoded objects.
const PAGE: u32 = 200;

/// The status returned when the requested resource version has expired.
const GONE: u16 = 410;

/// The status returned for an unknown resource kind.
const MISSING: u16 = 404;

/// Objects by `namespace/name`.
pub type Objects<K> = HashMap<String, Arc<K>>;

/// Returns the `namespace/name` key of an object.
pub fn key(metadata: &ObjectMeta) -> String {
    join(namespace(metadata), name(metadata))
}

/// Builds a key. `namespace` is empty for cluster-scoped objects.
pub fn join(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// The combined status of a component's watches.
#[derive(Debug, Default)]
pub struct WatchStatus {
    /// Notified on every change.
    changed: Notify,
    /// The current error of each failing watch, by API path.
    problems: Mutex<BTreeMap<String, String>>,
    pub failures: Counter,
}

/// Counters of watch events for one kind.
#[derive(Clone, Debug, Default)]
pub struct WatchEventCounters {
    pub added: Counter,
    pub updated: Counter,
    pub deleted: Counter,
}

impl WatchStatus {
    pub fn new(failures: Counter) -> Self {
        Self {
            failures,
            ..Self::default()
        }
    }

    /// Waits for a change since the previous call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the error of one failing watch, if any.
    pub fn problem(&self) -> Option<String> {
        self.problems().values().next().cloned()
    }

    /// Signals a change that did not come from a watch.
    pub fn notice(&self) {
        self.changed.notify_one();
    }

    fn problems(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.problems.lock()
    }
}

/// Receives status changes of watches.
pub trait StatusListener: Send + Sync {
    /// The watch on `path` failed.
    fn failed(&self, path: &str, message: String);

    /// The watch on `path` is healthy or no longer needed.
    fn set_healthy(&self, path: &str);
}

impl StatusListener for WatchStatus {
    fn failed(&self, path: &str, message: String) {
        self.failures.inc();
        tracing::debug!(path, "{message}");
        self.problems().insert(path.to_owned(), message);
        self.changed.notify_one();
    }

    fn set_healthy(&self, path: &str) {
        if self.problems().remove(path).is_some() {
            self.changed.notify_one();
        }
    }
}

impl WatchOpenedListener for WatchStatus {
    fn opened(&self, path: &str) {
        self.set_healthy(path);
    }
}

/// Label and field selectors of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchSelector {
    pub label: String,
    pub field: String,
}

impl WatchSelector {
    fn config(&self) -> Config {
        let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let config = Config {
            label_selector: some(&self.label),
            field_selector: some(&self.field),
            page_size: Some(PAGE),
            ..Config::default()
        };
        if self.label.is_empty() && !self.selects_one_node() {
            return config;
        }
        // A consistent list can make the API server read every pod from etcd, only to discard most
        // of them. `resourceVersion=0` is served from the watch cache instead. The cache does not
        // paginate, so unfiltered lists keep the consistent read to bound our memory.
        Config {
            page_size: None,
            ..config.any_semantic()
        }
    }

    /// Whether the field selector matches only the pods of one node, or objects with one name.
    fn selects_one_node(&self) -> bool {
        self.field.split(',').any(|requirement| {
            let field = requirement.split_once('=').map(|(field, _)| field.trim());
            matches!(field, Some("spec.nodeName" | "metadata.name"))
        })
    }
}

/// Starts watches.
pub struct WatchFactory<'a> {
    pub connection: &'a Arc<ApiServerConnection>,
    pub watch_status: &'a Arc<WatchStatus>,
    pub tasks: &'a mut JoinSet<()>,
}

/// The cached objects of one kind across the watched namespaces.
pub struct WatchedObjects<K: Cacheable>(Vec<StoreHandle<K>>);

impl WatchFactory<'_> {
    /// Watches a kind in `namespaces`, or in all namespaces if the list is empty.
    pub fn namespaced<K>(
        &mut self,
        namespaces: &[String],
        selector: &WatchSelector,
        events: &WatchEventCounters,
    ) -> WatchedObjects<K>
    where
        K: Cacheable,
        K::Object: Resource<Scope = NamespaceResourceScope>,
    {
        if namespaces.is_empty() {
            return self.everywhere(selector, events);
        }
        let handles = namespaces.iter().map(|name| {
            let feed = self.share_watch::<K::Object>(Some(name), selector);
            feed.store_handle::<K>(WatchListener::new(self.watch_status, events))
        });
        let handles = handles.collect();
        self.seen(handles)
    }

    /// Watches a kind in the whole cluster.
    pub fn everywhere<K: Cacheable>(
        &mut self,
        selector: &WatchSelector,
        events: &WatchEventCounters,
    ) -> WatchedObjects<K> {
        let feed = self.share_watch::<K::Object>(None, selector);
        let store_handle = feed.store_handle::<K>(WatchListener::new(self.watch_status, events));
        self.seen(vec![store_handle])
    }

    /// Sends a kind's events in one namespace, or in all, to a handler while the tasks run.
    pub fn subscribe_within<O>(
        &mut self,
        namespace: Option<&str>,
        selector: &WatchSelector,
        event_sink: impl EventHandler<O>,
    ) where
        O: WatchedResource + Resource<Scope = NamespaceResourceScope>,
    {
        let feed = self.share_watch(namespace, selector);
        self.subscribe(feed, event_sink);
    }

    /// Sends a kind's events in the whole cluster to a handler while the tasks run.
    pub fn subscribe_everywhere<O: WatchedResource>(
        &mut self,
        selector: &WatchSelector,
        event_sink: impl EventHandler<O>,
    ) {
        let feed = self.share_watch(None, selector);
        self.subscribe(feed, event_sink);
    }

    fn subscribe<O: WatchedResource>(
        &mut self,
        feed: Arc<SharedWatch<O>>,
        event_sink: impl EventHandler<O>,
    ) {
        let listener = WatchListener::new(self.watch_status, &WatchEventCounters::default());
        self.tasks.spawn(feed.subscribe(event_sink, listener));
    }

    fn share_watch<O: WatchedResource>(
        &self,
        namespace: Option<&str>,
        selector: &WatchSelector,
    ) -> Arc<SharedWatch<O>> {
        let path = O::url_path(&(), namespace);
        let request = WatchRequest {
            client: self.connection.client().clone(),
            namespace: namespace.map(str::to_owned),
            config: selector.config(),
        };
        self.connection
            .feed(path.clone(), selector, |status_listener| ResourceWatch {
                request,
                path,
                status_listener,
            })
    }

    fn seen<K: Cacheable>(&mut self, handles: Vec<StoreHandle<K>>) -> WatchedObjects<K> {
        for store_handle in &handles {
            self.tasks.spawn(store_handle.ended().cancelled_owned());
        }
        WatchedObjects(handles)
    }
}

/// A resource type that can be watched.
pub trait WatchedResource:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K> WatchedResource for K where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K: Cacheable> WatchedObjects<K> {
    fn stores(&self) -> impl Iterator<Item = &ObjectStore<K>> {
        self.0.iter().map(StoreHandle::store)
    }

    /// Waits for the initial lists and returns the objects. Forbidden namespaces count as empty,
    /// unless all are forbidden, in which case this keeps waiting.
    pub async fn objects(&self) -> Objects<K> {
        let mut objects = Objects::new();
        let knows_nothing = self.stores().all(ObjectStore::is_refused);
        let stores = self.stores();
        for store in stores.filter(|store| knows_nothing || !store.is_refused()) {
            store.ready().await;
            store.add_to(&mut objects);
        }
        objects
    }

    /// Whether every initial list has completed or been denied.
    pub fn is_settled(&self) -> bool {
        self.stores()
            .all(|store| store.is_ready() || store.is_refused())
    }

    /// Whether any initial list was denied.
    pub fn is_refused(&self) -> bool {
        self.stores().any(ObjectStore::is_refused)
    }

    /// Copies the currently known objects into `objects`.
    pub fn listed(&self, objects: &mut Objects<K>) {
        self.stores().for_each(|store| store.add_to(objects));
    }
}

/// Handles the watch events of one kind.
pub trait EventHandler<K>: Send + 'static {
    /// Handles a list or watch event.
    fn handle_event(&mut self, event: Event<K>);

    /// Handles an error. The watch is retried after a backoff.
    fn failed(&mut self, error: &watcher::Error);
}

/// A watch on one kind in one namespace or cluster.
pub(crate) struct ResourceWatch {
    request: WatchRequest,
    path: String,
    status_listener: Arc<dyn StatusListener>,
}

impl ResourceWatch {
    /// Lists all objects, then streams changes forever.
    pub(crate) async fn follow<K: WatchedResource>(
        &self,
        event_sink: &mut impl EventHandler<K>,
    ) -> Infallible {
        let mut backoff = DefaultBackoff::default();
        // Set while relisting after the resource version expired.
        let mut is_relisting = false;
        let mut last_list_was_undecodable = false;

        loop {
            let mut stream = self.request.open::<K>();
            while let Some(event) = stream.next().await {
                let error = match event {
                    Ok(event) => {
                        let is_healthy = match event {
                            // This is emitted before the list request is sent.
                            Event::Init => false,
                            Event::InitApply(_) => !last_list_was_undecodable,
                            _ => true,
                        };
                        if is_healthy {
                            self.status_listener.set_healthy(&self.path);
                            is_relisting = false;
                            last_list_was_undecodable = false;
                        }
                        // A list that keeps failing on a later page must back off too.
                        if !matches!(event, Event::Init | Event::InitApply(_)) {
                            backoff = DefaultBackoff::default();
                        }
                        event_sink.handle_event(event);
                        continue;
                    }
                    Err(error) => error,
                };

                // Servers keep a few minutes of history and lose it on restart. Relist without
                // reporting an error.
                if is_gone(&error) && !is_relisting {
                    is_relisting = true;
                } else {
                    event_sink.failed(&error);
                    self.status_listener
                        .failed(&self.path, self.describe(&error));
                }
                tokio::time::sleep(backoff.next().unwrap_or_default()).await;

                last_list_was_undecodable |= is_undecodable_list(&error);
                if is_undecodable_list(&error) || (is_gone(&error) && is_start_failure(&error)) {
                    break;
                }
            }
        }
    }

    fn describe(&self, error: &watcher::Error) -> String {
        let path = &self.path;
        match error {
            watcher::Error::InitialListFailed(kube::Error::Api(status))
                if status.code == MISSING =>
            {
                format!(
                    "the cluster has no {path}; install the CustomResourceDefinition if this \
                     is a custom resource (retrying)"
                )
            }
            watcher::Error::InitialListFailed(error)
            | watcher::Error::WatchStartFailed(error)
            | watcher::Error::WatchFailed(error) => {
                format!("failed to watch {path}: {}", explain(error))
            }
            watcher::Error::WatchError(status) if !status.message.is_empty() => {
                format!("failed to watch {path}: {}", status.message)
            }
            _ => format!("failed to watch {path}: {error}"),
        }
    }
}

/// Whether the initial list was unauthorized, forbidden or not found.
pub fn is_refused(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status)) => {
            matches!(status.code, 401 | 403 | 404)
        }
        _ => false,
    }
}

/// Whether the requested resource version has expired.
fn is_gone(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchError(status) => status.code == GONE,
        _ => false,
    }
}

/// Whether the watch request itself was rejected. The watcher does not relist on its own after
/// that.
fn is_start_failure(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::WatchStartFailed(_))
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::ListSemantic;

    use super::*;

    #[test]
    fn lists_one_node_from_the_watch_cache() {
        for (field, is_cached) in [
            ("spec.nodeName=a", true),
            ("status.phase=Running,spec.nodeName==a", true),
            ("metadata.name=a", true),
            ("spec.nodeName!=a", false),
            ("status.phase=Running", false),
            ("", false),
        ] {
            let selector = WatchSelector {
                label: String::new(),
                field: field.to_owned(),
            };
            let config = selector.config();
            let expected = if is_cached {
                (ListSemantic::Any, None)
            } else {
                (ListSemantic::MostRecent, Some(PAGE))
            };
            assert_eq!(
                (config.list_semantic, config.page_size),
                expected,
                "{field}"
            );
        }
    }
}
