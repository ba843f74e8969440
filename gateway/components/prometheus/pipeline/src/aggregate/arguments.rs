//! The arguments of `prometheus.aggregate`.

use std::time::Duration;

use aggregate::{Aggregation, Grouping, Rule, RuleSet, Timing};
use engine::graph::{ComponentError, ErrorContext, InspectedComponent};
use protos::prometheus::NAME;
use support::{ArgumentError, sharding::ClusteringBlock};
use syntax::ast::{Block, Statement};

use super::selector::parse_selector;
use crate::MetricsReceiver;

/// Labels without which an output would mix unrelated values.
const REQUIRED_LABELS: [&str; 3] = [NAME, "le", "quantile"];

/// Arguments of `prometheus.aggregate`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers of the aggregated series, and of the series that no rule consumes.
    #[attr]
    pub(super) forward_to: Vec<MetricsReceiver>,
    #[squash]
    settings: AggregationSettings,
    /// Aggregation rules. The first matching rule without `keep_input` consumes a series.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
    /// Aggregates each output series on the cluster node that owns it. This is enabled if the block
    /// is omitted. Disable it only if no two nodes can produce the same output series.
    #[block]
    clustering: Option<ClusteringBlock>,
}

/// The settings that apply to all rules.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AggregationSettings {
    /// Time between the samples of an output series, from `1s` to `1h`.
    #[attr(default = "1m")]
    pub interval: Duration,
    /// How long a window waits for samples after its end, from `1s` to `1h`. It must cover the time
    /// from a scrape to its arrival at the node that aggregates it.
    #[attr(default = "30s")]
    pub delay: Duration,
    /// How long the last value of an idle counter or histogram is kept, from `10m` to `168h`. The
    /// increase during a longer gap is not counted.
    #[attr(default = "1h")]
    baseline_expiry: Duration,
    /// The label that distinguishes the replicas of an HA pair, such as `__replica__`. It is removed
    /// from matched series, and their samples count once.
    #[attr(default)]
    pub replica_label: String,
}

impl AggregationSettings {
    /// Returns `None` if they are not known during validation. The outputs need not be known.
    pub fn decode(component: &InspectedComponent<'_>) -> Option<Self> {
        let mut block = component.block.clone();
        block.body.statements.retain(
            |statement| matches!(statement, Statement::Attribute(it) if it.name.text != "forward_to"),
        );
        component.decode(&block)
    }
}

/// Returns the rule of a `rule` block, unless it is invalid or not known during validation.
pub fn decode_rule(component: &InspectedComponent<'_>, block: &Block) -> Option<Rule> {
    component.decode::<RuleBlock>(block)?.compile().ok()
}

/// Selects series and combines those that have the same remaining labels.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
struct RuleBlock {
    /// A PromQL series selector, such as `queue_depth{env="prod"}`.
    #[attr(name = "match")]
    selector: String,
    /// The type of the selected metrics.
    #[attr(name = "type")]
    metric_type: MetricType,
    /// How gauges are combined. Defaults to `"sum"`, the only function of the other types.
    #[attr]
    function: Option<GaugeFunction>,
    /// The labels to keep, in addition to the metric name and `le`. Set either `by` or `without`.
    #[attr]
    by: Option<Vec<String>>,
    /// The labels to remove.
    #[attr]
    without: Option<Vec<String>>,
    /// The tenants to which the rule applies. A trailing `*` matches any suffix. Defaults to all.
    #[attr(default)]
    tenants: Vec<String>,
    /// Whether matched series also continue to later rules and to `forward_to`. Requires `suffix`.
    #[attr(default = false)]
    keep_input: bool,
    /// A suffix for the output's metric name. In a histogram, it precedes `_bucket`, `_sum` and
    /// `_count`.
    #[attr(default)]
    suffix: String,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum MetricType {
    /// Adds the increases of counters.
    Counter,
    /// Combines the current values of gauges.
    Gauge,
    /// Adds the increases of classic and native histograms, and of the sum and count of summaries.
    Histogram,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum GaugeFunction {
    /// The sum of the values.
    Sum,
    /// The lowest value.
    Min,
    /// The highest value.
    Max,
    /// The mean of the values.
    Avg,
    /// The number of series.
    Count,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, duration) in [
            ("interval", self.settings.interval),
            ("delay", self.settings.delay),
        ] {
            if !(Duration::from_secs(1)..=Duration::from_hours(1)).contains(&duration) {
                return Err(ArgumentError::new(name, "must be between 1s and 1h"));
            }
        }
        if !(Duration::from_mins(10)..=Duration::from_hours(168))
            .contains(&self.settings.baseline_expiry)
        {
            return Err(ArgumentError::new(
                "baseline_expiry",
                "must be between 10m and 168h",
            ));
        }

        for (position, rule) in self.rules.iter().enumerate() {
            if self.rules[..position]
                .iter()
                .any(|earlier| earlier.has_same_outputs(rule))
            {
                let message = format!(
                    "for {} produces the same series as an earlier rule; give it another suffix",
                    rule.selector
                );
                return Err(ArgumentError::new("rule", message));
            }
        }

        let replica = &self.settings.replica_label;
        let is_kept = self
            .rules
            .iter()
            .flat_map(|rule| &rule.by)
            .any(|labels| labels.contains(replica));
        if is_kept || REQUIRED_LABELS.contains(&replica.as_str()) {
            let message = format!("cannot be {replica:?}, because outputs keep that label");
            return Err(ArgumentError::new("replica_label", message));
        }
        Ok(())
    }

