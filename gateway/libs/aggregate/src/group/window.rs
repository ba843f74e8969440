//! Opens and closes the windows of a group.

use hashbrown::HashMap;

use super::{
    Group, LOOKBACK, Timing,
    inputs::{Input, Inputs},
    lifetime::Lifetime,
};
use crate::{Aggregation, Flush, entry::Member};

/// The live inputs of one output at the end of a window.
#[derive(Clone, Copy, Default)]
struct LiveInputs {
    count: usize,
    combined: f64,
}

impl LiveInputs {
    fn add(&mut self, value: f64, aggregation: Aggregation) {
        self.combined = match aggregation {
            _ if self.count == 0 => value,
            Aggregation::Min => self.combined.min(value),
            Aggregation::Max => self.combined.max(value),
            _ => self.combined + value,
        };
        self.count += 1;
    }

    fn result(self, aggregation: Aggregation) -> Option<f64> {
        (self.count > 0).then_some(match aggregation {
            Aggregation::Avg => self.combined / self.count as f64,
            Aggregation::Count => self.count as f64,
            _ => self.combined,
        })
    }
}

/// The last update of each replicated gauge for which no replica has been selected yet.
struct GaugeReplicas(Option<HashMap<u64, i64>>);

impl GaugeReplicas {
    fn new(inputs: &Inputs) -> Self {
        if inputs.iter().all(|input| input.replica == 0) {
            return Self(None);
        }

        let mut updates = HashMap::new();
        for input in inputs.iter() {
            let newest = updates.entry(Self::key(&input)).or_insert(0);
            *newest = input.last_update().max(*newest);
        }
        Self(Some(updates))
    }

    fn key(input: &Input) -> u64 {
        input.source ^ u64::from(input.replica)
    }

    /// Selects a gauge's first live replica that trails the others by no more than `delay`.
    fn select(&mut self, input: &Input, timing: &Timing) -> bool {
        let Some(updates) = &mut self.0 else {
            return true;
        };
        let key = Self::key(input);
        let is_current = updates
            .get(&key)
            .is_some_and(|newest| newest - input.time <= timing.delay);
        is_current && updates.remove(&key).is_some()
    }
}

impl Group {
    /// The end of the window that contains `time`, or of the next one if that has been emitted.
    pub(super) fn window_end(&self, time: i64, timing: &Timing) -> i64 {
        let before = (time - 1).max(self.emitted);
        (before / timing.interval + 1) * timing.interval
    }

    /// Whether every input of a gauge has had time to report between the takeover and `end`.
    fn has_all_inputs(&self, end: i64, timing: &Timing) -> bool {
        let lookback = LOOKBACK.max(timing.interval);
        if self.tracked_since == 0 || self.tracked_since <= end - lookback {
            return true;
        }

        let has_waited = self.tracked_since <= end - timing.interval && self.has_repeated_input;
        // A backlog that spans the lookback shows every live input, even before the takeover.
        let has_long_backlog = self.newest_sample >= end + lookback;
        (has_waited || has_long_backlog) && self.inputs.iter().all(|input| input.has_baseline())
    }

