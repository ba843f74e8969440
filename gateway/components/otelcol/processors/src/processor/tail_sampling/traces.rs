//! Tracks one tenant's undecided traces and the WAL records that contain their spans. It holds no
//! span data.
//!
//! ```text
//!   records   #7 [x x y]   #8 [y z]   #9 [x]     in the WAL: read, but not acknowledged
//!   traces    x: 2 spans in #7, 1 in #9     y: 1 in #7, 1 in #8     z: 1 in #8
//! ```
//!
//! When a trace is decided, its spans are subtracted from their records. A record with no spans
//! left can be acknowledged.
//!
//! A decision not to sample covers the spans that it evaluated, and those accepted after it. Others
//! were on another node or unread in the WAL. They are the trace's *remainder*, and get a decision of
//! their own, because they may include the span that a policy selects.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    num::NonZeroU64,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use engine::{
    batch::Revision,
    trace_tracker::{TraceId, trace_id},
};
use hashbrown::HashMap;
use protos::Span;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::{
    adaptive::{AdaptiveSampler, LabelCache, RatesSnapshot},
    arrival::SpanArrival,
    conditions::{ConditionBits, PolicyConditions},
    lead_span::{LeadCandidates, is_root},
    open_trace::OpenTrace,
    outgoing_progress::OutgoingProgress,
    policies::TraceSummary,
    probability::ThresholdUpdate,
    recent::RecentCache,
    sampled_ids::SampledId,
    span_fields::{SpanFields, TraceIdReader},
};

/// The approximate protobuf overhead of a span, scope or resource: a tag and a length.
pub(super) const HEADER_BYTES: usize = 3;

/// The number of traces that are decided together, which bounds the memory of their decisions.
pub(super) const ROUND_TRACES: usize = 8192;

/// The due second of a trace that waits for the next run.
const DEFERRED: u32 = u32::MAX;

/// The settings for tracking and deciding traces.
#[derive(Clone, Debug)]
pub(super) struct DecisionSettings {
    pub(super) conditions: PolicyConditions,
    pub(super) records_probability: bool,
    /// Whether all spans are forwarded unchanged, whatever the decision.
    pub(super) observes: bool,
    /// Time from the first span to the decision.
    pub(super) wait: Duration,
    /// Time from the root span to the decision, if that is sooner.
    pub(super) wait_after_root: Option<Duration>,
    /// Larger traces are not sampled, regardless of the policies.
    pub(super) bytes_max: Option<u64>,
    /// Minimum number of cached decisions to sample.
    pub(super) sampled_max: usize,
    /// Minimum number of cached decisions not to sample.
    pub(super) not_sampled_max: usize,
}

/// The outcome for spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpanOutcome {
    /// They were forwarded.
    Forwarded,
    /// Their owner has stored them.
    HandedOff,
    /// No policy samples their trace.
    NotSampled,
    /// The policy with this index drops their trace.
    Dropped(usize),
    /// Their trace is too large.
    TooLarge,
    /// Their WAL record is corrupt.
    Damaged,
    /// The output refused them permanently.
    Refused(&'static str),
}

/// What to do with a span that has been read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SpanHandling {
    /// Its trace is not sampled, or it left this node before a restart.
    Finish(SpanOutcome),
    Track,
    TrackRemainder,
}

/// A trace that is being decided, forwarded or handed off.
#[derive(Debug)]
pub(super) struct PendingTrace {
    pub(super) summary: TraceSummary,
    /// The outcome, if it was determined earlier or without the policies.
    pub(super) end: Option<SpanOutcome>,
    /// Set when the trace is sampled.
    pub(super) threshold: ThresholdUpdate,
    /// When its first span arrived, since the Unix epoch.
    pub(super) arrival: Duration,
    /// The second in which the trace is due.
    pub(super) due: u32,
    /// The numbers of the records that contain its spans, with the span counts.
    pub(super) pieces: SmallVec<[(u32, u32); 1]>,
}

/// A WAL record with spans.
#[derive(Clone, Debug)]
pub(super) struct SpanRecord {
    pub(super) position: wal::Position,
    pub(super) bytes: usize,
    /// The processors through which its spans leave.
    pub(super) revision: Option<Arc<Revision>>,
}

