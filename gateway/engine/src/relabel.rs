//! Prometheus relabeling, for targets, series and log streams.
//!
//! A rule reads only the labels that it names. Literals and wildcards are compared directly, and
//! the results of other regular expressions are cached by input value.
//!
//! Every action matches Prometheus 3 exactly: patterns are anchored, `.` matches newlines, and
//! names may be any UTF-8.

mod cache;
mod labels;
mod literal;
mod pattern;
mod rule;
mod template;

pub use cache::cached_results;
pub use pattern::{PatternError, RelabelPattern, search};
pub use rule::{RelabelAction, RelabelRule, RuleError, RuleSettings};

use std::{fmt, sync::Arc};

use protos::prometheus::{LabelEditor, LabelSet};
use syntax::{CapsuleValue, FromValue, ToValue, Value, ValueError, value::from_capsule};

/// An ordered list of rules. Cheap to clone. It is also the value that `discovery.relabel` exports.
#[derive(Clone, Debug, Default)]
pub struct RelabelRules(Arc<[RelabelRule]>);

/// Reusable buffers for applying rules.
#[derive(Debug, Default)]
pub struct RelabelScratch {
    /// The values of the source labels, joined.
    joined: Vec<u8>,
    /// The expanded templates.
    name: Vec<u8>,
    value: Vec<u8>,
    converted: String,
    search: pattern::SearchState,
}

impl RelabelScratch {
    /// Whether a rule has run the regex engine since the last call.
    #[inline]
    pub fn take_cache_miss(&mut self) -> bool {
        std::mem::take(&mut self.search.missed_cache)
    }
}

impl RelabelRules {
    /// Creates a list of rules.
    pub fn new(rules: impl IntoIterator<Item = RelabelRule>) -> Self {
        Self(rules.into_iter().collect())
    }

    /// Whether there are no rules.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rules in order.
    pub fn iter(&self) -> impl Iterator<Item = &RelabelRule> {
        self.0.iter()
    }

    /// Applies the rules, and returns whether to keep the label set. Rules after one that drops it
    /// are not applied.
    pub fn apply(&self, labels: &mut LabelSet, scratch: &mut RelabelScratch) -> bool {
        self.0.iter().all(|rule| rule.apply(labels, scratch))
    }

    /// Like [`Self::apply`], for an encoded series. A series without labels is dropped.
    pub fn apply_encoded(
        &self,
        labels: &mut LabelEditor<'_>,
        scratch: &mut RelabelScratch,
    ) -> bool {
        self.0.iter().all(|rule| rule.apply_to(labels, scratch)) && !labels.is_empty()
    }
}

impl PartialEq for RelabelRules {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl CapsuleValue for RelabelRules {
    fn type_name(&self) -> &'static str {
        "RelabelRules"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn std::any::Any {
        self
    }
}

impl FromValue for RelabelRules {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        match value {
            Value::Null => Ok(Self::default()),
            value => from_capsule::<Self>(value, "RelabelRules").cloned(),
        }
    }

    fn type_name() -> String {
        "RelabelRules".to_owned()
    }
}

impl ToValue for RelabelRules {
    fn to_value(&self) -> Value {
        Value::capsule(self.clone())
    }
}

impl fmt::Display for RelabelRules {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} rules", self.0.len())
    }
}

#[cfg(test)]
mod tests;
