//! Applies samples, in timestamp order, to the inputs and totals of a group.

use super::{Group, Timing, inputs::Input, pending::PendingSample};
use crate::{Aggregation, Flush, entry::Member, native::NativeHistogram};

impl Group {
    /// Applies samples that share a timestamp and a replica.
    pub(super) fn apply(
        &mut self,
        samples: &[PendingSample<'_>],
        timing: &Timing,
        flush: &mut Flush,
    ) {
        if self.aggregation == Aggregation::Histogram {
            for &sample in samples {
                self.detect_histogram_reset(sample, timing);
            }
        }
        for &sample in samples {
            self.apply_sample(sample, timing, flush);
        }
    }

    /// A decrease in one series resets the whole histogram, because the others may already have
    /// passed their old values.
    fn detect_histogram_reset(&mut self, sample: PendingSample<'_>, timing: &Timing) {
        let input = self.inputs.get(sample.input);
        let has_decreased = sample.value < input.value;
        if !has_decreased
            || !follows(&input, sample, timing)
            || self.has_missed_reset(&input, sample)
        {
            return;
        }

        let is_reset = match self.outputs[usize::from(input.output)].member {
            Member::NATIVE => false,
            Member::SUM => sample.value >= 0.0 && self.has_only_positive_bounds(),
            _ => true,
        };
        if is_reset {
            self.resets.insert(input.source, sample.time);
        }
    }

    /// Otherwise a lower sum may come from a negative observation.
    pub(super) fn has_only_positive_bounds(&self) -> bool {
        let bounds = self
            .outputs
            .iter()
            .filter_map(|output| output.member.bound());
        bounds.reduce(f64::min).is_some_and(|lowest| lowest > 0.0)
    }

    /// Whether the input's histogram was reset between its last sample and this one.
    fn has_missed_reset(&self, input: &Input, sample: PendingSample<'_>) -> bool {
        self.resets
            .get(&input.source)
            .is_some_and(|reset| input.time < *reset && *reset <= sample.time)
    }

    fn apply_sample(&mut self, sample: PendingSample<'_>, timing: &Timing, flush: &mut Flush) {
        let time = sample.time;
        let previous = self.inputs.get(sample.input);
        let output = usize::from(previous.output);
        let is_native = self.outputs[output].member == Member::NATIVE;

        if sample.is_start() {
            if time > previous.time {
                self.inputs.set(sample.input, previous.restarted(time));
                if is_native {
                    self.native_baselines.remove(&previous.source);
                }
            }
            return;
        }
        if !follows(&previous, sample, timing) || (sample.is_stale() && !previous.is_live()) {
            return;
        }

        if self.open_window.is_none() {
            self.open_window = Some(self.window_end(time, timing));
        }
        if sample.is_stale() {
            self.inputs.set(sample.input, previous.marked_stale(time));
            self.outputs[output].has_lost_input = true;
            return;
        }

        let current = Input {
            time,
            value: sample.value,
            replica: sample.replica,
            resumes_after: None,
            ..previous
        };
        self.inputs.set(sample.input, current);
        self.has_repeated_input |= previous.time >= self.tracked_since;
        if let Some(encoded) = sample.histogram.filter(|_| is_native) {
            self.add_native_increase(&previous, encoded, time, flush);
        } else if previous.has_baseline() && !self.aggregation.is_gauge() {
            let is_reset = match self.aggregation {
                Aggregation::Histogram => self.has_missed_reset(&previous, sample),
                _ => sample.value < previous.value,
            };
            let baseline = if is_reset { 0.0 } else { previous.value };
            self.outputs[output].total += sample.value - baseline;
        }
        self.outputs[output].first_sample.get_or_insert(time);
    }

    fn add_native_increase(
        &mut self,
        previous: &Input,
        encoded: &[u8],
        time: i64,
        flush: &mut Flush,
    ) {
        let current = NativeHistogram::decode(encoded);
        let baseline = self
            .native_baselines
            .insert(previous.source, encoded.into());
        let Some(current) = current else {
            return;
        };

        let increase = match baseline.as_deref().map(NativeHistogram::decode) {
            Some(Some(baseline)) => current.increase_since(baseline),
            // The baseline is a start time.
            None if previous.has_baseline() => current,
            _ => current.emptied(),
        };
        self.outputs[usize::from(previous.output)].add_native(increase, time, flush);
    }
}

/// Whether a sample continues an input. Replicas read a counter at slightly different times than
/// their timestamps say, so mixing their samples would look like resets.
fn follows(input: &Input, sample: PendingSample<'_>, timing: &Timing) -> bool {
    let elapsed = sample.time - input.time;
    match input.resumes_after {
        Some(gap) => elapsed >= i64::from(gap.get()),
        None if sample.replica == input.replica => elapsed > 0,
        None => elapsed > timing.delay,
    }
}