/// An unacknowledged WAL record, or a part of one.
#[derive(Debug)]
pub(super) struct PendingRecord {
    pub(super) source: SpanRecord,
    /// Whether the WAL record also has the spans of other owners.
    pub(super) is_shard: bool,
    /// Whether any span has an outcome.
    pub(super) is_partly_finished: bool,
    /// The number of spans without an outcome.
    left: u32,
    /// The number of spans per outcome, excluding forwarded ones.
    pub(super) lost: Vec<(SpanOutcome, u64)>,
}

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DecisionReason {
    /// The first policy that sampled or dropped the trace.
    Policy(u16),
    /// No policy samples the trace.
    NoPolicy,
    /// No policy samples the trace, but an adaptive policy applies to it.
    OverBudget,
    /// The trace is too large.
    TooLarge,
    /// It was decided before a restart.
    Unknown,
}

impl DecisionReason {
    /// Whether a decision not to sample also covers the spans that it has not evaluated.
    fn is_final(self) -> bool {
        matches!(self, Self::Policy(_) | Self::TooLarge)
    }
}

/// The state of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TraceStatus {
    /// Undecided, with the number of spans and the remaining wait.
    Waits { spans: u32, left: Duration },
    /// Whether the trace is sampled, and why.
    Decided(bool, DecisionReason),
}

/// A decision, which also applies to the trace's late spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TraceDecision {
    pub(super) is_sampled: bool,
    pub(super) reason: DecisionReason,
    pub(super) threshold: ThresholdUpdate,
    /// The hash of the adaptive key under which late spans count.
    pub(super) late_key: Option<NonZeroU64>,
}

impl TraceDecision {
    pub(super) fn new(is_sampled: bool, reason: DecisionReason) -> Self {
        Self {
            is_sampled,
            reason,
            threshold: ThresholdUpdate::Unchanged,
            late_key: None,
        }
    }

    /// For the late spans of a trace that is not sampled. They count as such for any reason.
    fn for_unsampled_late_spans(late_key: Option<NonZeroU64>) -> Self {
        Self {
            late_key,
            ..Self::new(false, DecisionReason::Unknown)
        }
    }
}

pub(super) type Decisions = Vec<(TraceId, TraceDecision)>;

/// A decision that moves to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CachedDecision {
    pub(super) id: TraceId,
    pub(super) decision: TraceDecision,
    /// When a decision not to sample was made, as a Unix second.
    pub(super) second: u32,
}

/// A cached decision not to sample.
#[derive(Clone, Copy, Debug)]
struct NegativeDecision {
    reason: DecisionReason,
    /// When it was made, as a Unix second.
    second: u32,
}

/// The decisions recovered from the journal, and how far they were carried out.
#[derive(Debug, Default)]
pub(super) struct RecoveredDecisions {
    pub(super) decisions: Decisions,
    /// Sampled spans in records up to this position were forwarded, unless their trace is in
    /// `undone`.
    pub(super) done: wal::Position,
    /// Traces whose decision may not have been carried out.
    pub(super) undone: HashSet<TraceId>,
    /// For each decision not to sample, the last record that it evaluated, and its Unix second.
    pub(super) evaluated: HashMap<TraceId, (wal::Position, u32)>,
    /// The highest of those positions.
    pub(super) evaluated_until: wal::Position,
    /// The records and traces whose spans have left this node, regardless of `done`.
    pub(super) sent: HashSet<(wal::Position, TraceId)>,
    /// The highest of those positions.
    pub(super) sent_until: wal::Position,
    pub(super) outgoing: OutgoingProgress,
    pub(super) rates: RatesSnapshot,
    pub(super) sampled_ids: Vec<SampledId>,
}

