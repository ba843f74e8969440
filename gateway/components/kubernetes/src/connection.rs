//! Shares API server connections and watches between components, because several components usually
//! watch all pods.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use engine::boxed;
use kube::Client;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::{
    AccessError,
    client::{ApiServerConfig, ConnectionKey, WatchOpenedListener},
    feed::SharedWatch,
    watch::{
        ResourceWatch, StatusListener, WatchEventCounters, WatchSelector, WatchStatus,
        WatchedResource,
    },
};

/// The connections in use.
static CONNECTIONS: Mutex<Vec<Weak<ApiServerConnection>>> = Mutex::new(Vec::new());

/// A connection to an API server.
pub struct ApiServerConnection {
    origin: ConnectionKey,
    client: Client,
    registry: Arc<WatchRegistry>,
}

/// The watches on a connection.
#[derive(Default)]
struct WatchRegistry(Mutex<Vec<RegisteredWatch>>);

struct RegisteredWatch {
    path: String,
    selector: WatchSelector,
    status_listener: Weak<dyn StatusListener>,
    /// A [`SharedWatch`] of any object kind.
    feed: Weak<dyn Any + Send + Sync>,
}

/// The listeners for the status and event counts of a watch.
#[derive(Default)]
pub(crate) struct WatchListeners(Mutex<ListenerState>);

#[derive(Default)]
struct ListenerState {
    listeners: Vec<Weak<WatchListener>>,
    /// The current watch error.
    problem: Option<String>,
}

pub(crate) struct WatchListener {
    watch_status: Arc<WatchStatus>,
    events: WatchEventCounters,
}

impl ApiServerConnection {
    /// Returns the existing connection with the same settings, or creates one.
    ///
    /// # Errors
    /// Fails if the API client cannot be created.
    #[boxed]
    pub async fn to(access: &ApiServerConfig) -> Result<Arc<Self>, AccessError> {
        let origin = access.origin();
        let find = |connections: &[Weak<Self>]| {
            let mut known = connections.iter().filter_map(Weak::upgrade);
            known.find(|connection| connection.origin == origin)
        };
        if let Some(known) = find(&CONNECTIONS.lock()) {
            return Ok(known);
        }
        let registry: Arc<WatchRegistry> = Arc::default();
        let client = access.connect(registry.clone()).await?;
        let mut connections = CONNECTIONS.lock();
        connections.retain(|connection| connection.strong_count() > 0);
        // Another task may have connected in the meantime.
        if let Some(known) = find(&connections) {
            return Ok(known);
        }
        let connection = Arc::new(Self {
            origin,
            client,
            registry,
        });
        connections.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    /// The client, for requests other than watches.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the existing watch for this path and selector, or starts one.
    pub(crate) fn feed<O: WatchedResource>(
        self: &Arc<Self>,
        path: String,
        selector: &WatchSelector,
        watch: impl FnOnce(Arc<dyn StatusListener>) -> ResourceWatch,
    ) -> Arc<SharedWatch<O>> {
        let mut watches = self.registry.0.lock();
        watches.retain(|registered| registered.feed.strong_count() > 0);
        let matching = watches
            .iter()
            .filter(|registered| registered.path == path && registered.selector == *selector);
        let mut feeds = matching
            .filter_map(|registered| registered.feed.upgrade()?.downcast::<SharedWatch<O>>().ok());
        if let Some(known) = feeds.find(|feed| !feed.has_ended()) {
            return known;
        }
        let feed = Arc::new(SharedWatch::new(path.clone(), self, watch));
        let weak: Weak<SharedWatch<O>> = Arc::downgrade(&feed);
        watches.push(RegisteredWatch {
            path,
            selector: selector.clone(),
            status_listener: feed.status_listener(),
            feed: weak,
        });
        feed
    }
}

impl WatchOpenedListener for WatchRegistry {
    fn opened(&self, path: &str) {
        let watches = self.0.lock();
        let matching = watches.iter().filter(|registered| registered.path == path);
        let listeners: Vec<_> = matching
            .filter_map(|registered| registered.status_listener.upgrade())
            .collect();
        drop(watches);
        listeners
            .iter()
            .for_each(|status_listener| status_listener.set_healthy(path));
    }
}

impl WatchListener {
    pub(crate) fn new(watch_status: &Arc<WatchStatus>, events: &WatchEventCounters) -> Self {
        Self {
            watch_status: watch_status.clone(),
            events: events.clone(),
        }
    }

    /// Counts the objects that already existed when the listener joined.
    pub(crate) fn has(&self, objects: usize) {
        self.events.added.inc_by(objects as u64);
    }
}

impl WatchListeners {
    pub(crate) fn admit(&self, path: &str, listener: &Arc<WatchListener>) {
        let mut known = self.0.lock();
        known.listeners.push(Arc::downgrade(listener));
        if let Some(problem) = &known.problem {
            listener.watch_status.failed(path, problem.clone());
        }
    }

    /// Notifies the listeners of a change.
    pub(crate) fn notice(&self) {
        self.notify_listeners(|listener| listener.watch_status.notice());
    }

    /// Increments an event counter of every listener.
    pub(crate) fn count(&self, counter: fn(&WatchEventCounters) -> &Counter, by: usize) {
        self.notify_listeners(|listener| {
            counter(&listener.events).inc_by(by as u64);
        });
    }

    fn notify_listeners(&self, notify_listeners: impl Fn(&WatchListener)) {
        let mut known = self.0.lock();
        known.listeners.retain(|listener| match listener.upgrade() {
            Some(listener) => {
                notify_listeners(&listener);
                true
            }
            None => false,
        });
    }
}

impl StatusListener for WatchListeners {
    fn failed(&self, path: &str, message: String) {
        self.0.lock().problem = Some(message.clone());
        self.notify_listeners(|listener| listener.watch_status.failed(path, message.clone()));
    }

    fn set_healthy(&self, path: &str) {
        self.0.lock().problem = None;
        self.notify_listeners(|listener| listener.watch_status.set_healthy(path));
    }
}
