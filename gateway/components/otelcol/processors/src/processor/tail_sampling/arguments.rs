//! The `policy` block and its compilation.

use std::{collections::HashSet, sync::Arc};

use engine::graph::ComponentError;
use engine::relabel::search;
use otelcol_shared::statements::{ErrorMode, join_errors, locate_errors, pattern};
use ottl::{ConditionFilter, ContextLevel};
use protos::Signal;
use support::{ArgumentError, bucket::TokenBucket, rate_limited_log::RateLimitedLog};
use syntax::decode::Invalid;

use super::{
    adaptive::AdaptiveBlock,
    conditions::{OttlConditions, PolicyConditions, SpanCondition, StringMatcher},
    policies::{self, AllocatedPolicy},
};

/// A sampling policy. `drop` policies are evaluated first and override all others. Otherwise, a
/// trace is sampled if any policy samples it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct PolicyBlock {
    #[squash]
    rule: SubPolicyBlock,
    /// Divides a span rate among several policies.
    #[block]
    composite: Option<CompositeBlock>,
    /// Samples traces that all sub-policies sample.
    #[block]
    and: Option<AndBlock>,
    /// Samples traces that the sub-policy does not sample.
    #[block]
    not: Option<NotBlock>,
    /// Drops traces that all sub-policies sample, regardless of other policies.
    #[block]
    drop: Option<DropBlock>,
}

/// A policy without sub-policies.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SubPolicyBlock {
    /// Unique name of the policy, used in metrics.
    #[attr]
    name: String,
    /// Policy type. The block of the same name configures it. As in Alloy, the blocks of other
    /// types are ignored.
    #[attr(name = "type")]
    kind: PolicyKind,
    /// Configures the `adaptive` policy, which cannot be inside `not`, `drop` or `composite`.
    #[block]
    adaptive: Option<AdaptiveBlock>,
    /// Configures the `latency` policy.
    #[block]
    latency: Option<LatencyBlock>,
    /// Configures the `numeric_attribute` policy.
    #[block]
    numeric_attribute: Option<NumericAttribute>,
    /// Configures the `probabilistic` policy.
    #[block]
    probabilistic: Option<ProbabilisticBlock>,
    /// Configures the `status_code` policy.
    #[block]
    status_code: Option<StatusCode>,
    /// Configures the `string_attribute` policy.
    #[block]
    string_attribute: Option<StringAttribute>,
    /// Configures the `rate_limiting` policy.
    #[block]
    rate_limiting: Option<RateLimiting>,
    /// Configures the `bytes_limiting` policy.
    #[block]
    bytes_limiting: Option<BytesLimiting>,
    /// Configures the `span_count` policy.
    #[block]
    span_count: Option<SpanCount>,
    /// Configures the `boolean_attribute` policy.
    #[block]
    boolean_attribute: Option<BooleanAttribute>,
    /// Configures the `ottl_condition` policy.
    #[block]
    ottl_condition: Option<OttlCondition>,
    /// Configures the `trace_state` policy.
    #[block]
    trace_state: Option<TraceState>,
}

/// A policy type.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PolicyKind {
    /// Samples every trace.
    #[keyword("always_sample")]
    AlwaysSample,
    /// Samples by trace duration.
    #[keyword("latency")]
    Latency,
    /// Samples by an integer attribute.
    #[keyword("numeric_attribute")]
    NumericAttribute,
    /// Samples a percentage of traces.
    #[keyword("probabilistic")]
    Probabilistic,
    /// Samples each key with a probability that adapts to a budget.
    #[keyword("adaptive")]
    Adaptive,
    /// Samples by span status.
    #[keyword("status_code")]
    StatusCode,
    /// Samples by a string attribute.
    #[keyword("string_attribute")]
    StringAttribute,
    /// Samples up to a rate of spans per second.
    #[keyword("rate_limiting")]
    RateLimiting,
    /// Samples up to a rate of bytes per second.
    #[keyword("bytes_limiting")]
    BytesLimiting,
    /// Samples by the number of spans.
    #[keyword("span_count")]
    SpanCount,
    /// Samples by trace state.
    #[keyword("trace_state")]
    TraceState,
    /// Samples by a boolean attribute.
    #[keyword("boolean_attribute")]
    BooleanAttribute,
    /// Samples by OpenTelemetry Transformation Language (OTTL) conditions.
    #[keyword("ottl_condition")]
    OttlCondition,
    /// Samples traces that have the sampled flag.
    #[keyword("trace_flags")]
    TraceFlags,
    /// Samples traces that all sub-policies sample.
    #[keyword("and")]
    And,
    /// Samples traces that the sub-policy does not sample.
    #[keyword("not")]
    Not,
    /// Drops traces that all sub-policies sample.
    #[keyword("drop")]
    Drop,
    /// Divides a span rate among sub-policies.
    #[keyword("composite")]
    Composite,
}

