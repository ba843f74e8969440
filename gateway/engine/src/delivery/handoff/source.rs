//! The sending side of a handoff.
//!
//! One chunk is in flight at a time, and its acknowledgement is fsynced before the next is sent. After
//! a crash of either side, the receiver therefore has to recognise only the last chunk of a queue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use wal::offline::{QueueRemainders, Remainder};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    eligibility::is_eligible,
    identity::LeavingDestination,
    placement::{QueueGroup, QueuePlacement},
    rules::{self, RELABELLED},
    wire::{HandoffChunk, HandoffRecord, OfferResponse},
};
use crate::{
    batch::{PeerRevision, QueueKey, QueueKind, QueueLocation, Signal, offload},
    cluster::{HandoverTimes, PeerError, unix_milliseconds},
    delivery::record,
    graph::read_revision_texts,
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

/// The same for a node that may restart.
const SHUTDOWN_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// No chunk starts this close to the time limit, or in the last quarter of a short limit. A chunk that
/// is aborted in flight can end up on both nodes.
const LAST_CHUNK_MARGIN: Duration = Duration::from_secs(2);

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How many different refusals of one queue an error lists.
const REPORTED_FAILURES: usize = 4;

/// The WAL counter with a random number that distinguishes this WAL's queues from those of others.
const IDENTITY: &str = "handoff identity";

/// The ledger reason for items that another node has accepted.
const HANDED_OFF: &str = "handed_off";

/// The nodes that can receive a handoff.
pub trait HandoffTarget: Sync {
    /// The names of the nodes.
    fn nodes(&self) -> Vec<String>;

    /// Passes a chunk to a node's [`HandoffInbox`](super::HandoffInbox).
    fn send<'a>(
        &'a self,
        node: &'a str,
        chunk: Bytes,
    ) -> BoxFuture<'a, Result<Option<OfferResponse>, PeerError>>;
}

/// Why a WAL is handed off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoffPurpose {
    /// The disk will be deleted, so all data moves, and the handoff waits for nodes that restart.
    Decommission,
    /// The node may restart, or the whole cluster may be stopping. The handoff waits for no absent
    /// node, and moves only the data that another node would deliver in the same way.
    Shutdown,
    /// The node returns with its disk. Of the data that a shutdown moves, only that which other nodes
    /// wait for does.
    Restart,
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
    /// Whether the node returns with its disk. The other fields then cover only the queues that were to move.
    #[serde(
        default,
        rename = "restart",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_restart: bool,
}

