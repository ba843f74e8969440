//! The receiving side of a handoff.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::Mutex, time::Instant};

use super::{
    identity::{LocalDestination, SourceDestination},
    rules,
    wire::{HandoffChunk, HandoffRecord, OfferResponse},
};
use crate::{
    batch::{QueueKey, QueueKind, QueueLocation, Refusal},
    cluster::{HandlerGuard, PeerService, RequestMemory},
    delivery::{DeadLetters, QueuedAccounts},
    graph::QueueRevisions,
    services::{AddressDifference, Services},
};

/// The number of WAL counters that hold the last record of a source queue. Counters are never
/// deleted, so queues share them. A collision can cause a duplicate, but no loss.
const DEDUPLICATION_SLOTS: u64 = 256;

/// How long the lookup of a destination is reused, because it reads the statistics of all queues.
const LOOKUP_LIFETIME: Duration = Duration::from_millis(250);

/// The steps of the search for the spare space, which find it to a millionth of the free space.
const SPARE_SEARCH_STEPS: u32 = 20;

/// Why a chunk was not stored.
#[derive(Debug, thiserror::Error)]
pub enum InboxError {
    /// The request is not a chunk.
    #[error("invalid handoff request: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// The queue's name is invalid, or from a newer version.
    #[error("invalid handoff request: unknown kind of queue {0:?}")]
    UnknownQueue(String),
    /// This node is leaving too.
    #[error("the node is shutting down")]
    Closed,
    /// This node would not deliver the data.
    #[error("{0} is not running on the receiving node, or has different endpoints there")]
    UnknownDestination(String),
    /// This node would deliver the data in another way.
    #[error("{0} has {1} on the receiving node")]
    Differs(String, AddressDifference),
    /// The data was queued for another account.
    #[error("{0} has another URL and another tenant or user on the receiving node")]
    UnrelatedAccount(String),
    /// The data would evict other data.
    #[error("{0} has reached its size limit on the receiving node")]
    Full(String),
    /// The data would take the space that this node needs for its own.
    #[error("the WAL of the receiving node has too little free space")]
    NoSpace,
    /// The revisions of the records cannot be stored.
    #[error(transparent)]
    Revision(#[from] Refusal),
    /// The queue cannot be opened.
    #[error(transparent)]
    Wal(#[from] wal::Error),
    /// The WAL is full or cannot write.
    #[error(transparent)]
    Commit(#[from] wal::CommitError),
}

/// Stores the chunks that other nodes hand off. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HandoffInbox {
    services: Services,
    /// Held from the check for duplicates until the commit has completed.
    state: Arc<Mutex<InboxState>>,
}

#[derive(Debug, Default)]
struct InboxState {
    is_closed: bool,
    last_lookup: Option<DestinationLookup>,
}

/// The local destination that corresponds to one of the source.
#[derive(Debug)]
struct DestinationLookup {
    source: SourceDestination,
    local: LocalDestination,
    /// The totals of its queues, if it drops its oldest data at a limit.
    evicting: Option<wal::QueueStats>,
    expires: Instant,
}

/// Where the records of a chunk are stored.
enum InboxRoute<'a> {
    /// The dead letters of a tenant.
    DeadLetters(&'a str, LocalDestination),
    /// The input of a stateful component, by queue name.
    Backlog(String),
    /// An inherited queue, by name.
    Inherited(String, &'a mut DestinationLookup),
}

impl InboxRoute<'_> {
    fn destination(&self) -> Option<&LocalDestination> {
        match self {
            Self::DeadLetters(_, local) => Some(local),
            Self::Inherited(_, lookup) => Some(&lookup.local),
            Self::Backlog(_) => None,
        }
    }
}

impl HandoffInbox {
    /// Creates the inbox for the WAL of these services.
    pub fn new(services: &Services) -> Self {
        Self {
            services: services.clone(),
            state: Arc::default(),
        }
    }

    /// Accepts chunks from cluster members until the result is dropped.
    pub fn serve_peers(&self) -> HandlerGuard {
        self.services.cluster().serve("", Arc::new(self.clone()))
    }

    /// Waits for the commit in progress, and refuses all later data.
    pub async fn close(&self) {
        self.state.lock().await.is_closed = true;
    }

    /// Stores the records of a chunk that are not stored yet, and returns when they are durable. Only
    /// an offer has a response.
    ///
    /// # Errors
    /// If this node cannot deliver the records or has no space for them.
    pub async fn receive(&self, chunk: Bytes) -> Result<Option<OfferResponse>, InboxError> {
        let chunk = HandoffChunk::from_bytes(chunk)?;
        let inbox = self.clone();
        let mut state = self.state.clone().lock_owned().await;
        if chunk.is_offer {
            return self.respond_to_offer(&mut state, &chunk).map(Some);
        }
        // A commit continues after a request times out, so the lock must outlive the request too.
        let task = tokio::spawn(async move { inbox.store(&mut state, &chunk).await });
        task.await.unwrap_or(Err(InboxError::Closed)).map(|()| None)
    }

    fn respond_to_offer(
        &self,
        state: &mut InboxState,
        offer: &HandoffChunk,
    ) -> Result<OfferResponse, InboxError> {
        let (has_same_address, spare_bytes) = match self.route(state, offer)? {
            InboxRoute::DeadLetters(_, local) => {
                (local.has_same_address, self.spare_for_dead_letters())
            }
            InboxRoute::Backlog(_) => (true, self.spare_bytes(&wal::Pool::Staging)),
            InboxRoute::Inherited(_, lookup) => {
                let spare = self.spare_bytes(&wal::Pool::Destination(lookup.local.name.clone()));
                let below_limit = lookup
                    .evicting
                    .as_ref()
                    .map_or(u64::MAX, bytes_below_limits);
                (lookup.local.has_same_address, spare.min(below_limit))
            }
        };
        Ok(OfferResponse {
            has_same_address,
            spare_bytes,
        })
    }

    /// The most bytes for which [`wal::Wal::has_spare_space`] holds.
    fn spare_bytes(&self, pool: &wal::Pool) -> u64 {
        let wal = self.services.wal();
        let Some(mut too_much) = wal.room().1 else {
            return u64::MAX;
        };
        let mut fitting = 0;
        for _ in 0..SPARE_SEARCH_STEPS {
            let middle = u64::midpoint(fitting, too_much);
            if wal.has_spare_space(pool, middle) {
                fitting = middle;
            } else {
                too_much = middle;
            }
        }
        fitting
    }

    /// Dead letters evict nothing while half of the WAL is free.
    fn spare_for_dead_letters(&self) -> u64 {
        let stats = self.services.wal().stats();
        let spare = |free: u64| free.saturating_sub(stats.owed_bytes) / 2;
        stats.room_bytes.map_or(u64::MAX, spare)
    }

    async fn store(&self, state: &mut InboxState, chunk: &HandoffChunk) -> Result<(), InboxError> {
        let wal = self.services.wal();
        let slot = chunk.origin % DEDUPLICATION_SLOTS;
        let counter = wal.open_counter(&format!("handoff received {slot}"))?;
        let last_stored = counter.get();
        let stored = chunk
            .records
            .iter()
            .position(|record| record.id == last_stored);
        let records = &chunk.records[stored.map_or(0, |index| index + 1)..];
        let Some(last) = records.last() else {
            return Ok(());
        };

        let route = self.route(state, chunk)?;
        if let Some(local) = route.destination() {
            QueuedAccounts::from_bits(&chunk.accounts).pass_to(wal, &local.name)?;
        }
        let _writes = self.import_revisions(chunk).await?;
        let inherited = inherit_records(&route, chunk, records);
        let queue = self.open_queue(route, records, &inherited).await?;
        let was_empty = queue.pending_records() == 0;
        let append = |record| wal::Append {
            queues: (&queue).into(),
            record,
        };
        let appends = inherited.into_iter().map(append).collect();
        // Counters wrap, so an increment can set any value.
        let counts = vec![(counter, last.id.wrapping_sub(last_stored))];
        let committed = wal.commit_counting(appends, counts).await;

        if was_empty {
            self.services.queues().rescan();
        }
        // The consumer may have emptied the queue during the commit.
        if queue.pending_records() <= records.len() as u64 {
            self.services.cluster().refresh_backlog_report();
        }
        Ok(committed?)
    }

    /// Stores the revisions of a chunk. The result must be held until its records are committed.
    async fn import_revisions(&self, chunk: &HandoffChunk) -> Result<Vec<Arc<()>>, Refusal> {
        let mut writes = Vec::new();
        for revision in &chunk.revisions {
            if let Some((component, _)) = QueueKey::parse(&chunk.queue) {
                let revisions = QueueRevisions::of_component(&self.services, component);
                writes.push(revisions.import(revision).await?);
            }
        }
        Ok(writes)
    }

    fn route<'a>(
        &self,
        state: &'a mut InboxState,
        chunk: &'a HandoffChunk,
    ) -> Result<InboxRoute<'a>, InboxError> {
        if state.is_closed {
            return Err(InboxError::Closed);
        }
        let kind = QueueKind::parse(&chunk.queue);
        if let QueueKind::DeadLetters {
            destination,
            tenant,
            ..
        } = kind
        {
            let source = SourceDestination::of_chunk(destination, chunk);
            let local = source.find_for_dead_letters(&self.services)?;
            return Ok(InboxRoute::DeadLetters(tenant, local));
        }

        let (destination, key) = kind
            .owner_and_key()
            .ok_or_else(|| InboxError::UnknownQueue(chunk.queue.clone()))?;
        if self.services.queues().has_backlog(destination) {
            let name = key.queue_name(destination, QueueLocation::First);
            return Ok(InboxRoute::Backlog(name));
        }

        let source = SourceDestination::of_chunk(destination, chunk);
        let lookup = match state.last_lookup.take() {
            Some(last) if last.source == source && Instant::now() < last.expires => last,
            _ => self.look_up(source)?,
        };
        let location = kind.location().after_handoff(chunk.origin);
        let name = key.queue_name(&lookup.local.name, location);
        Ok(InboxRoute::Inherited(
            name,
            state.last_lookup.insert(lookup),
        ))
    }

