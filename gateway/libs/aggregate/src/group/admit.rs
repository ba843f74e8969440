//! Checks arriving samples, and adds them to a group's pending samples.

use std::ops::AddAssign;

use protos::{
    StateCharge,
    prometheus::{NORMAL_NAN, SampleView, SeriesView, is_stale},
};

use super::{Group, INPUT_BYTES, LOOKBACK, Timing, output::Output, pending::PendingSample};
use crate::{
    Arrival,
    entry::{EntryHeader, Member, read_only_sample},
    labels::has_output_label,
};

/// How far a timestamp may be in the future, as in Prometheus.
pub(crate) const AHEAD_MAX: i64 = 10 * 60 * 1000;

/// The most series of one classic histogram.
const OUTPUTS_MAX: usize = 4096;

/// The outcomes of ingested samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampleCounts {
    /// Samples that the outputs reflect, including duplicates.
    pub aggregated: u64,
    /// The aggregated samples whose increase moved to a later window.
    pub late_counters: u64,
    /// Gauge samples that were dropped because their window had been emitted.
    pub late_gauges: u64,
    /// Samples of new series that were dropped at the memory limit.
    pub over_limit: u64,
    /// Samples that were dropped for an impossible value or timestamp.
    pub invalid: u64,
}

impl AddAssign for SampleCounts {
    fn add_assign(&mut self, other: Self) {
        self.aggregated += other.aggregated;
        self.late_counters += other.late_counters;
        self.late_gauges += other.late_gauges;
        self.over_limit += other.over_limit;
        self.invalid += other.invalid;
    }
}

/// What the samples of one entry have in common.
struct EntryContext<'a> {
    header: &'a EntryHeader,
    input: usize,
    arrival: &'a Arrival<'a>,
    /// The current time, which is later than the arrival while a queue is being read.
    now: i64,
    timing: &'a Timing,
}

