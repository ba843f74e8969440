//! The per-span conditions of policies. They are evaluated once when a span arrives, and only the
//! results are kept for an undecided trace.

use std::{borrow::Cow, collections::HashSet, sync::Arc};

use decoders::tracestate;
use otelcol_shared::statements::report_failures;
use ottl::{ClientInfo, ConditionFilter, EvalError};
use protos::{AttributeValue, Resource, Span};
use regex::Regex;
use support::rate_limited_log::RateLimitedLog;

use super::adaptive::AdaptivePolicy;

/// A condition that holds for a trace if any of its spans or resources meets it.
#[derive(Clone, Debug)]
pub(super) enum SpanCondition {
    /// A resource or span has a matching string attribute.
    Text { key: String, wanted: StringMatcher },
    /// A resource or span has an integer attribute in this inclusive range.
    Number { key: String, least: i64, most: i64 },
    /// A resource or span has a boolean attribute with this value.
    Truth { key: String, value: bool },
    /// A span has one of these status codes.
    Status(Vec<i32>),
    /// A span's trace state has one of these values for the key.
    TraceState {
        key: String,
        values: HashSet<String>,
    },
    /// A span has the sampled flag.
    SampledFlag,
    /// A span or span event meets an OTTL condition.
    Ottl(Arc<OttlConditions>),
}

/// The OTTL conditions of a policy.
#[derive(Debug)]
pub(super) struct OttlConditions {
    pub(super) policy: String,
    pub(super) filter: ConditionFilter,
    pub(super) failures: RateLimitedLog,
}

/// The OTTL results for a request: each condition's index, and a result per span.
#[derive(Debug, Default)]
pub(super) struct OttlResults(Vec<(usize, Vec<bool>)>);

impl OttlResults {
    /// Combines the resource's results with a span's OTTL results.
    pub(super) fn merge_for_span<'a>(
        &self,
        resource_conditions: &'a ConditionBits,
        span: usize,
    ) -> Cow<'a, ConditionBits> {
        let mut met_conditions = Cow::Borrowed(resource_conditions);
        for (condition, met) in &self.0 {
            if met.get(span) == Some(&true) {
                met_conditions.to_mut().set(*condition);
            }
        }
        met_conditions
    }
}

/// Matches attribute strings.
#[derive(Clone, Debug)]
pub(super) enum StringMatcher {
    /// By equality.
    These(HashSet<String>),
    /// By unanchored regular expression.
    Like(Vec<Regex>),
}

/// The sampled bit in a span's flags.
const SAMPLED: u32 = 1;

impl OttlConditions {
    fn find(&self, body: &[u8]) -> Vec<bool> {
        let mut report = |text: &str, failure: &EvalError| {
            report_failures(&self.failures, &self.policy, text, failure);
        };
        let found = self.filter.find(body, &ClientInfo::default(), &mut report);
        // The filter ignores errors, so this cannot fail.
        found.unwrap_or_default()
    }
}

impl StringMatcher {
    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::These(texts) => texts.contains(text),
            Self::Like(patterns) => patterns.iter().any(|pattern| pattern.is_match(text)),
        }
    }
}

impl SpanCondition {
    fn holds_for_resource(&self, resource: Resource<'_>) -> bool {
        let value = |key: &str| resource.attribute(key);
        match self {
            Self::Text { key, wanted } => {
                value(key).is_some_and(|value| wanted.is_match(value.as_str().unwrap_or_default()))
            }
            _ => self.holds_for(value),
        }
    }

    fn holds_for_span(&self, span: Span<'_>) -> bool {
        let value = |key: &str| span.attributes().get(key);
        match self {
            // An empty string never matches on a span, unlike on a resource.
            Self::Text { key, wanted } => value(key)
                .and_then(|value| value.as_str())
                .is_some_and(|text| !text.is_empty() && wanted.is_match(text)),
            Self::Status(codes) => codes.contains(&span.status_code()),
            Self::TraceState { key, values } => tracestate::find_member(span.trace_state(), key)
                .is_some_and(|value| values.contains(value)),
            Self::SampledFlag => span.flags() & SAMPLED != 0,
            Self::Number { .. } | Self::Truth { .. } => self.holds_for(value),
            // These are evaluated per request.
            Self::Ottl(_) => false,
        }
    }

