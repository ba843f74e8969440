//! One output series or histogram, and the state of its inputs.
//!
//! Samples wait for `delay` and are then applied in timestamp order. The result is therefore
//! independent of how they were split into requests and routed, and only one window is ever open.

mod admit;
mod apply;
mod clock_step;
mod inputs;
mod lifetime;
mod output;
mod pending;
mod relabel;
mod rewind;
mod watermark;
mod window;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::{admit::AHEAD_MAX, rewind::SKEW_MAX};
pub use self::{admit::SampleCounts, lifetime::RuleChanges};
use self::{
    inputs::Inputs,
    lifetime::Lifetime,
    output::Output,
    pending::{PendingSample, PendingSamples},
    relabel::YoungSource,
    watermark::ProgressHistory,
};
use crate::{Aggregation, Flush, RuleId, entry::EntryHeader};

/// How long an input counts after its last sample, as in PromQL.
const LOOKBACK: i64 = 5 * 60 * 1000;

/// Estimated memory of a group without inputs and outputs.
pub(crate) const GROUP_BYTES: usize = 640;

/// Estimated memory of an input, with its usual number of pending samples.
const INPUT_BYTES: usize = 80;

/// Estimated memory of an entry in the young sources.
const YOUNG_SOURCE_BYTES: usize = 40;

/// Applying samples decodes all pending ones, so it happens only this many times per `delay`, and
/// when a window closes.
const PASSES_PER_DELAY: i64 = 6;

/// The durations that apply to all groups, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The length of a window. At least one second.
    pub interval: i64,
    /// How long a window stays open after its end.
    pub delay: i64,
    /// How long the last value of an idle counter is kept.
    pub baseline_expiry: i64,
}

impl Timing {
    /// The timing under which no baseline expires because the clock was set forward by `advance`.
    #[must_use]
    pub fn after_step(self, advance: i64) -> Self {
        Self {
            baseline_expiry: self.baseline_expiry + advance,
            ..self
        }
    }
}

/// The time up to which input has been ingested.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The current time or, during a replay, when the last entry was accepted.
    pub now: i64,
    /// When this node last started to receive input. Silence before that closes no window.
    pub receiving_since: i64,
}

/// The order of the fields, here and in the types that they contain, is the stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    aggregation: Aggregation,
    /// The rule that created the group or, for a gauge, that last gave it a value.
    rule: RuleId,
    /// An unknown input that started later cannot have been counted before. For a gauge, this is
    /// the takeover before which inputs may have reported elsewhere, or 0 once all are known.
    tracked_since: i64,
    /// When this node created or imported the group.
    pub(crate) owned_since: i64,
    last_arrival: i64,
    newest_sample: i64,
    /// When a sample last arrived that was older than `delay`.
    last_backlog_arrival: i64,
    /// The end of the last emitted window.
    emitted: i64,
    /// The end of the window that has samples and is not emitted yet.
    open_window: Option<i64>,
    outputs: Vec<Output>,
    inputs: Inputs,
    pending: PendingSamples,
    /// The time of each classic histogram's last reset, by source.
    resets: BTreeMap<u64, i64>,
    /// The last value of each native histogram, encoded, by source.
    native_baselines: BTreeMap<u64, Box<[u8]>>,
    young_sources: BTreeMap<u64, YoungSource>,
    #[serde(skip)]
    progress: ProgressHistory,
    /// Whether an input has had two samples since `tracked_since`, so that a scrape interval has passed.
    #[serde(skip)]
    has_repeated_input: bool,
    /// The rule of the last value, and when the first node accepted that.
    #[serde(skip)]
    last_value: Option<(RuleId, i64)>,
    /// Whether the outputs get [their label](crate::labels::OUTPUT_LABEL) with the next window.
    #[serde(skip)]
    needs_output_label: bool,
}

impl Group {
    pub(crate) fn new(header: &EntryHeader, now: i64, tracked_since: i64) -> Self {
        Self {
            aggregation: header.aggregation,
            rule: header.rule,
            tracked_since,
            owned_since: now,
            last_arrival: now,
            newest_sample: 0,
            last_backlog_arrival: 0,
            emitted: 0,
            open_window: None,
            outputs: Vec::new(),
            inputs: Inputs::default(),
            pending: PendingSamples::default(),
            resets: BTreeMap::new(),
            native_baselines: BTreeMap::new(),
            young_sources: BTreeMap::new(),
            progress: ProgressHistory::default(),
            has_repeated_input: false,
            last_value: None,
            needs_output_label: false,
        }
    }

    /// Reads the memory that the next sample will need, and returns a value that depends on it. Safe
    /// Rust has no prefetch instruction.
    #[inline]
    pub(crate) fn prefetch(&self) -> u64 {
        let member = self.outputs.first().map_or(0, |output| output.member.0);
        member ^ self.inputs.prefetch() ^ self.pending.prefetch() ^ self.emitted.cast_unsigned()
    }

