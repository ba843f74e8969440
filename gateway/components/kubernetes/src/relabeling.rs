//! Relabeling rules in custom resources.

use engine::relabel::{RelabelAction, RelabelRule, RuleError, RuleSettings};
use serde::Deserialize;
use syntax::{FromValue, Value};

/// The Prometheus Operator's `RelabelConfig`. An empty `regex` or `action` selects the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RelabelConfig {
    source_labels: Vec<String>,
    separator: Option<String>,
    target_label: String,
    regex: String,
    modulus: u64,
    replacement: Option<String>,
    action: String,
}

impl RelabelConfig {
    /// Compiles the rule.
    ///
    /// # Errors
    /// Fails if the rule is invalid.
    pub fn compile(&self) -> Result<RelabelRule, RuleError> {
        let mut settings = RuleSettings {
            source_labels: self.source_labels.clone(),
            modulus: self.modulus,
            target_label: self.target_label.clone(),
            ..RuleSettings::default()
        };
        let regex = Some(&self.regex).filter(|regex| !regex.is_empty());
        for (given, setting) in [
            (self.separator.as_ref(), &mut settings.separator),
            (regex, &mut settings.regex),
            (self.replacement.as_ref(), &mut settings.replacement),
        ] {
            if let Some(given) = given {
                setting.clone_from(given);
            }
        }
        if !self.action.is_empty() {
            // Actions are case-insensitive, as in `LabelMap`.
            let word = Value::from(self.action.to_lowercase());
            let action = RelabelAction::from_value(&word);
            settings.action = action.map_err(|error| RuleError {
                argument: "action",
                message: error.to_string(),
            })?;
        }
        RelabelRule::new(settings)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keeps_empty_replacement_and_separator() {
        let rule = json!({ "targetLabel": "x", "replacement": "", "separator": "", "regex": "" });
        let expected = RuleSettings {
            target_label: "x".to_owned(),
            replacement: String::new(),
            separator: String::new(),
            ..RuleSettings::default()
        };
        let rule = RelabelConfig::deserialize(rule).unwrap().compile().unwrap();
        assert_eq!(rule, RelabelRule::new(expected).unwrap());
    }
}
