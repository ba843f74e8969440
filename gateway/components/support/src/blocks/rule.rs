//! The `rule` block: one relabeling step.

use engine::relabel::{RelabelAction, RelabelRule, RelabelRules, RuleError, RuleSettings};

use crate::ArgumentError;

/// A relabeling rule.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct RuleBlock {
    /// Relabeling action to perform. `droplisted`, which is specific to Corten, drops an item if the
    /// source labels are a comma-separated list that contains the value of `target_label`.
    #[attr(default = RelabelAction::Replace)]
    pub action: RelabelAction,
    /// Modulus applied to the hash in the `hashmod` action.
    #[attr(default = 0)]
    pub modulus: u64,
    /// Regular expression, anchored at both ends. It is matched against the joined source label
    /// values, or against label names for `labelmap`, `labeldrop` and `labelkeep`.
    #[attr(default = "(.*)")]
    pub regex: String,
    /// Replacement value. `$1` or `${1}` refers to the first capture group of `regex`.
    #[attr(default = "$1")]
    pub replacement: String,
    /// Separator used to join the source label values.
    #[attr(default = ";")]
    pub separator: String,
    /// Labels whose values are joined and matched against `regex`.
    #[attr(default)]
    pub source_labels: Vec<String>,
    /// Label to write the result to, or to compare with.
    #[attr(default)]
    pub target_label: String,
}

/// An invalid `rule` block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rule: {0}")]
pub struct RuleBlockError(#[source] RuleError);

impl RuleBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.compile() {
            Ok(_) => Ok(()),
            Err(RuleError { argument, message }) => Err(ArgumentError::new(argument, message)),
        }
    }

    /// Compiles the rule.
    ///
    /// # Errors
    /// Fails if the rule is invalid.
    pub fn compile(&self) -> Result<RelabelRule, RuleError> {
        RelabelRule::new(RuleSettings {
            action: self.action,
            source_labels: self.source_labels.clone(),
            separator: self.separator.clone(),
            regex: self.regex.clone(),
            modulus: self.modulus,
            target_label: self.target_label.clone(),
            replacement: self.replacement.clone(),
        })
    }
}

/// Compiles a component's rules in order.
///
/// # Errors
/// Fails on the first invalid rule. Each block was already validated when it was decoded.
pub fn compile(blocks: &[RuleBlock]) -> Result<RelabelRules, RuleBlockError> {
    let rules: Result<Vec<RelabelRule>, RuleError> =
        blocks.iter().map(RuleBlock::compile).collect();
    rules.map(RelabelRules::new).map_err(RuleBlockError)
}
