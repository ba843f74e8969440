//! The span that represents a trace in probability sampling: its root span, or else its earliest.

use std::sync::Arc;

use engine::trace_tracker::TraceId;
use ottl::SpanEvaluator;
use protos::Span;

use super::{
    adaptive::{AdaptivePolicy, SamplingKey},
    probability::threshold_for,
};
use crate::processor::{
    threshold::{Randomness, RejectionThreshold},
    tracestate::TraceState,
};

/// The values that policies need from the lead span.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LeadSpan {
    is_root: bool,
    start: Option<u64>,
    /// `ot=rv`.
    randomness: Option<Randomness>,
    /// `ot=th`, from an earlier sampler.
    incoming_threshold: Option<RejectionThreshold>,
    /// One key for each adaptive policy.
    pub(super) keys: Box<[SamplingKey]>,
}

impl LeadSpan {
    /// Whether `span` becomes the lead span. If so, the caller must pass it, or a later lead span,
    /// to [`Self::read_values`].
    pub(super) fn offer_span(&mut self, span: Span<'_>, start: u64) -> bool {
        if self.is_root {
            return false;
        }

        self.is_root = is_root(span);
        let leads = self.is_root || self.start.is_none_or(|earliest| start < earliest);
        if leads {
            self.start = Some(start);
        }
        leads
    }

    pub(super) fn read_values<'a>(
        &mut self,
        span: Span<'a>,
        policies: &[Arc<AdaptivePolicy>],
        evaluator: &mut SpanEvaluator<'a>,
    ) {
        let state = TraceState::parse_leniently(span.trace_state());
        self.randomness = state.randomness;
        self.incoming_threshold = state.threshold;
        self.keys = policies
            .iter()
            .map(|policy| policy.evaluate_key(span, evaluator))
            .collect();
    }

    pub(super) fn passes(&self, id: &TraceId, threshold: RejectionThreshold) -> bool {
        threshold.keeps(self.randomness.unwrap_or_else(|| Randomness::of_trace(id)))
    }

    /// The threshold that keeps a fraction of the traces that passed the earlier samplers.
    pub(super) fn threshold_keeping(&self, fraction: f64) -> RejectionThreshold {
        match self.incoming_threshold {
            Some(incoming) if fraction < 1.0 => threshold_for(fraction * incoming.probability()),
            _ => threshold_for(fraction),
        }
    }
}

pub(super) fn is_root(span: Span<'_>) -> bool {
    span.parent_span_id().iter().all(|byte| *byte == 0)
}
