//! Evaluates policies and combines their results into one decision.
//!
//! Policies see only a summary that was collected when the spans arrived. Each behaves like the
//! Collector's policy of the same name.

mod thresholds;

use std::{hash::Hasher, sync::LazyLock, time::Duration};

use engine::trace_tracker::TraceId;
use fnv::FnvHasher;
use support::bucket::TokenBucket;
use tokio::time::Instant;

use super::{conditions::ConditionBits, lead_span::LeadSpan};
use crate::processor::threshold::RejectionThreshold;

/// The summary of a trace that policies evaluate.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TraceSummary {
    /// The number of spans received.
    pub(super) spans: u32,
    /// Whether the trace's other spans have been decided without these, and were not sampled.
    pub(super) is_remainder: bool,
    /// Their approximate encoded size.
    pub(super) bytes: u64,
    /// The earliest span start as Unix time in nanoseconds, or 0 if unknown.
    pub(super) began: u64,
    /// The latest span end.
    pub(super) ended: u64,
    /// The conditions that any span meets.
    pub(super) met_conditions: ConditionBits,
    /// `None` unless probabilities are recorded.
    pub(super) lead: Option<Box<LeadSpan>>,
}

impl TraceSummary {
    pub(super) fn lead(&self) -> &LeadSpan {
        static EMPTY: LazyLock<LeadSpan> = LazyLock::new(LeadSpan::default);
        match &self.lead {
            Some(lead) => lead,
            None => &EMPTY,
        }
    }

    pub(super) fn lead_mut(&mut self) -> &mut LeadSpan {
        self.lead.get_or_insert_default()
    }

    fn milliseconds(&self) -> i64 {
        let nanoseconds = self.ended.saturating_sub(self.began);
        i64::try_from(nanoseconds / 1_000_000).unwrap_or(i64::MAX)
    }
}

/// The result of one policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PolicyResult {
    Sampled,
    NotSampled,
    Dropped,
}

impl PolicyResult {
    pub(super) const ALL: [Self; 3] = [Self::Sampled, Self::NotSampled, Self::Dropped];

    fn sampled_if(sampled: bool) -> Self {
        if sampled {
            Self::Sampled
        } else {
            Self::NotSampled
        }
    }
}

/// One policy.
#[derive(Clone, Debug)]
pub(super) enum SamplingPolicy {
    /// Every trace.
    Always,
    /// Traces whose duration in milliseconds is greater than `above` and at most `up_to`.
    Latency { above: i64, up_to: Option<i64> },
    /// Traces that meet the condition with this index, or that do not if `inverted`.
    Meets { condition: usize, inverted: bool },
    /// Traces whose salted hash is at most the threshold.
    Probabilistic { salted: u64, threshold: u64 },
    /// Traces whose randomness reaches the threshold.
    Consistent(RejectionThreshold),
    /// Traces whose randomness reaches their threshold in the adaptive policy with this index.
    Adaptive(usize),
    /// Traces with a span count in this range.
    SpanCount { least: u32, most: Option<u32> },
    /// Traces that fit in a token bucket of spans.
    Spans(TokenBucket),
    /// Traces that fit in a token bucket of bytes.
    Bytes(TokenBucket),
    /// Samples traces that all of these policies sample.
    And(Vec<Self>),
    /// Samples traces that this policy does not sample.
    Not(Box<Self>),
    /// Drops traces that all of these policies sample.
    Drop(Vec<Self>),
    /// Divides a span rate among sub-policies.
    Composite(CompositeSampler),
}

/// Ordered sub-policies, each with a span allocation per second.
#[derive(Clone, Debug)]
pub(super) struct CompositeSampler {
    pub(super) spans_max: u64,
    pub(super) parts: Vec<AllocatedPolicy>,
    /// The start of the current second.
    pub(super) since: Option<Instant>,
}

/// A sub-policy and its allocation.
#[derive(Clone, Debug)]
pub(super) struct AllocatedPolicy {
    pub(super) policy: SamplingPolicy,
    pub(super) spans_max: u64,
    /// Spans sampled in the current second.
    pub(super) spans: u64,
}

/// The Collector's default salt.
const DEFAULT_SALT: &str = "default-hash-seed";

impl SamplingPolicy {
    /// Creates a policy that selects the same traces wherever the salt is the same.
    pub(super) fn probabilistic(salt: &str, percentage: f64) -> Self {
        let salt = match salt {
            "" => DEFAULT_SALT,
            salt => salt,
        };
        Self::Probabilistic {
            salted: fnv1a(FnvHasher::default(), salt.as_bytes()),
            // The cast saturates.
            threshold: (percentage / 100.0 * u64::MAX as f64) as u64,
        }
    }

