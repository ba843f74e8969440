//! Kubernetes label selector blocks, such as `selector`.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube::core::{ParseExpressionError, Selector};
use support::ArgumentError;

/// A Kubernetes label selector. An empty selector matches all objects.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SelectorBlock {
    /// Labels that an object must have, with their values.
    #[attr(default)]
    match_labels: BTreeMap<String, String>,
    /// Further requirements on labels. All of them must match.
    #[block(name = "match_expression")]
    match_expressions: Vec<MatchExpression>,
}

/// A requirement on one label.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct MatchExpression {
    /// The label name.
    #[attr]
    key: String,
    /// `In`, `NotIn`, `Exists` or `DoesNotExist`.
    #[attr]
    operator: String,
    /// Values for `In` and `NotIn`.
    #[attr(default)]
    values: Vec<String>,
}

impl SelectorBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        for MatchExpression {
            operator, values, ..
        } in &self.match_expressions
        {
            let wants_values = match operator.as_str() {
                "In" | "NotIn" => true,
                "Exists" | "DoesNotExist" => false,
                other => {
                    let why = format!(
                        "has an unknown operator {other:?}; expected In, NotIn, Exists or \
                         DoesNotExist"
                    );
                    return Err(ArgumentError::new("match_expression", why));
                }
            };
            if wants_values == values.is_empty() {
                let needs = if wants_values { "needs" } else { "takes no" };
                return Err(ArgumentError::new(
                    "match_expression",
                    format!("with the operator {operator} {needs} values"),
                ));
            }
        }
        let selector = self.selector();
        selector
            .map(drop)
            .map_err(|why| ArgumentError::new("match_expression", why))
    }

    /// Converts the block to a selector.
    ///
    /// # Errors
    /// Fails if it is not a valid Kubernetes selector.
    pub fn selector(&self) -> Result<Selector, ParseExpressionError> {
        let expressions = self.match_expressions.iter();
        let expressions = expressions.map(|expression| LabelSelectorRequirement {
            key: expression.key.clone(),
            operator: expression.operator.clone(),
            values: Some(expression.values.clone()),
        });
        let selector = LabelSelector {
            match_labels: Some(self.match_labels.clone()),
            match_expressions: Some(expressions.collect()),
        };
        Selector::try_from(selector)
    }
}
