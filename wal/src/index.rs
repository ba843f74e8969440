//! The in-memory index of the WAL: every queue and stream, and their positions.
//!
//! ```text
//!   stream 1 {a}     #1 ------ #4 -- #5 ---------- #9 --> head
//!   stream 2 {a, b}     #2 #3 ---------- #6 #7 #8 ------> head
//!   queue a reads 1 2 3 4 5 6 7 8 9; queue b reads 2 3 6 7 8
//! ```
//!
//! A stream holds the records that were appended to one set of queues. Each record is stored once,
//! and a queue reads its streams merged by sequence number. No per-destination references are
//! written, and a dead destination retains only its own data.
//!
//! The index does no I/O and never blocks. The writer, the readers and the acknowledging callers
//! share it behind one lock, which each holds for microseconds.

pub(crate) mod counters;
pub(crate) mod counts;
pub(crate) mod cursors;
pub(crate) mod dedup;
pub(crate) mod dispatch;
pub(crate) mod ledger;
pub(crate) mod state;
pub(crate) mod tail;
pub(crate) mod trim;
pub(crate) mod window;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::clock::RecordTime;
use crate::format::metadata::{
    FORMAT, IdAllocator, MetadataKey, StreamHead, encode_counter, encode_members,
};
use crate::index::counters::PersistentCounters;
use crate::index::counts::Counts;
use crate::index::state::QueueState;
use crate::options::QueueLimits;
use crate::recovery::corruption::Corruption;
use crate::recovery::load::LoadedMetadata;
use crate::space::forecast::FullQueue;
use crate::space::pool::Pool;

/// A stream: its member queues, its last record, and how much of it has been deleted.
#[derive(Debug, Default)]
pub(crate) struct StreamState {
    pub(crate) members: Vec<u32>,
    pub(crate) head: StreamHead,
    /// Records below this sequence number are deleted.
    pub(crate) trimmed: u64,
    /// The value of `trimmed` when its files were last reclaimed.
    pub(crate) reclaimed: u64,
    /// Whether its definition is on disk.
    pub(crate) defined: bool,
}

#[derive(Debug, Default)]
pub(crate) struct WalIndex {
    pub(crate) next_ids: IdAllocator,
    /// Queues and streams are boxed, because ascending keys leave half of a map's slots empty.
    pub(crate) queues: BTreeMap<u32, Box<QueueState>>,
    pub(crate) streams: BTreeMap<u32, Box<StreamState>>,
    /// The streams that may have records. Idle tenants have streams too, so frequent scans visit
    /// only these.
    pub(crate) untrimmed: BTreeSet<u32>,
    /// The destinations that have a share even without a queue.
    pub(crate) reserved_shares: Vec<Weak<Pool>>,
    names: HashMap<Arc<str>, u32>,
    sets: HashMap<Box<[u32]>, u32>,
    /// The first sequence number that readers may not see yet. Everything below it is durable.
    pub(crate) visible: u64,
    /// Queues whose progress has not been written yet.
    pub(crate) dirty: BTreeSet<u32>,
    /// The queues that may have a [backlog](crate::Wal::backlogs).
    pub(crate) backlogged: BTreeSet<u32>,
    /// The queues that have been made expendable.
    pub(crate) expendable: BTreeSet<u32>,
    /// The age at which their records are dropped.
    pub(crate) expendable_age: Option<Duration>,
    /// The queues that a commit did not fit.
    pub(crate) full_queues: BTreeMap<u32, FullQueue>,
    pub(crate) counters: PersistentCounters,
    /// The memory used by all tails.
    pub(crate) tails_bytes: usize,
    /// Bytes that cursors have passed since the WAL was opened. It decides when to trim.
    pub(crate) passed_bytes: u64,
    /// Trims written since the WAL was opened. A change means that there may be files to reclaim.
    pub(crate) trims_done: u64,
    /// The value of `trims_done` when files were last reclaimed.
    pub(crate) trims_reclaimed: u64,
    /// Corruption that readers found and that has not been reported yet.
    pub(crate) unreported_corruptions: Vec<Corruption>,
    /// Streams without queues, whose files are to be reclaimed.
    pub(crate) discarded: Vec<u32>,
}

