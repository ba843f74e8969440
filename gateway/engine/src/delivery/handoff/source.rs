//! The sending side of a handoff.
//!
//! One chunk is in flight at a time, and its acknowledgement is fsynced before the next is sent. After
//! a crash of either side, the receiver therefore has to recognise only the last chunk of a queue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    eligibility::{backend_fingerprint, may_move},
    wire::{EndpointReference, HandoffChunk, HandoffRecord},
};
use crate::{
    batch::{QueueKey, QueueLocation, Signal, dead_letters_of},
    cluster::{HandoverTimes, PeerError, unix_milliseconds},
    delivery::record,
    services::Services,
};

/// The size of a chunk. A peer must be able to store it within the timeout of a peer request.
const CHUNK_BYTES: usize = 1 << 20;
pub(super) const CHUNK_RECORDS: usize = 1000;

/// How long to wait for a record before checking whether it has expired or is corrupt.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a chunk with an unknown outcome is retried on the same node. Only that node can
/// deduplicate it.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a handoff continues while no node accepts any data.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The same for [`HandoffPurpose::Shutdown`].
const SHUTDOWN_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// No chunk starts this close to the time limit, or in the last quarter of a short limit. A chunk that
/// is aborted in flight can end up on both nodes.
const LAST_CHUNK_MARGIN: Duration = Duration::from_secs(2);

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The WAL counter with a random number that distinguishes this WAL's queues from those of others.
const IDENTITY: &str = "handoff identity";

/// The ledger reason for items that another node has accepted.
const HANDED_OFF: &str = "handed_off";

/// The nodes that can receive a handoff.
pub trait HandoffTarget: Sync {
    /// The names of the nodes.
    fn nodes(&self) -> Vec<String>;

    /// Passes a chunk to a node's [`HandoffInbox`](super::HandoffInbox).
    fn send<'a>(&'a self, node: &'a str, chunk: Bytes) -> BoxFuture<'a, Result<(), PeerError>>;
}

/// Why a WAL is handed off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoffPurpose {
    /// The disk will be deleted, so all data moves, and the handoff waits for nodes that restart.
    Decommission,
    /// The node may restart, or the whole cluster may be stopping. The handoff waits for no absent
    /// node, and moves only the data that another node would deliver in the same way.
    Shutdown,
}

/// The outcome of a handoff.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HandoffSummary {
    /// Records that were handed off.
    pub records: u64,
    /// Items in those records.
    pub items: u64,
    /// Payload bytes of those records.
    pub bytes: u64,
    /// Items that are still in the source WAL.
    pub remaining_items: u64,
    /// Why data remains, by destination. It is empty if the handoff is complete.
    pub errors: BTreeMap<String, String>,
}

/// Why a queue was not handed off completely.
#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("no other cluster member is active and reachable")]
    NoNode,
    #[error("{node}: {message}")]
    Node { node: String, message: String },
    #[error(transparent)]
    Wal(#[from] wal::Error),
}

/// Empties a WAL whose queues have no consumers.
pub struct HandoffSource<'a> {
    wal: &'a wal::Wal,
    handovers: HandoverTimes,
    target: &'a dyn HandoffTarget,
    /// The node's services, for [`HandoffPurpose::Shutdown`].
    shutdown: Option<&'a Services>,
    /// The `endpoint` and `backend` of the chunks, by destination.
    endpoints: HashMap<String, (Option<EndpointReference>, Option<u64>)>,
    /// The nodes that are skipped until the next pass over the queues.
    unreachable: HashSet<String>,
    /// The time from which no chunk is started.
    cutoff: Option<Instant>,
    summary: HandoffSummary,
}

impl<'a> HandoffSource<'a> {
    /// `handovers` are those of the node that wrote the WAL.
    pub fn new(wal: &'a wal::Wal, handovers: HandoverTimes, target: &'a dyn HandoffTarget) -> Self {
        Self {
            wal,
            handovers,
            target,
            shutdown: None,
            endpoints: HashMap::new(),
            unreachable: HashSet::new(),
            cutoff: None,
            summary: HandoffSummary::default(),
        }
    }

    pub(super) fn at_shutdown_of(self, services: &'a Services) -> Self {
        Self {
            shutdown: Some(services),
            ..self
        }
    }

