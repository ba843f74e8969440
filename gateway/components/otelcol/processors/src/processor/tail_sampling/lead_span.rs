//! The span that represents a trace in probability sampling: its root span, or else its earliest.

use std::sync::Arc;

use engine::trace_tracker::TraceId;
use hashbrown::HashMap;
use ottl::{ClientInfo, SpanEvaluator};
use protos::{Resource, Scope, Span};
use smallvec::SmallVec;

use super::{
    adaptive::{AdaptivePolicy, LabelCache, SamplingKey},
    open_trace::OpenTrace,
    probability::threshold_for,
    span_fields::SpanFields,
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
    pub(super) keys: SmallVec<[SamplingKey; 1]>,
}

impl LeadSpan {
    fn read_values<'a>(
        &mut self,
        fields: &SpanFields<'a>,
        policies: &'a [Arc<AdaptivePolicy>],
        evaluator: &mut SpanEvaluator<'a>,
        labels: &mut LabelCache,
    ) {
        let state = TraceState::parse_leniently(fields.trace_state);
        self.randomness = state.randomness;
        self.incoming_threshold = state.threshold;

        self.keys.clear();
        for policy in policies {
            self.keys
                .push(policy.evaluate_key(fields, evaluator, labels));
        }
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
    /// Each with the index of its scope.
    spans: Vec<(usize, TraceId, SpanFields<'a>)>,
}

impl<'a> LeadCandidates<'a> {
    /// Sets the scope of the following spans.
    pub(super) fn enter_scope(&mut self, resource: Resource<'a>, scope: Scope<'a>) {
        self.scopes.push((resource, scope));
    }

    pub(super) fn offer_span(&mut self, lead: &mut LeadSpan, id: TraceId, fields: SpanFields<'a>) {
        if lead.is_root {
            return;
        }

        let start = fields.times.start;
        lead.is_root = is_unset(fields.parent_id);
        if lead.is_root || lead.start.is_none_or(|earliest| start < earliest) {
            lead.start = Some(start);
            let candidate = (self.scopes.len() - 1, id, fields);
            match lead.candidate {
                Some(index) => self.spans[index as usize] = candidate,
                None => {
                    lead.candidate = Some(self.spans.len() as u32);
                    self.spans.push(candidate);
                }
            }
        }
    }

    /// Stores the values of the lead spans in their traces.
    pub(super) fn read_spans(
        mut self,
        traces: &mut HashMap<TraceId, Box<OpenTrace>>,
        policies: &[Arc<AdaptivePolicy>],
        labels: &mut LabelCache,
    ) {
        let client = ClientInfo::default();
        self.spans.sort_unstable_by_key(|(scope, ..)| *scope);
        for scope_spans in self.spans.chunk_by(|left, right| left.0 == right.0) {
            let (resource, scope) = self.scopes[scope_spans[0].0];
            let mut evaluator = SpanEvaluator::new(&client, resource, scope);
            for (_, id, fields) in scope_spans {
                if let Some(trace) = traces.get_mut(id) {
                    let lead = trace.summary.lead_mut();
                    lead.candidate = None;
                    lead.read_values(fields, policies, &mut evaluator, labels);
                }
            }
        }
    }
}

pub(super) fn is_root(span: Span<'_>) -> bool {
    is_unset(span.parent_span_id())
}

fn is_unset(id: &[u8]) -> bool {
    id.iter().all(|byte| *byte == 0)
}