/// Samples by trace duration, from the earliest span start to the latest span end, regardless of
/// arrival order.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct LatencyBlock {
    /// Samples traces that last longer than this many milliseconds.
    #[attr]
    threshold_ms: i64,
    /// Maximum duration in milliseconds. 0 means no limit.
    #[attr(default = 0)]
    upper_threshold_ms: i64,
}

/// Samples if a resource or span has an integer attribute in a range. Attributes of other types
/// count as 0.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct NumericAttribute {
    /// Attribute key.
    #[attr]
    key: String,
    /// Minimum value, inclusive. 0 means no limit.
    #[attr]
    min_value: i64,
    /// Maximum value, inclusive. 0 means no limit.
    #[attr]
    max_value: i64,
    /// Whether to sample the traces without a match instead.
    #[attr(default = false)]
    invert_match: bool,
}

/// Samples a percentage of traces by hashing the trace ID. All nodes, and the Collector, select the
/// same traces.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ProbabilisticBlock {
    /// Percentage of traces to sample.
    #[attr]
    sampling_percentage: f64,
    /// Salt for the hash. Use different salts in successive sampling tiers. It has no effect with
    /// `record_probability`, except inside `not`, `drop` and `composite`.
    #[attr(default)]
    hash_salt: String,
}

/// Samples if a span has one of the given status codes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct StatusCode {
    /// Status codes to match: `OK`, `ERROR` or `UNSET`.
    #[attr]
    status_codes: Vec<SpanStatusCode>,
}

/// A span status code.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpanStatusCode {
    /// No status.
    #[keyword("UNSET")]
    Unset,
    /// Success.
    #[keyword("OK")]
    Ok,
    /// Failure.
    #[keyword("ERROR")]
    Error,
}

/// Samples if a resource or span has a matching string attribute.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct StringAttribute {
    /// Attribute key.
    #[attr]
    key: String,
    /// Values to match, or unanchored regular expressions.
    #[attr]
    values: Vec<String>,
    /// Whether `values` are regular expressions.
    #[attr(default = false)]
    enabled_regex_matching: bool,
    /// Size of the cache of match results.
    #[attr(unused = "results are not cached")]
    cache_max_size: Option<u64>,
    /// Whether to sample the traces without a match instead.
    #[attr(default = false)]
    invert_match: bool,
}

/// Samples traces up to a rate of spans, using a token bucket.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RateLimiting {
    /// Maximum spans per second across all tenants.
    #[attr]
    spans_per_second: u64,
    /// Maximum burst in spans. 0 means twice the rate. Larger traces are never sampled.
    #[attr(default = 0)]
    burst_capacity: u64,
}

/// Samples traces up to a rate of bytes, using a token bucket.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct BytesLimiting {
    /// Maximum bytes of encoded spans per second across all tenants.
    #[attr]
    bytes_per_second: u64,
    /// Maximum burst in bytes. 0 means twice the rate. Larger traces are never sampled.
    #[attr(default = 0)]
    burst_capacity: u64,
}

/// Samples by the number of spans.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SpanCount {
    /// Minimum number of spans.
    #[attr]
    min_spans: u32,
    /// Maximum number of spans. 0 means no limit.
    #[attr(default = 0)]
    max_spans: u32,
}

