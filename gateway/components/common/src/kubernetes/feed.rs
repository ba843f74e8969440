//! Fans one watch out to several subscribers, each of which caches only the fields that it needs.

use std::{
    any::Any,
    sync::{Arc, Mutex, Weak},
};

use kube::runtime::watcher::{Error, Event};
use tokio::{sync::Notify, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::{
    connection::{Audience, Connection, Listener, lock},
    store::{Keeper, Kept, Store},
    watch::{StatusListener, Taker, Watch, Watched},
};

/// A shared watch. It stops when the last reference is dropped.
pub(super) struct Feed<O> {
    path: String,
    seats: Arc<Seats<O>>,
    /// Caches shared by subscribers that need the same fields.
    shared: Mutex<Vec<Weak<dyn Any + Send + Sync>>>,
    ended: CancellationToken,
    /// Aborted on drop.
    _task: JoinSet<()>,
    /// Keeps the connection alive, so that others can find this feed through it.
    _connection: Arc<Connection>,
}

/// The subscribers of a feed.
struct Seats<O> {
    known: Mutex<Known<O>>,
    /// Requests a relist for a new subscriber.
    anew: Notify,
}

struct Known<O> {
    seats: Vec<Weak<Seat<O>>>,
    /// Whether any objects have been delivered since the last list started.
    has_begun: bool,
    /// The current watch error.
    problem: Option<String>,
}

/// A subscription, which is active while it is referenced.
struct Seat<O> {
    audience: Arc<Audience>,
    told: Mutex<Told<O>>,
}

struct Told<O> {
    taker: Box<dyn Taker<O>>,
    /// Whether it joined mid-stream and waits for the next list.
    waits: bool,
}

/// An object cache shared by all subscribers with the same cached type.
struct Shared<K: Kept> {
    store: Arc<Store<K>>,
    audience: Arc<Audience>,
    _seat: Arc<Seat<K::Object>>,
    feed: Arc<Feed<K::Object>>,
}

/// A handle to a shared cache.
pub(super) struct Look<K: Kept> {
    shared: Arc<Shared<K>>,
    /// Dropping it stops the notifications.
    _listener: Arc<Listener>,
}

impl<O: Watched> Feed<O> {
    pub(super) fn new(
        path: String,
        connection: &Arc<Connection>,
        watch: impl FnOnce(Arc<dyn StatusListener>) -> Watch<O>,
    ) -> Self {
        let seats: Arc<Seats<O>> = Arc::default();
        let (watch, mut told) = (watch(seats.clone()), seats.clone());
        let (mut task, ended) = (JoinSet::new(), CancellationToken::new());
        let guard = ended.clone().drop_guard();
        task.spawn(async move {
            let _guard = guard;
            let seats = told.clone();
            loop {
                tokio::select! {
                    never = watch.follow(&mut told) => match never {},
                    () = seats.anew.notified() => {}
                }
            }
        });
        Self {
            path,
            seats,
            shared: Mutex::default(),
            ended,
            _task: task,
            _connection: connection.clone(),
        }
    }

    /// The receiver of the watch's status updates.
    pub(super) fn hears(&self) -> Weak<dyn StatusListener> {
        let seats: Weak<Seats<O>> = Arc::downgrade(&self.seats);
        seats
    }

    /// Whether the watch has stopped.
    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Returns a handle to the cache of `K`. Creating a new cache triggers a relist.
    pub(super) fn look<K: Kept<Object = O>>(self: Arc<Self>, listener: Listener) -> Look<K> {
        let listener = Arc::new(listener);
        let mut shared = lock(&self.shared);
        shared.retain(|shared| shared.strong_count() > 0);
        let mut known = shared.iter().filter_map(Weak::upgrade);
        let known = known.find_map(|shared| shared.downcast::<Shared<K>>().ok());
        if let Some(known) = known {
            listener.has(known.store.len());
            known.audience.admit(&self.path, &listener);
            return Look {
                shared: known,
                _listener: listener,
            };
        }
        let (store, audience): (Arc<Store<K>>, Arc<Audience>) = Default::default();
        audience.admit(&self.path, &listener);
        let keeper = Keeper::new(&store, &audience);
        let new = Arc::new(Shared {
            store,
            _seat: self.admit(keeper, audience.clone()),
            audience,
            feed: self.clone(),
        });
        let weak: Weak<Shared<K>> = Arc::downgrade(&new);
        shared.push(weak);
        Look {
            shared: new,
            _listener: listener,
        }
    }

    /// Delivers events to a handler until the watch ends or the future is dropped.
    pub(super) async fn tell(self: Arc<Self>, taker: impl Taker<O>, listener: Listener) {
        let (audience, listener) = (Arc::<Audience>::default(), Arc::new(listener));
        audience.admit(&self.path, &listener);
        let _seat = self.admit(taker, audience);
        self.ended.cancelled().await;
    }

    fn admit(&self, taker: impl Taker<O>, audience: Arc<Audience>) -> Arc<Seat<O>> {
        let mut known = lock(&self.seats.known);
        if let Some(problem) = &known.problem {
            audience.failed(&self.path, problem.clone());
        }
        // A new subscriber also skips the backoff after a failure.
        if known.has_begun || known.problem.is_some() {
            self.seats.anew.notify_one();
        }
        let seat = Arc::new(Seat {
            audience,
            told: Mutex::new(Told {
                taker: Box::new(taker),
                waits: known.has_begun,
            }),
        });
        known.seats.push(Arc::downgrade(&seat));
        seat
    }
}

impl<O> Default for Seats<O> {
    fn default() -> Self {
        Self {
            known: Mutex::new(Known {
                seats: Vec::new(),
                has_begun: false,
                problem: None,
            }),
            anew: Notify::new(),
        }
    }
}

impl<O> Known<O> {
    /// Returns the live subscriptions.
    fn seats(&mut self) -> Vec<Arc<Seat<O>>> {
        self.seats.retain(|seat| seat.strong_count() > 0);
        self.seats.iter().filter_map(Weak::upgrade).collect()
    }
}

impl<O: Watched> Taker<O> for Arc<Seats<O>> {
    fn take(&mut self, event: Event<O>) {
        let begins = matches!(event, Event::Init);
        let mut known = lock(&self.known);
        known.has_begun = !begins;
        let seats = known.seats();
        drop(known);
        if let Some((last, others)) = seats.split_last() {
            others.iter().for_each(|seat| seat.take(event.clone()));
            last.take(event);
        }
    }

    fn failed(&mut self, error: &Error) {
        let seats = lock(&self.known).seats();
        for seat in seats {
            lock(&seat.told).taker.failed(error);
        }
    }
}

impl<O: Watched> Seat<O> {
    fn take(&self, event: Event<O>) {
        let mut told = lock(&self.told);
        told.waits &= !matches!(event, Event::Init);
        if !told.waits {
            told.taker.take(event);
        }
    }
}

impl<O: Watched> StatusListener for Seats<O> {
    fn failed(&self, path: &str, message: String) {
        let mut known = lock(&self.known);
        known.problem = Some(message.clone());
        let seats = known.seats();
        drop(known);
        for seat in seats {
            seat.audience.failed(path, message.clone());
        }
    }

    fn is_well(&self, path: &str) {
        let mut known = lock(&self.known);
        known.problem = None;
        let seats = known.seats();
        drop(known);
        seats.iter().for_each(|seat| seat.audience.is_well(path));
    }
}

impl<K: Kept> Look<K> {
    pub(super) fn store(&self) -> &Store<K> {
        &self.shared.store
    }

    /// A token that is cancelled when the watch stops.
    pub(super) fn ended(&self) -> CancellationToken {
        self.shared.feed.ended.clone()
    }
}
