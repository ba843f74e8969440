//! Rules for labels, as custom resources have them.

use engine::relabel::{Action, Rule, Settings};
use serde::Deserialize;
use syntax::{FromValue, Value};

/// A rule, as Prometheus's operator has it. An empty `regex` or `action` is as if it were not there.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Relabeling {
    source_labels: Vec<String>,
    separator: Option<String>,
    target_label: String,
    regex: String,
    modulus: u64,
    replacement: Option<String>,
    action: String,
}

impl Relabeling {
    /// The rule that it is.
    ///
    /// # Errors
    /// If it cannot be used.
    pub fn compile(&self) -> Result<Rule, String> {
        let mut settings = Settings {
            source_labels: self.source_labels.clone(),
            modulus: self.modulus,
            target_label: self.target_label.clone(),
            ..Settings::default()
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
            // It may be written as LabelMap, too.
            let word = Value::from(self.action.to_lowercase());
            let action = Action::from_value(&word);
            settings.action = action.map_err(|error| format!("action {error}"))?;
        }
        Rule::new(settings).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_empty_replacement_or_separator_counts() {
        let rule = json!({ "targetLabel": "x", "replacement": "", "separator": "", "regex": "" });
        let expected = Settings {
            target_label: "x".to_owned(),
            replacement: String::new(),
            separator: String::new(),
            ..Settings::default()
        };
        let rule = Relabeling::deserialize(rule).unwrap().compile().unwrap();
        assert_eq!(rule, Rule::new(expected).unwrap());
    }
}