impl Group {
    pub(crate) fn admit(
        &mut self,
        header: &EntryHeader,
        entry: SeriesView<'_>,
        (arrival, now): (&Arrival<'_>, i64),
        timing: &Timing,
        charge: &mut StateCharge,
    ) -> SampleCounts {
        let mut counts = SampleCounts::default();
        let (labels, parts) = entry.split_labels();
        let only_sample = read_only_sample(parts);

        // The order of a gauge's inputs selects its replica, so a stray marker must not add one.
        let is_gauge_marker = header.aggregation.is_gauge()
            && only_sample.is_some_and(|sample| is_stale(sample.value));
        if is_gauge_marker && self.inputs.find(header.source, 0).is_none() {
            counts.aggregated = 1;
            return counts;
        }

        let Some(input) = self.find_or_add_input(header, labels.encoded(), charge) else {
            counts.over_limit = parts.items();
            return counts;
        };
        // A marker can be from an earlier rule, with another function.
        if !is_gauge_marker {
            self.aggregation = header.aggregation;
        }
        self.last_arrival = self.last_arrival.max(arrival.time);

        let context = EntryContext {
            header,
            input,
            arrival,
            now,
            timing,
        };
        if let Some(sample) = only_sample {
            self.admit_sample(&context, sample, None, &mut counts);
            return counts;
        }

        let floats = parts.samples().map(|sample| (sample, None));
        let histograms = parts.histograms().map(|histogram| {
            let is_marker = is_stale(histogram.sum());
            let sample = SampleView {
                value: if is_marker {
                    histogram.sum()
                } else {
                    histogram.count()
                },
                timestamp: histogram.timestamp(),
                start: histogram.start(),
            };
            (sample, (!is_marker).then_some(histogram.encoded()))
        });
        let mut samples = floats.chain(histograms).peekable();
        while let Some((sample, histogram)) = samples.next() {
            // A source that inserts a zero at the start time cannot know what was counted before.
            let is_inserted_zero = sample.value == 0.0
                && samples
                    .peek()
                    .is_some_and(|(next, _)| next.start == sample.timestamp);
            if is_inserted_zero {
                counts.aggregated += 1;
            } else {
                self.admit_sample(&context, sample, histogram, &mut counts);
            }
        }

        let output = &mut self.outputs[usize::from(self.inputs.get(input).output)];
        for exemplar in parts.exemplars() {
            if exemplar.timestamp() <= arrival.time + AHEAD_MAX {
                output.offer_exemplar(exemplar);
            }
        }
        counts
    }

    /// Returns `None` if the input is new and there is no memory for it.
    fn find_or_add_input(
        &mut self,
        header: &EntryHeader,
        labels: &[u8],
        charge: &mut StateCharge,
    ) -> Option<usize> {
        let position = self
            .outputs
            .iter()
            .position(|output| output.member == header.member);
        let output = position.unwrap_or(self.outputs.len()) as u16;
        // The length rules out nearly all entries.
        if let Some(known) = position.map(|position| &self.outputs[position])
            && labels.len() > known.labels.len()
            && has_output_label(labels)
        {
            self.require_output_label();
        }
        if let Some(input) = self.inputs.find(header.source, output) {
            return Some(input);
        }

        let new_output = position
            .is_none()
            .then(|| Output::new(header.member, labels));
        let bytes = INPUT_BYTES + new_output.as_ref().map_or(0, Output::estimate_bytes);
        if usize::from(output) >= OUTPUTS_MAX {
            return None;
        }
        if !charge.grow(bytes) {
            // A histogram that lacks some buckets would distort the quantiles of its whole group.
            (0..self.outputs.len() as u16)
                .find_map(|sibling| self.inputs.find(header.source, sibling))?;
        }

        if let Some(new_output) = new_output {
            self.outputs.reserve_exact(1);
            self.outputs.push(new_output);
            if has_output_label(labels) || self.outputs[0].has_label() {
                self.require_output_label();
            }
        }
        Some(self.inputs.add(header.source, output))
    }

    /// All series of a histogram must have the same labels, so they change together.
    #[cold]
    fn require_output_label(&mut self) {
        let is_unused = |output: &Output| output.is_new() || output.has_label();
        if self.outputs.iter().all(is_unused) {
            self.outputs.iter_mut().for_each(Output::add_label);
        } else {
            self.needs_output_label = true;
        }
    }

    fn admit_sample(
        &mut self,
        context: &EntryContext<'_>,
        sample: SampleView,
        histogram: Option<&[u8]>,
        counts: &mut SampleCounts,
    ) {
        let SampleView {
            value,
            timestamp,
            start,
        } = sample;
        let is_gauge = self.aggregation.is_gauge();
        let is_marker = is_stale(value);
        let has_valid_value = match context.header.member {
            _ if is_gauge || is_marker => true,
            Member::NATIVE => histogram.is_some() && value.is_finite(),
            Member::SUM => value.is_finite(),
            _ => value.is_finite() && value >= 0.0,
        };
        if !has_valid_value || timestamp <= 0 || timestamp > context.arrival.time + AHEAD_MAX {
            counts.invalid += 1;
            return;
        }

        self.follow_corrected_clock(timestamp, context.now, context.timing);

        if !is_marker {
            self.last_value = Some((context.header.rule, context.header.accepted_at));
            if is_gauge {
                self.rule = context.header.rule;
            }
        }

        // If the target's clock is ahead, a later sample counts this one's value from the start time.
        let precedes_start = !is_gauge && timestamp < start && start <= timestamp + AHEAD_MAX;
        let input = self.inputs.get(context.input);
        // An entry can be replayed after the group has counted it, and has then removed its input.
        let was_counted = !is_gauge
            && !input.has_baseline()
            && timestamp <= self.emitted
            && context.header.accepted_at <= self.tracked_since;
        if timestamp <= input.time || precedes_start || was_counted {
            counts.aggregated += 1;
            return;
        }

        if context.arrival.time - timestamp > context.timing.delay {
            self.last_backlog_arrival = self.last_arrival;
        }

        let is_late = timestamp <= self.emitted && !is_marker;
        if is_late && is_gauge {
            counts.late_gauges += 1;
            return;
        }
        counts.aggregated += 1;
        counts.late_counters += u64::from(is_late);

        let pending = PendingSample {
            input: context.input,
            time: timestamp,
            accepted_at: context.header.accepted_at,
            replica: context.header.replica,
            value: if value.is_nan() && !is_marker {
                f64::from_bits(NORMAL_NAN)
            } else {
                value
            },
            histogram,
        };
        if !is_gauge && self.counts_from_start(context, sample) {
            self.pending.push(pending.start_marker(start));
            self.record_start(context.header.source, start, timestamp);
        }
        self.pending.push(pending);
        self.newest_sample = self.newest_sample.max(timestamp.min(context.arrival.time));
    }

    /// Whether a sample's start time proves that none of its value has been counted.
    fn counts_from_start(&self, context: &EntryContext<'_>, sample: SampleView) -> bool {
        let input = self.inputs.get(context.input);
        if sample.start <= input.time || sample.start >= sample.timestamp {
            return false;
        }
        if input.has_baseline() {
            return true;
        }

        // An older series may have been counted under other labels.
        let rule = context.header.rule;
        sample.start > self.tracked_since
            && sample.start > sample.timestamp - LOOKBACK
            && (rule == self.rule || sample.start > (context.arrival.tracked_since)(rule))
    }
}