/// Why a queue was not handed off completely.
#[derive(Debug, thiserror::Error)]
enum TransferError {
    #[error("no other cluster member is active and reachable")]
    NoNode,
    /// One node for each distinct message.
    #[error("{}", describe_failures(.0))]
    Nodes(BTreeMap<String, String>),
    #[error("{node}: {message}")]
    Node { node: String, message: String },
    #[error(transparent)]
    Wal(#[from] wal::Error),
}

fn describe_failures(node_by_message: &BTreeMap<String, String>) -> String {
    let failures = node_by_message.iter().take(REPORTED_FAILURES);
    let failures = failures.map(|(message, node)| format!("{node}: {message}"));
    failures.collect::<Vec<_>>().join("; ")
}

/// A queue with data to hand off.
struct PendingQueue {
    destination: String,
    stats: wal::QueueStats,
}

impl PendingQueue {
    fn has_dead_letters(&self) -> bool {
        QueueKind::parse(&self.stats.name).is_dead_letters()
    }
}

/// Empties a WAL whose queues have no consumers.
pub struct HandoffSource<'a> {
    wal: &'a wal::Wal,
    handovers: HandoverTimes,
    target: &'a dyn HandoffTarget,
    /// The services of the node that has the WAL, unless that node is lost.
    node: Option<&'a Services>,
    purpose: HandoffPurpose,
    destinations: HashMap<String, Arc<LeavingDestination>>,
    remainders: QueueRemainders,
    placement: QueuePlacement,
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
            node: None,
            purpose: HandoffPurpose::Decommission,
            destinations: HashMap::new(),
            remainders: QueueRemainders::new(),
            placement: QueuePlacement::default(),
            unreachable: HashSet::new(),
            cutoff: None,
            summary: HandoffSummary::default(),
        }
    }

    /// Sends only the unfinished items of these queues.
    #[must_use]
    pub fn with_remainders(self, remainders: QueueRemainders) -> Self {
        Self { remainders, ..self }
    }

    pub(super) fn of_node(self, services: &'a Services, purpose: HandoffPurpose) -> Self {
        Self {
            node: Some(services),
            purpose,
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
        for PendingQueue { destination, stats } in self.pending() {
            self.summary.remaining_items += stats.items;
            let error = errors.remove(&destination).unwrap_or_else(|| cause.clone());
            self.summary.errors.entry(destination).or_insert(error);
        }
        self.summary
    }

    /// The queues with data, sorted by destination. Metrics are first, because other nodes wait for
    /// those that remain. Journals refer to positions in this WAL, so they stay behind.
    fn pending(&self) -> Vec<PendingQueue> {
        let queues = self.wal.iter_queues().filter(|stats| stats.records > 0);
        let queues = queues.filter_map(|stats| {
            let destination = QueueKind::parse(&stats.name).owner()?.to_owned();
            self.node
                .is_none_or(|node| is_eligible(node, self.purpose, &stats.name))
                .then_some(PendingQueue { destination, stats })
        });
        let mut queues: Vec<_> = queues.collect();
        queues.sort_by_cached_key(|queue| {
            let kind = QueueKind::parse(&queue.stats.name);
            (
                kind.owner_and_key()
                    .is_none_or(|(_, key)| key.signal != Signal::Metrics),
                queue.destination.clone(),
                kind.is_dead_letters(),
                Reverse(kind.location().depth()),
                queue.stats.oldest,
            )
        });
        queues
    }

    fn destination(&mut self, name: &str) -> Arc<LeavingDestination> {
        let describe = || {
            Arc::new(LeavingDestination::new(
                self.wal,
                self.node,
                self.purpose,
                name,
            ))
        };
        let known = self.destinations.entry(name.to_owned());
        known.or_insert_with(describe).clone()
    }

    /// The group of each queue.
    fn group(&mut self, queues: &[PendingQueue], identity: u64) -> Vec<QueueGroup> {
        let mut bytes = HashMap::<u64, u64>::new();
        let mut ids = Vec::new();
        for PendingQueue { destination, stats } in queues {
            let sender = &self.destination(destination).sender;
            let first_name = QueueKey::parse(&stats.name)
                .map(|(_, key)| key.queue_name(sender, QueueLocation::First));
            let id = xxh3_64_with_seed(
                first_name.as_ref().unwrap_or(&stats.name).as_bytes(),
                identity,
            );
            *bytes.entry(id).or_default() +=
                stats.bytes + stats.records * HandoffRecord::OVERHEAD_BYTES;
            ids.push(id);
        }
        let group = |id| QueueGroup {
            id,
            bytes: bytes[&id],
        };
        ids.into_iter().map(group).collect()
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
            self.placement.begin_pass();
            let queues = self.pending();
            let groups = self.group(&queues, identity.get());
            for (queue, group) in queues.into_iter().zip(groups) {
                if self.is_past_cutoff() {
                    break;
                }
                if let Err(error) = self.transfer(&queue, group, identity.get()).await {
                    self.summary
                        .errors
                        .insert(queue.destination, error.to_string());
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
        match self.purpose {
            HandoffPurpose::Decommission => STALL_TIMEOUT,
            _ if self.target.nodes().is_empty() => Duration::ZERO,
            _ => SHUTDOWN_STALL_TIMEOUT,
        }
    }

    /// Whether a chunk with an unknown outcome is worth retrying on this node.
    fn waits_for(&self, node: &str) -> bool {
        self.purpose == HandoffPurpose::Decommission
            || self.target.nodes().iter().any(|active| active == node)
    }

    /// Sends a queue to one node, and what that node does not accept to the next.
    async fn transfer(
        &mut self,
        pending: &PendingQueue,
        group: QueueGroup,
        identity: u64,
    ) -> Result<(), TransferError> {
        let name = &pending.stats.name;
        let Some(queue) = self.wal.find_queue(name) else {
            return Ok(());
        };
        let destination = self.destination(&pending.destination);
        let origin = xxh3_64_with_seed(name.as_bytes(), identity);

        let mut nodes = self.target.nodes();
        nodes.retain(|node| !self.unreachable.contains(node));
        let subject = (pending.destination.clone(), pending.has_dead_letters());
        let offer = destination.header(name, origin);
        self.placement
            .offer(self.target, &nodes, subject, offer)
            .await;
        self.placement.sort(&mut nodes, group);

        let mut failures = BTreeMap::new();
        for node in nodes {
            if let Some(refusal) = self.placement.refusal(&node) {
                failures.insert(refusal.to_owned(), node);
                continue;
            }
            match self.transfer_to(&node, &queue, &destination, origin).await {
                Ok(()) => {
                    self.placement.assign(group, &node);
                    return Ok(());
                }
                Err(TransferError::Node { node, message }) => {
                    failures.insert(message, node);
                }
                Err(error) => return Err(error),
            }
        }
        if failures.is_empty() {
            return Err(TransferError::NoNode);
        }
        Err(TransferError::Nodes(failures))
    }

    async fn transfer_to(
        &mut self,
        node: &str,
        queue: &wal::Queue,
        destination: &LeavingDestination,
        origin: u64,
    ) -> Result<(), TransferError> {
        let header = destination.header(queue.name(), origin);
        let texts = match QueueKey::parse(queue.name()) {
            Some((component, _)) => read_revision_texts(self.wal, component).await?,
            None => Vec::new(),
        };
        let revisions: Vec<_> = texts.into_iter().map(PeerRevision::from_text).collect();
        let mut reader = queue.reader()?;
        let mut start = None;
        while !self.is_past_cutoff() {
            let mut entries = read_chunk(&mut reader).await?;
            let Some(first) = entries.first() else {
                return Ok(());
            };
            let start = *start.get_or_insert(unix_milliseconds(first.record.accepted_at));
            let finished = self.remove_finished(queue, &mut entries);
            let records = prepare(&entries, queue, destination).await?;

            let encoded = entries.iter().zip(&records).filter_map(|(entry, record)| {
                Some(self.encode(queue, entry, record.as_ref()?, &header, start))
            });
            let chunk = HandoffChunk {
                records: encoded.collect(),
                revisions: named_revisions(&entries, &revisions),
                ..header.clone()
            };
            if !entries.is_empty() {
                self.send(node, chunk.into_bytes()).await?;
            }
            for position in finished {
                queue.ack(position, wal::Outcome::Delivered);
            }
            for (entry, record) in entries.iter().zip(&records) {
                self.acknowledge(queue, entry, record.as_ref());
            }
            self.sync().await?;
        }
        Ok(())
    }

    /// Reduces the entries to their remainders, and returns the positions of those without one.
    fn remove_finished(
        &self,
        queue: &wal::Queue,
        entries: &mut Vec<wal::Entry>,
    ) -> Vec<wal::Position> {
        let mut finished = Vec::new();
        if let Some(find) = self.remainders.get(queue.name()) {
            entries.retain_mut(|entry| {
                match find(entry.position, &entry.record) {
                    Remainder::Whole => {}
                    Remainder::Part(record) => entry.record = record,
                    Remainder::Nothing => finished.push(entry.position),
                }
                finished.last() != Some(&entry.position)
            });
        }
        finished
    }

    /// `sent` is the form in which the entry was handed off, unless rules have dropped all of it.
    fn acknowledge(&mut self, queue: &wal::Queue, entry: &wal::Entry, sent: Option<&wal::Record>) {
        let items = sent.map_or(0, |record| record.items);
        let dropped = [
            (HANDED_OFF, items),
            (RELABELLED, entry.record.items - items),
        ];
        let outcome = match dropped {
            [_, (_, 0)] => wal::Outcome::Dropped { reason: HANDED_OFF },
            _ => wal::Outcome::Mixed { dropped: &dropped },
        };
        queue.ack(entry.position, outcome);
        self.summary.records += 1;
        self.summary.items += items;
        self.summary.bytes += sent.map_or(0, |record| record.payload.len() as u64);
    }

    /// Records of the queue from before `start` may be on another node than this record.
    fn encode(
        &self,
        queue: &wal::Queue,
        entry: &wal::Entry,
        prepared: &wal::Record,
        header: &HandoffChunk,
        start: u64,
    ) -> HandoffRecord {
        let accepted = unix_milliseconds(entry.record.accepted_at);
        let handover = self.handovers.at_or_before(accepted).unwrap_or_default();
        // The position alone would repeat in a copy of the volume, with other data.
        let position = [entry.position.sequence(), accepted].map(u64::to_le_bytes);
        let seed = xxh3_64_with_seed(position.as_flattened(), header.origin);
        HandoffRecord {
            id: xxh3_64_with_seed(&entry.record.payload, seed),
            payload: prepared.payload.clone(),
            attributes: record::attributes_for_transfer(
                prepared,
                QueueKind::parse(&header.queue).location(),
                start.max(handover),
            ),
            items: prepared.items,
            accepted_milliseconds: unix_milliseconds(
                queue.corrected_time(entry.position, entry.record.accepted_at),
            ),
        }
    }

    async fn send(&mut self, node: &str, chunk: Bytes) -> Result<(), TransferError> {
        let mut deadline = None;
        let message = loop {
            let start = Instant::now();
            match self.target.send(node, chunk.clone()).await {
                Ok(_) => return Ok(()),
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

/// The form in which each entry is handed off. It is `None` if the destination's [`rules`] drop all of it.
async fn prepare(
    entries: &[wal::Entry],
    queue: &wal::Queue,
    destination: &LeavingDestination,
) -> Result<Vec<Option<wal::Record>>, wal::Error> {
    let mut records: Vec<_> = entries
        .iter()
        .map(|entry| Some(entry.record.clone()))
        .collect();
    // A dead letter shows what the backend has rejected.
    if let Some(own) = destination.rules.clone()
        && !QueueKind::parse(queue.name()).is_dead_letters()
    {
        let bytes = entries.iter().map(|entry| entry.record.payload.len()).sum();
        let relabel = move || {
            let relabelled = records
                .into_iter()
                .map(|record| rules::apply_missing(record?, &*own));
            relabelled.collect::<Vec<_>>()
        };
        records = offload(bytes, relabel)
            .await
            .map_err(|_| wal::Error::Closed)?;
    }
    Ok(records)
}

/// The revisions that any of the entries names.
fn named_revisions(entries: &[wal::Entry], revisions: &[PeerRevision]) -> Vec<PeerRevision> {
    let marks = entries
        .iter()
        .flat_map(|entry| PeerRevision::of_record(&entry.record));
    let hashes: HashSet<u64> = marks.map(|mark| mark.text_hash()).collect();
    let named = revisions
        .iter()
        .filter(|it| hashes.contains(&it.text_hash()));
    named.cloned().collect()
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
