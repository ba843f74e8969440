//! One watch of the objects of a kind in one place, and all who are told what it sees. Each of them keeps of an
//! object what it needs.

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

/// A watch, which ends with the last one who has it.
pub(super) struct Feed<O> {
    path: String,
    seats: Arc<Seats<O>>,
    /// What is kept of the objects for several who want the same of them.
    shared: Mutex<Vec<Weak<dyn Any + Send + Sync>>>,
    ended: CancellationToken,
    /// Ends with it.
    _task: JoinSet<()>,
    /// Others are to find it there.
    _connection: Arc<Connection>,
}

/// Those who are told.
struct Seats<O> {
    known: Mutex<Known<O>>,
    /// Somebody needs to be told everything from the beginning.
    anew: Notify,
}

struct Known<O> {
    seats: Vec<Weak<Seat<O>>>,
    /// Whether a part of the objects has been told since they were last listed.
    has_begun: bool,
    /// What is wrong with the watch.
    problem: Option<String>,
}

/// Who is told, for as long as somebody has it.
struct Seat<O> {
    audience: Arc<Audience>,
    told: Mutex<Told<O>>,
}

struct Told<O> {
    taker: Box<dyn Taker<O>>,
    /// Whether it has come in the middle, and waits for the next list.
    waits: bool,
}

/// The objects as they are kept in one way, for all who look at them.
struct Shared<K: Kept> {
    store: Arc<Store<K>>,
    audience: Arc<Audience>,
    _seat: Arc<Seat<K::Object>>,
    feed: Arc<Feed<K::Object>>,
}

/// A look at these objects.
pub(super) struct Look<K: Kept> {
    shared: Arc<Shared<K>>,
    /// Nobody is told any more once it is gone.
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

    /// Who hears how the watch is.
    pub(super) fn hears(&self) -> Weak<dyn StatusListener> {
        let seats: Weak<Seats<O>> = Arc::downgrade(&self.seats);
        seats
    }

    /// Whether nothing is watched any more.
    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Looks at the objects, which are listed anew unless somebody keeps the same of them already.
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

    /// Tells somebody what is seen, until the watch ends or nobody waits for that.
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
        // A newcomer does not wait for the pause after a failure either.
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
    /// Those who are still there.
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

    /// Says when they are watched no more.
    pub(super) fn ended(&self) -> CancellationToken {
        self.shared.feed.ended.clone()
    }
}