/// The traces of one tenant.
#[derive(Debug)]
pub(super) struct TraceTable {
    rules: DecisionSettings,
    /// Is added to both decision waits, for spans that are still on other nodes.
    pub(super) extra_wait: Duration,
    /// The time from which `due` counts seconds.
    began: Instant,
    /// Boxed, so that empty slots and the copy of a growing table are small.
    open: HashMap<TraceId, Box<OpenTrace>>,
    /// Trace IDs by the second in which they are due. A trace that was moved earlier appears twice.
    due: BTreeMap<u32, Vec<TraceId>>,
    sampled: RecentCache<TraceId, TraceDecision>,
    not_sampled: RecentCache<TraceId, NegativeDecision>,
    /// Traces that are not sampled and have an adaptive key, which takes a third more memory.
    thinned: RecentCache<TraceId, (NegativeDecision, NonZeroU64)>,
    /// Late spans that adaptive policies have not counted yet, by key and whether they are sampled.
    late_spans: BTreeMap<(NonZeroU64, bool), u32>,
    labels: LabelCache,
    pub(super) id_reader: TraceIdReader,
    recovered: RecoveredDecisions,
    /// Records in the order of their indexing. Acknowledged ones are `None`.
    records: VecDeque<Option<PendingRecord>>,
    /// The number of the first record.
    first: u32,
    /// The number of scopes seen.
    scopes: u32,
}

impl TraceTable {
    /// Creates a tracker with the recovered decisions.
    pub(super) fn new(
        rules: DecisionSettings,
        mut recovered: RecoveredDecisions,
        now: Instant,
    ) -> Self {
        let mut traces = Self {
            sampled: RecentCache::new(rules.sampled_max),
            not_sampled: RecentCache::new(rules.not_sampled_max),
            thinned: RecentCache::new(rules.not_sampled_max),
            rules,
            extra_wait: Duration::ZERO,
            began: now,
            open: HashMap::new(),
            due: BTreeMap::new(),
            late_spans: BTreeMap::new(),
            labels: LabelCache::default(),
            id_reader: TraceIdReader::default(),
            recovered: RecoveredDecisions::default(),
            records: VecDeque::new(),
            first: 0,
            scopes: 0,
        };
        for (id, decision) in std::mem::take(&mut recovered.decisions) {
            let second = recovered
                .evaluated
                .get(&id)
                .map_or(0, |(_, second)| *second);
            traces.remember(id, decision, second);
        }
        traces.recovered = recovered;
        traces
    }

    /// The number of pending traces.
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// The position of the first unacknowledged record.
    pub(super) fn cursor(&self) -> Option<wal::Position> {
        let records = self.records.iter().flatten();
        records.map(|record| record.source.position).min()
    }

    /// Tracks all spans of a record.
    #[cfg(test)]
    pub(super) fn ingest(
        &mut self,
        position: wal::Position,
        body: &[u8],
        arrival: SpanArrival,
        now: Instant,
    ) -> Option<PendingRecord> {
        let source = SpanRecord {
            position,
            bytes: body.len(),
            revision: None,
        };
        self.ingest_part(source, body, arrival, now)
    }

