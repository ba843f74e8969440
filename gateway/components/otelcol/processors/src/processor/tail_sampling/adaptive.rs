//! Applies the adaptive policies to one tenant's traces.
//!
//! Due traces are processed in *steps* of about one second of arrival time, so a replayed backlog is
//! sampled like live traffic. A step is counted before it is decided. A trace's threshold never
//! depends on its own randomness, which keeps weighted counts unbiased.

mod controller;
mod policy;
mod rate;
mod snapshot;

use std::{collections::HashMap, time::Duration};

use engine::{batch::Tenant, trace_tracker::TraceId};
use protos::StateCharge;
use syntax::{Object, Value};

use self::controller::BudgetController;
pub(super) use self::{
    policy::{AdaptiveBlock, AdaptivePolicy, LabelCache, SamplingKey},
    snapshot::RatesSnapshot,
};
use super::{
    policies::SamplingPolicies,
    traces::{DecisionSettings, PendingTrace},
};

const STEP: Duration = Duration::from_secs(1);

/// Longer than the worker's tick, so that the traces of one tick form one step.
const STEP_MAX: Duration = Duration::from_millis(1500);

/// A longer gap between arrivals is taken for an outage and leaves the rates unchanged, unless such
/// gaps recur. This is the default batch delay of SDKs.
const GAP_SECONDS: f64 = 5.0;
const GAP_HALF_LIFE_SECONDS: f64 = 60.0;

/// Rates are discarded after this long without traces.
const RATES_EXPIRY: Duration = Duration::from_secs(15 * 60);

/// Ticks and handoffs delay and reorder decisions by up to this much.
const REORDER_MARGIN: Duration = Duration::from_secs(3);

/// The inputs that can change between rounds of decisions.
#[derive(Clone, Copy, Debug)]
pub(super) struct BudgetContext {
    /// The tenant's override of `spans_per_second`.
    pub(super) spans_per_second: Option<u64>,
    /// The number of nodes that share the traces evenly.
    pub(super) nodes: usize,
    /// The time since the Unix epoch.
    pub(super) now: Duration,
}

/// The state of all adaptive policies for one tenant.
#[derive(Debug)]
pub(super) struct AdaptiveSampler {
    controllers: Vec<BudgetController>,
    budget_override: Option<u64>,
    nodes: f64,
    /// The newest arrival that was counted, since the Unix epoch.
    measured_until: Duration,
    /// The longest recent step.
    usual_gap_seconds: f64,
    decision_wait: Duration,
    /// Traces that arrived before this time are overdue.
    overdue_before: Duration,
    overflow_traces: u64,
}

impl AdaptiveSampler {
    pub(super) fn new(
        settings: &DecisionSettings,
        snapshot: &RatesSnapshot,
        new_charge: impl Fn() -> StateCharge,
    ) -> Self {
        let controllers = settings
            .conditions
            .adaptive_policies()
            .iter()
            .map(|policy| {
                let mut controller = BudgetController::new(policy.clone(), new_charge());
                if let Some(stored) = snapshot
                    .policies
                    .iter()
                    .find(|stored| stored.fingerprint == policy.fingerprint)
                {
                    controller.restore(stored);
                }
                controller
            });

        Self {
            controllers: controllers.collect(),
            budget_override: None,
            nodes: 1.0,
            measured_until: Duration::from_millis(snapshot.measured_until),
            usual_gap_seconds: 0.0,
            decision_wait: settings.wait,
            overdue_before: Duration::ZERO,
            overflow_traces: 0,
        }
    }

    pub(super) fn snapshot(&self) -> RatesSnapshot {
        RatesSnapshot {
            measured_until: self.measured_until.as_millis() as u64,
            policies: self
                .controllers
                .iter()
                .map(BudgetController::snapshot)
                .collect(),
        }
    }

    pub(super) fn set_context(&mut self, context: BudgetContext) {
        self.budget_override = context.spans_per_second;
        self.nodes = context.nodes as f64;
        self.overdue_before = context
            .now
            .saturating_sub(self.decision_wait)
            .saturating_sub(REORDER_MARGIN);
        // The system clock may have been set back.
        self.measured_until = self.measured_until.min(context.now);
    }

    /// Counts spans that arrived after their trace was decided.
    pub(super) fn count_late_spans(&mut self, key: u64, spans: u32, are_sampled: bool) {
        for controller in &mut self.controllers {
            controller.count_late_spans(key, f64::from(spans) * self.nodes, are_sampled);
        }
    }

