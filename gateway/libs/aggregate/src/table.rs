//! The groups of one tenant, and which of them need saving.

use std::{collections::BTreeMap, hint::black_box, sync::Arc};

use hashbrown::{HashMap, hash_map::Entry};
use protos::{
    StateCharge,
    prometheus::{Labels, SeriesView, SeriesWriter, series},
};

use crate::{
    Clock, GroupKey, RuleChanges, RuleId, SampleCounts, StateError, Timing,
    entry::EntryHeader,
    group::{GROUP_BYTES, Group, SKEW_MAX},
    rule_set::has_values,
    state,
};

/// The size at which a flush is complete.
const FLUSH_BYTES: usize = 1 << 20;

/// The most inputs that one flush visits, so that the caller can yield.
const FLUSH_INPUTS: usize = 100_000;

/// A group that emits nothing is saved again after this many intervals. That bounds both the
/// unacknowledged input and the old flushes that must be kept.
const SAVE_INTERVALS: i64 = 2;

/// The number of entries whose groups are loaded into the CPU cache together.
const PREFETCH_ENTRIES: usize = 64;

/// An entry, and its header if that is valid.
type ParsedEntry<'a> = (SeriesView<'a>, Option<EntryHeader>);

/// Identifies the processors through which a group's outputs must leave. The caller stores it.
pub type RevisionTag = [u8; 16];

/// The circumstances in which entries were accepted.
pub struct Arrival<'a> {
    /// When they were accepted.
    pub time: i64,
    /// Their position in the caller's queue.
    pub sequence: u64,
    /// The revision under which they were accepted. A group follows that of its latest value.
    pub revision: RevisionTag,
    /// A group that has had a value under this revision keeps it, so that its series do not
    /// alternate between two sets of processors during a rollout.
    pub current_revision: RevisionTag,
    /// Since when every series that a rule matches has been counted in a group that still exists.
    pub tracked_since: &'a dyn Fn(RuleId) -> i64,
}

/// Outputs and the state that includes them. They must be stored atomically, and in order.
#[derive(Debug, Default)]
pub struct Flush {
    /// Increases with each flush.
    pub number: u64,
    /// The emitted samples.
    pub output: SeriesWriter,
    /// The input of [`GroupTable::restore`]. Empty if there is nothing to store.
    pub state: Vec<u8>,
    /// An output histogram whose inputs have different buckets.
    pub mixed_layouts: Option<String>,
}

impl Flush {
    pub(crate) fn report_mixed_layouts(&mut self, labels: &[u8]) {
        self.mixed_layouts
            .get_or_insert_with(|| Labels::new(labels).to_string());
    }

    fn is_full(&self) -> bool {
        self.state.len() + self.output.len() >= FLUSH_BYTES
    }
}

#[derive(Debug)]
struct TrackedGroup {
    group: Group,
    revision: RevisionTag,
    /// The sequence of the oldest entry that its saved state lacks.
    unsaved_from: Option<u64>,
    /// The number of the flush that has its state.
    saved_in: Option<u64>,
    saved_at: i64,
}

impl TrackedGroup {
    fn new(group: Group, revision: RevisionTag, now: i64) -> Box<Self> {
        Box::new(Self {
            group,
            revision,
            unsaved_from: None,
            saved_in: None,
            saved_at: now,
        })
    }

    fn save(&mut self, key: GroupKey, now: i64, flush: &mut Flush) {
        state::encode(key, Some(&self.group), &mut flush.state);
        self.unsaved_from = None;
        self.saved_in = Some(flush.number);
        self.saved_at = now;
    }
}

/// The groups of one tenant.
#[derive(Debug, Default)]
pub struct GroupTable {
    groups: HashMap<GroupKey, Box<TrackedGroup>>,
    charge: StateCharge,
    last_flush: u64,
    /// Whether backlogs must be applied without waiting for other senders.
    is_memory_low: bool,
    /// The last takeover as it was recorded, and as it applies, after any rewinding.
    last_takeover: (i64, i64),
    /// The time of the last [`GroupTable::observe_clock`].
    now: i64,
    /// An upper bound of the groups' [`Group::latest_clock_time`].
    latest_clock_time: i64,
    rule_changes: Arc<RuleChanges>,
}

