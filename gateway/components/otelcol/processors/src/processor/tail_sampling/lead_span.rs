//! The span that represents a trace in probability sampling: its root span, or else its earliest.

use std::sync::Arc;

use engine::trace_tracker::TraceId;
use hashbrown::HashMap;
use ottl::{ClientInfo, SpanEvaluator};
use protos::{Resource, Scope, Span};

use super::{
    adaptive::{AdaptivePolicy, SamplingKey},
    open_trace::OpenTrace,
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
    /// The trace's index in [`LeadCandidates`], while a request is read.
    candidate: Option<u32>,
    /// `ot=rv`.
    randomness: Option<Randomness>,
    /// `ot=th`, from an earlier sampler.
    incoming_threshold: Option<RejectionThreshold>,
    /// One key for each adaptive policy.
    pub(super) keys: Box<[SamplingKey]>,
}

impl LeadSpan {
    fn read_values<'a>(
        &mut self,
        span: Span<'a>,
        policies: &'a [Arc<AdaptivePolicy>],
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

    /// Whether no consistent sampler has seen the trace. Its ID may then be biased: the
    /// `TraceIdRatioBased` sampler of SDKs keeps low IDs and records nothing.
    pub(super) fn needs_randomness(&self) -> bool {
        self.randomness.is_none() && self.incoming_threshold.is_none()
    }

    pub(super) fn passes(&self, id: &TraceId, threshold: RejectionThreshold) -> bool {
        if self.needs_randomness() {
            return threshold.keeps(Randomness::of_hashed_trace(id));
        }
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

/// The new lead spans in a request. They are read at its end, because children usually precede their
/// root span and would each be evaluated in vain.
#[derive(Default)]
pub(super) struct LeadCandidates<'a> {
    scopes: Vec<(Resource<'a>, Scope<'a>)>,
    /// Each with the index of its scope, or `None` if a later span has replaced it.
    spans: Vec<Option<(usize, TraceId, Span<'a>)>>,
}

impl<'a> LeadCandidates<'a> {
    /// Sets the scope of the following spans.
    pub(super) fn enter_scope(&mut self, resource: Resource<'a>, scope: Scope<'a>) {
        self.scopes.push((resource, scope));
    }

    pub(super) fn offer_span(
        &mut self,
        lead: &mut LeadSpan,
        id: TraceId,
        span: Span<'a>,
        start: u64,
    ) {
        if lead.is_root {
            return;
        }

        lead.is_root = is_root(span);
        if lead.is_root || lead.start.is_none_or(|earliest| start < earliest) {
            lead.start = Some(start);
            if let Some(replaced) = lead.candidate.replace(self.spans.len() as u32) {
                self.spans[replaced as usize] = None;
            }
            self.spans.push(Some((self.scopes.len() - 1, id, span)));
        }
    }

    /// Stores the values of the lead spans in their traces.
    pub(super) fn read_spans(
        self,
        traces: &mut HashMap<TraceId, Box<OpenTrace>>,
        policies: &[Arc<AdaptivePolicy>],
    ) {
        let client = ClientInfo::default();
        let spans: Vec<_> = self.spans.into_iter().flatten().collect();
        for scope_spans in spans.chunk_by(|left, right| left.0 == right.0) {
            let (resource, scope) = self.scopes[scope_spans[0].0];
            let mut evaluator = SpanEvaluator::new(&client, resource, scope);
            for (_, id, span) in scope_spans {
                if let Some(trace) = traces.get_mut(id) {
                    let lead = trace.summary.lead_mut();
                    lead.candidate = None;
                    lead.read_values(*span, policies, &mut evaluator);
                }
            }
        }
    }
}

pub(super) fn is_root(span: Span<'_>) -> bool {
    span.parent_span_id().iter().all(|byte| *byte == 0)
}
