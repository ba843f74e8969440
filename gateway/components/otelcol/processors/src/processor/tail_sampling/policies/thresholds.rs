//! Derives the probability with which policies sample a trace, without spending tokens.

use engine::trace_tracker::TraceId;
use fnv::FnvHasher;

use super::{
    super::probability::{ThresholdUpdate, threshold_for},
    DEFAULT_SALT, SamplingPolicies, SamplingPolicy, TraceSummary, fnv1a,
};
use crate::processor::threshold::RejectionThreshold;

const ALWAYS: Option<RejectionThreshold> = Some(RejectionThreshold::ALWAYS);
const NEVER: Option<RejectionThreshold> = Some(RejectionThreshold::NEVER);

impl SamplingPolicy {
    /// The randomness that a trace needs to match, or `None` if the result also depends on a token
    /// bucket, a hash or an adaptive threshold that is not set.
    pub(super) fn threshold(&self, summary: &TraceSummary) -> Option<RejectionThreshold> {
        let certain = |matches| if matches { ALWAYS } else { NEVER };

        match self {
            Self::Always => ALWAYS,
            Self::Latency { above, up_to } => {
                let duration = summary.milliseconds();
                certain(duration > *above && up_to.is_none_or(|most| duration <= most))
            }
            Self::Meets {
                condition,
                inverted,
            } => certain(summary.met_conditions.holds(*condition) != *inverted),
            Self::SpanCount { least, most } => {
                certain(summary.spans >= *least && most.is_none_or(|most| summary.spans <= most))
            }
            Self::Consistent(threshold) => Some(*threshold),
            Self::Adaptive(index) => summary.lead().keys.get(*index)?.threshold,
            Self::Probabilistic { .. } | Self::Spans(_) | Self::Bytes(_) | Self::Composite(_) => {
                None
            }
            Self::Not(policy) => policy
                .threshold(summary)
                .map(|threshold| threshold == RejectionThreshold::NEVER)
                .and_then(certain),
            Self::And(policies) | Self::Drop(policies) => {
                let mut highest = ALWAYS;
                for policy in policies {
                    highest = match policy.threshold(summary) {
                        NEVER => return NEVER,
                        threshold => highest.zip(threshold).map(|(left, right)| left.max(right)),
                    };
                }
                highest
            }
        }
    }

    /// Inverted policies keep their hash: they would select low randomness, which no threshold
    /// describes, and a `drop` policy would remove exactly the traces that the others sample.
    fn use_trace_randomness(&mut self, name: &str) {
        match self {
            Self::Probabilistic { salted, threshold } => {
                if *salted != fnv1a(FnvHasher::default(), DEFAULT_SALT.as_bytes()) {
                    tracing::warn!(
                        policy = name,
                        "hash_salt has no effect with record_probability or an adaptive policy"
                    );
                }
                *self = Self::Consistent(threshold_for(*threshold as f64 / u64::MAX as f64));
            }
            Self::And(policies) => policies
                .iter_mut()
                .for_each(|policy| policy.use_trace_randomness(name)),
            _ => {}
        }
    }

    fn visit_budgets(&self, summary: &TraceSummary, visit: &mut impl FnMut(usize)) {
        match self {
            Self::Adaptive(index) => visit(*index),
            Self::And(policies) if self.threshold(summary) != NEVER => {
                policies
                    .iter()
                    .for_each(|policy| policy.visit_budgets(summary, visit));
            }
            _ => {}
        }
    }
}

impl SamplingPolicies {
    /// Enables `record_probability`.
    pub(in super::super) fn record_probability(&mut self) {
        self.records_probability = true;
        for named in &mut self.list {
            named.policy.use_trace_randomness(&named.name);
        }
    }

    /// Visits the indices of the adaptive policies that apply to a trace. There are none if it is
    /// certain to be sampled or dropped, or for a remainder, whose second chance would bias the weights.
    pub(in super::super) fn visit_budgets(
        &self,
        summary: &TraceSummary,
        visit: &mut impl FnMut(usize),
    ) {
        if summary.is_remainder
            || self
                .list
                .iter()
                .any(|named| named.policy.threshold(summary) == ALWAYS)
        {
            return;
        }
        for named in &self.list {
            named.policy.visit_budgets(summary, visit);
        }
    }

    /// The threshold of a sampled trace. All policies count even with `sample_on_first_match`,
    /// because a later one would have sampled the trace if the first had not.
    pub(in super::super) fn threshold_update(
        &self,
        id: &TraceId,
        summary: &TraceSummary,
    ) -> ThresholdUpdate {
        if !self.records_probability {
            return ThresholdUpdate::Unchanged;
        }

        let mut lowest = RejectionThreshold::NEVER;
        for named in &self.list {
            match (&named.policy, named.policy.threshold(summary)) {
                (SamplingPolicy::Drop(_), None) => return ThresholdUpdate::Remove,
                (_, Some(threshold)) => lowest = lowest.min(threshold),
                (_, None) => {}
            }
        }

        if !summary.lead().passes(id, lowest) {
            ThresholdUpdate::Remove
        } else if summary.lead().needs_randomness() {
            ThresholdUpdate::RaiseWithRandomness(lowest)
        } else {
            ThresholdUpdate::RaiseTo(lowest)
        }
    }
}