    pub(super) fn close_window(
        &mut self,
        end: i64,
        lifetime: Lifetime,
        timing: &Timing,
        flush: &mut Flush,
    ) {
        let is_gauge = self.aggregation.is_gauge();
        let ended_at = lifetime.until.filter(|time| is_gauge && *time < end);
        if let Some(time) = ended_at {
            self.mark_outputs_stale(time, timing, flush);
        }
        self.emitted = end;
        self.open_window = None;
        if is_gauge {
            if ended_at.is_some() || end <= lifetime.after || !self.has_all_inputs(end, timing) {
                return;
            }
            self.tracked_since = 0;
            self.add_output_label(end, flush);
        }

        let lookback = if is_gauge {
            lifetime.gauge_lookback(end, timing)
        } else {
            LOOKBACK.max(timing.interval)
        };
        let mut live = vec![LiveInputs::default(); self.outputs.len()];
        let mut replicas = self
            .aggregation
            .is_gauge()
            .then(|| GaugeReplicas::new(&self.inputs));
        for input in self.inputs.iter() {
            if input.is_live()
                && input.time > end - lookback
                && replicas
                    .as_mut()
                    .is_none_or(|replicas| replicas.select(&input, timing))
            {
                live[usize::from(input.output)].add(input.value, self.aggregation);
            }
        }

        let mut inputs_per_bucket = None;
        for (output, live) in self.outputs.iter_mut().zip(live) {
            if self.aggregation.is_gauge() {
                output.emit_gauge(live.result(self.aggregation), end, &mut flush.output);
                continue;
            }
            output.emit_total(
                live.count > 0,
                end - timing.interval,
                end,
                &mut flush.output,
            );

            let is_live_bucket = output.member.bound().is_some() && live.count > 0;
            if is_live_bucket && *inputs_per_bucket.get_or_insert(live.count) != live.count {
                flush.report_mixed_layouts(&output.labels);
            }
        }
        self.add_output_label(end + 1, flush);
    }

    /// Ends the series that lack a required label at `time`, and starts those that have it.
    fn add_output_label(&mut self, time: i64, flush: &mut Flush) {
        if std::mem::take(&mut self.needs_output_label) {
            for output in self.outputs.iter_mut().filter(|it| !it.has_label()) {
                output.mark_stale(time, &mut flush.output);
                output.restart_with_label();
            }
        }
    }

    /// Renumbers the inputs, so no decoded samples may be in use.
    pub(super) fn expire_state(&mut self, timing: &Timing) {
        let lookback = LOOKBACK.max(timing.interval);
        let retention = if self.aggregation.is_gauge() {
            lookback
        } else {
            timing.baseline_expiry.max(lookback)
        };
        self.expire_inputs(self.emitted - retention);
        // Twice the time in which a series counts from zero, because its first sample can be late.
        self.young_sources
            .retain(|_, young| young.start > self.emitted - 2 * LOOKBACK);
        self.pending.shrink();
    }

    /// Removes the inputs whose samples were all dropped. They open no window that would expire them.
    pub(crate) fn remove_unused_inputs(&mut self) {
        self.expire_inputs(1);
    }

    /// Removes the inputs without a sample since `horizon`, and the outputs without inputs.
    pub(super) fn expire_inputs(&mut self, horizon: i64) {
        self.resets.retain(|_, time| *time >= horizon);
        if self.inputs.iter().all(|input| input.time >= horizon) {
            return;
        }

        let mut keeps_input: Vec<bool> = self
            .inputs
            .iter()
            .map(|input| input.time >= horizon)
            .collect();
        for sample in self.pending.iter() {
            keeps_input[sample.input] = true;
        }

        let mut keeps_output = vec![false; self.outputs.len()];
        for (input, is_kept) in self.inputs.iter().zip(&keeps_input) {
            let output = usize::from(input.output);
            if *is_kept {
                keeps_output[output] = true;
                continue;
            }
            self.tracked_since = self.tracked_since.max(input.time);
            if self.outputs[output].member == Member::NATIVE {
                self.native_baselines.remove(&input.source);
            }
        }

        let output_positions = new_positions(&keeps_output);
        let retained_inputs = self
            .inputs
            .iter()
            .zip(&keeps_input)
            .filter(|(_, is_kept)| **is_kept);
        let renumbered = retained_inputs.map(|(input, _)| Input {
            output: output_positions[usize::from(input.output)] as u16,
            ..input
        });
        self.inputs = Inputs::new(renumbered.collect());
        self.pending.renumber_inputs(&new_positions(&keeps_input));

        let mut keeps_output = keeps_output.into_iter();
        self.outputs.retain(|_| keeps_output.next() == Some(true));
    }
}

/// The position of each item once those that are not kept have been removed.
fn new_positions(keeps: &[bool]) -> Vec<u32> {
    let positions = keeps.iter().scan(0, |next, is_kept| {
        let position = *next;
        *next += u32::from(*is_kept);
        Some(position)
    });
    positions.collect()
}
