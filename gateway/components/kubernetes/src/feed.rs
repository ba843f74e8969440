//! Fans one watch out to several subscribers, each of which caches only the fields that it needs.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use kube::runtime::watcher::{Error, Event};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{
    connection::{ApiServerConnection, WatchListener, WatchListeners},
    store::{Cacheable, ObjectStore, Reflector},
    watch::{EventHandler, ResourceWatch, StatusListener, WatchedResource},
};

/// A shared watch. It stops when the last reference is dropped.
pub(crate) struct SharedWatch<O> {
    path: String,
    subscribers: Arc<WatchSubscribers<O>>,
    /// Caches shared by subscribers that need the same fields.
    shared: Mutex<Vec<Weak<dyn Any + Send + Sync>>>,
    ended: CancellationToken,
    /// Aborted on drop.
    _task: JoinSet<()>,
    /// Keeps the connection alive, so that others can find this feed through it.
    _connection: Arc<ApiServerConnection>,
}

/// The subscribers of a feed.
struct WatchSubscribers<O> {
    known: Mutex<FeedState<O>>,
    /// Requests a relist for a new subscriber.
    restart: Notify,
}

struct FeedState<O> {
    subscribers: Vec<Weak<WatchSubscription<O>>>,
    /// Whether any objects have been delivered since the last list started.
    has_begun: bool,
    /// The current watch error.
    problem: Option<String>,
}

/// A subscription, which is active while it is referenced.
struct WatchSubscription<O> {
    listeners: Arc<WatchListeners>,
    subscriber: Mutex<WatchSubscriber<O>>,
}

struct WatchSubscriber<O> {
    event_sink: Box<dyn EventHandler<O>>,
    /// Whether it joined mid-stream and waits for the next list.
    waits: bool,
}

/// An object cache shared by all subscribers with the same cached type.
struct SharedStore<K: Cacheable> {
    store: Arc<ObjectStore<K>>,
    listeners: Arc<WatchListeners>,
    _subscription: Arc<WatchSubscription<K::Object>>,
    feed: Arc<SharedWatch<K::Object>>,
}

/// A handle to a shared cache.
pub(crate) struct StoreHandle<K: Cacheable> {
    shared: Arc<SharedStore<K>>,
    /// Dropping it stops the notifications.
    _listener: Arc<WatchListener>,
}

impl<O: WatchedResource> SharedWatch<O> {
    pub(crate) fn new(
        path: String,
        connection: &Arc<ApiServerConnection>,
        watch: impl FnOnce(Arc<dyn StatusListener>) -> ResourceWatch,
    ) -> Self {
        let subscribers: Arc<WatchSubscribers<O>> = Arc::default();
        let watch = watch(subscribers.clone());
        let mut handler = subscribers.clone();
        let mut task = JoinSet::new();
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        task.spawn(async move {
            let _guard = guard;
            let subscribers = handler.clone();
            loop {
                tokio::select! {
                    never = watch.follow(&mut handler) => match never {},
                    () = subscribers.restart.notified() => {}
                }
            }
        });
        Self {
            path,
            subscribers,
            shared: Mutex::default(),
            ended,
            _task: task,
            _connection: connection.clone(),
        }
    }

    /// The receiver of the watch's status updates.
    pub(crate) fn status_listener(&self) -> Weak<dyn StatusListener> {
        let subscribers: Weak<WatchSubscribers<O>> = Arc::downgrade(&self.subscribers);
        subscribers
    }

    /// Whether the watch has stopped.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Returns a handle to the cache of `K`. Creating a new cache triggers a relist.
    pub(crate) fn store_handle<K: Cacheable<Object = O>>(
        self: Arc<Self>,
        listener: WatchListener,
    ) -> StoreHandle<K> {
        let listener = Arc::new(listener);
        let mut shared = self.shared.lock();
        shared.retain(|shared| shared.strong_count() > 0);
        let mut known = shared.iter().filter_map(Weak::upgrade);
        let known = known.find_map(|shared| shared.downcast::<SharedStore<K>>().ok());
        if let Some(known) = known {
            listener.has(known.store.len());
            known.listeners.admit(&self.path, &listener);
            return StoreHandle {
                shared: known,
                _listener: listener,
            };
        }

        let (store, listeners): (Arc<ObjectStore<K>>, Arc<WatchListeners>) = Default::default();
        listeners.admit(&self.path, &listener);
        let reflector = Reflector::new(&store, &listeners);
        let new = Arc::new(SharedStore {
            store,
            _subscription: self.admit(reflector, listeners.clone()),
            listeners,
            feed: self.clone(),
        });
        let weak: Weak<SharedStore<K>> = Arc::downgrade(&new);
        shared.push(weak);
        StoreHandle {
            shared: new,
            _listener: listener,
        }
    }