    /// Runs until the WAL is empty, the handoff stalls or `limit` has passed. Data that no node has
    /// confirmed stays in the WAL, and a later run continues with it.
    pub fn run(self, limit: Duration) -> BoxFuture<'a, HandoffSummary> {
        Box::pin(self.run_within(limit))
    }

    async fn run_within(mut self, limit: Duration) -> HandoffSummary {
        self.cutoff = Instant::now().checked_add(limit - LAST_CHUNK_MARGIN.min(limit / 4));
        let cause = match timeout(limit, self.transfer_all()).await {
            Ok(Err(error)) => error.to_string(),
            Ok(Ok(())) | Err(_) => "the handoff timed out".to_owned(),
        };
        let mut errors = std::mem::take(&mut self.summary.errors);
        for (destination, stats) in self.pending() {
            self.summary.remaining_items += stats.items;
            let error = errors.remove(&destination).unwrap_or_else(|| cause.clone());
            self.summary.errors.entry(destination).or_insert(error);
        }
        self.summary
    }

    /// The queues with data, sorted by destination. Metrics are first, because other nodes wait for
    /// those that remain. Journals refer to positions in this WAL, so they stay behind.
    fn pending(&self) -> Vec<(String, wal::QueueStats)> {
        let queues = self.wal.iter_queues().filter(|stats| stats.records > 0);
        let queues = queues.filter_map(|stats| {
            let owner = || QueueKey::parse(&stats.name).map(|(owner, _)| owner);
            let destination = dead_letters_of(&stats.name).or_else(owner)?.to_owned();
            let moves = self
                .shutdown
                .is_none_or(|services| may_move(services, &stats.name));
            moves.then_some((destination, stats))
        });
        let mut queues: Vec<_> = queues.collect();
        queues.sort_by_cached_key(|(destination, stats)| {
            (
                QueueKey::parse(&stats.name).is_none_or(|(_, key)| key.signal != Signal::Metrics),
                destination.clone(),
                Reverse(QueueLocation::from_queue_name(&stats.name).depth()),
                stats.oldest,
            )
        });
        queues
    }

    async fn transfer_all(&mut self) -> Result<(), wal::Error> {
        if self.pending().is_empty() {
            return Ok(());
        }
        let identity = self.wal.open_counter(IDENTITY)?;
        if identity.get() == 0 {
            identity.add(rand::random());
        }
        self.sync().await?;
        let mut last_progress = Instant::now();
        loop {
            let records = self.summary.records;
            self.unreachable.clear();
            for (destination, stats) in self.pending() {
                if let Err(error) = self
                    .transfer(&destination, &stats.name, identity.get())
                    .await
                {
                    self.summary.errors.insert(destination, error.to_string());
                }
            }
            if self.summary.records > records {
                last_progress = Instant::now();
            }
            if self.pending().is_empty()
                || self.is_past_cutoff()
                || last_progress.elapsed() >= self.stall_timeout()
            {
                return Ok(());
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn is_past_cutoff(&self) -> bool {
        self.cutoff.is_some_and(|cutoff| Instant::now() >= cutoff)
    }

    fn stall_timeout(&self) -> Duration {
        match self.shutdown {
            None => STALL_TIMEOUT,
            Some(_) if self.target.nodes().is_empty() => Duration::ZERO,
            Some(_) => SHUTDOWN_STALL_TIMEOUT,
        }
    }

    /// Whether a chunk with an unknown outcome is worth retrying on this node.
    fn waits_for(&self, node: &str) -> bool {
        self.shutdown.is_none() || self.target.nodes().iter().any(|active| active == node)
    }

    /// Sends a queue to one node, and what that node does not accept to the next.
    async fn transfer(
        &mut self,
        destination: &str,
        name: &str,
        identity: u64,
    ) -> Result<(), TransferError> {
        let Some(queue) = self.wal.find_queue(name) else {
            return Ok(());
        };

        let known = self.endpoints.entry(destination.to_owned());
        let (endpoint, backend) = *known.or_insert_with(|| {
            let mut endpoint = EndpointReference::for_destination(self.wal, destination);
            if let Some(endpoint) = &mut endpoint {
                // Older versions ignore `backend`, and accept any URL for an only endpoint.
                endpoint.is_only &= self.shutdown.is_none();
            }
            (
                endpoint,
                self.shutdown
                    .and_then(|services| backend_fingerprint(services, destination)),
            )
        });
        let header = HandoffChunk {
            queue: name.to_owned(),
            origin: xxh3_64_with_seed(name.as_bytes(), identity),
            endpoint,
            backend,
            ..HandoffChunk::default()
        };

        let mut nodes = self.target.nodes();
        nodes.retain(|node| !self.unreachable.contains(node));
        // Rendezvous hashing spreads the queues, and resumes each on the node that has its start.
        // Queues with the same series stay together, where ordering them needs no gossip.
        let first_name =
            QueueKey::parse(name).map(|(_, key)| key.queue_name(destination, QueueLocation::First));
        let seed = xxh3_64_with_seed(first_name.as_deref().unwrap_or(name).as_bytes(), identity);
        nodes.sort_by_key(|node| xxh3_64_with_seed(node.as_bytes(), seed));

        let mut last_error = TransferError::NoNode;
        for node in nodes {
            match self.transfer_to(&node, &queue, &header).await {
                Ok(()) => return Ok(()),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn transfer_to(
        &mut self,
        node: &str,
        queue: &wal::Queue,
        header: &HandoffChunk,
    ) -> Result<(), TransferError> {
        let mut reader = queue.reader()?;
        let mut start = None;
        while !self.is_past_cutoff() {
            let entries = read_chunk(&mut reader).await?;
            let Some(first) = entries.first() else {
                return Ok(());
            };
            let start = *start.get_or_insert(unix_milliseconds(first.record.accepted_at));
            let encode = |entry: &wal::Entry| self.encode(entry, header, start);
            let chunk = HandoffChunk {
                records: entries.iter().map(encode).collect(),
                ..header.clone()
            };
            self.send(node, chunk.into_bytes()).await?;
            for entry in entries {
                queue.ack(entry.position, wal::Outcome::Dropped { reason: HANDED_OFF });
                self.summary.records += 1;
                self.summary.items += entry.record.items;
                self.summary.bytes += entry.record.payload.len() as u64;
            }
            self.sync().await?;
        }
        Ok(())
    }

    /// Records of the queue from before `start` may be on another node than this record.
    fn encode(&self, entry: &wal::Entry, header: &HandoffChunk, start: u64) -> HandoffRecord {
        let stored = &entry.record;
        let accepted = unix_milliseconds(stored.accepted_at);
        let handover = self.handovers.at_or_before(accepted).unwrap_or_default();
        // The position alone would repeat in a copy of the volume, with other data.
        let position = [entry.position.sequence(), accepted].map(u64::to_le_bytes);
        let seed = xxh3_64_with_seed(position.as_flattened(), header.origin);
        HandoffRecord {
            id: xxh3_64_with_seed(&stored.payload, seed),
            payload: stored.payload.clone(),
            attributes: record::attributes_for_transfer(
                stored,
                QueueLocation::from_queue_name(&header.queue),
                start.max(handover),
            ),
            items: stored.items,
            accepted_milliseconds: accepted,
        }
    }

    async fn send(&mut self, node: &str, chunk: Bytes) -> Result<(), TransferError> {
        let mut deadline = None;
        let message = loop {
            let start = Instant::now();
            match self.target.send(node, chunk.clone()).await {
                Ok(()) => return Ok(()),
                Err(PeerError::Refused(refusal)) if deadline.is_none() => {
                    break refusal.to_string();
                }
                // A node that restarts refuses requests for a moment, and may have the chunk.
                Err(error) => {
                    if Instant::now() >= *deadline.get_or_insert(start + UNREACHABLE_TIMEOUT)
                        || !self.waits_for(node)
                    {
                        self.unreachable.insert(node.to_owned());
                        break match error {
                            PeerError::Refused(refusal) => refusal.to_string(),
                            PeerError::Unreachable(message) => message,
                        };
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        };
        let node = node.to_owned();
        Err(TransferError::Node { node, message })
    }

    async fn sync(&self) -> Result<(), wal::Error> {
        let wal = self.wal.clone();
        let synced = wal::spawn_blocking(move || wal.sync_progress()).await;
        synced.unwrap_or(Err(wal::Error::Closed))
    }
}

/// Reads the next chunk. Its bounds do not depend on timing, so a resumed handoff repeats them.
async fn read_chunk(reader: &mut wal::Reader) -> Result<Vec<wal::Entry>, wal::Error> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    while bytes < CHUNK_BYTES
        && entries.len() < CHUNK_RECORDS
        && reader.queue().pending_records() > entries.len() as u64
    {
        if let Ok(entry) = timeout(READ_TIMEOUT, reader.next()).await {
            let entry = entry?;
            bytes += entry.record.payload.len() + entry.record.attributes.len();
            entries.push(entry);
        }
    }
    Ok(entries)
}