/// Samples if a resource or span has a matching boolean attribute. Attributes of other types count
/// as `false`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct BooleanAttribute {
    /// Attribute key.
    #[attr]
    key: String,
    /// Value to match.
    #[attr]
    value: bool,
    /// Whether to sample the traces without a match instead. Alloy accepts this argument but
    /// ignores it.
    #[attr(default = false)]
    invert_match: bool,
}

/// Samples if a span or span event meets any of the given OpenTelemetry Transformation Language
/// (OTTL) conditions.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct OttlCondition {
    /// What to do if a condition fails for a span, which then does not match. `silent` does not log
    /// the error. `ignore` and `propagate` both log it and continue.
    #[attr]
    error_mode: ErrorMode,
    /// Conditions for spans.
    #[attr(default)]
    span: Vec<String>,
    /// Conditions for span events.
    #[attr(default)]
    spanevent: Vec<String>,
}

/// Samples if a span's trace state has a matching value.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TraceState {
    /// Trace state key.
    #[attr]
    key: String,
    /// Values to match.
    #[attr]
    values: Vec<String>,
}

/// Samples traces that all sub-policies sample.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct AndBlock {
    /// A sub-policy.
    #[block(name = "and_sub_policy", min = 1)]
    policies: Vec<OperandPolicy>,
}

/// A sub-policy of an `and` or `drop` policy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct OperandPolicy {
    #[squash]
    rule: SubPolicyBlock,
    /// Samples traces that the sub-policy does not sample.
    #[block]
    not: Option<NotBlock>,
}

/// Inverts a policy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct NotBlock {
    /// The policy to invert.
    #[block(name = "not_sub_policy")]
    policy: SubPolicyBlock,
}

/// Drops traces that all sub-policies sample.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct DropBlock {
    /// A sub-policy.
    #[block(name = "drop_sub_policy", min = 1)]
    policies: Vec<OperandPolicy>,
}

/// Divides a span rate among ordered sub-policies. The first sub-policy that matches a trace
/// decides: the trace is sampled if it fits in that sub-policy's allocation.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct CompositeBlock {
    /// Total spans per second to divide.
    #[attr]
    max_total_spans_per_second: u64,
    /// Names of the sub-policies in evaluation order. Unlisted ones follow in the order of their
    /// blocks.
    #[attr(default)]
    policy_order: Vec<String>,
    /// A sub-policy.
    #[block(name = "composite_sub_policy", min = 1)]
    policies: Vec<CompositePolicy>,
    /// The rate allocation of a sub-policy. A sub-policy without one gets an equal share.
    #[block(name = "rate_allocation")]
    allocations: Vec<RateAllocation>,
}

/// A sub-policy of a `composite` policy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct CompositePolicy {
    #[squash]
    rule: SubPolicyBlock,
    /// Samples traces that all sub-policies sample.
    #[block]
    and: Option<AndBlock>,
}

/// The rate allocation of a sub-policy.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RateAllocation {
    /// Name of the sub-policy.
    #[attr]
    policy: String,
    /// Percentage of the total rate. 0 means an equal share.
    #[attr]
    percent: u32,
}

impl NumericAttribute {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.min_value == 0 && self.max_value == 0 {
            let message = "or max_value must be non-zero, because 0 means no limit";
            return Err(ArgumentError::new("min_value", message));
        }
        if self.max_value != 0 && self.min_value > self.max_value {
            return Err(ArgumentError::new(
                "min_value",
                "must not be greater than max_value",
            ));
        }
        Ok(())
    }

    fn condition(&self) -> SpanCondition {
        let bound = |value| Some(value).filter(|value| *value != 0);
        SpanCondition::Number {
            key: self.key.clone(),
            least: bound(self.min_value).unwrap_or(i64::MIN),
            most: bound(self.max_value).unwrap_or(i64::MAX),
        }
    }
}

