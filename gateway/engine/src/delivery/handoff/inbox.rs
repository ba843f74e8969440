//! The receiving side of a handoff.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::Mutex, time::Instant};

use super::{
    eligibility::backend_fingerprint,
    wire::{EndpointReference, HANDLER, HandoffChunk, HandoffRecord},
};
use crate::{
    batch::{MemoryReservation, QueueKey, QueueLocation, Refusal, parse_dead_letters_name},
    cluster::{HandlerGuard, PeerAck, PeerFuture, PeerHandler, PeerRequest},
    delivery::DeadLetters,
    services::Services,
};

/// The number of WAL counters that hold the last record of a source queue. Counters are never
/// deleted, so queues share them. A collision can cause a duplicate, but no loss.
const DEDUPLICATION_SLOTS: u64 = 256;

/// How long the lookup of a destination is reused, because it reads the statistics of all queues.
const LOOKUP_LIFETIME: Duration = Duration::from_millis(250);

/// An upper bound of the bytes that the WAL adds to each record.
const RECORD_OVERHEAD: usize = 128;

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
    /// The data would evict other data.
    #[error("{0} has reached its size limit on the receiving node")]
    Full(String),
    /// The data would take the space that this node needs for its own.
    #[error("the WAL of the receiving node has too little free space")]
    NoSpace,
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
    name: Arc<str>,
    /// The totals of its queues, if it drops its oldest data at a limit.
    evicting: Option<wal::QueueStats>,
    expires: Instant,
}

/// A destination as the leaving node describes it.
#[derive(Debug, PartialEq, Eq)]
struct SourceDestination {
    name: String,
    endpoint: Option<EndpointReference>,
    backend: Option<u64>,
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
        let handler = Arc::new(self.clone());
        self.services.cluster().register_handler(HANDLER, handler)
    }

    /// Waits for the commit in progress, and refuses all later data.
    pub async fn close(&self) {
        self.state.lock().await.is_closed = true;
    }

    /// Stores the records of a chunk that are not stored yet, and returns when they are durable.
    ///
    /// # Errors
    /// If this node cannot deliver the records or has no space for them.
    pub async fn receive(&self, chunk: Bytes) -> Result<(), InboxError> {
        let chunk = HandoffChunk::from_bytes(chunk)?;
        let inbox = self.clone();
        let mut state = self.state.clone().lock_owned().await;
        // A commit continues after a request times out, so the lock must outlive the request too.
        let task = tokio::spawn(async move { inbox.store(&mut state, &chunk).await });
        task.await.unwrap_or(Err(InboxError::Closed))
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
        if state.is_closed {
            return Err(InboxError::Closed);
        }

        let queue = self.queue_for(state, chunk, records).await?;
        let was_empty = queue.pending_records() == 0;
        let append = |record: &HandoffRecord| wal::Append {
            queues: (&queue).into(),
            record: record.to_record(),
        };
        let appends = records.iter().map(append).collect();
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

    /// Opens the queue for these records, if they fit.
    async fn queue_for(
        &self,
        state: &mut InboxState,
        chunk: &HandoffChunk,
        records: &[HandoffRecord],
    ) -> Result<wal::Queue, InboxError> {
        let wal = self.services.wal().clone();
        if let Some((tenant, destination)) = parse_dead_letters_name(&chunk.queue) {
            // Dead letters outlive their component, so it does not have to be running.
            let name = self.local_name(destination, chunk.endpoint)?;
            // They evict nothing while half of the WAL is free. Another node may have more space.
            let stats = wal.stats();
            let bytes: u64 = records.iter().map(stored_bytes).sum();
            if stats
                .room_bytes
                .is_some_and(|free| free < stats.owed_bytes + 2 * bytes)
            {
                return Err(InboxError::NoSpace);
            }
            return Ok(DeadLetters::new(wal).queue(&name, tenant).await?);
        }

        let (destination, key) = QueueKey::parse(&chunk.queue)
            .ok_or_else(|| InboxError::UnknownQueue(chunk.queue.clone()))?;
        let (name, pool) = if self.services.queues().has_backlog(destination) {
            (
                key.queue_name(destination, QueueLocation::First),
                wal::Pool::Staging,
            )
        } else {
            let source = SourceDestination {
                name: destination.to_owned(),
                endpoint: chunk.endpoint,
                backend: chunk.backend,
            };
            let lookup = match state.last_lookup.take() {
                Some(last) if last.source == source && Instant::now() < last.expires => last,
                _ => self.look_up(source)?,
            };
            let lookup = state.last_lookup.insert(lookup);
            if let Some(totals) = &mut lookup.evicting {
                reserve_capacity(totals, records)?;
            }
            let name = key.queue_name(&lookup.name, QueueLocation::Inherited(chunk.origin));
            (name, wal::Pool::Destination(lookup.name.clone()))
        };

        if !wal.has_spare_space(&pool, records.iter().map(stored_bytes).sum()) {
            return Err(InboxError::NoSpace);
        }

        // Creating a queue blocks on an fsync.
        let open = move || wal.queue(&name, wal::QueueLimits::default());
        let opened = wal::spawn_blocking(open).await;
        let queue = opened.unwrap_or(Err(wal::Error::Closed))?;
        queue.join_pool(pool)?;
        Ok(queue)
    }

    fn local_name(
        &self,
        destination: &str,
        endpoint: Option<EndpointReference>,
    ) -> Result<String, InboxError> {
        let name = match endpoint {
            Some(endpoint) => endpoint.name_in(self.services.wal(), destination),
            None => Some(destination.to_owned()),
        };
        name.ok_or_else(|| InboxError::UnknownDestination(destination.to_owned()))
    }

    fn look_up(&self, source: SourceDestination) -> Result<DestinationLookup, InboxError> {
        let name: Arc<str> = match self.local_name(&source.name, source.endpoint) {
            // Endpoints that differ in a header or a password can still have the same backend.
            Err(_) if source.backend.is_some() => source.name.as_str().into(),
            name => name?.into(),
        };
        let has_same_backend = source.backend.is_none()
            || source.backend == backend_fingerprint(&self.services, &name);
        if !has_same_backend || !self.services.queues().destinations().contains(&name) {
            return Err(InboxError::UnknownDestination(source.name));
        }

        let evicts = |stats: &wal::QueueStats| stats.limits.policy == wal::Policy::DropOldest;
        let queues =
            self.services.wal().iter_queues().filter(|stats| {
                QueueKey::parse(&stats.name).is_some_and(|(owner, _)| *owner == *name)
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
            name,
            evicting: totals.filter(evicts),
            expires: Instant::now() + LOOKUP_LIFETIME,
        })
    }
}

fn stored_bytes(record: &HandoffRecord) -> u64 {
    (record.payload.len() + record.attributes.len() + RECORD_OVERHEAD) as u64
}

/// Adds records to the totals of a queue, and fails if they exceed its limits.
fn reserve_capacity(
    totals: &mut wal::QueueStats,
    records: &[HandoffRecord],
) -> Result<(), InboxError> {
    for record in records {
        totals.records += 1;
        totals.items = totals.items.saturating_add(record.items);
        totals.bytes += stored_bytes(record);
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

impl PeerHandler for HandoffInbox {
    fn handle(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        Box::pin(async move {
            let _reservation = reservation;
            match self.receive(request.body).await {
                Ok(()) => Ok(PeerAck::default()),
                Err(error) => Err(Refusal::unavailable("handoff", error.to_string())),
            }
        })
    }
}
