//! Converts a label selector to relabel rules, which decide, and to a prefilter on object labels,
//! which avoids building targets that would be dropped.

use discovery::kubernetes::LabelLookup;
use engine::{
    discovery::sanitize,
    graph::{ComponentError, ErrorContext},
    relabel::{RelabelAction, RelabelPattern, RuleSettings},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::rules::RuleList;

/// Conditions on the labels of an object.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LabelSelection(Vec<LabelCondition>);

#[derive(Clone, Debug, PartialEq)]
struct LabelCondition {
    label: String,
    /// Pattern for the value. `None` matches any value.
    value: Option<RelabelPattern>,
    /// Whether a match selects or excludes the object.
    is_wanted: bool,
}

impl LabelSelection {
    /// Parses a selector, and appends its relabel rules for objects of `kind`, such as `service`.
    ///
    /// # Errors
    /// Fails on an unknown operator or an invalid value.
    pub(super) fn new(
        selector: &LabelSelector,
        kind: &str,
        rules: &mut RuleList,
    ) -> Result<Self, ComponentError> {
        let mut conditions = Vec::new();
        let mut add = |label: &str, values: Option<&[String]>, is_wanted: bool| {
            let name = sanitize(label);
            let mut source_labels = vec![format!("__meta_kubernetes_{kind}_labelpresent_{name}")];
            let mut regex = "true".to_owned();
            // As in the Prometheus Operator, values are regular expressions.
            let values = values.map(|values| format!("({})", values.join("|")));
            if let Some(values) = &values {
                source_labels.insert(0, format!("__meta_kubernetes_{kind}_label_{name}"));
                regex = format!("{values};true");
            }

            let action = if is_wanted {
                RelabelAction::Keep
            } else {
                RelabelAction::Drop
            };
            rules.add(RuleSettings {
                action,
                source_labels,
                regex,
                ..RuleSettings::default()
            })?;

            let value = values
                .map(|values| RelabelPattern::new(&values))
                .transpose();
            conditions.push(LabelCondition {
                label: label.to_owned(),
                value: value.context("selector")?,
                is_wanted,
            });
            Ok::<_, ComponentError>(())
        };

        for (label, value) in selector.match_labels.iter().flatten() {
            add(label, Some(std::slice::from_ref(value)), true)?;
        }
        for expression in selector.match_expressions.iter().flatten() {
            let label = &expression.key;
            let values = expression.values.as_deref();
            match expression.operator.as_str() {
                "In" => add(label, Some(values.unwrap_or_default()), true)?,
                "NotIn" => add(label, Some(values.unwrap_or_default()), false)?,
                "Exists" => add(label, None, true)?,
                "DoesNotExist" => add(label, None, false)?,
                other => {
                    return Err(format!(
                        "invalid selector operator {other:?}: expected In, NotIn, Exists or \
                         DoesNotExist"
                    )
                    .into());
                }
            }
        }
        Ok(Self(conditions))
    }

    /// Whether an object with these labels can be selected.
    pub(super) fn admits(&self, labels: LabelLookup<'_>) -> bool {
        self.0.iter().all(|condition| {
            let fits = |value: &str| {
                let pattern = condition.value.as_ref();
                pattern.is_none_or(|pattern| pattern.is_match(value))
            };
            labels(&condition.label).is_some_and(fits) == condition.is_wanted
        })
    }
}