    /// Tracks some or all traces of a record. Returns the part if all of its spans already have an
    /// outcome.
    pub(super) fn ingest_part(
        &mut self,
        source: SpanRecord,
        body: &[u8],
        arrival: SpanArrival,
        now: Instant,
    ) -> Option<PendingRecord> {
        let position = source.position;
        if position > self.recovered.evaluated_until {
            self.recovered.evaluated = HashMap::new();
        }
        if position > self.recovered.sent_until && !self.recovered.sent.is_empty() {
            self.recovered.sent = HashSet::new();
        }

        let number = self.first.wrapping_add(self.records.len() as u32);
        let seconds = now.saturating_duration_since(self.began);
        let due_second = self.schedule_decision(arrival, seconds);
        let mut record = PendingRecord {
            is_shard: body.len() < source.bytes,
            is_partly_finished: false,
            source,
            left: 0,
            lost: Vec::new(),
        };
        let ottl_results = self.rules.conditions.evaluate_ottl(body);
        let mut spans = 0_usize..;
        // The spans of a trace are often adjacent, and adding one leaves the trace open.
        let mut last_added = None;
        let mut candidates = self.rules.records_probability.then(LeadCandidates::default);
        for resource in protos::resources(body) {
            let resource_conditions = self.rules.conditions.evaluate_resource(resource);
            let identity = resource.identity().len();
            for scope in resource.scopes() {
                self.scopes = self.scopes.wrapping_add(1);
                if let Some(candidates) = &mut candidates {
                    candidates.enter_scope(resource, scope);
                }
                let wrapper_bytes = identity + scope.identity().len() + 2 * HEADER_BYTES;
                for (span, index) in scope.entries().map(Span::new).zip(spans.by_ref()) {
                    record.left += 1;
                    let fields = SpanFields::read(span);
                    let id = TraceId::try_from(fields.trace_id).unwrap_or_else(|_| trace_id(span));
                    self.id_reader.observe_span(span, id);

                    let handling = if last_added == Some(id) {
                        SpanHandling::Track
                    } else {
                        self.classify_span(position, arrival, &id)
                    };
                    match handling {
                        SpanHandling::Finish(end) => record.end(1, end),
                        SpanHandling::Track | SpanHandling::TrackRemainder => {
                            let span_conditions =
                                ottl_results.merge_for_span(&resource_conditions, index);
                            let trace = self.add_span(
                                number,
                                &span_conditions,
                                wrapper_bytes,
                                id,
                                (span, fields.times.clone()),
                                (seconds, arrival, due_second),
                            );
                            trace.summary.is_remainder |= handling == SpanHandling::TrackRemainder;
                            if let Some(candidates) = &mut candidates
                                && trace.is_undecided()
                            {
                                candidates.offer_span(trace.summary.lead_mut(), id, fields);
                            }
                            last_added = Some(id);
                        }
                    }
                }
            }
        }

        if let Some(candidates) = candidates {
            candidates.read_spans(
                &mut self.open,
                self.rules.conditions.adaptive_policies(),
                &mut self.labels,
            );
        }
        if record.left == 0 {
            return Some(record);
        }
        self.records.push_back(Some(record));
        None
    }

    /// Returns the second in which new traces are due. One that was handed off never overtakes older
    /// ones, which wait again after a restart, because rates are measured in order of arrival.
    fn schedule_decision(&self, arrival: SpanArrival, elapsed: Duration) -> u32 {
        let wait = arrival.remaining_wait(self.rules.wait + self.extra_wait);
        let earliest = second_after(elapsed + wait);
        for (second, ids) in self.due.range(earliest.saturating_add(1)..).rev() {
            let first = ids.iter().find_map(|id| self.open.get(id));
            if first.is_some_and(|trace| trace.arrival() < arrival.time) {
                return *second;
            }
        }
        earliest
    }

    /// Passes the late spans since the last call to the adaptive policies.
    pub(super) fn report_late_spans(&mut self, adaptive: &mut AdaptiveSampler) {
        for ((key, are_sampled), spans) in std::mem::take(&mut self.late_spans) {
            adaptive.count_late_spans(key.get(), spans, are_sampled);
        }
    }

    fn classify_span(
        &mut self,
        position: wal::Position,
        arrival: SpanArrival,
        id: &TraceId,
    ) -> SpanHandling {
        if self.recovered.sent.contains(&(position, *id)) {
            return SpanHandling::Finish(SpanOutcome::Forwarded);
        }
        if self.open.contains_key(id) {
            return SpanHandling::Track;
        }

        let (decision, late_key) = if let Some(decision) = self.not_sampled.get(id) {
            (decision, None)
        } else if let Some((decision, key)) = self.thinned.get(id) {
            (decision, Some(key))
        } else if position <= self.recovered.done
            && !self.recovered.undone.contains(id)
            && self.sampled.get(id).is_some()
        {
            return SpanHandling::Finish(SpanOutcome::Forwarded);
        } else {
            return SpanHandling::Track;
        };

        let is_final = decision.reason.is_final();
        let evaluated = self.recovered.evaluated.get(id);
        let was_evaluated = evaluated.is_some_and(|(read, _)| position <= *read);
        if arrival.may_precede(decision.second) && !is_final && !was_evaluated {
            return SpanHandling::TrackRemainder;
        }
        if self.rules.observes {
            // They leave with the next round, like the late spans of a sampled trace.
            let decision = TraceDecision::for_unsampled_late_spans(late_key);
            let trace = OpenTrace::new(&self.rules.conditions, Some(decision), arrival.time, 0);
            self.open.insert(*id, Box::new(trace));
            self.due.entry(0).or_default().push(*id);
            return SpanHandling::Track;
        }
        if let Some(key) = late_key {
            *self.late_spans.entry((key, false)).or_default() += 1;
        }
        SpanHandling::Finish(SpanOutcome::NotSampled)
    }

