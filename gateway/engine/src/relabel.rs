//! Prometheus relabeling, for targets, series and log streams.
//!
//! Rules are compiled once, and applying them does not allocate once the [`RelabelScratch`] has grown.
//! Every action matches Prometheus 3 exactly: patterns are anchored, `.` matches newlines, and
//! names may be any UTF-8.

mod pattern;
mod rule;
mod template;

pub use pattern::{PatternError, RelabelPattern, search};
pub use rule::{RelabelAction, RelabelRule, RuleError, RuleSettings};

use std::{fmt, sync::Arc};

use protos::prometheus::LabelSet;
use syntax::{CapsuleValue, FromValue, ToValue, Value, ValueError, value::from_capsule};

/// An ordered list of rules. Cheap to clone. It is also the value that `discovery.relabel` exports.
#[derive(Clone, Debug, Default)]
pub struct RelabelRules(Arc<[RelabelRule]>);

/// Reusable buffers for applying rules.
#[derive(Debug, Default)]
pub struct RelabelScratch {
    /// The values of the source labels, joined.
    pub(self) value: String,
    /// An expanded template.
    pub(self) name: String,
    pub(self) text: String,
    pub(self) letters: String,
    pub(self) renamed: Vec<(String, String)>,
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
