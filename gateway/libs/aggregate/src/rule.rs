//! Aggregation rules.

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::labels::{NAME, RawLabel, value_of};

/// A hash of a rule's definition, equal on all nodes.
pub type RuleId = u64;

/// How inputs are combined. The names and numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregation {
    /// Adds the increases of counters.
    Counter = 0,
    /// Adds the increases of classic and native histograms.
    Histogram = 1,
    /// The sum of gauges.
    Sum = 2,
    /// The lowest gauge.
    Min = 3,
    /// The highest gauge.
    Max = 4,
    /// The mean of gauges.
    Avg = 5,
    /// The number of gauges.
    Count = 6,
}

impl Aggregation {
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        let all = [
            Self::Counter,
            Self::Histogram,
            Self::Sum,
            Self::Min,
            Self::Max,
            Self::Avg,
            Self::Count,
        ];
        all.get(usize::from(number)).copied()
    }

    /// The PromQL aggregation that it corresponds to.
    pub fn function_name(self) -> &'static str {
        match self {
            Self::Counter | Self::Histogram | Self::Sum => "sum",
            Self::Min => "min",
            Self::Max => "max",
            Self::Avg => "avg",
            Self::Count => "count",
        }
    }

    /// Whether it combines current values instead of increases.
    pub fn is_gauge(self) -> bool {
        !matches!(self, Self::Counter | Self::Histogram)
    }
}

/// The labels of an output. The metric name and `le` always stay.
#[derive(Clone, Debug)]
pub enum Grouping {
    /// Only these labels.
    By(Vec<String>),
    /// All labels except these.
    Without(Vec<String>),
}

impl Grouping {
    /// The labels that it lists.
    pub fn labels(&self) -> &[String] {
        let (Self::By(labels) | Self::Without(labels)) = self;
        labels
    }

    /// Whether the list keeps a label.
    pub fn keeps(&self, label: &[u8]) -> bool {
        match self {
            Self::By(names) => names.iter().any(|name| name.as_bytes() == label),
            Self::Without(names) => names.iter().all(|name| name.as_bytes() != label),
        }
    }
}

/// One condition of a series selector. An absent label has the empty value.
#[derive(Clone, Debug)]
pub struct LabelMatcher {
    pub(crate) label: String,
    /// The value, or the source of `regex`.
    pub(crate) operand: String,
    pub(crate) regex: Option<Regex>,
    pub(crate) is_negated: bool,
}

impl PartialEq for LabelMatcher {
    fn eq(&self, other: &Self) -> bool {
        (
            self.label(),
            self.operand(),
            self.pattern(),
            self.is_negated,
        ) == (
            other.label(),
            other.operand(),
            other.pattern(),
            other.is_negated,
        )
    }
}

impl LabelMatcher {
    /// `label="value"`.
    pub fn equal(label: &str, value: &str) -> Self {
        Self {
            label: label.to_owned(),
            operand: value.to_owned(),
            regex: None,
            is_negated: false,
        }
    }

    /// `label=~"pattern"`, which must match the whole value.
    ///
    /// # Errors
    /// If the regular expression is invalid.
    pub fn regex(label: &str, pattern: &str) -> Result<Self, regex::Error> {
        let anchored = format!("^(?s:{pattern})$");
        Ok(Self {
            regex: Some(Regex::new(&anchored)?),
            ..Self::equal(label, &anchored)
        })
    }

    /// The opposite condition.
    #[must_use]
    pub fn negated(self) -> Self {
        Self {
            is_negated: !self.is_negated,
            ..self
        }
    }

    /// The label that it tests.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// The value, or the anchored regular expression.
    pub fn operand(&self) -> &str {
        &self.operand
    }

    /// The anchored regular expression, if it has one.
    pub fn pattern(&self) -> Option<&str> {
        self.regex.as_ref().map(Regex::as_str)
    }

    /// Whether it selects the values that differ from its operand.
    pub fn is_negated(&self) -> bool {
        self.is_negated
    }

    /// Whether a label value meets the condition.
    pub fn matches(&self, value: &[u8]) -> bool {
        let is_match = match &self.regex {
            Some(regex) => regex.is_match(value),
            None => self.operand.as_bytes() == value,
        };
        is_match != self.is_negated
    }
}

/// Selects series and combines them.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The conditions, all of which must hold.
    pub matchers: Vec<LabelMatcher>,
    /// Tenant names, or prefixes that end in `*`. Empty means all tenants.
    pub tenants: Vec<String>,
    /// How inputs are combined.
    pub aggregation: Aggregation,
    /// The labels of the outputs.
    pub grouping: Grouping,
    /// Whether inputs continue to the next rules and to the output.
    pub keep_input: bool,
    /// Appended to the name of the metric family.
    pub suffix: String,
}

impl Rule {
    /// Identifies the rule across reloads and restarts, whatever its position.
    pub fn id(&self) -> RuleId {
        let (is_by, labels) = match &self.grouping {
            Grouping::By(labels) => (true, labels),
            Grouping::Without(labels) => (false, labels),
        };
        let mut id = 0;
        let mut add = |bytes: &[u8]| id = xxh3_64_with_seed(bytes, id);

        add(&[self.aggregation as u8, is_by.into()]);
        for matcher in &self.matchers {
            add(matcher.label.as_bytes());
            add(&[matcher.is_negated.into()]);
            add(matcher.operand.as_bytes());
        }
        for text in labels.iter().chain([&self.suffix]).chain(&self.tenants) {
            add(text.as_bytes());
        }
        id
    }

    pub(crate) fn covers_tenant(&self, tenant: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => tenant.starts_with(prefix),
            None => tenant == pattern,
        };
        self.tenants.is_empty() || self.tenants.iter().any(matches)
    }

    /// Whether it applies to every tenant that `other` applies to.
    pub fn covers_tenants_of(&self, other: &Self) -> bool {
        match &other.tenants[..] {
            [] => self.covers_tenant("*"),
            patterns => patterns.iter().all(|pattern| self.covers_tenant(pattern)),
        }
    }

    /// Whether it selects by name, and consumes series with this one.
    pub(crate) fn consumes_metric(&self, name: &str) -> bool {
        let mut by_name = (self
            .matchers
            .iter()
            .filter(|it| it.label.as_bytes() == NAME))
        .peekable();
        !self.keep_input
            && by_name.peek().is_some()
            && by_name.all(|it| it.matches(name.as_bytes()))
    }

    /// `matched` is the position of a matcher that is known to hold.
    pub(crate) fn selects(
        &self,
        tenant: &str,
        labels: &[RawLabel<'_>],
        matched: Option<usize>,
    ) -> bool {
        self.covers_tenant(tenant)
            && self.matchers.iter().enumerate().all(|(position, matcher)| {
                matched == Some(position)
                    || matcher.matches(value_of(labels, matcher.label.as_bytes()))
            })
    }
}