    /// Adds a span to its trace, and returns the trace.
    fn add_span(
        &mut self,
        record: u32,
        span_conditions: &ConditionBits,
        wrapper_bytes: usize,
        id: TraceId,
        (span, times): (Span<'_>, Range<u64>),
        (seconds, arrival, due_second): (Duration, SpanArrival, u32),
    ) -> &mut OpenTrace {
        let rules = &self.rules;
        let sampled = &mut self.sampled;
        let due = &mut self.due;

        let trace = self.open.entry(id).or_insert_with(|| {
            let decision = sampled.get(&id);
            let due_at = if decision.is_some() { 0 } else { due_second };
            due.entry(due_at).or_default().push(id);
            Box::new(OpenTrace::new(
                &rules.conditions,
                decision,
                arrival.time,
                due_at,
            ))
        });

        if trace.scope != self.scopes {
            trace.scope = self.scopes;
            trace.summary.bytes += wrapper_bytes as u64;
        }
        if let Some(key) = trace.late_key() {
            *self.late_spans.entry(key).or_default() += 1;
        }
        trace.add_span(record, span, times);
        rules
            .conditions
            .evaluate_span(&mut trace.summary.met_conditions, span_conditions, span);

        let mut due_at = match trace.due {
            DEFERRED => due_second,
            second => second,
        };
        if trace.is_undecided()
            && rules
                .bytes_max
                .is_some_and(|limit| trace.summary.bytes > limit)
        {
            trace.mark_too_large();
            due_at = 0;
        }
        if let Some(wait) = rules.wait_after_root
            && is_root(span)
        {
            due_at = due_at.min(second_after(seconds + wait + self.extra_wait));
        }

        if due_at < trace.due {
            trace.due = due_at;
            due.entry(due_at).or_default().push(id);
        }
        trace
    }

    /// Removes and returns the due traces, oldest first. At [`ROUND_TRACES`], more may remain.
    pub(super) fn due(&mut self, now: Instant) -> Vec<(TraceId, Box<PendingTrace>)> {
        let second = now.saturating_duration_since(self.began).as_secs();
        let mut traces = Vec::new();
        while traces.len() < ROUND_TRACES
            && let Some(mut oldest) = self.due.first_entry()
            && u64::from(*oldest.key()) <= second
        {
            let due_second = *oldest.key();
            let ids = oldest.get_mut();
            // A journal page implies that all late spans read so far are forwarded with it.
            let count = if due_second == 0 {
                ids.len()
            } else {
                ids.len().min(ROUND_TRACES - traces.len())
            };

            for id in ids.drain(..count) {
                if self
                    .open
                    .get(&id)
                    .is_some_and(|trace| trace.due == due_second)
                {
                    traces.extend(
                        self.open
                            .remove(&id)
                            .map(|trace| (id, trace.into_pending())),
                    );
                }
            }
            if ids.is_empty() {
                oldest.remove();
            }
        }
        traces
    }

    /// Makes the `count` oldest traces due immediately.
    pub(super) fn expedite(&mut self, count: usize) {
        let mut expedited = Vec::new();
        while expedited.len() < count
            && let Some(mut first) = self.due.first_entry()
        {
            let due_at = *first.key();
            let ids = first.get_mut();
            let batch_size = ids.len().min(count - expedited.len());
            for id in ids.drain(..batch_size) {
                if let Some(trace) = self.open.get_mut(&id)
                    && trace.due == due_at
                {
                    trace.due = 0;
                    expedited.push(id);
                }
            }
            if ids.is_empty() {
                first.remove();
            }
        }
        self.due.entry(0).or_default().extend(expedited);
    }

    /// Removes and returns the undecided traces that another node should decide.
    pub(super) fn leaving(
        &mut self,
        leaves: impl Fn(&TraceId) -> bool,
    ) -> Vec<(TraceId, Box<PendingTrace>)> {
        let leaving = |id: &TraceId, trace: &mut Box<OpenTrace>| trace.is_undecided() && leaves(id);
        self.open
            .extract_if(leaving)
            .map(|(id, trace)| (id, trace.into_pending()))
            .collect()
    }

    /// Reinserts an undecided trace with its original due time.
    pub(super) fn put_back(&mut self, id: TraceId, trace: PendingTrace) {
        self.due.entry(trace.due).or_default().push(id);
        self.open
            .insert(id, Box::new(OpenTrace::from_undecided(trace)));
    }

    /// Reinserts a trace without a due time. It becomes due again only if it gets another span.
    pub(super) fn defer(&mut self, id: TraceId, trace: PendingTrace) {
        let mut trace = OpenTrace::from_undecided(trace);
        trace.due = DEFERRED;
        self.open.insert(id, Box::new(trace));
    }

    /// Whether any trace may have a due time.
    pub(super) fn has_scheduled(&self) -> bool {
        !self.due.is_empty()
    }

    /// Removes all traces, because the worker ends. Returns the number of each selected record whose
    /// unfinished spans all belong to them, with its traces and their span counts.
    pub(super) fn take_by_record(
        &mut self,
        is_selected: impl Fn(&PendingRecord) -> bool,
    ) -> Vec<(u32, Vec<(TraceId, u32)>)> {
        let mut records: BTreeMap<u32, Vec<(TraceId, u32)>> = BTreeMap::new();
        for (id, trace) in std::mem::take(&mut self.open) {
            for (number, spans) in trace.into_pending().pieces {
                if self.record(number).is_some_and(&is_selected) {
                    records.entry(number).or_default().push((id, spans));
                }
            }
        }

        let is_complete = |(number, traces): &(u32, Vec<(TraceId, u32)>)| {
            let spans: u32 = traces.iter().map(|(_, spans)| spans).sum();
            self.record(*number).is_some_and(|it| it.left == spans)
        };
        records.into_iter().filter(is_complete).collect()
    }

    pub(super) fn is_open(&self, id: &TraceId) -> bool {
        self.open.contains_key(id)
    }

    /// Visits the cached decisions.
    pub(super) fn decisions(&self) -> impl Iterator<Item = CachedDecision> {
        let sampled = self.sampled.iter().map(|(id, decision)| CachedDecision {
            id: *id,
            decision: *decision,
            second: 0,
        });
        let thinned = self.thinned.iter().map(|(id, (cached, _))| (id, cached));
        let negative = self.not_sampled.iter().chain(thinned);
        sampled.chain(negative.map(|(id, cached)| CachedDecision {
            id: *id,
            decision: TraceDecision::new(false, cached.reason),
            second: cached.second,
        }))
    }

    /// Applies the decisions of a previous owner, from the record at `position`. Returns those that
    /// are new, and removes and returns the open traces that they exclude.
    pub(super) fn import(
        &mut self,
        position: wal::Position,
        imported: Vec<CachedDecision>,
    ) -> (Decisions, Vec<(TraceId, Box<PendingTrace>)>) {
        let (mut decisions, mut excluded) = (Decisions::new(), Vec::new());
        for CachedDecision {
            id,
            mut decision,
            second,
        } in imported
        {
            let is_negative =
                self.not_sampled.peek(&id).is_some() || self.thinned.peek(&id).is_some();
            if self.sampled.peek(&id).is_some() || (is_negative && !decision.is_sampled) {
                continue;
            }

            // A journal page has a threshold for all its sampled traces, or for none.
            decision.threshold = match decision.threshold {
                _ if !(decision.is_sampled && self.rules.records_probability) => {
                    ThresholdUpdate::Unchanged
                }
                ThresholdUpdate::Unchanged => ThresholdUpdate::Remove,
                threshold => threshold,
            };
            self.remember_round(&[(id, decision)], position, second);
            decisions.push((id, decision));

            let Some(trace) = self.open.get_mut(&id).filter(|trace| trace.is_undecided()) else {
                continue;
            };
            if decision.is_sampled || (self.rules.observes && decision.reason.is_final()) {
                trace.mark_decided(if decision.is_sampled {
                    decision
                } else {
                    TraceDecision::for_unsampled_late_spans(None)
                });
                trace.due = 0;
                self.due.entry(0).or_default().push(id);
            } else if decision.reason.is_final() {
                excluded.extend(
                    self.open
                        .remove(&id)
                        .map(|trace| (id, trace.into_pending())),
                );
            } else {
                trace.summary.is_remainder = true;
            }
        }
        (decisions, excluded)
    }

    /// Caches a decision for late spans. It was made in this Unix second.
    pub(super) fn remember(&mut self, id: TraceId, decision: TraceDecision, second: u32) {
        let reason = decision.reason;
        if decision.is_sampled {
            self.not_sampled.remove(&id);
            self.thinned.remove(&id);
            self.sampled.add(id, decision)
        } else if let Some(key) = decision.late_key {
            self.thinned
                .add(id, (NegativeDecision { reason, second }, key))
        } else {
            self.not_sampled
                .add(id, NegativeDecision { reason, second })
        }
    }

    /// Caches the decisions of a round, before which all records up to `covered` were indexed.
    pub(super) fn remember_round(
        &mut self,
        decisions: &[(TraceId, TraceDecision)],
        covered: wal::Position,
        second: u32,
    ) {
        let is_replaying = covered < self.recovered.done;
        for (id, decision) in decisions {
            // Its spans in the rest of the replay must not count as forwarded by an earlier run.
            if is_replaying && decision.is_sampled {
                self.recovered.undone.insert(*id);
            }
            self.remember(*id, *decision, second);
        }
    }

    /// Returns the state of a trace, if it is known.
    pub(super) fn trace_status(&self, id: &TraceId, now: Instant) -> Option<TraceStatus> {
        if let Some(trace) = self.open.get(id).filter(|trace| trace.is_undecided()) {
            let elapsed = now.saturating_duration_since(self.began);
            return Some(TraceStatus::Waits {
                spans: trace.summary.spans,
                left: Duration::from_secs(trace.due.into()).saturating_sub(elapsed),
            });
        }
        let sampled = self
            .sampled
            .peek(id)
            .map(|decision| (true, decision.reason));
        let not_sampled = || {
            self.not_sampled
                .peek(id)
                .map(|cached| (false, cached.reason))
        };
        let thinned = || {
            self.thinned
                .peek(id)
                .map(|(cached, _)| (false, cached.reason))
        };
        let (is_sampled, reason) = sampled.or_else(not_sampled).or_else(thinned)?;
        Some(TraceStatus::Decided(is_sampled, reason))
    }

    /// Looks up an unacknowledged record.
    pub(super) fn record(&self, number: u32) -> Option<&PendingRecord> {
        self.records.get(self.index(number))?.as_ref()
    }

    /// Records the outcome for some of a record's spans. Returns the record once it can be
    /// acknowledged.
    pub(super) fn end(
        &mut self,
        number: u32,
        spans: u32,
        end: SpanOutcome,
    ) -> Option<PendingRecord> {
        let index = self.index(number);
        let slot = self.records.get_mut(index)?;
        let record = slot.as_mut()?;
        record.end(spans, end);
        if record.left > 0 {
            return None;
        }
        let record = slot.take();
        while let Some(None) = self.records.front() {
            self.records.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        record
    }

    fn index(&self, number: u32) -> usize {
        number.wrapping_sub(self.first) as usize
    }
}

impl PendingRecord {
    fn end(&mut self, spans: u32, end: SpanOutcome) {
        self.left -= spans;
        self.is_partly_finished = true;
        if end == SpanOutcome::Forwarded {
            return;
        }
        match self.lost.iter_mut().find(|(other, _)| *other == end) {
            Some((_, lost)) => *lost += u64::from(spans),
            None => self.lost.push((end, spans.into())),
        }
    }
}

/// Rounds up to whole seconds.
fn second_after(moment: Duration) -> u32 {
    let seconds = moment.as_secs() + u64::from(moment.subsec_nanos() > 0);
    u32::try_from(seconds).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
