//! The component's metrics. Names match the Collector's where it has an equivalent.

use engine::graph::ComponentContext;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};
use support::component_metrics::{counter, gauge};

use super::{
    policies::PolicyResult,
    traces::{DecisionReason, TraceDecision},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DecisionLabels {
    component_id: String,
    sampled: &'static str,
    decision: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PolicyLabels {
    component_id: String,
    policy: String,
    sampled: &'static str,
    decision: &'static str,
}

#[derive(Debug)]
pub(super) struct SamplingMetrics {
    /// Undecided traces.
    pub(super) open: Gauge,
    /// Traces that were decided early.
    pub(super) early: Counter,
    /// Traces that an adaptive policy counted under its overflow key.
    pub(super) overflow: Counter,
    /// Indexed by decision.
    decided: [Counter; PolicyResult::ALL.len()],
    /// Indexed by policy and result.
    answered: Vec<[Counter; PolicyResult::ALL.len()]>,
}

impl PolicyResult {
    /// The values of the `sampled` and `decision` labels.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Sampled => ("true", "sampled"),
            Self::NotSampled => ("false", "not_sampled"),
            Self::Dropped => ("false", "dropped"),
        }
    }
}

impl SamplingMetrics {
    pub(super) fn new<'a>(ctx: &ComponentContext, policies: impl Iterator<Item = &'a str>) -> Self {
        let metrics = ctx.services().metrics();
        let decided: Family<DecisionLabels, Counter> = metrics.family(
            "otelcol_processor_tail_sampling_global_count_traces_sampled",
            "Number of traces with a final sampling decision, by decision",
        );
        let answered: Family<PolicyLabels, Counter> = metrics.family(
            "otelcol_processor_tail_sampling_count_traces_sampled",
            "Number of traces evaluated by sampling policies, by policy and decision",
        );

        let component_id = || ctx.id().to_string();
        let of_decision = |answer: PolicyResult| {
            let (sampled, decision) = answer.words();
            let labels = DecisionLabels {
                component_id: component_id(),
                sampled,
                decision,
            };
            decided.get_or_create(&labels).clone()
        };
        let of_policy = |policy: &str| {
            PolicyResult::ALL.map(|answer| {
                let (sampled, decision) = answer.words();
                let labels = PolicyLabels {
                    component_id: component_id(),
                    policy: policy.to_owned(),
                    sampled,
                    decision,
                };
                answered.get_or_create(&labels).clone()
            })
        };

        Self {
            open: gauge(
                ctx,
                "otelcol_processor_tail_sampling_sampling_traces_on_memory",
                "Number of traces waiting for a sampling decision",
            ),
            early: counter(
                ctx,
                "corten_tail_sampling_early_decisions",
                "Number of traces whose sampling decision was made early because num_traces was exceeded",
            ),
            overflow: counter(
                ctx,
                "corten_tail_sampling_overflow_traces",
                "Number of traces that shared an adaptive policy's overflow key because max_keys or the memory limit was reached",
            ),
            decided: PolicyResult::ALL.map(of_decision),
            answered: policies.map(of_policy).collect(),
        }
    }

    pub(super) fn decided(&self, decision: &TraceDecision) {
        let answer = match (decision.is_sampled, decision.reason) {
            (true, _) => PolicyResult::Sampled,
            (false, DecisionReason::Policy(_)) => PolicyResult::Dropped,
            _ => PolicyResult::NotSampled,
        };
        self.decided[answer as usize].inc();
    }

    pub(super) fn answered(&self, answers: &[[u64; PolicyResult::ALL.len()]]) {
        for (counters, answers) in self.answered.iter().zip(answers) {
            for (counter, answers) in counters.iter().zip(answers) {
                counter.inc_by(*answers);
            }
        }
    }
}
