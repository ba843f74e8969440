//! Decides the traces that are due.

use std::num::NonZeroU64;

use engine::trace_tracker::TraceId;
use tokio::time::Instant;

use super::{
    adaptive::AdaptiveSampler,
    policies::{SamplingPolicies, SamplingVerdict},
    traces::{DecisionReason, Decisions, PendingTrace, SpanOutcome, TraceDecision},
};

/// Sets the outcome and threshold of each trace, and returns the decisions that are new.
pub(super) fn decide_traces(
    due: &mut [(TraceId, Box<PendingTrace>)],
    policies: &mut SamplingPolicies,
    adaptive: Option<&mut AdaptiveSampler>,
    now: Instant,
) -> Decisions {
    let mut decisions = Decisions::with_capacity(due.len());
    let mut undecided = Vec::with_capacity(due.len());
    for entry in due {
        match entry.1.end {
            None => undecided.push(entry),
            Some(SpanOutcome::TooLarge) => {
                decisions.push((entry.0, TraceDecision::new(false, DecisionReason::TooLarge)))
            }
            // Late spans follow a cached decision.
            Some(_) => {}
        }
    }

    let Some(adaptive) = adaptive else {
        for (id, trace) in undecided {
            decisions.push((*id, apply_policies(id, trace, policies, now)));
        }
        return decisions;
    };

    undecided.sort_by_key(|(_, trace)| trace.arrival);
    let mut remaining = &mut undecided[..];
    while !remaining.is_empty() {
        let length = adaptive.plan_step(remaining, policies);
        let (step, later) = remaining.split_at_mut(length);
        for (id, trace) in step {
            let mut decision = apply_policies(id, trace, policies, now);
            decision.late_key = adaptive
                .charge_trace(id, trace, decision.is_sampled)
                .and_then(NonZeroU64::new);
            decisions.push((*id, decision));
        }
        remaining = later;
    }
    decisions
}

fn apply_policies(
    id: &TraceId,
    trace: &mut PendingTrace,
    policies: &mut SamplingPolicies,
    now: Instant,
) -> TraceDecision {
    let by_policy =
        |index| u16::try_from(index).map_or(DecisionReason::Unknown, DecisionReason::Policy);
    let (outcome, reason) = match policies.decide(id, &trace.summary, now) {
        SamplingVerdict::Sampled(index) => {
            trace.threshold = policies.threshold_update(id, &trace.summary);
            (SpanOutcome::Forwarded, by_policy(index))
        }
        SamplingVerdict::Dropped(index) => (SpanOutcome::Dropped(index), by_policy(index)),
        SamplingVerdict::NotSampled => {
            let keys = &trace.summary.lead().keys;
            let is_thinned = keys.iter().any(|key| key.threshold.is_some());
            let reason = if is_thinned {
                DecisionReason::OverBudget
            } else {
                DecisionReason::NoPolicy
            };
            (SpanOutcome::NotSampled, reason)
        }
    };

    trace.end = Some(outcome);
    TraceDecision {
        threshold: trace.threshold,
        ..TraceDecision::new(outcome == SpanOutcome::Forwarded, reason)
    }
}
