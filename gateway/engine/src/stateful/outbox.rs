//! Sends data from a component's WAL queue to the nodes that own it, without one member delaying
//! the others. The data stays in the WAL until its owner has stored it.
//!
//! Each call costs its recipient an fsync, so a member is called once a second, or when a MiB waits.

mod member_queue;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use protos::StateCharge;
use tokio::{
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};

use self::member_queue::{MemberQueue, ShardRequest};
use crate::{
    batch::{QueueKey, RequestMetadata, Revision, Signal},
    cluster::{PeerError, PeerRequest},
    graph::ComponentContext,
    services::Services,
};

/// The time between two calls to a member, and so the longest wait of a shard while it keeps up.
pub const CALL_INTERVAL: Duration = Duration::from_secs(1);

/// The size at which an outbox is full.
const BYTES_MAX: usize = 32 << 20;

/// A member's failures are logged at multiples of this. Fewer are normal during its reload.
const FAILURES_PER_WARNING: u32 = 40;

/// The part of one WAL record that belongs to one member.
#[derive(Debug)]
pub struct Shard {
    /// The record's position in its queue.
    pub sequence: u64,
    /// The fingerprint of the ring that assigned it.
    pub ring: u64,
    /// The number of samples or spans.
    pub items: u64,
    /// An encoded request, which can be concatenated with others.
    pub body: Bytes,
    /// When it first entered the outbox.
    pub queued_at: Instant,
    /// The revision under which its record was queued.
    pub revision: Option<Arc<Revision>>,
}

/// The shards of one tenant. Metrics reach each member in order.
pub struct Outbox {
    services: Services,
    component: Arc<str>,
    key: QueueKey,
    members: HashMap<String, MemberQueue>,
    /// The number of shards that are waiting or in flight, by the sequence of their record.
    outstanding: BTreeMap<u64, usize>,
    /// The items that their owners have stored, by the sequence of their record.
    forwarded: HashMap<u64, u64>,
    /// Each returns its member, and the error of each request.
    calls: JoinSet<(String, Vec<Option<PeerError>>)>,
    /// When the next call is due, as of the last [`Outbox::send`].
    wake_at: Option<Instant>,
    is_flushing: bool,
    bytes: usize,
    charge: StateCharge,
}

impl Outbox {
    /// Creates the outbox for the queue `key` of a component.
    pub fn new(ctx: &ComponentContext, key: &QueueKey) -> Self {
        Self::create(ctx.services(), ctx.id(), key)
    }

    pub(super) fn create(services: &Services, component: &Arc<str>, key: &QueueKey) -> Self {
        Self {
            services: services.clone(),
            component: component.clone(),
            outstanding: BTreeMap::new(),
            forwarded: HashMap::new(),
            key: key.clone(),
            members: HashMap::new(),
            calls: JoinSet::new(),
            wake_at: None,
            is_flushing: false,
            bytes: 0,
            charge: services.state_budget().charge(component, &key.tenant),
        }
    }

    /// Whether no shard is waiting or in flight.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether a shard of this record is waiting or in flight.
    pub fn is_sending(&self, sequence: u64) -> bool {
        self.outstanding.contains_key(&sequence)
    }

    /// The first record of which a shard is waiting or in flight.
    pub fn first_sending(&self) -> Option<u64> {
        self.outstanding.keys().next().copied()
    }

    /// The items of a record that their owners have stored so far.
    pub fn forwarded(&self, sequence: u64) -> u64 {
        self.forwarded.get(&sequence).copied().unwrap_or_default()
    }

    /// Returns [`Outbox::forwarded`] for the last time. Call it to acknowledge a record.
    pub fn take_forwarded(&mut self, sequence: u64) -> u64 {
        self.forwarded.remove(&sequence).unwrap_or_default()
    }

    /// Whether another record may be added. This also updates the memory that the outbox is charged.
    pub fn has_capacity(&mut self) -> bool {
        if self.is_empty() {
            self.charge.set(0);
        }
        self.bytes < BYTES_MAX && self.charge.resize(self.bytes)
    }

    /// Queues a shard for a member.
    pub fn push(&mut self, member: &str, shard: Shard) {
        self.bytes += shard.body.len();
        *self.outstanding.entry(shard.sequence).or_default() += 1;
        if let Some(queue) = self.members.get_mut(member) {
            return queue.push(shard);
        }
        let mut queue = MemberQueue::new(Instant::now());
        queue.push(shard);
        self.members.insert(member.to_owned(), queue);
    }

    /// Removes the shards that must be routed again, because the ring has changed.
    pub fn take_outdated(&mut self, ring: u64) -> Vec<Shard> {
        let is_ordered = self.key.signal == Signal::Metrics;
        let mut shards = Vec::new();
        for queue in self.members.values_mut() {
            let is_outdated = queue.oldest().is_some_and(|shard| shard.ring != ring);
            if is_outdated && !(is_ordered && queue.is_calling()) {
                shards.extend(queue.take_while(|_| true));
            }
        }
        shards.sort_by_key(|shard| shard.sequence);
        self.release(shards)
    }