    /// Applies the samples that have waited long enough, and emits the windows that have closed.
    /// Returns whether the group has ended, because its rule was removed.
    pub(crate) fn advance(
        &mut self,
        clock: Clock,
        timing: &Timing,
        is_memory_low: bool,
        changes: &RuleChanges,
        flush: &mut Flush,
    ) -> bool {
        let lifetime = self.observe_rules(changes, clock.now);
        let watermark = self.advance_watermark(clock, timing, is_memory_low);
        let emitted_before = self.emitted;
        if self.next_pass(timing).is_some_and(|due| due <= watermark) {
            self.apply_until(watermark, lifetime, timing, flush);
            self.inputs.release_unused_index();
        }
        if let Some(end) = self.open_window.filter(|end| *end <= watermark) {
            self.close_window(end, lifetime, timing, flush);
        }
        if self.emitted != emitted_before {
            self.expire_state(timing);
        }
        let ended_at = lifetime.until.filter(|time| *time <= watermark);
        ended_at.is_some_and(|time| self.end(time, timing, flush))
    }

    /// The watermark at which pending samples are applied.
    fn next_pass(&self, timing: &Timing) -> Option<i64> {
        let oldest = self.pending.oldest_time()?;
        let window_end = self
            .open_window
            .unwrap_or_else(|| self.window_end(oldest, timing));
        Some(oldest.max(window_end.min(oldest + timing.delay / PASSES_PER_DELAY)))
    }

    /// The earliest time at which advancing again has an effect without new input. The watermark
    /// trails the clock by at least `delay`.
    pub(crate) fn next_due(&self, timing: &Timing, changes: &RuleChanges) -> Option<i64> {
        if self.progress.has_backlog() {
            return Some(0);
        }
        let watermark = self
            .next_pass(timing)
            .into_iter()
            .chain(self.open_window)
            .chain(self.end_due(changes))
            .min()?;
        Some(watermark + timing.delay)
    }

    fn apply_until(
        &mut self,
        watermark: i64,
        lifetime: Lifetime,
        timing: &Timing,
        flush: &mut Flush,
    ) {
        let encoded = self.pending.take();
        let mut samples = Vec::with_capacity(3 * self.inputs.len());
        let tail = encoded.decode(watermark, &mut samples);
        let decoded_count = samples.len();
        if !self.aggregation.is_gauge() {
            clock_step::remove_false_resets(&mut samples, &self.inputs);
        }
        let mut predecessors = self.list_predecessors(&samples);

        let is_tail_intact = samples.len() == decoded_count;
        if is_tail_intact {
            samples.truncate(tail.position);
        }
        for sample in samples.extract_if(.., |sample| sample.time > watermark) {
            self.pending.push(sample);
        }
        if is_tail_intact {
            self.pending.append_tail(&tail);
        }

        samples.sort_by_key(PendingSample::order);
        for simultaneous in samples.chunk_by(|left, right| left.order() == right.order()) {
            if let Some(end) = self.open_window.filter(|end| *end < simultaneous[0].time) {
                self.close_window(end, lifetime, timing, flush);
            }
            if let Some(predecessors) = &mut predecessors {
                self.inherit_baselines(simultaneous, predecessors);
            }
            self.apply(simultaneous, timing, flush);
        }
    }

    /// A group in which every input is silent may be behind a link that is down, so it stays for
    /// twice as long as a single input.
    pub(crate) fn expires_at(&self, timing: &Timing) -> i64 {
        self.last_arrival + 2 * timing.baseline_expiry
    }

    pub(crate) fn has_expired(&self, clock: Clock, timing: &Timing) -> bool {
        let is_finished = self.open_window.is_none() && self.pending.oldest_time().is_none();
        clock.now > self.expires_at(timing)
            && clock.now - self.last_arrival.max(clock.receiving_since) >= timing.delay
            && (is_finished || self.is_ahead_of(clock.now))
    }

    /// Orders two versions of a group. The backend's series continues the one that emitted last.
    pub(crate) fn version(&self) -> (i64, i64) {
        (self.emitted, self.newest_sample)
    }

    pub(crate) fn input_count(&self) -> usize {
        self.inputs.len()
    }

    pub(crate) fn output_count(&self) -> usize {
        self.outputs.len()
    }

    pub(crate) fn estimate_bytes(&self) -> usize {
        let outputs: usize = self.outputs.iter().map(Output::estimate_bytes).sum();
        let baselines: usize = self
            .native_baselines
            .values()
            .map(|encoded| encoded.len())
            .sum();
        let allocated = self.inputs.allocated_bytes()
            + self.pending.allocated_bytes()
            + self.young_sources.len() * YOUNG_SOURCE_BYTES;
        GROUP_BYTES + outputs + baselines + allocated.max(self.inputs.len() * INPUT_BYTES)
    }

    /// Whether all indices of a decoded group are in range.
    pub(crate) fn is_consistent(&self) -> bool {
        self.inputs
            .iter()
            .all(|input| usize::from(input.output) < self.outputs.len())
            && self
                .pending
                .iter()
                .all(|sample| sample.input < self.inputs.len())
    }
}

/// Grows a list to the allocator's next size class, of which there are four per power of two. Doubling
/// would waste a third of the state's memory.
#[inline]
fn reserve_in_steps<T>(list: &mut Vec<T>, additional: usize) {
    if list.capacity() - list.len() < additional {
        let needed = (list.len() + additional) * size_of::<T>();
        let step = needed.next_power_of_two().div_ceil(8);
        list.reserve_exact(needed.next_multiple_of(step) / size_of::<T>() - list.len());
    }
}
