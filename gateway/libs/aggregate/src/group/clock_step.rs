//! Removes the samples that would turn a step of a sender's clock into a counter reset.
//!
//! After a clock steps back, higher values sort before lower ones. So a sample that was accepted
//! after one with a later timestamp must not add a reset. Prometheus rejects all such samples.

use std::collections::BTreeMap;

use super::{inputs::Inputs, pending::PendingSample};

/// How many samples of other replicas are skipped in the search for a neighbour.
const NEIGHBOUR_DISTANCE_MAX: usize = 64;

/// The retained samples of one input, by [`PendingSample::order`].
type InputTimeline<'a> = BTreeMap<(i64, u16), PendingSample<'a>>;

/// `samples` must be in order of arrival, which is kept.
pub(super) fn remove_false_resets(samples: &mut Vec<PendingSample<'_>>, inputs: &Inputs) {
    if samples.is_sorted_by(|left, right| {
        left.time <= right.time && left.accepted_at <= right.accepted_at
    }) {
        return;
    }

    let mut positions = find_disordered(samples, inputs.len());
    if positions.is_empty() {
        return;
    }
    positions.sort_by_key(|position| (samples[*position].input, samples[*position].accepted_at));

    let mut is_kept = vec![true; samples.len()];
    for of_input in positions.chunk_by(|left, right| samples[*left].input == samples[*right].input)
    {
        let mut timeline = InputTimeline::new();
        for &position in of_input {
            let sample = samples[position];
            if sample.is_stale() || timeline.contains_key(&sample.order()) {
                continue;
            }
            if adds_reset(&timeline, sample, inputs.get(sample.input).value) {
                is_kept[position] = false;
            } else {
                timeline.insert(sample.order(), sample);
            }
        }
    }

    let mut is_kept = is_kept.into_iter();
    samples.retain(|_| is_kept.next() == Some(true));
}

/// Returns the positions of all samples of the inputs in which either time has decreased.
fn find_disordered(samples: &[PendingSample<'_>], input_count: usize) -> Vec<usize> {
    let mut last_times = vec![Some((i64::MIN, i64::MIN)); input_count];
    for sample in samples {
        let last = &mut last_times[sample.input];
        let is_in_order = last.is_some_and(|(time, accepted_at)| {
            time <= sample.time && accepted_at <= sample.accepted_at
        });
        *last = is_in_order.then_some((sample.time, sample.accepted_at));
    }
    (0..samples.len())
        .filter(|position| last_times[samples[*position].input].is_none())
        .collect()
}

fn adds_reset(timeline: &InputTimeline<'_>, sample: PendingSample<'_>, baseline: f64) -> bool {
    let is_comparable = |other: &PendingSample<'_>| {
        other.replica == sample.replica || other.is_start() || sample.is_start()
    };

    let mut later = timeline
        .range(sample.order()..)
        .take(NEIGHBOUR_DISTANCE_MAX);
    let next = match later.find(|(_, other)| is_comparable(other)) {
        Some((_, next)) if !next.is_start() => next.value,
        _ => return false,
    };
    if sample.is_start() {
        return true;
    }

    let mut earlier = timeline
        .range(..sample.order())
        .rev()
        .take(NEIGHBOUR_DISTANCE_MAX);
    let previous = match earlier.find(|(_, other)| is_comparable(other)) {
        Some((_, previous)) if previous.is_start() => 0.0,
        Some((_, previous)) => previous.value,
        None => baseline,
    };
    u8::from(sample.value < previous) + u8::from(next < sample.value) > u8::from(next < previous)
}