impl StatusCode {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.status_codes.is_empty() {
            Err(ArgumentError::new(
                "status_codes",
                "must contain at least one status code",
            ))
        } else {
            Ok(())
        }
    }

    fn condition(&self) -> SpanCondition {
        let codes = self.status_codes.iter().map(|code| *code as i32);
        SpanCondition::Status(codes.collect())
    }
}

impl StringAttribute {
    fn check(&self) -> Result<(), ArgumentError> {
        self.condition()
            .map(drop)
            .map_err(|message| ArgumentError::new("values", message))
    }

    fn condition(&self) -> Result<SpanCondition, ComponentError> {
        let key = self.key.clone();
        if !self.enabled_regex_matching {
            let texts = self.values.iter().filter(|text| !text.is_empty());
            let wanted = StringMatcher::These(texts.cloned().collect());
            return Ok(SpanCondition::Text { key, wanted });
        }
        let patterns = self.values.iter().map(|pattern| search(pattern));
        let patterns: Result<_, _> = patterns.collect();
        let wanted = StringMatcher::Like(patterns?);
        Ok(SpanCondition::Text { key, wanted })
    }
}

impl OttlCondition {
    fn check(&self) -> Result<(), Invalid> {
        if self.span.is_empty() && self.spanevent.is_empty() {
            return Err(("span", "must have a condition if spanevent has none").into());
        }
        let lists: [(_, &[String]); 2] = [("span", &self.span), ("spanevent", &self.spanevent)];
        let filter = self.filter().map(drop);
        filter.map_err(|errors| locate_errors(&errors, &lists))
    }

    fn filter(&self) -> Result<ConditionFilter, Vec<ottl::StatementError>> {
        let mode = match self.error_mode {
            ErrorMode::Silent => ottl::ErrorMode::Silent,
            ErrorMode::Ignore | ErrorMode::Propagate => ottl::ErrorMode::Ignore,
        };
        let conditions = [
            (ContextLevel::Span, &self.span),
            (ContextLevel::SpanEvent, &self.spanevent),
        ]
        .into_iter()
        .map(|(level, texts)| ottl::ConditionSequence::new(Signal::Traces, level, texts, pattern));
        let conditions = conditions.collect::<Result<_, _>>()?;
        Ok(ConditionFilter::new(Signal::Traces, mode, conditions))
    }

    fn condition(&self, policy: &str) -> Result<SpanCondition, ComponentError> {
        let conditions = OttlConditions {
            policy: policy.to_owned(),
            filter: self.filter().map_err(|errors| join_errors(&errors))?,
            failures: RateLimitedLog::default(),
        };
        Ok(SpanCondition::Ottl(Arc::new(conditions)))
    }
}

impl CompositeBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let names: HashSet<&String> = self.policies.iter().map(|part| &part.rule.name).collect();
        match self.policy_order.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(ArgumentError::new(
                "policy_order",
                format!("contains {name:?}, which is not a composite_sub_policy"),
            )),
            None => Ok(()),
        }
    }

    /// Returns a sub-policy's allocation in spans per second.
    fn allocated_spans(&self, policy: &str) -> u64 {
        let rate = self.max_total_spans_per_second;
        let mut allocations = self.allocations.iter().rev();
        let found = allocations.find(|allocation| allocation.policy == policy);
        match found.map_or(0, |allocation| allocation.percent) {
            0 => rate / self.policies.len() as u64,
            percent => (f64::from(percent) / 100.0 * rate as f64) as u64,
        }
    }

    fn build(
        &self,
        conditions: &mut PolicyConditions,
    ) -> Result<policies::CompositeSampler, ComponentError> {
        let rank = |name: &String| self.policy_order.iter().position(|other| other == name);
        let mut ordered: Vec<&CompositePolicy> = self.policies.iter().collect();
        ordered.sort_by_key(|part| rank(&part.rule.name).unwrap_or(usize::MAX));
        let part = |part: &CompositePolicy| -> Result<AllocatedPolicy, ComponentError> {
            let policy = match part.rule.kind {
                PolicyKind::And => part.rule.block(&part.and)?.build(conditions)?,
                _ => part.rule.build(conditions)?,
            };
            Ok(AllocatedPolicy {
                policy,
                spans_max: self.allocated_spans(&part.rule.name),
                spans: 0,
            })
        };
        Ok(policies::CompositeSampler {
            spans_max: self.max_total_spans_per_second,
            parts: ordered.into_iter().map(part).collect::<Result<_, _>>()?,
            since: None,
        })
    }
}