    /// Opens the queue for these records, if they fit.
    async fn open_queue(
        &self,
        route: InboxRoute<'_>,
        records: &[HandoffRecord],
        inherited: &[wal::Record],
    ) -> Result<wal::Queue, InboxError> {
        let wal = self.services.wal().clone();
        let bytes: u64 = records.iter().map(HandoffRecord::stored_bytes).sum();
        let (name, pool) = match route {
            InboxRoute::DeadLetters(..) if bytes > self.spare_for_dead_letters() => {
                return Err(InboxError::NoSpace);
            }
            InboxRoute::DeadLetters(tenant, local) => {
                let letters = DeadLetters::new(wal);
                return Ok(letters
                    .queue_for_records(&local.name, tenant, inherited)
                    .await?);
            }
            InboxRoute::Backlog(name) => (name, wal::Pool::Staging),
            InboxRoute::Inherited(name, lookup) => {
                if let Some(totals) = &mut lookup.evicting {
                    reserve_capacity(totals, records)?;
                }
                (name, wal::Pool::Destination(lookup.local.name.clone()))
            }
        };
        if !wal.has_spare_space(&pool, bytes) {
            return Err(InboxError::NoSpace);
        }

        // Creating a queue blocks on an fsync.
        let open = move || wal.queue(&name, wal::QueueLimits::default());
        let opened = wal::spawn_blocking(open).await;
        let queue = opened.unwrap_or(Err(wal::Error::Closed))?;
        queue.join_pool(pool)?;
        Ok(queue)
    }