    pub(super) fn evaluate(
        &mut self,
        id: &TraceId,
        summary: &TraceSummary,
        now: Instant,
    ) -> PolicyResult {
        PolicyResult::sampled_if(match self {
            Self::Always | Self::Latency { .. } | Self::Meets { .. } | Self::SpanCount { .. } => {
                self.threshold(summary) == Some(RejectionThreshold::ALWAYS)
            }
            Self::Consistent(_) | Self::Adaptive(_) => self
                .threshold(summary)
                .is_some_and(|threshold| summary.lead().passes(id, threshold)),
            Self::Probabilistic { salted, threshold } => {
                fnv1a(FnvHasher::with_key(*salted), id) <= *threshold
            }
            Self::Spans(bucket) => bucket.take_many(summary.spans.into(), now),
            Self::Bytes(bucket) => bucket.take_many(summary.bytes as f64, now),
            Self::And(policies) => all_sample(policies, id, summary, now),
            Self::Not(policy) => policy.evaluate(id, summary, now) != PolicyResult::Sampled,
            Self::Drop(policies) => {
                return if all_sample(policies, id, summary, now) {
                    PolicyResult::Dropped
                } else {
                    PolicyResult::NotSampled
                };
            }
            Self::Composite(composite) => composite.samples(id, summary, now),
        })
    }
}

/// Whether all policies sample a trace. Evaluation short-circuits, so later policies spend no
/// tokens.
fn all_sample(
    policies: &mut [SamplingPolicy],
    id: &TraceId,
    summary: &TraceSummary,
    now: Instant,
) -> bool {
    let samples =
        |policy: &mut SamplingPolicy| policy.evaluate(id, summary, now) == PolicyResult::Sampled;
    policies.iter_mut().all(samples)
}

/// FNV-1a, as in the Collector, so that both sample the same traces.
fn fnv1a(mut hasher: FnvHasher, bytes: &[u8]) -> u64 {
    hasher.write(bytes);
    hasher.finish()
}

impl CompositeSampler {
    /// The first sub-policy that matches decides, based on its remaining allocation.
    fn samples(&mut self, id: &TraceId, summary: &TraceSummary, now: Instant) -> bool {
        let second = Duration::from_secs(1);
        let is_new = |since: Instant| now.saturating_duration_since(since) >= second;
        if self.since.is_none_or(is_new) {
            self.since = Some(now);
            for part in &mut self.parts {
                part.spans = 0;
            }
        }
        let mut parts = self.parts.iter_mut();
        let part = parts.find_map(|part| {
            let result = part.policy.evaluate(id, summary, now);
            (result == PolicyResult::Sampled).then_some(part)
        });
        let Some(part) = part else {
            return false;
        };
        let spans = part.spans + u64::from(summary.spans);
        let is_within = spans <= part.spans_max.min(self.spans_max);
        if is_within {
            part.spans = spans;
        }
        is_within
    }
}

/// The decision for a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SamplingVerdict {
    /// Sampled. Holds the index of the first policy that samples it.
    Sampled(usize),
    /// No policy samples the trace.
    NotSampled,
    /// Dropped by the policy with this index.
    Dropped(usize),
}

/// All policies of a component.
#[derive(Clone, Debug)]
pub(super) struct SamplingPolicies {
    /// `drop` policies come first.
    list: Vec<NamedPolicy>,
    /// Whether evaluation stops at the first policy that samples.
    first_match: bool,
    records_probability: bool,
}

/// A policy with its name.
#[derive(Clone, Debug)]
struct NamedPolicy {
    name: String,
    policy: SamplingPolicy,
    /// The count of each result since the last metrics update.
    result_counts: [u64; PolicyResult::ALL.len()],
}

impl SamplingPolicies {
    pub(super) fn new(
        policies: impl IntoIterator<Item = (String, SamplingPolicy)>,
        first_match: bool,
    ) -> Self {
        let named = |(name, policy)| NamedPolicy {
            name,
            policy,
            result_counts: Default::default(),
        };
        let mut list: Vec<NamedPolicy> = policies.into_iter().map(named).collect();
        // The sort is stable, so the configured order is otherwise kept.
        list.sort_by_key(|named| !matches!(named.policy, SamplingPolicy::Drop(_)));
        Self {
            list,
            first_match,
            records_probability: false,
        }
    }

    /// The policy names, by index.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.list.iter().map(|named| &*named.name)
    }

    /// The names of the `drop` policies, by index.
    pub(super) fn drop_names(&self) -> impl Iterator<Item = &str> {
        let is_drop = |named: &&NamedPolicy| matches!(named.policy, SamplingPolicy::Drop(_));
        let drops = self.list.iter().take_while(is_drop);
        drops.map(|named| &*named.name)
    }

    /// Returns and resets each policy's result counts.
    pub(super) fn take_result_counts(&mut self) -> Vec<[u64; PolicyResult::ALL.len()]> {
        let take = |named: &mut NamedPolicy| std::mem::take(&mut named.result_counts);
        self.list.iter_mut().map(take).collect()
    }

    /// Decides a trace. Without `first_match`, all policies are evaluated, so rate limits also
    /// count traces that other policies sample, as in the Collector.
    pub(super) fn decide(
        &mut self,
        id: &TraceId,
        summary: &TraceSummary,
        now: Instant,
    ) -> SamplingVerdict {
        let mut verdict = SamplingVerdict::NotSampled;
        for (number, named) in self.list.iter_mut().enumerate() {
            let result = named.policy.evaluate(id, summary, now);
            named.result_counts[result as usize] += 1;
            match result {
                PolicyResult::Dropped => return SamplingVerdict::Dropped(number),
                PolicyResult::Sampled if verdict == SamplingVerdict::NotSampled => {
                    verdict = SamplingVerdict::Sampled(number);
                }
                _ => continue,
            }
            if self.first_match {
                break;
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests;