impl AndBlock {
    fn build(
        &self,
        conditions: &mut PolicyConditions,
    ) -> Result<policies::SamplingPolicy, ComponentError> {
        build_operands(&self.policies, conditions).map(policies::SamplingPolicy::And)
    }
}

fn build_operands(
    operands: &[OperandPolicy],
    conditions: &mut PolicyConditions,
) -> Result<Vec<policies::SamplingPolicy>, ComponentError> {
    let build_operand = |OperandPolicy { rule, not }: &OperandPolicy| match rule.kind {
        PolicyKind::Not => rule.block(not)?.build(conditions),
        _ => rule.build(conditions),
    };
    operands.iter().map(build_operand).collect()
}

/// Builds the sub-policies of a parent that would invalidate an adaptive policy's probability.
fn build_without_adaptive<T>(
    parent: &str,
    conditions: &mut PolicyConditions,
    build: impl FnOnce(&mut PolicyConditions) -> Result<T, ComponentError>,
) -> Result<T, ComponentError> {
    let count_before = conditions.adaptive_policies().len();
    let policies = build(conditions)?;

    match conditions.adaptive_policies().get(count_before) {
        Some(adaptive) => Err(format!(
            "adaptive policy {:?} cannot be inside a {parent:?} policy; move it to the top level \
             or into an \"and\" policy",
            adaptive.name
        )
        .into()),
        None => Ok(policies),
    }
}

impl NotBlock {
    fn build(
        &self,
        conditions: &mut PolicyConditions,
    ) -> Result<policies::SamplingPolicy, ComponentError> {
        let policy = build_without_adaptive("not", conditions, |conditions| {
            self.policy.build(conditions)
        })?;
        Ok(policies::SamplingPolicy::Not(Box::new(policy)))
    }
}

impl PolicyBlock {
    pub(super) fn name(&self) -> &str {
        &self.rule.name
    }

    /// Compiles the policy and registers its span conditions.
    ///
    /// # Errors
    /// Fails if the block for its type is missing.
    pub(super) fn build(
        &self,
        conditions: &mut PolicyConditions,
    ) -> Result<policies::SamplingPolicy, ComponentError> {
        let rule = &self.rule;
        Ok(match rule.kind {
            PolicyKind::Composite => {
                let composite = build_without_adaptive("composite", conditions, |conditions| {
                    rule.block(&self.composite)?.build(conditions)
                })?;
                policies::SamplingPolicy::Composite(composite)
            }
            PolicyKind::And => rule.block(&self.and)?.build(conditions)?,
            PolicyKind::Not => rule.block(&self.not)?.build(conditions)?,
            PolicyKind::Drop => {
                let policies = build_without_adaptive("drop", conditions, |conditions| {
                    build_operands(&rule.block(&self.drop)?.policies, conditions)
                })?;
                policies::SamplingPolicy::Drop(policies)
            }
            _ => rule.build(conditions)?,
        })
    }
}

