//! Watches the objects of one kind, and says when something has changed.

use std::{
    collections::{BTreeMap, HashMap},
    convert::Infallible,
    fmt::Debug,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::StreamExt;
use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{
    Api, Client, Resource,
    runtime::watcher::{self, Config, DefaultBackoff, Event},
};
use prometheus_client::metrics::counter::Counter;
use serde::de::DeserializeOwned;
use tokio::{sync::Notify, task::JoinSet};

use super::store::Store;
pub use super::store::{Kept, keyed};
use super::{
    client::{Opened, explain},
    connection::{Connection, Listener},
    feed::{Feed, Look},
    labels::{name, namespace},
};

/// Objects that the server lists in one answer. Several of these stand in memory as texts and as objects.
const PAGE: u32 = 200;

/// What the server answers when it no longer has the changes since the last one that was seen.
const GONE: u16 = 410;

/// What it answers where it does not know a kind of objects.
const MISSING: u16 = 404;

/// Objects by `namespace/name`.
pub type Objects<K> = HashMap<String, Arc<K>>;

/// The name of an object among all of its kind.
pub fn key(metadata: &ObjectMeta) -> String {
    join(namespace(metadata), name(metadata))
}

/// The same from its parts; the namespace is empty where there is none.
pub fn join(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// What all watches of a component have in common.
#[derive(Debug, Default)]
pub struct WatchStatus {
    /// Something has changed.
    changed: Notify,
    /// What is wrong with each watch, by its path.
    problems: Mutex<BTreeMap<String, String>>,
    pub failures: Counter,
}

/// How many objects of one kind came, changed and went.
#[derive(Clone, Debug, Default)]
pub struct Events {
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

    /// Waits until something has changed since the last time.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// What is wrong, if something is.
    pub fn problem(&self) -> Option<String> {
        self.problems().values().next().cloned()
    }

    /// Something has changed that is not watched here.
    pub fn notice(&self) {
        self.changed.notify_one();
    }

    fn problems(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Who wants to know how watches are.
pub trait StatusListener: Send + Sync {
    /// What is at this path cannot be watched now.
    fn failed(&self, path: &str, message: String);

    /// Nothing is wrong with what is at this path, or nobody wants it any more.
    fn is_well(&self, path: &str);
}

impl StatusListener for WatchStatus {
    fn failed(&self, path: &str, message: String) {
        self.failures.inc();
        tracing::debug!(path, "{message}");
        self.problems().insert(path.to_owned(), message);
        self.changed.notify_one();
    }

    fn is_well(&self, path: &str) {
        if self.problems().remove(path).is_some() {
            self.changed.notify_one();
        }
    }
}

impl Opened for WatchStatus {
    fn opened(&self, path: &str) {
        self.is_well(path);
    }
}

/// Which objects are watched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    pub label: String,
    pub field: String,
}

impl Selector {
    fn config(&self) -> Config {
        let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        Config {
            label_selector: some(&self.label),
            field_selector: some(&self.field),
            page_size: Some(PAGE),
            ..Config::default()
        }
    }
}

/// Starts watches.
pub struct Watches<'a> {
    pub connection: &'a Arc<Connection>,
    pub board: &'a Arc<WatchStatus>,
    pub tasks: &'a mut JoinSet<()>,
}

/// The objects of one kind, in each of the namespaces that are watched.
pub struct Seen<K: Kept>(Vec<Look<K>>);

impl Watches<'_> {
    /// Watches objects of a kind in namespaces; in all of them if none is named.
    pub fn namespaced<K>(
        &mut self,
        namespaces: &[String],
        selector: &Selector,
        events: &Events,
    ) -> Seen<K>
    where
        K: Kept,
        K::Object: Resource<Scope = NamespaceResourceScope>,
    {
        if namespaces.is_empty() {
            return self.everywhere(selector, events);
        }
        let looks = namespaces.iter().map(|name| {
            let feed = self.within::<K::Object>(name, selector);
            feed.look::<K>(Listener::new(self.board, events))
        });
        let looks = looks.collect();
        self.seen(looks)
    }

    /// Watches objects of a kind in the whole cluster.
    pub fn everywhere<K: Kept>(&mut self, selector: &Selector, events: &Events) -> Seen<K> {
        let feed = self.in_cluster::<K::Object>(selector);
        let look = feed.look::<K>(Listener::new(self.board, events));
        self.seen(vec![look])
    }

    /// Tells somebody of the objects of a kind in a namespace, or in all of them, for as long as the tasks run.
    pub fn tell_within<O>(
        &mut self,
        namespace: Option<&str>,
        selector: &Selector,
        taker: impl Taker<O>,
    ) where
        O: Watched + Resource<Scope = NamespaceResourceScope>,
    {
        let feed = match namespace {
            Some(namespace) => self.within(namespace, selector),
            None => self.in_cluster(selector),
        };
        self.tell(feed, taker);
    }

    /// Tells somebody of the objects of a kind in the whole cluster, for as long as the tasks run.
    pub fn tell_everywhere<O: Watched>(&mut self, selector: &Selector, taker: impl Taker<O>) {
        let feed = self.in_cluster(selector);
        self.tell(feed, taker);
    }

    fn tell<O: Watched>(&mut self, feed: Arc<Feed<O>>, taker: impl Taker<O>) {
        let listener = Listener::new(self.board, &Events::default());
        self.tasks.spawn(feed.tell(taker, listener));
    }

    fn within<O>(&self, namespace: &str, selector: &Selector) -> Arc<Feed<O>>
    where
        O: Watched + Resource<Scope = NamespaceResourceScope>,
    {
        let path = O::url_path(&(), Some(namespace));
        let client = self.connection.client();
        let watch = |hears| Watch::within(client, namespace, selector, hears);
        self.connection.feed(path, selector, watch)
    }

    fn in_cluster<O: Watched>(&self, selector: &Selector) -> Arc<Feed<O>> {
        let client = self.connection.client();
        let watch = |hears| Watch::everywhere(client, selector, hears);
        let path = O::url_path(&(), None);
        self.connection.feed(path, selector, watch)
    }

    fn seen<K: Kept>(&mut self, looks: Vec<Look<K>>) -> Seen<K> {
        for look in &looks {
            self.tasks.spawn(look.ended().cancelled_owned());
        }
        Seen(looks)
    }
}

/// What can be watched.
pub trait Watched:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K> Watched for K where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K: Kept> Seen<K> {
    fn stores(&self) -> impl Iterator<Item = &Store<K>> {
        self.0.iter().map(Look::store)
    }

    /// The objects, once all have been listed. Where they may not be seen there are none, unless that is so
    /// everywhere: then nothing is known.
    pub async fn objects(&self) -> Objects<K> {
        let mut objects = Objects::new();
        let knows_nothing = self.stores().all(Store::is_refused);
        let stores = self.stores();
        for store in stores.filter(|store| knows_nothing || !store.is_refused()) {
            store.ready().await;
            store.add_to(&mut objects);
        }
        objects
    }

    /// Whether all have been listed, as far as they may be seen.
    pub fn is_settled(&self) -> bool {
        self.stores()
            .all(|store| store.is_ready() || store.is_refused())
    }

    /// Whether some may not be seen, and never were.
    pub fn is_refused(&self) -> bool {
        self.stores().any(Store::is_refused)
    }

    /// Adds the objects that are known now.
    pub fn listed(&self, objects: &mut Objects<K>) {
        self.stores().for_each(|store| store.add_to(objects));
    }
}

/// Who is told what is seen of the objects of one kind.
pub trait Taker<K>: Send + 'static {
    /// They are listed, or one of them came, changed or went.
    fn take(&mut self, event: Event<K>);

    /// They cannot be seen now. They are asked for again after a pause.
    fn failed(&mut self, error: &watcher::Error);
}