impl GroupTable {
    /// Creates a table that refuses new series when `charge` cannot grow.
    pub fn new(charge: StateCharge) -> Self {
        Self {
            charge,
            ..Self::default()
        }
    }

    /// Records that until `time`, another node may have received the input of groups that this table
    /// lacks. Such gauges emit nothing until their inputs have had time to report. Returns the
    /// time that applies, which is earlier if the clock has been set back since.
    pub fn record_takeover(&mut self, time: i64) -> i64 {
        let (recorded, applied) = &mut self.last_takeover;
        if std::mem::replace(recorded, time) != time {
            *applied = time.max(*applied);
        }
        *applied
    }

    /// Sets the changes that the next flushes apply.
    pub fn observe_rules(&mut self, changes: Arc<RuleChanges>) {
        self.rule_changes = changes;
    }

    /// Sets the current time, and rewinds the groups if a clock was set back. Call it before
    /// ingesting and flushing.
    pub fn observe_clock(&mut self, now: i64) {
        self.now = now;
        self.last_takeover.1 = self.last_takeover.1.min(now);
        if self.latest_clock_time <= now + SKEW_MAX {
            return;
        }

        self.latest_clock_time = now;
        for tracked in self.groups.values_mut() {
            tracked.saved_at = tracked.saved_at.min(now);
            if tracked.group.latest_clock_time() > now {
                tracked.group.rewind_clock_times(now);
            }
        }
    }

    /// Adds encoded [`Entries`](crate::Entries) to their groups.
    pub fn ingest(
        &mut self,
        entries: &[u8],
        arrival: &Arrival<'_>,
        timing: &Timing,
    ) -> SampleCounts {
        self.now = self.now.max(arrival.time);
        self.latest_clock_time = self.latest_clock_time.max(arrival.time);

        let mut counts = SampleCounts::default();
        let mut remaining = series(entries).map(|entry| (entry, EntryHeader::read(entry)));
        let mut chunk = Vec::with_capacity(PREFETCH_ENTRIES);
        loop {
            chunk.clear();
            chunk.extend(remaining.by_ref().take(PREFETCH_ENTRIES));
            if chunk.is_empty() {
                return counts;
            }
            self.prefetch_groups(&chunk);
            counts += self.ingest_chunk(&chunk, arrival, timing);
        }
    }