impl SubPolicyBlock {
    /// Returns the block that the policy's type requires.
    fn block<'a, T>(&self, block: &'a Option<T>) -> Result<&'a T, ComponentError> {
        let name = &self.name;
        let kind = self.kind.as_str();
        let missing =
            || format!("policy {name:?} has type {kind:?} and requires a {kind:?} block").into();
        block.as_ref().ok_or_else(missing)
    }

    fn build(
        &self,
        conditions: &mut PolicyConditions,
    ) -> Result<policies::SamplingPolicy, ComponentError> {
        let mut meets = |condition, inverted| policies::SamplingPolicy::Meets {
            condition: conditions.add(condition),
            inverted,
        };
        let name = &self.name;
        let kind = self.kind.as_str();

        Ok(match self.kind {
            PolicyKind::AlwaysSample => policies::SamplingPolicy::Always,
            PolicyKind::TraceFlags => meets(SpanCondition::SampledFlag, false),
            PolicyKind::Latency => self.block(&self.latency)?.build(),
            PolicyKind::Probabilistic => self.block(&self.probabilistic)?.build(),
            PolicyKind::Adaptive => {
                if conditions
                    .adaptive_policies()
                    .iter()
                    .any(|other| other.name == *name)
                {
                    return Err(format!("duplicate adaptive policy name {name:?}").into());
                }
                let policy = self.block(&self.adaptive)?.build(name)?;
                policies::SamplingPolicy::Adaptive(conditions.add_adaptive(policy))
            }
            PolicyKind::SpanCount => self.block(&self.span_count)?.build(),
            PolicyKind::RateLimiting => {
                let limit = self.block(&self.rate_limiting)?;
                policies::SamplingPolicy::Spans(build_token_bucket(
                    limit.spans_per_second,
                    limit.burst_capacity,
                ))
            }
            PolicyKind::BytesLimiting => {
                let limit = self.block(&self.bytes_limiting)?;
                policies::SamplingPolicy::Bytes(build_token_bucket(
                    limit.bytes_per_second,
                    limit.burst_capacity,
                ))
            }
            PolicyKind::NumericAttribute => {
                let number = self.block(&self.numeric_attribute)?;
                meets(number.condition(), number.invert_match)
            }
            PolicyKind::StringAttribute => {
                let text = self.block(&self.string_attribute)?;
                meets(text.condition()?, text.invert_match)
            }
            PolicyKind::BooleanAttribute => {
                let truth = self.block(&self.boolean_attribute)?;
                meets(truth.condition(), truth.invert_match)
            }
            PolicyKind::StatusCode => meets(self.block(&self.status_code)?.condition(), false),
            PolicyKind::TraceState => meets(self.block(&self.trace_state)?.condition(), false),
            PolicyKind::OttlCondition => {
                meets(self.block(&self.ottl_condition)?.condition(name)?, false)
            }
            PolicyKind::And | PolicyKind::Not | PolicyKind::Drop | PolicyKind::Composite => {
                return Err(format!(
                    "policy {name:?} cannot be of type {kind:?} here: its parent \
                    policy does not allow that type"
                )
                .into());
            }
        })
    }
}

impl LatencyBlock {
    fn build(&self) -> policies::SamplingPolicy {
        policies::SamplingPolicy::Latency {
            above: self.threshold_ms,
            up_to: Some(self.upper_threshold_ms).filter(|most| *most != 0),
        }
    }
}

impl ProbabilisticBlock {
    fn build(&self) -> policies::SamplingPolicy {
        policies::SamplingPolicy::probabilistic(&self.hash_salt, self.sampling_percentage)
    }
}

impl SpanCount {
    fn build(&self) -> policies::SamplingPolicy {
        policies::SamplingPolicy::SpanCount {
            least: self.min_spans,
            most: Some(self.max_spans).filter(|most| *most != 0),
        }
    }
}

impl BooleanAttribute {
    fn condition(&self) -> SpanCondition {
        let key = self.key.clone();
        let value = self.value;
        SpanCondition::Truth { key, value }
    }
}

impl TraceState {
    fn condition(&self) -> SpanCondition {
        let values = self.values.iter().filter(|value| !value.is_empty());
        SpanCondition::TraceState {
            key: self.key.clone(),
            values: values.cloned().collect(),
        }
    }
}

/// The default burst capacity, in seconds of the rate.
const BURST_SECONDS: u64 = 2;

fn build_token_bucket(per_second: u64, capacity: u64) -> TokenBucket {
    let capacity = match capacity {
        0 => per_second.saturating_mul(BURST_SECONDS),
        capacity => capacity,
    };
    TokenBucket::new(per_second as f64, capacity as f64)
}