/// The way to the objects of one kind in one place.
pub(super) struct Watch<K> {
    api: Api<K>,
    path: String,
    config: Config,
    hears: Arc<dyn StatusListener>,
}

impl<K: Watched> Watch<K> {
    /// Those of one namespace.
    fn within(
        client: &Client,
        namespace: &str,
        selector: &Selector,
        hears: Arc<dyn StatusListener>,
    ) -> Self
    where
        K: Resource<Scope = NamespaceResourceScope>,
    {
        let api = Api::namespaced(client.clone(), namespace);
        Self::new(api, Some(namespace), selector, hears)
    }

    /// Those of the whole cluster.
    fn everywhere(client: &Client, selector: &Selector, hears: Arc<dyn StatusListener>) -> Self {
        Self::new(Api::all(client.clone()), None, selector, hears)
    }

    fn new(
        api: Api<K>,
        namespace: Option<&str>,
        selector: &Selector,
        hears: Arc<dyn StatusListener>,
    ) -> Self {
        Self {
            api,
            path: K::url_path(&(), namespace),
            config: selector.config(),
            hears,
        }
    }

    /// Says what is seen, for ever. It begins with all that there is.
    pub(super) async fn follow(&self, taker: &mut impl Taker<K>) -> Infallible {
        // Whether it is, because changes were gone.
        let mut is_anew = false;
        loop {
            let stream = watcher::watcher(self.api.clone(), self.config.clone());
            let mut stream = std::pin::pin!(stream);
            let mut backoff = DefaultBackoff::default();
            while let Some(event) = stream.next().await {
                match event {
                    Ok(event) => {
                        // That it begins to list is no success yet.
                        if !matches!(event, Event::Init) {
                            self.hears.is_well(&self.path);
                            backoff = DefaultBackoff::default();
                            is_anew = false;
                        }
                        taker.take(event);
                    }
                    // A server keeps changes for some minutes, and none through a restart: then all is listed anew.
                    Err(error) if is_gone(&error) && !is_anew => {
                        is_anew = true;
                        tokio::time::sleep(backoff.next().unwrap_or_default()).await;
                        if is_not_begun(&error) {
                            break;
                        }
                    }
                    Err(error) => {
                        taker.failed(&error);
                        self.hears.failed(&self.path, self.describe(&error));
                        tokio::time::sleep(backoff.next().unwrap_or_default()).await;
                        if is_gone(&error) && is_not_begun(&error) {
                            break;
                        }
                    }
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
                    "the cluster has no {path}: for custom resources their definitions must be \
                     installed; they are looked for again and again"
                )
            }
            watcher::Error::InitialListFailed(error)
            | watcher::Error::WatchStartFailed(error)
            | watcher::Error::WatchFailed(error) => {
                format!("cannot watch {path}: {}", explain(error))
            }
            watcher::Error::WatchError(status) if !status.message.is_empty() => {
                format!("cannot watch {path}: {}", status.message)
            }
            _ => format!("cannot watch {path}: {error}"),
        }
    }
}

/// Whether the server says that these objects are not for us, or not there at all.
pub fn is_refused(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status)) => {
            matches!(status.code, 401 | 403 | 404)
        }
        _ => false,
    }
}

/// Whether changes are asked for that the server no longer has.
fn is_gone(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchError(status) => status.code == GONE,
        _ => false,
    }
}

/// Whether a watch was refused at once. Such a one is not begun anew by itself.
fn is_not_begun(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::WatchStartFailed(_))
}