    /// Consecutive entries belong to different groups, so each causes several cache misses. In short
    /// loops, the CPU waits for those of many entries at once.
    fn prefetch_groups(&self, chunk: &[ParsedEntry<'_>]) {
        let mut groups = [None; PREFETCH_ENTRIES];
        for (slot, (_, header)) in groups.iter_mut().zip(chunk) {
            *slot = header
                .as_ref()
                .and_then(|header| self.groups.get(&header.group));
        }
        for tracked in groups.iter().flatten() {
            black_box((
                tracked.unsaved_from,
                tracked.group.input_count(),
                tracked.group.version(),
            ));
        }
        for tracked in groups.iter().flatten() {
            black_box(tracked.group.prefetch());
        }
    }

    fn ingest_chunk(
        &mut self,
        chunk: &[ParsedEntry<'_>],
        arrival: &Arrival<'_>,
        timing: &Timing,
    ) -> SampleCounts {
        let mut counts = SampleCounts::default();
        for &(entry, header) in chunk {
            let Some(header) = header else {
                counts.invalid += entry.items();
                continue;
            };
            let tracked = match self.groups.entry(header.group) {
                Entry::Occupied(slot) => slot.into_mut(),
                Entry::Vacant(slot) if self.charge.grow(GROUP_BYTES) => {
                    let tracked_since = if header.aggregation.is_gauge() {
                        self.last_takeover.1
                    } else {
                        // An older series may have been counted in a group that has expired.
                        let horizon = arrival.time - timing.baseline_expiry;
                        (arrival.tracked_since)(header.rule).max(horizon)
                    };
                    slot.insert(TrackedGroup::new(
                        Group::new(&header, arrival.time, tracked_since),
                        arrival.revision,
                        arrival.time,
                    ))
                }
                Entry::Vacant(_) => {
                    counts.over_limit += entry.items();
                    continue;
                }
            };

            // A staleness marker must follow the samples of its series.
            if tracked.revision != arrival.current_revision && has_values(entry) {
                tracked.revision = arrival.revision;
            }
            counts += tracked.group.admit(
                &header,
                entry,
                (arrival, self.now),
                timing,
                &mut self.charge,
            );
            let oldest = tracked.unsaved_from.get_or_insert(arrival.sequence);
            *oldest = arrival.sequence.min(*oldest);
        }
        counts
    }

    /// The keys of all groups.
    pub fn keys(&self) -> Vec<GroupKey> {
        self.groups.keys().copied().collect()
    }

    /// The keys of all groups, by their revision.
    pub fn keys_by_revision(&self) -> BTreeMap<RevisionTag, Vec<GroupKey>> {
        let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, tracked) in &self.groups {
            keys.entry(tracked.revision).or_default().push(*key);
        }
        keys
    }

    /// Until when the groups of a revision can emit without another value. It is `i64::MAX` while
    /// one has samples to emit.
    pub fn needs_revision_until(&self, revision: RevisionTag, timing: &Timing) -> i64 {
        let mut until = 0;
        for tracked in self.groups.values().filter(|it| it.revision == revision) {
            until = tracked.group.active_until(timing).max(until);
            if until == i64::MAX {
                break;
            }
        }
        until
    }

    /// The keys of the groups that this node created or imported before `time`.
    pub fn keys_owned_before(&self, time: i64) -> Vec<GroupKey> {
        self.groups
            .iter()
            .filter(|(_, tracked)| tracked.group.owned_since < time)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Advances some groups, which it removes from `keys`. Call it about once per second for each
    /// group.
    pub fn flush(&mut self, keys: &mut Vec<GroupKey>, clock: Clock, timing: &Timing) -> Flush {
        let mut flush = self.begin_flush();
        let mut visited_inputs = 0;
        while !flush.is_full()
            && visited_inputs < FLUSH_INPUTS
            && let Some(key) = keys.pop()
        {
            let Some(tracked) = self.groups.get_mut(&key) else {
                continue;
            };
            let output_before = flush.output.len();
            let (group, changes) = (&mut tracked.group, &self.rule_changes);
            let has_ended = group.advance(clock, timing, self.is_memory_low, changes, &mut flush);
            visited_inputs += tracked.group.input_count();

            let is_due = (clock.now - tracked.saved_at).abs() >= SAVE_INTERVALS * timing.interval;
            if is_due {
                tracked.group.remove_unused_inputs();
            }
            if tracked.group.has_expired(clock, timing) {
                self.groups.remove(&key);
                state::encode(key, None, &mut flush.state);
            } else if is_due || has_ended || flush.output.len() > output_before {
                tracked.save(key, clock.now, &mut flush);
            }
        }

        if keys.is_empty() {
            self.update_charge();
        }
        flush
    }

    /// After all groups have been flushed, the time until which they need no further flush unless
    /// there is new input. `None` if all input has been emitted and saved.
    pub fn next_due(&self, timing: &Timing) -> Option<i64> {
        let times = self.groups.values().flat_map(|tracked| {
            let save_at = tracked.saved_at + SAVE_INTERVALS * timing.interval;
            [
                tracked.group.next_due(timing, &self.rule_changes),
                tracked.unsaved_from.and(Some(save_at)),
            ]
        });
        times.flatten().min()
    }

    /// When the last group expires without new input.
    pub fn expires_at(&self, timing: &Timing) -> Option<i64> {
        self.groups
            .values()
            .map(|tracked| tracked.group.expires_at(timing))
            .max()
    }

    /// Saves some groups that have unsaved input, and removes them from `keys`.
    pub fn checkpoint(&mut self, keys: &mut Vec<GroupKey>, now: i64) -> Flush {
        let mut flush = self.begin_flush();
        while !flush.is_full()
            && let Some(key) = keys.pop()
        {
            if let Some(tracked) = self.groups.get_mut(&key)
                && tracked.unsaved_from.is_some()
            {
                tracked.save(key, now, &mut flush);
            }
        }
        flush
    }

    /// Removes groups without emitting their open windows.
    pub fn remove(&mut self, keys: &[GroupKey]) -> Flush {
        let mut flush = self.begin_flush();
        for key in keys {
            if self.groups.remove(key).is_some() {
                state::encode(*key, None, &mut flush.state);
            }
        }
        flush
    }

    /// Loads the state of a flush. Flushes must be restored in order.
    ///
    /// # Errors
    /// If the state cannot be read. The table is then unchanged.
    pub fn restore(
        &mut self,
        number: u64,
        state: &[u8],
        revision: RevisionTag,
    ) -> Result<(), StateError> {
        for (key, group) in state::decode(state)? {
            self.groups.remove(&key);
            if let Some(group) = group {
                self.latest_clock_time = self.latest_clock_time.max(group.latest_clock_time());
                // It is due at once, so that frequent restarts cannot keep old flushes alive.
                let mut tracked = TrackedGroup::new(group, revision, 0);
                tracked.saved_in = Some(number);
                self.groups.insert(key, tracked);
            }
        }
        self.last_flush = self.last_flush.max(number);
        Ok(())
    }

    /// Appends a group for [`GroupTable::import`] on another node.
    pub fn export(&self, key: GroupKey, out: &mut Vec<u8>) {
        if let Some(tracked) = self.groups.get(&key) {
            state::encode(key, Some(&tracked.group), out);
        }
    }

    /// Takes over exported groups, unless this table has a newer version.
    ///
    /// # Errors
    /// If the state cannot be read. The table is then unchanged.
    pub fn import(
        &mut self,
        state: &[u8],
        revision: RevisionTag,
        now: i64,
    ) -> Result<Flush, StateError> {
        let mut flush = self.begin_flush();
        for (key, group) in state::decode(state)? {
            let own_version = self.groups.get(&key).map(|tracked| tracked.group.version());
            if let Some(mut group) = group.filter(|group| Some(group.version()) > own_version) {
                group.owned_since = now;
                self.latest_clock_time = self.latest_clock_time.max(group.latest_clock_time());
                let mut tracked = TrackedGroup::new(group, revision, now);
                tracked.save(key, now, &mut flush);
                self.groups.insert(key, tracked);
            }
        }
        Ok(flush)
    }

    /// The sequence of the oldest entries that no flush includes.
    pub fn oldest_unsaved(&self) -> Option<u64> {
        self.groups
            .values()
            .filter_map(|tracked| tracked.unsaved_from)
            .min()
    }

    /// The number of the oldest flush that is needed to restore the table.
    pub fn oldest_needed_flush(&self) -> Option<u64> {
        self.groups
            .values()
            .filter_map(|tracked| tracked.saved_in)
            .min()
    }

    /// Whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The number of input series.
    pub fn input_count(&self) -> usize {
        self.groups
            .values()
            .map(|tracked| tracked.group.input_count())
            .sum()
    }

    /// The number of output series.
    pub fn output_count(&self) -> usize {
        self.groups
            .values()
            .map(|tracked| tracked.group.output_count())
            .sum()
    }

    /// Charges the current size of all groups, including restored and imported ones.
    pub fn update_charge(&mut self) {
        let mut bytes = 0;
        let mut backlog_bytes = 0;
        for tracked in self.groups.values() {
            bytes += tracked.group.estimate_bytes();
            backlog_bytes += tracked.group.backlog_bytes();
        }
        // Backlogs leave as much memory as they take, because new series are dropped at the limit.
        self.is_memory_low = backlog_bytes > 0 && !self.charge.resize(bytes + backlog_bytes);
        self.charge.set(bytes);
    }

    fn begin_flush(&mut self) -> Flush {
        self.last_flush += 1;
        Flush {
            number: self.last_flush,
            ..Flush::default()
        }
    }
}
