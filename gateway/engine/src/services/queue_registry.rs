//! Tracks which destinations are running and who may read each queue.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedMutexGuard};

use super::BackendAddress;
use crate::batch::{QueueKey, component_of, set_aside_from};

/// How often a waiting command asks the holder of a queue to release it.
const PREEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// Lets an operator's command take a queue from its consumer, and find the running destinations.
#[derive(Debug, Default)]
pub struct QueueLockRegistry {
    locks: Mutex<HashMap<String, Weak<QueueLock>>>,
    /// For each destination, the signals that make its senders look for new queues. There are two
    /// senders while a reload replaces one.
    destinations: Mutex<BTreeMap<Arc<str>, Vec<Weak<Notify>>>>,
    /// The same signals for the running stateful components, by ID.
    backlogs: Mutex<HashMap<Arc<str>, Weak<Notify>>>,
    /// The names of the client headers that each running destination forwards.
    headers: Mutex<HashMap<Arc<str>, Weak<[String]>>>,
    limits: Mutex<HashMap<Arc<str>, Weak<DestinationLimits>>>,
    /// These outlast the senders, because the handoff runs after they have stopped. The destinations
    /// of a load balancer come and go, so they share the entry `COMPONENT#`.
    handoff_profiles: Mutex<HashMap<Arc<str>, HandoffProfile>>,
    /// The IDs of the components in the latest configuration.
    pub configured: tokio::sync::watch::Sender<Vec<Arc<str>>>,
}

/// The configured limits at which a destination refuses or drops data.
#[derive(Clone, Copy, Debug, Default)]
pub struct DestinationLimits {
    /// The limits of its queues.
    pub queue: wal::QueueLimits,
    /// The same without the queue's size, which only its exporter can convert to the WAL's units.
    pub budget: wal::QueueLimits,
    /// How long a request is retried, unless that is unlimited.
    pub retry_time: Option<Duration>,
    /// Whether its backend accepts samples and log lines that another node has overtaken.
    pub accepts_out_of_order: bool,
    /// Whether it sends one request at a time.
    pub is_sequential: bool,
}

/// What a handoff needs to know about a destination.
#[derive(Debug)]
struct HandoffProfile {
    address: BackendAddress,
    is_ordered: bool,
}

/// The right to read one queue.
#[derive(Debug, Default)]
pub struct QueueLock {
    reader: Arc<tokio::sync::Mutex<()>>,
    preempted: Notify,
}

/// Holds a [`QueueLock`] until it is dropped.
pub struct QueueGuard {
    _guard: OwnedMutexGuard<()>,
    _lock: Arc<QueueLock>,
}

impl QueueLock {
    /// Waits until the queue is free.
    pub async fn acquire(self: &Arc<Self>) -> QueueGuard {
        QueueGuard {
            _guard: self.reader.clone().lock_owned().await,
            _lock: self.clone(),
        }
    }

    /// Makes the queue's consumer stop, and holds the queue before the consumer can restart.
    pub async fn preempt(self: &Arc<Self>) -> QueueGuard {
        let mut acquired = Box::pin(self.acquire());
        // The first poll takes a place in the mutex's queue, ahead of the restarting consumer.
        if let Some(guard) = (&mut acquired).now_or_never() {
            return guard;
        }
        // Repeated, because the consumer of a replacing instance may be ahead in the mutex's queue.
        loop {
            self.preempted.notify_one();
            if let Ok(guard) = tokio::time::timeout(PREEMPT_INTERVAL, &mut acquired).await {
                return guard;
            }
        }
    }

    /// Completes when the holder should release the queue.
    pub async fn preempted(&self) {
        self.preempted.notified().await;
    }
}

