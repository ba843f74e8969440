//! The component's metrics. Names match the Collector's where it has an equivalent.

use engine::graph::ComponentContext;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};
use support::component_metrics::{counter, gauge};

use super::{
    policies::PolicyResult,
    traces::{DecisionReason, SpanOutcome, TraceDecision},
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
    decisions: [Counter; PolicyResult::ALL.len()],
    /// Indexed by policy and result.
    policy_results: Vec<[Counter; PolicyResult::ALL.len()]>,
    /// The outcomes that a decision can have, each with its spans.
    spans: Vec<(SpanOutcome, Counter)>,
}

/// The metrics of logs. The default ones are not exposed.
#[derive(Debug, Default)]
pub(super) struct LogMetrics {
    pub(super) sampled: Counter,
    pub(super) not_sampled: Counter,
    pub(super) undecided: Counter,
    pub(super) no_trace_id: Counter,
    pub(super) failed_lookups: Counter,
    pub(super) evicted_ids: Counter,
}

impl LogMetrics {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        let records: Family<[(&str, String); 2], Counter> = ctx.services().metrics().family(
            "corten_tail_sampling_log_records",
            "Number of log records that have left a tail sampler, by the decision for their trace",
        );
        let records_with = |decision: &str| {
            let labels = [
                ("component_id", ctx.id().to_string()),
                ("decision", decision.to_owned()),
            ];
            records.get_or_create(&labels).clone()
        };
        Self {
            sampled: records_with("sampled"),
            not_sampled: records_with("not_sampled"),
            undecided: records_with("undecided"),
            no_trace_id: records_with("no_trace_id"),
            failed_lookups: counter(
                ctx,
                "corten_tail_sampling_failed_lookups",
                "Number of requests for sampling decisions to which a cluster member did not respond",
            ),
            evicted_ids: counter(
                ctx,
                "corten_tail_sampling_evicted_trace_ids",
                "Number of sampled trace IDs that were remembered for their logs, and evicted early at the memory limit",
            ),
        }
    }
}

impl PolicyResult {
    /// The values of the `sampled` and `decision` labels.
    fn label_values(self) -> (&'static str, &'static str) {
        match self {
            Self::Sampled => ("true", "sampled"),
            Self::NotSampled => ("false", "not_sampled"),
            Self::Dropped => ("false", "dropped"),
        }
    }
}

impl SamplingMetrics {
    pub(super) fn new<'a>(
        ctx: &ComponentContext,
        policies: impl Iterator<Item = &'a str>,
        drop_reasons: &[String],
    ) -> Self {
        let metrics = ctx.services().metrics();
        let decisions: Family<DecisionLabels, Counter> = metrics.family(
            "otelcol_processor_tail_sampling_global_count_traces_sampled",
            "Number of traces with a final sampling decision, by decision",
        );
        let policy_results: Family<PolicyLabels, Counter> = metrics.family(
            "otelcol_processor_tail_sampling_count_traces_sampled",
            "Number of traces evaluated by sampling policies, by policy and decision",
        );
        let spans: Family<[(&str, String); 2], Counter> = metrics.family(
            "corten_tail_sampling_spans",
            "Number of spans by the decision for their trace; observe mode also forwards those that are not sampled",
        );

        let component_id = || ctx.id().to_string();
        let decision_counter = |result: PolicyResult| {
            let (sampled, decision) = result.label_values();
            let labels = DecisionLabels {
                component_id: component_id(),
                sampled,
                decision,
            };
            decisions.get_or_create(&labels).clone()
        };
        let policy_counters = |policy: &str| {
            PolicyResult::ALL.map(|result| {
                let (sampled, decision) = result.label_values();
                let labels = PolicyLabels {
                    component_id: component_id(),
                    policy: policy.to_owned(),
                    sampled,
                    decision,
                };
                policy_results.get_or_create(&labels).clone()
            })
        };
        let span_counter = |(outcome, decision): (SpanOutcome, &str)| {
            let labels = [
                ("component_id", component_id()),
                ("decision", decision.to_owned()),
            ];
            (outcome, spans.get_or_create(&labels).clone())
        };
        let mut outcomes = vec![
            (SpanOutcome::Forwarded, "sampled"),
            (SpanOutcome::NotSampled, "not_sampled"),
            (SpanOutcome::TooLarge, "trace_too_large"),
        ];
        for (index, reason) in drop_reasons.iter().enumerate() {
            outcomes.push((SpanOutcome::Dropped(index), reason.as_str()));
        }

        Self {
            spans: outcomes.into_iter().map(span_counter).collect(),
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
            decisions: PolicyResult::ALL.map(decision_counter),
            policy_results: policies.map(policy_counters).collect(),
        }
    }

    pub(super) fn record_decision(&self, decision: &TraceDecision) {
        let result = match (decision.is_sampled, decision.reason) {
            (true, _) => PolicyResult::Sampled,
            (false, DecisionReason::Policy(_)) => PolicyResult::Dropped,
            _ => PolicyResult::NotSampled,
        };
        self.decisions[result as usize].inc();
    }

    /// Ignores outcomes that are not decisions, such as a handoff.
    pub(super) fn record_spans(&self, outcome: SpanOutcome, spans: u64) {
        if let Some((_, counter)) = self.spans.iter().find(|(known, _)| *known == outcome) {
            counter.inc_by(spans);
        }
    }

    pub(super) fn record_policy_results(&self, result_counts: &[[u64; PolicyResult::ALL.len()]]) {
        for (counters, counts) in self.policy_results.iter().zip(result_counts) {
            for (counter, count) in counters.iter().zip(counts) {
                counter.inc_by(*count);
            }
        }
    }
}