    pub(super) fn is_clustered(&self) -> bool {
        self.clustering.as_ref().is_none_or(|block| block.enabled)
    }

    pub(super) fn timing(&self) -> Timing {
        Timing {
            interval: self.settings.interval.as_millis() as i64,
            delay: self.settings.delay.as_millis() as i64,
            baseline_expiry: self.settings.baseline_expiry.as_millis() as i64,
        }
    }

    pub(super) fn compile_rules(&self) -> Result<RuleSet, ComponentError> {
        let rules = self
            .rules
            .iter()
            .map(RuleBlock::compile)
            .collect::<Result<_, _>>()?;
        RuleSet::new(rules, self.settings.replica_label.clone())
            .context("failed to compile the selectors")
    }
}

impl RuleBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.keep_input && self.suffix.is_empty() {
            return Err(ArgumentError::new(
                "keep_input",
                "requires suffix, or queries would count both inputs and outputs",
            ));
        }
        if !self
            .suffix
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte))
        {
            return Err(ArgumentError::new(
                "suffix",
                "may contain only letters, digits, _ and :",
            ));
        }
        if self
            .tenants
            .iter()
            .any(|tenant| tenant.strip_suffix('*').unwrap_or(tenant).contains('*'))
        {
            return Err(ArgumentError::new(
                "tenants",
                "supports * only at the end of a name",
            ));
        }
        self.compile().map(drop)
    }

    fn has_same_outputs(&self, other: &Self) -> bool {
        self.selector == other.selector
            && self.metric_type == other.metric_type
            && self.suffix == other.suffix
            && self.by == other.by
            && self.without == other.without
            && self.tenants == other.tenants
    }

    fn compile(&self) -> Result<Rule, ArgumentError> {
        let matchers = parse_selector(&self.selector).map_err(|error| {
            ArgumentError::new("match", format!("is not a valid series selector: {error}"))
        })?;
        Ok(Rule {
            matchers,
            tenants: self.tenants.clone(),
            aggregation: self.aggregation()?,
            grouping: self.grouping()?,
            keep_input: self.keep_input,
            suffix: self.suffix.clone(),
        })
    }

    fn aggregation(&self) -> Result<Aggregation, ArgumentError> {
        match (
            self.metric_type,
            self.function.unwrap_or(GaugeFunction::Sum),
        ) {
            (MetricType::Counter, GaugeFunction::Sum) => Ok(Aggregation::Counter),
            (MetricType::Histogram, GaugeFunction::Sum) => Ok(Aggregation::Histogram),
            (MetricType::Gauge, GaugeFunction::Sum) => Ok(Aggregation::Sum),
            (MetricType::Gauge, GaugeFunction::Min) => Ok(Aggregation::Min),
            (MetricType::Gauge, GaugeFunction::Max) => Ok(Aggregation::Max),
            (MetricType::Gauge, GaugeFunction::Avg) => Ok(Aggregation::Avg),
            (MetricType::Gauge, GaugeFunction::Count) => Ok(Aggregation::Count),
            _ => Err(ArgumentError::new(
                "function",
                "must be \"sum\" unless type is \"gauge\"",
            )),
        }
    }

    fn grouping(&self) -> Result<Grouping, ArgumentError> {
        match (&self.by, &self.without) {
            (Some(labels), None) if labels.iter().any(String::is_empty) => {
                Err(ArgumentError::new("by", "contains an empty label name"))
            }
            (Some(labels), None) => Ok(Grouping::By(labels.clone())),
            (None, Some(labels)) => match labels
                .iter()
                .find(|label| REQUIRED_LABELS.contains(&label.as_str()))
            {
                Some(label) => Err(ArgumentError::new(
                    "without",
                    format!("cannot remove {label:?}, because its series cannot be combined"),
                )),
                None => Ok(Grouping::Without(labels.clone())),
            },
            (Some(_), Some(_)) => Err(ArgumentError::new(
                "by",
                "and without are mutually exclusive",
            )),
            (None, None) => Err(ArgumentError::new("by", "or without is required")),
        }
    }
}