    fn look_up(&self, source: SourceDestination) -> Result<DestinationLookup, InboxError> {
        let local = source.find_running(&self.services)?;
        let evicts = |stats: &wal::QueueStats| stats.limits.policy == wal::Policy::DropOldest;
        let queues = self.services.wal().iter_queues().filter(|stats| {
            QueueKey::parse(&stats.name).is_some_and(|(owner, _)| *owner == *local.name)
        });
        let totals = queues.reduce(|mut totals, stats| {
            totals.add(&stats);
            if evicts(&stats) {
                totals.name = stats.name;
                totals.limits = stats.limits;
            }
            totals
        });
        Ok(DestinationLookup {
            source,
            local,
            evicting: totals.filter(evicts),
            expires: Instant::now() + LOOKUP_LIFETIME,
        })
    }
}

/// Converts records to the form in which this node stores them.
fn inherit_records(
    route: &InboxRoute<'_>,
    chunk: &HandoffChunk,
    records: &[HandoffRecord],
) -> Vec<wal::Record> {
    let mut records: Vec<_> = records.iter().map(HandoffRecord::to_record).collect();
    let Some(own) = route.destination().and_then(|local| local.rules.as_ref()) else {
        return records;
    };

    let source = chunk.address.as_ref();
    let source = source.map_or(&[][..], |address| &address.rules);
    for record in &mut records {
        rules::exempt_from(record, own, source);
    }
    records
}

/// The bytes until a queue reaches a limit, if further records resemble the queued ones.
fn bytes_below_limits(totals: &wal::QueueStats) -> u64 {
    let limits = [
        (totals.bytes, totals.limits.bytes),
        (totals.records, totals.limits.records),
        (totals.items, totals.limits.items),
    ];
    let estimates = limits.into_iter().filter_map(|(used, limit)| {
        let free = limit?.saturating_sub(used);
        Some(free.saturating_mul(totals.bytes.checked_div(used)?))
    });
    let byte_limit = totals.limits.bytes;
    estimates.chain(byte_limit).min().unwrap_or(u64::MAX)
}

/// Adds records to the totals of a queue, and fails if they exceed its limits.
fn reserve_capacity(
    totals: &mut wal::QueueStats,
    records: &[HandoffRecord],
) -> Result<(), InboxError> {
    for record in records {
        totals.records += 1;
        totals.items = totals.items.saturating_add(record.items);
        totals.bytes += record.stored_bytes();
    }
    let exceeds = |used: u64, limit: Option<u64>| limit.is_some_and(|limit| used > limit);
    if exceeds(totals.records, totals.limits.records)
        || exceeds(totals.items, totals.limits.items)
        || exceeds(totals.bytes, totals.limits.bytes)
    {
        return Err(InboxError::Full(totals.name.clone()));
    }
    Ok(())
}

impl PeerService for HandoffInbox {
    const NAME: &'static str = "queue-handoff";
    type Request = Bytes;
    type Response = Option<OfferResponse>;

    async fn respond(&self, chunk: Bytes, _: RequestMemory) -> Result<Self::Response, Refusal> {
        let response = self.receive(chunk).await;
        response.map_err(|error| Refusal::unavailable("handoff", error.to_string()))
    }
}