    /// Sets the thresholds of the first step of `traces`, which are sorted by arrival. Returns the
    /// number of traces in that step.
    pub(super) fn plan_step(
        &mut self,
        traces: &mut [&mut (TraceId, Box<PendingTrace>)],
        policies: &SamplingPolicies,
    ) -> usize {
        let Some((_, first)) = traces.first() else {
            return 0;
        };
        let step_limit = (first.arrival + STEP).max(self.measured_until + STEP_MAX);
        let length = traces.partition_point(|(_, trace)| trace.arrival < step_limit);
        let step = &mut traces[..length];
        let seconds = self.advance_clock(step[length - 1].1.arrival);

        // Pairs of indices into the step and the adaptive policies.
        let mut candidates = Vec::with_capacity(length);
        for (index, (_, trace)) in step.iter().enumerate() {
            policies.visit_budgets(&trace.summary, &mut |policy| {
                candidates.push((index, policy))
            });
        }

        for &(index, policy) in &candidates {
            self.count_trace(&mut step[index].1, policy);
        }
        for controller in &mut self.controllers {
            let budget = self
                .budget_override
                .unwrap_or(controller.policy.spans_per_second);
            controller.finish_step(seconds, budget);
        }

        let outdated_rates = self.measure_outdated(step, &candidates);
        for (index, policy) in candidates {
            let trace = &mut step[index].1;
            let key = &trace.summary.lead().keys[policy];
            let controller = &self.controllers[policy];
            let probability = if self.is_outdated(trace) {
                controller.uncorrected_probability(key, outdated_rates[&key.hash])
            } else {
                controller.probability(key.hash)
            };

            let lead = trace.summary.lead_mut();
            lead.keys[policy].threshold = Some(lead.threshold_keeping(probability));
        }
        length
    }

    /// Returns the seconds that a step covers.
    fn advance_clock(&mut self, step_end: Duration) -> f64 {
        let gap = step_end.saturating_sub(self.measured_until);
        self.measured_until += gap;
        if gap > RATES_EXPIRY {
            self.controllers
                .iter_mut()
                .for_each(BudgetController::reset);
            return STEP.as_secs_f64();
        }

        let seconds = gap
            .as_secs_f64()
            .min(GAP_SECONDS.max(2.0 * self.usual_gap_seconds));
        let decay = (-seconds / GAP_HALF_LIFE_SECONDS).exp2();
        self.usual_gap_seconds = seconds.max(self.usual_gap_seconds * decay);
        seconds
    }

    /// Whether a trace is overdue and its period has been measured without it, as after a crash or
    /// in an adopted WAL. Counting it would look like a burst of live traffic.
    fn is_outdated(&self, trace: &PendingTrace) -> bool {
        trace.arrival < self.overdue_before && trace.arrival + REORDER_MARGIN < self.measured_until
    }

    /// Returns the spans per second of each key among the outdated traces of a step.
    fn measure_outdated(
        &self,
        step: &[&mut (TraceId, Box<PendingTrace>)],
        candidates: &[(usize, usize)],
    ) -> HashMap<u64, f64> {
        let outdated = step.partition_point(|entry| self.is_outdated(&entry.1));
        let period = step[outdated.saturating_sub(1)].1.arrival - step[0].1.arrival;
        let seconds = (period + STEP).as_secs_f64().max(GAP_SECONDS);

        let mut rates: HashMap<u64, f64> = HashMap::new();
        for &(index, policy) in candidates.iter().take_while(|(index, _)| *index < outdated) {
            let summary = &step[index].1.summary;
            *rates.entry(summary.lead().keys[policy].hash).or_default() +=
                f64::from(summary.spans) * self.nodes / seconds;
        }
        rates
    }

    fn count_trace(&mut self, trace: &mut PendingTrace, policy: usize) {
        if self.is_outdated(trace) {
            return;
        }

        let spans = f64::from(trace.summary.spans) * self.nodes;
        let key = &mut trace.summary.lead_mut().keys[policy];
        let hash = self.controllers[policy].count_trace(key, spans);
        self.overflow_traces += u64::from(hash != key.hash);
        key.hash = hash;
    }

    /// Charges a sampled trace to the policies that selected it. Returns the key under which the
    /// trace's late spans count.
    pub(super) fn charge_trace(
        &mut self,
        id: &TraceId,
        trace: &PendingTrace,
        is_sampled: bool,
    ) -> Option<u64> {
        if self.is_outdated(trace) {
            return None;
        }

        let lead = trace.summary.lead();
        let mut late_key = None;
        for (controller, key) in self.controllers.iter_mut().zip(&lead.keys) {
            match key.threshold {
                Some(_) if !is_sampled => {}
                Some(threshold) if lead.passes(id, threshold) => {
                    controller.spend(f64::from(trace.summary.spans) * self.nodes);
                }
                _ => continue,
            }
            late_key = late_key.or(Some(key.hash));
        }
        late_key
    }

    /// Returns and resets the number of traces that were counted under an overflow key.
    pub(super) fn take_overflow_traces(&mut self) -> u64 {
        std::mem::take(&mut self.overflow_traces)
    }

    /// Describes the `limit` busiest keys of each policy, for the web UI.
    pub(super) fn describe_keys(&self, tenant: &Tenant, limit: usize) -> Vec<Object> {
        let mut rows = Vec::new();
        for controller in &self.controllers {
            for (label, rate, probability) in controller.key_rates().into_iter().take(limit) {
                let mut row = Object::default();
                row.insert("tenant", Value::from(tenant.as_str()));
                row.insert("policy", Value::from(controller.policy.name.as_str()));
                row.insert("key", Value::from(label));
                row.insert("spans_per_second", round_for_display(rate));
                row.insert("probability", round_for_display(probability));
                rows.push(row);
            }
        }
        rows
    }
}

/// Keeps three significant digits.
fn round_for_display(number: f64) -> Value {
    Value::from(format!("{number:.2e}").parse().unwrap_or(number))
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