impl WalIndex {
    /// Adds a loaded or new queue.
    pub(crate) fn add_queue(&mut self, id: u32, state: QueueState) {
        self.names.insert(state.name.clone(), id);
        self.queues.insert(id, Box::new(state));
        self.backlogged.insert(id);
    }

    pub(crate) fn queue(&self, id: u32) -> Option<&QueueState> {
        self.queues.get(&id).map(|queue| &**queue)
    }

    pub(crate) fn queue_id(&self, name: &str) -> Option<u32> {
        self.names.get(name).copied()
    }

    /// Creates a queue that starts at the current end of the WAL.
    pub(crate) fn create_queue(&mut self, name: &str, limits: QueueLimits) -> u32 {
        let id = self.next_ids.queue;
        self.next_ids.queue += 1;
        let mut state = QueueState::new(name, self.visible);
        state.set_limits(limits);
        self.add_queue(id, state);
        id
    }

    /// Gives a queue a name that is not in use.
    pub(crate) fn rename_queue(&mut self, id: u32, name: &str) {
        if let Some(queue) = self.queues.get_mut(&id) {
            self.names.remove(&queue.name);
            queue.name = name.into();
            self.names.insert(queue.name.clone(), id);
        }
    }

    /// Adds a loaded or new stream.
    pub(crate) fn add_stream(&mut self, id: u32, stream: StreamState) {
        for member in &stream.members {
            if let Some(queue) = self.queues.get_mut(member) {
                queue.join(id);
            }
        }
        self.sets
            .entry(stream.members.as_slice().into())
            .or_insert(id);
        self.streams.insert(id, Box::new(stream));
        self.untrimmed.insert(id);
    }

    fn untrimmed_streams(&self) -> impl Iterator<Item = (&u32, &StreamState)> {
        let ids = self.untrimmed.iter();
        ids.filter_map(|id| Some((id, &**self.streams.get(id)?)))
    }

    /// The stream of a set of queues, which is created on first use.
    pub(crate) fn stream_of(&mut self, members: &[u32]) -> u32 {
        if let Some(id) = self.sets.get(members) {
            return *id;
        }

        let id = self.next_ids.stream;
        self.next_ids.stream += 1;
        self.add_stream(
            id,
            StreamState {
                members: members.to_vec(),
                ..StreamState::default()
            },
        );
        id
    }

    /// Removes a queue, and the streams that only it used. Returns its state and the IDs of those
    /// streams.
    pub(crate) fn remove_queue(&mut self, id: u32) -> Option<(QueueState, Vec<u32>)> {
        let mut state = *self.queues.remove(&id)?;
        self.names.remove(&state.name);
        self.dirty.remove(&id);
        self.expendable.remove(&id);
        self.tails_bytes -= state.tail.turn_off();
        if !state.has_reader {
            state.wake.notify_one();
        }

        let mut orphans = Vec::new();
        for stream in state.cursors.keys() {
            let Some(entry) = self.streams.get_mut(stream) else {
                continue;
            };
            let previous_members = entry.members.clone();
            entry.members.retain(|member| *member != id);
            let members = entry.members.clone();
            if self.sets.get(previous_members.as_slice()) == Some(stream) {
                self.sets.remove(previous_members.as_slice());
            }

            if members.is_empty() {
                self.streams.remove(stream);
                orphans.push(*stream);
            } else {
                self.sets.entry(members.into()).or_insert(*stream);
            }
        }
        Some((state, orphans))
    }

    /// A queue's pending data.
    pub(crate) fn pending(&self, queue: &QueueState) -> Counts {
        let mut pending = Counts::default();
        for (id, cursor) in queue.cursors.iter() {
            if let Some(stream) = self.streams.get(id) {
                pending += stream.head.total - cursor.below;
            }
        }
        pending - queue.window.above()
    }