    /// Delivers events to a handler until the watch ends or the future is dropped.
    pub(crate) async fn subscribe(
        self: Arc<Self>,
        event_sink: impl EventHandler<O>,
        listener: WatchListener,
    ) {
        let listeners = Arc::<WatchListeners>::default();
        let listener = Arc::new(listener);
        listeners.admit(&self.path, &listener);
        let _seat = self.admit(event_sink, listeners);
        self.ended.cancelled().await;
    }

    fn admit(
        &self,
        event_sink: impl EventHandler<O>,
        listeners: Arc<WatchListeners>,
    ) -> Arc<WatchSubscription<O>> {
        let mut known = self.subscribers.known.lock();
        if let Some(problem) = &known.problem {
            listeners.failed(&self.path, problem.clone());
        }
        // A new subscriber also skips the backoff after a failure.
        if known.has_begun || known.problem.is_some() {
            self.subscribers.restart.notify_one();
        }
        let subscription = Arc::new(WatchSubscription {
            listeners,
            subscriber: Mutex::new(WatchSubscriber {
                event_sink: Box::new(event_sink),
                waits: known.has_begun,
            }),
        });
        known.subscribers.push(Arc::downgrade(&subscription));
        subscription
    }
}

impl<O> Default for WatchSubscribers<O> {
    fn default() -> Self {
        Self {
            known: Mutex::new(FeedState {
                subscribers: Vec::new(),
                has_begun: false,
                problem: None,
            }),
            restart: Notify::new(),
        }
    }
}

impl<O> FeedState<O> {
    /// Returns the live subscriptions.
    fn subscribers(&mut self) -> Vec<Arc<WatchSubscription<O>>> {
        self.subscribers
            .retain(|subscription| subscription.strong_count() > 0);
        self.subscribers.iter().filter_map(Weak::upgrade).collect()
    }
}

impl<O: WatchedResource> EventHandler<O> for Arc<WatchSubscribers<O>> {
    fn handle_event(&mut self, event: Event<O>) {
        let begins = matches!(event, Event::Init);
        let mut known = self.known.lock();
        known.has_begun = !begins;
        let subscribers = known.subscribers();
        drop(known);
        if let Some((last, others)) = subscribers.split_last() {
            others
                .iter()
                .for_each(|subscription| subscription.handle_event(event.clone()));
            last.handle_event(event);
        }
    }

    fn failed(&mut self, error: &Error) {
        let subscribers = self.known.lock().subscribers();
        for subscription in subscribers {
            subscription.subscriber.lock().event_sink.failed(error);
        }
    }
}

impl<O: WatchedResource> WatchSubscription<O> {
    fn handle_event(&self, event: Event<O>) {
        let mut subscriber = self.subscriber.lock();
        subscriber.waits &= !matches!(event, Event::Init);
        if !subscriber.waits {
            subscriber.event_sink.handle_event(event);
        }
    }
}

impl<O: WatchedResource> StatusListener for WatchSubscribers<O> {
    fn failed(&self, path: &str, message: String) {
        let mut known = self.known.lock();
        known.problem = Some(message.clone());
        let subscribers = known.subscribers();
        drop(known);
        for subscription in subscribers {
            subscription.listeners.failed(path, message.clone());
        }
    }

    fn set_healthy(&self, path: &str) {
        let mut known = self.known.lock();
        known.problem = None;
        let subscribers = known.subscribers();
        drop(known);
        subscribers
            .iter()
            .for_each(|subscription| subscription.listeners.set_healthy(path));
    }
}

impl<K: Cacheable> StoreHandle<K> {
    pub(crate) fn store(&self) -> &ObjectStore<K> {
        &self.shared.store
    }

    /// A token that is cancelled when the watch stops.
    pub(crate) fn ended(&self) -> CancellationToken {
        self.shared.feed.ended.clone()
    }
}
