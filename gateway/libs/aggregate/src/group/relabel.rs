//! Keeps a young counter from being counted from zero again when one of its removed labels changes.
//!
//! A new source takes over the baselines of a silent one that has the same start time and no higher
//! value. The silent source's baselines become zero. If it was another process after all, its next
//! sample therefore restores the exact total.

use std::{cmp::Reverse, collections::BTreeSet};

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

use super::{Group, pending::PendingSample};
use crate::{entry::Member, native::NativeHistogram};

/// How many silent sources are compared with a new one, from the closest count downwards.
const CANDIDATES_MAX: usize = 16;

/// A source that was recently counted from its start time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct YoungSource {
    pub(super) start: i64,
    first_sample: i64,
}

impl YoungSource {
    /// Processes that start together also send their first samples at about the same time.
    fn silent_after(self, last_sample: i64) -> i64 {
        if last_sample > self.first_sample {
            last_sample
        } else {
            self.first_sample + (self.first_sample - self.start) / 2
        }
    }
}

/// The young sources, while samples are applied.
#[derive(Default)]
pub(super) struct Predecessors {
    /// The time after which each source is silent, the source and its start time. Latest first.
    active: Vec<(i64, u64, i64)>,
    /// The start time, the bits of the count, and the source.
    silent: BTreeSet<(i64, u64, u64)>,
}

impl Group {
    pub(super) fn record_start(&mut self, source: u64, start: i64, first_sample: i64) {
        if self
            .young_sources
            .get(&source)
            .is_none_or(|known| known.start < start)
        {
            self.young_sources.insert(
                source,
                YoungSource {
                    start,
                    first_sample,
                },
            );
        }
    }

    /// Returns `None` if none of the pending samples is the first of a young source.
    pub(super) fn list_predecessors(&self, pending: &[PendingSample<'_>]) -> Option<Predecessors> {
        if self.young_sources.len() < 2
            || !pending
                .iter()
                .any(|sample| sample.is_start() || self.is_at_start(sample.input))
        {
            return None;
        }

        let applied = self.inputs.iter().map(|input| (input.source, input.time));
        let waiting = pending
            .iter()
            .filter(|sample| !sample.is_stale())
            .map(|sample| (self.inputs.get(sample.input).source, sample.time));
        let mut last_samples: HashMap<u64, i64> = HashMap::new();
        for (source, time) in applied.chain(waiting) {
            let last = last_samples.entry(source).or_default();
            *last = time.max(*last);
        }

        let mut predecessors = Predecessors::default();
        for (source, young) in &self.young_sources {
            if let Some(last) = last_samples.get(source) {
                predecessors
                    .active
                    .push((young.silent_after(*last), *source, young.start));
            }
        }
        predecessors
            .active
            .sort_unstable_by_key(|entry| Reverse(*entry));
        Some(predecessors)
    }

    /// Whether an input's baseline is the zero at its start time.
    fn is_at_start(&self, input: usize) -> bool {
        let input = self.inputs.get(input);
        !input.is_live()
            && self
                .young_sources
                .get(&input.source)
                .is_some_and(|young| young.start == input.time)
    }

    /// Must precede [`Group::apply`] for the same simultaneous samples.
    pub(super) fn inherit_baselines(
        &mut self,
        samples: &[PendingSample<'_>],
        predecessors: &mut Predecessors,
    ) {
        let time = samples[0].time;
        while let Some((_, source, start)) = predecessors
            .active
            .pop_if(|(silent_after, ..)| *silent_after < time)
        {
            let count = self.count_of_source(source);
            if count > 0.0 {
                predecessors.silent.insert((start, count.to_bits(), source));
            }
        }

        let mut first_samples: Vec<_> = samples
            .iter()
            .filter(|sample| !sample.value.is_nan() && self.is_at_start(sample.input))
            .map(|sample| (self.inputs.get(sample.input).source, *sample))
            .collect();
        first_samples.sort_by_key(|(source, sample)| (*source, sample.input));
        first_samples.dedup_by_key(|(_, sample)| sample.input);

        for of_source in first_samples.chunk_by(|left, right| left.0 == right.0) {
            let samples: Vec<_> = of_source.iter().map(|(_, sample)| *sample).collect();
            self.inherit_from_closest(&samples, predecessors);
        }
    }

    fn inherit_from_closest(
        &mut self,
        samples: &[PendingSample<'_>],
        predecessors: &mut Predecessors,
    ) {
        let start = self.inputs.get(samples[0].input).time;
        let counts = samples.iter().filter(|sample| !self.is_sum(sample.input));
        let count = counts.map(|sample| sample.value).fold(0.0, f64::max);

        let candidates = predecessors
            .silent
            .range((start, 0, 0)..=(start, count.to_bits(), u64::MAX));
        let closest = candidates
            .rev()
            .take(CANDIDATES_MAX)
            .find_map(|&(start, count, source)| {
                let inputs: Option<Vec<usize>> = samples
                    .iter()
                    .map(|sample| self.find_continued_input(source, sample))
                    .collect();
                Some(((start, count, source), inputs?))
            });
        let Some((predecessor, old_inputs)) = closest else {
            return;
        };

        predecessors.silent.remove(&predecessor);
        for (sample, old) in samples.iter().zip(old_inputs) {
            self.inputs.move_value(old, sample.input);
            if sample.histogram.is_some()
                && let Some(baseline) = self.native_baselines.remove(&self.inputs.get(old).source)
            {
                self.native_baselines
                    .insert(self.inputs.get(sample.input).source, baseline);
            }
        }
    }

    /// Returns the input of `source` that `sample` continues without a reset.
    fn find_continued_input(&mut self, source: u64, sample: &PendingSample<'_>) -> Option<usize> {
        let output = self.inputs.get(sample.input).output;
        let old = self.inputs.find(source, output)?;
        let is_continued = match sample.histogram {
            Some(encoded) => {
                let baseline = NativeHistogram::decode(self.native_baselines.get(&source)?)?;
                NativeHistogram::decode(encoded)?
                    .increase_since(baseline)
                    .count()
                    < sample.value
            }
            None => {
                sample.value >= self.inputs.get(old).value
                    || (self.is_sum(old) && !self.has_only_positive_bounds())
            }
        };
        is_continued.then_some(old)
    }

    /// The value of a counter, or the number of observations in a histogram.
    fn count_of_source(&mut self, source: u64) -> f64 {
        let mut count = 0.0;
        for output in 0..self.outputs.len() as u16 {
            if let Some(input) = self.inputs.find(source, output)
                && !self.is_sum(input)
            {
                count = self.inputs.get(input).value.max(count);
            }
        }
        count
    }

    fn is_sum(&self, input: usize) -> bool {
        self.outputs[usize::from(self.inputs.get(input).output)].member == Member::SUM
    }
}