    /// Removes the queues without a backlog from `backlogged`.
    pub(crate) fn prune_backlogged(&mut self) {
        let mut ids = std::mem::take(&mut self.backlogged);
        ids.retain(|id| self.queue(*id).is_some_and(|queue| self.has_backlog(queue)));
        self.backlogged = ids;
    }

    /// The queues that have a backlog.
    pub(crate) fn backlogs(&self) -> impl Iterator<Item = (u32, &QueueState)> {
        self.backlogged
            .iter()
            .filter_map(|id| Some((*id, self.queue(*id)?)))
            .filter(|(_, queue)| self.has_backlog(queue))
    }

    fn has_backlog(&self, queue: &QueueState) -> bool {
        !queue.holds_state && self.pending(queue).records > 0
    }

    /// The queue that shares this queue's budget.
    pub(crate) fn stream_sibling(&self, queue: &QueueState) -> Option<(u32, &QueueState)> {
        let id = queue.sibling?;
        Some((id, self.queue(id)?))
    }

    /// A lower bound of the time at which a queue's oldest pending record was accepted.
    pub(crate) fn oldest(&self, queue: &QueueState) -> Option<RecordTime> {
        if self.pending(queue).records == 0 {
            return None;
        }
        queue.window.oldest().or(queue.unread_since)
    }

    /// [`WalIndex::oldest`] as the wall clock showed it.
    pub(crate) fn oldest_ms(&self, queue: &QueueState) -> Option<u64> {
        self.oldest(queue).map(|time| time.wall_ms)
    }

    /// This queue and the one that shares its budget, the one with the oldest record first.
    pub(crate) fn oldest_first(&self, id: u32) -> Vec<u32> {
        let Some(queue) = self.queues.get(&id) else {
            return Vec::new();
        };
        let mut ids = vec![(self.oldest_ms(queue).unwrap_or(u64::MAX), id)];
        if let Some((other, state)) = self.stream_sibling(queue) {
            ids.push((self.oldest_ms(state).unwrap_or(u64::MAX), other));
        }
        ids.sort_unstable();
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// Bytes that are pending for at least one queue, each counted once.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live().bytes
    }

    /// The data that is pending for at least one queue, counted once.
    pub(crate) fn live(&self) -> Counts {
        let streams = self.untrimmed_streams();
        streams.fold(Counts::default(), |sum, (id, stream)| {
            sum + self.stream_live(*id, stream)
        })
    }

    /// The bytes of a stream that are pending for at least one queue.
    pub(crate) fn stream_bytes(&self, id: u32, stream: &StreamState) -> u64 {
        self.stream_live(id, stream).bytes
    }

    /// The data of a stream that is pending for at least one queue.
    pub(crate) fn stream_live(&self, id: u32, stream: &StreamState) -> Counts {
        let members = stream
            .members
            .iter()
            .filter_map(|member| self.queues.get(member));
        let slowest = members
            .filter_map(|queue| queue.cursors.get(&id))
            .map(|cursor| cursor.below)
            .min_by_key(|below| below.bytes);
        stream.head.total - slowest.unwrap_or_default()
    }

    /// The queue that retains the most space: the slowest member of the largest stream.
    pub(crate) fn slowest_queue(&self) -> Option<u32> {
        let largest = self
            .streams
            .iter()
            .max_by_key(|(id, stream)| self.stream_bytes(**id, stream))?;
        let members = largest
            .1
            .members
            .iter()
            .filter_map(|id| Some((*id, self.queues.get(id)?)));
        members
            .min_by_key(|(_, queue)| queue.next)
            .map(|(id, _)| id)
    }