impl QueueLockRegistry {
    /// The lock of the queue with this name.
    pub fn lock_of(&self, queue: &str) -> Arc<QueueLock> {
        let mut locks = self.locks.lock();
        if let Some(found) = locks.get(queue).and_then(Weak::upgrade) {
            return found;
        }
        // Pruning only before the table grows keeps the cost per insertion constant.
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
        }
        let new = Arc::default();
        locks.insert(queue.to_owned(), Arc::downgrade(&new));
        new
    }

    /// `is_ordered` is false if the backend accepts samples that another node has overtaken.
    pub(crate) fn set_address(&self, name: Arc<str>, address: BackendAddress, is_ordered: bool) {
        let profile = HandoffProfile {
            address,
            is_ordered,
        };
        self.handoff_profiles.lock().insert(name, profile);
    }

    pub(crate) fn remove_addresses(&self, destinations: &HashSet<String>) {
        // The destinations of a load balancer share the entry `COMPONENT#`.
        let is_listed = |name: &str| destinations.contains(name.trim_end_matches('#'));
        self.handoff_profiles
            .lock()
            .retain(|name, _| !is_listed(name));
    }

    fn read_profile<T>(&self, destination: &str, read: fn(&HandoffProfile) -> T) -> Option<T> {
        let profiles = self.handoff_profiles.lock();
        let shared = || profiles.get(format!("{}#", component_of(destination)).as_str());
        profiles.get(destination).or_else(shared).map(read)
    }

    /// The address of a destination that has run in this process.
    pub fn address_of(&self, destination: &str) -> Option<BackendAddress> {
        self.read_profile(destination, |profile| profile.address.clone())
    }

    /// Whether other nodes have to wait for the older samples of a destination.
    pub(crate) fn is_ordered(&self, destination: &str) -> bool {
        let is_ordered = self.read_profile(destination, |profile| profile.is_ordered);
        is_ordered.unwrap_or(true)
    }

    /// Whether a destination writes to this host, such as to a file.
    pub(crate) fn is_local(&self, destination: &str) -> bool {
        let profiles = self.handoff_profiles.lock();
        let profile = profiles.get(destination);
        profile.is_some_and(|profile| profile.address.urls.is_empty())
    }

    /// Registers a destination as running until the result is dropped. The result is notified when
    /// the destination should look for new queues.
    pub fn register(&self, destination: Arc<str>) -> Arc<Notify> {
        let rescan = Arc::default();
        let mut destinations = self.running_senders();
        destinations
            .entry(destination)
            .or_default()
            .push(Arc::downgrade(&rescan));
        rescan
    }

    /// Like [`QueueLockRegistry::register`], for a stateful component.
    pub fn register_backlog(&self, component: Arc<str>) -> Arc<Notify> {
        let rescan = Arc::default();
        let mut backlogs = self.backlogs.lock();
        backlogs.retain(|_, backlog| backlog.strong_count() > 0);
        backlogs.insert(component, Arc::downgrade(&rescan));
        rescan
    }

    /// Records the client headers that a destination forwards, until the result is dropped.
    pub fn register_headers(&self, destination: Arc<str>, names: &[String]) -> Arc<[String]> {
        let names = Arc::<[String]>::from(names);
        let mut headers = self.headers.lock();
        headers.retain(|_, names| names.strong_count() > 0);
        headers.insert(destination, Arc::downgrade(&names));
        names
    }

    /// The client headers that a running destination forwards.
    pub fn forwarded_headers(&self, destination: &str) -> Option<Arc<[String]>> {
        self.headers.lock().get(destination)?.upgrade()
    }

    /// Records the limits of a destination, until the result is dropped.
    pub fn register_limits(
        &self,
        destination: Arc<str>,
        limits: DestinationLimits,
    ) -> Arc<DestinationLimits> {
        let limits = Arc::new(limits);
        let mut registered = self.limits.lock();
        registered.retain(|_, limits| limits.strong_count() > 0);
        registered.insert(destination, Arc::downgrade(&limits));
        limits
    }

    /// The limits of a running destination.
    pub fn limits(&self, destination: &str) -> Option<DestinationLimits> {
        self.limits
            .lock()
            .get(destination)?
            .upgrade()
            .as_deref()
            .copied()
    }

    /// Whether a stateful component with this ID is running.
    pub fn has_backlog(&self, component: &str) -> bool {
        let backlogs = self.backlogs.lock();
        backlogs
            .get(component)
            .is_some_and(|backlog| backlog.strong_count() > 0)
    }

    /// The IDs of the running stateful components.
    pub fn backlogs(&self) -> Vec<Arc<str>> {
        let backlogs = self.backlogs.lock();
        let running = backlogs
            .iter()
            .filter(|(_, rescan)| rescan.strong_count() > 0);
        running.map(|(component, _)| component.clone()).collect()
    }

    /// The names of the running destinations, sorted.
    pub fn destinations(&self) -> Vec<Arc<str>> {
        self.running_senders().keys().cloned().collect()
    }

    /// Whether a queue belongs to an endpoint that was removed from a running component, and no other
    /// endpoint has taken it over. Only an operator can get its data delivered.
    pub fn is_stranded(&self, queue: &str) -> bool {
        let Some((owner, _)) = QueueKey::parse(queue) else {
            return false;
        };
        let component = component_of(owner);
        let running = self.destinations();
        // The load balancer reads the queues of removed backends itself.
        let reroutes = component
            .rsplit('/')
            .next()
            .is_some_and(|name| name.starts_with("otelcol."))
            && set_aside_from(owner).is_none();
        let has_consumer = self
            .locks
            .lock()
            .get(queue)
            .is_some_and(|lock| lock.strong_count() > 0);
        !reroutes
            && !has_consumer
            && running.iter().all(|name| **name != *owner)
            && running.iter().any(|name| component_of(name) == component)
    }

    /// Makes all components look for queues that were created for them.
    pub fn rescan(&self) {
        for backlog in self.backlogs.lock().values().filter_map(Weak::upgrade) {
            backlog.notify_one();
        }
        let destinations = self.running_senders();
        for sender in destinations.values().flatten().filter_map(Weak::upgrade) {
            sender.notify_one();
        }
    }

    fn running_senders(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Vec<Weak<Notify>>>> {
        let mut destinations = self.destinations.lock();
        destinations.retain(|_, senders| {
            senders.retain(|sender| sender.strong_count() > 0);
            !senders.is_empty()
        });
        destinations
    }
}
