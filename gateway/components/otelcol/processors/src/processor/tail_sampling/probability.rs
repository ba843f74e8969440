//! Records sampling probabilities in the `tracestate` of forwarded spans.

use engine::trace_tracker::{TraceId, trace_id};
use hashbrown::HashMap;
use protos::{Signal, Span, edit::edit};

use super::span_fields::SpanFields;
use crate::processor::{
    threshold::{Randomness, RejectionThreshold},
    tracestate::{TRACE_STATE, TraceState},
};

/// Significant hexadecimal digits of a threshold, as OpenTelemetry recommends.
const PRECISION: u32 = 4;

/// Stands for [`ThresholdUpdate::Remove`]. It is not a valid threshold.
const REMOVED_THRESHOLD: u64 = u64::MAX;

/// Marks the threshold of a [`ThresholdUpdate::RaiseWithRandomness`].
const RANDOMNESS_FLAG: u64 = 1 << 63;

/// The change to `ot=th` in the spans of a sampled trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ThresholdUpdate {
    /// Probabilities are not recorded.
    #[default]
    Unchanged,
    /// The probability is unknown.
    Remove,
    /// Replaces a lower or missing threshold.
    RaiseTo(RejectionThreshold),
    /// Also records the hash of the trace ID as `ot=rv`, because the decision used it.
    RaiseWithRandomness(RejectionThreshold),
}

impl ThresholdUpdate {
    /// The form in the journal and between nodes, or `None` for [`Self::Unchanged`].
    pub(super) fn to_bits(self) -> Option<u64> {
        match self {
            Self::Unchanged => None,
            Self::Remove => Some(REMOVED_THRESHOLD),
            Self::RaiseTo(threshold) => Some(threshold.to_bits()),
            Self::RaiseWithRandomness(threshold) => Some(threshold.to_bits() | RANDOMNESS_FLAG),
        }
    }

    pub(super) fn from_bits(bits: u64) -> Self {
        match RejectionThreshold::from_bits(bits & !RANDOMNESS_FLAG) {
            None => Self::Remove,
            Some(threshold) if bits & RANDOMNESS_FLAG == 0 => Self::RaiseTo(threshold),
            Some(threshold) => Self::RaiseWithRandomness(threshold),
        }
    }

    fn apply(self, id: &TraceId, trace_state: &str) -> String {
        let mut state = TraceState::parse_leniently(trace_state);
        let threshold = match self {
            Self::Unchanged => state.threshold,
            Self::Remove => None,
            Self::RaiseTo(threshold) | Self::RaiseWithRandomness(threshold) => {
                state.threshold.max(Some(threshold))
            }
        };
        if threshold == state.threshold {
            return trace_state.to_owned();
        }

        state.threshold = threshold;
        if matches!(self, Self::RaiseWithRandomness(_)) && state.randomness.is_none() {
            state.randomness = Some(Randomness::of_hashed_trace(id));
        }
        state.text()
    }
}

/// Converts a probability, which may be out of range.
pub(super) fn threshold_for(probability: f64) -> RejectionThreshold {
    RejectionThreshold::of_probability(probability.clamp(0.0, 1.0), PRECISION)
        .unwrap_or(RejectionThreshold::NEVER)
}

/// Applies the updates to a request. Returns `None` if nothing changes.
pub(super) fn write_thresholds(
    body: &[u8],
    updates: &HashMap<TraceId, ThresholdUpdate>,
) -> Option<Vec<u8>> {
    if updates.is_empty() {
        return None;
    }

    // The spans of a trace are often adjacent and have the same state.
    let mut previous_input = None;
    let mut new_state = String::new();
    edit(Signal::Traces, body, |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |message| {
                let span = Span::new(message.bytes());
                let fields = SpanFields::read(span);
                let id = TraceId::try_from(fields.trace_id).unwrap_or_else(|_| trace_id(span));
                let old_state = fields.trace_state;
                if previous_input != Some((id, old_state)) {
                    previous_input = Some((id, old_state));
                    new_state = updates
                        .get(&id)
                        .copied()
                        .unwrap_or_default()
                        .apply(&id, old_state);
                }

                if new_state != old_state {
                    message.set_text(TRACE_STATE, new_state.clone());
                }
            });
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_never_lowers_a_threshold_and_keeps_other_fields() {
        let quarter = ThresholdUpdate::RaiseTo(threshold_for(0.25));
        for (update, before, after) in [
            (quarter, "", "ot=th:c"),
            (quarter, "a=b, ot=th:f", "a=b, ot=th:f"),
            (
                quarter,
                "a=b,ot=th:8;x:y;rv:ffffffffffffff",
                "ot=rv:ffffffffffffff;th:c;x:y,a=b",
            ),
            (quarter, "Vendor=b,junk,ot=th:xyz", "ot=th:c,Vendor=b"),
            (ThresholdUpdate::Remove, "ot=th:8,a=b", "a=b"),
            (ThresholdUpdate::Unchanged, "junk", "junk"),
        ] {
            assert_eq!(update.apply(&[1; 16], before), after);
        }
    }

    #[test]
    fn full_trace_state_stays_valid() {
        let members: Vec<_> = (0..32).map(|index| format!("v{index}=1")).collect();
        let state =
            ThresholdUpdate::RaiseTo(threshold_for(0.5)).apply(&[1; 16], &members.join(","));
        assert_eq!(
            TraceState::parse(&state).unwrap().threshold,
            Some(threshold_for(0.5))
        );
    }
}