    /// The metadata entries that persist the progress of these queues, including a group's
    /// additions.
    pub(crate) fn encode_progress(
        &self,
        ids: &BTreeSet<u32>,
        added: &BTreeMap<u32, Counts>,
        metadata: &mut Vec<(MetadataKey, Vec<u8>)>,
    ) {
        for id in ids {
            let Some(queue) = self.queues.get(id) else {
                continue;
            };
            let mut progress = queue.progress();
            progress.ledger.accepted += added.get(id).map_or(0, |counts| counts.items);
            metadata.push((MetadataKey::Progress(*id), progress.encode()));
        }
    }

    /// The progress of the queues that have acknowledgements above their cursors, including those.
    /// It takes time proportional to the windows, so it is written only at shutdown.
    pub(crate) fn encode_final_progress(&self, metadata: &mut Vec<(MetadataKey, Vec<u8>)>) {
        for (id, queue) in &self.queues {
            let mut progress = queue.progress();
            progress.acked = queue.acked_ranges();
            if !progress.acked.is_empty() {
                metadata.retain(|(key, _)| *key != MetadataKey::Progress(*id));
                metadata.push((MetadataKey::Progress(*id), progress.encode()));
            }
        }
    }

    /// The metadata entries that define a stream and its last record.
    pub(crate) fn encode_stream(
        &self,
        id: u32,
        head: StreamHead,
        metadata: &mut Vec<(MetadataKey, Vec<u8>)>,
    ) {
        if let Some(stream) = self.streams.get(&id).filter(|stream| !stream.defined) {
            metadata.push((MetadataKey::Stream(id), encode_members(&stream.members)));
        }
        metadata.push((MetadataKey::Head(id), head.encode()));
    }

    /// All current metadata except request keys. It may be ahead of the disk in acknowledgements,
    /// but never in commits.
    pub(crate) fn encode_metadata(&self) -> impl Iterator<Item = (MetadataKey, Vec<u8>)> {
        let counters = self.counters.all().map(|(number, name, count)| {
            (MetadataKey::Counter(number), encode_counter(name, count))
        });
        self.encode_queue_metadata().chain(counters)
    }

    /// All metadata apart from the counters.
    pub(crate) fn encode_queue_metadata(&self) -> impl Iterator<Item = (MetadataKey, Vec<u8>)> {
        let global = [
            (MetadataKey::Format, FORMAT.to_le_bytes().to_vec()),
            (MetadataKey::Clock, self.next_ids.encode()),
        ];

        let queues = self.queues.iter().flat_map(|(id, queue)| {
            [
                (MetadataKey::Queue(*id), queue.name.as_bytes().to_vec()),
                (MetadataKey::Progress(*id), queue.progress().encode()),
            ]
        });

        let streams = self.streams.iter().filter(|(_, stream)| stream.defined);
        let streams = streams.flat_map(|(id, stream)| {
            [
                (MetadataKey::Stream(*id), encode_members(&stream.members)),
                (MetadataKey::Head(*id), stream.head.encode()),
            ]
        });

        global.into_iter().chain(queues).chain(streams)
    }

    /// The ranges that all queues of a stream have acknowledged, as the stream and the sequences
    /// `from..to`.
    pub(crate) fn trims(&self) -> Vec<(u32, u64, u64)> {
        let mut trims = Vec::new();
        for (id, stream) in self.untrimmed_streams() {
            let members = stream
                .members
                .iter()
                .filter_map(|member| self.queues.get(member));
            let slowest = members.map(|queue| queue.cursor()).min().unwrap_or(0);
            let to = slowest.min(stream.head.sequence + 1);
            if to > stream.trimmed && stream.head.sequence >= stream.trimmed {
                trims.push((*id, stream.trimmed, to));
            }
        }
        trims
    }