    /// As in the Collector, attributes of other types count as 0 or false.
    fn holds_for<'a>(&self, value: impl Fn(&str) -> Option<AttributeValue<'a>>) -> bool {
        match self {
            Self::Number { key, least, most } => value(key).is_some_and(|value| {
                let number = match value {
                    AttributeValue::Int(number) => number,
                    _ => 0,
                };
                (*least..=*most).contains(&number)
            }),
            Self::Truth {
                key,
                value: expected,
            } => value(key)
                .is_some_and(|value| matches!(value, AttributeValue::Bool(true)) == *expected),
            _ => false,
        }
    }
}

/// The conditions and keys that a component's policies read from spans.
#[derive(Clone, Debug)]
pub(super) struct PolicyConditions {
    conditions: Vec<SpanCondition>,
    adaptive: Vec<Arc<AdaptivePolicy>>,
}

/// A bit set of the conditions that hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConditionBits(Box<[u64]>);

impl ConditionBits {
    pub(super) fn holds(&self, condition: usize) -> bool {
        let word = self.0.get(condition / 64);
        word.is_some_and(|word| word >> (condition % 64) & 1 == 1)
    }

    fn set(&mut self, condition: usize) {
        if let Some(word) = self.0.get_mut(condition / 64) {
            *word |= 1 << (condition % 64);
        }
    }
}

impl PolicyConditions {
    pub(super) const fn new() -> Self {
        Self {
            conditions: Vec::new(),
            adaptive: Vec::new(),
        }
    }

    /// Adds a condition and returns its index.
    pub(super) fn add(&mut self, condition: SpanCondition) -> usize {
        self.conditions.push(condition);
        self.conditions.len() - 1
    }

    /// Adds an adaptive policy and returns its index.
    pub(super) fn add_adaptive(&mut self, policy: AdaptivePolicy) -> usize {
        self.adaptive.push(Arc::new(policy));
        self.adaptive.len() - 1
    }

    pub(super) fn adaptive_policies(&self) -> &[Arc<AdaptivePolicy>] {
        &self.adaptive
    }

    /// Returns a set in which no condition holds.
    pub(super) fn none(&self) -> ConditionBits {
        ConditionBits(vec![0; self.conditions.len().div_ceil(64)].into())
    }

    /// Evaluates the OTTL conditions on a request.
    pub(super) fn evaluate_ottl(&self, body: &[u8]) -> OttlResults {
        let conditions = self.conditions.iter().enumerate();
        let found = conditions.filter_map(|(number, condition)| match condition {
            SpanCondition::Ottl(conditions) => Some((number, conditions.find(body))),
            _ => None,
        });
        OttlResults(found.collect())
    }

    /// Evaluates the conditions on a resource.
    pub(super) fn evaluate_resource(&self, resource: Resource<'_>) -> ConditionBits {
        let mut met_conditions = self.none();
        for (number, condition) in self.conditions.iter().enumerate() {
            if condition.holds_for_resource(resource) {
                met_conditions.set(number);
            }
        }
        met_conditions
    }

    /// Adds the results of a span and its resource to those of the trace.
    pub(super) fn evaluate_span(
        &self,
        trace_bits: &mut ConditionBits,
        resource_bits: &ConditionBits,
        span: Span<'_>,
    ) {
        for (word, resource_word) in trace_bits.0.iter_mut().zip(&resource_bits.0) {
            *word |= resource_word;
        }
        for (number, condition) in self.conditions.iter().enumerate() {
            if !trace_bits.holds(number) && condition.holds_for_span(span) {
                trace_bits.set(number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_more_than_64_conditions() {
        let mut conditions = PolicyConditions::new();
        for code in 0..70 {
            conditions.add(SpanCondition::Status(vec![code]));
        }
        let mut known = conditions.none();
        // Status { code: 1 }
        let span = [0x7a, 2, 0x18, 1];
        conditions.evaluate_span(&mut known, &conditions.none(), Span::new(&span));
        let holding: Vec<usize> = (0..80).filter(|number| known.holds(*number)).collect();
        assert_eq!(holding, [1]);
        known.set(69);
        assert!(known.holds(69) && !known.holds(5));
    }
}