    /// Removes the shards that were queued at least `age` ago, and are not in flight.
    pub fn take_expired(&mut self, age: Duration) -> Vec<Shard> {
        let now = Instant::now();
        let queues = self.members.values_mut();
        let shards = queues
            .flat_map(|queue| queue.take_while(|shard| now - shard.queued_at >= age))
            .collect();
        self.release(shards)
    }

    /// If the outbox is full, removes the waiting shards of the member that has the most. A member
    /// that keeps up is spared, because a backlog can be read faster than it is sent.
    pub fn take_overflow(&mut self) -> Vec<Shard> {
        if self.has_capacity() {
            return Vec::new();
        }
        let is_behind = |shard: &Shard| shard.queued_at.elapsed() >= CALL_INTERVAL;
        let queues = self.members.values_mut();
        let shards = queues
            .max_by_key(|queue| queue.waiting_bytes())
            .filter(|queue| queue.oldest().is_some_and(is_behind))
            .map(|queue| queue.take_while(|_| true))
            .unwrap_or_default();
        self.release(shards)
    }

    /// Cancels all calls, and removes all shards. Members may have stored those that were in flight.
    pub fn take_all(&mut self) -> Vec<Shard> {
        self.calls = JoinSet::new();
        self.wake_at = None;
        let queues = self.members.drain();
        let shards = queues.flat_map(|(_, queue)| queue.into_shards()).collect();
        self.release(shards)
    }

    /// Stops waiting between calls, because the component is about to stop.
    pub fn begin_flush(&mut self) {
        self.is_flushing = true;
    }

    /// Starts the calls that are due. Shards with equal metadata share a request.
    pub fn send(&mut self, metadata_of: impl Fn(&Shard) -> RequestMetadata) {
        let is_urgent =
            self.is_flushing || self.services.shutdown().is_draining() || !self.has_capacity();
        let now = Instant::now();
        self.members.retain(|_, queue| !queue.is_unused(now));

        for (member, queue) in &mut self.members {
            if !queue.is_due(now, is_urgent) {
                continue;
            }
            let request = |(metadata, revision, body): ShardRequest| PeerRequest {
                component: self.component.to_string(),
                signal: self.key.signal,
                tenant: self.key.tenant.clone(),
                metadata,
                client: None,
                ring: None,
                otlp: None,
                revision: revision.and_then(|revision| revision.to_peer()),
                body,
            };
            let requests = queue.start_call(now, &metadata_of).into_iter();
            let requests: Vec<_> = requests.map(request).collect();

            let cluster = self.services.cluster().clone();
            let member = member.clone();
            self.calls.spawn(async move {
                let mut sends = Vec::new();
                for request in requests {
                    sends.push(cluster.send(&member, request));
                }
                let results = join_all(sends).await;
                (member, results.into_iter().map(Result::err).collect())
            });
        }
        self.wake_at = self.members.values().filter_map(MemberQueue::due_at).min();
    }

    /// Waits until a call ends or another is due, and returns the shards that were delivered. Call
    /// [`Outbox::send`] afterwards. Cancel-safe.
    ///
    /// # Errors
    /// If a call has panicked.
    pub async fn next_delivered(&mut self) -> Result<Vec<Shard>, JoinError> {
        let wake_at = self.wake_at;
        let due = async move {
            match wake_at {
                Some(time) => sleep_until(time).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            Some(finished) = self.calls.join_next() => {
                let (member, errors) = finished?;
                Ok(self.end_call(&member, &errors))
            }
            () = due => {
                self.wake_at = None;
                Ok(Vec::new())
            }
        }
    }

    fn end_call(&mut self, member: &str, errors: &[Option<PeerError>]) -> Vec<Shard> {
        let Some(queue) = self.members.get_mut(member) else {
            return Vec::new();
        };
        let delivered = queue.end_call(Instant::now(), |request| errors[request].is_none());

        let outage_log = self.services.outage_log();
        if let Some(error) = errors.iter().flatten().next()
            && queue.failures().is_multiple_of(FAILURES_PER_WARNING)
            && outage_log.admits_key("forward", &self.component, &self.key)
        {
            let cause: &str = match error {
                PeerError::Refused(refusal) => &refusal.message,
                PeerError::Unreachable(reason) => reason,
            };
            let QueueKey { signal, tenant } = &self.key;
            tracing::warn!(component = %self.component, %tenant, member, "failed to forward {signal} to their owner; will retry: {cause}");
        }
        for shard in &delivered {
            *self.forwarded.entry(shard.sequence).or_default() += shard.items;
        }
        self.release(delivered)
    }

    fn release(&mut self, shards: Vec<Shard>) -> Vec<Shard> {
        for shard in &shards {
            self.bytes -= shard.body.len();
            match self.outstanding.get_mut(&shard.sequence) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.outstanding.remove(&shard.sequence)),
            }
        }
        shards
    }
}

#[cfg(test)]
mod tests;