    /// Builds the index from the metadata on disk.
    pub(crate) fn load(loaded: LoadedMetadata) -> Self {
        let mut index = Self {
            next_ids: loaded.next_ids,
            visible: loaded.next_ids.sequence,
            discarded: loaded.discarded,
            ..Self::default()
        };

        for (number, (name, count)) in &loaded.counters {
            index.counters.restore(*number, name, *count);
        }
        for (id, (name, _)) in &loaded.queues {
            index.add_queue(*id, QueueState::new(name, index.visible));
        }
        for (id, stream) in loaded.streams {
            index.add_stream(id, stream);
        }
        for (id, (_, progress)) in loaded.queues {
            if let Some(queue) = index.queues.get_mut(&id) {
                queue.restore(progress);
            }
        }

        index.clamp_cursors();
        index
    }

    /// Clamps queue positions that lie beyond the end of their stream. That happens only when
    /// corruption leaves the stream's metadata older than the queue's.
    fn clamp_cursors(&mut self) {
        for queue in self.queues.values_mut() {
            for (id, cursor) in queue.cursors.iter_mut() {
                let Some(stream) = self.streams.get(id) else {
                    continue;
                };
                if cursor.below.records > stream.head.total.records {
                    cursor.below = stream.head.total;
                    cursor.read = stream.head.total;
                }
            }
        }
    }

    /// Recomputes the accepted counts, after corruption has mixed metadata of different ages.
    pub(crate) fn recompute_accepted(&mut self) {
        let pending: Vec<u64> = self
            .queues
            .values()
            .map(|queue| self.pending(queue).items)
            .collect();

        for (queue, pending) in self.queues.values_mut().zip(pending) {
            let dropped: u64 = queue.persisted_ledger.dropped.values().sum();
            let accepted = queue.persisted_ledger.delivered + dropped + pending;
            if queue.persisted_ledger.accepted != accepted {
                tracing::warn!(
                    queue = &*queue.name,
                    before = queue.persisted_ledger.accepted,
                    after = accepted,
                    "the WAL's count of accepted items was corrupt and has been recomputed from \
                     the other counts"
                );
                queue.persisted_ledger.accepted = accepted;
            }
            queue.live_ledger = queue.persisted_ledger.clone();
        }
    }

    /// Merges the state on disk into the index after a failed write. The index is authoritative for
    /// acknowledgements, and the disk for commits and for which queues and streams exist.
    pub(crate) fn reconcile(&mut self, loaded: LoadedMetadata) {
        let mut restored_queues = Vec::new();
        for (id, (name, progress)) in loaded.queues {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.persisted_ledger.accepted = queue
                    .persisted_ledger
                    .accepted
                    .max(progress.ledger.accepted);
                self.tails_bytes -= queue.tail.turn_off();
            } else {
                self.add_queue(id, QueueState::new(&name, self.visible));
                restored_queues.push((id, progress));
            }
        }

        let mut previous_streams = std::mem::take(&mut self.streams);
        self.sets.clear();
        for (id, mut stream) in loaded.streams {
            if let Some(previous) = previous_streams.remove(&id) {
                stream.trimmed = previous.trimmed;
                stream.reclaimed = previous.reclaimed;
                // Keep the head, so that readers report the records that the disk lost.
                if previous.head.sequence > stream.head.sequence {
                    stream.head = previous.head;
                }
            }
            self.add_stream(id, stream);
        }

        // The disk lost these streams entirely, including their definitions.
        for (id, stream) in previous_streams {
            if stream.head.sequence >= loaded.next_ids.sequence {
                let defined = false;
                self.add_stream(id, StreamState { defined, ..*stream });
            }
        }

        for (id, progress) in restored_queues {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.restore(progress);
            }
        }
        for queue in self.queues.values_mut() {
            queue
                .cursors
                .retain(|stream| self.streams.contains_key(stream));
        }

        self.discarded.extend(loaded.discarded);
        // The disk may have lost the definition of a stream that is still in use.
        self.discarded.retain(|id| !self.streams.contains_key(id));
        self.next_ids = self.next_ids.max(loaded.next_ids);
        self.visible = self.next_ids.sequence;
        self.dirty = self.queues.keys().copied().collect();
        self.backlogged.clone_from(&self.dirty);
    }
}
